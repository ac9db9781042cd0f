//! Every socket that a node listens on, and who can connect to it.

use std::collections::BTreeSet;

use regex::Regex;

use super::networks::{self, Find, Place, connect, resolve, udp_socket};
use super::open_sockets;
use super::site::{AS_GROUP_MEMBER, AS_INGRESS, AS_LOCAL_USER, Site};
use super::table::{Outcome, Row, Table, row};
use crate::support::Host;

/// The sockets behind the [tunnel table](super::tunnels), as [`open_sockets`] names them.
const TUNNELS: &str = r"udp (0\.0\.0\.0|\[::\]):(4789|4790|51830)";
/// Where the kernel has no WireGuard, a process listens.
pub(super) const TUNNEL_SOURCE: &str = "network/src/wireguard/userspace.rs";
/// Listens only while restic runs, so the scenario with a repository on a node probes it.
pub(super) const REPOSITORY_SOURCE: &str = "api/src/node_repository/gateway.rs";
/// Listens for seconds while `node add` checks the ports, and answers nothing.
pub(super) const PORT_PROBE_SOURCE: &str = "workflows/src/hosts/probe.rs";
/// Listens in a network namespace that has no other interface, for the one process that deploys a Git source.
pub(super) const SANDBOX_SOURCE: &str = "api/src/source_sync/sandbox.rs";

pub(super) struct Listener<P> {
    /// A regular expression for its sockets, as [`open_sockets`] names them.
    sockets: &'static str,
    /// The files below `agent/crates` or `cli/crates` that bind it.
    pub(super) sources: &'static str,
    probe: P,
}

pub(super) enum Port {
    Tcp(u16),
    /// Published, and forwarded to port 53 of the service `web`.
    Udp(u16),
    Dns,
}

pub(super) enum User {
    /// A prefix that runs a command as this user of the host.
    Local(&'static str),
    /// Root in the container of a service.
    Container(&'static str),
}

#[rustfmt::skip]
pub(super) fn ports() -> Table<Find, Listener<Port>> {
    use Port::{Dns, Tcp, Udp};
    Table {
        subject: "Listener",
        actors: networks::places(),
        rows: vec![
            listener("[Cluster port](#cluster-port), TCP 2377", "yes yes yes yes yes",
                "tcp .*:2377", "cluster/src/peer/server.rs", Tcp(2377)),
            listener("[API port](#api), from `hosts`", "yes yes yes yes yes",
                "tcp 0.0.0.0:2376", "api/src/remote.rs", Tcp(2376)),
            listener("[Web UI port](#api), from `ui`", "yes yes yes yes yes",
                "tcp 0.0.0.0:8443", "api/src/ui.rs", Tcp(8443)),
            listener("[`wharfie ui`](#api), on 127.0.0.1", "no no yes no no",
                "tcp 127.0.0.1:8081", "commands/src/commands/ui.rs", Tcp(8081)),
            listener("[`wharfie port-forward`](../how-to/operating.md#forward-a-port), on localhost", "no no yes no no",
                r"tcp (127.0.0.1|\[::1\]):8091", "commands/src/commands/port_forward/local.rs", Tcp(8091)),
            listener("[Registry](#registry), from `registry`", "yes yes yes yes yes",
                "tcp .*:5000", "distribution/src/registry.rs", Tcp(5000)),
            listener("[Metrics](#metrics), from `metrics-addr`", "yes yes yes yes yes",
                "tcp 0.0.0.0:9323", "host/src/monitoring/server.rs", Tcp(9323)),
            listener("[Readiness URL](../how-to/published-ports.md#put-a-load-balancer-in-front), from `readiness`", "yes yes yes yes yes",
                "tcp 0.0.0.0:9324", "host/src/node_readiness/server.rs", Tcp(9324)),
            listener("Ingress, TCP 80", "yes yes yes yes no", "tcp .*:80", "ingress/src/process.rs", Tcp(80)),
            listener("Ingress, TCP 443", "yes yes yes yes no", "tcp .*:443", "ingress/src/process.rs", Tcp(443)),
            listener("Published TCP port", "yes yes yes yes no", "tcp .*:808[03]", "network/src/ports.rs", Tcp(8080)),
            listener("Published UDP port", "yes yes yes yes no", "udp .*:8053", "network/src/ports.rs", Udp(8053)),
            // Bound, so that no other program takes the port, but not always listening.
            listener("Port published on 127.0.0.1", "no no yes no no",
                "(tcp 127.0.0.1:8082)?", "network/src/ports.rs", Tcp(8082)),
            listener("DNS, on 127.0.0.11 in each container", "no no no yes yes",
                "container (tcp|udp) 127.0.0.11:4", "dns/src/handover.rs", Dns),
        ],
    }
}

/// Each probe is a regular expression for the socket's path in the host's directory.
#[rustfmt::skip]
pub(super) fn sockets() -> Table<User, Listener<&'static str>> {
    const COMPANION: &str = "sys/src/companion.rs";
    Table {
        subject: "Socket",
        actors: vec![
            ("Container", User::Container("client")),
            ("Container that mounts the API socket", User::Container("tool")),
            ("Local user", User::Local(AS_LOCAL_USER)),
            ("Ingress user", User::Local(AS_INGRESS)),
            ("Member of `group`", User::Local(AS_GROUP_MEMBER)),
            ("Root", User::Local("")),
        ],
        rows: vec![
            listener("[API socket](#api)", "no no no no yes yes",
                "unix wharfie", "api/src/listen.rs", "run/wharfie.sock"),
            listener("[API socket](#api) for containers, `EXEC_ROOT/api/docker.sock`", "no yes no no yes yes",
                "unix docker", "api/src/listen.rs", "run/api/docker.sock"),
            listener("[Read-only socket](#api), from `read-only-socket`", "no no yes yes yes yes",
                "unix read-only", "api/src/listen.rs", "data/read-only.sock"),
            listener("Control of the DNS server", "no no no no no yes", "unix dns", COMPANION, "run/dns.sock"),
            listener("Control of the ingress", "no no no no no yes", "unix ingress", COMPANION, "run/ingress.sock"),
            listener("Control of WireGuard, if the kernel lacks it", "no no no no no yes",
                "(unix wireguard)?", COMPANION, "run/wireguard.sock"),
            listener("Control of a container or build step", "no no no no no yes",
                "unix shim", "runtime/src/shim.rs", ".*/shim.sock"),
            listener("SSH agent of a build step", "no no no no no yes",
                "unix ssh.*", "builder/src/ssh_agent.rs buildkit/src/ssh.rs", ".*/ssh[^/]*"),
        ],
    }
}

#[test]
fn a_single_host_opens_no_port() {
    let mut host = Host::bare();
    host.start_agent();
    let mut open = open_sockets::of(&host);
    assert!(open.contains("unix wharfie"), "{open:?}");
    open.retain(|socket| !socket.starts_with("unix ") || socket.contains('@'));
    assert_eq!(open, BTreeSet::new());
}

pub(super) fn check(site: &Site) -> Vec<String> {
    [
        check_inventory(site),
        check_ports(site),
        check_sockets(site),
    ]
    .concat()
}

fn listener<P>(
    name: &str,
    promised: &str,
    sockets: &'static str,
    sources: &'static str,
    probe: P,
) -> Row<Listener<P>> {
    let listener = Listener {
        sockets,
        sources,
        probe,
    };
    row(name, promised, listener)
}

fn whole(pattern: &str) -> Regex {
    Regex::new(&format!("^(?:{pattern})$")).unwrap()
}

/// Checks that every open socket has a row, and that every row has a socket unless its pattern is optional.
fn check_inventory(site: &Site) -> Vec<String> {
    let hosts = (0..site.cluster.count()).map(|node| site.cluster.host(node));
    let open: BTreeSet<String> = hosts.flat_map(open_sockets::of).collect();
    let patterns = (ports().rows.into_iter().map(|row| row.probe.sockets))
        .chain(sockets().rows.into_iter().map(|row| row.probe.sockets))
        .chain([TUNNELS]);
    let patterns: Vec<Regex> = patterns.map(whole).collect();
    let unlisted = (open.iter())
        .filter(|socket| !patterns.iter().any(|pattern| pattern.is_match(socket)))
        .map(|socket| format!("no table lists the socket `{socket}`"));
    let closed = (patterns.iter())
        .filter(|it| !it.is_match("") && !open.iter().any(|socket| it.is_match(socket)))
        .map(|pattern| format!("no socket matches `{pattern}`: {open:?}"));
    unlisted.chain(closed).collect()
}

fn check_ports(site: &Site) -> Vec<String> {
    let table = ports().with_actors(|find| find(site));
    table.check(|place, listener| match listener.probe {
        Port::Tcp(port) => connect(place, &format!("{}:{port}", place.manager)),
        Port::Udp(port) => send_datagram(site, place, port),
        // Both containers share a network with this service.
        Port::Dns => resolve(place, "remote"),
    })
}

fn send_datagram(site: &Site, place: &Place, port: u16) -> Outcome {
    let receiver = udp_socket(site.pid("web"), 53);
    let sent = udp_socket(place.pid, 0).send_to(b"marker", (place.manager.as_str(), port));
    let received = sent.and_then(|_| receiver.recv(&mut [0; 8]));
    Outcome::of(received.is_ok(), format!("{received:?}"))
}

fn check_sockets(site: &Site) -> Vec<String> {
    let manager = site.manager();
    let top = manager.path("").display().to_string();
    let files = manager.shell(&format!("cd {top} && find data run -type s"));
    let mut table = sockets();
    let paths = |pattern| {
        let pattern = whole(pattern);
        files.stdout.lines().filter(move |it| pattern.is_match(it))
    };
    let is_optional = |listener: &Listener<_>| whole(listener.sockets).is_match("");
    (table.rows).retain(|row| !is_optional(&row.probe) || paths(row.probe.probe).count() > 0);
    table.check(|user, listener| {
        let paths: Vec<String> = paths(listener.probe).map(|it| top.clone() + it).collect();
        if paths.is_empty() {
            return Outcome::Unclear(format!("there is no such socket: {files}"));
        }
        let script = match user {
            User::Local(prefix) => {
                // A shim has a socket of type SOCK_SEQPACKET.
                let kind = if listener.probe.contains("shim") { 5 } else { 1 };
                let connect = |path| format!("{prefix} socat -u /dev/null UNIX-CONNECT:{path},type={kind}");
                paths.iter().map(connect).collect::<Vec<_>>().join(" || ")
            }
            User::Container(service) => {
                let root = format!("/proc/{}/root", site.pid(service));
                let same = paths.join(" -o -samefile ");
                let skipped = format!("-path {root}/proc -o -path {root}/sys");
                format!(
                    "find {root}/ \\( {skipped} \\) -prune -o \\( -samefile {same} \\) -print | grep ."
                )
            }
        };
        let ran = manager.shell(&script);
        Outcome::of(ran.code == 0, ran)
    })
}
