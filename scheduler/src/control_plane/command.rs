//! Commands from users and nodes, and their replies.
//!
//! A command applies to the state at the time it is executed. It produces a set of changes, and the
//! reply is sent once they are committed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_model::alert::{BackupFailure, SentAlert};
use wharfie_model::alert_receiver::AlertReceiver;
use wharfie_model::backup::{BackupStep, Repository, SnapshotMark};
use wharfie_model::cluster::{CertificateAuthority, Cluster, Secret};
use wharfie_model::content::ContentSpec;
use wharfie_model::http_route::{AcmeAccount, HostCertificate, LocalAuthority};
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::network::NetworkSpec;
use wharfie_model::node::{
    AddressPool, Availability, NodeConflict, NodeDescription, NodeLabel, Role,
};
use wharfie_model::operation::{Goal, OperationId};
use wharfie_model::plugin::Plugin;
use wharfie_model::scope::StackScope;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;
use wharfie_model::task::StopRequest;
use wharfie_model::time::Timestamp;
use wharfie_model::variables::VariableChanges;
use wharfie_model::volume::VolumeSpec;

use super::sources::SourceCommand;
use crate::operations::Event;
use crate::reconcile::data::survey::Survey;
pub use crate::state::reply::Reply;
pub use wharfie_model::dependency::Dependencies;
pub use wharfie_model::deploy_options::{DeployOptions, ExpectedService, Orphans, Recreate, Start};

/// A command. Service names are keys of the Compose file; an empty list means all services.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "commands are rare, and are queued in a box"
)]
pub enum Command {
    /// Applies a deployment at once. Previews use it, and so does the operation [`Goal::Deploy`], which is how managers
    /// deploy.
    Deploy {
        stack: Stack,
        options: DeployOptions,
    },
    /// The command of a deployer that is limited to one stack. See [`crate::scope`].
    Scoped {
        scope: StackScope,
        command: Box<Command>,
    },
    /// `run`: creates the networks, volumes, secrets and configs of one service, and starts nothing.
    EnsureResources {
        stack: Stack,
        service: String,
    },
    /// `down`.
    RemoveStack {
        stack: String,
        /// If not empty, only these services are removed; networks and volumes are kept.
        services: Vec<String>,
        volumes: Volumes,
        /// Seconds before containers are killed; defaults to each spec's own grace period.
        grace_seconds: Option<i64>,
    },
    /// `stop`: dependents first.
    StopServices {
        stack: String,
        services: Vec<String>,
        grace_seconds: Option<i64>,
    },
    /// `start`: starts existing containers.
    StartServices {
        stack: String,
        services: Vec<String>,
    },
    RestartServices {
        stack: String,
        services: Vec<String>,
        grace_seconds: Option<i64>,
        dependents: Dependents,
    },
    /// `job run`: triggers an extra run of a scheduled service.
    RunJob {
        stack: String,
        service: String,
    },
    /// `kill` with a terminating signal; other signals are sent to the node directly.
    KillServices {
        stack: String,
        services: Vec<String>,
        signal: String,
    },
    /// `rm`.
    RemoveStopped {
        stack: String,
        services: Vec<String>,
        running: RunningContainers,
        volumes: Volumes,
    },
    /// `rollback`: reverts services to their last completed version before the current one, or the
    /// stack to an earlier deployment.
    RollBack {
        stack: String,
        services: Vec<String>,
        /// The number of the deployment.
        to: Option<u64>,
        /// As in [`DeployOptions::by`].
        by: String,
    },
    /// Changes the number of containers without the Compose file.
    ScaleServices {
        stack: String,
        services: Vec<String>,
        replicas: u32,
        /// As in [`DeployOptions::by`].
        by: String,
    },
    /// `rollout pause`: replaces no more containers until a deployment or [`Self::ResumeRollout`].
    PauseRollout {
        stack: String,
        services: Vec<String>,
    },
    /// `rollout resume`
    ResumeRollout {
        stack: String,
        services: Vec<String>,
    },
    /// `rollout promote`: promotes the canaries and updates the remaining containers.
    PromoteRollout {
        stack: String,
        services: Vec<String>,
    },
    /// `rollout abort`: reverts services with an unfinished update to their previous version.
    AbortRollout {
        stack: String,
        services: Vec<String>,
        /// As in [`DeployOptions::by`].
        by: String,
    },
    /// `env set`, `rm` and `import`.
    ChangeVariables {
        stack: String,
        changes: VariableChanges,
    },
    /// `source add`, `sync` and the others, and the leader's progress with a source.
    Source {
        name: String,
        command: SourceCommand,
    },

    /// `docker create`, `run`: the mode of the spec is `Standalone`.
    CreateContainer {
        /// Generated if absent.
        name: Option<String>,
        stack: Option<String>,
        spec: ServiceSpec,
        /// The node for the container; any node if absent.
        node: Option<NodeId>,
        /// The anonymous volumes on that node that the container mounts by name.
        #[serde(default)]
        anonymous_volumes: BTreeSet<String>,
    },
    StartContainer {
        container: ContainerId,
    },
    StopContainer {
        container: ContainerId,
        request: StopRequest,
    },
    RestartContainer {
        container: ContainerId,
        request: StopRequest,
    },
    RemoveContainer {
        container: ContainerId,
        running: RunningContainers,
        volumes: Volumes,
    },
    RenameContainer {
        container: ContainerId,
        name: String,
    },
    /// `docker update`, `network connect` and `disconnect`: redefines a standalone container. A
    /// running container gets new networks immediately, and all other changes on its next run.
    RedefineContainer {
        container: ContainerId,
        spec: Box<ServiceSpec>,
    },

    CreateNetwork {
        spec: NetworkSpec,
    },
    RemoveNetwork {
        /// Name or identifier.
        network: String,
    },
    CreateVolume {
        spec: VolumeSpec,
    },
    RemoveVolume {
        name: String,
    },
    /// `volume backup` to a file and `volume restore` from one, sent by the manager that makes the copy.
    CopyVolume {
        volume: String,
        /// Identifies the copy; the same in all of its steps.
        copy: String,
        step: CopyStep,
    },
    /// `volume discard`: abandons lost data.
    DiscardData {
        /// As in [`Data::name`](wharfie_model::data::Data::name).
        name: String,
        /// For a host path, or a volume with a host device: the nodes that have it.
        survey: Option<Survey>,
    },
    /// `volume adopt`: makes the files on a node the data of a volume or of a host path.
    AdoptData {
        name: String,
        node: NodeId,
    },
    /// Begins an operation, such as `volume move` or `volume snapshot`.
    StartOperation {
        goal: Goal,
    },
    /// Sent by the leader's worker.
    AdvanceOperation {
        id: OperationId,
        event: Event,
    },
    /// Ctrl-C: cancels the operations on any of these volumes.
    CancelOperations {
        volumes: Vec<String>,
    },
    /// Ctrl-C, `stop` and `down`: cancels the deployments of these services that are still being prepared.
    CancelDeployments {
        stack: String,
        services: Vec<String>,
    },
    /// Ctrl-C: cancels the backups that users have begun for any of these volumes. An empty list means all volumes.
    CancelBackups {
        volumes: Vec<String>,
    },
    /// Cancels the drain that moves this node's volumes.
    CancelDrain {
        node: NodeId,
    },
    /// Installs, changes or removes a managed plugin, if it still has the expected revision.
    SetPlugin {
        name: String,
        expected: Option<String>,
        plugin: Option<Box<Plugin>>,
    },
    /// `repository set` and `repository unset`.
    SetRepository {
        repository: Option<Box<Repository>>,
    },
    /// Records the result of a backup step, unless the repository or a series has changed meanwhile.
    RecordBackup {
        /// The repository's ID.
        repository: String,
        /// As in [`Snapshot::contents`](wharfie_model::backup::Snapshot::contents).
        contents: BTreeMap<String, Timestamp>,
        event: BackupEvent,
    },
    CreateSecret {
        spec: ContentSpec,
    },
    RemoveSecret {
        name: String,
    },
    CreateConfig {
        spec: ContentSpec,
    },
    RemoveConfig {
        name: String,
    },
    /// Creates an external secret, or replaces its content and updates the services that use it.
    ReplaceSecret {
        spec: ContentSpec,
        /// As in [`DeployOptions::by`].
        by: String,
    },
    ReplaceConfig {
        spec: ContentSpec,
        by: String,
    },
    /// Replaces the labels.
    LabelSecret {
        name: String,
        labels: BTreeMap<String, String>,
    },
    LabelConfig {
        name: String,
        labels: BTreeMap<String, String>,
    },

    /// Sent by a node every time it starts.
    RegisterNode {
        node: NodeId,
        description: NodeDescription,
    },

    /// `cluster init`: allows other nodes to join. The sender has created the secrets.
    InitCluster {
        cluster: Box<Cluster>,
        /// The sending node, and its address from now on.
        node: NodeId,
        address: SocketAddr,
        /// See [`Node::public_key`](wharfie_model::node::Node::public_key).
        public_key: String,
    },
    /// Sent on behalf of a node with a valid join token. Idempotent for the same node.
    JoinNode {
        node: NodeId,
        description: NodeDescription,
        role: Role,
        address: SocketAddr,
        public_key: String,
        /// Applies to new nodes only.
        #[serde(default)]
        availability: Availability,
    },
    /// `node update`, `promote`, `demote`.
    UpdateNode {
        /// Node id, id prefix, or hostname.
        node: String,
        update: NodeUpdate,
    },
    /// `node fence`: an operator confirms that a host is off.
    FenceNode {
        /// Node id, id prefix, or hostname.
        node: String,
    },
    /// Records the result of the fence command, unless the node has been back since `down_since`.
    RecordFenceCommand {
        node: NodeId,
        down_since: Timestamp,
        error: Option<String>,
    },
    /// `node rm`.
    RemoveNode {
        /// Node id, id prefix, or hostname.
        node: String,
        force: Force,
    },
    /// `leave`, sent by the leaving node itself.
    LeaveCluster {
        node: NodeId,
        force: Force,
    },
    /// `join-token --rotate`: the old token becomes invalid.
    RotateToken {
        role: Role,
        secret: Secret,
    },
    /// `cluster ca --rotate`: the nodes get certificates from a new CA one by one.
    RotateCa {
        /// The current CA in PEM format, so that only one of two concurrent rotations succeeds.
        replaces: String,
        ca: Box<CertificateAuthority>,
        /// Settings that change with the rotation, such as the validity period of the new
        /// certificates.
        update: ClusterUpdate,
        /// New secrets for workers and managers: join tokens pin the CA, so the old ones are invalid.
        worker_token: Secret,
        manager_token: Secret,
    },
    /// Sent on behalf of a node that has a new key for the new CA, and has proven possession of the
    /// old key. Idempotent.
    RotateNodeKey {
        node: NodeId,
        /// The old and the new [`Node::public_key`](wharfie_model::node::Node::public_key).
        replaces: String,
        public_key: String,
    },
    /// `cluster update`
    UpdateCluster {
        update: ClusterUpdate,
    },
    /// `cluster lock`; `None` disables locking.
    SetUnlockKey {
        key: Option<Secret>,
    },
    /// `token create`
    CreateUiToken {
        /// The user's name.
        name: String,
        /// SHA-256 of the token in hex.
        digest: String,
        #[serde(default)]
        is_read_only: bool,
        #[serde(default)]
        scope: Option<StackScope>,
        /// Without it, the token never expires.
        #[serde(default)]
        lifetime: Option<Duration>,
        /// Key that signs sessions from now on, unless a key already exists.
        session_key: Secret,
    },
    /// A logout: ends the sessions that were started with the token.
    EndUiSessions {
        name: String,
    },
    /// `token rm`: also ends the sessions that were started with the token.
    RemoveUiToken {
        name: String,
    },
    /// Stores an HTTP ingress certificate, or the progress toward obtaining it.
    SetCertificate {
        certificate: Box<HostCertificate>,
    },
    RemoveCertificate {
        host: String,
    },
    /// Records that a receiver has accepted an alert, or with `None` its resolution.
    RecordAlert {
        receiver: String,
        key: String,
        sent: Option<SentAlert>,
    },
    /// Records the outcome of a backup that the `backup` setting has scheduled.
    RecordScheduledBackup {
        failure: Option<BackupFailure>,
    },
    SetAcmeAccount {
        account: AcmeAccount,
    },
    /// Has no effect if the cluster has a local authority, since clients may already trust that one.
    CreateLocalAuthority {
        authority: LocalAuthority,
    },
    /// A node has a new address.
    SetNodeAddress {
        node: NodeId,
        address: SocketAddr,
        /// The former holder of the address, after the leader has found the node there instead.
        #[serde(default)]
        displaces: Option<NodeId>,
    },
    /// Records that the leader rejects a claim about a node, or clears that conflict.
    SetNodeConflict {
        node: NodeId,
        conflict: Option<NodeConflict>,
    },
}

impl Command {
    /// Limits the command to the scope of its sender, unless that is an administrator.
    #[must_use]
    pub fn within(self, scope: Option<&StackScope>) -> Self {
        match scope {
            Some(scope) => Self::Scoped {
                scope: scope.clone(),
                command: Box::new(self),
            },
            None => self,
        }
    }
}

/// The result of a backup step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupEvent {
    Taken(SnapshotMark),
    /// This snapshot has passed a trial restore.
    Verified(SnapshotMark),
    Pruned,
    Failed(BackupStep, String),
}

/// A step in copying a volume's data. Several volumes may begin with the same copy ID: the other steps
/// and an expiry then apply to all of them at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyStep {
    /// Stops the containers that use the volume until the copy ends. A destination volume is
    /// created if it does not exist.
    Begin {
        /// The destination node; `None` for a backup.
        to: Option<NodeId>,
    },
    /// Begins a backup of this volume and of others, unless it is not their
    /// [turn](crate::reconcile::disruption::turn_of_backup).
    BeginBackup {
        others: Vec<String>,
        /// Whether it has waited long enough for a replica that is starting.
        is_overdue: bool,
    },
    /// Renews the lease. Must be repeated within
    /// [`COPY_LEASE`](crate::reconcile::volume_copies::COPY_LEASE), or the copy fails.
    Renew,
    /// All data has reached the destination node, which holds the volume from now on.
    Finish,
    /// The volume stays where it was.
    Abort,
}

/// Changes to a node's settings; absent fields are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeUpdate {
    /// The name that lists show as the hostname, and that `node.hostname` matches in constraints.
    pub name: Option<String>,
    pub availability: Option<Availability>,
    pub role: Option<Role>,
    pub set_labels: BTreeMap<String, String>,
    pub remove_labels: BTreeSet<String>,
    /// Heartbeat timeout in milliseconds.
    pub down_after_millis: Option<u64>,
}

/// Changes to the cluster's settings; absent fields are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterUpdate {
    /// Validity period of node certificates, effective from their next renewal.
    pub certificate_hours: Option<u64>,
    /// Interval between two heartbeats in milliseconds.
    pub heartbeat_millis: Option<u64>,
    /// Log entries between two snapshots of the state.
    pub snapshot_interval: Option<u64>,
    /// Log entries that are kept behind a snapshot.
    pub kept_log_entries: Option<u64>,
    pub address_pools: Option<Vec<AddressPool>>,
    pub ca_force_rotate: Option<u64>,
    pub encrypts_networks: Option<bool>,
    pub ingress_nodes: Option<IngressNodes>,
    /// A shell command that fences a node; an empty string removes it.
    pub fence_command: Option<Secret>,
    /// The time in milliseconds for which a node must be available before containers move to it
    /// automatically; 0 turns that off.
    pub rebalance_after_millis: Option<u64>,
    /// The URLs or hosts of the alert receivers to remove.
    pub remove_alert_receivers: Vec<String>,
    pub add_alert_receivers: Vec<AlertReceiver>,
    /// The domain of the web UI; an empty string removes it.
    pub ui_domain: Option<String>,
}

/// The nodes that serve published ports and domains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum IngressNodes {
    All,
    Labelled(NodeLabel),
}

/// Confirmation of a command that may lose data or the quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Force {
    #[default]
    No,
    Yes,
}

/// Handling of volumes whose users are removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Volumes {
    #[default]
    Keep,
    /// `down -v`: named and anonymous volumes; `rm -v`: anonymous ones.
    Delete,
    /// Keeps named volumes.
    DeleteAnonymous,
}

/// How a removal handles running containers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunningContainers {
    /// Skips them (`rm` of a stack), or refuses the removal (`docker rm`).
    #[default]
    Skip,
    /// Stops them (`rm --stop`).
    Stop,
    /// Kills them (`docker rm -f`).
    Kill,
}

/// Handling of dependents with `restart: true`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dependents {
    #[default]
    Restart,
    Leave,
}
