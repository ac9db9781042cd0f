//! Why a request could not be forwarded to another node.

use thiserror::Error;
use wharfie_cluster::peer::PeerError;
use wharfie_sys::error_chain::ErrorChain;

use crate::error::EngineError;

/// An error while forwarding a request to the node of a container.
#[derive(Debug, Error)]
pub enum ProxyError {
    #[error(
        "cannot reach {subject}: node {node} has been down since {since}; see `wharfie node ls`"
    )]
    NodeDown {
        node: String,
        since: String,
        subject: String,
    },
    #[error("cannot reach {subject}: node {node} has not reported its address")]
    NoAddress { node: String, subject: String },
    #[error("cannot reach {subject}: node {node} is not responding")]
    NoResponse {
        node: String,
        subject: String,
        source: Box<PeerError>,
    },
    #[error("node {node} sent an invalid response: {cause}")]
    InvalidResponse {
        node: String,
        cause: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl From<ProxyError> for EngineError {
    fn from(error: ProxyError) -> Self {
        Self::Unavailable(ErrorChain(&error).to_string())
    }
}
