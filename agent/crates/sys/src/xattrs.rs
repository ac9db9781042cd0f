//! Reads the extended attributes that image layers carry.
//!
//! Also tells the extended attributes of a file from those of its host, and names those of overlayfs, which differ without root.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::Path;

use xattr::FileExt as _;

use super::namespace::in_user_namespace;

/// The attribute with a file's capabilities.
pub const CAPABILITY: &str = "security.capability";

/// Extended attributes, by name.
pub type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// True for an attribute that image layers carry: capabilities, ACLs and user attributes. Packing, unpacking, copying and
/// comparing layers all use this definition.
pub fn belongs_to_layer(name: &[u8]) -> bool {
    name == CAPABILITY.as_bytes()
        || name.starts_with(b"user.") && !is_user_overlay(name)
        || name.starts_with(b"system.posix_acl_")
}

/// The attributes of a file that [belong to a layer](belongs_to_layer). Does not follow a final symlink.
pub fn of_path(path: &Path) -> io::Result<Xattrs> {
    read(xattr::list(path), |name| xattr::get(path, name))
}

/// Like [`of_path`], for an open file.
pub fn of_file(file: &File) -> io::Result<Xattrs> {
    read(file.list_xattr(), |name| file.get_xattr(name))
}

/// Like [`of_path`], for a descriptor that was opened with `O_PATH`.
pub fn of_descriptor(file: BorrowedFd<'_>) -> io::Result<Xattrs> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    read(xattr::list_deref(&path), |name| {
        xattr::get_deref(&path, name)
    })
}

/// The names of all attributes of a file. Does not follow a final symlink.
pub fn names(path: &Path) -> io::Result<Vec<OsString>> {
    Ok(Vec::from_iter(
        if_supported(xattr::list(path))?.into_iter().flatten(),
    ))
}

/// The value of [`CAPABILITY`]. Does not follow a final symlink.
pub fn capability(path: &Path) -> io::Result<Option<Vec<u8>>> {
    Ok(if_supported(xattr::get(path, CAPABILITY))?.flatten())
}

/// Sets the layer attributes of a symlink, FIFO or device, which cannot be opened. Linux has no user attributes for these.
pub fn set_on_node(parent: BorrowedFd<'_>, name: &OsStr, all: &Xattrs) -> io::Result<()> {
    for (key, value) in all {
        if belongs_to_layer(key) && !key.starts_with(b"user.") {
            let path = Path::new(&format!("/proc/self/fd/{}", parent.as_raw_fd())).join(name);
            if_supported(xattr::set(path, OsStr::from_bytes(key), value))?;
        }
    }
    Ok(())
}

/// A name as part of a PAX key, which ends at the first `=`. GNU tar 1.34 uses these escapes; image layers have none.
pub fn escape_name(name: &[u8]) -> Vec<u8> {
    let escaped = name.iter().flat_map(|byte| match byte {
        b'%' => b"%25",
        b'=' => b"%3D",
        byte => std::slice::from_ref(byte),
    });
    escaped.copied().collect()
}

/// Undoes [`escape_name`]. Any other `%` stays.
pub fn unescape_name(mut escaped: &[u8]) -> Vec<u8> {
    let mut name = Vec::new();
    loop {
        let (byte, rest) = match escaped {
            [b'%', b'2', b'5', rest @ ..] => (b'%', rest),
            [b'%', b'3', b'D', rest @ ..] => (b'=', rest),
            [byte, rest @ ..] => (*byte, rest),
            [] => return name,
        };
        name.push(byte);
        escaped = rest;
    }
}

/// `None` on a file system without extended attributes.
pub fn if_supported<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(None),
        result => result.map(Some),
    }
}

fn read(
    names: io::Result<xattr::XAttrs>,
    get: impl Fn(&OsStr) -> io::Result<Option<Vec<u8>>>,
) -> io::Result<Xattrs> {
    let mut all = Xattrs::new();
    for name in if_supported(names)?.into_iter().flatten() {
        if belongs_to_layer(name.as_bytes())
            && let Some(value) = get(&name)?
        {
            all.insert(name.into_vec(), value);
        }
    }
    Ok(all)
}

/// True for an attribute that a copy of the file has on another host, too: capabilities, access lists, those of users.
/// Those of overlayfs and SELinux labels belong to the host.
pub fn belongs_to_file(name: &[u8]) -> bool {
    !name.starts_with(b"trusted.") && name != b"security.selinux" && !is_user_overlay(name)
}

/// True for an attribute that the backup of a volume has. A volume may hold the layers of another container engine, whose
/// removed files would come back without the attributes of overlayfs.
pub fn belongs_to_volume(name: &[u8]) -> bool {
    name != b"security.selinux"
}

/// True for an attribute that overlayfs reads in a user namespace, in place of those below `trusted.overlay.`.
pub(crate) fn is_user_overlay(name: &[u8]) -> bool {
    name.starts_with(b"user.overlay.") && in_user_namespace()
}

/// The attribute of a directory that hides those of lower layers.
pub fn overlay_opaque() -> &'static str {
    if in_user_namespace() {
        "user.overlay.opaque"
    } else {
        "trusted.overlay.opaque"
    }
}

/// The options of an overlay, with the one that selects its attributes. That one switches `redirect_dir` off, and must not
/// stand beside it.
///
/// Source: kernel `filesystems/overlayfs.rst`, "User xattr".
pub fn overlay_options(options: &str) -> String {
    if in_user_namespace() {
        options.replace(",redirect_dir=off", "") + ",userxattr"
    } else {
        options.to_owned()
    }
}
