//! Checks that only the listed clients reach a published port, however the port is served.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrStorage, bind, connect, setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;

use crate::clients::{give_ipv6, serve};
use crate::support::cluster::Cluster;
use crate::support::{Host, eventually, in_network_of};

/// `dual` has IPv6. The IPv6 clients of `four` go through the userland proxy.
const STACK: &str = r#"
services:
  dual: &dual
    image: busybox:1.35
    init: true
    command: sleep 1000000
    healthcheck: {test: 'true', interval: 1s}
    networks: [front]
    deploy: {placement: {constraints: ["node.hostname == node1"]}}
    x-wharfie: {source_ranges: [10.77.0.254, "2001:db8:77::fe"]}
    ports:
      - 8080:80
      - 8080:81/udp
      - 8090-8091:80
      - {published: 8081, target: 80, mode: host}
      - {published: 8081, target: 81, mode: host, protocol: udp}
      - {published: 8082, target: 80, mode: host, host_ip: 10.77.0.2}
      - {published: 8083, target: 80, x-wharfie: {source_ranges: [0.0.0.0/0, "::/0"]}}
  four:
    <<: *dual
    networks: [default]
    ports: ["8084:80", "8084:81/udp"]
networks:
  front: {enable_ipv6: true}
"#;

/// The restricted ports: TCP, then UDP.
const PORTS: [&[&str]; 2] = [
    &[
        "10.77.0.1:8080",
        "10.77.0.2:8080",
        "[2001:db8:77::1]:8080",
        "10.77.0.2:8081",
        "[2001:db8:77::2]:8081",
        "10.77.0.2:8082",
        "10.77.0.2:8090",
        "[2001:db8:77::2]:8084",
    ],
    &[
        "10.77.0.1:8080",
        "[2001:db8:77::1]:8080",
        "10.77.0.2:8081",
        "[2001:db8:77::2]:8084",
    ],
];

/// An IPv4 and an IPv6 address of the machine between the hosts.
type Client = [&'static str; 2];
const FRIEND: Client = ["10.77.0.254", "2001:db8:77::fe"];
const STRANGER: Client = ["10.77.0.253", "2001:db8:77::fd"];
const ANY: Client = ["0.0.0.0", "::"];

type Ask = fn(Client, SocketAddr) -> io::Result<usize>;

fn source(client: Client, to: SocketAddr) -> SocketAddr {
    let address: IpAddr = client[usize::from(to.is_ipv6())].parse().unwrap();
    SocketAddr::new(address, 0)
}

fn ask_tcp(client: Client, to: SocketAddr) -> io::Result<usize> {
    let family = [AddressFamily::Inet, AddressFamily::Inet6][usize::from(to.is_ipv6())];
    let socket = socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&socket, sockopt::SendTimeout, &TimeVal::new(1, 0))?;
    setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::new(1, 0))?;
    bind(
        socket.as_raw_fd(),
        &SockaddrStorage::from(source(client, to)),
    )?;
    connect(socket.as_raw_fd(), &SockaddrStorage::from(to))?;
    TcpStream::from(socket).read(&mut [0; 100])
}

fn ask_udp(client: Client, to: SocketAddr) -> io::Result<usize> {
    let socket = UdpSocket::bind(source(client, to))?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    socket.send_to(b"?", to)?;
    socket.recv(&mut [0; 100])
}

/// Tries all ports at once from a process's network, and returns those that answer.
fn answering(pid: u64, client: Client, ports: [&'static [&'static str]; 2]) -> Vec<&'static str> {
    in_network_of(pid, move || {
        let mut attempts = Vec::new();
        for (ask, ports) in [ask_tcp as Ask, ask_udp as Ask].into_iter().zip(ports) {
            for &port in ports {
                let attempt = move || ask(client, port.parse().unwrap());
                attempts.push((port, std::thread::spawn(attempt)));
            }
        }
        let mut answered = Vec::new();
        for (port, attempt) in attempts {
            if attempt.join().unwrap().is_ok_and(|length| length > 0) {
                answered.push(port);
            }
        }
        answered
    })
}

#[track_caller]
fn reaches(from: &Host, client: Client, ports: [&'static [&'static str]; 2]) {
    eventually("the ports answer", || {
        let answered = answering(from.pid(), client, ports);
        (answered == ports.concat())
            .then_some(())
            .ok_or_else(|| format!("only {answered:?}"))
    });
}

#[track_caller]
fn is_shut_out(pid: u64, client: Client) {
    assert_eq!(answering(pid, client, PORTS), Vec::<&str>::new());
}

#[test]
fn only_the_listed_clients_and_the_host_reach_a_restricted_port() {
    let mut cluster = Cluster::of(1, 1);
    give_ipv6(&cluster);
    let device = "$(ip -o route get 10.77.0.1 | grep -o 'dev [^ ]*')";
    let [four, six] = STRANGER;
    let add = format!("ip addr add {four}/24 {device} && ip addr add {six}/64 nodad {device}");
    cluster.switch().shell(&add).succeeds();
    let up = |cluster: &Cluster, file: &str| {
        cluster
            .host(0)
            .compose("app", file, "up -d --wait")
            .succeeds();
        let pids = ["app-dual-1", "app-four-1"].map(|name| cluster.pid_of(1, name).unwrap());
        pids.into_iter().for_each(serve);
        pids
    };
    let [_, container] = up(&cluster, STACK);
    let outside = cluster.switch().pid();
    reaches(cluster.switch(), FRIEND, PORTS);
    reaches(
        cluster.switch(),
        STRANGER,
        [&["10.77.0.1:8083", "[2001:db8:77::1]:8083"], &[]],
    );
    is_shut_out(outside, STRANGER);
    is_shut_out(container, ANY);
    let own = &[
        "127.0.0.1:8080",
        "[::1]:8081",
        "10.77.0.2:8082",
        "[2001:db8:77::2]:8084",
    ];
    reaches(cluster.host(1), ANY, [own, &["[::1]:8084"]]);

    // The proxy needs no firewall rule.
    let flush = "nft flush chain inet $(nft list tables inet | grep -o 'wharfie.*') filter_sources";
    cluster.host(1).shell(flush).succeeds();
    let proxied: &[&str] = &["[2001:db8:77::2]:8084"];
    assert_eq!(
        answering(outside, STRANGER, [proxied; 2]),
        Vec::<&str>::new()
    );

    cluster.host(1).shell("nft flush ruleset").succeeds();
    reaches(cluster.switch(), FRIEND, PORTS);
    is_shut_out(outside, STRANGER);

    cluster.kill(1);
    is_shut_out(outside, STRANGER);
    cluster.start(1);
    reaches(cluster.switch(), FRIEND, PORTS);
    is_shut_out(outside, STRANGER);

    cluster.wait_until_ready();
    let swapped = STACK.replace(FRIEND[0], four).replace(FRIEND[1], six);
    let plan = cluster.host(0).compose("app", &swapped, "plan");
    plan.says("source_ranges: 10.77.0.253/32");
    up(&cluster, &swapped);
    reaches(cluster.switch(), STRANGER, PORTS);
    is_shut_out(outside, FRIEND);

    cluster.host(0).wharfie("-p app down -t0").succeeds();
    for index in 0..2 {
        cluster.host(index).leaves_nothing();
    }
}
