//! Alerts: the current problems, test messages, and the body that a plain webhook receives.

use serde::{Deserialize, Serialize};

/// The result of sending a test message to one receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlertTest {
    /// `json`, `ntfy`, `slack` or `discord`.
    pub format: String,
    /// The host of the URL. The rest may be secret.
    pub host: String,
    /// Why the receiver has not accepted the message.
    pub error: Option<String>,
    /// The managers whose settings lack this receiver.
    pub missing_on: Vec<String>,
}

/// The body of a request to a webhook with `alerts: json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertMessage {
    /// `firing` or `resolved`.
    pub status: String,
    /// The same in both messages about a problem.
    pub key: String,
    pub title: String,
    pub detail: String,
    /// When the problem was first seen, in RFC 3339 format.
    pub since: String,
    /// The manager that sends the message.
    pub sender: String,
}
