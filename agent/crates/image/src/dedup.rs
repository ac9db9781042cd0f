//! Lets unused versions of a layer share the files of a newer one, and hands out only complete layers.
//!
//! Only an unused layer gives up files, because containers would see the count of hard links, and ext4 has no
//! reflinks.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};
use std::path::PathBuf;

use tokio::sync::OwnedRwLockReadGuard;
use wharfie_sys::tasks::blocking;

use crate::{Digest, ImageError, ImageId, Images, used_layers};

/// Smaller layers are not worth it.
const MIN_LAYER_BYTES: u64 = 4 << 20;
/// The number of newer layers that a layer is compared with.
const MAX_BASES: usize = 16;

/// Keeps all layers complete, until their user has finished or has become a container.
#[must_use = "layers may lose their files once this is dropped"]
pub struct LayerGuard {
    _lock: OwnedRwLockReadGuard<()>,
}

/// The pairs of layers that have turned out to be unrelated.
#[derive(Default)]
pub struct ComparedLayers(HashSet<(Digest, Digest)>);

impl Images {
    /// Returns the directories of layers that are given from bottom to top. The result is topmost first,
    /// as in overlayfs's `lowerdir`.
    ///
    /// All are directly in [`Images::layers_root`] and have 26-character names, so that 127 of them
    /// fit into one mount when given as relative paths.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError::Store`] if the files that a layer shares with another one cannot be restored.
    pub async fn open_layers(
        &self,
        diff_ids: &[Digest],
    ) -> Result<(Vec<PathBuf>, LayerGuard), ImageError> {
        let mut guard = LayerGuard {
            _lock: self.dedup_lock.clone().read_owned().await,
        };
        for layer in diff_ids {
            if self.store.is_deduplicated(layer) {
                let (store, layer) = (self.store.clone(), *layer);
                // The thread keeps the guard if the caller is canceled.
                guard = blocking::<_, ImageError>(move || {
                    Ok(store.rehydrate(&layer).map(|()| guard)?)
                })
                .await?;
            }
        }
        Ok((self.layer_paths(diff_ids), guard))
    }

    /// Deduplicates the layers that neither a container nor an `active` image has. Blocks, and does
    /// nothing while images are being added or read.
    pub fn deduplicate(&self, active: &BTreeSet<ImageId>, compared: &mut ComparedLayers) {
        let view = self.view();
        let records = &view.metadata.layers;
        compared
            .0
            .retain(|(one, other)| records.contains_key(one) && records.contains_key(other));
        let active = active.iter().filter_map(|id| view.metadata.images.get(id));
        let active: BTreeSet<&Digest> = active.flat_map(|image| &image.diff_ids).collect();
        let large = records
            .iter()
            .filter(|(_, record)| record.size >= MIN_LAYER_BYTES);
        let mut layers = Vec::from_iter(large.filter_map(|(id, record)| {
            Some((Reverse(self.store.complete_since(id)?), *id, record.size))
        }));
        layers.sort();
        let mut newer: Vec<(Digest, u64)> = Vec::new();
        for (_, layer, size) in layers {
            let similar = newer
                .iter()
                .filter(|(_, other)| (size / 3..size.saturating_mul(3)).contains(other));
            let mut bases = similar.take(MAX_BASES);
            if active.contains(&layer)
                || !bases.any(|(base, _)| self.try_base(layer, *base, compared))
            {
                newer.push((layer, size));
            }
        }
    }

    /// Returns whether the layer is deduplicated now.
    fn try_base(&self, layer: Digest, base: Digest, compared: &mut ComparedLayers) -> bool {
        let is_unused = || {
            used_layers(&self.used)
                .is_some_and(|used| !used.contains(&self.store.layer_path(&layer)))
        };
        let exclude_others = || {
            Some((
                self.gc_lock.try_write().ok()?,
                self.dedup_lock.try_write().ok()?,
                self.update_lock.try_lock().ok()?,
            ))
        };
        if compared.0.contains(&(layer, base)) || exclude_others().is_none() || !is_unused() {
            return false;
        }
        let must_stay = || {
            self.store
                .ends_of_long_chains(self.view().metadata.layers.keys().copied())
                .contains(&layer)
        };
        let outcome = match self.store.shared_files(&layer, &base) {
            Ok(Some(shared)) if !must_stay() => {
                let Some(_locks) = exclude_others().filter(|_| is_unused()) else {
                    return false;
                };
                self.store.deduplicate(&layer, &base, &shared)
            }
            other => other.map(drop),
        };
        if let Err(error) = outcome {
            tracing::warn!(%layer, %error, "cannot deduplicate an image layer");
        }
        let is_done = self.store.is_deduplicated(&layer);
        if !is_done {
            compared.0.insert((layer, base));
        }
        is_done
    }
}
