//! The description of a file in a container, from the `X-Docker-Container-Path-Stat` header.

use serde::{Deserialize, Serialize};

/// Docker's `ContainerPathStat`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PathStat {
    pub name: String,
    /// Bytes.
    pub size: i64,
    /// Go's `os.FileMode`.
    pub mode: u32,
    /// The modification time, in RFC 3339 format.
    pub mtime: String,
    /// For a symbolic link, the absolute path of its target in the container.
    pub link_target: String,
}

impl PathStat {
    // The bits of `mode` that identify the file type.
    pub const DIRECTORY: u32 = 1 << 31;
    pub const SYMLINK: u32 = 1 << 27;
    pub const DEVICE: u32 = 1 << 26;
    pub const NAMED_PIPE: u32 = 1 << 25;
    pub const SOCKET: u32 = 1 << 24;
    /// Set together with [`Self::DEVICE`].
    pub const CHAR_DEVICE: u32 = 1 << 21;

    pub fn is_directory(&self) -> bool {
        self.mode & Self::DIRECTORY != 0
    }

    pub fn is_symlink(&self) -> bool {
        self.mode & Self::SYMLINK != 0
    }

    pub fn is_device(&self) -> bool {
        self.mode & Self::DEVICE != 0
    }
}
