//! Checks that other stacks, host users, and nodes without a container on a network cannot send
//! into it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use nix::sys::socket::{setsockopt, sockopt};

use crate::support::cluster::Cluster;
use crate::support::{Host, PATIENCE, eventually, in_network_of};

/// The packet priority that the firewall gives to tunnel packets. Root can set it, and thereby
/// impersonate its node.
const TUNNEL_PRIORITY: i32 = 0x7768_0010;
const MARKER_PORT: u16 = 9999;

/// Returns a service with a web server on one node.
fn service(name: &str, node: usize, more: &str) -> String {
    format!(
        "  {name}:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /www; echo {name} >/www/index.html; exec httpd -f -h /www'
    deploy: {{placement: {{constraints: [node.hostname==node{node}]}}}}
    {more}
"
    )
}

/// Returns a field of a container's endpoint on a network.
fn endpoint(host: &Host, container: &str, network: &str, field: &str) -> String {
    let networks = &host.inspect(container)["NetworkSettings"]["Networks"];
    networks[network][field].as_str().unwrap().to_owned()
}

/// Returns the VXLAN identifiers of a host's tunnels.
fn vnis(host: &Host) -> Vec<u32> {
    let listed = host.shell(r"ip -d link | sed -n 's/.*vxlan id \([0-9]*\).*/\1/p'");
    let listed = listed.succeeds().stdout;
    listed.lines().map(|vni| vni.parse().unwrap()).collect()
}

/// A UDP socket in a container on the second node, and the tunnel port that it is behind.
struct Listener {
    socket: UdpSocket,
    address: Ipv4Addr,
    mac: Vec<u8>,
    tunnel: SocketAddr,
    /// The identifiers of all networks.
    vnis: BTreeSet<u32>,
}

impl Listener {
    fn on(cluster: &Cluster, network: &str, tunnel: &str) -> Self {
        let field = |name| endpoint(cluster.host(1), "a-listener-1", network, name);
        let address: Ipv4Addr = field("IPAddress").parse().unwrap();
        let pid = cluster.pid_of(1, "a-listener-1").unwrap();
        let socket = in_network_of(pid, move || {
            UdpSocket::bind((address, MARKER_PORT)).unwrap()
        });
        socket.set_read_timeout(Some(PATIENCE / 60)).unwrap();
        let mac = field("MacAddress");
        let mac = mac
            .split(':')
            .map(|byte| u8::from_str_radix(byte, 16).unwrap());
        Self {
            socket,
            address,
            mac: mac.collect(),
            tunnel: tunnel.parse().unwrap(),
            vnis: (0..cluster.count())
                .flat_map(|node| vnis(cluster.host(node)))
                .collect(),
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

    /// Returns the markers that arrive before `last`, which comes from the first node's tunnel.
    fn markers(&self, cluster: &Cluster, last: &str) -> Vec<String> {
        let mut markers = Vec::new();
        eventually("the marker of a member of the network arrives", || {
            self.send(cluster.host(0).pid(), TUNNEL_PRIORITY, last);
            let mut buffer = [0; 64];
            loop {
                let length = (self.socket.recv(&mut buffer)).map_err(|error| error.to_string())?;
                match String::from_utf8_lossy(&buffer[..length]).into_owned() {
                    marker if marker == last => return Ok(()),
                    marker => markers.push(marker),
                }
            }
        });
        markers
    }
}

#[test]
fn only_members_can_send_into_an_internal_or_encrypted_network() {
    let cluster = Cluster::of(1, 2);
    let on_both = "networks: [inner, secret]";
    let a = format!(
        "services:\n{}{}{}networks:\n  inner: {{internal: true}}\n  secret: {{driver_opts: {{encrypted: 'true'}}}}\n",
        service("listener", 1, on_both),
        service("neighbour", 0, on_both),
        // Gives all nodes a tunnel to the second one.
        service("web", 1, "ports: ['8080:80']"),
    );
    let b = format!(
        "services:\n{}networks:\n  default: {{enable_ipv6: true}}\n",
        service("stranger", 0, "")
    );
    cluster.host(0).compose("a", &a, "up -d").succeeds();
    cluster.host(0).compose("b", &b, "up -d").succeeds();
    let stranger = cluster.pid_of(0, "b-stranger-1").unwrap();
    let inner = (cluster.host(1)).shell("ip -o address | grep -o 'fd77:6861:7266:[0-9a-f:]*'");
    let encrypted = format!("[{}]:4790", inner.succeeds().stdout.trim());
    for (network, tunnel) in [("a_inner", "10.77.0.2:4789"), ("a_secret", &encrypted)] {
        let listener = Listener::on(&cluster, network, tunnel);
        // The path works, and WireGuard has established its session.
        listener.markers(&cluster, "first member");
        listener.send(stranger, 0, "container");
        listener.send(stranger, TUNNEL_PRIORITY, "container with NET_RAW");
        listener.send(cluster.host(0).pid(), 0, "user of a member");
        listener.send(cluster.host(1).pid(), 0, "user of the same host");
        listener.send(cluster.host(2).pid(), TUNNEL_PRIORITY, "other node");
        listener.send(cluster.switch().pid(), 0, "other machine");
        let mut markers = listener.markers(&cluster, "member");
        markers.retain(|marker| marker != "first member");
        assert_eq!(markers, [""; 0], "{network}");
    }
}

/// A node may still have the former network's tunnel. With a duplicate identifier, its firewall
/// rules fail to load.
#[test]
fn a_network_does_not_get_the_identifier_of_the_one_that_it_replaces() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let mut seen = BTreeSet::new();
    for number in 1..=3 {
        let file = format!(
            "services:\n{}networks: {{default: {{ipam: {{config: [{{subnet: 10.97.{number}.0/24}}]}}}}}}",
            service("web", 1, "ports: ['8080:80']")
        );
        host.compose("app", &file, "up -d -t0").succeeds();
        eventually("the port answers", || get(host, "127.0.0.1:8080"));
        seen.extend(vnis(cluster.host(1)));
    }
    assert_eq!(seen.len(), 3, "{seen:?}");
    for node in [0, 1] {
        let log = cluster.host(node).agent_log();
        assert!(!log.contains("cannot load firewall rules"), "{log}");
    }
    host.wharfie("-p app down -t0").succeeds();
}

fn get(host: &Host, arguments: &str) -> Result<String, String> {
    let ran = host.shell(&format!("curl -sSf --max-time 2 {arguments}"));
    if ran.code == 0 {
        Ok(ran.stdout.trim().to_owned())
    } else {
        Err(ran.to_string())
    }
}

#[test]
fn a_node_without_containers_reaches_only_published_ports_and_none_unless_it_is_an_ingress_node() {
    let cluster = Cluster::of(1, 1);
    let (manager, idle, client) = (cluster.host(0), cluster.host(1), cluster.switch());
    let file = format!(
        "services:\n{}{}{}",
        service("web", 0, "ports: ['8080:80']"),
        service(
            "site",
            0,
            "x-wharfie: {ingress: {host: site.test, port: 80, tls: 'off'}}"
        ),
        service("db", 0, ""),
    );
    manager.compose("app", &file, "up -d").succeeds();
    let answers = |address: &str| {
        for request in [
            format!("{address}:8080"),
            format!("-H Host:site.test {address}"),
        ] {
            eventually("the node answers", || get(client, &request));
        }
    };
    answers("10.77.0.2");
    let address = |name| endpoint(manager, name, "app_default", "IPAddress");
    let (web, db) = (address("app-web-1"), address("app-db-1"));
    eventually("the database answers", || get(manager, &db));
    get(idle, &db).unwrap_err();

    let restrict = "cluster update --ingress-nodes edge=true";
    manager
        .wharfie(restrict)
        .fails_with(1)
        .says("no node has the label");
    manager
        .wharfie("node update --label-add edge=true node0")
        .succeeds();
    manager.wharfie(restrict).succeeds();
    idle.leaves_nothing();
    get(client, "10.77.0.2:8080").unwrap_err();
    get(idle, &web).unwrap_err();
    answers("10.77.0.1");

    // The containers' own node need not be an ingress node.
    manager
        .wharfie("node update --label-add edge=true node1")
        .succeeds();
    manager
        .wharfie("node update --label-rm edge node0")
        .succeeds();
    eventually("the port is closed", || {
        match get(client, "10.77.0.1:8080") {
            Ok(answer) => Err(answer),
            Err(_) => Ok(()),
        }
    });
    answers("10.77.0.2");
}

#[test]
fn an_internal_network_has_no_way_out_through_the_ingress_or_the_userland_proxy() {
    let cluster = Cluster::nodes(1);
    let host = cluster.host(0);
    host.import("busybox", "busybox:1.35", &[]);
    let inside = service("inside", 0, "networks: [inner]");
    let networks = "networks:\n  inner: {internal: true, enable_ipv6: true}\n";
    let site =
        "ports: ['8080:80']\n    x-wharfie: {ingress: {host: site.test, port: 80, tls: 'off'}}";
    let file = format!("services:\n{inside}{}{networks}", service("site", 0, site));
    host.compose("app", &file, "up -d").succeeds();
    let gateways = host.wharfie("network inspect app_inner").succeeds().stdout;
    let gateways: serde_json::Value = serde_json::from_str(&gateways).unwrap();
    let gateway = |index: usize| {
        gateways[0]["IPAM"]["Config"][index]["Gateway"]
            .as_str()
            .unwrap()
    };
    let pid = host.state("app-inside-1").pid;
    let from_inside = |arguments: &str| {
        host.shell(&format!(
            "nsenter --net=/proc/{pid}/ns/net curl -sSf --max-time 2 {arguments}"
        ))
    };
    for request in [
        format!("-H Host:site.test {}", gateway(0)),
        format!("-g -H Host:site.test [{}]", gateway(1)),
        format!("-g [{}]:8080", gateway(1)),
    ] {
        eventually("the host itself gets an answer", || get(host, &request));
        from_inside(&request).fails_with(28);
    }

    // As in Docker, the host's own services stay reachable: here the port is merely closed.
    host.compose(
        "app",
        &format!("services:\n{inside}{networks}"),
        "up -d --remove-orphans",
    )
    .succeeds();
    eventually("the host refuses the connection", || {
        match from_inside(gateway(0)) {
            ran if ran.code == 7 => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
}
