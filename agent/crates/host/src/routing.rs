//! Takes the containers that this node cannot reach out of its load balancers. Does no I/O.
//!
//! A load balancer never loses all of its containers. Where there is no other replica, a client is
//! better off waiting for a link that may return, until the managers replace the container.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use wharfie_model::assignment::{AssignedNetwork, Assignment, PeerState};
use wharfie_model::id::NetworkId;
use wharfie_network::{Frontend, UnreachableBackends};

/// What this node's load balancers apply.
#[derive(Debug, Default)]
pub(super) struct Routing {
    pub(super) assignment: Arc<Assignment>,
    pub(super) unreachable: Arc<UnreachableBackends>,
}

impl Routing {
    pub(super) fn of(mut assignment: Arc<Assignment>, states: BTreeMap<IpAddr, PeerState>) -> Self {
        let mut last_resorts = BTreeSet::new();
        if !states.is_empty() {
            last_resorts = remove_unreachable(Arc::make_mut(&mut assignment), &states);
        }
        let unreachable = Arc::new(UnreachableBackends {
            states,
            last_resorts,
        });
        Self {
            assignment,
            unreachable,
        }
    }

    /// Returns the networks that have an unreachable container.
    pub(super) fn affected_networks(&self) -> Vec<&NetworkId> {
        let is_affected = |network: &&AssignedNetwork| {
            (self.unreachable.states.keys()).any(|address| match (address, network.ipv6) {
                (IpAddr::V6(address), Some(ipv6)) => ipv6.subnet.contains(address),
                _ => network.subnet.contains(address),
            })
        };
        let networks = self.assignment.networks.iter().filter(is_affected);
        networks.map(|network| &network.id).collect()
    }
}

/// Returns the unreachable containers that stay behind a virtual IP or a published port.
fn remove_unreachable(
    assignment: &mut Assignment,
    states: &BTreeMap<IpAddr, PeerState>,
) -> BTreeSet<(Frontend, IpAddr)> {
    let mut last_resorts = BTreeSet::new();
    let mut note_kept = |frontend: Frontend, backends: &[IpAddr]| {
        let kept = backends.iter().filter(|it| states.contains_key(it));
        last_resorts.extend(kept.map(|address| (frontend, *address)));
    };
    let networks = assignment.networks.iter_mut();
    for service in networks.flat_map(|network| &mut network.virtual_addresses) {
        keep_reachable(&mut service.backends, |address| *address, states);
        for (address, backends) in service.frontends() {
            note_kept(Frontend::Address(address), &backends);
        }
    }
    for port in &mut assignment.published {
        keep_reachable(&mut port.backends, |address| *address, states);
        note_kept(Frontend::Port(port.port), &port.backends);
        port.other_backends.retain(|it| !states.contains_key(it));
    }
    let http = &mut assignment.http;
    http.unreachable = states.clone();
    for route in &mut http.routes {
        keep_reachable(&mut route.backends, SocketAddr::ip, states);
        for backend in &route.backends {
            http.unreachable.remove(&backend.ip());
        }
    }
    last_resorts
}

fn keep_reachable<T>(
    backends: &mut Vec<T>,
    address: impl Fn(&T) -> IpAddr,
    states: &BTreeMap<IpAddr, PeerState>,
) {
    let is_reachable = |backend: &T| !states.contains_key(&address(backend));
    if backends.iter().any(is_reachable) {
        backends.retain(is_reachable);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_balancer_never_loses_all_of_its_containers() {
        let address = |number: &u8| IpAddr::from([10, 0, 0, *number]);
        let left = |silent: &[u8]| {
            let states = silent.iter().map(|it| (address(it), PeerState::Dead));
            let mut backends = vec![1, 2, 3];
            keep_reachable(&mut backends, address, &states.collect());
            backends
        };
        assert_eq!(left(&[2]), [1, 3]);
        assert_eq!(left(&[1, 2]), [3]);
        assert_eq!(left(&[1, 2, 3]), [1, 2, 3]);
    }
}
