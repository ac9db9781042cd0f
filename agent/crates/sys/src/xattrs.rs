//! Reads the extended attributes that image layers carry.
//!
//! Also distinguishes a file's own extended attributes from host-specific ones, and names the
//! overlayfs attributes, which differ without root.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::Path;

use xattr::FileExt as _;

use super::namespace::in_user_namespace;
use super::proc::descriptor_path;

/// The attribute that holds a file's capabilities.
pub const CAPABILITY: &str = "security.capability";

/// Extended attributes, by name.
pub type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns whether image layers carry this attribute: capabilities, ACLs and user attributes.
/// Packing, unpacking, copying and comparing layers all use this definition.
pub fn belongs_to_layer(name: &[u8]) -> bool {
    name == CAPABILITY.as_bytes()
        || name.starts_with(b"user.") && !is_user_overlay(name)
        || name.starts_with(b"system.posix_acl_")
}

/// Returns the attributes of a file that [belong to a layer](belongs_to_layer). Does not follow a
/// final symlink.
pub fn of_path(path: &Path) -> io::Result<Xattrs> {
    read(xattr::list(path), |name| xattr::get(path, name))
}

/// Like [`of_path`], for an open file.
pub fn of_file(file: &File) -> io::Result<Xattrs> {
    read(file.list_xattr(), |name| file.get_xattr(name))
}

/// Like [`of_path`], for a descriptor that was opened with `O_PATH`.
pub fn of_descriptor(file: BorrowedFd<'_>) -> io::Result<Xattrs> {
    let path = descriptor_path(&file);
    read(xattr::list_deref(&path), |name| {
        xattr::get_deref(&path, name)
    })
}

/// Returns the names of all of a file's attributes. Does not follow a final symlink.
pub fn names(path: &Path) -> io::Result<Vec<OsString>> {
    Ok(Vec::from_iter(
        if_supported(xattr::list(path))?.into_iter().flatten(),
    ))
}

/// Returns the value of [`CAPABILITY`]. Does not follow a final symlink.
pub fn capability(path: &Path) -> io::Result<Option<Vec<u8>>> {
    Ok(if_supported(xattr::get(path, CAPABILITY))?.flatten())
}

/// Sets the layer attributes of a symlink, FIFO or device, which cannot be opened. Linux has no user attributes for these.
pub fn set_on_node(parent: BorrowedFd<'_>, name: &OsStr, all: &Xattrs) -> io::Result<()> {
    for (key, value) in all {
        if belongs_to_layer(key) && !key.starts_with(b"user.") {
            let path = descriptor_path(&parent).join(name);
            if_supported(xattr::set(path, OsStr::from_bytes(key), value))?;
        }
    }
    Ok(())
}

/// Escapes a name for use in a PAX key, which ends at the first `=`. GNU tar 1.34 uses these
/// escapes, while image layers have none.
pub fn escape_name(name: &[u8]) -> Vec<u8> {
    let escaped = name.iter().flat_map(|byte| match byte {
        b'%' => b"%25",
        b'=' => b"%3D",
        byte => std::slice::from_ref(byte),
    });
    escaped.copied().collect()
}

/// Undoes [`escape_name`]. Any other `%` is left as is.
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

/// Maps the error from a file system without extended attributes to `None`.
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

/// Returns whether a copy of the file on another host should keep this attribute: capabilities,
/// ACLs and user attributes. overlayfs attributes and SELinux labels belong to the host.
pub fn belongs_to_file(name: &[u8]) -> bool {
    !name.starts_with(b"trusted.") && name != b"security.selinux" && !is_user_overlay(name)
}

/// Returns whether a volume backup includes this attribute. A volume may hold another container
/// engine's layers, whose removed files would reappear without the overlayfs attributes.
pub fn belongs_to_volume(name: &[u8]) -> bool {
    name != b"security.selinux"
}

/// Returns whether overlayfs reads this attribute in a user namespace, instead of the
/// `trusted.overlay.` attributes.
pub(crate) fn is_user_overlay(name: &[u8]) -> bool {
    name.starts_with(b"user.overlay.") && in_user_namespace()
}

/// Returns the attribute that marks a directory as hiding the directories in lower layers.
pub fn overlay_opaque() -> &'static str {
    if in_user_namespace() {
        "user.overlay.opaque"
    } else {
        "trusted.overlay.opaque"
    }
}

/// Returns an overlay's options, including the option that selects its attributes. That option
/// disables `redirect_dir`, and must not be combined with it.
///
/// Source: kernel `filesystems/overlayfs.rst`, "User xattr".
pub fn overlay_options(options: &str) -> String {
    if in_user_namespace() {
        options.replace(",redirect_dir=off", "") + ",userxattr"
    } else {
        options.to_owned()
    }
}
