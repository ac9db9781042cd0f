//! Two directly connected hosts with one overlay network.
//!
//! ```text
//! outside 192.0.2.2 ── 192.0.2.1 one 192.0.3.1 ══ 192.0.3.2 two
//!                          10.99.1.3                10.99.1.4
//! ```

use std::sync::mpsc::{Receiver, Sender, channel};

use wharfie_model::assignment::{IngressAddress, IngressPort, RemoteEndpoint};

use super::*;

fn overlay_network(own: u8, remote: &[u8]) -> AssignedNetwork {
    let end = |last: u8| IpAddr::from([192, 0, 3, last]);
    let (here, there) = if own == 9 { (1, 2) } else { (2, 1) };
    let endpoint = |last: &u8| RemoteEndpoint {
        address: [10, 99, 1, *last].into(),
        mac: format!("02:42:0a:63:01:{last:02x}"),
        node: end(there),
        preserves_client_ip: true,
    };
    AssignedNetwork {
        overlay: Some(AssignedOverlay {
            encryption: None,
            driver: wharfie_model::network::NetworkDriver::Overlay,
            vni: 4097,
            local: end(here),
            address: Some([10, 99, 1, own].into()),
            ipv6: None,
            remote: remote.iter().map(endpoint).collect(),
            ingress_targets: Vec::new(),
            ingress_addresses: vec![IngressAddress {
                address: [10, 99, 1, 19 - own].into(),
                ipv6: None,
            }],
        }),
        ..network(1)
    }
}

fn ingress_port(backends: &[u8]) -> IngressPort {
    IngressPort {
        service: "shop_web".into(),
        host_ip: None,
        port: 8080,
        protocol: Protocol::Tcp,
        target: 80,
        network: network(1).id,
        other_backends: Vec::new(),
        backends: backends
            .iter()
            .map(|last| [10, 99, 1, *last].into())
            .collect(),
        source_ranges: Default::default(),
    }
}

/// Runs the second host. It sends the PID of a process in its namespace, waits until the hosts are
/// connected, reports when its container is serving, and runs until it receives from `end`.
fn second_host(pid: Sender<u32>, wired: Receiver<()>, serving: Sender<()>, end: Receiver<()>) {
    on_a_host(move || async move {
        let process = Command::new("sleep").arg("600").spawn().unwrap();
        let process = Process(process);
        pid.send(process.pid()).unwrap();
        wired.recv_timeout(TEST_TIMEOUT).unwrap();
        let (networks, _directory) = driver().await;
        let network = overlay_network(10, &[3, 9]);
        networks.ensure(&network).await.unwrap();
        let container = connected(&networks, &network, 4, &[]).await;
        networks
            .publish_ingress(&[ingress_port(&[4])])
            .await
            .unwrap();
        let _server = container.serve("two", 80).await;
        serving.send(()).unwrap();
        tokio::task::spawn_blocking(move || end.recv_timeout(TEST_TIMEOUT * 3))
            .await
            .unwrap()
            .unwrap();
        networks.publish_ingress(&[]).await.unwrap();
        networks.disconnect(&container.id).await.unwrap();
        networks.remove(&network.id).await.unwrap();
        assert_eq!(interfaces("whx"), "");
    });
}

fn interfaces(prefix: &str) -> String {
    let listed = Command::new("ip").args(["-o", "link"]).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let lines = listed.lines().filter(|line| line.contains(prefix));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn containers_reach_each_other_across_hosts_and_every_host_serves_ingress_ports() {
    on_a_host(|| async {
        let (pid, their_pid) = channel();
        let (wire, wired) = channel();
        let (serving, served) = channel();
        let (end, ended) = channel();
        let second = std::thread::spawn(move || second_host(pid, wired, serving, ended));
        let pid = their_pid.recv_timeout(TEST_TIMEOUT).unwrap();
        ip(&format!(
            "link add wire type veth peer name wire netns {pid}"
        ));
        ip("addr add 192.0.3.1/24 dev wire");
        ip("link set wire up");
        for arguments in ["addr add 192.0.3.2/24 dev wire", "link set wire up"] {
            let status = Command::new("nsenter")
                .args(["-t", &pid.to_string(), "-n", "ip"])
                .args(arguments.split(' '))
                .status()
                .unwrap();
            assert!(status.success(), "{arguments}");
        }
        wire.send(()).unwrap();
        tokio::task::spawn_blocking(move || served.recv_timeout(TEST_TIMEOUT))
            .await
            .unwrap()
            .unwrap();

        let outside = outside();
        let (networks, _directory) = driver().await;
        let alone = overlay_network(9, &[]);
        networks.ensure(&alone).await.unwrap();
        let container = connected(&networks, &alone, 3, &[]).await;
        assert!(container.try_ask("10.99.1.4:80").await.is_err());

        let both = overlay_network(9, &[4, 10]);
        networks.ensure(&both).await.unwrap();
        assert_eq!(
            container.ask("10.99.1.4:80").await.unwrap(),
            "two sees 10.99.1.3"
        );

        networks
            .publish_ingress(&[ingress_port(&[4])])
            .await
            .unwrap();
        // The container sees the external client's address, and the reply returns through this
        // host.
        assert_eq!(
            outside.ask("192.0.2.1:8080").await.unwrap(),
            "two sees 192.0.2.2"
        );
        assert_eq!(
            ask_from_host("127.0.0.1:8080").await.unwrap(),
            "two sees 10.99.1.9"
        );
        assert_eq!(
            container.ask("192.0.2.1:8080").await.unwrap(),
            "two sees 10.99.1.9"
        );
        assert_eq!(
            ask_from_host("10.99.1.4:80").await.unwrap(),
            "two sees 10.99.1.9"
        );

        // The address is not preserved if the other host's kernel lacks support.
        let mut without_support = both.clone();
        for remote in without_support
            .overlay
            .iter_mut()
            .flat_map(|overlay| &mut overlay.remote)
        {
            remote.preserves_client_ip = false;
        }
        networks.ensure(&without_support).await.unwrap();
        assert_eq!(
            outside.ask("192.0.2.1:8080").await.unwrap(),
            "two sees 10.99.1.9"
        );
        networks.ensure(&both).await.unwrap();

        // The port now routes to a container on this host, which also sees the client's address.
        let _server = container.serve("one", 80).await;
        networks
            .publish_ingress(&[ingress_port(&[3])])
            .await
            .unwrap();
        assert_eq!(
            outside.ask("192.0.2.1:8080").await.unwrap(),
            "one sees 192.0.2.2"
        );
        networks
            .publish_ingress(&[ingress_port(&[])])
            .await
            .unwrap();
        assert!(outside.ask("192.0.2.1:8080").await.is_err());

        // A container that was removed from the network is no longer reachable.
        networks.ensure(&overlay_network(9, &[10])).await.unwrap();
        assert!(container.try_ask("10.99.1.4:80").await.is_err());

        end.send(()).unwrap();
        second.join().unwrap();
        networks.publish_ingress(&[]).await.unwrap();
        networks.disconnect(&container.id).await.unwrap();
        networks.remove(&both.id).await.unwrap();
        assert_eq!(interfaces("whx"), "");
    });
}
