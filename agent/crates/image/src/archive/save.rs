//! Writes images as one tar that is an OCI layout and also has Docker's `manifest.json`.
//!
//! Docker detects the compression of a layer from its bytes, containerd and umoci from its media type,
//! and old tools do not know zstd. So media types are derived from the bytes, and zstd layers are
//! written uncompressed. syft and crane assume that all layers are compressed like the first one, so an archive has
//! either only gzip layers or only uncompressed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use tar::{Builder, EntryType, Header};
use wharfie_archive::decompress::{Format, decompress};
use wharfie_model::sorted_json;
use wharfie_sys::tasks::blocking;

use super::super::manifest::write::OciIndex;
use super::super::manifest::{
    Descriptor, OCI_INDEX, OCI_MANIFEST, digests, layer_type, oci_manifest,
};
use super::super::store::{ContentStore, failed};
use super::super::{Digest, Image, ImageError, Images, MetadataView, Platform, Reference};
use super::DELTA_PREFIX;
use super::documents::{DockerEntry, LayoutEntry};
use crate::error::archive::ArchiveError;
use crate::transfer::plausible_bases;

/// The parts of images that an archive leaves out; none by default.
#[derive(Debug, Default)]
pub struct SaveOptions {
    /// Layers that the reader has: only such a store can load the archive. See [`Images::known_layers`].
    pub known: BTreeSet<Digest>,
    /// For a multi-platform name, saves only the image for this platform.
    pub platform: Option<Platform>,
    /// Whether the reader is another node. Nodes accept mixed compression, so gzip layers are never
    /// decompressed for them.
    pub is_for_node: bool,
    /// Set if the reader accepts deltas: the layers that it offers as their bases. See [`Images::delta_bases`].
    pub bases: Option<Vec<Digest>>,
}

/// The content of one archive.
#[derive(Default)]
struct Contents {
    blobs: BTreeMap<Digest, Blob>,
    /// Manifests that were generated for the archive, and are not in the store.
    manifests: Vec<Vec<u8>>,
    /// The entries of `index.json`.
    index: Vec<LayoutEntry>,
    /// The entries of `manifest.json`.
    docker: Vec<DockerEntry>,
    /// Layers that the reader already has, as IDs or blobs. They are omitted.
    known: BTreeSet<Digest>,
    /// False if gzip layers are decompressed.
    keeps_gzip: bool,
    /// Uncompressed layers that have no file, with their sizes in bytes.
    assembled: BTreeMap<Digest, u64>,
    /// As in [`SaveOptions::bases`].
    bases: Option<Vec<Digest>>,
    /// The layers that are written as deltas, each with its base.
    deltas: BTreeMap<Digest, Option<Digest>>,
}

/// A blob of the archive, in the store.
struct Blob {
    path: PathBuf,
    /// Whether the archive gets the uncompressed content.
    is_decompressed: bool,
    /// Bytes in the archive.
    size: u64,
}

pub(super) async fn save(
    images: &Images,
    references: &[String],
    SaveOptions {
        known,
        platform,
        is_for_node,
        bases,
    }: SaveOptions,
    writer: impl Write + Send + 'static,
) -> Result<(), ImageError> {
    let _no_gc = images.gc_lock.read().await;
    let selected = select(images, references, platform.as_ref())?;
    let (store, view) = (images.store.clone(), images.view());
    blocking(move || {
        let mut contents = Contents {
            known,
            bases,
            keeps_gzip: is_for_node
                || is_all_gzip(&store, &view, selected.iter().map(|(id, _)| id)),
            ..Contents::default()
        };
        for (id, names) in selected {
            let mut indexes = names
                .iter()
                .filter_map(|name| view.metadata.indexes.get(name));
            let index = indexes.find_map(|index| index.manifest);
            match index.filter(|_| platform.is_none()) {
                Some(index) => contents.add_index(&store, &index, &id, &names)?,
                None => contents.add(&store, &view, &id, &names)?,
            }
        }
        let written = contents.write(&store, writer);
        written.map_err(|error| ArchiveError::Write(error).into())
    })
    .await
}

/// Writes several platforms' images as one, under names that need not exist in the store.
pub(super) async fn save_as(
    images: &Images,
    platforms: &[Arc<Image>],
    names: Vec<Reference>,
    writer: impl Write + Send + 'static,
) -> Result<(), ImageError> {
    let _no_gc = images.gc_lock.read().await;
    let index = match platforms {
        [_] => None,
        several => {
            let several: Vec<_> = several
                .iter()
                .map(|image| (image.clone(), Vec::new()))
                .collect();
            Some(
                images
                    .store_index(&several, &names, &Default::default())
                    .await?
                    .0
                    .digest,
            )
        }
    };
    let Some(id) = platforms.first().map(|image| image.id) else {
        return Ok(());
    };
    let (store, view) = (images.store.clone(), images.view());
    blocking(move || {
        let mut contents = Contents {
            keeps_gzip: is_all_gzip(&store, &view, [&id]),
            ..Contents::default()
        };
        match index {
            Some(index) => contents.add_index(&store, &index, &id, &names)?,
            None => contents.add(&store, &view, &id, &names)?,
        }
        let written = contents.write(&store, writer);
        written.map_err(|error| ArchiveError::Write(error).into())
    })
    .await
}

/// Returns the distinct selected images, with the names that they were selected by.
fn select(
    images: &Images,
    references: &[String],
    platform: Option<&Platform>,
) -> Result<Vec<(Digest, Vec<Reference>)>, ImageError> {
    let view = images.view();
    let mut selected: Vec<(Digest, Vec<Reference>)> = Vec::new();
    for reference in references {
        let resolved = view.metadata.resolve(reference)?;
        let name = resolved.name.filter(|name| name.tag().is_some());
        let id = images.resolve_for(reference, platform)?.id;
        match selected.iter_mut().find(|(known, _)| *known == id) {
            Some((_, names)) => names.extend(name),
            None => selected.push((id, name.into_iter().collect())),
        }
    }
    Ok(selected)
}

/// Returns whether the store has all layers of these images as gzip.
fn is_all_gzip<'a>(
    store: &ContentStore,
    view: &MetadataView,
    images: impl IntoIterator<Item = &'a Digest>,
) -> bool {
    let images = images.into_iter().filter_map(|id| view.images.get(id));
    let layers = images.flat_map(|image| &image.config.diff_ids);
    let mut records = layers.filter_map(|layer| view.metadata.layers.get(layer));
    records.all(|record| {
        let format = Format::of_file(&store.blob_path(&record.blob.digest));
        matches!(format, Ok(Format::Gzip))
    })
}

impl Contents {
    fn add(
        &mut self,
        store: &ContentStore,
        view: &MetadataView,
        id: &Digest,
        names: &[Reference],
    ) -> Result<(), ImageError> {
        let missing = || ImageError::NoSuchImage {
            reference: id.to_string(),
        };
        let image = view.images.get(id).ok_or_else(missing)?;
        let mut layers = Vec::new();
        for diff_id in &image.config.diff_ids {
            let layer = view.metadata.layers.get(diff_id).ok_or_else(missing)?;
            layers.push(match self.add_delta(store, view, diff_id, &layer.blob)? {
                Some(descriptor) => descriptor,
                None => self.add_layer(store, diff_id, &layer.blob)?,
            });
        }
        let config = Blob {
            path: store.blob_path(id),
            is_decompressed: false,
            size: image.config_json.len() as u64,
        };
        self.blobs.insert(*id, config);
        let digests = layers.iter().map(|layer| &layer.digest);
        self.docker.push(DockerEntry::new(id, names, digests));
        // Generate a new manifest rather than using the original, because the store may have a
        // layer with a different compression.
        let manifest = oci_manifest(&image.config_json, layers).to_json();
        let digest = Digest::of(&manifest);
        let entry = |name| LayoutEntry::new(OCI_MANIFEST, digest, manifest.len() as u64, name);
        match names {
            [] => self.index.push(entry(None)),
            names => self
                .index
                .extend(names.iter().map(|name| entry(Some(name)))),
        }
        self.manifests.push(manifest);
        Ok(())
    }

    /// Adds an index with everything that it references. `own` is the image that old Docker clients
    /// load.
    fn add_index(
        &mut self,
        store: &ContentStore,
        index: &Digest,
        own: &Digest,
        names: &[Reference],
    ) -> Result<(), ImageError> {
        let body = store.read(index)?;
        for entry in digests(&body, "manifests")? {
            let manifest = store.read(&entry)?;
            let (config, layers) = (digests(&manifest, "config")?, digests(&manifest, "layers")?);
            let parts = config.iter().chain(&layers);
            for part in parts.filter(|part| !self.known.contains(part)) {
                let file = store.blob_path(part);
                let size = file
                    .metadata()
                    .map_err(|error| failed("read", &file, error))?;
                let blob = Blob {
                    path: file,
                    is_decompressed: false,
                    size: size.len(),
                };
                self.blobs.insert(*part, blob);
            }
            if config.contains(own) {
                self.docker
                    .push(DockerEntry::new(own, names, layers.iter()));
            }
            self.manifests.push(manifest);
        }
        let entry = |name| LayoutEntry::new(OCI_INDEX, *index, body.len() as u64, name);
        match names {
            [] => self.index.push(entry(None)),
            names => self
                .index
                .extend(names.iter().map(|name| entry(Some(name)))),
        }
        self.manifests.push(body);
        Ok(())
    }

    /// Adds a layer as a delta, unless its blob is as good. Returns its descriptor in the archive.
    fn add_delta(
        &mut self,
        store: &ContentStore,
        view: &MetadataView,
        diff_id: &Digest,
        blob: &Descriptor,
    ) -> Result<Option<Descriptor>, ImageError> {
        let Some(bases) = self
            .bases
            .as_ref()
            .filter(|_| !self.known.contains(diff_id) && store.has_split(diff_id))
        else {
            return Ok(None);
        };
        let encoder = store.encoder(diff_id, &plausible_bases(&view.metadata, diff_id, bases))?;
        let is_compressed = blob.digest != *diff_id;
        if is_compressed && encoder.base().is_none() || encoder.archive_size() == 0 {
            return Ok(None);
        }
        self.deltas.insert(*diff_id, encoder.base());
        Ok(Some(Descriptor::plain_layer(
            *diff_id,
            encoder.archive_size(),
        )))
    }

    /// Adds the blob of a layer, and returns its descriptor in the archive.
    fn add_layer(
        &mut self,
        store: &ContentStore,
        diff_id: &Digest,
        blob: &Descriptor,
    ) -> Result<Descriptor, ImageError> {
        if self.known.contains(diff_id) {
            return Ok(blob.clone());
        }
        let path = store.blob_path(&blob.digest);
        if blob.digest == *diff_id && (store.has_split(diff_id) || !path.exists()) {
            self.assembled.insert(*diff_id, blob.size);
            return Ok(Descriptor::plain_layer(*diff_id, blob.size));
        }
        let unreadable = |error| failed("read", &path, error);
        let stored = Format::of_file(&path).map_err(unreadable)?;
        let format = match stored {
            Format::Gzip if self.keeps_gzip => Format::Gzip,
            Format::Plain | Format::Gzip | Format::Zstd => Format::Plain,
        };
        let (digest, size) = if format == stored {
            (blob.digest, blob.size)
        } else if let Some(added) = self.blobs.get(diff_id) {
            (*diff_id, added.size)
        } else {
            let size = File::open(&path).and_then(|file| {
                let mut content = decompress(file)?;
                io::copy(&mut content, &mut io::sink())
            });
            // The digest of the uncompressed bytes is the diff id.
            (*diff_id, size.map_err(unreadable)?)
        };
        let (media_type, is_decompressed) = (layer_type(format), format != stored);
        self.blobs.insert(
            digest,
            Blob {
                path,
                is_decompressed,
                size,
            },
        );
        Ok(Descriptor {
            media_type,
            digest,
            size,
        })
    }

    fn write(&self, store: &ContentStore, writer: impl Write) -> io::Result<()> {
        let mut archive = Builder::new(writer);
        for manifest in &self.manifests {
            append(
                &mut archive,
                &format!("blobs/sha256/{}", Digest::of(manifest).hex()),
                manifest,
            )?;
        }
        for (layer, size) in &self.assembled {
            archive.append_data(
                &mut header(*size),
                format!("blobs/sha256/{}", layer.hex()),
                io::empty(),
            )?;
            let packed =
                store.pack_layer(&Descriptor::plain_layer(*layer, *size), archive.get_mut());
            packed
                .map_err(io::Error::other)?
                .write_all(&[0; 512][..(size.next_multiple_of(512) - size) as usize])?;
        }
        for (layer, base) in &self.deltas {
            let encoder = store
                .encoder(layer, base.as_slice())
                .map_err(io::Error::other)?;
            encoder.run(0, &mut |frame| {
                append(&mut archive, &format!("{DELTA_PREFIX}{layer}"), &frame)
            })?;
        }
        for (digest, blob) in &self.blobs {
            let (file, name) = (
                File::open(&blob.path)?,
                format!("blobs/sha256/{}", digest.hex()),
            );
            let mut header = header(blob.size);
            if blob.is_decompressed {
                archive.append_data(&mut header, name, decompress(file)?)?;
            } else {
                archive.append_data(&mut header, name, file)?;
            }
        }
        append(
            &mut archive,
            "index.json",
            &OciIndex::new(&self.index).to_json(),
        )?;
        // Docker's format cannot omit layers.
        if self.known.is_empty() && self.deltas.is_empty() {
            append(
                &mut archive,
                "manifest.json",
                &sorted_json::to_vec(&self.docker),
            )?;
        }
        append(
            &mut archive,
            "oci-layout",
            br#"{"imageLayoutVersion":"1.0.0"}"#,
        )?;
        archive.into_inner()?.flush()
    }
}

fn append(archive: &mut Builder<impl Write>, name: &str, content: &[u8]) -> io::Result<()> {
    archive.append_data(&mut header(content.len() as u64), name, content)
}

fn header(size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Regular);
    header.set_size(size);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}
