//! A client's connection.
//!
//! HTTP/1.0 has no chunks, so a response of unknown length ends with its connection. Only a reset tells
//! the client that such a response is incomplete. Source: RFC 9112, section 8.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// More than the longest PROXY header, or the longest first message of TLS.
const MAX_READ_AHEAD_BYTES: usize = 66 << 10;

pub(super) struct ClientStream {
    pub(super) stream: TcpStream,
    pub(super) reset: Reset,
    /// What has been read ahead. Readers get it first.
    pub(super) unread: Vec<u8>,
}

impl ClientStream {
    /// Appends to [`Self::unread`]. Returns `None` if nothing more can be read.
    pub(super) async fn read_ahead(&mut self) -> Option<()> {
        self.unread.reserve(2048);
        let len = self.stream.read_buf(&mut self.unread).await.ok()?;
        (len > 0 && self.unread.len() <= MAX_READ_AHEAD_BYTES).then_some(())
    }
}

/// Whether a connection is reset when it is dropped.
#[derive(Clone, Default)]
pub(super) struct Reset(Arc<AtomicBool>);

impl Reset {
    /// Resets the connection unless it is shut down in an orderly way.
    pub(super) fn arm(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Drop for ClientStream {
    fn drop(&mut self) {
        if self.reset.0.load(Ordering::Relaxed) {
            // The connection is closed either way.
            let _ = self.stream.set_zero_linger();
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let len = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread[..len]);
            self.unread = self.unread[len..].to_vec();
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.reset.0.store(false, Ordering::Relaxed);
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
