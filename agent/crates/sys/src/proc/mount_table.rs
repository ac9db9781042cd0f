//! Reads the mount table of the calling thread's mount namespace.
//!
//! Source: proc_pid_mountinfo(5), proc_pid_fdinfo(5).

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub const PATH: &str = "/proc/thread-self/mountinfo";

/// One line of the mount table.
#[derive(Debug, PartialEq, Eq)]
pub struct MountEntry {
    pub id: u64,
    /// The directory that is mounted.
    pub root: Location,
    /// Absolute, with all symbolic links resolved.
    pub mount_point: PathBuf,
    pub is_read_only: bool,
    /// Whether mounts and unmounts under this mount propagate to its peers (mount_namespaces(7)).
    pub is_shared: bool,
    /// The type of the file system, such as `cgroup2`.
    pub file_system: String,
    /// The comma-separated options of the file system, as opposed to the options of this mount.
    pub super_options: String,
}

/// A path within a file system. It is the same through every symbolic link and bind mount.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Location {
    /// `MAJOR:MINOR`.
    device: String,
    path: PathBuf,
}

/// Returns where an absolute path leads. Its last components need not exist yet.
#[cfg(target_os = "linux")]
pub fn locate(path: &std::path::Path) -> io::Result<Location> {
    use std::os::unix::fs::OpenOptionsExt as _;

    let mut options = fs::File::options();
    options
        .read(true)
        .custom_flags(nix::fcntl::OFlag::O_PATH.bits());
    let file = match (options.open(path), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == io::ErrorKind::NotFound => {
            let mut location = locate(parent)?;
            location.path.push(name);
            return Ok(location);
        }
        (opened, _) => opened?,
    };
    let (id, real) = (mount_id(&file)?, real_path(&file)?);
    let mount = read()?.into_iter().find(|it| it.id == id);
    let location = mount.and_then(|mut mount| {
        let below = real.strip_prefix(&mount.mount_point).ok()?;
        mount.root.path.push(below);
        Some(mount.root)
    });
    location.ok_or_else(|| io::Error::other("its mount is not in the mount table"))
}

/// Returns where a path without symbolic links leads according to a mount table, unless its mount is read-only. Unlike
/// [`locate`], this never waits for a file system.
pub fn locate_writable(table: Vec<MountEntry>, path: &std::path::Path) -> Option<Location> {
    let outer = (table.into_iter()).filter(|mount| path.starts_with(&mount.mount_point));
    // Of several mounts at one point, this is the last one, which hides the others.
    let mut mount = outer.max_by_key(|mount| mount.mount_point.components().count())?;
    let below = path.strip_prefix(&mount.mount_point).ok()?;
    mount.root.path.push(below);
    (!mount.is_read_only).then_some(mount.root)
}

/// Returns all mounts, in mount order.
pub fn read() -> io::Result<Vec<MountEntry>> {
    Ok(parse(&fs::read(PATH)?))
}

/// Returns the [`MountEntry::id`] of the mount that contains an open file.
pub fn mount_id(file: impl AsFd) -> io::Result<u64> {
    let number = file.as_fd().as_raw_fd();
    let info = fs::read_to_string(format!("/proc/thread-self/fdinfo/{number}"))?;
    info.lines()
        .find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok())
        .ok_or_else(|| io::Error::other("the kernel reports no mount id"))
}

/// Returns the path of an open file in the form that the mount table uses.
pub fn real_path(file: impl AsFd) -> io::Result<PathBuf> {
    let number = file.as_fd().as_raw_fd();
    fs::read_link(format!("/proc/thread-self/fd/{number}"))
}

/// Parses the text of `/proc/PID/mountinfo`, and skips malformed lines.
pub fn parse(table: &[u8]) -> Vec<MountEntry> {
    let entry = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ');
        let id = std::str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        let text = |field| String::from_utf8_lossy(field).into_owned();
        let path = |field| PathBuf::from(OsString::from_vec(unescape(field)));
        let root = Location {
            device: text(fields.nth(1)?),
            path: path(fields.next()?),
        };
        let mount_point = path(fields.next()?);
        let is_read_only = fields.next()?.starts_with(b"ro");
        let optional_fields = fields.by_ref().take_while(|field| *field != b"-");
        let peer_groups = optional_fields.filter(|field| field.starts_with(b"shared:"));
        let is_shared = peer_groups.count() > 0;
        Some(MountEntry {
            id,
            root,
            mount_point,
            is_read_only,
            is_shared,
            file_system: text(fields.next()?),
            super_options: text(fields.nth(1)?),
        })
    };
    table
        .split(|byte| *byte == b'\n')
        .filter_map(entry)
        .collect()
}

/// Decodes spaces and backslashes, which the kernel writes as `\040` and `\134`.
fn unescape(word: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(word.len());
    let mut rest = word;
    while let Some((first, after)) = rest.split_first() {
        let octal = (*first == b'\\').then(|| after.get(..3)).flatten();
        let value =
            octal.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        match value {
            Some(value) => {
                bytes.push(value);
                rest = after.get(3..).unwrap_or_default();
            }
            None => {
                bytes.push(*first);
                rest = after;
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_escaped_mount_points_and_their_propagation() {
        let table = b"36 35 98:0 / /mnt/a\\040b rw master:2 shared:7 - ext4 /dev/x rw
37 36 98:0 / /mnt/a\\134c rw master:7 - tmpfs shared:1 rw
broken
";
        let entry = |id, path: &str, is_shared, file_system: &str| MountEntry {
            id,
            root: Location {
                device: "98:0".to_owned(),
                path: "/".into(),
            },
            mount_point: path.into(),
            is_read_only: false,
            is_shared,
            file_system: file_system.to_owned(),
            super_options: "rw".to_owned(),
        };
        let expected = [
            entry(36, "/mnt/a b", true, "ext4"),
            entry(37, "/mnt/a\\c", false, "tmpfs"),
        ];
        assert_eq!(parse(table), expected);
    }
}
