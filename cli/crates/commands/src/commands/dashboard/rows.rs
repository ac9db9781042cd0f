//! The tables of the dashboard: their columns, and a row for each service, container, node and rollout. Pure.

use scheduler::status::{ContainerStatus, ServicePhase};
use wharfie_api_types::x::node::{ManagerStatus, NodeView};
use wharfie_api_types::x::overview::ServiceView;
use wharfie_model::node::NodeState;
use wharfie_model::task::{DesiredState, HealthStatus, TaskState};
use wharfie_output as output;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tab {
    #[default]
    Services,
    Containers,
    Nodes,
    Rollouts,
}

impl Tab {
    pub(super) const ALL: [Self; 4] = [
        Self::Services,
        Self::Containers,
        Self::Nodes,
        Self::Rollouts,
    ];

    /// Returns the tab `places` positions to the right, wrapping around.
    pub(super) fn after(self, places: usize) -> Self {
        Self::ALL[(self as usize + places) % Self::ALL.len()]
    }

    pub(super) fn header(self) -> &'static [&'static str] {
        match self {
            Self::Services => &["STACK", "SERVICE", "RUNNING", "IMAGE", "STATE"],
            Self::Containers => &["NAME", "NODE", "RESTARTS", "STATE"],
            Self::Nodes => &[
                "HOSTNAME",
                "ROLE",
                "AVAILABILITY",
                "CONTAINERS",
                "CPUS",
                "MEMORY",
                "STATE",
            ],
            Self::Rollouts => &["STACK", "SERVICE", "UPDATED", "STATE"],
        }
    }
}

/// A row's condition, which determines the color of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Good,
    Changing,
    Failed,
    Idle,
}

pub(super) struct Row<'a> {
    /// Unique within the table.
    pub(super) key: String,
    /// The cells. The last cell is the state.
    pub(super) cells: Vec<String>,
    pub(super) condition: Condition,
    /// The service that commands apply to.
    pub(super) service: Option<&'a ServiceView>,
    /// The containers whose logs are shown.
    pub(super) containers: &'a [ContainerStatus],
}

pub(super) fn of<'a>(
    tab: Tab,
    nodes: &'a [NodeView],
    services: impl Iterator<Item = &'a ServiceView>,
) -> Vec<Row<'a>> {
    match tab {
        Tab::Services => services.map(service_row).collect(),
        Tab::Containers => (services.flat_map(|service| &service.status.containers))
            .map(container_row)
            .collect(),
        Tab::Nodes => nodes.iter().map(node_row).collect(),
        Tab::Rollouts => services.filter_map(rollout_row).collect(),
    }
}

fn service_row(service: &ServiceView) -> Row<'_> {
    let status = &service.status;
    let is_running = |container: &&ContainerStatus| {
        container.state == TaskState::Running && !container.is_stale && !container.is_paused()
    };
    let is_paused = |container: &ContainerStatus| container.is_paused() && !container.is_stale;
    let running = status.containers.iter().filter(is_running).count();
    let is_unhealthy = |container| health(container) == Some(HealthStatus::Unhealthy);
    let (condition, word) = match status.phase {
        ServicePhase::Settled if status.containers.iter().any(is_paused) => {
            (Condition::Idle, "paused")
        }
        ServicePhase::Settled if status.containers.iter().any(is_unhealthy) => {
            (Condition::Failed, "unhealthy")
        }
        ServicePhase::Settled if status.containers.iter().any(|container| container.is_stale) => {
            (Condition::Failed, "node is down")
        }
        ServicePhase::Settled if running > 0 => (Condition::Good, "running"),
        ServicePhase::Settled if status.job.is_some() => (Condition::Idle, "scheduled"),
        ServicePhase::Settled if status.is_asleep => (Condition::Idle, "asleep"),
        ServicePhase::Settled if status.wanted == 0 => (Condition::Idle, "stopped"),
        ServicePhase::Settled => (Condition::Idle, "exited"),
        ServicePhase::Progressing if status.containers.iter().any(is_restarting) => {
            (Condition::Failed, "restarting")
        }
        ServicePhase::Progressing if status.can_roll_back => (Condition::Changing, "updating"),
        ServicePhase::Progressing if status.containers.iter().any(is_stopping) => {
            (Condition::Changing, "stopping")
        }
        ServicePhase::Progressing => (Condition::Changing, "starting"),
        ServicePhase::Waiting => (Condition::Changing, "waiting"),
        ServicePhase::Removing => (Condition::Changing, "removing"),
        ServicePhase::Failed => (Condition::Failed, "failed"),
    };
    Row {
        key: format!("{}/{}", service.stack, status.name),
        cells: vec![
            service.stack.clone(),
            status.name.clone(),
            format!("{running}/{}", status.wanted),
            status.image.clone(),
            with_reason(word, &status.reason),
        ],
        condition,
        service: Some(service),
        containers: &status.containers,
    }
}

fn rollout_row(service: &ServiceView) -> Option<Row<'_>> {
    let status = &service.status;
    let is_new =
        |container: &&ContainerStatus| container.current && container.state == TaskState::Running;
    let (updated, state) = match &status.rollout {
        Some(rollout) => (
            format!("{}/{}", rollout.updated, rollout.total),
            rollout.text.clone(),
        ),
        // An update without `update_config` has no status of its own at first.
        None if status.can_roll_back => {
            let updated = status.containers.iter().filter(is_new).count();
            (
                format!("{updated}/{}", status.wanted),
                with_reason("updating", &status.reason),
            )
        }
        None => return None,
    };
    Some(Row {
        cells: vec![service.stack.clone(), status.name.clone(), updated, state],
        ..service_row(service)
    })
}

fn container_row(container: &ContainerStatus) -> Row<'_> {
    let reason = || container.reason.clone();
    let (condition, state) = match (container.state, health(container)) {
        _ if container.is_stale => (
            Condition::Failed,
            "unknown: its node is not responding".to_owned(),
        ),
        _ if container.is_paused() => (Condition::Idle, "paused".to_owned()),
        (TaskState::Running, None) => (Condition::Good, "running".to_owned()),
        (TaskState::Running, Some(HealthStatus::Healthy)) => {
            (Condition::Good, "running (healthy)".to_owned())
        }
        (TaskState::Running, Some(HealthStatus::Starting)) => {
            (Condition::Changing, "running (health: starting)".to_owned())
        }
        (TaskState::Running, Some(HealthStatus::Unhealthy)) => {
            let reason = container.unhealthy_reason.as_deref();
            (Condition::Failed, reason.unwrap_or("unhealthy").to_owned())
        }
        (TaskState::Complete | TaskState::Shutdown, _) => (Condition::Idle, reason()),
        (state, _) if state.is_terminal() => (Condition::Failed, reason()),
        _ if is_restarting(container) => {
            let cause = container.restarted_after.as_deref().unwrap_or_default();
            (Condition::Failed, with_reason("restarting", cause))
        }
        (TaskState::Ready, _) if container.desired == DesiredState::Ready => {
            (Condition::Idle, "created".to_owned())
        }
        (TaskState::New | TaskState::Pending, _) => (
            Condition::Changing,
            with_reason("pending", &container.reason),
        ),
        _ => (Condition::Changing, "starting".to_owned()),
    };
    Row {
        key: container.id.to_string(),
        cells: vec![
            container.name.clone(),
            container.node.clone().unwrap_or_default(),
            container.restarts.to_string(),
            state,
        ],
        condition,
        service: None,
        containers: std::slice::from_ref(container),
    }
}

fn node_row(node: &NodeView) -> Row<'_> {
    let lower = |value: &dyn std::fmt::Debug| format!("{value:?}").to_lowercase();
    Row {
        key: node.id.to_string(),
        cells: vec![
            node.hostname.clone(),
            match node.manager {
                None | Some(ManagerStatus::Reachable) => node.role.to_string(),
                Some(status) => format!("manager ({})", status.as_str().to_lowercase()),
            },
            lower(&node.availability),
            node.running.to_string(),
            (node.cpu_millis / 1000).to_string(),
            output::binary_size(node.memory),
            match node.status_reason.as_str() {
                "" => with_reason(&lower(&node.status), &node.condition_names()),
                reason => with_reason(&lower(&node.status), reason),
            },
        ],
        condition: match node.status {
            NodeState::Ready if node.conditions.is_empty() => Condition::Good,
            NodeState::Ready | NodeState::Unknown | NodeState::Down => Condition::Failed,
        },
        service: None,
        containers: &[],
    }
}

/// Returns whether the container is between two runs of its restart policy, as in `ps`.
fn is_restarting(container: &ContainerStatus) -> bool {
    container.restarts > 0 && container.state < TaskState::Running
}

fn is_stopping(container: &ContainerStatus) -> bool {
    container.desired >= DesiredState::Shutdown && container.state == TaskState::Running
}

fn health(container: &ContainerStatus) -> Option<HealthStatus> {
    let health = container.health.as_ref();
    let health = health.filter(|_| container.state == TaskState::Running);
    health.map(|health| health.status)
}

fn with_reason(state: &str, reason: &str) -> String {
    match reason {
        "" => state.to_owned(),
        reason => format!("{state}: {reason}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_container_that_does_not_run_has_the_state_that_ps_shows() {
        let check = |state: &str, desired: &str, restarts: u32, expected: &str| {
            let container: ContainerStatus = serde_json::from_value(json!({
                "id": "c", "task": "t", "name": "web-1", "slot": 1, "at": 0, "current": true, "one_off": false,
                "state": state, "desired": desired, "reason": "prepared",
                "restarts": restarts, "restarted_after": "exit code 3",
            }))
            .unwrap();
            assert_eq!(container_row(&container).cells[3], expected);
        };
        check("ready", "running", 4, "restarting: exit code 3");
        check("ready", "ready", 0, "created");
        check("ready", "running", 0, "starting");
        check("running", "running", 4, "running");
    }
}
