//! Describes the cluster and its nodes for the API, using the replicated state and raft's status.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::control_plane::RaftStatus;
use scheduler::raft::raft_id;
use scheduler::reconcile::data::awaited;
use scheduler::reconcile::node_conditions::NodeConditions;
use scheduler::state::State;
use wharfie_api_types::x::node::{ConditionView, ManagerStatus, NodeView, TaskView};
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::{Node, NodeDescription, NodeState, Role};
use wharfie_model::task::{Task, TaskState};
use wharfie_sys::time_format::rfc3339;

/// Returns all nodes, ordered by hostname.
pub fn nodes(state: &State, raft_status: &RaftStatus, own: &NodeId) -> Vec<NodeView> {
    let conditions = NodeConditions::new(state);
    let mut views: Vec<NodeView> = (state.nodes.values())
        .map(|row| view(state, raft_status, &conditions, own, row))
        .collect();
    views.sort_by(|one, other| (&one.hostname, &one.id).cmp(&(&other.hostname, &other.id)));
    views
}

pub fn node(state: &State, raft_status: &RaftStatus, own: &NodeId, row: &Node) -> NodeView {
    view(state, raft_status, &NodeConditions::new(state), own, row)
}

fn view(
    state: &State,
    raft_status: &RaftStatus,
    conditions: &NodeConditions<'_>,
    own: &NodeId,
    row: &Node,
) -> NodeView {
    let is_ready = row.state() == NodeState::Ready;
    let running = state
        .node_tasks(&row.id)
        .filter(|task| is_ready && task.status.state == TaskState::Running);
    let conditions = conditions
        .of(row)
        .into_iter()
        .map(|condition| ConditionView {
            name: condition.name().to_owned(),
            message: condition.to_string(),
        });
    let description = &row.description;
    let unreachable_peers = scheduler::status::unreachable_peers(state, row);
    let ca = state
        .cluster
        .as_ref()
        .map(|cluster| &cluster.certificate_authority);
    let is_rotating = ca.is_some_and(|ca| !ca.retiring.is_empty());
    let signer = ca.map_or("", |ca| ca.id.as_str());
    NodeView {
        id: row.id.clone(),
        hostname: description.hostname.clone(),
        is_self: row.id == *own,
        status: row.state(),
        status_reason: status_reason(row),
        status_since: rfc3339(row.status_since),
        conditions: conditions.collect(),
        availability: row.availability,
        role: row.role,
        manager: manager_status(raft_status, own, row),
        address: row.address,
        // Only the node's own session clears the conflict.
        conflict: (row.conflict.clone()).filter(|_| row.state() == NodeState::Ready),
        labels: row.labels.clone(),
        engine_labels: description.engine_labels.clone(),
        os: description.os.clone(),
        architecture: description.architecture.clone(),
        cpu_millis: description.cpu_millis,
        memory: description.memory,
        generic_resources: resources(description),
        needs_rotation: is_rotating && description.ca != signer,
        engine_version: description.engine_version.clone(),
        running: running.count(),
        preserves_client_ip: description.preserves_client_ip,
        unreachable_peers: unreachable_peers
            .map(|(other, since)| (other.name().to_owned(), rfc3339(since)))
            .collect(),
        ui_url: match row.role {
            Role::Manager => description.ui_url.clone(),
            Role::Worker => String::new(),
        },
    }
}

fn status_reason(row: &Node) -> String {
    const AWAITED: &str = "it has not reported since the restore";
    if !awaited::is_awaited(row) {
        return row.status_reason.clone();
    }
    match row.status_reason.as_str() {
        "" => format!("{AWAITED}, so its status and containers are those in the backup"),
        reason => format!("{reason}; {AWAITED}. {}", awaited::REJOIN_HINT),
    }
}

fn resources(description: &NodeDescription) -> BTreeMap<String, Vec<String>> {
    let counted = (description.generic_resources.iter())
        .map(|(kind, count)| (kind.clone(), vec![count.to_string()]));
    let named = (description.named_resources.iter())
        .map(|(kind, names)| (kind.clone(), names.iter().cloned().collect()));
    counted.chain(named).collect()
}

/// Returns the latest task of each container on a node, ordered by container name.
pub fn tasks(state: &State, node: &Node) -> Vec<TaskView> {
    let mut last: BTreeMap<&ContainerId, &Task> = BTreeMap::new();
    for task in state.node_tasks(&node.id) {
        last.insert(&task.container, task);
    }
    let view = |task: &Task| {
        let service = state.service_of(task)?;
        let spec = service.versions.get(&task.version).unwrap_or(&service.spec);
        Some(TaskView {
            id: task.container.to_string(),
            name: task.name.clone(),
            stack: service.stack.clone(),
            service: service.spec.name.clone(),
            image: spec.container.image.clone(),
            is_stale: state.is_status_stale(task),
            node: node.name().to_owned(),
            state: task.status.state,
            desired: task.desired,
            since: rfc3339(task.status.at),
            reason: task.status.reason.clone(),
            exit_code: task.status.exit_code,
        })
    };
    let mut views: Vec<TaskView> = last.into_values().filter_map(view).collect();
    views.sort_by(|one, other| (&one.name, &one.id).cmp(&(&other.name, &other.id)));
    views
}

/// Determines a manager's status. The leader knows which managers it can reach; the others derive
/// that from the node's status. Without a leader, each manager knows only which managers it hears
/// from itself.
fn manager_status(raft_status: &RaftStatus, own: &NodeId, row: &Node) -> Option<ManagerStatus> {
    let id = raft_id(&row.id);
    let members = &raft_status.members;
    if row.role == Role::Worker && !members.contains(id) {
        return None;
    }
    if raft_status.leader == Some(id) {
        return Some(ManagerStatus::Leader);
    }
    let is_follower = !raft_status.is_leader && raft_status.leader.is_some();
    let is_reachable = if is_follower {
        row.state() == NodeState::Ready && !row.health.is_stalled
    } else {
        row.id == *own || raft_status.reachable.contains(&id)
    };
    // During a membership change, the old voters must also agree.
    let is_voter =
        members.voters.contains(&id) && (!members.is_joint() || members.outgoing.contains(&id));
    Some(if !is_reachable {
        ManagerStatus::Unreachable
    } else if is_voter {
        ManagerStatus::Reachable
    } else {
        ManagerStatus::CatchingUp
    })
}

/// Describes a cluster-wide problem in one sentence, if there is one.
pub fn warning(state: &State, raft_status: &RaftStatus) -> Option<String> {
    let is_unknown = |row: &Arc<Node>| row.state() == NodeState::Unknown;
    if raft_status.is_disrupted || state.nodes.values().any(is_unknown) {
        return Some(
            "At least half of the nodes stopped responding at the same time. This may be a network failure, so their containers are not replaced yet. To replace them now, run `wharfie node update --availability drain NODE`.".into(),
        );
    }
    if !scheduler::backups::warnings(state, wharfie_sys::clock::wall_time()).is_empty() {
        return Some(
            "A backup is late, has failed, or is at risk. `wharfie volume ls` has the details."
                .into(),
        );
    }
    let managers = state.nodes.values().filter(|row| row.role == Role::Manager);
    let count = managers.count();
    (count > 0 && count % 2 == 0).then(|| {
        format!("The cluster has {count} managers, which tolerate no more failures than {}. Use an odd number of managers.", count - 1)
    })
}

#[cfg(test)]
mod tests {
    use scheduler::state::{Batch, Change};

    use super::*;

    fn state(rows: &[(&str, &str, &str)]) -> State {
        let row = |(id, role, status): &(&str, &str, &str)| {
            let row = serde_json::json!({
                "id": id, "role": role, "status": status, "labels": {}, "availability": "active",
                "description": { "hostname": format!("host-{id}") },
            });
            Change::SetNode(Arc::new(serde_json::from_value(row).unwrap()))
        };
        let mut state = State::default();
        let batch = Batch {
            changes: rows.iter().map(row).collect(),
            ..Batch::default()
        };
        state.apply(&batch).unwrap();
        state
    }

    #[test]
    fn a_manager_catches_up_until_it_is_a_voter_and_a_worker_has_no_status() {
        let state = state(&[
            ("a", "manager", "ready"),
            ("b", "worker", "ready"),
            ("c", "manager", "ready"),
            ("d", "manager", "down"),
        ]);
        let mut raft_status = RaftStatus {
            is_leader: true,
            leader: Some(raft_id(&NodeId::new("a"))),
            members: scheduler::raft::Members::single(raft_id(&NodeId::new("a"))),
            ..RaftStatus::default()
        };
        raft_status.reachable.insert(raft_id(&NodeId::new("c")));
        let shown = nodes(&state, &raft_status, &NodeId::new("a"));
        let words: Vec<_> = shown
            .iter()
            .map(|node| node.manager.map_or("", ManagerStatus::as_str))
            .collect();
        assert_eq!(words, ["Leader", "", "Catching up", "Unreachable"]);
    }

    #[test]
    fn without_a_leader_a_manager_shows_the_peers_it_hears_from() {
        let state = state(&[
            ("a", "manager", "ready"),
            ("b", "manager", "ready"),
            ("c", "manager", "ready"),
        ]);
        let numbers = ["a", "b", "c"].map(|id| raft_id(&NodeId::new(id)));
        let check = |leader: Option<u64>, reached: &[u64], expected: [&str; 3]| {
            let raft_status = RaftStatus {
                leader,
                members: scheduler::raft::Members {
                    voters: numbers.to_vec(),
                    ..Default::default()
                },
                reachable: reached.iter().copied().collect(),
                ..RaftStatus::default()
            };
            let shown = nodes(&state, &raft_status, &NodeId::new("a"));
            let words = shown
                .iter()
                .map(|node| node.manager.map_or("", ManagerStatus::as_str));
            assert_eq!(words.collect::<Vec<_>>(), expected);
        };
        let [_, b, c] = numbers;
        check(Some(b), &[], ["Reachable", "Leader", "Reachable"]);
        check(None, &[c], ["Reachable", "Unreachable", "Reachable"]);
        check(None, &[], ["Reachable", "Unreachable", "Unreachable"]);
    }

    #[test]
    fn warns_of_an_even_number_of_managers() {
        let check = |rows: &[(&str, &str, &str)], expected: bool| {
            let has_warning = warning(&state(rows), &RaftStatus::default()).is_some();
            assert_eq!(has_warning, expected);
        };
        let manager = |id| (id, "manager", "ready");
        check(&[manager("a")], false);
        check(&[manager("a"), manager("b")], true);
        check(
            &[manager("a"), manager("b"), ("c", "worker", "ready")],
            true,
        );
        check(&[manager("a"), manager("b"), manager("c")], false);
    }
}
