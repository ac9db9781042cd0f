//! Each test uses one network namespace as the host, one as the container, and an upstream DNS
//! server on loopback.

use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::process::{Child, Command};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use nix::sched::{CloneFlags, unshare};
use wharfie_sys::namespace::NetworkNamespace;

use super::*;
use zones::tests::networks;

/// Enough for a heavily loaded machine.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn on_a_host<F: Future<Output = ()>>(test: impl FnOnce() -> F + Send + 'static) {
    let host = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        assert!(
            Command::new("ip")
                .args(["link", "set", "lo", "up"])
                .status()
                .unwrap()
                .success()
        );
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(test());
    });
    if let Err(panic) = host.join() {
        std::panic::resume_unwind(panic);
    }
}

/// A sleeping process in a namespace with loopback up.
struct Container(Child, ContainerId);

impl Container {
    fn start() -> Self {
        let spawn = || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            assert!(
                Command::new("ip")
                    .args(["link", "set", "lo", "up"])
                    .status()
                    .unwrap()
                    .success()
            );
            Command::new("sleep").arg("600").spawn().unwrap()
        };
        Self(
            std::thread::spawn(spawn).join().unwrap(),
            ContainerId::new("c"),
        )
    }

    async fn serve(&self, dns: &Arc<Dns>, view: DnsView) {
        let handover = handover::Handover::open(self.0.id()).await.unwrap();
        assert!(!handover.process.is_gone());
        dns.serve(&self.1, handover.sockets, view).unwrap();
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        NetworkNamespace::of(self.0.id()).unwrap().run(work).await
    }

    /// Like [`Self::resolve`], but with retries, because the upstream server may be too slow on a
    /// loaded machine.
    async fn resolve_upstream(&self, name: &str) -> String {
        for _ in 0..40 {
            let result = self.resolve(name).await;
            if result != "ServFail" {
                return result;
            }
        }
        "ServFail".to_owned()
    }

    /// Returns the response code and the addresses.
    async fn resolve(&self, name: &str) -> String {
        let query = query(name);
        let response = self.run(move || exchange(&query)).await;
        response.map_or_else(|error| error.kind().to_string(), |bytes| show(&bytes))
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

fn query(name: &str) -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_utf8(name).unwrap(), RecordType::A));
    message.to_vec().unwrap()
}

fn exchange(query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.set_read_timeout(Some(TEST_TIMEOUT))?;
    socket.send_to(query, "127.0.0.11:53")?;
    let mut buffer = [0; 2000];
    let length = socket.recv(&mut buffer)?;
    Ok(buffer[..length].to_vec())
}

fn show(bytes: &[u8]) -> String {
    let message = Message::from_vec(bytes).unwrap();
    assert_eq!(message.metadata.id, 7);
    let addresses = message
        .answers
        .iter()
        .map(|record| format!(" {}", record.data));
    format!(
        "{:?}{}",
        message.metadata.response_code,
        addresses.collect::<String>()
    )
}

fn view(upstream: Upstream) -> DnsView {
    DnsView {
        networks: vec![NetworkId::new("front")],
        links: BTreeMap::new(),
        own_names: BTreeMap::new(),
        virtual_addresses: BTreeMap::new(),
        upstream,
    }
}

/// Starts an upstream server on the host's 127.0.0.1 that resolves every name. Returns its query
/// counter.
fn upstream_server() -> Arc<std::sync::atomic::AtomicUsize> {
    let query_count = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let counter = Arc::clone(&query_count);
    let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 2000];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            counter.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
            let request = Message::from_vec(&buffer[..length]).unwrap();
            let mut response = Message::response(request.metadata.id, OpCode::Query);
            let name = request.queries[0].name().clone();
            response.metadata.response_code = ResponseCode::NoError;
            response.add_queries(request.queries);
            response.add_answer(Record::from_rdata(
                name,
                60,
                RData::A(A(Ipv4Addr::new(192, 0, 2, 7))),
            ));
            // A forged response with a wrong id comes first.
            let mut forged = response.to_vec().unwrap();
            forged[0] ^= 0xff;
            socket.send_to(&forged, client).unwrap();
            socket.send_to(&response.to_vec().unwrap(), client).unwrap();
        }
    });
    query_count
}

#[test]
fn a_container_resolves_names_of_its_networks_and_upstream_names() {
    on_a_host(|| async {
        upstream_server();
        let dns = Dns::new();
        dns.update(&networks(&["front: web=10.1.1.2", "back: db=10.1.2.2"]));
        let container = Container::start();
        let upstream = Upstream::Servers(vec![Ipv4Addr::LOCALHOST.into()]);
        container.serve(&dns, view(upstream)).await;
        assert_eq!(container.resolve("web.").await, "NoError 10.1.1.2");
        assert_eq!(
            container.resolve_upstream("example.com.").await,
            "NoError 192.0.2.7"
        );
        dns.update(&networks(&["front: web=10.1.1.9"]));
        assert_eq!(container.resolve("web.").await, "NoError 10.1.1.9");
    });
}

#[test]
fn no_query_leaves_an_internal_network() {
    on_a_host(|| async {
        let query_count = upstream_server();
        let dns = Dns::new();
        dns.update(&networks(&["front: web=10.1.1.2", "back: db=10.1.2.2"]));
        let container = Container::start();
        container.serve(&dns, view(Upstream::Disabled)).await;
        assert_eq!(container.resolve("example.com.").await, "NXDomain");
        assert_eq!(container.resolve("db.").await, "NXDomain");
        assert_eq!(container.resolve("web.").await, "NoError 10.1.1.2");
        assert_eq!(query_count.load(std::sync::atomic::Ordering::SeqCst), 0);
        // The container is connected to a network that is not internal.
        let both = DnsView {
            networks: vec![NetworkId::new("back")],
            links: BTreeMap::new(),
            own_names: BTreeMap::new(),
            virtual_addresses: BTreeMap::new(),
            upstream: Upstream::Servers(vec![Ipv4Addr::LOCALHOST.into()]),
        };
        dns.set_view(&container.1, both);
        assert_eq!(container.resolve("db.").await, "NoError 10.1.2.2");
        assert_eq!(
            container.resolve_upstream("example.com.").await,
            "NoError 192.0.2.7"
        );
    });
}

#[test]
fn a_query_fails_when_no_upstream_server_responds() {
    on_a_host(|| async {
        let dns = Dns::new();
        let container = Container::start();
        let upstream = Upstream::Servers(vec![Ipv4Addr::LOCALHOST.into()]);
        container.serve(&dns, view(upstream)).await;
        assert_eq!(container.resolve("example.com.").await, "ServFail");
    });
}

/// Returns the number of sockets in the calling thread's namespace.
fn sockets() -> io::Result<usize> {
    let table = |kind| std::fs::read_to_string(format!("/proc/thread-self/net/{kind}"));
    // Subtract the header lines.
    Ok(table("udp")?.lines().count() + table("tcp")?.lines().count() - 2)
}

#[test]
fn a_stopped_server_closes_its_sockets() {
    on_a_host(|| async {
        let dns = Dns::new();
        let container = Container::start();
        for _ in 0..3 {
            container.serve(&dns, view(Upstream::Disabled)).await;
            dns.stop(&container.1).await;
            // A child that another test forks at this moment has copies of the sockets until it calls exec.
            let start = std::time::Instant::now();
            while container.run(sockets).await.unwrap() > 0 {
                assert!(start.elapsed() < TEST_TIMEOUT, "sockets are left");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    });
}

#[test]
fn a_container_can_run_its_own_dns_server() {
    on_a_host(|| async {
        let container = Container::start();
        // The second server simulates a restarted daemon.
        for address in ["10.1.1.2", "10.1.1.3"] {
            let dns = Dns::new();
            dns.update(&networks(&[&format!("front: web={address}")]));
            container.serve(&dns, view(Upstream::Disabled)).await;
            for listen in ["0.0.0.0:53", "[::]:53", "127.0.0.1:53", "127.0.0.11:53"] {
                let bind = move || {
                    let both = || {
                        let listener = std::net::TcpListener::bind(listen)?;
                        Ok::<_, io::Error>((UdpSocket::bind(listen)?, listener))
                    };
                    // Programs that other tests start hold the last socket for a moment, until their execve(2).
                    for _ in 0..100 {
                        match both() {
                            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                                std::thread::sleep(Duration::from_millis(20));
                            }
                            bound => return bound,
                        }
                    }
                    both()
                };
                let _own = container.run(bind).await.expect(listen);
                assert_eq!(
                    container.resolve("web.").await,
                    format!("NoError {address}")
                );
            }
            dns.stop(&container.1).await;
        }
    });
}

#[test]
fn a_thousand_silent_connections_delay_no_query() {
    on_a_host(|| async {
        let dns = Dns::new();
        dns.update(&networks(&["front: web=10.1.1.2"]));
        let container = Container::start();
        container.serve(&dns, view(Upstream::Disabled)).await;
        let _silent = container
            .run(|| {
                let server: SocketAddr = "127.0.0.11:53".parse().map_err(io::Error::other)?;
                Ok((0..1000)
                    .map(|_| TcpStream::connect_timeout(&server, Duration::from_secs(1)))
                    .collect::<Vec<_>>())
            })
            .await
            .unwrap();
        // Served one after the other, the connections would take fifty minutes.
        for _ in 0..50 {
            assert_eq!(container.resolve("web.").await, "NoError 10.1.1.2");
        }
    });
}

#[test]
fn long_responses_are_sent_over_tcp() {
    on_a_host(|| async {
        let many: Vec<String> = (2..=101).map(|last| format!("10.1.1.{last}")).collect();
        let dns = Dns::new();
        dns.update(&networks(&[&format!("front: web={}", many.join(","))]));
        let container = Container::start();
        container.serve(&dns, view(Upstream::Disabled)).await;
        let query = query("web.");
        let response = container.run(move || {
            use std::io::{Read, Write};
            let mut stream = TcpStream::connect("127.0.0.11:53")?;
            stream.set_read_timeout(Some(TEST_TIMEOUT))?;
            // Send in one write, since the server limits the time to read a query.
            let length = (query.len() as u16).to_be_bytes();
            stream.write_all(&[&length[..], &query].concat())?;
            let mut length = [0; 2];
            stream.read_exact(&mut length)?;
            let mut response = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut response)?;
            Ok(response)
        });
        assert_eq!(
            Message::from_vec(&response.await.unwrap())
                .unwrap()
                .answers
                .len(),
            100
        );
    });
}
