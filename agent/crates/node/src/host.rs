//! The interface between the node loop and the machine. A [`Host`] reports its state once at
//! startup, and executes operations, one at a time per object.
//!
//! `LinuxHost` in `wharfie-host` implements it using the drivers. A host never decides what to do.
//! That is the job of [`plan`](mod@crate::plan).

#[cfg(test)]
pub mod simulated;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::assignment::{AssignedNetwork, AssignedTask, Assignment};
use wharfie_model::cluster::Secret;
use wharfie_model::id::{ContainerId, NetworkId, TaskId};
use wharfie_model::join::Namespace;
use wharfie_model::reason::ReasonCode;
use wharfie_model::run::Exit;
use wharfie_model::run::FormerContainer;
use wharfie_model::task::{AnonymousMounts, BorrowedVolumes, Health};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::VolumeSpec;
use wharfie_sys::error_chain::ErrorChain;

/// The containers, networks and volumes of this host, as the node knows them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    pub containers: BTreeMap<ContainerId, HostContainer>,
    /// The most recently created version of each network, or `None` for a network from an earlier
    /// process, which must be ensured again.
    pub networks: BTreeMap<NetworkId, Option<Arc<AssignedNetwork>>>,
    /// The volumes. `None` means that the volume's record is corrupt and must be rewritten.
    pub volumes: BTreeMap<String, Option<VolumeSpec>>,
    /// See [`Report::abandoned_volumes`](wharfie_model::task_report::Report::abandoned_volumes).
    pub abandoned_volumes: BTreeMap<String, Timestamp>,
    /// Epoch and generation of the last assignment that the load balancers of all nodes have applied.
    pub balancers_applied: (u64, u64),
}

/// The last known state of a container.
#[derive(Clone, Debug, PartialEq)]
pub struct HostContainer {
    /// The task of the latest run; `None` if the container has never run.
    pub task: Option<TaskId>,
    pub phase: ContainerPhase,
    /// Set from the moment the container must be drained.
    pub draining: Option<Draining>,
    /// The run whose process was seen exiting, and the date of that.
    pub exiting: Option<(TaskId, Timestamp)>,
    pub stop: Option<Stopping>,
    pub health: Option<Health>,
    pub hooks: Hooks,
    /// The namespaces of the latest run.
    pub namespaces: NamespaceIds,
    /// Other services' containers whose mounts the latest run uses, directly or transitively.
    pub volume_sources: BTreeSet<ContainerId>,
    pub image_id: Option<String>,
    /// Whether the container has anonymous volumes.
    pub anonymous_volumes: bool,
    /// Those that it does not merely mount by name.
    pub anonymous_mounts: Option<AnonymousMounts>,
    /// `None` without `volumes_from`, or until this process has prepared or adopted the container.
    pub borrowed_volumes: Option<BorrowedVolumes>,
    /// Bound ports: container port (`80/tcp`) to host port.
    pub ports: BTreeMap<String, u16>,
    /// The networks that a running container has interfaces on; `None` before its start or adoption.
    pub networks: Option<BTreeSet<NetworkId>>,
    /// The reason why the last change to the container's networks failed.
    pub connect_error: Option<String>,
    /// User-facing messages about container settings that this host does not support.
    pub warnings: Vec<String>,
}

impl HostContainer {
    pub fn new(task: Option<TaskId>, phase: ContainerPhase) -> Self {
        Self {
            task,
            phase,
            draining: None,
            exiting: None,
            stop: None,
            health: None,
            hooks: Hooks::Idle,
            namespaces: NamespaceIds::new(),
            volume_sources: BTreeSet::new(),
            image_id: None,
            anonymous_volumes: false,
            anonymous_mounts: None,
            borrowed_volumes: None,
            ports: BTreeMap::new(),
            networks: None,
            connect_error: None,
            warnings: Vec::new(),
        }
    }
}

/// Inode numbers of the container's namespaces, for each kind that can be shared. See
/// [`AssignedTask::joins`]. The kernel does not reuse a number while a process is in the namespace.
pub type NamespaceIds = BTreeMap<Namespace, u64>;

impl ContainerPhase {
    /// Returns whether the container has a process.
    pub fn is_alive(&self) -> bool {
        matches!(self, Self::Unadopted { .. } | Self::Running { .. })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum ContainerPhase {
    /// The container exists on disk, but must be prepared (again) before it can start.
    Unprepared,
    Prepared,
    /// The container was started by an earlier agent process. Its DNS, ports and health checks are not served
    /// until it is adopted.
    Unadopted {
        started_at: Timestamp,
    },
    Running {
        pid: u32,
        started_at: Timestamp,
    },
    /// The container has exited, and still has its ports, addresses and secrets.
    Ended(Exit),
    /// The container has exited, and only its files are left.
    Released(Exit),
    /// Preparation failed. The same task is not retried.
    Rejected {
        reason: String,
        reason_code: Option<ReasonCode>,
        at: Timestamp,
    },
}

/// The progress of the container's `post_start` and `pre_stop` commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Hooks {
    /// No command is due.
    #[default]
    Idle,
    /// The container has started, and `post_start` commands are still to run, or its ports are not ready.
    AfterStart,
    /// A `post_start` command has failed, for this reason: the container must be stopped.
    Failed(String),
    /// The `pre_stop` commands have run.
    BeforeStop,
}

impl Hooks {
    /// Returns the state of a container that has just started.
    pub fn after_start_of(task: &AssignedTask) -> Self {
        if task.spec.post_start.is_empty() {
            Self::Idle
        } else {
            Self::AfterStart
        }
    }
}

/// The progress of a container that gets no new connections, and may finish its open ones before it is stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draining {
    pub since: Timestamp,
    /// Epoch and generation of the first assignment in which no load balancer routes to the
    /// container.
    pub left_at: (u64, u64),
    /// Whether all remaining connections have been idle at some point.
    pub is_idle: bool,
    pub is_over: bool,
    /// The TCP ports on which the container was listening at the beginning.
    pub listened_on: Option<Arc<BTreeSet<u16>>>,
}

/// The progress of stopping a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stopping {
    /// The time of the first stop signal.
    pub since: Timestamp,
    /// The last signal that was sent, or `None` for the container's own stop signal.
    pub signal: Option<String>,
    pub by: StopStage,
}

/// The last step of stopping that was taken, or is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopStage {
    /// The signal could not be sent, and must be sent again.
    NotSent,
    Signal,
    Kill,
}

/// The parts of the node's assignment that a container needs.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    pub task: Arc<AssignedTask>,
    /// The network of each interface, in the order of the interfaces.
    pub networks: Vec<Arc<AssignedNetwork>>,
    /// The definitions of the named volumes that the container mounts.
    pub volumes: Vec<VolumeSpec>,
    /// The contents of granted secrets and configs, by name.
    pub secrets: BTreeMap<String, Arc<[u8]>>,
    pub configs: BTreeMap<String, Arc<[u8]>>,
    /// Credentials for the registry of the image.
    pub login: Option<Secret>,
}

/// An operation on one object. All operations are idempotent.
#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    EnsureNetwork(Arc<AssignedNetwork>),
    RemoveNetwork(NetworkId),
    EnsureVolume(VolumeSpec),
    RemoveVolume(String),
    /// Pulls the image, fills new volumes, and writes the OCI bundle.
    Prepare(Arc<Run>),
    /// Creates the container's process, connects it to its networks, and starts it.
    Start(Arc<Run>),
    /// Adopts a running container of an earlier agent process.
    Adopt(Arc<Run>),
    /// Connects a running container to its new networks, and disconnects it from others.
    Reconnect(Arc<Run>),
    /// Runs the `post_start` commands.
    PostStart(Arc<Run>),
    /// Runs the `pre_stop` commands, for at most `limit`.
    PreStop {
        run: Arc<Run>,
        limit: Option<Duration>,
    },
    /// Waits until the container has no open inbound connections, for at most `limit`.
    Drain {
        container: ContainerId,
        limit: Duration,
    },
    Signal {
        container: ContainerId,
        /// A signal name (`SIGTERM`) or number, or `None` for the image's stop signal.
        signal: Option<String>,
    },
    /// Kills every process of the container.
    Kill(ContainerId),
    /// Releases the ports, addresses and secrets of an exited container.
    Release(ContainerId),
    /// Deletes an exited container.
    Remove {
        container: ContainerId,
        volumes: AnonymousVolumes,
        /// Set if the container's log is kept.
        former: Option<Box<FormerContainer>>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnonymousVolumes {
    Keep,
    Remove,
    /// No user requested the removal, so a later container with the same name may take the volumes
    /// over.
    Abandon,
}

/// The target of an operation. A host executes one operation at a time per object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectRef {
    Network(NetworkId),
    Volume(String),
    Container(ContainerId),
}

impl Op {
    /// Returns the operation's name for log lines and errors.
    pub fn name(&self) -> &'static str {
        match self {
            Self::EnsureNetwork(_) => "create a network",
            Self::RemoveNetwork(_) => "remove a network",
            Self::EnsureVolume(_) => "create a volume",
            Self::RemoveVolume(_) => "remove a volume",
            Self::Prepare(_) => "prepare a container",
            Self::Start(_) => "start a container",
            Self::Adopt(_) => "adopt a container",
            Self::Reconnect(_) => "change the networks of a container",
            Self::PostStart(_) => "run post_start commands",
            Self::PreStop { .. } => "run pre_stop commands",
            Self::Drain { .. } => "drain a container",
            Self::Signal { .. } => "signal a container",
            Self::Kill(_) => "kill a container",
            Self::Release(_) => "release a container",
            Self::Remove { .. } => "remove a container",
        }
    }

    pub fn subject(&self) -> ObjectRef {
        match self {
            Self::EnsureNetwork(network) => ObjectRef::Network(network.id.clone()),
            Self::RemoveNetwork(id) => ObjectRef::Network(id.clone()),
            Self::EnsureVolume(spec) => ObjectRef::Volume(spec.name.clone()),
            Self::RemoveVolume(name) => ObjectRef::Volume(name.clone()),
            Self::Prepare(run)
            | Self::Start(run)
            | Self::Adopt(run)
            | Self::Reconnect(run)
            | Self::PostStart(run)
            | Self::PreStop { run, .. } => ObjectRef::Container(run.task.container.clone()),
            Self::Drain { container, .. }
            | Self::Signal { container, .. }
            | Self::Kill(container)
            | Self::Release(container)
            | Self::Remove { container, .. } => ObjectRef::Container(container.clone()),
        }
    }
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Done {
    /// Success, without further data.
    Ok,
    /// Name and creation time of a removed container that left anonymous volumes behind.
    Abandoned(String, Timestamp),
    Prepared {
        image_id: String,
        /// See [`HostContainer::anonymous_volumes`].
        anonymous_volumes: bool,
        /// See [`HostContainer::anonymous_mounts`].
        anonymous_mounts: Option<AnonymousMounts>,
        /// See [`HostContainer::borrowed_volumes`].
        borrowed_volumes: Option<BorrowedVolumes>,
    },
    Started {
        pid: u32,
        started_at: Timestamp,
        ports: BTreeMap<String, u16>,
        /// `None` without a health check.
        health: Option<Health>,
        hooks: Hooks,
        namespaces: NamespaceIds,
        networks: BTreeSet<NetworkId>,
        /// See [`HostContainer::borrowed_volumes`].
        borrowed_volumes: Option<BorrowedVolumes>,
        /// User-facing messages about container settings that this host does not support.
        warnings: Vec<String>,
    },
}

/// The error of a failed operation.
///
/// Does not implement [`std::error::Error`], so that `?` converts every error into it.
#[derive(Clone, Debug)]
pub struct OpError {
    /// The error with its causes, as a user-facing message.
    pub reason: String,
    /// The same reason, for decisions.
    pub reason_code: Option<ReasonCode>,
    /// The exit code that Docker reports if a process cannot be started.
    pub exit_code: Option<i32>,
    /// The original error, from which the host derives the codes.
    pub source: Option<Arc<dyn Error + Send + Sync>>,
}

impl OpError {
    /// Creates an error that no other error has caused.
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            reason_code: None,
            exit_code: None,
            source: None,
        }
    }

    /// Creates an error that names the action that has failed, and then its cause.
    pub fn of_action(action: &str, cause: impl Into<Self>) -> Self {
        let cause = cause.into();
        Self {
            reason: format!("cannot {action}: {cause}"),
            ..cause
        }
    }
}

impl<E: Error + Send + Sync + 'static> From<E> for OpError {
    fn from(error: E) -> Self {
        let reason = ErrorChain(&error).to_string();
        Self {
            source: Some(Arc::new(error)),
            ..Self::new(reason)
        }
    }
}

impl fmt::Display for OpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// A change that no operation caused.
#[derive(Clone, Debug)]
pub enum HostEvent {
    Ended {
        container: ContainerId,
        task: TaskId,
        exit: Exit,
    },
    Health {
        container: ContainerId,
        task: TaskId,
        health: Health,
    },
    /// A running container is missing an interface, because its parent host interface is gone or a
    /// change to its networks failed.
    InterfacesMissing {
        container: ContainerId,
        /// The networks on which the container still has an interface.
        networks: BTreeSet<NetworkId>,
    },
    /// The container's process is exiting, as seen at this date. [`Self::Ended`] follows, or was faster.
    Exiting {
        container: ContainerId,
        task: TaskId,
        at: Timestamp,
    },
    /// A container that begins to drain is listening on these TCP ports.
    Listening {
        container: ContainerId,
        ports: BTreeSet<u16>,
    },
    /// A draining container has only idle connections left.
    ConnectionsIdle { container: ContainerId },
    /// This assignment's names, virtual addresses and published ports are in effect on the host.
    BalancersApplied {
        /// Epoch and generation.
        number: (u64, u64),
    },
}

/// Executes operations on one machine.
pub trait Host: Send + Sync + 'static {
    /// Reads the state of the host, once at startup.
    fn observe(&self) -> impl Future<Output = Result<Observed, OpError>> + Send;
    fn execute(&self, op: &Op) -> impl Future<Output = Result<Done, OpError>> + Send;
    /// Starts updating the names, virtual addresses and ingress ports of services. A
    /// [`HostEvent::BalancersApplied`] event follows once they are in effect.
    fn announce(&self, assignment: &Arc<Assignment>) -> impl Future<Output = ()> + Send;
}
