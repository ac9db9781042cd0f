//! Finds the process that has bound a port, from `/proc`. Used only to explain an error.

use std::fs;
use std::net::IpAddr;

use wharfie_model::container::Protocol;
use wharfie_model::id::ContainerId;
use wharfie_sys::host_network;
use wharfie_sys::proc::process::process_ids;
use wharfie_sys::proc::sockets;

/// The container or process that has bound a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortOwner {
    Container(ContainerId),
    Process {
        pid: u32,
        name: String,
    },
    /// The port is in use, but no process was found, for example because it is in another namespace.
    Unknown,
}

/// Returns the PID and name of the process with a socket on this port.
///
/// Returns `None` if there is no such process, or if its files cannot be read.
pub(super) fn find(address: IpAddr, port: u16, protocol: Protocol) -> Option<(u32, String)> {
    let kind = protocol.as_str();
    let inode = [
        host_network::table(kind),
        host_network::table(&format!("{kind}6")),
    ]
    .iter()
    .find_map(|path| find_inode(&fs::read_to_string(path).ok()?, address, port))?;
    find_process(&format!("socket:[{inode}]"))
}

/// The inode of the first socket with this port in a table of `/proc/net`.
fn find_inode(table: &str, address: IpAddr, port: u16) -> Option<u64> {
    let overlaps = |local: IpAddr| {
        address.is_unspecified() || local.is_unspecified() || local == address.to_canonical()
    };
    sockets::parse(table)
        .filter(|socket| socket.port == port && overlaps(socket.address))
        .find_map(|socket| socket.inode)
}

fn find_process(link: &str) -> Option<(u32, String)> {
    for pid in process_ids() {
        let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd")) else {
            continue;
        };
        let found = files
            .flatten()
            .any(|file| fs::read_link(file.path()).is_ok_and(|target| target.as_os_str() == link));
        if found {
            let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            return Some((pid, name.trim().to_owned()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4242 1 0000000000000000 100 0 0 10 0
   1: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4343 1 0000000000000000 100 0 0 10 0
   2: 0100007F:1F91 0100007F:1F92 06 00000000:00000000 00:00000000 00000000     0        0 0 1 0000000000000000 100 0 0 10 0
";

    #[test]
    fn finds_the_conflicting_socket() {
        let check = |address: [u8; 4], port, expected| {
            assert_eq!(
                find_inode(TABLE, IpAddr::from(address), port),
                expected,
                "{address:?}:{port}"
            );
        };
        check([127, 0, 0, 1], 8080, Some(4242));
        check([0, 0, 0, 0], 8080, Some(4242));
        check([10, 0, 0, 1], 8080, None);
        check([10, 0, 0, 1], 80, Some(4343));
        check([127, 0, 0, 1], 8081, None);
        check([127, 0, 0, 1], 9, None);
        let six = "  sl  local_address\n   0: 00000000000000000000000001000000:1F90 00000000000000000000000000000000:0000 0A 0:0 0:0 0 0 0 7 1\n";
        let local = std::net::Ipv6Addr::LOCALHOST.into();
        assert_eq!(find_inode(six, local, 8080), Some(7));
        assert_eq!(find_inode(six, "fd00::1".parse().unwrap(), 8080), None);
    }
}
