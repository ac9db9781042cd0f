//! Checks the rule text for given networks, containers and ingress ports.

use wharfie_model::network::Ipv6Subnet;

use super::*;
use crate::BoundPort;
use crate::record::InterfaceRecord;

fn network(id: &str, subnet: &str, options: &str) -> NetworkRecord {
    let subnet: ipnet::IpNet = subnet.parse().unwrap();
    NetworkRecord {
        id: NetworkId::new(id),
        name: id.to_owned(),
        bridge: format!("wh-{id}"),
        subnet,
        gateway: subnet.hosts().next().unwrap(),
        ipv6: None,
        internal: options.contains("internal"),
        inter_container: !options.contains("isolated"),
        masquerade: !options.contains("routed"),
        mtu: None,
        overlay: None,
        tunnel: None,
        tunnel_mtu: None,
        uplink_mtu: None,
    }
}

fn container(id: &str, address: &str, ports: &[(&str, u16, u16, Protocol)]) -> ContainerRecord {
    ContainerRecord {
        id: ContainerId::new(id),
        interfaces: vec![InterfaceRecord {
            network: NetworkId::new("front"),
            veth: format!("whv{id}"),
            name: "eth0".to_owned(),
            address: address.parse().unwrap(),
            ipv6: None,
            link_local: Vec::new(),
            mac: "02:42:0a:01:00:02".to_owned(),
            parent: None,
        }],
        forward_to: Some(address.parse().unwrap()),
        forward_to_ipv6: None,
        ports: ports
            .iter()
            .map(|(host_ip, port, target, protocol)| BoundPort {
                host_ip: host_ip.parse().unwrap(),
                port: *port,
                target: *target,
                protocol: *protocol,
                source_ranges: Default::default(),
            })
            .collect(),
    }
}

fn firewall(networks: &[NetworkRecord], containers: &[ContainerRecord]) -> Firewall {
    with_ingress(networks, containers, &[])
}

fn with_ingress(
    networks: &[NetworkRecord],
    containers: &[ContainerRecord],
    ingress_ports: &[IngressPort],
) -> Firewall {
    Firewall::of(
        &networks
            .iter()
            .map(|network| (network.id.clone(), network.clone()))
            .collect(),
        &containers
            .iter()
            .map(|container| (container.id.clone(), container.clone()))
            .collect(),
        ingress_ports.iter(),
        SourceAddress::Preserved,
        &ForwardingGuard::default(),
    )
}

fn ingress_port(host_ip: Option<&str>, backends: &[&str]) -> IngressPort {
    IngressPort {
        service: "shop_web".into(),
        host_ip: host_ip.map(|ip| ip.parse().unwrap()),
        port: 80,
        protocol: Protocol::Tcp,
        target: 8080,
        network: NetworkId::new("front"),
        other_backends: Vec::new(),
        backends: backends
            .iter()
            .map(|backend| backend.parse().unwrap())
            .collect(),
        source_ranges: Default::default(),
    }
}

/// The chain has no anonymous map: with nftables 1.0.6 on Linux 7.3, packets miss one that is being
/// replaced (`findings/nftables-replaced-map-misses-packets.sh`).
#[test]
fn an_ingress_port_has_a_chain_that_changes_with_its_containers() {
    let none = firewall(&[], &[]);
    let one = with_ingress(&[], &[], &[ingress_port(None, &["10.1.0.2"])]);
    check(
        &none,
        &one,
        "
add chain inet wharfie to_tcp_80
flush chain inet wharfie to_tcp_80
add rule inet wharfie to_tcp_80 meta l4proto tcp dnat ip to 10.1.0.2:8080
add element inet wharfie hairpin { 10.1.0.2 . 10.1.0.2 }
add element inet wharfie published { 10.1.0.2 . tcp . 8080 }
add element inet wharfie tcp_ingress { 80 : goto to_tcp_80 }
",
    );
    let two = with_ingress(&[], &[], &[ingress_port(None, &["10.1.0.2", "10.1.0.3"])]);
    check(
        &one,
        &two,
        "
add chain inet wharfie to_tcp_80
flush chain inet wharfie to_tcp_80
add rule inet wharfie to_tcp_80 meta l4proto tcp numgen inc mod 2 0 dnat ip to 10.1.0.2:8080
add rule inet wharfie to_tcp_80 meta l4proto tcp dnat ip to 10.1.0.3:8080
add element inet wharfie hairpin { 10.1.0.3 . 10.1.0.3 }
add element inet wharfie published { 10.1.0.3 . tcp . 8080 }
",
    );
    // Without containers there is no rule, and the host refuses connections.
    check(
        &one,
        &with_ingress(&[], &[], &[ingress_port(None, &[])]),
        "
delete element inet wharfie hairpin { 10.1.0.2 . 10.1.0.2 }
delete element inet wharfie published { 10.1.0.2 . tcp . 8080 }
delete element inet wharfie tcp_ingress { 80 : goto to_tcp_80 }
flush chain inet wharfie to_tcp_80
delete chain inet wharfie to_tcp_80
",
    );
    check(
        &none,
        &with_ingress(&[], &[], &[ingress_port(Some("127.0.0.1"), &["10.1.0.2"])]),
        "
add chain inet wharfie to_tcp_80_127_0_0_1
flush chain inet wharfie to_tcp_80_127_0_0_1
add rule inet wharfie to_tcp_80_127_0_0_1 meta l4proto tcp dnat ip to 10.1.0.2:8080
add element inet wharfie hairpin { 10.1.0.2 . 10.1.0.2 }
add element inet wharfie published { 10.1.0.2 . tcp . 8080 }
add element inet wharfie tcp_ingress_on { 127.0.0.1 . 80 : goto to_tcp_80_127_0_0_1 }
",
    );
}

#[test]
fn tunnels_accept_only_nodes_and_packets_to_other_nodes_have_the_nodes_address() {
    let mut overlay = network("front", "10.1.0.0/24", "internal");
    let before = firewall(&[overlay.clone()], &[]);
    overlay.overlay = Some(AssignedOverlay {
        encryption: None,
        driver: wharfie_model::network::NetworkDriver::Overlay,
        vni: 4097,
        local: "192.0.2.1".parse().unwrap(),
        address: "10.1.0.9".parse().ok(),
        ipv6: None,
        remote: vec![wharfie_model::assignment::RemoteEndpoint {
            address: "10.1.0.3".parse().unwrap(),
            mac: "02:42:0a:01:00:03".into(),
            node: "192.0.2.2".parse().unwrap(),
            preserves_client_ip: false,
        }],
        ingress_targets: Vec::new(),
        ingress_addresses: Vec::new(),
    });
    check(
        &before,
        &firewall(&[overlay], &[]),
        "
add element inet wharfie overlay_source { 10.1.0.3 : 10.1.0.9 }
add element inet wharfie tunnel_ports { 4789 }
add element inet wharfie tunnel_peers { 192.0.2.2 . 4097 : 7800:1001 }
add element bridge wharfie node_macs { 02:42:0a:01:00:09 }
",
    );
}

#[track_caller]
fn check(from: &Firewall, to: &Firewall, expected: &str) {
    assert_eq!(
        from.diff(to, "wharfie").unwrap_or_default().trim(),
        expected.trim()
    );
}

#[test]
fn a_network_is_a_few_elements() {
    check(
        &Firewall::default(),
        &firewall(&[network("front", "10.1.0.0/24", "")], &[]),
        r#"
add element inet wharfie bridges { "wh-front" }
add element inet wharfie same_bridge { "wh-front" . "wh-front" }
add element inet wharfie inter_container { "wh-front" . "wh-front" }
add element inet wharfie masquerade_from { 10.1.0.0/24 }
add element inet wharfie container_subnets { 10.1.0.0/24 }
add element bridge wharfie container_subnets { 10.1.0.0/24 }
"#,
    );
}

#[test]
fn an_internal_network_has_no_way_out() {
    check(
        &Firewall::default(),
        &firewall(&[network("back", "10.2.0.0/24", "internal isolated")], &[]),
        r#"
add element inet wharfie bridges { "wh-back" }
add element inet wharfie internal { "wh-back" }
add element inet wharfie same_bridge { "wh-back" . "wh-back" }
add element inet wharfie container_subnets { 10.2.0.0/24 }
add element bridge wharfie container_subnets { 10.2.0.0/24 }
"#,
    );
}

#[test]
fn a_published_port_is_an_element() {
    let networks = [network("front", "10.1.0.0/24", "routed")];
    let before = firewall(&networks, &[]);
    let ports = [
        ("0.0.0.0", 8080, 80, Protocol::Tcp),
        ("127.0.0.1", 53, 5353, Protocol::Udp),
    ];
    let after = firewall(&networks, &[container("a", "10.1.0.2", &ports)]);
    check(
        &before,
        &after,
        r#"
add element inet wharfie hairpin { 10.1.0.2 . 10.1.0.2 }
add element inet wharfie published { 10.1.0.2 . tcp . 80, 10.1.0.2 . udp . 5353 }
add element inet wharfie tcp_any { 8080 : 10.1.0.2 . 80 }
add element inet wharfie udp_on { 127.0.0.1 . 53 : 10.1.0.2 . 5353 }
add element bridge wharfie veths { "whva" }
add element bridge wharfie pinned { "whva" . 02:42:0a:01:00:02 . 10.1.0.2 }
"#,
    );
}

#[test]
fn a_port_that_moves_to_another_container_is_deleted_first() {
    let ports = [("0.0.0.0", 8080, 80, Protocol::Tcp)];
    let before = firewall(&[], &[container("a", "10.1.0.2", &ports)]);
    let after = firewall(&[], &[container("a", "10.1.0.3", &ports)]);
    check(
        &before,
        &after,
        r#"
delete element inet wharfie hairpin { 10.1.0.2 . 10.1.0.2 }
delete element inet wharfie published { 10.1.0.2 . tcp . 80 }
delete element inet wharfie tcp_any { 8080 : 10.1.0.2 . 80 }
delete element bridge wharfie pinned { "whva" . 02:42:0a:01:00:02 . 10.1.0.2 }
add element inet wharfie hairpin { 10.1.0.3 . 10.1.0.3 }
add element inet wharfie published { 10.1.0.3 . tcp . 80 }
add element inet wharfie tcp_any { 8080 : 10.1.0.3 . 80 }
add element bridge wharfie pinned { "whva" . 02:42:0a:01:00:02 . 10.1.0.3 }
"#,
    );
}

#[test]
fn without_changes_there_is_no_transaction() {
    let same = firewall(&[network("front", "10.1.0.0/24", "")], &[]);
    assert_eq!(same.diff(&same, "wharfie"), None);
}

#[test]
fn creating_deletes_the_old_tables_in_the_same_transaction() {
    let text = firewall(&[network("front", "10.1.0.0/24", "")], &[]).create("wharfie_abc");
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(
        lines[..5],
        [
            "add table inet wharfie_abc",
            "delete table inet wharfie_abc",
            "add table bridge wharfie_abc",
            "delete table bridge wharfie_abc",
            "add table ip wharfie_abc",
        ]
    );
    assert!(!text.contains("TABLE"));
    assert!(text.ends_with("add element bridge wharfie_abc container_subnets { 10.1.0.0/24 }\n"));
}

#[test]
fn a_dual_stack_network_is_in_the_sets_of_both_families() {
    let mut network = network("front", "10.1.0.0/24", "isolated");
    network.ipv6 = Some(Ipv6Subnet {
        subnet: "fd00:1::/64".parse().unwrap(),
        gateway: "fd00:1::1".parse().unwrap(),
    });
    let ports = [
        ("0.0.0.0", 8080, 80, Protocol::Tcp),
        ("::", 8080, 80, Protocol::Tcp),
        ("2001:db8::1", 53, 5353, Protocol::Udp),
    ];
    let mut container = container("a", "10.1.0.2", &ports);
    container.forward_to_ipv6 = "fd00:1::2".parse().ok();
    container.interfaces[0].ipv6 = "fd00:1::2".parse().ok();
    check(
        &Firewall::default(),
        &firewall(&[network], &[container]),
        r#"
add element inet wharfie bridges { "wh-front" }
add element inet wharfie bridges6 { "wh-front" }
add element inet wharfie same_bridge { "wh-front" . "wh-front" }
add element inet wharfie masquerade_from { 10.1.0.0/24 }
add element inet wharfie masquerade_from6 { fd00:1::/64 }
add element inet wharfie hairpin { 10.1.0.2 . 10.1.0.2 }
add element inet wharfie hairpin6 { fd00:1::2 . fd00:1::2 }
add element inet wharfie published { 10.1.0.2 . tcp . 80 }
add element inet wharfie published6 { fd00:1::2 . tcp . 80, fd00:1::2 . udp . 5353 }
add element inet wharfie tcp_any { 8080 : 10.1.0.2 . 80 }
add element inet wharfie tcp_any6 { 8080 : fd00:1::2 . 80 }
add element inet wharfie udp_on6 { 2001:db8::1 . 53 : fd00:1::2 . 5353 }
add element inet wharfie container_subnets { 10.1.0.0/24 }
add element inet wharfie container_subnets6 { fd00:1::/64 }
add element bridge wharfie veths { "whva" }
add element bridge wharfie pinned { "whva" . 02:42:0a:01:00:02 . 10.1.0.2 }
add element bridge wharfie pinned6 { "whva" . 02:42:0a:01:00:02 . fd00:1::2, "whva" . 02:42:0a:01:00:02 . fe80::42:aff:fe01:2 }
add element bridge wharfie advertisable { "whva" . 02:42:0a:01:00:02 . 0xfd000001000000000000000000000002, "whva" . 02:42:0a:01:00:02 . 0xfe8000000000000000420afffe010002 }
add element bridge wharfie container_subnets { 10.1.0.0/24 }
add element bridge wharfie container_subnets6 { fd00:1::/64 }
"#,
    );
}

#[test]
fn an_ingress_port_routes_to_containers_of_its_address_family() {
    let both = ["10.1.0.2", "fd00:1::2", "fd00:1::3"];
    check(
        &firewall(&[], &[]),
        &with_ingress(&[], &[], &[ingress_port(Some("::"), &both)]),
        "
add chain inet wharfie to6_tcp_80
flush chain inet wharfie to6_tcp_80
add rule inet wharfie to6_tcp_80 meta l4proto tcp numgen inc mod 2 0 dnat ip6 to [fd00:1::2]:8080
add rule inet wharfie to6_tcp_80 meta l4proto tcp dnat ip6 to [fd00:1::3]:8080
add element inet wharfie hairpin6 { fd00:1::2 . fd00:1::2, fd00:1::3 . fd00:1::3 }
add element inet wharfie published6 { fd00:1::2 . tcp . 8080, fd00:1::3 . tcp . 8080 }
add element inet wharfie tcp_ingress6 { 80 : goto to6_tcp_80 }
",
    );
    let one = ingress_port(Some("2001:db8::1"), &["fd00:1::2"]);
    check(
        &firewall(&[], &[]),
        &with_ingress(&[], &[], &[one]),
        "
add chain inet wharfie to6_tcp_80_2001_db8__1
flush chain inet wharfie to6_tcp_80_2001_db8__1
add rule inet wharfie to6_tcp_80_2001_db8__1 meta l4proto tcp dnat ip6 to [fd00:1::2]:8080
add element inet wharfie hairpin6 { fd00:1::2 . fd00:1::2 }
add element inet wharfie published6 { fd00:1::2 . tcp . 8080 }
add element inet wharfie tcp_ingress_on6 { 2001:db8::1 . 80 : goto to6_tcp_80_2001_db8__1 }
",
    );
}

/// Returns a network with `10.1.0.3` on node 192.0.2.2, which is 10.1.0.8 on the network. This node
/// is 10.1.0.9.
fn overlay_network() -> NetworkRecord {
    let mut overlay = network("front", "10.1.0.0/24", "");
    overlay.tunnel = Some("whx-front".to_owned());
    overlay.overlay = Some(AssignedOverlay {
        encryption: None,
        driver: wharfie_model::network::NetworkDriver::Overlay,
        vni: 4097,
        local: "192.0.2.1".parse().unwrap(),
        address: "10.1.0.9".parse().ok(),
        ipv6: None,
        remote: vec![wharfie_model::assignment::RemoteEndpoint {
            address: "10.1.0.3".parse().unwrap(),
            mac: "02:42:0a:01:00:03".into(),
            node: "2001:db8::2".parse().unwrap(),
            preserves_client_ip: true,
        }],
        ingress_targets: Vec::new(),
        ingress_addresses: vec![wharfie_model::assignment::IngressAddress {
            address: "10.1.0.8".parse().unwrap(),
            ipv6: "fd00:1::8".parse().ok(),
        }],
    });
    overlay
}

#[test]
fn replies_return_through_the_entry_node() {
    let before = firewall(&[network("front", "10.1.0.0/24", "")], &[]);
    check(
        &before,
        &firewall(&[overlay_network()], &[]),
        r#"
add element inet wharfie overlay_source { 10.1.0.3 : 10.1.0.9 }
add element inet wharfie preserving_source { 10.1.0.3 }
add element inet wharfie entry_mark { "wh-front" . 02:42:0a:01:00:08 : 0xe771ff8f }
add element inet wharfie entry_zone { "wh-front" . 02:42:0a:01:00:08 : 26464 }
add element inet wharfie entry_marks { 0xe771ff8f }
add element inet wharfie tunnel_ports { 4789 }
add element inet wharfie tunnel_peers6 { 2001:db8::2 . 4097 : 7800:1001 }
add element bridge wharfie tunnels { "whx-front" }
add element bridge wharfie from_members { "whx-front" . 7800:1001 }
add element bridge wharfie from_ingress_nodes { "whx-front" . 7900:1001 }
add element bridge wharfie node_macs { 02:42:0a:01:00:09 }
add element bridge wharfie tunnel_mac { "whx-front" : 02:42:0a:01:00:09 }
add element bridge wharfie tunnel_gateway_mac { "whx-front" : 02:42:0a:01:00:01 }
add element bridge wharfie entry_nodes { "whx-front" . 02:42:0a:01:00:08 }
add element ip wharfie entry_marks { 0xe771ff8f }
add element ip6 wharfie entry_marks { 0xe771ff8f }
add element ip wharfie entry_address { 0xe771ff8f : 10.1.0.8 }
add element ip6 wharfie entry_address { 0xe771ff8f : fd00:1::8 }
"#,
    );
}

#[test]
fn without_kernel_support_replies_do_not_return_through_the_entry_node() {
    let network = overlay_network();
    let networks = BTreeMap::from([(network.id.clone(), network)]);
    let none = std::iter::empty();
    let text = Firewall::of(
        &networks,
        &BTreeMap::new(),
        none,
        SourceAddress::Replaced,
        &ForwardingGuard::default(),
    )
    .create("wharfie");
    for absent in ["table ip ", "table ip6 ", "entry_mark {", "entry_nodes {"] {
        let lines = text
            .lines()
            .filter(|line| line.starts_with("add element") || !line.starts_with('\t'));
        assert_eq!(
            lines.filter(|line| line.contains(absent)).count(),
            0,
            "{absent}"
        );
    }
    // As an entry node it still preserves source addresses.
    assert!(text.contains("add element inet wharfie preserving_source { 10.1.0.3 }"));
}

#[test]
fn udp_clients_of_a_container_in_the_hosts_network_get_the_address_of_the_bridge() {
    let front = network("front", "10.1.0.0/24", "");
    let before = container("web", "10.1.0.2", &[]);
    let mut after = before.clone();
    after.interfaces.push(InterfaceRecord {
        network: NetworkId::new("lan"),
        veth: "whvlan".to_owned(),
        address: "192.0.2.200".parse().unwrap(),
        mac: "02:42:c0:00:02:c8".to_owned(),
        parent: Some(2),
        ..before.interfaces[0].clone()
    });
    let text = firewall(std::slice::from_ref(&front), &[before])
        .diff(&firewall(&[front], &[after]), "wharfie")
        .unwrap();
    let expected = "add element inet wharfie in_host_network { 10.1.0.2 }";
    assert!(text.lines().any(|line| line == expected), "{text}");
}

#[test]
fn a_tcp_target_is_released_with_its_address_and_not_with_its_port() {
    let networks = [network("front", "10.1.0.0/24", "")];
    let ports = [("0.0.0.0", 8080, 80, Protocol::Tcp)];
    let web = |ports| container("web", "10.1.0.2", ports);
    let other = container("other", "10.1.0.3", &[]);
    let mut targets = TcpTargets::default();
    let mut released = |containers: &[ContainerRecord]| {
        let released = targets.update(&firewall(&networks, containers));
        Vec::from_iter(released.iter().map(ToString::to_string)).join(" ")
    };
    assert_eq!(released(&[web(&ports), other]), "");
    assert_eq!(released(&[web(&[])]), "");
    assert_eq!(released(&[]), "10.1.0.2");
    assert_eq!(released(&[]), "");
}

#[test]
fn a_port_that_a_container_and_a_service_both_have_gets_one_filter_with_the_narrower_ranges() {
    use wharfie_model::source_ranges::SourceRanges;
    let only = |network: &str| SourceRanges::only([network.parse().unwrap()]);
    let mut old = container("a", "10.1.0.2", &[("0.0.0.0", 80, 80, Protocol::Tcp)]);
    old.ports[0].source_ranges = only("192.0.2.0/28");
    let mut port = ingress_port(None, &[]);
    port.source_ranges = only("192.0.2.0/24");
    let firewall = with_ingress(&[], &[old], &[port]);
    let rules = |family| {
        let elements = Vec::from_iter(&firewall.sets[&Set::Restricted(family)]);
        assert_eq!(elements.len(), 1);
        let chain = elements[0].strip_prefix("tcp . 80 : jump ").unwrap();
        firewall.chains[chain][2..].join("; ")
    };
    assert_eq!(rules(Family::V4), "ip saddr 192.0.2.0/28 return; drop");
    assert_eq!(rules(Family::V6), "drop");
}
