//! Information about the engine, and registry logins.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::go::null_is_default;
use super::node::NodeResource;
use super::swarm::SwarmInfo;

/// The response of `GET /version`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SystemVersion {
    pub platform: PlatformName,
    pub components: Vec<Component>,
    pub version: String,
    pub api_version: String,
    #[serde(rename = "MinAPIVersion")]
    pub min_api_version: String,
    pub git_commit: String,
    pub go_version: String,
    pub os: String,
    pub arch: String,
    pub kernel_version: String,
    pub build_time: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlatformName {
    pub name: String,
}

/// A part of the engine that has its own version.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Component {
    pub name: String,
    pub version: String,
    pub details: BTreeMap<String, String>,
}

/// The response of `GET /info`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SystemInfo {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub server_version: String,
    pub product_license: String,
    #[serde(deserialize_with = "null_is_default")]
    pub labels: Vec<String>,
    pub containers: usize,
    pub containers_running: usize,
    pub containers_paused: usize,
    pub containers_stopped: usize,
    pub images: usize,
    pub driver: String,
    #[serde(deserialize_with = "null_is_default")]
    pub driver_status: Vec<(String, String)>,
    pub docker_root_dir: String,
    pub system_time: String,
    pub logging_driver: String,
    pub cgroup_driver: String,
    pub cgroup_version: String,
    pub kernel_version: String,
    pub operating_system: String,
    #[serde(rename = "OSVersion")]
    pub os_version: String,
    #[serde(rename = "OSType")]
    pub os_type: String,
    pub architecture: String,
    #[serde(rename = "NCPU")]
    pub cpus: u64,
    /// In bytes.
    pub mem_total: u64,
    pub index_server_address: String,
    pub registry_config: RegistryConfig,
    #[serde(deserialize_with = "null_is_default")]
    pub security_options: Vec<String>,
    pub runtimes: BTreeMap<String, Runtime>,
    pub default_runtime: String,
    #[serde(rename = "CDISpecDirs", deserialize_with = "null_is_default")]
    pub cdi_spec_dirs: Vec<String>,
    pub firewall_backend: FirewallBackend,
    /// Empty if the engine uses its built-in pools.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub default_address_pools: Vec<AddressPool>,
    pub swarm: SwarmInfo,
    pub warnings: Option<Vec<String>>,
    pub plugins: Plugins,
    pub memory_limit: bool,
    pub swap_limit: bool,
    pub kernel_memory: bool,
    #[serde(rename = "KernelMemoryTCP")]
    pub kernel_memory_tcp: bool,
    pub cpu_cfs_period: bool,
    pub cpu_cfs_quota: bool,
    #[serde(rename = "CPUShares")]
    pub cpu_shares: bool,
    #[serde(rename = "CPUSet")]
    pub cpu_set: bool,
    pub pids_limit: bool,
    #[serde(rename = "IPv4Forwarding")]
    pub ipv4_forwarding: bool,
    pub oom_kill_disable: bool,
    pub bridge_nf_iptables: bool,
    pub bridge_nf_ip6tables: bool,
    pub debug: bool,
    #[serde(rename = "NFd")]
    pub open_files: u64,
    #[serde(rename = "NGoroutines")]
    pub goroutines: u64,
    #[serde(rename = "NEventsListener")]
    pub event_listeners: u64,
    pub generic_resources: Option<Vec<NodeResource>>,
    pub http_proxy: String,
    pub https_proxy: String,
    pub no_proxy: String,
    pub experimental_build: bool,
    pub live_restore_enabled: bool,
    pub isolation: String,
    pub init_binary: String,
    pub containerd_commit: Commit,
    pub runc_commit: Commit,
    pub init_commit: Commit,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RegistryConfig {
    #[serde(
        rename = "AllowNondistributableArtifactsCIDRs",
        deserialize_with = "null_is_default"
    )]
    pub allow_nondistributable_artifacts_cidrs: Vec<String>,
    #[serde(deserialize_with = "null_is_default")]
    pub allow_nondistributable_artifacts_hostnames: Vec<String>,
    #[serde(rename = "InsecureRegistryCIDRs", deserialize_with = "null_is_default")]
    pub insecure_registry_cidrs: Vec<String>,
    /// By registry name.
    pub index_configs: BTreeMap<String, RegistryIndex>,
    #[serde(deserialize_with = "null_is_default")]
    pub mirrors: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct RegistryIndex {
    pub name: String,
    #[serde(deserialize_with = "null_is_default")]
    pub mirrors: Vec<String>,
    pub secure: bool,
    pub official: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Runtime {
    pub path: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FirewallBackend {
    pub driver: String,
}

/// A range that the subnets of new networks are taken from.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AddressPool {
    pub base: String,
    /// The prefix length of each subnet.
    pub size: u8,
}

/// The names of the available drivers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Plugins {
    #[serde(deserialize_with = "null_is_default")]
    pub volume: Vec<String>,
    #[serde(deserialize_with = "null_is_default")]
    pub network: Vec<String>,
    pub authorization: Option<Vec<String>>,
    #[serde(deserialize_with = "null_is_default")]
    pub log: Vec<String>,
}

/// The revision of a program that Docker runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Commit {
    #[serde(rename = "ID")]
    pub id: String,
    pub expected: String,
}

/// Registry credentials: the body of `POST /auth`, and the content of the `X-Registry-Auth` header.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthConfig {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
    #[serde(rename = "serveraddress", skip_serializing_if = "String::is_empty")]
    pub server_address: String,
    #[serde(rename = "identitytoken", skip_serializing_if = "String::is_empty")]
    pub identity_token: String,
}

/// The response of `POST /auth`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuthResponse {
    pub status: String,
    pub identity_token: String,
}
