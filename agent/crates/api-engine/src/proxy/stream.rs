//! Forwards everything after a response head until the stream ends or its node goes down.

use std::io;
use std::sync::Arc;

use futures::StreamExt as _;
use http_body_util::BodyStream;
use hyper::body::{Bytes, Frame, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt as _, copy, split};
use wharfie_api_types::header::ERROR_TRAILER;
use wharfie_model::node::NodeStatus;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;

use super::error::ProxyError;
use crate::Context;
use crate::hijack::linger;
use crate::proxy::target::{Target, node_down};
use crate::socket::Socket;

/// Returns once the node is down or has left the cluster. A frozen node keeps its connections open,
/// so without this check its clients would wait forever.
pub(super) async fn node_lost(context: &Context, target: &Target) -> ProxyError {
    let mut states = context.watch();
    loop {
        let node = states
            .borrow_and_update()
            .nodes
            .get(&target.node.id)
            .cloned();
        match node {
            Some(node) if node.status == NodeStatus::Ready => {}
            Some(node) => return node_down(&node, &target.subject),
            None => return node_down(&target.node, &target.subject),
        }
        if states.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Wraps a forwarded response body so that it is aborted if the node goes down or reports an error
/// in a trailer.
pub(super) fn body(context: Arc<Context>, target: Target, body: Incoming) -> Body {
    let node = target.node.name().to_owned();
    let lost = move |error: hyper::Error| {
        tracing::debug!(error = %ErrorChain(&error), node, "a forwarded response has ended early");
        io::Error::other(format!("the connection to node {node} was lost"))
    };
    let chunks = BodyStream::new(body).map(move |frame| data_of(frame.map_err(&lost)?));
    let node_lost = Box::pin(async move { node_lost(&context, &target).await });
    Body::from_stream(futures::stream::unfold(
        Some((chunks, node_lost)),
        |state| async {
            let (mut chunks, mut node_lost) = state?;
            tokio::select! {
                chunk = chunks.next() => match chunk? {
                    Ok(chunk) => Some((Ok(chunk), Some((chunks, node_lost)))),
                    Err(error) => Some((Err(error), None)),
                },
                error = &mut node_lost => Some((Err(io::Error::other(error)), None)),
            }
        },
    ))
}

fn data_of(frame: Frame<Bytes>) -> io::Result<Bytes> {
    let trailers = frame.trailers_ref();
    match trailers.and_then(|trailers| trailers.get(ERROR_TRAILER)) {
        Some(reason) => Err(io::Error::other(String::from_utf8_lossy(reason.as_bytes()))),
        None => Ok(frame.into_data().unwrap_or_default()),
    }
}

/// The client's end of an upgraded connection.
pub(super) struct ClientSide {
    pub(super) upgrade: OnUpgrade,
    pub(super) socket: Option<Arc<Socket>>,
}

/// Copies bytes between two upgraded connections. EOF from the client is passed on while output
/// continues. EOF from the node, or a client disconnect, closes both connections.
pub(super) async fn splice(
    context: Arc<Context>,
    target: Target,
    client: ClientSide,
    node_upgrade: OnUpgrade,
) {
    let ClientSide { upgrade, socket } = client;
    let (Ok(client), Ok(node)) = tokio::join!(upgrade, node_upgrade) else {
        return;
    };
    let client_closed = async {
        match &socket {
            Some(socket) => socket.closed().await,
            None => std::future::pending().await,
        }
    };
    if let Some(socket) = &socket {
        socket.wait_until_read().await;
    }
    let (mut from_client, mut to_client) = split(TokioIo::new(client));
    let (mut from_node, mut to_node) = split(TokioIo::new(node));
    let input = async {
        if copy(&mut from_client, &mut to_node).await.is_ok() {
            let _ = to_node.shutdown().await;
        }
        // Output may still be on its way when the node no longer accepts input.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        _ = copy(&mut from_node, &mut to_client) => {}
        () = input => {}
        () = client_closed => {}
        _ = node_lost(&context, &target) => {}
    }
    drop((from_node, to_node));
    if to_client.shutdown().await.is_ok() {
        linger(from_client).await;
    }
}
