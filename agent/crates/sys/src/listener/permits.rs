//! Shares a listener's connections among client addresses, so that no client can lock out the
//! others.
//!
//! No connection is rejected. When all permits are taken, the address that holds the most loses its
//! oldest. While there is capacity, one address may use all of it, since it may be a load balancer.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

/// The maximum number of connections.
#[derive(Clone, Copy, Debug)]
pub struct PermitLimits {
    pub total: usize,
    pub per_address: usize,
}

impl PermitLimits {
    /// Returns limits for a listener whose clients may all come through one proxy.
    pub const fn shared(total: usize) -> Self {
        Self {
            total,
            per_address: total,
        }
    }
}

/// The permits of one listener. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ConnectionPermits(Arc<Mutex<Pool>>);

#[derive(Debug)]
struct Pool {
    limits: PermitLimits,
    /// Each network's permits by serial number, so the oldest is first. No entry is empty.
    taken: HashMap<IpAddr, BTreeMap<u64, CancellationToken>>,
    count: usize,
    next_serial: u64,
}

/// A permit held by a connection. Dropping it releases the permit.
#[derive(Debug)]
pub struct ConnectionPermit {
    permits: ConnectionPermits,
    network: IpAddr,
    serial: u64,
    /// Cancelled when another connection has taken the permit.
    pub evicted: CancellationToken,
}

impl ConnectionPermits {
    pub fn new(limits: PermitLimits) -> Self {
        Self(Arc::new(Mutex::new(Pool {
            limits,
            taken: HashMap::new(),
            count: 0,
            next_serial: 0,
        })))
    }

    /// Changes the limits for permits acquired from now on.
    pub fn set_limits(&self, limits: PermitLimits) {
        self.pool().limits = limits;
    }

    /// Acquires a permit, evicting an older one if necessary.
    pub fn take(&self, client: IpAddr) -> ConnectionPermit {
        self.insert(network_of(client), CancellationToken::new())
    }

    fn insert(&self, network: IpAddr, evicted: CancellationToken) -> ConnectionPermit {
        let mut pool = self.pool();
        while let Some((network, serial)) = pool.victim(network) {
            if let Some(evicted) = pool.remove(network, serial) {
                evicted.cancel();
            }
        }
        let serial = pool.next_serial;
        pool.next_serial += 1;
        pool.count += 1;
        let of_network = pool.taken.entry(network).or_default();
        of_network.insert(serial, evicted.clone());
        ConnectionPermit {
            permits: self.clone(),
            network,
            serial,
            evicted,
        }
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.lock()
    }
}

impl Pool {
    /// Returns the permit to evict before `network` can have another, or `None` if there is
    /// capacity.
    fn victim(&self, network: IpAddr) -> Option<(IpAddr, u64)> {
        let oldest = |permits: &BTreeMap<u64, CancellationToken>| permits.keys().next().copied();
        let (network, permits) = match self.taken.get_key_value(&network) {
            Some(own) if own.1.len() >= self.limits.per_address => own,
            _ if self.count < self.limits.total => return None,
            _ => (self.taken.iter())
                .max_by_key(|(_, permits)| (permits.len(), Reverse(oldest(permits))))?,
        };
        Some((*network, oldest(permits)?))
    }

    fn remove(&mut self, network: IpAddr, serial: u64) -> Option<CancellationToken> {
        let permits = self.taken.get_mut(&network)?;
        let evicted = permits.remove(&serial)?;
        if permits.is_empty() {
            self.taken.remove(&network);
        }
        self.count -= 1;
        Some(evicted)
    }
}

impl ConnectionPermit {
    /// Acquires an additional permit for this connection, such as for an HTTP/2 stream. Evicting
    /// either permit evicts the connection.
    pub fn another(&self) -> Self {
        self.permits.insert(self.network, self.evicted.clone())
    }

    /// Counts the connection for the client that a proxy has opened it for.
    pub fn for_client(self, client: IpAddr) -> Self {
        let (permits, evicted) = (self.permits.clone(), self.evicted.clone());
        drop(self);
        permits.insert(network_of(client), evicted)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.permits.pool().remove(self.network, self.serial);
    }
}

/// Returns the range of addresses that a single host can have: one address in IPv4, a /64 in IPv6.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens connections from these addresses in order, and checks the indexes of the connections
    /// that remain open.
    #[track_caller]
    fn check(callers: &[&str], expected: &[usize]) {
        let permits = ConnectionPermits::new(PermitLimits {
            total: 4,
            per_address: 2,
        });
        let connections: Vec<ConnectionPermit> = callers
            .iter()
            .map(|address| permits.take(address.parse().unwrap()))
            .collect();
        let open: Vec<usize> = connections
            .iter()
            .enumerate()
            .filter(|(_, permit)| !permit.evicted.is_cancelled())
            .map(|(index, _)| index)
            .collect();
        assert_eq!(open, expected);
        drop(connections);
        let pool = permits.pool();
        assert!(pool.taken.is_empty() && pool.count == 0);
    }

    #[test]
    fn the_address_with_most_connections_loses_one() {
        check(
            &["1.1.1.1", "2.2.2.2", "2.2.2.2", "3.3.3.3", "4.4.4.4"],
            &[0, 2, 3, 4],
        );
    }

    #[test]
    fn the_streams_of_a_connection_count_against_its_address() {
        let permits = ConnectionPermits::new(PermitLimits::shared(4));
        let take = |address: &str| permits.take(address.parse().unwrap());
        let (modest, greedy) = (take("1.1.1.1"), take("2.2.2.2"));
        let _streams = [greedy.another(), greedy.another()];
        assert!(!greedy.evicted.is_cancelled());
        let _newcomer = take("3.3.3.3");
        assert!(greedy.evicted.is_cancelled() && !modest.evicted.is_cancelled());
    }

    #[test]
    fn the_clients_of_a_proxy_do_not_evict_each_other() {
        let permits = ConnectionPermits::new(PermitLimits::shared(3));
        let proxy = "10.0.0.1".parse().unwrap();
        let take = |client: &str| permits.take(proxy).for_client(client.parse().unwrap());
        let all = ["1.1.1.1", "2.2.2.2", "2.2.2.2", "2.2.2.2"].map(take);
        let evicted = all.each_ref().map(|it| it.evicted.is_cancelled());
        assert_eq!(evicted, [false, true, false, false]);
    }

    #[test]
    fn the_oldest_connection_is_closed_first() {
        check(&["1.1.1.1", "2.2.2.2", "3.3.3.3", "4.4.4.4"], &[0, 1, 2, 3]);
        check(
            &["1.1.1.1", "2.2.2.2", "3.3.3.3", "4.4.4.4", "5.5.5.5"],
            &[1, 2, 3, 4],
        );
        // An address only evicts its own connections.
        check(
            &["2.2.2.2", "1.1.1.1", "1.1.1.1", "1.1.1.1", "::ffff:1.1.1.1"],
            &[0, 3, 4],
        );
        check(
            &[
                "2001:db8::1",
                "2001:db8::2",
                "2001:db8::3",
                "2001:db8:0:1::1",
            ],
            &[1, 2, 3],
        );
    }
}
