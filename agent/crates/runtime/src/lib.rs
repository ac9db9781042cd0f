//! The container runtime for one host: bundle → shim → process → exit, with exec, attach and logs.
//!
//! ```text
//! prepare ──► create ──────────► start ──► … ──► exit ──► remove
//! (bundle)   (shim, namespaces,  (gate
//!             waits at a gate)    opens)
//! ```
//!
//! Between `create` and `start`, the process waits inside its namespaces so that the caller can
//! connect its network. All state is on disk and in the kernel, so `list` finds the containers and
//! their shims again after the agent is killed.
//!
//! This crate never pulls an image, connects a network or restarts a container. That is up to its
//! caller.
//!
//! # Example
//!
//! This example computes a container's capabilities from `cap_add` and `cap_drop`.
//!
//! ```
//! use wharfie_runtime::capability::CapabilitySet;
//!
//! let (add, drop) = (["NET_ADMIN".to_owned()], ["NET_RAW".to_owned()]);
//! let capabilities = CapabilitySet::tweaked(&add, &drop)?;
//!
//! assert!(capabilities.has("NET_ADMIN"));
//! assert!(!capabilities.has("NET_RAW"));
//! // The other default capabilities remain.
//! assert!(capabilities.has("CHOWN"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod apparmor;
pub mod capability;
pub mod cdi;
pub mod cgroup_parent;
pub mod device;
pub mod health;
pub mod lease;
pub mod log;
pub mod oci;
pub mod seccomp;
pub mod shim;
pub mod spec;
pub mod user;

mod cgroup;
mod cgroup_probe;
mod confine;
mod cpus;
mod driver;
mod exec;
pub mod files;
mod hook;
mod init;
mod kernel;
mod memfd_exe;
mod mount_lock;
mod overlay;
mod process;
mod program;
mod protocol;
mod record;
mod rlimit;
mod rootfs;
mod runtime;
mod runtime_error;
mod session;
mod shim_connection;
mod spawner;
mod sysctl;
mod user_namespace;

pub use cgroup::shims::KeptShimCgroup;
pub use cgroup::{Usage, UsageBuffer, UsageReader, cgroup_controllers, ignored_limits};
pub use cgroup_probe::unsupported_limits;
pub use confine::{confine_self, unprivileged_filter};
pub use cpus::{too_many_cpus, unavailable_cpuset};
pub use driver::{AttachReservation, Containers};
pub use overlay::Purpose;
pub use session::{AttachInput, AttachOutput, ExecControl, ExecSession};
pub use sysctl::every_group;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use crate::oci::Spec;
use serde::{Deserialize, Serialize};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::reason::ReasonCode;
use wharfie_model::run::Exit;
use wharfie_model::time::Timestamp;

/// Everything that `prepare` stores and `create` needs to make a container.
#[derive(Clone, Debug)]
pub struct Bundle {
    /// The OCI runtime configuration. `root.path` is ignored: the root is the overlay of `layers`.
    pub spec: Spec,
    /// The image that the layers belong to; `None` for a container without an image.
    pub image: Option<ContainerImage>,
    /// Directories of the image's layers, uppermost first.
    pub layers: Vec<PathBuf>,
    /// Layers of other images that are mounted in the container, and protected from garbage
    /// collection.
    pub mounted_layers: Vec<PathBuf>,
    /// One message for each setting that was ignored because this host does not support it.
    pub warnings: Vec<String>,
    /// The signal that stops the container when the caller names none.
    pub stop_signal: i32,
    /// Whether to run a small init as PID 1 that forwards signals and reaps orphans.
    pub init: bool,
    pub log: LogOptions,
    /// Whether, and for how long, standard input is kept open for attaching.
    pub stdin: Stdin,
}

/// The image that a container was prepared from. It is kept as long as the container exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerImage {
    /// `sha256:…`
    pub id: String,
    /// The image's name at that time. It may now refer to a different image.
    pub name: String,
}

/// The images and layers that a container uses, which garbage collection must keep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageUse {
    pub image: Option<ContainerImage>,
    /// Directories of layers.
    pub layers: Vec<PathBuf>,
}

/// The destinations of a container's output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogOptions {
    /// Log file settings, or `None` if no log is kept.
    pub files: Option<LogFiles>,
    /// The receiver that gets a copy of the logged lines.
    #[serde(default)]
    pub forwarding: Option<log::LogForwarding>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFiles {
    /// Size in bytes at which a file is rotated.
    pub max_size: u64,
    /// Number of files kept, the current one included.
    pub max_files: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stdin {
    /// `/dev/null`.
    Closed,
    Open,
    /// Closed when the first attached client disconnects.
    OpenOnce,
}

/// The state of a container on this host.
#[derive(Clone, Debug, PartialEq)]
pub struct ObservedContainer {
    pub id: ContainerId,
    /// The task of the latest run; `None` if the container was never created.
    pub task: Option<TaskId>,
    pub phase: Phase,
    /// The image. Also `None` if the bundle record is corrupt.
    pub image: Option<ContainerImage>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Phase {
    /// The bundle exists, but no process is running.
    Prepared,
    /// The process waits at the gate.
    Created {
        pid: u32,
    },
    Running {
        pid: u32,
        started_at: Timestamp,
    },
    Ended(Exit),
}

/// Sent once for each run that ends while this agent watches it.
#[derive(Clone, Debug)]
pub struct ExitEvent {
    pub container: ContainerId,
    pub task: TaskId,
    pub exit: Exit,
}

/// A program to run in a running container, with the container's own confinement.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ExecRequest {
    pub args: Vec<String>,
    /// Added to the container's environment, as `KEY=VALUE`.
    pub env: Vec<String>,
    pub working_dir: Option<String>,
    /// As in [`ContainerSpec::user`](wharfie_model::container::ContainerSpec::user).
    pub user: Option<String>,
    pub tty: bool,
    pub privileged: bool,
    /// Terminal size, as rows and columns.
    pub size: Option<(u16, u16)>,
    /// Makes the request safe to repeat after a restart of the agent. A second request with this key
    /// in the same run of the container starts nothing: it gets the remaining output and the exit
    /// code of the first.
    pub idempotency_key: Option<String>,
}

/// The result of `create`: a container whose process waits at the gate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Created {
    /// Host PID of the container's PID 1. `/proc/PID/ns/net` is its network namespace.
    pub pid: u32,
}

/// A container's current resource usage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub cpu_nanos: u64,
    pub cpu_user_nanos: u64,
    pub cpu_system_nanos: u64,
    /// CPU time per CPU. Empty on cgroup v2, which does not track it.
    pub cpu_nanos_each: Vec<u64>,
    pub throttling: Throttling,
    /// Memory usage in bytes, including page cache.
    pub memory: u64,
    /// Bytes of immediately reclaimable page cache.
    pub memory_inactive_file: u64,
    /// Peak usage so far in bytes, or `None` on cgroup v2.
    pub memory_max: Option<u64>,
    /// Every line of the kernel's `memory.stat`.
    pub memory_details: BTreeMap<String, u64>,
    /// Memory limit in bytes, or `None` if there is no limit.
    pub memory_limit: Option<u64>,
    pub pids: u64,
    pub pids_limit: Option<u64>,
    /// I/O in bytes since the container started.
    pub io_read: u64,
    pub io_written: u64,
}

/// CPU throttling statistics: how often a container's CPU limit made it wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Throttling {
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_nanos: u64,
}

/// The current log file in a container's directory.
const LOG: &str = "log";

#[derive(Debug, thiserror::Error)]
pub enum ContainerError {
    #[error("container {id} does not exist")]
    Unknown { id: ContainerId },
    #[error(
        "container {id} cannot be used because {path} is missing or damaged: restart the container or deploy it again, which writes a new one"
    )]
    Damaged { id: ContainerId, path: PathBuf },
    #[error("container {id} is not running")]
    NotRunning { id: ContainerId },
    #[error("container {id} is already running")]
    AlreadyRunning { id: ContainerId },
    #[error("container {id} is still starting, or receiving other files: try again later")]
    FilesBusy { id: ContainerId },
    #[error(
        "container {id} was started during the copy, and may not see all files: copy them again"
    )]
    StartedDuringCopy { id: ContainerId },
    #[error("the process has no terminal")]
    NoTerminal,
    /// A program could not be started. `code` is the exit code that Docker would use, 125 to 127.
    #[error("{message}")]
    Start {
        code: i32,
        message: String,
        reason_code: Option<ReasonCode>,
    },
    #[error("cannot {action} {path}")]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(
        "lost the output of container {id}: its shim was killed, or the output was not read for a minute after the exit"
    )]
    OutputLost { id: ContainerId },
    #[error("the shim of container {id} is not responding: {cause}")]
    Shim { id: ContainerId, cause: io::Error },
}
