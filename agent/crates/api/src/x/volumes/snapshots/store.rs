//! This node's copies of its volumes.
//!
//! ```text
//! snapshots/mirrors/NAME/      what restic reads; kept, so that the next snapshot writes only changes
//! snapshots/local/NAME/TIME/   a snapshot from before an update
//! snapshots/cache/             restic's cache
//! snapshots/*.lock             the lock of the directory with that name
//! ```

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::sleep;
use wharfie_model::time::Timestamp;
use wharfie_model::volume::Volume;
use wharfie_sys::{if_exists, tasks, tree};

use super::DIRECTORY;
use crate::Context;

const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
/// How long a local snapshot may wait for the deployment that enables `snapshot`.
const ADOPTION_TIMEOUT: Duration = Duration::from_hours(24);

pub(super) fn mirrors(context: &Context) -> PathBuf {
    context.data_root.join(DIRECTORY).join("mirrors")
}

pub(super) fn local(context: &Context) -> PathBuf {
    context.data_root.join(DIRECTORY).join("local")
}

pub(super) fn local_name(at: Timestamp) -> String {
    at.as_nanos().to_string()
}

/// Creates and locks a directory. The restic of an earlier process may still be reading it, and has
/// inherited the lock. That is a file, because a directory would lead out of restic's sandbox.
pub(super) async fn lock(directory: &Path) -> io::Result<File> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    let file = File::create(directory.with_extension("lock"))?;
    loop {
        match file.try_lock() {
            Err(std::fs::TryLockError::WouldBlock) => sleep(Duration::from_millis(100)).await,
            result => return result.map(|()| file).map_err(Into::into),
        }
    }
}

/// Makes a complete copy a durable snapshot. Only then does it delete those that are not kept.
pub(super) fn publish(copy: &Path, at: Timestamp, keep: &BTreeSet<Timestamp>) -> io::Result<()> {
    let path = copy.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let parent = File::open(path)?;
    nix::unistd::syncfs(&parent)?;
    std::fs::rename(copy, path.join(local_name(at)))?;
    parent.sync_all()?;
    for entry in if_exists::entries(path)? {
        if !keep
            .iter()
            .chain([&at])
            .any(|at| entry.file_name() == *local_name(*at))
        {
            // A crash must not leave part of a snapshot under its name.
            std::fs::rename(entry.path(), copy)?;
            tree::remove(copy)?;
        }
    }
    Ok(())
}

/// Deletes the copies of volumes that have left this node, or no longer ask for them. Never returns.
pub(in crate::x) async fn clean_up(context: &Context) {
    let mut states = context.watch();
    while states.changed().await.is_ok() {
        sleep(CLEANUP_INTERVAL).await;
        let mut known = context.mirrors.lock().await;
        for name in delete_unused(context, &mirrors(context), |volume, _| {
            volume.spec.backup.is_some()
        })
        .await
        {
            known.remove(&name);
        }
        drop(known);
        delete_unused(context, &local(context), |volume, age| {
            volume.spec.snapshot_before_update || age < ADOPTION_TIMEOUT
        })
        .await;
    }
    std::future::pending().await
}

/// Returns the names of the copies that it has begun to delete.
async fn delete_unused(
    context: &Context,
    parent: &Path,
    is_wanted: fn(&Volume, Duration) -> bool,
) -> Vec<String> {
    let mut names = Vec::new();
    for entry in if_exists::entries_or_warn(parent) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let age = entry
            .metadata()
            .and_then(|it| it.modified())
            .ok()
            .and_then(|at| at.elapsed().ok());
        let is_unwanted = context
            .state()
            .volumes
            .get(&name)
            .zip(age)
            .is_some_and(|(volume, age)| !is_wanted(volume, age));
        if !is_unwanted && context.volumes.directory(&name).try_exists().ok() != Some(false) {
            continue;
        }
        let deleted = async {
            let (_lock, path) = (lock(parent).await?, entry.path());
            tasks::spawn_blocking(move || tree::remove(&path)).await?
        };
        if let Err(error) = deleted.await {
            tracing::warn!(%error, volume = name, "cannot delete the local copy of a volume");
        }
        names.push(name);
    }
    names
}
