//! A connection to a remote node. As with the Docker CLI, ssh(1) runs `wharfie system dial-stdio`
//! on the remote host.
//!
//! ```text
//! command ─► ssh HOST wharfie system dial-stdio ══► socket of the remote node
//! ```
//!
//! The host controls who may log in, and the node needs no open port. Connections made within a
//! minute share one login through OpenSSH multiplexing (`ControlMaster`, ssh_config(5)).

use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::process::Stdio;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// An `ssh://USER@HOST:PORT` address. A missing user or port defaults to the user's ssh_config(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshAddress {
    /// `USER@HOST`
    destination: String,
    port: Option<u16>,
}

impl SshAddress {
    /// Parses the part after `ssh://`. Returns `None` if the address has a path or lacks a host.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.strip_suffix('/').unwrap_or(text);
        let (destination, port) = match text.rsplit_once(':') {
            Some((destination, port)) => (destination, Some(port.parse().ok()?)),
            None => (text, None),
        };
        let host = destination.rsplit('@').next().unwrap_or_default();
        // ssh(1) would interpret it as an option.
        let is_option = destination.starts_with('-') || host.starts_with('-');
        let is_plain = !destination.contains(|c: char| c == '/' || c.is_whitespace());
        (!host.is_empty() && !is_option && is_plain).then(|| Self {
            destination: destination.to_owned(),
            port,
        })
    }

    pub(super) fn open(&self) -> io::Result<SshConnection> {
        let mut command = Command::new("ssh");
        let directory = control_directory();
        // ssh(1) fails if it cannot create the control socket.
        if directory.is_dir() {
            let control = directory.join("wharfie-%C");
            command
                .args(["-o", "ControlMaster=auto", "-o", "ControlPersist=60"])
                .arg("-o")
                .arg(format!("ControlPath={}", control.display()));
        }
        if let Some(port) = self.port {
            command.arg("-p").arg(port.to_string());
        }
        let mut process = command
            .arg("--")
            .arg(&self.destination)
            .args(["wharfie", "system", "dial-stdio"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let missing = || io::Error::other("ssh has no standard streams");
        Ok(SshConnection {
            input: Some(process.stdin.take().ok_or_else(missing)?),
            output: process.stdout.take().ok_or_else(missing)?,
            _process: process,
        })
    }
}

/// Returns a directory private to this user, because write access to the control socket is
/// equivalent to a login.
fn control_directory() -> PathBuf {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    runtime.unwrap_or_else(|| {
        let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
        home.join(".ssh")
    })
}

impl std::fmt::Display for SshAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.destination)?;
        match self.port {
            Some(port) => write!(f, ":{port}"),
            None => Ok(()),
        }
    }
}

/// The standard streams of ssh(1), which exits when they are closed.
#[derive(Debug)]
pub(super) struct SshConnection {
    /// `None` once the client is done sending. Closing the pipe is the only way to signal that to
    /// the other side.
    input: Option<ChildStdin>,
    output: ChildStdout,
    _process: Child,
}

impl AsyncRead for SshConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_read(context, buffer)
    }
}

impl AsyncWrite for SshConnection {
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
    fn parses_addresses_and_rejects_options() {
        let check = |text: &str, expected: Option<&str>| {
            let address = SshAddress::parse(text).map(|address| address.to_string());
            assert_eq!(address.as_deref(), expected, "{text}");
        };
        check("host", Some("host"));
        check("ann@host:2222", Some("ann@host:2222"));
        check("host/", Some("host"));
        check("", None);
        check("ann@", None);
        check("-option", None);
        check("ann@-option", None);
        check("host/path", None);
        check("host:port", None);
    }
}
