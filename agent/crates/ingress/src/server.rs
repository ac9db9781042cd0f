//! Serves client connections, with one thread per CPU.
//!
//! ```text
//! listening socket ─► accept ─┬─► thread 1: client ─► proxy ─► container
//!                             └─► thread 2: client ─► proxy ─► container
//! ```
//!
//! A connection stays on its thread, along with all of its requests and its connections to
//! containers, because waking another thread takes longer than forwarding a small request.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderValue, Request, StatusCode, Version};
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::sysinfo::sysinfo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use wharfie_model::assignment::HttpIngress;
use wharfie_sys::certificate::ACME_TLS;
use wharfie_sys::listener::{self, ConnectionPermit, ConnectionPermits, PermitLimits};
use wharfie_sys::tasks;

use super::access_log::AccessLog;
use super::backend::Backends;
use super::client_stream::{ClientStream, Reset};
use super::headers::MAX_HEADERS;
use super::proxy::{Origin, Proxy};
use super::table::RouteTable;
use super::trusted_proxies::{Peer, is_beside};
use super::{passthrough, proxy_protocol, tls};

/// Limit on client connections plus requests on HTTP/2 connections. An idle connection takes about
/// 15 KB.
const MAX_CONNECTIONS: usize = 20_000;
/// Memory used by a connection whose client has sent the largest allowed head, including the TLS
/// buffers.
const MAX_CONNECTION_BYTES: u64 = 64 << 10;
/// File descriptors for the listeners, the log, and each thread's runtime.
const RESERVED_FILES: usize = 128;
/// Timeout for a client's TLS handshake and for the head of its first request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the head of each further request. A load balancer must be the one that closes an idle
/// connection, or its next request may be lost. Google Cloud's waits 600 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(620);
/// How long a silent HTTP/2 client has to answer a ping, which waits behind a slow download.
const PING_TIMEOUT: Duration = Duration::from_secs(300);
/// The limit for concurrent requests on an HTTP/2 connection.
const MAX_STREAMS: u32 = 200;
/// How much of an HTTP/2 upload may wait for its container. The connection's window has room for all
/// streams, so that a stalled upload does not stop the others.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// How long idle connections stay open in a shutdown. A request that is already on its way would be
/// lost if they were closed immediately.
const DRAIN_TIME: Duration = Duration::from_secs(3);

/// Becomes `true` when the process shuts down. The process waits until every receiver is dropped.
type Draining = watch::Receiver<bool>;

/// The servers of all threads.
pub(super) struct Servers {
    servers: Vec<Arc<Server>>,
    /// The server that gets the next connection.
    next: AtomicUsize,
    permits: ConnectionPermits,
    draining: watch::Sender<bool>,
}

/// Serves connections on one thread.
struct Server {
    runtime: Handle,
    proxy: Proxy,
    tls: TlsAcceptor,
    builder: Builder<TokioExecutor>,
}

impl Servers {
    /// Starts the threads, which run until the end of the process.
    pub(super) fn start(
        table: &watch::Receiver<Arc<RouteTable>>,
        access_log: &AccessLog,
        upgraded: &mpsc::Sender<()>,
    ) -> io::Result<Self> {
        let config = tls::server_config(table.clone()).map_err(io::Error::other)?;
        let tls = TlsAcceptor::from(Arc::new(config));
        let start = |_| {
            let proxy = Proxy::new(table.clone(), access_log.clone(), upgraded.clone());
            Server::start(proxy, tls.clone()).map(Arc::new)
        };
        let count = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Self::new((0..count).map(start).collect::<io::Result<_>>()?))
    }

    /// Serves fixed routes on the current thread, without a log file.
    fn on_this_thread(http: &HttpIngress) -> io::Result<Self> {
        let (table, _) = RouteTable::new(http, &mut Backends::default());
        let (_, table) = watch::channel(Arc::new(table));
        let config = tls::server_config(table.clone()).map_err(io::Error::other)?;
        let proxy = Proxy::new(table, AccessLog::default(), mpsc::channel(1).0);
        let server = Server::new(Handle::current(), proxy, Arc::new(config).into());
        Ok(Self::new(vec![Arc::new(server)]))
    }

    fn new(servers: Vec<Arc<Server>>) -> Self {
        Self {
            servers,
            next: AtomicUsize::new(0),
            permits: ConnectionPermits::new(connection_limits()),
            draining: watch::Sender::new(false),
        }
    }

    /// Closes connections to containers that have left the routes.
    pub(super) fn forget_others(&self, table: &RouteTable) {
        for server in &self.servers {
            server.proxy.forget_others(table);
        }
    }

    /// Accepts connections until the task is aborted.
    pub(super) async fn accept(self: Arc<Self>, listener: TcpListener, is_tls: bool) {
        listener::configure(&listener);
        listener::accept_all(&listener, &self.permits, |stream, client, permit| {
            // prlimit(1) may change the limit of open files at any time.
            self.permits.set_limits(connection_limits());
            self.serve(stream, client.ip(), is_tls, permit);
        })
        .await;
    }

    /// Hands a connection to the next thread.
    fn serve(&self, stream: TcpStream, client: IpAddr, is_tls: bool, permit: ConnectionPermit) {
        let number = self.next.fetch_add(1, Ordering::Relaxed) % self.servers.len();
        let server = self.servers[number].clone();
        let runtime = server.runtime.clone();
        // Subscribe here, so that a shutdown also waits for a connection whose task has not started.
        let draining = self.draining.subscribe();
        tasks::spawn_on(&runtime, async move {
            // Re-register the stream so that this thread polls it from now on.
            let stream = stream.into_std().and_then(TcpStream::from_std);
            if let Ok(stream) = stream {
                let evicted = permit.evicted.clone();
                let serving = server.serve(stream, client, is_tls, permit, draining);
                evicted.run_until_cancelled(serving).await;
            }
        });
    }

    /// Lets each connection close after its next response, or after [`DRAIN_TIME`] if it is idle.
    /// The future completes after the last one closes.
    pub(super) fn shut_down(&self) -> impl Future<Output = ()> + use<> {
        let draining = self.draining.clone();
        draining.send_replace(true);
        async move { draining.closed().await }
    }
}

impl Server {
    fn start(proxy: Proxy, tls: TlsAcceptor) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new()
            .name("ingress-server".into())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        Ok(Self::new(handle, proxy, tls))
    }

    fn new(runtime: Handle, proxy: Proxy, tls: TlsAcceptor) -> Self {
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .max_headers(MAX_HEADERS)
            .max_buf_size(listener::MAX_HEAD_BYTES)
            .header_read_timeout(IDLE_TIMEOUT);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(MAX_STREAMS)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(MAX_STREAMS * STREAM_WINDOW_BYTES)
            .keep_alive_interval(HEAD_TIMEOUT)
            .keep_alive_timeout(PING_TIMEOUT);
        Self {
            runtime,
            proxy,
            tls,
            builder,
        }
    }

    async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        sender: IpAddr,
        is_tls: bool,
        mut permit: ConnectionPermit,
        draining: Draining,
    ) {
        let reset = Reset::default();
        let mut stream = ClientStream {
            stream,
            reset: reset.clone(),
            unread: Vec::new(),
        };
        let Some(client) = self.peer(&mut stream, sender).await else {
            return;
        };
        if client.address != sender {
            permit = permit.for_client(client.address);
        }
        if is_tls {
            let table = self.proxy.table();
            let has_passthrough = table.borrow().has_passthrough;
            if has_passthrough {
                let name = Box::pin(passthrough::server_name(&mut stream));
                let Ok(name) = timeout(HEAD_TIMEOUT, name).await else {
                    return;
                };
                if let Some(host) = name.filter(|it| table.borrow().passthrough(it).is_some()) {
                    let relay = passthrough::relay(stream, &host, client.address, table.clone());
                    return Box::pin(relay).await;
                }
            }
            let accepted = timeout(HEAD_TIMEOUT, self.tls.accept(stream)).await;
            if let Ok(Ok(stream)) = accepted
                // A CA needs only the handshake.
                && stream.get_ref().1.alpn_protocol() != Some(ACME_TLS)
            {
                let origin = Origin::new(client, "https", permit);
                self.serve_http(TokioIo::new(stream), origin, reset, draining)
                    .await;
            }
        } else {
            let origin = Origin::new(client, "http", permit);
            self.serve_http(TokioIo::new(stream), origin, reset, draining)
                .await;
        }
    }

    /// Reads the PROXY header, if the connection must have one. Returns `None` if it has not.
    async fn peer(&self, stream: &mut ClientStream, address: IpAddr) -> Option<Peer> {
        let table = self.proxy.table().borrow().clone();
        let trusted = &table.trusted_proxies;
        let is_proxy = trusted.contains(address);
        if !(is_proxy && trusted.proxy_protocol) {
            return Some(Peer { address, is_proxy });
        }
        let client = timeout(HEAD_TIMEOUT, proxy_protocol::read(stream)).await;
        let client = client.ok()??.filter(|it| !is_beside(address, *it));
        Some(Peer {
            address: client.unwrap_or(address),
            is_proxy: client.is_some_and(|client| trusted.contains(client)),
        })
    }

    async fn serve_http<S>(
        self: Arc<Self>,
        stream: TokioIo<S>,
        origin: Origin,
        reset: Reset,
        mut draining: Draining,
    ) where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let shared = Arc::new((self.clone(), origin, reset, draining.clone()));
        let has_request = Arc::new(AtomicBool::new(false));
        let saw_request = has_request.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            saw_request.store(true, Ordering::Relaxed);
            let shared = shared.clone();
            async move {
                let (server, origin, reset, draining) = &*shared;
                let is_http1 = request.version() < Version::HTTP_2;
                let has_chunks = request.version() > Version::HTTP_10;
                let mut response = server.proxy.answer(request, origin).await;
                if !has_chunks && response.body().size_hint().exact().is_none() {
                    reset.arm();
                }
                let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
                if is_http1 && !is_upgrade && *draining.borrow() {
                    let close = HeaderValue::from_static("close");
                    response.headers_mut().insert(CONNECTION, close);
                }
                Ok::<_, Infallible>(response)
            }
        });
        let connection = self
            .builder
            .serve_connection_with_upgrades(stream, service)
            .into_owned();
        drop(self);
        let mut connection = pin!(connection);
        // Clients can disconnect at any time, which is not a server error.
        let serving = async {
            let drained = async {
                // The sender lives at least as long as the process waits for connections.
                let _ = draining.wait_for(|is_draining| *is_draining).await;
                sleep(DRAIN_TIME).await;
            };
            tokio::select! {
                biased;
                _ = connection.as_mut() => return,
                () = drained => {}
            }
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        };
        // hyper has one deadline for all heads of HTTP/1, and none before it knows the version.
        let no_request_in_time = async {
            sleep(HEAD_TIMEOUT).await;
            if has_request.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = serving => {}
            () = no_request_in_time => {}
        }
    }
}

/// Serves plain HTTP with fixed routes, without further threads and without a log file. A test can
/// then tell when the server has nothing left to do.
pub async fn serve_on_this_thread(listener: TcpListener, http: &HttpIngress) -> io::Result<()> {
    let servers = Servers::on_this_thread(http)?;
    Arc::new(servers).accept(listener, false).await;
    Ok(())
}

/// Computes the connection limits. Each permit covers two file descriptors: one for the client and
/// one for the container. All connections together use at most about a quarter of the host's
/// memory.
fn connection_limits() -> PermitLimits {
    let open_files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
    let open_files = usize::try_from(open_files).unwrap_or(usize::MAX);
    let total = open_files.saturating_sub(RESERVED_FILES) / 2;
    let memory = sysinfo().map_or(u64::MAX, |host| host.ram_total());
    let affordable = usize::try_from(memory / 4 / MAX_CONNECTION_BYTES).unwrap_or(usize::MAX);
    PermitLimits::shared(total.min(affordable).clamp(1, MAX_CONNECTIONS))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use wharfie_model::assignment::{AssignedRoute, HttpsPolicy};
    use wharfie_model::http_route::BackendProtocol;

    use super::*;

    const REQUEST: &[u8] = b"HEAD / HTTP/1.1\r\nHost: web\r\n\r\n";

    /// Returns the client's end of a connection that `servers` has just accepted.
    async fn connect(servers: &Servers) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (stream, from) = listener.accept().await.unwrap();
        servers.serve(stream, from.ip(), false, servers.permits.take(from.ip()));
        client.unwrap()
    }

    /// Sends a request, and returns the head of the response.
    async fn ask(client: &mut TcpStream) -> String {
        client.write_all(REQUEST).await.unwrap();
        read_until(client, "\r\n\r\n").await
    }

    async fn read_until(stream: &mut TcpStream, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            text.push(stream.read_u8().await.unwrap().into());
        }
        text
    }

    #[tokio::test]
    async fn a_shutdown_answers_requests_that_are_on_their_way() {
        let servers = Servers::on_this_thread(&HttpIngress::default()).unwrap();
        let mut kept = connect(&servers).await;
        assert!(!ask(&mut kept).await.contains("connection: close"));
        let mut new = connect(&servers).await;

        let closed = servers.shut_down();
        tokio::task::yield_now().await;
        for client in [&mut new, &mut kept] {
            assert!(ask(client).await.contains("connection: close"));
        }
        closed.await;
    }

    /// Relays a response of unknown length, and returns whether the client takes it for complete.
    async fn looks_complete(client_version: &str, server_version: &str, is_aborted: bool) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let routes = vec![AssignedRoute {
            host: "web".into(),
            path: "/".into(),
            service: "web".into(),
            stack: None,
            protocol: BackendProtocol::Http,
            https: HttpsPolicy::Never,
            rules: None,
            backends: vec![listener.local_addr().unwrap()],
            measured: None,
            queue_timeout: None,
            canary: None,
        }];
        let http = HttpIngress {
            routes,
            ..HttpIngress::default()
        };
        let servers = Servers::on_this_thread(&http).unwrap();
        let mut client = connect(&servers).await;
        let request =
            format!("GET / HTTP/{client_version}\r\nHost: web\r\nConnection: close\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let (mut container, _) = listener.accept().await.unwrap();
        read_until(&mut container, "\r\n\r\n").await;
        let response = format!("HTTP/{server_version} 200 OK\r\n\r\nbody");
        container.write_all(response.as_bytes()).await.unwrap();
        let mut received = read_until(&mut client, "body").await;
        if is_aborted {
            container.set_zero_linger().unwrap();
        }
        drop(container);
        client.read_to_string(&mut received).await.is_ok()
            && (!received.contains("chunked") || received.ends_with("0\r\n\r\n"))
    }

    #[tokio::test]
    async fn an_aborted_response_never_looks_complete() {
        for (client, server) in [
            ("1.0", "1.0"),
            ("1.0", "1.1"),
            ("1.1", "1.0"),
            ("1.1", "1.1"),
        ] {
            assert!(
                looks_complete(client, server, false).await,
                "{client} {server}"
            );
            assert!(
                !looks_complete(client, server, true).await,
                "{client} {server}"
            );
        }
    }

    #[tokio::test]
    async fn a_shutdown_closes_idle_connections() {
        let servers = Servers::on_this_thread(&HttpIngress::default()).unwrap();
        let mut kept = connect(&servers).await;
        ask(&mut kept).await;
        let _silent = connect(&servers).await;

        timeout(HEAD_TIMEOUT / 2, servers.shut_down())
            .await
            .unwrap();
        assert_eq!(kept.read(&mut [0]).await.unwrap(), 0);
    }
}
