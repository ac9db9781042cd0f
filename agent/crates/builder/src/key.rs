//! Build cache keys. A key covers everything that must make a step run again, and nothing else.
//!
//! A step's key covers its own definition, the key of the files below it, and the *content* of the
//! files that it copies or mounts. A `COPY` from a stage that ran again is therefore a cache hit if
//! the files are identical.
//!
//! Imported caches are searched before any stage has files. For that lookup, a second key covers
//! how a stage's files were produced instead of their content.

use wharfie_dockerfile::plan::{CopyItem, CopyStep, MountKind, Operation};
use wharfie_model::sha256::Sha256;

/// Format version that is part of every key. Increment it when a fix changes the layer that a step
/// produces, so that no cache returns the old layer.
const FORMAT: u32 = 2;

/// Both keys of a result.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    pub(super) content: String,
    /// `None` if something comes from the network.
    pub(super) definition: Option<String>,
}

impl Keys {
    /// Uses a single key for both purposes.
    pub(super) fn of(key: &str) -> Self {
        Self {
            content: key.to_owned(),
            definition: Some(key.to_owned()),
        }
    }

    /// Combines the keys of an independent layer with the keys of the files below it.
    pub(super) fn on(&self, below: &Self) -> Self {
        let joined = |below: &str, own: &str| format!("{below}+{own}");
        let definitions = below.definition.as_ref().zip(self.definition.as_ref());
        Self {
            content: joined(&below.content, &self.content),
            definition: definitions.map(|(below, own)| joined(below, own)),
        }
    }
}

/// Files of a source that a step reads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read<'a> {
    pub(super) source: usize,
    pub(super) path: &'a str,
    pub(super) kind: ReadKind,
    pub(super) excludes: &'a [String],
}

/// How the path that a step reads is interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadKind {
    /// A path that may contain wildcards.
    Copy,
    /// A pattern, whose matches keep their paths.
    CopyWithParents,
    /// A literal path.
    Mount,
}

impl ReadKind {
    pub(super) fn of(copy: &CopyStep) -> Self {
        if copy.parents {
            Self::CopyWithParents
        } else {
            Self::Copy
        }
    }
}

/// Returns the contents that affect a step's key. Caches and secrets are excluded.
pub(super) fn reads(operation: &Operation) -> Vec<Read<'_>> {
    match operation {
        Operation::Copy(copy) => {
            let files = copy.items.iter().filter_map(|item| match item {
                CopyItem::Files { source, path, .. } => Some(Read {
                    source: *source,
                    path,
                    kind: ReadKind::of(copy),
                    excludes: &copy.excludes,
                }),
                CopyItem::Inline { .. } => None,
            });
            files.collect()
        }
        Operation::Run(run) => {
            let files = run.mounts.iter().filter_map(|mount| match &mount.kind {
                MountKind::Bind { source, path, .. } => Some(Read {
                    source: *source,
                    path,
                    kind: ReadKind::Mount,
                    excludes: &[],
                }),
                _ => None,
            });
            files.collect()
        }
        _ => Vec::new(),
    }
}

/// Returns whether the layer is independent of the layers below it (`--link`). With `--chmod`, it
/// is an ordinary copy.
pub(super) fn is_independent(operation: &Operation) -> bool {
    matches!(operation, Operation::Copy(copy) if copy.link && copy.mode.is_none())
}

/// Computes a step's key.
pub(super) fn of(operation: &Operation, below: Option<&str>, sources: &[String]) -> String {
    // JSON keeps the parts apart.
    let text = serde_json::to_vec(&(FORMAT, operation, below, sources))
        .expect("an operation contains only strings, numbers, and maps with string keys");
    hex::encode(Sha256::digest(text))
}
