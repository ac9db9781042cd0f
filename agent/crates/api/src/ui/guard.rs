//! Decides which requests of browsers may reach the API. Pure.
//!
//! | attack | defence |
//! |---|---|
//! | a name of the attacker leads to this address (DNS rebinding) | [`is_known_host`]: browsers name an address, `localhost`, or a name of the settings |
//! | a page of another site sends requests | [`is_own_origin`], and a session has a part that only this page knows |
//! | a session is stolen | [`is_allowed`]: it can do what the view can do, and nothing else of the API |
//! | the token of a program is stolen | [`is_readable`]: it changes nothing, and reads no secret and no file |

use std::net::IpAddr;

use http::Method;

/// The changes that the view offers; `plan/` before each foretells it.
const ACTIONS: [&str; 9] = [
    "abort_rollout",
    "pause_rollout",
    "promote_rollout",
    "restart",
    "resume_rollout",
    "rollback",
    "scale",
    "start",
    "stop",
];

/// `host` is that of a request, with or without a port. An address is no danger: only names can lead elsewhere than they
/// did before.
pub(super) fn is_known_host(host: &str, names: &[String]) -> bool {
    let name = without_port(host);
    let address = name.trim_start_matches('[').trim_end_matches(']');
    address.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        // The colons of `[::1]` are part of the address.
        Some((name, port)) if !port.ends_with(']') => name,
        Some(_) | None => host,
    }
}

/// True if the page that sends a request comes from the address that it sends it to.
pub(super) fn is_own_origin(origin: &str, host: &str) -> bool {
    let address = origin.split_once("://").map(|(_, address)| address);
    address.is_some_and(|address| address.eq_ignore_ascii_case(host))
}

/// True for requests that the view needs. The path is not decoded: the API decodes each part on its own, so that no escape
/// makes it longer.
pub(super) fn is_allowed(method: &Method, path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    match (method.as_str(), parts.as_slice()) {
        (
            "GET",
            ["events"]
            | ["containers" | "services", _, "logs"]
            | ["x", "overview", "watch"]
            | ["x", "history"]
            | ["x", "stacks", _, "deployments"]
            | ["x", "stacks", _, "why" | "without", _],
        )
        | ("POST", ["x", "stacks", _, "jobs", _]) => true,
        ("POST", ["x", "stacks", _, action] | ["x", "stacks", _, "plan", action]) => {
            ACTIONS.contains(action)
        }
        _ => false,
    }
}

/// True for those requests of the view that change something. A plan does not.
pub(super) fn is_change(method: &Method, path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    method != Method::GET && !matches!(parts.as_slice(), ["x", "stacks", _, "plan", _])
}

/// True for what a program may ask with a token: states, definitions, logs and measurements. Not for secrets, configs, join
/// tokens, backups, or the files of containers, images and volumes.
pub(super) fn is_readable(method: &Method, path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let is_version = |part: &str| part.starts_with("v1.") && !part.contains('%');
    let parts = match parts.split_first() {
        Some((version, rest)) if is_version(version) => rest,
        _ => &parts,
    };
    let is_plain = !parts.iter().any(|part| matches!(*part, "" | "." | ".."));
    is_plain
        && matches!(method.as_str(), "GET" | "HEAD")
        && matches!(
            parts,
            ["_ping" | "version" | "info" | "events" | "metrics"]
                | ["system", "df"]
                | ["containers" | "images", "json"]
                | ["containers", _, "json" | "logs" | "stats"]
                | ["images", _, .., "json" | "history"]
                | ["networks" | "volumes" | "nodes" | "services" | "tasks"]
                | ["networks" | "volumes" | "nodes" | "services" | "tasks", _]
                | ["services" | "tasks", _, "logs"]
                | ["x", "cluster" | "history" | "ingress" | "jobs"]
                | ["x", "overview", "watch"]
                | ["x", "nodes" | "stacks", ..]
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_name_an_address_or_a_known_host() {
        #[track_caller]
        fn check(host: &str, expected: bool) {
            let names = ["node1".to_owned(), "view.example.org".to_owned()];
            assert_eq!(is_known_host(host, &names), expected, "{host}");
        }
        check("192.0.2.1:8443", true);
        check("192.0.2.1", true);
        check("[2001:db8::1]:8443", true);
        check("[::1]", true);
        check("localhost:8080", true);
        check("View.Example.org:8443", true);
        check("node1", true);
        check("attacker.example", false);
        check("192.0.2.1.attacker.example:8443", false);
        check("localhost.attacker.example", false);
        check("", false);
    }

    #[test]
    fn requests_come_from_the_page_itself() {
        #[track_caller]
        fn check(origin: &str, expected: bool) {
            assert_eq!(is_own_origin(origin, "node1:8443"), expected, "{origin}");
        }
        check("https://node1:8443", true);
        check("https://NODE1:8443", true);
        check("https://node1:9000", false);
        check("https://node1", false);
        check("https://attacker.example", false);
        check("null", false);
    }

    #[test]
    fn a_token_reads_no_secret_and_no_file() {
        let is_let_in = |request: &str| {
            let (method, path) = request.split_once(' ').unwrap();
            is_readable(&method.parse().unwrap(), path)
        };
        for request in [
            "HEAD /_ping",
            "GET /v1.44/containers/json",
            "GET /containers/web/logs",
            "GET /images/example.org/shop/web:1/json",
            "GET /x/stacks/shop/why/web",
        ] {
            assert!(is_let_in(request), "{request}");
        }
        for request in [
            "POST /containers/web/stop",
            "DELETE /volumes/data",
            "GET /swarm",
            "GET /swarm/unlockkey",
            "GET /secrets",
            "GET /v1.44/configs/one",
            "GET /containers/web/archive",
            "GET /containers/web/export",
            "GET /images/get",
            "GET /images/web/get",
            "GET /x/cluster/backup",
            "GET /x/volumes/data/backup",
            "GET /x/stacks/../ui/tokens",
        ] {
            assert!(!is_let_in(request), "{request}");
        }
    }

    #[test]
    fn a_session_can_do_only_what_the_view_can() {
        #[track_caller]
        fn check(request: &str, expected: bool) {
            let (method, path) = request.split_once(' ').unwrap();
            let method: Method = method.parse().unwrap();
            assert_eq!(is_allowed(&method, path), expected, "{request}");
        }
        check("GET /x/overview/watch", true);
        check("GET /x/stacks/shop/why/web", true);
        check("GET /services/shop_web/logs", true);
        check("POST /x/stacks/shop/restart", true);
        check("POST /x/stacks/shop/plan/rollback", true);
        check("POST /x/stacks/shop/down", false);
        check("POST /x/stacks/shop/plan/down", false);
        check("PUT /x/stacks/shop", false);
        check("POST /containers/create", false);
        check("GET /containers/web/archive", false);
        check("POST /containers/web/exec", false);
        check("GET /v1.44/events", false);
        check("GET /secrets", false);
        check("POST /x/ui/tokens", false);
        check("GET /containers/a%2F..%2Fb/json", false);
        check("GET //events", false);
    }
}
