//! The content store: blobs, unpacked layers and the metadata of images on disk.
//!
//! ```text
//! blobs/sha256/<hex>   configs, manifests, compressed layers as downloaded
//! layers/<26 chars>/   unpacked layers, in the form that overlayfs mounts
//! splits/<26 chars>    the rest of their archives; see [`split`](super::split)
//! images.json          the metadata, which determines what exists; see [`durable`]
//! tmp/                 unfinished content; emptied when the store is opened
//! ```
//!
//! Content is written to `tmp`, verified, and renamed to its place. The metadata is written last, once the
//! new content is on disk: a crash loses the newest image, never a part of one. Lost metadata is rebuilt
//! ([`recovery`](super::recovery)). Only root may enter: layers have set-uid programs (CVE-2021-41091).
//!
//! All calls block.

mod archives;
mod dedup;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use tempfile::{NamedTempFile, TempDir, TempPath};
use wharfie_sys::{durable, if_exists};

use super::digest::{Digest, Hashing};
use super::error::store::StoreError;
pub(crate) use super::error::store::failed;
use super::layer::pack::pack;
use super::layer::{self, LayerContent, LayerError, LayerLimits, UnpackedLayer};
use super::manifest::Descriptor;
use super::reference::Reference;
use super::split::LayerSplit;
use crate::metadata::MetadataStore;

/// The files of a layer, not yet in the store: deleted when dropped.
pub(crate) struct LayerFiles {
    directory: TempDir,
    content: LayerContent,
}

#[derive(Debug)]
pub(crate) struct ContentStore {
    root: PathBuf,
    /// The files and trees that the next commit writes to disk.
    unsynced: Mutex<Vec<PathBuf>>,
    /// Held while a layer is rehydrated.
    rehydration: Mutex<()>,
}

impl ContentStore {
    /// Opens or creates a store, and reads its metadata; `None` if that is missing or damaged.
    pub(crate) fn open(root: &Path) -> Result<(Self, Option<MetadataStore>), StoreError> {
        let store = Self {
            root: root.to_owned(),
            unsynced: Mutex::default(),
            rehydration: Mutex::default(),
        };
        let tmp = store.root.join("tmp");
        if tmp.exists() {
            wharfie_sys::tree::remove(&tmp).map_err(|error| failed("empty", &tmp, error))?;
        }
        for directory in [
            store.root.clone(),
            tmp,
            store.layers_root(),
            store.root.join("splits"),
            store.root.join("blobs/sha256"),
        ] {
            fs::create_dir_all(&directory).map_err(|error| failed("create", &directory, error))?;
        }
        for directory in ["", "tmp", "layers", "splits", "blobs"] {
            let path = store.root.join(directory);
            // Set the mode on every open, because the directory may already have existed with
            // another mode.
            let mode = Permissions::from_mode(0o700);
            fs::set_permissions(&path, mode).map_err(|error| failed("close", &path, error))?;
        }
        let metadata = durable::restore(&store.metadata_path());
        Ok((store, metadata))
    }

    fn metadata_path(&self) -> PathBuf {
        self.root.join("images.json")
    }

    /// Returns the directory for unfinished content.
    pub(super) fn temporary_root(&self) -> PathBuf {
        self.root.join("tmp")
    }

    pub(crate) fn layers_root(&self) -> PathBuf {
        self.root.join("layers")
    }

    pub(crate) fn layer_path(&self, diff_id: &Digest) -> PathBuf {
        self.layers_root().join(diff_id.directory_name())
    }

    pub(crate) fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.root.join("blobs/sha256").join(digest.hex())
    }

    /// Returns the file for a layer's blob. An uncompressed layer has none until something needs
    /// it, and the next garbage collection removes it again.
    pub(crate) fn layer_blob(&self, blob: &Descriptor) -> Result<PathBuf, StoreError> {
        let path = self.blob_path(&blob.digest);
        if !path.exists() && self.has_layer(&blob.digest) {
            let file = self.pack_layer(blob, self.temporary()?)?;
            self.keep(file.into_temp_path(), &blob.digest)?;
        }
        Ok(path)
    }

    /// Writes the uncompressed archive of a layer. The digest of an uncompressed archive is the
    /// layer's ID.
    pub(crate) fn pack_layer<W: Write>(&self, blob: &Descriptor, to: W) -> Result<W, StoreError> {
        let files = self.layer_path(&blob.digest);
        let mut archive = Hashing::new(to);
        let packed = if self.has_split(&blob.digest) {
            self.open_archive(&blob.digest)
                .and_then(|mut it| it.write_to(&mut archive))
        } else {
            // It was built here, and has too many files for a split.
            pack(&files, &mut archive).map(drop)
        };
        packed.map_err(|error| failed("pack", &files, error))?;
        let (actual, _, written) = archive.finish();
        if actual != blob.digest {
            return Err(StoreError::Digest {
                what: format!("the archive of {}", files.display()),
                expected: blob.digest,
                actual,
            });
        }
        Ok(written)
    }

    /// Creates a file that is deleted when dropped, unless [`ContentStore::keep`] makes it a blob.
    pub(crate) fn temporary(&self) -> Result<NamedTempFile, StoreError> {
        let tmp = self.temporary_root();
        NamedTempFile::new_in(&tmp).map_err(|error| failed("write to", &tmp, error))
    }

    /// Creates a hard link to a temporary file, which is deleted when dropped as well.
    pub(crate) fn link(&self, file: &Path) -> Result<TempPath, StoreError> {
        let tmp = self.temporary_root();
        tempfile::Builder::new()
            .make_in(&tmp, |path| fs::hard_link(file, path))
            .map(NamedTempFile::into_temp_path)
            .map_err(|error| failed("write to", &tmp, error))
    }

    /// Makes a file a blob of the store. The caller has verified its digest.
    pub(crate) fn keep(&self, file: TempPath, digest: &Digest) -> Result<(), StoreError> {
        let (path, old_name) = (self.blob_path(digest), file.to_path_buf());
        file.persist(&path)
            .map_err(|error| failed("write", &path, error.error))?;
        self.sync_later(path);
        // rename(2) leaves both names when they are links to one file: see `link`.
        match fs::remove_file(&old_name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed("remove", &old_name, error))
            }
            _ => Ok(()),
        }
    }

    /// Like [`Self::keep`] for the blob of an unpacked layer, unless the layer's files reproduce it.
    pub(crate) fn keep_layer_blob(
        &self,
        file: TempPath,
        digest: &Digest,
    ) -> Result<(), StoreError> {
        if self.has_split(digest) {
            return Ok(());
        }
        self.keep(file, digest)
    }

    pub(crate) fn put(&self, content: &[u8]) -> Result<Digest, StoreError> {
        let digest = Digest::of(content);
        let mut file = self.temporary()?;
        file.write_all(content)
            .map_err(|error| failed("write", file.path(), error))?;
        self.keep(file.into_temp_path(), &digest)?;
        Ok(digest)
    }

    /// Reads a small blob, and verifies it again.
    pub(crate) fn read(&self, digest: &Digest) -> Result<Vec<u8>, StoreError> {
        let path = self.blob_path(digest);
        let content = fs::read(&path).map_err(|error| failed("read", &path, error))?;
        let actual = Digest::of(&content);
        if actual != *digest {
            return Err(StoreError::Digest {
                what: path.display().to_string(),
                expected: *digest,
                actual,
            });
        }
        Ok(content)
    }

    /// Like [`Self::read`], but returns `None` for a blob that is missing or damaged.
    pub(crate) fn read_if_intact(&self, digest: &Digest) -> Result<Option<Vec<u8>>, StoreError> {
        match self.read(digest) {
            Err(StoreError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Ok(None)
            }
            Err(StoreError::Digest { .. }) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Unpacks a layer, verifies its DiffID (the digest of the uncompressed layer) and adds it to the store. The caller
    /// has verified that the blob's digest is `digest`.
    pub(crate) fn unpack(
        &self,
        blob: impl Read + Send,
        digest: &Digest,
        expected: Option<&Digest>,
        limits: LayerLimits,
        cancelled: &AtomicBool,
    ) -> Result<UnpackedLayer, StoreError> {
        let layer = *expected.unwrap_or(digest);
        let files = self.unpack_files(blob, limits, cancelled);
        let files = files.map_err(|source| StoreError::of_layer(layer, source))?;
        self.add_layer(files, digest, expected)
    }

    /// Unpacks a layer next to the store's layers. [`Self::add_layer`] adds it to the store.
    pub(crate) fn unpack_files(
        &self,
        blob: impl Read + Send,
        limits: LayerLimits,
        cancelled: &AtomicBool,
    ) -> Result<LayerFiles, LayerError> {
        let tmp = self.temporary_root();
        let directory = TempDir::new_in(&tmp)
            .map_err(|error| LayerError::unpack(tmp.as_os_str().as_encoded_bytes(), error))?;
        let content = layer::unpack(blob, directory.path(), limits, cancelled)?;
        Ok(LayerFiles { directory, content })
    }

    /// Adds an unpacked layer whose blob has `digest`, unless its content is not the `expected` one.
    pub(crate) fn add_layer(
        &self,
        files: LayerFiles,
        digest: &Digest,
        expected: Option<&Digest>,
    ) -> Result<UnpackedLayer, StoreError> {
        let LayerFiles { directory, content } = files;
        let diff_id = content.digest.unwrap_or(*digest);
        if let Some(expected) = expected.filter(|expected| **expected != diff_id) {
            // In an old archive, `digest` is the digest of the corrupt content.
            let what = format!("the content of layer {expected}");
            return Err(StoreError::Digest {
                what,
                expected: *expected,
                actual: diff_id,
            });
        }
        if self.place_layer(directory.path(), &diff_id, content.split.as_ref())? {
            let _moved = directory.keep();
        }
        Ok(UnpackedLayer {
            diff_id,
            size: content.size,
            implied: content.implied,
        })
    }

    /// Moves the files of a verified layer into the store. Returns false if the store already has them.
    pub(crate) fn place_layer(
        &self,
        files: &Path,
        diff_id: &Digest,
        split: Option<&LayerSplit>,
    ) -> Result<bool, StoreError> {
        if let Some(split) = split {
            self.write_split(diff_id, split)?;
        }
        let path = self.layer_path(diff_id);
        let is_moved = !self.has_layer(diff_id)
            && match fs::rename(files, &path) {
                // A concurrent unpack was faster.
                Err(_) if path.is_dir() => false,
                Err(error) => return Err(failed("create", &path, error)),
                Ok(()) => true,
            };
        self.sync_later(path);
        Ok(is_moved)
    }

    /// Gives directories that a layer does not list the owner and mode that they have in the layers
    /// below. `diff_ids` are the image's layers from the bottom up to this one.
    pub(crate) fn inherit_ownership(
        &self,
        diff_ids: &[Digest],
        implied: &[Vec<u8>],
    ) -> Result<(), StoreError> {
        let paths: Vec<PathBuf> = (diff_ids.iter().rev())
            .map(|layer| self.layer_directory(layer))
            .collect();
        match paths.split_first() {
            Some((layer, below)) if !implied.is_empty() => {
                layer::inherit_ownership(layer, below, implied)
                    .map_err(|errno| failed("set the owners in", layer, errno.into()))?;
                self.sync_later(layer.clone());
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Writes the metadata once all content that it references is on disk.
    pub(crate) fn commit(&self, metadata: &MetadataStore) -> Result<(), StoreError> {
        let path = self.metadata_path();
        let failed = |error: io::Error| failed("write", &path, error);
        self.sync()
            .and_then(|()| durable::write(&path, metadata))
            .map_err(failed)
    }

    pub(crate) fn sync_later(&self, path: PathBuf) {
        self.unsynced.lock().push(path);
    }

    /// Writes new content to disk. Only the writer of the metadata may call this.
    fn sync(&self) -> io::Result<()> {
        let mut paths = self.unsynced.lock().clone();
        let count = paths.len();
        paths.sort();
        paths.dedup();
        durable::sync_trees(&paths)?;
        for directory in BTreeSet::from_iter(paths.iter().filter_map(|path| path.parent())) {
            File::open(directory)?.sync_all()?;
        }
        self.unsynced.lock().drain(..count);
        Ok(())
    }

    /// Like [`Self::commit`], but gives up the copy of the metadata if there is no room for both files.
    pub(crate) fn commit_on_full_disk(&self, metadata: &MetadataStore) -> Result<(), StoreError> {
        match self.commit(metadata) {
            Err(StoreError::NoSpace { .. }) => {
                let path = self.metadata_path();
                durable::write_without_copy(&path, metadata)
                    .map_err(|error| failed("write", &path, error))
            }
            committed => committed,
        }
    }

    /// Returns whether the layer's directory exists. Its content is not checked.
    pub(crate) fn has_layer(&self, diff_id: &Digest) -> bool {
        let path = self.layer_path(diff_id);
        // A rehydration may rename the directory between the first two checks.
        path.is_dir() || self.deduplicated_path(diff_id).is_dir() || path.is_dir()
    }

    /// Unpacks missing layers again from their blobs. Images for which that fails, or that have no config, are removed
    /// from the metadata, so that they can be pulled again.
    pub(crate) fn restore_layers(&self, metadata: &mut MetadataStore, limits: LayerLimits) {
        self.drop_layers_without_base(&metadata.layers_in_use());
        let mut broken = BTreeSet::new();
        for (id, image) in &metadata.images {
            if matches!(self.blob_path(id).try_exists(), Ok(false)) {
                tracing::warn!(image = %id, "removing an image whose config no longer exists");
                broken.insert(*id);
                continue;
            }
            for (index, layer) in image.diff_ids.iter().enumerate() {
                if self.has_layer(layer) {
                    continue;
                }
                let restored = match metadata.layers.get(layer) {
                    Some(record) => {
                        let diff_ids = &image.diff_ids[..=index];
                        self.restore_layer(layer, &record.blob.digest, diff_ids, limits)
                    }
                    None => Err("its blob is not in the metadata".to_owned()),
                };
                match restored {
                    Ok(()) => tracing::warn!(%layer, "a missing image layer was unpacked again"),
                    Err(reason) => {
                        tracing::warn!(image = %id, %layer, reason, "removing an image because one of its layers is lost: pull, load or import it again");
                        broken.insert(*id);
                    }
                }
            }
        }
        metadata.images.retain(|id, _| !broken.contains(id));
        let lost = metadata.names.iter().filter(|(_, id)| broken.contains(id));
        let lost: Vec<Reference> = lost.map(|(name, _)| name.clone()).collect();
        for name in &lost {
            metadata.names.remove(name);
            metadata.unhost(name);
        }
        let is_whole = |images: &[Digest]| !images.iter().any(|id| broken.contains(id));
        metadata.indexes.retain(|_, index| is_whole(&index.images));
    }

    fn restore_layer(
        &self,
        layer: &Digest,
        blob: &Digest,
        diff_ids: &[Digest],
        limits: LayerLimits,
    ) -> Result<(), String> {
        let path = self.blob_path(blob);
        let failed = |error| format!("{}: {error}", path.display());
        let mut file = Hashing::new(File::open(&path).map_err(failed)?);
        io::copy(&mut file, &mut io::sink()).map_err(failed)?;
        let (actual, _, mut file) = file.finish();
        if actual != *blob {
            return Err(format!("{} is damaged", path.display()));
        }
        file.rewind().map_err(failed)?;
        let never_cancelled = AtomicBool::new(false);
        self.unpack(file, blob, Some(layer), limits, &never_cancelled)
            .and_then(|unpacked| self.inherit_ownership(diff_ids, &unpacked.implied))
            .map_err(|error| error.to_string())?;
        self.sync().map_err(failed)
    }

    /// Removes blobs and layers that neither an image nor a container needs. Returns the number of
    /// blob bytes freed.
    ///
    /// `used_layers` are the directories that containers use; while they are unknown (`None`), no
    /// layer is removed. Continues after failures, since the next run finds the rest.
    pub(crate) fn gc(
        &self,
        metadata: &MetadataStore,
        used_layers: Option<&BTreeSet<PathBuf>>,
    ) -> u64 {
        let blobs: BTreeSet<String> = metadata
            .blobs_in_use(|blob| self.has_split(blob))
            .iter()
            .map(Digest::hex)
            .collect();
        let mut freed = 0;
        for (path, name) in names(&self.root.join("blobs/sha256")) {
            if !blobs.contains(&name) {
                freed += fs::metadata(&path).map_or(0, |meta| meta.len());
                warn_unless_removed(&path, fs::remove_file(&path));
            }
        }
        let Some(used_layers) = used_layers else {
            return freed;
        };
        let layers = match self.with_bases(metadata.layers_in_use()) {
            Ok(layers) => BTreeSet::from_iter(layers.iter().map(|layer| self.layer_path(layer))),
            Err(error) => {
                tracing::warn!(%error, "unused image layers are not removed, because the bases of others are unknown");
                return freed;
            }
        };
        let is_needed = |name: &str| {
            let layer = self.layers_root().join(name).with_extension("");
            !name.ends_with(".removed") && (layers.contains(&layer) || used_layers.contains(&layer))
        };
        for (path, name) in names(&self.layers_root()) {
            if !is_needed(&name) {
                warn_unless_removed(&path, remove_layer(&path));
            }
        }
        for (path, name) in names(&self.root.join("splits")) {
            if !is_needed(&name) {
                warn_unless_removed(&path, fs::remove_file(&path));
            }
        }
        freed
    }

    /// Returns all blobs with their sizes in bytes.
    pub(crate) fn blobs(&self) -> Result<BTreeMap<Digest, u64>, StoreError> {
        let directory = self.root.join("blobs/sha256");
        let unreadable = |error| failed("read", &directory, error);
        let mut blobs = BTreeMap::new();
        for entry in if_exists::entries(&directory).map_err(unreadable)? {
            let Ok(digest) = format!("sha256:{}", entry.file_name().display()).parse() else {
                continue;
            };
            // Garbage collection may have removed the blob since the listing.
            let file = if_exists::found(entry.metadata()).map_err(unreadable)?;
            blobs.extend(file.map(|file| (digest, file.len())));
        }
        Ok(blobs)
    }
}

fn names(directory: &Path) -> Vec<(PathBuf, String)> {
    if_exists::entries_or_warn(directory)
        .into_iter()
        .map(|entry| {
            (
                entry.path(),
                entry.file_name().to_string_lossy().into_owned(),
            )
        })
        .collect()
}

/// Renames a layer before deleting its files, so that a crash cannot leave a partial layer under its name.
fn remove_layer(path: &Path) -> io::Result<()> {
    let removed = path.with_extension("removed");
    // On a full disk even a rename can fail.
    let is_renamed = fs::rename(path, &removed).is_ok();
    wharfie_sys::tree::remove(if is_renamed { &removed } else { path })
}

fn warn_unless_removed(path: &Path, outcome: io::Result<()>) {
    if let Err(error) = outcome {
        tracing::warn!(path = %path.display(), %error, "cannot remove unused image content");
    }
}

/// Checks that a layer's file has the size that its descriptor states. `save`, `push` and other nodes
/// rely on the descriptor.
pub(crate) fn verify_size(file: &Path, blob: &Descriptor) -> Result<(), StoreError> {
    let metadata = fs::metadata(file).map_err(|error| failed("read", file, error))?;
    if metadata.len() == blob.size {
        return Ok(());
    }
    Err(StoreError::Size {
        layer: blob.digest,
        expected: blob.size,
        actual: metadata.len(),
    })
}
