//! The result of a command. The state remembers the latest ones, so that no command is executed twice.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::data::Data;
use wharfie_model::id::{ContainerId, NetworkId, NodeId};
use wharfie_model::operation::OperationId;
use wharfie_model::pending_deployment::AppliedDeployment;
use wharfie_model::time::Timestamp;

use super::rebalance_plan::RebalancePlan;

/// The result of a successful command, which is committed at this point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Deployed {
        /// Services whose containers are created or replaced.
        changed: Vec<String>,
        /// Services of the stack that are not in the file and were kept.
        orphans: Vec<String>,
        /// Replaced networks, with the difference in their definition.
        #[serde(default)]
        replaced_networks: BTreeMap<String, String>,
        /// Services whose old containers stop first although the user did not ask for it, with the reason.
        #[serde(default)]
        stop_first: BTreeMap<String, String>,
    },
    /// The stack returns to an earlier deployment.
    RolledBack {
        deployment: u64,
        /// False if the services and networks already had these definitions, for example after an
        /// automatic rollback.
        has_changed: bool,
    },
    ContainerCreated {
        id: ContainerId,
        name: String,
    },
    NetworkCreated {
        id: NetworkId,
    },
    NodeRemoved {
        id: NodeId,
        /// Data that was on the node: its containers wait for it.
        #[serde(default)]
        lost: Vec<Data>,
    },
    /// The run with this timestamp is starting, or is waiting for the previous run.
    JobRequested {
        due_at: Timestamp,
    },
    OperationStarted {
        id: OperationId,
    },
    OperationsCanceled {
        /// As noun phrases.
        goals: Vec<String>,
    },
    /// The moves have been stored, and the leader executes them.
    Rebalancing(RebalancePlan),
    /// A leaving manager was demoted. It can leave by retrying the command after the group has
    /// removed its vote.
    NodeDemoted,
    Done,
}

impl Reply {
    /// Returns what the user is told about a deployment that is part of this revision.
    pub fn into_applied(self, revision: u64) -> AppliedDeployment {
        let mut applied = AppliedDeployment {
            revision,
            ..AppliedDeployment::default()
        };
        if let Self::Deployed {
            orphans,
            replaced_networks,
            stop_first,
            ..
        } = self
        {
            applied.orphans = orphans;
            applied.replaced_networks = replaced_networks;
            applied.stop_first = stop_first;
        }
        applied
    }
}
