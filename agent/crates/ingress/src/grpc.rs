//! Reads the status of a gRPC call, which follows in the trailers of a response with status 200.
//!
//! A call whose container is lost ends with `UNAVAILABLE`, as on a direct connection. A reset stream
//! would be `INTERNAL`, after which clients do not reconnect.
//!
//! Source: gRPC, "gRPC over HTTP2", sections "Errors" and "Connection failure".

use std::error::Error as _;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};
use hyper::body::Frame;

/// `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
///
/// Source: OpenTelemetry, "Semantic conventions for gRPC".
const SERVER_ERRORS: [&str; 6] = ["2", "4", "12", "13", "14", "15"];

/// Returns whether headers or trailers have the status of a server error.
pub(super) fn is_server_error(headers: &HeaderMap) -> bool {
    let status = headers.get("grpc-status");
    status.is_some_and(|status| SERVER_ERRORS.iter().any(|it| status == *it))
}

/// Returns whether the result of reading a call's response ends it with a server error.
pub(super) fn fails<E>(read: &Result<Frame<Bytes>, E>) -> bool {
    match read {
        Ok(frame) => frame.trailers_ref().is_some_and(is_server_error),
        Err(_) => true,
    }
}

/// Returns whether these are the headers of a response whose status follows in trailers. gRPC-Web has none.
pub(super) fn is_call(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE);
    let rest = content_type.and_then(|it| it.as_bytes().strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Returns the trailers that report an error of the body, unless the server has reset the stream itself.
pub(super) fn trailers_after(error: &hyper::Error) -> Option<HeaderMap> {
    let cause = error.source().and_then(|it| it.downcast_ref::<h2::Error>());
    if cause.is_some_and(|it| it.is_reset() && it.is_remote()) {
        return None;
    }
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("14"));
    let message = HeaderValue::from_static("the connection to the container was lost");
    trailers.insert("grpc-message", message);
    Some(trailers)
}
