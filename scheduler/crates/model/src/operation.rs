//! An operation: work that the leader carries out in stages, such as a move or a backup of volumes.
//!
//! ```text
//!                            Stalled
//!                              ▲ ▼
//! Preparing ─► Stopping ─► Transferring ─► Resuming ─► Ended
//!     └────────────┴────────────┴─────────────▲ failed, canceled or superseded
//! ```
//!
//! The row is all that a leader needs to go on, so an operation outlives its client and the leader that began it. The
//! rules are in `docs/explanation/lifecycle.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::backup::{LocalSnapshot, Snapshot, SnapshotMark, VolumeBackup};
use super::id::{ContainerId, NodeId, TaskId};
use super::pending_deployment::{AppliedDeployment, PendingDeployment};
use super::rebalance::AwaitedMove;

/// Operations are numbered in the order in which they begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct OperationId(pub u64);

impl OperationId {
    /// Returns the ID of the operation's [`VolumeCopy`](super::volume::VolumeCopy).
    pub fn copy(self) -> String {
        format!("operation/{}", self.0)
    }
}

/// An operation in the replicated state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    pub id: OperationId,
    pub goal: Goal,
    pub stage: Stage,
    /// The containers that were running when the operation stopped them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub interrupted: BTreeMap<ContainerId, Interrupted>,
    /// The services that a [`Goal::Rollback`] starts in their earlier version.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub services: BTreeSet<String>,
    #[serde(default)]
    pub drain: DrainProgress,
    /// Set when a [`Goal::Deploy`] has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<Box<AppliedDeployment>>,
    /// What a [`Goal::Backup`] has stored in the repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Snapshot>,
    /// The moves of a [`Goal::Rebalance`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<AwaitedMove>,
}

impl Operation {
    /// Returns whether the operation claims its volumes: it has no outcome yet.
    pub fn is_active(&self) -> bool {
        match self.stage {
            Stage::Preparing | Stage::Stopping | Stage::Transferring | Stage::Stalled(_) => true,
            Stage::Resuming(_) | Stage::Ended(_) => false,
        }
    }

    /// Returns whether the leader has steps to take.
    pub fn is_under_way(&self) -> bool {
        !matches!(self.stage, Stage::Stalled(_) | Stage::Ended(_))
    }

    /// Returns whether the operation may have overwritten data, so that it can no longer give way to another command. A
    /// move leaves its source as it is.
    pub fn is_replacing_data(&self) -> bool {
        matches!(self.stage, Stage::Transferring | Stage::Stalled(_))
            && !matches!(self.goal, Goal::Move { .. })
    }
}

/// What an operation is to achieve.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// `up`, and whatever else deploys a definition. It succeeds when the leader has applied it: the outcome of its rollout
    /// is stored in the [history](super::deployment). It has no row if there is nothing to prepare.
    Deploy {
        stack: String,
        /// Dropped when the operation ends, since it contains secrets.
        request: Option<Arc<PendingDeployment>>,
    },
    /// `volume move`
    Move {
        /// The node that has each volume.
        sources: BTreeMap<String, NodeId>,
        to: NodeId,
        /// Whether other data under the same names on that node may be replaced.
        overwrite: bool,
    },
    /// `volume restore` from the backup repository, and a failover.
    Restore {
        /// The ID of the repository.
        repository: String,
        /// By the volume that gets the data.
        volumes: BTreeMap<String, VolumeRestore>,
    },
    /// A snapshot in the backup repository. It holds no container, and is [`Stage::Preparing`] until it ends.
    Backup(VolumeBackup),
    /// `rebalance`. It is [`Stage::Preparing`] while the scheduler gives slots their successors on other nodes.
    Rebalance {
        /// Each is `STACK` or `STACK/SERVICE`; an empty list means all stacks.
        targets: Vec<String>,
    },
    /// `rollback --with-data`
    Rollback {
        stack: String,
        /// The number of the deployment to return to.
        deployment: u64,
        /// By volume.
        snapshots: BTreeMap<String, LocalSnapshot>,
        /// `USER@HOST`, for the history.
        by: String,
    },
    /// `node drain --move-volumes`. It is [`Stage::Preparing`] while its moves, which are operations too, empty the node.
    Drain {
        node: NodeId,
        /// The node's name, for messages.
        name: String,
    },
}

impl Goal {
    pub fn deploy(request: PendingDeployment) -> Self {
        Self::Deploy {
            stack: request.definition.name.clone(),
            request: Some(Arc::new(request)),
        }
    }

    /// Returns the deployment that is still being prepared.
    pub fn pending_deployment(&self) -> Option<&Arc<PendingDeployment>> {
        if let Self::Deploy { request, .. } = self {
            request.as_ref()
        } else {
            None
        }
    }

    /// Returns the node that gets the data of each volume.
    pub fn destinations(&self) -> BTreeMap<&String, &NodeId> {
        match self {
            Self::Move { sources, to, .. } => sources.keys().map(|name| (name, to)).collect(),
            Self::Restore { volumes, .. } => {
                (volumes.iter().map(|(name, restore)| (name, &restore.node))).collect()
            }
            Self::Rollback { snapshots, .. } => {
                (snapshots.iter().map(|(name, local)| (name, &local.node))).collect()
            }
            Self::Drain { .. } | Self::Backup(_) | Self::Rebalance { .. } | Self::Deploy { .. } => {
                BTreeMap::new()
            }
        }
    }

    /// Returns the names of the volumes that get data.
    pub fn volumes(&self) -> Vec<String> {
        self.destinations().into_keys().cloned().collect()
    }

    /// Returns the nodes that send or receive data.
    pub fn nodes(&self) -> BTreeSet<&NodeId> {
        let mut nodes = BTreeSet::from_iter(self.destinations().into_values());
        if let Self::Move { sources, .. } = self {
            nodes.extend(sources.values());
        }
        nodes.extend(self.drained_node());
        nodes
    }

    pub fn backup(&self) -> Option<&VolumeBackup> {
        let Self::Backup(backup) = self else {
            return None;
        };
        Some(backup)
    }

    pub fn drained_node(&self) -> Option<&NodeId> {
        match self {
            Self::Drain { node, .. } => Some(node),
            Self::Move { .. }
            | Self::Restore { .. }
            | Self::Rollback { .. }
            | Self::Backup(_)
            | Self::Rebalance { .. }
            | Self::Deploy { .. } => None,
        }
    }

    /// Returns the stack that stops as a whole. Otherwise, only the containers of the volumes stop.
    pub fn stack(&self) -> Option<&str> {
        match self {
            Self::Rollback { stack, .. } => Some(stack),
            Self::Move { .. }
            | Self::Restore { .. }
            | Self::Drain { .. }
            | Self::Backup(_)
            | Self::Rebalance { .. }
            | Self::Deploy { .. } => None,
        }
    }
}

/// A noun phrase, such as "the move of volume data".
impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let volumes = self.volumes();
        let noun = if volumes.len() == 1 {
            "volume"
        } else {
            "volumes"
        };
        match self {
            Self::Move { .. } => write!(f, "the move of {noun} {}", volumes.join(", ")),
            Self::Restore { .. } => write!(f, "the restore of {noun} {}", volumes.join(", ")),
            Self::Rebalance { .. } => f.write_str("the rebalancing"),
            Self::Backup(backup) => write!(f, "the backup of {}", backup.volumes().join(", ")),
            Self::Rollback { stack, .. } => {
                write!(f, "the rollback of project {stack} with its data")
            }
            Self::Deploy { stack, .. } => write!(f, "the deployment of project {stack}"),
            Self::Drain { name, .. } => write!(f, "the drain of node {name}"),
        }
    }
}

/// One volume of a [`Goal::Restore`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRestore {
    pub snapshot: SnapshotMark,
    /// The volume's name in the snapshot.
    pub source: String,
    /// The node that gets the data.
    pub node: NodeId,
    /// The node that has the volume now.
    pub former_node: Option<NodeId>,
    /// Whether the restore replaces data that is available. Data on a node that is down is set aside instead.
    pub overwrites: bool,
}

/// What a [`Goal::Drain`] has done so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainProgress {
    /// Whether the node was active. It is active again if the drain does not succeed.
    pub has_paused: bool,
    pub moves: Vec<DrainMove>,
}

/// A move that a drain has begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainMove {
    pub operation: OperationId,
    /// `data, wal to node2`
    pub description: String,
    /// The containers that have to run again before the next move, and whether each has to be healthy.
    pub containers: BTreeMap<ContainerId, bool>,
}

/// How far an operation has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Images and data are brought to the nodes. The containers keep running, and nothing has changed.
    Preparing,
    /// The containers are held, and some are still running.
    Stopping,
    /// All containers have stopped, and the nodes put the data in place.
    Transferring,
    /// A rollback has failed with its data partly replaced. Neither version may run on that, so the stack stays held until
    /// a user repeats the rollback, or removes the stack.
    Stalled(Failure),
    /// The containers start again.
    Resuming(Outcome),
    Ended(Outcome),
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Succeeded,
    Failed(Failure),
    /// A user has interrupted the command.
    Canceled,
    /// A later command needed the same volumes or stack.
    Superseded,
}

/// An error for people: no decision depends on its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Failure {
    pub message: String,
    /// What to do.
    pub hint: Option<String>,
}

/// The message, and then the hint.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.hint {
            Some(hint) => write!(f, "{}. {hint}", self.message.trim_end_matches('.')),
            None => f.write_str(&self.message),
        }
    }
}

/// A container that an operation or a backup has stopped, and returns to its previous state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interrupted {
    /// The run that was stopped.
    pub run: TaskId,
    /// Whether a user had paused it.
    pub was_paused: bool,
}
