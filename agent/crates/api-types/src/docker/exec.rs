//! Exec instances: processes that a client runs in a container.

use serde::{Deserialize, Serialize};

use super::config::CommandLine;
use super::go::null_is_default;

/// The body of `POST /containers/{id}/exec`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExecCreate {
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub tty: bool,
    pub privileged: bool,
    pub user: String,
    pub working_dir: String,
    pub env: Vec<String>,
    pub cmd: CommandLine,
    /// Terminal size, as rows and columns.
    pub console_size: Option<(u16, u16)>,
    /// Empty selects the node's default keys.
    pub detach_keys: String,
    /// Not in Docker: the process is terminated when its client disconnects.
    pub hang_up_on_disconnect: bool,
}

/// The body of `POST /exec/{id}/start`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExecStart {
    pub detach: bool,
    /// The client reads the output as terminal output, without frames, whether or not the process has a terminal.
    pub tty: bool,
    /// Terminal size, as rows and columns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub console_size: Option<(u16, u16)>,
}

/// The response of `GET /exec/{id}/json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExecInspect {
    #[serde(rename = "ID")]
    pub id: String,
    pub running: bool,
    pub exit_code: Option<i32>,
    pub process_config: ProcessConfig,
    pub open_stdin: bool,
    pub open_stdout: bool,
    pub open_stderr: bool,
    pub can_remove: bool,
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    pub detach_keys: String,
    pub pid: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessConfig {
    pub tty: bool,
    pub entrypoint: String,
    #[serde(deserialize_with = "null_is_default")]
    pub arguments: Vec<String>,
    pub privileged: bool,
    pub user: Option<String>,
}
