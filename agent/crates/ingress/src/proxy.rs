//! Forwards requests to the containers of their service.
//!
//! | event | response |
//! |---|---|
//! | a container fails before it responds | see [`retry`] |
//! | the container responds before it has read the whole request | the client gets the response |
//! | the client's body is malformed or stalls | 400, or 408 |
//! | the response is truncated | the client's connection is closed, or reset for HTTP/1.0 |

use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::header::{self, HeaderMap, HeaderValue};
use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode, Uri, Version};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, split};
use tokio::sync::{mpsc, watch};
use wharfie_model::http_route::BackendProtocol;
use wharfie_sys::listener::ConnectionPermit;
use wharfie_sys::tasks;

use super::access_log::{AccessLine, AccessLog, LoggedBody};
use super::body::SharedBody;
use super::container_body::ContainerBody;
use super::forward_auth::Services;
use super::in_flight::Flight;
use super::reply::{Reply, is_outdated, outdated, redirect, text, unknown};
use super::retry::{self, Clients, Outgoing};
use super::table::{Route, RouteTable, host_name};
use super::trusted_proxies::{self, Client, Peer};
use super::{admission, framing, headers};

/// The longest pause in the body of a request.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the rules may change while one request waits.
const MAX_ADMISSIONS: usize = 4;

/// The connection that a request came on.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) client: IpAddr,
    /// The client's address as a header value.
    address: HeaderValue,
    /// `http` or `https`.
    scheme: &'static str,
    /// Whether the connection's `X-Forwarded-*` headers are believed.
    is_proxy: bool,
    /// The connection permit, shared with the task of an upgraded connection.
    permit: Arc<ConnectionPermit>,
}

impl Origin {
    pub(super) fn new(peer: Peer, scheme: &'static str, permit: ConnectionPermit) -> Self {
        Self::sharing(peer, scheme, Arc::new(permit))
    }

    fn sharing(peer: Peer, scheme: &'static str, permit: Arc<ConnectionPermit>) -> Self {
        let client = peer.address.to_canonical();
        let address = HeaderValue::try_from(client.to_string());
        Self {
            client,
            address: address.unwrap_or_else(|_| HeaderValue::from_static("unknown")),
            scheme,
            is_proxy: peer.is_proxy,
            permit,
        }
    }

    fn sender(&self) -> Client {
        Client {
            address: self.client,
            scheme: self.scheme,
        }
    }

    /// Returns the origin of one request of a proxy, or `None` if the proxy names no valid client.
    fn behind_proxy(&self, headers: &HeaderMap, table: &RouteTable) -> Option<Self> {
        // The node's settings may have changed since the connection was opened.
        let is_proxy = table.trusted_proxies.contains(self.client);
        let Client { address, scheme } = if is_proxy {
            trusted_proxies::client_of(self.sender(), headers, &table.trusted_proxies)?
        } else {
            self.sender()
        };
        let peer = Peer { address, is_proxy };
        Some(Self::sharing(peer, scheme, self.permit.clone()))
    }
}

pub(super) struct Proxy {
    table: watch::Receiver<Arc<RouteTable>>,
    clients: Clients,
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
            clients: Clients::new(table.clone()),
            table,
            access_log,
            upgraded,
        }
    }

    pub(super) fn table(&self) -> &watch::Receiver<Arc<RouteTable>> {
        &self.table
    }

    /// Closes connections to containers that have left the routes.
    pub(super) fn forget_others(&self, table: &RouteTable) {
        self.clients.forget_others(table);
    }

    pub(super) async fn answer(
        &self,
        request: Request<Incoming>,
        origin: &Origin,
    ) -> Response<LoggedBody> {
        let forwarded =
            (origin.is_proxy).then(|| origin.behind_proxy(request.headers(), &self.table.borrow()));
        let origin = forwarded
            .as_ref()
            .and_then(Option::as_ref)
            .unwrap_or(origin);
        let authority = framing::check(&request);
        let route = authority
            .as_ref()
            .ok()
            .and_then(|authority| self.route_of(authority.as_str(), request.uri()));
        let is_h2c = route
            .as_ref()
            .is_some_and(|route| route.protocol == BackendProtocol::H2c);
        let line = AccessLine::new(&request, origin.client, route);
        // Each stream may need a connection to a container.
        let permit = (request.version() == Version::HTTP_2).then(|| origin.permit.another());
        // An HTTP/2 server may refuse a stream of any method after its body was sent.
        let may_repeat = is_h2c || retry::is_idempotent(request.method(), request.headers());
        // The client of a gRPC stream may be silent for as long as it likes.
        let request = SharedBody::of(request, (!is_h2c).then_some(BODY_TIMEOUT));
        if may_repeat {
            request.body().start_recording();
        }
        let rest = request.body().again();
        let (reply, backend) = match authority {
            Ok(_) if matches!(forwarded, Some(None)) => {
                let reason = "the proxy's X-Forwarded-For header has no valid address";
                (text(StatusCode::BAD_REQUEST, reason), None)
            }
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
            let reason = "the path is ambiguous: send it without `..`, `//` or percent-encoded letters, and in the case of its route";
            return (text(StatusCode::BAD_REQUEST, reason), None);
        };
        match route {
            None => (unknown(&host), None),
            Some(route) if origin.scheme == "http" && table.redirects(&host, route) => {
                (redirect(&host, request.uri()), None)
            }
            Some(route) => self.forward(request, authority, origin, route).await,
        }
    }

    async fn forward(
        &self,
        mut request: Request<SharedBody>,
        authority: &str,
        origin: &Origin,
        route: &Route,
    ) -> (Reply, Option<SocketAddr>) {
        let upgrade = hyper::upgrade::on(&mut request);
        let (mut parts, body) = request.into_parts();
        parts.version = Version::HTTP_11;
        parts.extensions.clear();
        // The body drops the trailers themselves.
        parts.headers.remove(header::TRAILER);
        let path = parts.uri.path_and_query().cloned();
        parts.uri = Uri::from(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
        let takes_trailers = headers::takes_trailers(&parts.headers);
        let protocol = headers::remove_hop_by_hop(&mut parts.headers);
        if let Ok(host) = HeaderValue::from_str(authority) {
            parts.headers.insert(header::HOST, host);
        }
        let believed = (origin.is_proxy).then(|| trusted_proxies::believed(&parts.headers));
        headers::set_forwarded(&mut parts.headers, &origin.address, origin.scheme);
        for (name, value) in believed.into_iter().flatten() {
            parts.headers.insert(name, value);
        }
        headers::join_cookies(&mut parts.headers);
        let upgrade = protocol.map(|protocol| {
            headers::set_upgrade(&mut parts.headers, protocol);
            (upgrade, route.enter())
        });
        let (host, uri) = (host_name(authority), parts.uri.clone());
        let outgoing = Outgoing {
            host: &host,
            path: uri.path(),
            authority,
            parts,
            body,
            takes_trailers,
            is_upgrade: upgrade.is_some(),
            rules: None,
        };
        if route.rules.is_none() {
            let (response, backend) = self.clients.send(&outgoing).await;
            if !response.as_ref().is_err_and(is_outdated) {
                outgoing.body.stop_recording();
                return match response {
                    Ok(response) => (self.pass_on(response, upgrade, origin), backend),
                    Err(reply) => (reply, backend),
                };
            }
        }
        // The box keeps the rules out of the future that all other requests carry.
        Box::pin(self.forward_by_rules(&outgoing, upgrade, origin)).await
    }

    /// Applies the route's rules, and applies them again if they change before a container has the request.
    async fn forward_by_rules(
        &self,
        original: &Outgoing<'_>,
        upgrade: Option<(OnUpgrade, Option<Flight>)>,
        origin: &Origin,
    ) -> (Reply, Option<SocketAddr>) {
        let (host, client) = (original.host, origin.sender());
        let services = Services {
            clients: &self.clients,
            table: &self.table,
        };
        for _ in 0..MAX_ADMISSIONS {
            let table = self.table.borrow().clone();
            let route = table.route_of(host, original.path).ok().flatten();
            let Some(route) =
                route.filter(|it| client.scheme == "https" || !table.redirects(host, it))
            else {
                break;
            };
            let mut request = Outgoing {
                parts: original.parts.clone(),
                body: original.body.again(),
                rules: route.rules.as_ref(),
                ..*original
            };
            let admitted = admission::admit(route, &mut request, client, services).await;
            let (response, backend) = match admitted {
                Ok(()) => self.clients.send(&request).await,
                Err(reply) => (Err(reply), None),
            };
            let (reply, responder) = match response {
                Ok(response) => (self.pass_on(response, upgrade, origin), backend),
                Err(reply) if is_outdated(&reply) => continue,
                Err(reply) => (reply, None),
            };
            request.body.stop_recording();
            let reply = admission::finish(route, &request.parts, client, reply, responder);
            return (reply, backend);
        }
        (outdated(), None)
    }

    /// Forwards the container's response. If it upgrades the protocol, as for WebSockets, the two
    /// connections are spliced.
    fn pass_on(
        &self,
        mut response: Response<ContainerBody>,
        client: Option<(OnUpgrade, Option<Flight>)>,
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
            && let Some((protocol, (client, flight))) = protocol.zip(client)
        {
            let server = hyper::upgrade::on(&mut response);
            let (upgraded, permit) = (self.upgraded.clone(), origin.permit.clone());
            tasks::spawn(async move {
                let _open = (upgraded, flight);
                if let (Ok(client), Ok(server)) = tokio::join!(client, server) {
                    let joined = join(TokioIo::new(client), TokioIo::new(server));
                    permit.evicted.run_until_cancelled(joined).await;
                }
            });
            headers::set_upgrade(response.headers_mut(), protocol);
        }
        response.map(|body| Either::Left(Either::Left(body)))
    }
}

/// Copies between client and container until the container closes its side. A client may close its
/// own side earlier and keep reading.
pub(super) async fn join(client: impl AsyncRead + AsyncWrite, server: impl AsyncRead + AsyncWrite) {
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
