//! Stops that may have cost data. A container's record ends with its removal, so these have their own.
//!
//! ```text
//! node ─ StopProblem, in its report ─► leader ─ UncleanStop, in the state ─► the waiting command, and `why`
//! ```

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_syntax::value::format_duration;

use crate::id::{ContainerId, ServiceId, TaskId};
use crate::time::Timestamp;

/// What went wrong while a node stopped a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StopProblem {
    /// The program was still running at the end of its grace period.
    Killed { grace_period: Duration },
    /// A `pre_stop` command failed or timed out.
    HookFailed { reason: String },
}

/// A problem with a stop that the cluster has asked a node for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UncleanStop {
    /// The first revision of the state that has it.
    pub revision: u64,
    pub at: Timestamp,
    pub stack: Option<String>,
    pub service: ServiceId,
    pub task: TaskId,
    pub container: ContainerId,
    /// The container's name.
    pub name: String,
    pub problem: StopProblem,
}

impl StopProblem {
    /// Says what happened to the container with this name.
    pub fn describe(&self, name: &str) -> String {
        match self {
            Self::Killed { grace_period } => {
                let waited = format_duration(*grace_period);
                format!("container {name} was killed at the end of its grace period ({waited})")
            }
            Self::HookFailed { reason } => {
                format!("container {name} was stopped although its {reason}")
            }
        }
    }
}

impl fmt::Display for UncleanStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem.describe(&self.name))
    }
}
