//! The domains that a scope may route, and the rules that it may set for them.

use wharfie_model::http_route::{HttpRoute, wildcard};
use wharfie_model::route_rules::{ForwardAuth, RouteRules};
use wharfie_model::scope::GrantKind;

use super::review::{Kind, Review};

pub(super) fn review(review: &mut Review<'_>, route: &HttpRoute) {
    let HttpRoute {
        host,
        path: _,
        port: _,
        protocol: _,
        // Its secrets are checked below, like the secret of `basic_auth`.
        tls: _,
        rules:
            RouteRules {
                passthrough: _,
                source_ranges: _,
                rate_limit: _,
                maintenance: _,
                redirect: _,
                max_body_size: _,
                basic_auth: _,
                forward_auth,
                strip_prefix: _,
                sticky: _,
                headers: _,
                hsts: _,
                compress: _,
            },
    } = route;
    domain(review, host);
    for name in route.secrets() {
        review.uses(Kind::Secret, name);
    }
    if let Some(server) = forward_auth {
        auth_server(review, server);
    }
}

fn auth_server(review: &mut Review<'_>, server: &ForwardAuth) {
    let ForwardAuth {
        url,
        service,
        headers: _,
    } = server;
    match service {
        Some(name) if review.has_service(name) => {}
        Some(name) => review.forbid(format!(
            "`forward_auth` to `{name}`, which is not a service of the stack"
        )),
        // The ingress would send requests from the host's network.
        None => {
            let what = format!("`forward_auth` to {}", url.host);
            review.require(what, GrantKind::Fetch.of(&url.host));
        }
    }
}

/// A longer path takes requests from another stack's route, and a certificate serves the whole domain. A wildcard grant
/// therefore excludes the domains that other stacks use.
fn domain(review: &mut Review<'_>, host: &str) {
    let (scope, state) = (review.scope, review.state);
    let (what, grant) = (format!("the domain {host}"), GrantKind::Domain.of(host));
    let is_named = scope.grants.contains(&grant) && !host.starts_with('*');
    let mut foreign = (state.services.values())
        .filter(|service| service.stack.as_ref() != Some(&scope.stack))
        .flat_map(|service| &service.spec.routes);
    let covers =
        |pattern: &str, name: &str| pattern == name || wildcard(name).as_deref() == Some(pattern);
    let overlaps = |other: &HttpRoute| covers(host, &other.host) || covers(&other.host, host);
    if !scope.allows(&grant) {
        review.add(what, Some(grant));
    } else if !is_named && foreign.any(overlaps) {
        let grant = Some(grant).filter(|_| !host.starts_with('*'));
        review.add(format!("{what}, which another stack uses"), grant);
    }
}
