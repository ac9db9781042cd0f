//! Git sources.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::cluster::Secret;
use wharfie_model::source::{SourceSecrets, SourceSpec, SourceStatus};

/// `source add`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewSource {
    /// The name of the source, and of its stack.
    pub name: String,
    pub spec: SourceSpec,
    #[serde(default)]
    pub secrets: SourceSecrets,
    /// Variables to store for the stack.
    #[serde(default)]
    pub variables: BTreeMap<String, Secret>,
    /// Replaces a source with this name, if there is one, and stored variables with these names.
    #[serde(default)]
    pub replace: bool,
}

/// A source without its secrets.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SourceView {
    pub name: String,
    pub spec: SourceSpec,
    pub is_paused: bool,
    pub has_webhook: bool,
    /// Where the cluster's domain receives its webhooks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_url: Option<String>,
    /// The SSH keys that the server must present.
    pub known_hosts: Option<String>,
    pub status: SourceStatus,
    /// How the stack differs from what the source last deployed.
    pub drift: Option<String>,
}
