//! The HTTP server on the node's Unix sockets.
//!
//! ```text
//! accept ─► HTTP/1 ─► from a web page? 403 ─► route ─► response + Api-Version, Ostype, Server
//! ```
//!
//! Access to the socket is equivalent to root access. File permissions are its only protection, and
//! there is no TCP port without certificates. A panic in a handler closes only that connection.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;
use wharfie_sys::body::Body;
use wharfie_sys::listener;

use super::error::{Dialect, EngineError};
use super::socket::{Socket, SocketStream};
use super::{Context, docker, route};
use crate::audit::PendingEntry;
use crate::caller::{Caller, USER_HEADER};
use crate::endpoint::{Endpoint, StackEndpoint};
use crate::read_consistency;
use crate::request::ApiRequest;
use crate::scope::token::{ConnectionToken, RequestToken};
use crate::scope::{self, Admitted};
use crate::{local_client, redact};

/// Grace period for in-flight requests on shutdown. Streams never finish on their own.
pub(super) const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);

/// How long a newly connected client has to send its first request when the node shuts down or
/// restarts.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);

/// Serves one socket until shutdown.
pub(super) async fn run(
    context: Arc<Context>,
    listener: UnixListener,
    shutdown: CancellationToken,
) {
    let mut connections = JoinSet::new();
    // A client that has just made the node join a cluster must send its next request to the
    // restarted process.
    let restart = context.membership.restart_requested();
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => break,
            () = restart.cancelled() => break,
            Some(_) = connections.join_next() => {}
            (stream, _) = listener::accept(&listener) => {
                connections.spawn(serve_connection(context.clone(), stream, None, shutdown.clone()).boxed());
            }
        }
    }
    let all_ended = async { while connections.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, all_ended).await;
}

/// Serves one client. Without a `caller`, it is the administrator who has connected to the socket.
pub(crate) async fn serve_connection(
    context: Arc<Context>,
    stream: UnixStream,
    caller: Option<Caller>,
    shutdown: CancellationToken,
) {
    // The gateway names the caller in each request.
    let caller = caller.or_else(|| {
        let is_gateway = local_client::is_own_process(&stream);
        (!is_gateway).then(|| local_client::identify(&stream, Some(&*context.state())))
    });
    let socket = Socket::new(stream);
    let connection = SocketStream::new(socket.clone());
    let has_request = CancellationToken::new();
    let first_request = has_request.clone();
    let token = ConnectionToken::default();
    let service = service_fn(move |mut request: Request<Incoming>| {
        first_request.cancel();
        let context = context.clone();
        request.extensions_mut().insert(socket.clone());
        let caller = caller
            .clone()
            .unwrap_or_else(|| Caller::forwarded_by_gateway(request.headers()));
        request.extensions_mut().insert(caller);
        token.apply(&context, &mut request);
        async move { Ok::<_, Infallible>(handle(context, request.map(Body::new)).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .serve_connection(TokioIo::new(connection), service)
        .with_upgrades();
    tokio::pin!(connection);
    tokio::select! {
        // Errors come from clients that disconnect.
        _ = connection.as_mut() => {}
        () = shutdown.cancelled() => {
            // hyper immediately closes a connection that has no request, and the client would see a
            // reset.
            tokio::select! {
                _ = connection.as_mut() => return,
                _ = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, has_request.cancelled()) => {}
            }
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        }
    }
}

/// Responds to one request; errors become responses, too.
pub(super) async fn handle(context: Arc<Context>, mut request: Request<Body>) -> Response<Body> {
    let entry = PendingEntry::begin(&context, &mut request);
    let started = Instant::now();
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    // With the highest level, so that no log level hides it.
    let span = tracing::error_span!("request", %method, path);
    let mut response = match respond(context, request).instrument(span).await {
        Ok(response) => response,
        Err((dialect, error)) => error.into_response(dialect),
    };
    if let Some(entry) = entry {
        entry.finish(&response);
    }
    add_docker_headers(response.headers_mut());
    tracing::debug!(
        %method, path, status = response.status().as_u16(), elapsed = ?started.elapsed(),
        "handled request"
    );
    response
}

async fn respond(
    context: Arc<Context>,
    request: Request<Body>,
) -> Result<Response<Body>, (Dialect, EngineError)> {
    refuse_browsers(request.headers()).map_err(|error| (Dialect::Docker, error))?;
    let token = request.extensions().get::<RequestToken>().cloned();
    let request = ApiRequest::new(request).map_err(|error| (Dialect::Docker, error))?;
    let dialect = request.dialect;
    let serving = pin!(serve(context.clone(), request));
    let served = match token {
        Some(token) => token.while_valid(context, serving).await,
        None => serving.await,
    };
    served.map_err(|error| (dialect, error))
}

async fn serve(context: Arc<Context>, request: ApiRequest) -> Result<Response<Body>, EngineError> {
    let endpoint = request.endpoint.clone().ok_or(EngineError::NoRoute)?;
    let freshness = read_consistency::ensure(&context, &request, endpoint.policy().state).await?;
    let is_reader = request.header(USER_HEADER).is_some();
    let reported = match &endpoint {
        Endpoint::Stack(StackEndpoint::Deployments { name } | StackEndpoint::Why { name, .. }) => {
            Some(name.clone())
        }
        _ => None,
    };
    let mut response = match scope::admit(&context, &request, endpoint)? {
        Admitted::Route(endpoint) => route::route(context.clone(), request, endpoint).await?,
        Admitted::Answered(response) => response,
    };
    read_consistency::mark(&context, freshness, &mut response);
    if is_reader || reported.is_some() {
        let stack = reported.filter(|_| !is_reader);
        return redact::response(&context, stack, response).await;
    }
    Ok(response)
}

/// A web page in a browser on this machine must not reach the engine through a proxy or a port forward.
fn refuse_browsers(headers: &HeaderMap) -> Result<(), EngineError> {
    let sent_by_browsers = ["origin", "sec-fetch-site", "sec-fetch-mode"];
    match sent_by_browsers
        .iter()
        .find(|name| headers.contains_key(**name))
    {
        Some(name) => Err(EngineError::Forbidden(format!(
            "requests from web pages are refused (this one has the header `{name}`)"
        ))),
        None => Ok(()),
    }
}

/// Adds the headers that Docker includes in every response.
pub(super) fn add_docker_headers(headers: &mut HeaderMap) {
    let docker_headers = [
        (HeaderName::from_static("api-version"), docker::API_VERSION),
        (HeaderName::from_static("docker-experimental"), "false"),
        (HeaderName::from_static("ostype"), "linux"),
        (
            header::SERVER,
            concat!("wharfie/", env!("CARGO_PKG_VERSION"), " (linux)"),
        ),
    ];
    for (name, value) in docker_headers {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
}
