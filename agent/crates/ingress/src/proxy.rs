//! Forwards requests to the containers of their service.
//!
//! | event | response |
//! |---|---|
//! | the service has no running container | the request waits for one, then 503 |
//! | a container refuses the connection | the next container, for every method: nothing was sent |
//! | a container closes the connection without responding | one retry if the method allows it, otherwise 502 |
//! | the container responds before it has read the whole request | the client gets the response |
//! | the client's body is malformed or stalls | 400, or 408 |
//! | the response is truncated | the client's connection is closed, or reset for HTTP/1.0 |
//!
//! Source: RFC 9110, section 9.2.2 (idempotent methods).

use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::header::{self, HeaderValue};
use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode, Uri, Version, request};
use http_body_util::Either;
use hyper::body::{Body as _, Incoming};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt as _, copy, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use wharfie_model::http_route::BackendProtocol;
use wharfie_sys::listener::ConnectionPermit;
use wharfie_sys::tasks;

use super::access_log::{AccessLine, AccessLog, LoggedBody};
use super::body::SharedBody;
use super::connection::RequestError;
use super::http1::{self, ContainerBody, Http1Client};
use super::http2::{self, Http2Client};
use super::reply::{Reply, bad_body, broken_off, redirect, text, unavailable, unknown};
use super::table::{Route, RouteTable, host_name};
use super::{framing, headers};

/// A request waits this long for a container that accepts it.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// The longest pause in the body of a request.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// Retry interval after all containers have refused the connection.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The connection that a request came on.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) client: IpAddr,
    /// The client's address as a header value.
    address: HeaderValue,
    /// `http` or `https`.
    scheme: &'static str,
    /// The connection permit, shared with the task of an upgraded connection.
    permit: Arc<ConnectionPermit>,
}

impl Origin {
    pub(super) fn new(client: IpAddr, scheme: &'static str, permit: ConnectionPermit) -> Self {
        let address = HeaderValue::try_from(client.to_canonical().to_string());
        Self {
            client,
            address: address.unwrap_or_else(|_| HeaderValue::from_static("unknown")),
            scheme,
            permit: Arc::new(permit),
        }
    }
}

pub(super) struct Proxy {
    table: watch::Receiver<Arc<RouteTable>>,
    http1: Http1Client,
    /// For containers that speak HTTP/2.
    http2: Http2Client,
    access_log: AccessLog,
    /// Each upgraded connection holds a clone.
    upgraded: mpsc::Sender<()>,
}

impl Proxy {
    pub(super) fn new(
        table: watch::Receiver<Arc<RouteTable>>,
        access_log: AccessLog,
        upgraded: mpsc::Sender<()>,
    ) -> Self {
        Self {
            table,
            http1: Http1Client::default(),
            http2: Http2Client::default(),
            access_log,
            upgraded,
        }
    }

    /// Closes connections to containers that have left the routes.
    pub(super) fn forget_others(&self, table: &RouteTable) {
        self.http1.keep(|backend| table.has_backend(backend));
        self.http2.keep(|backend| table.has_backend(backend));
    }

    pub(super) async fn answer(
        &self,
        request: Request<Incoming>,
        origin: &Origin,
    ) -> Response<LoggedBody> {
        let authority = framing::check(&request);
        let route = authority
            .as_ref()
            .ok()
            .and_then(|authority| self.route_of(authority.as_str(), request.uri()));
        // The client of a gRPC stream may be silent for as long as it likes.
        let may_pause = route
            .as_ref()
            .is_some_and(|route| route.protocol == BackendProtocol::H2c);
        let line = AccessLine::new(&request, origin.client, route);
        // Each stream may need a connection to a container.
        let permit = (request.version() == Version::HTTP_2).then(|| origin.permit.another());
        let request = SharedBody::of(request, (!may_pause).then_some(BODY_TIMEOUT));
        let rest = request.body().again();
        let (reply, backend) = match authority {
            Ok(authority) => self.dispatch(request, authority.as_str(), origin).await,
            Err(error) => (text(error.status(), error.to_string()), None),
        };
        self.access_log.follow(line, rest, permit, reply, backend)
    }

    /// Returns the route that a request is counted under, regardless of its response.
    fn route_of(&self, authority: &str, uri: &Uri) -> Option<Arc<Route>> {
        let table = self.table.borrow();
        table.route(&host_name(authority), uri.path()).cloned()
    }

    async fn dispatch(
        &self,
        request: Request<SharedBody>,
        authority: &str,
        origin: &Origin,
    ) -> (Reply, Option<SocketAddr>) {
        let host = host_name(authority);
        let table = self.table.borrow().clone();
        let path = request.uri().path();
        if let Some(answer) = table.challenge(path) {
            return (text(StatusCode::OK, answer.clone()), None);
        }
        if request.method() == Method::CONNECT {
            let reply = text(
                StatusCode::METHOD_NOT_ALLOWED,
                "this server is not a forward proxy",
            );
            return (reply, None);
        }
        let Ok(route) = table.route_of(&host, path) else {
            let reason =
                "the path is ambiguous: send it without `..`, `//` or percent-encoded letters";
            return (text(StatusCode::BAD_REQUEST, reason), None);
        };
        match route {
            None => (unknown(&host), None),
            Some(route) if origin.scheme == "http" && table.redirects(&host, route) => {
                (redirect(&host, request.uri()), None)
            }
            Some(_) => self.forward(request, authority, origin).await,
        }
    }

    async fn forward(
        &self,
        mut request: Request<SharedBody>,
        authority: &str,
        origin: &Origin,
    ) -> (Reply, Option<SocketAddr>) {
        let upgrade = hyper::upgrade::on(&mut request);
        let (mut parts, body) = request.into_parts();
        parts.version = Version::HTTP_11;
        parts.extensions.clear();
        let path = parts.uri.path_and_query().cloned();
        parts.uri = Uri::from(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
        let takes_trailers = headers::takes_trailers(&parts.headers);
        let protocol = headers::remove_hop_by_hop(&mut parts.headers);
        if let Ok(host) = HeaderValue::from_str(authority) {
            parts.headers.insert(header::HOST, host);
        }
        headers::set_forwarded(&mut parts.headers, &origin.address, origin.scheme);
        headers::join_cookies(&mut parts.headers);
        let upgrade = protocol.map(|protocol| {
            headers::set_upgrade(&mut parts.headers, protocol);
            upgrade
        });
        let is_idempotent = parts.method.is_idempotent();
        let may_share = is_idempotent && body.is_empty() && upgrade.is_none();
        let host = host_name(authority);
        let deadline = Instant::now() + MAX_WAIT;
        let mut refused = Vec::new();
        let mut is_repeated = false;
        loop {
            let found = self.backend(&host, &parts, &mut refused, deadline).await;
            let (backend, spoken) = match found {
                Ok(found) => found,
                Err(reply) => return (reply, None),
            };
            let result = match spoken {
                BackendProtocol::H2c => {
                    let attempt = http2::attempt(&parts, authority, takes_trailers, body.again());
                    let response = self.http2.request(backend, attempt).await;
                    response.map(|response| response.map(ContainerBody::from))
                }
                BackendProtocol::Http => {
                    let mut attempt = Request::from_parts(parts.clone(), body.again());
                    if body.size_hint().exact().is_none() {
                        framing::set_chunked(attempt.headers_mut());
                    }
                    // If one pooled connection has closed, others may have too.
                    if may_share && !is_repeated {
                        self.http1.request(backend, attempt).await
                    } else {
                        http1::request_once(backend, attempt).await
                    }
                }
            };
            // A container that received none of the body has not started processing the request.
            let is_repeatable = body.is_whole() && (is_idempotent || !body.is_empty());
            match result {
                Ok(response) => return (self.pass_on(response, upgrade, origin), Some(backend)),
                Err(_) if let Some(error) = body.error() => {
                    return (bad_body(error), Some(backend));
                }
                Err(RequestError::Connect) => refused.push(backend),
                Err(RequestError::Request) if is_repeatable && !is_repeated => is_repeated = true,
                Err(RequestError::Request) => return (broken_off(), Some(backend)),
            }
        }
    }

    /// Returns the next container that has not refused the request, as soon as there is one.
    async fn backend(
        &self,
        host: &str,
        parts: &request::Parts,
        refused: &mut Vec<SocketAddr>,
        deadline: Instant,
    ) -> Result<(SocketAddr, BackendProtocol), Reply> {
        let mut table = self.table.clone();
        loop {
            let current = table.borrow_and_update().clone();
            let Some(route) = current.route(host, parts.uri.path()) else {
                return Err(unknown(host));
            };
            if let Some(backend) = route.backend(refused) {
                return Ok((backend, route.protocol));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(unavailable(route));
            }
            refused.clear();
            let pause = if route.backends.is_empty() {
                left
            } else {
                left.min(RETRY_INTERVAL)
            };
            let _ = timeout(pause, table.changed()).await;
        }
    }

    /// Forwards the container's response. If it upgrades the protocol, as for WebSockets, the two
    /// connections are spliced.
    fn pass_on(
        &self,
        mut response: Response<ContainerBody>,
        client: Option<OnUpgrade>,
        origin: &Origin,
    ) -> Reply {
        if framing::has_other_coding(response.headers()) {
            let reason = "the container's response has a transfer coding other than `chunked`";
            return text(StatusCode::BAD_GATEWAY, reason);
        }
        // An HTTP/1.0 response would not be chunked, so the client could not tell if it is truncated.
        *response.version_mut() = Version::HTTP_11;
        let protocol = headers::remove_hop_by_hop(response.headers_mut());
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some((protocol, client)) = protocol.zip(client)
        {
            let server = hyper::upgrade::on(&mut response);
            let (upgraded, permit) = (self.upgraded.clone(), origin.permit.clone());
            tasks::spawn(async move {
                let _upgraded = upgraded;
                if let (Ok(client), Ok(server)) = tokio::join!(client, server) {
                    let joined = join(TokioIo::new(client), TokioIo::new(server));
                    permit.evicted.run_until_cancelled(joined).await;
                }
            });
            headers::set_upgrade(response.headers_mut(), protocol);
        }
        response.map(Either::Left)
    }
}

/// Copies between client and container until the container closes its side. A client may close its
/// own side earlier and keep reading.
async fn join(client: TokioIo<Upgraded>, server: TokioIo<Upgraded>) {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_server, mut to_server) = split(server);
    let upload = async {
        let _ = copy(&mut from_client, &mut to_server).await;
        let _ = to_server.shutdown().await;
        pending::<()>().await;
    };
    tokio::select! {
        _ = copy(&mut from_server, &mut to_client) => {}
        () = upload => {}
    }
    let _ = to_client.shutdown().await;
}
