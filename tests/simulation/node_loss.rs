//! Permanent losses: workers that leave or are removed, and a majority of managers that does not come back.

use scheduler::control_plane::command::{Command, Force};
use scheduler::operations;
use scheduler::reconcile::data::loss;
use scheduler::reconcile::fencing;
use scheduler::state::State;
use wharfie_model::node::{Availability, NodeState};
use wharfie_model::service::Service;
use wharfie_model::task::{Task, TaskState};

use crate::commands::{self, node};
use crate::project::STACK;
use crate::world::World;

/// Lets a worker leave the cluster, or an administrator remove it.
pub(crate) fn lose_worker(world: &mut World) {
    let workers = world.managers..world.hosts.len();
    let present: Vec<usize> = workers
        .filter(|host| !world.removed.contains(host))
        .collect();
    // One worker must be left, since some services run on workers only.
    if present.len() < 2 {
        return;
    }
    let has_assignment = |host: &usize| world.hosts[*host].node.assignment.generation > 0;
    let Some(host) = present.into_iter().find(has_assignment) else {
        return;
    };
    world.removed.insert(host);
    let command = if world.random.happens(500) {
        world.log(format!("host {host} leaves the cluster"));
        Command::LeaveCluster {
            node: node(host),
            force: Force::Yes,
        }
    } else {
        world.log(format!("host {host} is removed from the cluster"));
        remove_node(host)
    };
    world.send_command(command.into());
}

fn remove_node(host: usize) -> Command {
    Command::RemoveNode {
        node: node(host).to_string(),
        force: Force::Yes,
    }
}

/// Handles the response that a leaving node has received.
pub(crate) fn finish_leave(world: &mut World, host: usize, was_refused: bool) {
    if was_refused {
        world.removed.remove(&host);
        // The repair of all faults has left out the hosts that were leaving.
        if world.is_healing && !world.hosts[host].is_up {
            world.boot(host);
        }
        return;
    }
    world.crash(host);
    world.hosts[host].node.machine.wipe();
}

/// Loses all managers except the leader, which becomes the only one. No confirmed command may be lost.
pub(crate) fn lose_majority(world: &mut World) -> Result<(), String> {
    // A paused manager may believe that it is the leader, and lack what the next leader has
    // confirmed.
    let is_current = |leader: &usize| {
        let control_plane = world.control_plane(*leader);
        control_plane.is_some_and(|leader| {
            let state = leader.state();
            state.cluster.is_some() && state.version >= world.confirmed_revision
        })
    };
    let Some(leader) = world.leader().filter(is_current) else {
        return Ok(());
    };
    world.log(format!(
        "host {leader} continues without the other managers"
    ));
    let others: Vec<usize> = world
        .present_managers()
        .filter(|host| *host != leader)
        .collect();
    for host in others {
        world.crash(host);
        world.removed.insert(host);
    }
    world.demoted = None;
    world.last_leader = Some(leader);
    world.crash(leader);
    let now = world.clock_of(leader);
    let version = world.hosts[leader]
        .disk
        .force_new_cluster(&node(leader), now)?;
    world.checker.start_new_cluster(version);
    world.committed.version = world.committed.version.min(version - 1);
    world.boot(leader);
    Ok(())
}

/// Deploys a valid stack once no other command is pending, and all nodes are ready and active. Returns true if
/// it did.
pub(crate) fn deploy_valid_stack(world: &mut World) -> bool {
    let are_ready = (world.committed.nodes.values()).all(|node| node.state() == NodeState::Ready);
    let is_deploying = operations::pending_deployments(&world.committed, STACK)
        .next()
        .is_some();
    let is_rolling_back = operations::on_stack(&world.committed, STACK).is_some();
    if !world.is_idle() || !are_ready || is_deploying || is_rolling_back {
        return false;
    }
    let inactive =
        (world.committed.nodes.values()).find(|node| node.availability != Availability::Active);
    let inactive = inactive.and_then(|node| world.host_with(&node.id));
    let command = match inactive {
        Some(host) => commands::activate(host),
        None => commands::deploy_valid_stack(&world.project),
    };
    world.send_command(command.into());
    inactive.is_none()
}

/// Returns whether a container of the stack has failed because of a fault. The client then
/// redeploys the stack, since the node may report the failure after all faults are repaired.
pub(crate) fn has_failed_deployment(world: &World) -> bool {
    let leader = world.leader();
    let Some(control_plane) = leader.and_then(|leader| world.control_plane(leader)) else {
        return false;
    };
    let state = control_plane.state();
    state
        .services
        .values()
        .filter(|service| !service.is_standalone() && !service.is_scheduled())
        .any(|service| has_rejected_task(state, service) || is_paused_by_fault(state, service))
}

/// An earlier version does not count while an update is going to replace it. Each `up` would repeat the migrations that
/// this update waits for.
fn has_rejected_task(state: &State, service: &Service) -> bool {
    let mut tasks = state.slots(&service.id).values();
    tasks.any(|task| {
        task.status.state == TaskState::Rejected
            && (task.version == service.version || service.rollout.has_ended())
    })
}

/// Returns whether a task of the update ended because its host lost power, or needed a node that had
/// not reconnected yet, or data that a fault had destroyed. Any other pause is a bug, and does not converge.
fn is_paused_by_fault(state: &State, service: &Service) -> bool {
    let is_own = |task: &Task| task.id.number() > service.rollout.tasks_before;
    let has_failed = (state.service_tasks(&service.id))
        .any(|task| is_own(task) && task.status.state == TaskState::Failed);
    service.rollout.is_paused()
        && (has_failed
            || ["unresponsive", "was lost on node"]
                .iter()
                .any(|it| service.rollout.reason.to_string().contains(it)))
}

/// Removes lost nodes from the cluster one by one, and discards their data.
pub(crate) fn remove_lost_nodes(world: &mut World) -> Result<(), String> {
    // The leader would refuse to discard data that a rollback is replacing.
    if !world.is_idle() || operations::on_stack(&world.committed, STACK).is_some() {
        return Ok(());
    }
    let state = &world.committed;
    if let Some(data) = loss::lost(state).first() {
        if world.removed.is_empty() && !world.ledger.has_destroyed {
            return Err(format!("{data} is said to be lost, but nothing is"));
        }
        world.ledger.discard(state, data);
        let name = data.name().to_owned();
        world.send_command(Command::DiscardData { name, survey: None }.into());
        return Ok(());
    }
    let mut removed = world.removed.iter().copied();
    let Some(host) = removed.find(|host| state.nodes.contains_key(&node(*host))) else {
        return Ok(());
    };
    let id = node(host);
    let awaits_fence = state
        .node_tasks(&id)
        .any(|task| fencing::awaits_fence(state, task));
    // The refusal of `node rm` tells the administrator to turn the host off, and to confirm that.
    if !awaits_fence {
        world.send_command(remove_node(host).into());
    } else if world.hosts[host].is_up {
        world.crash(host);
    } else if state.nodes[&id].state() == NodeState::Down {
        world.send_command(
            Command::FenceNode {
                node: id.to_string(),
            }
            .into(),
        );
    }
    Ok(())
}
