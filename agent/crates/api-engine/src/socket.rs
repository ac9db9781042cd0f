//! A client connection, shared by the HTTP server and a stream handler.
//!
//! ```text
//! client ══ [`Socket`] ─┬─► HTTP server: requests and responses
//!                       └─► handler: input that follows the request; the client's disconnect
//! ```
//!
//! An HTTP server hands over a connection only after `101`, but clients that did not request an
//! upgrade also send `attach` and `exec` input after their request.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::sys::socket::{Shutdown, shutdown};
use nix::unistd::{Uid, User};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::UnixStream;

use super::request_line::RequestLine;

/// How long a client has to read the response head before output follows.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between checks of whether the client has read everything. A waiting client takes
/// microseconds.
const UNREAD_POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub struct Socket {
    stream: UnixStream,
    /// Set once the handler takes over the input. The HTTP server then stops reading.
    input_taken: AtomicBool,
}

impl Socket {
    pub fn new(stream: UnixStream) -> Arc<Self> {
        Arc::new(Self {
            stream,
            input_taken: AtomicBool::new(false),
        })
    }

    /// Returns the name of the user whose process connected, or the UID if it has no name.
    pub fn peer_name(&self) -> Option<String> {
        let uid = Uid::from_raw(self.stream.peer_cred().ok()?.uid());
        let user = User::from_uid(uid).ok().flatten();
        Some(user.map_or_else(|| uid.to_string(), |user| user.name))
    }

    /// Takes everything that the client sends after the current request.
    pub(super) fn take_input(self: &Arc<Self>) -> Input {
        self.input_taken.store(true, Ordering::SeqCst);
        Input(self.clone())
    }

    /// Returns when the client has read everything that was sent, or after a timeout.
    pub(super) async fn wait_until_read(&self) {
        let is_read = async {
            while unread_by_peer(&self.stream).is_ok_and(|bytes| bytes > 0) {
                tokio::time::sleep(UNREAD_POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(CLIENT_TIMEOUT, is_read).await;
    }

    /// Returns once the client has closed the connection. A half-close does not count.
    pub(super) async fn closed(&self) {
        // When a descriptor is polled only for urgent data, the kernel reports only a full close.
        let fd = self.stream.as_fd().try_clone_to_owned();
        // SAFETY: an OwnedFd keeps its number open and the same until it is dropped.
        let watch = |fd| unsafe { AsyncFd::register_with_interest(fd, Interest::PRIORITY) };
        match fd.and_then(|fd| watch(fd).map_err(io::Error::from)) {
            Ok(fd) => drop(fd.ready(Interest::PRIORITY).await),
            // Too many open files: the next write will fail instead.
            Err(_) => std::future::pending().await,
        }
    }

    fn poll_read(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.stream.poll_read_ready(context))?;
            match self.stream.try_read(buffer.initialize_unfilled()) {
                Ok(length) => {
                    buffer.advance(length);
                    return Poll::Ready(Ok(()));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

/// Returns the memory used by sent data that the peer of a Unix socket has not received yet. See
/// unix(7), `SIOCOUTQ`.
fn unread_by_peer(stream: &UnixStream) -> nix::Result<i32> {
    nix::ioctl_read_bad!(output_queue, nix::libc::TIOCOUTQ, nix::libc::c_int);
    let mut bytes = 0;
    // SAFETY: the descriptor is open, and the kernel stores one integer.
    unsafe { output_queue(stream.as_raw_fd(), &raw mut bytes) }?;
    Ok(bytes)
}

/// The HTTP server's view of a [`Socket`].
pub struct SocketStream {
    socket: Arc<Socket>,
    request_line: RequestLine,
}

impl SocketStream {
    pub fn new(socket: Arc<Socket>) -> Self {
        Self {
            socket,
            request_line: RequestLine::default(),
        }
    }
}

impl AsyncRead for SocketStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.socket.input_taken.load(Ordering::SeqCst) {
            // The connection closes when the response ends.
            return Poll::Pending;
        }
        if self.request_line.is_over() {
            return self.socket.poll_read(context, buffer);
        }
        if !self.request_line.has_unread() {
            let start = buffer.filled().len();
            ready!(self.socket.poll_read(context, buffer))?;
            let received = buffer.filled().get(start..).unwrap_or_default();
            self.request_line.push(received);
            buffer.set_filled(start);
        }
        buffer.put_slice(&self.request_line.take(buffer.remaining()));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SocketStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.socket.stream.poll_write_ready(context))?;
            match self.socket.stream.try_write_vectored(slices) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = shutdown(self.socket.stream.as_raw_fd(), Shutdown::Write);
        Poll::Ready(result.map_err(io::Error::from))
    }
}

/// See [`Socket::take_input`].
pub(super) struct Input(Arc<Socket>);

impl AsyncRead for Input {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.0.poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn the_end_of_input_is_not_a_closed_connection() {
        let (mut client, ours) = UnixStream::pair().unwrap();
        let socket = Socket::new(ours);
        client.shutdown().await.unwrap();
        let mut rest = Vec::new();
        let read = socket.take_input().read_to_end(&mut rest).await;
        assert_eq!(read.unwrap(), 0);
        let soon = Duration::from_millis(50);
        assert!(tokio::time::timeout(soon, socket.closed()).await.is_err());
        drop(client);
        let later = Duration::from_secs(10);
        assert!(tokio::time::timeout(later, socket.closed()).await.is_ok());
    }

    #[tokio::test]
    async fn counts_bytes_that_the_client_has_not_read() {
        let (mut client, ours) = UnixStream::pair().unwrap();
        let socket = Socket::new(ours);
        SocketStream::new(socket.clone())
            .write_all(b"head")
            .await
            .unwrap();
        assert!(unread_by_peer(&socket.stream).unwrap() > 0);
        client.read_exact(&mut [0; 4]).await.unwrap();
        assert_eq!(unread_by_peer(&socket.stream), Ok(0));
    }
}
