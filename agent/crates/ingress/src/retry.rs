//! Sends a request to the containers of its route until one responds.
//!
//! | event | the request |
//! |---|---|
//! | the service has no running container | waits for one, then gets 503 |
//! | the service is asleep | wakes it, and waits longer |
//! | an idle connection turns out to be closed before it has taken the request | gets a new connection, for every method |
//! | a container refuses the connection, or the HTTP/2 stream | goes to the next container, for every method |
//! | a container closes the connection without responding | is repeated once if it is idempotent, and otherwise gets 502 |
//! | the container's host stops responding | goes to the next container if it is idempotent, and otherwise gets 502 once the host is dead |
//!
//! Source: RFC 9110, section 9.2.2 (idempotent methods), and RFC 9113, section 8.7.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Method, Request, Response, request};
use hyper::body::Body as _;
use nix::errno::Errno;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use wharfie_model::assignment::PeerState;
use wharfie_model::http_route::BackendProtocol;

use super::backend::{Backend, Pool};
use super::body::SharedBody;
use super::connection::RequestError;
use super::container_body::ContainerBody;
use super::ejection::Failure;
use super::framing;
use super::http1::{self, Http1Client};
use super::http2::{self, Http2Client};
use super::idle::Reuse;
use super::in_flight::Gauge;
use super::meter::{Measurement, Meter, is_error};
use super::reply::{Reply, bad_body, broken_off, exhausted, outdated, unavailable, unknown};
use super::rules::Rules;
use super::split::Target;
use super::table::{Route, RouteTable};

/// A request waits this long for a container that accepts it.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// A container has failed a request if its client gives up after this time.
const MIN_PATIENCE: Duration = Duration::from_secs(1);
/// Retry interval after all containers have refused the connection.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The first such interval for a service that wakes up. A small program listens within milliseconds.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// A request as the containers get it.
pub(super) struct Outgoing<'a> {
    /// The domain and path that select the route.
    pub(super) host: &'a str,
    pub(super) path: &'a str,
    pub(super) authority: &'a str,
    pub(super) parts: request::Parts,
    pub(super) body: SharedBody,
    pub(super) takes_trailers: bool,
    pub(super) is_upgrade: bool,
    /// The rules that have admitted the request.
    pub(super) rules: Option<&'a Arc<Rules>>,
}

/// The connections of one thread to the containers.
pub(super) struct Clients {
    table: watch::Receiver<Arc<RouteTable>>,
    http1: Http1Client,
    /// For containers that speak HTTP/2.
    http2: Http2Client,
}

/// The containers that have failed a request so far.
#[derive(Default)]
struct Tried {
    refused: Vec<SocketAddr>,
    /// The container that closed its connection without a response.
    broken: Option<SocketAddr>,
    /// Set if this node itself could not open a connection.
    shortage: Option<Errno>,
    /// Whether a container has been asked.
    has_begun: bool,
    /// The measurement of the first attempt, while it lasts.
    measurement: Option<Measurement>,
}

/// The wait for a container's response. It is dropped if the client gives up, which is the only sign
/// of a container that hangs.
struct Wait<'a> {
    backend: Option<&'a Backend>,
    started: Instant,
}

impl<'a> Wait<'a> {
    fn begin(backend: &'a Backend) -> Self {
        Self {
            backend: Some(backend),
            started: Instant::now(),
        }
    }

    fn end(mut self) {
        self.backend = None;
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if let Some(backend) = self
            .backend
            .filter(|_| self.started.elapsed() >= MIN_PATIENCE)
        {
            backend.record_failure(Failure::Response);
        }
    }
}

/// Returns whether a request may reach the application twice. An `Idempotency-Key` says that the
/// application recognizes the second one, which is also how Go's client reads it.
pub(super) fn is_idempotent(method: &Method, headers: &HeaderMap) -> bool {
    method.is_idempotent() || headers.contains_key("idempotency-key")
}

impl Clients {
    pub(super) fn new(table: watch::Receiver<Arc<RouteTable>>) -> Self {
        Self {
            table,
            http1: Http1Client::new(),
            http2: Http2Client::new(),
        }
    }

    /// Closes connections to containers that have left the routes.
    pub(super) fn forget_others(&self, table: &RouteTable) {
        self.http1.keep(|backend| table.has_backend(backend));
        self.http2.keep(|backend| table.has_backend(backend));
    }

    /// Returns a container's response or the ingress's own, and the last container that was asked.
    pub(super) async fn send(
        &self,
        request: &Outgoing<'_>,
    ) -> (Result<Response<ContainerBody>, Reply>, Option<SocketAddr>) {
        let body = &request.body;
        let is_idempotent = is_idempotent(&request.parts.method, &request.parts.headers);
        let started = Instant::now();
        let mut tried = Tried::default();
        loop {
            let (backend, protocol) = match self.backend(request, &mut tried, started).await {
                Ok(found) => found,
                Err(reply) => return (Err(reply), None),
            };
            let abandoned = async {
                backend.becomes(PeerState::Suspect).await;
                if !is_idempotent || !body.is_whole() {
                    pending::<()>().await;
                }
            };
            let wait = Wait::begin(&backend);
            let mut result = tokio::select! {
                biased;
                result = self.attempt(request, &backend, protocol, &tried) => result,
                () = abandoned => Err(RequestError::Unprocessed),
            };
            if result.is_err() {
                body.end_attempt();
            }
            wait.end();
            let address = backend.address;
            if let Some(mut measurement) = tried.measurement.take() {
                match &mut result {
                    Err(_) if body.error().is_some() || backend.is_unreachable() => {
                        measurement.discard();
                    }
                    Err(RequestError::Exhausted(_)) => measurement.discard(),
                    Err(_) => measurement.record::<()>(None),
                    Ok(response) => {
                        measurement.record(Some(&*response));
                        response.body_mut().measure(measurement);
                    }
                }
            }
            if let (Err(_), Some(error)) = (&result, body.error()) {
                return (Err(bad_body(error)), Some(address));
            }
            record(&backend, &result);
            // A container that received none of the body has not started processing the request.
            let is_repeatable = body.is_unread() || is_idempotent && body.is_whole();
            match result {
                Ok(response) => return (Ok(response), Some(address)),
                Err(RequestError::Connect | RequestError::Unprocessed) if body.is_whole() => {
                    tried.refused.push(address);
                }
                Err(RequestError::Exhausted(cause)) if body.is_whole() => {
                    tried.refused.push(address);
                    tried.shortage = Some(cause);
                }
                Err(RequestError::Request) if is_repeatable && tried.broken.is_none() => {
                    tried.broken = Some(address);
                }
                Err(_) => return (Err(broken_off()), Some(address)),
            }
        }
    }

    /// Asks one container. A connection that was closing says nothing about it, so a new one follows.
    async fn attempt(
        &self,
        request: &Outgoing<'_>,
        backend: &Arc<Backend>,
        protocol: BackendProtocol,
        tried: &Tried,
    ) -> Result<Response<ContainerBody>, RequestError> {
        let mut reuse = tried.broken.map_or(Reuse::Allowed, |_| Reuse::Forbidden);
        loop {
            match self.exchange(request, backend, protocol, reuse).await {
                Err(RequestError::Unprocessed)
                    if reuse == Reuse::Allowed && request.body.is_whole() =>
                {
                    reuse = Reuse::Forbidden;
                }
                result => return result,
            }
        }
    }

    /// The boxes keep HTTP/2 and upgrades out of the future that each request carries.
    async fn exchange(
        &self,
        request: &Outgoing<'_>,
        backend: &Arc<Backend>,
        protocol: BackendProtocol,
        reuse: Reuse,
    ) -> Result<Response<ContainerBody>, RequestError> {
        let (parts, body) = (&request.parts, request.body.next_attempt());
        if protocol == BackendProtocol::H2c {
            let attempt = http2::attempt(parts, request.authority, request.takes_trailers, body);
            let (response, lease) = Box::pin(self.http2.request(backend, attempt, reuse)).await?;
            return Ok(ContainerBody::of_http2(response, lease));
        }
        let mut attempt = Request::from_parts(parts.clone(), body);
        if attempt.body().size_hint().exact().is_none() {
            framing::set_chunked(attempt.headers_mut());
        }
        if request.is_upgrade {
            let response = Box::pin(http1::request_upgrade(backend, attempt)).await?;
            return Ok(response.map(ContainerBody::from));
        }
        let (response, lease) = self.http1.request(backend, attempt, reuse).await?;
        Ok(ContainerBody::of_http1(response, lease))
    }

    /// Returns the next container that has not refused the request, as soon as there is one.
    async fn backend(
        &self,
        request: &Outgoing<'_>,
        tried: &mut Tried,
        started: Instant,
    ) -> Result<(Arc<Backend>, BackendProtocol), Reply> {
        let mut table = self.table.clone();
        let mut waiting = None;
        loop {
            let current = table.borrow_and_update().clone();
            let Some(route) = current.route(request.host, request.path) else {
                return Err(unknown(request.host));
            };
            if route.rules.as_ref().map(Arc::as_ptr) != request.rules.map(Arc::as_ptr) {
                return Err(outdated());
            }
            let backend = if tried.has_begun {
                tried.next_backend(route)
            } else {
                let headers = &request.parts.headers;
                (tried.sticky_backend(route, headers))
                    .or_else(|| tried.first_backend(route, headers))
            };
            if let Some(backend) = backend {
                return Ok((backend, route.protocol));
            }
            let waited = started.elapsed();
            let left = route
                .wake_timeout
                .max(route.queue_timeout)
                .unwrap_or(MAX_WAIT)
                .saturating_sub(waited);
            if left.is_zero() {
                return Err(tried.shortage.map_or_else(|| unavailable(route), exhausted));
            }
            tried.refused.clear();
            let pause = if route.pools().all(|pool| pool.backends.is_empty()) {
                if route.wake_timeout.is_some() && waiting.is_none() {
                    waiting = route.gauge.as_ref().map(Gauge::wait);
                }
                left
            } else if route.wake_timeout.is_some() {
                left.min((waited / 16).clamp(MIN_RETRY_INTERVAL, RETRY_INTERVAL))
            } else {
                left.min(RETRY_INTERVAL)
            };
            let _ = Box::pin(timeout(pause, table.changed())).await;
        }
    }
}

impl Tried {
    /// Returns the container that the client's cookie names, and starts to measure the request. The
    /// cookie overrides the canaries' share, unless they have none, but not a request for them.
    fn sticky_backend(&mut self, route: &Route, headers: &HeaderMap) -> Option<Arc<Backend>> {
        let sticky = route.rules.as_ref()?.sticky.as_ref()?;
        let in_pool = |pool: &Pool| sticky.backend(headers, pool);
        let stable = || Some((in_pool(&route.pool)?, route.meter.as_ref()));
        let (backend, meter) = match &route.canaries {
            Some(canaries) if canaries.is_requested(headers) => (in_pool(&canaries.pool)?, None),
            Some(canaries) if canaries.has_share() => {
                stable().or_else(|| Some((in_pool(&canaries.pool)?, canaries.meter.as_ref())))?
            }
            _ => stable()?,
        };
        (self.has_begun, self.measurement) = (true, meter.map(Meter::start));
        Some(backend)
    }

    /// Assigns the request to a version, and starts to measure it.
    fn first_backend(&mut self, route: &Route, headers: &HeaderMap) -> Option<Arc<Backend>> {
        let canaries = route.canaries.as_ref();
        let (pool, meter) = match canaries.map(|it| (it, it.target(headers))) {
            Some((canaries, Target::Canary)) => (&canaries.pool, canaries.meter.as_ref()),
            Some((canaries, Target::Preview)) => (&canaries.pool, None),
            Some((canaries, Target::Stable)) if route.pool.backends.is_empty() => {
                (&canaries.pool, None)
            }
            Some((_, Target::Stable)) | None => (&route.pool, route.meter.as_ref()),
        };
        let backend = pool.choose(&[])?;
        (self.has_begun, self.measurement) = (true, meter.map(Meter::start));
        Some(backend)
    }

    /// Prefers a container that has not had the request yet, and that is not a canary.
    fn next_backend(&self, route: &Route) -> Option<Arc<Backend>> {
        let choose = |excluded: &[SocketAddr]| route.pools().find_map(|it| it.choose(excluded));
        let other = self.broken.and_then(|broken| {
            let all = [self.refused.as_slice(), &[broken]].concat();
            choose(&all)
        });
        other.or_else(|| choose(&self.refused))
    }
}

fn record<B>(backend: &Backend, result: &Result<Response<B>, RequestError>) {
    match result {
        Ok(response) if !is_error(response) => backend.record_success(),
        Ok(_) | Err(RequestError::Request) => backend.record_failure(Failure::Response),
        Err(RequestError::Connect) => backend.record_failure(Failure::Connect),
        Err(RequestError::Unprocessed | RequestError::Exhausted(_)) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_that_fails_its_grpc_calls_is_ejected() {
        for (status, expected) in [("5", None), ("14", Some(Failure::Response))] {
            let backend = Backend::new(([10, 0, 0, 1], 80).into());
            let response = Response::builder().header("grpc-status", status);
            let result = Ok(response.body(()).unwrap());
            (0..5).for_each(|_| record(&backend, &result));
            assert_eq!(backend.ejected_for(), expected);
        }
    }

    #[test]
    fn a_container_whose_clients_give_up_is_ejected() {
        let backend = Backend::new(([10, 0, 0, 1], 80).into());
        let waited = || {
            let mut wait = Wait::begin(&backend);
            wait.started -= MIN_PATIENCE;
            wait
        };
        (0..5).for_each(|_| waited().end());
        assert_eq!(backend.ejected_for(), None);
        (0..5).for_each(|_| drop(waited()));
        assert_eq!(backend.ejected_for(), Some(Failure::Response));
    }
}
