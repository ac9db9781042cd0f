//! Finds the sockets that a host listens on, in its own and its containers' network namespaces.
//!
//! Source: proc_net(5).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use crate::support::Host;

/// The states of a listening TCP socket, and of a UDP or raw socket that accepts any sender.
const TCP_LISTEN: &str = "0A";
const TCP_CLOSE: &str = "07";
/// The flags of a listening Unix socket, and the type of one for datagrams.
const UNIX_LISTENING: &str = "00010000";
const UNIX_DATAGRAM: &str = "0002";

/// Returns names such as `tcp 0.0.0.0:80`, `unix dns` and `container udp 127.0.0.11:4`.
///
/// Nothing but wharfie runs on a test host, so all its sockets count, including the kernel's tunnel sockets. In a
/// container, only those count that a process of the host holds.
pub(super) fn of(host: &Host) -> BTreeSet<String> {
    let processes = processes();
    let mounts = namespace(host.pid(), "mnt");
    let own: BTreeSet<u64> = (processes.keys().copied())
        .filter(|pid| namespace(*pid, "mnt") == mounts)
        .collect();
    let held: BTreeSet<String> = own.iter().copied().flat_map(held_inodes).collect();
    let family =
        (processes.iter()).filter(|(pid, parent)| own.contains(pid) || own.contains(parent));
    let networks: BTreeMap<_, _> = family
        .map(|(pid, _)| (namespace(*pid, "net"), *pid))
        .collect();
    let mut found = BTreeSet::new();
    for (network, pid) in networks {
        if network == namespace(host.pid(), "net") {
            found.extend(listening(host.pid()).map(|(_, name)| name));
        } else {
            let sockets = listening(pid).filter(|(inode, _)| held.contains(inode));
            found.extend(sockets.map(|(_, name)| format!("container {name}")));
        }
    }
    found
}

/// Returns the parent of each process.
fn processes() -> BTreeMap<u64, u64> {
    let with_parent = |entry: fs::DirEntry| {
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let parent = stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()?;
        Some((entry.file_name().to_str()?.parse().ok()?, parent))
    };
    let entries = fs::read_dir("/proc").unwrap().flatten();
    entries.filter_map(with_parent).collect()
}

/// Returns `None` if the process has exited.
fn namespace(pid: u64, kind: &str) -> Option<std::path::PathBuf> {
    fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok()
}

fn held_inodes(pid: u64) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).into_iter();
    entries.flatten().flatten().filter_map(|entry| {
        let target = fs::read_link(entry.path()).ok()?;
        let inode = target.to_str()?.strip_prefix("socket:[")?;
        Some(inode.trim_end_matches(']').to_owned())
    })
}

/// Returns the inode and the name of each listening socket in the network namespace of a process.
fn listening(pid: u64) -> impl Iterator<Item = (String, String)> {
    let files = ["tcp", "tcp6", "udp", "udp6", "raw", "raw6", "unix"].into_iter();
    files.flat_map(move |file| {
        let path = format!("/proc/{pid}/net/{file}");
        let text = fs::read_to_string(&path).unwrap_or_else(|error| {
            let lacks_ipv6 = file.ends_with('6') && error.kind() == std::io::ErrorKind::NotFound;
            let has_exited = namespace(pid, "net").is_none();
            assert!(lacks_ipv6 || has_exited, "cannot read {path}: {error}");
            String::new()
        });
        let protocol = file.trim_end_matches('6');
        let lines = text.lines().skip(1);
        lines
            .filter_map(|line| parse(protocol, line))
            .collect::<Vec<_>>()
    })
}

fn parse(protocol: &str, line: &str) -> Option<(String, String)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (inode, name) = match (protocol, &fields[..]) {
        (
            "unix",
            [_, _, _, UNIX_LISTENING, _, _, inode, path]
            | [_, _, _, _, UNIX_DATAGRAM, _, inode, path],
        ) => (inode, unix_name(path)),
        ("tcp", [_, local, _, TCP_LISTEN, _, _, _, _, _, inode, ..])
        | ("udp" | "raw", [_, local, _, TCP_CLOSE, _, _, _, _, _, inode, ..]) => {
            (inode, address(local).to_string())
        }
        _ => return None,
    };
    Some(((*inode).to_owned(), format!("{protocol} {name}")))
}

/// Returns the stem of the file, since a socket may be bound through a descriptor or under a temporary extension. An
/// abstract socket has no file permissions, and keeps its `@`.
fn unix_name(path: &str) -> String {
    match Path::new(path).file_stem() {
        Some(stem) if !path.starts_with('@') => stem.to_string_lossy().into_owned(),
        _ => path.to_owned(),
    }
}

/// Parses an address, which the kernel prints as 32-bit words in the machine's byte order.
fn address(text: &str) -> SocketAddr {
    let (ip, port) = text.split_once(':').unwrap();
    let word = |start| u32::from_str_radix(&ip[start..start + 8], 16).unwrap();
    let words = (0..ip.len()).step_by(8).map(word);
    let bytes: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).unwrap()),
    };
    SocketAddr::new(ip, u16::from_str_radix(port, 16).unwrap())
}
