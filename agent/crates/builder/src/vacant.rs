//! Determines whether a copy can bypass the overlay and write directly into the sandbox's writable
//! layer.
//!
//! That is faster, and gives the same result if the target is vacant, meaning a nonexistent file or
//! an empty directory. In that case nothing in the lower layers is replaced, merged or followed.

use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag};
use nix::sys::stat::{fstatat, futimens};
use nix::sys::time::TimeSpec;
use wharfie_archive::Root;
use wharfie_archive::walk::names;

/// Returns a vacant target's path with symlinks resolved, or `None` if the target is not vacant.
/// The directory that receives the files must exist in the overlay `root`. Afterward it also exists
/// in the writable layer.
pub(super) fn resolve(root: &Root, target: &Path, is_directory: bool) -> Option<PathBuf> {
    let open = |path| root.open(path, OFlag::O_RDONLY | OFlag::O_DIRECTORY).ok();
    let (directory, name) = if is_directory {
        names(open(target)?).ok().filter(Vec::is_empty)?;
        (open(target)?, None)
    } else {
        let (directory, name) = (open(target.parent()?)?, target.file_name()?);
        let existing = fstatat(&directory, name, AtFlags::AT_SYMLINK_NOFOLLOW);
        existing.err().filter(|errno| *errno == Errno::ENOENT)?;
        (directory, Some(name))
    };
    // Any change makes overlayfs copy a directory up. The new files would change its time anyway.
    futimens(&directory, &TimeSpec::UTIME_OMIT, &TimeSpec::UTIME_NOW).ok()?;
    let mut resolved = root.path_of(&directory)?;
    resolved.extend(name);
    Some(resolved)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_missing_files_and_empty_directories_are_vacant() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir_all(path("full/empty")).unwrap();
        std::os::unix::fs::symlink("/full", path("link")).unwrap();
        std::os::unix::fs::symlink("nowhere", path("dangling")).unwrap();
        let root = Root::of_host(directory.path()).unwrap();
        for (target, is_directory, expected) in [
            ("/link/empty", true, Some("/full/empty")),
            ("/link/new", false, Some("/full/new")),
            ("/new", false, Some("/new")),
            ("/full", true, None),
            ("/full/empty", false, None),
            ("/dangling", false, None),
        ] {
            let resolved = resolve(&root, Path::new(target), is_directory);
            assert_eq!(resolved, expected.map(PathBuf::from), "{target}");
        }
    }
}
