//! Companions: processes of this program that keep running while the node's own process restarts,
//! such as the HTTP ingress.
//!
//! ```text
//! node ── one connection per request: a line of JSON ─────► companion
//! node ◄── a line of JSON ───────────────────────────────── companion
//! ```
//!
//! A companion is told what to do, and makes no decisions. A companion running an older binary is
//! replaced by a new one, which rebinds the socket path.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, sleep, timeout};

use super::{host_network, tasks};

const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a new process to respond.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Switches the calling thread to a user and a group, with only the named capabilities, `no_new_privs` and a seccomp filter.
pub type Confine = fn(u32, &[&str]) -> io::Result<()>;

/// The node's view of a companion.
pub struct Companion {
    /// The `argv[0]` that tells the program what role to take.
    pub name: &'static str,
    pub socket: PathBuf,
    /// The arguments after the socket.
    pub arguments: Vec<OsString>,
}

impl Companion {
    /// Starts the process, and retries `ask` until it responds.
    pub async fn start_and_ask<T, F>(&self, ask: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        self.start()?;
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            match ask().await {
                Ok(answer) => return Ok(answer),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    fn start(&self) -> io::Result<()> {
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command
            .arg0(self.name)
            .arg(&self.socket)
            .args(&self.arguments)
            .env_clear()
            .envs(host_network::environment())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            // Keyboard signals from the terminal that started the node must not reach the
            // companion.
            .process_group(0);
        let mut child = host_network::call(move || command.spawn())?;
        tracing::info!(
            pid = child.id(),
            name = self.name,
            "started a companion process"
        );
        tasks::spawn(async move { child.wait().await });
        Ok(())
    }

    /// Sends a request, and returns the connection for the reply.
    pub async fn send(&self, request: &impl Serialize) -> io::Result<UnixStream> {
        send(&self.socket, request).await
    }

    /// Sends a request, and waits for the [answer](Self::answer).
    pub async fn request<T: DeserializeOwned>(&self, request: &impl Serialize) -> io::Result<T> {
        self.answer(&mut self.send(request).await?).await
    }

    /// Waits for a reply. A process that does not reply is killed, and restarted by the next request.
    pub async fn answer<T: DeserializeOwned>(&self, stream: &mut UnixStream) -> io::Result<T> {
        let reply = receive(stream).await;
        if let Err(error) = &reply
            && error.kind() == io::ErrorKind::TimedOut
            && let Some(pid) = stream.peer_cred()?.pid()
        {
            tracing::warn!(
                pid,
                name = self.name,
                "killing an unresponsive companion process"
            );
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
        reply
    }

    /// Sends a best-effort request. Returns `None` if the process is not running, is an older
    /// version, or takes longer than `limit`.
    pub async fn try_request<T: DeserializeOwned>(
        &self,
        request: &impl Serialize,
        limit: Duration,
    ) -> Option<T> {
        let exchange = async {
            let mut stream = self.send(request).await?;
            receive(&mut stream).await
        };
        timeout(limit, exchange).await.ok()?.ok()
    }
}

/// Sends a request to a companion's socket.
pub async fn send(socket: &Path, request: &impl Serialize) -> io::Result<UnixStream> {
    let mut stream = UnixStream::connect(socket).await?;
    reply(&mut stream, request).await?;
    Ok(stream)
}

/// Writes a message.
pub async fn reply(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    timeout(MESSAGE_TIMEOUT, stream.write_all(&line)).await?
}

/// Reads a message. Nothing may follow it on the connection until it has been replied to.
pub async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = Vec::new();
    let mut reader = BufReader::new(stream);
    timeout(MESSAGE_TIMEOUT, reader.read_until(b'\n', &mut line)).await??;
    Ok(serde_json::from_slice(&line)?)
}

/// Binds a companion's socket, replacing an older companion's socket.
pub fn listen(socket: &Path) -> io::Result<UnixListener> {
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket)?;
    std::fs::set_permissions(socket, PermissionsExt::from_mode(0o600))?;
    Ok(listener)
}

/// Identifies the binary that this process is running. An upgrade replaces the file.
pub fn own_program() -> io::Result<String> {
    let file = std::fs::metadata("/proc/self/exe")?;
    Ok(format!("{}-{}-{}", file.dev(), file.ino(), file.mtime()))
}
