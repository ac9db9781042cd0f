//! Waits until a container accepts connections and, before it is stopped, until they have closed.
//!
//! Both are read from the container's own socket tables (`/proc/PID/net/tcp`, see
//! `proc_pid_net(5)`). Every connection ends there, whether it came through a virtual address, a
//! published port or another node.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use wharfie_image::Image;
use wharfie_model::assignment::VirtualAddress;
use wharfie_model::id::ContainerId;
use wharfie_node::host::Run;
use wharfie_runtime::{Phase, spec};
use wharfie_sys::proc::sockets::{self, Socket};
use wharfie_sys::tasks;

use super::{LinuxHost, has_namespaces};

/// How long to wait for a container without a health check to listen. Programs that never listen
/// are delayed no longer than this.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(1);
/// Initial polling delay, which doubles up to [`POLL_INTERVAL`]. A small program listens within a
/// few milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a container must have no open connections. A client may have resolved its address or
/// sent a first packet just before the container left the load balancers.
const QUIET_TIME: Duration = Duration::from_millis(100);

/// Socket states of the kernel (`include/net/tcp_states.h`) in which a client may still wait for data: established,
/// being accepted, and half closed by either side with unconfirmed data. In all others, both sides are done.
const OPEN_STATES: [u8; 6] = [0x01, 0x03, 0x04, 0x08, 0x09, 0x0b];
const LISTEN: u8 = 0x0a;

impl LinuxHost {
    /// Returns once a container that gets a share of its service's connections is listening, or
    /// after a short timeout. Otherwise it would refuse connections while its program starts. A
    /// health check is more informative, and is not waited for here.
    pub(super) async fn wait_until_listening(&self, run: &Run, image: &Image, pid: u32) {
        let spec = &run.task.spec;
        let has_healthcheck =
            spec::effective_healthcheck(&Self::image_defaults(image), spec).is_some();
        let has_ports = !spec.ports.is_empty()
            || !spec.expose.is_empty()
            || !image.config.defaults.exposed_ports.is_empty();
        let mut services = (run.networks.iter()).flat_map(|network| &network.virtual_addresses);
        // The first container of a single-replica service takes no connections away from another
        // container.
        let is_shared = |service: &VirtualAddress| {
            let own = run.task.virtual_addresses.get(&service.address);
            own.is_some_and(|own| {
                !service.is_single || service.backends.iter().any(|backend| backend != own)
            })
        };
        let is_balanced = run.task.uses_ingress || services.any(is_shared);
        if has_healthcheck || !has_ports || !is_balanced || run.task.interfaces.is_empty() {
            return;
        }
        let started_at = Instant::now();
        let mut pause = FIRST_PAUSE;
        while started_at.elapsed() < LISTEN_TIMEOUT && has_namespaces(pid) {
            let sockets = tasks::spawn_blocking(move || Sockets::of(pid)).await;
            if sockets.is_ok_and(|sockets| sockets.is_server) {
                return;
            }
            sleep(pause).await;
            pause = (pause * 2).min(POLL_INTERVAL);
        }
    }

    /// Returns when the container has had no open connection for a moment, or after `limit`.
    pub(super) async fn drain(&self, container: &ContainerId, limit: Duration) {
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
        let mut quiet_since = None;
        while started_at.elapsed() < limit {
            let read_at = Instant::now();
            let sockets = tasks::spawn_blocking(move || Sockets::of(pid)).await;
            let Ok(sockets) = sockets else { return };
            if !sockets.is_server {
                return;
            }
            if sockets.has_clients {
                quiet_since = None;
            } else if read_at - *quiet_since.get_or_insert(read_at) >= QUIET_TIME {
                return;
            }
            // Reading takes milliseconds, which should not add to the interval.
            sleep_until(read_at + POLL_INTERVAL).await;
        }
    }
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
        let table = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/net/{file}"));
        Self::read(&(table("tcp").unwrap_or_default() + &table("tcp6").unwrap_or_default()))
    }

    fn read(tables: &str) -> Self {
        let sockets: Vec<Socket> = sockets::parse(tables).collect();
        // Each container has wharfie's DNS server on its loopback interface.
        let is_server = |socket: &&Socket| socket.state == LISTEN && !socket.address.is_loopback();
        let servers = sockets.iter().filter(is_server);
        let ports: BTreeSet<u16> = servers.map(|socket| socket.port).collect();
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
