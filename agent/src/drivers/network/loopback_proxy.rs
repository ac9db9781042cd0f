//! A userland proxy, as Docker has one, for connections to published ports that the kernel cannot redirect. UDP
//! is in [`udp`].
//!
//! For `127.0.0.1` the setting `route_localnet` allows redirection. IPv6 has no such setting: the kernel would
//! drop the answers to `::1`, as they come from another interface. Nor can it translate IPv6 packets to IPv4,
//! which is all that most networks have. So the socket that binds the port also listens; only such connections
//! ever reach it. A rootless node has no rules on the host, so there all connections do. The container sees the bridge's address as the client's.
//!
//!     program ── [::1]:8080 ─────────► proxy ──► [fd00::2]:80 container
//!     browser ── [2001:db8::1]:8080 ─► proxy ──► 10.1.0.2:80 container without IPv6

use std::io;
use std::net::{SocketAddr, TcpListener as BlockingListener};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use crate::system::tasks;
use nix::sys::socket::{Backlog, listen, setsockopt, sockopt};
use scheduler::model::container::Protocol;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

mod udp;

/// Concurrent connections of one port; further ones wait.
const MAX_CONNECTIONS: usize = 1024;
const BACKLOG: i32 = 128;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after `accept` has failed, for example without free file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Proxies the connections of one port until it is dropped.
pub(super) struct LoopbackProxy {
    targets: watch::Sender<Vec<SocketAddr>>,
    task: JoinHandle<()>,
}

impl LoopbackProxy {
    /// Starts the proxy on a bound socket.
    pub(super) fn start(
        socket: &OwnedFd,
        protocol: Protocol,
        targets: Vec<SocketAddr>,
    ) -> io::Result<Self> {
        let (targets, choices) = watch::channel(targets);
        let task = match protocol {
            Protocol::Tcp => tasks::spawn(serve(open(socket)?, choices)),
            Protocol::Udp => tasks::spawn(udp::serve(udp::open(socket)?, choices)),
        };
        Ok(Self { targets, task })
    }

    pub(super) fn has_ipv4_targets(&self) -> bool {
        self.targets.borrow().iter().any(SocketAddr::is_ipv4)
    }

    /// Sets the containers that new connections go to, round-robin.
    pub(super) fn set_targets(&self, targets: Vec<SocketAddr>) {
        self.targets.send_if_modified(|current| {
            let has_changed = *current != targets;
            *current = targets;
            has_changed
        });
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
    listen(socket, Backlog::new(BACKLOG)?)?;
    let listener = BlockingListener::from(socket.try_clone()?);
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

async fn serve(listener: TcpListener, targets: watch::Receiver<Vec<SocketAddr>>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut next: usize = 0;
    loop {
        // The semaphore is never closed.
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            return;
        };
        let Ok((client, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let target = {
            let targets = targets.borrow();
            let count = targets.len().max(1);
            targets.get(next % count).copied()
        };
        next = next.wrapping_add(1);
        if let Some(target) = target {
            tasks::spawn(async move {
                let _permit = permit;
                forward(client, target).await;
            });
        }
    }
}

/// Copies in both directions until both sides have closed the connection, or one fails.
async fn forward(mut client: TcpStream, target: SocketAddr) {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await {
        Ok(Ok(mut server)) => {
            let _ = copy_bidirectional(&mut client, &mut server).await;
        }
        Ok(Err(error)) => {
            tracing::debug!(%target, %error, "cannot connect to the container of a published port")
        }
        Err(_) => {
            tracing::debug!(%target, "timed out connecting to the container of a published port")
        }
    }
}
