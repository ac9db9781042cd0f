//! Messages with attached file descriptors, over Unix sockets.
//!
//! Source: unix(7), `SCM_RIGHTS`.

use std::io::{IoSlice, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, UnixAddr, recvmsg, sendmsg};
use serde::de::DeserializeOwned;

/// Maximum message size.
pub const MAX_PACKET_BYTES: usize = 256 * 1024;
/// Maximum number of descriptors per message: a program's three standard streams.
const MAX_DESCRIPTORS: usize = 3;

/// A received message.
pub struct Packet {
    pub bytes: Vec<u8>,
    pub descriptors: Vec<OwnedFd>,
}

impl Packet {
    /// Parses the message.
    ///
    /// # Errors
    ///
    /// `EBADMSG` if it is not a valid message of type `T`.
    pub fn parse<T: DeserializeOwned>(&self) -> nix::Result<T> {
        serde_json::from_slice(&self.bytes).map_err(|_| Errno::EBADMSG)
    }
}

pub fn send(
    socket: impl AsFd,
    bytes: &[u8],
    descriptors: &[BorrowedFd<'_>],
    flags: MsgFlags,
) -> nix::Result<()> {
    let numbers: Vec<RawFd> = descriptors.iter().map(AsRawFd::as_raw_fd).collect();
    let rights = [ControlMessage::ScmRights(&numbers)];
    let control = if numbers.is_empty() {
        &[][..]
    } else {
        &rights[..]
    };
    sendmsg::<UnixAddr>(
        socket.as_fd().as_raw_fd(),
        &[IoSlice::new(bytes)],
        control,
        flags | MsgFlags::MSG_NOSIGNAL,
        None,
    )
    .map(drop)
}

/// Receives the next message. Returns `None` if the peer has closed the connection, and all of its
/// messages have been received.
pub fn receive(socket: impl AsFd, flags: MsgFlags) -> nix::Result<Option<Packet>> {
    match receive_once(&socket, flags) {
        // The peer has closed the connection without reading all input. Linux reports that once,
        // ahead of the messages that are still queued.
        Err(Errno::ECONNRESET) => receive_once(&socket, flags),
        received => received,
    }
}

fn receive_once(socket: impl AsFd, flags: MsgFlags) -> nix::Result<Option<Packet>> {
    let mut bytes = vec![0; MAX_PACKET_BYTES];
    let mut space = nix::cmsg_space!([RawFd; MAX_DESCRIPTORS]);
    let (length, descriptors, truncated) = {
        let mut slices = [IoSliceMut::new(&mut bytes)];
        let message = recvmsg::<UnixAddr>(
            socket.as_fd().as_raw_fd(),
            &mut slices,
            Some(&mut space),
            flags | MsgFlags::MSG_CMSG_CLOEXEC,
        )?;
        let mut descriptors = Vec::new();
        for control in message.cmsgs()? {
            if let ControlMessageOwned::ScmRights(numbers) = control {
                descriptors.extend(numbers.into_iter().map(into_owned));
            }
        }
        let truncated = message
            .flags
            .intersects(MsgFlags::MSG_TRUNC | MsgFlags::MSG_CTRUNC);
        (message.bytes, descriptors, truncated)
    };
    if truncated {
        return Err(Errno::EMSGSIZE);
    }
    if length == 0 {
        return Ok(None);
    }
    bytes.truncate(length);
    bytes.shrink_to_fit();
    Ok(Some(Packet { bytes, descriptors }))
}

#[allow(unsafe_code)]
fn into_owned(number: RawFd) -> OwnedFd {
    // SAFETY: SCM_RIGHTS has just created this descriptor, and no other code knows its number.
    unsafe { OwnedFd::from_raw_fd(number) }
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};

    use super::*;

    /// Linux 7.3 reports `ECONNRESET` first; see `findings/seqpacket-reset-overtakes-queued-messages.sh`.
    #[test]
    fn receives_the_last_messages_of_a_peer_that_left_input_unread() {
        let (family, kind) = (AddressFamily::Unix, SockType::SeqPacket);
        let (ours, peer) = socketpair(family, kind, None, SockFlag::SOCK_CLOEXEC).unwrap();
        let flags = MsgFlags::MSG_DONTWAIT;
        send(&ours, b"unread", &[], flags).unwrap();
        send(&peer, b"last", &[], flags).unwrap();
        drop(peer);
        assert_eq!(receive(&ours, flags).unwrap().unwrap().bytes, b"last");
        assert!(receive(&ours, flags).unwrap().is_none());
    }
}
