use std::collections::BTreeSet;

use super::*;

fn parse(request: &str) -> Option<Endpoint> {
    let (method, path) = request.split_once(' ').unwrap();
    ApiPath::parse(path)?.endpoint(&method.parse().unwrap())
}

#[track_caller]
fn check(request: &str, expected: &str) {
    let found = parse(request).map_or("none".to_owned(), |endpoint| format!("{endpoint:?}"));
    assert_eq!(found.replace('"', ""), expected, "{request}");
}

/// Returns the endpoint for a request to a route, in which each parameter has its own name as its value.
pub(super) fn resolve(method: &http::Method, path: &str) -> Endpoint {
    let filled = path.replace(['{', '*', '}'], "");
    parse(&format!("{method} {filled}")).expect(path)
}

#[test]
fn every_route_is_reachable() {
    let mut seen = Vec::new();
    for route in Endpoint::routes() {
        let endpoint = resolve(&route.method, route.path);
        assert_eq!(endpoint.path(), route.path);
        assert!(
            !seen.contains(&endpoint),
            "{} is declared twice",
            route.path
        );
        seen.push(endpoint);
    }
}

/// `policies.txt` is edited by hand on purpose: a change to access rights has to be made twice, and stands out in review.
#[test]
fn policies_are_the_reviewed_ones() {
    let describe = |route: &Route| {
        let endpoint = resolve(&route.method, route.path);
        let Policy {
            state,
            node,
            token,
            session,
            peer,
        } = endpoint.policy();
        let (method, path) = (&route.method, route.path);
        format!("{method} {path} {state:?} {node:?} {token:?} {session:?} {peer:?}")
            .replace('"', "")
    };
    let declared: BTreeSet<String> = Endpoint::routes().map(describe).collect();
    let rows = include_str!("policies.txt").lines().skip(1);
    let reviewed: BTreeSet<String> = rows
        .map(|row| row.split_whitespace().collect::<Vec<_>>().join(" "))
        .collect();
    let differences: Vec<_> = declared.symmetric_difference(&reviewed).collect();
    assert!(
        differences.is_empty(),
        "the tables and policies.txt differ: {differences:#?}"
    );
}

#[test]
fn a_scope_has_only_the_reviewed_endpoints() {
    use crate::endpoint::permission::{self, Permission};

    let is_listed = |route: &&Route| {
        let endpoint = resolve(&route.method, route.path);
        !matches!(permission::of(&endpoint), Permission::Denied)
    };
    let describe = |route: &Route| format!("{} {}", route.method, route.path);
    let listed: BTreeSet<String> = Endpoint::routes().filter(is_listed).map(describe).collect();
    let reviewed = include_str!("scoped.txt").lines().map(str::to_owned);
    assert_eq!(listed, BTreeSet::from_iter(reviewed));
}

#[test]
fn tokens_can_only_read() {
    for route in Endpoint::routes() {
        if resolve(&route.method, route.path).policy().token == Access::Allow {
            assert!(route.method.is_safe(), "{} {}", route.method, route.path);
        }
    }
}

#[test]
fn forwarded_endpoints_are_served_to_peers_and_have_only_an_id() {
    for route in Endpoint::routes() {
        let endpoint = resolve(&route.method, route.path);
        let policy = endpoint.policy();
        if !matches!(policy.node, ServedBy::Receiver | ServedBy::Manager) {
            assert_eq!(policy.peer, Access::Allow, "{}", route.path);
            assert!(
                !route.path.replace("{id}", "").contains('{'),
                "{}",
                route.path
            );
        }
    }
}

#[test]
fn image_names_contain_slashes() {
    check(
        "GET /images/127.0.0.1:5000/a/b/json",
        "Image(Inspect { name: 127.0.0.1:5000/a/b })",
    );
    check("GET /images/a/json/get", "Image(Save { name: a/json })");
    check("DELETE /images/a/json", "Image(Delete { name: a/json })");
    check("GET /images/a/b", "none");
    check("GET /images/history", "none");
}

#[test]
fn a_name_may_look_like_a_literal_segment() {
    check("GET /containers/json", "Container(List)");
    check(
        "GET /containers/json/json",
        "Container(Inspect { id: json })",
    );
    check(
        "GET /containers/jsonnet/top",
        "Container(Top { id: jsonnet })",
    );
    check("GET /images/get/json", "Image(Inspect { name: get })");
    check("GET /volumes/create", "Volume(Inspect { name: create })");
}

#[test]
fn segments_are_decoded_once_and_separately() {
    check("GET /images/a%2Fb/json", "Image(Inspect { name: a/b })");
    check("GET /images/a%2Fjson", "none");
    check("GET /containers/web%2Fjson", "none");
    check("GET /volumes/a%252Fb", "Volume(Inspect { name: a%2Fb })");
    check("GET /volumes/%C3%A4", "Volume(Inspect { name: ä })");
    check("GET /images/a//json", "none");
    check("GET /volumes/", "none");
}
