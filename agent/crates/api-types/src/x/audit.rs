//! The entries of the audit log, as nodes store them, clients read them and webhooks receive them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::id::NodeId;
use wharfie_model::time::Timestamp;

/// The user of a request without valid credentials.
pub const ANONYMOUS: &str = "anonymous";

/// An entry of the audit log. `node_id` and `sequence` identify it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditEntry {
    /// When the result was known.
    pub time: Timestamp,
    /// The name of the node that received the request.
    pub node: String,
    pub node_id: NodeId,
    /// Increases with each entry of the node, but not in steps of one.
    pub sequence: u64,
    #[serde(flatten)]
    pub attempt: Attempt,
}

/// Who tried to do what, and with what result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Attempt {
    /// `root`, `token ci` or `anonymous`.
    pub user: String,
    /// `socket`, or the kind of connection and the client's address, as in `ssh 203.0.113.7`.
    pub origin: String,
    /// The kind of object and a verb, as in `stack.deploy`.
    pub action: String,
    /// The name of the object, if there is one.
    pub target: String,
    /// Some of the request's options.
    pub details: BTreeMap<String, String>,
    pub result: AuditResult,
    /// The HTTP status of the response, if there was one.
    pub status: Option<u16>,
}

/// How a request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AuditResult {
    Succeeded,
    /// The node has opened a stream, and does not follow how it ends.
    Started,
    /// The client disconnected before the response. The request may have taken effect.
    Interrupted,
    Failed,
    Refused,
}

impl Attempt {
    /// Creates an attempt that has no response yet.
    pub fn new(
        user: impl Into<String>,
        origin: impl Into<String>,
        action: impl Into<String>,
    ) -> Self {
        Self {
            user: user.into(),
            origin: origin.into(),
            action: action.into(),
            target: String::new(),
            details: BTreeMap::new(),
            result: AuditResult::Interrupted,
            status: None,
        }
    }

    #[must_use]
    pub fn on(mut self, target: impl Into<String>) -> Self {
        self.target = target.into();
        self
    }

    #[must_use]
    pub fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.details.insert(key.to_owned(), value.to_string());
        self
    }

    /// Sets the status of the response, and the result that it stands for.
    #[must_use]
    pub fn answered(mut self, status: u16) -> Self {
        self.status = Some(status);
        self.result = match status {
            ..200 => AuditResult::Started,
            200..=399 => AuditResult::Succeeded,
            401 | 403 => AuditResult::Refused,
            _ => AuditResult::Failed,
        };
        self
    }

    #[must_use]
    pub fn ended(mut self, result: AuditResult) -> Self {
        self.result = result;
        self
    }
}

impl AuditResult {
    pub const ALL: [Self; 5] = [
        Self::Succeeded,
        Self::Started,
        Self::Interrupted,
        Self::Failed,
        Self::Refused,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Started => "started",
            Self::Interrupted => "interrupted",
            Self::Failed => "failed",
            Self::Refused => "refused",
        }
    }
}
