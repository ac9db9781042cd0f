//! Upgrades a store whose layers and build cache were created by an earlier version. Runs once,
//! when the store is opened.
//!
//! Cached steps from those versions may lack changes and are dropped. Images are kept, and their
//! layers are [reduced to their archives](super::layer::upgrade).

use std::fs::File;

use tracing::warn;
use wharfie_sys::if_exists;

use super::config::MAX_LAYERS;
use super::layer::upgrade::reduce_to_archive;
use super::metadata::MetadataStore;
use super::store::ContentStore;

/// Runs the upgrade. Failures are only logged, because a node must start even on a full disk.
pub(super) fn run(store: &ContentStore, metadata: &mut MetadataStore) {
    if store.is_upgraded() {
        return;
    }
    metadata.steps.clear();
    // Such images were stored, but could be neither used nor removed.
    (metadata.images).retain(|_, image| image.diff_ids.len() <= MAX_LAYERS);
    (metadata.names).retain(|_, id| metadata.images.contains_key(id));
    for layer in metadata.layers_in_use() {
        // Built layers are not compressed.
        if (metadata.layers.get(&layer)).is_none_or(|record| record.blob.digest != layer)
            || store.is_deduplicated(&layer)
        {
            continue;
        }
        let blob = if_exists::found(File::open(store.blob_path(&layer)));
        let files = store.layer_path(&layer);
        store.sync_later(files.clone());
        match blob.and_then(|blob| reduce_to_archive(&files, blob, &store.temporary_root())) {
            Ok(false) => {}
            Ok(true) => warn!(
                %layer,
                "removed ACLs and extended attributes that only this node's copy of an image layer had; build the image again to keep them"
            ),
            Err(error) => {
                warn!(%layer, %error, "cannot upgrade an image layer; build the image again")
            }
        }
    }
    if !metadata.layers.is_empty()
        && let Err(error) = store.commit(metadata)
    {
        warn!(%error, "cannot write the upgraded image metadata");
    }
    if let Err(error) = store.mark_upgraded() {
        warn!(%error, "cannot mark the image store as upgraded");
    }
}
