//! Remembers the base images and layers of a running build.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use wharfie_image::{Digest, Images, LayerRecords};

/// The layers that a build uses. Other commands may remove their images, or the cache, while it runs.
#[derive(Default)]
pub(super) struct UsedLayers {
    /// Layers keyed by base image ID, bottom layer first.
    pub(super) bases: BTreeMap<String, Vec<Digest>>,
    /// Registry digests of the base images, keyed by name. Images without one are represented by
    /// their ID.
    pub(super) references: BTreeMap<String, Digest>,
    records: Mutex<LayerRecords>,
}

impl UsedLayers {
    pub(super) fn of_image(&self, id: &str) -> Vec<Digest> {
        self.bases.get(id).cloned().unwrap_or_default()
    }

    pub(super) fn add(&self, images: &Images, diff_ids: &[Digest]) {
        self.lock().extend(images.layer_records(diff_ids));
    }

    pub(super) fn records(&self) -> LayerRecords {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, LayerRecords> {
        self.records.lock()
    }
}
