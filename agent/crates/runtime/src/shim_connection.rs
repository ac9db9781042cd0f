//! The agent's connection to a shim.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, UnixAddr, connect, socket};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::kernel;
use super::protocol::{self, Packet, Reply, Request};

// A shim responds to every request immediately. If it has not after this long, it is hung or
// stopped.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct ShimConnection {
    socket: AsyncFd<OwnedFd>,
}

impl ShimConnection {
    /// Wraps one end of a connected socket pair.
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        protocol::enlarge_send_buffer(&socket);
        let socket = kernel::async_fd(socket, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self { socket })
    }

    pub(super) fn connect(path: &Path) -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(AddressFamily::Unix, SockType::SeqPacket, flags, None)?;
        // A full backlog (128 connections) returns EAGAIN immediately.
        connect(socket.as_raw_fd(), &UnixAddr::new(path)?)?;
        Self::new(socket)
    }

    pub(super) async fn send(
        &self,
        bytes: &[u8],
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        self.socket
            .async_io(Interest::WRITABLE, |socket| {
                protocol::send(socket.as_fd(), bytes, descriptors, MsgFlags::MSG_DONTWAIT)
                    .map_err(io::Error::from)
            })
            .await
    }

    /// Receives the next message. Returns `None` if the shim has closed the connection.
    pub(super) async fn receive(&self) -> io::Result<Option<Packet>> {
        self.socket
            .async_io(Interest::READABLE, |socket| {
                protocol::receive(socket.as_fd(), MsgFlags::MSG_DONTWAIT).map_err(io::Error::from)
            })
            .await
    }

    pub(super) async fn send_request(
        &self,
        request: &Request,
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        self.send(&protocol::encode(request)?, descriptors).await
    }

    /// Receives the next reply, with the descriptor passed alongside it.
    ///
    /// # Errors
    ///
    /// `UnexpectedEof` if the shim closes the connection, `TimedOut` if it does not reply within
    /// [`REPLY_TIMEOUT`].
    pub(super) async fn receive_reply(&self) -> io::Result<(Reply, Option<OwnedFd>)> {
        let mut packet = tokio::time::timeout(REPLY_TIMEOUT, self.receive())
            .await??
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((packet.parse()?, packet.descriptors.pop()))
    }

    pub(super) async fn call(&self, request: &Request) -> io::Result<Reply> {
        self.send_request(request, &[]).await?;
        Ok(self.receive_reply().await?.0)
    }
}
