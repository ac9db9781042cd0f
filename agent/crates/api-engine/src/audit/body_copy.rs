//! Copies a request's JSON body while its handler, or the proxy to another node, reads it.
//!
//! Reading the body in advance would delay the handler, and would wait forever for one that is the input of a process.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use wharfie_sys::body::Body;

const MAX_BYTES: usize = 1 << 20;

/// The part of a body that has been read.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum CopiedBody {
    Json(Vec<u8>),
    TooLarge,
    /// No body, or one that is not a JSON object.
    #[default]
    Other,
}

#[derive(Clone, Default)]
pub(super) struct BodyCopy(Arc<Mutex<CopiedBody>>);

impl BodyCopy {
    /// Replaces the body with one that fills the returned copy.
    pub(super) fn of(body: &mut Body) -> Self {
        let copy = Self(Arc::new(Mutex::new(CopiedBody::Json(Vec::new()))));
        *body = Body::new(Copying {
            body: std::mem::take(body),
            copy: copy.clone(),
        });
        copy
    }

    pub(super) fn take(&self) -> CopiedBody {
        std::mem::take(&mut *self.0.lock())
    }

    fn push(&self, data: &[u8]) {
        let mut copied = self.0.lock();
        let CopiedBody::Json(bytes) = &mut *copied else {
            return;
        };
        let data = if bytes.is_empty() {
            data.trim_ascii_start()
        } else {
            data
        };
        if bytes.is_empty() && data.first().is_some_and(|first| *first != b'{') {
            *copied = CopiedBody::Other;
        } else if bytes.len() + data.len() > MAX_BYTES {
            *copied = CopiedBody::TooLarge;
        } else {
            bytes.extend_from_slice(data);
        }
    }
}

struct Copying {
    body: Body,
    copy: BodyCopy,
}

impl hyper::body::Body for Copying {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(hyper::body::Body::poll_frame(
            Pin::new(&mut self.body),
            context
        ));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.copy.push(data);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        hyper::body::Body::is_end_stream(&self.body)
    }

    fn size_hint(&self) -> SizeHint {
        hyper::body::Body::size_hint(&self.body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn copy_of(text: String) -> CopiedBody {
        let mut body = Body::from(text.clone());
        let copy = BodyCopy::of(&mut body);
        let read = wharfie_sys::body::collect(body, usize::MAX).await.unwrap();
        assert_eq!(read, text.as_bytes());
        copy.take()
    }

    #[tokio::test]
    async fn only_small_objects_are_copied_and_the_handler_gets_everything() {
        assert_eq!(copy_of(" {}".into()).await, CopiedBody::Json("{}".into()));
        assert_eq!(copy_of("archive".into()).await, CopiedBody::Other);
        let large = "{".repeat(MAX_BYTES + 1);
        assert_eq!(copy_of(large).await, CopiedBody::TooLarge);
    }
}
