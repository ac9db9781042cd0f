//! Snapshots before updates, and `rollback --with-data`. The leader decides as in production: only the files are simulated.
//!
//! | rule | checked by |
//! |---|---|
//! | No container has the data open while it is replaced. | [`restore`] |
//! | No container of an undone version runs on the restored data. | [`check`] |
//! | The earlier version finds the data of the snapshot. | the [ledger](crate::data) |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use scheduler::backups::before_update;
use scheduler::control_plane::command::{Command, Volumes};
use scheduler::control_plane::history;
use scheduler::operations::{self, Event};
use scheduler::state::State;
use wharfie_model::backup::LocalSnapshot;
use wharfie_model::id::ContainerId;
use wharfie_model::operation::{Failure, Goal, Stage};
use wharfie_model::pending_deployment::PendingDeployment;
use wharfie_model::time::Timestamp;

use crate::machine::{EMPTY, Place};
use crate::project::{STACK, is_global_volume};
use crate::sabotage::Sabotage;
use crate::world::World;

#[derive(Default)]
pub(crate) struct DataRollbacks {
    /// The content of each snapshot, by its volume and its time.
    contents: BTreeMap<(String, Timestamp), u64>,
    /// The volumes of the last rollback, until the next deployment.
    restored: BTreeSet<Place>,
    /// The containers whose versions that rollback has undone.
    undone: BTreeSet<ContainerId>,
}

/// Gives the volumes of a deployment `snapshot: before-update`.
pub(crate) fn declare(command: &mut Command) {
    let Command::Deploy { stack, .. } = command else {
        return;
    };
    let templates = stack
        .services
        .values_mut()
        .flat_map(|spec| spec.volume_templates.values_mut());
    for volume in stack.volumes.values_mut().chain(templates) {
        volume.snapshot_before_update = !is_global_volume(&volume.name);
    }
}

/// Returns a rollback to any deployment whose data is still there.
pub(crate) fn draw(world: &mut World) -> Option<Command> {
    let state = &world.committed;
    let targets = Vec::from_iter(history::deployments(state, STACK).filter_map(|earlier| {
        before_update::rollback_target(state, STACK, Some(earlier.number)).ok()
    }));
    let target = targets.get(world.random.index(targets.len()))?;
    let goal = Goal::Rollback {
        stack: STACK.to_owned(),
        deployment: target.deployment,
        snapshots: target.undone.snapshots.clone(),
        by: String::new(),
    };
    Some(Command::StartOperation { goal })
}

/// Takes the snapshots that a deployment needs. Returns `None` while one of their nodes cannot be reached.
pub(crate) fn stage(
    world: &mut World,
    state: &State,
    request: &PendingDeployment,
) -> Option<Event> {
    let due = match before_update::due(state, &request.definition, &request.options) {
        Ok(due) => due,
        Err(error) => {
            let (message, hint) = (error.to_string(), None);
            return Some(Event::Failed(Failure { message, hint }));
        }
    };
    // The simulation's own time, since the clocks of the hosts jump.
    let (at, mut snapshots) = (Timestamp::from_nanos(world.now * 1000), BTreeMap::new());
    for name in due {
        let node = state.volumes.get(&name)?.node()?.clone();
        let host = world.reachable_host(&node)?;
        let content = world.hosts[host]
            .node
            .machine
            .files()
            .read(&Place::of(&name));
        let contents = &mut world.data_rollbacks.contents;
        contents.insert((name.clone(), at), content.unwrap_or(EMPTY));
        snapshots.insert(name, LocalSnapshot { node, at });
    }
    let warnings = Vec::new();
    Some(Event::Staged {
        snapshots,
        warnings,
    })
}

/// Puts snapshots in place, one by one. Returns false if it did not get through all of them.
pub(crate) fn restore(
    world: &mut World,
    snapshots: &BTreeMap<String, LocalSnapshot>,
) -> Result<bool, String> {
    for (name, snapshot) in snapshots {
        let Some(host) = host_of(world, name, snapshot) else {
            return Ok(false);
        };
        let (machine, place) = (&world.hosts[host].node.machine, Place::of(name));
        for process in machine.processes() {
            if process.mounts.iter().any(|mount| mount.place == place) {
                return Err(format!(
                    "{} runs while {name} is rolled back",
                    process.task.name
                ));
            }
        }
        let content = world.data_rollbacks.contents[&(name.clone(), snapshot.at)];
        world.ledger.roll_back(name, content);
        if world.sabotage != Some(Sabotage::KeepDataInRollback) {
            machine.files().write(&place, content);
        }
    }
    Ok(true)
}

/// Returns the host of a snapshot, if it can be reached and has not lost the volume with its snapshots.
fn host_of(world: &World, volume: &str, snapshot: &LocalSnapshot) -> Option<usize> {
    let host = world.reachable_host(&snapshot.node)?;
    let content = world.hosts[host]
        .node
        .machine
        .files()
        .read(&Place::of(volume));
    content.map(|_| host)
}

/// Returns what the user does about a rollback that has stalled: repeats it, or gives it up if it cannot succeed.
pub(crate) fn resolve_stall(world: &World) -> Option<Command> {
    let operation = operations::on_stack(&world.committed, STACK)?;
    let (Stage::Stalled(_), Goal::Rollback { snapshots, .. }) = (&operation.stage, &operation.goal)
    else {
        return None;
    };
    let can_succeed = snapshots
        .iter()
        .all(|(name, snapshot)| host_of(world, name, snapshot).is_some());
    Some(if can_succeed {
        Command::StartOperation {
            goal: operation.goal.clone(),
        }
    } else {
        Command::RemoveStack {
            stack: STACK.to_owned(),
            services: Vec::new(),
            volumes: Volumes::Keep,
            grace_seconds: None,
        }
    })
}

impl DataRollbacks {
    /// Records the rollback, or the later deployment, that has taken effect between two committed states.
    pub(crate) fn observe(&mut self, before: &State, after: &State) {
        let last = |state| {
            history::deployments(state, STACK)
                .last()
                .map(|record| record.number)
        };
        if last(before) == last(after) {
            return;
        }
        (self.restored, self.undone) = Default::default();
        let rollback = operations::on_stack(before, STACK).filter(|row| row.is_replacing_data());
        let Some(rollback) =
            rollback.filter(|_| last(after) == last(before).map(|number| number + 1))
        else {
            return;
        };
        self.restored = rollback
            .goal
            .volumes()
            .iter()
            .map(|name| Place::of(name))
            .collect();
        let definition = |state: &State, task| {
            scheduler::assignment::spec_of(state, task).map(|spec| Arc::clone(&spec.container))
        };
        let undone = before.tasks.values().filter(|task| {
            let service = after
                .service_of(task)
                .filter(|service| service.removal.is_none());
            service.map(|service| Arc::clone(&service.spec.container)) != definition(before, task)
        });
        self.undone = undone.map(|task| task.container.clone()).collect();
    }
}

/// Checks the containers on a host.
pub(crate) fn check(world: &World, host: usize) -> Result<(), String> {
    let DataRollbacks {
        restored, undone, ..
    } = &world.data_rollbacks;
    if undone.is_empty() {
        return Ok(());
    }
    for process in world.hosts[host].node.machine.processes() {
        let has_restored_data = process
            .mounts
            .iter()
            .any(|mount| restored.contains(&mount.place));
        if has_restored_data && undone.contains(&process.task.container) {
            return Err(format!(
                "{} runs on data that was rolled back",
                process.task.name
            ));
        }
    }
    Ok(())
}
