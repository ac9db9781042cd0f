//! What each kind of token and password is good for.

use std::fmt::Write as _;
use std::fs;

use rcgen::KeyPair;
use serde_json::json;

use super::http::{Request, Response};
use super::site::{MANAGER, Session, Site, output};
use super::table::{Outcome, Table, row};

type Token = fn(&Site) -> String;
type Use = fn(&Site, &str) -> Outcome;

#[rustfmt::skip]
pub(super) fn table() -> Table<Token, Use> {
    Table {
        subject: "Action",
        actors: vec![
            ("API token", |site| site.token.clone()),
            ("Read-only token", |site| site.read_only_token.clone()),
            ("Stack token", |site| site.stack_token.clone()),
            ("Expired token", |site| site.expired_token.clone()),
            ("Failover ticket", ticket),
            ("Rotated join token", rotated_token),
            ("Worker token", |site| site.join_token("worker")),
            ("Manager token", |site| site.join_token("manager")),
            ("Registry password", |_| "secret".to_owned()),
        ],
        rows: vec![
            row("Read the API", "yes yes no no no no no no no", |site, token| {
                judge(&site.web_ui().bearer(token).send(&Request::new("GET /info")))
            }),
            row("Plan a deployment of its stack", "no no yes no no no no no no", |site, token| {
                let plan = Request::new("POST /x/stacks/absent/plan").with_body(json!({ "stack": { "name": "absent" } }));
                judge(&site.web_ui().bearer(token).send(&plan))
            }),
            row("Log in to the web UI", "yes yes no no yes no no no no", |site, token| {
                let login = Request::new("POST /ui/session").with_body(json!({ "token": token }));
                judge(&site.web_ui().send(&login))
            }),
            row("Join as a worker", "no no no no no no yes no no", |site, token| join_as(site, token, "worker")),
            row("Join as a manager", "no no no no no no no yes no", |site, token| join_as(site, token, "manager")),
            row("Log in to the registry", "no no no no no no no no yes", |site, token| {
                let registry = site.https(MANAGER, 5000).with("user", format!("anna:{token}"));
                judge(&registry.send(&Request::new("GET /v2/")))
            }),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    let table = table().with_actors(|token| token(site));
    table.check(|token, attempt| attempt(site, token))
}

/// Returns the file with the certificate and key of a worker that has joined and was then removed.
pub(super) fn removed_worker(site: &Site) -> String {
    let key = KeyPair::generate().unwrap();
    let (response, _) = join(site, &site.join_token("worker"), &key);
    let issued = response.json();
    let pem = issued["certificate"].as_str().unwrap().to_owned() + &key.serialize_pem();
    let file = site.cluster.switch().path("removed.pem");
    fs::write(&file, pem).unwrap();
    file.display().to_string()
}

fn ticket(site: &Site) -> String {
    let session = Session::open(&site.web_ui(), &site.token).at(site.web_ui());
    let response = session.send(&Request::new("POST /ui/ticket")).json();
    response["ticket"].as_str().unwrap().to_owned()
}

fn rotated_token(site: &Site) -> String {
    // The other columns need their tokens to stay valid, and are prepared later.
    let old = site.join_token("worker");
    output(site.manager(), "cluster join-token --rotate worker");
    old
}

fn judge(response: &Response) -> Outcome {
    match response.status {
        200 => Outcome::Allowed(response.to_string()),
        401 | 403 => Outcome::Refused(response.to_string()),
        _ => Outcome::Unclear(response.to_string()),
    }
}

fn join_as(site: &Site, token: &str, wanted: &str) -> Outcome {
    match join(site, token, &KeyPair::generate().unwrap()) {
        (_, Some(role)) => Outcome::of(role == wanted, format!("accepted as a {role}")),
        (response, None) => judge(&response),
    }
}

/// Asks to join, and returns the response and the role that the token grants. The node is removed again. A manager
/// is never added, because nothing listens at its address.
fn join(site: &Site, token: &str, key: &KeyPair) -> (Response, Option<String>) {
    let mut request = String::new();
    for byte in wharfie_cluster::identity::request(key).unwrap() {
        let _ = write!(request, "{byte:02x}");
    }
    // The end of the signature is random.
    let node = &request[request.len() - 32..];
    let body = json!({
        "secret": token.rsplit('-').next(),
        "node": node,
        "description": { "hostname": "newcomer" },
        "address": "10.77.0.254:2377",
        "request": request,
    });
    let response = (site.peer(MANAGER)).send(&Request::new("POST /peer/join").with_body(body));
    if response.status != 200 {
        let is_manager = response.body.contains("cannot reach the new manager");
        return (response, is_manager.then(|| "manager".to_owned()));
    }
    let role = site.get(&format!("/nodes/{node}"))["Spec"]["Role"].take();
    output(site.manager(), &format!("node rm --force {node}"));
    (response, role.as_str().map(str::to_owned))
}
