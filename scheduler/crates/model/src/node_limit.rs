//! The nodes to which a deployer with a [scope](super::scope) is limited.
//!
//! A manager has the cluster's keys, so code that no administrator has chosen stays on the workers.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::node::{Node, Role};

const WORKERS: &str = "node.role == worker";
const NAMED: &str = "node.hostname in ";

/// A placement constraint that the leader adds to the services of a stack. It is stored as the text that `why` shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct NodeLimit(String);

impl NodeLimit {
    pub fn workers() -> Self {
        Self(WORKERS.to_owned())
    }

    /// Allows the nodes whose names match a pattern. Returns `None` without patterns.
    pub fn named<'a>(patterns: impl Iterator<Item = &'a str>) -> Option<Self> {
        let patterns = Vec::from_iter(patterns);
        (!patterns.is_empty()).then(|| Self(format!("{NAMED}{}", patterns.join(", "))))
    }

    pub fn allows(&self, node: &Node) -> bool {
        match self.0.strip_prefix(NAMED) {
            Some(patterns) => (patterns.split(", ")).any(|it| matches_pattern(it, node.name())),
            None => node.role == Role::Worker,
        }
    }

    /// Returns whether the limit is in force. The default one needs a cluster with workers.
    pub fn applies_to<'a>(&self, mut nodes: impl Iterator<Item = &'a Node>) -> bool {
        self.0 != WORKERS || nodes.any(|node| self.allows(node))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for NodeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns whether a name is the pattern, or begins with the part before its final `*`.
pub(crate) fn matches_pattern(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => pattern == name,
    }
}
