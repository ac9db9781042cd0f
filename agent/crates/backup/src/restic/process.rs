//! Runs one restic process, and gives up on a repository that does not respond.
//!
//! restic has no overall timeout, and retries a request for many minutes. A transfer may rightly take
//! hours, so the limit applies to the time in which the process reads next to nothing.
//!
//! Its exit status does not tell the whole result: see [`Output`].

use std::io;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use wharfie_sys::sandbox::Sandbox;
use wharfie_sys::tasks;

use super::stderr::{Stderr, summary};

const STALL_TIMEOUT: Duration = Duration::from_secs(45);
const MIN_PROGRESS_BYTES: u64 = 16 << 10;
/// How long an interrupted restic may take to remove its lock.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Error)]
pub enum ResticError {
    #[error("restic is not installed: install the `restic` package, version 0.14 or later")]
    NotInstalled,
    #[error("cannot run restic: {0}")]
    Io(#[from] io::Error),
    #[error("restic: {message}")]
    Failed { message: String, output: Vec<u8> },
    #[error("the repository does not respond{0}")]
    Stalled(String),
    #[error("data is missing from the repository, which `restic check` can confirm: {0}")]
    Missing(String),
    #[error("restic has stored an incomplete snapshot: {message}")]
    Partial { id: String, message: String },
    #[error("the storage has not deleted snapshot {0}")]
    NotDeleted(String),
    #[error("unexpected output from restic: {0}")]
    Output(String),
}

impl ResticError {
    pub fn is_wrong_password(&self) -> bool {
        self.says("wrong password")
    }

    /// restic has distinct exit codes only since 0.17.
    pub(super) fn says(&self, text: &str) -> bool {
        matches!(self, Self::Failed { message, .. } if message.contains(text))
    }
}

/// The result of a process that has exited with 0.
pub(super) struct Output {
    pub(super) stdout: Vec<u8>,
    /// The lines on standard error that are not known to be harmless.
    pub(super) warnings: Vec<String>,
}

impl Output {
    /// Returns the standard output, unless there are warnings.
    pub(super) fn complete(self) -> Result<Vec<u8>, ResticError> {
        if self.warnings.is_empty() {
            return Ok(self.stdout);
        }
        Err(ResticError::Failed {
            message: summary(&self.warnings),
            output: self.stdout,
        })
    }
}

/// `redact` removes credentials from a line of an error.
pub(super) async fn run(
    sandbox: &Sandbox,
    mut command: Command,
    input: &[u8],
    redact: impl Fn(&str) -> String,
) -> Result<Output, ResticError> {
    command.stderr(Stdio::piped()).kill_on_drop(true);
    let child = sandbox.spawn(command).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => ResticError::NotInstalled,
        _ => error.into(),
    })?;
    let mut guard = Interrupter(None);
    let child = guard.0.insert(child);
    // The pipes stay with the child, so that it can still write when it is interrupted.
    let (pid, stdout, stderr) = (child.id(), child.stdout.as_mut(), child.stderr.as_mut());
    if let Some(mut stdin) = child.stdin.take() {
        // If restic has exited, it has said why.
        let _ = stdin.write_all(input).await;
    }
    let (mut output, mut errors) = (Vec::new(), Stderr::default());
    let read_output = async {
        match stdout {
            Some(stdout) => Ok(stdout.read_to_end(&mut output).await?),
            None => Ok(0),
        }
    };
    let read_errors = async {
        let mut stderr =
            BufReader::new(stderr.ok_or(io::Error::from(io::ErrorKind::BrokenPipe))?).split(b'\n');
        while let Some(line) = stderr.next_segment().await? {
            errors.push(&line, &redact);
            if let Some(line) = errors.missing_for_good() {
                return Err(ResticError::Missing(line.to_owned()));
            }
        }
        Ok(())
    };
    let status = tokio::select! {
        ended = async { tokio::try_join!(read_output, read_errors) } => {
            ended?;
            Some(child.wait().await?)
        }
        () = stalled(pid) => None,
    };
    match (status, errors.missing()) {
        (Some(status), _) if status.success() => Ok(Output {
            stdout: output,
            warnings: errors.warnings(),
        }),
        (_, Some(line)) => Err(ResticError::Missing(line.to_owned())),
        (Some(status), None) => Err(ResticError::Failed {
            message: errors.summary().unwrap_or_else(|| status.to_string()),
            output,
        }),
        (None, None) => Err(ResticError::Stalled(
            (errors.last()).map_or_else(String::new, |line| format!(": {line}")),
        )),
    }
}

/// Never returns on a kernel without I/O accounting. Source: proc_pid_io(5).
async fn stalled(pid: Option<u32>) {
    let bytes_read = || {
        let text = std::fs::read_to_string(format!("/proc/{}/io", pid?)).ok()?;
        text.lines()
            .find_map(|line| line.strip_prefix("rchar: ")?.parse::<u64>().ok())
    };
    let (mut known, mut since) = (0, Instant::now());
    while since.elapsed() < STALL_TIMEOUT {
        sleep(Duration::from_secs(1)).await;
        match bytes_read() {
            Some(bytes) if bytes < known + MIN_PROGRESS_BYTES => {}
            bytes => (known, since) = (bytes.unwrap_or(known), Instant::now()),
        }
    }
}

/// Interrupts restic on drop. If it were killed, its lock would stay in the repository.
struct Interrupter(Option<Child>);

impl Drop for Interrupter {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take()
            && let Some(pid) = child.id()
            && kill(Pid::from_raw(pid.cast_signed()), Signal::SIGINT).is_ok()
            && Handle::try_current().is_ok()
        {
            tasks::spawn(async move { timeout(EXIT_TIMEOUT, child.wait()).await });
        }
    }
}
