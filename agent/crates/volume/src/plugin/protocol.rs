//! The messages of the volume plugin protocol. Each call uses only some of the fields.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Request<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) name: &'a str,
    #[serde(rename = "ID", skip_serializing_if = "str::is_empty")]
    pub(super) id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) opts: Option<&'a BTreeMap<String, String>>,
}

impl<'a> Request<'a> {
    pub(super) fn of(name: &'a str) -> Self {
        Self {
            name,
            ..Self::default()
        }
    }

    pub(super) fn of_mount(name: &'a str, id: &'a str) -> Self {
        Self {
            id,
            ..Self::of(name)
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Response {
    pub(super) err: String,
    pub(super) implements: Vec<String>,
    pub(super) capabilities: Capabilities,
    pub(super) mountpoint: PathBuf,
    pub(super) volume: Option<Volume>,
    pub(super) volumes: Vec<Volume>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Capabilities {
    pub(super) scope: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Volume {
    pub(super) name: String,
}
