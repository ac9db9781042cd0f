//! Runs one restic process, and gives up on a repository that does not respond.
//!
//! restic has no overall timeout, and retries a request for many minutes. A transfer may rightly take
//! hours, so the limit applies to the time in which the process reads next to nothing.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Deserialize;
use thiserror::Error;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use wharfie_sys::tasks;

const STALL_TIMEOUT: Duration = Duration::from_secs(45);
const MIN_PROGRESS_BYTES: u64 = 16 << 10;
/// How long an interrupted restic may take to remove its lock.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of lines that an error shows. The first one usually has the cause, and the last ones the result.
const MAX_ERROR_LINES: usize = 5;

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
    #[error("unexpected output from restic: {0}")]
    Output(String),
}

impl ResticError {
    /// restic has distinct exit codes only since 0.17.
    pub(super) fn says(&self, text: &str) -> bool {
        matches!(self, Self::Failed { message, .. } if message.contains(text))
    }
}

/// Returns the standard output. `redact` removes credentials from a line of an error.
pub(super) async fn run(
    mut command: Command,
    input: &[u8],
    redact: impl Fn(&str) -> String,
) -> Result<Vec<u8>, ResticError> {
    let child = command
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| match error.kind() {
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
    let (mut output, mut lines) = (Vec::new(), Vec::new());
    let read_output = async {
        match stdout {
            Some(stdout) => stdout.read_to_end(&mut output).await,
            None => Ok(0),
        }
    };
    let read_errors = async {
        let mut stderr = BufReader::new(stderr.ok_or(io::ErrorKind::BrokenPipe)?).split(b'\n');
        while let Some(line) = stderr.next_segment().await? {
            lines.extend(message(&line).map(|text| format!("{:.300}", redact(&text))));
            if lines.len() > MAX_ERROR_LINES {
                lines.remove(1);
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
    match status {
        Some(status) if status.success() => Ok(output),
        Some(status) if lines.is_empty() => Err(ResticError::Failed {
            message: status.to_string(),
            output,
        }),
        Some(_) => {
            lines.dedup_by(|one, other| one.contains("retrying") && other.contains("retrying"));
            Err(ResticError::Failed {
                message: lines.join("; "),
                output,
            })
        }
        None => Err(ResticError::Stalled(
            lines
                .last()
                .map_or_else(String::new, |line| format!(": {line}")),
        )),
    }
}

/// Returns the text of a line on standard error, unless it is part of a stack trace.
fn message(line: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Json {
        message: String,
    }
    let text = serde_json::from_slice::<Json>(line).map_or_else(
        |_| String::from_utf8_lossy(line).into_owned(),
        |it| it.message,
    );
    let is_noise = text.starts_with('\t')
        || !text.trim().contains(' ')
        || text.starts_with("Is there a repository");
    (!is_noise).then(|| {
        text.trim()
            .trim_start_matches("Fatal: ")
            .replace('\n', "; ")
    })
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
