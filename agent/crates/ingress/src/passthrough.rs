//! Relays the TLS connections of a domain to its containers, without decrypting them.
//!
//! The ingress reads ahead to the name in the client's first message (SNI). Either the container or the
//! ingress's own TLS server then gets the connection from its first byte.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustls::server::Acceptor;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::client_stream::ClientStream;
use super::connection::{ContainerStream, RequestError, connect};
use super::ejection::Failure;
use super::in_flight::{Flight, Gauge};
use super::proxy::join;
use super::table::{RouteTable, host_name};

/// A connection waits this long for a container that accepts it.
const MAX_WAIT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the domain that a client asks for, or `None` if it names none or does not speak TLS.
pub(super) async fn server_name(stream: &mut ClientStream) -> Option<String> {
    let (mut acceptor, mut seen) = (Acceptor::default(), 0);
    loop {
        if seen == stream.unread.len() {
            stream.read_ahead().await?;
        }
        let read = acceptor.read_tls(&mut stream.unread.get(seen..)?).ok();
        seen += read.filter(|len| *len > 0)?;
        if let Some(accepted) = acceptor.accept().ok()? {
            return accepted.client_hello().server_name().map(host_name);
        }
    }
}

/// Returns when the container has closed the connection. A client that is not allowed is disconnected.
pub(super) async fn relay(
    stream: ClientStream,
    host: &str,
    client: IpAddr,
    table: watch::Receiver<Arc<RouteTable>>,
) {
    if let Some((container, _flight)) = container(host, client, table).await {
        join(stream, container).await;
    }
}

async fn container(
    host: &str,
    client: IpAddr,
    mut table: watch::Receiver<Arc<RouteTable>>,
) -> Option<(ContainerStream, Option<Flight>)> {
    let mut refused: Vec<SocketAddr> = Vec::new();
    let mut was_queued = false;
    let (mut waiting, started) = (None, Instant::now());
    loop {
        let route = table.borrow_and_update().passthrough(host)?.clone();
        let rules = route.rules.as_ref()?;
        let limit = route.wake_timeout.max(route.queue_timeout);
        // A container that has just arrived gets its turn, even if the wait for it was long.
        let has_arrived = refused.is_empty() && route.pools().any(|it| !it.backends.is_empty());
        let is_late = started.elapsed() > limit.unwrap_or(MAX_WAIT) && !(has_arrived && was_queued);
        was_queued = route.queue_timeout.is_some();
        if is_late || rules.defect.is_some() || !rules.allows(client) {
            return None;
        }
        let flight = route.enter();
        let Some(backend) = route.pools().find_map(|pool| pool.choose(&refused)) else {
            if refused.is_empty() && route.wake_timeout.is_some() && waiting.is_none() {
                waiting = route.gauge.as_ref().map(Gauge::wait);
            }
            refused.clear();
            let _ = timeout(RETRY_INTERVAL, table.changed()).await;
            continue;
        };
        match connect(&backend).await {
            Ok(stream) => {
                backend.record_success();
                return Some((stream.into_relay(), flight));
            }
            Err(RequestError::Exhausted(_)) => {}
            Err(_) => backend.record_failure(Failure::Connect),
        }
        refused.push(backend.address);
    }
}
