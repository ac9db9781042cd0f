//! Drops the privileges of the ingress process, which parses untrusted TLS and HTTP.
//!
//! It keeps its sockets, sees only its access log directory, and may still bind ports below 1024,
//! because another program may still hold port 80 when the ingress starts.

use std::io;
use std::os::unix::fs::{chroot, lchown};
use std::path::Path;

use wharfie_sys::companion::Confine;
use wharfie_sys::host_network;

/// The user and the group of the process. Neither Debian nor systemd allocates this id, and unlike `nobody` it is not shared
/// with other programs.
const ID: u32 = 65520;

/// Enters the directory of the access log, and drops all other privileges. The caller must be the only thread.
///
/// The ingress of a rootless node has no privileges on the host, and stays the node's user.
pub(super) fn drop_all(log_directory: &Path, confine: Confine) -> io::Result<()> {
    std::env::set_current_dir(log_directory)?;
    if host_network::is_rootless() {
        return Ok(());
    }
    chroot(".")?;
    lchown(".", Some(ID), Some(ID))?;
    confine(ID, &["CAP_NET_BIND_SERVICE"])
}
