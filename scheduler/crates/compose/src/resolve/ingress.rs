//! Resolves `ingress` in `x-wharfie`: the domains that are routed to the service.
//!
//! ```text
//! ingress: app.example.com                                  # the port comes from `expose`, `ports` or the image
//! ingress: [{host: app.example.com, path: /api, port: 8000, tls: off}]
//! ```

mod redirects;
mod rules;
mod values;

use std::collections::BTreeSet;

use wharfie_model::container::{ContainerSpec, NetworkMode, Protocol};
use wharfie_model::http_route::{BackendProtocol, HttpRoute, LOCAL_DOMAINS, RouteTls};
use wharfie_syntax::suggest::nearest;

use super::Resolver;
use crate::document::Node;
use crate::lint::Allowances;
use crate::reach::{self, Unreachable};
use crate::schema::extension::{ROUTE, names};
use crate::short::port::exposed_tcp;

/// Maximum number of ports listed in a hint; a range may contain thousands.
const MAX_LISTED_PORTS: usize = 5;
/// Domains for which no public certificate authority issues certificates.
///
/// Source: RFC 6761, RFC 6762, RFC 8375, and ICANN's reservation of `internal`.
const PRIVATE_DOMAINS: [&str; 7] = [
    "localhost",
    "test",
    "example",
    "invalid",
    "local",
    "internal",
    "home.arpa",
];

impl Resolver<'_> {
    pub(super) fn routes(&mut self, service: &Node, container: &ContainerSpec) -> Vec<HttpRoute> {
        let settings = service.get(Allowances::KEY);
        let Some(ingress) = settings.and_then(|settings| settings.get("ingress")) else {
            return Vec::new();
        };
        if !matches!(&container.network, NetworkMode::Attached(networks) if !networks.is_empty()) {
            let title = "`ingress` requires the service to have its own network";
            self.problems
                .error(ingress.span, title)
                .set_help("remove `network_mode`");
            return Vec::new();
        }
        if let Some(reason) = reach::unreachable(self.model, service) {
            let title = match reason {
                Unreachable::Internal => "`ingress` needs a network that is not `internal`",
                Unreachable::HostNetwork => {
                    "`ingress` needs a bridge network: the host cannot reach containers on `macvlan` and `ipvlan`"
                }
            };
            self.problems
                .error(ingress.span, title)
                .set_help("add another network to the service's `networks`");
            return Vec::new();
        }
        let entries = match ingress.items() {
            [] => std::slice::from_ref(ingress),
            items => items,
        };
        let mut routes: Vec<HttpRoute> = Vec::new();
        let mut valid = Vec::new();
        for entry in entries {
            let Some(route) = self.route(entry, container) else {
                continue;
            };
            let is_same = |other: &HttpRoute| other.host == route.host && other.path == route.path;
            if routes.iter().any(is_same) {
                let title = format!("`ingress` has {}{} twice", route.host, route.path);
                self.problems.error(entry.span, title);
            } else {
                routes.push(route);
                valid.push(entry);
            }
        }
        self.check_rules(&valid, &routes);
        self.check_canary_traffic(service, &routes);
        routes
    }

    fn route(&mut self, entry: &Node, container: &ContainerSpec) -> Option<HttpRoute> {
        let keys = names(ROUTE);
        for (name, setting) in entry.entries() {
            if !keys.contains(&name) {
                let title = format!("`ingress` has no setting `{name}`");
                let diagnostic = self.problems.error(setting.key, title);
                match nearest(name, keys.iter().copied()) {
                    Some(similar) => diagnostic.suggest(similar),
                    None => diagnostic.set_help(format!("it has {}", keys.join(", "))),
                };
            }
        }
        let Some(node) = entry.get("host").or_else(|| entry.as_str().map(|_| entry)) else {
            self.problems
                .error(entry.span, "an entry of `ingress` has no `host`")
                .set_help("for example, write `{host: app.example.com, port: 8000}`");
            return None;
        };
        let host = node.as_str().unwrap_or_default().to_ascii_lowercase();
        if !is_host_name(&host) {
            self.problems
                .error(node.span, format!("`{host}` is not a valid domain"))
                .set_help("write the domain without a scheme, port or path: `app.example.com` or `*.example.com`");
            return None;
        }
        let path = self.route_path(entry)?;
        let rules = self.route_rules(entry, &path);
        let port = match entry.get("redirect") {
            Some(_) => None,
            None => self.route_port(entry, container)?,
        };
        let protocol = self.route_protocol(entry)?;
        let tls = if rules.passthrough {
            RouteTls::Off
        } else {
            self.route_tls(entry, &host)?
        };
        Some(HttpRoute {
            host,
            path,
            port,
            protocol,
            tls,
            rules,
        })
    }

    fn route_path(&mut self, entry: &Node) -> Option<String> {
        let Some(node) = entry.get("path") else {
            return Some("/".to_owned());
        };
        let path = node.as_str().unwrap_or_default();
        let is_path = path.starts_with('/') && !path.contains(['?', '#', '*', ' ']);
        if !is_path {
            self.problems
                .error(node.span, "`path` must be a path prefix")
                .set_help("for example, write `/api`");
            return None;
        }
        let path = path.trim_end_matches('/');
        Some(if path.is_empty() { "/" } else { path }.to_owned())
    }

    /// Returns the route's port, or the only port that the service exposes or publishes. If there
    /// is none, returns `Some(None)`: the port comes from the image.
    fn route_port(&mut self, entry: &Node, container: &ContainerSpec) -> Option<Option<u16>> {
        if let Some(node) = entry.get("port") {
            let number = entry.get_int("port");
            let number = number.or_else(|| node.as_str()?.parse().ok());
            let port = number.and_then(|number| u16::try_from(number).ok());
            if port.is_none_or(|port| port == 0) {
                self.problems
                    .error(node.span, "`port` must be a container port")
                    .set_help("write a number from 1 to 65535");
                return None;
            }
            return Some(port);
        }
        let exposed = container.expose.iter();
        let exposed = exposed.filter_map(|ports| exposed_tcp(ports)).flatten();
        let published = container.ports.iter();
        let published = published.filter(|port| port.protocol == Protocol::Tcp);
        let known: BTreeSet<u16> = exposed.chain(published.map(|port| port.target)).collect();
        if known.len() <= 1 {
            return Some(known.first().copied());
        }
        let ports: Vec<String> = known.iter().map(ToString::to_string).collect();
        let choice = match ports.as_slice() {
            [first, .., last] if ports.len() > MAX_LISTED_PORTS => {
                format!("one of {} from {first} to {last}", ports.len())
            }
            ports => ports.join(" or "),
        };
        self.problems
            .error(entry.span, "`ingress` needs one of the service's ports")
            .set_help(format!("add `port`: {choice}"));
        None
    }

    fn route_protocol(&mut self, entry: &Node) -> Option<BackendProtocol> {
        let Some(node) = entry.get("protocol") else {
            return Some(BackendProtocol::Http);
        };
        match node.as_str() {
            Some("http") => Some(BackendProtocol::Http),
            Some("h2c" | "grpc") => Some(BackendProtocol::H2c),
            _ => {
                self.problems
                    .error(node.span, "`protocol` must be `http` or `h2c`")
                    .set_help("gRPC servers need `h2c`");
                None
            }
        }
    }

    fn route_tls(&mut self, entry: &Node, host: &str) -> Option<RouteTls> {
        let Some(node) = entry.get("tls") else {
            return Some(if is_public(host) {
                RouteTls::Acme
            } else {
                RouteTls::Off
            });
        };
        if let (Some(certificate), Some(key)) = (node.get("certificate"), node.get("key")) {
            let certificate = self.route_secret(certificate)?;
            let key = self.route_secret(key)?;
            return Some(RouteTls::Secrets { certificate, key });
        }
        let word = match entry.get_bool("tls") {
            Some(false) => Some("off"),
            Some(true) => Some("acme"),
            None => node.as_str(),
        };
        match word {
            Some("off") => Some(RouteTls::Off),
            Some("acme") if !host.starts_with('*') => Some(RouteTls::Acme),
            // Certificate authorities validate wildcards only through DNS.
            Some("acme" | "dns-01") => self.dns_tls(node, host),
            Some("internal") => self.internal_tls(node, host),
            _ => {
                self.problems
                    .error(
                        node.span,
                        "`tls` must be `acme`, `dns-01`, `internal`, `off`, `passthrough` or the names of secrets",
                    )
                    .set_help("for example, write `tls: {certificate: app-cert, key: app-key}`");
                None
            }
        }
    }

    fn dns_tls(&mut self, node: &Node, host: &str) -> Option<RouteTls> {
        let domain = host.trim_start_matches("*.");
        if domain.contains('.') && domain.parse::<std::net::IpAddr>().is_err() {
            return Some(RouteTls::AcmeDns);
        }
        self.problems
            .error(
                node.span,
                format!("`{host}` cannot be validated through DNS"),
            )
            .set_help("use a domain such as `app.example.com` or `*.example.com`");
        None
    }

    fn internal_tls(&mut self, node: &Node, host: &str) -> Option<RouteTls> {
        let last_label = host.rsplit('.').next().unwrap_or_default();
        let (title, help) = if !LOCAL_DOMAINS.contains(&last_label) {
            (
                format!("the local authority cannot issue a certificate for `{host}`"),
                "use a domain under `localhost` or `internal`, or write `tls: acme`",
            )
        } else if host.strip_prefix("*.") == Some(last_label) {
            (
                format!("clients do not accept a certificate for `{host}`"),
                "add a label after the wildcard, as in `*.app.localhost`",
            )
        } else {
            return Some(RouteTls::Internal);
        };
        self.problems.error(node.span, title).set_help(help);
        None
    }

    /// Returns the final name of a secret declared in the file.
    fn route_secret(&mut self, node: &Node) -> Option<String> {
        let key = node.as_str().unwrap_or_default();
        let secrets = self.model.get("secrets");
        if secrets.is_none_or(|secrets| secrets.get(key).is_none()) {
            self.problems
                .error(node.span, format!("the file has no secret `{key}`"))
                .set_help("define it under `secrets` at the top level");
            return None;
        }
        Some(self.final_name("secrets", key))
    }
}

/// Returns whether the name is a valid DNS name, with `*` allowed only as the first label.
///
/// Source: RFC 1035, section 2.3.1, and RFC 1123, section 2.1.
fn is_host_name(host: &str) -> bool {
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && (label.bytes())
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    host.len() <= 253 && name.split('.').all(is_label)
}

/// Returns whether a public certificate authority can validate the domain by contacting the host.
fn is_public(host: &str) -> bool {
    let is_below = |domain: &&str| {
        let rest = host.strip_suffix(*domain);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    let is_address = host.parse::<std::net::IpAddr>().is_ok();
    host.contains('.')
        && !host.starts_with('*')
        && !is_address
        && !PRIVATE_DOMAINS.iter().any(is_below)
}
