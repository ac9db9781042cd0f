//! Finds services that publish the same host port.

use std::collections::BTreeMap;
use std::net::IpAddr;

use wharfie_syntax::diagnostic::Span;

use super::at;
use crate::diagnostic::Problems;
use crate::document::{Entry, Node};
use crate::lint::Rule;
use crate::options::Purpose;
use crate::reach;

struct HostPort<'a> {
    service: &'a str,
    span: Span,
    port: &'a str,
    protocol: &'a str,
    /// `None` means all addresses.
    address: Option<IpAddr>,
}

/// Reports services that cannot run at the same time. Ports with `mode: host` may end up on different
/// hosts, and ranges leave a choice: the scheduler handles both.
pub(super) fn check_collisions(
    model: &Node,
    services: &BTreeMap<&str, &Entry>,
    problems: &mut Problems,
) {
    let mut published: BTreeMap<(&str, &str), Vec<HostPort<'_>>> = BTreeMap::new();
    for (service, entry) in services {
        let node = &entry.node;
        let replicas = at(node, "deploy.replicas").or_else(|| node.get("scale"));
        if replicas.and_then(Node::as_float) == Some(0.0)
            || matches!(node.get_str("network_mode"), Some("host" | "none"))
            || reach::unreachable(model, node).is_some()
        {
            continue;
        }
        let items = node.get("ports").map(Node::items).unwrap_or_default();
        for port in items.iter().filter_map(|item| host_port(service, item)) {
            let same_port = published.entry((port.port, port.protocol)).or_default();
            let other = same_port
                .iter()
                .find(|other| other.service != *service && other.shares_address(&port));
            if let Some(other) = other {
                let title = format!(
                    "services `{}` and `{service}` publish the same port {}/{}",
                    other.service, port.port, port.protocol
                );
                // Some projects start only one of the services, so this is not an error for
                // `check`.
                let diagnostic = if problems.purpose() == Purpose::Check {
                    problems.warn(Rule::SharedPort, port.span, title)
                } else {
                    problems.error(port.span, title).set_code("conflict")
                };
                diagnostic.set_help(
                    "publish one of them on another host port, or start only one of them",
                );
                problems.relate(other.span, format!("`{}` publishes it here", other.service));
            }
            same_port.push(port);
        }
    }
}

fn host_port<'a>(service: &'a str, item: &'a Node) -> Option<HostPort<'a>> {
    let port = item.get_str("published")?;
    if port.is_empty() || port.contains(['-', '$']) || item.get_str("mode") == Some("host") {
        return None;
    }
    let address = item.get_str("host_ip").and_then(|text| text.parse().ok());
    Some(HostPort {
        service,
        span: item.span,
        port,
        protocol: item.get_str("protocol").unwrap_or("tcp"),
        address: address.filter(|address: &IpAddr| !address.is_unspecified()),
    })
}

impl HostPort<'_> {
    fn shares_address(&self, other: &Self) -> bool {
        match (self.address, other.address) {
            (Some(address), Some(other)) => address == other,
            _ => true,
        }
    }
}
