//! Forwards the requests of a local restic to the node with the repository. It listens only while it is needed.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::sleep;
use wharfie_backup::restic::Tunnel;
use wharfie_cluster::peer::{PeerAddress, Peers, refuse};
use wharfie_model::backup::RepositoryNode;
use wharfie_model::cluster::Secret;
use wharfie_sys::body::Body;
use wharfie_sys::listener::{self, ConnectionPermits, PermitLimits};
use wharfie_sys::tasks;

use super::rights::Rights;
use super::{PATH, USER, has_token, server};
use crate::Context;

const MAX_CONNECTIONS: usize = 64;
const HEAD_TIMEOUT: Duration = Duration::from_secs(120);
/// An interrupted restic still has to remove its lock.
const LINGER: Duration = Duration::from_secs(10);

struct Gateway {
    /// `None` if this node has the repository.
    peer: Option<PeerAddress>,
    peers: Peers,
    data_root: Arc<Path>,
    token: Secret,
}

pub(crate) fn open(context: &Context, node: &RepositoryNode) -> io::Result<Tunnel> {
    let address = (node.id != context.node)
        .then(|| node.address.ok_or(io::ErrorKind::AddrNotAvailable))
        .transpose()?;
    let gateway = Arc::new(Gateway {
        peer: address.map(|it| PeerAddress::member(node.id.clone(), it)),
        peers: context.membership.peers().clone(),
        data_root: context.data_root.as_path().into(),
        token: node.token.clone(),
    });
    let socket = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_nonblocking(true)?;
    let location = Secret::new(format!(
        "rest:http://{USER}:{}@{}{PATH}",
        node.token.reveal(),
        socket.local_addr()?
    ));
    let (socket, (close_tx, close_rx)) = (TcpListener::from_std(socket)?, oneshot::channel());
    listener::configure(&socket);
    tasks::spawn(async move {
        let closed = async {
            // Nothing is ever sent.
            let _ = close_rx.await;
            sleep(LINGER).await;
        };
        tokio::select! {
            () = gateway.serve(socket) => {}
            () = closed => {}
        }
    });
    Ok(Tunnel { location, close_tx })
}

impl Gateway {
    async fn serve(self: Arc<Self>, socket: TcpListener) {
        let permits = ConnectionPermits::new(PermitLimits::shared(MAX_CONNECTIONS));
        listener::serve(&socket, &permits, |stream, _, permit| {
            let gateway = self.clone();
            Box::pin(async move {
                let (_permit, service) = (
                    permit,
                    service_fn(|request| gateway.clone().answer(request)),
                );
                // restic reports a broken connection.
                let _ = listener::http1(HEAD_TIMEOUT)
                    .serve_connection(TokioIo::new(stream), service)
                    .await;
            })
        })
        .await;
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        // Any local user can connect, and must not get to use this node's certificate.
        if !has_token(&request, &self.token) || !request.uri().path().starts_with(PATH) {
            return Ok(refuse(StatusCode::FORBIDDEN, "wrong token"));
        }
        let Some(peer) = &self.peer else {
            return Ok(server::answer(self.data_root.clone(), Rights::All, request).await);
        };
        Ok(
            match self
                .peers
                .request_without_timeout(peer, request.map(Body::new))
                .await
            {
                Ok(response) => response.map(Body::new),
                Err(error) => refuse(StatusCode::BAD_GATEWAY, error.to_string()),
            },
        )
    }
}
