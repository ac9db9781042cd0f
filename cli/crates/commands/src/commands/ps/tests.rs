use wharfie_api_types::docker::container::Port;
use wharfie_api_types::x::node::NodeView;

use super::*;

fn port(ip: &str, public_port: u16, private_port: u16) -> Port {
    Port {
        ip: ip.to_owned(),
        public_port,
        private_port,
        protocol: "tcp".to_owned(),
    }
}

#[track_caller]
fn check_ports(ports: &[Port], expected: &str) {
    assert_eq!(ports::format_ports(ports), expected);
}

#[test]
fn consecutive_ports_are_a_range() {
    check_ports(&[], "");
    check_ports(&[port("", 0, 80)], "80/tcp");
    check_ports(
        &[port("0.0.0.0", 8081, 81), port("0.0.0.0", 8080, 80)],
        "0.0.0.0:8080-8081->80-81/tcp",
    );
    check_ports(
        &[port("::", 8080, 80), port("0.0.0.0", 8080, 80)],
        "0.0.0.0:8080->80/tcp, [::]:8080->80/tcp",
    );
    check_ports(
        &[port("0.0.0.0", 9000, 80), port("0.0.0.0", 8080, 81)],
        "0.0.0.0:9000->80/tcp, 0.0.0.0:8080->81/tcp",
    );
}

#[test]
fn only_a_running_container_shows_its_health() {
    let mut container = container();
    let shown = |container: &ContainerSummary| {
        let object = json::object(container, false);
        format!("{} {}", object["Health"], object["ExitCode"])
    };
    assert_eq!(shown(&container), r#""healthy" 0"#);
    container.state = "exited".to_owned();
    container.exit_code = Some(3);
    assert_eq!(shown(&container), r#""" 3"#);
}

fn container() -> ContainerSummary {
    serde_json::from_value(serde_json::json!({
        "Id": "0123456789abcdef", "Names": ["/shop-web-1"], "Image": "nginx:1.27", "Node": "node2",
        "Command": "/docker-entrypoint.sh nginx -g", "Created": 1000,
        "Ports": [{"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"}],
        "Labels": {"com.docker.compose.service": "web"}, "State": "running",
        "Status": "Up 2 minutes (healthy)", "Health": {"Status": "healthy"},
        "Mounts": null, "NetworkSettings": null
    }))
    .unwrap()
}

fn node(name: &str) -> NodeView {
    serde_json::from_value(serde_json::json!({
        "id": name, "hostname": name, "is_self": false, "status": "ready", "status_reason": "",
        "status_since": "", "availability": "active", "role": "manager", "manager": null,
        "address": null, "labels": {}, "os": "linux", "architecture": "x86_64", "cpu_millis": 0,
        "memory": 0, "engine_version": "", "running": 0
    }))
    .unwrap()
}

#[test]
fn table_matches_compose() {
    let now = Timestamp::from_second(1150).unwrap();
    insta::assert_snapshot!(table(&[container()], &KnownNodes::SingleNode, now, false), @r#"
    NAME         IMAGE        COMMAND                  SERVICE   CREATED         STATUS                   PORTS
    shop-web-1   nginx:1.27   "/docker-entrypoint.…"   web       2 minutes ago   Up 2 minutes (healthy)   0.0.0.0:8080->80/tcp
    "#);
}

#[test]
fn table_shows_node_names_with_multiple_nodes() {
    let now = Timestamp::from_second(1150).unwrap();
    let nodes = KnownNodes::Cluster(vec![node("node1"), node("node2")]);
    insta::assert_snapshot!(table(&[container()], &nodes, now, false), @r#"
    NAME         IMAGE        COMMAND                  SERVICE   NODE      CREATED         STATUS                   PORTS
    shop-web-1   nginx:1.27   "/docker-entrypoint.…"   web       node2     2 minutes ago   Up 2 minutes (healthy)   0.0.0.0:8080->80/tcp
    "#);
}
