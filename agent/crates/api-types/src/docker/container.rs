//! Containers: the list, and the responses of their operations. [`inspect`](super::inspect) has the full description.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::task::HealthStatus;

use super::config::EndpointAddresses;
use super::go::{is_zero, null_is_default, without_nulls};

/// Labels by which Docker Compose, its tools and wharfie find the resources of a project.
pub const PROJECT_LABEL: &str = "com.docker.compose.project";
pub const SERVICE_LABEL: &str = "com.docker.compose.service";
pub(crate) const NUMBER_LABEL: &str = "com.docker.compose.container-number";
pub const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";

/// An entry of `GET /containers/json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerSummary {
    pub id: String,
    #[serde(deserialize_with = "null_is_default")]
    pub names: Vec<String>,
    /// Host name of the container's node; `None` until the container is scheduled. Not in Docker.
    pub node: Option<String>,
    pub image: String,
    #[serde(rename = "ImageID")]
    pub image_id: String,
    pub command: String,
    /// Seconds since the epoch.
    pub created: i64,
    #[serde(deserialize_with = "null_is_default")]
    pub ports: Vec<Port>,
    #[serde(deserialize_with = "null_is_default")]
    pub labels: BTreeMap<String, String>,
    /// `running`, `exited`, …
    pub state: String,
    /// `Up 2 minutes (healthy)`
    pub status: String,
    /// The exit code of a container in the state `exited`. Not in Docker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// Whether the container is `exited` only until a drain or a copy ends. It then has no exit code. Not in Docker.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    #[serde(deserialize_with = "null_is_default")]
    pub host_config: HostConfigSummary,
    #[serde(deserialize_with = "null_is_default")]
    pub health: HealthSummary,
    #[serde(deserialize_with = "null_is_default")]
    pub network_settings: NetworkSettingsSummary,
    #[serde(deserialize_with = "null_is_default")]
    pub mounts: Vec<Mount>,
    /// Bytes that the container has written; only present on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_rw: Option<u64>,
    /// The written bytes plus the size of the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_root_fs: Option<u64>,
}

impl ContainerSummary {
    /// Returns the name, such as `shop-web-1`.
    pub fn name(&self) -> &str {
        let name = self.names.first().map_or("", String::as_str);
        name.strip_prefix('/').unwrap_or(name)
    }

    /// The host name of the container's node; empty until the container is scheduled.
    pub fn node_name(&self) -> &str {
        self.node.as_deref().unwrap_or("")
    }

    /// The value of a label; empty if the container does not have it.
    pub fn label(&self, key: &str) -> &str {
        self.labels.get(key).map_or("", String::as_str)
    }

    pub fn service(&self) -> &str {
        self.label(SERVICE_LABEL)
    }

    /// Returns the container's number within its service, or zero if it has none.
    pub fn number(&self) -> u32 {
        self.label(NUMBER_LABEL).parse().unwrap_or(0)
    }

    /// Returns whether the container was created by `run`.
    pub fn is_one_off(&self) -> bool {
        self.label(ONE_OFF_LABEL).eq_ignore_ascii_case("true")
    }

    /// Returns whether the container is running, as far as is known. For a stale container, the API reports why a command fails.
    pub fn is_running(&self) -> bool {
        self.state == "running" || self.is_stale()
    }

    /// Returns the result of the health check, if the container is running and has one.
    pub fn health_status(&self) -> Option<HealthStatus> {
        match (self.state.as_str(), self.health.status.as_str()) {
            ("running", "starting") => Some(HealthStatus::Starting),
            ("running", "healthy") => Some(HealthStatus::Healthy),
            ("running", "unhealthy") => Some(HealthStatus::Unhealthy),
            _ => None,
        }
    }

    pub fn is_paused(&self) -> bool {
        self.state == "paused"
    }

    /// Returns whether the container is running, paused or waiting to run again.
    pub fn is_active(&self) -> bool {
        self.held || matches!(self.state.as_str(), "running" | "paused" | "restarting")
    }

    /// Returns whether the container was running when its node stopped responding.
    pub fn is_stale(&self) -> bool {
        self.state == "dead"
    }
}

/// A port of a container. A port that is only exposed has no address and no public port.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Port {
    #[serde(rename = "IP", skip_serializing_if = "String::is_empty")]
    pub ip: String,
    pub private_port: u16,
    #[serde(skip_serializing_if = "is_zero")]
    pub public_port: u16,
    #[serde(rename = "Type")]
    pub protocol: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostConfigSummary {
    pub network_mode: String,
    #[serde(deserialize_with = "null_is_default")]
    pub annotations: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthSummary {
    /// `none`, `starting`, `healthy` or `unhealthy`.
    pub status: String,
    pub failing_streak: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkSettingsSummary {
    /// By network name.
    #[serde(deserialize_with = "without_nulls")]
    pub networks: BTreeMap<String, EndpointSettings>,
}

/// A container's connection to a network. The addresses are empty unless the container is running.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EndpointSettings {
    #[serde(rename = "IPAMConfig")]
    pub ipam_config: Option<EndpointAddresses>,
    pub links: Option<Vec<String>>,
    pub aliases: Option<Vec<String>>,
    #[serde(rename = "DNSNames")]
    pub dns_names: Option<Vec<String>>,
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    pub gateway: String,
    #[serde(rename = "IPAddress")]
    pub ip_address: String,
    #[serde(rename = "IPPrefixLen")]
    pub ip_prefix_len: u8,
    #[serde(rename = "IPv6Gateway")]
    pub ipv6_gateway: String,
    #[serde(rename = "GlobalIPv6Address")]
    pub global_ipv6_address: String,
    #[serde(rename = "GlobalIPv6PrefixLen")]
    pub global_ipv6_prefix_len: u8,
    pub mac_address: String,
    pub driver_opts: Option<BTreeMap<String, String>>,
    pub gw_priority: i32,
}

/// A mount of an existing container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Mount {
    /// `bind`, `volume`, `image` or `tmpfs`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The name of a volume.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub source: String,
    pub destination: String,
    /// The driver of a volume.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub driver: String,
    pub mode: String,
    #[serde(rename = "RW")]
    pub is_writable: bool,
    pub propagation: String,
}

/// The response of `POST /containers/create`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerCreated {
    pub id: String,
    #[serde(deserialize_with = "null_is_default")]
    pub warnings: Vec<String>,
}

/// The response of `POST /containers/{id}/wait`, sent when the container has exited.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WaitResponse {
    pub status_code: i64,
    pub error: Option<WaitError>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct WaitError {
    pub message: String,
}

/// The response of `GET /containers/{id}/top`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TopResponse {
    #[serde(deserialize_with = "null_is_default")]
    pub titles: Vec<String>,
    #[serde(deserialize_with = "null_is_default")]
    pub processes: Vec<Vec<String>>,
}

/// An entry of `GET /containers/{id}/changes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FileChange {
    pub path: String,
    /// 0 is modified, 1 is added, 2 is deleted.
    pub kind: u8,
}
