//! Other networks, firewalls and network managers on the same host.
//!
//! ```text
//! outside 192.0.2.2 ── 192.0.2.1 host 198.51.100.1 ── guest 198.51.100.2
//! ```

use super::ipv6::inside;
use super::*;

/// Creates a second external machine on another network, whose default route goes through the host.
fn guest() -> Process {
    let machine = Process::start();
    let pid = machine.pid();
    ip(&format!(
        "link add guests type veth peer name eth0 netns {pid}"
    ));
    ip("addr add 198.51.100.1/24 dev guests");
    ip("link set guests up");
    inside(&machine, "ip addr add 198.51.100.2/24 dev eth0");
    inside(&machine, "ip link set eth0 up");
    inside(&machine, "ip route add default via 198.51.100.1");
    machine
}

fn forwarding() -> String {
    let value = std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").unwrap();
    value.trim().to_owned()
}

/// Runs a command and returns its output.
fn run(command: &str) -> String {
    let mut words = command.split(' ');
    let output = Command::new(words.next().unwrap()).args(words).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_host_does_not_route_between_its_other_networks() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let (world, guest) = (outside(), guest());
        let _world = world.serve("world", 80).await;
        assert_eq!(forwarding(), "0");
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        let web = connected(&networks, &net, 2, &[port(None, 8080)]).await;
        let _web = web.serve("web", 80).await;
        answers(web.ask("192.0.2.2:80").await, "world sees 192.0.2.1");
        // As `sysctl --system` does on a hardened host.
        run("sysctl -qw net.ipv4.ip_forward=0");
        let reaches = async || web.try_ask("192.0.2.2:80").await.is_ok();
        eventually("containers reach the world again", reaches).await;
        answers(
            guest.ask("198.51.100.1:8080").await,
            "web sees 198.51.100.2",
        );
        no_answer(guest.try_ask("192.0.2.2:80").await);
        networks.disconnect(&web.id).await.unwrap();
        networks.remove(&net.id).await.unwrap();
        no_answer(guest.try_ask("192.0.2.2:80").await);
        assert_eq!(forwarding(), "0", "forwarding is off again");
    });
}

#[test]
fn virtual_machines_on_a_bridge_of_the_host_still_reach_each_other() {
    on_a_host(|| async {
        bridge_netfilter("1");
        ip("link add vmbr0 type bridge");
        ip("link set vmbr0 up");
        let [first, second] = [1, 2].map(|number| {
            let machine = Process::start();
            let pid = machine.pid();
            ip(&format!(
                "link add tap{number} type veth peer name eth0 netns {pid}"
            ));
            ip(&format!("link set tap{number} master vmbr0 up"));
            inside(
                &machine,
                &format!("ip addr add 198.51.100.{number}/24 dev eth0"),
            );
            inside(&machine, "ip link set eth0 up");
            machine
        });
        let _second = second.serve("second", 80).await;
        let (networks, _directory) = driver().await;
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        let web = connected(&networks, &net, 2, &[]).await;
        let answer = first.ask("198.51.100.2:80").await;
        answers(answer, "second sees 198.51.100.1");
        networks.disconnect(&web.id).await.unwrap();
        networks.remove(&net.id).await.unwrap();
    });
}

#[test]
fn forwarding_that_another_program_switches_on_stays_on() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let (world, guest) = (outside(), guest());
        let _world = world.serve("world", 80).await;
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        run("sysctl -qw net.ipv4.ip_forward=1");
        let ask = async || guest.try_ask("192.0.2.2:80").await.is_ok();
        eventually("the host routes", ask).await;
        networks.remove(&net.id).await.unwrap();
        assert_eq!(forwarding(), "1");
        guest.ask("192.0.2.2:80").await.unwrap();
    });
}

#[test]
fn interfaces_created_while_the_agent_is_stopped_are_not_blocked() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let world = outside();
        let _world = world.serve("world", 80).await;
        networks.ensure(&network(1)).await.unwrap();
        drop(networks);
        // Enable forwarding and add a network, as Docker or a VPN would.
        run("sysctl -qw net.ipv4.ip_forward=1");
        let guest = guest();
        let _guest = guest.serve("guest", 80).await;
        guest.ask("192.0.2.2:80").await.unwrap();
        world.ask("198.51.100.2:80").await.unwrap();
    });
}

#[test]
fn containers_reach_other_hosts_where_iptables_drops_forwarded_packets() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let world = outside();
        let _world = world.serve("world", 80).await;
        let reaches = async |web: &Container| {
            let out = web.try_ask("192.0.2.2:80").await.is_ok();
            out && world.try_ask("192.0.2.1:8080").await.is_ok()
        };
        run("iptables -P FORWARD DROP");
        let before = run("iptables -S");
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        let web = connected(&networks, &net, 2, &[port(None, 8080)]).await;
        let _web = web.serve("web", 80).await;
        assert!(reaches(&web).await, "at once");
        run("iptables -F FORWARD");
        eventually("after a flush", async || reaches(&web).await).await;
        networks.disconnect(&web.id).await.unwrap();
        networks.remove(&net.id).await.unwrap();
        assert_eq!(run("iptables -S"), before);
    });
}

#[test]
fn warns_of_another_firewall_that_drops_packets_of_containers() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        networks.ensure(&network(1)).await.unwrap();
        let chain = "{ type filter hook forward priority 0; policy drop; }";
        run("nft add table inet own");
        run(&format!("nft add chain inet own forward {chain}"));
        eventually("the warning appears", async || {
            !networks.warnings().is_empty()
        })
        .await;
        assert_eq!(networks.forwarding_problems(), networks.warnings());
        run("nft insert rule inet own forward iifname \"wh-*\" accept");
        run("nft insert rule inet own forward oifname \"wh-*\" accept");
        eventually("the warning disappears", async || {
            networks.warnings().is_empty()
        })
        .await;
    });
}

/// Runs the commands that a message quotes.
fn follow_advice(message: &str) {
    for command in message.split('`').skip(1).step_by(2) {
        run(command);
    }
}

#[test]
fn an_interface_that_stops_forwarding_is_repaired_or_reported() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let world = outside();
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        let web = connected(&networks, &net, 2, &[port(None, 8080)]).await;
        let _web = web.serve("web", 80).await;
        let is_reached = async || world.try_ask("192.0.2.1:8080").await.is_ok();
        let bridge = networks.instance.bridge(&net.id);
        for interface in ["uplink", &bridge] {
            run(&format!(
                "sysctl -qw net.ipv4.conf.{interface}.forwarding=0"
            ));
            eventually(interface, is_reached).await;
        }
        let is_reported = async || !networks.forwarding_problems().is_empty();
        let is_quiet = async || networks.forwarding_problems().is_empty();
        for damage in [
            // From now on, the interfaces are the administrator's.
            "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.uplink.forwarding=0",
            "iptables -I FORWARD -j DROP",
        ] {
            run("iptables -P FORWARD DROP");
            networks.accept_in_iptables().await;
            networks.read_firewalls().await;
            eventually("nothing is reported", is_quiet).await;
            run(damage);
            eventually(damage, is_reported).await;
            follow_advice(&networks.forwarding_problems()[0]);
            eventually("the advice works", is_reached).await;
        }
        eventually("nothing is reported", is_quiet).await;
    });
}

/// Returns the command that creates a firewall with one chain.
fn chain(hook: &str, rules: &str) -> String {
    format!("nft 'table inet own {{ chain base {{ type filter hook {hook}; {rules}; }}; }}'")
}

#[test]
fn the_way_to_a_container_is_reported_exactly_if_the_kernel_blocks_it() {
    let output = |rule: &str| {
        let rules =
            format!("policy drop; oif lo accept; ct state established,related accept; {rule}");
        chain("output priority filter", &rules)
    };
    let prerouting =
        |priority: &str, rules: &str| chain(&format!("prerouting priority {priority}"), rules);
    let firewalls = [
        (output("udp dport 53 accept; oifname uplink accept"), true),
        (output("ip daddr 10.0.0.0/8 accept"), false),
        (prerouting("raw", "tcp dport 8080 drop"), true),
        (prerouting("dstnat - 1", "tcp dport 8080 drop"), true),
        // By now, the packet has the container's port.
        (prerouting("filter", "tcp dport 8080 drop"), false),
        (
            prerouting("filter", "iifname != lo tcp dport 80 drop"),
            true,
        ),
        (
            prerouting("raw", "ip saddr 192.0.2.2 accept; tcp dport 8080 drop"),
            false,
        ),
        (prerouting("raw", "ct state new drop"), false),
        (
            prerouting("mangle", "fib daddr type local accept; tcp dport 8080 drop"),
            false,
        ),
    ];
    on_a_host(|| async move {
        let (networks, _directory) = driver().await;
        let world = outside();
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        let web = connected(&networks, &net, 2, &[port(None, 8080)]).await;
        let _web = web.serve("web", 80).await;
        let is_reached = async || {
            try_ask_from_host("10.99.1.2:80").await.is_ok()
                && world.try_ask("192.0.2.1:8080").await.is_ok()
        };
        let problems = async || {
            networks.read_firewalls().await;
            let mut problems = networks.forwarding_problems();
            problems.extend(networks.blocked_ports().into_values());
            problems
        };
        for (firewall, blocks) in firewalls {
            let status = Command::new("sh").args(["-c", &firewall]).status();
            assert!(status.unwrap().success(), "{firewall}");
            let found = problems().await;
            assert_eq!(!found.is_empty(), blocks, "{firewall}: {found:?}");
            if let Some(message) = found.first() {
                assert!(!is_reached().await, "{firewall}: {message}");
                follow_advice(message);
            }
            eventually(&firewall, async || is_reached().await).await;
            assert_eq!(problems().await, [""; 0], "{firewall}");
            run("nft delete table inet own");
        }
    });
}

#[test]
fn a_port_of_the_ingress_is_reported_exactly_if_the_kernel_blocks_it() {
    let nft = |policy: &str, rules: &str| {
        format!(
            "nft 'table inet own {{ set ports {{ type inet_service; elements = {{ 22, 443 }}; }}; \
             chain web {{ tcp dport 80 accept; }}; chain input {{ type filter hook input priority 0; \
             policy {policy}; iifname lo accept; ct state established,related accept; {rules}; }}; }}'"
        )
    };
    let iptables = |program: &str, rule: &str| {
        format!(
            "{program} -P INPUT DROP && {program} -A INPUT -i lo -j ACCEPT && \
             {program} -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT && {program} -A INPUT {rule}"
        )
    };
    let mut firewalls = vec![
        nft("drop", "tcp dport 22 accept; ip protocol icmp accept"),
        nft("drop", "udp dport 80 accept; tcp dport @ports accept"),
        nft("drop", "meta protocol vmap { ip : jump web, ip6 : accept }"),
        nft("drop", "iifname uplink tcp dport != 80 ct state new accept"),
        nft("accept", "tcp dport 1-100 counter reject; jump web"),
        chain("prerouting priority raw", "tcp dport { 80, 8080 } drop"),
        chain("prerouting priority filter", "tcp dport 443 drop"),
        "iptables -t raw -A PREROUTING -p tcp --dport 80 -j DROP".to_owned(),
    ];
    for program in ["iptables", "iptables-legacy"] {
        firewalls.push(iptables(
            program,
            "-p tcp -m multiport --dports 22,443 -j ACCEPT",
        ));
    }
    on_a_host(|| async move {
        let (networks, _directory) = driver().await;
        let world = outside();
        let _listeners = [80, 443].map(|it| std::net::TcpListener::bind(("0.0.0.0", it)).unwrap());
        let connects = |port: u16| {
            let pid = world.pid().to_string();
            let script = format!("exec 3<>/dev/tcp/192.0.2.1/{port}");
            let arguments = ["-t", &pid, "-n", "timeout", "1", "bash", "-c", &script];
            Command::new("nsenter")
                .args(arguments)
                .output()
                .unwrap()
                .status
                .success()
        };
        for firewall in firewalls {
            let status = Command::new("sh").args(["-c", &firewall]).status();
            // Not every kernel has the legacy tables.
            if !status.unwrap().success() && firewall.contains("legacy") {
                continue;
            }
            networks.read_firewalls().await;
            let blocked = networks.blocked_ports();
            assert!(!blocked.is_empty(), "{firewall}");
            for port in [80, 443] {
                if let Some(message) = blocked.get(&port) {
                    assert!(!connects(port), "{firewall}: {message}");
                    follow_advice(message);
                }
                eventually(&firewall, async || connects(port)).await;
            }
            networks.read_firewalls().await;
            assert_eq!(networks.blocked_ports(), BTreeMap::new(), "{firewall}");
            run("nft add table inet own ; delete table inet own");
        }
    });
}

#[test]
fn a_damaged_bridge_is_repaired() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        let web = connected(&networks, &net, 2, &[port(None, 8080)]).await;
        let _web = web.serve("web", 80).await;
        let bridge = networks.instance.bridge(&net.id);
        let veth = networks.instance.veth(&web.id, &net.id);
        let switch = format!("/proc/sys/net/ipv6/conf/{bridge}/disable_ipv6");
        std::fs::write(&switch, "0").unwrap();
        let is_off = async || std::fs::read_to_string(&switch).unwrap().trim() == "1";
        eventually("IPv6 is off again", is_off).await;
        for damage in [
            format!("addr flush dev {bridge}"),
            format!("route flush dev {bridge}"),
            format!("link set {veth} nomaster"),
            format!("link set {bridge} down"),
            format!("link del {bridge}"),
        ] {
            ip(&damage);
            let answers = async || try_ask_from_host("127.0.0.1:8080").await.is_ok();
            eventually(&damage, answers).await;
        }
    });
}

#[test]
fn networks_have_the_mtu_of_the_hosts_default_route() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let _world = outside();
        ip("link set uplink mtu 1400");
        ip("route add default via 192.0.2.2");
        let (plain, mut chosen) = (network(1), network(2));
        chosen.mtu = Some(1300);
        for (net, expected) in [(&plain, "1400"), (&chosen, "1300")] {
            networks.ensure(net).await.unwrap();
            let container = connected(&networks, net, 2, &[]).await;
            let enter = format!("nsenter -t {} -n ip link show eth0", container.pid());
            assert!(
                run(&enter).contains(&format!("mtu {expected} ")),
                "{expected}"
            );
        }
    });
}
