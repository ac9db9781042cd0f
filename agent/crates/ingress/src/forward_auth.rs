//! Asks a route's `forward_auth` server whether a request may pass.
//!
//! The server gets a `GET` with the client's headers, and the rest of the request in
//! `X-Forwarded-Method`, `-Proto`, `-Host`, `-Uri` and `-For`, as from Traefik and Caddy.
//!
//! | the server's response | the request |
//! |---|---|
//! | 2xx | passes, with the response headers that the rule lists |
//! | 3xx or 4xx | gets that response |
//! | anything else, or none within [`TIMEOUT`] | gets 503 |

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::uri::PathAndQuery;
use http::{Request, Response, Uri, request};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use wharfie_model::http_route::INGRESS_PORTS;
use wharfie_model::http_url::HttpUrl;
use wharfie_sys::{host_network, tasks};

use super::body::SharedBody;
use super::connection::{CONNECT_TIMEOUT, open_from};
use super::container_body::ContainerBody;
use super::reply::{Reply, retry_later};
use super::retry::{Clients, Outgoing};
use super::rules::auth_server::AuthServer;
use super::rules::error::AuthError;
use super::table::{RouteTable, host_name};
use super::trusted_proxies::Client;
use super::{framing, headers};

const TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for the body of the server's response, such as a login page.
const MAX_BODY_BYTES: usize = 1 << 20;
/// Marks a request to a server outside the stack, which may come back to an ingress.
const LOOP_MARK: &str = "x-wharfie-forward-auth";

/// The ways to the services of the stacks.
#[derive(Clone, Copy)]
pub(super) struct Services<'a> {
    pub(super) clients: &'a Clients,
    pub(super) table: &'a watch::Receiver<Arc<RouteTable>>,
}

/// Adds the server's headers to the request, or returns the response for the client.
pub(super) async fn check(
    server: &AuthServer,
    stack: &str,
    request: &mut Outgoing<'_>,
    client: Client,
    services: Services<'_>,
) -> Result<(), Reply> {
    let question = question(server, request, client);
    let decided = timeout(TIMEOUT, ask(server, stack, question, services)).await;
    let response = match decided.unwrap_or(Err(AuthError::Timeout)) {
        Ok(response) => response,
        Err(error) => {
            server.set_failure(Some(error));
            return Err(retry_later("the authentication service is unavailable"));
        }
    };
    server.set_failure(None);
    let (mut parts, body) = response.into_parts();
    if parts.status.is_success() {
        for name in &server.headers {
            remove_all_spellings(&mut request.parts.headers, name);
            for value in parts.headers.get_all(name) {
                request.parts.headers.append(name.clone(), value.clone());
            }
        }
        return Ok(());
    }
    headers::remove_hop_by_hop(&mut parts.headers);
    let mut reply = Response::new(Either::Right(Full::new(body)));
    *reply.status_mut() = parts.status;
    *reply.headers_mut() = parts.headers;
    Err(reply)
}

/// Many applications read `_` as `-`, and some read any other punctuation that way too.
fn spelled_plainly(name: &HeaderName) -> String {
    (name.as_str()).replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
}

fn remove_all_spellings(headers: &mut HeaderMap, name: &HeaderName) {
    let name = spelled_plainly(name);
    remove_if(headers, |other| other == name);
}

fn remove_if(headers: &mut HeaderMap, is_removed: impl Fn(&str) -> bool) {
    let names = headers.keys();
    let names = names.filter(|name| is_removed(&spelled_plainly(name)));
    for name in Vec::from_iter(names.cloned()) {
        headers.remove(name);
    }
}

/// Builds the request to the server. Only the ingress describes the client's request, because a
/// trusted proxy may pass on what a client has written.
fn question(server: &AuthServer, request: &Outgoing<'_>, client: Client) -> Option<request::Parts> {
    let (url, original) = (&server.settings.url, &request.parts);
    let mut headers = original.headers.clone();
    remove_if(&mut headers, |name| {
        ["connection", "content-length", "expect", "upgrade"].contains(&name)
            || name.starts_with("x-forwarded")
            || name.starts_with("x-original")
            // These are about the client's URL, and would turn a consent into 304, 412 or 416.
            || name.starts_with("if-")
            || name == "range"
    });
    for name in &server.headers {
        // The server may need these to recognize the client.
        if name != header::AUTHORIZATION && name != header::COOKIE {
            remove_all_spellings(&mut headers, name);
        }
    }
    let host = match request.authority.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() => format!("{}:{port}", request.host),
        _ => request.host.to_owned(),
    };
    let (authority, address) = (url.authority(), client.address.to_string());
    let target = original.uri.path_and_query();
    for (name, value) in [
        ("host", authority.as_str()),
        ("x-forwarded-for", address.as_str()),
        ("x-forwarded-host", host.as_str()),
        ("x-forwarded-method", original.method.as_str()),
        ("x-forwarded-proto", client.scheme),
        ("x-forwarded-uri", target.map_or("/", PathAndQuery::as_str)),
    ] {
        headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).ok()?);
    }
    let (mut parts, ()) = Request::new(()).into_parts();
    parts.uri = url.path.parse::<Uri>().ok()?;
    parts.headers = headers;
    Some(parts)
}

/// Returns the server's decision, or why there is none.
async fn ask(
    server: &AuthServer,
    stack: &str,
    question: Option<request::Parts>,
    services: Services<'_>,
) -> Result<Response<Bytes>, AuthError> {
    let question = question.ok_or(AuthError::Unwritable)?;
    let is_loop = question.headers.contains_key(LOOP_MARK)
        || leads_to_forward_auth(&server.settings.url, &services.table.borrow());
    let response = match &server.settings.service {
        Some(name) => ask_service(server, stack, name, question, services).await?,
        None if is_loop => return Err(AuthError::Loop),
        None => ask_outside(server, question).await?,
    };
    let (parts, mut body) = response.into_parts();
    if !(200..500).contains(&parts.status.as_u16()) {
        return Err(AuthError::Status(parts.status));
    }
    let mut content = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| AuthError::Incomplete)?;
        content.extend_from_slice(&frame.into_data().unwrap_or_default());
        if content.len() > MAX_BODY_BYTES {
            return Err(AuthError::TooLong);
        }
    }
    if framing::has_other_coding(&parts.headers) {
        return Err(AuthError::UnknownCoding);
    }
    Ok(Response::from_parts(parts, content.into()))
}

/// Each request to such a URL could cause another one, until the ingress has no connections left. A
/// name that only matches a wildcard may belong to another host, so [`LOOP_MARK`] finds that loop.
fn leads_to_forward_auth(url: &HttpUrl, table: &RouteTable) -> bool {
    let path = url.path.split('?').next().unwrap_or_default();
    let route = table.route(&host_name(&url.host), path);
    let route = route.filter(|it| !it.name.starts_with('*'));
    let server = route.and_then(|it| it.rules.as_ref()?.auth_server.as_ref());
    INGRESS_PORTS.contains(&url.port_or_default())
        && server.is_some_and(|it| it.settings.service.is_none())
}

/// Sends the request to the containers of one of the service's routes, past that route's rules.
async fn ask_service(
    server: &AuthServer,
    stack: &str,
    service: &str,
    parts: request::Parts,
    services: Services<'_>,
) -> Result<Response<ContainerBody>, AuthError> {
    let url = &server.settings.url;
    let (port, authority) = (url.port_or_default(), url.authority());
    let no_route = || AuthError::NoRoute {
        stack: stack.to_owned(),
        service: service.to_owned(),
        port,
    };
    let table = services.table.borrow().clone();
    let (host, route) = table.route_to(stack, service, port).ok_or_else(no_route)?;
    // Keeps a service awake that scales to zero.
    let _flight = route.enter();
    let request = Outgoing {
        host,
        path: route.path(),
        authority: &authority,
        parts,
        body: SharedBody::default(),
        takes_trailers: false,
        is_upgrade: false,
        rules: route.rules.as_ref(),
    };
    let (response, backend) = services.clients.send(&request).await;
    let response = response.map_err(|_| AuthError::NoContainer {
        stack: stack.to_owned(),
        service: service.to_owned(),
    })?;
    // The route may have changed while the request waited for a container.
    let table = services.table.borrow().clone();
    let current = table.route(host, route.path());
    if backend.is_none_or(|it| it.port() != port)
        || current.is_none_or(|it| !it.leads_to(stack, service))
    {
        return Err(no_route());
    }
    Ok(response)
}

async fn ask_outside(
    server: &AuthServer,
    mut parts: request::Parts,
) -> Result<Response<ContainerBody>, AuthError> {
    (parts.headers).insert(LOOP_MARK, HeaderValue::from_static("1"));
    let url = &server.settings.url;
    let location = server.location().await.ok_or(AuthError::NotLookedUp)?;
    let stream = host_network::run(connect(location.addresses?)).await?;
    if !url.is_https {
        return exchange(stream, parts).await;
    }
    let name = url.host.trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(name)?;
    let connector = TlsConnector::from(location.tls.ok_or(AuthError::NoTls)?);
    let stream = connector.connect(name, stream).await;
    exchange(stream.map_err(AuthError::Tls)?, parts).await
}

async fn connect(addresses: Vec<SocketAddr>) -> Result<TcpStream, AuthError> {
    let mut reason = AuthError::NoAddress;
    for address in addresses {
        reason = match timeout(CONNECT_TIMEOUT, open_from(None, address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(cause)) => AuthError::Connect { address, cause },
            Err(_) => AuthError::ConnectTimeout(address),
        };
    }
    Err(reason)
}

async fn exchange<S>(stream: S, parts: request::Parts) -> Result<Response<ContainerBody>, AuthError>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let handshake = http1::handshake::<_, SharedBody>(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake?;
    tasks::spawn(async move {
        // The request reports when the connection ends. A shutdown would keep its port for a minute.
        let _ = connection.without_shutdown().await;
    });
    let request = Request::from_parts(parts, SharedBody::default());
    let response = sender.send_request(request).await?;
    Ok(response.map(ContainerBody::from))
}
