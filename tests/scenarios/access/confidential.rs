//! Who can read which confidential data, by any request, from a disk, or in an assignment.
//!
//! The endpoint table says which requests are admitted. This one does not rely on it: each actor collects everything
//! that it can get, and the result is searched for known values.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::api;
use super::http::{Client, Request};
use super::site::{MANAGER, Session, Site, WORKER, output};
use super::table::{Outcome, Table, row};

/// Returns everything that an actor can get.
type Collect = fn(&Site) -> String;
/// Returns the values to look for. Finding one is enough.
type Values = fn(&Site) -> Vec<String>;

#[rustfmt::skip]
pub(super) fn table() -> Table<Collect, Values> {
    Table {
        subject: "Data",
        actors: vec![
            ("Stranger", as_stranger),
            ("Token", |site| read_all(site, &site.web_ui().bearer(&site.token))),
            ("Session", |site| read_all(site, &Session::open(&site.web_ui(), &site.token).at(site.web_ui()))),
            ("Disk of the manager", |site| on_disk(site, MANAGER)),
            ("Disk of another node", |site| on_disk(site, WORKER)),
            ("Administrator", as_administrator),
        ],
        rows: vec![
            row("Names of containers", "yes yes yes yes no yes", |_| words("app-web-1")),
            row("Logs", "no yes yes yes no yes", |_| words("canary-log-2")),
            row("Environment variables", "no yes no yes no yes", |_| words("canary-variable")),
            row("Files in volumes", "no no no yes no yes", |_| words("canary-file")),
            row("Secrets", "no no no no no yes", |_| words("canary-secret-1 canary-secret-2 canary-own-task")),
            row("Configs", "no no no no no yes", |_| words("canary-config-1 canary-config-2")),
            row("Build secrets", "no no no no no no", |_| words("canary-build-secret")),
            row("TLS keys of domains", "no no no no no yes", |site| key(site, "app/key.pem")),
            row("Join tokens", "no no no no no yes", join_secrets),
            row("The unlock key", "no no no no no yes", |site| vec![output(site.manager(), "cluster unlock-key -q")]),
            row("API tokens", "no no no no no no", |site| vec![site.token.clone(), site.read_only_token.clone()]),
            row("The manager's private key", "no no no no no no", |site| key(site, "node.pem")),
            row("Paths of webhook URLs", "no no no no no no", |_| words("canary-webhook")),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    let table = table().with_actors(|collect| collect(site));
    table.check(|collected, values| search(collected, &values(site)))
}

/// Looks for the values as text, in base64, and as JSON arrays of bytes.
pub(super) fn search(text: &str, values: &[String]) -> Outcome {
    let forms = values.iter().flat_map(|value| {
        let bytes: Vec<String> = value.bytes().map(|byte| byte.to_string()).collect();
        // The encoding depends on the value's position in a group of three bytes.
        let encoded = (0..3).map(|skip| {
            let rest = &value.as_bytes()[skip..];
            STANDARD.encode(&rest[..rest.len() / 3 * 3])
        });
        encoded.chain([value.clone(), bytes.join(",")])
    });
    match forms.filter_map(|form| text.find(&form)).min() {
        Some(start) => {
            let before = &text[text.floor_char_boundary(start.saturating_sub(200))..start];
            Outcome::Allowed(format!("found after {before:?}"))
        }
        None => Outcome::Refused("not found".to_owned()),
    }
}

pub(super) fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

/// Returns the line of a PEM file that holds most of the private key.
pub(super) fn key(site: &Site, file: &str) -> Vec<String> {
    let pem = fs::read_to_string(site.manager().path(file)).unwrap();
    let mut lines = pem.lines().skip_while(|line| !line.contains("PRIVATE KEY"));
    vec![lines.nth(2).unwrap().to_owned()]
}

pub(super) fn join_secrets(site: &Site) -> Vec<String> {
    let secret = |role| site.join_token(role).rsplit('-').next().unwrap().to_owned();
    vec![secret("worker"), secret("manager")]
}

fn as_stranger(site: &Site) -> String {
    let metrics = Client::new(site.cluster.switch(), "http://10.77.0.1:9323");
    read_all(site, &metrics) + &read_all(site, &site.web_ui())
}

fn as_administrator(site: &Site) -> String {
    let manager = site.manager();
    let backup = manager.path("cluster.backup").display().to_string();
    (manager.wharfie(&format!("cluster backup {backup}"))).succeeds();
    let state = manager.run("tar", &["-xzOf", &backup]).succeeds().stdout;
    state + &read_all(site, &Client::of_socket(manager, "run/wharfie.sock"))
}

/// Returns the files in the data root, except for programs and what is mounted there.
fn on_disk(site: &Site, node: usize) -> String {
    let host = site.cluster.host(node);
    let data = host.path("data").display().to_string();
    let read = format!("find {data} -xdev -type f -size -1500k ! -name busybox -exec cat {{}} +");
    host.shell(&read).stdout
}

/// Requests everything that can be read or previewed about the service `web`, and returns all responses.
fn read_all(site: &Site, client: &Client<'_>) -> String {
    let tasks = site.get("/tasks?filters={\"service\":[\"app_web\"]}");
    let task = tasks[0]["ID"].as_str().unwrap();
    let endpoints = api::endpoints();
    let lines = endpoints.iter().map(|endpoint| &endpoint.line);
    let request = |line: &String| {
        let segments: Vec<&str> = line.split('/').collect();
        let fill = |pair: &[&'_ str]| -> String {
            match *pair {
                [_, literal] if !literal.starts_with('{') => literal,
                [_, "{service}"] => "web",
                [_, "{node}"] | ["nodes", _] => "node0",
                ["containers", _] => "app-web-1",
                ["images", _] => "private:1",
                ["volumes", _] => "app_data",
                ["networks", _] => "app_default",
                ["secrets", _] => "app_secret",
                ["configs", _] => "app_config",
                ["services", _] => "app_web",
                ["tasks", _] => task,
                ["stacks" | "former", _] => "app",
                _ => "127.0.0.1:9",
            }
            .to_owned()
        };
        let path: Vec<String> = segments.windows(2).map(fill).collect();
        let query = "stdout=1&stderr=1&all=1&since=1&stream=0&one-shot=1&path=/data";
        Request::new(&format!("{}/{}?{query}", segments[0], path.join("/")))
            .with_body(json!({ "services": ["web"], "replicas": 1 }))
    };
    // A backup of a volume would stop its container.
    let is_read = |line: &&String| {
        (line.starts_with("GET") || line.contains("/plan/")) && !line.contains("/x/volumes/")
    };
    let requests: Vec<Request> = lines.filter(is_read).map(request).collect();
    let responses = client.sample_all(&requests).into_iter();
    responses.map(|response| response.body).collect()
}
