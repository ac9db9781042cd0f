//! Names that stand for images of several platforms.
//!
//!     name ─► the image for this host            (`names`)
//!          └► the images for all platforms       (`indexes`)
//!
//! Only the image for this host is listed. The others go when the last name of their index goes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::super::{ContainerUse, Digest, ImageId, Reference, Removed};
use super::MetadataStore;

/// The images that one name stands for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct IndexRecord {
    /// One for each platform.
    pub(crate) images: Vec<ImageId>,
    /// The index for registries. `None` for images that were pulled one by one.
    pub(crate) manifest: Option<Digest>,
    /// Blobs that the index names beside its images: attestations with all their parts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) blobs: Vec<Digest>,
}

impl MetadataStore {
    /// Gives a name to an image. The name stands for no index any more.
    pub(crate) fn set_name(&mut self, name: Reference, id: ImageId) {
        let was_index = self.indexes.remove(&name).is_some();
        if self.names.insert(name.clone(), id) != Some(id) || was_index {
            self.unhost(&name);
        }
    }

    /// Lets a name stand for several images; `own` is that for this host.
    pub(crate) fn set_index(&mut self, name: Reference, own: ImageId, index: IndexRecord) {
        self.names.insert(name.clone(), own);
        if self.indexes.get(&name) != Some(&index) {
            self.unhost(&name);
        }
        self.indexes.insert(name, index);
    }

    /// The images that are only parts of an index.
    pub(crate) fn parts(&self) -> BTreeSet<ImageId> {
        let named: BTreeSet<&ImageId> = self.names.values().collect();
        let all = self.indexes.values().flat_map(|index| &index.images);
        all.filter(|id| !named.contains(id)).copied().collect()
    }

    /// The images that these names stand for, beside the ones for this host.
    pub(super) fn images_behind(&self, names: &[Reference]) -> Vec<ImageId> {
        let indexes = names.iter().filter_map(|name| self.indexes.get(name));
        indexes.flat_map(|index| index.images.clone()).collect()
    }

    /// Deletes those of these images that have neither a name nor an index nor a container any more.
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
