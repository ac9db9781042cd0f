//! Errors of `load`, `save` and `import`.

use std::io;

use thiserror::Error;
use wharfie_archive::tarball::TarError;
use wharfie_dockerfile::plan::ChangeError;

use crate::digest::Digest;

/// An error while loading, importing or writing an archive.
#[derive(Debug, Error)]
pub enum ArchiveError {
    #[error("cannot read the archive")]
    Read(#[source] io::Error),
    #[error("cannot write the archive")]
    Write(#[source] io::Error),
    #[error("{0}")]
    Tar(String),
    #[error(
        "the archive has neither manifest.json nor index.json, so it is not an image (to create one from a root file system, use `wharfie image import`)"
    )]
    NotAnImage,
    #[error("the file `{name}` is missing from the archive")]
    Missing { name: String },
    #[error("the archive's file `{name}` is invalid JSON")]
    Json {
        name: String,
        source: serde_json::Error,
    },
    #[error("the archive's file `{name}` is larger than {limit} bytes")]
    TooLong { name: String, limit: u64 },
    #[error("the archive has more than {limit} files")]
    TooManyFiles { limit: usize },
    #[error("digest mismatch: the archive's file `{name}` has {actual}, expected {expected}")]
    Digest {
        name: String,
        expected: Digest,
        actual: Digest,
    },
    #[error(transparent)]
    Change(#[from] ChangeError),
}

impl From<TarError> for ArchiveError {
    fn from(error: TarError) -> Self {
        match error {
            TarError::Read(error) => Self::Read(error),
            other => Self::Tar(other.to_string()),
        }
    }
}
