//! Published ports as the host serves them, and the host addresses that they cover.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use wharfie_model::container::Protocol;
use wharfie_model::source_ranges::SourceRanges;

/// A published port that the host serves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BoundPort {
    /// `0.0.0.0` for every IPv4 address of the host, `::` for every IPv6 one.
    pub host_ip: IpAddr,
    pub port: u16,
    pub target: u16,
    pub protocol: Protocol,
    /// The clients that may connect, besides the host itself.
    #[serde(default, skip_serializing_if = "SourceRanges::is_unrestricted")]
    pub source_ranges: SourceRanges,
}

/// Returns the host addresses to bind. `0.0.0.0` and `::` are the wildcard addresses.
pub(super) fn host_addresses(host_ip: Option<IpAddr>) -> Vec<IpAddr> {
    match host_ip {
        None => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
        Some(address) => vec![address],
    }
}
