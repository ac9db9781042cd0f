//! A request's body as a reader: image archives, files for a container.
//!
//! A handler often responds with an error before it has read the whole body. A client whose connection
//! is closed while it sends gets a broken pipe instead of the response, so the rest of the body is read
//! and discarded after the [`Upload`] is dropped.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::runtime::Handle;
use tokio_util::io::StreamReader;
use wharfie_sys::body::Body;

/// Timeout for the client to send the rest of the body, after which the connection is closed.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads a request's body. Any thread may drop it.
pub struct Upload {
    /// `None` after the end of the body.
    reader: Option<StreamReader<BoxStream<'static, io::Result<Bytes>>, Bytes>>,
    /// The runtime that drains the rest of the body. Archives are unpacked on threads outside the
    /// runtime.
    runtime: Option<Handle>,
}

impl Upload {
    pub fn new(body: Body) -> Self {
        Self {
            reader: Some(StreamReader::new(body.into_data_stream().boxed())),
            runtime: Handle::try_current().ok(),
        }
    }
}

impl AsyncRead for Upload {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(reader) = &mut self.reader else {
            return Poll::Ready(Ok(()));
        };
        let filled_before = buffer.filled().len();
        let result = ready!(Pin::new(reader).poll_read(context, buffer));
        let is_end = buffer.filled().len() == filled_before && buffer.remaining() > 0;
        if result.is_err() || is_end {
            self.reader = None;
        }
        Poll::Ready(result)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(reader), Some(runtime)) = (self.reader.take(), &self.runtime) else {
            return;
        };
        let mut chunks = reader.into_inner();
        // The timer is made inside the task: this thread may be outside of the runtime.
        runtime.spawn(
            async move {
                let discard = async { while let Some(Ok(_)) = chunks.next().await {} };
                let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
            }
            .boxed(),
        );
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// Returns a body of three chunks and a counter of the chunks read.
    fn body() -> (Body, Arc<AtomicUsize>) {
        let read = Arc::new(AtomicUsize::new(0));
        let count = read.clone();
        let chunks = futures::stream::iter(["one ", "two ", "three"]).map(move |chunk| {
            count.fetch_add(1, Ordering::SeqCst);
            Ok::<_, io::Error>(Bytes::from_static(chunk.as_bytes()))
        });
        (Body::from_stream(chunks), read)
    }

    #[tokio::test]
    async fn reads_the_whole_body() {
        let mut text = String::new();
        let mut upload = Upload::new(body().0);
        upload.read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "one two three");
    }

    #[tokio::test]
    async fn discards_the_rest_of_the_body_after_the_drop() {
        let (body, read) = body();
        let mut upload = Upload::new(body);
        let mut first = [0; 3];
        upload.read_exact(&mut first).await.unwrap();
        std::thread::spawn(|| drop(upload)).join().unwrap();
        for _ in 0..10_000 {
            tokio::task::yield_now().await;
            if read.load(Ordering::SeqCst) == 3 {
                return;
            }
        }
        panic!("the rest of the body was not read");
    }
}
