//! Follows each redirect through the routes of the file, and reports those that never end.

use std::collections::BTreeMap;

use wharfie_model::http_route::{HttpRoute, INGRESS_PORTS, wildcard};
use wharfie_model::service::ServiceSpec;

use super::rules::entries;
use super::values::is_below;
use crate::document::Node;
use crate::resolve::Resolver;

/// Firefox and Chromium give up after as many.
const MAX_REDIRECTS: usize = 20;

impl Resolver<'_> {
    pub(in crate::resolve) fn check_redirects(&mut self, services: &BTreeMap<String, ServiceSpec>) {
        let routes = Vec::from_iter(services.values().flat_map(|it| &it.routes));
        // A service that the command does not select may have the route that ends a loop.
        let is_complete = self.selection.not_selected.is_empty();
        let model = self.model;
        for (name, service) in services {
            let node = model.get("services").and_then(|all| all.get(name));
            let written = node.map(entries).unwrap_or_default();
            let endless = (service.routes.iter()).filter(|it| is_endless(it, &routes, is_complete));
            for route in endless {
                let entry = written.iter().find(|entry| defines(entry, route));
                if let Some(redirect) = entry.and_then(|entry| entry.get("redirect")) {
                    let title = "the redirect leads to an endless loop";
                    let help = "add a route for its target to this file; a route with a certificate already redirects HTTP to HTTPS";
                    self.problems.error(redirect.span, title).set_help(help);
                }
            }
        }
    }
}

fn defines(entry: &Node, route: &HttpRoute) -> bool {
    let host = entry.get_str("host").unwrap_or_default();
    host.eq_ignore_ascii_case(&route.host)
        && is_same_path(entry.get_str("path").unwrap_or("/"), &route.path)
}

fn is_same_path(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// Returns whether a request for the route's own path is redirected forever.
fn is_endless(start: &HttpRoute, routes: &[&HttpRoute], is_complete: bool) -> bool {
    let follow = |(route, rest): &(&HttpRoute, String)| {
        let url = &route.rules.redirect.as_ref()?.url;
        let path = format!("{}{rest}", url.path.trim_end_matches('/'));
        let longest = |host: &str| {
            let matching = routes
                .iter()
                .filter(|it| it.host == host && is_below(&path, &it.path));
            matching.max_by_key(|it| it.path.len()).copied()
        };
        let next = longest(&url.host).or_else(|| longest(&wildcard(&url.host)?))?;
        let is_certain = is_complete || next.host == url.host && is_same_path(&path, &next.path);
        let rest = path.strip_prefix(next.path.trim_end_matches('/'))?;
        (is_certain && INGRESS_PORTS.contains(&url.port_or_default()))
            .then(|| (next, rest.to_owned()))
    };
    let mut hops = std::iter::successors(Some((start, String::new())), follow);
    hops.nth(MAX_REDIRECTS).is_some()
}
