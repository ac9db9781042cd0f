//! Starts a node if a command needs one and none is running.
//!
//! The node is this same binary (`wharfie agent`), run in its own session so that it outlives the
//! command and its terminal. It logs to `agent.log` in the data root.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use thiserror::Error;

use super::{ApiError, Client, Endpoint};

/// Timeout for the node to start. Recovering many containers on a loaded machine takes seconds. If
/// it takes longer, the node's log has the reason. A node that dies is detected immediately.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Exit code of a node whose data root is in use by another node. The command then waits for that
/// other node.
pub const DATA_ROOT_IN_USE: u8 = 75;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Number of log lines shown if the node fails to start.
const LOG_TAIL_LINES: usize = 10;

/// The error for a node that could not be started.
#[derive(Debug, Error)]
pub enum StartError {
    #[error("cannot determine the path of this program")]
    Program(#[source] io::Error),
    #[error("cannot write the node's log {path}")]
    Log { path: PathBuf, source: io::Error },
    #[error("cannot start the node")]
    Spawn(#[source] io::Error),
    #[error("the node exited during startup ({status}); last lines of {log}:\n{tail}", log = .log.display())]
    Died {
        status: ExitStatus,
        log: PathBuf,
        tail: String,
    },
    #[error("the node did not respond within {timeout} s; last lines of {log}:\n{tail}", timeout = START_TIMEOUT.as_secs(), log = .log.display())]
    TimedOut { log: PathBuf, tail: String },
    #[error(transparent)]
    Api(#[from] ApiError),
}

/// Starts the node unless it is already running, and returns its client once it responds.
pub async fn ensure_running(client: Client, data_root: &Path) -> Result<Client, StartError> {
    match client.probe().await {
        Ok(()) => return Ok(client),
        Err(ApiError::Unreachable { cause, .. }) if is_not_listening(&cause) => {}
        Err(error) => return Err(error.into()),
    }
    let log = super::log_path(data_root);
    let mut child = Some(spawn(client.endpoint(), data_root, &log)?);
    let started = Instant::now();
    loop {
        if client.probe().await.is_ok() {
            return Ok(client);
        }
        let ended = child.as_mut().map(Child::try_wait).transpose();
        if let Some(status) = ended.map_err(StartError::Spawn)?.flatten() {
            if client.probe().await.is_ok() {
                return Ok(client);
            }
            // Another command has concurrently started a node, which is about to respond.
            if status.code() == Some(i32::from(DATA_ROOT_IN_USE)) {
                child = None;
                continue;
            }
            return Err(StartError::Died {
                status,
                tail: tail(&log),
                log,
            });
        }
        if started.elapsed() > START_TIMEOUT {
            return Err(StartError::TimedOut {
                tail: tail(&log),
                log,
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether no process is listening: the socket is missing, or was left behind by a dead
/// node.
pub fn is_not_listening(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
    )
}

fn spawn(endpoint: &Endpoint, data_root: &Path, log: &Path) -> Result<Child, StartError> {
    let failed = |source| StartError::Log {
        path: log.to_owned(),
        source,
    };
    fs::create_dir_all(data_root).map_err(failed)?;
    let out = OpenOptions::new()
        .create(true)
        .append(true)
        .open(log)
        .map_err(failed)?;
    let err = out.try_clone().map_err(failed)?;
    let program = std::env::current_exe().map_err(StartError::Program)?;
    Command::new(program)
        .arg("agent")
        .arg("--detached")
        .arg("--host")
        .arg(endpoint.to_string())
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(err)
        .spawn()
        .map_err(StartError::Spawn)
}

/// Returns the last lines of the log, or an empty string if it cannot be read.
fn tail(log: &Path) -> String {
    use std::io::{Read, Seek, SeekFrom};

    // Enough for the last lines.
    const TAIL_BYTES: u64 = 8192;
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    let from = lines.len().saturating_sub(LOG_TAIL_LINES);
    lines.get(from..).unwrap_or_default().join("\n")
}
