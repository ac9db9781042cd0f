//! The settings that an image provides for its containers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::container::Healthcheck;

/// The image's settings for its containers (`config` in the OCI specification). A container's own spec wins.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ExecutionParameters {
    /// `user`, `uid`, `user:group` or `uid:gid`; empty means root.
    pub user: String,
    /// `KEY=VALUE`.
    pub env: Vec<String>,
    pub entrypoint: Option<Vec<String>>,
    pub cmd: Option<Vec<String>>,
    /// The working directory; empty means `/`.
    pub working_dir: String,
    /// `80/tcp`.
    pub exposed_ports: BTreeSet<String>,
    /// Paths at which containers get an anonymous volume.
    pub volumes: BTreeSet<String>,
    pub labels: BTreeMap<String, String>,
    /// `SIGTERM`, `15`.
    pub stop_signal: Option<String>,
    pub healthcheck: Option<Healthcheck>,
    /// For the shell form of `RUN` and of health checks; `["/bin/sh", "-c"]` when absent.
    pub shell: Option<Vec<String>>,
    pub on_build: Vec<String>,
}
