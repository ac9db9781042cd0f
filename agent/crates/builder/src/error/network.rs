//! Errors in connecting a build step to a network.

use thiserror::Error;
use wharfie_network::NetworkError;
use wharfie_sys::error_chain::ErrorChain;

use super::Cause;

/// Why a step has no network.
#[derive(Debug, Error)]
pub enum StepNetworkError {
    #[error(
        "build steps need a free subnet in 198.19.0.0/16, but this host has routes to the whole range"
    )]
    NoSubnet,
    #[error("cannot read the route table: {0}")]
    Routes(std::io::Error),
    #[error("build steps need an IPv4 network")]
    NoIpv4,
    #[error("too many concurrent build steps: all 253 network addresses are in use")]
    NoAddress,
    #[error("cannot create the build network: {}", ErrorChain(.0))]
    Create(NetworkError),
    #[error("cannot connect a build step: {}", ErrorChain(.0.as_ref()))]
    Connect(Cause),
}
