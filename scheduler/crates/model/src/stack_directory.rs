//! Where the nodes have the files that a stack mounts from a project on another machine.
//!
//! No path depends on that machine, so every checkout of a commit makes the same definition.
//!
//! ```text
//! /proc/wharfie-copy/conf            a small read-only path, which is part of the deployment
//! /var/lib/wharfie-stacks/shop/      the stack directory: one piece of data on one node
//!     project/data                   ./data
//!     parent/common                  ../common
//!     parent2/common                 ../../common
//!     digests.json, sent.json        what clients have sent
//! /var/lib/wharfie-stacks/shop.global/project/logs    what a global service writes, on each node
//! ```

use std::path::{Component, Path};

/// The source of a mount that has only its copy. A node prefers its own files to a copy, but nobody can create this
/// directory.
pub const COPY_ROOT: &str = "/proc/wharfie-copy/";

/// Not in the data root, because a path must be the same on all nodes to move between them.
pub const ROOT: &str = "/var/lib/wharfie-stacks";

/// The file in a stack directory that has the [digest](super::container::BindCopy::Sent) of each mounted path.
pub const DIGESTS: &str = "digests.json";

const PROJECT: &str = "project";
const PARENT: &str = "parent";

/// Returns the path of a stack's directory.
pub fn of(stack: &str) -> String {
    format!("{ROOT}/{stack}")
}

/// Returns the directory for the files of a stack's global services. No stack has a dot in its name.
pub fn of_global_services(stack: &str) -> String {
    format!("{ROOT}/{stack}.global")
}

/// Returns the name that stands for the project directory, or for the directory that many levels above it.
pub fn top(levels: usize) -> String {
    match levels {
        0 => PROJECT.to_owned(),
        1 => PARENT.to_owned(),
        _ => format!("{PARENT}{levels}"),
    }
}

/// Returns whether a relative path stays below one of the [`top`] names.
pub fn is_valid_name(name: &Path) -> bool {
    let top = name.iter().next().and_then(|top| top.to_str());
    top.is_some_and(|top| top == PROJECT || top.starts_with(PARENT))
        && (name.components()).all(|part| matches!(part, Component::Normal(_)))
}

/// Splits a path into its stack and its name in the stack directory, which is empty for the directory itself.
pub fn split(path: &str) -> Option<(&str, &str)> {
    let below = path.strip_prefix(ROOT)?.strip_prefix('/')?;
    Some(below.split_once('/').unwrap_or((below, "")))
}

/// Returns whether a path is a stack's directory, or is inside it.
pub fn contains(stack: &str, path: &str) -> bool {
    split(path).is_some_and(|(owner, _)| owner == stack)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_the_project_files() {
        for name in ["project", "project/a/b", "parent2/a"] {
            assert!(is_valid_name(name.as_ref()), "{name}");
        }
        for name in ["", ".", "/project", "project/../..", DIGESTS, "./project"] {
            assert!(!is_valid_name(name.as_ref()), "{name}");
        }
    }
}
