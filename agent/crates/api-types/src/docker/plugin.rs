//! Managed plugins.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::plugin::{PluginConfig, PluginDevice, PluginMount};

/// `GET /plugins/{name}/json`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PluginInspect {
    pub config: PluginConfig,
    pub enabled: bool,
    pub id: String,
    pub name: String,
    pub plugin_reference: String,
    pub settings: PluginSettings,
    /// Not in Docker: the error of each node on which the plugin fails, by the node's name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub errors: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PluginSettings {
    pub args: Vec<String>,
    pub devices: Vec<PluginDevice>,
    pub env: Vec<String>,
    pub mounts: Vec<PluginMount>,
}

/// The result of a node's last attempt to pull, start, stop or remove a plugin.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PluginStatus {
    /// `None` for a removal, and empty before the first attempt.
    pub revision: Option<String>,
    pub error: Option<String>,
}
