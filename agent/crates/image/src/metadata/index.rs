//! Names that refer to multi-platform images.
//!
//! ```text
//! name ─► the image for this host            (`names`)
//!      └► the images for all platforms       (`indexes`)
//! ```
//!
//! Only the image for this host is listed. The others are removed with the last name of their
//! index.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::super::{Digest, Reference};
use super::MetadataStore;
use crate::image::ImageId;
use crate::removal::{ContainerUse, Removed};

/// The images that one name refers to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct IndexRecord {
    /// One image per platform.
    pub(crate) images: Vec<ImageId>,
    /// The index for registries. `None` for images that were pulled one by one.
    pub(crate) manifest: Option<Digest>,
    /// Blobs that the index references in addition to its images: attestations with all their
    /// parts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) blobs: Vec<Digest>,
}

impl MetadataStore {
    /// Gives a name to an image. The name no longer refers to an index.
    pub(crate) fn set_name(&mut self, name: Reference, id: ImageId) {
        let was_index = self.indexes.remove(&name).is_some();
        if self.names.insert(name.clone(), id) != Some(id) || was_index {
            self.unhost(&name);
        }
    }

    /// Makes a name refer to several images. `own` is the image for this host.
    pub(crate) fn set_index(&mut self, name: Reference, own: ImageId, index: IndexRecord) {
        self.names.insert(name.clone(), own);
        if self.indexes.get(&name) != Some(&index) {
            self.unhost(&name);
        }
        self.indexes.insert(name, index);
    }

    /// Returns the images that exist only as parts of an index.
    pub(crate) fn parts(&self) -> BTreeSet<ImageId> {
        let named: BTreeSet<&ImageId> = self.names.values().collect();
        let all = self.indexes.values().flat_map(|index| &index.images);
        all.filter(|id| !named.contains(id)).copied().collect()
    }

    /// Returns the images that these names refer to, other than the images for this host.
    pub(super) fn images_behind(&self, names: &[Reference]) -> Vec<ImageId> {
        let indexes = names.iter().filter_map(|name| self.indexes.get(name));
        indexes.flat_map(|index| index.images.clone()).collect()
    }

    /// Deletes the given images that no longer have a name, an index or a container.
    pub(super) fn delete_unnamed(
        &mut self,
        images: Vec<ImageId>,
        used_by: &impl Fn(&ImageId) -> ContainerUse,
    ) -> Vec<Removed> {
        let mut removed = Vec::new();
        for id in images {
            let is_part = self
                .indexes
                .values()
                .any(|index| index.images.contains(&id));
            let is_named = self.names.values().any(|named| *named == id);
            if !is_part && !is_named && used_by(&id) == ContainerUse::Unused {
                removed.extend(self.delete(id));
            }
        }
        removed
    }
}
