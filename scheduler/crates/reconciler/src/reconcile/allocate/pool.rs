//! The address pools of the networks: allocated addresses, and the next free one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use wharfie_model::container::NetworkAttachment;
use wharfie_model::id::{NetworkId, ServiceId};
use wharfie_model::network::Network;
use wharfie_model::task::{Task, TaskState};

use super::{AllocationError, lease, requested_attachments};
use crate::reconcile::slot;
use crate::state::State;

/// Addresses in use, read from the state at the first allocation.
#[derive(Default)]
pub(super) struct Pool {
    used: Option<Used>,
    cursors: BTreeMap<NetworkId, IpAddr>,
    /// The last virtual IP that this pool has allocated on each network.
    virtual_cursors: BTreeMap<NetworkId, IpAddr>,
}

/// The addresses of one holder on a network: IPv4 except on IPv6-only networks, and IPv6 on a dual-stack network.
pub(super) type Addresses = (IpAddr, Option<Ipv6Addr>);

/// The direction of the search for a free address.
#[derive(Clone, Copy)]
enum Direction {
    /// Upward, beginning at the start address.
    Up,
    /// Downward, beginning below the start address.
    Down,
}

struct Used {
    /// Allocated addresses by holder: a slot, or a service for its virtual IP.
    allocated: BTreeMap<(NetworkId, IpAddr), Holder>,
    /// Static addresses in specs, by network name: never allocated dynamically.
    reserved: BTreeSet<(String, IpAddr)>,
    /// Addresses of stopped standalone containers: they keep them, unless another container requests them.
    idle: BTreeSet<(NetworkId, IpAddr)>,
    /// The idle addresses whose containers are prepared: they start without another allocation.
    prepared: BTreeSet<(NetworkId, IpAddr)>,
    /// The spare addresses of slots: only a static address takes precedence.
    spare: BTreeMap<(NetworkId, IpAddr), Holder>,
    /// Leased addresses, by network name: others get them only if nothing else is free.
    leased: BTreeSet<(String, IpAddr)>,
}

pub(super) type Holder = (ServiceId, u32);

/// Slot number of a virtual IP: real slots start at one.
pub(super) const VIRTUAL: u32 = 0;

impl Pool {
    fn used(&mut self, state: &State) -> &mut Used {
        self.used.get_or_insert_with(|| Used::read(state))
    }

    /// Returns the last address allocated on each network.
    pub(super) fn cursors(&self) -> &BTreeMap<NetworkId, IpAddr> {
        &self.cursors
    }

    pub(super) fn set_cursors(&mut self, cursors: BTreeMap<NetworkId, IpAddr>) {
        self.cursors = cursors;
    }

    pub(super) fn into_cursors(self) -> BTreeMap<NetworkId, IpAddr> {
        self.cursors
    }

    /// Allocates an address per family of the network: the static ones, and dynamic ones for the rest.
    pub(super) fn allocate_requested(
        &mut self,
        state: &State,
        network: &Network,
        request: &NetworkAttachment,
        task: &Task,
    ) -> Result<Addresses, AllocationError> {
        // Static addresses first: a failed request then allocates nothing.
        for address in request.fixed_addresses() {
            self.reserve_fixed(state, network, address, task)?;
        }
        let fixed = match network.subnet {
            IpNet::V4(_) => request.ipv4_address.map(IpAddr::V4),
            IpNet::V6(_) => request.ipv6_address.map(IpAddr::V6),
        };
        let main = match fixed {
            Some(address) => address,
            None => self.allocate_after_cursor(state, network)?,
        };
        let ipv6 = match request.ipv6_address.filter(|_| main.is_ipv4()) {
            Some(address) => Some(address),
            None => self.allocate_ipv6(state, network, main)?,
        };
        Ok((main, ipv6))
    }

    pub(super) fn allocate_next(
        &mut self,
        state: &State,
        network: &Network,
    ) -> Result<Addresses, AllocationError> {
        let main = self.allocate_after_cursor(state, network)?;
        Ok((main, self.allocate_ipv6(state, network, main)?))
    }

    /// Allocates a virtual IP, counting down from three quarters of the range. Containers get the
    /// range's first addresses, as in Docker, and users choose its last ones as static addresses.
    pub(super) fn allocate_virtual(
        &mut self,
        state: &State,
        network: &Network,
    ) -> Result<Addresses, AllocationError> {
        let range = network.range_for(network.gateway);
        let (first, last) = (bits(range.network()), bits(range.broadcast()));
        let cursor = self.virtual_cursors.get(&network.id).copied();
        let start = Some(cursor.map_or(first + (last - first) / 4 * 3 + 2, bits));
        let main = self.allocate_from(state, network, network.subnet, start, Direction::Down)?;
        self.virtual_cursors.insert(network.id.clone(), main);
        Ok((main, self.allocate_ipv6(state, network, main)?))
    }

    /// Reallocates former addresses, if no one but `holder` uses them.
    pub(super) fn reuse(
        &mut self,
        state: &State,
        network: &Network,
        (main, ipv6): Addresses,
        holder: Holder,
    ) -> Option<Addresses> {
        let used = self.used(state);
        if !network.subnet.contains(&main) || !used.reuse(network, main, &holder) {
            return None;
        }
        let ipv6 = match ipv6.filter(|ipv6| used.reuse(network, IpAddr::V6(*ipv6), &holder)) {
            Some(ipv6) => Some(ipv6),
            None => self.allocate_ipv6(state, network, main).ok()?,
        };
        Some((main, ipv6))
    }

    /// Returns whether no other container has taken a stopped container's addresses.
    pub(super) fn are_unclaimed(&mut self, state: &State, task: &Task) -> bool {
        let me = (task.service.clone(), task.slot);
        let allocated = &self.used(state).allocated;
        let mut attachments = task.attachments.iter();
        attachments.all(|attachment| {
            let mut holders = attachment
                .addresses()
                .filter_map(|address| allocated.get(&(attachment.network.clone(), address)));
            holders.all(|holder| *holder == me)
        })
    }

    /// Reserves a static address. Successive containers of one slot share it.
    fn reserve_fixed(
        &mut self,
        state: &State,
        network: &Network,
        address: IpAddr,
        task: &Task,
    ) -> Result<(), AllocationError> {
        let name = &network.spec.name;
        if !network.subnets().any(|subnet| subnet.contains(&address)) {
            let subnet = network.subnet_for(address);
            return Err(AllocationError::OutsideSubnet {
                address,
                subnet,
                network: name.clone(),
            });
        }
        if let Some(purpose) = network.reserved_use(address) {
            return Err(AllocationError::Reserved {
                address,
                purpose,
                network: name.clone(),
            });
        }
        let me = (task.service.clone(), task.slot);
        let used = self.used(state);
        let holder = used
            .allocated
            .entry((network.id.clone(), address))
            .or_insert_with(|| me.clone());
        if *holder == me {
            return Ok(());
        }
        let holder = state
            .service(&holder.0)
            .map_or_else(String::new, |service| service.full_name());
        Err(AllocationError::InUse {
            address,
            holder,
            network: name.clone(),
        })
    }

    /// Allocates the next free address of the IPv4 subnet, or of the only subnet.
    fn allocate_after_cursor(
        &mut self,
        state: &State,
        network: &Network,
    ) -> Result<IpAddr, AllocationError> {
        let cursor = self
            .cursors
            .get(&network.id)
            .or_else(|| state.address_cursors.get(&network.id))
            .copied();
        let start = cursor.map(|last| bits(last).wrapping_add(1));
        let address = self.allocate_from(state, network, network.subnet, start, Direction::Up)?;
        self.cursors.insert(network.id.clone(), address);
        Ok(address)
    }

    /// Allocates the IPv6 address that pairs with an IPv4 address.
    fn allocate_ipv6(
        &mut self,
        state: &State,
        network: &Network,
        main: IpAddr,
    ) -> Result<Option<Ipv6Addr>, AllocationError> {
        let Some(ipv6) = network.ipv6 else {
            return Ok(None);
        };
        let offset = bits(main) - bits(network.subnet.network());
        let range = network.spec.ipv6.ip_range;
        let base = range.unwrap_or(ipv6.subnet).network().to_bits();
        let start = Some(base.wrapping_add(offset));
        match self.allocate_from(state, network, IpNet::V6(ipv6.subnet), start, Direction::Up)? {
            IpAddr::V6(address) => Ok(Some(address)),
            IpAddr::V4(_) => Ok(None),
        }
    }

    fn allocate_from(
        &mut self,
        state: &State,
        network: &Network,
        subnet: IpNet,
        start: Option<u128>,
        direction: Direction,
    ) -> Result<IpAddr, AllocationError> {
        let used = self.used(state);
        let range = network.range_for(subnet.addr());
        let name = &network.spec.name;
        let find = |is_suitable: &dyn Fn(&IpAddr) -> bool| match direction {
            Direction::Up => rotate_from(subnet, range, start).find(is_suitable),
            Direction::Down => rotate_from(subnet, range, start).rfind(is_suitable),
        };
        let is_free = |address: &IpAddr| used.is_free(network, *address);
        let is_unleased =
            |address: &IpAddr| is_free(address) && !used.leased.contains(&(name.clone(), *address));
        let Some(address) = find(&is_unleased).or_else(|| find(&is_free)) else {
            return Err(if range == subnet {
                AllocationError::SubnetFull {
                    subnet,
                    network: name.clone(),
                }
            } else {
                AllocationError::RangeFull {
                    range,
                    network: name.clone(),
                }
            });
        };
        let virtual_holder = (ServiceId::new(""), VIRTUAL);
        used.allocated
            .insert((network.id.clone(), address), virtual_holder);
        Ok(address)
    }
}

impl Used {
    fn read(state: &State) -> Self {
        let mut allocated = BTreeMap::new();
        let (mut idle, mut prepared) = (BTreeSet::new(), BTreeSet::new());
        for task in state.tasks.values() {
            let addresses = task.attachments.iter().flat_map(|attachment| {
                let network = || attachment.network.clone();
                attachment
                    .addresses()
                    .map(move |address| (network(), address))
            });
            if !slot::holds_addresses(state, task) {
                if !task.status.state.is_terminal() {
                    prepared.extend(addresses.clone());
                }
                idle.extend(addresses);
                continue;
            }
            let holder = || (task.service.clone(), task.slot);
            for key in addresses {
                // A running container takes precedence over one that is about to return.
                if task.status.state < TaskState::Assigned {
                    allocated.entry(key).or_insert_with(holder);
                } else {
                    allocated.insert(key, holder());
                }
            }
        }
        for network in state.networks.values() {
            let ipv6 = (network.node_addresses_ipv6.values()).map(|address| IpAddr::V6(*address));
            for address in network.node_addresses.values().copied().chain(ipv6) {
                let holder = (ServiceId::new(""), VIRTUAL);
                allocated.insert((network.id.clone(), address), holder);
            }
        }
        let mut reserved = BTreeSet::new();
        let mut spare = BTreeMap::new();
        for service in state.services.values() {
            for (slot, attachment) in service.all_spare_attachments() {
                for address in attachment.addresses() {
                    let key = (attachment.network.clone(), address);
                    spare.insert(key, (service.id.clone(), slot));
                }
            }
            for (network, address) in
                (service.all_virtual_addresses()).chain(service.all_slot_addresses())
            {
                let key = (network.clone(), address);
                allocated.insert(key, (service.id.clone(), VIRTUAL));
            }
            for request in requested_attachments(service) {
                let fixed = request.fixed_addresses();
                reserved.extend(fixed.map(|address| (request.network.clone(), address)));
            }
        }
        let leased = lease::all(state).flat_map(|lease| {
            let addresses = std::iter::once(lease.address).chain(lease.ipv6.map(IpAddr::V6));
            addresses.map(|address| (lease.network.clone(), address))
        });
        Self {
            allocated,
            reserved,
            idle,
            prepared,
            spare,
            leased: leased.collect(),
        }
    }

    /// Marks an address as allocated if it is dynamic and no one but `holder` uses it.
    fn reuse(&mut self, network: &Network, address: IpAddr, holder: &Holder) -> bool {
        let key = (network.id.clone(), address);
        let is_available = network.subnets().any(|subnet| subnet.contains(&address))
            && network.range_for(address).contains(&address)
            && network.reserved_use(address).is_none()
            && !(self.reserved).contains(&(network.spec.name.clone(), address))
            && !self.prepared.contains(&key)
            && self.spare.get(&key).is_none_or(|known| known == holder)
            && self.allocated.get(&key).is_none_or(|known| known == holder);
        if is_available {
            self.allocated.insert(key, (ServiceId::new(""), VIRTUAL));
        }
        is_available
    }

    fn is_free(&self, network: &Network, address: IpAddr) -> bool {
        let key = (network.id.clone(), address);
        let mut excluded = network.spec.aux_addresses.values();
        address != network.gateway
            && network.ipv6.is_none_or(|ipv6| address != ipv6.gateway)
            && !excluded.any(|excluded| *excluded == address)
            && !self.allocated.contains_key(&key)
            && !self.idle.contains(&key)
            && !self.spare.contains_key(&key)
            && !self
                .reserved
                .contains(&(network.spec.name.clone(), address))
    }
}

/// Returns all host addresses in the range, beginning at `start` if it is in the range.
pub(super) fn rotate_from(
    subnet: IpNet,
    range: IpNet,
    start: Option<u128>,
) -> impl DoubleEndedIterator<Item = IpAddr> {
    let (first, last) = (bits(range.network()), bits(range.broadcast()));
    let start = start
        .filter(|start| (first..=last).contains(start))
        .unwrap_or(first);
    let address = move |bits: u128| match subnet {
        // IPv4 ranges only have 32 bits.
        IpNet::V4(_) => IpAddr::V4((bits as u32).into()),
        IpNet::V6(_) => IpAddr::V6(bits.into()),
    };
    let (lowest, highest) = (subnet.network(), subnet.broadcast());
    (start..=last)
        .chain(first..start)
        .map(address)
        .filter(move |address| *address != lowest && *address != highest)
}

pub(super) fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_rotation(range: &str, start: Option<&str>, expected: &[&str]) {
        let subnet = if range.contains(':') {
            "fd00::/124"
        } else {
            "10.0.0.0/29"
        };
        let subnet: IpNet = subnet.parse().unwrap();
        let start = start.map(|address| bits(address.parse().unwrap()));
        let ends: Vec<String> = rotate_from(subnet, range.parse().unwrap(), start)
            .take(6)
            .map(|address| address.to_string())
            .map(|address| address[address.len() - 1..].to_owned())
            .collect();
        assert_eq!(ends, expected);
    }

    #[test]
    fn rotates_through_the_range() {
        check_rotation("10.0.0.0/29", None, &["1", "2", "3", "4", "5", "6"]);
        let from_five = &["5", "6", "1", "2", "3", "4"];
        check_rotation("10.0.0.0/29", Some("10.0.0.5"), from_five);
        check_rotation("10.0.0.4/30", None, &["4", "5", "6"]);
        check_rotation("10.0.0.4/30", Some("10.0.0.3"), &["4", "5", "6"]);
        check_rotation("fd00::/124", None, &["1", "2", "3", "4", "5", "6"]);
        check_rotation(
            "fd00::8/125",
            Some("fd00::c"),
            &["c", "d", "e", "8", "9", "a"],
        );
    }
}
