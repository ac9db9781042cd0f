//! What remains on a node after a container's run: the exit status, and the record stored with a
//! retained log.

use serde::{Deserialize, Serialize};

use super::id::ContainerId;
use super::reason::ReasonCode;
use super::task::LastFailure;
use super::time::Timestamp;

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// 0 to 255; 128 + n for signal n; 125 to 127 if the program could not be started, as in Docker.
    pub code: i32,
    pub oom_killed: bool,
    pub started_at: Option<Timestamp>,
    pub finished_at: Timestamp,
    /// The reason why the program could not be started, or why its exit code is unknown.
    pub error: Option<String>,
    /// The same reason, or the host's shutdown, for decisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_code: Option<ReasonCode>,
}

/// A removed container whose log is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FormerContainer {
    pub id: ContainerId,
    pub name: String,
    pub stack: String,
    pub service: String,
    pub slot: u32,
    /// Creation time of the container's last task, by the leader's clock.
    pub created_at: Timestamp,
    pub failure: Option<Box<LastFailure>>,
}
