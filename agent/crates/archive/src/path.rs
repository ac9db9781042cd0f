//! Cleans a path in a container as Docker does, and opens it without leaving the root.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{FileStat, Mode, SFlag};

use super::Root;

#[derive(Clone, Debug)]
pub struct ContainerPath {
    /// The path as the client wrote it, for messages.
    pub original: String,
    /// Absolute, without `.` and `..`.
    pub cleaned: PathBuf,
    pub(crate) ending: Ending,
}

/// The ending of a path: `/etc`, `/etc/` or `/etc/.`. A symlink is only followed for the last two,
/// and the last one means the contents of the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Name,
    Slash,
    Dot,
}

impl ContainerPath {
    pub fn new(text: &str) -> Self {
        let mut path = PathBuf::from("/");
        for part in text.split('/') {
            match part {
                "" | "." => {}
                ".." => {
                    path.pop();
                }
                name => path.push(name),
            }
        }
        let ending = if text == "." || text.ends_with("/.") {
            Ending::Dot
        } else if text.ends_with('/') {
            Ending::Slash
        } else {
            Ending::Name
        };
        Self {
            original: text.to_owned(),
            cleaned: path,
            ending,
        }
    }

    /// Opens the file with `O_PATH`; follows a symlink in the last component only if the ending says so.
    pub fn open(&self, root: &Root) -> nix::Result<OwnedFd> {
        match (self.ending, self.cleaned.parent(), self.cleaned.file_name()) {
            (Ending::Name, Some(parent), Some(name)) => {
                let parent = root.open(parent, OFlag::O_PATH | OFlag::O_DIRECTORY)?;
                let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
                openat(parent, name, flags, Mode::empty())
            }
            _ => root.open(&self.cleaned, OFlag::O_PATH | OFlag::O_DIRECTORY),
        }
    }
}

pub fn file_type(stat: &FileStat) -> SFlag {
    SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits())
}

/// Returns the last component, or the kernel's error for a path that has none.
pub(crate) fn file_name(path: &Path) -> nix::Result<&std::ffi::OsStr> {
    path.file_name().ok_or(Errno::EINVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, path: &str, ending: Ending) {
        let parsed = ContainerPath::new(text);
        assert_eq!(
            (parsed.cleaned.to_str(), parsed.ending),
            (Some(path), ending)
        );
    }

    #[test]
    fn a_path_never_climbs_above_the_root() {
        check("/etc/passwd", "/etc/passwd", Ending::Name);
        check("../../etc/../../x", "/x", Ending::Name);
        check("etc/", "/etc", Ending::Slash);
        check("/etc/.", "/etc", Ending::Dot);
        check("/..", "/", Ending::Name);
        check(".", "/", Ending::Dot);
    }
}
