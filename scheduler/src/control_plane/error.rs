//! Command errors. The message says what went wrong and where, and [`CommandError::hint`] suggests
//! a fix.

use std::borrow::Cow;
use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use wharfie_model::autoscale::AutoscaleError;
use wharfie_model::data::Data;
use wharfie_model::dependency::Cycle;
use wharfie_model::id::NodeId;
use wharfie_model::quantity::plural;
use wharfie_model::variables::VariableError;

use crate::reconcile::data::ANONYMOUS_VOLUMES_HINT;
use crate::reconcile::data::survey::HostPathError;
use crate::reconcile::disruption::BudgetError;
use crate::scope::Refusal;
use crate::scope::sharing::Exposure;

/// Reason why a node cannot be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeBusyReason {
    Manager,
    LastManager,
    /// The other managers lack the quorum to remove its vote.
    Needed,
    NotDown,
}

impl fmt::Display for NodeBusyReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Manager => "a manager",
            Self::LastManager => "the last manager of its cluster",
            Self::Needed => "a manager that the others need for their quorum",
            Self::NotDown => "not down",
        })
    }
}

fn data_hint(data: &[Data]) -> String {
    let hint = "Move the data first (`wharfie volume move`), or add `--force`: services then wait until it is restored (`wharfie volume restore`) or discarded (`wharfie volume discard`). Containers created by `docker run` are removed with the node.";
    if data
        .iter()
        .any(|data| matches!(data, Data::AnonymousVolumes { .. }))
    {
        return format!("{hint} {ANONYMOUS_VOLUMES_HINT}");
    }
    hint.to_owned()
}

/// Returns the end of a sentence about a node's data; empty if there is no data.
fn and_has_data(data: &[String]) -> String {
    match data {
        [] => String::new(),
        data => format!(", and has the only copy of the data of {}", data.join(", ")),
    }
}

/// One of a few fixed strings; owned if it was received from another manager.
type StaticText = Cow<'static, str>;

/// An external resource that a stack refers to but that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalResource {
    /// `network`, `volume`, `secret` or `config`.
    pub kind: StaticText,
    pub name: String,
}

impl fmt::Display for ExternalResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, name } = self;
        write!(f, "{kind} `{name}` is external, but does not exist")
    }
}

impl ExternalResource {
    /// Returns the command that creates the resource.
    fn create_command(&self) -> String {
        let Self { kind, name } = self;
        match &**kind {
            "config" => format!("`wharfie secret create --config {name} FILE`"),
            "secret" => format!("`wharfie secret create {name} FILE`"),
            kind => format!("`wharfie {kind} create {name}`"),
        }
    }
}

/// The reason why a command failed. A failed command changes nothing, unless the message says
/// otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandError {
    #[error("there is no stack `{stack}`")]
    UnknownStack { stack: String },
    #[error("stack `{stack}` has no service `{service}`")]
    UnknownService {
        stack: String,
        service: String,
        similar: Option<String>,
    },
    #[error("service `{service}` already exists")]
    ServiceExists { service: String },
    #[error("service `{service}` was changed by another client at the same time")]
    ServiceChanged { service: String },
    #[error("there is no container `{container}`")]
    UnknownContainer { container: String },
    #[error("there is no network `{network}`")]
    UnknownNetwork { network: String },
    #[error("there is no volume `{volume}`")]
    UnknownVolume { volume: String },
    #[error("{}", .missing.iter().map(ExternalResource::to_string).collect::<Vec<_>>().join("\n"))]
    MissingExternal { missing: Vec<ExternalResource> },
    #[error("there is no {kind} `{name}`")]
    UnknownContent { kind: StaticText, name: String },
    #[error("there is no node `{node}`")]
    UnknownNode { node: String },

    #[error("this host is not part of a cluster")]
    NoCluster,
    #[error("this host is already part of a cluster")]
    ClusterExists,
    #[error("`{node}` is ambiguous: it matches {}", join(.matches))]
    AmbiguousNode { node: String, matches: Vec<String> },
    #[error("node `{node}` is {reason}{}", and_has_data(.data))]
    NodeBusy {
        node: String,
        reason: NodeBusyReason,
        /// The data that `--force` would abandon.
        #[serde(default)]
        data: Vec<String>,
    },
    #[error(
        "without node `{node}` the cluster has no quorum: {} would be reachable, but it needs {needed}", plural(*voters, "manager")
    )]
    QuorumLost {
        node: String,
        voters: usize,
        needed: usize,
    },
    #[error("node `{node}` was removed from the cluster")]
    NodeRemoved { node: String },
    #[error("node `{node}` is already part of the cluster, with a different key")]
    NodeExists { node: String },
    #[error("address {address} belongs to node `{holder}`")]
    NodeAddressTaken {
        address: std::net::IpAddr,
        holder: String,
    },
    #[error("the WireGuard key belongs to node `{holder}`")]
    NodeKeyTaken { holder: String },
    #[error("no node has the label `{label}`: no node would serve published ports and domains")]
    NoIngressNode { label: String },
    #[error("the cluster has no alert receiver with this URL or host")]
    UnknownAlertReceiver { known: Vec<String> },
    #[error("invalid domain `{domain}`: use a name such as wharfie.example.com")]
    InvalidUiDomain { domain: String },
    #[error("only managers serve the domain of the web UI, but no manager is an ingress node")]
    NoManagerServesUi,
    #[error(transparent)]
    Variable(#[from] VariableError),
    #[error(
        "{kind} `{name}` belongs to stack `{stack}`: change it in that stack's files, and deploy them"
    )]
    ContentOfStack {
        kind: StaticText,
        name: String,
        stack: String,
    },
    #[error("label name `{label}` is invalid: it must not be empty or start with a space")]
    InvalidLabel { label: String },
    #[error(
        "node name {name:?} is invalid: it must start with a letter or a digit, and have at most 64 letters, digits, `-`, `.` and `_`"
    )]
    InvalidNodeName { name: String },
    #[error("node name `{name}` is already in use")]
    NodeNameTaken { name: String },

    #[error("services depend on each other: {0}")]
    Cycle(Cycle),
    #[error(
        "port {port}/{protocol} is already published by {holder}; {wanted_by} also requests it"
    )]
    PortTaken {
        port: u16,
        protocol: StaticText,
        holder: String,
        wanted_by: String,
    },
    #[error("{host}{path} is already routed to {holder}; {wanted_by} also requests it")]
    RouteTaken {
        host: String,
        path: String,
        holder: String,
        wanted_by: String,
    },
    /// A service's previous version has a port or route that now belongs to another service.
    #[error("cannot roll back: {0}")]
    RollbackConflict(Box<Self>),
    #[error("container name `{name}` is already used by {holder}")]
    NameTaken { name: String, holder: String },
    #[error(
        "container name `{name}` is invalid: use letters, digits, `_`, `.` and `-`, and start with a letter or digit"
    )]
    InvalidName { name: String },
    #[error(
        "service `{service}` has the fixed container name `{name}` and cannot have {replicas} containers"
    )]
    FixedNameReplicas {
        service: String,
        name: String,
        replicas: u32,
    },
    #[error("stack `{stack}` would have {containers} containers, and the limit is {limit}")]
    TooManyContainers {
        stack: String,
        containers: u64,
        limit: u64,
        /// The service with the most containers.
        largest: String,
    },
    #[error(
        "the definitions of the containers of stack `{stack}` can expand to {mebibytes} MiB, but the limit is {limit} MiB"
    )]
    StackTooLarge {
        stack: String,
        mebibytes: u64,
        limit: u64,
        /// The service with the largest part.
        largest: String,
    },
    #[error("stack `{stack}`: the {what} has {mebibytes} MiB, but the limit is {limit} MiB")]
    TooManyBytes {
        stack: String,
        what: String,
        mebibytes: usize,
        limit: usize,
    },
    #[error("service `{service}`: {place}: {reason}")]
    TemplateOverBudget {
        service: String,
        place: String,
        reason: String,
    },
    #[error("stack `{stack}` cannot be used, because the leader was started with `--remove-stack`")]
    StackExcluded { stack: String },
    #[error("the manager has failed to execute the command, and has changed nothing")]
    Panicked,
    #[error("service `{service}` cannot be scaled")]
    FixedScale { service: String },
    #[error("service `{service}`: {reason}")]
    Autoscale {
        service: String,
        reason: AutoscaleError,
    },
    #[error(
        "service `{service}` is autoscaled from {min} to {max} replicas, and cannot have {replicas}"
    )]
    OutsideAutoscale {
        service: String,
        min: u32,
        max: u32,
        replicas: u32,
    },
    #[error("service `{service}` has no completed version to roll back to")]
    NothingToRollBackTo { service: String },
    #[error("stack `{stack}` has no {}", earlier(*.number))]
    UnknownDeployment {
        stack: String,
        /// The deployment number; `None` for the last completed deployment before the current one.
        number: Option<u64>,
        known: Vec<u64>,
    },
    #[error("stack `{stack}` has changed since the plan was made")]
    PlanOutdated { stack: String },
    #[error(
        "a later command has changed service {service} in the meantime, so nothing was deployed"
    )]
    Overtaken { service: String },
    #[error(transparent)]
    OutOfScope(#[from] Refusal),
    #[error(transparent)]
    SharedWithScope(#[from] Exposure),
    #[error("the name `{name}` also fits stack `{owner}`, which has created it")]
    AmbiguousName { name: String, owner: String },
    #[error("no rollout of stack `{stack}` {state}")]
    NoRollout {
        stack: String,
        /// `is in progress` or `is paused`.
        state: StaticText,
    },
    #[error("service `{service}` has no schedule")]
    NoSchedule { service: String },
    #[error("service `{service}` is already running")]
    JobRunning { service: String },
    #[error("with a scale of {replicas}, only canaries of service `{service}` would be left")]
    OnlyCanaries { service: String, replicas: u32 },
    #[error(
        "cannot split the requests of service `{service}`: all of its containers would be canaries"
    )]
    NoBaseline { service: String, canaries: u32 },
    #[error(
        "cannot split the requests of service `{service}`: the update changes the `protocol` of a route"
    )]
    CanaryProtocol { service: String },
    #[error(
        "cannot replace all containers of service `{service}` at once: its updates begin with a canary"
    )]
    CanaryBypassed { service: String },
    #[error("service `{service}` cannot go to sleep until its update has finished")]
    SleepInUpdate { service: String },
    #[error(
        "cannot add replicas to service `{service}` until its update has finished: its `per_replica` steps already belong to the new version"
    )]
    StepsAhead { service: String },
    #[error(
        "service `{service}` cannot stop being global: several nodes have their own data in {data}, and replicas would share that of one node"
    )]
    DataOnEachNode { service: String, data: String },
    #[error(
        "the constraints of global service `{service}` exclude every node that has its data in {data}"
    )]
    ConstraintsLeaveData { service: String, data: String },
    #[error(
        "changing the mode or the schedule of service `{service}` would remove container {container}, and give up the data in its anonymous volumes"
    )]
    ModeDropsVolumes { service: String, container: String },
    #[error("subnet {subnet} of network `{network}` overlaps {other_subnet} of {other}")]
    SubnetTaken {
        network: String,
        subnet: IpNet,
        other: String,
        other_subnet: IpNet,
    },
    #[error("no free subnet is left for network `{network}`")]
    NoSubnetLeft { network: String },
    #[error("address {address} is not in subnet {subnet} of network `{network}`")]
    AddressOutside {
        address: std::net::IpAddr,
        network: String,
        subnet: IpNet,
    },
    #[error("address {address} of network `{network}` is already used by {holder}")]
    AddressTaken {
        address: std::net::IpAddr,
        network: String,
        holder: String,
    },
    #[error("cannot connect container `{container}`: {reason}")]
    CannotConnect {
        container: String,
        /// A network has no free address, or is being replaced.
        reason: String,
    },
    #[error("network `{network}` already exists")]
    NetworkExists { network: String },
    #[error(
        "network `{network}` must be replaced, because its definition has changed ({difference}), but it is used by {}",
        join(.users)
    )]
    NetworkChanged {
        network: String,
        difference: StaticText,
        users: Vec<String>,
    },
    #[error("network `{network}` is used by {}", join(.users))]
    NetworkInUse { network: String, users: Vec<String> },
    #[error("network `{network}` is predefined and cannot be removed")]
    NetworkPredefined { network: String },
    #[error("volume `{volume}` already exists with different options")]
    VolumeChanged { volume: String },
    #[error("volume `{volume}` is used by {}", join(.users))]
    VolumeInUse { volume: String, users: Vec<String> },
    #[error("the data of volume `{volume}` cannot be copied: {reason}")]
    VolumeNotCopied { volume: String, reason: StaticText },
    #[error(transparent)]
    OverBudget(#[from] BudgetError),
    #[error("node `{node}` has the only copy of the data of {}", Vec::from_iter(.data.iter().map(ToString::to_string)).join(", "))]
    NodeHasData { node: String, data: Vec<Data> },
    #[error(transparent)]
    HostPath(#[from] HostPathError),
    #[error(
        "`{name}` is not lost: only lost data, or a host path that no container mounts, can be discarded"
    )]
    DataNotLost { name: String, lost: Vec<String> },
    #[error(
        "container {container}, which was created by Docker Compose, cannot be taken over, and has data in anonymous volumes"
    )]
    VolumesNotTakenOver { container: String },
    #[error(
        "Docker Compose has not finished recreating a container, and has left {container} behind"
    )]
    UnfinishedReplacement { container: String },
    // Docker clients do not show hints, so the next five messages include theirs.
    #[error(
        "the data of container {container} is on node {node}, which is drained: run `wharfie node update --availability active {node}`"
    )]
    DataOnDrainedNode { container: String, node: String },
    #[error(
        "the anonymous volumes of {container} are on node {node}: update its service with `wharfie up`, which keeps the container with its data"
    )]
    VolumesOnOtherNode { container: String, node: String },
    #[error(
        "{container} has not received the anonymous volumes of its predecessor yet: update its service with `wharfie up`"
    )]
    VolumesPending { container: String },
    #[error(
        "the replacement of {container} would start without the anonymous volume at {target}: run `docker compose up` or `wharfie up` first, or discard the data with `wharfie up --renew-anon-volumes`"
    )]
    VolumeNotPassedOn { container: String, target: String },
    #[error(
        "service `{service}` was created by `wharfie up`, and has anonymous volumes: add replicas with `wharfie scale`"
    )]
    ReplicaNotAdded { service: String },
    #[error("cannot adopt `{name}`: {reason}")]
    DataNotAdopted { name: String, reason: StaticText },
    /// A command would endanger data, or cannot give it the protection that it asks for.
    #[error("{problem}")]
    DataProtection { problem: String, remedy: String },
    #[error(
        "the copy of volume `{volume}` expired, because it was not renewed in time, the volume or its destination was removed, or the leader's clock has jumped"
    )]
    CopyExpired { volume: String },
    #[error("cannot move volume {volume} to node {node}: {reason}")]
    VolumeNotMoved {
        volume: String,
        node: String,
        reason: String,
    },
    #[error("{goal} is in progress, and cannot be interrupted")]
    OperationInProgress { goal: String },
    #[error("source `{name}` was changed, or has moved on to another commit")]
    SyncOvertaken { name: String },
    #[error("{kind} `{name}` is used by {}", join(.users))]
    ContentInUse {
        kind: StaticText,
        name: String,
        users: Vec<String>,
    },
    #[error("{kind} `{name}` already exists")]
    ContentExists { kind: StaticText, name: String },
    #[error("container `{name}` is running")]
    ContainerRunning { name: String },
    #[error("cannot join network of a non running container: {name}")]
    JoinsStoppedContainer { name: String },
    #[error(
        "service `{service}` cannot share `{kind}` with service `{owner}`, which has no container"
    )]
    SharedServiceMissing {
        service: String,
        /// `network`, `pid`, `ipc` or `volumes`.
        kind: StaticText,
        owner: String,
    },
    #[error(
        "service `{service}` cannot share `{kind}` with service `{owner}`, which is not running"
    )]
    SharedServiceStopped {
        service: String,
        /// `network`, `pid` or `ipc`.
        kind: StaticText,
        owner: String,
    },
    #[error("cannot link to a non running container: {name} as {alias}")]
    LinksStoppedContainer { name: String, alias: String },
    #[error("cannot link to {name}, as it does not belong to the default network")]
    LinksOtherNetwork { name: String },
    #[error("signal {signal} does not terminate a container")]
    NotATerminatingSignal { signal: String },

    #[error("this node is not the leader of the cluster")]
    NotLeader {
        /// The leader, as far as this node knows.
        leader: Option<NodeId>,
    },
    #[error("this node is a worker")]
    NotAManager {
        /// Addresses of the managers.
        managers: Vec<String>,
    },
    #[error("the cluster's CA was replaced by another command")]
    CaChanged,
    #[error("cannot rotate the CA while manager `{node}` is down")]
    RotationNeedsManager { node: String },
    #[error("the cluster has no quorum: nothing was changed")]
    NoQuorum,
    #[error("the managers did not confirm the command in time: it may still take effect")]
    CommitTimeout,
    #[error("the cluster's state changed while the command was running")]
    Stale,
    #[error("the disk of the node is full: {reason}")]
    DiskFull { reason: String },
    #[error("the control plane has stopped: {reason}")]
    Stopped { reason: String },
}

impl CommandError {
    /// Returns advice for the user, as a sentence.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::DataProtection { remedy, .. } => Some(remedy.clone()),
            Self::UnknownService {
                similar: Some(name),
                ..
            } => Some(format!("Did you mean `{name}`?")),
            Self::DiskFull { .. } => Some(
                "Free some disk space on that node: it then resumes automatically, including pending commands. Alternatively, use another manager."
                    .into(),
            ),
            Self::RollbackConflict(_) => Some("If both are in one stack, run `wharfie rollback` without a service name. Otherwise change or remove the other one first.".into()),
            Self::PortTaken { .. } => {
                Some("Change the published port (left of the colon in `ports:`) of one of them, or stop the other one.".into())
            }
            Self::NetworkChanged { .. } => {
                Some("Stop them first. `up` restarts the containers of the stack itself.".into())
            }
            Self::MissingExternal { missing } => {
                let commands: Vec<String> = missing
                    .iter()
                    .map(ExternalResource::create_command)
                    .collect();
                let object = if commands.len() == 1 { "it" } else { "them" };
                Some(format!("Create {object} with {}.", join(&commands)))
            }
            Self::RotationNeedsManager { node } => Some(format!(
                "Start it, or run `wharfie node demote {node}` first."
            )),
            Self::TooManyContainers { largest, .. } => Some(format!(
                "Reduce the replicas of service `{largest}`, or the `max` of its `autoscale`."
            )),
            Self::FixedNameReplicas { .. } => {
                Some("Remove `container_name`, or use one replica.".into())
            }
            Self::OverBudget(_) => Some(
                "Move the volumes of one replica at a time, raise `max_unavailable` under `x-wharfie`, or stop the service first.".into(),
            ),
            Self::Autoscale { reason, .. } => Some(format!("In the Compose file, {}.", reason.help())),
            Self::OutsideAutoscale { service, .. } => Some(format!(
                "Change `min` and `max` in the Compose file. To stop the service, run `wharfie stop {service}`."
            )),
            Self::FixedScale { .. } => Some(
                "The Compose file determines the number of containers of jobs and global services.".into(),
            ),
            Self::NothingToRollBackTo { .. } => Some(
                "Return to a deployment from `wharfie rollout history` with `wharfie rollback --to NUMBER`, or deploy the version you want with `wharfie up`.".into(),
            ),
            Self::UnknownDeployment { number: None, known, .. } if known.len() > 1 => Some(
                "A rollback skips deployments that did not complete, and deployments that differ only in the number of containers or in an external secret or config. `wharfie rollout history` lists them all.".into(),
            ),
            Self::UnknownDeployment { .. } => {
                Some("`wharfie rollout history` lists the deployments that you can roll back to.".into())
            }
            Self::NoSchedule { service } => Some(format!(
                "`wharfie run {service}` starts a container of any service."
            )),
            Self::JobRunning { service } => Some(format!(
                "Follow it with `wharfie job logs -f {service}`, or stop it with `wharfie kill {service}`."
            )),
            Self::SharedServiceMissing { owner, .. } => {
                Some(format!("Create it first with `wharfie up -d {owner}`."))
            }
            Self::SharedServiceStopped { owner, .. } => {
                Some(format!("Start it first with `wharfie up -d {owner}`."))
            }
            Self::VolumeChanged { .. } => Some(
                "Restore its `driver_opts`, or give it another name. `wharfie up --yes` recreates the volume, which deletes its data.".into(),
            ),
            Self::OutOfScope(refusal) => Some(refusal.hint()),
            Self::SharedWithScope(exposure) => Some(exposure.hint()),
            Self::StackTooLarge { largest, .. } => Some(format!(
                "Give service `{largest}` fewer replicas or templates, or move large values to a config."
            )),
            Self::TooManyBytes { .. } => {
                Some("Move large data to an image or a volume, or split the stack.".into())
            }
            Self::TemplateOverBudget { .. } => {
                Some("Simplify the template, or generate the text in the container.".into())
            }
            Self::StackExcluded { .. } => Some("Restart the managers without that option.".into()),
            Self::Panicked => Some("This is a bug. Report it with the log of the leader.".into()),
            Self::AmbiguousName { .. } => {
                Some("Give it another `name`, or share it with `external: true`.".into())
            }
            Self::Overtaken { .. } => Some("Run the command again if you still want it.".into()),
            Self::PlanOutdated { .. } => Some("Create a new plan with `wharfie plan`.".into()),
            Self::LinksOtherNetwork { .. } => {
                Some("Connect both to a user-defined network (`docker network create`).".into())
            }
            Self::JoinsStoppedContainer { name } | Self::LinksStoppedContainer { name, .. } => Some(format!("Start {name} first.")),
            Self::ContainerRunning { .. } => Some("Stop it first, or force its removal.".into()),
            Self::NetworkInUse { .. } | Self::VolumeInUse { .. } => {
                Some("First remove everything that uses it.".into())
            }
            Self::NotAManager { managers } if !managers.is_empty() => {
                Some(format!("Run this command on a manager: {}.", join(managers)))
            }
            Self::NodeHasData { data, .. } => Some(data_hint(data)),
            Self::VolumesNotTakenOver { container } => Some(format!(
                "If it has never run, start it with `wharfie container start {container}` and try again. Otherwise copy the data that you need, and remove the container with `wharfie container rm -f {container}`."
            )),
            Self::UnfinishedReplacement { container } => Some(format!(
                "Remove it with `wharfie container rm -f {container}`; the volumes are kept."
            )),
            Self::HostPath(error) => Some(error.hint()),
            Self::DataNotLost { lost, .. } => {
                (!lost.is_empty()).then(|| format!("Lost data: {}.", lost.join(", ")))
            }
            Self::NoCluster => Some("Create a cluster with `wharfie cluster init`.".into()),
            Self::AmbiguousNode { .. } => Some("Use its full id.".into()),
            Self::NodeAddressTaken { holder, .. } => Some(format!(
                "Choose another `--advertise-addr`. If this host replaces `{holder}`, try again when `wharfie node ls` shows that node as down."
            )),
            Self::UnknownAlertReceiver { known } => {
                (!known.is_empty()).then(|| format!("Its receivers are at {}.", known.join(", ")))
            }
            Self::NoIngressNode { label } => Some(format!(
                "Add it first with `wharfie node update --label-add {label} NODE`."
            )),
            Self::NodeRemoved { .. } => {
                Some("Run `wharfie leave --force` there, then let it join as a new node.".into())
            }
            Self::NodeBusy { node, reason, .. } => Some(match reason {
                NodeBusyReason::Manager => format!(
                    "Demote it first with `wharfie node demote {node}`, or add `--force`."
                ),
                NodeBusyReason::Needed => format!(
                    "Demote it first with `wharfie node demote {node}`, and remove it when that is done."
                ),
                NodeBusyReason::LastManager => "Promote another node first with `wharfie node promote`, or dissolve the cluster with `wharfie leave --force` on this node.".into(),
                NodeBusyReason::NotDown => format!(
                    "Run `wharfie leave` there, or force its removal with `wharfie node rm --force {node}`."
                ),
            }),
            Self::QuorumLost { .. } => Some(
                "Start or promote another manager first. If the others are permanently lost, run `wharfie cluster recover` on a remaining manager.".into(),
            ),
            Self::DataOnEachNode { service, .. } => Some(format!(
                "To continue with the data of one node, run `wharfie down {service}` first."
            )),
            Self::ConstraintsLeaveData { service, .. } => Some(format!(
                "Check the constraints. To start without the data on other nodes, run `wharfie down {service}` first."
            )),
            Self::ModeDropsVolumes { service, .. } => Some(format!(
                "Copy the data to a named volume. To continue without it, run `wharfie down {service}` first, or use `up --renew-anon-volumes`."
            )),
            Self::StepsAhead { service } | Self::SleepInUpdate { service } => Some(format!(
                "Finish the update, or run `wharfie rollback {service}` first."
            )),
            Self::NoBaseline { canaries, .. } => Some(format!(
                "Give the service more containers than {canaries}, or remove `traffic` from its `canary`."
            )),
            Self::CanaryBypassed { service } => Some(format!(
                "Run `wharfie up`, or first remove the containers with `wharfie rm --stop {service}`."
            )),
            Self::OperationInProgress { .. } => Some("Try again when it has finished.".into()),
            Self::CanaryProtocol { .. } => Some("Remove `traffic` from its `canary` for this update.".into()),
            Self::OnlyCanaries { service, .. } => Some(format!(
                "First run `wharfie rollout promote {service}` or `wharfie rollout abort {service}`."
            )),
            Self::Stale | Self::ServiceChanged { .. } | Self::NotLeader { .. } | Self::CommitTimeout | Self::CaChanged | Self::CopyExpired { .. } => Some("Try again.".into()),
            Self::UnknownStack { .. }
            | Self::UnknownService { similar: None, .. }
            | Self::ServiceExists { .. }
            | Self::UnknownContainer { .. }
            | Self::UnknownNetwork { .. }
            | Self::UnknownVolume { .. }
            | Self::DataNotAdopted { .. }
            | Self::UnknownContent { .. }
            | Self::UnknownNode { .. }
            | Self::ClusterExists
            | Self::NodeExists { .. }
            | Self::NodeKeyTaken { .. }
            | Self::InvalidLabel { .. }
            | Self::InvalidUiDomain { .. }
            | Self::NoManagerServesUi
            | Self::Variable(_)
            | Self::ContentOfStack { .. }
            | Self::InvalidNodeName { .. }
            | Self::NodeNameTaken { .. }
            | Self::Cycle(_)
            | Self::NameTaken { .. }
            | Self::RouteTaken { .. }
            | Self::InvalidName { .. }
            | Self::NoRollout { .. }
            | Self::SubnetTaken { .. }
            | Self::NoSubnetLeft { .. }
            | Self::AddressOutside { .. }
            | Self::AddressTaken { .. }
            | Self::CannotConnect { .. }
            | Self::NetworkExists { .. }
            | Self::NetworkPredefined { .. }
            | Self::ContentInUse { .. }
            | Self::ContentExists { .. }
            | Self::SyncOvertaken { .. }
            | Self::VolumeNotCopied { .. }
            | Self::VolumeNotMoved { .. }
            | Self::NotATerminatingSignal { .. }
            | Self::NoQuorum
            | Self::NotAManager { .. }
            | Self::DataOnDrainedNode { .. }
            | Self::VolumesOnOtherNode { .. }
            | Self::VolumesPending { .. }
            | Self::VolumeNotPassedOn { .. }
            | Self::ReplicaNotAdded { .. }
            | Self::Stopped { .. } => None,
        }
    }
}

fn earlier(number: Option<u64>) -> String {
    match number {
        Some(number) => format!("deployment {number}"),
        None => "earlier completed deployment".to_owned(),
    }
}

fn join(names: &[String]) -> String {
    names.join(", ")
}
