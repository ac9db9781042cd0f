//! Access to the web UI: the tokens that users log in with, and the key that signs their sessions.
//!
//! All managers have both. A session therefore outlives the manager that started it, and removing a
//! token ends its sessions everywhere.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cluster::Secret;
use super::scope::StackScope;
use super::time::Timestamp;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UiAccess {
    /// Empty before the first token.
    pub session_key: Secret,
    /// Tokens by user name.
    pub tokens: BTreeMap<String, UiToken>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UiToken {
    /// SHA-256 in hex. Only the user has the token itself.
    pub digest: String,
    /// Whether the token's user is barred from making changes in the web UI. In the API, every
    /// token without a `scope` is read-only.
    #[serde(default)]
    pub is_read_only: bool,
    /// The stack that the token deploys. Such a token neither logs in nor reads anything else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<StackScope>,
    pub created_at: Timestamp,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Timestamp>,
    /// How often the user has logged out. Sessions are signed with this number, so each logout ends all of them.
    #[serde(default)]
    pub logouts: u64,
}

impl UiAccess {
    /// Returns the tokens that may log in and read the whole cluster at this time.
    #[must_use]
    pub fn of_users(&self, now: Timestamp) -> Self {
        let mut access = self.clone();
        (access.tokens).retain(|_, token| token.scope.is_none() && !token.has_expired(now));
        access
    }

    /// Returns the access after a user has logged out.
    #[must_use]
    pub fn without_sessions_of(&self, user: &str) -> Self {
        let mut access = self.clone();
        if let Some(token) = access.tokens.get_mut(user) {
            token.logouts += 1;
        }
        access
    }
}

impl UiToken {
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }
}
