//! Who can send a packet into an overlay network through a node's tunnel ports.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use nix::sys::socket::{setsockopt, sockopt};

use super::networks::udp_socket;
use super::site::{IDLE_WORKER, Site, WORKER};
use super::table::{Outcome, Table, row};
use crate::network_isolation::vnis;
use crate::support::{eventually, in_network_of};

/// The packet priority that the firewall gives to tunnel packets. Root can set it, and thereby
/// impersonate its node.
const TUNNEL_PRIORITY: i32 = 0x7768_0010;
const MARKER_PORT: u16 = 9999;

/// Returns a process in the sender's network namespace, and the priority of its packets.
type Sender = fn(&Site) -> (u64, i32);

/// Each probe is a network of the service `remote`, and the port that its tunnel ends at.
#[rustfmt::skip]
pub(super) fn table() -> Table<Sender, (&'static str, u16)> {
    Table {
        subject: "Action",
        actors: vec![
            ("Stranger", |site| (site.cluster.switch().pid(), 0)),
            ("Container on another network", |site| (site.pid("client"), 0)),
            ("The same, with `NET_RAW`", |site| (site.pid("client"), TUNNEL_PRIORITY)),
            ("User of the receiving node", |site| (site.cluster.host(WORKER).pid(), 0)),
            ("User of a node on the network", |site| (site.manager().pid(), 0)),
            ("Root on another node", |site| (site.cluster.host(IDLE_WORKER).pid(), TUNNEL_PRIORITY)),
            ("Root on a node on the network", |site| (site.manager().pid(), TUNNEL_PRIORITY)),
        ],
        rows: vec![
            row("Send into a network (UDP 4789)", "no no no no no no yes", ("inner", 4789)),
            row("Send into an encrypted network through WireGuard (UDP 4790 within UDP 51830)", "no no no no no no yes",
                ("encrypted", 4790)),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    let table = table().with_actors(|sender| sender(site));
    let mut count = 0;
    table.check(|&(pid, priority), &(network, port)| {
        count += 1;
        let (marker, last) = (format!("marker {count}"), format!("last {count}"));
        let listener = Listener::on(site, network, port);
        listener.send(pid, priority, &marker);
        let markers = listener.markers_before(site, &last);
        Outcome::of(markers.contains(&marker), format!("received {markers:?}"))
    })
}

/// A UDP socket in the container on the worker, and the tunnel port that it is behind.
struct Listener {
    socket: UdpSocket,
    address: Ipv4Addr,
    mac: Vec<u8>,
    tunnel: SocketAddr,
    /// The identifiers of all networks.
    vnis: BTreeSet<u32>,
}

impl Listener {
    fn on(site: &Site, network: &str, port: u16) -> Self {
        let worker = site.cluster.host(WORKER);
        let field = |name| site.endpoint("remote", network, name);
        let tunnel = if port == 4789 {
            site.cluster.address(WORKER)
        } else {
            let inner = worker.shell("ip -o address | grep -o 'fd77:6861:7266:[0-9a-f:]*'");
            format!("[{}]", inner.succeeds().stdout.trim())
        };
        let pid = site.cluster.pid_of(WORKER, "app-remote-1").unwrap();
        let byte = |text| u8::from_str_radix(text, 16).unwrap();
        let mac = field("MacAddress");
        Self {
            socket: udp_socket(pid, MARKER_PORT),
            address: field("IPAddress").parse().unwrap(),
            mac: mac.split(':').map(byte).collect(),
            tunnel: format!("{tunnel}:{port}").parse().unwrap(),
            vnis: vnis(worker).into_iter().collect(),
        }
    }

    /// Builds a VXLAN packet (RFC 7348) with a datagram for the listener.
    fn packet(&self, vni: u32, marker: &str) -> Vec<u8> {
        let udp_len = 8 + u16::try_from(marker.len()).unwrap();
        let mut ip = vec![0x45, 0];
        ip.extend((20 + udp_len).to_be_bytes());
        ip.extend([0, 0, 0, 0, 64, 17, 0, 0]);
        ip.extend((self.address.to_bits() + 50).to_be_bytes());
        ip.extend(self.address.octets());
        let words = ip
            .chunks(2)
            .map(|word| u32::from(word[0]) << 8 | u32::from(word[1]));
        let sum: u32 = words.sum();
        ip[10..12].copy_from_slice(&(!((sum & 0xffff) + (sum >> 16))).to_be_bytes()[2..]);
        let mut packet = vec![8, 0, 0, 0];
        packet.extend((vni << 8).to_be_bytes());
        packet.extend(&self.mac);
        packet.extend([2, 0, 0, 0, 0, 1, 8, 0]);
        packet.extend(ip);
        packet.extend(
            [MARKER_PORT, MARKER_PORT, udp_len, 0]
                .map(u16::to_be_bytes)
                .concat(),
        );
        packet.extend(marker.bytes());
        packet
    }

    /// Sends a marker from the network namespace of a process, with the VNI of each network.
    fn send(&self, pid: u64, priority: i32, marker: &str) {
        let packets: Vec<_> = self
            .vnis
            .iter()
            .map(|vni| self.packet(*vni, marker))
            .collect();
        let tunnel = self.tunnel;
        in_network_of(pid, move || {
            let any = if tunnel.is_ipv4() {
                "0.0.0.0:0"
            } else {
                "[::]:0"
            };
            let socket = UdpSocket::bind(any).unwrap();
            setsockopt(&socket, sockopt::Priority, &priority).unwrap();
            for packet in &packets {
                // The sender's own firewall may reject the packet.
                let _ = socket.send_to(packet, tunnel);
            }
            // Send the same packets in batches of two, which pass the receiver's input chain as one
            // packet.
            let length = i32::try_from(packets[0].len()).unwrap();
            setsockopt(&socket, sockopt::UdpGsoSegment, &length).unwrap();
            for first in &packets {
                for second in &packets {
                    let _ = socket.send_to(&[first.as_slice(), second].concat(), tunnel);
                }
            }
        });
    }

    /// Returns the markers that arrive before `last`, which comes from the manager's tunnel.
    fn markers_before(&self, site: &Site, last: &str) -> BTreeSet<String> {
        let mut markers = BTreeSet::new();
        eventually("the marker of a member of the network arrives", || {
            self.send(site.manager().pid(), TUNNEL_PRIORITY, last);
            let mut buffer = [0; 64];
            loop {
                let length = (self.socket.recv(&mut buffer)).map_err(|error| error.to_string())?;
                match String::from_utf8_lossy(&buffer[..length]).into_owned() {
                    marker if marker == last => return Ok(()),
                    marker => markers.insert(marker),
                };
            }
        });
        markers
    }
}
