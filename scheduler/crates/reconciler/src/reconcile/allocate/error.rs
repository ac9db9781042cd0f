//! Why a container or a service cannot get an address. The message becomes the task's pending reason.

use std::net::IpAddr;

use ipnet::IpNet;
use thiserror::Error;

/// Why an address cannot be allocated.
#[derive(Debug, Error)]
pub enum AllocationError {
    #[error("network {network} does not exist")]
    NoSuchNetwork { network: String },
    #[error("waiting for network {network} to be replaced")]
    NetworkReplacing { network: String },
    #[error("network {network} is being removed")]
    NetworkRemoving { network: String },
    #[error("address {address} is not in {subnet} ({network})")]
    OutsideSubnet {
        address: IpAddr,
        subnet: IpNet,
        network: String,
    },
    #[error("address {address} of {network} is reserved for {purpose}")]
    Reserved {
        address: IpAddr,
        network: String,
        purpose: &'static str,
    },
    #[error("address {address} of network {network} is used by {holder}")]
    InUse {
        address: IpAddr,
        network: String,
        holder: String,
    },
    #[error("no address is left in {subnet} of network {network}")]
    SubnetFull { subnet: IpNet, network: String },
    #[error("no address is left in the `ip_range` {range} of network {network}")]
    RangeFull { range: IpNet, network: String },
}
