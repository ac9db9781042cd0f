//! Responses: JSON, empty bodies, and streams whose headers are sent immediately.

use std::convert::Infallible;
use std::io;

use bytes::Bytes;
use futures::{Stream, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use wharfie_api_types::header::ERROR_TRAILER;
use wharfie_sys::body::Body;
use wharfie_sys::tasks;

use super::error::EngineError;
use super::request::ApiRequest;

/// The result of a handler.
pub type ApiResult<T = Response<Body>> = Result<T, EngineError>;

/// Number of stream chunks buffered for a slow client. When the queue is full, the handler waits.
const CHUNK_QUEUE_LEN: usize = 32;

/// Clients limit the length of trailers.
const MAX_REASON_BYTES: usize = 4096;

/// Returns a 200 response with a JSON body.
pub fn json(value: &impl Serialize) -> ApiResult {
    json_with_status(StatusCode::OK, value)
}

pub fn json_with_status(status: StatusCode, value: &impl Serialize) -> ApiResult {
    let mut body = serde_json::to_vec(value)
        .map_err(|error| EngineError::Internal(format!("cannot encode the response: {error}")))?;
    body.push(b'\n');
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    set_content_type(&mut response, "application/json");
    Ok(response)
}

pub fn empty(status: StatusCode) -> ApiResult {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    Ok(response)
}

/// Returns a sender for the body and a 200 response whose headers are sent immediately.
///
/// Sending fails once the client has disconnected.
pub fn stream(content_type: &'static str) -> (mpsc::Sender<Bytes>, Response<Body>) {
    let (body_tx, body_rx) = mpsc::channel(CHUNK_QUEUE_LEN);
    let chunks = ReceiverStream::new(body_rx).map(Ok::<Bytes, Infallible>);
    let mut response = Response::new(Body::from_stream(chunks));
    set_content_type(&mut response, content_type);
    (body_tx, response)
}

/// Starts the task that writes the body of a response. If the task fails, the connection is aborted,
/// so that the client never mistakes a partial body for a complete one.
pub fn written_by(
    response: Response<Body>,
    writer: impl Future<Output = io::Result<()>> + Send + 'static,
) -> Response<Body> {
    let (result_tx, result_rx) = oneshot::channel::<io::Result<()>>();
    tasks::spawn(async move {
        // Fails when the client has disconnected.
        let _ = result_tx.send(writer.await);
    });
    let failure = stream::once(result_rx).filter_map(|received| {
        let result = received.unwrap_or_else(|panicked| Err(io::Error::other(panicked)));
        result.err().map(Err::<Bytes, io::Error>)
    });
    response.map(|body| Body::from_stream(body.into_data_stream().chain(failure)))
}

/// Returns a 200 response with a tar archive that may still fail. A client that accepts trailers
/// gets the reason in a trailer. For any other client the connection is aborted, so that it never
/// mistakes a partial archive for a complete one.
pub fn archive(
    request: &ApiRequest,
    chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Response<Body> {
    let takes_trailers = request
        .headers()
        .get(header::TE)
        .is_some_and(|te| te.as_bytes() == b"trailers");
    // Nothing follows an error.
    let frames = stream::unfold(Some(Box::pin(chunks)), move |chunks| async move {
        let mut chunks = chunks?;
        Some(match chunks.next().await? {
            Ok(bytes) => (Ok(Frame::data(bytes)), Some(chunks)),
            Err(error) if takes_trailers => (Ok(Frame::trailers(reason(&error))), None),
            Err(error) => (Err(error), None),
        })
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    set_content_type(&mut response, "application/x-tar");
    let trailer = HeaderValue::from_static(ERROR_TRAILER);
    response.headers_mut().insert(header::TRAILER, trailer);
    response
}

/// Formats an error as a single-line response trailer.
fn reason(error: &io::Error) -> HeaderMap {
    let text = error.to_string();
    let bytes = text.bytes().take(MAX_REASON_BYTES);
    let line: Vec<u8> = bytes
        .map(|byte| if byte.is_ascii_control() { b' ' } else { byte })
        .collect();
    let value = HeaderValue::from_bytes(&line);
    let fallback = HeaderValue::from_static("the archive is incomplete");
    HeaderMap::from_iter([(
        HeaderName::from_static(ERROR_TRAILER),
        value.unwrap_or(fallback),
    )])
}

/// Serializes a value as one JSON line of a stream.
pub fn json_line(value: &impl Serialize) -> Bytes {
    let mut text = serde_json::to_vec(value).unwrap_or_default();
    text.extend_from_slice(b"\r\n");
    Bytes::from(text)
}

pub fn set_content_type(response: &mut Response<Body>, content_type: &'static str) {
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_fails_if_its_writer_fails() {
        for succeeds in [true, false] {
            let (body_tx, response) = super::stream("text/plain");
            let response = written_by(response, async move {
                body_tx.send(Bytes::from("part")).await.unwrap();
                let result = succeeds.then_some(());
                result.ok_or_else(|| io::Error::other("broken"))
            });
            let body = wharfie_sys::body::collect(response.into_body(), 100).await;
            assert_eq!(body.is_ok(), succeeds);
        }
    }
}
