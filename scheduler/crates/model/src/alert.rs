//! Alerts: the problems that people are told about, and the record of who has been told.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::id::NodeId;
use super::time::Timestamp;

/// A problem that needs a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Alert {
    /// Identifies the problem for as long as it lasts: `update/shop`.
    pub key: String,
    /// One line: `The update of stack shop failed`.
    pub title: String,
    /// The cause. It may change while the problem lasts, and may quote a container.
    pub detail: String,
    /// Set for a problem that can happen again before it is over. A later occurrence is sent too.
    pub occurred_at: Option<Timestamp>,
    /// Set for an event that cannot be undone. It is sent without the receiver's delay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_urgent: bool,
}

/// An alert that a receiver has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentAlert {
    pub alert: Alert,
    /// When the sender first saw the problem.
    pub since: Timestamp,
}

/// The alerts that one receiver believes to be firing, by key.
pub type SentAlerts = BTreeMap<String, SentAlert>;

/// What alerts need in the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AlertRecords {
    /// By the ID of the receiver.
    pub sent: BTreeMap<String, SentAlerts>,
    /// The failure of the last scheduled backup to a file, which leaves no other trace in the state.
    pub backup_failure: Option<BackupFailure>,
}

impl AlertRecords {
    pub fn is_empty(&self) -> bool {
        self.sent.is_empty() && self.backup_failure.is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    /// The manager that tried.
    pub node: NodeId,
    pub reason: String,
}
