//! The resources that a container uses on its node, and their per-node totals: reservations and
//! host ports.
//!
//! Reservations are counted regardless of actual usage. The totals are wide enough never to
//! overflow, so everything that was added can be subtracted again.

use std::collections::BTreeMap;
use std::net::IpAddr;

use wharfie_model::container::{ContainerSpec, Protocol, PublishMode};
use wharfie_model::task::{DesiredState, Task};

/// The resources of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claim {
    /// Thousandths of a CPU.
    pub(crate) cpu: u64,
    /// Bytes.
    pub(crate) memory: u64,
    /// Generic resources of the node, by kind.
    pub(crate) generic: BTreeMap<String, u64>,
    pub(crate) ports: Vec<HostPort>,
}

/// A host port. Without an address, it is bound to all addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HostPort {
    pub(crate) address: Option<IpAddr>,
    pub(crate) port: u16,
    pub(crate) protocol: Protocol,
}

impl Claim {
    /// Returns a spec's claim. Only host-mode ports belong to one node: ingress ports are published
    /// on every node.
    pub(crate) fn of(spec: &ContainerSpec) -> Self {
        let resources = &spec.resources;
        let host_ports = spec.ports.iter().filter_map(|port| {
            let (first, last) = port.published?;
            let is_fixed = port.mode == PublishMode::Host && first == last;
            is_fixed.then_some(HostPort {
                address: port.host_ip.filter(|address| !address.is_unspecified()),
                port: first,
                protocol: port.protocol,
            })
        });
        Self {
            cpu: resources.cpu_reservation_millis.unwrap_or(0),
            memory: resources.memory_reservation.unwrap_or(0),
            generic: resources.generic_reservations.clone(),
            ports: host_ports.collect(),
        }
    }

    /// Returns a container's resources before it starts: only the generic resources that it was
    /// granted. As in Docker, a missing port or insufficient memory is an error at start time.
    pub(crate) fn before_start(self) -> Self {
        Self {
            generic: self.generic,
            ..Self::default()
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.cpu == 0 && self.memory == 0 && self.generic.is_empty() && self.ports.is_empty()
    }
}

/// The resources that all containers of one node use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) containers: u32,
    pub(crate) cpu: u128,
    pub(crate) memory: u128,
    pub(crate) generic: BTreeMap<String, u128>,
    /// Sorted host ports; a port appears once per use.
    pub(crate) ports: Vec<HostPort>,
}

impl Load {
    pub(crate) fn add(&mut self, claim: &Claim) {
        self.containers += 1;
        self.cpu += u128::from(claim.cpu);
        self.memory += u128::from(claim.memory);
        for (kind, count) in &claim.generic {
            *self.generic.entry(kind.clone()).or_default() += u128::from(*count);
        }
        for port in &claim.ports {
            let at = self.ports.partition_point(|known| known < port);
            self.ports.insert(at, *port);
        }
    }

    /// Subtracts a claim that was added before.
    pub(crate) fn remove(&mut self, claim: &Claim) {
        self.containers = self.containers.saturating_sub(1);
        self.cpu = self.cpu.saturating_sub(u128::from(claim.cpu));
        self.memory = self.memory.saturating_sub(u128::from(claim.memory));
        for (kind, count) in &claim.generic {
            if let Some(sum) = self.generic.get_mut(kind) {
                *sum = sum.saturating_sub(u128::from(*count));
                if *sum == 0 {
                    self.generic.remove(kind);
                }
            }
        }
        for port in &claim.ports {
            if let Ok(at) = self.ports.binary_search(port) {
                self.ports.remove(at);
            }
        }
    }
}

/// Returns whether a task uses its node's resources: it is running or will start, and is not being
/// stopped.
pub(crate) fn holds_resources(task: &Task) -> bool {
    !task.status.state.is_terminal() && task.desired <= DesiredState::Running
}

impl HostPort {
    /// Returns whether the ports conflict, so that two containers cannot have both.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let everywhere = self.address.is_none() || other.address.is_none();
        self.port == other.port
            && self.protocol == other.protocol
            && (everywhere || self.address == other.address)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn port(address: Option<[u8; 4]>, port: u16) -> HostPort {
        HostPort {
            address: address.map(|octets| IpAddr::V4(Ipv4Addr::from(octets))),
            port,
            protocol: Protocol::Tcp,
        }
    }

    #[test]
    fn subtracts_what_was_added() {
        let claim = |number: u16| Claim {
            cpu: u64::MAX,
            memory: u64::from(number),
            generic: [("gpu".to_owned(), u64::from(number))].into(),
            ports: vec![port(None, number)],
        };
        let mut load = Load::default();
        load.add(&claim(2));
        load.add(&claim(1));
        let before = load.clone();
        load.add(&claim(1));
        load.remove(&claim(1));
        assert_eq!(load, before);
        load.remove(&claim(1));
        load.remove(&claim(2));
        assert_eq!(load, Load::default());
    }

    #[test]
    fn ports_on_different_addresses_do_not_overlap() {
        let everywhere = port(None, 80);
        let here = port(Some([127, 0, 0, 1]), 80);
        let there = port(Some([10, 0, 0, 1]), 80);
        assert!(everywhere.overlaps(&here) && here.overlaps(&everywhere));
        assert!(!here.overlaps(&there));
        assert!(!here.overlaps(&port(Some([127, 0, 0, 1]), 81)));
    }
}
