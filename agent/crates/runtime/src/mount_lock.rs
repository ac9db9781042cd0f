//! Orders the mounts of a container's overlay.
//!
//! Mounting an overlay replaces its work directory. An earlier mount of the same directories can
//! then no longer change or delete the files of the image. A run must therefore be the last to
//! mount, and a writer must be the last until it has finished. Readers need no work directory.
//!
//! Source: kernel `filesystems/overlayfs.rst`, "Sharing and copying layers".

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};
use wharfie_model::id::ContainerId;

pub(crate) type MountGuard = OwnedMutexGuard<()>;

/// One lock for each container. A lock exists only while it is held or awaited.
#[derive(Default)]
pub(crate) struct MountLocks(parking_lot::Mutex<BTreeMap<ContainerId, Weak<Mutex<()>>>>);

impl MountLocks {
    pub(crate) async fn lock(&self, id: &ContainerId) -> MountGuard {
        self.of(id).lock_owned().await
    }

    fn of(&self, id: &ContainerId) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(id).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(id.clone(), Arc::downgrade(&lock));
        lock
    }
}
