//! Connections to containers that speak HTTP/2 without TLS, as gRPC servers do.
//!
//! Each request has a connection to itself: see [`idle`](super::idle). The ingress sends no pings,
//! because a gRPC server closes the connection of a quiet call after the third.

use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{self, HeaderValue};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri, Version, request};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use wharfie_sys::tasks;

use super::backend::Backend;
use super::body::SharedBody;
use super::connection::{RequestError, connect};
use super::idle::{IdleConnections, Reuse};

/// Longer than for HTTP/1.1, because a server that closes a connection says which requests it has had.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How much of a response may wait for a slow client.
const WINDOW_BYTES: u32 = 512 << 10;

type Connection = SendRequest<SharedBody>;

pub(super) struct Http2Client(IdleConnections<Connection>);

/// The connection of a response.
pub(super) struct Lease {
    backend: Arc<Backend>,
    connection: Connection,
    upload: SharedBody,
    idle: IdleConnections<Connection>,
}

impl Http2Client {
    pub(super) fn new() -> Self {
        Self(IdleConnections::new(IDLE_TIMEOUT))
    }

    pub(super) async fn request(
        &self,
        backend: &Arc<Backend>,
        request: Request<SharedBody>,
        reuse: Reuse,
    ) -> Result<(Response<Incoming>, Lease), RequestError> {
        let mut idle = std::iter::from_fn(|| self.0.take(backend.address, reuse));
        let mut connection = match idle.find(|(_, connection)| !connection.is_closed()) {
            Some((_, connection)) => connection,
            None => open(backend).await?,
        };
        let upload = request.body().again();
        let response = connection.try_send_request(request).await;
        let response = response.map_err(|error| {
            if error.message().is_some() || is_unprocessed(error.error()) {
                RequestError::Unprocessed
            } else {
                RequestError::Request
            }
        })?;
        let lease = Lease {
            backend: backend.clone(),
            connection,
            upload,
            idle: self.0.clone(),
        };
        Ok((response, lease))
    }

    /// Closes idle connections to all other containers, and closes busy ones after their responses.
    pub(super) fn keep(&self, is_kept: impl Fn(&SocketAddr) -> bool) {
        self.0.keep(is_kept);
    }
}

impl Lease {
    pub(super) fn is_unreachable(&self) -> bool {
        self.backend.is_unreachable()
    }

    /// Returns the connection to the pool after a complete response, unless the request goes on.
    pub(super) fn release(self) {
        if self.upload.is_complete() {
            self.idle.put_back(self.backend.address, self.connection);
        }
    }
}

/// Returns whether the server has refused the stream, or had announced its shutdown before it.
///
/// Source: RFC 9113, section 8.7.
fn is_unprocessed(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|it| it.downcast_ref::<h2::Error>());
    cause
        .filter(|it| it.is_remote())
        .is_some_and(|it| match it.reason() {
            Some(h2::Reason::NO_ERROR) => it.is_go_away(),
            reason => reason == Some(h2::Reason::REFUSED_STREAM),
        })
}

async fn open(backend: &Arc<Backend>) -> Result<Connection, RequestError> {
    let stream = connect(backend).await?;
    stream.keep_alive().map_err(|_| RequestError::Connect)?;
    let handshake = Builder::new(TokioExecutor::new())
        .initial_stream_window_size(WINDOW_BYTES)
        .handshake(TokioIo::new(stream));
    let (sender, driver) = handshake.await.map_err(|_| RequestError::Connect)?;
    // The request reports when the connection ends.
    tasks::spawn(driver);
    Ok(sender)
}

/// Builds the request in HTTP/2 form, with the host in the URI.
pub(super) fn attempt(
    parts: &request::Parts,
    authority: &str,
    takes_trailers: bool,
    body: SharedBody,
) -> Request<SharedBody> {
    let mut parts = parts.clone();
    parts.version = Version::HTTP_2;
    parts.headers.remove(header::HOST);
    if takes_trailers {
        let trailers = HeaderValue::from_static("trailers");
        parts.headers.insert(header::TE, trailers);
    }
    let mut uri = Uri::default().into_parts();
    uri.scheme = Some(Scheme::HTTP);
    uri.authority = Authority::try_from(authority).ok();
    let path = parts.uri.path_and_query().cloned();
    uri.path_and_query = path.or(Some(PathAndQuery::from_static("/")));
    parts.uri = Uri::from_parts(uri).unwrap_or_default();
    Request::from_parts(parts, body)
}
