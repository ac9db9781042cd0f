//! Chooses how the containers of volumes are kept from writing while a backup or a snapshot reads them.
//!
//! For each volume, the first row that applies:
//!
//! | If | Its containers |
//! |---|---|
//! | It is read for a snapshot | Run their `backup` commands. The writers are then paused. |
//! | The user asks for a pause, or has paused all containers | Are paused. |
//! | A container has `backup` commands | Keep running, and run their commands. |
//! | It is in memory, or a job needs a namespace of its containers | Are paused. |
//! | Otherwise | Are stopped. Jobs are paused instead. |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::task::{DesiredState, Task, TaskState};

use crate::reconcile::{slot, volume_copies};
use crate::state::State;

/// What volumes are read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A backup file, which is read at the speed of its client.
    File,
    /// `volume backup --pause`
    PausedFile,
    /// The node has a copy, and reads only the last changes.
    Snapshot,
}

/// How volumes on one node are quiesced.
#[derive(Debug)]
pub struct Quiescence {
    /// The containers that run their `backup` commands.
    pub hooks: BTreeMap<ContainerId, Arc<Task>>,
    methods: Vec<(String, Method)>,
    node: NodeId,
}

/// What happens to the containers of one volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    KeepRunning,
    PauseWriters,
    Pause,
    Stop,
}

/// `paused` has the containers that are paused already, which only their nodes know.
pub fn choose(
    state: &State,
    node: &NodeId,
    volumes: &[String],
    purpose: Purpose,
    paused: &BTreeSet<ContainerId>,
) -> Quiescence {
    let mut live = Vec::from_iter(
        volumes
            .iter()
            .flat_map(|name| volume_copies::users(state, name)),
    );
    live.retain(|task| slot::is_live(task) && task.desired == DesiredState::Running);
    let are_paused = !live.is_empty() && live.iter().all(|task| paused.contains(&task.container));
    // Commands cannot run in a paused container.
    let runs_hooks = |task: &Arc<Task>| {
        let service = state.service_of(task);
        service.is_some_and(|service| service.spec.policy.backup.is_some())
            && purpose != Purpose::PausedFile
            && !paused.contains(&task.container)
    };
    let (mut hooks, mut methods) = (BTreeMap::new(), Vec::new());
    for name in volumes {
        let mut own = running_users(state, name, node);
        own.retain(runs_hooks);
        let is_in_memory = state
            .volumes
            .get(name)
            .is_some_and(|row| row.spec.is_in_memory());
        let method = match purpose {
            Purpose::Snapshot => Method::PauseWriters,
            Purpose::PausedFile => Method::Pause,
            Purpose::File if are_paused => Method::Pause,
            Purpose::File if !own.is_empty() => Method::KeepRunning,
            Purpose::File if is_in_memory || volume_copies::would_interrupt_job(state, name) => {
                Method::Pause
            }
            Purpose::File => Method::Stop,
        };
        methods.push((name.clone(), method));
        hooks.extend(own.into_iter().map(|task| (task.container.clone(), task)));
    }
    let node = node.clone();
    Quiescence {
        hooks,
        methods,
        node,
    }
}

impl Quiescence {
    /// Returns the volumes whose containers a copy has to hold.
    pub fn to_stop(&self) -> Vec<String> {
        let stopped = self
            .methods
            .iter()
            .filter(|(_, method)| *method == Method::Stop);
        stopped.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the containers to pause, given the state after the others have [stopped](Self::to_stop).
    pub fn to_pause(&self, state: &State) -> Vec<ContainerId> {
        let tasks = self.methods.iter().flat_map(|(name, method)| match method {
            Method::KeepRunning => Vec::new(),
            Method::PauseWriters => super::writers(state, name),
            // A copy does not stop jobs.
            Method::Pause | Method::Stop => running_users(state, name, &self.node),
        });
        let local = tasks.filter(|task| task.node.as_ref() == Some(&self.node));
        Vec::from_iter(BTreeSet::from_iter(
            local.map(|task| task.container.clone()),
        ))
    }
}

fn running_users(state: &State, volume: &str, node: &NodeId) -> Vec<Arc<Task>> {
    let mut tasks = volume_copies::users(state, volume);
    tasks
        .retain(|task| task.status.state == TaskState::Running && task.node.as_ref() == Some(node));
    tasks
}
