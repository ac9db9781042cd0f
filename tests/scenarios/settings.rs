//! Checks that the settings in `agent.yaml` apply to the node and its containers.

use std::fs::{self, File};

use crate::registry::Registry;
use crate::resolver::answer_on;
use crate::support::{Host, binary, eventually};

/// A host address outside the loopback network, so that registries there are not accessed in
/// plaintext.
const ADDRESS: &str = "192.0.2.53";

const SETTINGS: &str = "
data-root: DIR/data
exec-root: DIR/run
hosts: ['unix://DIR/run/wharfie.sock', 'unix://DIR/second.sock']
group: games
registry-mirrors: ['http://127.0.0.1:5000']
insecure-registries: ['192.0.2.53:5000']
default-address-pools: [{base: 10.200.0.0/16, size: 24}]
log-opts: {max-size: 10k, max-file: 2}
dns: [192.0.2.53]
dns-search: [corp.example]
dns-opts: ['ndots:2']
default-ulimits: {nofile: {soft: 1000, hard: 2000}}
mtu: 1400
labels: [zone=a]
node-generic-resources: [gpu=2]
log-level: warn
";

const STACK: &str = "
services:
  web:
    # Of Docker Hub, which nobody reaches from here.
    image: box:1
    init: true
    command: sh -c 'seq 20000; echo the end; exec sleep 1000000'
    deploy:
      placement: {constraints: [engine.labels.zone == a]}
      resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: gpu, value: 1}}]}}
  other:
    image: 192.0.2.53:5000/tools/box:1
    init: true
    command: sleep 1000000
    logging: {options: {max-file: '3'}}
    # Less than any kernel can keep.
    cpus: 0.001
";

#[test]
fn every_setting_of_the_node_works() {
    let host = Host::bare();
    host.shell(&format!("ip addr add {ADDRESS}/32 dev lo"))
        .succeeds();
    let registry = Registry::serve(&host, "http://0.0.0.0:5000", "", "", "");
    registry.push(&host, "library/box", "1", "mirrored");
    registry.push(&host, "tools/box", "1", "in clear");
    answer_on(&host, &format!("{ADDRESS}:53"), [203, 0, 113, 9]);

    let directory = host.path("");
    let directory = directory.to_str().unwrap().trim_end_matches('/');
    let settings = host.path("agent.yaml");
    fs::write(&settings, SETTINGS.replace("DIR", directory)).unwrap();
    let log = host.path("agent.log");
    let mut node = host
        .command(binary())
        .args(["agent", "--config-file"])
        .arg(&settings)
        .stderr(File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let ask = |path: &str| {
        let socket = format!("curl -sf --unix-socket {directory}/second.sock http://node{path}");
        host.shell(&socket)
    };
    eventually("it answers", || match ask("/_ping") {
        ran if ran.code == 0 => Ok(()),
        ran => Err(ran.to_string()),
    });
    let sockets = format!("stat -c '%a %G' {directory}/run/wharfie.sock {directory}/second.sock");
    assert_eq!(host.shell(&sockets).stdout, "660 games\n660 games\n");

    let raised = "the CPU limit was raised to the kernel's minimum of 1 ms per period";
    host.compose("app", STACK, "up -d")
        .succeeds()
        .says(&format!("warning: other: {raised}"));
    host.compose("app", STACK, "up -d")
        .succeeds()
        .never_says(raised);
    host.wharfie("-p app why other").succeeds().says(raised);

    let check = |service: &str, line: &str, expected: &str| {
        let ran = host.exec("app", service, line);
        assert_eq!(ran.stdout.trim_end(), expected, "{ran}");
    };
    check("web", "cat /marker", "mirrored");
    check("other", "cat /marker", "in clear");
    check("web", "ulimit -Sn; ulimit -Hn", "1000\n2000");
    check("web", "cat /sys/class/net/eth0/mtu", "1400");
    check("web", "ip -o -4 addr show eth0 | grep -c ' 10.200.'", "1");
    check("web", "echo $DOCKER_RESOURCE_GPU", "1");
    check(
        "web",
        "grep -E 'search|options' /etc/resolv.conf",
        "search corp.example\noptions ndots:2",
    );
    check(
        "web",
        "nslookup far.example.org | grep -o 203.0.113.9 | head -1",
        "203.0.113.9",
    );
    eventually("all is written", || match host.logs("app", "web") {
        logs if logs.ends_with("the end\n") => Ok(()),
        logs => Err(format!("{} bytes", logs.len())),
    });
    let lines = host.logs("app", "web").lines().count();
    assert!(lines < 5000, "{lines} lines are kept");

    // The settings are reported in the same places as by dockerd.
    let seen = host.inspect("app-other-1");
    let seen = &seen["HostConfig"];
    assert_eq!(
        seen["LogConfig"],
        serde_json::json!({"Type": "json-file", "Config": {"max-size": "10k", "max-file": "3"}})
    );
    assert_eq!(seen["Ulimits"][0]["Soft"], 1000);
    assert_eq!(seen["Dns"], serde_json::json!([]));
    let info: serde_json::Value = serde_json::from_str(&ask("/info").succeeds().stdout).unwrap();
    let registries = &info["RegistryConfig"];
    assert_eq!(registries["Mirrors"][0], "http://127.0.0.1:5000/");
    assert_eq!(
        registries["IndexConfigs"]["192.0.2.53:5000"]["Secure"],
        false
    );
    assert_eq!(info["DefaultAddressPools"][0]["Base"], "10.200.0.0/16");
    assert_eq!(info["Labels"], serde_json::json!(["zone=a"]));

    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
    let said = fs::read_to_string(&log).unwrap();
    assert!(!said.contains(" INFO "), "{said}");
    node.kill().unwrap();
    node.wait().unwrap();
}

#[test]
fn validate_refuses_what_would_keep_the_node_from_starting() {
    let host = Host::bare();
    let file = host.path("agent.yaml");
    let validate = |settings: &str, options: &str| {
        std::fs::write(&file, settings).unwrap();
        let file = file.display();
        host.wharfie(&format!("agent --validate --config-file {file} {options}"))
    };
    validate("group: root", "--listen-addr 127.0.0.1").succeeds();
    validate("group: nobody-at-all", "")
        .fails_with(1)
        .says("nobody-at-all");
    validate("{}", "--listen-addr 1.2.3.4:port")
        .fails_with(1)
        .says("1.2.3.4:port");
    validate("{}", "--log-level wharfie_api=loud")
        .fails_with(1)
        .says("level");
}
