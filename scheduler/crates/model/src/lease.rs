//! Address leases: the addresses of a removed container or service, kept for the next one with the same name.
//!
//! A lease is stored with an object that outlives its holder: a network, or a volume that the container wrote to.
//! It is a preference, not a reservation: a static address or a full subnet takes precedence.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::time::Timestamp;

/// Maximum number of leases of one network or volume.
const MAX_LEASES: usize = 64;

/// The addresses that a container or a service had on one network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub holder: LeaseHolder,
    /// The network aliases of a standalone container: the next one may have only these in common with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The name of the network, which may have been removed and created again since.
    pub network: String,
    /// One subnet per address family.
    pub subnets: Vec<IpNet>,
    /// IPv4, except on IPv6-only networks.
    pub address: IpAddr,
    /// The IPv6 address on a dual-stack network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
    pub released_at: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaseHolder {
    /// A container, by its name.
    Container(String),
    /// A service, by its full name: its virtual IP, or otherwise the address of its only replica.
    Service(String),
    /// The slot address of a service with this full name.
    Slot(String, u32),
}

/// The leases of a network or a volume, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Leases(Vec<Lease>);

impl Leases {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Lease> {
        self.0.iter()
    }

    /// Adds a lease in place of the holder's previous one, and drops the oldest lease if there are too many.
    pub fn insert(&mut self, lease: Lease) {
        self.0.retain(|known| {
            known.network != lease.network
                || known.holder != lease.holder && known.address != lease.address
        });
        if self.0.len() >= MAX_LEASES {
            self.0.remove(0);
        }
        self.0.push(lease);
    }
}

impl Extend<Lease> for Leases {
    fn extend<T: IntoIterator<Item = Lease>>(&mut self, leases: T) {
        for lease in leases {
            self.insert(lease);
        }
    }
}
