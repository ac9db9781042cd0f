//! The options and results of removing images.

use crate::digest::Digest;

/// One effect of [`Images::remove`](crate::Images::remove) or
/// [`Images::prune`](crate::Images::prune), as Docker reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removed {
    /// A name.
    Untagged(String),
    /// An image by its id, or a layer by its diff id.
    Deleted(Digest),
}

/// How containers use an image, as determined by the caller of
/// [`Images::remove`](crate::Images::remove).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerUse {
    Unused,
    /// Short id or name of a container that could be started again.
    Stopped {
        container: String,
    },
    Running {
        container: String,
    },
}

/// The `force` option of `docker image rm`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// Fails if a container uses the image, or if names in several repositories refer to it.
    Careful,
    /// Removes all names. The content is also removed, unless a container uses it.
    Forced,
}

/// The images that a prune removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prune {
    /// Images without a tag that no container uses.
    Dangling,
    /// All images that no container uses.
    Unused,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    pub removed: Vec<Removed>,
    /// Bytes.
    pub reclaimed: u64,
}
