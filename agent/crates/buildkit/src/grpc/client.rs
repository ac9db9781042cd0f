//! Makes calls to a client, over the connection of its session.

use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::{CancellationHandle, Request, Response};
use tonic_prost::ProstCodec;
use wharfie_sys::tasks;

use super::{MAX_HEADER_BYTES, MAX_MESSAGE_BYTES, Status, WINDOW_BYTES};

/// Messages queued for a slow client. Each can be up to a megabyte.
const QUEUE_LEN: usize = 4;

/// A connection on which the client serves calls.
#[derive(Clone)]
pub(crate) struct Channel(Grpc<Connection>);

/// The stream of messages from the peer.
pub(crate) struct Messages<T>(BoxStream<'static, Result<T, tonic::Status>>);

/// The stream of messages to the peer.
///
/// Dropping it before [`Self::end`] cancels the call, so that the client never mistakes a partial file for a complete one.
pub(crate) struct Output<T> {
    queue: mpsc::Sender<T>,
    cancel: Option<CancellationHandle>,
}

impl Channel {
    /// Opens a channel. Also returns a future that completes when the connection closes.
    pub(crate) async fn open(
        connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<(Self, BoxFuture<'static, ()>), Status> {
        let handshake = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_header_list_size(MAX_HEADER_BYTES)
            .handshake(TokioIo::new(connection));
        let (requests, connection) = handshake.await?;
        let closed = tasks::spawn(connection).map(drop).boxed();
        let grpc = Grpc::with_origin(Connection(requests), Uri::from_static("http://localhost"));
        Ok((
            Self(grpc.max_decoding_message_size(MAX_MESSAGE_BYTES)),
            closed,
        ))
    }

    /// Prepares a call with messages in both directions. The first [`Messages::next`] starts it.
    ///
    /// This does not wait for the response headers, because a client may send them only after it has read a message.
    pub(crate) fn stream<Out, In>(
        &self,
        method: &'static str,
        metadata: &[(&'static str, &str)],
    ) -> Result<(Output<Out>, Messages<In>), Status>
    where
        Out: Message + 'static,
        In: Message + Default + 'static,
    {
        let (queue, queued) = mpsc::channel(QUEUE_LEN);
        let mut request = request(metadata, ReceiverStream::new(queued))?;
        let cancel = Some(request.cancellation_handle());
        let (mut grpc, path) = (self.0.clone(), PathAndQuery::from_static(method));
        let response = async move { grpc.streaming(request, path, ProstCodec::default()).await };
        let messages = response.map_ok(Response::into_inner).try_flatten_stream();
        Ok((Output { queue, cancel }, Messages(messages.boxed())))
    }

    /// Makes a unary call: one message in each direction.
    pub(crate) async fn call<Out, In>(
        &self,
        method: &'static str,
        metadata: &[(&'static str, &str)],
        message: Out,
    ) -> Result<In, Status>
    where
        Out: Message + 'static,
        In: Message + Default + 'static,
    {
        let (mut grpc, path) = (self.0.clone(), PathAndQuery::from_static(method));
        let response = grpc.unary(request(metadata, message)?, path, ProstCodec::default());
        Ok(response.await?.into_inner())
    }
}

impl<T> Messages<T> {
    /// Returns the next message, or `None` at the end of a successful call. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Option<T>, Status> {
        Ok(self.0.try_next().await?)
    }
}

impl<T> Output<T> {
    /// Sends a message, waiting if the peer applies backpressure.
    pub(crate) async fn send(&self, message: T) -> Result<(), Status> {
        let sent = self.queue.send(message).await;
        sent.map_err(|_| Status::new("the peer ended the call"))
    }

    /// Signals that no more messages follow. The peer may already have what it needs and have
    /// closed the call.
    pub(crate) fn end(mut self) {
        self.cancel = None;
    }
}

impl<T> Drop for Output<T> {
    fn drop(&mut self) {
        if let Some(handle) = self.cancel.take() {
            handle.cancel();
        }
    }
}

fn request<T>(metadata: &[(&'static str, &str)], content: T) -> Result<Request<T>, Status> {
    let mut headers = HeaderMap::new();
    for (name, value) in metadata {
        let value = HeaderValue::from_str(value)
            .map_err(|_| Status::invalid(format!("{name} has a control character")))?;
        headers.append(*name, value);
    }
    let mut request = Request::new(content);
    *request.metadata_mut() = MetadataMap::from_headers(headers);
    Ok(request)
}

/// Adapts hyper's sender to the trait that tonic calls.
#[derive(Clone)]
struct Connection(SendRequest<Body>);

impl tower::Service<http::Request<Body>> for Connection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.0.send_request(request).boxed()
    }
}
