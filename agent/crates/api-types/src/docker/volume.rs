//! Volumes: their description and creation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::go::null_is_default;

/// The response of `GET /volumes/{name}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeInspect {
    pub name: String,
    pub driver: String,
    pub scope: String,
    pub mountpoint: String,
    pub created_at: String,
    pub labels: Option<BTreeMap<String, String>>,
    pub options: Option<BTreeMap<String, String>>,
    /// Docker leaves the content to the driver. Only present for a volume with `backup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<VolumeStatus>,
    /// Only present in `GET /system/df`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage_data: Option<VolumeUsageData>,
}

/// The times are in RFC 3339.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeStatus {
    pub last_backup: Option<String>,
    pub last_verified: Option<String>,
    pub is_late: bool,
    /// Whether no node has the data.
    pub is_lost: bool,
}

impl VolumeInspect {
    pub fn label(&self, key: &str) -> Option<&String> {
        self.labels.as_ref()?.get(key)
    }

    /// The size of the volume; zero if it is unknown.
    pub fn bytes(&self) -> u64 {
        let size = self.usage_data.as_ref().and_then(|usage| usage.size);
        size.map_or(0, |size| size.max(0).unsigned_abs())
    }

    /// The number of containers that use the volume; zero if it is unknown.
    pub fn ref_count(&self) -> u64 {
        let usage = self.usage_data.as_ref();
        usage.map_or(0, |usage| usage.ref_count.max(0).unsigned_abs())
    }
}

/// Docker sends -1 for an unknown number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeUsageData {
    /// In bytes.
    pub size: Option<i64>,
    pub ref_count: i64,
}

/// The response of `GET /volumes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeList {
    #[serde(deserialize_with = "null_is_default")]
    pub volumes: Vec<VolumeInspect>,
    pub warnings: Option<Vec<String>>,
}

/// The body of `POST /volumes/create`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeCreate {
    /// An empty name creates an anonymous volume.
    pub name: String,
    pub driver: String,
    pub driver_opts: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
}
