//! Images as tar archives: `docker load`, `docker save`, and `docker import`.
//!
//! ```text
//! archive ─► hashed files in the store's tmp, ─┬─ manifest.json ─► Docker's format
//!            and layers that are unpacked      └─ index.json ────► OCI layout
//! ```
//!
//! File names of an archive are keys of a map, never paths of this host.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::sync::Arc;

use serde::Deserialize;
use tempfile::TempPath;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::SyncIoBridge;
use wharfie_archive::decompress::{as_layer, decompress};
use wharfie_archive::tarball::{TarEntry, TarKind, Tarball};
use wharfie_dockerfile::image::ImageSettings;
use wharfie_dockerfile::plan::change_settings;
use wharfie_sys::tasks::blocking;

use super::config::{ConfigError, ImageConfig};
use super::error::archive::ArchiveError;
use super::layer::LayerLimits;
use super::manifest::{
    self, Descriptor, Document, MAX_CONFIG_BYTES, MAX_MANIFEST_BYTES, Manifest, oci_manifest,
};
use super::progress::ProgressEvent;
use super::store::{ContentStore, failed, verify_size};
use super::{
    Digest, Image, ImageError, Images, ImportOptions, LayerState, LoadedImage, Platform, Progress,
    Reference,
};
use crate::metadata::LayerRecord;

mod documents;
mod platforms;
mod save;
mod spool;

pub use save::SaveOptions;

use documents::imported_config;
use platforms::ArchivedIndex;
use spool::{SpooledFile, Use};

const MAX_FILES: usize = 20_000;
/// Followed by a diff ID: the name of each frame of that layer's [delta](crate::delta).
const DELTA_PREFIX: &str = "deltas/";

/// The files of an archive, by name.
#[derive(Default)]
struct ArchiveFiles {
    files: BTreeMap<String, Arc<SpooledFile>>,
    /// Maps each link to its target. Old archives have a link for each repeated layer.
    links: BTreeMap<String, String>,
    /// The deltas that another node has sent, by diff ID.
    deltas: BTreeMap<Digest, TempPath>,
}

/// An image in an archive whose layers are not unpacked yet.
struct ArchivedImage {
    config: ImageConfig,
    config_json: Vec<u8>,
    manifest_json: Vec<u8>,
    /// The index that it was selected from, which proves a name with that digest.
    index_json: Option<Vec<u8>>,
    /// The layers. A layer has no file if the archive omits it because this store already has it.
    layers: Vec<(Descriptor, Option<Arc<SpooledFile>>)>,
    names: Vec<Reference>,
}

/// What a name in an archive refers to.
enum Archived {
    Image(Box<ArchivedImage>),
    Index(ArchivedIndex),
}

/// An entry of Docker's `manifest.json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerEntry {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

impl Images {
    /// Loads the images of an archive that `docker save` or an OCI tool wrote, compressed or not.
    pub async fn load(
        &self,
        tar: impl AsyncRead + Send + Unpin + 'static,
        progress: &Progress,
    ) -> Result<Vec<LoadedImage>, ImageError> {
        let _no_gc = self.gc_lock.read().await;
        let (store, bridge, limits) = (self.store.clone(), SyncIoBridge::new(tar), self.limits);
        let (archived, layers) = blocking::<_, ImageError>(move || {
            let files = ArchiveFiles::spool(bridge, &store, limits)?;
            Ok((
                files.content_of(&store)?,
                files.unpack_deltas(&store, limits)?,
            ))
        })
        .await?;
        for record in layers {
            if !self.has_layer(&record.blob.digest) {
                self.pending_layers().insert(record.blob.digest, record);
            }
        }
        let mut loaded = Vec::new();
        for archived in archived {
            let (image, tags) = match archived {
                Archived::Image(image) => {
                    let names = image.names.clone();
                    (self.load_image(*image, progress).await?, names)
                }
                Archived::Index(index) => {
                    let names = index.names.clone();
                    (self.load_index(index, progress).await?, names)
                }
            };
            for name in &tags {
                progress.publish(ProgressEvent::Stream(format!("Loaded image: {name}\n")));
            }
            if tags.is_empty() {
                let text = format!("Loaded image ID: {}\n", image.id);
                progress.publish(ProgressEvent::Stream(text));
            }
            loaded.push(LoadedImage { image, tags });
        }
        Ok(loaded)
    }

    async fn load_image(
        &self,
        image: ArchivedImage,
        progress: &Progress,
    ) -> Result<Arc<Image>, ImageError> {
        for ((blob, file), diff_id) in image.layers.iter().zip(&image.config.diff_ids) {
            match file {
                Some(file) => self.load_layer(blob, file, diff_id, progress).await?,
                None if self.has_layer(diff_id) => {}
                None => {
                    let name = blob_name(&blob.digest);
                    return Err(ArchiveError::Missing { name }.into());
                }
            }
        }
        if image.names.iter().any(|name| name.digest().is_some()) {
            self.put_documents(Vec::from_iter(image.index_json)).await?;
        }
        let diff_ids = image.config.diff_ids.clone();
        self.add_image(
            image.config_json,
            image.manifest_json,
            diff_ids,
            image.names,
        )
        .await
    }

    /// Returns the given layers that the store has. See [`Self::layers_to_send`].
    pub fn known_layers(&self, layers: impl Iterator<Item = Digest>) -> Vec<Digest> {
        let is_known =
            |layer: &Digest| self.has_layer(layer) || self.store.blob_path(layer).exists();
        layers.filter(is_known).collect()
    }

    async fn load_layer(
        &self,
        blob: &Descriptor,
        file: &SpooledFile,
        diff_id: &Digest,
        progress: &Progress,
    ) -> Result<(), ImageError> {
        let lock = self.layer_lock(diff_id);
        let _lock = lock.lock().await;
        if self.has_layer(diff_id) {
            return Ok(());
        }
        // Linked, not moved: another image of the archive may have the same layer.
        let link = self.store.link(&file.path)?;
        if let Some(layer) = file.layer(diff_id) {
            verify_size(&link, blob)?;
            self.store.keep_layer_blob(link, &blob.digest)?;
            self.pending_layers()
                .insert(*diff_id, LayerRecord::new(blob.clone(), layer.clone()));
            progress.layer(&diff_id.short(), LayerState::Complete);
            return Ok(());
        }
        self.unpack_layer(link, blob.clone(), *diff_id, &diff_id.short(), progress)
            .await
    }

    /// Creates an image with one layer from the tar of a root file system, compressed or not.
    pub async fn import(
        &self,
        tar: impl AsyncRead + Send + Unpin + 'static,
        options: ImportOptions,
        progress: &Progress,
    ) -> Result<Arc<Image>, ImageError> {
        let _no_gc = self.gc_lock.read().await;
        let settings = change_settings(ImageSettings::default(), &options.changes);
        let settings = settings.map_err(ArchiveError::from)?;
        let (store, bridge, limits) = (self.store.clone(), SyncIoBridge::new(tar), self.limits);
        let (blob, unpacked) = blocking::<_, ImageError>(move || {
            let content = as_layer(bridge).map_err(ArchiveError::Read)?;
            let file = SpooledFile::read(content, &store, Use::PerhapsLayer(limits))?;
            Ok((file.layer_descriptor()?, file.into_layer(&store, limits)?))
        })
        .await?;
        let diff_id = unpacked.diff_id;
        self.pending_layers()
            .insert(diff_id, LayerRecord::new(blob.clone(), unpacked));
        let platform = options.platform.clone().unwrap_or_else(Platform::host);
        let created = jiff::Timestamp::now().to_string();
        let config_json =
            imported_config(&platform, &settings, &created, &options.message, diff_id);
        let manifest = oci_manifest(&config_json, vec![blob]);
        let names = options.reference.into_iter().collect();
        let image = self
            .add_image(config_json, manifest.to_json(), vec![diff_id], names)
            .await?;
        progress.status(None, image.id.to_string());
        Ok(image)
    }

    /// Writes images to an archive that is both an OCI layout and readable by every `docker load`.
    ///
    /// An image that is selected by name has that name in the archive; one selected by id has none.
    pub async fn save(
        &self,
        references: &[String],
        options: SaveOptions,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(), ImageError> {
        save::save(self, references, options, SyncIoBridge::new(writer)).await
    }

    /// Writes an image, or several platforms' images as one, under names that need not exist in
    /// this store.
    pub async fn save_as(
        &self,
        platforms: &[Arc<Image>],
        names: Vec<Reference>,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(), ImageError> {
        save::save_as(self, platforms, names, SyncIoBridge::new(writer)).await
    }
}

impl ArchiveFiles {
    fn spool(
        reader: impl Read + Send,
        store: &ContentStore,
        limits: LayerLimits,
    ) -> Result<Self, ImageError> {
        let content = decompress(reader).map_err(ArchiveError::Read)?;
        let mut archive = Tarball::new(content);
        let mut files = Self::default();
        while let Some(TarEntry { name, kind, .. }) =
            archive.next_entry().map_err(ArchiveError::from)?
        {
            let name = normalize(&String::from_utf8_lossy(&name));
            match kind {
                TarKind::File { .. }
                    if let Some(Ok(layer)) = name.strip_prefix(DELTA_PREFIX).map(str::parse) =>
                {
                    files.append_frame(layer, &mut archive, store)?
                }
                TarKind::File { .. } => {
                    let intended = match digest_of(&name) {
                        Some(blob) if store.blob_path(&blob).exists() || store.has_layer(&blob) => {
                            Use::Content
                        }
                        _ => Use::PerhapsLayer(limits),
                    };
                    let file = SpooledFile::read(&mut archive, store, intended)?;
                    files.files.insert(name, Arc::new(file));
                }
                TarKind::Symlink { target } => {
                    let directory = name.rsplit_once('/').map_or("", |(directory, _)| directory);
                    let target =
                        normalize(&format!("{directory}/{}", String::from_utf8_lossy(&target)));
                    files.links.insert(name, target);
                }
                TarKind::HardLink { target } => {
                    files
                        .links
                        .insert(name, normalize(&String::from_utf8_lossy(&target)));
                }
                TarKind::Directory
                | TarKind::Fifo
                | TarKind::CharDevice { .. }
                | TarKind::BlockDevice { .. } => {}
            }
            if files.files.len() + files.links.len() + files.deltas.len() > MAX_FILES {
                return Err(ArchiveError::TooManyFiles { limit: MAX_FILES }.into());
            }
        }
        // The checksum of a compressed archive is at its end.
        archive.drain().map_err(ArchiveError::from)?;
        Ok(files)
    }

    fn append_frame(
        &mut self,
        layer: Digest,
        frame: &mut impl Read,
        store: &ContentStore,
    ) -> Result<(), ImageError> {
        let path = match self.deltas.entry(layer) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(store.temporary()?.into_temp_path()),
        };
        let copied = File::options()
            .append(true)
            .open(&*path)
            .and_then(|file| io::copy(frame, &mut wharfie_archive::reserve::Writer(&file)));
        copied.map_err(|error| failed("copy a delta to", path, error))?;
        Ok(())
    }

    fn unpack_deltas(
        &self,
        store: &ContentStore,
        limits: LayerLimits,
    ) -> Result<Vec<LayerRecord>, ImageError> {
        let unpack = |(layer, path): (&Digest, &TempPath)| {
            let delta = BufReader::new(File::open(path).map_err(ArchiveError::Read)?);
            // Whoever may load images may also save any of them.
            Ok(store.unpack_delta(delta, layer, |_| true, limits)?)
        };
        self.deltas.iter().map(unpack).collect()
    }

    fn content_of(&self, store: &ContentStore) -> Result<Vec<Archived>, ImageError> {
        let has_docker_list = self.file("manifest.json").is_ok();
        if self.file("index.json").is_ok() {
            let is_index = |archived: &Archived| matches!(archived, Archived::Index(_));
            match self.oci_content(store) {
                // Docker's list has only one platform per name.
                Ok(found) if !has_docker_list || found.iter().any(is_index) => return Ok(found),
                Err(error) if !has_docker_list => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        if !has_docker_list {
            return Err(ArchiveError::NotAnImage.into());
        }
        let entries: Vec<DockerEntry> = self.json("manifest.json")?;
        let images = entries.iter().map(|entry| self.docker_image(entry));
        images
            .map(|image| Ok(Archived::Image(Box::new(image?))))
            .collect()
    }

    fn docker_image(&self, entry: &DockerEntry) -> Result<ArchivedImage, ImageError> {
        let config_json = self.content(&entry.config, MAX_CONFIG_BYTES)?;
        let mut layers = Vec::new();
        for name in entry.layers.iter().flatten() {
            let file = match digest_of(&normalize(name)) {
                Some(digest) => self.verified_blob(&digest)?,
                None => self.file(name)?,
            };
            layers.push((file.layer_descriptor()?, Some(file)));
        }
        let manifest_json = oci_manifest(
            &config_json,
            layers.iter().map(|(blob, _)| blob.clone()).collect(),
        )
        .to_json();
        let mut names = Vec::new();
        for name in entry.repo_tags.iter().flatten() {
            names.extend(verified_names(name.parse()?, None)?);
        }
        archived_image(config_json, manifest_json, layers, names)
    }

    fn oci_content(&self, store: &ContentStore) -> Result<Vec<Archived>, ImageError> {
        let index = self.content("index.json", MAX_MANIFEST_BYTES)?;
        let Document::Index(entries) = Document::parse(&index, None)? else {
            return Err(ArchiveError::NotAnImage.into());
        };
        let host = Platform::host();
        let mut found = Vec::new();
        let mut added = BTreeSet::new();
        for entry in entries {
            // An annotation may be a bare tag, which would parse as an image name.
            let annotated = entry.names.iter().filter(|name| name.contains([':', '/']));
            let mut names = Vec::new();
            for name in annotated.filter_map(|name| name.parse().ok()) {
                names.extend(verified_names(name, Some(&entry.content.digest))?);
            }
            let mut index_json = None;
            let mut body = self.blob(&entry.content.digest, MAX_MANIFEST_BYTES)?;
            let mut document = Document::parse(&body, None)?;
            if let Document::Index(inner) = &document {
                if let Some(index) = self.whole_index(&body, inner, &names, store)? {
                    found.push(Archived::Index(index));
                    continue;
                }
                let offered = inner
                    .iter()
                    .filter_map(|entry| entry.platform.clone())
                    .collect();
                let selected = manifest::select(inner, &host).ok_or_else(|| {
                    let reference = names
                        .first()
                        .map_or_else(|| entry.content.digest.to_string(), ToString::to_string);
                    ImageError::Platform {
                        reference,
                        wanted: host.clone(),
                        offered,
                    }
                })?;
                let manifest = self.blob(&selected.content.digest, MAX_MANIFEST_BYTES)?;
                index_json = Some(std::mem::replace(&mut body, manifest));
                document = Document::parse(&body, None)?;
            }
            let Document::Image(manifest) = document else {
                return Err(super::ManifestError::Nested.into());
            };
            if added.insert((Digest::of(&body), names.clone())) {
                let image = ArchivedImage {
                    index_json,
                    ..self.oci_image(manifest, body, names)?
                };
                found.push(Archived::Image(Box::new(image)));
            }
        }
        Ok(found)
    }

    fn oci_image(
        &self,
        manifest: Manifest,
        body: Vec<u8>,
        names: Vec<Reference>,
    ) -> Result<ArchivedImage, ImageError> {
        let config_json = self.blob(&manifest.config.digest, MAX_CONFIG_BYTES)?;
        let mut layers = Vec::new();
        for layer in manifest.layers {
            let file = match self.verified_blob(&layer.digest) {
                Ok(file) => Some(file),
                Err(ArchiveError::Missing { .. }) => None,
                Err(error) => return Err(error.into()),
            };
            layers.push((layer, file));
        }
        archived_image(config_json, body, layers, names)
    }

    /// Finds a file by name, and follows up to eight links.
    fn file(&self, name: &str) -> Result<Arc<SpooledFile>, ArchiveError> {
        let mut path = normalize(name);
        for _ in 0..8 {
            match (self.files.get(&path), self.links.get(&path)) {
                (Some(file), _) => return Ok(file.clone()),
                (None, Some(target)) => path = target.clone(),
                (None, None) => break,
            }
        }
        Err(ArchiveError::Missing {
            name: name.to_owned(),
        })
    }

    fn verified_blob(&self, digest: &Digest) -> Result<Arc<SpooledFile>, ArchiveError> {
        let name = blob_name(digest);
        let file = self.file(&name)?;
        if file.digest != *digest {
            return Err(ArchiveError::Digest {
                name,
                expected: *digest,
                actual: file.digest,
            });
        }
        Ok(file)
    }

    fn blob(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>, ArchiveError> {
        self.verified_blob(digest)?;
        self.content(&blob_name(digest), limit)
    }

    fn content(&self, name: &str, limit: u64) -> Result<Vec<u8>, ArchiveError> {
        let file = self.file(name)?;
        if file.size > limit {
            return Err(ArchiveError::TooLong {
                name: name.to_owned(),
                limit,
            });
        }
        std::fs::read(&file.path).map_err(ArchiveError::Read)
    }

    fn json<T: serde::de::DeserializeOwned>(&self, name: &str) -> Result<T, ArchiveError> {
        let content = self.content(name, MAX_MANIFEST_BYTES)?;
        serde_json::from_slice(&content).map_err(|source| ArchiveError::Json {
            name: name.to_owned(),
            source,
        })
    }
}

/// Returns a blob's path in an OCI layout.
fn blob_name(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

/// Extracts the digest from a blob's name. Docker's archives also have other names.
fn digest_of(name: &str) -> Option<Digest> {
    let hex = name.strip_prefix("blobs/sha256/")?;
    format!("sha256:{hex}").parse().ok()
}

fn archived_image(
    config_json: Vec<u8>,
    manifest_json: Vec<u8>,
    layers: Vec<(Descriptor, Option<Arc<SpooledFile>>)>,
    names: Vec<Reference>,
) -> Result<ArchivedImage, ImageError> {
    let config = ImageConfig::parse(&config_json)?;
    if config.diff_ids.len() != layers.len() {
        return Err(ConfigError::LayerCount {
            config: config.diff_ids.len(),
            manifest: layers.len(),
        }
        .into());
    }
    Ok(ArchivedImage {
        config,
        config_json,
        manifest_json,
        index_json: None,
        layers,
        names,
    })
}

/// Splits a name of the archive into its tag and its digest reference. `content` is the digest of the manifest or index
/// that has the name; Docker's format has none.
fn verified_names(name: Reference, content: Option<&Digest>) -> Result<Vec<Reference>, ImageError> {
    let reference = name.to_string();
    if name.looks_like_id() {
        return Err(ImageError::AmbiguousTag { reference });
    }
    match name.digest() {
        None => Ok(vec![name]),
        Some(digest) if Some(digest) == content => {
            let tag = name.tag().map(|tag| name.with_tag(tag)).transpose()?;
            Ok(tag.into_iter().chain([name.with_digest(*digest)]).collect())
        }
        Some(_) => Err(ImageError::UnprovenDigest { reference }),
    }
}

/// Normalizes a path of the archive: removes `.`, `..` and empty parts.
fn normalize(name: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in name.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}
