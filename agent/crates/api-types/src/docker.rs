//! The bodies of the Docker Engine API.
//!
//! Clients distinguish between `null`, an absent field and an empty value, so each field states which one the node sends:
//!
//! | field | JSON when it has no value |
//! |---|---|
//! | `Option<T>` | `null` |
//! | with `skip_serializing_if` | absent |
//! | any other | `""`, `0`, `false`, `[]` or `{}` |
//!
//! The types have the fields of all API versions. Deserialization ignores unknown fields, and accepts the missing fields
//! and `null` lists in dockerd's responses about containers, images and volumes.
//!
//! The types are our own, because they must keep these distinctions, and because we add fields.

pub mod config;
pub mod container;
pub mod event;
pub mod exec;
mod go;
pub mod image;
pub mod inspect;
pub mod network;
pub mod node;
pub mod path_stat;
pub mod plugin;
pub mod progress;
pub mod secret;
pub mod service;
pub mod service_spec;
pub mod stats;
pub mod swarm;
pub mod system;
pub mod task;
pub mod usage;
pub mod volume;

use serde::{Deserialize, Serialize};

pub use self::go::drop_nulls;

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ErrorResponse {
    /// Advice for the user; only `/x/` endpoints send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    pub message: String,
}

/// The ID of a new object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IdResponse {
    pub id: String,
}

/// The response of `POST /containers/{id}/update` and `POST /services/{id}/update`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UpdateResponse {
    pub warnings: Option<Vec<String>>,
}

#[cfg(test)]
mod tests;
