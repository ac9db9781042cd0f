//! Nodes that get a new container only if no other node is eligible.
//!
//! | severity | cause | duration |
//! |---|---|---|
//! | 1 | memory pressure, clock skew | until the node reports that the condition has cleared |
//! | 2 | containers of the service have failed on the node | five minutes, as in Swarm |
//! | 3 | disk pressure | until the node reports that the condition has cleared |
//!
//! None of them excludes a node: a single host, or the node with the data, must still get its containers. Nothing is
//! stored: failures are read from the tasks and their history.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_model::id::NodeId;
use wharfie_model::node_health::NodeCondition;
use wharfie_model::service::Service;
use wharfie_model::task::{Task, TaskState};
use wharfie_model::time::Timestamp;

use crate::reconcile::node_conditions::NodeConditions;
use crate::reconcile::restart::FAILURES_BEFORE_MOVE;
use crate::state::State;

const FAILURE_MEMORY: Duration = Duration::from_secs(5 * 60);

#[derive(Clone, Debug, Default)]
pub struct AvoidedNodes(BTreeMap<NodeId, Avoidance>);

/// The reason to avoid a node. Of two nodes, the one with the smaller value is preferred.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Avoidance {
    pub severity: Severity,
    /// When the avoidance expires; `None` for a node condition.
    pub until: Option<Timestamp>,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Degraded,
    RecentFailure,
    DiskPressure,
}

impl AvoidedNodes {
    /// Returns the nodes that all services avoid.
    pub fn unhealthy(state: &State) -> Self {
        let conditions = NodeConditions::new(state);
        let mut avoided = Self::default();
        for node in state.nodes.values() {
            for condition in conditions.of(node) {
                let severity = match condition {
                    NodeCondition::DiskPressure(_) => Severity::DiskPressure,
                    NodeCondition::MemoryPressure { .. } | NodeCondition::ClockSkew { .. } => {
                        Severity::Degraded
                    }
                    // Clients reach a container there through the other nodes.
                    NodeCondition::PortConflict(_)
                    | NodeCondition::BlockedPort { .. }
                    | NodeCondition::IngressFailure(_) => continue,
                    // Only some services are affected.
                    NodeCondition::NoForwarding(_) | NodeCondition::PluginFailure { .. } => {
                        continue;
                    }
                    // The node is not eligible at all.
                    NodeCondition::ShuttingDown => continue,
                };
                let avoidance = Avoidance {
                    severity,
                    until: None,
                    reason: condition.to_string(),
                };
                avoided.add(&node.id, avoidance);
            }
        }
        avoided
    }

    /// Adds the nodes on which a version of a service is likely to fail again.
    #[must_use]
    pub fn with_failures(
        mut self,
        state: &State,
        service: &Service,
        version: u64,
        now: Timestamp,
    ) -> Self {
        let former = state.former_tasks(&service.id).map(|(task, _)| task);
        for task in state.service_tasks(&service.id).chain(former) {
            let until = task.status.at.plus(FAILURE_MEMORY);
            // A failure in the future was recorded by a clock that has been corrected since.
            let is_recent = task.status.at <= now && now < until;
            if let Some(node) = &task.node
                && is_recent
                && predicts_failure(task, version)
            {
                let avoidance = Avoidance {
                    severity: Severity::RecentFailure,
                    until: Some(until),
                    reason: format!("{} failed here: {}", task.name, task.status.reason),
                };
                self.add(node, avoidance);
            }
        }
        self
    }

    pub fn get(&self, node: &NodeId) -> Option<&Avoidance> {
        self.0.get(node)
    }

    /// Keeps the most serious reason of each node.
    fn add(&mut self, node: &NodeId, avoidance: Avoidance) {
        if self.get(node).is_none_or(|known| *known < avoidance) {
            self.0.insert(node.clone(), avoidance);
        }
    }
}

/// Returns whether a failure predicts that this version will fail. A failure of another version
/// does so only if the host caused it.
fn predicts_failure(task: &Task, version: u64) -> bool {
    let status = &task.status;
    let keeps_failing =
        status.state == TaskState::Failed && task.failures >= FAILURES_BEFORE_MOVE - 1;
    status.is_host_failure()
        || task.version == version && (status.has_failed_to_start() || keeps_failing)
}
