//! Serves `/metrics` on the TCP port of the setting `metrics-addr`, and nothing else.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use ipnet::IpNet;
use scheduler::compose::settings::MetricsSettings;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{Exporter, TextFormat};
use crate::system::body::Body;
use crate::system::host_network;
use crate::system::tasks;

/// The address may belong to an interface that comes later, or to a program that ends.
const BIND_INTERVAL: Duration = Duration::from_secs(10);
/// After an error of `accept`, such as too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Further clients wait.
const MAX_CONNECTIONS: usize = 64;
/// Time for a client to send the head of a request, also of the next one.
const HEAD_TIMEOUT: Duration = Duration::from_secs(120);
/// The longest life of a connection, so that silent clients do not keep others out.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// Does nothing without an address.
pub(super) async fn run(exporter: Arc<Exporter>, settings: MetricsSettings) {
    let Some(address) = settings.address else {
        return;
    };
    let allowed: Arc<[IpNet]> = settings.allow.into();
    let mut has_warned = false;
    let listener = loop {
        match host_network::run(TcpListener::bind(address)).await {
            Ok(listener) => break listener,
            Err(error) if !has_warned => {
                warn!(%address, %error, "cannot serve metrics; trying again");
                has_warned = true;
            }
            Err(_) => {}
        }
        sleep(BIND_INTERVAL).await;
    };
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    // The semaphore is never closed.
    while let Ok(permit) = permits.clone().acquire_owned().await {
        let Ok((stream, client)) = listener.accept().await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let (exporter, allowed) = (exporter.clone(), allowed.clone());
        tasks::spawn(async move {
            let _permit = permit;
            let connection = serve(stream, client.ip(), exporter, allowed);
            let _ = timeout(CONNECTION_TIMEOUT, connection).await;
        });
    }
}

async fn serve(stream: TcpStream, client: IpAddr, exporter: Arc<Exporter>, allowed: Arc<[IpNet]>) {
    let is_allowed = is_allowed(client, &allowed);
    let service = service_fn(move |request: Request<Incoming>| {
        let exporter = exporter.clone();
        async move { Ok::<_, Infallible>(answer(&exporter, &request, is_allowed).await) }
    });
    // Errors are those of clients that disconnect.
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

/// Without networks, everyone who reaches the address is allowed.
fn is_allowed(client: IpAddr, allowed: &[IpNet]) -> bool {
    let client = client.to_canonical();
    allowed.is_empty() || allowed.iter().any(|network| network.contains(&client))
}

async fn answer(
    exporter: &Exporter,
    request: &Request<Incoming>,
    is_allowed: bool,
) -> Response<Body> {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    if !is_allowed {
        let reason = "this address is not among those of the setting metrics-allow\n";
        return text(StatusCode::FORBIDDEN, reason);
    }
    if !is_read || request.uri().path() != "/metrics" {
        return text(StatusCode::NOT_FOUND, "the metrics are at /metrics\n");
    }
    let accept = request.headers().get(header::ACCEPT);
    let format = TextFormat::accepted(accept.and_then(|accept| accept.to_str().ok()));
    response(exporter.page(format).await, format)
}

/// A page of metrics.
fn response(page: String, format: TextFormat) -> Response<Body> {
    let mut response = Response::new(Body::from(page));
    let content_type = header::HeaderValue::from_static(format.content_type());
    (response.headers_mut()).insert(header::CONTENT_TYPE, content_type);
    response
}

fn text(status: StatusCode, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_of_the_allowed_networks_read() {
        #[track_caller]
        fn check(client: &str, allowed: &[&str], expected: bool) {
            let allowed: Vec<IpNet> = allowed.iter().map(|text| text.parse().unwrap()).collect();
            assert_eq!(is_allowed(client.parse().unwrap(), &allowed), expected);
        }
        check("192.0.2.1", &[], true);
        check("192.0.2.1", &["192.0.2.0/24"], true);
        check("::ffff:192.0.2.1", &["192.0.2.0/24"], true);
        check("192.0.3.1", &["192.0.2.0/24", "2001:db8::/32"], false);
        check("2001:db8::1", &["192.0.2.0/24", "2001:db8::/32"], true);
    }
}
