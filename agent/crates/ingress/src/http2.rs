//! Connections to containers that speak HTTP/2 without TLS, as gRPC servers do.
//!
//! One connection carries all requests for a container. It closes when the container leaves the routes and its last
//! request has ended.

use std::collections::HashMap;
use std::error::Error as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{self, HeaderValue};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri, Version, request};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::timeout;
use wharfie_sys::tasks;

use super::backend::Backend;
use super::body::SharedBody;
use super::connection::{CONNECT_TIMEOUT, RequestError, connect};

/// Interval after which an idle connection is pinged to check that it still works.
const PING_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Http2Client {
    connections: Mutex<HashMap<SocketAddr, SendRequest<SharedBody>>>,
}

impl Http2Client {
    pub(super) async fn request(
        &self,
        backend: &Arc<Backend>,
        request: Request<SharedBody>,
    ) -> Result<Response<Incoming>, RequestError> {
        let mut connection = self.connection(backend).await?;
        let response = connection.send_request(request).await;
        response.map_err(|error| {
            if is_unprocessed(&error) {
                RequestError::Unprocessed
            } else {
                RequestError::Request
            }
        })
    }

    /// Closes the connections to all other containers, after their last requests.
    pub(super) fn keep(&self, is_kept: impl Fn(&SocketAddr) -> bool) {
        self.known().retain(|backend, _| is_kept(backend));
    }

    fn known(&self) -> MutexGuard<'_, HashMap<SocketAddr, SendRequest<SharedBody>>> {
        self.connections.lock()
    }

    async fn connection(
        &self,
        backend: &Arc<Backend>,
    ) -> Result<SendRequest<SharedBody>, RequestError> {
        let known = self.known().get(&backend.address).cloned();
        if let Some(mut known) = known
            && !known.is_closed()
            && known.ready().await.is_ok()
        {
            return Ok(known);
        }
        let opened = timeout(CONNECT_TIMEOUT, open(backend)).await;
        let opened = opened.ok().flatten().ok_or(RequestError::Connect)?;
        self.known().insert(backend.address, opened.clone());
        Ok(opened)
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

async fn open(backend: &Arc<Backend>) -> Option<SendRequest<SharedBody>> {
    let stream = connect(backend).await.ok()?;
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.ok()?;
    tasks::spawn(async move {
        // Requests on the connection report when it ends.
        let _ = connection.await;
    });
    sender.ready().await.ok()?;
    Some(sender)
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
