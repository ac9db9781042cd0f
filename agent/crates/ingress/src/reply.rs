//! Responses to clients, and the errors and redirects that the ingress sends itself.

use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::uri::PathAndQuery;
use http::{Response, StatusCode, Uri};
use http_body_util::{Either, Full};
use nix::errno::Errno;

use super::body::BodyError;
use super::compression::CompressedBody;
use super::container_body::ContainerBody;
use super::table::Route;

/// A response from a container or from the ingress itself.
pub(super) type Reply = Response<ReplyBody>;
pub(super) type ReplyBody = Either<Either<ContainerBody, CompressedBody>, Full<Bytes>>;

/// Marks the response to a request that has waited while the rules of its route changed.
#[derive(Clone, Copy)]
struct Outdated;

pub(super) fn text(status: StatusCode, text: impl Into<String>) -> Reply {
    let mut line = text.into();
    if status != StatusCode::OK {
        line.push('\n');
    }
    let mut reply = Response::new(Either::Right(Full::from(line)));
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    reply
}

pub(super) fn bad_body(error: BodyError) -> Reply {
    let status = match error {
        BodyError::Broken => StatusCode::BAD_REQUEST,
        BodyError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        BodyError::TimedOut => StatusCode::REQUEST_TIMEOUT,
    };
    text(status, error.to_string())
}

pub(super) fn broken_off() -> Reply {
    text(
        StatusCode::BAD_GATEWAY,
        "the container closed the connection without a response",
    )
}

pub(super) fn unknown(host: &str) -> Reply {
    text(
        StatusCode::NOT_FOUND,
        format!("no service matches the domain {host} and this path"),
    )
}

pub(super) fn unavailable(route: &Route) -> Reply {
    let service = &route.service;
    let reason = match route.pool.backends.first() {
        None => format!("{service} has no running container"),
        Some(backend) => format!(
            "the containers of {service} do not accept connections on port {}",
            backend.address.port()
        ),
    };
    retry_later(reason)
}

pub(super) fn exhausted(cause: Errno) -> Reply {
    let cause = match cause {
        Errno::EADDRNOTAVAIL => "it has no free port",
        _ => cause.desc(),
    };
    retry_later(format!("this node cannot open another connection: {cause}"))
}

pub(super) fn outdated() -> Reply {
    let mut reply = retry_later("the rules of this route have just changed");
    reply.extensions_mut().insert(Outdated);
    reply
}

pub(super) fn is_outdated(reply: &Reply) -> bool {
    reply.extensions().get::<Outdated>().is_some()
}

pub(super) fn retry_later(reason: impl Into<String>) -> Reply {
    let mut reply = text(StatusCode::SERVICE_UNAVAILABLE, reason);
    let headers = reply.headers_mut();
    headers.insert(header::RETRY_AFTER, HeaderValue::from_static("5"));
    reply
}

pub(super) fn redirect(host: &str, uri: &Uri) -> Reply {
    let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let mut reply = text(StatusCode::PERMANENT_REDIRECT, "use https");
    if let Ok(target) = HeaderValue::try_from(format!("https://{host}{path}")) {
        reply.headers_mut().insert(header::LOCATION, target);
    }
    reply
}
