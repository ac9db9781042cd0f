//! Stores the splits of layers, and encodes and unpacks deltas with them.

use std::fs::File;
use std::io::{self, BufRead};
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

use super::{ContentStore, failed};
use crate::assemble::LayerArchive;
use crate::delta::matching::similarity;
use crate::delta::{Decoder, Encoder};
use crate::digest::{Digest, Hashing};
use crate::error::store::StoreError;
use crate::layer::{LayerError, LayerLimits};
use crate::manifest::Descriptor;
use crate::metadata::LayerRecord;
use crate::split::{LayerSplit, read_record, write_record};

impl ContentStore {
    pub(super) fn split_path(&self, diff_id: &Digest) -> PathBuf {
        self.root.join("splits").join(diff_id.directory_name())
    }

    /// Returns whether the store can reproduce a layer's archive without a blob.
    pub(crate) fn has_split(&self, diff_id: &Digest) -> bool {
        self.split_path(diff_id).exists() && self.has_layer(diff_id)
    }

    pub(super) fn write_split(
        &self,
        diff_id: &Digest,
        split: &LayerSplit,
    ) -> Result<(), StoreError> {
        let (path, mut file) = (self.split_path(diff_id), self.temporary()?);
        let failed = |error| failed("write", &path, error);
        write_record(split, &mut file).map_err(failed)?;
        if self.has_layer(diff_id) {
            // Committed images may rely on it at once.
            file.as_file().sync_all().map_err(failed)?;
        }
        file.persist(&path).map_err(|error| failed(error.error))?;
        self.sync_later(path);
        Ok(())
    }

    pub(crate) fn read_split(&self, diff_id: &Digest) -> io::Result<LayerSplit> {
        read_record(File::open(self.split_path(diff_id))?)
    }

    pub(crate) fn open_archive(&self, diff_id: &Digest) -> io::Result<LayerArchive> {
        Ok(LayerArchive::new(
            *diff_id,
            self.read_split(diff_id)?,
            self.open_contents(diff_id)?,
        ))
    }

    /// Prepares a delta against the most similar of `bases`. Earlier ones win ties.
    pub(crate) fn encoder(
        &self,
        diff_id: &Digest,
        bases: &[Digest],
    ) -> Result<Encoder, StoreError> {
        let layer = self
            .open_archive(diff_id)
            .map_err(|error| failed("read", &self.split_path(diff_id), error))?;
        // A base that cannot be read only makes the delta larger.
        let rated = bases
            .iter()
            .rev()
            .filter_map(|id| Some((similarity(&layer.split, &self.read_split(id).ok()?)?, id)));
        let base = rated
            .max_by_key(|(score, _)| *score)
            .and_then(|(_, id)| self.open_archive(id).ok());
        Ok(Encoder::new(layer, base))
    }

    /// Unpacks a delta, and adds the layer if its archive has the digest `diff_id`.
    pub(crate) fn unpack_delta(
        &self,
        delta: impl BufRead + Send,
        diff_id: &Digest,
        may_use: impl Fn(&Digest) -> bool + Sync,
        limits: LayerLimits,
    ) -> Result<LayerRecord, StoreError> {
        let open_base = |base: &Digest| {
            if !may_use(base) || !self.has_split(base) {
                return Err(io::Error::other(format!(
                    "the base of the delta, {base}, is not available"
                )));
            }
            self.open_archive(base)
        };
        let mut archive = Hashing::new(Decoder::new(delta, open_base));
        // The end of the delta cancels it.
        let files = self.unpack_files(&mut archive, limits, &AtomicBool::new(false));
        let files = files.map_err(|error| StoreError::of_layer(*diff_id, error))?;
        if files.content.digest.is_some() || files.content.split.is_none() {
            let error = io::Error::other(
                "the delta does not encode an archive that its files can reproduce",
            );
            return Err(StoreError::of_layer(*diff_id, LayerError::Read(error)));
        }
        let (digest, size, _) = archive.finish();
        let unpacked = self.add_layer(files, &digest, Some(diff_id))?;
        Ok(LayerRecord::new(
            Descriptor::plain_layer(digest, size),
            unpacked,
        ))
    }
}
