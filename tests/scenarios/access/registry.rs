//! The registry: who may pull and push, and that the node's other images are out of reach.

use super::http::{Client, Request, Response};
use super::site::{IDLE_WORKER, MANAGER, REGISTRY, Site, output};
use super::table::{Outcome, Row, Table, row};

type Connect = fn(&Site) -> Client<'_>;

pub(super) struct Probe {
    /// The variant of the registry's `Route`.
    pub(super) route: &'static str,
    request: &'static str,
    /// The status of a request that is allowed.
    status: u32,
}

#[rustfmt::skip]
pub(super) fn table() -> Table<Connect, Probe> {
    Table {
        subject: "Action",
        actors: vec![
            ("Stranger", |site| site.https(MANAGER, 5000)),
            ("Wrong password", |site| site.https(MANAGER, 5000).with("user", "anna:wrong")),
            ("Stranger, with `anonymous-pull`", anonymous),
            ("User", |site| site.https(MANAGER, 5000).with("user", "anna:secret")),
        ],
        rows: vec![
            attempt("Check the login", "no no yes yes", "Root", "GET /v2/", 200),
            attempt("Get a token with a password", "no no no yes", "Token", "GET /token", 200),
            attempt("List tags", "no no yes yes", "Tags", "GET /v2/shared/tags/list", 200),
            attempt("Pull a manifest", "no no yes yes", "Manifest", "GET /v2/shared/manifests/1", 200),
            attempt("Pull a blob", "no no yes yes", "Blob", "GET /v2/shared/blobs/{shared}", 200),
            attempt("List signatures", "no no yes yes", "Referrers", "GET /v2/shared/referrers/{shared}", 200),
            attempt("List repositories", "no no no yes", "Catalog", "GET /v2/_catalog", 200),
            attempt("Start an upload", "no no no yes", "Uploads", "POST /v2/new/blobs/uploads/", 202),
            attempt("Continue an upload", "no no no yes", "Upload", "PATCH /v2/new/blobs/uploads/absent", 404),
            attempt("Push a manifest", "no no no yes", "Manifest", "PUT /v2/new/manifests/1", 400),
            attempt("Delete a tag", "no no no yes", "Manifest", "DELETE /v2/new/manifests/absent", 404),
            attempt("Pull another image of the node by name", "no no no no", "Manifest",
                "GET /v2/private/manifests/1", 200),
            attempt("Pull a blob of such an image", "no no no no", "Blob", "GET /v2/shared/blobs/{private}", 200),
            attempt("Mount a blob of such an image", "no no no no", "Uploads",
                "POST /v2/new/blobs/uploads/?mount={private}&from=private", 201),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    let (manager, archive) = (site.manager(), site.manager().path("shared.tar"));
    let (shared, archive) = (format!("{REGISTRY}/shared:1"), archive.display());
    output(manager, &format!("image tag busybox:1.35 {shared}"));
    output(
        manager,
        &format!("image save -o {archive} {shared} private:1"),
    );
    let idle = site.cluster.host(IDLE_WORKER);
    output(idle, &format!("image load -i {archive}"));
    // The ID of an image is the digest of its configuration, which is one of its blobs.
    let id = |name: &str| site.get(&format!("/images/{name}/json"))["Id"].take();
    let (shared, private) = (id(&shared), id("private:1"));
    let table = table().with_actors(|connect| connect(site));
    let request = |probe: &&Probe| {
        let line = probe.request.replace("{shared}", shared.as_str().unwrap());
        Request::new(&line.replace("{private}", private.as_str().unwrap()))
    };
    table.check_columns(|client, probes| {
        let requests: Vec<Request> = probes.iter().map(request).collect();
        let responses = client.send_all(&requests).into_iter().zip(probes);
        responses
            .map(|(response, probe)| judge(&response, probe.status))
            .collect()
    })
}

fn attempt(
    action: &str,
    promised: &str,
    route: &'static str,
    request: &'static str,
    status: u32,
) -> Row<Probe> {
    let probe = Probe {
        route,
        request,
        status,
    };
    row(action, promised, probe)
}

/// Gets the token that the registry gives to anyone, as Docker does.
fn anonymous(site: &Site) -> Client<'_> {
    let registry = site.https(IDLE_WORKER, 5000);
    let issued = registry.send(&Request::new("GET /token")).json();
    registry.bearer(issued["token"].as_str().unwrap())
}

fn judge(response: &Response, allowed: u32) -> Outcome {
    let evidence = response.to_string();
    match response.status {
        status if status == allowed => Outcome::Allowed(evidence),
        // A blob that cannot be mounted has to be uploaded.
        202 | 401 | 404 => Outcome::Refused(evidence),
        _ => Outcome::Unclear(evidence),
    }
}
