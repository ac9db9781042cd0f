//! Tells which ports a container listens on and, before it is stopped, waits until its connections have closed.
//!
//! Both are read from the container's own socket tables (`/proc/PID/net/tcp`, see
//! `proc_pid_net(5)`). Every connection ends there, whether it came through a virtual address, a
//! published port or another node.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use wharfie_image::Image;
use wharfie_model::id::ContainerId;
use wharfie_node::host::{HostEvent, Run};
use wharfie_runtime::Phase;
use wharfie_sys::namespace::NetworkNamespace;
use wharfie_sys::proc::sockets::{self, Socket};
use wharfie_sys::tasks;
use wharfie_sys::tcp_diag;

use super::LinuxHost;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a container must have no open connections. A client may have resolved its address or
/// sent a first packet just before the container left the load balancers.
const QUIET_TIME: Duration = Duration::from_millis(100);
/// Replaces both while new connections wait for the container's successor. None can arrive late then, whatever address its
/// client has resolved.
pub(super) const HURRIED_INTERVAL: Duration = Duration::from_millis(10);
/// How long a connection must have carried no data before an update goes on without waiting for it.
const IDLE_TIME: Duration = Duration::from_millis(500);

/// Socket states of the kernel (`include/net/tcp_states.h`) in which a client may still wait for data: established,
/// being accepted, and half closed by either side with unconfirmed data. In all others, both sides are done.
const OPEN_STATES: [u8; 6] = [0x01, 0x03, 0x04, 0x08, 0x09, 0x0b];
const LISTEN: u8 = 0x0a;

impl LinuxHost {
    /// Returns when the container has had no open connection for a moment, or after `limit`. A connection
    /// that has been idle for `limit` does not count. Reports when only idle connections are left.
    pub(super) async fn drain(&self, container: &ContainerId, limit: Duration) {
        let pid = self.running().get(container).map(|it| it.pid);
        if let Some(pid) = pid.filter(|_| self.has_waiting_clients(container)) {
            let (container, ports) = (container.clone(), listening_ports(pid).await);
            // The receiver lives as long as the process.
            let _ = (self
                .event_tx
                .send(HostEvent::Listening { container, ports }))
            .await;
        }
        self.wait_for_load_balancers(container).await;
        let (poll_interval, quiet_time) = if self.has_waiting_clients(container) {
            (HURRIED_INTERVAL, HURRIED_INTERVAL)
        } else {
            (POLL_INTERVAL, QUIET_TIME)
        };
        let observed = match self.drivers.containers.observe(container).await {
            Ok(observed) => observed,
            Err(error) => {
                tracing::warn!(%container, %error, "cannot wait for the connections of a container");
                return;
            }
        };
        let Some(Phase::Running { pid, .. }) = observed.map(|container| container.phase) else {
            return;
        };
        let started_at = Instant::now();
        let (mut quiet_since, mut was_idle) = (None, false);
        while started_at.elapsed() < limit {
            let read_at = Instant::now();
            let sockets = tasks::spawn_blocking(move || Sockets::of(pid)).await;
            let Ok(sockets) = sockets else { return };
            if !sockets.is_server {
                return;
            }
            let idle_for = if sockets.has_clients {
                shortest_idle_time(pid).await
            } else {
                Duration::MAX
            };
            if idle_for < limit {
                quiet_since = None;
                if idle_for >= IDLE_TIME && !std::mem::replace(&mut was_idle, true) {
                    let container = container.clone();
                    // The receiver lives as long as the process.
                    let _ = (self.event_tx.send(HostEvent::ConnectionsIdle { container })).await;
                }
            } else if read_at - *quiet_since.get_or_insert(read_at) >= quiet_time {
                return;
            }
            // Reading takes milliseconds, which should not add to the interval.
            sleep_until(read_at + poll_interval).await;
        }
    }

    fn has_waiting_clients(&self, container: &ContainerId) -> bool {
        let assignment = self.announced_tx.borrow();
        let mut tasks = assignment.tasks.iter();
        tasks.any(|task| task.container == *container && task.waiting_clients.is_some())
    }
}

/// Returns how long the most recently used inbound connection has been idle: zero if a request is open.
async fn shortest_idle_time(pid: u32) -> Duration {
    let connections = async {
        NetworkNamespace::of(pid)?
            .run(|| tcp_diag::connections(&OPEN_STATES))
            .await
    };
    // A kernel without the module cannot tell.
    let Ok(connections) = connections.await else {
        return Duration::ZERO;
    };
    let ports = listening_ports(pid).await;
    let inbound = connections.iter().filter(|it| ports.contains(&it.port));
    let times = inbound.map(|it| it.idle_for.unwrap_or(Duration::ZERO));
    times.min().unwrap_or(Duration::MAX)
}

/// The ports on which a container is expected to listen.
#[derive(Clone, Debug)]
pub(super) struct Listeners {
    pub(super) pid: u32,
    pub(super) ports: BTreeSet<u16>,
}

impl Listeners {
    /// Returns the TCP ports that a container's definition, its domains and its image declare.
    pub(super) fn declared(run: &Run, image: Option<&Image>, pid: u32) -> Self {
        let exposed = image
            .into_iter()
            .flat_map(|it| &it.config.defaults.exposed_ports);
        let mut ports = run.task.spec.tcp_ports(exposed);
        ports.extend(&run.task.routed_ports);
        Self { pid, ports }
    }

    /// Returns false if the container declares ports, but does not listen on any port yet.
    pub(super) async fn may_be_ready(&self) -> bool {
        self.ports.is_empty() || !listening_ports(self.pid).await.is_empty()
    }
}

/// Returns the TCP ports on which other hosts can reach a process. An exited process has none.
pub(super) async fn listening_ports(pid: u32) -> BTreeSet<u16> {
    let read = move || server_ports(&Vec::from_iter(sockets::parse(&tables_of(pid))));
    tasks::spawn_blocking(read).await.unwrap_or_default()
}

fn server_ports(sockets: &[Socket]) -> BTreeSet<u16> {
    // Each container has wharfie's DNS server on its loopback interface.
    let servers = sockets
        .iter()
        .filter(|it| it.state == LISTEN && !it.address.is_loopback());
    servers.map(|socket| socket.port).collect()
}

fn tables_of(pid: u32) -> String {
    let table = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/net/{file}"));
    table("tcp").unwrap_or_default() + &table("tcp6").unwrap_or_default()
}

/// The TCP sockets of a network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sockets {
    /// Whether any socket is listening.
    is_server: bool,
    /// Whether clients have open connections to a listening port.
    has_clients: bool,
}

impl Sockets {
    /// Reads a process's sockets. An exited process has none.
    fn of(pid: u32) -> Self {
        Self::read(&tables_of(pid))
    }

    fn read(tables: &str) -> Self {
        let sockets: Vec<Socket> = sockets::parse(tables).collect();
        let ports = server_ports(&sockets);
        let is_client = |socket: &Socket| {
            OPEN_STATES.contains(&socket.state)
                && ports.contains(&socket.port)
                // A health check, for example.
                && !socket.peer.is_loopback()
        };
        Self {
            is_server: !ports.is_empty(),
            has_clients: sockets.iter().any(is_client),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(lines: &[&str], expected: &str) {
        let header = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt";
        let sockets = Sockets::read(&[&[header], lines].concat().join("\n"));
        let mut words = Vec::new();
        words.extend(sockets.is_server.then_some("server"));
        words.extend(sockets.has_clients.then_some("clients"));
        assert_eq!(words.join(" "), expected, "{lines:?}");
    }

    const LISTENS: &str =
        "   0: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0";
    const LISTENS_ON_IPV6: &str =
        "   0: 00000000000000000000000000000000:0050 00000000000000000000000000000000:0000 0A 0";

    #[test]
    #[cfg(target_endian = "little")]
    fn only_inbound_connections_to_a_server_count() {
        let connection =
            |peer: &str, state: &str| format!("  1: 0200010A:0050 {peer}:A2F4 {state} 0");
        check(&[], "");
        check(&["  0: 0B00007F:0035 00000000:0000 0A 0"], "");
        check(&[LISTENS], "server");
        check(&[LISTENS, &connection("0300010A", "01")], "server clients");
        check(
            &[LISTENS_ON_IPV6, &connection("0300010A", "08")],
            "server clients",
        );
        // TIME_WAIT; a health check; the container's own connection to another one.
        check(&[LISTENS, &connection("0300010A", "06")], "server");
        check(&[LISTENS, &connection("0100007F", "01")], "server");
        check(
            &[LISTENS, "  1: 0200010A:A2F4 0300010A:1538 01 0"],
            "server",
        );
        check(&["  1: 0200010A:A2F4 0300010A:1538 01 0"], "");
        // ::ffff:127.0.0.1 and fd00::3.
        let mapped =
            "  1: 0000000000000000FFFF00000100007F:0050 0000000000000000FFFF00000100007F:A2F4 01 0";
        let other =
            "  1: 000000FD000000000000000002000000:0050 000000FD000000000000000003000000:A2F4 01 0";
        check(&[LISTENS_ON_IPV6, mapped], "server");
        check(&[LISTENS_ON_IPV6, other], "server clients");
    }

    #[test]
    fn damaged_lines_are_skipped() {
        for line in [
            "",
            "0:",
            "0: 1:2",
            "0: 00000000:0050 0000:0 01",
            "0: é:0050 é:0000 0A",
            "0: 0000000é:1 0000000é:1 0A",
        ] {
            check(&[line], "");
        }
    }
}
