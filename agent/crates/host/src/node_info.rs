//! Describes this node for its registration: hostname, hardware, resources, routes and addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use ipnet::Ipv4Net;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use thiserror::Error;
use tokio::sync::watch;
use wharfie_model::node::NodeDescription;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::host_network;
use wharfie_sys::proc::memory::HostMemory;
use wharfie_sys::proc::routes;

/// Interval between route refreshes, for networks created by other nodes. A node that creates a
/// network refreshes its own routes immediately.
const ROUTES_INTERVAL: Duration = Duration::from_secs(10);

/// The generic resources of a machine, which services may reserve: `--node-generic-resource`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GenericResources {
    pub counted: BTreeMap<String, u64>,
    pub named: BTreeMap<String, BTreeSet<String>>,
}

/// An invalid description of generic resources.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ResourcesError {
    #[error("`{text}` is not KIND=COUNT or KIND=NAME")]
    Form { text: String },
    #[error("`{kind}` is specified with both a count and names, or with more than one count")]
    Mixed { kind: String },
}

impl GenericResources {
    /// Parses `gpu=2` or `gpu=UUID1,gpu=UUID2`, like dockerd.
    ///
    /// # Errors
    ///
    /// Returns [`ResourcesError`] for any other input, and for a kind that has both a count and
    /// names.
    pub fn parse<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Self, ResourcesError> {
        let mut resources = Self::default();
        for text in texts.into_iter().flat_map(|text| text.split(',')) {
            let form = || ResourcesError::Form { text: text.into() };
            let (kind, value) = text.trim().split_once('=').ok_or_else(form)?;
            if kind.is_empty() || value.is_empty() {
                return Err(form());
            }
            let is_new = match value.parse::<u64>() {
                Ok(count) => {
                    let before = resources.counted.insert(kind.to_owned(), count);
                    before.is_none() && !resources.named.contains_key(kind)
                }
                Err(_) => {
                    let names = resources.named.entry(kind.to_owned()).or_default();
                    names.insert(value.to_owned());
                    !resources.counted.contains_key(kind)
                }
            };
            if !is_new {
                return Err(ResourcesError::Mixed { kind: kind.into() });
            }
        }
        Ok(resources)
    }
}

/// The host's routes are unknown.
#[derive(Debug, Error)]
#[error("cannot read the route table")]
pub struct RoutesError(#[from] io::Error);

/// The current description of this node. The host's routes change while it runs, as with a VPN, and subnets of new
/// networks must not overlap with them.
pub struct OwnDescription(watch::Sender<NodeDescription>);

impl OwnDescription {
    pub fn new(description: NodeDescription) -> Self {
        Self(watch::Sender::new(description))
    }

    pub fn subscribe(&self) -> watch::Receiver<NodeDescription> {
        self.0.subscribe()
    }

    pub fn set_wireguard_key(&self, key: String) {
        self.0
            .send_modify(|description| description.wireguard_key = key);
    }

    /// Reads the host's routes again, and returns them.
    ///
    /// # Errors
    ///
    /// Returns an error if the route table cannot be read. The description then keeps the last known routes.
    pub fn refresh_routes(&self) -> Result<Vec<Ipv4Net>, RoutesError> {
        let routes = host_routes()?;
        self.0.send_if_modified(|description| {
            let has_changed = description.host_routes != routes;
            description.host_routes.clone_from(&routes);
            has_changed
        });
        Ok(routes)
    }

    fn refresh_addresses(&self) -> nix::Result<()> {
        let addresses = host_addresses()?;
        self.0.send_if_modified(|description| {
            let has_changed = description.host_addresses != addresses;
            description.host_addresses = addresses;
            has_changed
        });
        Ok(())
    }

    /// Refreshes the routes and the addresses regularly.
    pub async fn watch_routes(&self) {
        loop {
            tokio::time::sleep(ROUTES_INTERVAL).await;
            if let Err(error) = self.refresh_routes() {
                tracing::warn!(error = %ErrorChain(&error), "keeping the last known routes");
            }
            if let Err(error) = self.refresh_addresses() {
                tracing::warn!(%error, "keeping the last known addresses");
            }
        }
    }
}

/// Returns the host's own routes to private addresses, which the subnets of new networks must
/// avoid.
fn host_routes() -> Result<Vec<Ipv4Net>, RoutesError> {
    let mut routes = routes::host_routes()?;
    routes.retain(|route| is_private(&route.network) && !is_own_bridge(&route.interface));
    // A bridge that was deleted meanwhile could not be recognized any more.
    let remaining = routes::host_routes()?;
    routes.retain(|route| remaining.contains(route));
    Ok(routes.into_iter().map(|route| route.network).collect())
}

/// Returns the addresses under which other machines can see this host.
fn host_addresses() -> nix::Result<BTreeSet<IpAddr>> {
    let routable = |interface: InterfaceAddress| {
        let address = interface.address?;
        let address = match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
            (Some(v4), _) => IpAddr::V4(v4.ip()),
            (_, Some(v6)) if !v6.ip().is_unicast_link_local() => IpAddr::V6(v6.ip()),
            _ => return None,
        };
        let name = &interface.interface_name;
        let is_ours = name.starts_with("whxg") || is_own_bridge(name);
        (!address.is_loopback() && !is_ours).then_some(address)
    };
    host_network::call(move || {
        let addresses = getifaddrs()?.filter_map(routable);
        Ok(addresses
            .take(NodeDescription::MAX_HOST_ADDRESSES)
            .collect())
    })
}

/// Describes this machine. Values that cannot be read keep their defaults.
pub fn detect(
    engine_labels: &BTreeMap<String, String>,
    resources: &GenericResources,
) -> NodeDescription {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    NodeDescription {
        hostname: read("/proc/sys/kernel/hostname").trim().to_owned(),
        architecture: architecture().to_owned(),
        os: "linux".to_owned(),
        engine_version: env!("CARGO_PKG_VERSION").to_owned(),
        cpu_millis: std::thread::available_parallelism().map_or(1, usize::from) as u64 * 1000,
        memory: HostMemory::read().map_or(0, |memory| memory.total),
        engine_labels: engine_labels.clone(),
        generic_resources: resources.counted.clone(),
        named_resources: resources.named.clone(),
        // The routes are read again before this node creates a network.
        host_routes: host_routes().unwrap_or_else(|error| {
            tracing::warn!(error = %ErrorChain(&error), "describing the node without its routes");
            Vec::new()
        }),
        host_addresses: host_addresses().unwrap_or_else(|error| {
            tracing::warn!(%error, "describing the node without its addresses");
            BTreeSet::new()
        }),
        // These are added by the daemon's settings and the session.
        address_pools: Vec::new(),
        ca: String::new(),
        ui_url: String::new(),
        alert_receivers: BTreeSet::new(),
        has_backup_schedule: false,
        has_dns_provider: false,
        registry: String::new(),
        wireguard_key: String::new(),
        preserves_client_ip: wharfie_network::preserves_client_ip(),
    }
}

/// Returns the architecture's Go name, which images use.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Returns whether a route is private (RFC 1918). Subnets are chosen among private addresses, and a
/// router may have a million other routes.
fn is_private(route: &Ipv4Net) -> bool {
    let private = [
        ([10, 0, 0, 0], 8),
        ([172, 16, 0, 0], 12),
        ([192, 168, 0, 0], 16),
    ];
    private.into_iter().any(|(network, length)| {
        let private = Ipv4Net::new(network.into(), length);
        private.is_ok_and(|private| private.contains(route) || route.contains(&private))
    })
}

fn is_own_bridge(interface: &str) -> bool {
    // `/sys` may show another network namespace, so rely on it only for bridges with a user-chosen
    // name.
    let id = interface.strip_prefix("wh-");
    let alias =
        || std::fs::read_to_string(Path::new("/sys/class/net").join(interface).join("ifalias"));
    id.is_some_and(|id| id.len() == 11 && id.bytes().all(|byte| byte.is_ascii_hexdigit()))
        || alias().is_ok_and(|alias| alias.starts_with("wharfie"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_counted_or_has_names() {
        let check = |texts: &[&str], expected: &str| {
            let text = match GenericResources::parse(texts.iter().copied()) {
                Ok(resources) => format!("{:?} {:?}", resources.counted, resources.named),
                Err(error) => error.to_string(),
            };
            assert_eq!(text, expected);
        };
        check(&[], "{} {}");
        check(&["gpu=2", "fpga=1"], r#"{"fpga": 1, "gpu": 2} {}"#);
        check(&["gpu=b,gpu=a"], r#"{} {"gpu": {"a", "b"}}"#);
        check(&["gpu=b", "gpu=a"], r#"{} {"gpu": {"a", "b"}}"#);
        let mixed = "`gpu` is specified with both a count and names, or with more than one count";
        check(&["gpu=2,gpu=a"], mixed);
        check(&["gpu=a,gpu=2"], mixed);
        check(&["gpu=1,gpu=2"], mixed);
        check(&["gpu"], "`gpu` is not KIND=COUNT or KIND=NAME");
        check(&["=1"], "`=1` is not KIND=COUNT or KIND=NAME");
    }
}
