//! Remembers on which hosts the backends of this node's load balancers are. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use wharfie_model::assignment::{Assignment, PeerState};
use wharfie_model::container::Protocol;

/// How long a container of a silent host is remembered after the managers have given it up. Its
/// connections must still be reset.
const MEMORY: Duration = Duration::from_secs(30);

/// What is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// The cluster port at a host's tunnel address.
    Host(SocketAddr),
    Container(SocketAddr),
}

/// The containers on other hosts that have been backends.
#[derive(Debug, Default)]
pub(super) struct Remotes(BTreeMap<IpAddr, Remote>);

#[derive(Clone, Copy, Debug)]
struct Remote {
    host: SocketAddr,
    /// A TCP port that a published port or a domain leads to.
    port: Option<u16>,
    /// When it left the assignment.
    left_at: Option<Instant>,
}

impl Target {
    pub(super) fn address(self) -> SocketAddr {
        match self {
            Self::Host(address) | Self::Container(address) => address,
        }
    }
}

impl Remotes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn follow(&mut self, assignment: &Assignment, now: Instant) {
        for remote in self.0.values_mut() {
            remote.left_at.get_or_insert(now);
            remote.port = None;
        }
        // A host answers on any port that its firewall passes, so it need not use this one itself.
        let Some((_, manager)) = assignment.managers.first() else {
            return;
        };
        let backends = backends(assignment);
        let overlays = assignment.networks.iter().flat_map(|it| &it.overlay);
        for endpoint in overlays.flat_map(|overlay| &overlay.remote) {
            let port = backends.get(&endpoint.address);
            // A container that is draining still has connections.
            if port.is_some() || self.0.contains_key(&endpoint.address) {
                let remote = Remote {
                    host: SocketAddr::new(endpoint.node, manager.port()),
                    port: port.copied().flatten(),
                    left_at: None,
                };
                self.0.insert(endpoint.address, remote);
            }
        }
        // The replacement of a lost container may have its address, and run here.
        let interfaces = assignment.tasks.iter().flat_map(|task| &task.interfaces);
        for own in interfaces.flat_map(|interface| interface.addresses()) {
            if self.0.get(&own).is_some_and(|it| it.left_at.is_some()) {
                self.0.remove(&own);
            }
        }
    }

    pub(super) fn targets(&self, with_containers: bool) -> BTreeSet<Target> {
        let mut targets = BTreeSet::new();
        for (address, remote) in &self.0 {
            targets.insert(Target::Host(remote.host));
            targets.extend(remote.container(*address).filter(|_| with_containers));
        }
        targets
    }

    /// Returns the containers that are not alive, and forgets those that no longer matter.
    /// `state_of` returns `None` for what is not probed.
    pub(super) fn states(
        &mut self,
        state_of: impl Fn(Target) -> Option<PeerState>,
        broken_tunnels: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> BTreeMap<IpAddr, PeerState> {
        let mut states = BTreeMap::new();
        self.0.retain(|address, remote| {
            let mut state = state_of(Target::Host(remote.host)).unwrap_or_default();
            // A container may drop these probes itself, so they never cost it its connections.
            let own = remote.container(*address).and_then(&state_of);
            if own > Some(PeerState::Alive) || broken_tunnels.contains(&remote.host.ip()) {
                state = state.max(PeerState::Suspect);
            }
            let is_alive = state == PeerState::Alive;
            let is_kept = (remote.left_at).is_none_or(|at| !is_alive && now < at + MEMORY);
            if is_kept && !is_alive {
                states.insert(*address, state);
            }
            is_kept
        });
        states
    }
}

impl Remote {
    fn container(&self, address: IpAddr) -> Option<Target> {
        Some(Target::Container(SocketAddr::new(address, self.port?)))
    }
}

/// Returns all backends, each with a TCP port that the host itself may connect to.
fn backends(assignment: &Assignment) -> BTreeMap<IpAddr, Option<u16>> {
    let mut backends = BTreeMap::new();
    let networks = assignment.networks.iter();
    for service in networks.flat_map(|network| &network.virtual_addresses) {
        backends.extend(service.backends.iter().map(|address| (*address, None)));
    }
    for port in &assignment.published {
        let target = (port.protocol == Protocol::Tcp).then_some(port.target);
        for address in port.backends.iter().chain(&port.other_backends) {
            let known = backends.entry(*address).or_default();
            *known = known.or(target);
        }
    }
    let routed = assignment.http.routes.iter().flat_map(|it| &it.backends);
    backends.extend(routed.map(|address| (address.ip(), Some(address.port()))));
    backends
}
