//! The paths of the cluster port, and which nodes may request them.

use super::http::{Client, Request, Response};
use super::site::{IDLE_WORKER, MANAGER, Site, WORKER, output};
use super::table::{Outcome, Row, Table, row};
use super::tokens::removed_worker;

/// The certificate that a caller presents.
#[derive(Clone, Copy)]
pub(super) enum Caller {
    Stranger,
    Foreign,
    Removed,
    Node(usize),
}

/// A request, and the path that the node has registered for it.
pub(super) struct Probe {
    pub(super) path: &'static str,
    request: String,
}

/// The actors are callers, and the nodes that they call.
#[rustfmt::skip]
pub(super) fn table() -> Table<(Caller, usize), Probe> {
    Table {
        subject: "Request",
        actors: vec![
            ("Stranger", (Caller::Stranger, MANAGER)),
            ("Other CA", (Caller::Foreign, MANAGER)),
            ("Removed worker", (Caller::Removed, MANAGER)),
            ("Worker", (Caller::Node(WORKER), MANAGER)),
            ("Manager", (Caller::Node(MANAGER), MANAGER)),
            ("Removed worker → worker", (Caller::Removed, IDLE_WORKER)),
            ("Worker → worker", (Caller::Node(WORKER), IDLE_WORKER)),
            ("Manager → worker", (Caller::Node(MANAGER), IDLE_WORKER)),
        ],
        rows: vec![
            post("Ask to join, with a token", "/peer/join", "yes no no yes yes no no no"),
            post("Replace its key, with the old one", "/peer/key", "yes no no yes yes no no no"),
            post("Renew its certificate", "/peer/renew", "no no no yes yes no no no"),
            post("Leave", "/peer/leave", "no no no yes yes no no no"),
            post("Open its session", "/peer/session", "no no no yes yes no no no"),
            post("Renew the leases of its own containers", "/peer/lease", "no no no yes yes no no no"),
            post("Ask whether a node is still in the cluster", "/peer/member", "no no no yes yes no no no"),
            post("Add its own entries to the audit log", "/peer/audit", "no no no yes yes no no no"),
            post("Ask which nodes have an image", "/peer/images/providers", "no no no yes yes no no no"),
            post("Ask whether a node may pull an image", "/peer/images/access", "no no no yes yes no no no"),
            post("Ask whether an image is still needed", "/peer/images/needed", "no no no yes yes no no no"),
            post("Ask for the latest build of a name (only builders get one)", "/peer/images/built", "no no no yes yes no no no"),
            get("Pull the image of its own task", "/peer/blobs/", "{own}", "no no no yes yes no yes yes"),
            get("Pull any other image", "/peer/blobs/", "{other}", "no no no no yes no no yes"),
            post("Resolve an image name", "/peer/images/resolve", "no no no no yes no no yes"),
            post("List the images that users have named there", "/peer/images/own", "no no no no yes no no yes"),
            get("Read the registry", "/peer/registry/", "registry.test/v2/_catalog", "no no no no yes no no yes"),
            get("Use a backup repository on the node, without its token", "/peer/repository/", "config", "no no no no no no no no"),
            get("Use [the API](#api)", "/peer/api/", "containers/json", "no no no no yes no no yes"),
            post("Announce the managers", "/peer/managers", "no no no no yes no no yes"),
            post("Change the cluster's state", "/peer/command", "no no no no yes no no no"),
            post("Send Raft messages", "/peer/raft", "no no no no yes no no no"),
            post("Send a Raft snapshot", "/peer/raft/snapshot", "no no no no yes no no no"),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    let (manager, archive) = (site.manager(), site.manager().path("images.tar"));
    let archive = archive.display();
    output(
        manager,
        &format!("image save -o {archive} busybox:1.35 private:1"),
    );
    let idle = site.cluster.host(IDLE_WORKER);
    output(idle, &format!("image load -i {archive}"));
    let id = |name: &str| {
        let image = site.get(&format!("/images/{name}/json"));
        image["Id"].as_str().unwrap().replace("sha256:", "")
    };
    let (own, other) = (id("busybox:1.35"), id("private:1"));
    let removed = removed_worker(site);
    let old_tls = site.peer(MANAGER).with("tls-max", "1.2");
    let response = old_tls.send(&Request::new("POST /peer/join"));
    assert!(response.is_refused_by_tls(), "TLS 1.2: {response}");
    let table = table().with_actors(|(caller, node)| -> Client<'_> {
        match caller {
            Caller::Stranger => site.peer(node),
            Caller::Foreign => site.peer(node).with("cert", site.client_certificate(node)),
            Caller::Removed => site.peer(node).with("cert", &removed),
            Caller::Node(caller) => site.peer(node).with("cert", site.identity(caller)),
        }
    });
    let request = |probe: &&Probe| {
        Request::new(&(probe.request.replace("{own}", &own)).replace("{other}", &other))
    };
    table.check_columns(|client, probes| {
        let requests: Vec<Request> = probes.iter().map(request).collect();
        client.send_all(&requests).iter().map(judge).collect()
    })
}

fn post(action: &str, path: &'static str, promised: &str) -> Row<Probe> {
    let request = format!("POST {path}");
    row(
        format!("{action} (`{path}`)"),
        promised,
        Probe { path, request },
    )
}

fn get(action: &str, path: &'static str, rest: &str, promised: &str) -> Row<Probe> {
    let request = format!("GET {path}{rest}");
    row(
        format!("{action} (`{path}`)"),
        promised,
        Probe { path, request },
    )
}

/// A request is admitted if its handler responds, if only to reject the malformed body or to ask for an upgrade.
fn judge(response: &Response) -> Outcome {
    let evidence = response.to_string();
    match response.status {
        200 | 400 | 426 => Outcome::Allowed(evidence),
        401 | 403 => Outcome::Refused(evidence),
        404 if response.body.contains("unknown path") => Outcome::Refused(evidence),
        _ if response.is_refused_by_tls() => Outcome::Refused(evidence),
        _ => Outcome::Unclear(evidence),
    }
}
