//! Ends a gRPC call whose container is lost with `UNAVAILABLE`, as a direct connection would.
//!
//! A reset stream would be `INTERNAL`, after which clients do not reconnect.
//!
//! Source: gRPC, "gRPC over HTTP2", sections "Errors" and "Connection failure".

use std::error::Error as _;

use http::{HeaderMap, HeaderValue, header};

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
