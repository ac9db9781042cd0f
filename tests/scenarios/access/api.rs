//! The API: which kind of client has which level of access, and which endpoints each level includes.
//!
//! The endpoints come from `policies.txt`, which is written by hand. A unit test of the API fails unless it lists every
//! endpoint.

use super::http::{Client, Request, Response};
use super::site::{IDLE_WORKER, MANAGER, Session, Site, WORKER};
use super::table::{Outcome, Table, markdown, row};

const POLICIES: &str = include_str!("../../../agent/crates/api-engine/src/endpoint/policies.txt");
const SCOPED: &str = include_str!("../../../agent/crates/api-engine/src/endpoint/scoped.txt");

/// These take no input that could make them harmless. Clients that may use them send them to the idle worker.
const DISRUPTIVE: [&str; 2] = ["POST /x/cluster/recover", "POST /x/host/shutdown"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Nothing,
    Public,
    Token,
    Stack,
    OtherStack,
    ReadOnlySession,
    Session,
    Manager,
    Everything,
}

/// The columns of the endpoint table.
const LEVELS: [Level; 6] = [
    Level::Public,
    Level::Token,
    Level::Stack,
    Level::ReadOnlySession,
    Level::Session,
    Level::Manager,
];

/// Creates a client of the node with this number.
type Connect = fn(&Site, usize) -> Client<'_>;

/// Where a client connects, what it presents, and what it gets.
#[rustfmt::skip]
const CLIENTS: &[(&str, &str, Level, Connect)] = &[
    ("API socket", "Permission to open the socket", Level::Everything, socket),
    ("API socket", "An `Origin` header, as browsers send", Level::Nothing,
        |site, node| socket(site, node).with("header", "Origin: http://localhost")),
    ("API port", "A certificate that `tlscacert` signed", Level::Everything,
        |site, node| site.https(node, 2376).with("cert", site.client_certificate(node))),
    ("API port", "No certificate", Level::Nothing, |site, node| site.https(node, 2376)),
    ("API port", "A certificate from another CA, such as the cluster's", Level::Nothing,
        |site, node| site.https(node, 2376).with("cert", site.identity(MANAGER))),
    ("Read-only socket", "A token, read-only or not", Level::Token,
        |site, _| read_only_socket(site).bearer(&site.token)),
    ("Read-only socket", "A stack token", Level::Nothing, |site, _| read_only_socket(site).bearer(&site.stack_token)),
    ("Read-only socket", "No token", Level::Nothing, |site, _| read_only_socket(site)),
    ("Read-only socket", "A session", Level::Nothing, |site, _| session(site).at(read_only_socket(site))),
    ("Web UI port", "Nothing", Level::Public, |site, _| site.web_ui()),
    ("Web UI port", "A token", Level::Token, |site, _| site.web_ui().bearer(&site.token)),
    ("Web UI port", "A read-only token, and an API version in the path", Level::Token,
        |site, _| site.web_ui().bearer(&site.read_only_token).below("/v1.44")),
    ("Web UI port", "A stack token", Level::Stack, |site, _| site.web_ui().bearer(&site.stack_token)),
    ("Web UI port", "The token of another stack, and the name of the right one", Level::OtherStack,
        |site, _| site.web_ui().bearer(&site.other_stack_token).with("header", "wharfie-token: ci")),
    ("Web UI port", "A token that has expired", Level::Nothing, |site, _| site.web_ui().bearer(&site.expired_token)),
    ("Web UI port", "A stack token that has expired", Level::Nothing,
        |site, _| site.web_ui().bearer(&site.expired_stack_token)),
    ("Web UI port", "A token that was removed", Level::Nothing, |site, _| site.web_ui().bearer(&site.removed_token)),
    ("Web UI port", "A session", Level::Session, |site, _| session(site).at(site.web_ui())),
    ("Web UI port", "The session of a read-only token", Level::ReadOnlySession,
        |site, _| Session::open(&site.web_ui(), &site.read_only_token).at(site.web_ui())),
    ("Web UI port", "The session of a token that was removed", Level::Public,
        |site, _| site.removed_session.at(site.web_ui())),
    ("Web UI port", "Only the cookie of a session", Level::Public,
        |site, _| site.web_ui().with("header", session(site).cookie)),
    ("Web UI port", "Only the page's half of a session", Level::Public,
        |site, _| site.web_ui().with("header", session(site).page_token)),
    ("Web UI port", "A session, and an API version in the path", Level::Nothing,
        |site, _| session(site).at(site.web_ui()).below("/v1.44")),
    ("Web UI port", "A session, and the `Origin` of another site", Level::Nothing,
        |site, _| session(site).at(site.web_ui()).with("header", "Origin: https://other.example")),
    ("Web UI port", "A session, and an unknown `Host`", Level::Nothing,
        |site, _| session(site).at(site.web_ui()).with("header", "Host: other.example")),
    ("Web UI port of a worker", "A token", Level::Nothing, |site, _| site.https(WORKER, 8443).bearer(&site.token)),
    ("`wharfie ui`", "The session from its link", Level::Session,
        |site, _| Session::open(&own_ui(site), &site.link_token).at(own_ui(site))),
    ("`wharfie ui`", "A token", Level::Public, |site, _| own_ui(site).bearer(&site.token)),
    ("Cluster port", "A manager's certificate", Level::Manager, |site, node| peer(site, node, MANAGER)),
    ("Cluster port", "A worker's certificate", Level::Nothing, |site, node| peer(site, node, WORKER)),
    ("Cluster port of a worker", "Another worker's certificate", Level::Nothing,
        |site, _| peer(site, IDLE_WORKER, WORKER)),
];

/// A row of `policies.txt`.
pub(super) struct Endpoint {
    /// The method and the path, such as `GET /volumes/{name}`.
    pub(super) line: String,
    token: &'static str,
    session: &'static str,
    peer: &'static str,
}

pub(super) fn endpoints() -> Vec<Endpoint> {
    let parse = |row: &'static str| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [method, path, _, _, token, session, peer] => Endpoint {
            line: format!("{method} {path}"),
            token,
            session,
            peer,
        },
        _ => panic!("invalid row: {row}"),
    };
    POLICIES.lines().skip(1).map(parse).collect()
}

pub(super) fn clients_markdown() -> String {
    let rows = (CLIENTS.iter()).map(|(place, credentials, level, _)| {
        [*place, credentials, level.name()]
            .map(str::to_owned)
            .into()
    });
    markdown(&["Connects to", "Presents", "Access"], rows)
}

pub(super) fn endpoints_markdown() -> String {
    let rows = endpoints().into_iter().map(|endpoint| {
        let cells = LEVELS.map(|level| {
            if level.includes(&endpoint) {
                "yes"
            } else {
                "no"
            }
        });
        row(format!("`{}`", endpoint.line), &cells.join(" "), ())
    });
    let table = Table {
        subject: "Endpoint",
        actors: LEVELS.map(|level| (level.name(), ())).into(),
        rows: rows.collect(),
    };
    table.markdown()
}

/// Sends every client's request to every endpoint.
pub(super) fn check(site: &mut Site) -> Vec<String> {
    let endpoints = endpoints();
    let mut faults = Vec::new();
    for (place, credentials, level, connect) in CLIENTS {
        let (disruptive, harmless): (Vec<_>, Vec<_>) = (endpoints.iter())
            .partition(|it| level.includes(it) && DISRUPTIVE.contains(&it.line.as_str()));
        let actor = format!("{place}, {credentials}");
        let mut try_all = |client: Client<'_>, endpoints: &[&Endpoint]| {
            let requests: Vec<_> = endpoints.iter().map(|it| it.harmless_request()).collect();
            for (endpoint, response) in endpoints.iter().zip(client.sample_all(&requests)) {
                let is_allowed = level.includes(endpoint);
                faults.extend(judge(&response).fault(&actor, &endpoint.line, is_allowed));
            }
        };
        let client = connect(site, MANAGER);
        // A client that fails the TLS handshake cannot name an endpoint.
        if *level == Level::Nothing && client.send(&Request::new("GET /_ping")).is_refused_by_tls()
        {
            continue;
        }
        try_all(client, &harmless);
        if !disruptive.is_empty() {
            try_all(connect(site, IDLE_WORKER), &disruptive);
            site.cluster.kill(IDLE_WORKER);
            site.cluster.start(IDLE_WORKER);
        }
    }
    faults
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Nothing => "None",
            Self::Public => "Public",
            Self::Token => "Token",
            Self::Stack => "Stack",
            Self::OtherStack => "Stack, for its own stack only",
            Self::ReadOnlySession => "Read-only session",
            Self::Session => "Session",
            Self::Manager => "Manager",
            Self::Everything => "**Everything**",
        }
    }

    fn includes(self, endpoint: &Endpoint) -> bool {
        match self {
            Self::Nothing => false,
            Self::Public => endpoint.session == "Public",
            Self::Token => endpoint.token == "Allow",
            Self::Stack => SCOPED.lines().any(|line| line == endpoint.line),
            Self::OtherStack => {
                Self::Stack.includes(endpoint) && !endpoint.line.contains("/x/stacks/")
            }
            Self::ReadOnlySession => matches!(endpoint.session, "Public" | "Read"),
            Self::Session => matches!(endpoint.session, "Public" | "Read" | "Change"),
            Self::Manager => endpoint.peer == "Allow",
            Self::Everything => true,
        }
    }
}

impl Endpoint {
    /// Returns a request for objects that do not exist. Its invalid filter keeps `prune` from removing anything.
    fn harmless_request(&self) -> Request {
        let fill = |segment| match segment {
            "{*name}" if self.line.starts_with("GET /ui/") => "app.js",
            // Nothing listens there, so no registry is asked.
            "{*name}" => "127.0.0.1:9/absent",
            "{kind}" => "volumes",
            _ if segment.starts_with('{') => "absent",
            _ => segment,
        };
        let segments: Vec<&str> = self.line.split('/').map(fill).collect();
        Request::new(&format!("{}?filters=invalid&link=1", segments.join("/")))
    }
}

/// A request is admitted if the handler of its endpoint responds, even with an error.
fn judge(response: &Response) -> Outcome {
    let evidence = response.to_string();
    let says = |text| response.body.contains(text);
    match response.status {
        403 if says("requests from web pages") || says("content-length") => {
            Outcome::Refused(evidence)
        }
        // A scope excludes the endpoint or the stack, as opposed to an object that the request names.
        403 if says("and excludes `") || says("and excludes stack") => Outcome::Refused(evidence),
        401 if says("has expired") || says("content-length") => Outcome::Refused(evidence),
        404 if says("page not found") => Outcome::Unclear(evidence),
        _ if response.is_from_api => Outcome::Allowed(evidence),
        401 | 403 | 404 | 421 => Outcome::Refused(evidence),
        _ => Outcome::Unclear(evidence),
    }
}

fn socket(site: &Site, node: usize) -> Client<'_> {
    Client::of_socket(site.cluster.host(node), "run/wharfie.sock")
}

fn read_only_socket(site: &Site) -> Client<'_> {
    Client::of_socket(site.manager(), "data/read-only.sock")
}

fn own_ui(site: &Site) -> Client<'_> {
    Client::new(site.manager(), "http://127.0.0.1:8081")
}

fn session(site: &Site) -> Session {
    Session::open(&site.web_ui(), &site.token)
}

fn peer(site: &Site, node: usize, caller: usize) -> Client<'_> {
    (site.peer(node).below("/peer/api")).with("cert", site.identity(caller))
}
