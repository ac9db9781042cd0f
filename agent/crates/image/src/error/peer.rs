//! Errors of pulls from other nodes.

use thiserror::Error;

use crate::manifest::ManifestError;

/// An error while pulling an image from other nodes.
#[derive(Debug, Error)]
pub enum PeerPullError {
    #[error("a node sent a manifest that cannot be read")]
    Manifest(#[from] ManifestError),
    #[error("a node sent the manifest of a different image")]
    OtherImage,
    #[error("all nodes that have it are busy with uploads to other nodes")]
    Busy,
    #[error("{part}: {reason}")]
    Failed { part: String, reason: String },
}
