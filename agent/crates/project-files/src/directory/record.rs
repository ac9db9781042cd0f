//! What clients have sent to a stack directory. The record is inside the directory, and so moves with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wharfie_api_types::x::build::FileName;
use wharfie_api_types::x::project_files::EntryContent;
use wharfie_model::stack_directory::DIGESTS;
use wharfie_sys::{durable, if_exists};

use crate::Error;
use crate::decide::Sent;

const SENT: &str = "sent.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) files: BTreeMap<FileName, Sent>,
    /// The version before the last edit of each configuration file.
    pub(super) replaced: BTreeMap<FileName, EntryContent>,
    /// The paths to which a service could write at any time since they were created.
    pub(super) written: BTreeSet<String>,
    /// The written paths whose data the user has copied or declined.
    pub(super) decided: BTreeSet<String>,
    /// The written paths that may have only a part of their data, because of a crash.
    pub(super) unfinished: BTreeSet<String>,
    /// These have a file of their own, which the node reads for each new container.
    #[serde(skip)]
    pub(super) digests: BTreeMap<String, String>,
}

impl Record {
    pub(super) fn read(directory: &Path) -> Result<Self, Error> {
        Ok(Self {
            digests: read(&directory.join(DIGESTS))?,
            ..read(&directory.join(SENT))?
        })
    }

    pub(super) fn write(&self, directory: &Path) -> Result<(), Error> {
        write(&directory.join(SENT), self)?;
        write(&directory.join(DIGESTS), &self.digests)
    }

    pub(super) fn finish(&mut self, decided: &BTreeSet<String>) {
        self.decided.extend(decided.iter().cloned());
        self.unfinished.retain(|path| !decided.contains(path));
    }
}

/// A file that does not exist stands for a directory to which nothing was sent.
fn read<T: DeserializeOwned + Default>(path: &Path) -> Result<T, Error> {
    let parse = |bytes: Vec<u8>| serde_json::from_slice(&bytes).map_err(io::Error::from);
    let parsed = if_exists::found(fs::read(path).and_then(parse));
    Ok(parsed.map_err(Error::of("read", path))?.unwrap_or_default())
}

fn write(path: &Path, value: &impl Serialize) -> Result<(), Error> {
    let bytes = serde_json::to_vec(value).map_err(Error::of("write", path))?;
    durable::replace(path, &bytes).map_err(Error::of("write", path))
}
