//! A network's tunnel only accepts packets from other nodes.
//!
//! ```text
//! node 192.0.2.3, 2001:db8::3     ──┐
//! stranger 192.0.2.2, 2001:db8::2 ──┴── 192.0.2.1, 2001:db8::1 host ── container 10.99.1.3
//! ```

use std::net::IpAddr;

use wharfie_model::assignment::RemoteEndpoint;

use super::ipv6::{inside, world};
use super::*;

/// A VXLAN packet (RFC 7348) with a UDP datagram for port 9999 of the container, as if from a container at
/// 10.99.1.4.
fn frame() -> Vec<u8> {
    let mut frame = vec![0x08, 0, 0, 0, 0x00, 0x10, 0x01, 0];
    frame.extend([
        0x02, 0x42, 0x0a, 99, 1, 3, 0x02, 0x42, 0x0a, 99, 1, 4, 0x08, 0x00,
    ]);
    let mut ip = [
        0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0, 0, 10, 99, 1, 4, 10, 99, 1, 3,
    ];
    let words = ip
        .chunks(2)
        .map(|word| u32::from(word[0]) << 8 | u32::from(word[1]));
    let sum: u32 = words.sum();
    let checksum = !((sum & 0xffff) + (sum >> 16)) as u16;
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    frame.extend(ip);
    // Ports, length, no checksum, and one byte of data.
    frame.extend([0x27, 0x0f, 0x27, 0x0f, 0, 9, 0, 0, b'!']);
    frame
}

async fn check(local: &'static str, node: &'static str, stranger: &'static str) {
    let world = world();
    inside(&world, "ip addr add 192.0.2.3/24 dev eth0");
    inside(&world, "ip addr add 2001:db8::3/64 dev eth0 nodad");
    let (networks, _directory) = driver().await;
    let node: IpAddr = node.parse().unwrap();
    let net = AssignedNetwork {
        overlay: Some(AssignedOverlay {
            encryption: None,
            driver: wharfie_model::network::NetworkDriver::Overlay,
            vni: 4097,
            local: local.parse().unwrap(),
            address: None,
            ipv6: None,
            remote: vec![RemoteEndpoint {
                address: [10, 99, 1, 4].into(),
                mac: "02:42:0a:63:01:04".to_owned(),
                node,
                preserves_client_ip: false,
            }],
            ingress_targets: Vec::new(),
            ingress_addresses: Vec::new(),
        }),
        ..network(1)
    };
    networks.ensure(&net).await.unwrap();
    let container = connected(&networks, &net, 3, &[]).await;
    let receiver = container
        .run(|| UdpSocket::bind("0.0.0.0:9999"))
        .await
        .unwrap();
    let arrives = async |from: IpAddr, limit: Duration| {
        let to = SocketAddr::new(local.parse().unwrap(), 4789);
        let send = move || UdpSocket::bind((from, 0))?.send_to(&frame(), to).map(drop);
        world.run(send).await.unwrap();
        receiver.set_read_timeout(Some(limit)).unwrap();
        receiver.recv(&mut [0; 10]).is_ok()
    };
    assert!(arrives(node, TEST_TIMEOUT).await);
    assert!(!arrives(stranger.parse().unwrap(), NO_ANSWER_TIMEOUT).await);
    assert!(arrives(node, TEST_TIMEOUT).await);
}

#[test]
fn a_tunnel_accepts_packets_of_nodes_only() {
    on_a_host(|| check("192.0.2.1", "192.0.2.3", "192.0.2.2"));
    on_a_host(|| check("2001:db8::1", "2001:db8::3", "2001:db8::2"));
}
