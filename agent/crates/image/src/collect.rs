//! The images that a node may remove on its own: those that it has pulled on its own, and those without a name.
//! A name under which a stack has retired the image does not count.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::metadata::MetadataStore;
use crate::{ContainerUse, Image, ImageError, ImageId, Images, Reference, Removed};

impl Images {
    /// Records that no user has asked for an image on this node.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError::Store`] if the metadata cannot be written.
    pub async fn mark_cached(&self, id: ImageId) -> Result<(), ImageError> {
        self.update(move |metadata| {
            metadata
                .images
                .entry(id)
                .and_modify(|record| record.is_cached = true);
            Ok(())
        })
        .await
    }

    /// Returns whether an image is here only because the node has pulled it on its own.
    pub fn is_cached(&self, id: &ImageId) -> bool {
        is_cached(&self.view().metadata, id)
    }

    /// Returns the images that may be removed if nothing needs them.
    pub fn collectable(&self) -> Vec<Arc<Image>> {
        let (view, mut images) = (self.view(), self.list());
        images.retain(|image| is_collectable(&view.metadata, &image.id, &[]));
        images
    }

    /// Returns whether an image may be removed if nothing needs it.
    pub fn is_collectable(&self, id: &ImageId, retired_as: &[Reference]) -> bool {
        is_collectable(&self.view().metadata, id, retired_as)
    }

    /// Returns the size in bytes of the layers that only these images have.
    pub fn exclusive_bytes(&self, images: &[Arc<Image>]) -> u64 {
        let mut metadata = self.view().metadata.clone();
        metadata
            .images
            .retain(|id, _| !images.iter().any(|image| image.id == *id));
        let kept = metadata.layers_in_use();
        metadata
            .layers
            .iter()
            .filter(|(layer, _)| !kept.contains(layer))
            .map(|(_, record)| record.size)
            .sum()
    }

    /// Removes an image, unless it has got a name or a container in the meantime.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError`] if the containers cannot be listed, or the metadata cannot be written.
    pub async fn collect(
        &self,
        id: ImageId,
        retired_as: &[Reference],
    ) -> Result<Vec<Removed>, ImageError> {
        let remove = |metadata: &mut MetadataStore| {
            // A build or a new container may be reading it.
            let is_idle = self.gc_lock.try_write().is_ok() && self.dedup_lock.try_write().is_ok();
            let used = (self.used)().map_err(|error| ImageError::Interrupted {
                reason: error.to_string(),
            })?;
            if !is_idle
                || !is_collectable(metadata, &id, retired_as)
                || used.iter().any(|it| it.id == id.to_string())
            {
                return Ok(Vec::new());
            }
            Ok(metadata.prune(id, &|_| ContainerUse::Unused))
        };
        Ok(self.reclaim(remove).await?.0)
    }

    /// Deletes the content that a removal had to leave behind, because an image was in transit.
    pub async fn finish_removals(&self) {
        if self.is_gc_due.load(Ordering::Relaxed) {
            self.gc().await;
        }
    }
}

fn is_cached(metadata: &MetadataStore, id: &ImageId) -> bool {
    metadata.images.get(id).is_some_and(|it| it.is_cached)
}

fn is_collectable(metadata: &MetadataStore, id: &ImageId, retired_as: &[Reference]) -> bool {
    let is_retired = |name: &Reference| {
        let is_same = |retired: &Reference| {
            retired.canonical() == name.canonical()
                || name.digest().is_some() && retired.is_beside(name)
        };
        // The cluster's registry keeps what was pushed to it.
        retired_as.iter().any(is_same) && !metadata.hosted.contains_key(name)
    };
    let mut names = metadata.names.iter().filter(|(_, named)| *named == id);
    // A second copy may be the last one.
    (metadata.images.get(id)).is_none_or(|it| it.second_copy.is_none())
        && (is_cached(metadata, id) || names.all(|(name, _)| is_retired(name)))
        && !metadata
            .indexes
            .values()
            .any(|index| index.images.contains(id))
        && !metadata
            .hosted
            .values()
            .any(|record| record.blobs.contains(id))
}
