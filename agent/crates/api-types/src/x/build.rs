//! The progress of a build, and the files of a build context.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use percent_encoding::{percent_decode_str, percent_encode_byte};
use serde::{Deserialize, Serialize};

// The file type bits of a mode. Source: inode(7).
const S_IFMT: u32 = 0o170_000;
const S_IFREG: u32 = 0o100_000;
const S_IFDIR: u32 = 0o040_000;

/// The progress of a build. Steps are numbered in the order of their appearance, from one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case", tag = "event")]
pub enum BuildEvent {
    Started {
        step: usize,
        title: String,
    },
    /// Output of the step's program.
    Output {
        step: usize,
        text: String,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_stderr: bool,
    },
    Done {
        step: usize,
        cached: bool,
    },
    Failed {
        step: usize,
        reason: String,
    },
    /// A finding from the Dockerfile checks.
    Warning {
        text: String,
    },
    /// The image has been built.
    Built {
        id: String,
        names: Vec<String>,
        manifest: ManifestDescriptor,
        /// Image IDs for all platforms.
        images: Vec<String>,
        /// For a service's image: a digest of all that it was built from.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        inputs: Option<String>,
    },
    /// The build has failed. `detail` has several lines.
    Error {
        message: String,
        detail: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        exit: Option<ProgramExit>,
    },
}

/// A manifest descriptor, as used by registries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ManifestDescriptor {
    pub media_type: String,
    /// `sha256:…`
    pub digest: String,
    /// Bytes.
    pub size: u64,
}

/// A failed `RUN` command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProgramExit {
    /// `/bin/sh -c make`
    pub command: String,
    pub code: i32,
}

/// The files of a context, without the ignored ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ContextListing {
    /// A key that is the same for every build of a directory.
    pub key: String,
    /// Entries keyed by path relative to the context. The empty path is the context itself.
    pub entries: BTreeMap<FileName, ContextEntry>,
}

/// The metadata used to detect whether a file has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ContextEntry {
    /// File type and permissions, as in stat(2).
    pub mode: u32,
    /// Size in bytes; zero for anything but regular files.
    pub size: u64,
    /// Modification time in seconds and nanoseconds since the Unix epoch; whole seconds for
    /// anything but regular files.
    pub modified: (i64, i64),
    /// The target of a symbolic link.
    pub target: Option<FileName>,
    /// The file's first name in the context; `None` for the first name itself.
    pub hard_link: Option<FileName>,
    /// The device number of a device file, as in stat(2).
    pub device: u64,
    /// The extended attribute with a regular file's capabilities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capability: Option<Vec<u8>>,
    /// A digest of a regular file's inode and change time on the client. Size and modification time can stay the same
    /// when the content changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

impl ContextEntry {
    pub fn is_file(&self) -> bool {
        self.mode & S_IFMT == S_IFREG
    }

    pub fn is_directory(&self) -> bool {
        self.mode & S_IFMT == S_IFDIR
    }
}

/// The node's response to a listing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MissingFiles {
    /// Identifies the node's copy when files are sent.
    pub id: String,
    /// The node's own directory with the context.
    pub directory: PathBuf,
    pub paths: Vec<FileName>,
    /// Set if the node accepts a delta instead of a plain archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bases: Option<DeltaBases>,
}

/// The outdated files of a context, whose chunks a delta may refer to.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeltaBases {
    /// The average size of a chunk in bytes.
    pub chunk_bytes: usize,
    /// The chunks of each file: their size in bytes, and the first 64 bits of their BLAKE3 digest.
    pub files: Vec<Vec<(usize, u64)>>,
}

/// A path or link target, which may contain arbitrary bytes. In JSON, `%` and invalid UTF-8 bytes
/// are percent-encoded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "String", from = "String")]
pub struct FileName(OsString);

impl FileName {
    pub fn as_path(&self) -> &Path {
        Path::new(&self.0)
    }

    /// Reports whether this is the path of the context itself.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<PathBuf> for FileName {
    fn from(path: PathBuf) -> Self {
        Self(path.into_os_string())
    }
}

impl From<FileName> for String {
    fn from(name: FileName) -> Self {
        let mut text = Self::new();
        for chunk in name.0.as_bytes().utf8_chunks() {
            text.push_str(&chunk.valid().replace('%', "%25"));
            text.extend(chunk.invalid().iter().copied().map(percent_encode_byte));
        }
        text
    }
}

impl From<String> for FileName {
    fn from(text: String) -> Self {
        Self(OsString::from_vec(percent_decode_str(&text).collect()))
    }
}
