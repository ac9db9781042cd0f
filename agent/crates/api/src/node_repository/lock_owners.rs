//! Remembers which worker has created a lock, whose content is encrypted.
//!
//! `repository.locks/NAME` in the data root has the node's ID. It outlives a restart of this node, as an upload can.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use wharfie_model::id::NodeId;
use wharfie_sys::if_exists;

use super::DIRECTORY;

const OWNERS: &str = "repository.locks";
/// restic replaces a lock every five minutes, and takes one of this age for stale.
const EXPIRY: Duration = Duration::from_mins(30);

/// Records the owner of a lock that has just been created, and forgets those of the locks that are gone.
pub(super) fn record(data_root: &Path, lock: &str, node: &NodeId) -> io::Result<()> {
    let (owners, locks) = (
        data_root.join(OWNERS),
        data_root.join(DIRECTORY).join("locks"),
    );
    fs::create_dir_all(&owners)?;
    for entry in if_exists::entries(&owners)? {
        if !locks.join(entry.file_name()).try_exists()? {
            if_exists::found(fs::remove_file(entry.path()))?;
        }
    }
    fs::write(owners.join(lock), node.as_str())
}

/// A worker must be able to remove an expired lock, or one of a dead manager would end its backups.
pub(super) fn may_remove(data_root: &Path, lock: &str, node: &NodeId) -> io::Result<bool> {
    let created = fs::metadata(data_root.join(DIRECTORY).join("locks").join(lock))?.modified()?;
    let owner = if_exists::found(fs::read_to_string(data_root.join(OWNERS).join(lock)))?;
    Ok(owner.as_deref() == Some(node.as_str()) || created.elapsed().is_ok_and(|age| age >= EXPIRY))
}
