//! Binds ports on the loopback interface.

use std::net::{Ipv4Addr, TcpListener};

use nix::sched::{CloneFlags, unshare};
use wharfie_model::container::PublishMode;

use super::*;

const LOCAL: [IpAddr; 1] = [IpAddr::V4(Ipv4Addr::LOCALHOST)];

fn wanted(published: Option<(u16, u16)>) -> PublishedPort {
    PublishedPort {
        host_ip: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        published,
        target: 80,
        protocol: Protocol::Tcp,
        mode: PublishMode::Ingress,
        source_ranges: Default::default(),
    }
}

/// Runs the test in its own network namespace, where no other test can take its ports.
fn in_own_namespace(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let up = std::process::Command::new("ip")
            .args(["link", "set", "lo", "up"])
            .status();
        assert!(up.unwrap().success());
        test();
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}

#[test]
fn a_released_port_is_free_while_a_child_process_still_has_its_socket() {
    in_own_namespace(|| {
        let mut copies = Vec::new();
        // The first socket is only bound; the later ones listen.
        for _ in 0..3 {
            let held = hold(&wanted(Some((8080, 8080))), &LOCAL).unwrap();
            assert!(TcpListener::bind("127.0.0.1:8080").is_err());
            copies.push(held[0].socket.try_clone().unwrap());
        }
    });
}

#[test]
fn other_programs_cannot_bind_a_held_port() {
    in_own_namespace(|| {
        let held = hold(&wanted(None), &LOCAL).unwrap();
        let port = held[0].port.port;
        assert_ne!(port, 0);
        let error = TcpListener::bind(("127.0.0.1", port)).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
        drop(held);
        TcpListener::bind(("127.0.0.1", port)).unwrap();
    });
}

#[test]
fn the_process_that_has_the_port_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    match hold(&wanted(Some((port, port))), &LOCAL) {
        Err(NetworkError::PortInUse {
            owner: PortOwner::Process { pid, .. },
            ..
        }) => {
            assert_eq!(pid, std::process::id());
        }
        Err(error) => panic!("{error:?}"),
        Ok(_) => panic!("held a port that is taken"),
    }
}

#[test]
fn a_range_gives_the_first_free_port() {
    in_own_namespace(|| {
        let _first = TcpListener::bind("127.0.0.1:20000").unwrap();
        let held = hold(&wanted(Some((20000, 20001))), &LOCAL).unwrap();
        assert_eq!(held[0].port.port, 20001);
    });
}

#[test]
fn a_free_port_has_the_same_number_for_both_address_families() {
    in_own_namespace(|| {
        let held = hold(&wanted(None), &host_addresses(None)).unwrap();
        let ports: Vec<&BoundPort> = held.iter().map(|held| &held.port).collect();
        assert_eq!(ports.len(), 2);
        assert_eq!(ports[0].port, ports[1].port);
        // Each family has its own socket, and no other program can bind either port.
        for address in ["127.0.0.1", "::1"] {
            let bound = TcpListener::bind((address, ports[0].port));
            let kind = bound.map_err(|error| error.kind()).unwrap_err();
            assert_eq!(kind, std::io::ErrorKind::AddrInUse, "{address}");
        }
    });
}

#[test]
fn addresses_that_the_host_does_not_have_are_refused() {
    let astray = hold(&wanted(None), &["192.0.2.1".parse().unwrap()]);
    assert!(matches!(astray, Err(NetworkError::NotOurAddress { .. })));
}
