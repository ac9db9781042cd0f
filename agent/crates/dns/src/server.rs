//! Serves the DNS sockets in one container's namespace.
//!
//! Queries for names on the container's networks are answered by the task that reads the socket.
//! Each upstream query and each TCP connection gets its own task, up to a limit, so a container
//! that opens a thousand idle connections delays neither other containers nor its own queries.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use hickory_proto::op::ResponseCode;
use parking_lot::RwLock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use wharfie_sys::tasks;

use super::handover::Sockets;
use super::responder::{Reaction, Transport, respond, respond_error};
use super::{Dns, DnsView, Upstream, upstream};

/// Maximum number of upstream queries in flight per container. Further queries fail immediately.
const MAX_FORWARDED: usize = 128;

/// Maximum number of TCP connections per container. Further connections are closed immediately.
const MAX_CONNECTIONS: usize = 64;

/// UDP query size limit. A query is a name and a few options; longer ones are truncated and then
/// fail to parse.
const MAX_UDP_QUERY_BYTES: usize = 4096;

/// Timeout for reading one query from a connection or writing one response.
const CONNECTION_IO_TIMEOUT: Duration = Duration::from_secs(3);

const MAX_QUERIES_PER_CONNECTION: usize = 100;

/// Delay after a socket error, so that a persistent error (out of file descriptors) does not
/// saturate a CPU.
const ERROR_BACKOFF: Duration = Duration::from_millis(10);

/// The running DNS server of one container.
pub(super) struct Server {
    shared: Arc<Shared>,
    tasks: [JoinHandle<()>; 2],
}

struct Shared {
    dns: Arc<Dns>,
    view: RwLock<Arc<DnsView>>,
    /// Query counter, used to return a name's addresses in a different order each time.
    rotation: AtomicUsize,
    forwarded: Semaphore,
}

impl Server {
    pub(super) fn start(sockets: Sockets, view: DnsView, dns: Arc<Dns>) -> io::Result<Self> {
        let udp = UdpSocket::from_std(sockets.udp)?;
        let tcp = TcpListener::from_std(sockets.tcp)?;
        let shared = Arc::new(Shared {
            dns,
            view: RwLock::new(Arc::new(view)),
            rotation: AtomicUsize::new(0),
            forwarded: Semaphore::new(MAX_FORWARDED),
        });
        let tasks = [
            tasks::spawn(serve_udp(Arc::clone(&shared), udp)),
            tasks::spawn(serve_tcp(Arc::clone(&shared), tcp)),
        ];
        Ok(Self { shared, tasks })
    }

    pub(super) fn set_view(&self, view: DnsView) {
        *self.shared.view.write() = Arc::new(view);
    }

    /// Returns when the sockets are closed.
    pub(super) async fn stop(self) {
        for task in self.tasks {
            task.abort();
            // The error only says that the task was aborted.
            let _ = task.await;
        }
    }
}

impl Shared {
    fn respond(&self, query: &[u8], transport: Transport) -> Reaction {
        let (zones, view) = (self.dns.zones(), self.view());
        let rotation = self.rotation.fetch_add(1, Ordering::Relaxed);
        let reaction = respond(query, transport, &zones, &view, rotation);
        if let Reaction::Respond(_) = reaction {
            self.dns.queries.count_own();
        }
        reaction
    }

    /// Returns the response of an upstream server, or an error response.
    async fn forward(&self, query: &[u8], transport: Transport) -> Reaction {
        let view = self.view();
        let servers = match &view.upstream {
            Upstream::Disabled => {
                self.dns.queries.count_own();
                // Not SERVFAIL, after which clients retry for seconds.
                return respond_error(query, ResponseCode::NXDomain);
            }
            Upstream::Host => self.dns.host.servers(),
            Upstream::Servers(servers) => servers.as_slice().into(),
        };
        let response = match self.forwarded.try_acquire() {
            Ok(_permit) => upstream::forward(query, transport, &servers).await,
            Err(_) => None,
        };
        match response {
            Some(response) => {
                self.dns.queries.count_forwarded();
                Reaction::Respond(response)
            }
            None => {
                self.dns.queries.count_failed();
                respond_error(query, ResponseCode::ServFail)
            }
        }
    }

    fn view(&self) -> Arc<DnsView> {
        Arc::clone(&self.view.read())
    }
}

async fn serve_udp(shared: Arc<Shared>, socket: UdpSocket) {
    let socket = Arc::new(socket);
    // Aborted together with this task, so that no query keeps the socket open.
    let mut forwarded = JoinSet::new();
    loop {
        tokio::select! {
            received = receive(&socket) => match received {
                Ok((query, client)) => match shared.respond(&query, Transport::Udp) {
                    Reaction::Respond(response) => send(&socket, &response, client).await,
                    Reaction::Drop => {}
                    Reaction::Forward => {
                        let (shared, socket) = (Arc::clone(&shared), Arc::clone(&socket));
                        forwarded.spawn(async move {
                            let reaction = shared.forward(&query, Transport::Udp).await;
                            if let Reaction::Respond(response) = reaction {
                                send(&socket, &response, client).await;
                            }
                        }.boxed());
                    }
                },
                // Usually a client closed its port before an earlier response arrived.
                Err(error) => back_off(&error).await,
            },
            Some(_) = forwarded.join_next() => {}
        }
    }
}

/// Receives the next datagram. Allocates no buffer while it waits, since most containers rarely send
/// queries.
async fn receive(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    loop {
        socket.readable().await?;
        match try_receive(socket) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            received => return received,
        }
    }
}

fn try_receive(socket: &UdpSocket) -> io::Result<(Vec<u8>, SocketAddr)> {
    let mut buffer = [0; MAX_UDP_QUERY_BYTES];
    let (length, client) = socket.try_recv_from(&mut buffer)?;
    Ok((buffer.get(..length).unwrap_or_default().to_vec(), client))
}

async fn send(socket: &UdpSocket, response: &[u8], client: SocketAddr) {
    if let Err(error) = socket.send_to(response, client).await {
        tracing::debug!(%error, "cannot send a DNS response");
    }
}

async fn serve_tcp(shared: Arc<Shared>, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) if connections.len() < MAX_CONNECTIONS => {
                    let shared = Arc::clone(&shared);
                    connections.spawn(async move {
                        // Errors affect only the client, which closed the connection or sent
                        // nothing.
                        let _ = serve_connection(&shared, stream).await;
                    }.boxed());
                }
                Ok((stream, _)) => drop(stream),
                Err(error) => back_off(&error).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn back_off(error: &io::Error) {
    tracing::debug!(%error, "cannot read from a DNS socket");
    tokio::time::sleep(ERROR_BACKOFF).await;
}

async fn serve_connection(shared: &Shared, mut stream: TcpStream) -> io::Result<()> {
    for _ in 0..MAX_QUERIES_PER_CONNECTION {
        let query = timeout(CONNECTION_IO_TIMEOUT, read_query(&mut stream)).await??;
        let reaction = match shared.respond(&query, Transport::Tcp) {
            Reaction::Forward => shared.forward(&query, Transport::Tcp).await,
            reaction => reaction,
        };
        let Reaction::Respond(response) = reaction else {
            return Ok(());
        };
        let length = u16::try_from(response.len()).map_err(io::Error::other)?;
        let message = [&length.to_be_bytes()[..], &response].concat();
        timeout(CONNECTION_IO_TIMEOUT, stream.write_all(&message)).await??;
    }
    Ok(())
}

async fn read_query(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut query = vec![0; usize::from(length)];
    stream.read_exact(&mut query).await?;
    Ok(query)
}
