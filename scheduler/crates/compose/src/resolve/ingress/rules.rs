//! Resolves the rules of a route, and reports those that cannot work or contradict each other.

use wharfie_model::htpasswd;
use wharfie_model::http_route::{HttpRoute, RouteTls, wildcard};
use wharfie_model::route_rules::{ForwardAuth, RouteRules};
use wharfie_model::source_ranges::SourceRanges;

use super::values::{self, Invalid, Parsed, invalid, is_below, one_or_more, scalar};
use crate::document::Node;
use crate::lint::Allowances;
use crate::resolve::{Contents, Resolver};
use crate::schema::extension::{ROUTE, declared};

/// The settings of a route that are not rules.
const ADDRESS: [&str; 5] = ["host", "path", "port", "protocol", "tls"];
/// The rules that have a meaning without containers.
const WITH_REDIRECT: [&str; 5] = ["redirect", "source_ranges", "headers", "hsts", "rate_limit"];

impl Resolver<'_> {
    /// Returns the rules of an entry that are valid, and reports the others.
    pub(super) fn route_rules(&mut self, entry: &Node, path: &str) -> RouteRules {
        let mut rules = RouteRules {
            passthrough: is_passthrough(entry),
            ..RouteRules::default()
        };
        let is_rule = |name: &str| declared(ROUTE, name).is_some() && !ADDRESS.contains(&name);
        for (name, setting) in entry.entries().filter(|(name, _)| is_rule(name)) {
            // An empty `basic_auth:` must not leave a route open.
            let result = if setting.node.is_null() {
                let title = format!("`{name}` has no value");
                Err(invalid(
                    setting.key,
                    title,
                    "add a value, or remove the rule",
                ))
            } else {
                self.add_rule(&mut rules, name, &setting.node, path)
            };
            self.report_rule(result);
        }
        rules
    }

    fn add_rule(
        &mut self,
        rules: &mut RouteRules,
        name: &str,
        node: &Node,
        path: &str,
    ) -> Parsed<()> {
        match name {
            "source_ranges" => {
                rules.source_ranges = SourceRanges::only(values::networks(name, node)?)
            }
            "basic_auth" => rules.basic_auth = self.route_secret(node),
            "compress" => rules.compress = values::flag(name, node)?,
            "forward_auth" => rules.forward_auth = Some(self.forward_auth(node)?),
            "headers" => rules.headers = values::headers(node)?,
            "hsts" => rules.hsts = values::hsts(node)?,
            "maintenance" => rules.maintenance = values::maintenance(node)?,
            "max_body_size" => rules.max_body_size = Some(values::max_body_size(node)?),
            "rate_limit" => rules.rate_limit = Some(values::rate_limit(node)?),
            "redirect" => rules.redirect = Some(values::redirect(node)?),
            "sticky" => rules.sticky = values::sticky(node)?,
            "strip_prefix" => rules.strip_prefix = values::strip_prefix(node, path)?,
            _ => {}
        }
        Ok(())
    }

    fn forward_auth(&self, node: &Node) -> Parsed<ForwardAuth> {
        let auth = values::forward_auth(node)?;
        let (name, port) = (auth.url.host.clone(), auth.url.port_or_default());
        if !self.is_active(&name) {
            if name.contains(['.', ':']) || name == "localhost" {
                return Ok(auth);
            }
            let title = format!("`forward_auth` names `{name}`, which is not an active service");
            let help = "write the name of a service in the file, or a full domain";
            return Err(invalid(node.span, title, help));
        }
        if auth.url.is_https {
            let title = "`forward_auth` reaches a service without TLS";
            return Err(invalid(node.span, title, "write `http://`"));
        }
        // A service that the command does not select is not in the model.
        let service = self.model.get("services").and_then(|all| all.get(&name));
        let has_port = |entry: &Node| {
            let own = entry.get("port").map(scalar);
            entry.get("redirect").is_none()
                && !is_passthrough(entry)
                && own.is_none_or(|own| own == port.to_string())
        };
        if service.is_some_and(|service| !entries(service).iter().any(has_port)) {
            let title = format!("`forward_auth` needs a route to port {port} of service `{name}`");
            let help = format!(
                "if `{name}` has no login page, keep its route private: `ingress: {{host: {name}.internal, port: {port}, source_ranges: 127.0.0.1}}`"
            );
            return Err(invalid(node.span, title, help));
        }
        let service = Some(name);
        Ok(ForwardAuth { service, ..auth })
    }

    /// Checks the rules of each of a service's routes against each other, and against the other routes.
    pub(super) fn check_rules(&mut self, entries: &[&Node], routes: &[HttpRoute]) {
        for (entry, route) in entries.iter().zip(routes) {
            let mut others = (routes.iter())
                .filter(|other| other.host == route.host && other.path != route.path);
            let result = check_route(entry, route)
                .and_then(|()| others.try_for_each(|other| check_pair(entry, route, other)))
                .and_then(|()| check_wildcard(entry, route, routes));
            self.report_rule(result);
        }
    }

    /// Checks that a canary that is judged by its requests can get any.
    pub(super) fn check_canary_traffic(&mut self, service: &Node, routes: &[HttpRoute]) {
        let canary = service.get(Allowances::KEY).and_then(|it| it.get("canary"));
        if let Some(traffic) = canary.and_then(|it| it.get("traffic"))
            && !routes.is_empty()
            && !routes.iter().any(|it| it.rules.forwards_requests())
        {
            let title = "`traffic` needs a route whose requests the ingress forwards";
            let help = "it cannot count those of `redirect` and `tls: passthrough`";
            self.problems.error(traffic.span, title).set_help(help);
        }
    }

    /// Checks the secrets of `basic_auth`, if their contents are known.
    pub(in crate::resolve) fn check_route_users(&mut self, service: &Node, secrets: &Contents) {
        for node in entries(service)
            .iter()
            .filter_map(|it| it.get("basic_auth"))
        {
            let key = scalar(node);
            let content = secrets.get(&key).and_then(|it| it.content.as_deref());
            if let Some(Err(error)) = content.map(htpasswd::parse) {
                let title = format!("`basic_auth` cannot use the secret `{key}`: {error}");
                let help = "create each line with `htpasswd -nB USER`";
                self.problems.error(node.span, title).set_help(help);
            }
        }
    }

    fn report_rule(&mut self, result: Parsed<()>) {
        if let Err(Invalid { span, title, help }) = result {
            self.problems.error(span, title).set_help(help);
        }
    }
}

pub(super) fn entries(service: &Node) -> &[Node] {
    let ingress = service
        .get(Allowances::KEY)
        .and_then(|it| it.get("ingress"));
    ingress.map(one_or_more).unwrap_or_default()
}

fn is_passthrough(entry: &Node) -> bool {
    entry.get_str("tls") == Some("passthrough")
}

/// Returns an error at one of the entry's settings.
fn refuse(entry: &Node, key: &str, title: impl Into<String>, help: &str) -> Parsed<()> {
    Err(invalid(entry.get(key).unwrap_or(entry).span, title, help))
}

fn check_route(entry: &Node, route: &HttpRoute) -> Parsed<()> {
    let rules = &route.rules;
    let mut names: Vec<&str> = rules.describe().into_iter().map(|(it, _)| it).collect();
    names.extend(entry.get("protocol").map(|_| "protocol"));
    if rules.passthrough {
        names.extend((route.path != "/").then_some("path"));
        names.retain(|name| !["passthrough", "source_ranges"].contains(name));
        if let Some(name) = names.first() {
            let title = format!("`{name}` cannot be combined with `tls: passthrough`");
            let help = "the ingress cannot read the requests, so only `source_ranges` applies";
            return refuse(entry, name, title, help);
        }
    }
    if rules.redirect.is_some() {
        names.extend(entry.get("port").map(|_| "port"));
        if let Some(name) = names.iter().find(|name| !WITH_REDIRECT.contains(name)) {
            let title = format!("`{name}` cannot be combined with `redirect`");
            return refuse(entry, name, title, "no request reaches a container");
        }
    }
    if rules.basic_auth.is_some() && rules.forward_auth.is_some() {
        let title = "`forward_auth` cannot be combined with `basic_auth`";
        return refuse(entry, "forward_auth", title, "keep one of them");
    }
    if rules.hsts.is_some() && route.tls == RouteTls::Off {
        let help =
            "set `tls`; if a proxy terminates TLS, set `Strict-Transport-Security` in `headers`";
        return refuse(entry, "hsts", "`hsts` needs a route with HTTPS", help);
    }
    if rules.hsts.is_some() && rules.headers.contains_key("strict-transport-security") {
        let title = "`hsts` and `headers` both set `Strict-Transport-Security`";
        return refuse(entry, "hsts", title, "keep one of them");
    }
    if rules.restricts_access() && !is_normalized(&route.path) {
        let title = "the `path` of a protected route must have only one spelling";
        let help =
            "write it in ASCII, and without `%`, `;`, `\\`, `//` or the segments `.` and `..`";
        return refuse(entry, "path", title, help);
    }
    Ok(())
}

fn is_normalized(path: &str) -> bool {
    path.is_ascii()
        && !path.contains(['%', ';', '\\'])
        && !path.contains("//")
        && !path.split('/').any(|it| matches!(it, "." | ".."))
}

/// Checks that an open route does not take a protected path away from the wildcard of its domain.
fn check_wildcard(entry: &Node, route: &HttpRoute, routes: &[HttpRoute]) -> Parsed<()> {
    let pattern = wildcard(&route.host).filter(|it| *it != route.host);
    let takes = |path: &str| {
        let own = routes
            .iter()
            .filter(|it| it.host == route.host && is_below(path, &it.path));
        path != route.path && own.max_by_key(|it| it.path.len()) == Some(route)
    };
    let is_bypassed = |other: &&HttpRoute| {
        Some(&other.host) == pattern.as_ref()
            && other.rules.restricts_access()
            && other.port == route.port
            && takes(&other.path)
    };
    match routes.iter().find(is_bypassed) {
        Some(HttpRoute { host, path, .. }) if !route.rules.restricts_access() => {
            let title = format!(
                "{} lets every client past the rules of {host}{path}",
                route.host
            );
            let help =
                "a domain takes precedence over its wildcard: give it a route for that path too";
            refuse(entry, "host", title, help)
        }
        _ => Ok(()),
    }
}

/// Checks a route against another one with the same domain.
fn check_pair(entry: &Node, route: &HttpRoute, other: &HttpRoute) -> Parsed<()> {
    let (host, path) = (&other.host, &other.path);
    if route.rules.passthrough {
        let title = format!("`tls: passthrough` takes the whole domain, including {host}{path}");
        return refuse(entry, "tls", title, "give the other route its own domain");
    }
    // Without its prefix, a request can have any path, including the other route's path.
    let (own, protected) = (&route.rules, &other.rules);
    let is_shadowed = is_below(path, &route.path) && protected.strip_prefix == own.strip_prefix;
    let is_whole_path = own.strip_prefix.as_ref() == Some(&route.path);
    if own.strip_prefix.is_some()
        && !own.restricts_access()
        && protected.restricts_access()
        && protected.forwards_requests()
        && other.port == route.port
        && is_whole_path
        && !is_shadowed
    {
        let title = format!("`strip_prefix` lets every client past the rules of {host}{path}");
        let help = "protect this route too, or send it to another port";
        return refuse(entry, "strip_prefix", title, help);
    }
    Ok(())
}
