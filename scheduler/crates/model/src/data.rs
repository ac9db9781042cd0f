//! Persistent data, and the records of where it is.
//!
//! Every piece of data has its [`Copies`]. A named volume has them in its own row, and an anonymous
//! volume is on the node of the container that has its name in its status. [`DataRecord`]s cover the rest: bind-mounted host paths, and
//! anonymous volumes that were lost, or found without their container.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::copies::Copies;
use super::id::ServiceId;

/// Files that a container expects to find again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Data {
    Volume {
        name: String,
    },
    /// The source of a bind mount.
    HostPath {
        stack: String,
        path: String,
    },
    /// All anonymous volumes of a container, including the volumes from its image's `VOLUME` instructions.
    AnonymousVolumes {
        /// `None` if a node found the volumes for a container that the cluster does not know.
        service: Option<ServiceId>,
        container: String,
    },
}

/// The location of a host path, or the loss of anonymous volumes. It outlives containers and their stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataRecord {
    pub data: Data,
    pub copies: Copies,
    /// The first revision of the state that has these copies.
    #[serde(default)]
    pub revision: u64,
}

impl Data {
    /// Returns the name that commands accept: a volume name, a path, or a container name.
    pub fn name(&self) -> &str {
        match self {
            Self::Volume { name } => name,
            Self::HostPath { path, .. } => path,
            Self::AnonymousVolumes { container, .. } => container,
        }
    }

    /// Returns the key of the data's record in the state.
    pub fn key(&self) -> String {
        match self {
            Self::Volume { name } => format!("volume:{name}"),
            Self::HostPath { stack, path } => format!("path:{stack}:{path}"),
            Self::AnonymousVolumes { container, .. } => format!("anonymous:{container}"),
        }
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume { name } => write!(f, "volume `{name}`"),
            Self::HostPath { path, .. } => write!(f, "bind mount `{path}`"),
            Self::AnonymousVolumes { container, .. } => {
                write!(f, "the anonymous volumes of `{container}`")
            }
        }
    }
}

/// Returns whether the [name](Data::name) of some data is a host path. No other name has a slash.
pub fn is_path(name: &str) -> bool {
    name.starts_with('/')
}

/// What a node finds at a host path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Contents {
    /// An empty directory, which nodes create automatically for bind mounts.
    EmptyDirectory,
    Files,
}
