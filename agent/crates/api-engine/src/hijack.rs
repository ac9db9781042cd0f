//! Hijacked connections: bidirectional streams for `attach` and `exec`.
//!
//! ```text
//! with `Upgrade: tcp`  ─► 101, then raw bytes both ways
//! without it           ─► 200 without a length; input is the request's body, or what follows it
//! ```
//!
//! Output is held back until the client has read the response head. Clients such as docker-py read
//! the head from the socket themselves and lose any output that arrives with it.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use http::{HeaderValue, Response, StatusCode, Version, header};
use hyper::body::Body as _;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_util::io::{ReaderStream, StreamReader};
use wharfie_api_types::header::CONFIRM_END_HEADER;
use wharfie_sys::body::Body;

use super::frame::{Encoding, StreamType};
use super::socket::Socket;
use crate::request::ApiRequest;
use crate::response::set_content_type;

/// Size of the output buffer for a slow client. When it is full, the process blocks.
const OUTPUT_BUFFER_BYTES: usize = 64 << 10;

/// How long a client has to close the connection after the output has ended.
const LINGER_TIMEOUT: Duration = Duration::from_secs(60);

/// The streams between a client and a process.
pub struct HijackedStream {
    pub input: Box<dyn AsyncRead + Send + Unpin>,
    pub output: Box<dyn AsyncWrite + Send + Unpin>,
    /// Completes when the client closes its connection. Never completes for a request forwarded by
    /// a manager; in that case, reading or writing fails instead.
    pub(super) closed: BoxFuture<'static, ()>,
    pub(super) closer: Closer,
}

/// Closes a connection after the last byte of output.
pub(super) struct Closer {
    /// Without an upgrade, the HTTP server closes the connection.
    is_upgraded: bool,
    encoding: Encoding,
    /// See [`CONFIRM_END_HEADER`].
    confirms_end: bool,
}

impl Closer {
    /// Ends complete output, and waits for the client to receive it.
    pub(super) async fn close(
        self,
        input: Box<dyn AsyncRead + Send + Unpin>,
        output: Box<dyn AsyncWrite + Send + Unpin>,
    ) {
        let message = self.confirms_end.then_some("");
        self.close_with(input, output, message).await;
    }

    /// Ends incomplete output with the reason. The stream of a terminal has no place for it.
    pub(super) async fn fail(
        self,
        input: Box<dyn AsyncRead + Send + Unpin>,
        output: Box<dyn AsyncWrite + Send + Unpin>,
        reason: &str,
    ) {
        let line = format!("{reason}\n");
        let message = (self.encoding == Encoding::Framed).then_some(line.as_str());
        self.close_with(input, output, message).await;
    }

    async fn close_with(
        self,
        input: Box<dyn AsyncRead + Send + Unpin>,
        mut output: Box<dyn AsyncWrite + Send + Unpin>,
        message: Option<&str>,
    ) {
        // Both writes fail when the client has disconnected.
        if let Some(message) = message {
            let frame = self.encoding.encode(StreamType::System, message.as_bytes());
            let _ = output.write_all(&frame).await;
        }
        if output.shutdown().await.is_ok() && self.is_upgraded {
            linger(input).await;
        }
    }
}

/// Discards input until it ends, or until a timeout. Closing a connection with unread input resets
/// it, and TCP then discards the output that it has not delivered yet.
pub(super) async fn linger(mut input: impl AsyncRead + Unpin) {
    let mut sink = tokio::io::sink();
    let discarded = tokio::io::copy(&mut input, &mut sink);
    let _ = tokio::time::timeout(LINGER_TIMEOUT, discarded).await;
}

/// A connection whose response has not been sent yet.
pub struct PendingStream(BoxFuture<'static, Option<HijackedStream>>);

impl PendingStream {
    /// Returns the stream as soon as the client has read the response head, or `None` if the client
    /// disconnects first.
    pub async fn open(self) -> Option<HijackedStream> {
        self.0.await
    }
}

/// Takes over the connection of a request. The stream opens after the response has been returned.
pub fn hijack(request: &mut ApiRequest, encoding: Encoding) -> (PendingStream, Response<Body>) {
    let upgrade = request.take_upgrade();
    let confirms_end = encoding == Encoding::Framed && request.header(CONFIRM_END_HEADER).is_some();
    let closer = Closer {
        is_upgraded: upgrade.is_some(),
        encoding,
        confirms_end,
    };
    let (pending, mut response) = match upgrade {
        Some(upgrade) => with_upgrade(request, upgrade, closer),
        None => without_upgrade(request, closer),
    };
    if confirms_end {
        let headers = response.headers_mut();
        headers.insert(CONFIRM_END_HEADER, HeaderValue::from_static("1"));
    }
    set_content_type(&mut response, encoding.content_type());
    (pending, response)
}

fn with_upgrade(
    request: &ApiRequest,
    upgrade: OnUpgrade,
    closer: Closer,
) -> (PendingStream, Response<Body>) {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("tcp"));
    let socket = request.socket();
    let pending = async move {
        let connection = TokioIo::new(upgrade.await.ok()?);
        if let Some(socket) = &socket {
            socket.wait_until_read().await;
        }
        let (input, output) = tokio::io::split(connection);
        Some(HijackedStream {
            input: Box::new(input),
            output: Box::new(output),
            closed: closed(socket),
            closer,
        })
    };
    (PendingStream(Box::pin(pending)), response)
}

fn without_upgrade(request: &mut ApiRequest, closer: Closer) -> (PendingStream, Response<Body>) {
    let input = request.take_input();
    let (output, body) = tokio::io::duplex(OUTPUT_BUFFER_BYTES);
    let mut response = Response::new(Body::from_stream(ReaderStream::new(body)));
    // HTTP/1.0 has no chunked encoding, so the client gets raw bytes until the connection closes.
    *response.version_mut() = Version::HTTP_10;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    let stream = HijackedStream {
        input,
        output: Box::new(output),
        closed: closed(request.socket()),
        closer,
    };
    let pending = std::future::ready(Some(stream));
    (PendingStream(Box::pin(pending)), response)
}

fn closed(socket: Option<Arc<Socket>>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        match socket {
            Some(socket) => socket.closed().await,
            None => std::future::pending().await,
        }
    })
}

/// The part of a request that holds its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ParameterSource {
    /// `exec`: the body, before the input.
    Body,
    /// `attach`: the query; a body of known length only repeats it.
    Query,
}

impl ApiRequest {
    /// Takes the client's input for the process, if the client did not request an upgrade.
    ///
    /// A body of known length holds parameters (docker-modem repeats the query parameters there),
    /// and the input follows it.
    fn take_input(&mut self) -> Box<dyn AsyncRead + Send + Unpin> {
        let body = self.take_body();
        let has_length = self.header("content-length").is_some();
        if !has_length && !body.is_end_stream() {
            return Box::new(StreamReader::new(body.into_data_stream()));
        }
        match self.socket() {
            Some(socket) => Box::new(socket.take_input()),
            None => Box::new(tokio::io::empty()),
        }
    }

    /// Appends the input that follows the request to its body, so that the request can be forwarded to
    /// another node.
    pub(super) fn append_input(&mut self, parameters: ParameterSource) {
        let body = self.take_body();
        let has_length = self.header("content-length").is_some();
        let input = match self.socket() {
            Some(socket) if has_length || body.is_end_stream() => socket.take_input(),
            _ => return self.set_body(body),
        };
        let body = match parameters {
            ParameterSource::Body => body,
            ParameterSource::Query => Body::empty(),
        };
        let chunks = body.into_data_stream().chain(ReaderStream::new(input));
        self.set_body(Body::from_stream(chunks));
    }
}
