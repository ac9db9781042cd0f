//! An interactive session with a process in a container. Forwards input and prints output until the
//! process exits.
//!
//! ```text
//! stdin ──► connection ──► process          SIGWINCH ──► resize
//! stdout ◄── raw or multiplexed ◄── connection
//! ```

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::select_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt, WriteHalf};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use wharfie_api_types::detach::{DetachScanner, ScannedInput};
use wharfie_client::{ApiError, Attached, Client, Demultiplexer, Hijacked, escape, url};
use wharfie_output as output;
use wharfie_output::terminal::{self, RawMode, Size};

use crate::error::CliError;

mod container;

pub use container::{AfterExit, AttachedOutputs, ContainerSession, SignalTarget};
pub use wharfie_api_types::detach::DetachKeys;

const INPUT_RETRY_DELAY: Duration = Duration::from_millis(5);

/// Whether the process has a TTY, and whether the user has a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TtyMode {
    /// The process has a TTY, which is connected to the user's terminal.
    Interactive,
    /// The process has no TTY.
    None,
    /// The process has a TTY, but the user has no terminal.
    RemoteOnly,
}

/// The input of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StdinMode {
    /// Standard input is forwarded until these keys are typed on a terminal.
    Forwarded(DetachKeys),
    Closed,
}

/// How a session ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// The process closed its output.
    Closed,
    /// The user typed the detach keys. The process keeps running.
    Detached,
}

/// Returns `Interactive` if standard input and standard output are both a terminal, unless `no_tty`
/// is set.
pub fn tty_mode(no_tty: bool) -> TtyMode {
    use std::io::IsTerminal;

    if !no_tty && io::stdin().is_terminal() && output::stdout_is_terminal() {
        TtyMode::Interactive
    } else {
        TtyMode::None
    }
}

/// Runs the session until the process closes its output or the user detaches.
///
/// `resize_path` is the API path that receives the size of the terminal (`…/resize`).
pub async fn run(
    client: &Client,
    attached: Attached,
    tty: TtyMode,
    stdin: StdinMode,
    resize_path: &str,
) -> Result<SessionEnd, CliError> {
    let is_interactive = tty == TtyMode::Interactive;
    let raw_mode = if is_interactive && stdin != StdinMode::Closed {
        Some(RawMode::enter()?)
    } else {
        None
    };
    let confirms_end = attached.confirms_end;
    let (mut reader, writer) = tokio::io::split(attached.connection);
    let (end_tx, end_rx) = oneshot::channel();
    match stdin {
        StdinMode::Forwarded(keys) => {
            // Without a terminal the input may be a file, which may contain the key sequence.
            let keys = if is_interactive {
                keys
            } else {
                DetachKeys::default()
            };
            drop(tokio::spawn(forward_input(writer, keys, end_tx)));
        }
        // Dropping the writer would send EOF to the process.
        StdinMode::Closed => drop(tokio::spawn(async move {
            let _open = (writer, end_tx);
            std::future::pending::<()>().await;
        })),
    }
    let mut resizes = signal(SignalKind::window_change())?;
    if is_interactive {
        resize(client, resize_path).await;
    }
    let mut demultiplexer = Demultiplexer::default();
    let mut buffer = vec![0; 32 * 1024];
    let ended_by_input = async {
        match end_rx.await {
            Ok(end) => end,
            // The sender is dropped at EOF. The session continues until the process exits.
            Err(_) => std::future::pending().await,
        }
    };
    tokio::pin!(ended_by_input);
    let end = loop {
        tokio::select! {
            end = &mut ended_by_input => break end.context("cannot read standard input")?,
            count = reader.read(&mut buffer) => match count {
                Ok(0) | Err(_) if demultiplexer.is_within_frame() || (confirms_end && !demultiplexer.is_confirmed()) => {
                    return Err(CliError::new("the connection to the container was lost: the output is incomplete"));
                }
                // The node may reset the connection after the exit; all output has arrived by then.
                Ok(0) | Err(_) => break SessionEnd::Closed,
                Ok(count) => {
                    let bytes = buffer.get(..count).unwrap_or_default();
                    if tty == TtyMode::None {
                        demultiplexer.print(bytes);
                    } else {
                        output::raw_stdout(bytes);
                    }
                }
            },
            Some(()) = resizes.recv(), if is_interactive => resize(client, resize_path).await,
        }
    };
    drop(raw_mode);
    Ok(end)
}

/// Forwards standard input until EOF, which also closes the process's input, or until the detach
/// keys are typed. The detach keys or an error end the session.
async fn forward_input(
    mut writer: WriteHalf<Hijacked>,
    keys: DetachKeys,
    end_tx: oneshot::Sender<io::Result<SessionEnd>>,
) {
    let mut stdin = tokio::io::stdin();
    let mut scanner = DetachScanner::new(keys);
    let mut buffer = vec![0; 32 * 1024];
    let end = loop {
        let count = match stdin.read(&mut buffer).await {
            Ok(0) => break None,
            Ok(count) => count,
            // Another program has made the shared descriptor non-blocking.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                tokio::time::sleep(INPUT_RETRY_DELAY).await;
                continue;
            }
            Err(error) => break Some(Err(error)),
        };
        let scanned = scanner.scan(buffer.get(..count).unwrap_or_default());
        let (ScannedInput::Forward(bytes) | ScannedInput::Detach(bytes)) = &scanned;
        // A process may stop reading its input and keep running.
        if writer.write_all(bytes).await.is_err() || writer.flush().await.is_err() {
            break None;
        }
        if matches!(scanned, ScannedInput::Detach(_)) {
            break Some(Ok(SessionEnd::Detached));
        }
    };
    // Either call fails only if the session has already ended.
    match end {
        Some(end) => drop(end_tx.send(end)),
        None => drop(writer.shutdown().await),
    }
}

/// Number of interrupts after which the container is assumed to ignore them, as in the Docker CLI.
const MAX_INTERRUPTIONS: u32 = 3;

/// Forwards signals to a container. Returns if they cannot be handled, or if the container ignores
/// the user's interrupts.
pub(crate) async fn forward_signals(client: &Client, container: &str) -> CliError {
    let forwarded = [
        ("SIGINT", SignalKind::interrupt()),
        ("SIGTERM", SignalKind::terminate()),
        ("SIGHUP", SignalKind::hangup()),
        ("SIGQUIT", SignalKind::quit()),
        ("SIGUSR1", SignalKind::user_defined1()),
        ("SIGUSR2", SignalKind::user_defined2()),
    ];
    let listeners: io::Result<Vec<_>> = forwarded
        .into_iter()
        .map(|(name, kind)| Ok((name, signal(kind)?)))
        .collect();
    let mut listeners = match listeners {
        Ok(listeners) => listeners,
        Err(error) => return error.into(),
    };
    let mut interruptions = 0;
    loop {
        let next = listeners.iter_mut().map(|(name, listener)| {
            Box::pin(async move {
                listener.recv().await;
                *name
            })
        });
        let name = select_all(next).await.0;
        interruptions += u32::from(matches!(name, "SIGINT" | "SIGTERM"));
        if interruptions >= MAX_INTERRUPTIONS {
            let container = container.get(..12).unwrap_or(container);
            return CliError::new("got 3 SIGTERM/SIGINTs, forcefully exiting").hint(format!(
                "The container ignores the signals and keeps running. Stop it with `wharfie container stop {container}`."
            ));
        }
        let send = async |action: &str| {
            let path = format!("/containers/{}/{action}", escape(container));
            (client.call(hyper::Method::POST, &url(&path, &[("signal", name)]))).await
        };
        // A container that is not running may be waiting to start, and must not start later.
        if send("kill").await.is_err() && matches!(name, "SIGINT" | "SIGTERM" | "SIGHUP") {
            match send("stop").await {
                // The container has just exited, which the caller detects.
                Err(error) if error.status() == Some(404) => {}
                Err(error) => output::note(format!(
                    "warning: cannot stop the container, which may still be running: {error}"
                )),
                Ok(()) => {}
            }
        }
    }
}

async fn resize(client: &Client, path: &str) {
    if let Some(size) = terminal::size(io::stdout()) {
        resize_to(client, path, size).await;
    }
}

/// Briefly resizes the process's terminal so that the program redraws its screen, which the user
/// has not seen yet.
async fn redraw(client: &Client, path: &str) {
    if let Some(size) = terminal::size(io::stdout()) {
        let other = Size {
            columns: size.columns.saturating_add(1),
            rows: size.rows.saturating_add(1),
        };
        resize_to(client, path, other).await;
        resize_to(client, path, size).await;
    }
}

async fn resize_to(client: &Client, path: &str, size: Size) {
    let (rows, columns) = (size.rows.to_string(), size.columns.to_string());
    let path = url(path, &[("h", &rows), ("w", &columns)]);
    // The process may have just exited.
    let _ = client.call(hyper::Method::POST, &path).await;
}

/// Waits for SIGTERM or SIGHUP, and returns the matching exit code: 128 + the signal number. Ctrl-C
/// is not included, because in raw mode it is forwarded as a key.
pub async fn termination_signal() -> u8 {
    let (Ok(mut terminate), Ok(mut hangup)) = (
        signal(SignalKind::terminate()),
        signal(SignalKind::hangup()),
    ) else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = terminate.recv() => 128 + 15,
        _ = hangup.recv() => 128 + 1,
    }
}

/// Converts a process's exit code to this command's exit code.
pub fn exit_code(code: i32) -> ExitCode {
    ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX))
}

/// Derives exit code 126 or 127 from the node's error message, as the Docker CLI does.
pub fn exec_error(error: ApiError) -> CliError {
    let text = error.to_string();
    let contains_any = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    let code = if contains_any(&["executable file not found", "no such file or directory"]) {
        127
    } else if contains_any(&["permission denied", "is a directory"]) {
        126
    } else if error.status().is_some() {
        125
    } else {
        1
    };
    CliError::from(error).code(code)
}
