//! Rebuilds lost image metadata from the content store.
//!
//! ```text
//! blobs ─► manifests ─► configs ─► unpacked layers ─► images
//!                                  containers ──────► names
//! ```
//!
//! Names that no container uses and the digests of registries are stored nowhere else, and are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use wharfie_archive::decompress::decompress;
use wharfie_sys::error_chain::ErrorChain;

use super::config::ImageConfig;
use super::digest::Hashing;
use super::error::store::StoreError;
use super::image::UsedImage;
use super::manifest::{Descriptor, Document, MAX_MANIFEST_BYTES, Manifest};
use super::store::ContentStore;
use super::{Digest, Reference};
use crate::metadata::{ImageRecord, LayerRecord, MetadataStore};

/// Finds the images whose manifests, configs and layers are complete.
///
/// Fails if the blobs cannot be listed, because garbage collection deletes whatever the result leaves out.
pub(super) fn rebuild(
    store: &ContentStore,
    used: &[UsedImage],
) -> Result<MetadataStore, StoreError> {
    let blobs = store.blobs()?;
    let mut metadata = MetadataStore::default();
    let mut unpacked = BTreeMap::new();
    for (digest, size) in &blobs {
        if *size > MAX_MANIFEST_BYTES {
            continue;
        }
        let Some((manifest, config)) = read_manifest(store, digest) else {
            continue;
        };
        unpacked.extend(config.diff_ids.iter().copied().zip(manifest.layers));
        let record = ImageRecord {
            manifest: *digest,
            diff_ids: config.diff_ids,
            updated: modified(&store.blob_path(digest)),
            is_cached: false,
            second_copy: None,
            build: None,
        };
        metadata.images.insert(manifest.config.digest, record);
    }
    find_other_blobs(store, &blobs, &mut unpacked);
    for (diff_id, blob) in unpacked {
        let record = LayerRecord {
            blob,
            compressed: None,
            size: size_of_files(&store.layer_path(&diff_id)),
            implied: Vec::new(),
            unportable: None,
        };
        metadata.layers.insert(diff_id, record);
    }
    restore_names(&mut metadata, used);
    Ok(metadata)
}

/// Reads a manifest and its config. Returns `None` if the blob is not a manifest or its config is
/// missing.
fn read_manifest(store: &ContentStore, digest: &Digest) -> Option<(Manifest, ImageConfig)> {
    // One bad sector must not keep the node from starting.
    let read = |digest: &Digest| {
        store.read_if_intact(digest).unwrap_or_else(|error| {
            tracing::warn!(error = %ErrorChain(&error), "cannot recover an image from a blob");
            None
        })
    };
    let Ok(Document::Image(manifest)) = Document::parse(&read(digest)?, None) else {
        return None;
    };
    let config = ImageConfig::parse(&read(&manifest.config.digest)?).ok()?;
    (config.diff_ids.len() == manifest.layers.len()).then_some((manifest, config))
}

/// Finds the blobs of layers whose manifest names a missing one. That happens when two images share a
/// layer in different compressions: only the blob that was downloaded first is there, and the manifest
/// of the other image names another digest.
fn find_other_blobs(
    store: &ContentStore,
    blobs: &BTreeMap<Digest, u64>,
    layers: &mut BTreeMap<Digest, Descriptor>,
) {
    let has_blob = |blob: &Descriptor| blobs.get(&blob.digest) == Some(&blob.size);
    // A locally created layer has no blob until something needs it.
    let was_made_here =
        |blob: &Descriptor| layers.contains_key(&blob.digest) && store.has_layer(&blob.digest);
    if layers
        .values()
        .all(|blob| has_blob(blob) || was_made_here(blob))
    {
        return;
    }
    let named: BTreeSet<Digest> = layers.values().map(|blob| blob.digest).collect();
    for (digest, size) in blobs.iter().filter(|(digest, _)| !named.contains(digest)) {
        let file = File::open(store.blob_path(digest));
        let diff_id = file.and_then(|file| uncompressed_digest(file, u64::MAX));
        if let Some(blob) = diff_id.ok().and_then(|diff_id| layers.get_mut(&diff_id)) {
            blob.digest = *digest;
            blob.size = *size;
        }
    }
}

/// Returns the digest of a layer's content, reading at most `max_bytes`.
pub(super) fn uncompressed_digest(file: File, max_bytes: u64) -> io::Result<Digest> {
    let mut content = Hashing::new(decompress(file)?.take(max_bytes));
    io::copy(&mut content, &mut io::sink())?;
    Ok(content.finish().0)
}

/// Gives images the names from their containers' specs. If two images have the same name, the newer
/// one gets it.
fn restore_names(metadata: &mut MetadataStore, used: &[UsedImage]) {
    for image in used {
        let (Ok(id), Ok(name)) = (image.id.parse::<Digest>(), image.name.parse::<Reference>())
        else {
            continue;
        };
        let updated = |id: &Digest| metadata.images.get(id).map(|image| image.updated);
        if updated(&id) > metadata.names.get(&name).and_then(updated) {
            metadata.names.insert(name, id);
        }
    }
}

fn modified(path: &Path) -> u64 {
    let modified = fs::metadata(path).and_then(|metadata| metadata.modified());
    modified
        .ok()
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
        .map_or(0, |since_epoch| since_epoch.as_secs())
}

/// Returns the total size of all files under a directory. A file with several hard links counts
/// once.
fn size_of_files(directory: &Path) -> u64 {
    let (mut open, mut counted, mut size) = (vec![directory.to_owned()], BTreeSet::new(), 0);
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else {
                continue;
            };
            if metadata.is_dir() {
                open.push(entry.path());
            } else if metadata.is_file()
                && (metadata.nlink() == 1 || counted.insert(metadata.ino()))
            {
                size += metadata.len();
            }
        }
    }
    size
}
