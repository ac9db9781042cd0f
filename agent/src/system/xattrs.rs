//! Tells the extended attributes of a file from those of its host, and names those of overlayfs, which differ without root.

use super::namespace::in_user_namespace;

/// True for an attribute that a copy of the file has on another host, too: capabilities, access lists, those of users.
/// Those of overlayfs and SELinux labels belong to the host.
pub(crate) fn belongs_to_file(name: &[u8]) -> bool {
    !name.starts_with(b"trusted.") && name != b"security.selinux" && !is_user_overlay(name)
}

/// True for an attribute that overlayfs reads in a user namespace, in place of those below `trusted.overlay.`.
pub(crate) fn is_user_overlay(name: &[u8]) -> bool {
    name.starts_with(b"user.overlay.") && in_user_namespace()
}

/// The attribute of a directory that hides those of lower layers.
pub(crate) fn overlay_opaque() -> &'static str {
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
pub(crate) fn overlay_options(options: &str) -> String {
    if in_user_namespace() {
        options.replace(",redirect_dir=off", "") + ",userxattr"
    } else {
        options.to_owned()
    }
}
