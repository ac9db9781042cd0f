//! Tests traffic: published ports, virtual addresses, isolation, and egress.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::load::{GRACEFUL_SERVER, Load};
use crate::support::{Host, eventually};

const SLEEP: &str = "    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n";
/// A service that responds to each HTTP request with its hostname.
const NAMER: &str = "    image: busybox:1.35\n    init: true\n    command: sh -c 'mkdir /www; hostname > /www/index.html; exec httpd -f -h /www'\n";

#[test]
fn a_published_port_responds_only_where_it_was_published() {
    let host = Host::new();
    host.shell("ip addr add 192.0.2.1/32 dev lo").succeeds();
    let file = format!(
        "services:\n  all:\n{NAMER}    ports: [\"8001:80\"]\n  one:\n{NAMER}    ports: [\"192.0.2.1:8002:80\"]\n  range:\n{NAMER}    ports: [\"8010-8012:80-82\"]\n"
    );
    host.compose("app", &file, "up -d").succeeds();
    for url in [
        "http://127.0.0.1:8001/",
        "http://192.0.2.1:8001/",
        "http://192.0.2.1:8002/",
        "http://127.0.0.1:8010/",
    ] {
        eventually(url, || host.get(url));
    }
    assert!(host.get("http://127.0.0.1:8002/").is_err());
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_client_that_sends_continuously_gets_responses_whatever_happens_to_the_container() {
    let host = Host::new();
    host.import("python", "python", &[]);
    let file = "
services:
  echo:
    image: python
    init: true
    restart: always
    ports: [\"7000:7000/udp\"]
    command:
      - python3
      - -c
      - |
        import os, socket
        s = socket.socket(type=socket.SOCK_DGRAM)
        s.bind(('', 7000))
        me = open('/proc/sys/kernel/random/uuid').read().encode()
        while True:
            data, asker = s.recvfrom(100)
            s.sendto(me, asker)
";
    let socket = host.udp_socket("127.0.0.1:0");
    socket.connect("127.0.0.1:7000").unwrap();
    socket
        .set_read_timeout(Some(Duration::from_millis(20)))
        .unwrap();
    // Track which server responded last; each server process has its own name.
    let (heard, news) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut last = Vec::new();
        loop {
            let mut answer = [0; 100];
            let asked = socket.send(b"hi").and_then(|_| socket.recv(&mut answer));
            if let Ok(length) = asked
                && answer[..length] != last
            {
                last = answer[..length].to_vec();
                if heard.send(()).is_err() {
                    return;
                }
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    for words in [
        "up -d",
        "restart -t 0",
        "up -d --force-recreate -t 0",
        "kill",
        "down -t 0",
    ] {
        host.compose("app", file, words).succeeds();
        if ["kill", "down -t 0"].contains(&words) {
            host.compose("app", file, "up -d").succeeds();
        }
        let answered = news.recv_timeout(Duration::from_secs(20));
        assert!(answered.is_ok(), "deaf after `{words}`");
    }
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// Clients that query an echo server over UDP, in the host's network namespace.
struct UdpClients {
    is_over: Arc<AtomicBool>,
    clients: Vec<JoinHandle<(usize, usize)>>,
}

impl UdpClients {
    /// Starts two clients per address: one that keeps its port, and one that uses a new port for
    /// each datagram, as resolvers do.
    fn start(host: &Host, addresses: &[&'static str]) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let clients = addresses.iter().flat_map(|address| {
            [false, true].map(|keeps_port| {
                let (is_over, address) = (is_over.clone(), *address);
                // Threads inherit the namespace of the thread that spawned them.
                host.inside(move || {
                    std::thread::spawn(move || ask_by_udp(address, keeps_port, &is_over))
                })
            })
        });
        let clients = clients.collect();
        Self { is_over, clients }
    }

    /// Stops the clients, and returns the number of unanswered datagrams for each.
    fn stop(self) -> Vec<usize> {
        self.is_over.store(true, Ordering::Relaxed);
        let clients = self.clients.into_iter();
        let results = clients.map(|client| client.join().unwrap());
        results
            .map(|(asked, lost)| {
                assert!(asked > 100, "{asked} datagrams");
                lost
            })
            .collect()
    }
}

/// Returns the number of datagrams sent, and the number that got no response.
fn ask_by_udp(address: &str, keeps_port: bool, is_over: &AtomicBool) -> (usize, usize) {
    let open = || {
        let any = if address.starts_with('[') {
            "[::]:0"
        } else {
            "0.0.0.0:0"
        };
        let socket = UdpSocket::bind(any).unwrap();
        socket.connect(address).unwrap();
        let patience = Some(Duration::from_millis(500));
        socket.set_read_timeout(patience).unwrap();
        socket
    };
    let (mut asked, mut lost): (usize, usize) = (0, 0);
    let mut socket = open();
    while !is_over.load(Ordering::Relaxed) {
        if !keeps_port {
            socket = open();
        }
        asked += 1;
        let question = asked.to_le_bytes();
        let mut answer = [0; 8];
        let _ = socket.send(&question);
        // The response to an earlier datagram may arrive late.
        while answer != question {
            if socket.recv(&mut answer).is_err() {
                lost += 1;
                break;
            }
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    (asked, lost)
}

/// A response is lost only at the moment when its flow's conntrack entry is replaced.
#[test]
fn an_update_loses_no_request_over_ipv6_and_no_response_over_udp() {
    let host = Host::new();
    host.import("python", "python", &[]);
    let server = format!(
        "
import socket, threading
echo = socket.socket(type=socket.SOCK_DGRAM)
echo.bind(('', 7000))
def answer():
    while True:
        data, asker = echo.recvfrom(100)
        echo.sendto(data, asker)
threading.Thread(target=answer, daemon=True).start()
{GRACEFUL_SERVER}"
    );
    let server = server.replace('\n', "\n        ");
    let up = |version: u32| {
        let file = format!(
            "services:
  web:
    image: python
    command:
      - python3
      - -c
      - |{server}
    environment: {{VERSION: '{version}'}}
    ports: ['8080:80', '7000:7000/udp']
    healthcheck:
      test: [CMD, python3, -c, \"import socket; socket.create_connection(('127.0.0.1', 80))\"]
      interval: 2s
      start_interval: 200ms
      start_period: 30s
    deploy: {{replicas: 2}}
"
        );
        host.compose("app", &file, "up -d --wait").succeeds();
    };
    up(1);
    let mut load = Load::new();
    load.ask(&host, "[::1]:8080", 4);
    let datagrams = UdpClients::start(&host, &["127.0.0.1:7000", "[::1]:7000"]);
    up(2);
    up(3);
    let lost = datagrams.stop();
    assert!(lost.iter().all(|lost| *lost <= 2), "{lost:?}");
    assert_eq!(load.stop().lost, Vec::<String>::new());
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_udp_flow_keeps_its_container_when_its_node_gets_a_replica() {
    const FILE: &str = "\
services:
  echo:
    image: python
    init: true
    command:
      - python3
      - -c
      - |
        import socket
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind(('', 7000))
        while True:
            server.sendto(socket.gethostname().encode(), server.recvfrom(100)[1])
    ports: ['7000:7000/udp']
    x-wharfie: {prefer_local: true}
";
    let cluster = Cluster::of(1, 1);
    let manager = cluster.host(0);
    manager.import("python", "python", &[]);
    manager.compose("app", FILE, "up -d").succeeds();
    let open = |node: usize, address: &'static str| {
        let socket = cluster
            .host(node)
            .inside(move || UdpSocket::bind((address, 0)).unwrap());
        socket.connect((address, 7000)).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_secs(1)))
            .unwrap();
        socket
    };
    let ask = |socket: &UdpSocket| {
        eventually("the server responds", || {
            let mut name = [0; 12];
            let received = socket.send(b"?").and_then(|_| socket.recv(&mut name));
            received.map(|_| name).map_err(|error| error.to_string())
        })
    };
    let flows = [0, 1].map(|node| ["127.0.0.1", "::1"].map(|address| open(node, address)));
    let names = || BTreeSet::from_iter(flows.iter().flatten().map(ask));
    let first = names();
    manager
        .compose("app", FILE, "up -d --scale echo=2")
        .succeeds();
    eventually("new flows stay on their node", || {
        let [one, other] = [0, 1].map(|node| ask(&open(node, "127.0.0.1")));
        (one != other).then_some(()).ok_or_else(String::new)
    });
    assert_eq!(names(), first);

    let spread = FILE.replace("prefer_local: true", "");
    manager
        .compose("app", &spread, "up -d --scale echo=2")
        .succeeds();
    for (node, address) in [(0, "127.0.0.1"), (1, "::1")] {
        eventually("new flows reach both containers", || {
            let [one, other] = [(); 2].map(|()| ask(&open(node, address)));
            (one != other).then_some(()).ok_or_else(String::new)
        });
    }
    assert_eq!(names(), first);
}

#[test]
fn one_address_balances_over_the_healthy_containers_of_a_service() {
    let host = Host::new();
    let file = format!(
        "services:
  web:
{NAMER}    deploy: {{replicas: 3}}
    healthcheck: {{test: test ! -e /ill, interval: 200ms, start_interval: 100ms, start_period: 10s, retries: 1}}
  client:
{SLEEP}"
    );
    host.compose("app", &file, "up -d --wait").succeeds();
    let addresses = host
        .exec(
            "app",
            "client",
            "nslookup -type=a web. | grep -c '^Address: '",
        )
        .stdout;
    // The virtual IP, and a slot address for each replica.
    assert_eq!(addresses.trim(), "4");
    let seen = || -> BTreeSet<String> {
        let ran = host.exec(
            "app",
            "client",
            "for i in $(seq 24); do timeout 10 wget -qO- http://web/; done",
        );
        ran.stdout.lines().map(str::to_owned).collect()
    };
    eventually("all three answer", || match seen() {
        seen if seen.len() == 3 => Ok(()),
        seen => Err(format!("{seen:?}")),
    });
    host.wharfie("-p app exec -T --index 2 web touch /ill")
        .succeeds();
    let ill = host.wharfie("-p app exec -T --index 2 web hostname").stdout;
    eventually("the ill one is left out", || match seen() {
        seen if seen.len() == 2 && !seen.contains(ill.trim()) => Ok(()),
        seen => Err(format!("{seen:?}")),
    });
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn containers_reach_the_outside_through_the_host_unless_their_network_is_internal() {
    let host = Host::new();
    let world = Host::bare();
    host.join(&world, "198.51.100.1/24", "198.51.100.2/24");
    std::fs::write(world.path("index.html"), "hello from outside").unwrap();
    world
        .shell(&format!(
            "busybox httpd -p 80 -h {}",
            world.path("").display()
        ))
        .succeeds();
    let file = format!(
        "services:\n  web:\n{SLEEP}  inner:\n{SLEEP}    networks: [closed]\nnetworks: {{closed: {{internal: true}}}}\n"
    );
    host.compose("app", &file, "up -d").succeeds();
    eventually("it answers", || {
        match host.exec("app", "web", "timeout 10 wget -qO- http://198.51.100.2/") {
            ran if ran.stdout.contains("hello from outside") => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    let inner = host.exec("app", "inner", "timeout 2 wget -qO- http://198.51.100.2/");
    assert!(!inner.stdout.contains("hello"), "{inner}");
    host.wharfie("-p app down").succeeds();
}

#[test]
fn stacks_do_not_reach_each_other() {
    let host = Host::new();
    host.compose("one", &format!("services:\n  web:\n{NAMER}"), "up -d")
        .succeeds();
    host.compose("two", &format!("services:\n  client:\n{SLEEP}"), "up -d")
        .succeeds();
    let address = host.exec("one", "web", "hostname -i").stdout;
    let line = format!("timeout 2 wget -qO- http://{}/", address.trim());
    eventually("it serves its own", || {
        match host.exec("one", "web", &line) {
            ran if ran.code == 0 => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    let across = host.exec("two", "client", &line);
    assert!(across.code != 0, "{across}");
    assert!(host.exec("two", "client", "nslookup -type=a web.").code != 0);
    host.wharfie("-p one down").succeeds();
    host.wharfie("-p two down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_service_on_two_networks_responds_to_neighbors_on_its_published_port() {
    let host = Host::new();
    host.shell("ip addr add 192.0.2.9/32 dev lo").succeeds();
    let file = "\
services:
  proxy:
    image: busybox:1.35
    init: true
    command: sh -c 'echo page >/tmp/index.html; exec httpd -f -h /tmp'
    networks: [front, back]
    ports: [\"8080:80\"]
  front:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    networks: [front]
  back:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    networks: [back]
networks: {front: , back: }
";
    host.compose("app", file, "up -d").succeeds();
    for client in ["front", "back"] {
        eventually(&format!("{client} gets the page"), || {
            let fetch = "timeout 5 wget -qO- http://192.0.2.9:8080/";
            let ran = host.exec("app", client, fetch);
            if ran.stdout == "page\n" {
                Ok(())
            } else {
                Err(ran.to_string())
            }
        });
    }
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn fragments_pass_a_network_with_jumbo_frames() {
    let host = Host::new();
    let stack = "
x-idle: &idle {image: 'busybox:1.35', init: true, command: sleep 1000000}
services: {a: *idle, b: *idle}
networks: {default: {driver_opts: {com.docker.network.driver.mtu: '9000'}}}
";
    host.compose("app", stack, "up -d").succeeds();
    host.wharfie("container exec app-a-1 ping -c 1 -W 30 -s 20000 b")
        .succeeds();
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}
