//! Forwards requests to the containers of their service.
//!
//! | event | response |
//! |---|---|
//! | a container fails before it responds | see [`retry`](super::retry) |
//! | the container responds before it has read the whole request | the client gets the response |
//! | the client's body is malformed or stalls | 400, or 408 |
//! | the response is truncated | the client's connection is closed, or reset for HTTP/1.0 |

use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::header::{self, HeaderValue};
use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode, Uri, Version};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt as _, copy, split};
use tokio::sync::{mpsc, watch};
use wharfie_model::http_route::BackendProtocol;
use wharfie_sys::listener::ConnectionPermit;
use wharfie_sys::tasks;

use super::access_log::{AccessLine, AccessLog, LoggedBody};
use super::body::SharedBody;
use super::http1::ContainerBody;
use super::in_flight::Flight;
use super::reply::{Reply, redirect, text, unknown};
use super::retry::{self, Clients, Outgoing};
use super::table::{Route, RouteTable, host_name};
use super::{framing, headers};

/// The longest pause in the body of a request.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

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

    /// Closes connections to containers that have left the routes.
    pub(super) fn forget_others(&self, table: &RouteTable) {
        self.clients.forget_others(table);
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
            let route = self.route_of(authority, &parts.uri);
            (upgrade, route.as_deref().and_then(Route::enter))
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
        };
        let (response, backend) = self.clients.send(&outgoing).await;
        outgoing.body.stop_recording();
        match response {
            Ok(response) => (self.pass_on(response, upgrade, origin), backend),
            Err(reply) => (reply, backend),
        }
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
