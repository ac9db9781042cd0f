//! Observes a container from the outside: which address of its host leads to which of its ports.
//!
//! The test itself listens in the container's network namespace, so the container needs no server.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::generate::{PUBLISHED_PORTS, TARGET_PORTS};
use crate::probe::Facts;
use crate::support::{Host, in_network_of};

/// Two addresses of each family, which the host has on the cable to its neighbor.
const ADDRESSES: [&str; 4] = ["192.0.2.1", "192.0.2.3", "2001:db8::1", "2001:db8::3"];
const LOOPBACK: [&str; 3] = ["127.0.0.1", "127.0.0.2", "::1"];

/// A closed port refuses at once, so this only limits the wait for packets that are dropped.
const SILENCE: Duration = Duration::from_secs(10);

/// A container's listening sockets.
pub(super) struct Listeners(Vec<(u16, TcpListener, UdpSocket)>);

/// Connects a new neighbor to the host.
pub(super) fn neighbor_of(host: &Host) -> Host {
    let neighbor = Host::bare();
    host.join(&neighbor, "192.0.2.1/24", "192.0.2.2/24");
    // Without rate limits, every datagram to a closed port is refused.
    let setup = "ip addr add 192.0.2.3/24 dev cable0
        for last in 1 3; do ip addr add 2001:db8::$last/64 dev cable0 nodad; done
        sysctl net.ipv4.icmp_ratemask=0 net.ipv6.icmp.ratelimit=0";
    host.run("sh", &["-ec", setup]).succeeds();
    let setup = "ip addr add 2001:db8::2/64 dev cable0 nodad";
    neighbor.shell(setup).succeeds();
    neighbor
}

impl Listeners {
    pub(super) fn in_container(pid: u64) -> Arc<Self> {
        let listen = |port| {
            // These sockets accept both address families.
            let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
            let tcp = TcpListener::bind(address).unwrap();
            let udp = UdpSocket::bind(address).unwrap();
            tcp.set_nonblocking(true).unwrap();
            udp.set_nonblocking(true).unwrap();
            (port, tcp, udp)
        };
        in_network_of(pid, move || Arc::new(Self(TARGET_PORTS.map(listen).into())))
    }

    /// Tries every address, port and protocol from the host and from its neighbor. `reported` has
    /// the host ports that the engine lists for the container.
    pub(super) fn survey(self: &Arc<Self>, machines: [&Host; 2], reported: &[u16]) -> Facts {
        let mut ports = [&PUBLISHED_PORTS, reported].concat();
        ports.sort_unstable();
        ports.dedup();
        let [host, neighbor] = machines;
        let mut facts = Facts::default();
        for (place, machine, addresses) in [
            ("host", host, [&LOOPBACK[..], &ADDRESSES].concat()),
            ("neighbor", neighbor, ADDRESSES.to_vec()),
        ] {
            let (listeners, ports) = (self.clone(), ports.clone());
            for route in machine.inside(move || listeners.routes(&addresses, &ports)) {
                facts.set(format!("port {route} from the {place}"), "open");
            }
        }
        facts
    }

    fn routes(&self, addresses: &[&str], ports: &[u16]) -> Vec<String> {
        let mut routes = Vec::new();
        for address in addresses {
            for port in ports {
                let to = SocketAddr::new(address.parse::<IpAddr>().unwrap(), *port);
                let name = if PUBLISHED_PORTS.contains(port) {
                    port.to_string()
                } else {
                    "assigned".to_owned()
                };
                let tcp = self.knock_tcp(to);
                for (protocol, target) in [("tcp", tcp), ("udp", self.knock_udp(to))] {
                    routes.extend(target.map(|it| format!("{it}/{protocol} at {address} {name}")));
                }
            }
        }
        routes
    }

    /// Returns the container's port at which a connection arrives.
    fn knock_tcp(&self, to: SocketAddr) -> Option<u16> {
        let mut client = TcpStream::connect_timeout(&to, SILENCE).ok()?;
        client.write_all(b"?").ok()?;
        client.set_nonblocking(true).unwrap();
        // A proxy accepts first, and closes the connection if it cannot reach the container.
        let is_refused = || !is_pending((&client).read(&mut [0]));
        self.arrival(|tcp, _| tcp.accept().is_ok(), is_refused)
    }

    /// Returns the container's port at which a datagram arrives.
    fn knock_udp(&self, to: SocketAddr) -> Option<u16> {
        let client = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).unwrap();
        client.connect(to).and_then(|()| client.send(b"?")).ok()?;
        client.set_nonblocking(true).unwrap();
        let is_refused = || !is_pending(client.recv(&mut [0]));
        self.arrival(|_, udp| udp.recv(&mut [0]).is_ok(), is_refused)
    }

    fn arrival(
        &self,
        has_arrived: impl Fn(&TcpListener, &UdpSocket) -> bool,
        is_refused: impl Fn() -> bool,
    ) -> Option<u16> {
        let start = Instant::now();
        while !is_refused() && start.elapsed() < SILENCE {
            if let Some((port, ..)) = self.0.iter().find(|(_, tcp, udp)| has_arrived(tcp, udp)) {
                return Some(*port);
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        None
    }
}

fn is_pending(result: std::io::Result<usize>) -> bool {
    result.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}
