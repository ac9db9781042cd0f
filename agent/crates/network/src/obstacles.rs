//! What keeps traffic from this host's containers although the driver has done its part: other
//! firewalls, and interfaces that do not forward. [`repair`](super::repair) keeps the facts up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::container::Protocol;
use wharfie_sys::proc::routes;

use super::address::Family;
use super::firewall_conflict::{self, Conflicts};
use super::record::NetworkRecord;
use super::{Networks, forwarding, overlay, wireguard};

impl Networks {
    /// Returns user-facing messages about conflicts with other firewalls on this host.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings_with(Vec::new())
    }

    /// Like [`Self::warnings`], but also covers ports that containers without IPv6 are about to
    /// publish on IPv6.
    pub fn warnings_with(&self, proxied: Vec<(u16, Protocol)>) -> Vec<String> {
        let conflicts = self.conflicts();
        let families = [Family::V4, Family::V6].into_iter();
        let mut warnings = BTreeSet::from_iter(families.flat_map(|it| conflicts.forwarding(it)));
        if firewall_conflict::is_reachable_by_ipv6() {
            let mut proxied = BTreeSet::from_iter(proxied);
            {
                let state = self.state();
                let held = state.held.values().flatten().chain(state.ingress.held());
                let remote = held.filter(|held| held.proxies_remote_ipv6());
                proxied.extend(remote.map(|held| (held.port.port, held.port.protocol)));
            }
            warnings.extend(conflicts.proxied_ports(&proxied));
        }
        warnings.into_iter().collect()
    }

    /// Returns the ports of the HTTP ingress that another firewall closes, each with a sentence that
    /// says how to open it.
    pub fn blocked_ports(&self) -> BTreeMap<u16, String> {
        self.conflicts().ingress_ports()
    }

    /// Returns why packets do not reach the containers of this host's networks, as sentences.
    pub fn forwarding_problems(&self) -> Vec<String> {
        let (mut families, mut tunnels) = (BTreeSet::new(), BTreeSet::new());
        let mut published = Vec::new();
        let disabled = {
            let state = self.state();
            let held = state.held.values().flatten().chain(state.ingress.held());
            published.extend(held.map(|held| held.port.clone()));
            for network in state.networks.values() {
                families.insert(Family::V4);
                families.extend(network.has_ipv6().then_some(Family::V6));
                tunnels.extend(tunnel_port(network));
            }
            (state.not_forwarding.clone()).filter(|_| !families.is_empty())
        };
        let conflicts = self.conflicts();
        let mut problems = BTreeSet::from_iter(disabled);
        problems.extend(families.into_iter().flat_map(|it| conflicts.forwarding(it)));
        problems.extend(
            published
                .iter()
                .filter_map(|it| conflicts.published_port(it)),
        );
        let tunnels = tunnels.into_iter();
        problems.extend(tunnels.filter_map(|(family, port)| conflicts.tunnel(family, port)));
        problems.into_iter().collect()
    }

    /// Reads the other firewalls now, without waiting for the kernel's notification.
    pub async fn read_firewalls(&self) {
        let _one = self.conflicts_lock.lock().await;
        let mut conflicts = Conflicts::detect(&self.instance.table()).await;
        if !conflicts.is_empty() {
            conflicts.uplinks = uplinks();
        }
        self.state().conflicts = Arc::new(conflicts);
    }

    /// Follows a change of the default routes.
    pub(super) fn read_uplinks(&self) {
        if !self.conflicts().is_empty() {
            let uplinks = uplinks();
            Arc::make_mut(&mut self.state().conflicts).uplinks = uplinks;
        }
    }

    /// Notes an interface on which clients arrive, and whose forwarding the driver must not or cannot enable.
    pub(super) fn read_forwarding(&self) {
        let mut disabled = forwarding::disabled_interfaces();
        if !disabled.is_empty() {
            let uplinks = uplinks();
            disabled.retain(|name| uplinks.is_empty() || uplinks.contains(name));
        }
        self.state().not_forwarding = disabled.first().map(|name| {
            format!(
                "IP forwarding is disabled on {name}, so other hosts cannot reach published ports; \
                 enable it with `sysctl net/ipv4/conf/{name}/forwarding=1`"
            )
        });
    }

    fn conflicts(&self) -> Arc<Conflicts> {
        self.state().conflicts.clone()
    }
}

fn uplinks() -> Vec<String> {
    routes::default_interfaces().unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the default routes; assuming that there is none");
        Vec::new()
    })
}

/// Returns the UDP port on which the packets of a network's containers on other nodes arrive.
fn tunnel_port(network: &NetworkRecord) -> Option<(Family, u16)> {
    let overlay = network.overlay.as_ref()?;
    let family = if overlay.local.is_ipv4() {
        Family::V4
    } else {
        Family::V6
    };
    let port = match overlay.encryption {
        Some(_) => wireguard::PORT,
        None => overlay::VXLAN_PORT,
    };
    (!overlay.remote.is_empty() || !overlay.ingress_addresses.is_empty()).then_some((family, port))
}
