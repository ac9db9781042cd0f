//! Secrets and configs, which have the same bodies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::config::Empty;
use super::go::null_is_default;
use super::swarm::ObjectVersion;

/// The response of `GET /secrets/{id}`, and an entry of `GET /secrets`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretInspect {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: ObjectVersion,
    pub created_at: String,
    pub updated_at: String,
    pub spec: SecretSpec,
}

/// The body of `POST /secrets/create` and `POST /secrets/{id}/update`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretSpec {
    pub name: String,
    #[serde(deserialize_with = "null_is_default")]
    pub labels: BTreeMap<String, String>,
    /// The content in Base64. A response includes it only for a config.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    /// An external store, which wharfie does not support.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub driver: Option<Empty>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templating: Option<TemplateDriver>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "PascalCase")]
pub struct TemplateDriver {
    pub name: String,
}

/// The response of `POST /secrets/create`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretCreated {
    #[serde(rename = "ID")]
    pub id: String,
}
