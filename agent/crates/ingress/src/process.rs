//! The ingress process: its control socket, its listening sockets, and its shutdown.
//!
//! ```text
//! start ─► take over the sockets from an older process, if there is one ─► routes ─► listen ─► … ─► no routes ─► exit
//! ```
//!
//! It exits after its last connection closes.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener as BlockingListener};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::MsgFlags;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use wharfie_model::http_route::INGRESS_PORTS;
use wharfie_sys::companion::Confine;
use wharfie_sys::host_network;
use wharfie_sys::{companion, packet, tasks};

use super::access_log::{self, AccessLog};
use super::backend::Backends;
use super::control::{Applied, Request};
use super::privileges;
use super::requests::RequestCounters;
use super::rules::auth_server::AuthServer;
use super::server::Servers;
use super::table::RouteTable;

/// Retry interval after a port could not be bound.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long downloads and WebSockets may continue in a process that has been replaced.
const MAX_LAST_CONNECTION: Duration = Duration::from_secs(60 * 60);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the ingress until no service has a domain anymore.
pub fn run(confine: Confine) -> ExitCode {
    // Without this the process would be called `exe`.
    let _ = nix::sys::prctl::set_name(c"wharfie-ingress");
    let mut arguments = std::env::args().skip(1);
    let (Some(socket), Some(log_directory), Some(program)) =
        (arguments.next(), arguments.next(), arguments.next())
    else {
        return ExitCode::from(2);
    };
    if host_network::follow_node().is_err() {
        return ExitCode::FAILURE;
    }
    // This thread accepts connections, and others serve them.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let served = runtime.and_then(|runtime| {
        let served = serve(
            Path::new(&socket),
            Path::new(&log_directory),
            program,
            confine,
        );
        runtime.block_on(served)
    });
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

async fn serve(
    socket: &Path,
    log_directory: &Path,
    program: String,
    confine: Confine,
) -> io::Result<()> {
    let mut ports = take_over(socket).await;
    let control = companion::listen(socket)?;
    privileges::drop_all(log_directory, confine)?;
    let (table_tx, table_rx) = watch::channel(Arc::<RouteTable>::default());
    let (upgraded_tx, mut upgraded_rx) = mpsc::channel(1);
    let requests = Arc::new(RequestCounters::default());
    let access_log = AccessLog::open(Path::new("."), requests.clone())?;
    let servers = Arc::new(Servers::start(&table_rx, &access_log, &upgraded_tx)?);
    drop(upgraded_tx);
    let mut terminate = signal(SignalKind::terminate())?;
    // Nodes that are waiting for this process to exit.
    let mut watchers = Vec::new();
    let mut backends = Backends::default();
    let last_connection = loop {
        let received = tokio::select! {
            Ok((stream, _)) = control.accept() => receive(stream).await,
            () = sleep(RETRY_INTERVAL), if ports.iter().any(Port::is_missing) => {
                listen(&mut ports, &servers);
                None
            }
            _ = terminate.recv() => break STOP_TIMEOUT,
        };
        match received {
            Some((mut stream, Request::Configure(http))) => {
                let (table, mut problems) = table_rx.borrow().successor(&http, &mut backends);
                let is_over = table.is_empty();
                let table = Arc::new(table);
                table_tx.send_replace(table.clone());
                backends.set_peer_states(&http.unreachable);
                servers.forget_others(&table);
                requests.keep(&table);
                backends.meters.forget_unused();
                if is_over {
                    close(&mut ports).await;
                } else {
                    problems.extend(listen(&mut ports, &servers));
                }
                let program = program.clone();
                let needs_lookups = table.auth_servers().any(AuthServer::needs_location);
                let applied = Applied {
                    program,
                    problems,
                    needs_lookups,
                };
                // The node may have exited in the meantime.
                let _ = companion::reply(&mut stream, &applied).await;
                if is_over {
                    break MAX_LAST_CONNECTION;
                }
            }
            Some((stream, Request::HandOver)) => {
                hand_over(&ports, &stream)?;
                break MAX_LAST_CONNECTION;
            }
            Some((mut stream, Request::CountRequests)) => {
                let _ = companion::reply(&mut stream, &requests.all()).await;
            }
            Some((mut stream, Request::TakeLoad)) => {
                let mut load = backends.meters.take();
                backends.gauges.take(&mut load);
                let _ = companion::reply(&mut stream, &load).await;
            }
            Some((stream, Request::AwaitWaiting)) => {
                tasks::spawn(reply_after(backends.gauges.alarm(), stream));
            }
            Some((mut stream, Request::Locate(lookups))) => {
                lookups.tell(table_rx.borrow().auth_servers());
                let _ = companion::reply(&mut stream, &()).await;
            }
            Some((mut stream, Request::ListRouteProblems)) => {
                let problems = table_rx.borrow().route_problems();
                let _ = companion::reply(&mut stream, &problems).await;
            }
            Some((stream, Request::Watch)) => watchers.push(stream),
            None => {}
        }
    };
    drop((control, watchers));
    close(&mut ports).await;
    let open = servers.shut_down();
    drop(servers);
    let _ = timeout(last_connection, async {
        open.await;
        while upgraded_rx.recv().await.is_some() {}
    })
    .await;
    // Wait for the last log lines to be written.
    sleep(access_log::WRITE_INTERVAL * 2).await;
    Ok(())
}

async fn receive(mut stream: UnixStream) -> Option<(UnixStream, Request)> {
    let request = companion::receive(&mut stream).await.ok()?;
    Some((stream, request))
}

/// Replies once something has happened, unless the node closes the connection first.
async fn reply_after(event: impl Future<Output = ()>, mut stream: UnixStream) {
    let has_happened = tokio::select! {
        () = event => true,
        _ = stream.read_u8() => false,
    };
    if has_happened {
        let _ = companion::reply(&mut stream, &()).await;
    }
}

/// One of [`INGRESS_PORTS`].
struct Port {
    number: u16,
    socket: Option<BlockingListener>,
    /// The task that accepts connections.
    acceptor: Option<JoinHandle<()>>,
}

impl Port {
    fn new(number: u16, socket: Option<BlockingListener>) -> Self {
        Self {
            number,
            socket,
            acceptor: None,
        }
    }

    /// Returns whether another program is using the port.
    fn is_missing(&self) -> bool {
        self.socket.is_none()
    }

    /// Listens on all of the host's addresses, even if it has no IPv6.
    fn listen(&mut self, servers: &Arc<Servers>) -> io::Result<()> {
        if self.acceptor.is_some() {
            return Ok(());
        }
        let number = self.number;
        let bind = move || {
            BlockingListener::bind((Ipv6Addr::UNSPECIFIED, number)).or_else(|error| {
                match error.kind() {
                    io::ErrorKind::AddrInUse => Err(error),
                    _ => BlockingListener::bind((Ipv4Addr::UNSPECIFIED, number)),
                }
            })
        };
        let socket = match self.socket.take() {
            Some(socket) => socket,
            None => host_network::call(bind)?,
        };
        socket.set_nonblocking(true)?;
        let listener = TcpListener::from_std(socket.try_clone()?)?;
        let is_tls = self.number == INGRESS_PORTS[1];
        self.acceptor = Some(tasks::spawn(servers.clone().accept(listener, is_tls)));
        self.socket = Some(socket);
        Ok(())
    }
}

/// Listens on the ports that are free. Returns a message for each port that is not.
fn listen(ports: &mut [Port], servers: &Arc<Servers>) -> Vec<String> {
    let results = ports
        .iter_mut()
        .map(|port| (port.number, port.listen(servers)));
    results
        .filter_map(|(port, result)| {
            let error = result.err()?;
            Some(format!("the HTTP ingress cannot use port {port}: {error}"))
        })
        .collect()
}

/// Stops listening. Returns once the ports are free.
async fn close(ports: &mut [Port]) {
    for port in ports {
        port.socket = None;
        if let Some(acceptor) = port.acceptor.take() {
            acceptor.abort();
            let _ = acceptor.await;
        }
    }
}

/// Asks an older process for its listening sockets. Connections wait in their backlog until this
/// process accepts them.
async fn take_over(socket: &Path) -> Vec<Port> {
    let received = async {
        let stream = companion::send(socket, &Request::HandOver).await?;
        let stream = stream.into_std()?;
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(CONTROL_TIMEOUT))?;
        let packet = packet::receive(&stream, MsgFlags::empty())?;
        io::Result::Ok(packet)
    };
    let mut sockets = BTreeMap::new();
    if let Ok(Some(packet)) = received.await
        && let Ok(numbers) = packet.parse::<Vec<u16>>()
    {
        let listeners = packet.descriptors.into_iter().map(BlockingListener::from);
        sockets.extend(numbers.into_iter().zip(listeners));
    }
    INGRESS_PORTS
        .iter()
        .map(|number| Port::new(*number, sockets.remove(number)))
        .collect()
}

fn hand_over(ports: &[Port], stream: &UnixStream) -> io::Result<()> {
    let sockets = ports
        .iter()
        .filter_map(|port| Some((port.number, port.socket.as_ref()?)));
    let (numbers, sockets): (Vec<u16>, Vec<BorrowedFd<'_>>) = sockets
        .map(|(number, socket)| (number, socket.as_fd()))
        .unzip();
    let text = serde_json::to_vec(&numbers)?;
    packet::send(stream, &text, &sockets, MsgFlags::empty())?;
    Ok(())
}
