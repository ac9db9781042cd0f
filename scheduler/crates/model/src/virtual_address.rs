//! The addresses that no interface has: virtual IPs, slot addresses and spare addresses.
//!
//! ```text
//! one replica      web → .254                 its containers are seen as .254
//! three replicas   web → .254 .253 .252 .251  its containers are seen as .253, .252 and .251
//!                         │    └────┴────┴──► one slot each
//!                         └─────────────────► all replicas in turn
//! ```
//!
//! A server therefore sees a client under an address that the client's service name resolves to, and that leads back to
//! the client's replica. The containers of one service see each other under their own addresses.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr};

use serde::{Deserialize, Serialize};

/// A service's virtual IP, or a slot's spare address. It forwards to container addresses in the
/// same family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtualAddress {
    pub service: String,
    pub address: IpAddr,
    /// Whether the address belongs to a single replica.
    #[serde(default)]
    pub is_single: bool,
    /// Addresses of the serving containers in a stable order. If empty, connections are refused.
    pub backends: Vec<IpAddr>,
    /// With several replicas: the containers that run or are about to. They find each other by the service's name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<IpAddr>,
    /// Addresses of clients that bypass redirection: the peer replicas of a starting or stopping
    /// container that has this address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub direct_clients: Vec<IpAddr>,
    /// The containers that other services see under this address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub senders: Vec<IpAddr>,
    /// The slot addresses of a service that has, or has had, several replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slots: Vec<AssignedSlotAddress>,
}

/// The address of one slot in one family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedSlotAddress {
    pub address: IpAddr,
    /// Whether the service's name resolves to it. Otherwise, it is kept for the clients that have cached it.
    pub is_listed: bool,
    /// The containers that other services see under this address.
    pub senders: Vec<IpAddr>,
    /// For a replica with data of its own, its running containers. No other replica takes its connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_backends: Option<Vec<IpAddr>>,
}

/// The addresses of one slot on one network, in the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotAddress {
    /// IPv4, except on IPv6-only networks.
    pub address: IpAddr,
    /// The IPv6 address on a dual-stack network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
}

impl SlotAddress {
    pub fn addresses(self) -> impl Iterator<Item = IpAddr> {
        std::iter::once(self.address).chain(self.ipv6.map(IpAddr::V6))
    }
}

impl VirtualAddress {
    /// Returns an address that forwards to these containers, and that nobody is seen under.
    pub fn new(service: &str, address: IpAddr, backends: Vec<IpAddr>) -> Self {
        Self {
            service: service.to_owned(),
            address,
            is_single: false,
            backends,
            replicas: Vec::new(),
            direct_clients: Vec::new(),
            senders: Vec::new(),
            slots: Vec::new(),
        }
    }

    /// Returns this address and its slot addresses, each with the containers that get its new connections.
    pub fn frontends(&self) -> impl Iterator<Item = (IpAddr, Cow<'_, [IpAddr]>)> {
        let slots = (self.slots.iter()).map(|slot| (slot.address, self.backends_of(slot)));
        std::iter::once((self.address, Cow::from(&self.backends))).chain(slots)
    }

    /// Returns each container's address, with the address that other services see instead.
    pub fn sources(&self) -> impl Iterator<Item = (IpAddr, IpAddr)> {
        let slots = (self.slots.iter()).map(|slot| (&slot.senders, slot.address));
        (std::iter::once((&self.senders, self.address)).chain(slots))
            .flat_map(|(senders, seen)| senders.iter().map(move |own| (*own, seen)))
    }

    /// A slot without a serving container passes its connections on, so that a proxy that has cached all addresses of the
    /// name loses no request.
    fn backends_of<'a>(&'a self, slot: &'a AssignedSlotAddress) -> Cow<'a, [IpAddr]> {
        if let Some(own) = &slot.own_backends {
            return own.into();
        }
        let serving = slot.senders.iter().filter(|it| self.backends.contains(it));
        match Vec::from_iter(serving.copied()) {
            serving if serving.is_empty() => Cow::from(&self.backends),
            serving => serving.into(),
        }
    }
}
