//! The server side: accepts connections, authenticates the callers, and serves their requests.
//!
//! ```text
//! accepted ─► permit for TLS handshake ─► certificate of a member? ─yes─► a member's connection, without a timeout
//!                                             └─no─► permit for unauthenticated callers, for one small request
//! ```
//!
//! A member holds its permit for only milliseconds, so no number of unknown callers can lock it
//! out.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue, UPGRADE};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use nix::sys::resource::{Resource, getrlimit};
use thiserror::Error;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use wharfie_sys::body::Body;
use wharfie_sys::listener::{self, ConnectionPermit, ConnectionPermits, PermitLimits};
use wharfie_sys::tasks;

use super::closable_stream::{ClosableStream, CloseHandle};
use super::exchange::CARRIES_STREAMS;
use super::{
    Admission, AdmissionError, Caller, CallerRole, Identities, Router, UpgradedStream, refuse,
    socket,
};
use crate::identity::NodeCertificate;

/// Enough for 10,000 nodes with three connections each.
const MAX_MEMBER_CONNECTIONS: usize = 32_768;
/// Limits on connections that have not presented a certificate yet. A handshake takes milliseconds.
const HANDSHAKE_LIMITS: PermitLimits = PermitLimits {
    total: 256,
    per_address: 32,
};
/// Limits on callers without a valid certificate: joining nodes, with one request each.
const UNAUTHENTICATED_LIMITS: PermitLimits = PermitLimits {
    total: 32,
    per_address: 8,
};
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Header timeout for a request without a certificate, which is small and sent immediately.
const UNAUTHENTICATED_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Buffer size for unauthenticated callers. hyper requires at least 8 KiB.
const UNAUTHENTICATED_BUFFER_BYTES: usize = 16 * 1024;
/// Buffer size for members, which send images and forward API requests with large headers.
const MEMBER_BUFFER_BYTES: usize = 400 << 10;
/// Timeout for a whole unauthenticated request. The leader needs a few seconds to accept a new
/// manager.
const UNAUTHENTICATED_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the caller has to read the TLS alert after a failed handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Idle timeout between requests on a connection. The client's timeout is shorter.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// An error opening the peer port.
#[derive(Debug, Error)]
pub enum ListenError {
    #[error("cannot listen for other nodes on {address}")]
    Bind {
        address: SocketAddr,
        source: io::Error,
    },
}

/// Opens the port. [`serve`] accepts the connections.
///
/// # Errors
///
/// Returns [`ListenError::Bind`] if another program uses the port, or this host does not have the address.
pub async fn bind(address: SocketAddr) -> Result<TcpListener, ListenError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| ListenError::Bind { address, source })
}

/// The service for other nodes.
#[derive(Clone)]
pub struct PeerService {
    pub identities: Identities,
    pub admission: Admission,
    pub router: Router,
}

/// The limits for connections after their handshake.
#[derive(Clone)]
struct ConnectionLimits {
    members: Arc<Semaphore>,
    unauthenticated: ConnectionPermits,
}

impl ConnectionLimits {
    fn new() -> Self {
        // Half of the file descriptors are reserved for containers and the API socket.
        let open_files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
        let members = usize::try_from(open_files / 2).map_or(MAX_MEMBER_CONNECTIONS, |half| {
            half.min(MAX_MEMBER_CONNECTIONS)
        });
        Self {
            members: Arc::new(Semaphore::new(members)),
            unauthenticated: ConnectionPermits::new(UNAUTHENTICATED_LIMITS),
        }
    }
}

/// Serves until `shutdown`, and then closes every connection.
pub async fn serve(listener: TcpListener, service: PeerService, shutdown: CancellationToken) {
    let limits = ConnectionLimits::new();
    let admission_rx = service.admission.changes();
    let handler = |stream, from, handshake_permit| {
        let connection = IncomingConnection {
            from,
            handshake_permit,
            service: service.clone(),
            admission_rx: admission_rx.clone(),
            limits: limits.clone(),
            shutdown: shutdown.clone(),
        };
        connection.serve(stream).boxed()
    };
    let handshakes = ConnectionPermits::new(HANDSHAKE_LIMITS);
    let serving = listener::serve(&listener, &handshakes, handler);
    shutdown.run_until_cancelled(serving).await;
}

struct IncomingConnection {
    from: SocketAddr,
    handshake_permit: ConnectionPermit,
    service: PeerService,
    admission_rx: watch::Receiver<()>,
    limits: ConnectionLimits,
    shutdown: CancellationToken,
}

impl IncomingConnection {
    async fn serve(self, stream: TcpStream) {
        let from = self.from;
        let Some((stream, close_handle)) = self.handshake(stream).await else {
            return;
        };
        let admission = &self.service.admission;
        let (certificate, role) = match peer_certificate(&stream) {
            None => return self.serve_unauthenticated(stream, None).await,
            Some(certificate) => match admission.admit(&certificate) {
                Ok(role) => (certificate, role),
                Err(error) => return self.serve_unauthenticated(stream, Some(error)).await,
            },
        };
        let Ok(_permit) = self.limits.members.try_acquire_owned() else {
            return warn!(%from, node = %certificate.node, "too many connections from cluster members: closing this connection");
        };
        drop(self.handshake_permit);
        let caller = Caller {
            node: certificate.node.clone(),
            role,
        };
        let carries_streams = close_handle.carries_streams.clone();
        tasks::spawn(close_on_role_change(
            self.service.admission,
            self.admission_rx,
            certificate,
            role,
            close_handle,
            self.shutdown,
        ));
        let router = self.service.router;
        let handler = service_fn(move |request: Request<Incoming>| {
            if request.headers().contains_key(CARRIES_STREAMS) {
                carries_streams.store(true, Ordering::Relaxed);
            }
            let (router, caller) = (router.clone(), caller.clone());
            async move {
                let response = router.answer(Some(caller), request).await;
                router.audit(from, &response);
                Ok::<_, Infallible>(response)
            }
        });
        let served = listener::http1(IDLE_TIMEOUT)
            .max_buf_size(MEMBER_BUFFER_BYTES)
            .serve_connection(TokioIo::new(stream), handler)
            .with_upgrades()
            .await;
        if let Err(error) = served {
            debug!(%from, %error, "the connection of a node was interrupted");
        }
    }

    async fn handshake(
        &self,
        stream: TcpStream,
    ) -> Option<(TlsStream<ClosableStream>, CloseHandle)> {
        let from = self.from;
        let identity = self.service.identities.borrow().clone()?;
        socket::configure(&stream);
        let (stream, close_handle) = ClosableStream::new(stream);
        let acceptor = TlsAcceptor::from(identity.server.clone());
        let accepting = acceptor.accept(stream).into_fallible();
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await {
            Ok(Ok(stream)) => Some((stream, close_handle)),
            Ok(Err((error, stream))) => {
                debug!(%from, %error, "TLS handshake failed");
                close_after_alert(stream).await;
                None
            }
            Err(_) => {
                debug!(%from, "TLS handshake timed out");
                None
            }
        }
    }

    /// Serves one request of a caller without a certificate, or with one that is not accepted.
    async fn serve_unauthenticated(
        self,
        stream: TlsStream<ClosableStream>,
        error: Option<AdmissionError>,
    ) {
        let from = self.from;
        let permit = self.limits.unauthenticated.take(from.ip());
        drop(self.handshake_permit);
        let router = self.service.router;
        let handler = service_fn(move |request| {
            let router = router.clone();
            async move {
                let response = match error {
                    None => router.answer(None, request).await,
                    Some(error) => refuse(StatusCode::FORBIDDEN, error.to_string()),
                };
                router.audit_stranger(from, &response);
                Ok::<_, Infallible>(response)
            }
        });
        let serving = listener::http1(UNAUTHENTICATED_HEADER_TIMEOUT)
            .max_buf_size(UNAUTHENTICATED_BUFFER_BYTES)
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), handler);
        tokio::select! {
            served = tokio::time::timeout(UNAUTHENTICATED_TIMEOUT, serving) => {
                if let Ok(Err(error)) = served {
                    debug!(%from, %error, "an unauthenticated connection was interrupted");
                }
            }
            () = permit.evicted.cancelled() => {
                debug!(%from, "too many unauthenticated connections: closing the oldest one");
            }
            () = self.shutdown.cancelled() => {}
        }
    }
}

/// Closes the connection after the caller has read the TLS alert. A connection that is closed with unread data is reset,
/// and the alert may be lost.
async fn close_after_alert(mut stream: ClosableStream) {
    let read = async {
        let _ = stream.shutdown().await;
        let mut rest = [0; 1024];
        while matches!(stream.read(&mut rest).await, Ok(1..)) {}
    };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, read).await;
}

/// Returns the caller's certificate, which TLS has verified.
fn peer_certificate(stream: &TlsStream<ClosableStream>) -> Option<NodeCertificate> {
    let (_, tls) = stream.get_ref();
    NodeCertificate::parse(tls.peer_certificates()?.first()?).ok()
}

/// Closes the connection as soon as the caller's role changes or it is no longer a member.
async fn close_on_role_change(
    admission: Admission,
    mut admission_rx: watch::Receiver<()>,
    certificate: NodeCertificate,
    role: CallerRole,
    close_handle: CloseHandle,
    shutdown: CancellationToken,
) {
    let changed = async {
        while admission.admit(&certificate) == Ok(role) && admission_rx.changed().await.is_ok() {}
    };
    let CloseHandle { close, closed, .. } = close_handle;
    let ended = async {
        if let Ok(rest) = closed.await {
            // This fails if the caller is gone.
            let _ = socket::deliver_rest(rest).await;
        }
    };
    tokio::select! {
        () = ended => {}
        () = shutdown.cancelled() => close.cancel(),
        () = changed => close.cancel(),
    }
}

/// Accepts the server side of [`Peers::upgrade`](super::Peers::upgrade). Returns the pending stream
/// and the response, or `None` if the caller did not request an upgrade.
pub(crate) fn accept_upgrade(
    request: &mut Request<Incoming>,
) -> Option<(Upgrading, Response<Body>)> {
    let protocol = request.headers().get(UPGRADE)?.clone();
    let upgrading = Upgrading(hyper::upgrade::on(request));
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, protocol);
    Some((upgrading, response))
}

/// A connection whose upgrade is not complete yet.
pub struct Upgrading(hyper::upgrade::OnUpgrade);

impl Upgrading {
    /// Returns the stream after the response was sent; `None` if the caller has disconnected.
    pub async fn connection(self) -> Option<UpgradedStream> {
        self.0.await.ok().map(TokioIo::new)
    }
}
