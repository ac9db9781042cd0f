//! The repositories in this node's registry: its images, with the exact bytes that were pushed, and
//! artifacts.
//!
//! ```text
//! push ─► [`push`] ─┬─► an image or an index, like any other local one ──┐
//!                   └─► an artifact ─────────────────────────────────────┴─► `hosted` in the metadata ─► pull
//! built, pulled or tagged here ─► described again for each request ────────────────────────────────────────┘
//! ```
//!
//! Identical requests get identical bytes: pushed content is kept as is, and a locally created
//! layer is packed the same way each time.
//!
//! A repository is a [`Reference`] whose tag is ignored.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use wharfie_model::sorted_json;
use wharfie_sys::if_exists;
use wharfie_sys::tasks::blocking;

use super::error::store::StoreError;
use super::manifest::{Descriptor, Document, MAX_MANIFEST_BYTES, ManifestError, manifest_type};
use super::store::{ContentStore, failed};
use super::{
    ContainerUse, Digest, ErrorKind, ImageError, ImageId, Images, MetadataView, Reference, Removal,
};

mod push;

pub use super::metadata::HostedRecord;
pub use push::{BlobUpload, PushError, UploadedBlob, UploadedBlobs};

/// Limit on the number of manifests, far above real indexes. Some indexes have a manifest per
/// platform and attestations for each of those.
const MAX_MANIFESTS: usize = 1000;

/// A manifest as the registry sends it.
#[derive(Clone, Debug)]
pub struct HostedManifest {
    pub body: Vec<u8>,
    pub media_type: String,
    pub digest: Digest,
    /// Push time, in seconds since the Unix epoch. 0 for an image that was not pushed.
    pub pushed: u64,
}

/// The content that a manifest or index references.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Links {
    #[serde(rename = "schemaVersion")]
    _schema_version: u8,
    config: Option<Link>,
    layers: Option<Vec<Link>>,
    manifests: Option<Vec<Link>>,
    subject: Option<Link>,
}

#[derive(Deserialize)]
struct Link {
    digest: Digest,
}

impl Links {
    fn blobs(&self) -> impl Iterator<Item = Digest> {
        let layers = self.layers.iter().flatten();
        layers.chain(&self.config).map(|link| link.digest)
    }

    fn manifests(&self) -> impl Iterator<Item = Digest> {
        self.manifests.iter().flatten().map(|link| link.digest)
    }
}

impl Images {
    /// Returns the manifest that a tag or digest refers to, or `None` if the repository does not
    /// have it.
    pub async fn hosted_manifest(
        self: &Arc<Self>,
        name: &Reference,
    ) -> Result<Option<HostedManifest>, ImageError> {
        let _no_gc = self.gc_lock.read().await;
        let (images, name) = (self.clone(), name.clone());
        blocking(move || images.find_manifest(&name)).await
    }

    fn find_manifest(&self, name: &Reference) -> Result<Option<HostedManifest>, ImageError> {
        let view = self.view();
        let (digest, pushed) = match name.digest() {
            None => match self.describe_hosted(&view, name)? {
                Some(record) => (record.manifests.first().copied(), record.pushed),
                None => return Ok(None),
            },
            Some(digest) => {
                let has_it = |record: &HostedRecord| record.manifests.contains(digest);
                match self.find_record(&view, name, has_it) {
                    Some(record) => (Some(*digest), record.pushed),
                    None => return Ok(None),
                }
            }
        };
        let Some(digest) = digest else {
            return Ok(None);
        };
        let body = self.store.read(&digest)?;
        Ok(Some(HostedManifest {
            media_type: manifest_type(&body),
            body,
            digest,
            pushed,
        }))
    }

    /// Returns a blob's size in bytes, or `None` if the repository does not have it.
    pub async fn hosted_blob_size(
        self: &Arc<Self>,
        repository: &Reference,
        blob: Digest,
    ) -> Result<Option<u64>, ImageError> {
        let _no_gc = self.gc_lock.read().await;
        let (images, repository) = (self.clone(), repository.clone());
        blocking(move || {
            let view = images.view();
            let has_it = |record: &HostedRecord| record.blobs.contains(&blob);
            if images.find_record(&view, &repository, has_it).is_none() {
                return Ok(None);
            }
            let path = images.store.blob_path(&blob);
            if let Ok(file) = path.metadata() {
                return Ok(Some(file.len()));
            }
            // A locally created layer has no file until it is sent.
            let layer = view.metadata.layers.get(&blob);
            Ok(layer.map(|layer| layer.blob.size))
        })
        .await
    }

    /// Returns the file for a blob in a repository.
    pub async fn hosted_blob(&self, blob: Digest, size: u64) -> Result<PathBuf, ImageError> {
        let _no_gc = self.gc_lock.read().await;
        let store = self.store.clone();
        let blob = Descriptor {
            media_type: String::new(),
            digest: blob,
            size,
        };
        blocking(move || Ok(store.layer_blob(&blob)?)).await
    }

    /// Returns a repository's tags, in order.
    pub fn hosted_tags(&self, repository: &Reference) -> BTreeSet<String> {
        let view = self.view();
        let names = names_beside(&view, repository);
        names
            .filter_map(|name| name.tag().map(str::to_owned))
            .collect()
    }

    /// Returns the paths of the repositories under a registry's name, in order.
    pub fn hosted_repositories(&self, registry: &str) -> BTreeSet<String> {
        let view = self.view();
        let names = view
            .metadata
            .names
            .keys()
            .chain(view.metadata.hosted.keys());
        names
            .filter(|name| name.registry() == registry)
            .map(|name| name.path().to_owned())
            .collect()
    }

    /// Returns the descriptors of the manifests that refer to another manifest.
    ///
    /// Source: OCI distribution specification, "Listing Referrers".
    pub async fn referrers(
        self: &Arc<Self>,
        repository: &Reference,
        subject: Digest,
    ) -> Result<Vec<Value>, ImageError> {
        let _no_gc = self.gc_lock.read().await;
        let (images, repository) = (self.clone(), repository.clone());
        blocking(move || {
            let view = images.view();
            let mut found: Vec<Value> = Vec::new();
            let fallback = format!("sha256-{}", subject.hex());
            for name in names_beside(&view, &repository) {
                let Ok(Some(record)) = images.describe_hosted(&view, name) else {
                    continue;
                };
                let Some(manifest) = record.manifests.first() else {
                    continue;
                };
                if record.subject == Some(subject) {
                    let body = images.store.read(manifest)?;
                    found.push(referrer(&body));
                } else if name.tag() == Some(&fallback) {
                    // The fallback list that clients maintain themselves when a registry has none.
                    let body: Value = serde_json::from_slice(&images.store.read(manifest)?)
                        .map_err(ManifestError::from)?;
                    found.extend(body["manifests"].as_array().cloned().unwrap_or_default());
                }
            }
            Ok(without_duplicates(found))
        })
        .await
    }

    /// Removes a tag, or a manifest with all its tags. Containers keep the image. Returns false if there was none.
    pub async fn remove_hosted(self: &Arc<Self>, name: &Reference) -> Result<bool, ImageError> {
        let (images, wanted) = (self.clone(), name.clone());
        let (names, in_use) = blocking::<_, ImageError>(move || {
            let in_use = (images.used)().map(|used| {
                let ids = used.into_iter().map(|image| image.id);
                ids.collect::<BTreeSet<String>>()
            });
            let Some(digest) = wanted.digest() else {
                return Ok((vec![wanted], in_use));
            };
            let view = images.view();
            let mut names = Vec::new();
            for name in names_beside(&view, &wanted) {
                if let Ok(Some(record)) = images.describe_hosted(&view, name)
                    && record.manifests.first() == Some(digest)
                {
                    names.push(name.clone());
                }
            }
            Ok((names, in_use))
        })
        .await?;
        let used_by = |id: &ImageId| match &in_use {
            Ok(ids) if !ids.contains(&id.to_string()) => ContainerUse::Unused,
            Ok(_) | Err(_) => ContainerUse::Stopped {
                container: String::new(),
            },
        };
        let mut is_removed = false;
        for name in names {
            let name = name.canonical();
            match self.remove(&name, Removal::Forced, &used_by).await {
                Ok(_) => is_removed = true,
                // Removing the last tag also removes the digest.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(is_removed)
    }

    /// Returns when an image was pushed to this node under a name, in seconds since the Unix epoch.
    pub fn pushed_at(&self, name: &str) -> Option<u64> {
        let name: Reference = name.parse().ok()?;
        Some(self.view().metadata.hosted.get(&name)?.pushed)
    }

    /// Returns the first matching record in a repository. Pushed content is tried first, since it
    /// costs nothing to describe. A corrupt image does not hide the others.
    fn find_record<'a>(
        &self,
        view: &'a MetadataView,
        repository: &Reference,
        suits: impl Fn(&HostedRecord) -> bool,
    ) -> Option<Cow<'a, HostedRecord>> {
        let hosted = &view.metadata.hosted;
        let pushed = hosted.iter().find(|(name, record)| {
            let is_wanted = name.is_beside(repository);
            is_wanted && suits(record)
        });
        if let Some((_, record)) = pushed {
            return Some(Cow::Borrowed(record));
        }
        let others = view.metadata.names.keys();
        let mut others = others
            .filter(|name| name.is_beside(repository) && !hosted.contains_key(name))
            .filter_map(|name| self.describe_hosted(view, name).ok()?);
        others.find(|record| suits(record))
    }

    /// Finds the content of a name. The store has all manifests of the result.
    fn describe_hosted<'a>(
        &self,
        view: &'a MetadataView,
        name: &Reference,
    ) -> Result<Option<Cow<'a, HostedRecord>>, ImageError> {
        let metadata = &view.metadata;
        if let Some(pushed) = metadata.hosted.get(name) {
            return Ok(Some(Cow::Borrowed(pushed)));
        }
        let Some(id) = metadata.names.get(name) else {
            return Ok(None);
        };
        let index = metadata.indexes.get(name).and_then(|index| index.manifest);
        let body = match index {
            Some(index) => self.store.read(&index)?,
            None => self.whole_manifest(id)?,
        };
        let record = describe(&self.store, &body, 0)?;
        Ok(Some(Cow::Owned(record)))
    }

    /// Returns the manifest that an image came with, or a new one if this node has a layer with a
    /// different compression.
    fn whole_manifest(&self, id: &ImageId) -> Result<Vec<u8>, ImageError> {
        let stored = self.store.read(&self.image(id)?.manifest);
        // Only a locally created layer can be repacked with the same digest.
        let is_packed_on_demand = |digest: &Digest| {
            self.blob_of(digest)
                .is_some_and(|blob| blob.digest == *digest)
        };
        let has_content =
            |digest: &Digest| self.store.blob_path(digest).exists() || is_packed_on_demand(digest);
        if let Ok(stored) = stored
            && let Ok(Document::Image(manifest)) = Document::parse(&stored, None)
            && manifest
                .layers
                .iter()
                .all(|layer| has_content(&layer.digest))
        {
            return Ok(stored);
        }
        let manifest = self.local_manifest(id);
        let manifest = manifest.ok_or_else(|| ImageError::NoSuchImage {
            reference: id.to_string(),
        })?;
        let manifest = manifest.to_json();
        self.store.put(&manifest)?;
        Ok(manifest)
    }
}

/// Lists everything in the store that a manifest references, directly or indirectly.
fn describe(store: &ContentStore, body: &[u8], pushed: u64) -> Result<HostedRecord, ImageError> {
    let links: Links = serde_json::from_slice(body).map_err(ManifestError::from)?;
    let mut record = HostedRecord {
        manifests: vec![Digest::of(body)],
        blobs: BTreeSet::new(),
        subject: links.subject.as_ref().map(|subject| subject.digest),
        pushed,
    };
    let mut open = vec![links];
    while let Some(links) = open.pop() {
        record.blobs.extend(links.blobs());
        for child in links.manifests() {
            if record.manifests.contains(&child) {
                continue;
            }
            match read_links(store, &child)? {
                Some(inner) => {
                    record.manifests.push(child);
                    open.push(inner);
                }
                // Build caches list their layers as if they were manifests.
                None => drop(record.blobs.insert(child)),
            }
            if record.manifests.len() > MAX_MANIFESTS {
                return Err(ManifestError::Nested.into());
            }
        }
    }
    Ok(record)
}

/// Reads a manifest's references. Returns `None` for a blob that is not a manifest.
fn read_links(store: &ContentStore, digest: &Digest) -> Result<Option<Links>, StoreError> {
    let path = store.blob_path(digest);
    let file = if_exists::found(path.metadata()).map_err(|error| failed("read", &path, error))?;
    if file.is_none_or(|file| file.len() > MAX_MANIFEST_BYTES) {
        return Ok(None);
    }
    let body = store.read_if_intact(digest)?;
    Ok(body.and_then(|body| serde_json::from_slice(&body).ok()))
}

fn names_beside<'a>(
    view: &'a MetadataView,
    repository: &'a Reference,
) -> impl Iterator<Item = &'a Reference> {
    let metadata = &view.metadata;
    let artifacts = metadata.hosted.keys();
    let artifacts = artifacts.filter(|name| !metadata.names.contains_key(name));
    let names = metadata.names.keys().chain(artifacts);
    names.filter(|name| name.is_beside(repository))
}

/// An entry of the referrers list.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Referrer<'a> {
    media_type: String,
    digest: Digest,
    size: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    artifact_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<&'a Map<String, Value>>,
}

/// Describes a manifest for the referrers list. Its type is the artifact type, or otherwise its
/// config's type.
fn referrer(body: &[u8]) -> Value {
    let manifest: Value = serde_json::from_slice(body).unwrap_or_default();
    let kinds = [&manifest["artifactType"], &manifest["config"]["mediaType"]];
    let mut kinds = kinds.into_iter().filter_map(Value::as_str);
    sorted_json::to_value(&Referrer {
        media_type: manifest_type(body),
        digest: Digest::of(body),
        size: body.len(),
        artifact_type: kinds.find(|kind| !kind.is_empty()),
        annotations: manifest["annotations"].as_object(),
    })
}

/// Keeps the first descriptor of each digest.
pub fn without_duplicates(descriptors: Vec<Value>) -> Vec<Value> {
    let mut known = BTreeSet::new();
    let is_new = |descriptor: &Value| known.insert(descriptor["digest"].to_string());
    descriptors.into_iter().filter(is_new).collect()
}

#[cfg(test)]
mod tests;
