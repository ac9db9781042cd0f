//! Reads the files in `/proc`, with one parser for each format.
//!
//! | module | file |
//! |---|---|
//! | [`cpu`] | `/proc/stat` |
//! | [`memory`] | `/proc/meminfo`, and the memory in `/proc/self/status` |
//! | [`process`] | `/proc/PID/stat` |
//! | [`mount_table`] | `/proc/PID/mountinfo` |
//! | [`interface_counters`] | `/proc/PID/net/dev` |
//! | [`routes`] | `/proc/PID/net/route` |
//! | [`sockets`] | `/proc/PID/net/tcp`, `udp` and their IPv6 versions |

pub mod cpu;
pub mod interface_counters;
pub mod memory;
pub mod mount_table;
pub mod process;
#[cfg(target_os = "linux")]
pub mod routes;
pub mod sockets;

use std::os::fd::{AsFd, AsRawFd as _};
use std::path::PathBuf;
use std::{fs, io};

/// Returns a path to an open file, for system calls that take no descriptor, or none that was opened with `O_PATH`.
/// The path is valid only as long as the file stays open.
pub fn descriptor_path(file: &impl AsFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_fd().as_raw_fd()).into()
}

/// Reads and parses a file. A file that does not parse is an error of the kind `InvalidData`.
fn read<T>(path: &str, parse: impl FnOnce(&str) -> Option<T>) -> io::Result<T> {
    // The name of a process can be any bytes.
    parse(&String::from_utf8_lossy(&fs::read(path)?)).ok_or_else(|| {
        let message = format!("{path} has an unexpected format");
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}
