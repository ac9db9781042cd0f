//! Resolves `source_ranges` in `x-wharfie`: the clients that may connect to published ports.
//!
//! ```yaml
//! x-wharfie: {source_ranges: [10.0.0.0/8]}     # for all ports of the service
//! ports:
//!   - {published: 5432, target: 5432, x-wharfie: {source_ranges: 192.0.2.7}}     # for this one instead
//! ```

use std::net::IpAddr;

use ipnet::IpNet;
use wharfie_model::source_ranges::SourceRanges;

use super::Resolver;
use crate::document::Node;
use crate::lint::Allowances;
use crate::reach;

/// Each network is a firewall rule that a client's packets may have to pass.
const MAX_NETWORKS: usize = 256;
const EXAMPLE: &str = "for example, write `source_ranges: [192.0.2.0/24, \"2001:db8::/32\"]`";

impl Resolver<'_> {
    /// Returns the setting of a service or of a port, if it has one.
    pub(super) fn source_ranges(&mut self, owner: &Node) -> Option<SourceRanges> {
        let node = setting(owner)?;
        let items = match node.as_str() {
            Some(_) => std::slice::from_ref(node),
            None => node.items(),
        };
        if items.is_empty() || items.len() > MAX_NETWORKS {
            let title = format!("`source_ranges` must list 1 to {MAX_NETWORKS} networks");
            self.problems.error(node.span, title).set_help(EXAMPLE);
        }
        let mut networks = Vec::new();
        for item in items {
            match parse(item.as_str().unwrap_or_default()) {
                Ok(network) => networks.push(network),
                Err((title, help)) => {
                    self.problems.error(item.span, title).set_help(help);
                }
            }
        }
        Some(SourceRanges::only(networks))
    }

    /// Reports the settings of a service that nothing would enforce.
    pub(super) fn check_source_ranges_apply(&mut self, service: &Node) {
        let ports = service.get("ports").map(Node::items).unwrap_or_default();
        let mode = service.get_str("network_mode").unwrap_or_default();
        let (reason, help) = if mode == "host" {
            (
                "the service uses the host's network",
                "remove `network_mode: host` and publish the ports, or use the host's firewall",
            )
        } else if mode.contains(':') {
            (
                "the service uses another container's network",
                "set it where the ports are published",
            )
        } else if mode == "none" || reach::unreachable(self.model, service).is_some() {
            (
                "none of the service's networks can publish ports",
                "remove it, or connect the service to a bridge network that is not internal",
            )
        } else if ports.is_empty() {
            (
                "the service publishes no ports",
                "to restrict a domain, set `source_ranges` in its entry of `ingress`",
            )
        } else {
            return;
        };
        for node in ports.iter().chain([service]).filter_map(setting) {
            let title = format!("`source_ranges` cannot be enforced: {reason}");
            self.problems.error(node.span, title).set_help(help);
        }
    }
}

/// Returns the setting even if it is null: an empty `source_ranges:` must not leave a port open.
fn setting(owner: &Node) -> Option<&Node> {
    let settings = owner.get(Allowances::KEY)?.as_map()?;
    Some(&settings.get("source_ranges")?.node)
}

/// Parses a network or a single address. The error is a title and its help.
fn parse(text: &str) -> Result<IpNet, (String, String)> {
    let address = || text.parse::<IpAddr>().map(IpNet::from);
    let Ok(network) = text.parse::<IpNet>().or_else(|_| address()) else {
        let title = format!("`{text}` in `source_ranges` is not an IP address or a network");
        return Err((title, EXAMPLE.to_owned()));
    };
    let (address, whole) = (network.addr(), network.trunc());
    if address != address.to_canonical() {
        let title = format!("`{text}` in `source_ranges` is an IPv4-mapped address");
        return Err((title, "write it in IPv4 notation".to_owned()));
    }
    if network != whole {
        let title = format!("`{text}` in `source_ranges` has host bits set");
        let help = format!("write `{whole}` for the network, or `{address}` for one address");
        return Err((title, help));
    }
    Ok(network)
}
