//! A userland proxy, like Docker's, for connections to published ports that the kernel cannot
//! redirect. UDP is handled in [`udp`].
//!
//! For `127.0.0.1`, the `route_localnet` setting allows redirection. IPv6 has no such setting: the
//! kernel would drop replies to `::1`, since they come from another interface. The kernel also
//! cannot translate IPv6 packets to IPv4, which is all that most networks have. The socket that
//! binds the port therefore also listens, and only these connections ever reach it. A rootless node
//! has no rules on the host, so there all connections reach it. The container sees the bridge's
//! address as the client address.
//!
//! ```text
//! program ── [::1]:8080 ─────────► proxy ──► [fd00::2]:80 container
//! browser ── [2001:db8::1]:8080 ─► proxy ──► 10.1.0.2:80 container without IPv6
//! ```

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener as BlockingListener};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::FutureExt as _;
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::socket::{Backlog, listen, setsockopt, sockopt};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use wharfie_model::container::Protocol;
use wharfie_model::source_ranges::SourceRanges;
use wharfie_sys::listener::{self, ConnectionPermits, PermitLimits};
use wharfie_sys::tasks;

mod udp;

/// Maximum number of connections across all ports. The same number of UDP flows is allowed in
/// addition.
const MAX_CONNECTIONS: usize = 16_384;
const BACKLOG: i32 = 128;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connection budget shared by all ports, because the proxy is reachable by untrusted clients and
/// shares the node process's file descriptors.
static CONNECTIONS: LazyLock<ConnectionPermits> = LazyLock::new(permits);

/// The containers whose host is dead, for all ports.
static DEAD_TARGETS: LazyLock<watch::Sender<BTreeSet<IpAddr>>> =
    LazyLock::new(watch::Sender::default);

/// Resets the connections to these containers.
pub(super) fn set_dead_targets(targets: BTreeSet<IpAddr>) {
    DEAD_TARGETS.send_replace(targets);
}

/// What a proxy does with its clients.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProxyRules {
    /// The containers that new connections go to, round-robin.
    pub(super) targets: Vec<SocketAddr>,
    /// Other containers, which keep their UDP flows.
    pub(super) kept: Vec<SocketAddr>,
    pub(super) source_ranges: SourceRanges,
}

impl ProxyRules {
    /// Returns whether a client may connect to this address of the host. The host itself always may.
    ///
    /// The firewall checks this first, but a rootless node has no rules on the host, and another
    /// program may have just deleted them.
    fn allows(&self, client: IpAddr, host: IpAddr) -> bool {
        client.is_loopback() || client == host || self.source_ranges.contains(client)
    }
}

/// Proxies the connections of one port until it is dropped.
pub(super) struct LoopbackProxy {
    rules_tx: watch::Sender<Arc<ProxyRules>>,
    task: JoinHandle<()>,
}

impl LoopbackProxy {
    /// Starts the proxy on a bound socket.
    pub(super) fn start(
        socket: &OwnedFd,
        protocol: Protocol,
        rules: ProxyRules,
    ) -> io::Result<Self> {
        let (rules_tx, rules_rx) = watch::channel(Arc::new(rules));
        let task = match protocol {
            Protocol::Tcp => tasks::spawn(serve(open(socket)?, rules_rx)),
            Protocol::Udp => tasks::spawn(udp::serve(udp::open(socket)?, rules_rx)),
        };
        Ok(Self { rules_tx, task })
    }

    pub(super) fn has_ipv4_targets(&self) -> bool {
        let rules = self.rules_tx.borrow();
        rules.targets.iter().any(SocketAddr::is_ipv4)
    }

    pub(super) fn set_rules(&self, rules: ProxyRules) {
        self.rules_tx.send_replace(Arc::new(rules));
    }
}

impl Drop for LoopbackProxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn open(socket: &OwnedFd) -> io::Result<TcpListener> {
    // Accepted connections inherit the option. Without it, connections in TIME_WAIT would block the port for
    // the container's next run (see `bind_one` in `ports`).
    setsockopt(socket, sockopt::ReuseAddr, &true)?;
    // Keepalive ensures that a vanished client releases its permit.
    setsockopt(socket, sockopt::KeepAlive, &true)?;
    listen(socket, Backlog::new(BACKLOG)?)?;
    let listener = BlockingListener::from(socket.try_clone()?);
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Creates a budget. A connection takes two file descriptors and a flow takes one, and both budgets
/// combined leave the node more than half of its descriptors.
fn permits() -> ConnectionPermits {
    let open_files = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
    let total = usize::try_from(open_files / 8).unwrap_or(usize::MAX);
    ConnectionPermits::new(PermitLimits::shared(total.clamp(1, MAX_CONNECTIONS)))
}

async fn serve(listener: TcpListener, rules_rx: watch::Receiver<Arc<ProxyRules>>) {
    let next = AtomicUsize::new(0);
    let handler = |client: TcpStream, source: SocketAddr, permit| {
        let rules = rules_rx.borrow().clone();
        let host = client.local_addr();
        if !host.is_ok_and(|host| rules.allows(source.ip(), host.ip())) {
            return async {}.boxed();
        }
        let targets = &rules.targets;
        let turn = next.fetch_add(1, Ordering::Relaxed) % targets.len().max(1);
        let target = targets.get(turn).copied();
        async move {
            let _permit = permit;
            if let Some(target) = target {
                forward(client, target).await;
            }
        }
        .boxed()
    };
    listener::serve(&listener, &CONNECTIONS, handler).await;
}

async fn forward(mut client: TcpStream, target: SocketAddr) {
    let mut dead = DEAD_TARGETS.subscribe();
    tokio::select! {
        () = relay(&mut client, target) => return,
        _ = dead.wait_for(|dead| dead.contains(&target.ip())) => {}
    }
    // The connection is closed either way.
    let _ = client.set_zero_linger();
}

/// Copies in both directions until both sides have closed the connection, or one fails.
async fn relay(client: &mut TcpStream, target: SocketAddr) {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await {
        Ok(Ok(mut server)) => {
            let _ = copy_bidirectional(client, &mut server).await;
        }
        Ok(Err(error)) => {
            tracing::debug!(address = %target, %error, "cannot connect to the container of a published port")
        }
        Err(_) => {
            tracing::debug!(address = %target, "timed out connecting to the container of a published port")
        }
    }
}
