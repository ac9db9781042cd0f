//! The weaker start condition of a container that has run before.
//!
//! A first start waits for every replica of a dependency, in its newest version. A container that
//! has crashed would then stay down for a whole rolling update, or because one replica fits on no
//! node. It only needs what it had a moment ago: one container that meets its condition.

use std::sync::Arc;

use wharfie_model::dependency::shared_with;
use wharfie_model::service::{DependencyCondition, Service};
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};
use wharfie_model::time::Timestamp;

use super::is_updating;
use crate::reconcile::slot::runs::is_live_on_ready_node;
use crate::reconcile::{owners, place, restart, slot};
use crate::state::State;

/// The facts about a run on which the condition depends. Runs with equal facts share the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rerun {
    /// When a user asked for the run; `None` for an automatic one.
    requested_at: Option<Timestamp>,
    /// The slot of a container that shares a namespace or volumes.
    sharer: Option<u32>,
}

impl Rerun {
    /// Returns `None` for a first start, and for a job, which must not lose a dependency halfway.
    pub(super) fn of(state: &State, service: &Service, task: &Task) -> Option<Self> {
        let is_requested = task.waits_for == WaitsFor::Dependencies;
        let is_first = is_requested && task.created_at == task.container_created_at;
        (!is_first && !slot::runs_once(state, service)).then(|| Self {
            requested_at: is_requested.then_some(task.created_at),
            sharer: (service.spec.container.shares_with_others()).then_some(task.slot),
        })
    }

    /// Returns whether a container of this dependency, in any version, meets the condition.
    pub(super) fn is_served(
        self,
        state: &State,
        dependent: &Service,
        dependency: &Service,
        condition: DependencyCondition,
    ) -> bool {
        // A command starts its services in order, but does not wait for an earlier command's update.
        let is_in_order = |at| !is_updating(dependency) || at <= dependency.rollout.started_at;
        if self.requested_at.is_some_and(is_in_order) {
            return false;
        }
        let serves = |task: &Arc<Task>| meets(state, task, condition);
        match self.sharer.filter(|_| is_owner(dependency, dependent)) {
            Some(number) => owner(state, dependent, number, dependency).is_some_and(serves),
            None => state.service_tasks(&dependency.id).any(serves),
        }
    }

    /// Returns whether the run starts without this dependency: a `pre_start` step that `rm` has
    /// removed or, for an automatic run, a service that stays down for as long as a node is drained.
    pub(super) fn skips(self, state: &State, dependent: &Service, dependency: &Service) -> bool {
        let mut tasks = slot::last_tasks(state, dependency).peekable();
        if tasks.peek().is_none() {
            return dependency.spec.pre_start_of.is_some()
                && !state.held_slots(&dependency.id, &Hold::Removed).is_empty();
        }
        self.requested_at.is_none()
            && tasks.all(|task| place::waits_for_drained_node(state, dependency, task))
            && !is_owner(dependency, dependent)
    }
}

fn is_owner(owner: &Service, sharer: &Service) -> bool {
    (shared_with(&sharer.spec).iter()).any(|(_, name)| *name == owner.spec.name)
}

/// Returns the owner's container that the sharer in this slot joins.
fn owner<'a>(
    state: &'a State,
    sharer: &Service,
    number: u32,
    owner: &Service,
) -> Option<&'a Arc<Task>> {
    let task = slot::last(state, sharer, number)?;
    let node = task.node.as_ref().filter(|_| sharer.is_on_each_node());
    state.container(&owners::container(state, owner, number, node, Some(task))?)
}

fn meets(state: &State, task: &Task, condition: DependencyCondition) -> bool {
    let is_running = task.desired == DesiredState::Running
        && task.status.state == TaskState::Running
        && is_live_on_ready_node(state, task);
    let has_completed = || {
        task.status.state == TaskState::Complete
            && task.desired != DesiredState::Remove
            && restart::is_final(state, task)
            && slot::is_latest_run(state, task)
    };
    match condition {
        DependencyCondition::ServiceStarted => is_running || has_completed(),
        DependencyCondition::ServiceHealthy => {
            let is_checked = (task.status.health.as_ref()).is_some_and(|it| !it.is_paused);
            is_running && is_checked && slot::is_serving(task)
        }
        DependencyCondition::ServiceCompletedSuccessfully => false,
    }
}
