//! Commands on the services of a deployed stack: `down`, `stop`, `start`, `restart`, `kill`, `rm`, `rollback`, `job run`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::content::StoredContent;
use wharfie_model::dependency::{self, DependencyGraph};
use wharfie_model::deployment::DeploymentCause;
use wharfie_model::id::ContainerId;
use wharfie_model::pre_start;
use wharfie_model::rollout::{RolloutPhase, RolloutReason};
use wharfie_model::schedule::{Overlap, RunCause, WaitingRun};
use wharfie_model::service::{RollingRestart, Service};
use wharfie_model::slot::Hold;
use wharfie_model::stack::StackRemoval;
use wharfie_model::task::{DesiredState, HealthStatus, StopRequest, Task, TaskState, WaitsFor};
use wharfie_model::time::Timestamp;

use super::command::{Dependents, Reply, RunningContainers, Volumes};
use super::deploy::{
    migrations, mode, ports_are_free, rollback, rollback_is_possible, schedule_dependents,
};
use super::history::HistoryEntry;
use super::{container, history, replacement};
use crate::control_plane::error::CommandError;
use crate::reconcile::gate::wave;
pub(super) use crate::reconcile::service_rows::{remove, update};
use crate::reconcile::{pre_start_steps, reap, rollout, slot};
use crate::state::{Change, Draft, State};

/// Removes a stack or some of its services. A stack that does not exist is already down.
pub(super) fn remove_stack(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    volumes: Volumes,
    grace_seconds: Option<i64>,
) -> Result<Reply, CommandError> {
    if volumes == Volumes::Delete && names.is_empty() {
        let mut own = draft
            .state()
            .volumes
            .values()
            .filter(|it| it.stack.as_deref() == Some(stack));
        own.try_for_each(|it| super::plugins::check_removable(draft.state(), &it.spec))?;
    }
    begin_removal(draft, stack, names, volumes, grace_seconds);
    Ok(Reply::Done)
}

/// Removes a whole stack except for its volumes, which nothing can refuse.
pub(super) fn remove_keeping_volumes(draft: &mut Draft<'_>, stack: &str) {
    begin_removal(draft, stack, &[], Volumes::Keep, None);
}

fn begin_removal(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    volumes: Volumes,
    grace_seconds: Option<i64>,
) {
    let request = StopRequest {
        grace_seconds,
        remove_volumes: volumes != Volumes::Keep,
        ..StopRequest::default()
    };
    let names = with_steps(draft.state(), stack, names);
    for service in of_stack(draft.state(), stack) {
        if names.is_empty() || names.contains(&service.spec.name) {
            remove(draft, &service, request.clone());
        }
    }
    if !names.is_empty() {
        return;
    }
    if let Some(record) = draft.state().stacks.get(stack) {
        let mut record = (**record).clone();
        let removal = match volumes {
            Volumes::Keep | Volumes::DeleteAnonymous => StackRemoval::KeepVolumes,
            Volumes::Delete => StackRemoval::DeleteVolumes,
        };
        if record.removal != Some(removal) {
            record.removal = Some(removal);
            record.updated_at = draft.now;
            draft.push(Change::SetStack(Arc::new(record)));
        }
    } else {
        // `run` creates networks, secrets and configs without a deployment.
        reap::remove_networks(draft, stack);
        remove_contents(draft, stack);
        if volumes == Volumes::Delete {
            reap::remove_volumes(draft, stack);
        }
    }
}

/// Returns the named services and their `pre_start` steps.
pub(super) fn with_steps(state: &State, stack: &str, names: &[String]) -> Vec<String> {
    let specs = state.stack_services(stack).map(|service| &service.spec);
    let steps = specs.filter(|spec| names.iter().any(|name| pre_start::is_step_of(spec, name)));
    steps.map(|step| &step.name).chain(names).cloned().collect()
}

/// Returns all services of a stack, including those that represent a `run` container.
fn of_stack(state: &State, stack: &str) -> Vec<Arc<Service>> {
    state
        .services
        .values()
        .filter(|service| service.stack.as_deref() == Some(stack))
        .cloned()
        .collect()
}

/// Returns the `run` containers that have exited.
pub(super) fn exited_one_offs(state: &State, stack: &str) -> Vec<Arc<Service>> {
    let mut services = of_stack(state, stack);
    services.retain(|service| {
        let mut tasks = state.slots(&service.id).values();
        service.is_one_off()
            && service.removal.is_none()
            && tasks.any(|task| task.status.state.is_terminal())
    });
    services
}

/// Removes the secrets and configs of a stack without a record.
fn remove_contents(draft: &mut Draft<'_>, stack: &str) {
    let state = draft.state();
    let is_own = |content: &&Arc<StoredContent>| content.stack.as_deref() == Some(stack);
    let name = |content: &Arc<StoredContent>| content.spec.name.clone();
    let secrets = state.secrets.values().filter(is_own).map(name);
    let configs = state.configs.values().filter(is_own).map(name);
    let changes: Vec<Change> = secrets
        .map(Change::RemoveSecret)
        .chain(configs.map(Change::RemoveConfig))
        .collect();
    for change in changes {
        draft.push(change);
    }
}

pub(super) fn stop(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    signal: Option<String>,
    grace_seconds: Option<i64>,
) -> Result<Reply, CommandError> {
    let request = StopRequest {
        signal,
        grace_seconds,
        ..StopRequest::default()
    };
    let names = with_steps(draft.state(), stack, names);
    for service in find(draft.state(), stack, &names)? {
        stop_service(draft, &service, &request)?;
        // `kill` ends only the current run.
        update(draft, &service, |service| {
            if let Some(job) = service.job_mut() {
                job.stop();
            }
        });
    }
    Ok(Reply::Done)
}

/// Returns the container that a standalone service represents, or `None` if it is being removed.
fn standalone_container(state: &State, service: &Service) -> Option<ContainerId> {
    let mut slots = state.slots(&service.id).values();
    let task = slots.find(|task| task.desired != DesiredState::Remove)?;
    service.is_standalone().then(|| task.container.clone())
}

pub(super) fn stop_service(
    draft: &mut Draft<'_>,
    service: &Service,
    request: &StopRequest,
) -> Result<(), CommandError> {
    // A running Docker Compose container waits for its dependents, like any service.
    let is_running = |id: &ContainerId| {
        draft.state().container(id).is_some_and(|task| {
            task.desired == DesiredState::Running && task.status.state == TaskState::Running
        })
    };
    let standalone = standalone_container(draft.state(), service);
    if let Some(container) = standalone.filter(|id| !is_running(id)) {
        container::stop(draft, &container, request.clone())?;
        return Ok(());
    }
    rollout::pause_before_stop(draft, service);
    // A sleeping service has no slot that could be stopped.
    let (now, was_asleep) = (draft.now, service.is_asleep());
    update(draft, service, |it| {
        it.wake(
            "the user stopped the service, which keeps a stopped replica",
            now,
        )
    });
    let row = draft.state().service(&service.id).cloned();
    let service = row.as_deref().unwrap_or(service);
    let slots: BTreeSet<u32> = slot::layout(draft.state(), service).into_keys().collect();
    if !slots.is_subset(&draft.state().held_slots(&service.id, &Hold::Stopped)) {
        update(draft, service, |service| service.stop = request.clone());
    }
    for number in slots.iter().filter(|_| was_asleep) {
        // With a container, `ps -a` and `ls` show the service like any other that is stopped.
        slot::create(draft, service, *number, service.version);
    }
    slot::stop(draft, &service.id, slots, &[]);
    slot::clear_hold(draft, &service.id, &Hold::Killed);
    Ok(())
}

/// Kills all containers immediately, including those that are already stopping.
pub(super) fn kill(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    signal: String,
) -> Result<Reply, CommandError> {
    if !is_terminating(&signal) {
        return Err(CommandError::NotATerminatingSignal { signal });
    }
    let request = StopRequest {
        signal: Some(signal),
        grace_seconds: Some(-1),
        ..StopRequest::default()
    };
    let names = with_steps(draft.state(), stack, names);
    for service in find(draft.state(), stack, &names)? {
        stop_service(draft, &service, &request)?;
        for task in tasks(draft.state(), &service) {
            slot::stop_now(draft, &task, &request);
        }
    }
    Ok(Reply::Done)
}

/// Returns whether the signal is meant to terminate a program, and does so by default.
fn is_terminating(signal: &str) -> bool {
    let upper = signal.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    matches!(
        name,
        "KILL" | "TERM" | "INT" | "QUIT" | "ABRT" | "9" | "15" | "2" | "3" | "6"
    )
}

/// Starts the stopped containers of the services and of their dependencies.
pub(super) fn start(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
) -> Result<Reply, CommandError> {
    let chosen = find_startable(draft.state(), stack, names)?;
    for service in &chosen {
        if let Some(container) = standalone_container(draft.state(), service) {
            container::start(draft, &container)?;
        }
    }
    let specs = draft
        .state()
        .stack_services(stack)
        .map(|service| &*service.spec);
    let graph = DependencyGraph::new(specs);
    let all = graph.with_dependencies(chosen.iter().map(|service| service.spec.name.as_str()));
    let services: Vec<Arc<Service>> = draft
        .state()
        .stack_services(stack)
        .filter(|service| all.contains(&service.spec.name))
        .cloned()
        .collect();
    let first_starts = services.iter().filter(|service| {
        let mut tasks = draft.state().service_tasks(&service.id).peekable();
        tasks.peek().is_some() && !tasks.any(|task| slot::has_run(task))
    });
    let needed_by_first_start =
        graph.with_dependencies(first_starts.map(|service| service.spec.name.as_str()));
    for service in services {
        ports_are_free(draft.state(), &service)?;
        let named = chosen.iter().any(|chosen| chosen.id == service.id);
        let existing: BTreeSet<u32> = tasks(draft.state(), &service)
            .iter()
            .filter(|task| task.desired != DesiredState::Remove)
            .map(|task| task.slot)
            .collect();
        let withdrawn = slot::withdrawn(draft.state(), &service);
        await_dependencies(draft, &service);
        let now = draft.now;
        slot::resume(draft, &service.id, existing.into_iter().chain(withdrawn));
        // A global service loses its container on a node that is drained.
        if service.is_on_each_node() {
            slot::resume_all(draft, &service.id);
        }
        let has_stopped_slots = draft.state().has_stopped_slots(&service.id);
        update(draft, &service, |service| {
            service.wake("started by the user", now);
            if !has_stopped_slots {
                // The signal and timeout of the last `stop` or `kill` do not apply to later stops.
                service.stop = StopRequest::default();
            }
            if let Some(job) = service.job_mut() {
                job.resume();
            }
        });
        // Containers that have run before do not need the version of a migration that has failed.
        let is_needed = named || needed_by_first_start.contains(&service.spec.name);
        if !is_needed && migrations::has_paused_update(draft.state(), &service) {
            continue;
        }
        let scope = if named {
            RerunScope::Ended
        } else {
            RerunScope::ExceptOneShots
        };
        resume_migration(draft, &service);
        rerun_ended(draft, &service, scope);
    }
    Ok(Reply::Done)
}

/// Resumes the paused update of a migration that is retried, so that another failure fails the
/// command, and its dependents wait for the run.
fn resume_migration(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    // If no version has ever completed, the failed container is the only one.
    let has_only_failed = service.rollout.is_paused()
        && service.rollout.is_unfinished_update()
        && slot::is_one_shot(state, service)
        && (state.service_tasks(&service.id)).all(|task| task.version == service.version);
    // A resumed update would ignore the earlier failure of a dependency's update.
    if !(has_only_failed || migrations::has_paused_update(state, service))
        || service.rollout.reason == RolloutReason::PausedByUser
        || wave::failure(state, service).is_some()
    {
        return;
    }
    let due: BTreeSet<u32> = slot::last_tasks(state, service)
        .filter(|task| slot::has_ended_or_is_stopping(task))
        .map(|task| task.slot)
        .collect();
    if due.is_empty() {
        return;
    }
    let start = draft.phase_start();
    slot::resume(draft, &service.id, due);
    update(draft, service, |service| service.resume(start));
}

/// Ends the effect of `up --no-deps`, except for dependencies that were never deployed.
fn await_dependencies(draft: &mut Draft<'_>, service: &Service) {
    let stack = service.stack.as_deref().unwrap_or_default();
    let mut skipped = service.rollout.skipped_dependencies.clone();
    skipped.retain(|name| draft.state().service_named(stack, name).is_none());
    update(draft, service, |service| {
        service.rollout.skipped_dependencies = skipped;
    });
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RerunScope {
    /// All exited containers, except jobs and migrations that have completed. A server may exit
    /// with code 0, too.
    ExceptOneShots,
    /// All exited containers.
    Ended,
}

/// Reruns the exited containers of a service's current version. A container that is still stopping
/// is rerun afterwards. Stopped slots are skipped.
pub(super) fn rerun_ended(draft: &mut Draft<'_>, service: &Service, scope: RerunScope) {
    if service.is_scheduled() {
        // Its former runs are over.
        return;
    }
    let has_ended = service.rollout.has_ended();
    // The canaries would otherwise get all requests.
    let is_baseline = |task: &Task| {
        service.open_canary().is_some()
            && Some(task.version) == service.rollout.previous
            && task.desired == DesiredState::Shutdown
            && !slot::runs_once(draft.state(), service)
    };
    let is_irreplaceable = |task: &Task| {
        let successor = slot::successor(draft.state(), service, task.slot);
        successor.is_some_and(|new| new.version == service.version && slot::is_refused(new))
            && !slot::runs_once(draft.state(), service)
    };
    let runs_completed = || {
        service.spec.pre_start_of.is_none()
            && (scope == RerunScope::Ended || !slot::runs_once(draft.state(), service))
    };
    let mut containers = current_containers(draft.state(), service);
    if !has_ended {
        let successors = slot::last_tasks(draft.state(), service);
        let successors: Vec<_> = successors
            .filter(|task| !containers.contains(task))
            .cloned()
            .collect();
        containers.extend(successors);
    }
    let ended: Vec<Arc<Task>> = containers
        .iter()
        .filter(|task| !draft.state().is_stopped(&service.id, task.slot))
        .filter(|task| slot::may_run_again(draft.state(), task))
        .filter(|task| slot::has_ended_or_is_stopping(task))
        .filter(|task| {
            task.version == service.version
                || has_ended
                || is_baseline(task)
                || is_irreplaceable(task)
        })
        .filter(|task| task.status.state != TaskState::Complete || runs_completed())
        .cloned()
        .collect();
    for task in ended {
        slot::run_again(draft, &task, WaitsFor::Dependencies, "started by the user");
    }
    skip_backoff(draft, service);
}

/// Retries failed containers immediately, skipping their restart backoff: the user may have fixed
/// the cause and is waiting for the result.
fn skip_backoff(draft: &mut Draft<'_>, service: &Service) {
    let state = draft.state();
    let waits =
        |task: &&Arc<Task>| task.start_after > draft.now && !task.status.state.is_terminal();
    let waiting: Vec<Arc<Task>> = (state.service_tasks(&service.id))
        .filter(|task| waits(task) && slot::may_run_again(state, task))
        .cloned()
        .collect();
    for task in waiting {
        slot::amend(
            draft,
            Task {
                failures: 0,
                restarts: 0,
                start_after: Timestamp::EPOCH,
                ..(*task).clone()
            },
        );
    }
}

pub(super) fn restart(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    grace_seconds: Option<i64>,
    dependents: Dependents,
) -> Result<Reply, CommandError> {
    let request = StopRequest {
        grace_seconds,
        ..StopRequest::default()
    };
    let mut services = find_startable(draft.state(), stack, names)?;
    services.retain(|service| service.spec.pre_start_of.is_none());
    let done: BTreeSet<String> = services
        .iter()
        .map(|service| service.spec.name.clone())
        .collect();
    for service in &services {
        ports_are_free(draft.state(), service)?;
        let mut owners = dependency::shared_with(&service.spec).into_iter();
        // An owner that is restarted along with this service will be running in time.
        if !owners.any(|(_, name)| done.contains(name)) {
            container::check_network_owner(draft.state(), service)?;
        }
    }
    let mut restarted = done.clone();
    if dependents == Dependents::Restart {
        let follow = |name: &String| self::dependents(draft.state(), stack, name, &done);
        restarted.extend(done.iter().flat_map(follow));
    }
    for service in services {
        match standalone_container(draft.state(), &service) {
            Some(container) => {
                container::restart(draft, &container, &request)?;
            }
            None => {
                resume_migration(draft, &service);
                // As in Docker Compose, only a dependency with `restart: true` is waited for.
                let mut dependencies = service.spec.depends_on.iter();
                let waits_for =
                    if dependencies.any(|(name, how)| how.restart && restarted.contains(name)) {
                        wait_of_dependent(draft.state(), stack, &service)
                    } else {
                        WaitsFor::Nothing
                    };
                restart_service(draft, &service, &request, waits_for);
            }
        }
    }
    if dependents == Dependents::Restart {
        restart_dependents(draft, stack, &done, &done);
    }
    Ok(Reply::Done)
}

/// Restarts all containers of a service, a few at a time: see [`rolling_restart`](crate::reconcile::rolling_restart).
fn restart_service(
    draft: &mut Draft<'_>,
    service: &Service,
    request: &StopRequest,
    waits_for: WaitsFor,
) {
    let stop = StopRequest {
        drain: Some(service.drain_timeout()),
        ..request.clone()
    };
    let withdrawn = slot::withdrawn(draft.state(), service);
    slot::resume(draft, &service.id, withdrawn.clone());
    let mut tasks = current_containers(draft.state(), service);
    if service.is_scheduled() {
        // The current run only, if there is one.
        tasks.retain(|task| slot::is_wanted(draft.state(), service, task.slot));
        update(draft, service, |service| {
            if let Some(job) = service.job_mut() {
                job.resume();
            }
        });
    }
    // A stopped container has no clients, so it need not wait for its turn.
    let (now, later): (Vec<_>, Vec<_>) = (tasks.into_iter())
        .partition(|task| service.is_job() || draft.state().is_stopped(&service.id, task.slot));
    for task in &now {
        restart_task(draft, task, &stop, waits_for);
    }
    if later.is_empty() {
        return;
    }
    let started = (now.iter())
        .filter(|task| task.desired != DesiredState::Remove)
        .map(|task| task.slot);
    let pending: BTreeSet<u32> = later.iter().map(|task| task.slot).collect();
    update(draft, service, |service| {
        service.restart = Some(Box::new(RollingRestart {
            version: service.version,
            pending,
            // The serving containers wait for these, too.
            restarted: started.chain(withdrawn).collect(),
            stop,
            waits_for,
        }));
    });
}

/// Stops the current run, if there is one, and adds the next.
pub(super) fn restart_task(
    draft: &mut Draft<'_>,
    task: &Task,
    request: &StopRequest,
    waits_for: WaitsFor,
) {
    if task.desired == DesiredState::Remove {
        return;
    }
    slot::resume(draft, &task.service, [task.slot]);
    slot::restart(draft, task, request, waits_for);
}

/// Restarts unhealthy containers that the user redeploys, so that their health is evaluated again.
pub(super) fn restart_unhealthy(draft: &mut Draft<'_>, service: &Service) {
    let is_unhealthy = |task: &&Arc<Task>| {
        let health = task.status.health.as_ref();
        task.version == service.version
            && is_up(task)
            && health.is_some_and(|health| health.status == HealthStatus::Unhealthy)
    };
    let slots = slot::last_tasks(draft.state(), service);
    for task in slots.filter(is_unhealthy).cloned().collect::<Vec<_>>() {
        restart_task(draft, &task, &StopRequest::default(), WaitsFor::Nothing);
    }
}

/// Returns the services that depend on this one with `restart: true`, directly or transitively,
/// except those in `done`.
pub(super) fn dependents(
    state: &State,
    stack: &str,
    name: &str,
    done: &BTreeSet<String>,
) -> Vec<String> {
    let mut done = done.clone();
    let mut found = Vec::new();
    let mut restarted = BTreeSet::from([name.to_owned()]);
    while !restarted.is_empty() {
        let next = dependents_to_restart(state, stack, &restarted, &done);
        restarted = next
            .iter()
            .map(|service| service.spec.name.clone())
            .collect();
        done.extend(restarted.iter().cloned());
        found.extend(restarted.iter().cloned());
    }
    found
}

/// Restarts the services with `restart: true` on one of `restarted`, and their own dependents, except
/// those in `done`.
pub(super) fn restart_dependents(
    draft: &mut Draft<'_>,
    stack: &str,
    restarted: &BTreeSet<String>,
    done: &BTreeSet<String>,
) {
    let (mut restarted, mut done) = (restarted.clone(), done.clone());
    while !restarted.is_empty() {
        let services = dependents_to_restart(draft.state(), stack, &restarted, &done);
        restarted.clear();
        for service in services {
            let waits_for = wait_of_dependent(draft.state(), stack, &service);
            await_dependencies(draft, &service);
            restart_service(draft, &service, &StopRequest::default(), waits_for);
            restarted.insert(service.spec.name.clone());
        }
        done.extend(restarted.iter().cloned());
    }
}

/// Returns what a service waits for when it restarts because of a dependency.
fn wait_of_dependent(state: &State, stack: &str, service: &Service) -> WaitsFor {
    let is_stopped = |name: &String| {
        let dependency = state.service_named(stack, name);
        dependency.is_none_or(|dependency| state.has_stopped_slots(&dependency.id))
    };
    // The service has been running without that dependency, and must not stay down because of it
    // now.
    let mut dependencies = service.spec.depends_on.iter();
    if dependencies.any(|(name, how)| how.required && is_stopped(name)) {
        WaitsFor::UnfailedDependencies
    } else {
        WaitsFor::Dependencies
    }
}

fn dependents_to_restart(
    state: &State,
    stack: &str,
    restarted: &BTreeSet<String>,
    done: &BTreeSet<String>,
) -> Vec<Arc<Service>> {
    let must_restart = |service: &&Arc<Service>| {
        let mut dependencies = service.spec.depends_on.iter();
        !done.contains(&service.spec.name)
            && service.removal.is_none()
            && !slot::active(state, service).is_empty()
            && dependencies.any(|(name, dependency)| dependency.restart && restarted.contains(name))
    };
    state
        .stack_services(stack)
        .filter(must_restart)
        .cloned()
        .collect()
}

pub(super) fn remove_stopped(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    running: RunningContainers,
    volumes: Volumes,
) -> Result<Reply, CommandError> {
    for service in find(draft.state(), stack, names)? {
        for task in last_runs(draft.state(), &service) {
            if !is_up(&task) || running != RunningContainers::Skip {
                remove_task(draft, &task, running, volumes);
            }
        }
        let withdrawn = slot::withdrawn(draft.state(), &service);
        slot::stop(draft, &service.id, withdrawn, &[Hold::Removed]);
    }
    Ok(Reply::Done)
}

/// Returns the latest run of each of a service's containers.
fn last_runs(state: &State, service: &Service) -> Vec<Arc<Task>> {
    let mut last: BTreeMap<&ContainerId, &Arc<Task>> = BTreeMap::new();
    for task in state.service_tasks(&service.id) {
        let known = last.entry(&task.container).or_insert(task);
        if task.id > known.id {
            *known = task;
        }
    }
    last.into_values().cloned().collect()
}

/// Returns the container of each slot that user commands apply to.
fn current_containers(state: &State, service: &Service) -> Vec<Arc<Task>> {
    let slots = state.slots_of(&service.id);
    slots
        .filter_map(|row| slot::for_command(state, service, row.number).cloned())
        .collect()
}

/// Returns whether the container is up from the user's point of view.
pub(super) fn is_up(task: &Task) -> bool {
    !task.status.state.is_terminal() && task.desired == DesiredState::Running
}

/// Removes a container. Its slot stays empty until a user starts the service again, unless another container still
/// serves there, as during a paused update.
pub(super) fn remove_task(
    draft: &mut Draft<'_>,
    task: &Task,
    running: RunningContainers,
    volumes: Volumes,
) {
    let kill = running == RunningContainers::Kill;
    let request = StopRequest {
        signal: kill.then(|| "SIGKILL".to_owned()),
        grace_seconds: kill.then_some(0),
        remove_volumes: volumes != Volumes::Keep,
        ..StopRequest::default()
    };
    let state = draft.state();
    let service = state.service_of(task).cloned();
    let has_other = service.as_ref().is_some_and(|service| {
        let owner = slot::owner(state, service, task.slot);
        let successor = slot::successor(state, service, task.slot).filter(|new| is_up(new));
        owner
            .into_iter()
            .chain(successor)
            .any(|other| other.container != task.container)
    });
    // The container of a former run will not be replaced anyway.
    let is_former = |service: &Service| {
        service.is_scheduled() && !slot::is_wanted(draft.state(), service, task.slot)
    };
    if let Some(service) = service.filter(|service| !has_other && !is_former(service)) {
        slot::stop(draft, &service.id, [task.slot], &[Hold::Removed]);
    }
    slot::remove_now(draft, task, &request);
}

/// Reverts services to their previous version. A rollback in progress continues.
pub(super) fn roll_back(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    by: String,
) -> Result<Reply, CommandError> {
    let before = draft.state().clone();
    let mut changed = Vec::new();
    for service in find(draft.state(), stack, names)? {
        let phase = service.rollout.phase;
        // A Docker Compose container has no previous version. That is an error if a name cannot
        // refer to anything else.
        let is_meant = !service.is_standalone()
            || !names.is_empty() && before.service_named(stack, &service.spec.name).is_none();
        let follows_service = (names.iter()).any(|name| pre_start::is_step_of(&service.spec, name));
        if phase == RolloutPhase::RollingBack || !is_meant || follows_service {
            continue;
        }
        let reason = RolloutReason::RolledBackByUser;
        let Some(back) = service.rolled_back(reason, draft.phase_start()) else {
            return Err(CommandError::NothingToRollBackTo {
                service: service.spec.name.clone(),
            });
        };
        changed.push(service.spec.name.clone());
        mode::check_rollback(draft.state(), stack, &service, &back.spec)?;
        mode::keeps_anonymous_volumes(draft.state(), &service, &back)?;
        let back = Arc::new(back);
        draft.push(Change::SetService(back.clone()));
        pre_start_steps::roll_back(draft, &back);
        // A container that the update never replaced may have exited since.
        if !draft.state().has_stopped_slots(&back.id) {
            rerun_ended(draft, &back, RerunScope::ExceptOneShots);
        }
    }
    // Check only now, because two services that swapped a port roll back together.
    let state = draft.state();
    for service in state
        .stack_services(stack)
        .filter(|service| changed.contains(&service.spec.name))
    {
        rollback_is_possible(state, service)
            .map_err(|conflict| CommandError::RollbackConflict(Box::new(conflict)))?;
    }
    for name in &changed {
        if let Some(service) = before.service_named(stack, name) {
            rollback::replace_created(draft, service);
        }
    }
    let all = before.stack_services(stack);
    let all = all.map(|service| service.spec.name.clone()).collect();
    let replaced = changed.iter().cloned().collect();
    let cause = DeploymentCause::RollBack(None);
    migrations::run_due(draft, stack, &replaced, cause);
    schedule_dependents(draft, stack, &all, &replaced, &replaced);
    let entry = HistoryEntry {
        snapshots: BTreeMap::new(),
        by,
        requested_at: draft.now,
        cause,
        commit: None,
        build_log: String::new(),
        selected: changed.clone(),
        changed,
    };
    history::record(draft, &before, stack, None, entry);
    Ok(Reply::Done)
}

/// Triggers an extra run of a scheduled service, now or after its current run.
pub(super) fn run_job(
    draft: &mut Draft<'_>,
    stack: &str,
    name: &str,
) -> Result<Reply, CommandError> {
    let found = find(draft.state(), stack, &[name.to_owned()])?;
    let service = name.to_owned();
    let Some(found) = found.into_iter().find(|found| found.is_scheduled()) else {
        return Err(CommandError::NoSchedule { service });
    };
    let due_at = draft.now;
    let mut is_refused = false;
    update(draft, &found, |found| {
        let Some(job) = found.job_mut() else {
            return;
        };
        is_refused = match job.schedule.overlap {
            Overlap::Skip => job.current().is_some() || job.waiting.is_some(),
            Overlap::Queue => job.waiting.is_some(),
            Overlap::Replace => false,
        };
        if !is_refused {
            let cause = RunCause::User;
            job.waiting = Some(WaitingRun { due_at, cause });
        }
    });
    if is_refused {
        return Err(CommandError::JobRunning { service });
    }
    Ok(Reply::JobRequested { due_at })
}

/// Pauses updates once the in-flight replacements finish. The remaining containers keep their
/// version.
pub(super) fn pause_rollout(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
) -> Result<Reply, CommandError> {
    let mut updating = find(draft.state(), stack, names)?;
    // Canaries may be promoted by a timer.
    updating.retain(|service| {
        let phase = service.rollout.phase;
        matches!(phase, RolloutPhase::Updating | RolloutPhase::Canary)
    });
    if updating.is_empty() {
        return Err(CommandError::NoRollout {
            stack: stack.to_owned(),
            state: "is in progress".into(),
        });
    }
    for service in updating {
        // Pausing a dependency may have changed the service.
        if let Some(service) = draft.state().services.get(&service.id).cloned() {
            rollout::pause(draft, &service, RolloutReason::PausedByUser);
        }
    }
    Ok(Reply::Done)
}

pub(super) fn resume_rollout(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
) -> Result<Reply, CommandError> {
    let mut paused = find(draft.state(), stack, names)?;
    paused.retain(|service| {
        service.rollout.is_paused() && service.rollout.phase != RolloutPhase::Canary
    });
    if paused.is_empty() {
        return Err(CommandError::NoRollout {
            stack: stack.to_owned(),
            state: "is paused".into(),
        });
    }
    for service in paused {
        let start = draft.phase_start();
        update(draft, &service, |service| service.resume(start));
        restart_unhealthy(draft, &service);
    }
    Ok(Reply::Done)
}

pub(super) fn promote_rollout(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
) -> Result<Reply, CommandError> {
    let mut waiting = find(draft.state(), stack, names)?;
    waiting.retain(|service| service.open_canary().is_some());
    if waiting.is_empty() {
        return Err(CommandError::NoRollout {
            stack: stack.to_owned(),
            state: "has canaries to promote".into(),
        });
    }
    for service in waiting {
        if service.split_traffic().is_some() {
            crate::reconcile::canary::promote_by_user(draft, &service);
        } else {
            update(draft, &service, |service| service.rollout.promote());
        }
    }
    Ok(Reply::Done)
}

pub(super) fn abort_rollout(
    draft: &mut Draft<'_>,
    stack: &str,
    names: &[String],
    by: String,
) -> Result<Reply, CommandError> {
    let unfinished: Vec<String> = find(draft.state(), stack, names)?
        .into_iter()
        .filter(|service| service.rollout.is_unfinished_update())
        .map(|service| service.spec.name.clone())
        .collect();
    if unfinished.is_empty() {
        return Err(CommandError::NoRollout {
            stack: stack.to_owned(),
            state: "is in progress or paused".into(),
        });
    }
    roll_back(draft, stack, &unfinished, by)
}

fn tasks(state: &State, service: &Service) -> Vec<Arc<Task>> {
    state.service_tasks(&service.id).cloned().collect()
}

/// Returns the containers that Docker Compose created for a project, each as a separate service,
/// excluding `run` containers.
pub(super) fn of_docker_compose(state: &State, stack: &str) -> Vec<Arc<Service>> {
    let is_meant = |service: &&Arc<Service>| {
        service.is_from_docker_compose()
            && !service.is_one_off()
            && service.removal.is_none()
            && service.stack.as_deref() == Some(stack)
    };
    state.services.values().filter(is_meant).cloned().collect()
}

/// Returns the services with these names, or all services of the stack if no names are given. Each
/// container that Docker Compose created is a separate service, and several may have the same name.
pub(super) fn find(
    state: &State,
    stack: &str,
    names: &[String],
) -> Result<Vec<Arc<Service>>, CommandError> {
    let known: Vec<Arc<Service>> = (state.stack_services(stack).cloned())
        .chain(of_docker_compose(state, stack))
        .collect();
    if known.is_empty() && !state.stacks.contains_key(stack) {
        let stack = stack.to_owned();
        return Err(CommandError::UnknownStack { stack });
    }
    let known_names = || known.iter().map(|service| service.spec.name.as_str());
    let is_unknown = |name: &&String| !known_names().any(|known| known == **name);
    if let Some(unknown) = names.iter().find(is_unknown) {
        return Err(unknown_service(stack, unknown, known_names()));
    }
    let mut selected = known;
    selected.retain(|service| names.is_empty() || names.contains(&service.spec.name));
    Ok(selected)
}

/// Like [`find`], but excludes Docker Compose's unfinished replacements.
fn find_startable(
    state: &State,
    stack: &str,
    names: &[String],
) -> Result<Vec<Arc<Service>>, CommandError> {
    let mut services = find(state, stack, names)?;
    services.retain(|service| !replacement::is_unfinished(state, service));
    Ok(services)
}

/// Returns the error for an unknown service, suggesting the most similar name if one is close
/// enough.
pub(super) fn unknown_service<'a>(
    stack: &str,
    service: &str,
    known: impl Iterator<Item = &'a str>,
) -> CommandError {
    let distance = |name: &&str| strsim::damerau_levenshtein(name, service);
    let best = known.min_by_key(distance);
    // Allows one typo in a short name, more in a long one.
    let is_similar = |name: &&str| distance(name) <= 1 + service.len() / 5;
    CommandError::UnknownService {
        stack: stack.to_owned(),
        service: service.to_owned(),
        similar: best.filter(is_similar).map(str::to_owned),
    }
}
