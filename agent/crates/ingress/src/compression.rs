//! Compresses responses with gzip. tower-http reads `Accept-Encoding`, and skips responses that are
//! already encoded.

use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::FutureExt as _;
use http::header::{self, HeaderValue};
use http::{Method, Request, Response, StatusCode, request, response};
use hyper::body::{Body, Frame, SizeHint};
use tower::{Service as _, service_fn};
use tower_http::compression::{Compression, CompressionBody};
use tower_http::{BoxError, CompressionLevel};

use super::container_body::ContainerBody;

/// A shorter response fits into one packet anyway.
const MIN_BYTES: u64 = 1024;
/// Higher levels save little, and delay the other connections of the thread.
const LEVEL: CompressionLevel = CompressionLevel::Precise(4);

pub(super) struct CompressedBody(Pin<Box<CompressionBody<ContainerBody>>>);

/// Returns whether a response is a whole document of a type that compresses well. Event streams and
/// gRPC are not.
pub(super) fn is_worthwhile(request: &request::Parts, response: &response::Parts) -> bool {
    let text = |name: header::HeaderName| {
        let values = response.headers.get_all(name).into_iter();
        let values: Vec<&str> = values.filter_map(|value| value.to_str().ok()).collect();
        values.join(",").to_ascii_lowercase()
    };
    let has_document = request.method != Method::HEAD
        && !response.status.is_informational()
        && ![
            StatusCode::NO_CONTENT,
            StatusCode::PARTIAL_CONTENT,
            StatusCode::NOT_MODIFIED,
        ]
        .contains(&response.status);
    let length = text(header::CONTENT_LENGTH).parse::<u64>().ok();
    has_document
        && length.is_none_or(|length| length >= MIN_BYTES)
        && is_compressible(&text(header::CONTENT_TYPE))
        && !text(header::CACHE_CONTROL).contains("no-transform")
}

fn is_compressible(content_type: &str) -> bool {
    let name = content_type.split(';').next().unwrap_or_default().trim();
    let endings = ["/json", "+json", "/xml", "+xml", "/javascript", "/wasm"];
    let is_text = name.starts_with("text/") || endings.iter().any(|end| name.ends_with(end));
    is_text && name != "text/event-stream" && !name.starts_with("application/grpc")
}

/// Compresses a response if the client accepts that.
pub(super) fn compress(
    request: &request::Parts,
    response: Response<ContainerBody>,
) -> Option<Response<CompressedBody>> {
    let was_encoded = response.headers().contains_key(header::CONTENT_ENCODING);
    let mut accepted = Request::new(());
    for value in request.headers.get_all(header::ACCEPT_ENCODING) {
        (accepted.headers_mut()).append(header::ACCEPT_ENCODING, value.clone());
    }
    let mut response = Some(response);
    let container = service_fn(move |_: Request<()>| ready(response.take().ok_or(())));
    let mut service = Compression::new(container).quality(LEVEL);
    let mut response = service.call(accepted).now_or_never()?.ok()?;
    let headers = response.headers_mut();
    // A strong tag promises the same bytes. Source: RFC 9110, section 8.8.1.
    if !was_encoded
        && headers.contains_key(header::CONTENT_ENCODING)
        && let Some(tag) = headers.get(header::ETAG)
        && tag.as_bytes().starts_with(b"\"")
        && let Ok(weak) = HeaderValue::from_bytes(&[&b"W/"[..], tag.as_bytes()].concat())
    {
        headers.insert(header::ETAG, weak);
    }
    Some(response.map(|body| CompressedBody(Box::pin(body))))
}

impl Body for CompressedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.0.as_mut().poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_and_packed_formats_are_not_compressed() {
        for name in [
            "text/html; charset=utf-8",
            "application/json",
            "image/svg+xml",
        ] {
            assert!(is_compressible(name), "{name}");
        }
        for name in [
            "text/event-stream; charset=utf-8",
            "application/grpc+json",
            "application/x-ndjson",
            "image/png",
            "",
        ] {
            assert!(!is_compressible(name), "{name}");
        }
    }
}
