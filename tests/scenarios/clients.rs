//! Checks that an external client's source address is preserved, whichever host it connects to.
//!
//! ```text
//! client ──► any host ══ tunnel ══► host with the container, which reports the client address
//! 10.77.0.254, 2001:db8:77::fe
//! ```

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrStorage, bind, connect, setsockopt, socket, sockopt,
};

use crate::support::cluster::{Cluster, secs};
use crate::support::in_network_of;

const STACK: &str = r#"
services:
  who:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    ports: ["8080:80", "8081:81/udp"]
    networks: [front]
    deploy: {placement: {constraints: ["node.hostname == node1"]}}
  neighbour:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    networks: [front]
    deploy: {placement: {constraints: ["node.hostname == node0"]}}
networks:
  front: {enable_ipv6: true}
"#;

const PATIENCE: Duration = Duration::from_secs(5);

/// Runs a server in the container that responds with the client's address, over TCP on port 80 and
/// UDP on port 81, for as long as the test runs.
pub(crate) fn serve(pid: u64) {
    let (tcp, udp) = in_network_of(pid, || {
        let tcp = TcpListener::bind("[::]:80").expect("nobody listens");
        (tcp, UdpSocket::bind("[::]:81").expect("nobody listens"))
    });
    std::thread::spawn(move || {
        for mut client in tcp.incoming().flatten() {
            std::thread::spawn(move || {
                let who = client
                    .peer_addr()
                    .map(|it| it.ip().to_canonical().to_string());
                let _ = client.write_all(who.unwrap_or_default().as_bytes());
                let _ = client.shutdown(Shutdown::Write);
                // Wait until the client closes the connection.
                let _ = client.read(&mut [0; 1]);
            });
        }
    });
    std::thread::spawn(move || {
        let mut buffer = [0; 100];
        while let Ok((_, client)) = udp.recv_from(&mut buffer) {
            let who = client.ip().to_canonical().to_string();
            let _ = udp.send_to(who.as_bytes(), client);
        }
    });
}

/// Connects from this client port; several connections may use the same one.
fn connected(from: u16, to: SocketAddr) -> io::Result<TcpStream> {
    let any: SocketAddr = match to {
        SocketAddr::V4(_) => ([0, 0, 0, 0], from).into(),
        SocketAddr::V6(_) => ([0u16; 8], from).into(),
    };
    let family = match to {
        SocketAddr::V4(_) => AddressFamily::Inet,
        SocketAddr::V6(_) => AddressFamily::Inet6,
    };
    let socket: OwnedFd = socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    setsockopt(&socket, sockopt::ReuseAddr, &true)?;
    let limit = nix::sys::time::TimeVal::new(5, 0);
    setsockopt(&socket, sockopt::SendTimeout, &limit)?;
    setsockopt(&socket, sockopt::ReceiveTimeout, &limit)?;
    bind(socket.as_raw_fd(), &SockaddrStorage::from(any))?;
    connect(socket.as_raw_fd(), &SockaddrStorage::from(to))?;
    Ok(socket.into())
}

fn ask_tcp(to: SocketAddr) -> io::Result<String> {
    let mut answer = String::new();
    connected(0, to)?.read_to_string(&mut answer)?;
    Ok(answer)
}

fn ask_udp(to: SocketAddr) -> io::Result<String> {
    let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.send_to(b"?", to)?;
    let mut buffer = [0; 100];
    let length = socket.recv(&mut buffer)?;
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// Sends requests from the machine between the hosts until it gets the expected response.
#[track_caller]
fn check(cluster: &Cluster, ask: fn(SocketAddr) -> io::Result<String>, to: &str, expected: &str) {
    let address: SocketAddr = to.parse().expect("an address");
    cluster.within(secs(60), to, || {
        let answer = cluster.switch().inside(move || ask(address));
        match answer {
            Ok(answer) if answer == expected => Ok(()),
            other => Err(format!("{other:?} instead of {expected}")),
        }
    });
}

/// Gives the hosts, and the machine between them, an IPv6 address in addition to the IPv4 one.
pub(crate) fn give_ipv6(cluster: &Cluster) {
    let line = |last: &str, towards: &str| {
        format!(
            "ip addr add 2001:db8:77::{last}/64 nodad dev $(ip -o route get {towards} | grep -o 'dev [^ ]*' | cut -c5-)"
        )
    };
    for index in 0..cluster.count() {
        let own = line(&(index + 1).to_string(), "10.77.0.254");
        cluster.host(index).shell(&own).succeeds();
    }
    cluster.switch().shell(&line("fe", "10.77.0.1")).succeeds();
}

#[test]
fn a_container_sees_the_address_of_a_client_that_connects_through_another_host() {
    let mut cluster = Cluster::of(1, 2);
    give_ipv6(&cluster);
    let up = cluster.host(0).compose("app", STACK, "up -d --wait");
    up.succeeds();
    let pid = &cluster.host(1).inspect("app-who-1")["State"]["Pid"];
    serve(pid.as_u64().expect("it runs"));

    // The second host has the container; the others forward to it.
    for index in [1, 0, 2] {
        let (four, six) = (
            cluster.address(index),
            format!("[2001:db8:77::{}]", index + 1),
        );
        check(&cluster, ask_tcp, &format!("{four}:8080"), "10.77.0.254");
        check(&cluster, ask_udp, &format!("{four}:8081"), "10.77.0.254");
        check(&cluster, ask_tcp, &format!("{six}:8080"), "2001:db8:77::fe");
        check(&cluster, ask_udp, &format!("{six}:8081"), "2001:db8:77::fe");
    }

    // A node reaches it at its own addresses, whether it has a container on the network or not.
    for index in 0..3 {
        for own in [
            cluster.address(index),
            format!("[2001:db8:77::{}]", index + 1),
        ] {
            let address: SocketAddr = format!("{own}:8080").parse().expect("an address");
            cluster.within(secs(60), &own, || {
                let answer = cluster.host(index).inside(move || ask_tcp(address));
                answer.map_err(|error| error.to_string())
            });
        }
    }

    // Another host may send the container's host back to it, whichever address that sends from.
    let device = "$(ip -o route get 10.77.0.1 | grep -o 'dev [^ ]*')";
    let second = format!("ip addr add 10.77.0.99/24 {device}");
    cluster.host(1).shell(&second).succeeds();
    for (from, to) in [
        ("10.77.0.99", "10.77.0.1"),
        ("2001:db8:77::2", "[2001:db8:77::1]"),
    ] {
        let bind = SocketAddr::new(from.parse().expect("an address"), 0);
        let line = format!("timeout 30 socat -u TCP:{to}:8080,bind={bind} -");
        assert_eq!(cluster.host(1).shell(&line).succeeds().stdout, from);
    }

    // One client port connected to two hosts concurrently makes two separate connections.
    let hosts = [0, 2].map(|index| format!("{}:8080", cluster.address(index)));
    let answers = cluster.switch().inside(move || {
        let streams = hosts.map(|host| connected(5555, host.parse().expect("an address")));
        streams.map(|stream| {
            let mut answer = String::new();
            let read = stream.and_then(|mut it| it.read_to_string(&mut answer));
            read.map(|_| answer)
                .unwrap_or_else(|error| error.to_string())
        })
    });
    assert_eq!(answers, ["10.77.0.254", "10.77.0.254"]);

    // A neighbor on the network is seen under the address of its name, in both address families.
    for kind in ["a", "aaaa"] {
        let resolve = |name| {
            format!("nslookup -type={kind} {name} | awk '/^Address/ {{a=$2}} END {{print a}}'")
        };
        let output = |service, line: &str| cluster.host(0).exec("app", service, line).stdout;
        let line = format!("timeout 10 nc $({}) 80 </dev/null", resolve("who"));
        let own = output("who", &resolve("neighbour"));
        assert_eq!(output("neighbour", &line).trim(), own.trim());
    }

    // Losing one ingress host does not affect the others.
    cluster.power_off(2);
    let four = format!("{}:8080", cluster.address(0));
    check(&cluster, ask_tcp, &four, "10.77.0.254");
    cluster.power_on(2);
    cluster.wait_until_ready();

    // A client that never pauses finds the container on another host.
    let entry = format!("{}:8081", cluster.address(0));
    let (heard, answers) = std::sync::mpsc::channel();
    cluster.switch().inside(move || {
        let socket = UdpSocket::bind("0.0.0.0:0").expect("a port");
        let _ = socket.set_read_timeout(Some(Duration::from_millis(50)));
        std::thread::spawn(move || {
            let entry: SocketAddr = entry.parse().expect("an address");
            loop {
                let _ = socket.send_to(b"?", entry);
                if socket.recv(&mut [0; 100]).is_ok() && heard.send(()).is_err() {
                    return;
                }
            }
        });
    });
    let answered = || {
        answers
            .recv_timeout(Duration::from_secs(30))
            .expect("no answer")
    };
    answered();
    // The server starts only after the update, which must therefore not wait for its port.
    let moved = STACK.replacen("node1", "node2", 1).replacen(
        "init: true",
        "init: true\n    healthcheck: {test: 'true', interval: 1s}",
        1,
    );
    cluster
        .host(0)
        .compose("app", &moved, "up -d --wait")
        .succeeds();
    while answers.try_recv().is_ok() {}
    let pid = &cluster.host(2).inspect("app-who-1")["State"]["Pid"];
    serve(pid.as_u64().expect("it runs"));
    answered();

    cluster.host(0).wharfie("-p app down").succeeds();
    for index in 0..3 {
        cluster.host(index).leaves_nothing();
    }
}

/// Seen with Linux 7.3: `findings/linux-vxlan-pmtu-error-follows-dnat.sh`.
#[test]
fn large_messages_cross_a_narrow_path_between_hosts() {
    const SIZE: usize = 30_000;
    let cluster = Cluster::of(1, 1);
    give_ipv6(&cluster);
    let first = cluster.host(0);
    first.compose("app", STACK, "up -d --wait").succeeds();
    let server = cluster.pid_of(1, "app-who-1").unwrap();
    let neighbour = cluster.pid_of(0, "app-neighbour-1").unwrap();
    let listener = in_network_of(server, || TcpListener::bind("[::]:80").unwrap());
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || io::copy(&mut &client, &mut &client));
        }
    });
    let echo = |to: &str| {
        let to: SocketAddr = to.parse().unwrap();
        move || {
            let mut stream = connected(0, to)?;
            stream.set_read_timeout(Some(secs(20)))?;
            stream.write_all(&[0; SIZE])?;
            stream.read_exact(&mut [0; SIZE])
        }
    };
    let published = [
        format!("{}:8080", cluster.address(0)),
        "[2001:db8:77::1]:8080".to_owned(),
    ];
    let own = &first.inspect("app-who-1")["NetworkSettings"]["Networks"]["app_front"];
    let direct = [
        format!("{}:80", own["IPAddress"].as_str().unwrap()),
        format!("[{}]:80", own["GlobalIPv6Address"].as_str().unwrap()),
    ];
    for to in &published {
        cluster.within(secs(60), to, || {
            (cluster.switch().inside(echo(to))).map_err(|error| error.to_string())
        });
    }
    // Requests first, then responses.
    for (from, to, mtu) in [(0, 1, 1450), (1, 0, 1400)] {
        let peer = cluster.address(to);
        let device = format!("$(ip -o route get {peer} | grep -o 'dev [^ ]*')");
        (cluster
            .host(from)
            .shell(&format!("ip route add {peer} {device} mtu {mtu}")))
        .succeeds();
        for to in &published {
            cluster.switch().inside(echo(to)).expect(to);
        }
        for to in published.iter().chain(&direct) {
            first.inside(echo(to)).expect(to);
            in_network_of(neighbour, echo(to)).expect(to);
        }
        (cluster.host(from).shell(&format!("ip route del {peer}"))).succeeds();
    }
    first.wharfie("-p app down -t 0").succeeds();
}
