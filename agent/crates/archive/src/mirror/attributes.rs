//! Gives a file the attributes of another. It sets only those that differ, since each call changes the
//! file's change time.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::Path;

use nix::fcntl::AT_FDCWD;
use nix::sys::stat::{SFlag, UtimensatFlags, fstat, utimensat};
use nix::sys::time::TimeSpec;
use wharfie_sys::proc::descriptor_path;
use wharfie_sys::xattrs::{belongs_to_volume, if_supported};

use crate::path::file_type;

/// Both files may be opened with `O_PATH`. The path of such a descriptor leads to a symlink itself.
pub(super) fn copy(source: &OwnedFd, copy: &OwnedFd) -> io::Result<()> {
    let (wanted, found, path) = (fstat(source)?, fstat(copy)?, descriptor_path(copy));
    // This comes first, because it clears setuid bits and capabilities.
    if (found.st_uid, found.st_gid) != (wanted.st_uid, wanted.st_gid) {
        chown(&path, Some(wanted.st_uid), Some(wanted.st_gid))?;
    }
    if file_type(&wanted) != SFlag::S_IFLNK {
        let mut old = extended(&path)?;
        for (name, value) in extended(&descriptor_path(source))? {
            if old.remove(&name).as_ref() != Some(&value) {
                xattr::set_deref(&path, name, &value)?;
            }
        }
        old.keys()
            .try_for_each(|name| xattr::remove_deref(&path, name))?;
        if fstat(copy)?.st_mode != wanted.st_mode {
            fs::set_permissions(&path, Permissions::from_mode(wanted.st_mode))?;
        }
    }
    if (found.st_mtime, found.st_mtime_nsec) != (wanted.st_mtime, wanted.st_mtime_nsec) {
        let time = TimeSpec::new(wanted.st_mtime, wanted.st_mtime_nsec);
        utimensat(AT_FDCWD, &path, &time, &time, UtimensatFlags::FollowSymlink)?;
    }
    Ok(())
}

fn extended(path: &Path) -> io::Result<BTreeMap<OsString, Vec<u8>>> {
    let mut all = BTreeMap::new();
    for name in if_supported(xattr::list_deref(path))?.into_iter().flatten() {
        if belongs_to_volume(name.as_bytes())
            && let Some(value) = xattr::get_deref(path, &name)?
        {
            all.insert(name, value);
        }
    }
    Ok(all)
}
