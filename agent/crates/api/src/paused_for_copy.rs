//! The files that tell which containers a copy of a volume has paused, as opposed to a user.

use std::path::{Path, PathBuf};

use wharfie_model::id::ContainerId;

/// A directory in the data root, with an empty file for each container.
pub(crate) const DIRECTORY: &str = "paused-for-copy";

pub(crate) fn file(data_root: &Path, container: &ContainerId) -> PathBuf {
    data_root.join(DIRECTORY).join(container.as_str())
}
