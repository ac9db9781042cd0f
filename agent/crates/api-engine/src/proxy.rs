//! Forwards requests that need a container's host to the node that runs the container.
//!
//! ```text
//! client ─► manager ─┬─ container on this node ───────────────────► handler ─► drivers
//!                    └─ on another node ══ mTLS ══► ProxyServer ─► handler ─► drivers there
//! ```
//!
//! Every manager has the state of the whole cluster, so it responds from that state itself, and it
//! sends commands to the leader anyway. It forwards only requests that need the host: output, exec,
//! files, terminals and statistics. A node never forwards a request that was forwarded to it.
//! Workers know only their own containers and forward nothing.

mod error;
mod stream;
mod subscription;
mod target;

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Request, StatusCode, header};
use serde::de::DeserializeOwned;
use tokio::io::AsyncBufRead;
use tokio_util::io::StreamReader;
use wharfie_cluster::peer::ErrorBody;
use wharfie_sys::body;
use wharfie_sys::body::Body;
use wharfie_sys::tasks;

use self::error::ProxyError;
use super::Context;
use super::error::EngineError;
use super::hijack::ParameterSource;
use crate::endpoint::{ContainerEndpoint, Endpoint, ExecEndpoint};
use crate::request::ApiRequest;
use crate::response::ApiResult;

pub use subscription::{NodeSubscription, SubscriptionEvent, reachable_targets, subscribe};
pub(super) use target::node_down;
pub use target::{Target, node_target, remote_target, target_of, volume_target};

/// The path prefix under which a node serves its API to managers.
pub const PREFIX: &str = "/peer/api/";

/// Maximum size of a buffered response. The largest is the details of every container on a node.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Forwards a request to the given path on a node and streams the response back.
///
/// # Errors
///
/// Returns [`ProxyError`] if the node is unreachable or goes down before it responds. If the node
/// goes down later, the response is aborted.
pub async fn forward(
    context: &Arc<Context>,
    mut request: ApiRequest,
    target: Target,
    path: &str,
) -> ApiResult {
    let client_upgrade = request.take_upgrade();
    if client_upgrade.is_none() {
        match request.endpoint {
            Some(Endpoint::Container(ContainerEndpoint::Attach { .. })) => {
                request.append_input(ParameterSource::Query)
            }
            Some(Endpoint::Exec(ExecEndpoint::Start { .. })) => {
                request.append_input(ParameterSource::Body)
            }
            _ => {}
        }
    }
    let client_socket = request.socket();
    let forwarded = forwarded_request(&mut request, path)?;
    let peers = context.membership.peers();
    let mut response = tokio::select! {
        response = peers.request_without_timeout(&target.peer, forwarded) => {
            response.map_err(|error| target.no_response(error))?
        }
        error = stream::node_lost(context, &target) => return Err(error.into()),
    };
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        remove_hop_by_hop_headers(response.headers_mut(), StreamProtocol::Http);
        return Ok(response.map(|body| stream::body(context.clone(), target, body)));
    }
    remove_hop_by_hop_headers(response.headers_mut(), StreamProtocol::Upgraded);
    let Some(client_upgrade) = client_upgrade else {
        return Err(EngineError::BadRequest(
            "the request has no Upgrade header, but the response is a raw stream".into(),
        ));
    };
    let node_upgrade = hyper::upgrade::on(&mut response);
    tasks::spawn(stream::splice(
        context.clone(),
        target,
        stream::ClientSide {
            upgrade: client_upgrade,
            socket: client_socket,
        },
        node_upgrade,
    ));
    Ok(response.map(|_| Body::empty()))
}

/// Sends a `GET` request to a node, and reads the JSON of its response.
///
/// # Errors
///
/// Returns [`ProxyError`], or the error that the node responded with.
pub async fn get_json<T: DeserializeOwned>(
    context: &Context,
    target: &Target,
    path: &str,
) -> Result<T, EngineError> {
    let bytes = send(context, target, "GET", path, Body::empty()).await?;
    serde_json::from_slice(&bytes).map_err(|error| target.invalid_response(error).into())
}

/// Sends a `GET` request to a node and returns an open-ended response stream, which is aborted if
/// the node goes down.
///
/// # Errors
///
/// Returns [`ProxyError`], including when the node responds with an error.
pub async fn get_stream(
    context: &Arc<Context>,
    target: Target,
    path: &str,
) -> Result<impl AsyncBufRead + Send + Unpin + use<>, ProxyError> {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = path_on_node(path).parse().unwrap_or_default();
    let peers = context.membership.peers();
    let response = tokio::select! {
        response = peers.request_without_timeout(&target.peer, request) => {
            response.map_err(|error| target.no_response(error))?
        }
        error = stream::node_lost(context, &target) => return Err(error),
    };
    if !response.status().is_success() {
        return Err(target.invalid_response(response.status().to_string()));
    }
    let body = stream::body(context.clone(), target, response.into_body());
    Ok(StreamReader::new(body.into_data_stream()))
}

/// Sends a `POST` request without a body to a node, and ignores the content of a successful response.
///
/// # Errors
///
/// Returns [`ProxyError`], or the error that the node responded with.
pub async fn post(context: &Context, target: &Target, path: &str) -> Result<(), EngineError> {
    let sent = send(context, target, "POST", path, Body::empty());
    sent.await.map(drop)
}

/// Sends a `POST` request with JSON to a node, and reads the JSON of its response.
///
/// # Errors
///
/// Returns [`ProxyError`], or the error that the node responded with.
pub async fn post_json<T: DeserializeOwned>(
    context: &Context,
    target: &Target,
    path: &str,
    body: &impl serde::Serialize,
) -> Result<T, EngineError> {
    let body = serde_json::to_vec(body).map_err(|error| EngineError::internal(&error))?;
    let bytes = send(context, target, "POST", path, Body::from(body)).await?;
    serde_json::from_slice(&bytes).map_err(|error| target.invalid_response(error).into())
}

/// Like [`post_json`], for work that may take any time.
pub async fn post_job<T: DeserializeOwned>(
    context: &Context,
    target: &Target,
    path: &str,
    body: &impl serde::Serialize,
) -> Result<T, EngineError> {
    let body = serde_json::to_vec(body).map_err(|error| EngineError::internal(&error))?;
    let body = post_without_timeout(context, target, path, Body::from(body)).await?;
    let bytes = tokio::select! {
        bytes = body::collect(body, MAX_RESPONSE_BYTES) => bytes.map_err(|error| target.invalid_response(error))?,
        error = stream::node_lost(context, target) => return Err(error.into()),
    };
    serde_json::from_slice(&bytes).map_err(|error| target.invalid_response(error).into())
}

async fn send(
    context: &Context,
    target: &Target,
    method: &str,
    path: &str,
    body: Body,
) -> Result<Bytes, EngineError> {
    let request = Request::builder()
        .method(method)
        .uri(path_on_node(path))
        .body(body)
        .map_err(|error| EngineError::internal(&error))?;
    let exchange = async {
        let response = context
            .membership
            .peers()
            .request(&target.peer, request)
            .await
            .map_err(|error| target.no_response(error))?;
        let status = response.status();
        let bytes = body::collect(response.into_body(), MAX_RESPONSE_BYTES)
            .await
            .map_err(|error| target.invalid_response(error))?;
        Ok::<_, ProxyError>((status, bytes))
    };
    let (status, bytes) = tokio::select! {
        response = exchange => response?,
        error = stream::node_lost(context, target) => return Err(error.into()),
    };
    if status.is_success() || status == StatusCode::NOT_MODIFIED {
        return Ok(bytes);
    }
    Err(refused(status, &bytes))
}

/// Converts a node's error response to an error.
fn refused(status: StatusCode, body: &[u8]) -> EngineError {
    let error: ErrorBody = serde_json::from_slice(body).unwrap_or_default();
    EngineError::Hinted {
        status,
        message: error.message,
        hint: error.hint,
    }
}

/// Sends a `POST` request whose body and response may both be long-running streams. They are
/// aborted if the node goes down.
///
/// # Errors
///
/// Returns [`ProxyError`], or the error that the node responded with.
pub async fn post_stream(
    context: &Arc<Context>,
    target: Target,
    path: &str,
    body: Body,
) -> Result<Body, EngineError> {
    let body = post_without_timeout(context, &target, path, body).await?;
    Ok(stream::body(context.clone(), target, body))
}

async fn post_without_timeout(
    context: &Context,
    target: &Target,
    path: &str,
    body: Body,
) -> Result<hyper::body::Incoming, EngineError> {
    let request = Request::builder()
        .method("POST")
        .uri(path_on_node(path))
        .header(header::TE, "trailers")
        .body(body)
        .map_err(|error| EngineError::internal(&error))?;
    let peers = context.membership.peers();
    let response = tokio::select! {
        response = peers.request_without_timeout(&target.peer, request) => {
            response.map_err(|error| target.no_response(error))?
        }
        error = stream::node_lost(context, target) => return Err(error.into()),
    };
    let status = response.status();
    if status.is_success() {
        return Ok(response.into_body());
    }
    let bytes = body::collect(response.into_body(), MAX_RESPONSE_BYTES)
        .await
        .map_err(|error| target.invalid_response(error))?;
    Err(refused(status, &bytes))
}

/// Returns the path under which the peer port serves `/containers/…`.
fn path_on_node(path: &str) -> String {
    format!("{PREFIX}{}", path.trim_start_matches('/'))
}

/// Rewrites the client's request with the path on the other node and without the client's
/// connection headers.
fn forwarded_request(request: &mut ApiRequest, path: &str) -> Result<Request<Body>, EngineError> {
    let query = request
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    let mut forwarded = Request::new(request.take_body());
    *forwarded.method_mut() = request.method().clone();
    *forwarded.uri_mut() = format!("{}{query}", path_on_node(path))
        .parse()
        .map_err(|_| EngineError::NoRoute)?;
    *forwarded.headers_mut() = request.headers().clone();
    let headers = forwarded.headers_mut();
    let protocol = if headers.contains_key(header::UPGRADE) {
        StreamProtocol::Upgraded
    } else {
        StreamProtocol::Http
    };
    remove_hop_by_hop_headers(headers, protocol);
    headers.remove(header::HOST);
    Ok(forwarded)
}

/// The protocol of a connection after the response's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamProtocol {
    Http,
    /// Raw bytes, after `101 Switching Protocols`.
    Upgraded,
}

/// Removes the hop-by-hop headers (RFC 9110, 7.6.1).
fn remove_hop_by_hop_headers(headers: &mut HeaderMap, protocol: StreamProtocol) {
    headers.remove(header::TRANSFER_ENCODING);
    headers.remove(HeaderName::from_static("keep-alive"));
    headers.remove(header::EXPECT);
    if protocol == StreamProtocol::Http {
        headers.remove(header::CONNECTION);
        headers.remove(header::UPGRADE);
    }
}

#[cfg(test)]
mod tests;
