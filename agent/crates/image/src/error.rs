//! Errors from image operations, using Docker's wording where its clients match on it.

pub(crate) mod archive;
pub(crate) mod peer;
pub(crate) mod registry;
pub(crate) mod store;

use std::sync::Arc;

use thiserror::Error;

use super::config::ConfigError;
use super::credentials::CredentialsError;
use super::manifest::ManifestError;
use super::platform::Platform;
use super::reference::ReferenceError;
use archive::ArchiveError;
use peer::PeerPullError;
use registry::RegistryError;
use store::StoreError;

/// An error from an image operation.
#[derive(Debug, Error)]
pub enum ImageError {
    #[error("No such image: {reference}")]
    NoSuchImage { reference: String },
    #[error("the image id {prefix} is ambiguous: several images have ids that begin with it")]
    AmbiguousId { prefix: String },
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(
        "no matching manifest for {wanted} in the manifest list entries: `{reference}` is available for {}",
        platforms(offered)
    )]
    Platform {
        reference: String,
        wanted: Platform,
        offered: Vec<Platform>,
    },
    #[error(
        "conflict: unable to remove repository reference \"{reference}\" (must force) - container {container} is using its referenced image {image}"
    )]
    ReferenceInUse {
        reference: String,
        container: String,
        image: String,
    },
    #[error(
        "conflict: unable to delete {image} ({force}) - image is being used by {running} container {container}"
    )]
    InUse {
        image: String,
        force: &'static str,
        running: &'static str,
        container: String,
    },
    #[error(
        "conflict: unable to delete {image} (must be forced) - image is referenced in multiple repositories"
    )]
    ManyReferences { image: String },
    #[error(transparent)]
    PeerPull(#[from] PeerPullError),
    #[error("`{reference}` has changed in its registry since it was deployed")]
    TagMoved { reference: String },
    /// The node's policy forbids the image.
    #[error("{0}")]
    Refused(String),
    /// Neither the other nodes nor the registry could provide the image.
    #[error("{peer_error}, and pulling failed")]
    PullFailed {
        peer_error: String,
        source: Box<ImageError>,
    },
    /// The other nodes could not provide the image, and the policy forbids pulling it.
    #[error("{peer_error}, and its pull policy is `never`")]
    NeverPulled { peer_error: String },
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("refusing to create a tag with a digest reference: {reference}")]
    DigestTag { reference: String },
    #[error("invalid tag \"{reference}\": the image does not have this digest")]
    UnprovenDigest { reference: String },
    #[error("refusing to create an ambiguous tag using digest algorithm as name: {reference}")]
    AmbiguousTag { reference: String },
    #[error("an image cannot contain this file: {reason}; remove it before the layer is created")]
    Unportable { reason: String },
    #[error("the operation was interrupted: {reason}")]
    Interrupted { reason: String },
    /// A blocking task panicked, or the node is shutting down.
    #[error("the operation was interrupted: {0}")]
    Task(tokio::task::JoinError),
    /// An error from a pull that several callers shared.
    #[error(transparent)]
    Shared(Arc<ImageError>),
}

/// The kind of an error, from which the API derives its status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is invalid: 400.
    Invalid,
    /// Credentials are missing or wrong: 401, or 404 where Docker says so.
    Denied,
    /// There is no such image, here or in the registry: 404.
    NotFound,
    /// The image is in use: 409.
    Conflict,
    /// A registry or another node failed, and a retry may succeed: 502 or 500.
    Registry,
    /// This host failed: 500.
    Host,
}

impl ImageError {
    /// Returns the error of this host's store that caused this error, if there is one.
    pub fn store_error(&self) -> Option<&StoreError> {
        match self {
            Self::Store(error) | Self::Registry(RegistryError::Store(error)) => Some(error),
            Self::PullFailed { source, .. } => source.store_error(),
            Self::Shared(error) => error.store_error(),
            _ => None,
        }
    }

    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NoSuchImage { .. }
            | Self::Platform { .. }
            | Self::TagMoved { .. }
            | Self::NeverPulled { .. } => ErrorKind::NotFound,
            Self::PullFailed { source, .. } => source.kind(),
            Self::PeerPull(_) => ErrorKind::Registry,
            Self::AmbiguousId { .. }
            | Self::DigestTag { .. }
            | Self::UnprovenDigest { .. }
            | Self::AmbiguousTag { .. }
            | Self::Unportable { .. }
            | Self::Reference(_)
            | Self::Config(_) => ErrorKind::Invalid,
            Self::Credentials(_) | Self::Refused(_) => ErrorKind::Denied,
            Self::ReferenceInUse { .. } | Self::InUse { .. } | Self::ManyReferences { .. } => {
                ErrorKind::Conflict
            }
            Self::Registry(RegistryError::Denied { .. }) => ErrorKind::Denied,
            Self::Registry(
                RegistryError::ManifestUnknown { .. } | RegistryError::NameUnknown { .. },
            ) => ErrorKind::NotFound,
            Self::Registry(RegistryError::Store(_)) => ErrorKind::Host,
            Self::Registry(_) | Self::Manifest(_) => ErrorKind::Registry,
            Self::Archive(_) => ErrorKind::Invalid,
            Self::Store(_) | Self::Interrupted { .. } | Self::Task(_) => ErrorKind::Host,
            Self::Shared(error) => error.kind(),
        }
    }
}

impl From<tokio::task::JoinError> for ImageError {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::Task(error)
    }
}

fn platforms(offered: &[Platform]) -> String {
    match offered {
        [] => "none".to_owned(),
        platforms => platforms
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", "),
    }
}
