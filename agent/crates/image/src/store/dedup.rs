//! Empties the files of an unused layer that a base layer also has, and fills them again before it is used.
//!
//! ```text
//! layers/NAME ──deduplicate──► layers/NAME.dedup  + splits/NAME.shared: the base, and the emptied files
//!             ◄──rehydrate────
//! ```
//!
//! Only complete files are ever under the name that overlayfs mounts. A base may later be deduplicated
//! itself, and stays on disk until its last dependent is gone.
//!
//! Hard links would be simpler, but containers would see their count, and gzip and cron refuse such files.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::SystemTime;

use nix::fcntl::OFlag;
use nix::sys::stat::futimens;
use nix::sys::time::TimeSpec;
use prost::Message;
use wharfie_sys::durable::{self, Durability};
use wharfie_sys::{if_exists, xattrs};

use super::{ContentStore, failed, remove_layer, warn_unless_removed};
use crate::assemble::{FileContents, open_file};
use crate::digest::Digest;
use crate::error::store::StoreError;
use crate::split::{SplitFile, read_record, write_record};

/// The longest chain of bases. A reader opens all of them.
const MAX_CHAIN: usize = 32;
const BUFFER_BYTES: usize = 64 << 10;

/// The files whose content is in the base, under the same name.
#[derive(Message)]
pub(crate) struct SharedFiles {
    #[prost(message, repeated, tag = "1")]
    files: Vec<SharedFile>,
}

#[derive(Message)]
struct SharedFile {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(fixed32, tag = "2")]
    crc: u32,
    #[prost(int64, tag = "3")]
    modified_seconds: i64,
    #[prost(int64, tag = "4")]
    modified_nanos: i64,
}

impl ContentStore {
    pub(super) fn deduplicated_path(&self, diff_id: &Digest) -> PathBuf {
        self.layer_path(diff_id).with_extension("dedup")
    }

    fn shared_path(&self, diff_id: &Digest) -> PathBuf {
        self.split_path(diff_id).with_extension("shared")
    }

    pub(crate) fn is_deduplicated(&self, diff_id: &Digest) -> bool {
        self.deduplicated_path(diff_id).is_dir() && !self.layer_path(diff_id).is_dir()
    }

    /// Returns a layer's current directory, whose files may be empty.
    pub(crate) fn layer_directory(&self, diff_id: &Digest) -> PathBuf {
        if self.is_deduplicated(diff_id) {
            self.deduplicated_path(diff_id)
        } else {
            self.layer_path(diff_id)
        }
    }

    /// Returns when a layer was unpacked or rehydrated, or `None` if it cannot take part in a deduplication.
    pub(crate) fn complete_since(&self, diff_id: &Digest) -> Option<SystemTime> {
        let split = self.split_path(diff_id).metadata().ok()?;
        split
            .modified()
            .ok()
            .filter(|_| self.layer_path(diff_id).is_dir())
    }

    /// Returns the base of a deduplicated layer, and a reader of its [`SharedFiles`].
    fn open_shared(&self, diff_id: &Digest) -> io::Result<(Digest, BufReader<File>)> {
        let (mut file, mut base) = (
            BufReader::new(File::open(self.shared_path(diff_id))?),
            String::new(),
        );
        file.read_line(&mut base)?;
        let base = base
            .trim_end()
            .parse()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok((base, file))
    }

    /// Returns a layer followed by its bases.
    fn chain(&self, mut layer: Digest) -> io::Result<Vec<Digest>> {
        let mut chain = vec![layer];
        while self.is_deduplicated(&layer) {
            layer = self.open_shared(&layer)?.0;
            if chain.contains(&layer) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "a layer is its own base",
                ));
            }
            chain.push(layer);
        }
        Ok(chain)
    }

    pub(super) fn with_bases(&self, layers: BTreeSet<Digest>) -> io::Result<Vec<Digest>> {
        let chains: io::Result<Vec<_>> =
            layers.into_iter().map(|layer| self.chain(layer)).collect();
        Ok(chains?.concat())
    }

    /// Returns the layers that must stay complete, because they end a chain of the maximum length.
    pub(crate) fn ends_of_long_chains(&self, layers: impl Iterator<Item = Digest>) -> Vec<Digest> {
        let chains = layers.filter_map(|layer| self.chain(layer).ok());
        chains
            .filter(|chain| chain.len() >= MAX_CHAIN)
            .filter_map(|mut chain| chain.pop())
            .collect()
    }

    /// Removes the layers whose content was lost with a base, so that they can be unpacked or pulled again.
    pub(super) fn drop_layers_without_base(&self, layers: &BTreeSet<Digest>) {
        let is_lost = |layer: &Digest| match self.chain(*layer) {
            Ok(chain) => chain.last().is_some_and(|base| !self.has_layer(base)),
            Err(error) => matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::InvalidData
            ),
        };
        for layer in layers
            .iter()
            .filter(|layer| self.is_deduplicated(layer) && is_lost(layer))
        {
            let path = self.deduplicated_path(layer);
            warn_unless_removed(&path, remove_layer(&path));
        }
    }

    pub(super) fn open_contents(&self, diff_id: &Digest) -> io::Result<FileContents> {
        let mut directories = Vec::new();
        for layer in self.chain(*diff_id)? {
            // The layer may be rehydrated at any moment.
            let found = if_exists::found(File::open(self.deduplicated_path(&layer)))?;
            let Some(directory) = found.filter(|_| !self.layer_path(&layer).is_dir()) else {
                directories.push((File::open(self.layer_path(&layer))?, HashSet::new()));
                break;
            };
            let shared: SharedFiles = read_record(self.open_shared(&layer)?.1)?;
            directories.push((
                directory,
                shared.files.into_iter().map(|file| file.name).collect(),
            ));
        }
        Ok(FileContents(directories))
    }

    /// Compares two complete layers byte by byte. Returns `None` if less than a third of either is shared.
    pub(crate) fn shared_files(
        &self,
        layer: &Digest,
        base: &Digest,
    ) -> io::Result<Option<SharedFiles>> {
        let (own, other) = (self.read_split(layer)?.files, self.read_split(base)?.files);
        let known: HashSet<_> = other.iter().map(|it| (&it.name, it.size, it.crc)).collect();
        let common = own
            .iter()
            .filter(|it| known.contains(&(&it.name, it.size, it.crc)));
        let total = |files: &[SplitFile]| files.iter().map(|it| it.size).sum::<u64>();
        if common.clone().map(|it| it.size).sum::<u64>() <= total(&own).max(total(&other)) / 3 {
            return Ok(None);
        }
        let (layer, base) = (
            File::open(self.layer_path(layer))?,
            File::open(self.layer_path(base))?,
        );
        let mut files = Vec::new();
        for SplitFile { name, crc, .. } in common {
            let file = open_file(&layer, name, OFlag::O_RDONLY)?;
            if can_be_refilled(&file)?
                && is_equal(&file, &open_file(&base, name, OFlag::O_RDONLY)?)?
            {
                let metadata = file.metadata()?;
                files.push(SharedFile {
                    name: name.clone(),
                    crc: *crc,
                    modified_seconds: metadata.mtime(),
                    modified_nanos: metadata.mtime_nsec(),
                });
            }
        }
        Ok(Some(SharedFiles { files }))
    }

    /// Empties the shared files. The caller excludes all other users of the store.
    pub(crate) fn deduplicate(
        &self,
        layer: &Digest,
        base: &Digest,
        shared: &SharedFiles,
    ) -> io::Result<()> {
        fs::metadata(self.layer_path(base))?;
        self.sync()?;
        durable::replace_with(&self.shared_path(layer), Durability::Synced, |file| {
            writeln!(file, "{base}")?;
            write_record(shared, file)
        })?;
        fs::rename(self.layer_path(layer), self.deduplicated_path(layer))?;
        File::open(self.layers_root())?.sync_all()?;
        empty(&File::open(self.deduplicated_path(layer))?, shared)
    }

    /// Makes a layer complete, if it is deduplicated.
    pub(crate) fn rehydrate(&self, layer: &Digest) -> Result<(), StoreError> {
        let _lock = self.rehydration.lock();
        if !self.is_deduplicated(layer) {
            return Ok(());
        }
        self.refill_layer(layer)
            .map_err(|error| failed("restore the files of", &self.layer_path(layer), error))
    }

    fn refill_layer(&self, layer: &Digest) -> io::Result<()> {
        let path = self.deduplicated_path(layer);
        let (directory, contents) = (File::open(&path)?, self.open_contents(layer)?);
        let shared: SharedFiles = read_record(self.open_shared(layer)?.1)?;
        if let Err(error) = shared
            .files
            .iter()
            .try_for_each(|file| refill(&directory, file, &contents))
        {
            // This frees the space again. The layer is consistent either way.
            let _ = empty(&directory, &shared);
            return Err(error);
        }
        durable::sync_trees(std::slice::from_ref(&path))?;
        File::open(self.split_path(layer))?.set_modified(SystemTime::now())?;
        fs::rename(path, self.layer_path(layer))?;
        File::open(self.layers_root())?.sync_all()
    }
}

/// A write would clear set-ID bits and capabilities, and fill holes.
fn can_be_refilled(file: &File) -> io::Result<bool> {
    let metadata = file.metadata()?;
    Ok(metadata.mode() & 0o6000 == 0
        && metadata.blocks() * 512 >= metadata.len()
        && !xattrs::of_file(file)?.contains_key(&b"security.capability"[..]))
}

fn is_equal(one: &File, other: &File) -> io::Result<bool> {
    let next = |file: &File| {
        let mut part = Vec::with_capacity(BUFFER_BYTES);
        file.take(BUFFER_BYTES as u64)
            .read_to_end(&mut part)
            .map(|_| part)
    };
    loop {
        match (next(one)?, next(other)?) {
            (one, other) if one != other => return Ok(false),
            (part, _) if part.len() < BUFFER_BYTES => return Ok(true),
            _ => {}
        }
    }
}

fn empty(directory: &File, shared: &SharedFiles) -> io::Result<()> {
    shared
        .files
        .iter()
        .try_for_each(|file| open_file(directory, &file.name, OFlag::O_WRONLY)?.set_len(0))
}

fn refill(directory: &File, shared: &SharedFile, contents: &FileContents) -> io::Result<()> {
    let mut file = open_file(directory, &shared.name, OFlag::O_WRONLY | OFlag::O_TRUNC)?;
    let mut content = flate2::CrcReader::new(contents.open(&shared.name)?);
    io::copy(
        &mut BufReader::with_capacity(BUFFER_BYTES, &mut content),
        &mut file,
    )?;
    if content.crc().sum() != shared.crc {
        let name = String::from_utf8_lossy(&shared.name);
        return Err(io::Error::other(format!(
            "{name:?} is damaged: remove the image, then pull or build it again"
        )));
    }
    let modified = TimeSpec::new(shared.modified_seconds, shared.modified_nanos);
    Ok(futimens(&file, &modified, &modified)?)
}
