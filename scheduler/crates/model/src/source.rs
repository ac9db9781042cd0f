//! A source: a Git repository that the cluster deploys as the stack with the same name.
//!
//! All progress is in the record, so a new leader continues where the previous one stopped.
//!
//! ```text
//! poll, webhook, sync ─► a new commit? ─► running ─► last
//!                              └─► fetch_error
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cluster::Secret;
use super::scope::{Grant, StackScope};
use super::time::Timestamp;

/// A source in the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Source {
    pub name: String,
    pub spec: SourceSpec,
    pub secrets: SourceSecrets,
    /// Changes when the source is replaced or paused. Work for an earlier generation is discarded.
    pub generation: u64,
    pub is_paused: bool,
    pub status: SourceStatus,
}

/// What to deploy, and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SourceSpec {
    /// Never contains credentials.
    pub url: String,
    /// A branch, a tag, a pattern for tags, or a full commit ID. `HEAD` is the default branch.
    pub reference: String,
    /// Git pathspecs. If there are any, a commit is deployed only if it differs in them from the last one that was tried.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// The Compose files, relative to the root of the repository. If empty, they are found as by `up`.
    #[serde(default)]
    pub files: Vec<String>,
    #[serde(default)]
    pub has_submodules: bool,
    /// The time between two polls. 0 turns polling off.
    pub interval_seconds: u32,
    /// The time limit for building and rolling out one commit.
    pub timeout_seconds: u32,
    #[serde(default)]
    pub grants: BTreeSet<Grant>,
}

/// The parts of a source that no request returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SourceSecrets {
    /// For HTTP: `TOKEN` or `USER:TOKEN`.
    pub token: Option<Secret>,
    /// For SSH: a private key without a passphrase.
    pub ssh_key: Option<Secret>,
    /// For SSH: the keys of the server, in the format of `known_hosts`.
    pub known_hosts: Option<String>,
    /// The secret with which webhooks are signed. Without it, all webhooks are rejected.
    pub webhook: Option<Secret>,
}

/// How far the leader has got.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SourceStatus {
    /// The number of the latest request to check the repository.
    pub requested: u64,
    /// The number of the latest request to deploy even a commit that has been tried.
    pub forced: u64,
    /// All requests up to this number are finished.
    pub answered: u64,
    /// Why the repository could not be read, until it can be read again.
    pub fetch_error: Option<String>,
    /// The commit that is being deployed.
    pub running: Option<RunningSync>,
    /// The last commit that was tried to the end.
    pub last: Option<FinishedSync>,
    /// A digest of the [`SourceSpec::paths`] in the last commit that was begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paths_digest: Option<String>,
    /// A later commit, which has the same files in these paths.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
    /// The last commit that was deployed successfully.
    pub deployed: Option<String>,
    /// The commit of the baseline, until a sync reports its result. None does if a push or a pause comes first.
    pub unconfirmed: Option<String>,
    /// The stack's newest deployment just after the source last deployed. Drift is measured from it.
    pub baseline: Option<Baseline>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RunningSync {
    pub commit: String,
    /// Whether the images are built and the rollout has begun.
    pub is_rolling_out: bool,
    /// How often a leader has stopped before it finished this commit.
    #[serde(default)]
    pub interruptions: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FinishedSync {
    pub commit: String,
    pub at: Timestamp,
    /// The latest request that it has answered.
    pub request: u64,
    /// The reason in one line, if it has failed.
    pub error: Option<String>,
    /// Whether its source was paused during its rollout, so that its result is unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_paused: bool,
    /// The end of the output of `up`.
    pub log: String,
}

/// Identifies a deployment. Numbers alone do not, because they start again after `down`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Baseline {
    pub number: u64,
    pub at: Timestamp,
}

impl Source {
    /// Returns the name under which the source appears in the history, such as `source shop`.
    pub fn deployer(&self) -> String {
        format!("source {}", self.name)
    }

    /// Returns what the source may do.
    pub fn scope(&self) -> StackScope {
        StackScope {
            stack: self.name.clone(),
            grants: self.spec.grants.clone(),
        }
    }

    /// Returns whether the leader has to look after the source. `sync` also works on a paused one.
    pub fn is_active(&self) -> bool {
        !self.is_paused || self.status.is_forced()
    }
}

impl SourceSpec {
    /// Returns whether the reference is a pattern, which stands for the highest version among the matching tags.
    pub fn follows_tags(&self) -> bool {
        self.reference.contains(['*', '?', '['])
    }

    /// Returns the time between two polls, or `None` if the source is not polled.
    pub fn interval(&self) -> Option<Duration> {
        (self.interval_seconds > 0).then(|| Duration::from_secs(self.interval_seconds.into()))
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.into())
    }
}

impl SourceStatus {
    /// Returns whether a user is waiting for a deployment.
    pub fn is_forced(&self) -> bool {
        self.forced > self.answered
    }

    /// Returns whether the commit that the reference points to has to be deployed. A commit is tried once, whatever the
    /// result. After a sync that was interrupted, the stack may be in any state.
    pub fn wants(&self, commit: &str) -> bool {
        let is_known =
            |last: &FinishedSync| last.commit == commit || self.skipped.as_deref() == Some(commit);
        self.is_forced() || self.running.is_some() || !self.last.as_ref().is_some_and(is_known)
    }

    /// Returns whether a new commit can be skipped, given the digest of its [`SourceSpec::paths`].
    pub fn skips(&self, paths_digest: Option<&String>) -> bool {
        !self.is_forced()
            && self.running.is_none()
            && self.last.as_ref().is_some_and(|last| !last.was_paused)
            && paths_digest.is_some_and(|digest| self.paths_digest.as_ref() == Some(digest))
    }
}
