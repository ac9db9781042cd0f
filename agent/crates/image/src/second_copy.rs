//! Records the second copies that this node keeps of the images of other nodes, their *owners*.
//!
//! A second copy has the owner's names and time, so that it stands in for the original when the owner is
//! lost. It is not [collected](crate::collect).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::id::NodeId;

use crate::metadata::{MetadataStore, SecondCopy};
use crate::{Image, ImageError, ImageId, Images, Reference, pull};

/// An image that a user has named on a node, and that no registry has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OwnImage {
    pub id: ImageId,
    pub tags: Vec<Reference>,
    /// Such as `linux/amd64`.
    pub platform: String,
    /// Total unpacked size of all layers, in bytes.
    pub size: u64,
    /// When it got its last name: seconds since the Unix epoch.
    pub updated: u64,
    /// The seconds since then, by that node's clock.
    pub age: u64,
}

impl Images {
    /// Returns the images that would be lost with this node.
    pub fn own_images(&self) -> Vec<OwnImage> {
        let mut images = self.list();
        images.retain(|it| !it.tags.is_empty() && it.digests.is_empty() && !self.is_cached(&it.id));
        let describe = |image: &Arc<Image>| OwnImage {
            id: image.id,
            tags: image.tags.clone(),
            platform: image.config.platform.to_string(),
            size: image.size,
            updated: image.updated,
            age: pull::now().saturating_sub(image.updated),
        };
        images.iter().map(describe).collect()
    }

    pub fn second_copies(&self) -> BTreeMap<ImageId, SecondCopy> {
        let view = self.view();
        let records = view.metadata.images.iter();
        records
            .filter_map(|(id, record)| Some((*id, record.second_copy.clone()?)))
            .collect()
    }

    /// Returns the latest second copy that has a name on its owner.
    pub fn second_copy_named(&self, name: &Reference) -> Option<Arc<Image>> {
        let mut copies = self.second_copies();
        copies.retain(|_, copy| copy.tags.contains(name));
        let images = copies.keys().filter_map(|id| self.image(id).ok());
        images.max_by_key(|image| image.updated)
    }

    /// Makes an image that this node has pulled on its own a second copy. Leaves any other image alone.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError::Store`] if the metadata cannot be written.
    pub async fn keep_second_copy(&self, image: &OwnImage, of: &NodeId) -> Result<(), ImageError> {
        let view = self.view();
        let mut changed = view.metadata.clone();
        keep(&mut changed, image, of);
        if changed == view.metadata {
            return Ok(());
        }
        self.update(|metadata| {
            keep(metadata, image, of);
            Ok(())
        })
        .await
    }

    /// Makes a second copy an image that may be collected.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError::Store`] if the metadata cannot be written.
    pub async fn release_second_copy(&self, id: ImageId) -> Result<(), ImageError> {
        let release = |metadata: &mut MetadataStore| {
            metadata
                .images
                .entry(id)
                .and_modify(|it| it.second_copy = None);
            Ok(())
        };
        self.reclaim(release).await.map(drop)
    }
}

fn keep(metadata: &mut MetadataStore, image: &OwnImage, of: &NodeId) {
    let Some(record) = metadata.images.get_mut(&image.id) else {
        return;
    };
    if !record.is_cached || (record.second_copy.as_ref()).is_some_and(|it| it.owner != *of) {
        return;
    }
    let (owner, tags) = (of.clone(), image.tags.clone());
    record.second_copy = Some(SecondCopy { owner, tags });
    record.updated = image.updated;
    (metadata.names)
        .retain(|name, id| *id != image.id || name.digest().is_some() || image.tags.contains(name));
    for name in image.tags.iter().filter(|name| name.digest().is_none()) {
        let holder = metadata.names.get(name);
        if holder.is_none_or(|holder| gives_way(metadata, holder, image)) {
            metadata.set_name(name.clone(), image.id);
        }
    }
}

/// A name stays with a user's image, with one from a registry, and with a later second copy.
fn gives_way(metadata: &MetadataStore, holder: &ImageId, to: &OwnImage) -> bool {
    let is_from_registry = (metadata.names_of(holder).iter()).any(|it| it.digest().is_some());
    metadata.images.get(holder).is_some_and(|it| {
        it.is_cached && !is_from_registry && (it.second_copy.is_none() || it.updated < to.updated)
    })
}
