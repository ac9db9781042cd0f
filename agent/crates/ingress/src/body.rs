//! A request body, which may be needed twice or not at all.
//!
//! | event | the body |
//! |---|---|
//! | a container refuses the connection | goes to the next container: none of the body has been read |
//! | a request is repeated | is sent again if it is no longer than [`MAX_RECORDED_BYTES`] |
//! | the response is complete before the client has sent everything | is drained and discarded for [`MAX_LINGER`] |
//! | the client sends trailers | ends without them: no rule has seen them, and some servers take them for headers |
//! | the client stalls, or breaks the framing | fails, and records that the client is at fault |
//!
//! Many clients send their whole request before they read the response. If the connection were
//! closed in the meantime, they would see an error instead of the response.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Version};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Sleep, sleep, timeout};
use wharfie_sys::tasks;

const MAX_LINGER: Duration = Duration::from_secs(30);
/// The longest body that can be sent twice.
const MAX_RECORDED_BYTES: usize = 64 << 10;

type ClientFrame = Option<Result<Frame<Bytes>, hyper::Error>>;

/// The reason why a client's body cannot be read.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error("the request body is malformed or incomplete")]
    Broken,
    #[error("the client has stopped sending the request body")]
    TimedOut,
    #[error("the request body is too large")]
    TooLarge,
}

/// A request body that the next attempt can reuse as long as no attempt has read from it, or all
/// that was read is recorded. The default is no body.
#[derive(Default)]
pub(super) struct SharedBody {
    /// `None` for a request without a body.
    shared: Option<Arc<Shared>>,
    /// Set by the first read that is not recorded.
    taken: Option<Incoming>,
    /// The number of the attempt that reads this copy.
    attempt: u32,
    /// Recorded bytes of earlier attempts that this one has not sent yet.
    replay: Bytes,
    /// Timer that runs while the container waits for the client.
    pause: Option<Pin<Box<Sleep>>>,
}

struct Shared {
    source: Mutex<Source>,
    /// Whether this is HTTP/2, where the end of a response tells the client to stop sending.
    is_http2: bool,
    max_pause: Option<Duration>,
    max_bytes: AtomicU64,
    received_bytes: AtomicU64,
    /// Whether the client has sent all of the body, and an attempt has read it.
    is_complete: AtomicBool,
    error: OnceLock<BodyError>,
}

#[derive(Default)]
struct Source {
    /// `None` once an attempt has taken it.
    body: Option<Incoming>,
    /// The number of the only attempt that may read.
    attempt: u32,
    is_started: bool,
    /// Everything that has been read; `None` if that is not known.
    recording: Option<Vec<u8>>,
}

impl Source {
    /// Records data, or gives up if the body cannot be repeated.
    fn record(&mut self, data: &Bytes) {
        match &mut self.recording {
            Some(all) if all.len() + data.len() <= MAX_RECORDED_BYTES => {
                all.extend_from_slice(data);
            }
            _ => self.recording = None,
        }
    }
}

impl SharedBody {
    /// Lets several attempts share the body of a request. It fails if the client sends nothing for `max_pause`.
    pub(super) fn of(request: Request<Incoming>, max_pause: Option<Duration>) -> Request<Self> {
        let is_http2 = request.version() == Version::HTTP_2;
        request.map(|body| {
            let has_content = !body.is_end_stream();
            let source = Source {
                body: Some(body),
                ..Source::default()
            };
            let shared = Shared {
                source: Mutex::new(source),
                is_http2,
                max_pause,
                max_bytes: AtomicU64::new(u64::MAX),
                received_bytes: AtomicU64::new(0),
                is_complete: AtomicBool::new(false),
                error: OnceLock::new(),
            };
            Self::sharing(has_content.then(|| Arc::new(shared)))
        })
    }

    fn sharing(shared: Option<Arc<Shared>>) -> Self {
        Self {
            shared,
            taken: None,
            attempt: 0,
            replay: Bytes::new(),
            pause: None,
        }
    }

    /// Returns another handle to the same body.
    pub(super) fn again(&self) -> Self {
        Self::sharing(self.shared.clone())
    }

    /// Returns the body from its beginning. Earlier attempts can no longer read.
    pub(super) fn next_attempt(&self) -> Self {
        let mut next = self.again();
        if let Some(mut source) = self.source() {
            source.attempt += 1;
            next.attempt = source.attempt;
            next.replay = source.recording.clone().unwrap_or_default().into();
        }
        next
    }

    /// Stops a failed attempt from reading. Its connection may outlive it, and would otherwise use up
    /// the body while the request waits for the next container.
    pub(super) fn end_attempt(&self) {
        if let Some(mut source) = self.source() {
            source.attempt += 1;
        }
    }

    /// Keeps the first [`MAX_RECORDED_BYTES`] for further attempts. Must precede the first attempt.
    pub(super) fn start_recording(&self) {
        if let Some(mut source) = self.source() {
            source.recording = Some(Vec::new());
        }
    }

    pub(super) fn stop_recording(&self) {
        if let Some(mut source) = self.source() {
            source.recording = None;
        }
    }

    /// Makes the body fail after `max_bytes`. Returns `false` if it is already known to be longer.
    pub(super) fn limit(&self, max_bytes: u64) -> bool {
        let Some(shared) = &self.shared else {
            return true;
        };
        shared.max_bytes.store(max_bytes, Ordering::Relaxed);
        let source = shared.source.lock();
        let announced = source.body.as_ref().map_or(0, |it| it.size_hint().lower());
        announced.saturating_add(shared.received_bytes.load(Ordering::Relaxed)) <= max_bytes
    }

    /// Counts a frame, and fails if the body is too long. The rest of it is still drained.
    fn count(&self, frame: Frame<Bytes>) -> Result<Frame<Bytes>, BodyError> {
        if let (Some(shared), Some(data)) = (&self.shared, frame.data_ref()) {
            let len = data.len() as u64;
            let total = shared.received_bytes.fetch_add(len, Ordering::Relaxed) + len;
            if total > shared.max_bytes.load(Ordering::Relaxed) {
                return Err(*shared.error.get_or_init(|| BodyError::TooLarge));
            }
        }
        Ok(frame)
    }

    /// Returns the client error that an attempt encountered, if any.
    pub(super) fn error(&self) -> Option<BodyError> {
        self.shared.as_ref()?.error.get().copied()
    }

    /// Returns whether the request has no body.
    pub(super) fn is_empty(&self) -> bool {
        self.shared.is_none()
    }

    /// Returns whether the client has nothing left to send.
    pub(super) fn is_complete(&self) -> bool {
        (self.shared.as_ref()).is_none_or(|shared| shared.is_complete.load(Ordering::Relaxed))
    }

    /// Returns how many bytes the attempts have read.
    pub(super) fn received_bytes(&self) -> u64 {
        (self.shared.as_ref()).map_or(0, |shared| shared.received_bytes.load(Ordering::Relaxed))
    }

    /// Returns whether there is a body, and no attempt has read from it.
    pub(super) fn is_unread(&self) -> bool {
        self.source().is_some_and(|source| !source.is_started)
    }

    /// Returns whether another attempt would send the whole body.
    pub(super) fn is_whole(&self) -> bool {
        (self.source()).is_none_or(|source| !source.is_started || source.recording.is_some())
    }

    fn source(&self) -> Option<MutexGuard<'_, Source>> {
        Some(self.shared.as_ref()?.source.lock())
    }

    fn fail(&mut self, error: BodyError) -> BodyError {
        // There is nothing to linger for.
        self.taken = None;
        let Some(shared) = &self.shared else {
            return error;
        };
        shared.source.lock().body = None;
        *shared.error.get_or_init(|| error)
    }

    /// Returns `Ready` once the client has been silent for too long.
    fn poll_pause(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(limit) = self.shared.as_ref().and_then(|shared| shared.max_pause) else {
            return Poll::Pending;
        };
        let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(limit)));
        pause.as_mut().poll(context)
    }

    /// Polls the client's body. Returns `None` if another attempt has it, or it has failed.
    fn poll_client(&mut self, context: &mut Context<'_>) -> Option<Poll<ClientFrame>> {
        if self.taken.is_none() {
            let mut source = self.shared.as_ref()?.source.lock();
            if source.attempt != self.attempt {
                return None;
            }
            source.is_started = true;
            if source.recording.is_some() {
                let frame = Pin::new(source.body.as_mut()?).poll_frame(context);
                if let Poll::Ready(Some(Ok(frame))) = &frame
                    && let Some(data) = frame.data_ref()
                {
                    source.record(data);
                }
                return Some(frame);
            }
            self.taken = source.body.take();
        }
        Some(Pin::new(self.taken.as_mut()?).poll_frame(context))
    }

    /// Looks at the part of the body that no attempt has read.
    fn look<T>(&self, read: impl Fn(&Incoming) -> T) -> Option<T> {
        match &self.taken {
            Some(body) => Some(read(body)),
            None => {
                let source = self.source().filter(|it| it.attempt == self.attempt)?;
                source.body.as_ref().map(read)
            }
        }
    }
}

impl Body for SharedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.is_empty() {
            return Poll::Ready(None);
        }
        if !self.replay.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.replay)))));
        }
        let Some(polled) = self.poll_client(context) else {
            // The container must not take a part of the body for all of it.
            return Poll::Ready(Some(Err(self.error().unwrap_or(BodyError::Broken))));
        };
        let Poll::Ready(frame) = polled else {
            ready!(self.poll_pause(context));
            return Poll::Ready(Some(Err(self.fail(BodyError::TimedOut))));
        };
        self.pause = None;
        let frame = frame.filter(|frame| !frame.as_ref().is_ok_and(Frame::is_trailers));
        if let Some(shared) = &self.shared
            && (frame.is_none() || self.is_end_stream())
        {
            shared.is_complete.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame.map(|frame| match frame {
            Ok(frame) => self.count(frame),
            Err(_) => Err(self.fail(BodyError::Broken)),
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.is_empty() || self.replay.is_empty() && self.look(Body::is_end_stream) == Some(true)
    }

    fn size_hint(&self) -> SizeHint {
        if self.is_empty() {
            return SizeHint::with_exact(0);
        }
        let unread = self.look(Body::size_hint).and_then(|hint| hint.exact());
        let total = unread.map(|unread| unread.saturating_add(self.replay.len() as u64));
        total.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// Drains whatever the client is still sending. The ingress keeps one copy until its response is
/// complete.
impl Drop for SharedBody {
    fn drop(&mut self) {
        let Some(shared) = self.shared.take().filter(|shared| !shared.is_http2) else {
            return;
        };
        let taken = self.taken.take();
        let rest = taken.or_else(|| Arc::into_inner(shared)?.source.into_inner().body);
        if let Some(mut rest) = rest.filter(|rest| !rest.is_end_stream()) {
            tasks::spawn(timeout(MAX_LINGER, async move {
                while let Some(Ok(_)) = rest.frame().await {}
            }));
        }
    }
}
