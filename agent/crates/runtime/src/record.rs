//! A container's on-disk records, from which a new agent restores its state.
//!
//! | file | location | written by | content |
//! |---|---|---|---|
//! | `config.json` | container's directory | agent | the OCI configuration |
//! | `bundle.json` | container's directory | agent | image, layers, log, stdin, stop signal |
//! | `run.json` | container's directory | agent, before it starts a shim | the task of this run, and whether the host's shutdown interrupts it |
//! | `exit.json` | container's directory | shim, or the agent if the shim was lost | exit code and times |
//! | `state.json` | exec directory (tmpfs) | shim | pids, start time, cgroup |
//!
//! A corrupt record only loses its own content: a running shim rewrites its state, the next
//! `prepare` rewrites the configuration and the bundle, and any of the last three records
//! identifies the task.
//!
//! An unreadable record is not a missing one: [`read`] fails. Only the code that lists, stops and removes containers
//! uses [`salvage`], so that one bad disk block cannot block the node. Whether a container is running never depends on
//! a salvaged record.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wharfie_model::id::TaskId;
use wharfie_model::run::Exit;
use wharfie_model::time::Timestamp;
use wharfie_sys::durable::{self, Durability};
use wharfie_sys::if_exists;

use super::process::ProcessId;
use super::runtime_error::ReadError;
use super::{ContainerImage, LogOptions, Stdin};

pub(super) const CONFIG: &str = "config.json";
pub(super) const BUNDLE: &str = "bundle.json";
pub(super) const RUN: &str = "run.json";
pub(super) const EXIT: &str = "exit.json";
pub(super) const STATE: &str = "state.json";
pub(super) const SOCKET: &str = "shim.sock";

/// The part of a bundle that the OCI configuration has no fields for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct BundleRecord {
    pub(super) image: Option<ContainerImage>,
    pub(super) layers: Vec<PathBuf>,
    pub(super) mounted_layers: Vec<PathBuf>,
    #[serde(default)]
    pub(super) warnings: Vec<String>,
    pub(super) stop_signal: i32,
    pub(super) init: bool,
    pub(super) log: LogOptions,
    pub(super) stdin: Stdin,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RunRecord {
    pub(super) task: TaskId,
    pub(super) cgroup: PathBuf,
    /// The boot id of the host when the run began.
    #[serde(default)]
    pub(super) boot: String,
    /// Whether the host began to shut down before the run ended.
    #[serde(default)]
    pub(super) is_interrupted: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ExitRecord {
    pub(super) task: TaskId,
    pub(super) exit: Exit,
    /// If so, a cgroup at the same path is another node's: a container keeps its ID when it moves, and
    /// nodes in namespaces share a kernel.
    #[serde(default)]
    pub(super) has_removed_cgroup: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StateRecord {
    pub(super) task: TaskId,
    pub(super) shim: ProcessId,
    pub(super) process: ProcessId,
    pub(super) cgroup: PathBuf,
    /// `None` while the process waits at the gate.
    pub(super) started_at: Option<Timestamp>,
    pub(super) warnings: Vec<String>,
}

/// Reads a record. Returns `None` if it is missing or corrupt.
pub(super) fn read<T: DeserializeOwned>(
    directory: &Path,
    name: &str,
) -> Result<Option<T>, ReadError> {
    let path = directory.join(name);
    let bytes = if_exists::found(fs::read(&path)).map_err(|error| ReadError::new(path, error))?;
    Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
}

/// Like [`read`], but a file that the disk cannot deliver is logged and counts as corrupt. A lack of descriptors or
/// memory is still an error, because the record may be intact.
pub(super) fn salvage<T: DeserializeOwned>(
    directory: &Path,
    name: &str,
) -> Result<Option<T>, ReadError> {
    match read(directory, name) {
        Err(ReadError { path, source }) if !is_exhaustion(&source) => {
            tracing::warn!(path = %path.display(), error = %source, "cannot read a record of a container");
            Ok(None)
        }
        result => result,
    }
}

/// Returns whether an operation failed because the node or the host has run out of descriptors or memory.
pub(super) fn is_exhaustion(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::OutOfMemory
        || matches!(
            error.raw_os_error(),
            Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS)
        )
}

pub(super) fn write(
    directory: &Path,
    name: &str,
    record: &impl Serialize,
    durability: Durability,
) -> io::Result<()> {
    let bytes = serde_json::to_vec(record)?;
    durable::replace_with(&directory.join(name), durability, |file| {
        file.write_all(&bytes)
    })
}

/// Deletes a record. Succeeds if it does not exist.
pub(super) fn delete(directory: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(directory.join(name)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_record_is_an_error_unless_it_is_salvaged() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        fs::write(directory.join("intact"), "7").unwrap();
        fs::write(directory.join("corrupt"), "{").unwrap();
        fs::create_dir(directory.join("unreadable")).unwrap();
        assert_eq!(read::<u8>(directory, "intact").unwrap(), Some(7));
        assert_eq!(read::<u8>(directory, "missing").unwrap(), None);
        assert_eq!(read::<u8>(directory, "corrupt").unwrap(), None);
        assert!(read::<u8>(directory, "unreadable").is_err());
        assert_eq!(salvage::<u8>(directory, "unreadable").unwrap(), None);
    }
}
