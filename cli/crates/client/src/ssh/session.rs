//! One run of `ssh HOST wharfie system dial-stdio`, from the login to the end of its streams.
//!
//! ```text
//! reserve a seat ─► spawn ssh ─► HEAD /_ping ─┬─ a response ─► the session carries a request
//!                                             └─ none ───────► SshError, from ssh's exit code
//! ```
//!
//! The ping tells a failed login from a request that was lost half-way, and marks the end of the
//! login. sshd limits both the logins in progress (`MaxStartups`) and the sessions that share one
//! (`MaxSessions`); this module stays below the defaults of both.

use std::io;
use std::pin::Pin;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use thiserror::Error;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
    ReadBuf,
};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use wharfie_output as output;

use super::SshAddress;

/// sshd allows 10, and counts a session for a moment after the client has closed it.
const SESSIONS_PER_LOGIN: usize = 8;
/// sshd starts to drop connections when 10 are not authenticated yet.
const MAX_STARTING: usize = 6;

const PING: &[u8] = b"HEAD /_ping HTTP/1.1\r\nHost: wharfie\r\n\r\n";
const RESPONSE_START: &[u8] = b"HTTP/1.";
const MAX_RESPONSE_BYTES: usize = 8192;

/// How long ssh may take to exit after it has closed its output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long its last messages may take. A `ProxyCommand` can keep the pipe open after that.
const MESSAGES_TIMEOUT: Duration = Duration::from_millis(200);

/// Why a session could not be opened. ssh and the remote command have printed the details.
#[derive(Debug, Error)]
pub(crate) enum SshError {
    #[error("cannot run ssh: {0}")]
    Spawn(io::Error),
    #[error("ssh could not log in")]
    Login,
    #[error("the host has no `wharfie` in its PATH")]
    NotInstalled,
    #[error("`wharfie` on the host has failed with {0}")]
    Remote(ExitStatus),
    #[error("the host closed the session without a response")]
    Closed,
    #[error("the host's shell printed something before `wharfie` started")]
    NoisyShell,
}

impl SshError {
    fn of_exit(status: ExitStatus) -> Self {
        match status.code() {
            Some(255) => Self::Login,
            Some(127) => Self::NotInstalled,
            Some(0) | None => Self::Closed,
            Some(_) => Self::Remote(status),
        }
    }

    pub(crate) fn hint(&self, address: &SshAddress) -> String {
        let port = address.port.map(|port| format!("-p {port} "));
        let ssh = format!("ssh {}{}", port.unwrap_or_default(), address.destination);
        match self {
            Self::Spawn(_) => "Install the OpenSSH client.".to_owned(),
            Self::Login => format!("Check that `{ssh}` works."),
            Self::NotInstalled => {
                format!("Install wharfie there, so that `{ssh} wharfie version` works.")
            }
            Self::Remote(_) | Self::Closed => format!(
                "Check that `{ssh} wharfie system info` works. The user needs access to the node's socket."
            ),
            Self::NoisyShell => format!(
                "Change the shell's startup files there, so that `{ssh} true` prints nothing."
            ),
        }
    }
}

/// Whether ssh may ask the user for a password, or to confirm a host key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Prompts {
    Allowed,
    /// ssh then runs in a process group of its own, so that Ctrl-C reaches only the command, which
    /// may need its sessions to stop containers.
    Forbidden,
}

/// The standard streams of ssh(1), which exits when they are closed.
#[derive(Debug)]
pub(crate) struct Session {
    /// `None` once the client is done sending. Closing the pipe is the only way to signal that to
    /// the other side.
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
    process: Child,
    _seat: Arc<()>,
}

impl Session {
    /// Returns a session on which the node has responded.
    pub(crate) async fn open(address: &SshAddress) -> Result<Self, SshError> {
        static STARTING: Semaphore = Semaphore::const_new(MAX_STARTING);
        static LOGGED_IN: Mutex<Vec<SshAddress>> = Mutex::new(Vec::new());
        let logged_in = || LOGGED_IN.lock().unwrap_or_else(PoisonError::into_inner);

        // The semaphore is never closed.
        let _permit = STARTING.acquire().await;
        let has_login = logged_in().contains(address);
        if has_login {
            match Self::start(address, Prompts::Forbidden).await {
                // The login could not be shared, and a new one may need a password.
                Err(SshError::Login) => logged_in().retain(|other| other != address),
                outcome => return outcome,
            }
        }
        let session = Self::start(address, Prompts::Allowed).await?;
        logged_in().push(address.clone());
        Ok(session)
    }

    async fn start(address: &SshAddress, prompts: Prompts) -> Result<Self, SshError> {
        static LOGINS: Mutex<Logins> = Mutex::new(Logins(Vec::new()));
        let (login, seat) = (LOGINS.lock().unwrap_or_else(PoisonError::into_inner)).reserve();
        let spawned = command(address, login, prompts).spawn();
        let mut process = spawned.map_err(SshError::Spawn)?;
        let (Some(output), Some(messages)) = (process.stdout.take(), process.stderr.take()) else {
            return Err(SshError::Closed);
        };
        let messages = tokio::spawn(print_messages(messages));
        let mut session = Self {
            input: process.stdin.take(),
            output: BufReader::new(output),
            process,
            _seat: seat,
        };
        match session.ping().await {
            Ok(()) => Ok(session),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(SshError::NoisyShell),
            Err(_) => {
                let exit = timeout(EXIT_TIMEOUT, session.process.wait()).await;
                // The error is complete without them.
                let _ = timeout(MESSAGES_TIMEOUT, messages).await;
                Err(match exit {
                    Ok(Ok(status)) => SshError::of_exit(status),
                    Ok(Err(_)) | Err(_) => SshError::Closed,
                })
            }
        }
    }

    /// Waits for a response with any status, and consumes it.
    async fn ping(&mut self) -> io::Result<()> {
        self.write_all(PING).await?;
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            response.push(self.output.read_u8().await?);
            let is_http =
                response.starts_with(RESPONSE_START) || RESPONSE_START.starts_with(&response);
            if !is_http || response.len() > MAX_RESPONSE_BYTES {
                return Err(io::ErrorKind::InvalidData.into());
            }
        }
        Ok(())
    }
}

/// The shared logins of this process. Each session holds a reference to the login that it uses.
struct Logins(Vec<Arc<()>>);

impl Logins {
    /// Returns the number of the first login with room for a session, and the seat in it.
    fn reserve(&mut self) -> (usize, Arc<()>) {
        let mut logins = self.0.iter().enumerate();
        let free = logins.find(|(_, seats)| Arc::strong_count(seats) <= SESSIONS_PER_LOGIN);
        if let Some((number, seats)) = free {
            return (number, Arc::clone(seats));
        }
        let (number, seats) = (self.0.len(), Arc::new(()));
        self.0.push(Arc::clone(&seats));
        (number, seats)
    }
}

fn command(address: &SshAddress, login: usize, prompts: Prompts) -> Command {
    let options: &[&str] = match prompts {
        Prompts::Allowed => &[],
        Prompts::Forbidden => &["-o", "BatchMode=yes"],
    };
    let mut command = address.command_on_login(login, options);
    if prompts == Prompts::Forbidden {
        command.process_group(0);
    }
    command
        .args(["wharfie", "system", "dial-stdio"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Passes on what ssh and the remote command print, as it arrives: it may be an instruction, such
/// as to touch a security key.
async fn print_messages(messages: ChildStderr) {
    let mut lines = BufReader::new(messages).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        if !is_about_sharing(&line) {
            output::note(line.trim_end());
        }
    }
}

/// Returns whether ssh only reports that it logs in again because it cannot share a login.
fn is_about_sharing(message: &str) -> bool {
    message.starts_with("mux_client_request_session:") || message.starts_with("ControlSocket ")
}

impl AsyncRead for Session {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_read(context, buffer)
    }
}

impl AsyncWrite for Session {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.input {
            Some(input) => Pin::new(input).poll_write(context, bytes),
            None => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.input {
            Some(input) => Pin::new(input).poll_flush(context),
            None => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.as_mut().poll_flush(context);
        if flushed.is_ready() {
            self.input = None;
        }
        flushed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_login_is_used_again_when_a_session_ends() {
        let mut logins = Logins(Vec::new());
        let mut seats: Vec<_> = (0..10).map(|_| logins.reserve()).collect();
        let numbers: Vec<usize> = seats.iter().map(|(number, _)| *number).collect();
        assert_eq!(numbers, [0, 0, 0, 0, 0, 0, 0, 0, 1, 1]);
        drop(seats.remove(0));
        assert_eq!(logins.reserve().0, 0);
    }
}
