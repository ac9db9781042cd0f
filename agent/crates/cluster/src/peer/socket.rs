//! Socket options for connections between nodes, used to detect dead peers.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;

use nix::libc;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

/// The connection is closed if data stays unacknowledged for this long (tcp(7), TCP_USER_TIMEOUT).
const USER_TIMEOUT: Duration = Duration::from_secs(15);
const KEEPALIVE_IDLE_SECONDS: u32 = 5;
const KEEPALIVE_INTERVAL_SECONDS: u32 = 3;
/// Ends an idle connection without [`USER_TIMEOUT`] after about the same time.
const KEEPALIVE_PROBES: u32 = 4;
/// How many retransmissions or window probes in a row a live peer may leave unanswered.
const MAX_UNANSWERED: u8 = 2;
/// How often a connection without [`USER_TIMEOUT`] is checked while it waits for its peer.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The cluster's own messages, which a healthy node reads at once.
    Messages,
    /// A user's input and output, whose reader may stall for any length of time.
    Streams,
}

/// Sets the options. Errors are ignored, since they only delay the detection of a lost peer.
pub(super) fn configure(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let millis = u32::try_from(USER_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    let _ = setsockopt(stream, sockopt::TcpUserTimeout, &millis);
    let _ = setsockopt(stream, sockopt::KeepAlive, &true);
    let _ = setsockopt(stream, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE_SECONDS);
    let _ = setsockopt(
        stream,
        sockopt::TcpKeepInterval,
        &KEEPALIVE_INTERVAL_SECONDS,
    );
    let _ = setsockopt(stream, sockopt::TcpKeepCount, &KEEPALIVE_PROBES);
}

/// Removes [`USER_TIMEOUT`], which also expires while a live peer advertises a zero window.
///
/// If data is waiting, the kernel then gives up on a dead peer only after 15 to 30 minutes
/// (`tcp_retries2`). [`is_peer_lost`] detects it earlier.
pub(super) fn allow_stalls(stream: &TcpStream) {
    if let Err(error) = setsockopt(stream, sockopt::TcpUserTimeout, &0) {
        tracing::warn!(%error, "cannot remove the send timeout of a connection to a node");
    }
}

/// Returns whether the peer has stopped answering. A stalled reader's host answers window probes.
#[allow(unsafe_code)]
pub(super) fn is_peer_lost(stream: &TcpStream) -> io::Result<bool> {
    // SAFETY: the struct has only integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = libc::socklen_t::try_from(size_of_val(&info)).map_err(io::Error::other)?;
    // SAFETY: both pointers are valid, and the kernel writes at most `length` bytes to `info`.
    let result = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut length,
        )
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    // Window probes are up to two minutes apart, so silence alone proves nothing.
    let silence = Duration::from_millis(u64::from(info.tcpi_last_ack_recv));
    let unanswered = info.tcpi_retransmits.max(info.tcpi_probes);
    Ok(silence >= USER_TIMEOUT && unanswered > MAX_UNANSWERED)
}

/// Ends the output, and keeps the socket open until the peer closes it or is found dead. Once a
/// socket is closed, the kernel discards what a stalled peer has not accepted within minutes.
pub(super) async fn deliver_rest(socket: OwnedFd) -> io::Result<()> {
    let mut stream = TcpStream::from_std(std::net::TcpStream::from(socket))?;
    stream.shutdown().await?;
    tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    // The peer may have ended its input long ago. It has an address until it has all output.
    while stream.peer_addr().is_ok() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::getsockopt;

    use super::*;

    #[tokio::test]
    async fn a_connection_to_a_lost_peer_ends_within_seconds() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stream = TcpStream::connect(address).await.unwrap();
        configure(&stream);
        assert!(stream.nodelay().unwrap());
        assert!(getsockopt(&stream, sockopt::KeepAlive).unwrap());
        assert_eq!(
            getsockopt(&stream, sockopt::TcpUserTimeout).unwrap(),
            15_000
        );
        assert_eq!(getsockopt(&stream, sockopt::TcpKeepIdle).unwrap(), 5);
        assert_eq!(getsockopt(&stream, sockopt::TcpKeepInterval).unwrap(), 3);

        allow_stalls(&stream);
        assert_eq!(getsockopt(&stream, sockopt::TcpUserTimeout).unwrap(), 0);
        assert!(getsockopt(&stream, sockopt::KeepAlive).unwrap());
        assert_eq!(getsockopt(&stream, sockopt::TcpKeepCount).unwrap(), 4);
        assert!(!is_peer_lost(&stream).unwrap());
    }

    #[tokio::test]
    async fn a_socket_stays_open_until_a_peer_without_input_has_read_everything() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut reader = TcpStream::connect(address).await.unwrap();
        reader.shutdown().await.unwrap();
        let (writer, _) = listener.accept().await.unwrap();
        writer.writable().await.unwrap();
        while writer.try_write(&[0; 4096]).is_ok() {}

        let mut delivered = Box::pin(deliver_rest(writer.into_std().unwrap().into()));
        let early = tokio::time::timeout(Duration::from_millis(200), &mut delivered).await;
        assert!(early.is_err());
        let mut sink = tokio::io::sink();
        tokio::io::copy(&mut reader, &mut sink).await.unwrap();
        delivered.await.unwrap();
    }
}
