//! The agent's handles for running execs and attached clients.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::{pipe2, read, write};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::unix::pipe;
use tokio::sync::watch;
use wharfie_model::id::ContainerId;
use wharfie_sys::tasks;

use super::log::Stream;
use super::protocol::{CHUNK_BYTES, Reply, Request, StreamTag};
use super::shim_connection::ShimConnection;
use super::{ContainerError, ExecRequest, kernel};

/// A running exec.
pub struct ExecSession {
    /// The host PID.
    pub pid: u32,
    /// Standard input. Dropping it closes the program's standard input, except with a terminal.
    pub stdin: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    /// Standard output, or all output if there is a terminal.
    pub stdout: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// Standard error, or `None` if there is a terminal.
    pub stderr: Option<Box<dyn AsyncRead + Send + Unpin>>,
    /// A control handle that can be cloned and used in other tasks.
    pub control: ExecControl,
}

/// A handle to wait for an exec, resize its terminal, or kill it.
#[derive(Clone)]
pub struct ExecControl {
    container: ContainerId,
    connection: Arc<ShimConnection>,
    terminal: Option<Arc<AsyncFd<OwnedFd>>>,
    /// The exit code, once the exec has exited. Closed without a code if the connection to the shim is lost.
    exit_code_rx: watch::Receiver<Option<i32>>,
}

impl ExecSession {
    /// Starts a program over a new connection to the container's shim.
    pub(super) async fn start(
        container: &ContainerId,
        connection: ShimConnection,
        request: ExecRequest,
    ) -> Result<Self, ContainerError> {
        let lost = |error: io::Error| ContainerError::Shim {
            id: container.clone(),
            cause: error,
        };
        let tty = request.tty;
        let request = Request::Exec(Box::new(request));
        let mut pipes = if tty {
            connection.send_request(&request, &[]).await.map_err(lost)?;
            None
        } else {
            let pipes = Pipes::open().map_err(lost)?;
            let theirs = [
                pipes.stdin.0.as_fd(),
                pipes.stdout.1.as_fd(),
                pipes.stderr.1.as_fd(),
            ];
            connection
                .send_request(&request, &theirs)
                .await
                .map_err(lost)?;
            Some(pipes)
        };
        let mut terminal = None;
        let mut outputs = Vec::new();
        let pid = loop {
            match connection.receive_reply().await.map_err(lost)? {
                (Reply::Terminal, master) => terminal = master,
                (Reply::Output, pipe) => outputs.extend(pipe),
                (Reply::ExecStarted { pid }, _) => break pid,
                (Reply::Failed(error), _) => return Err(error.of_exec()),
                (other, _) => return Err(unexpected_reply(container, &other)),
            }
        };
        if let (Some(pipes), Ok([stdout, stderr])) = (&mut pipes, <[_; 2]>::try_from(outputs)) {
            (pipes.stdout.0, pipes.stderr.0) = (stdout, stderr);
        }
        let terminal = terminal
            .map(async_terminal)
            .transpose()
            .map_err(lost)?
            .map(Arc::new);
        let connection = Arc::new(connection);
        let session = Self {
            pid,
            stdin: None,
            stdout: None,
            stderr: None,
            control: ExecControl {
                container: container.clone(),
                connection: connection.clone(),
                terminal: terminal.clone(),
                exit_code_rx: watch_exit(connection),
            },
        };
        session.connect(pipes, terminal).map_err(lost)
    }

    fn connect(
        mut self,
        pipes: Option<Pipes>,
        terminal: Option<Arc<AsyncFd<OwnedFd>>>,
    ) -> io::Result<Self> {
        if let Some(terminal) = terminal {
            self.stdin = Some(Box::new(Terminal(terminal.clone())));
            self.stdout = Some(Box::new(Terminal(terminal)));
        }
        if let Some(pipes) = pipes {
            self.stdin = Some(Box::new(pipe::Sender::from_owned_fd(pipes.stdin.1)?));
            self.stdout = Some(Box::new(pipe::Receiver::from_owned_fd(pipes.stdout.0)?));
            self.stderr = Some(Box::new(pipe::Receiver::from_owned_fd(pipes.stderr.0)?));
        }
        Ok(self)
    }
}

/// Three pipes, each as a pair of read and write ends.
struct Pipes {
    stdin: (OwnedFd, OwnedFd),
    stdout: (OwnedFd, OwnedFd),
    stderr: (OwnedFd, OwnedFd),
}

impl Pipes {
    fn open() -> io::Result<Self> {
        let open = || pipe2(OFlag::O_CLOEXEC);
        Ok(Self {
            stdin: open()?,
            stdout: open()?,
            stderr: open()?,
        })
    }
}

fn async_terminal(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    fcntl(&fd, FcntlArg::F_SETFL(OFlag::O_RDWR | OFlag::O_NONBLOCK))?;
    kernel::async_fd(fd, Interest::READABLE | Interest::WRITABLE)
}

fn watch_exit(connection: Arc<ShimConnection>) -> watch::Receiver<Option<i32>> {
    let (exit_code_tx, exit_code_rx) = watch::channel(None);
    tasks::spawn(async move {
        while let Ok(Some(packet)) = connection.receive().await {
            if let Ok(Reply::ExecExited { code }) = packet.parse() {
                let _ = exit_code_tx.send(Some(code));
                return;
            }
        }
    });
    exit_code_rx
}

fn unexpected_reply(container: &ContainerId, reply: &Reply) -> ContainerError {
    ContainerError::Shim {
        id: container.clone(),
        cause: io::Error::other(format!("unexpected reply {reply:?}")),
    }
}

impl ExecControl {
    /// Waits for the exit code, which is 128 + n for signal n. Can be called more than once.
    pub async fn wait(&self) -> Result<i32, ContainerError> {
        let mut exit_code_rx = self.exit_code_rx.clone();
        let code = exit_code_rx.wait_for(Option::is_some).await;
        let code = code.ok().and_then(|code| *code);
        code.ok_or_else(|| ContainerError::Shim {
            id: self.container.clone(),
            cause: io::Error::other("the connection was lost before the process exited"),
        })
    }

    /// Waits for the exit code, and kills the program after `timeout`. Returns `None` if it had to
    /// be killed.
    pub async fn wait_or_kill(&self, timeout: Duration) -> Result<Option<i32>, ContainerError> {
        match tokio::time::timeout(timeout, self.wait()).await {
            Ok(code) => code.map(Some),
            Err(_) => {
                self.signal(libc::SIGKILL).await?;
                Ok(None)
            }
        }
    }

    pub async fn resize(&self, rows: u16, columns: u16) -> Result<(), ContainerError> {
        let Some(terminal) = &self.terminal else {
            return Err(ContainerError::NoTerminal);
        };
        kernel::set_terminal_size(terminal.as_fd(), rows, columns)
            .map_err(|errno| self.lost(errno.into()))
    }

    /// Sends a signal to the program's process group.
    pub async fn signal(&self, signal: i32) -> Result<(), ContainerError> {
        let request = Request::Signal { signal };
        self.connection
            .send_request(&request, &[])
            .await
            .map_err(|error| self.lost(error))
    }

    fn lost(&self, error: io::Error) -> ContainerError {
        ContainerError::Shim {
            id: self.container.clone(),
            cause: error,
        }
    }
}

/// The engine's end of a terminal.
struct Terminal(Arc<AsyncFd<OwnedFd>>);

impl AsyncRead for Terminal {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let mut guard = ready!(self.0.poll_read_ready(context))?;
            let attempt = guard.try_io(|fd| Ok(read(fd.get_ref(), buffer.initialize_unfilled())?));
            match attempt {
                Ok(Ok(length)) => {
                    buffer.advance(length);
                    return Poll::Ready(Ok(()));
                }
                // EIO: all processes that had the terminal open have exited.
                Ok(Err(error)) if error.raw_os_error() == Some(Errno::EIO as i32) => {
                    return Poll::Ready(Ok(()));
                }
                Ok(Err(error)) => return Poll::Ready(Err(error)),
                Err(_would_block) => {}
            }
        }
    }
}

impl AsyncWrite for Terminal {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut guard = ready!(self.0.poll_write_ready(context))?;
            if let Ok(result) = guard.try_io(|fd| Ok(write(fd.get_ref(), bytes)?)) {
                return Poll::Ready(result);
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The output of a container, for an attached client.
pub struct AttachOutput {
    container: ContainerId,
    connection: Arc<ShimConnection>,
    /// Whether the shim has yet to send [`StreamTag::OutputEnd`].
    awaits_end: bool,
}

/// The standard input of a container, for an attached client.
pub struct AttachInput {
    container: ContainerId,
    connection: Arc<ShimConnection>,
}

/// Splits an attached connection into output and input.
pub(super) fn split_attached(
    container: &ContainerId,
    connection: ShimConnection,
) -> (AttachOutput, AttachInput) {
    let connection = Arc::new(connection);
    let input = AttachInput {
        container: container.clone(),
        connection: connection.clone(),
    };
    let output = AttachOutput {
        container: container.clone(),
        connection,
        awaits_end: true,
    };
    (output, input)
}

impl AttachOutput {
    /// Receives the next piece of output. Returns `None` if the container has exited, and all of its
    /// output has been received.
    ///
    /// # Errors
    ///
    /// [`ContainerError::OutputLost`] if the shim closes the connection before that.
    pub async fn next(&mut self) -> Result<Option<(Stream, Vec<u8>)>, ContainerError> {
        loop {
            let mut bytes = match self.connection.receive().await {
                Ok(Some(packet)) => packet.bytes,
                Ok(None) if self.awaits_end => {
                    let id = self.container.clone();
                    return Err(ContainerError::OutputLost { id });
                }
                Ok(None) => return Ok(None),
                Err(cause) => {
                    let id = self.container.clone();
                    return Err(ContainerError::Shim { id, cause });
                }
            };
            let stream = match bytes.first().copied().and_then(StreamTag::of) {
                Some(StreamTag::Stdout) => Stream::Stdout,
                Some(StreamTag::Stderr) => Stream::Stderr,
                Some(StreamTag::OutputEnd) => {
                    self.awaits_end = false;
                    continue;
                }
                Some(StreamTag::Stdin | StreamTag::StdinEnd) | None => continue,
            };
            bytes.remove(0);
            return Ok(Some((stream, bytes)));
        }
    }
}

impl AttachInput {
    pub async fn write(&mut self, data: &[u8]) -> Result<(), ContainerError> {
        for chunk in data.chunks(CHUNK_BYTES) {
            let mut packet = Vec::with_capacity(chunk.len() + 1);
            packet.push(StreamTag::Stdin.byte());
            packet.extend_from_slice(chunk);
            self.send(&packet).await?;
        }
        Ok(())
    }

    /// Ends the client's input. This closes the container's standard input if it is [`Stdin::OpenOnce`](super::Stdin::OpenOnce).
    pub async fn close(&mut self) -> Result<(), ContainerError> {
        self.send(&[StreamTag::StdinEnd.byte()]).await
    }

    async fn send(&self, packet: &[u8]) -> Result<(), ContainerError> {
        self.connection
            .send(packet, &[])
            .await
            .map_err(|error| ContainerError::Shim {
                id: self.container.clone(),
                cause: error,
            })
    }
}
