//! The single body type for the HTTP requests and responses that this node creates: empty, bytes, a
//! stream, or the forwarded body of a received message.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyDataStream, BodyExt as _, Empty, Full, Limited, StreamBody};
use hyper::body::{Frame, SizeHint};

type BoxError = Box<dyn Error + Send + Sync>;

/// A body whose content is read as it arrives.
#[derive(Debug)]
pub struct Body(UnsyncBoxBody<Bytes, BoxError>);

/// Chunk size for streams. Each chunk costs a system call and a context switch.
pub const CHUNK_BYTES: usize = 64 << 10;

impl Body {
    /// Wraps another kind of body, such as [`hyper::body::Incoming`].
    pub fn new<B>(body: B) -> Self
    where
        B: hyper::body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self(body.map_err(Into::into).boxed_unsync())
    }

    pub fn empty() -> Self {
        Self::new(Empty::new())
    }

    /// Creates a body of unknown length. An error ends it, and the receiver sees a broken
    /// connection.
    pub fn from_stream<S, T, E>(stream: S) -> Self
    where
        S: Stream<Item = Result<T, E>> + Send + 'static,
        T: Into<Bytes>,
        E: Into<BoxError>,
    {
        Self::new(StreamBody::new(stream.map(|piece| match piece {
            Ok(data) => Ok(Frame::data(data.into())),
            Err(error) => Err(error.into()),
        })))
    }

    /// Returns the content as a stream, without trailers.
    pub fn into_data_stream(self) -> impl Stream<Item = io::Result<Bytes>> + Send + Unpin + use<> {
        BodyDataStream::new(self).map(|piece| piece.map_err(io::Error::other))
    }
}

/// Reads a whole body.
///
/// # Errors
///
/// Returns the connection's error, or an error if the body is longer than `max_bytes`.
pub async fn collect<B>(body: B, max_bytes: usize) -> Result<Bytes, BoxError>
where
    B: hyper::body::Body<Data = Bytes, Error: Into<BoxError>>,
{
    Ok(Limited::new(body, max_bytes).collect().await?.to_bytes())
}

impl Default for Body {
    fn default() -> Self {
        Self::empty()
    }
}

impl<T: Into<Bytes>> From<T> for Body {
    fn from(content: T) -> Self {
        Self::new(Full::new(content.into()).map_err(|never: Infallible| match never {}))
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.0).poll_frame(context));
        if frame.is_none() {
            // hyper 1.13.1 may need one more poll to close the connection after the end of a body.
            context.waker().wake_by_ref();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Wake, Waker};

    use hyper::body::Body as _;

    use super::*;

    #[derive(Default)]
    struct IsWoken(AtomicBool);

    impl Wake for IsWoken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    /// With hyper 1.13.1 and tokio 1.54.1, a client could otherwise wait forever for the end of a
    /// complete response. Source: `poll_loop` in hyper's `proto/h1/dispatch.rs`.
    #[test]
    fn the_end_of_a_body_wakes_its_task() {
        let is_woken = Arc::new(IsWoken::default());
        let waker = Waker::from(is_woken.clone());
        let mut context = Context::from_waker(&waker);
        let mut body = Body::from("text");
        for is_end in [false, true] {
            let frame = Pin::new(&mut body).poll_frame(&mut context);
            assert_eq!(matches!(frame, Poll::Ready(None)), is_end);
            assert_eq!(is_woken.0.load(Ordering::SeqCst), is_end);
        }
    }
}
