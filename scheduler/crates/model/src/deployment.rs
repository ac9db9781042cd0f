//! A stack's history: its most recent deployments, each with the resulting definition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::backup::LocalSnapshot;
use super::commit::Commit;
use super::stack::Stack;
use super::time::Timestamp;

/// Enough for the last steps of a build. The text is replicated.
pub const MAX_BUILD_LOG_BYTES: usize = 8 << 10;

/// One deployment of a stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    pub stack: String,
    /// 1 for the first deployment of the stack.
    pub number: u64,
    pub at: Timestamp,
    /// The first revision of the state that contains it.
    pub revision: u64,
    /// When a manager received the command. Pulls and snapshots come between that and `at`.
    pub requested_at: Timestamp,
    /// Such as `ann@example.com as root@node1`, `token ci` or `source shop`; empty if it is not known.
    pub by: String,
    pub cause: DeploymentCause,
    /// The commit that the definition comes from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<Commit>,
    /// The end of the output of its builds: at most [`MAX_BUILD_LOG_BYTES`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub build_log: String,
    /// Services whose containers were created or replaced.
    pub changed: Vec<String>,
    /// Services that were removed, or changed without a new version: scale, domains, policies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub adjusted: Vec<String>,
    /// Services that were running or about to start when the deployment was made, except jobs and migrations. Undoing
    /// the deployment runs them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub found_running: BTreeSet<String>,
    /// The same for services that had failed. Undoing the deployment runs them if it changes them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub found_failed: BTreeSet<String>,
    /// Services whose update began earlier and is still in progress. Its result also applies to
    /// this deployment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfinished: Vec<String>,
    /// Other services, which it has left with a paused update. It does not vouch for their definitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused: Vec<String>,
    /// One sentence for each restore of the stack's volumes since this deployment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<String>,
    /// One sentence for each service whose canaries were promoted, with the figures of their requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub promotions: Vec<String>,
    /// By service: the longest time for which new connections waited during its update.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub waits: BTreeMap<String, Duration>,
    /// By volume: its data just before this deployment, as long as that is kept.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub snapshots: BTreeMap<String, LocalSnapshot>,
    /// All services that the stack had afterwards, with their exact images.
    pub definition: Stack,
    /// The leader stores it with the decision that causes it, and nobody else works it out.
    pub outcome: DeploymentOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DeploymentCause {
    /// `up`, `create`, `scale`.
    Up,
    /// `rollback` to the deployment with this number, or each service to its previous version.
    RollBack(Option<u64>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DeploymentOutcome {
    Completed,
    InProgress,
    /// The deployment with this number changed one of its services before it had finished.
    Superseded(u64),
    /// A user paused it or rolled it back; holds the service and the reason.
    Canceled(String),
    /// The deployment failed; holds the service and the reason.
    Failed(String),
}

impl Deployment {
    /// Returns the services that it has changed in any way.
    pub fn affected(&self) -> impl Iterator<Item = &String> {
        self.changed.iter().chain(&self.adjusted)
    }

    /// Returns the services on whose updates its outcome depends.
    pub fn awaited(&self) -> impl Iterator<Item = &String> {
        self.changed.iter().chain(&self.unfinished)
    }

    /// Returns the key in the state, which sorts by stack, then by number.
    pub fn key(stack: &str, number: u64) -> String {
        format!("{stack}/{number:020}")
    }
}
