//! Copies of host paths that came with a deployment, for a node that does not have them.
//!
//!     containers/<id>/binds/<n>/root    the file or directory
//!
//! They are mounted read-only, and removed with the container. The sender packs them (`cli/src/deploy/bind_copy.rs`).

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use scheduler::model::container::{BindCopy, ContainerSpec};
use scheduler::reconcile::data::host_paths::bind_mounts;

use crate::host::OpError;
use crate::system::host_paths::has_files;
use crate::system::tasks::blocking;

/// Unpacks the copy of a path, unless the node has the path itself. Returns the place of the copy.
pub(super) async fn place(
    spec: &ContainerSpec,
    configs: &BTreeMap<String, Arc<[u8]>>,
    path: &str,
    container: &Path,
) -> Result<Option<PathBuf>, OpError> {
    // An earlier container may have left an empty directory: it only counts if this one writes there.
    let is_written = bind_mounts(spec).any(|mount| mount.path == path && mount.is_writable);
    if !spec.bind_copies.contains_key(path)
        || has_files(path)
        || is_written && Path::new(path).exists()
    {
        return Ok(None);
    }
    let Some(BindCopy::Content { config, .. }) = spec.bind_copies.get(path) else {
        return Ok(None);
    };
    let Some(content) = configs.get(config).cloned() else {
        return Ok(None);
    };
    let number = spec.bind_copies.keys().position(|known| known == path);
    let directory = container
        .join("binds")
        .join(number.unwrap_or_default().to_string());
    let unpacked = blocking(move || unpack(&content, &directory)).await;
    let root = unpacked.map_err(|error: io::Error| OpError {
        reason: format!("cannot unpack the copy of {path}: {error}"),
        exit_code: Some(125),
    })?;
    Ok(Some(root))
}

fn unpack(content: &[u8], directory: &Path) -> io::Result<PathBuf> {
    let root = directory.join("root");
    // The container is prepared again.
    if root.exists() {
        return Ok(root);
    }
    let unfinished = directory.with_extension("new");
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    fs::create_dir_all(&unfinished)?;
    let mut archive = tar::Archive::new(content);
    archive.set_preserve_permissions(true);
    archive.set_preserve_ownerships(true);
    archive.unpack(&unfinished)?;
    fs::rename(&unfinished, directory)?;
    Ok(root)
}
