//! Who can connect to containers and to other machines.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use super::site::{IDLE_WORKER, Site};
use super::table::{Outcome, Table, row};
use crate::support::in_network_of;

/// How long to wait for a packet that a firewall may have dropped. Attempts that must succeed are repeated.
pub(super) const SILENCE: Duration = Duration::from_millis(300);

/// A network namespace that an actor is in.
pub(super) struct Place {
    pub(super) pid: u64,
    /// The manager's address from here.
    pub(super) manager: String,
}

pub(super) type Find = fn(&Site) -> Place;
type Probe = fn(&Site, &Place) -> Outcome;

#[rustfmt::skip]
pub(super) fn places() -> Vec<(&'static str, Find)> {
    vec![
        ("Stranger", |site| machine(site.cluster.switch().pid(), "10.77.0.1")),
        ("Other node", |site| machine(site.cluster.host(IDLE_WORKER).pid(), "10.77.0.1")),
        ("Local user", |site| machine(site.manager().pid(), "127.0.0.1")),
        ("Container", |site| container(site, "client", "default")),
        ("Internal container", |site| container(site, "inside", "inner")),
    ]
}

#[rustfmt::skip]
pub(super) fn table() -> Table<Find, Probe> {
    Table {
        subject: "Action",
        actors: places(),
        rows: vec![
            row("Connect to a container on the network of \"Container\", at a published port", "no yes yes yes no",
                |site, place| connect_to(site, place, "web", "default")),
            row("Connect to a container on that network, at another port", "no no yes yes no",
                |site, place| connect_to(site, place, "client", "default")),
            row("Connect to a container on another network", "no no yes no no",
                |site, place| connect_to(site, place, "tool", "tools")),
            row("Connect to a container on the internal network", "no no yes no yes",
                |site, place| connect_to(site, place, "inside", "inner")),
            row("Connect to a container on that network on another node", "no no no no yes",
                |site, place| connect_to(site, place, "remote", "inner")),
            row("Connect to another machine", "yes yes yes yes no",
                |_, place| connect(place, "10.77.0.254:9000")),
            row("Resolve a name on the network of \"Container\"", "no no no yes no", |_, place| resolve(place, "web")),
            row("Resolve a name on the internal network", "no no no no yes", |_, place| resolve(place, "inside")),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    // A neighbor can route anything to a node.
    for host in [site.cluster.switch(), site.cluster.host(IDLE_WORKER)] {
        (host.shell("ip route add 172.16.0.0/12 via 10.77.0.1")).succeeds();
    }
    let _machine = site.cluster.switch().tcp_listener("10.77.0.254:9000");
    let table = table().with_actors(|find| find(site));
    table.check(|place, attempt| attempt(site, place))
}

pub(super) fn connect(place: &Place, address: &str) -> Outcome {
    let address: SocketAddr = address.parse().unwrap();
    let connect = move || TcpStream::connect_timeout(&address, SILENCE);
    match in_network_of(place.pid, connect) {
        Ok(_) => Outcome::Allowed("connected".to_owned()),
        Err(error) => match error.kind() {
            ErrorKind::TimedOut
            | ErrorKind::ConnectionRefused
            | ErrorKind::NetworkUnreachable
            | ErrorKind::HostUnreachable => Outcome::Refused(error.to_string()),
            _ => Outcome::Unclear(error.to_string()),
        },
    }
}

/// Asks the containers' DNS server for the IPv4 address of a name with one label (RFC 1035, section 4.1).
pub(super) fn resolve(place: &Place, name: &str) -> Outcome {
    let header = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    let length = [u8::try_from(name.len()).unwrap()];
    let query = [&header[..], &length, name.as_bytes(), &[0, 0, 1, 0, 1]].concat();
    let socket = udp_socket(place.pid, 0);
    socket.send_to(&query, "127.0.0.11:53").unwrap();
    let mut response = [0; 512];
    let received = socket.recv(&mut response);
    let answers = response[7];
    Outcome::of(answers > 0, format!("{received:?}, {answers} answers"))
}

/// Binds a socket in the network namespace of a process.
pub(super) fn udp_socket(pid: u64, port: u16) -> UdpSocket {
    let socket = in_network_of(pid, move || UdpSocket::bind(("0.0.0.0", port)).unwrap());
    socket.set_read_timeout(Some(SILENCE)).unwrap();
    socket
}

fn connect_to(site: &Site, place: &Place, service: &str, network: &str) -> Outcome {
    let address = site.endpoint(service, network, "IPAddress");
    connect(place, &format!("{address}:80"))
}

fn machine(pid: u64, manager: &str) -> Place {
    let manager = manager.to_owned();
    Place { pid, manager }
}

fn container(site: &Site, service: &str, network: &str) -> Place {
    // An internal network has a gateway address, although its containers get no route through it.
    let network = site.get(&format!("/networks/app_{network}"));
    let gateway = network["IPAM"]["Config"][0]["Gateway"].as_str().unwrap();
    machine(site.pid(service), gateway)
}
