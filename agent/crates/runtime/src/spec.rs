//! Builds the OCI runtime configuration from the container's spec and the image's defaults.
//!
//! ```text
//! ContainerSpec ─┐
//! ImageDefaults ─┼─► build ─► Spec: command · process · mounts · isolation · resources
//! host's data ───┘
//! ```
//!
//! Performs no I/O: host data (accounts, devices, volumes, namespaces) is part of the input. The
//! defaults match Docker's wherever images depend on them. `no_new_privileges` is off (`sudo`,
//! setgid mailers and file capabilities in images need it off), and the capabilities are Docker's
//! fourteen defaults. Unless `ulimits` says otherwise, the soft limit is 0 for core dumps and 1024
//! for open files.

mod command;
pub mod confinement;
mod defaults;
mod mounts;
mod remap;
mod resources;

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use wharfie_model::container::{BlockLimitKind, ContainerSpec, Healthcheck, SeccompProfile};

use super::capability::{CapabilitySet, UnknownCapability};
use super::device::{DeviceError, GrantedDevice};
use super::oci::{ConsoleSize, Linux, Process, Root, Spec, User};
use super::seccomp::{self, SeccompError};
use super::user::ResolvedUser;

pub use command::normalize_path;
pub use defaults::{effective_healthcheck, effective_user, parse_signal, stop_grace, stop_signal};
pub(super) use mounts::{BINDABLE_PROC_FILES, LINK};
pub use remap::remap_users;
pub(crate) use resources::kernel_dependent_resources;
pub use resources::{changeable_limits, own_core_size, own_open_files};

/// The image's settings for its containers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ImageDefaults {
    /// As in [`ContainerSpec::user`]; empty is root.
    pub user: String,
    /// `KEY=VALUE`.
    pub env: Vec<String>,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// Empty means `/`.
    pub working_dir: String,
    pub stop_signal: Option<String>,
    pub healthcheck: Option<Healthcheck>,
    /// The shell that runs a `CMD-SHELL` health check. Defaults to `/bin/sh -c` if empty.
    pub shell: Vec<String>,
}

/// The input to [`build`]. Host paths are absolute.
#[derive(Clone, Debug)]
pub struct SpecInput<'a> {
    pub container: &'a ContainerSpec,
    pub image: &'a ImageDefaults,
    /// The user named by [`effective_user`], resolved with [`super::user::resolve`].
    pub user: ResolvedUser,
    /// The container's hostname, or the host's if the UTS namespace is not private.
    pub hostname: String,
    /// Volumes, binds, tmpfs, secrets and configs, with their sources on the host.
    pub mounts: Vec<ResolvedMount>,
    pub etc: EtcFiles,
    pub namespaces: Namespaces,
    /// Variables set by devices, as `KEY=VALUE`. The container's environment overrides them.
    pub device_env: Vec<String>,
    /// The limits from `container.resources.block_devices`, with their disks' device numbers.
    pub disks: Vec<DiskLimit>,
    /// The device nodes of `container.devices`, followed by all of the host's for a privileged container.
    pub devices: Vec<GrantedDevice>,
    /// The agent's own capabilities, from [`CapabilitySet::from_status`], which a container cannot
    /// exceed.
    pub host_capabilities: CapabilitySet,
    /// The agent's own hard limit on open files, which caps the container default.
    pub host_open_files: u64,
    /// The agent's own hard limit on the size of core dumps, which is the container default.
    pub host_core_size: u64,
    /// The cgroup path, relative to the root of each hierarchy, e.g. `/wharfie/0123…`.
    pub cgroup_path: PathBuf,
    /// The rows and columns of the client's terminal, if known.
    pub terminal_size: Option<(u16, u16)>,
}

/// Host files that are mounted in `/etc`. `None` means that the image's file is used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcFiles {
    pub hosts: Option<PathBuf>,
    pub hostname: Option<PathBuf>,
    pub resolv_conf: Option<PathBuf>,
}

/// An I/O limit for one disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskLimit {
    pub major: u32,
    pub minor: u32,
    pub kind: BlockLimitKind,
    pub amount: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedMount {
    /// Absolute path in the container.
    pub target: String,
    pub read_only: bool,
    pub source: ResolvedSource,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResolvedSource {
    /// A host file or directory.
    Host {
        path: PathBuf,
        /// Whether to also bind its submounts.
        recursive: bool,
        /// Whether the submounts of a read-only mount stay writable.
        #[serde(default)]
        writable_below: bool,
        /// `rprivate` when absent.
        propagation: Option<String>,
    },
    /// A symlink to a path in the container, for a file that is replaced on the host while the
    /// container is running.
    Link(PathBuf),
    /// Directories to mount as one read-only overlay, uppermost first.
    Layers(Vec<PathBuf>),
    /// A writable overlay, whose changes go to the `upper` directory. `work` is an empty directory
    /// next to it.
    Overlay {
        layers: Vec<PathBuf>,
        upper: PathBuf,
        work: PathBuf,
    },
    Tmpfs {
        /// Size in bytes. Defaults to half of the memory.
        size: Option<u64>,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        /// Additional options in Docker's syntax, e.g. `exec`.
        options: Vec<String>,
    },
}

/// The namespaces of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    pub network: Namespace,
    pub pid: Namespace,
    pub ipc: Namespace,
    pub uts: Namespace,
    pub cgroup: Namespace,
    /// The source of `/dev/shm` if ipc is not private: the host's, or `/proc/PID/root/dev/shm`.
    pub shm: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Namespace {
    #[default]
    Private,
    Host,
    /// A path such as `/proc/123/ns/net`.
    Join(PathBuf),
}

/// The result of [`build`].
#[derive(Clone, Debug, Default)]
pub struct BuiltSpec {
    /// The complete configuration, which another OCI runtime can use. `root.path` is `rootfs`.
    pub spec: Spec,
    /// One message for each setting that this host does not support, or only partly supports.
    pub warnings: Vec<String>,
}

/// The reason why a container cannot be configured.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    #[error("no command specified, and the image has none")]
    NoCommand,
    #[error("{what} contains a NUL character or a line break")]
    ControlCharacter { what: &'static str },
    #[error("environment variable name `{name}` is empty or contains `=`")]
    EnvironmentName { name: String },
    #[error("working directory `{path}` is not an absolute path")]
    WorkingDirRelative { path: String },
    #[error("working directory `{path}` is inside /proc")]
    WorkingDirProc { path: String },
    #[error("mount target `{target}` is not an absolute path")]
    TargetRelative { target: String },
    #[error("nothing can be mounted at `{target}`: {reason}")]
    TargetForbidden {
        target: String,
        reason: &'static str,
    },
    #[error("more than one mount has the target `{target}`")]
    TargetTwice { target: String },
    #[error(
        "`{propagation}` is not a mount propagation mode: use private, shared or slave, or one of them with the prefix `r`"
    )]
    Propagation { propagation: String },
    #[error(
        "the image mounted at `{target}` has too many layers: their paths exceed the 4096 bytes of mount options"
    )]
    TooManyLayers { target: String },
    #[error("`{option}` is not a supported tmpfs option")]
    TmpfsOption { option: String },
    #[error(transparent)]
    Capability(#[from] UnknownCapability),
    #[error("sysctl `{key}` cannot be set for a container: {reason}")]
    Sysctl { key: String, reason: &'static str },
    #[error("`{name}` is not a ulimit")]
    UlimitName { name: String },
    #[error("ulimit `{name}`: the soft limit {soft} is above the hard limit {hard}")]
    Ulimit { name: String, soft: i64, hard: i64 },
    #[error("{name} is {value}: {reason}")]
    Resource {
        name: &'static str,
        value: String,
        reason: &'static str,
    },
    #[error(transparent)]
    Device(#[from] DeviceError),
    #[error(transparent)]
    Seccomp(#[from] SeccompError),
    #[error(
        "{setting} cannot be used in a user namespace (`userns-remap`): add `userns_mode: host`, or `--userns host`"
    )]
    Remapped { setting: &'static str },
    #[error("`{text}` is not a signal")]
    Signal { text: String },
}

/// Builds the configuration.
///
/// # Errors
///
/// Returns the first invalid setting of the spec, or [`SpecError::NoCommand`].
pub fn build(input: &SpecInput<'_>) -> Result<BuiltSpec, SpecError> {
    let mut warnings = Vec::new();
    let capabilities = capabilities(input, &mut warnings)?;
    let mut annotations = input.container.annotations.clone();
    if command::has_own_home(input) {
        annotations.insert(
            super::oci::OWN_HOME_ANNOTATION.to_owned(),
            "true".to_owned(),
        );
    }
    if command::has_default_term(input) {
        let name = super::oci::DEFAULT_TERM_ANNOTATION;
        annotations.insert(name.to_owned(), "true".to_owned());
    }
    if !input.container.group_add.is_empty() {
        let name = super::oci::GROUP_ADD_ANNOTATION;
        annotations.insert(name.to_owned(), input.container.group_add.join(":"));
    }
    let spec = Spec {
        version: "1.0.2".to_owned(),
        root: Root {
            path: PathBuf::from("rootfs"),
            readonly: input.container.read_only,
        },
        process: process(input, capabilities)?,
        mounts: mounts::mounts(input)?,
        linux: linux(input, capabilities, &mut warnings)?,
        hostname: confinement::hostname(input)?,
        annotations: annotations.into_iter().collect(),
        ..Spec::default()
    };
    Ok(BuiltSpec { spec, warnings })
}

fn capabilities(
    input: &SpecInput<'_>,
    warnings: &mut Vec<String>,
) -> Result<CapabilitySet, SpecError> {
    let container = input.container;
    if container.privileged {
        return Ok(input.host_capabilities);
    }
    let requested = CapabilitySet::tweaked(&container.cap_add, &container.cap_drop)?;
    let available = requested.intersection(input.host_capabilities);
    // `ALL` means all that the host has, so missing ones need no warning.
    for name in requested
        .names()
        .filter(|name| requested != CapabilitySet::ALL && !available.has(name))
    {
        warnings.push(format!("this host does not have capability {name}"));
    }
    Ok(available)
}

fn process(input: &SpecInput<'_>, capabilities: CapabilitySet) -> Result<Process, SpecError> {
    let container = input.container;
    let security = &container.security;
    let apparmor = security
        .apparmor
        .clone()
        .filter(|profile| !matches!(profile.as_str(), "" | "unconfined"));
    let size = input.terminal_size.filter(|_| container.tty);
    Ok(Process {
        terminal: container.tty,
        console_size: size.map(|(height, width)| ConsoleSize { height, width }),
        user: User {
            uid: input.user.uid,
            gid: input.user.gid,
            additional_gids: input.user.all_gids(),
            umask: None,
        },
        args: command::args(input)?,
        env: command::environment(input)?,
        cwd: command::working_dir(input)?,
        capabilities: confinement::process_capabilities(&input.user, capabilities),
        rlimits: resources::limits(container, input.host_open_files, input.host_core_size)?,
        no_new_privileges: security.no_new_privileges.unwrap_or(false),
        apparmor_profile: apparmor,
        selinux_label: None,
        oom_score_adj: Some(resources::oom_score_adj(container)?),
    })
}

fn linux(
    input: &SpecInput<'_>,
    capabilities: CapabilitySet,
    warnings: &mut Vec<String>,
) -> Result<Linux, SpecError> {
    let container = input.container;
    let profile = match &container.security.seccomp {
        // A privileged container is confined only if it specifies a profile.
        SeccompProfile::Default if container.privileged => &SeccompProfile::Unconfined,
        profile => profile,
    };
    let paths = confinement::SystemPaths::of(container);
    let devices = input.devices.iter().map(|device| device.node.clone());
    Ok(Linux {
        namespaces: confinement::namespaces(&input.namespaces),
        sysctl: confinement::sysctls(input)?,
        seccomp: seccomp::for_container(profile, capabilities)?,
        masked_paths: paths.masked,
        readonly_paths: paths.read_only,
        devices: devices.collect(),
        resources: resources::resources(input, warnings)?,
        cgroups_path: Some(input.cgroup_path.clone()),
        rootfs_propagation: mounts::rootfs_propagation(&input.mounts),
        ..Linux::default()
    })
}

#[cfg(test)]
mod tests;
