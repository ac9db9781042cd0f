//! Serves `/readyz`, and nothing else. Anyone can ask, so a response never says why.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tracing::warn;
use wharfie_sys::body::Body;
use wharfie_sys::host_network;
use wharfie_sys::listener::{self, ConnectionPermits, PermitLimits};

/// Returns whether the node is ready.
pub(super) type Check = Arc<dyn Fn() -> bool + Send + Sync>;

/// Retry interval for binding. The address may belong to an interface that comes up later.
const BIND_INTERVAL: Duration = Duration::from_secs(1);
const CONNECTION_LIMITS: PermitLimits = PermitLimits::shared(256);
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(address: SocketAddr, is_ready: Check) {
    let mut has_warned = false;
    let listener = loop {
        match host_network::run(TcpListener::bind(address)).await {
            Ok(listener) => break listener,
            Err(error) if !has_warned => {
                warn!(%address, %error, "cannot serve the readiness URL; retrying");
                has_warned = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(BIND_INTERVAL).await;
    };
    listener::configure(&listener);
    let permits = ConnectionPermits::new(CONNECTION_LIMITS);
    listener::serve(&listener, &permits, |stream, _, permit| {
        let is_ready = is_ready.clone();
        async move {
            let _permit = permit;
            serve(stream, is_ready).await;
        }
        .boxed()
    })
    .await;
}

async fn serve(stream: TcpStream, is_ready: Check) {
    let service = service_fn(move |request: Request<Incoming>| {
        // Load balancers differ in the method: HAProxy sends OPTIONS.
        let (status, text) = match request.uri().path() {
            "/readyz" if is_ready() => (StatusCode::OK, "ready\n"),
            "/readyz" => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
            _ => (StatusCode::NOT_FOUND, "not found\n"),
        };
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = status;
        std::future::ready(Ok::<_, Infallible>(response))
    });
    // Errors come from clients that disconnect. Each check opens a connection, as a client would.
    let _ = listener::http1(HEAD_TIMEOUT)
        .keep_alive(false)
        .auto_date_header(false)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}
