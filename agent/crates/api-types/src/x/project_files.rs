//! The files that a client on another machine sends to a [stack directory](wharfie_model::stack_directory).
//!
//! All names are relative to that directory.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wharfie_model::id::NodeId;
use wharfie_model::stack::Stack;

use super::build::{DeltaBases, FileName};

/// The files that a client has at the mounted paths.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProjectListing {
    pub entries: BTreeMap<FileName, ProjectEntry>,
    /// The mounted paths, each with the digest of its files other than data.
    pub digests: BTreeMap<String, String>,
    /// The paths to which a service can write.
    pub written: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProjectEntry {
    pub content: EntryContent,
    pub role: EntryRole,
    /// The permission bits.
    pub mode: u32,
    /// The user ID and the group ID.
    pub owner: (u32, u32),
    /// In seconds since 1970.
    pub modified: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EntryContent {
    Directory,
    /// A regular file, with its size in bytes and its BLAKE3 digest.
    File {
        size: u64,
        digest: String,
    },
    Link {
        target: FileName,
    },
}

/// How a file follows the project.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EntryRole {
    /// No service can write to it. It is updated and deleted.
    ReadOnly,
    /// It is updated, but never deleted.
    Configuration,
    /// It is copied only to a path that has no data yet.
    Data,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CompareRequest {
    /// The stack that will be deployed. It needs no secrets or configs.
    pub stack: Stack,
    /// The files other than data.
    pub listing: ProjectListing,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CompareAnswer {
    /// The node that has the stack directory, or gets it.
    pub node: NodeId,
    pub node_name: String,
    pub comparison: Comparison,
}

/// How a stack directory differs from a listing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Comparison {
    /// Whether an upload would change anything, if only the node's records.
    pub has_changes: bool,
    /// The regular files whose content the node needs.
    pub needed: Vec<FileName>,
    /// The files that `bases` describes.
    pub base_names: Vec<FileName>,
    pub bases: DeltaBases,
    /// The read-only files that have left the project, and will be deleted.
    pub deleted: Vec<FileName>,
    /// The written paths that have no data yet.
    pub new_paths: BTreeSet<String>,
    /// The paths that any earlier listing had as written. They may hold data, however they are mounted now.
    pub written: BTreeSet<String>,
    pub skipped: SkippedFiles,
}

/// The files that stay as the node has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SkippedFiles {
    /// They have changed both in the project and on the node.
    pub conflicts: Vec<FileName>,
    /// They were sent earlier, and are not listed anymore.
    pub unlisted: Vec<FileName>,
}

/// The first line of an upload. The contents of `files` follow, as one delta.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UploadHeader {
    pub listing: ProjectListing,
    /// The new paths for which the user has decided whether to copy the data.
    pub decided: BTreeSet<String>,
    pub files: Vec<FileName>,
    /// As in [`Comparison::base_names`].
    pub base_names: Vec<FileName>,
}
