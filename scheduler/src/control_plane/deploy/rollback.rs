//! Decides which services a rollback may start. Unlike `up`, it asks for earlier definitions, not
//! for running containers.
//!
//! | the service | the rollback |
//! |---|---|
//! | was running when an undone deployment was made, and has failed | starts it |
//! | had finished, and an undone deployment left it waiting to run again | cancels that run, unless it is needed |
//! | is unchanged | leaves it alone, unless it is a needed migration behind a changed service, or failed to restart with one |
//! | returns to a version that had exited with code 0, and is not a server that runs | replaces its containers without starting them |
//! | is changed, and runs or is a server that has failed | replaces its containers |
//! | is changed, and is stopped or has finished | replaces its containers without starting them |
//! | was removed | starts it only if a deployment removed it while it was running |

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::dependency::{DependencyGraph, shared_with};
use wharfie_model::deployment::Deployment;
use wharfie_model::schedule::JobState;
use wharfie_model::service::{RestartCondition, Service};
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};

use super::{create_slots, serves};
use crate::control_plane::{history, services};
use crate::reconcile::rollout::exited;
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
    /// Whether the user has named the services, and thereby asks to run those that have finished.
    pub(super) is_named: bool,
}

/// Keeps the changed services that must not run from starting, and returns the services whose
/// exited containers may run again. The services have their earlier definitions already.
pub(super) fn limit_starts(
    draft: &mut Draft<'_>,
    before: &State,
    scope: &Scope<'_>,
) -> BTreeSet<String> {
    let state = draft.state();
    let affected = rows(state, scope, |service| is_affected(before, scope, service));
    let (migrations, others): (Vec<&Arc<Service>>, Vec<&Arc<Service>>) =
        (affected.iter()).partition(|service| slot::is_one_shot(state, service));
    let must_rest = |service: &Service| !scope.is_named && !was_running(before, scope, service);
    for service in others.into_iter().filter(|service| must_rest(service)) {
        hold(draft, service);
    }
    let needed = needed(draft.state(), before, scope);
    let canceled = rows(draft.state(), scope, |service| {
        waits_to_repeat(before, scope, service) && !needed.contains(&service.spec.name)
    });
    for service in &canceled {
        hold(draft, service);
    }
    for service in migrations {
        if must_rest(service) && !needed.contains(&service.spec.name) {
            hold(draft, service);
        }
    }
    for service in &affected {
        replace_created(draft, service);
        replace_stopped(draft, service);
    }
    let state = draft.state();
    let is_startable = |service: &Service| !slot::active(state, service).is_empty();
    let running = rows(state, scope, |service| {
        is_affected(before, scope, service) && is_startable(service)
    });
    let graph = DependencyGraph::new(state.stack_services(scope.stack).map(|row| &*row.spec));
    let is_due_migration = |service: &Service| {
        needed.contains(&service.spec.name) && slot::is_one_shot(state, service) && {
            let inputs = graph.with_dependencies([service.spec.name.as_str()]);
            running.iter().any(|row| inputs.contains(&row.spec.name))
        }
    };
    let started = rows(state, scope, |service| {
        let follows = |other: &Arc<Service>| {
            other.id == service.id || has_failed_with(before, service, &other.spec.name)
        };
        is_startable(service)
            && (running.iter().any(follows)
                || is_due_migration(service)
                || has_failed_since(before, scope, service))
    });
    for service in &started {
        skip_finished_dependencies(draft, scope.stack, service);
    }
    started.iter().map(|row| row.spec.name.clone()).collect()
}

fn rows(state: &State, scope: &Scope<'_>, keep: impl Fn(&Service) -> bool) -> Vec<Arc<Service>> {
    (scope.selected.iter())
        .filter_map(|name| state.service_named(scope.stack, name))
        .filter(|service| keep(service))
        .cloned()
        .collect()
}

/// Returns whether the rollback changes the service, brings it back, or retries its rollback.
fn is_affected(before: &State, scope: &Scope<'_>, service: &Service) -> bool {
    scope.changed.contains(&service.spec.name)
        || before.service(&service.id).is_none_or(|old| {
            old.removal.is_some() || old.rollout.is_paused() && old.rollout.goes_back()
        })
}

fn was_running(before: &State, scope: &Scope<'_>, service: &Service) -> bool {
    let old = before.service(&service.id);
    match old.filter(|old| old.removal.is_none()) {
        Some(old) if exited::is_restored(old, service) => is_server(old) && serves(before, old),
        // Its stopped slots stay stopped anyway.
        Some(old) => !has_finished(before, old) || has_failed_since(before, scope, old),
        None => history::was_removed_running(before, scope.stack, &service.spec.name),
    }
}

/// Returns the services that have a running container.
pub(in crate::control_plane) fn running_services(state: &State, stack: &str) -> BTreeSet<String> {
    let runs = |task: &Arc<Task>| {
        task.status.state == TaskState::Running && task.desired == DesiredState::Running
    };
    (state.stack_services(stack))
        .filter(|service| state.service_tasks(&service.id).any(runs))
        .map(|service| service.spec.name.clone())
        .collect()
}

/// Returns the services that have [finished](has_finished).
pub(in crate::control_plane) fn finished_services(state: &State, stack: &str) -> BTreeSet<String> {
    (state.stack_services(stack))
        .filter(|service| has_finished(state, service))
        .map(|service| service.spec.name.clone())
        .collect()
}

/// Returns whether one of the deployments that the rollback undoes passes the test.
fn any_undone(before: &State, scope: &Scope<'_>, test: impl Fn(&Deployment) -> bool) -> bool {
    let is_undone = |number: u64| scope.target.is_some_and(|target| number > target);
    history::deployments(before, scope.stack).any(|record| is_undone(record.number) && test(record))
}

/// Returns whether the service was running when an undone deployment was made, and has failed. Jobs
/// and migrations are known not to be servers, so they do not count.
fn has_failed_since(before: &State, scope: &Scope<'_>, service: &Service) -> bool {
    let name = &service.spec.name;
    let containers = || {
        (before.service_tasks(&service.id))
            .filter(|task| task.desired != DesiredState::Remove)
            .filter(|task| slot::is_latest_run(before, task))
    };
    containers().any(|task| has_failed(task) && restart::is_final(before, task))
        && containers().all(|task| task.status.state != TaskState::Complete)
        && !slot::runs_once(before, service)
        && any_undone(before, scope, |record| record.found_running.contains(name))
}

/// Returns whether an unchanged service had finished before the undone deployments, and is waiting
/// to run again. `up` reruns it once its dependencies are ready, which the rollback brings about.
fn waits_to_repeat(before: &State, scope: &Scope<'_>, service: &Service) -> bool {
    let name = &service.spec.name;
    let is_waiting = |task: &Arc<Task>| {
        task.status.state < TaskState::Starting && task.desired == DesiredState::Running
    };
    !scope.is_named
        && !is_affected(before, scope, service)
        && slot::last_tasks(before, service).any(is_waiting)
        && slot::last_tasks(before, service).all(|task| task.status.state != TaskState::Running)
        && any_undone(before, scope, |record| record.found_finished.contains(name))
        && !any_undone(before, scope, |record| record.found_running.contains(name))
}

/// Returns whether a service is meant to run: it is neither stopped nor finished.
pub(in crate::control_plane) fn is_in_service(state: &State, service: &Service) -> bool {
    if service.is_scheduled() {
        return service.job.as_ref().is_none_or(|job| !job.is_stopped);
    }
    !is_stopped(state, service) && !has_finished(state, service)
}

fn is_stopped(state: &State, service: &Service) -> bool {
    state.has_stopped_slots(&service.id) && slot::active(state, service).is_empty()
}

/// Returns whether all containers have exited for good, and nothing shows that the service is a
/// server that has failed. When in doubt, it is a tool: running one again may destroy data.
fn has_finished(state: &State, service: &Service) -> bool {
    let tasks = || state.service_tasks(&service.id);
    let has_completed = |task: &Arc<Task>| task.status.state == TaskState::Complete;
    let is_over = |task: &Arc<Task>| {
        // An update has not got as far as starting it.
        let is_unstarted_successor = || {
            task.status.state < TaskState::Starting
                && task.created_at == task.container_created_at
                && tasks().any(has_completed)
        };
        task.desired == DesiredState::Remove
            || !slot::is_latest_run(state, task)
            || (has_completed(task) || has_failed(task)) && restart::is_final(state, task)
            || is_unstarted_successor()
    };
    let (spec, rollout) = (&service.spec, &service.rollout);
    let always_runs = matches!(
        spec.restart.condition,
        RestartCondition::Always | RestartCondition::UnlessStopped
    );
    let has_gone_wrong =
        !rollout.is_finished() || slot::last_tasks(state, service).any(|task| has_failed(task));
    let should_run = service.is_scheduled() || always_runs || is_server(service) && has_gone_wrong;
    !should_run && tasks().any(|task| task.desired != DesiredState::Remove) && tasks().all(is_over)
}

/// Returns whether a service looks like a server. The history cannot tell for one that had already
/// failed when a deployment was made.
fn is_server(service: &Service) -> bool {
    let spec = &service.spec;
    service.rollout.has_replaced
        || !spec.container.ports.is_empty()
        || spec.container.healthcheck.is_some()
        || !spec.routes.is_empty()
}

fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

/// Returns whether the last update of `other` has restarted the service, which then failed.
fn has_failed_with(before: &State, service: &Service, other: &str) -> bool {
    let mut owners = shared_with(&service.spec).into_iter();
    let follows = owners.any(|(_, owner)| owner == other)
        || (service.spec.depends_on.get(other)).is_some_and(|dependency| dependency.restart);
    let stack = service.stack.as_deref().unwrap_or_default();
    let other = before.service_named(stack, other).filter(|_| follows);
    other.is_some_and(|other| {
        slot::last_tasks(before, service).any(|task| {
            has_failed(task)
                && task.waits_for != WaitsFor::Dependencies
                && task.id.number() > other.rollout.tasks_before
        })
    })
}

/// Returns the services that are in service, except migrations, along with their dependencies.
fn needed(state: &State, before: &State, scope: &Scope<'_>) -> BTreeSet<String> {
    let stack = scope.stack;
    let will_run = |row: &Service| {
        is_in_service(state, row) && !waits_to_repeat(before, scope, row)
            || !is_stopped(state, row) && has_failed_since(before, scope, row)
    };
    let graph = DependencyGraph::new(state.stack_services(stack).map(|row| &*row.spec));
    let roots =
        (state.stack_services(stack)).filter(|row| will_run(row) && !slot::is_one_shot(state, row));
    graph.with_dependencies(roots.map(|row| row.spec.name.as_str()))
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

/// Lets a service start without the dependencies that have completed, were only created or were
/// removed, and that the rollback does not run. It still needs a server that a user has stopped.
fn skip_finished_dependencies(draft: &mut Draft<'_>, stack: &str, service: &Service) {
    let state = draft.state();
    let is_done = |name: &&String| {
        state.service_named(stack, name).is_some_and(|other| {
            let mut tasks = state.service_tasks(&other.id);
            is_stopped(state, other)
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
