//! Persists the last accepted assignment, so that the node can run it while no manager is
//! responding.
//!
//! ```text
//! assignment ─► [`AssignmentStore::write`] ─► the node runs it ─► …power cut… ─► [`AssignmentStore::read`] ─► the node runs it
//! ```
//!
//! | file | content |
//! |---|---|
//! | `assignment` | a line with version and checksum, then the whole assignment, encrypted: it contains secrets |
//! | `offline-restarts` | how many times the node restarted each task while no manager responded |
//!
//! Each file is replaced atomically, so a complete version always exists. A corrupt file is treated
//! as missing, and the node then waits for a manager.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;
use wharfie_model::assignment::Assignment;
use wharfie_model::id::TaskId;
use wharfie_model::task_report::RestartCount;
use wharfie_sys::durable;
use wharfie_sys::encryption::{EncryptionError, Encryptor};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

const ASSIGNMENT_FILE: &str = "assignment";
const OFFLINE_RESTARTS_FILE: &str = "offline-restarts";
/// The format of the assignment file.
const FORMAT_VERSION: u32 = 1;
/// Delay before a failed write is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// An error from the assignment store.
#[derive(Debug, Error)]
pub enum AssignmentStoreError {
    #[error("cannot {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("{path} is damaged: {reason}")]
    Damaged { path: PathBuf, reason: &'static str },
    #[error("{path} is damaged: {cause}")]
    Json {
        path: PathBuf,
        cause: serde_json::Error,
    },
    #[error("cannot {action} {path}")]
    Encryption {
        action: &'static str,
        path: PathBuf,
        source: EncryptionError,
    },
}

/// The content of the store when the node starts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LastKnown {
    /// `None` if the node never had an assignment.
    pub assignment: Option<Arc<Assignment>>,
    pub offline_restarts: OfflineRestarts,
}

/// Restarts that the node performed on its own, by task.
pub type OfflineRestarts = BTreeMap<TaskId, RestartCount>;

/// The first line of the assignment file.
#[derive(Serialize, Deserialize)]
struct Header {
    version: u32,
    /// CRC-32 of the encrypted bytes that follow.
    checksum: u32,
}

/// The two files, in a directory of their own.
#[derive(Clone)]
pub struct AssignmentStore {
    directory: PathBuf,
    encryptor: Arc<Encryptor>,
}

impl AssignmentStore {
    /// # Errors
    ///
    /// Returns [`AssignmentStoreError::Io`] if the directory cannot be created.
    pub fn open(directory: &Path, encryptor: Arc<Encryptor>) -> Result<Self, AssignmentStoreError> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)
            .map_err(|source| AssignmentStoreError::Io {
                action: "create",
                path: directory.to_owned(),
                source,
            })?;
        Ok(Self {
            directory: directory.to_owned(),
            encryptor,
        })
    }

    /// # Errors
    ///
    /// Returns [`AssignmentStoreError`] if a file exists and cannot be read.
    pub fn read(&self) -> Result<LastKnown, AssignmentStoreError> {
        let assignment = match self.read_file(ASSIGNMENT_FILE)? {
            None => None,
            Some(bytes) => {
                let json = self.decrypt(&bytes)?;
                Some(Arc::new(self.parse(ASSIGNMENT_FILE, &json)?))
            }
        };
        let offline_restarts = match self.read_file(OFFLINE_RESTARTS_FILE)? {
            None => OfflineRestarts::new(),
            Some(json) => self.parse(OFFLINE_RESTARTS_FILE, &json)?,
        };
        Ok(LastKnown {
            assignment,
            offline_restarts,
        })
    }

    /// Writes the assignment, and returns once it is durable.
    ///
    /// # Errors
    ///
    /// Returns [`AssignmentStoreError::Io`]. The previous file is left intact.
    pub fn write(&self, assignment: &Assignment) -> Result<(), AssignmentStoreError> {
        let json = self.to_json(ASSIGNMENT_FILE, assignment)?;
        let encrypted = self
            .encryptor
            .encrypt(&json)
            .map_err(self.encryption_error("encrypt"))?;
        let header = Header {
            version: FORMAT_VERSION,
            checksum: crc32fast::hash(&encrypted),
        };
        let mut bytes = self.to_json(ASSIGNMENT_FILE, &header)?;
        bytes.push(b'\n');
        bytes.extend(encrypted);
        self.replace(ASSIGNMENT_FILE, &bytes)
    }

    /// Writes the restarts, and returns once they are durable.
    ///
    /// # Errors
    ///
    /// Returns [`AssignmentStoreError::Io`]. The previous file is left intact.
    pub(crate) fn write_offline_restarts(
        &self,
        restarts: &OfflineRestarts,
    ) -> Result<(), AssignmentStoreError> {
        let json = self.to_json(OFFLINE_RESTARTS_FILE, restarts)?;
        self.replace(OFFLINE_RESTARTS_FILE, &json)
    }

    fn read_file(&self, name: &str) -> Result<Option<Vec<u8>>, AssignmentStoreError> {
        let path = self.directory.join(name);
        match fs::read(&path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(AssignmentStoreError::Io {
                action: "read",
                path,
                source,
            }),
        }
    }

    fn decrypt(&self, bytes: &[u8]) -> Result<Vec<u8>, AssignmentStoreError> {
        let damaged = |reason| AssignmentStoreError::Damaged {
            path: self.directory.join(ASSIGNMENT_FILE),
            reason,
        };
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let (header, encrypted) = bytes.split_at(end.ok_or_else(|| damaged("it is truncated"))?);
        let encrypted = encrypted.get(1..).unwrap_or_default();
        let header: Header = self.parse(ASSIGNMENT_FILE, header)?;
        if header.version != FORMAT_VERSION {
            return Err(damaged("it was written by another version of wharfie"));
        }
        if header.checksum != crc32fast::hash(encrypted) {
            return Err(damaged("its checksum is wrong"));
        }
        self.encryptor
            .decrypt(encrypted)
            .map_err(self.encryption_error("decrypt"))
    }

    fn encryption_error(
        &self,
        action: &'static str,
    ) -> impl FnOnce(EncryptionError) -> AssignmentStoreError {
        let path = self.directory.join(ASSIGNMENT_FILE);
        move |source| AssignmentStoreError::Encryption {
            action,
            path,
            source,
        }
    }

    fn parse<T: for<'a> Deserialize<'a>>(
        &self,
        name: &str,
        json: &[u8],
    ) -> Result<T, AssignmentStoreError> {
        serde_json::from_slice(json).map_err(|error| self.json_error(name, error))
    }

    fn to_json<T: Serialize>(
        &self,
        name: &str,
        value: &T,
    ) -> Result<Vec<u8>, AssignmentStoreError> {
        serde_json::to_vec(value).map_err(|error| self.json_error(name, error))
    }

    fn json_error(&self, name: &str, cause: serde_json::Error) -> AssignmentStoreError {
        let path = self.directory.join(name);
        AssignmentStoreError::Json { path, cause }
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), AssignmentStoreError> {
        let path = self.directory.join(name);
        durable::replace(&path, bytes).map_err(|source| AssignmentStoreError::Io {
            action: "write",
            path: path.clone(),
            source,
        })
    }
}

/// Assignments that have been persisted.
pub struct StoredAssignments {
    /// Assignments received from a manager since this process started.
    pub from_manager_rx: watch::Receiver<Arc<Assignment>>,
    /// The same assignments, preceded by the last assignment of an earlier process.
    pub last_known_rx: watch::Receiver<Arc<Assignment>>,
}

/// Persists each assignment before the node acts on it. If several arrive during a write, only the
/// last is persisted. A host without a cluster has its manager's log, and stores no assignments.
///
/// On a full disk, the node acts on an assignment that was not persisted. The write is retried, because
/// a node that restarts with an older assignment routes connections to containers that are gone.
pub fn store_assignments(
    store: AssignmentStore,
    last_known: Option<Arc<Assignment>>,
    mut assignment_rx: watch::Receiver<Arc<Assignment>>,
) -> StoredAssignments {
    let (from_manager_tx, from_manager_rx) = watch::channel(Arc::<Assignment>::default());
    let (last_known_tx, last_known_rx) = watch::channel(last_known.unwrap_or_default());
    tasks::spawn(async move {
        loop {
            let assignment = assignment_rx.borrow_and_update().clone();
            let mut failed = None;
            if assignment.generation > 0 {
                if !assignment.managers.is_empty() {
                    let (store, assignment) = (store.clone(), assignment.clone());
                    failed =
                        attempt("assignment", Arc::new(move || store.write(&assignment))).await;
                }
                last_known_tx.send_replace(assignment.clone());
                from_manager_tx.send_replace(assignment);
            }
            if retry_until_changed(failed, &mut assignment_rx)
                .await
                .is_err()
            {
                return;
            }
        }
    });
    StoredAssignments {
        from_manager_rx,
        last_known_rx,
    }
}

/// Stores the restarts each time they change.
pub async fn store_offline_restarts(
    store: AssignmentStore,
    mut offline_restart_rx: watch::Receiver<OfflineRestarts>,
) {
    let mut failed = None;
    while retry_until_changed(failed, &mut offline_restart_rx)
        .await
        .is_ok()
    {
        let store = store.clone();
        let restarts = offline_restart_rx.borrow_and_update().clone();
        let write = Arc::new(move || store.write_offline_restarts(&restarts));
        failed = attempt("container restarts", write).await;
    }
}

/// A blocking write of one of the files.
type Write = Arc<dyn Fn() -> Result<(), AssignmentStoreError> + Send + Sync>;

/// Performs a write, and returns it if it has failed.
async fn attempt(subject: &str, write: Write) -> Option<Write> {
    let error = perform(write.clone()).await?;
    warn!(error = %ErrorChain(&error), "cannot store {subject}; retrying");
    Some(write)
}

async fn perform(write: Write) -> Option<AssignmentStoreError> {
    // The task is only canceled when the process exits.
    tasks::spawn_blocking(move || write()).await.ok()?.err()
}

/// Waits for a new value, and meanwhile retries the failed write of the current one. A write in
/// progress is never abandoned, so that it cannot overtake the next.
async fn retry_until_changed<T>(
    mut failed: Option<Write>,
    value_rx: &mut watch::Receiver<T>,
) -> Result<(), watch::error::RecvError> {
    while let Some(write) = failed {
        if let Ok(changed) = timeout(RETRY_INTERVAL, value_rx.changed()).await {
            return changed;
        }
        failed = perform(write.clone()).await.map(|_| write);
    }
    value_rx.changed().await
}

#[cfg(test)]
mod tests;
