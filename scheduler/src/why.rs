//! Explains why a service is not running: its dependencies, the eligibility of each node, and its
//! failures.
//!
//! ```text
//! running containers ──┐
//! waiting containers ──┤
//! eligible nodes ──────┼─► [`Why`]
//! last failures ───────┘
//! ```
//!
//! Nothing is stored for this: the explanation is derived from the state, using the placement
//! filters.

mod details;
mod scaling;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_model::copies::CopyKind;
use wharfie_model::data::Data;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::{Node, NodeState};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::schedule::JobState;
use wharfie_model::service::Service;
use wharfie_model::task::{Task, TaskState};
use wharfie_model::time::Timestamp;

pub use self::details::ServiceDetails;
pub use self::scaling::Scaling;
use crate::backups::{discarded, failover};
use crate::reconcile::fencing;
use crate::reconcile::gate::{Gate, gate_of_task};
use crate::reconcile::place::{self, Avoidance, AvoidedNodes};
use crate::reconcile::restart;
use crate::reconcile::slot;
use crate::reconcile::{data, disruption, own_volumes, ties};
use crate::state::State;
use crate::status::{self, ServicePhase};
use crate::{availability, reachability};

/// Number of failures listed; more rarely help.
pub const FAILURES: usize = 5;

/// How long an unclean stop is listed.
const RECENT: Duration = Duration::from_secs(24 * 3600);

/// The explanation for one service; see the module header.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Why {
    pub stack: String,
    pub service: String,
    /// Desired containers, including those that were killed.
    pub wanted: u32,
    pub running: u32,
    /// Whether a user has stopped or removed any of its containers.
    #[serde(default)]
    pub is_stopped: bool,
    pub phase: ServicePhase,
    /// The reason why the service is not settled; otherwise empty.
    pub reason: String,
    /// The state of an unfinished or failed update: `update failed: …`.
    #[serde(default)]
    pub rollout: Option<String>,
    /// Desired containers that do not run, by name.
    pub waiting: Vec<Waiting>,
    /// Eligibility of each node for one more container, by name.
    pub nodes: Vec<NodeEligibility>,
    /// Reason why no node is eligible, independent of the nodes.
    pub unschedulable: Option<String>,
    /// The most recent failures, newest first.
    pub failures: Vec<Failure>,
    /// Broken connections between nodes, from or to the nodes that run the service.
    #[serde(default)]
    pub unreachable_peers: Vec<UnreachablePeer>,
    /// Running containers that are unhealthy, each with the result of its health check.
    #[serde(default)]
    pub unhealthy: Vec<String>,
    /// Warnings about settings that the service's nodes cannot apply, domains without a
    /// certificate, and a rollback.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// What ties the service's containers to nodes, and unused copies of its data, one sentence each.
    #[serde(default)]
    pub data: Vec<String>,
    /// The runs of a scheduled service.
    #[serde(default)]
    pub job: Option<Box<JobState>>,
    /// Set for an autoscaled service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaling: Option<Scaling>,
    #[serde(default)]
    pub details: ServiceDetails,
}

/// A node whose containers cannot reach those on another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UnreachablePeer {
    pub from: String,
    pub to: String,
    pub since: Timestamp,
}

/// A desired container that does not run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Waiting {
    pub name: String,
    pub node: Option<String>,
    pub state: TaskState,
    pub since: Timestamp,
    pub reason: String,
    /// Whether the container is waiting for another service rather than for a node.
    #[serde(default)]
    pub for_service: bool,
    /// Restarts so far, if the container's policy restarts it. The reason then describes how the
    /// previous run ended.
    #[serde(default)]
    pub restarts: u32,
    /// Time of the next attempt, while the container is waiting for it.
    #[serde(default)]
    pub next_attempt: Option<Timestamp>,
}

/// The eligibility of a node for one more container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeEligibility {
    pub node: String,
    /// `None` if it is eligible.
    pub ineligible_reason: Option<String>,
    /// Set if it gets a container only when no other node is eligible.
    #[serde(default)]
    pub avoided: Option<Avoidance>,
    /// Running containers of the service on the node.
    pub running: u32,
}

/// A task that failed, was rejected, or was lost with its node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Failure {
    pub id: ContainerId,
    pub name: String,
    pub node: Option<String>,
    pub at: Timestamp,
    /// Absent if it never ran, or if the exit code is unknown.
    pub exit_code: Option<i32>,
    pub reason: String,
}

/// Explains a service; `None` if the stack has no service with this name.
pub fn of(state: &State, stack: &str, name: &str) -> Option<Why> {
    // Containers created by Docker Compose are standalone containers with the name of their
    // service.
    let is_standalone = |service: &&Arc<Service>| {
        service.stack.as_deref() == Some(stack) && service.spec.name == name
    };
    let named = state.service_named(stack, name);
    let service = named.or_else(|| state.services.values().find(is_standalone))?;
    let summary = status::of(state, stack)
        .services
        .into_iter()
        .find(|service| service.name == name)?;
    let (nodes, unschedulable) = nodes(state, service);
    // During an update a slot may have two running containers.
    let running_slots: BTreeSet<u32> = running(state, service).map(|task| task.slot).collect();
    let killed = availability::killed(state, service).count();
    Some(Why {
        stack: stack.to_owned(),
        service: name.to_owned(),
        wanted: summary
            .wanted
            .saturating_add(u32::try_from(killed).unwrap_or(u32::MAX)),
        running: u32::try_from(running_slots.len()).unwrap_or(u32::MAX),
        is_stopped: state.has_stopped_slots(&service.id),
        phase: summary.phase,
        reason: summary.reason,
        // A completed rollback is among the warnings.
        rollout: (summary.rollout)
            .filter(|rollout| rollout.phase != RolloutPhase::RolledBack)
            .map(|rollout| rollout.text),
        waiting: waiting(state, service),
        nodes,
        unschedulable,
        failures: failures(state, service),
        unreachable_peers: unreachable_peers(state, service),
        unhealthy: unhealthy(state, service),
        warnings: warnings(state, service),
        data: data_locations(state, service),
        job: summary.job,
        scaling: Scaling::of(state, service),
        details: ServiceDetails::of(state, service),
    })
}

fn data_locations(state: &State, service: &Service) -> Vec<String> {
    let mut lines = BTreeSet::new();
    for task in slot::last_tasks(state, service) {
        let node = node_name(state, task.node.as_ref()).unwrap_or_default();
        let held = data::held_by(state, task).into_iter();
        lines.extend(held.map(|data| format!("the data of {data} is on {node}")));
    }
    for name in service.spec.container.named_volumes() {
        let data = Data::Volume { name: name.into() };
        let copies = state.volumes.get(name).into_iter();
        let nodes = copies.flat_map(|volume| volume.copies.nodes(CopyKind::is_unused));
        lines.extend(nodes.filter_map(|node| node_name(state, Some(node))).map(|node| {
            format!("{node} has an unused copy of {data}: `wharfie volume adopt {name} {node}` uses it")
        }));
    }
    lines.extend(ties::explain(state, service).map(|text| format!("it {text}")));
    lines.into_iter().collect()
}

fn unhealthy(state: &State, service: &Service) -> Vec<String> {
    running(state, service)
        .filter_map(|task| {
            let reason = restart::unhealthy_reason(state, task)?;
            Some(format!("{}: {reason}", task.name))
        })
        .collect()
}

/// Describes the service's recent unclean stops, newest first. Autoscaling, a drain or a Git source may have caused
/// them, with no command waiting.
fn unclean_stops(state: &State, service: &Service) -> impl Iterator<Item = String> {
    (state.unclean_stops.iter().rev())
        .filter(|stop| stop.service == service.id && state.at.since(stop.at) < RECENT)
        .take(FAILURES)
        .map(ToString::to_string)
}

/// Returns the deduplicated warnings of all containers, plus warnings about certificates that
/// cannot be obtained and about a rollback.
fn warnings(state: &State, service: &Service) -> Vec<String> {
    let warnings: BTreeSet<&String> = running(state, service)
        .flat_map(|task| task.status.warnings.iter())
        .collect();
    let routes = service.spec.routes.iter();
    let hosts: BTreeSet<&String> = routes
        .filter(|route| route.tls.issuance().is_some())
        .map(|route| &route.host)
        .collect();
    let certificates = hosts.into_iter().filter_map(|host| {
        let failure = state.certificates.get(host)?.failure.as_ref()?;
        Some(format!("no new certificate for {host}: {}", failure.reason))
    });
    let rollback = (service.rollout.phase == RolloutPhase::RolledBack).then(|| {
        format!(
            "the last update was rolled back: {}",
            service.rollout.reason
        )
    });
    warnings
        .into_iter()
        .cloned()
        .chain(certificates)
        .chain(rollback)
        .chain(unclean_stops(state, service))
        .chain(service.failed_targets().filter_map(|(node, reason)| {
            let node = state.nodes.get(node)?.name();
            Some(format!(
                "rebalancing could not move a container to node {node}: {reason}"
            ))
        }))
        .chain(disruption::exhausted(state, service).map(|error| {
            format!("no other replica is stopped for an update, drain, move or restart: {error}")
        }))
        .chain(reachability::of_containers(state, service))
        .chain(reachability::through_nodes(state, service))
        .chain(
            availability::killed(state, service)
                .map(|slot| availability::kill_notice(service, slot)),
        )
        .chain(data::outside_snapshots::warnings(state, &service.spec))
        .chain(restores(state, service))
        .collect()
}

fn restores(state: &State, service: &Service) -> Vec<String> {
    let all = discarded::all(state, state.at);
    let own = all.filter(|it| own_volumes::is_used_by(state, service, it.volume));
    own.map(|it| {
        format!(
            "volume {} went back to a snapshot: {}",
            it.volume, it.detail
        )
    })
    .collect()
}

fn unreachable_peers(state: &State, service: &Service) -> Vec<UnreachablePeer> {
    let here: BTreeSet<&NodeId> = running(state, service)
        .filter_map(|task| task.node.as_ref())
        .collect();
    let interrupted = state.nodes.values().flat_map(|from| {
        status::unreachable_peers(state, from).map(move |(to, since)| (from.as_ref(), to, since))
    });
    interrupted
        .filter(|(from, to, _)| here.contains(&from.id) || here.contains(&to.id))
        .map(|(from, to, since)| UnreachablePeer {
            from: from.name().to_owned(),
            to: to.name().to_owned(),
            since,
        })
        .collect()
}

fn running<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.service_tasks(&service.id).map(AsRef::as_ref);
    tasks.filter(|task: &&Task| {
        task.status.state == TaskState::Running && down_node(state, task).is_none()
    })
}

/// Returns a task's node if it is down or unresponsive, in which case the task's reported status is
/// stale.
fn down_node<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    let node = state.nodes.get(task.node.as_ref()?)?;
    (node.state() != NodeState::Ready).then_some(node.as_ref())
}

fn waiting(state: &State, service: &Service) -> Vec<Waiting> {
    let wanted = slot::active(state, service);
    let is_waiting = |task: &&Task| {
        wanted.contains(&task.slot)
            && match task.status.state {
                TaskState::Complete => false,
                TaskState::Running => down_node(state, task).is_some(),
                _ => true,
            }
    };
    let tasks = slot::last_tasks(state, service).map(AsRef::as_ref);
    let is_held = |task: &Task| gate_of_task(state, service, task) != Gate::Open;
    tasks
        .filter(is_waiting)
        .map(|task| Waiting {
            for_service: task.status.state < TaskState::Assigned && is_held(task),
            ..waiting_container(state, task)
        })
        .collect()
}

/// Explains a container that should run, but is not known to.
pub(crate) fn waiting_container(state: &State, task: &Task) -> Waiting {
    let status = &task.status;
    let restart = restart::pending_restart(state, task);
    let (state_shown, since, reason) = match down_node(state, task) {
        Some(node) if node.state() == NodeState::Unknown && slot::is_live(task) => {
            let reason = format!("node {} is not responding", node.name());
            (TaskState::Orphaned, node.status_since, reason)
        }
        Some(node) if let Some(reason) = failover::awaited(state, task) => (
            TaskState::Orphaned,
            node.status_since,
            format!("waiting {reason}"),
        ),
        Some(node) if status.state == TaskState::Running => {
            // Only this node can run it: it has the data, or the task belongs to it.
            let reason = format!(
                "node {} is down, and no other node can run the container",
                node.name()
            );
            (TaskState::Orphaned, node.status_since, reason)
        }
        Some(_) | None => {
            let cause = restart.as_ref().map(|restart| restart.cause.clone());
            let rival = || fencing::rival(state, task).filter(|_| status.state <= TaskState::Ready);
            let reason = cause
                .or_else(rival)
                .unwrap_or_else(|| status.reason.clone());
            (status.state, status.at, reason)
        }
    };
    Waiting {
        name: task.name.clone(),
        node: node_name(state, task.node.as_ref()),
        state: state_shown,
        since,
        reason,
        for_service: false,
        restarts: restart.as_ref().map_or(0, |_| task.restarts),
        next_attempt: restart.map(|restart| restart.at),
    }
}

fn nodes(state: &State, service: &Service) -> (Vec<NodeEligibility>, Option<String>) {
    let nodes = match place::evaluate_nodes(state, service) {
        Ok(nodes) => nodes,
        Err(error) => return (Vec::new(), Some(error.to_string())),
    };
    let mut here: BTreeMap<&NodeId, u32> = BTreeMap::new();
    for node in running(state, service).filter_map(|task| task.node.as_ref()) {
        *here.entry(node).or_default() += 1;
    }
    let avoided = AvoidedNodes::unhealthy(state);
    let avoided = avoided.with_failures(state, service, service.version, state.at);
    let mut nodes: Vec<NodeEligibility> = nodes
        .into_iter()
        .map(|(node, ineligible_reason)| NodeEligibility {
            running: here.get(&node).copied().unwrap_or_default(),
            ineligible_reason: ineligible_reason.map(|reason| reason.explain()),
            avoided: avoided.get(&node).cloned(),
            node: node_name(state, Some(&node)).unwrap_or_default(),
        })
        .collect();
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    (nodes, None)
}

fn failures(state: &State, service: &Service) -> Vec<Failure> {
    let failed = |task: &&Task| {
        matches!(
            task.status.state,
            TaskState::Failed | TaskState::Rejected | TaskState::Orphaned
        )
    };
    let tasks = state.service_tasks(&service.id).map(AsRef::as_ref);
    let mut failures: Vec<Failure> = tasks
        .filter(failed)
        .map(|task: &Task| Failure {
            id: task.container.clone(),
            name: task.name.clone(),
            node: node_name(state, task.node.as_ref()),
            at: task.status.finished_at.unwrap_or(task.status.at),
            exit_code: task.status.exit_code,
            reason: task.status.reason.clone(),
        })
        .collect();
    failures.sort_by_key(|failure| std::cmp::Reverse(failure.at));
    failures.truncate(FAILURES);
    failures
}

fn node_name(state: &State, node: Option<&NodeId>) -> Option<String> {
    let node = node?;
    let row = state.nodes.get(node);
    Some(row.map_or_else(|| node.short().to_owned(), |row| row.name().to_owned()))
}

#[cfg(test)]
mod tests;
