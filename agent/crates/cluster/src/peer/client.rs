//! The client side: sends requests to other nodes over pooled connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONNECTION, HOST, HeaderValue, UPGRADE};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use wharfie_model::id::NodeId;
use wharfie_sys::body::Body;
use wharfie_sys::tasks;

use super::error::{connection_error, handshake_error};
use super::exchange::{CARRIES_STREAMS, read_response, set_caller_address, set_caller_program};
use super::socket::Purpose;
use super::{Identities, PeerAddress, PeerError, UpgradedStream, post, socket};
use crate::identity;
use crate::identity::{Identity, IdentityError, Pin};

/// Connect timeout. A node in the same cluster responds in milliseconds, or in half a second from
/// the other side of the world.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Idle timeout for pooled connections, shorter than the server's.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(45);
/// One idle connection for short requests and one for longer ones, for each [`Purpose`]. Each costs
/// both nodes 20 KB or more.
const MAX_IDLE_CONNECTIONS_PER_NODE: usize = 2;

/// Sends requests to other nodes. Cheap to clone; all clones share the connections.
#[derive(Clone)]
pub struct Peers {
    identities: Identities,
    pool: Arc<Mutex<BTreeMap<PeerAddress, Vec<PooledConnection>>>>,
    certificate_refused: Arc<Notify>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Peers")
    }
}

struct PooledConnection {
    sender: SendRequest<Body>,
    /// The identity whose certificate was used to open the connection.
    identity: Arc<Identity>,
    purpose: Purpose,
    last_used: Instant,
}

impl Peers {
    pub fn new(identities: Identities) -> Self {
        Self {
            identities,
            pool: Arc::default(),
            certificate_refused: Arc::default(),
        }
    }

    /// Returns when a node has refused this node's certificate since the last call.
    pub(crate) async fn certificate_refused(&self) {
        self.certificate_refused.notified().await;
    }

    fn report_refusal(&self, error: PeerError) -> PeerError {
        if matches!(error, PeerError::CertificateRefused { .. }) {
            self.certificate_refused.notify_one();
        }
        error
    }

    /// Sends a request. The response head must arrive within 30 s; the body has no timeout.
    ///
    /// # Errors
    ///
    /// Returns [`PeerError`] on failure. A response with an error status is not an error.
    pub async fn request(
        &self,
        to: &PeerAddress,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, PeerError> {
        self.request_within(to, request, RESPONSE_TIMEOUT).await
    }

    /// Like [`Self::request`], but with a custom timeout for the response head.
    ///
    /// # Errors
    ///
    /// Same as [`Self::request`].
    pub async fn request_within(
        &self,
        to: &PeerAddress,
        request: Request<Body>,
        limit: Duration,
    ) -> Result<Response<Incoming>, PeerError> {
        let address = to.address;
        timeout(
            limit,
            self.exchange(to, with_common_headers(request), Purpose::Messages)
                .boxed(),
        )
        .await
        .map_err(|_| PeerError::TimedOut { address, limit })?
    }

    /// Like [`Self::request`], but without a response timeout; the caller monitors the other node
    /// itself. An upgrade request may get a 101 response. Either side may stop reading for any
    /// length of time.
    ///
    /// # Errors
    ///
    /// Same as [`Self::request`].
    pub async fn request_without_timeout(
        &self,
        to: &PeerAddress,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, PeerError> {
        let mut request = with_common_headers(request);
        let headers = request.headers_mut();
        headers.insert(CARRIES_STREAMS, HeaderValue::from_static("1"));
        self.exchange(to, request, Purpose::Streams).boxed().await
    }

    /// Sends a JSON request and reads the JSON response, within 30 s in total.
    ///
    /// # Errors
    ///
    /// Returns [`PeerError`] on failure, and [`PeerError::Refused`] for an error status.
    pub async fn call<T: DeserializeOwned>(
        &self,
        to: &PeerAddress,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, PeerError> {
        let exchange = async {
            let response = self.request(to, post(path, body)).await?;
            read_response(to, response).await
        };
        within_response_timeout(to.address, exchange).await
    }

    /// Opens a dedicated stream with `POST path` and `Upgrade: wharfie`. A header carries this
    /// node's advertised address.
    ///
    /// # Errors
    ///
    /// Returns [`PeerError`] on failure, including for any status other than 101.
    pub async fn upgrade(&self, to: &PeerAddress, path: &str) -> Result<UpgradedStream, PeerError> {
        let address = to.address;
        let mut request = with_common_headers(post(path, &()));
        *request.body_mut() = Body::empty();
        let headers = request.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("wharfie"));
        let upgrade = async {
            let identity = self.identity()?;
            set_caller_address(&mut request, identity.credentials.advertise);
            let mut sender = self.connect(to, &identity, Purpose::Messages).await?;
            let response = sender
                .send_request(request)
                .await
                .map_err(|error| connection_error(address, error))?;
            if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                read_response::<serde_json::Value>(to, response).await?;
                return Err(PeerError::Broken {
                    address,
                    source: "the node responded without upgrading the connection".into(),
                });
            }
            let upgraded = hyper::upgrade::on(response).await;
            let upgraded = upgraded.map_err(|error| connection_error(address, error))?;
            Ok(TokioIo::new(upgraded))
        };
        within_response_timeout(address, upgrade)
            .await
            .map_err(|error| self.report_refusal(error))
    }

    /// Returns whether the node completes a TLS handshake at this address.
    pub(crate) async fn is_at(&self, to: &PeerAddress) -> bool {
        match self.identity() {
            Ok(identity) => self.connect(to, &identity, Purpose::Messages).await.is_ok(),
            Err(_) => false,
        }
    }

    fn identity(&self) -> Result<Arc<Identity>, PeerError> {
        let identity = self.identities.borrow().clone();
        identity.ok_or(PeerError::NotJoined)
    }

    async fn exchange(
        &self,
        to: &PeerAddress,
        mut request: Request<Body>,
        purpose: Purpose,
    ) -> Result<Response<Incoming>, PeerError> {
        let identity = self.identity()?;
        let address = to.address;
        while let Some(mut pooled) = self.take_pooled(to, &identity, purpose) {
            match pooled.sender.try_send_request(request).await {
                Ok(response) => {
                    self.return_to_pool(to, pooled.sender, identity, purpose);
                    return Ok(response);
                }
                // If the connection closed before it accepted the request, retry on another
                // connection.
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(connection_error(address, error.into_error())),
                },
            }
        }
        let mut sender = self.connect(to, &identity, purpose).await?;
        let response = sender
            .send_request(request)
            .await
            .map_err(|error| self.report_refusal(connection_error(address, error)))?;
        self.return_to_pool(to, sender, identity, purpose);
        Ok(response)
    }

    async fn connect(
        &self,
        to: &PeerAddress,
        identity: &Identity,
        purpose: Purpose,
    ) -> Result<SendRequest<Body>, PeerError> {
        let name = server_name(to)?;
        let stream = open_tcp(to.address).await?;
        if purpose == Purpose::Streams {
            socket::allow_stalls(&stream);
        }
        let config = identity.client_for(&to.node, to.minimum_role);
        open_http(to, stream, name, config).await
    }

    fn pool(&self) -> MutexGuard<'_, BTreeMap<PeerAddress, Vec<PooledConnection>>> {
        self.pool.lock()
    }

    /// Takes an idle connection out of the pool.
    fn take_pooled(
        &self,
        to: &PeerAddress,
        identity: &Arc<Identity>,
        purpose: Purpose,
    ) -> Option<PooledConnection> {
        let mut pool = self.pool();
        let connections = pool.get_mut(to)?;
        connections.retain(|pooled| {
            pooled.last_used.elapsed() < POOL_IDLE_TIMEOUT
                && Arc::ptr_eq(&pooled.identity, identity)
                && !pooled.sender.is_closed()
        });
        let idle = connections
            .iter()
            .position(|pooled| pooled.purpose == purpose && pooled.sender.is_ready())
            .map(|index| connections.swap_remove(index));
        if connections.is_empty() {
            pool.remove(to);
        }
        idle
    }

    /// Returns a connection to the pool. It is ready for the next request once the response body
    /// has been read.
    fn return_to_pool(
        &self,
        to: &PeerAddress,
        sender: SendRequest<Body>,
        identity: Arc<Identity>,
        purpose: Purpose,
    ) {
        let mut pool = self.pool();
        let connections = pool.entry(to.clone()).or_default();
        let alike = connections.iter().filter(|it| it.purpose == purpose);
        if alike.count() < MAX_IDLE_CONNECTIONS_PER_NODE {
            connections.push(PooledConnection {
                sender,
                identity,
                purpose,
                last_used: Instant::now(),
            });
        }
    }
}

/// The client of a node without a valid certificate. It talks to managers of the pinned cluster only.
pub struct JoinClient(Arc<ClientConfig>);

impl JoinClient {
    pub(crate) fn new(pin: Pin) -> Result<Self, IdentityError> {
        Ok(Self(Arc::new(identity::joining_client(pin)?)))
    }

    /// Sends a JSON request and reads the JSON response, within 30 s in total. `body` receives the
    /// connection's local address.
    ///
    /// # Errors
    ///
    /// Same as [`Peers::call`].
    pub async fn call<B: Serialize, T: DeserializeOwned>(
        &self,
        address: SocketAddr,
        path: &str,
        body: impl FnOnce(SocketAddr) -> B,
    ) -> Result<T, PeerError> {
        // The pin identifies the cluster, and any of its managers may respond.
        let to = PeerAddress::manager(NodeId::new("joining"), address);
        let name = server_name(&to)?;
        let exchange = async {
            let stream = open_tcp(address).await?;
            let local = stream
                .local_addr()
                .map_err(|source| PeerError::Unreachable { address, source })?;
            let mut sender = open_http(&to, stream, name, self.0.clone()).await?;
            let request = with_common_headers(post(path, &body(local)));
            let response = sender
                .send_request(request)
                .await
                .map_err(|error| connection_error(address, error))?;
            read_response(&to, response).await
        };
        within_response_timeout(address, exchange).await
    }
}

async fn within_response_timeout<T>(
    address: SocketAddr,
    exchange: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    let limit = RESPONSE_TIMEOUT;
    let result = timeout(limit, exchange).await;
    result.map_err(|_| PeerError::TimedOut { address, limit })?
}

fn server_name(to: &PeerAddress) -> Result<ServerName<'static>, PeerError> {
    identity::server_name(&to.node).map_err(|error| PeerError::Broken {
        address: to.address,
        source: error.into(),
    })
}

async fn open_tcp(address: SocketAddr) -> Result<TcpStream, PeerError> {
    let limit = CONNECT_TIMEOUT;
    let stream = timeout(limit, TcpStream::connect(address))
        .await
        .map_err(|_| PeerError::TimedOut { address, limit })?
        .map_err(|source| PeerError::Unreachable { address, source })?;
    socket::configure(&stream);
    Ok(stream)
}

async fn open_http(
    to: &PeerAddress,
    stream: TcpStream,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> Result<SendRequest<Body>, PeerError> {
    let (address, limit) = (to.address, HANDSHAKE_TIMEOUT);
    let stream = timeout(limit, TlsConnector::from(config).connect(name, stream))
        .await
        .map_err(|_| PeerError::TimedOut { address, limit })?
        .map_err(|error| handshake_error(to, error))?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|error| connection_error(address, error))?;
    tasks::spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!(%address, %error, "the connection to a node was interrupted");
        }
    });
    Ok(sender)
}

/// Adds the headers of every request: `Host`, which HTTP/1.1 requires, and the program. The certificate identifies the node.
fn with_common_headers(mut request: Request<Body>) -> Request<Body> {
    set_caller_program(&mut request);
    let host = HeaderValue::from_static("wharfie");
    request.headers_mut().insert(HOST, host);
    // hyper would open a tunnel for a forwarded `CONNECT`.
    if *request.method() == Method::CONNECT {
        *request.method_mut() = Method::POST;
    }
    request
}
