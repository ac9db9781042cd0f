//! Checks the cluster once it has converged: all nodes are up, know their assignment and run
//! exactly its containers, and all services have their replicas.

use std::collections::BTreeSet;

use scheduler::state::State;
use wharfie_model::id::TaskId;
use wharfie_model::node::NodeStatus;
use wharfie_model::service::{Service, ServiceMode};
use wharfie_model::task::{DesiredState, TaskState};

use crate::commands::node;
use crate::world::World;

pub(crate) fn check(world: &World, leader: usize, state: &State) -> Result<(), String> {
    for row in state.nodes.values() {
        if row.status != NodeStatus::Ready {
            return Err(format!("node {} is down: {}", row.id, row.status_reason));
        }
    }
    check_hosts(world, leader, state)?;
    for service in state.services.values() {
        check_service(state, service)?;
    }
    if let Some(operation) = state.operations.iter().find(|row| row.is_under_way()) {
        return Err(format!("{} is still {:?}", operation.goal, operation.stage));
    }
    if world.current_hosts().len() < state.nodes.len() {
        return Err("a load balancer does not have its latest assignment".to_owned());
    }
    Ok(())
}

fn check_hosts(world: &World, leader: usize, state: &State) -> Result<(), String> {
    let manager = world.hosts[leader].manager.as_ref();
    let manager = manager.ok_or("the leader is down")?;
    for (index, host) in world.hosts.iter().enumerate() {
        let id = node(index);
        if world.removed.contains(&index) {
            if state.nodes.contains_key(&id) {
                return Err(format!(
                    "host {index} was removed, and is still in the state"
                ));
            }
            continue;
        }
        let assignment = manager.assignments.get(&id);
        let assignment = assignment.ok_or(format!("host {index} has no assignment"))?;
        if host.node.assignment.number() != assignment.number() {
            return Err(format!("host {index} does not have its latest assignment"));
        }
        host.node
            .machine
            .check_orphans(assignment)
            .map_err(|orphan| format!("host {index}: {orphan}"))?;
        let expected: BTreeSet<TaskId> = state
            .node_tasks(&id)
            .filter(|task| task.status.state == TaskState::Running)
            .map(|task| task.id.clone())
            .collect();
        let processes = host.node.machine.processes();
        let running: BTreeSet<TaskId> = processes.iter().map(|it| it.task.id.clone()).collect();
        if running != expected {
            return Err(format!(
                "host {index} runs {running:?}, but the state has {expected:?}"
            ));
        }
    }
    check_addresses(world)
}

/// Checks that no two running containers have the same address.
fn check_addresses(world: &World) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for (index, host) in world.hosts.iter().enumerate() {
        if world.removed.contains(&index) {
            continue;
        }
        let processes = host.node.machine.processes();
        for interface in processes.iter().flat_map(|it| &it.task.interfaces) {
            let address = interface.address;
            if !seen.insert((interface.network.clone(), address)) {
                return Err(format!("address {address} on host {index} is used twice"));
            }
        }
    }
    Ok(())
}

fn check_service(state: &State, service: &Service) -> Result<(), String> {
    let name = &service.spec.name;
    if service.removal.is_some() {
        return Err(format!("service {name} is still being removed"));
    }
    if service.is_rebalancing() {
        return Err(format!(
            "a move of {name} does not end: {:?}",
            service.moves()
        ));
    }
    if service.is_scheduled() {
        // Its runs come and go, but none may hold up the later ones forever.
        let mut tasks = state.service_tasks(&service.id);
        let stuck =
            tasks.find(|task| task.version != service.version && !task.status.state.is_terminal());
        return stuck.map_or(Ok(()), |task| {
            let (stopped, job) = (Vec::from_iter(state.slots_of(&service.id)), &service.job);
            Err(format!(
                "an old run of {name} does not end: {task:?}, slots {stopped:?}, {job:?}"
            ))
        });
    }
    let expected = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas as usize,
        ServiceMode::Global | ServiceMode::GlobalJob => state.nodes.len(),
        ServiceMode::ReplicatedJob { completions, .. } => completions as usize,
        ServiceMode::Standalone { .. } => return Ok(()),
    };
    let slots = state.slots(&service.id);
    if !service.rollout.is_finished() {
        let tasks: Vec<_> = state
            .service_tasks(&service.id)
            .map(|task| {
                (
                    task.slot,
                    task.version,
                    task.desired,
                    &task.node,
                    &task.status,
                )
            })
            .collect();
        let rollout = &service.rollout;
        return Err(format!(
            "the rollout of {name} does not end: {rollout:?} {tasks:?}"
        ));
    }
    let is_up = |task: &wharfie_model::task::Task| match task.status.state {
        TaskState::Running => task.desired == DesiredState::Running,
        state => state == TaskState::Complete,
    };
    let up = slots.values().filter(|task| is_up(task)).count();
    if up == expected {
        return Ok(());
    }
    // A job's remaining runs start when the running ones have exited, which may take a long time.
    if let ServiceMode::ReplicatedJob { concurrent, .. } = service.spec.mode {
        let running = slots
            .values()
            .filter(|task| task.status.state == TaskState::Running);
        if concurrent > 0 && running.count() == concurrent as usize {
            return Ok(());
        }
    }
    let tasks: Vec<_> = slots
        .values()
        .map(|task| (task.slot, task.desired, &task.status))
        .collect();
    Err(format!(
        "{up} of {expected} replicas of {name} run: {tasks:?}"
    ))
}
