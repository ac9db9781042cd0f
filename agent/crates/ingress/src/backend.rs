//! The containers behind the routes, and the choice among them.
//!
//! A [`Backend`] outlives the routing table that named it, so that its failures are remembered and
//! its open connections learn when its host has died.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::watch;
use wharfie_model::assignment::PeerState;

use super::ejection::{Failure, Failures};
use super::in_flight::Gauges;
use super::meter::Meters;

/// A container's port.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) address: SocketAddr,
    /// The local ports of ended relays. Each new connection takes one, so the list stays short.
    pub(super) spare_ports: Mutex<Vec<u16>>,
    peer_state: watch::Sender<PeerState>,
    /// Spares the requests of a healthy container the lock.
    has_failures: AtomicBool,
    failures: Mutex<Failures>,
}

/// All backends that a routing table or a connection still uses.
#[derive(Debug, Default)]
pub(super) struct Backends {
    known: HashMap<SocketAddr, Weak<Backend>>,
    pub(super) meters: Meters,
    pub(super) gauges: Gauges,
}

/// Containers that take turns.
#[derive(Debug, Default)]
pub(super) struct Pool {
    pub(super) backends: Vec<Arc<Backend>>,
    next: AtomicUsize,
}

impl Backend {
    pub(super) fn new(address: SocketAddr) -> Arc<Self> {
        Arc::new(Self {
            address,
            spare_ports: Mutex::default(),
            peer_state: watch::Sender::new(PeerState::Alive),
            has_failures: AtomicBool::new(false),
            failures: Mutex::default(),
        })
    }

    /// Completes once the container's host is in this state, or in a worse one.
    pub(super) async fn becomes(&self, state: PeerState) {
        // `self` has the sender.
        let _ = (self.peer_state.subscribe().wait_for(|it| *it >= state)).await;
    }

    pub(super) fn is_unreachable(&self) -> bool {
        *self.peer_state.borrow() != PeerState::Alive
    }

    pub(super) fn record_success(&self) {
        if self.has_failures.load(Ordering::Relaxed) {
            let mut failures = self.failures.lock();
            *failures = Failures::default();
            self.has_failures.store(false, Ordering::Relaxed);
        }
    }

    pub(super) fn record_failure(&self, cause: Failure) {
        let mut failures = self.failures.lock();
        failures.record(cause, Instant::now());
        self.has_failures.store(true, Ordering::Relaxed);
    }

    /// Returns why the container is ejected, if it is.
    pub(super) fn ejected_for(&self) -> Option<Failure> {
        let has_failures = self.has_failures.load(Ordering::Relaxed);
        has_failures.then(|| self.failures.lock().ejected_for(Instant::now()))?
    }

    /// Records that the container gets a request.
    pub(super) fn admit(self: &Arc<Self>) -> Arc<Self> {
        if self.has_failures.load(Ordering::Relaxed) {
            self.failures.lock().admit(Instant::now());
        }
        self.clone()
    }
}

impl Backends {
    pub(super) fn pool(&mut self, addresses: &[SocketAddr]) -> Pool {
        let backend = |address: &SocketAddr| {
            let known = self.known.get(address).and_then(Weak::upgrade);
            let backend = known.unwrap_or_else(|| Backend::new(*address));
            self.known.insert(*address, Arc::downgrade(&backend));
            backend
        };
        Pool {
            backends: addresses.iter().map(backend).collect(),
            next: AtomicUsize::new(0),
        }
    }

    /// Tells the backends about their hosts. A dead backend is forgotten, so that it stays dead for
    /// its connections even if the host returns.
    pub(super) fn set_peer_states(&mut self, unreachable: &BTreeMap<IpAddr, PeerState>) {
        self.known.retain(|address, backend| {
            let Some(backend) = backend.upgrade() else {
                return false;
            };
            let state = unreachable.get(&address.ip()).copied().unwrap_or_default();
            (backend.peer_state).send_if_modified(|known| std::mem::replace(known, state) != state);
            state != PeerState::Dead
        });
    }
}

impl Pool {
    pub(super) fn contains(&self, address: &SocketAddr) -> bool {
        self.backends.iter().any(|it| it.address == *address)
    }

    /// Returns the next container that is not `excluded`. An ejected container is the last resort.
    pub(super) fn choose(&self, excluded: &[SocketAddr]) -> Option<Arc<Backend>> {
        // If most containers return errors, they are not the cause, and the rest could not carry their load.
        let all = self.backends.iter();
        let with_errors = (all.clone()).filter(|it| it.ejected_for() == Some(Failure::Response));
        let are_errors_common = with_errors.count() * 2 > self.backends.len();
        let allowed = all.filter(|it| !excluded.contains(&it.address));
        let preferred = allowed.clone().filter(|it| match it.ejected_for() {
            None => true,
            Some(Failure::Response) => are_errors_common,
            Some(Failure::Connect) => false,
        });
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        let chosen = in_turn(preferred, turn).or_else(|| in_turn(allowed, turn));
        chosen.map(Backend::admit)
    }
}

fn in_turn<T>(mut candidates: impl Iterator<Item = T> + Clone, turn: usize) -> Option<T> {
    let index = turn.checked_rem(candidates.clone().count())?;
    candidates.nth(index)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    /// One letter for each container: `.` is healthy, `c` refuses connections, `e` returns errors,
    /// and `x` is excluded. `expected` has the numbers of the next choices.
    #[track_caller]
    fn check(containers: &str, expected: &str) {
        let addresses = Vec::from_iter((0..containers.len() as u16).map(address));
        let pool = Backends::default().pool(&addresses);
        let mut excluded = Vec::new();
        for (backend, letter) in pool.backends.iter().zip(containers.chars()) {
            match letter {
                'c' => backend.record_failure(Failure::Connect),
                'e' => (0..5).for_each(|_| backend.record_failure(Failure::Response)),
                'x' => excluded.push(backend.address),
                _ => {}
            }
        }
        let choices = (0..6).filter_map(|_| pool.choose(&excluded));
        let chosen: String = choices.map(|it| it.address.port().to_string()).collect();
        assert_eq!(chosen, expected, "{containers}");
    }

    #[test]
    fn the_remaining_containers_share_the_requests_evenly() {
        check("...", "012012");
        check(".x.", "020202");
        check("c..", "121212");
        check(".e", "000000");
        check("cc.", "222222");
        check("xx", "");
    }

    #[test]
    fn ejection_never_takes_all_containers_nor_most_of_them_for_their_errors() {
        check("cc", "010101");
        check("cx", "000000");
        check("ee.", "012012");
    }

    #[test]
    fn a_backend_stays_dead_for_its_connections_when_the_host_returns() {
        let mut backends = Backends::default();
        let old = backends.pool(&[address(80)]).backends.remove(0);
        let is_dead = |backend: &Backend| backend.becomes(PeerState::Dead).now_or_never().is_some();
        assert!(!is_dead(&old));
        backends.set_peer_states(&BTreeMap::from([(address(80).ip(), PeerState::Dead)]));
        backends.set_peer_states(&BTreeMap::new());
        assert!(is_dead(&old));
        assert!(!is_dead(&backends.pool(&[address(80)]).backends[0]));
    }
}
