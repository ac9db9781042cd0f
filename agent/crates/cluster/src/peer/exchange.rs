//! Bodies of requests and responses between nodes: JSON of a limited size, and errors.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::formats::Program;

use super::{PeerAddress, PeerError};

/// JSON size limit, enough for certificates, descriptions and node lists.
const MAX_JSON_BYTES: usize = 1 << 20;

/// Body size limit for callers without a certificate. A join request is a few kilobytes, sent
/// immediately.
const MAX_UNAUTHENTICATED_BODY_BYTES: usize = 16 * 1024;
const UNAUTHENTICATED_BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// Header with the address that the caller advertises.
const CALLER_ADDRESS: HeaderName = HeaderName::from_static("wharfie-address");
/// Header with the caller's program and the formats that it understands.
const CALLER_PROGRAM: HeaderName = HeaderName::from_static("wharfie-program");
/// Header of the requests on a connection that carries the streams of users.
pub(super) const CARRIES_STREAMS: HeaderName = HeaderName::from_static("wharfie-streams");

/// The body of an error response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ErrorBody {
    pub message: String,
    pub hint: Option<String>,
}

/// A body that is not the expected JSON.
#[derive(Debug, Error)]
pub enum BodyError {
    #[error("cannot read the body")]
    Read(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("invalid body")]
    Invalid(#[source] serde_json::Error),
}

impl BodyError {
    /// The response to a request with such a body.
    pub fn refusal(&self) -> Response<Body> {
        refuse(StatusCode::BAD_REQUEST, ErrorChain(self).to_string())
    }
}

/// Makes a `POST` request with a JSON body.
pub fn post(path: &str, body: &impl Serialize) -> Request<Body> {
    // A type that cannot be serialized is sent as an empty body, which the other side refuses.
    let mut request = Request::new(Body::from(serde_json::to_vec(body).unwrap_or_default()));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = path.parse().unwrap_or_default();
    let json = HeaderValue::from_static("application/json");
    request.headers_mut().insert(CONTENT_TYPE, json);
    request
}

pub(super) fn set_caller_address(request: &mut Request<Body>, address: SocketAddr) {
    if let Ok(value) = HeaderValue::try_from(address.to_string()) {
        request.headers_mut().insert(CALLER_ADDRESS, value);
    }
}

/// Returns the address that the caller of an upgrade advertises.
pub(crate) fn caller_address<T>(request: &Request<T>) -> Option<SocketAddr> {
    let value = request.headers().get(CALLER_ADDRESS)?;
    value.to_str().ok()?.parse().ok()
}

/// Identifies this program in a request.
pub(super) fn set_caller_program(request: &mut Request<Body>) {
    if let Ok(value) = HeaderValue::try_from(Program::own().to_string()) {
        request.headers_mut().insert(CALLER_PROGRAM, value);
    }
}

/// Returns a rejection if the caller's program is too old or too new, before the rest of the
/// request is read.
pub(super) fn refuse_caller_program<T>(request: &Request<T>) -> Option<Response<Body>> {
    let value = request.headers().get(CALLER_PROGRAM);
    let program = value.and_then(|value| Program::parse(value.to_str().ok()?));
    let Some(program) = program else {
        let message = "the request does not identify the program that sent it";
        return Some(refuse(StatusCode::BAD_REQUEST, message));
    };
    let error = Program::own().check_peer(&program).err()?;
    Some(refuse(StatusCode::UPGRADE_REQUIRED, error.to_string()))
}

/// Reads the JSON body of a request or a response, of at most 1 MiB.
///
/// # Errors
///
/// Returns [`BodyError`] if the body breaks off, is too large, or is not the JSON of a `T`.
pub async fn read_json<T: DeserializeOwned>(body: Incoming) -> Result<T, BodyError> {
    let whole = Limited::new(body, MAX_JSON_BYTES).collect().await;
    let bytes = whole.map_err(BodyError::Read)?;
    parse_json(&bytes.to_bytes())
}

/// Reads the body of a request without a certificate, or returns the error response.
pub(super) async fn read_unauthenticated(body: Incoming) -> Result<Bytes, Response<Body>> {
    let whole = Limited::new(body, MAX_UNAUTHENTICATED_BODY_BYTES).collect();
    match tokio::time::timeout(UNAUTHENTICATED_BODY_TIMEOUT, whole).await {
        Ok(Ok(whole)) => Ok(whole.to_bytes()),
        Ok(Err(error)) => Err(BodyError::Read(error).refusal()),
        Err(_) => {
            let message = "the body did not arrive in time";
            Err(refuse(StatusCode::REQUEST_TIMEOUT, message))
        }
    }
}

/// Parses a JSON body.
///
/// # Errors
///
/// Returns [`BodyError::Invalid`] if the body is not the JSON of a `T`.
pub(crate) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    serde_json::from_slice(body).map_err(BodyError::Invalid)
}

/// Reads the JSON of a response, or its error.
///
/// # Errors
///
/// Returns [`PeerError::Refused`] for a status that is not a success.
pub(super) async fn read_response<T: DeserializeOwned>(
    to: &PeerAddress,
    response: Response<Incoming>,
) -> Result<T, PeerError> {
    let address = to.address;
    let status = response.status();
    let broken = |error: BodyError| PeerError::Broken {
        address,
        source: error.into(),
    };
    if status.is_success() {
        return read_json(response.into_body()).await.map_err(broken);
    }
    let refused: ErrorBody = read_json(response.into_body()).await.unwrap_or_default();
    Err(PeerError::Refused {
        address,
        status: status.as_u16(),
        message: refused.message,
        hint: refused.hint,
    })
}

/// Makes a response with status 200 and a JSON body.
pub fn answer(body: &impl Serialize) -> Response<Body> {
    with_json(StatusCode::OK, body)
}

/// Makes an error response.
pub fn refuse(status: StatusCode, message: impl Into<String>) -> Response<Body> {
    let message = message.into();
    with_json(
        status,
        &ErrorBody {
            message,
            hint: None,
        },
    )
}

pub(crate) fn with_json(status: StatusCode, body: &impl Serialize) -> Response<Body> {
    let mut response = match serde_json::to_vec(body) {
        Ok(bytes) => Response::new(Body::from(bytes)),
        Err(_) => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            return response;
        }
    };
    *response.status_mut() = status;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}
