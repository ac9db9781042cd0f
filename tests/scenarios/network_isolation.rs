//! Checks the isolation of networks while they are replaced, and when ingress nodes change. [`access`](crate::access)
//! checks who can send into a network.

use std::collections::BTreeSet;

use crate::support::cluster::Cluster;
use crate::support::{Host, eventually};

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
pub(crate) fn vnis(host: &Host) -> Vec<u32> {
    let listed = host.shell(r"ip -d link | sed -n 's/.*vxlan id \([0-9]*\).*/\1/p'");
    let listed = listed.succeeds().stdout;
    listed.lines().map(|vni| vni.parse().unwrap()).collect()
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

#[test]
fn a_network_that_cannot_be_created_leaves_no_bridge() {
    let host = Host::new();
    let bridges = || host.shell("ip -o link show type bridge | wc -l").stdout;
    let before = bridges();
    // IPv6 needs 1,280 bytes (RFC 8200, section 5).
    let stack = "
services: {web: {image: 'busybox:1.35', init: true, command: sleep 1000}}
networks: {default: {enable_ipv6: true, driver_opts: {com.docker.network.driver.mtu: '1000'}}}
";
    let up = host.compose("app", stack, "up -d --wait --wait-timeout 3");
    up.fails_with(1);
    host.wharfie("-p app down -t0").succeeds();
    eventually("the bridge is gone", || {
        let now = bridges();
        (now == before).then_some(()).ok_or(now)
    });
}
