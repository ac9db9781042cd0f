//! Checks a service's static addresses on its networks.

use std::net::IpAddr;

use ipnet::IpNet;
use wharfie_model::container::NetworkAttachment;
use wharfie_model::service::ServiceMode;
use wharfie_syntax::diagnostic::Span;

use super::super::deploy::mode;
use super::super::{Resolver, flag};
use super::pool;
use crate::document::Node;

impl Resolver<'_> {
    /// Checks that each static address lies within a declared subnet of its network.
    pub(super) fn check_fixed(&mut self, key: &str, node: &Node, attachment: &NetworkAttachment) {
        let networks = self.model.get("networks");
        let Some(network) = networks.and_then(|networks| networks.get(key)) else {
            return;
        };
        if flag(network, "external") || !self.problems.is_to_run() {
            return;
        }
        let has_ipv6 = flag(network, "enable_ipv6");
        let has_ipv4 = network.get_bool("enable_ipv4") != Some(false);
        let subnets: Vec<IpNet> = pool::declared(network)
            .iter()
            .filter_map(|pool| pool.get_str("subnet")?.parse().ok())
            .collect();
        for address in attachment.fixed_addresses() {
            let (attribute, has_version, example) = match address {
                IpAddr::V4(_) => ("ipv4_address", has_ipv4, "10.5.0.0/24"),
                IpAddr::V6(_) => ("ipv6_address", has_ipv6, "fd00:5::/64"),
            };
            let span = node
                .get(attribute)
                .map_or(node.span, |address| address.span);
            let is_same_version = |subnet: &&IpNet| subnet.addr().is_ipv4() == address.is_ipv4();
            let mut candidates = subnets.iter().filter(is_same_version).peekable();
            if !has_version {
                self.report_disabled_version(key, span, address);
            } else if candidates.peek().is_none() {
                let title = format!("a fixed address needs a subnet, but network `{key}` has none");
                let help = format!(
                    "declare one: `networks: {{{key}: {{ipam: {{config: [{{subnet: {example}}}]}}}}}}`"
                );
                self.problems.error(span, title).set_help(help);
            } else if !candidates.any(|subnet| subnet.contains(&address)) {
                let title = format!("{address} is outside the subnet of network `{key}`");
                self.problems.error(span, title);
            }
        }
        let link_local = attachment.link_local_ips.iter();
        for address in link_local.filter(|address| address.is_ipv6()) {
            if !has_ipv6 {
                let span = node
                    .get("link_local_ips")
                    .map_or(node.span, |list| list.span);
                self.report_disabled_version(key, span, *address);
            }
        }
    }

    fn report_disabled_version(&mut self, key: &str, span: Span, address: IpAddr) {
        let (version, help) = match address {
            IpAddr::V4(_) => ("IPv4", "remove `enable_ipv4: false` from the network"),
            IpAddr::V6(_) => ("IPv6", "set `enable_ipv6: true` on the network"),
        };
        let title = format!("{address} needs {version}, which network `{key}` does not have");
        self.problems.unsupported(span, title).set_help(help);
    }

    /// Parses `link_local_ips`, which accepts any address that is valid for a container.
    pub(super) fn link_local(&mut self, node: &Node) -> Vec<IpAddr> {
        let list = node.get("link_local_ips");
        let mut addresses = Vec::new();
        for item in list.map(Node::items).unwrap_or_default() {
            let Some(address): Option<IpAddr> = self.parsed(Some(item), "an IP address") else {
                continue;
            };
            if address.is_loopback() || address.is_multicast() || address.is_unspecified() {
                let title = format!("{address} cannot be the address of a container");
                self.problems.error(item.span, title);
            } else {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Reports static addresses on a service with several containers.
    pub(super) fn check_single(&mut self, service: &Node, node: &Node) {
        let ServiceMode::Replicated { replicas: 2.. } = mode(service) else {
            return;
        };
        for key in [
            "ipv4_address",
            "ipv6_address",
            "link_local_ips",
            "mac_address",
        ] {
            if let Some(address) = node.get(key) {
                let title =
                    format!("`{key}` is for a single container, but the service has several");
                self.problems.error(address.span, title);
            }
        }
    }
}
