//! Tells how long the TCP connections of the current network namespace have been idle.
//!
//! Sources: sock_diag(7); `struct tcp_info` in the kernel's `include/uapi/linux/tcp.h`.

use std::io;
use std::time::Duration;

use nix::sys::socket::SockProtocol;

use crate::nfnetlink;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_INFO: u16 = 2;
const SOCKET_ID_BYTES: usize = 48;
/// The offset of `sdiag_protocol`, after the netlink header and the family.
const PROTOCOL_AT: usize = 17;
/// Offsets in `struct inet_diag_msg`, without its first four bytes.
const RECEIVE_QUEUE_AT: usize = 52;
const SEND_QUEUE_AT: usize = 56;
const ATTRIBUTES_AT: usize = 68;
/// Offsets in `struct tcp_info`.
const LAST_SENT_AT: usize = 44;
const LAST_RECEIVED_AT: usize = 52;
const DATA_SEGMENTS_IN_AT: usize = 152;
const DATA_SEGMENTS_OUT_AT: usize = 156;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// The local port.
    pub port: u16,
    /// The time since the last data. `None` if data is queued, or if the peer has had no answer to its last data.
    pub idle_for: Option<Duration>,
}

/// Lists the connections in the given kernel states.
///
/// # Errors
///
/// Fails if the kernel lacks `tcp_diag`.
pub fn connections(states: &[u8]) -> io::Result<Vec<Connection>> {
    let socket = nfnetlink::open_for(SockProtocol::NetlinkSockDiag)?;
    let states = states.iter().fold(0_u32, |mask, state| mask | 1 << state);
    let filter = [&states.to_ne_bytes()[..], &[0; SOCKET_ID_BYTES]].concat();
    let mut all = Vec::new();
    for family in [libc::AF_INET, libc::AF_INET6] {
        let mut request = nfnetlink::request(
            SOCK_DIAG_BY_FAMILY,
            libc::NLM_F_DUMP,
            family as u8,
            0,
            &filter,
        );
        request[PROTOCOL_AT..][..2]
            .copy_from_slice(&[libc::IPPROTO_TCP as u8, 1 << (INET_DIAG_INFO - 1)]);
        for message in nfnetlink::collect(&socket, &request)? {
            let port = message.first_chunk().ok_or(io::ErrorKind::InvalidData)?;
            all.push(Connection {
                port: u16::from_be_bytes(*port),
                idle_for: idle_time(&message),
            });
        }
    }
    Ok(all)
}

fn idle_time(message: &[u8]) -> Option<Duration> {
    let number =
        |bytes: &[u8], at: usize| Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?));
    let info = nfnetlink::find(message.get(ATTRIBUTES_AT..)?, INET_DIAG_INFO)?;
    let (sent, received) = (number(info, LAST_SENT_AT)?, number(info, LAST_RECEIVED_AT)?);
    let is_answered = number(info, DATA_SEGMENTS_IN_AT)? == 0
        || number(info, DATA_SEGMENTS_OUT_AT)? > 0 && sent <= received;
    let is_flushed =
        number(message, RECEIVE_QUEUE_AT)? == 0 && number(message, SEND_QUEUE_AT)? == 0;
    (is_answered && is_flushed).then(|| Duration::from_millis(sent.min(received).into()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_is_not_idle_while_a_request_is_open() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).unwrap();
        let mut server = listener.accept().unwrap().0;
        let is_idle = || {
            // Longer than a delayed acknowledgment.
            std::thread::sleep(Duration::from_millis(400));
            let all = connections(&[1]).unwrap();
            all.iter()
                .find(|it| it.port == address.port())
                .unwrap()
                .idle_for
                > Some(Duration::from_millis(300))
        };
        for _ in 0..2 {
            assert!(is_idle());
            client.write_all(b"?").unwrap();
            server.read_exact(&mut [0]).unwrap();
            assert!(!is_idle());
            server.write_all(b"!").unwrap();
        }
    }
}
