//! An image in the store, and the images that containers use.

use std::path::PathBuf;
use std::sync::Arc;

use crate::config::ImageConfig;
use crate::digest::Digest;
use crate::reference::Reference;

/// The digest of an image's config blob; it covers, through the config, all layers.
pub type ImageId = Digest;

/// An image that is complete in the store.
#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    pub id: ImageId,
    /// Names with a tag, in order.
    pub tags: Vec<Reference>,
    /// Names with the digest that the image has in a registry (Docker's `RepoDigests`).
    pub digests: Vec<Reference>,
    pub config: Arc<ImageConfig>,
    /// The unparsed config blob, with the fields that [`ImageConfig`] leaves out.
    pub config_json: Arc<[u8]>,
    /// The manifest that the image came with, or the one that was generated for it.
    pub manifest: Digest,
    /// Total unpacked size of all layers, in bytes.
    pub size: u64,
    /// The time of the last pull, load, import or tag: seconds since the Unix epoch.
    pub updated: u64,
}

/// The image of a container on this host, and all layers that the container needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsedImage {
    /// `sha256:…`
    pub id: String,
    /// The image name in the container's spec.
    pub name: String,
    /// Layer directories of this image and of other images that the container mounts.
    pub layers: Vec<PathBuf>,
}

/// Lists the images of all containers on this host, or returns why it cannot.
pub type UsedImages =
    Box<dyn Fn() -> Result<Vec<UsedImage>, Box<dyn std::error::Error + Send + Sync>> + Send + Sync>;
