//! Opens connections to containers.
//!
//! A container may respond and close the connection before it has read the whole request, for
//! example to reject an upload. No more data can be sent then, but the response is still waiting to
//! be read. [`ContainerStream`] therefore reports a closed connection only to readers.
//!
//! A dead host closes nothing, so its connections fail when the node declares it dead.
//!
//! The side that closes a connection first keeps its port for a minute (`TIME_WAIT`). A client that
//! abandons 500 requests a second would use up the node's ports, so the kernel is told to forget a
//! closed connection as soon as the container has acknowledged its end. That does not
//! work for a relay, which stays open after its client's end. The next connection takes over its port.

use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use wharfie_model::assignment::PeerState;

use super::backend::Backend;

/// Connect timeout, for a container whose host does not respond.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval of [`ContainerStream::keep_alive`].
const PROBE_SECONDS: u32 = 10;

/// How long a closed socket waits for the other side to close. Source: tcp(7), `TCP_LINGER2`.
#[derive(Clone, Copy)]
struct Linger2;
nix::setsockopt_impl!(
    Linger2,
    libc::IPPROTO_TCP,
    libc::TCP_LINGER2,
    libc::c_int,
    sockopt::SetStruct<libc::c_int>
);

/// An error from a request to a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestError {
    /// Nothing was sent.
    Connect,
    /// Nothing was sent, because this node has run out of ports, files or memory.
    Exhausted(Errno),
    /// The request may be sent again.
    Unprocessed,
    Request,
}

pub(super) async fn connect(backend: &Arc<Backend>) -> Result<ContainerStream, RequestError> {
    let connected = tokio::select! {
        biased;
        connected = timeout(CONNECT_TIMEOUT, open(backend)) => connected,
        () = backend.becomes(PeerState::Suspect) => return Err(RequestError::Connect),
    };
    let stream = connected.map_err(|_| RequestError::Connect)?;
    let stream = stream.map_err(|error| match error.raw_os_error().map(Errno::from_raw) {
        Some(
            cause @ (Errno::EADDRNOTAVAIL
            | Errno::EMFILE
            | Errno::ENFILE
            | Errno::ENOBUFS
            | Errno::ENOMEM),
        ) => RequestError::Exhausted(cause),
        _ => RequestError::Connect,
    })?;
    let watched = backend.clone();
    Ok(ContainerStream {
        stream,
        backend: backend.clone(),
        death: Some(async move { watched.becomes(PeerState::Dead).await }.boxed()),
        is_refused: false,
        is_relay: false,
        ended_port: None,
    })
}

async fn open(backend: &Backend) -> io::Result<TcpStream> {
    let spare_port = backend.spare_ports.lock().pop();
    if spare_port.is_some()
        && let Ok(stream) = open_from(spare_port, backend.address).await
    {
        return Ok(stream);
    }
    open_from(None, backend.address).await
}

/// Opens a connection that keeps no port if it is dropped without a shutdown, even during the handshake.
///
/// Linux replaces a connection in `TIME_WAIT` only for a socket that asks for its port, and only if both
/// have `SO_REUSEADDR`. Source: `tcp_twsk_unique` in net/ipv4/tcp_ipv4.c.
pub(super) async fn open_from(port: Option<u16>, address: SocketAddr) -> io::Result<TcpStream> {
    let (socket, any) = match address {
        SocketAddr::V4(_) => (TcpSocket::new_v4()?, IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        SocketAddr::V6(_) => (TcpSocket::new_v6()?, IpAddr::V6(Ipv6Addr::UNSPECIFIED)),
    };
    // The connection also works without these options.
    let _ = socket.set_nodelay(true);
    let _ = socket.set_reuseaddr(true);
    let _ = setsockopt(&socket, Linger2, &-1);
    if let Some(port) = port {
        socket.bind(SocketAddr::new(any, port))?;
    }
    socket.connect(address).await
}

/// A connection to a container.
pub(super) struct ContainerStream {
    stream: TcpStream,
    backend: Arc<Backend>,
    /// Completes when the container's host is dead. `None` from then on.
    death: Option<BoxFuture<'static, ()>>,
    /// Whether the container has stopped reading, in which case further data is dropped.
    is_refused: bool,
    /// Whether one direction may end before the other.
    is_relay: bool,
    /// The local port, once the ingress has ended its direction.
    ended_port: Option<u16>,
}

impl AsRawFd for ContainerStream {
    fn as_raw_fd(&self) -> RawFd {
        self.stream.as_raw_fd()
    }
}

impl ContainerStream {
    /// Passes on the end of a client's data, for a protocol that the ingress only relays.
    pub(super) fn into_relay(mut self) -> Self {
        self.is_relay = true;
        self
    }

    /// Makes the connection fail once the container's kernel has been silent for 30 seconds. Unlike
    /// the pings of HTTP/2, which gRPC servers punish, these probes never reach the program.
    pub(super) fn keep_alive(&self) -> nix::Result<()> {
        setsockopt(&self.stream, sockopt::KeepAlive, &true)?;
        setsockopt(&self.stream, sockopt::TcpKeepIdle, &PROBE_SECONDS)?;
        setsockopt(&self.stream, sockopt::TcpKeepInterval, &PROBE_SECONDS)?;
        setsockopt(
            &self.stream,
            sockopt::TcpUserTimeout,
            &(3000 * PROBE_SECONDS),
        )
    }

    /// Turns waiting for a dead host into an error.
    fn unless_dead<T>(
        &mut self,
        poll: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            return poll;
        }
        if let Some(death) = &mut self.death {
            ready!(death.poll_unpin(context));
            self.death = None;
        }
        Poll::Ready(Err(io::ErrorKind::HostUnreachable.into()))
    }

    /// Processes the result of writing `len` bytes.
    fn written(&mut self, result: io::Result<usize>, len: usize) -> io::Result<usize> {
        match result {
            Err(error) if is_closed(&error) => {
                self.is_refused = true;
                Ok(len)
            }
            result => result,
        }
    }
}

fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
    )
}

/// Resets the connection of an abandoned request. The kernel would otherwise keep sending it, and
/// it could arrive long after the client's next request.
impl Drop for ContainerStream {
    fn drop(&mut self) {
        if self.backend.is_unreachable() {
            // The connection is closed either way.
            let _ = self.stream.set_zero_linger();
        }
        if let Some(port) = self.ended_port {
            self.backend.spare_ports.lock().push(port);
        }
    }
}

impl AsyncRead for ContainerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.unless_dead(read, context)
    }
}

impl AsyncWrite for ContainerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_refused {
            return Poll::Ready(Ok(data.len()));
        }
        let written = Pin::new(&mut self.stream).poll_write(context, data);
        let result = ready!(self.unless_dead(written, context));
        Poll::Ready(self.written(result, data.len()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // send(2) is cheaper than writev(2), which goes through the file layer.
        if let [only] = parts {
            return self.poll_write(context, only);
        }
        let len = parts.iter().map(|part| part.len()).sum();
        if self.is_refused {
            return Poll::Ready(Ok(len));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        let result = ready!(self.unless_dead(written, context));
        Poll::Ready(self.written(result, len))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_relay {
            // hyper drops the stream next. `TCP_LINGER2` has no effect on a socket that is still open.
            return Poll::Ready(Ok(()));
        }
        self.ended_port = self.stream.local_addr().ok().map(|it| it.port());
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn relays_that_their_clients_end_do_not_use_up_the_ports() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = Backend::new(listener.local_addr().unwrap());
        let mut ports = std::collections::BTreeSet::new();
        for _ in 0..100 {
            let mut relay = connect(&backend).await.unwrap().into_relay();
            let (mut container, from) = listener.accept().await.unwrap();
            ports.insert(from.port());
            relay.shutdown().await.unwrap();
            assert_eq!(container.read(&mut [0]).await.unwrap(), 0);
            drop(container);
            assert_eq!(relay.read(&mut [0]).await.unwrap(), 0);
        }
        // Another program may share a port, which then cannot be taken over.
        assert!(ports.len() < 50, "{ports:?}");
    }

    #[tokio::test]
    async fn a_response_is_read_even_if_the_container_stops_reading() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let backend = Backend::new(listener.local_addr().unwrap());
        let mut stream = connect(&backend).await.unwrap();
        let (mut container, _) = listener.accept().await.unwrap();
        stream.write_all(b"unread").await.unwrap();
        container.readable().await.unwrap();
        container.write_all(b"413").await.unwrap();
        // Closing a connection with unread data resets it.
        drop(container);
        let upload = vec![0; 1 << 20];
        for _ in 0..10 {
            stream.write_all(&upload).await.unwrap();
        }
        let mut answer = [0; 3];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"413");
        assert!(matches!(stream.read(&mut answer).await, Ok(0) | Err(_)));
    }
}
