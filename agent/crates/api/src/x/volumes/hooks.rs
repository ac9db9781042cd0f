//! Runs a container's `backup.before` and `backup.after` commands in strict alternation.
//!
//! Backups take turns, because the `after` command of one would undo the `before` command of another.
//! A record on disk lets the next process wait for `before` and run `after`, if this one dies.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tracing::warn;
use wharfie_api_types::x::host::ContainerHooks;
use wharfie_host::run_hook;
use wharfie_model::container::Hook;
use wharfie_sys::clock::wall_time;
use wharfie_sys::{durable, if_exists, tasks};

use crate::Context;
use crate::error::EngineError;

/// A directory in the data root, with a [`Record`] for each container.
const RECORDS: &str = "due-after-copy";
/// A file in the container's directory.
const LOCK: &str = "backup.lock";
/// Maximum wait for another backup of the same container.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(flatten)]
    target: ContainerHooks,
    /// Identifies this backup in the idempotency keys of its commands.
    number: Option<u64>,
}

/// A container's turn in a backup. It ends with [`run_after`](Self::run_after).
pub(super) struct DueHooks {
    record: Record,
    _lock: File,
}

impl DueHooks {
    /// Waits for other backups of the container, and records that its `after` command is due.
    pub(super) async fn begin(
        context: &Context,
        target: ContainerHooks,
    ) -> Result<Self, EngineError> {
        let _lock = lock(context, &target).await.map_err(|error| match error {
            TryLockError::WouldBlock => EngineError::Conflict(format!(
                "{}: another backup is in progress: try again when it has finished",
                target.service
            )),
            TryLockError::Error(error) => EngineError::internal(&error),
        })?;
        let number = Some(wall_time().as_nanos());
        let due = Self {
            record: Record { target, number },
            _lock,
        };
        (due.save(context)).map_err(|error| EngineError::internal(&error))?;
        Ok(due)
    }

    pub(super) async fn run_before(&self, context: &Context) -> Result<(), String> {
        let command = &self.record.target.hooks.before;
        self.run(context, "backup.before", command).await
    }

    pub(super) async fn run_after(self, context: &Context) -> Result<(), String> {
        let command = &self.record.target.hooks.after;
        let result = self.run(context, "backup.after", command).await;
        // If the record stays, the next start resumes the commands once more.
        let _ = std::fs::remove_file(self.file(context));
        result
    }

    async fn run(&self, context: &Context, kind: &str, command: &[String]) -> Result<(), String> {
        if command.is_empty() {
            return Ok(());
        }
        let Record { target, number } = &self.record;
        let hook = Hook {
            command: command.to_vec(),
            ..Hook::default()
        };
        let container = &target.container;
        let result = run_hook(&context.containers, container, kind, *number, &hook, None).await;
        result.map_err(|error| {
            warn!(%container, %error, "a backup command failed");
            format!("{}: {}", target.service, error.reason)
        })
    }

    async fn load(context: &Context, file: &Path) -> io::Result<Self> {
        let record: Record = serde_json::from_slice(&std::fs::read(file)?)?;
        let _lock = lock(context, &record.target).await?;
        Ok(Self { record, _lock })
    }

    fn save(&self, context: &Context) -> io::Result<()> {
        std::fs::create_dir_all(context.data_root.join(RECORDS))?;
        durable::replace(&self.file(context), &serde_json::to_vec(&self.record)?)
    }

    fn file(&self, context: &Context) -> PathBuf {
        let container = self.record.target.container.as_str();
        context.data_root.join(RECORDS).join(container)
    }
}

async fn lock(context: &Context, target: &ContainerHooks) -> Result<File, TryLockError> {
    let path = context.containers.directory(&target.container).join(LOCK);
    let file = File::create(&path).map_err(|error| {
        let message = format!("cannot create {}: {error}", path.display());
        TryLockError::Error(io::Error::new(error.kind(), message))
    })?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                sleep(LOCK_POLL_INTERVAL).await
            }
            result => return result.map(|()| file),
        }
    }
}

/// Finishes, in the background, the commands of the backups that ended with the previous process.
pub(super) async fn resume_all(context: &Arc<Context>) {
    for file in if_exists::entries_or_warn(context.data_root.join(RECORDS)) {
        match DueHooks::load(context, &file.path()).await {
            Ok(due) => {
                let context = context.clone();
                // Failures are logged.
                tasks::spawn(async move {
                    let _ = due.run_before(&context).await;
                    let _ = due.run_after(&context).await;
                });
            }
            // The container is gone.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                drop(std::fs::remove_file(file.path()))
            }
            Err(error) => {
                warn!(%error, "cannot read the command to run after an interrupted backup")
            }
        }
    }
}
