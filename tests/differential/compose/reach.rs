//! Observes which names a container resolves, and where the host reaches its published ports.
//!
//! The test's own threads enter the network namespaces, so that no process has to start.

use std::io::{ErrorKind, Read as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::project::SERVICES;
use crate::probe::Facts;
use crate::support::{Host, PATIENCE, eventually, in_network_of};

/// The names that generated files can define, besides service names.
const NAMES: [&str; 7] = [
    "alias",
    "other",
    "linked",
    "named0",
    "box0",
    "shop-web-1",
    "shop-worker-2",
];

const EMBEDDED_DNS: &str = "127.0.0.11";
/// The default of resolv.conf(5).
const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses of the [`Upstream`] name server.
const UPSTREAM: [&str; 2] = ["192.0.2.53", "192.0.2.54"];

/// A host's name server, which knows no names. Without one, dockerd would not answer a query for an
/// unknown name at all. Its threads end soon after it is dropped.
pub(super) struct Upstream {
    _sockets: [Arc<UdpSocket>; 2],
}

impl Upstream {
    pub(super) fn serve(host: &Host) -> Self {
        host.resolv_conf(&format!(
            "nameserver {}\nsearch host.example\n",
            UPSTREAM[0]
        ));
        let serve = |address: &str| {
            host.run("ip", &["address", "add", address, "dev", "lo"])
                .succeeds();
            let socket = Arc::new(host.udp_socket(&format!("{address}:53")));
            socket
                .set_read_timeout(Some(Duration::from_secs(1)))
                .unwrap();
            let weak = Arc::downgrade(&socket);
            thread::spawn(move || {
                while let Some(socket) = weak.upgrade() {
                    refuse_name(&socket);
                }
            });
            socket
        };
        Self {
            _sockets: UPSTREAM.map(serve),
        }
    }
}

pub(super) fn add_names(facts: &mut Facts, pid: u64) {
    if facts
        .0
        .get("resolv.conf nameserver")
        .is_none_or(|it| it != EMBEDDED_DNS)
    {
        return;
    }
    let socket = in_network_of(pid, || UdpSocket::bind("127.0.0.1:0").unwrap());
    socket.connect((EMBEDDED_DNS, 53)).unwrap();
    socket.set_read_timeout(Some(DNS_TIMEOUT)).unwrap();
    for name in SERVICES.into_iter().chain(NAMES) {
        // RFC 1035, section 4.1: a header with one question, the name, type A and class IN.
        let header = [0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, name.len() as u8];
        let query = [&header, name.as_bytes(), &[0, 0, 1, 0, 1]].concat();
        let mut response = [0; 512];
        let answered = socket.send(&query).and_then(|_| socket.recv(&mut response));
        let answer_count = response[7];
        match answered {
            Ok(_) if answer_count > 0 => facts.set(format!("resolves {name}"), "yes"),
            Ok(_) => {}
            // The namespace belongs to another container, which has exited.
            Err(_) => return facts.set("resolver", "does not answer"),
        }
    }
}

/// Adds the ports that the engine reports, and tries each TCP port at several addresses.
pub(super) fn add_ports(facts: &mut Facts, host: &Host, described: &Value) {
    let pid = described["State"]["Pid"].as_u64().unwrap();
    let ports = described["NetworkSettings"]["Ports"].as_object();
    for (target, bindings) in ports.into_iter().flatten() {
        for binding in bindings.as_array().into_iter().flatten() {
            let published: u16 = binding["HostPort"].as_str().unwrap().parse().unwrap();
            facts.set(format!("publishes {published} as {target}"), "yes");
            let Some(target) = target.strip_suffix("/tcp") else {
                continue;
            };
            let any = format!("[::]:{target}");
            // A child that another thread has just forked may still hold the previous listener.
            let listener = eventually("the container's port is free", || {
                let any = any.clone();
                in_network_of(pid, || TcpListener::bind(any)).map_err(|error| error.to_string())
            });
            for address in ["127.0.0.1", "127.0.0.2", "::1"] {
                let client = host.inside(move || TcpStream::connect((address, published)));
                if client.is_ok_and(|client| arrives(client, &listener)) {
                    facts.set(format!("reached at {address} port {published}"), target);
                }
            }
        }
    }
}

/// Answers one query with NXDOMAIN.
fn refuse_name(socket: &UdpSocket) {
    let mut message = [0; 512];
    if let Ok((length, client)) = socket.recv_from(&mut message) {
        message[2..4].copy_from_slice(&[0x81, 0x83]);
        socket.send_to(&message[..length], client).unwrap();
    }
}

/// Returns whether a connection ends at `listener`. A proxy accepts one before it knows.
fn arrives(mut client: TcpStream, listener: &TcpListener) -> bool {
    listener.set_nonblocking(true).unwrap();
    let pause = Some(Duration::from_millis(20));
    client.set_read_timeout(pause).unwrap();
    let deadline = Instant::now() + PATIENCE;
    while listener.accept().is_err() {
        let is_open = (client.read(&mut [0])).is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
        if !is_open || Instant::now() > deadline {
            return false;
        }
    }
    true
}
