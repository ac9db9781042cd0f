//! API tokens, and the sessions of the web UI.

use serde::{Deserialize, Serialize};
use wharfie_model::scope::StackScope;
use wharfie_model::time::Timestamp;

/// The path at which the web UI's gateway reports the session of a browser or token.
pub const SESSION_PATH: &str = "/ui/session";

/// `POST /x/ui/tokens`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewUiToken {
    /// The user's name.
    pub name: String,
    #[serde(default)]
    pub is_read_only: bool,
    /// The stack that the token may build, deploy and read.
    #[serde(default)]
    pub scope: Option<StackScope>,
    /// Without it, the token never expires.
    #[serde(default)]
    pub lifetime_seconds: Option<u64>,
}

/// The response to creating a token. No other response ever contains the token.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CreatedUiToken {
    pub token: String,
}

/// A row of `token ls`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UiTokenView {
    pub name: String,
    pub is_read_only: bool,
    #[serde(default)]
    pub scope: Option<StackScope>,
    pub created_at: Timestamp,
    #[serde(default)]
    pub expires_at: Option<Timestamp>,
}

/// The response to `GET` `/ui/session`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SessionRights {
    pub is_read_only: bool,
}

/// `POST /ui/session`
#[derive(Deserialize)]
pub struct Login {
    /// A token, or a ticket from another manager.
    pub token: String,
}

/// The response to a login. The other half of the session is in a cookie.
#[derive(Clone, Serialize, Deserialize)]
pub struct LoggedIn {
    /// The page sends this token in a header with every request.
    pub page_token: String,
}

/// The response to `POST /ui/ticket`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Ticket {
    /// Logs the user in to another manager. `None` if the user's token has been revoked.
    pub ticket: Option<String>,
}
