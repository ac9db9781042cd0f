//! The metadata of images: their names, and the layers that they consist of.
//!
//! Pure: the whole content of `images.json`, and the rules for adding and removing names.
//!
//! Source of the rules: github.com/moby/moby, `daemon/images/image_delete.go`.

mod hosted;
mod index;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wharfie_model::id::NodeId;
use wharfie_model::image::BuildRecord;

use super::digest::Digest;
use super::error::ImageError;
use super::image::ImageId;
use super::layer::UnpackedLayer;
use super::manifest::Descriptor;
use super::reference::Reference;
use super::removal::{ContainerUse, Removal, Removed};
pub use hosted::HostedRecord;
pub(crate) use index::IndexRecord;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct MetadataStore {
    pub(crate) images: BTreeMap<ImageId, ImageRecord>,
    /// Names with a tag, and names with a digest.
    pub(crate) names: BTreeMap<Reference, ImageId>,
    /// For each name with a digest, the index and manifest that lead to its image: see [`proof`](super::proof).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) proofs: BTreeMap<Reference, Vec<Digest>>,
    /// Names that refer to multi-platform images.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) indexes: BTreeMap<Reference, IndexRecord>,
    /// The content that was pushed to this node's registry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) hosted: BTreeMap<Reference, HostedRecord>,
    /// Layers keyed by diff ID.
    pub(crate) layers: BTreeMap<Digest, LayerRecord>,
    /// The build cache: the results of steps, by their keys.
    #[serde(default)]
    pub(crate) steps: BTreeMap<String, StepRecord>,
}

/// The result of a build step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StepRecord {
    /// All layers up to and including the step's own, bottom layer first.
    pub(crate) diff_ids: Vec<Digest>,
    /// When the step ran (RFC 3339), for image histories.
    #[serde(default)]
    pub(crate) created: String,
    /// Seconds since the Unix epoch.
    pub(crate) used: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    pub(crate) manifest: Digest,
    /// The layers, bottom layer first.
    pub(crate) diff_ids: Vec<Digest>,
    /// Seconds since the Unix epoch.
    pub(crate) updated: u64,
    /// Whether the node has pulled it on its own, and no user has pulled, loaded or tagged it since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_cached: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) second_copy: Option<SecondCopy>,
    /// Set if it was built for a service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) build: Option<BuildRecord>,
}

/// Marks an image that this node keeps in case another node is lost.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SecondCopy {
    pub owner: NodeId,
    /// Its names on that node. Here, some of them may belong to other images.
    pub tags: Vec<Reference>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LayerRecord {
    /// The blob that it was unpacked from.
    pub(crate) blob: Descriptor,
    /// The compressed blob for registries, if `blob` is uncompressed and the layer has been pushed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) compressed: Option<Descriptor>,
    /// Total size of all files, in bytes.
    pub(crate) size: u64,
    /// Directories that the layer does not list. They get their owner and mode from the layers below
    /// when the image is added.
    #[serde(skip)]
    pub(crate) implied: Vec<Vec<u8>>,
    /// Describes a file in a built layer that its archive cannot hold. Such a layer may be part of
    /// a build stage, but not of an image or an exported cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unportable: Option<String>,
}

impl LayerRecord {
    /// Describes a layer that was unpacked from `blob`.
    pub(crate) fn new(blob: Descriptor, layer: UnpackedLayer) -> Self {
        Self {
            blob,
            compressed: None,
            size: layer.size,
            implied: layer.implied,
            unportable: None,
        }
    }
}

/// Layers by the digest of their uncompressed archive.
pub type LayerRecords = BTreeMap<Digest, LayerRecord>;

/// An image that was selected by name or by id.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ResolvedId {
    pub(crate) id: ImageId,
    /// `None` if it was selected by id.
    pub(crate) name: Option<Reference>,
}

impl MetadataStore {
    /// Resolves a name, an ID or an ID prefix. Names take precedence, as in Docker, so an image may
    /// be called `cafe`.
    pub(crate) fn resolve(&self, text: &str) -> Result<ResolvedId, ImageError> {
        let reference = text.parse::<Reference>();
        if let Ok(reference) = &reference {
            // In a name with both a tag and a digest, the digest takes precedence.
            let key = match reference.digest() {
                Some(digest) => reference.with_digest(*digest),
                None => reference.clone(),
            };
            if let Some(id) = self.names.get(&key) {
                return Ok(ResolvedId {
                    id: *id,
                    name: Some(key),
                });
            }
        }
        if let Some(id) = text
            .parse()
            .ok()
            .and_then(|digest| self.by_manifest(&digest))
        {
            return Ok(ResolvedId { id, name: None });
        }
        let prefix = text.strip_prefix("sha256:").unwrap_or(text);
        let is_id = (1..=64).contains(&prefix.len())
            && prefix
                .bytes()
                .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        let mut matching = self
            .images
            .keys()
            .filter(|id| is_id && id.hex().starts_with(prefix));
        match (matching.next(), matching.next()) {
            (Some(id), None) => Ok(ResolvedId {
                id: *id,
                name: None,
            }),
            (Some(_), Some(_)) => Err(ImageError::AmbiguousId {
                prefix: text.to_owned(),
            }),
            (None, _) => match reference {
                Err(error) if !is_id && !text.starts_with("sha256:") => Err(error.into()),
                Ok(reference) => Err(ImageError::NoSuchImage {
                    reference: reference.to_string(),
                }),
                Err(_) => Err(ImageError::NoSuchImage {
                    reference: text.to_owned(),
                }),
            },
        }
    }

    /// Returns the image with this manifest. For an index, returns the image for this host.
    fn by_manifest(&self, digest: &Digest) -> Option<ImageId> {
        let mut indexes = self.indexes.iter();
        let name = indexes.find(|(_, index)| index.manifest.as_ref() == Some(digest));
        if let Some((name, _)) = name {
            return self.names.get(name).copied();
        }
        let mut images = self.images.iter();
        let found = images.find(|(_, image)| image.manifest == *digest)?;
        Some(*found.0)
    }

    /// Returns an image's names, in order.
    pub(crate) fn names_of(&self, id: &ImageId) -> Vec<Reference> {
        self.names
            .iter()
            .filter(|(_, of)| *of == id)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Adds an image, or new names to one.
    pub(crate) fn add(
        &mut self,
        id: ImageId,
        record: ImageRecord,
        names: impl IntoIterator<Item = Reference>,
    ) {
        self.images.insert(id, record);
        for name in names {
            self.set_name(name, id);
        }
    }

    /// Removes a name, or the image with all its names if `text` is an id.
    pub(crate) fn remove(
        &mut self,
        text: &str,
        removal: Removal,
        used_by: &impl Fn(&ImageId) -> ContainerUse,
    ) -> Result<Vec<Removed>, ImageError> {
        if let Some(artifact) = self.artifact_named(text) {
            self.unhost(&artifact);
            return Ok(vec![Removed::Untagged(artifact.to_string())]);
        }
        let resolved = self.resolve(text)?;
        match resolved.name {
            Some(name) => self.remove_name(&name, resolved.id, removal, used_by),
            None => self.remove_image(resolved.id, removal, used_by),
        }
    }

    fn remove_name(
        &mut self,
        name: &Reference,
        id: ImageId,
        removal: Removal,
        used_by: &impl Fn(&ImageId) -> ContainerUse,
    ) -> Result<Vec<Removed>, ImageError> {
        let others: Vec<Reference> = self
            .names_of(&id)
            .into_iter()
            .filter(|other| other != name)
            .collect();
        let has_tag = |of: &str| {
            others
                .iter()
                .any(|other| other.tag().is_some() && other.repository() == of)
        };
        let has_other_tag = others.iter().any(|other| other.tag().is_some());
        let usage = used_by(&id);
        if !has_other_tag
            && removal == Removal::Careful
            && let ContainerUse::Stopped { container } | ContainerUse::Running { container } =
                &usage
        {
            let (reference, container) = (name.to_string(), container.clone());
            return Err(ImageError::ReferenceInUse {
                reference,
                container,
                image: id.short(),
            });
        }
        // Removing a repository's last tag also removes that repository's digest.
        let repository = name.repository();
        let mut to_untag = vec![name.clone()];
        if !has_tag(&repository) {
            to_untag.extend(
                others
                    .iter()
                    .filter(|other| other.repository() == repository)
                    .cloned(),
            );
        }
        let others = self.images_behind(&to_untag);
        let mut removed = self.untag(to_untag);
        if self.names_of(&id).is_empty() && usage == ContainerUse::Unused {
            removed.extend(self.delete(id));
        }
        removed.extend(self.delete_unnamed(others, used_by));
        Ok(removed)
    }

    fn remove_image(
        &mut self,
        id: ImageId,
        removal: Removal,
        used_by: &impl Fn(&ImageId) -> ContainerUse,
    ) -> Result<Vec<Removed>, ImageError> {
        let names = self.names_of(&id);
        let repositories: BTreeSet<String> = names.iter().map(Reference::repository).collect();
        let usage = used_by(&id);
        match (&usage, removal) {
            (ContainerUse::Running { container }, _) => {
                return Err(in_use(&id, "cannot be forced", "running", container));
            }
            (ContainerUse::Stopped { container }, Removal::Careful) => {
                return Err(in_use(&id, "must be forced", "stopped", container));
            }
            (ContainerUse::Unused, Removal::Careful) if repositories.len() > 1 => {
                return Err(ImageError::ManyReferences { image: id.short() });
            }
            (ContainerUse::Unused | ContainerUse::Stopped { .. }, _) => {}
        }
        let others = self.images_behind(&names);
        let mut removed = self.untag(names);
        if usage == ContainerUse::Unused {
            removed.extend(self.delete(id));
        }
        removed.extend(self.delete_unnamed(others, used_by));
        Ok(removed)
    }

    /// Removes an image that no container uses, along with everything that its names refer to.
    pub(crate) fn prune(
        &mut self,
        id: ImageId,
        used_by: &impl Fn(&ImageId) -> ContainerUse,
    ) -> Vec<Removed> {
        let names = self.names_of(&id);
        let others = self.images_behind(&names);
        let mut removed = self.untag(names);
        removed.extend(self.delete(id));
        removed.extend(self.delete_unnamed(others, used_by));
        removed
    }

    fn untag(&mut self, names: Vec<Reference>) -> Vec<Removed> {
        for name in &names {
            self.indexes.remove(name);
        }
        let names = names.into_iter();
        let removed: Vec<Reference> = names
            .filter(|name| self.names.remove(name).is_some())
            .collect();
        removed.iter().for_each(|name| self.unhost(name));
        let removed = removed.iter();
        removed
            .map(|name| Removed::Untagged(name.to_string()))
            .collect()
    }

    /// Deletes an image without names, and lists the layers that no other image has.
    pub(crate) fn delete(&mut self, id: ImageId) -> Vec<Removed> {
        let Some(record) = self.images.remove(&id) else {
            return Vec::new();
        };
        let in_use = self.layers_in_use();
        let layers = record
            .diff_ids
            .into_iter()
            .rev()
            .filter(|layer| !in_use.contains(layer));
        std::iter::once(id)
            .chain(layers)
            .map(Removed::Deleted)
            .collect()
    }

    /// Returns the diff IDs of all layers of all images.
    pub(crate) fn layers_in_use(&self) -> BTreeSet<Digest> {
        let of_images = self.images.values().flat_map(|image| &image.diff_ids);
        let of_steps = self.steps.values().flat_map(|step| &step.diff_ids);
        of_images.chain(of_steps).copied().collect()
    }

    /// Returns the size in bytes of the layers that only the build cache has.
    pub(crate) fn cached_bytes(&self) -> u64 {
        let of_images: BTreeSet<&Digest> = self
            .images
            .values()
            .flat_map(|image| &image.diff_ids)
            .collect();
        let of_steps: BTreeSet<&Digest> = self
            .steps
            .values()
            .flat_map(|step| &step.diff_ids)
            .collect();
        let only_cached = of_steps.difference(&of_images);
        only_cached
            .filter_map(|layer| self.layers.get(layer))
            .map(|layer| layer.size)
            .sum()
    }

    /// Returns the configs, manifests and layer blobs of all images, without reproducible layer blobs.
    pub(crate) fn blobs_in_use(
        &self,
        is_reproducible: impl Fn(&Digest) -> bool,
    ) -> BTreeSet<Digest> {
        let diff_ids = self.layers_in_use();
        let layers = diff_ids
            .iter()
            .filter_map(|diff_id| self.layers.get(diff_id))
            .flat_map(|layer| std::iter::once(&layer.blob).chain(&layer.compressed))
            .map(|blob| blob.digest)
            .filter(|blob| !is_reproducible(blob));
        let configs_and_manifests = self
            .images
            .iter()
            .flat_map(|(id, image)| [*id, image.manifest]);
        let indexes = self.indexes.values();
        let indexes = indexes.flat_map(|index| index.manifest.iter().chain(&index.blobs));
        let hosted = self.hosted.values();
        let hosted = hosted.flat_map(|record| record.manifests.iter().chain(&record.blobs));
        layers
            .chain(configs_and_manifests)
            .chain(indexes.chain(hosted).copied())
            .chain(self.proofs.values().flatten().copied())
            .collect()
    }
}

fn in_use(id: &ImageId, force: &'static str, running: &'static str, container: &str) -> ImageError {
    ImageError::InUse {
        image: id.short(),
        force,
        running,
        container: container.to_owned(),
    }
}

#[cfg(test)]
mod tests;
