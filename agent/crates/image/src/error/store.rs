//! Errors of the content store.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;
use wharfie_archive::reserve::EXPLANATION;

use crate::digest::Digest;
#[cfg(target_os = "linux")]
use crate::layer::LayerError;

/// An error while reading or writing the store.
#[derive(Debug, Error)]
pub enum StoreError {
    #[error("no space left on device while {action} ({EXPLANATION})")]
    NoSpace { action: String },
    #[error("cannot {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("digest mismatch: {what} has {actual}, expected {expected}")]
    Digest {
        what: String,
        expected: Digest,
        actual: Digest,
    },
    #[error("size mismatch: layer {layer} has {actual} bytes, but its manifest says {expected}")]
    Size {
        layer: Digest,
        expected: u64,
        actual: u64,
    },
    /// An error in a new layer. The cause names the file within the layer.
    #[error("cannot complete the layer")]
    NewLayer(#[source] io::Error),
    #[cfg(target_os = "linux")]
    #[error("cannot unpack layer {layer}")]
    Layer { layer: Digest, source: LayerError },
}

#[cfg(target_os = "linux")]
impl StoreError {
    pub(crate) fn of_layer(layer: Digest, source: LayerError) -> Self {
        match source {
            LayerError::NoSpace => Self::NoSpace {
                action: format!("unpacking layer {layer}"),
            },
            source => Self::Layer { layer, source },
        }
    }
}

pub(crate) fn failed(action: &'static str, path: &Path, source: io::Error) -> StoreError {
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::NoSpace {
            action: format!("trying to {action} {}", path.display()),
        },
        _ => StoreError::Io {
            action,
            path: path.to_owned(),
            source,
        },
    }
}
