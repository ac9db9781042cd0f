//! The commands that add, change and remove Git sources, and that report their syncs.

use serde::{Deserialize, Serialize};
use wharfie_model::source::{SourceSecrets, SourceSpec};

/// A command about one source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceCommand {
    Add {
        spec: Box<SourceSpec>,
        secrets: Box<SourceSecrets>,
        replace: bool,
    },
    /// The stack keeps running.
    Remove,
    /// Also abandons a sync in progress. A rollout that has begun continues.
    Pause,
    Resume,
    /// Deploys the current commit, even if it has been tried or the source is paused.
    Sync,
    /// A webhook: deploys the current commit if it is new.
    Check,
    /// The leader's progress.
    Report {
        generation: u64,
        report: SyncReport,
    },
}

/// A step that the leader has taken. `request` is the latest request that it knew before it read the repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncReport {
    /// There is nothing to deploy.
    Unchanged {
        request: u64,
    },
    FetchFailed {
        request: u64,
        error: String,
    },
    /// The commit has changed none of the source's paths.
    Skipped {
        request: u64,
        commit: String,
    },
    Started {
        commit: String,
        #[serde(default)]
        paths_digest: Option<String>,
    },
    /// The commit that is recorded as running was left unfinished, as by a former leader.
    Interrupted,
    Finished {
        request: u64,
        commit: String,
        error: Option<String>,
        log: String,
    },
}
