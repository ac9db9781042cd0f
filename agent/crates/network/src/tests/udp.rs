//! UDP clients that send continuously from one port while the server changes.

use std::net::{Ipv4Addr, Ipv6Addr};

use wharfie_model::assignment::IngressPort;

use super::*;

/// A client that sends a datagram every `pause`, and keeps the last reply.
struct Client {
    answer: std::sync::Arc<Mutex<String>>,
    stop: std::sync::Arc<AtomicBool>,
}

impl Client {
    async fn start(from: &Process, to: &'static str, pause: Duration) -> Self {
        Self::start_at(from, 0, to, pause).await
    }

    /// Sends from this port.
    async fn start_at(from: &Process, port: u16, to: &'static str, pause: Duration) -> Self {
        let answer = std::sync::Arc::new(Mutex::new(String::new()));
        let stop = std::sync::Arc::new(AtomicBool::new(false));
        let (last_answer, stopped) = (answer.clone(), stop.clone());
        let begin = move || {
            let any: IpAddr = if to.starts_with('[') {
                Ipv6Addr::UNSPECIFIED.into()
            } else {
                Ipv4Addr::UNSPECIFIED.into()
            };
            let socket = UdpSocket::bind((any, port))?;
            socket.connect(to)?;
            std::thread::spawn(move || {
                let mut buffer = [0; 100];
                socket.set_read_timeout(Some(pause)).unwrap();
                while !stopped.load(Ordering::Relaxed) {
                    // This fails while no container has the port.
                    let _ = socket.send(b"?");
                    let began = Instant::now();
                    if let Ok(length) = socket.recv(&mut buffer) {
                        let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
                        *last_answer.lock() = text;
                    }
                    std::thread::sleep(pause.saturating_sub(began.elapsed()));
                }
            });
            Ok(())
        };
        from.run(begin).await.unwrap();
        Self { answer, stop }
    }

    async fn receives(&self, expected: &str) {
        let start = Instant::now();
        while *self.answer.lock() != expected {
            let answer = self.answer.lock().clone();
            assert!(
                start.elapsed() < TEST_TIMEOUT / 4,
                "{expected}, not {answer:?}"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_flow_that_the_proxy_has_answered_returns_to_the_kernel() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let world = ipv6::world();
        let net = ipv6::dual(1);
        networks.ensure(&net).await.unwrap();
        let udp = PublishedPort {
            protocol: Protocol::Udp,
            ..port(None, 5353)
        };
        let container = connected(&networks, &net, 2, &[udp]).await;
        let _server = container.serve("web", 80).await;
        // The entry for a reply that was in flight when the port's entries were deleted.
        let published = "[2001:db8::1]:5353";
        let client = "[2001:db8::2]:4000".parse().unwrap();
        conntrack::tests::insert_udp_flow(published.parse().unwrap(), client);
        let pause = Duration::from_millis(20);
        let client = Client::start_at(&world, 4000, published, pause).await;
        client.receives("web sees 2001:db8::2").await;
    });
}

#[test]
fn udp_by_ipv6_reaches_a_container_with_ipv4_only() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let world = ipv6::world();
        ip("addr add 2001:db8::9/64 dev uplink nodad");
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        let udp = PublishedPort {
            protocol: Protocol::Udp,
            ..port(None, 5353)
        };
        let pause = Duration::from_millis(50);
        let mut clients = Vec::new();
        // A reply from an address other than the one the client sent to would not be received.
        for to in ["[2001:db8::1]:5353", "[2001:db8::9]:5353"] {
            clients.push(Client::start(&world, to, pause).await);
        }
        for (last, name) in [(2, "first"), (3, "second")] {
            let web = connected(&networks, &net, last, std::slice::from_ref(&udp)).await;
            let _server = web.serve(name, 80).await;
            for client in &clients {
                client.receives(&format!("{name} sees 10.99.1.1")).await;
            }
            networks.disconnect(&web.id).await.unwrap();
        }
    });
}

#[test]
fn continuous_flows_follow_the_port_to_each_new_container() {
    on_a_host(|| async {
        let (networks, directory) = driver().await;
        let world = ipv6::world();
        let mut net = ipv6::dual(1);
        networks.ensure(&net).await.unwrap();
        let udp = PublishedPort {
            protocol: Protocol::Udp,
            ..port(None, 5353)
        };
        let mut clients = Vec::new();
        for (to, seen) in [
            ("192.0.2.1:5353", "192.0.2.2"),
            ("[2001:db8::1]:5353", "2001:db8::2"),
        ] {
            for each_second in [1, 20, 200] {
                let pause = Duration::from_secs(1) / each_second;
                clients.push((Client::start(&world, to, pause).await, seen));
            }
        }
        let all_receive = async |name: &str| {
            for (client, seen) in &clients {
                client.receives(&format!("{name} sees {seen}")).await;
            }
        };
        // The clients send before the port is published.
        tokio::time::sleep(Duration::from_millis(1200)).await;
        let first = connected(&networks, &net, 2, std::slice::from_ref(&udp)).await;
        let server = first.serve("first", 80).await;
        all_receive("first").await;
        drop(server);
        networks.disconnect(&first.id).await.unwrap();
        let second = connected(&networks, &net, 3, std::slice::from_ref(&udp)).await;
        let server = second.serve("second", 80).await;
        all_receive("second").await;
        // The agent is not running when its container dies.
        drop((server, networks));
        drop(second.process);
        let networks = open(directory.path()).await;
        networks.disconnect(&second.id).await.unwrap();
        let third = connected(&networks, &net, 4, &[udp]).await;
        let _server = third.serve("third", 80).await;
        all_receive("third").await;
        // Now the port is an ingress port of a service whose containers change.
        networks.disconnect(&third.id).await.unwrap();
        net.name = "again".to_owned();
        for (last, name) in [(5, "fifth"), (6, "sixth")] {
            let container = connected(&networks, &net, last, &[]).await;
            let _server = container.serve(name, 80).await;
            let shared = IngressPort {
                service: "names".to_owned(),
                network: net.id.clone(),
                host_ip: None,
                port: 5353,
                protocol: Protocol::Udp,
                target: 80,
                other_backends: Vec::new(),
                backends: interface(&net, last).addresses().collect(),
                source_ranges: Default::default(),
            };
            networks.publish_ingress(&[shared]).await.unwrap();
            all_receive(name).await;
        }
    });
}

#[test]
fn container_that_receives_no_more_datagrams_still_delivers_its_replies() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let world = ipv6::world();
        let net = ipv6::dual(1);
        networks.ensure(&net).await.unwrap();
        let open = |port: u16| {
            move || {
                let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port))?;
                socket.set_read_timeout(Some(TEST_TIMEOUT / 4))?;
                Ok(socket)
            }
        };
        let receive = |socket: &UdpSocket| {
            let mut buffer = [0; 100];
            let (length, from) = socket.recv_from(&mut buffer).unwrap();
            (buffer[..length].to_vec(), from)
        };
        let lead_to = async |last: u8| {
            let shared = IngressPort {
                service: "names".to_owned(),
                network: net.id.clone(),
                host_ip: None,
                port: 5353,
                protocol: Protocol::Udp,
                target: 80,
                other_backends: Vec::new(),
                backends: interface(&net, last).addresses().collect(),
                source_ranges: Default::default(),
            };
            networks.publish_ingress(&[shared]).await.unwrap();
        };
        let mut containers = Vec::new();
        for last in 2..5 {
            let container = connected(&networks, &net, last, &[]).await;
            let server = container.process.run(open(80)).await.unwrap();
            containers.push((last, server, container));
        }
        for published in ["[::ffff:192.0.2.1]:5353", "[2001:db8::1]:5353"] {
            let client = world.run(open(0)).await.unwrap();
            client.connect(published).unwrap();
            let mut owed = Vec::new();
            for (last, server, _) in &containers {
                lead_to(*last).await;
                client.send(&[*last]).unwrap();
                owed.push((server, receive(server)));
            }
            for (server, (question, asker)) in owed {
                server.send_to(&question, asker).unwrap();
                assert_eq!(receive(&client).0, question);
            }
        }
    });
}

#[test]
fn a_flow_that_a_container_has_begun_follows_the_port_to_the_next_one() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let world = ipv6::world();
        let net = network(1);
        networks.ensure(&net).await.unwrap();
        let udp = PublishedPort {
            protocol: Protocol::Udp,
            ..port(None, 80)
        };
        let old = connected(&networks, &net, 2, std::slice::from_ref(&udp)).await;
        let late_answer = || UdpSocket::bind("0.0.0.0:80")?.send_to(b"", "192.0.2.2:4000");
        old.process.run(late_answer).await.unwrap();
        let pause = Duration::from_millis(20);
        let client = Client::start_at(&world, 4000, "192.0.2.1:80", pause).await;
        networks.disconnect(&old.id).await.unwrap();
        let new = connected(&networks, &net, 3, &[udp]).await;
        let _server = new.serve("new", 80).await;
        client.receives("new sees 192.0.2.2").await;
    });
}
