//! TCP clients that reuse a source port while the server changes.

use std::os::fd::AsRawFd as _;

use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, bind, connect, socket};

use super::*;

/// Connects to the host's port 8080, always from the same port.
async fn connect_from_fixed_port(machine: &Process) -> io::Result<TcpStream> {
    let work = || {
        let flags = SockFlag::SOCK_CLOEXEC;
        let client = TcpStream::from(socket(AddressFamily::Inet, SockType::Stream, flags, None)?);
        // This also limits the time to connect.
        client.set_write_timeout(Some(TEST_TIMEOUT))?;
        client.set_read_timeout(Some(TEST_TIMEOUT))?;
        bind(client.as_raw_fd(), &SockaddrIn::new(0, 0, 0, 0, 4000))?;
        connect(client.as_raw_fd(), &SockaddrIn::new(192, 0, 2, 1, 8080))?;
        Ok(client)
    };
    machine.run(work).await
}

#[test]
fn a_former_client_does_not_reach_the_next_container_with_the_same_address() {
    on_a_host(|| async {
        let (networks, _directory) = driver().await;
        let (world, net) = (outside(), network(1));
        networks.ensure(&net).await.unwrap();
        let public = connected(&networks, &net, 2, &[port(None, 8080)]).await;
        let listener = public
            .run(|| TcpListener::bind("0.0.0.0:80"))
            .await
            .unwrap();
        let mut client = connect_from_fixed_port(&world).await.unwrap();
        // Closing a listener resets the connections that it has not accepted.
        drop(listener);
        let reset = client.read(&mut [0]).unwrap_err();
        assert_eq!(reset.kind(), io::ErrorKind::ConnectionReset);
        drop(client);
        networks.disconnect(&public.id).await.unwrap();

        let private = connected(&networks, &net, 2, &[]).await;
        let _server = private.serve("private", 80).await;
        let refused = connect_from_fixed_port(&world).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    });
}
