//! Describes a file in a container the way Docker does.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use nix::fcntl::{OFlag, readlinkat};
use nix::sys::stat::{FileStat, SFlag, fstat};
use wharfie_api_types::docker::path_stat::PathStat;
use wharfie_archive::Root;
use wharfie_archive::path::{ContainerPath, file_type};
use wharfie_model::time::Timestamp;
use wharfie_sys::time_format;

/// Describes the file at a path.
pub(super) fn stat(path: &ContainerPath, root: &Root) -> nix::Result<PathStat> {
    let file = path.open(root)?;
    let stat = fstat(&file)?;
    let name = match path.cleaned.file_name() {
        Some(name) => name.to_string_lossy().into_owned(),
        None => "/".to_owned(),
    };
    let link_target = match file_type(&stat) {
        SFlag::S_IFLNK => link_target(path, root, &file)?,
        _ => String::new(),
    };
    let seconds = u64::try_from(stat.st_mtime).unwrap_or(0);
    let modified_at = Timestamp::from_nanos(seconds.saturating_mul(1_000_000_000));
    Ok(PathStat {
        name,
        size: stat.st_size,
        mode: go_mode(&stat),
        mtime: time_format::rfc3339(modified_at),
        link_target,
    })
}

/// Returns the target of a symlink as an absolute path in the container. A target that does not
/// exist is resolved lexically.
fn link_target(link_path: &ContainerPath, root: &Root, link: &OwnedFd) -> nix::Result<String> {
    let target = root.open(&link_path.cleaned, OFlag::O_PATH);
    let path = match target.ok().and_then(|target| root.path_of(&target)) {
        Some(path) => path,
        None => {
            let target = readlinkat(link.as_fd(), "")?;
            let parent = link_path.cleaned.parent().unwrap_or(Path::new("/"));
            ContainerPath::new(&parent.join(target).to_string_lossy()).cleaned
        }
    };
    Ok(path.to_string_lossy().into_owned())
}

/// Converts the mode to Go's `os.FileMode`, which Docker clients decode.
fn go_mode(stat: &FileStat) -> u32 {
    let type_bits = match file_type(stat) {
        SFlag::S_IFDIR => PathStat::DIRECTORY,
        SFlag::S_IFLNK => PathStat::SYMLINK,
        SFlag::S_IFBLK => PathStat::DEVICE,
        SFlag::S_IFCHR => PathStat::DEVICE | PathStat::CHAR_DEVICE,
        SFlag::S_IFIFO => PathStat::NAMED_PIPE,
        SFlag::S_IFSOCK => PathStat::SOCKET,
        _ => 0,
    };
    // The setuid, setgid and sticky bits, in Unix and in Go.
    [(0o4000, 23), (0o2000, 22), (0o1000, 20)]
        .iter()
        .filter(|(unix_bit, _)| stat.st_mode & unix_bit != 0)
        .fold(type_bits | (stat.st_mode & 0o777), |mode, (_, go_shift)| {
            mode | 1 << go_shift
        })
}
