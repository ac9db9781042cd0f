//! Decides which services a rollback starts. Unlike `up`, it asks for earlier definitions, not for running containers.
//!
//! A service runs afterwards if it runs now, or did just before the first deployment that is undone. One that had
//! crashed by then runs if the rollback changes it. That deployment has recorded both, so nothing here guesses whether a
//! service is a server or a tool. What a user has stopped stays stopped, and work that has completed is not repeated.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::dependency::DependencyGraph;
use wharfie_model::schedule::JobState;
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};

use crate::control_plane::{history, services};
use crate::reconcile::rollout::exited;
use crate::reconcile::service_rows::create_slots;
use crate::reconcile::{restart, slot};
use crate::state::{Draft, State};

/// The services of a rollback.
pub(super) struct Scope<'a> {
    pub(super) stack: &'a str,
    pub(super) selected: &'a BTreeSet<String>,
    /// The services that are new or get other containers.
    pub(super) changed: &'a BTreeSet<String>,
    /// The number of the deployment to return to. The later ones are undone.
    pub(super) target: Option<u64>,
    /// Whether the user has named the services, and thereby asks to run them.
    pub(super) is_named: bool,
}

/// What the containers of a service are doing, apart from those that a user has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// They run or restart, or will when a request or their schedule asks for it.
    Running,
    /// A command has asked for them, and none has started yet.
    Waiting,
    /// All have exited for good, and one with code 0 that did not fail an update.
    Completed,
    /// All have exited for good in any other way.
    Failed,
    Stopped,
}

impl Activity {
    fn of(state: &State, service: &Service) -> Self {
        let is_stopped = match &service.job {
            Some(job) if service.is_scheduled() => job.is_stopped,
            _ => state.has_stopped_slots(&service.id) && slot::active(state, service).is_empty(),
        };
        if is_stopped {
            return Self::Stopped;
        }
        let (ended, others): (Vec<&Task>, Vec<&Task>) =
            containers(state, service).partition(|task| has_ended(state, task));
        let is_waiting = |task: &&Task| {
            task.status.state < TaskState::Starting && task.waits_for == WaitsFor::Dependencies
        };
        let has_completed = ended
            .iter()
            .any(|task| task.status.state == TaskState::Complete);
        if service.is_scheduled() || !others.iter().all(is_waiting) {
            Self::Running
        } else if !others.is_empty() {
            Self::Waiting
        } else if ended.is_empty() {
            Self::Running
        } else if has_completed && service.rollout.is_finished() {
            Self::Completed
        } else {
            Self::Failed
        }
    }
}

/// Returns the owners and successors of the slots that no user has stopped.
fn containers<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let slots = slot::active(state, service).into_iter();
    let roles = slots.flat_map(|number| {
        [
            slot::owner(state, service, number),
            slot::successor(state, service, number),
        ]
    });
    roles.flatten().map(AsRef::as_ref)
}

/// Returns whether a container has exited on its own, and only a user can start it again.
fn has_ended(state: &State, task: &Task) -> bool {
    let has_exited = matches!(
        task.status.state,
        TaskState::Complete | TaskState::Failed | TaskState::Rejected
    );
    has_exited && restart::is_final(state, task)
}

/// Returns the services that a deployment records as running.
pub(in crate::control_plane) fn running_services(state: &State, stack: &str) -> BTreeSet<String> {
    services_with(state, stack, &[Activity::Running, Activity::Waiting])
}

/// Returns the services that a deployment records as failed.
pub(in crate::control_plane) fn failed_services(state: &State, stack: &str) -> BTreeSet<String> {
    services_with(state, stack, &[Activity::Failed])
}

/// Jobs and migrations are meant to end, so they do not count.
fn services_with(state: &State, stack: &str, activities: &[Activity]) -> BTreeSet<String> {
    let services = state.stack_services(stack).filter(|service| {
        service.removal.is_none()
            && (service.is_scheduled() || !slot::runs_once(state, service))
            && activities.contains(&Activity::of(state, service))
    });
    services.map(|service| service.spec.name.clone()).collect()
}

/// Stops the services that are not to run, and returns those whose exited containers may run again. The services have
/// their earlier definitions already.
pub(super) fn limit_starts(
    draft: &mut Draft<'_>,
    before: &State,
    scope: &Scope<'_>,
) -> BTreeSet<String> {
    let state = draft.state();
    let graph = DependencyGraph::new(state.stack_services(scope.stack).map(|row| &*row.spec));
    let selected =
        (scope.selected.iter()).filter_map(|name| state.service_named(scope.stack, name));
    let selected: Vec<Arc<Service>> = selected.cloned().collect();
    let is_migration = |service: &Service| slot::is_one_shot(state, service);
    let dependents = (state.stack_services(scope.stack))
        .filter(|service| !is_migration(service) && is_to_run(before, scope, service));
    let needed = graph.with_dependencies(dependents.map(|service| service.spec.name.as_str()));
    let is_needed =
        |service: &Service| is_migration(service) && needed.contains(&service.spec.name);
    let (running, resting): (Vec<&Arc<Service>>, Vec<&Arc<Service>>) = (selected.iter())
        .partition(|service| is_to_run(before, scope, service) || is_needed(service));

    let replaced = (running
        .iter()
        .filter(|service| is_affected(before, scope, service)))
    .map(|service| service.spec.name.clone());
    let replaced: BTreeSet<String> = replaced.collect();
    let must_start = |service: &&Arc<Service>| {
        let name = &service.spec.name;
        let has_new_input = || {
            !graph
                .with_dependencies([name.as_str()])
                .is_disjoint(&replaced)
        };
        activity_before(before, service) != Some(Activity::Stopped)
            && if is_needed(service) {
                has_new_input()
            } else {
                replaced.contains(name) || has_only_failures(before, service)
            }
    };
    let started: Vec<&Arc<Service>> = running.into_iter().filter(must_start).collect();

    let mut held = BTreeSet::new();
    for service in resting {
        let activity = activity_before(before, service);
        if is_affected(before, scope, service) || activity == Some(Activity::Waiting) {
            hold(draft, service);
            held.extend((activity != Some(Activity::Stopped)).then(|| service.spec.name.clone()));
        }
    }
    for service in selected
        .iter()
        .filter(|service| is_affected(before, scope, service))
    {
        replace_created(draft, service);
        replace_stopped(draft, service);
    }
    for service in &started {
        skip_finished_dependencies(draft, scope.stack, service, &held);
    }
    started.iter().map(|row| row.spec.name.clone()).collect()
}

/// Returns whether a service is to run after the rollback. `before` is the state before it.
fn is_to_run(before: &State, scope: &Scope<'_>, service: &Service) -> bool {
    let name = &service.spec.name;
    let was_running = || {
        let mut records = history::deployments(before, scope.stack);
        let first_undone = records.find(|record| scope.target.is_some_and(|to| record.number > to));
        first_undone.is_none_or(|record| {
            record.found_running.contains(name)
                || record.found_failed.contains(name) && scope.changed.contains(name)
        })
    };
    let is_named = scope.is_named && scope.selected.contains(name);
    let returns_to_completed_version = (before.service(&service.id)).is_some_and(|old| {
        is_affected(before, scope, service) && exited::is_restored(old, service)
    });
    match activity_before(before, service) {
        Some(Activity::Stopped) => false,
        _ if is_named => true,
        _ if returns_to_completed_version => false,
        Some(Activity::Running) => true,
        Some(Activity::Waiting | Activity::Failed) => was_running(),
        Some(Activity::Completed) => false,
        None => was_running() && history::was_removed_running(before, scope.stack, name),
    }
}

/// Returns `None` for a service that the rollback brings back.
fn activity_before(before: &State, service: &Service) -> Option<Activity> {
    let old = before
        .service(&service.id)
        .filter(|old| old.removal.is_none());
    old.map(|old| Activity::of(before, old))
}

/// Returns whether the rollback changes the service, brings it back, or retries its rollback.
fn is_affected(before: &State, scope: &Scope<'_>, service: &Service) -> bool {
    scope.changed.contains(&service.spec.name)
        || before.service(&service.id).is_none_or(|old| {
            old.removal.is_some() || old.rollout.is_paused() && old.rollout.goes_back()
        })
}

/// Returns whether some containers have failed for good, and starting them would repeat no completed work.
fn has_only_failures(before: &State, service: &Service) -> bool {
    let ended = || containers(before, service).filter(|task| has_ended(before, task));
    !service.is_scheduled()
        && ended().next().is_some()
        && ended().all(|task| task.status.state != TaskState::Complete)
}

/// Leaves a service as `stop` does.
fn hold(draft: &mut Draft<'_>, service: &Service) {
    if service.is_scheduled() {
        return services::update(draft, service, |service| {
            service.job_mut().into_iter().for_each(JobState::stop)
        });
    }
    let slots = slot::layout(draft.state(), service).into_keys();
    slot::stop(draft, &service.id, slots, &[]);
}

/// Replaces the containers of other versions that were created in stopped slots but never started.
/// No update reaches a stopped slot, so commands would wait for them forever.
pub(in crate::control_plane) fn replace_created(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let Some(service) = state.service(&service.id).cloned() else {
        return;
    };
    let is_outdated = |task: &&Arc<Task>| {
        task.desired == DesiredState::Ready
            && !task.status.state.is_terminal()
            && task.version != service.version
            && state.is_stopped(&service.id, task.slot)
            && slot::owner(state, &service, task.slot)
                .is_none_or(|owner| owner.version != service.version)
    };
    let outdated = slot::last_tasks(state, &service).filter(is_outdated);
    let slots: BTreeSet<u32> = outdated.map(|task| task.slot).collect();
    if !service.is_scheduled() {
        create_slots(draft, &service, &slots, service.version);
    }
}

/// Gives the stopped slots containers of the current version, as `--no-start` does. Removed
/// containers stay removed. A migration gets its container when it is started, so that it waits for
/// its dependencies.
fn replace_stopped(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let Some(service) = state.service(&service.id).cloned() else {
        return;
    };
    if service.is_scheduled() || slot::is_one_shot(state, &service) {
        return;
    }
    let is_outdated = |slot: &u32| {
        let mut tasks = (state.service_tasks(&service.id))
            .filter(|task| task.slot == *slot && slot::is_latest_run(state, task))
            .filter(|task| task.desired != DesiredState::Remove)
            .peekable();
        state.is_stopped(&service.id, *slot)
            && tasks.peek().is_some()
            && tasks.all(|task| task.version != service.version)
    };
    let slots = slot::layout(state, &service).into_keys();
    let slots: BTreeSet<u32> = slots.filter(is_outdated).collect();
    create_slots(draft, &service, &slots, service.version);
}

/// Lets a service start without the dependencies that the rollback has `held`, and those that are stopped after they
/// completed, were only created or were removed. It still needs a server that a user has stopped.
fn skip_finished_dependencies(
    draft: &mut Draft<'_>,
    stack: &str,
    service: &Service,
    held: &BTreeSet<String>,
) {
    let state = draft.state();
    let is_done = |name: &&String| {
        held.contains(*name)
            || state.service_named(stack, name).is_some_and(|other| {
                let mut tasks = state.service_tasks(&other.id);
                Activity::of(state, other) == Activity::Stopped
                    && tasks.all(|task| {
                        task.status.state == TaskState::Complete
                            || task.desired == DesiredState::Ready
                            || task.desired == DesiredState::Remove
                    })
            })
    };
    let dependencies = service.spec.depends_on.keys();
    let done: Vec<String> = dependencies.filter(is_done).cloned().collect();
    services::update(draft, service, |service| {
        service.rollout.skipped_dependencies.extend(done);
    });
}
