//! The services that are told about the cluster's problems.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::sha256::Sha256;

/// How long a problem must last before a receiver is told. Longer than a restart of the agent, and than an election.
pub const DEFAULT_DELAY: Duration = Duration::from_secs(30);

/// A receiver in the cluster's settings, to which every manager can send.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlertReceiver {
    pub format: AlertFormat,
    /// Whoever knows it can post to the receiver, so no request returns it.
    pub url: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AlertFormat {
    Json,
    Ntfy,
    Slack,
    Discord,
}

impl AlertFormat {
    pub const ALL: [Self; 4] = [Self::Json, Self::Ntfy, Self::Slack, Self::Discord];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Ntfy => "ntfy",
            Self::Slack => "slack",
            Self::Discord => "discord",
        }
    }
}

impl AlertReceiver {
    /// Returns its [`webhook_id`].
    pub fn id(&self) -> String {
        webhook_id(self.format.as_str(), &self.url)
    }

    /// Returns the host in its URL, with the port if there is one.
    pub fn host(&self) -> &str {
        let rest = self.url.split_once("://").map_or("", |(_, rest)| rest);
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        authority.rsplit('@').next().unwrap_or_default()
    }
}

/// Parses `ntfy=https://ntfy.example.com/topic`.
impl FromStr for AlertReceiver {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, url) = text.split_once('=').unwrap_or_default();
        let format = AlertFormat::ALL.into_iter().find(|it| it.as_str() == name);
        let format = format.ok_or("expected FORMAT=URL, with json, ntfy, slack or discord")?;
        let url = url.to_owned();
        Ok(Self { format, url })
    }
}

impl fmt::Debug for AlertReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.format.as_str(), self.host())
    }
}

/// Returns the ID under which deliveries are recorded. It is the same on every node, and hides the URL.
pub fn webhook_id(kind: &str, url: &str) -> String {
    let digest: [u8; 32] = Sha256::digest(format!("{kind} {url}").as_bytes());
    hex::encode(&digest[..8])
}
