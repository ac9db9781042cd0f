//! The job that keeps a directory of backup files, as configured by `backup` in the node's settings.
//!
//! ```text
//! leader: is the newest file old enough? ─► NAME.new ─► NAME ─► the oldest files are deleted
//! ```
//!
//! The time of the last backup is derived from the files, so a restart or a leader change does not
//! affect the schedule. Each manager checks its own directory; a shared directory yields a single
//! series of backups.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::Command;
use tokio::sync::oneshot;
use tokio_util::io::SyncIoBridge;
use tracing::{info, warn};
use wharfie_backup::{read_passphrase, store_file};
use wharfie_compose::settings::BackupSettings;
use wharfie_model::alert::BackupFailure;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;
use wharfie_sys::time_format;

use crate::Context;
use crate::error::EngineError;
use crate::x::cluster_backup::{self, BackupContents};

const PREFIX: &str = "wharfie-";
const SUFFIX: &str = ".backup";
/// Upper bound on the time between checks. Short backup intervals are checked more often.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(60);
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// With daily backups: after 10 minutes, 100 minutes, 17 hours, and then once a day.
const BACKOFF_FACTOR: u32 = 10;
/// Size of the buffer for data waiting to be written to disk.
const BUFFER_BYTES: usize = 256 << 10;

/// Writes a backup if one is due.
pub(super) async fn back_up(
    context: &Arc<Context>,
    settings: &BackupSettings,
) -> Result<(), EngineError> {
    let (now, directory) = (wall_time(), &settings.directory);
    let result = match existing(directory) {
        Ok(names) if !is_due(&names, now, settings.interval) => Ok(()),
        Ok(_) => make(context, settings, now)
            .await
            .map(|name| info!(directory = %directory.display(), name, "backed up the cluster")),
        Err(error) => Err(error.to_string()),
    };
    record(context, result.as_ref().err()).await;
    result.map_err(|reason| {
        let directory = directory.display();
        EngineError::Internal(format!(
            "cannot back up the cluster to {directory}: {reason}"
        ))
    })
}

/// Stores the outcome in the state if it has changed, so that a failure becomes an alert.
async fn record(context: &Context, reason: Option<&String>) {
    let failure = reason.map(|reason| BackupFailure {
        node: context.node.clone(),
        reason: reason.clone(),
    });
    if context.state().alerts.backup_failure == failure {
        return;
    }
    let command = Command::RecordScheduledBackup { failure };
    if let Err(error) = context.command(command).await {
        warn!(%error, "cannot record the outcome of the backup");
    }
}

/// Returns the time until the next check. `failed_after` is the delay before an attempt that has just failed. Each attempt may
/// stop containers, so retries quickly back off to the backup interval.
pub(super) fn delay(interval: Duration, failed_after: Option<Duration>) -> Duration {
    let pause = (interval / 10).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
    let longer = failed_after.map_or(pause, |delay| delay.saturating_mul(BACKOFF_FACTOR));
    longer.min(interval).max(pause)
}

/// Creates a backup and deletes the oldest ones. Returns the new backup's file name.
async fn make(
    context: &Arc<Context>,
    settings: &BackupSettings,
    now: Timestamp,
) -> Result<String, String> {
    let name = file_name(now);
    let path = settings.directory.join(&name);
    let passphrase_file = settings.passphrase_file.clone();
    let contents = BackupContents {
        volumes: settings.volumes,
        images: settings.images,
    };
    let (reader, writer) = tokio::io::duplex(BUFFER_BYTES);
    let (complete_tx, complete_rx) = oneshot::channel::<()>();
    let input = SyncIoBridge::new(reader);
    let storing = tasks::spawn_blocking(move || {
        let passphrase = passphrase_file
            .as_deref()
            .map(read_passphrase)
            .transpose()?;
        let input = CompleteReader {
            input,
            complete_rx: Some(complete_rx),
        };
        store_file(input, &path, passphrase.as_deref())
    });
    let writing = async {
        let written = cluster_backup::write(context, contents, writer).await;
        if written.is_ok() {
            // Sending fails if storing the backup has already failed.
            let _ = complete_tx.send(());
        } else {
            drop(complete_tx);
        }
        written
    };
    let (written, stored) = tokio::join!(writing, storing);
    // A full disk also aborts the archive, so report it as the root cause.
    match (stored, written) {
        (Ok(Err(error)), Ok(())) => return Err(error.to_string()),
        (Ok(Err(error)), Err(_)) if error.kind() != io::ErrorKind::UnexpectedEof => {
            return Err(error.to_string());
        }
        (_, Err(error)) => return Err(error.to_string()),
        (Err(error), _) => return Err(error.to_string()),
        (Ok(Ok(())), Ok(())) => {}
    }
    let names = existing(&settings.directory).map_err(|error| error.to_string())?;
    let state = context.state();
    if settings.volumes {
        for data in cluster_backup::omitted_data(&state) {
            warn!(name, "the backup does not contain {data}");
        }
    }
    // The oldest files predate the loss and are the only ones that contain the lost volume.
    let is_any_lost = state.volumes.values().any(|volume| volume.copies.is_lost());
    let protected = if settings.volumes && is_any_lost {
        settings.keep
    } else {
        0
    };
    let rotated = names.get(protected..).unwrap_or_default();
    for old in surplus(rotated, &name, settings.keep) {
        let removed = fs::remove_file(settings.directory.join(old));
        removed.map_err(|error| format!("cannot delete {old}: {error}"))?;
    }
    Ok(name)
}

/// Reader that ends with an error unless the archive is complete, so that a partial file never
/// looks complete.
struct CompleteReader<R> {
    input: R,
    complete_rx: Option<oneshot::Receiver<()>>,
}

impl<R: io::Read> io::Read for CompleteReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        if read == 0
            && !buffer.is_empty()
            && let Some(complete_rx) = self.complete_rx.take()
        {
            let complete = complete_rx.blocking_recv();
            complete.map_err(|_| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        }
        Ok(read)
    }
}

/// Returns the names of all complete backups, oldest first. Deletes unfinished files left by an
/// earlier process.
fn existing(directory: &Path) -> io::Result<Vec<String>> {
    fs::create_dir_all(directory)?;
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !name.starts_with(PREFIX) {
            continue;
        }
        if name.ends_with(SUFFIX) {
            names.push(name);
        } else if name.ends_with(".backup.new") {
            fs::remove_file(directory.join(name))?;
        }
    }
    names.sort();
    Ok(names)
}

/// Returns a name like `wharfie-2026-12-20T23-30-59Z.backup`. Names sort chronologically.
fn file_name(at: Timestamp) -> String {
    let time = time_format::rfc3339_seconds(at).replace(':', "-");
    format!("{PREFIX}{time}{SUFFIX}")
}

/// Returns whether no backup was made within the interval. A backup dated in the future was made
/// with a wrong clock.
fn is_due(names: &[String], now: Timestamp, interval: Duration) -> bool {
    let nanos = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX);
    let oldest = Timestamp::from_nanos(now.as_nanos().saturating_sub(nanos));
    let (oldest, newest) = (file_name(oldest), file_name(now));
    !names.iter().any(|name| *name > oldest && *name <= newest)
}

/// Returns the backups to delete. Backups that sort after `latest` were made with a wrong clock and
/// are deleted first.
fn surplus<'a>(names: &'a [String], latest: &str, keep: usize) -> Vec<&'a String> {
    let (misdated, others): (Vec<_>, Vec<_>) =
        names.iter().partition(|name| name.as_str() > latest);
    let oldest_first = misdated.into_iter().chain(others);
    oldest_first
        .take(names.len().saturating_sub(keep))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const NOW: Timestamp = Timestamp::from_nanos(1_700_000_000_000_000_000);

    #[test]
    fn retries_back_off_to_the_backup_interval() {
        let first = delay(HOUR * 24, None);
        let delays = std::iter::successors(Some(first), |last| Some(delay(HOUR * 24, Some(*last))));
        let minutes = Vec::from_iter(delays.take(6).map(|delay| delay.as_secs() / 60));
        assert_eq!(minutes, [1, 10, 100, 1000, 1440, 1440]);
    }

    #[test]
    fn a_backup_is_due_when_the_newest_one_is_older_than_the_interval() {
        let check = |ages: &[u32], expected: bool| {
            let nanos = |age: &u32| NOW.as_nanos() - (HOUR * *age).as_nanos() as u64;
            let at = ages.iter().map(|age| Timestamp::from_nanos(nanos(age)));
            let names: Vec<String> = at.map(file_name).collect();
            assert_eq!(is_due(&names, NOW, HOUR * 24), expected, "{ages:?}");
        };
        check(&[], true);
        check(&[50, 23], false);
        check(&[50, 25], true);
        let future = file_name(NOW.plus(HOUR));
        assert!(is_due(&[future], NOW, HOUR * 24));
    }

    #[test]
    fn keeps_the_newest_backups_and_deletes_unfinished_files() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| fs::write(directory.path().join(name), "").unwrap();
        let (first, second) = (file_name(NOW), file_name(NOW.plus(HOUR)));
        file(&second);
        file(&first);
        file("wharfie-x.backup.new");
        file("notes.txt");
        let names = existing(directory.path()).unwrap();
        assert_eq!(names, [first.clone(), second.clone()]);
        assert_eq!(surplus(&names, &second, 1), [&first]);
        assert!(surplus(&names, &second, 7).is_empty());
        // The clock was ahead, and has been corrected.
        assert_eq!(surplus(&names, &first, 1), [&second]);
        assert!(!directory.path().join("wharfie-x.backup.new").exists());
        assert!(directory.path().join("notes.txt").exists());
    }
}
