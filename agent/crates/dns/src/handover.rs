//! What the node opens for a container and passes to the DNS server [process](super::process), which lacks the
//! privileges to enter a namespace.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use nix::sys::socket::MsgFlags;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::time::timeout;
use wharfie_sys::namespace::NetworkNamespace;
use wharfie_sys::packet;

use super::redirect;

/// The same address as Docker's embedded DNS server.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
const PORT: u16 = 53;

/// Candidate ports; the server listens on the first free one. IANA has assigned none of them, so no
/// program in the container needs them.
const LISTEN_PORTS: [u16; 7] = [4, 6, 8, 10, 12, 14, 16];

const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Handover {
    pub(super) sockets: Sockets,
    pub(super) process: WatchedProcess,
}

/// Sockets in the container's namespace.
pub(super) struct Sockets {
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
}

/// The open `/proc/PID/stat` of a process or a thread. Unlike its ID, it never comes to mean another one.
pub(super) struct WatchedProcess(File);

impl Handover {
    /// Binds in the network namespace of `pid`, and redirects port 53 to these sockets.
    pub(super) async fn open(pid: u32) -> io::Result<Self> {
        let process = WatchedProcess(File::open(format!("/proc/{pid}/task/{pid}/stat"))?);
        let sockets = NetworkNamespace::of(pid)?.run(Sockets::bind).await?;
        Ok(Self { sockets, process })
    }

    pub(super) async fn send(self, stream: &UnixStream) -> io::Result<()> {
        let Sockets { udp, tcp } = &self.sockets;
        let descriptors = [udp.as_fd(), tcp.as_fd(), self.process.0.as_fd()];
        let send = || {
            Ok(packet::send(
                stream,
                b"\n",
                &descriptors,
                MsgFlags::empty(),
            )?)
        };
        timeout(TIMEOUT, stream.async_io(Interest::WRITABLE, send)).await?
    }

    pub(super) async fn receive(stream: &UnixStream) -> io::Result<Self> {
        let receive = || Ok(packet::receive(stream, MsgFlags::empty())?);
        let packet = timeout(TIMEOUT, stream.async_io(Interest::READABLE, receive)).await??;
        let descriptors = packet.ok_or(io::ErrorKind::UnexpectedEof)?.descriptors;
        let [udp, tcp, process] =
            <[OwnedFd; 3]>::try_from(descriptors).map_err(|_| io::ErrorKind::InvalidData)?;
        let (udp, tcp) = (udp.into(), tcp.into());
        Ok(Self {
            sockets: Sockets { udp, tcp },
            process: WatchedProcess(process.into()),
        })
    }
}

impl Sockets {
    fn bind() -> io::Result<Self> {
        let first_free = LISTEN_PORTS
            .into_iter()
            .find_map(|port| match Self::bind_to(port) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => None,
                bound => Some((port, bound)),
            });
        let (port, bound) = first_free.ok_or(io::ErrorKind::AddrInUse)?;
        let sockets = bound?;
        redirect::redirect_port(ADDRESS, PORT, port)?;
        sockets.udp.set_nonblocking(true)?;
        sockets.tcp.set_nonblocking(true)?;
        Ok(sockets)
    }

    fn bind_to(port: u16) -> io::Result<Self> {
        Ok(Self {
            udp: UdpSocket::bind((ADDRESS, port))?,
            tcp: TcpListener::bind((ADDRESS, port))?,
        })
    }
}

impl WatchedProcess {
    /// Returns whether it has exited and was reaped. Source: proc_pid_stat(5).
    pub(super) fn is_gone(&self) -> bool {
        let read = self.0.read_at(&mut [0], 0);
        read.is_err_and(|error| error.raw_os_error() == Some(libc::ESRCH))
    }
}
