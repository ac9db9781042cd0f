//! Downloads a snapshot without taking the [reserve] from the running containers.
//!
//! restic allocates a whole file at once, so the size is checked first. The containers write too, so the disk is also
//! watched during the download.

use std::fs::File;
use std::io;
use std::path::Path;

use tokio::sync::OwnedMutexGuard;
use wharfie_archive::reserve;
use wharfie_backup::restic::Restic;
use wharfie_sys::{if_exists, tasks, tree};

use super::{internal, store};
use crate::Context;
use crate::error::EngineError;

/// Restores the volume `name` of a snapshot as `parent/NAME`. It is to become the volume `target`.
pub(super) async fn run(
    context: &Context,
    restic: &Restic,
    (snapshot, name): (&str, &str),
    target: &str,
    parent: &Path,
) -> Result<(), EngineError> {
    let disk = File::open(parent).map_err(internal)?;
    let size = restic.restore_size(snapshot, name).await?;
    let room = || reserve::room(&disk).map_err(internal);
    let _no_snapshots = if room()? < size && name == target {
        Some(delete_mirror(context, name).await.map_err(internal)?)
    } else {
        None
    };
    let available = room()?;
    let no_room = || {
        let remedy = if name == target {
            "Free some space"
        } else {
            "Free some space, or restore it in place, which also uses the space of the volume's local copy"
        };
        EngineError::Conflict(format!(
            "the disk has no room for the snapshot of volume {name}: it has {} MiB, and {} MiB are available ({}). {remedy}",
            size.div_ceil(1 << 20),
            available >> 20,
            reserve::EXPLANATION
        ))
    };
    // With holes, the files may need much less than their size.
    if available < size && !restic.restores_holes().await? {
        return Err(no_room());
    }
    tokio::select! {
        restored = restic.restore(snapshot, name, parent) => Ok(restored?),
        error = reserve::reached(parent) => Err(match error.kind() {
            io::ErrorKind::StorageFull => no_room(),
            _ => internal(error),
        }),
    }
}

/// Deletes the copy that restic reads. The next snapshot makes it again, but not before the guard is dropped.
async fn delete_mirror(
    context: &Context,
    name: &str,
) -> io::Result<OwnedMutexGuard<impl Send + use<>>> {
    let mut known = context.mirrors.clone().lock_owned().await;
    let parent = store::mirrors(context);
    let (_lock, path) = (store::lock(&parent).await?, parent.join(name));
    known.remove(name);
    tasks::blocking(move || if_exists::found(tree::remove(&path))).await?;
    Ok(known)
}
