//! The start order: holds tasks back until the conditions of `depends_on` are met, and explains
//! why.
//!
//! Only the start of a container is held back: a dependency that fails later does not stop its
//! dependents. Restarts by policy wait as well, so that stacks start in order after a reboot, but
//! only for dependencies that can still start, and only for one replica (`rerun`).
//!
//! A task that is held back has no address yet. An update also waits for the updates of its
//! dependencies ([`wave`]); until then it creates no successor for a running container
//! ([`of_update`]). A task that waits for no condition is still created after the dependencies that
//! share a volume with it (`creation`).

mod creation;
pub mod members;
mod rerun;
pub mod wave;

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::dependency;
use wharfie_model::id::{ServiceId, TaskId};
use wharfie_model::node::NodeStatus;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::{
    Dependency, DependencyCondition, Service, ServiceMode, ServiceSpec, UpdateOrder,
};
use wharfie_model::slot::Hold;
use wharfie_model::task::{DesiredState, Health, HealthStatus, Task, TaskState, WaitsFor};

use self::rerun::Rerun;
use super::data::{self, Access};
use super::{restart, rollout, slot};
use crate::reconcile::slot::runs::is_live_on_ready_node;
use crate::state::specs::spec_of;
use crate::state::{Draft, State, is_on_node};

/// Maximum length of a dependency chain that is searched for a failure.
const MAX_DEPENDENCY_DEPTH: usize = 16;

const BARRED: &str =
    "its version was superseded before its dependencies had completed, or its data was rolled back";

/// The result of evaluating a service's start conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gate {
    Open,
    /// The service must wait, for this reason.
    Waiting(String),
    /// The service is blocked until a user intervenes, because a dependency has failed.
    Failed(String),
}

/// The conditions that a run waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Needs {
    waits_for: WaitsFor,
    /// Whether the run replaces one that was running, or has an older version. If so, a migration
    /// that is running now does not apply to it.
    is_migrated: bool,
    rerun: Option<Rerun>,
}

impl Needs {
    const ALL: Self = Self::new(WaitsFor::Dependencies);

    const fn new(waits_for: WaitsFor) -> Self {
        Self {
            waits_for,
            is_migrated: false,
            rerun: None,
        }
    }

    fn of(state: &State, service: &Service, task: &Task) -> Self {
        Self {
            waits_for: task.waits_for,
            is_migrated: task.waits_for != WaitsFor::Dependencies
                || task.version != service.version,
            rerun: Rerun::of(state, service, task),
        }
    }
}

/// The results of all searches in one state. With them, each service is visited once for each depth, and not once for each
/// path that leads to it, or for each dependent that asks.
#[derive(Default)]
struct Visited {
    conditions: BTreeMap<(ServiceId, Needs, usize), Gate>,
    waves: BTreeMap<TaskId, Gate>,
}

/// Records why tasks are held back, and returns the tasks that can be placed.
pub(super) fn pass(draft: &mut Draft<'_>) -> Vec<Arc<Task>> {
    let state = draft.state();
    let mut waiting: Vec<Arc<Task>> = state
        .unsettled_services()
        .flat_map(|service| state.service_tasks(&service.id))
        .filter(|task| task.status.state < TaskState::Assigned)
        .filter(|task| task.desired <= DesiredState::Running)
        .cloned()
        .collect();
    waiting.sort_by(|one, other| one.id.cmp(&other.id));
    let leaving: Vec<&Arc<Service>> = (state.unsettled_services())
        .filter(|service| service.removal.is_some() && has_live_container(state, service))
        .collect();
    // All tasks are checked before anything is written, so that they share their searches.
    let reasons: Vec<Option<String>> = waiting
        .iter()
        .map(|task| reason_to_wait(state, task, &leaving))
        .collect();
    let mut open = Vec::new();
    for (task, reason) in waiting.into_iter().zip(reasons) {
        match reason {
            Some(reason) => slot::wait(draft, &task, reason, None),
            None => open.push(task),
        }
    }
    open
}

/// Returns why a task cannot be placed yet. `leaving` are the removed services that still run.
fn reason_to_wait(state: &State, task: &Task, leaving: &[&Arc<Service>]) -> Option<String> {
    let service = state.service_of(task)?;
    let former = || {
        let former = leaving.iter().find(|former| is_former(former, service))?;
        Some(format!("waiting for {former} to be removed"))
    };
    let dependencies = || {
        if is_exempt(state, task) && !service.bars(task) {
            return creation::earlier_user_of_volume(state, service, task);
        }
        match gate_of_task(state, service, task) {
            Gate::Open => None,
            Gate::Waiting(reason) | Gate::Failed(reason) => Some(reason),
        }
    };
    previous_run(state, task)
        .map(str::to_owned)
        .or_else(|| predecessor(state, service, task))
        .or_else(former)
        .or_else(dependencies)
}

/// Returns the reason to wait for the previous run: a container has only one run at a time.
fn previous_run(state: &State, task: &Task) -> Option<&'static str> {
    // With one task per slot there is no previous run.
    if state.slots(&task.service).len() == state.tasks_of(&task.service).len() {
        return None;
    }
    let busy = state
        .container_tasks(&task.container)
        .any(|run| run.id < task.id && is_on_node(run) && slot::is_live(run));
    busy.then_some("waiting for the previous run to end")
}

/// Returns the reason to wait for another container in the slot that is still stopping, as after an
/// interrupted `down`. Two containers that an update would not run side by side never overlap: a
/// database writes its last changes while it stops.
pub fn predecessor(state: &State, service: &Service, task: &Task) -> Option<String> {
    // Its predecessor has another number if a schedule has been added or removed.
    let is_only_writer = task.desired == DesiredState::Running
        && slot::is_held_back(task)
        && matches!(
            service.spec.mode,
            ServiceMode::Replicated { replicas: 1 }
                | ServiceMode::ReplicatedJob { completions: 1, .. }
        )
        && service.spec.shared_resource().is_some();
    if !is_only_writer && state.slots(&task.service).len() == state.tasks_of(&task.service).len() {
        return None;
    }
    let is_in_the_way = |other: &&Arc<Task>| {
        let is_leaving = match other.desired {
            DesiredState::Ready | DesiredState::Running => false,
            // An update prepares the successor meanwhile, and starts it afterwards.
            DesiredState::Shutdown => task.desired == DesiredState::Running,
            DesiredState::Remove => true,
        };
        (other.slot == task.slot || is_only_writer)
            && other.container != task.container
            && is_leaving
            && is_live_on_ready_node(state, other)
    };
    let other = state.service_tasks(&service.id).find(is_in_the_way)?;
    let runs_alone = rollout::update_order(service) == UpdateOrder::StopFirst
        || spec_of(state, task).is_some_and(|spec| spec.shared_resource().is_some())
        || service.has_automatic_update() && task.status.anonymous_volumes
        || slot::runs_once(state, service);
    runs_alone.then(|| format!("waiting for the previous container {} to stop", other.name))
}

fn has_live_container(state: &State, service: &Service) -> bool {
    (state.service_tasks(&service.id)).any(|task| is_live_on_ready_node(state, task))
}

/// Returns whether the service may be the removed one under another name. Two programs must not
/// write to its data.
fn is_former(removed: &Service, service: &Service) -> bool {
    let (old, new) = (&removed.spec, &service.spec);
    let has_same_name = new.container_name.is_some() && new.container_name == old.container_name;
    let shares_data = |stack: &str| {
        let written = |spec: &ServiceSpec| data::mounted(stack, &spec.container, Access::Write);
        !written(old).is_disjoint(&written(new))
    };
    removed.id != service.id
        && removed.stack == service.stack
        && (removed.stack.as_deref()).is_some_and(|stack| has_same_name || shares_data(stack))
}

/// Returns whether the task is exempt from waiting: containers that are only created, not started,
/// wait for no condition.
fn is_exempt(state: &State, task: &Task) -> bool {
    task.waits_for == WaitsFor::Nothing || state.is_stopped(&task.service, task.slot)
}

/// Returns the worst result across all of a service's dependencies.
pub fn gate(state: &State, service: &Service) -> Gate {
    gate_with(state, service, Needs::ALL)
}

/// Returns whether an update or a rollback may replace running containers now. Until then they are
/// alone in their slots, and are restarted and moved as usual.
pub fn of_update(state: &State, service: &Service) -> Gate {
    if is_updating(service) && follows_owner(state, service) {
        return Gate::Open;
    }
    of_new_version(state, service)
}

/// Returns whether the version of an update or a rollback may start.
pub(super) fn of_new_version(state: &State, service: &Service) -> Gate {
    if !is_updating(service) {
        return Gate::Open;
    }
    worse(gate(state, service), || wave::of_service(state, service))
}

/// Returns whether an update or a rollback is in progress.
pub fn is_updating(service: &Service) -> bool {
    matches!(
        service.rollout.phase,
        RolloutPhase::Updating | RolloutPhase::RollingBack
    )
}

/// Returns whether an update is stopping the only container whose namespace a service shares. The
/// sharer's successor then joins the new one, instead of the old sharer being restarted first.
fn follows_owner(state: &State, sharer: &Service) -> bool {
    let stack = sharer.stack.as_deref().unwrap_or_default();
    let is_handing_over = |owner: &Arc<Service>| {
        let mut staying = (state.service_tasks(&owner.id))
            .filter(|task| slot::is_live(task) && task.desired <= DesiredState::Running)
            .peekable();
        staying.peek().is_some() && staying.all(|task| task.version == owner.version)
    };
    (dependency::shared_with(&sharer.spec).into_iter())
        .filter(|(kind, _)| *kind != "volumes")
        .filter_map(|(_, name)| state.service_named(stack, name))
        .filter(|owner| is_updating(owner) && slot::active(state, owner).len() == 1)
        .any(is_handing_over)
}

/// Returns the reason to pause an update: a dependency's update or a migration has failed. Unlike
/// other conditions, these do not change without user intervention.
pub(super) fn lasting_failure(state: &State, service: &Service) -> Option<String> {
    wave::failure(state, service).or_else(|| {
        let mut conditions = conditions(service, WaitsFor::Dependencies).into_iter();
        conditions.find_map(|(name, dependency)| {
            if !is_migration(&dependency) || wave::can_do_without(service, &dependency) {
                return None;
            }
            // With depth zero, any failure is the dependency's own.
            match check_dependency(state, service, name, dependency, 0, &mut Visited::default()) {
                Gate::Failed(reason) => Some(reason),
                Gate::Open | Gate::Waiting(_) => None,
            }
        })
    })
}

/// Returns the result for one task, which may ignore some or all of the dependencies.
pub fn gate_of_task(state: &State, service: &Service, task: &Task) -> Gate {
    if service.bars(task) {
        return Gate::Failed(BARRED.to_owned());
    }
    let conditions = gate_with(state, service, Needs::of(state, service, task));
    match task.waits_for {
        WaitsFor::Dependencies => {
            with_wave(service, conditions, || wave::of_task(state, service, task))
        }
        WaitsFor::Nothing | WaitsFor::UnfailedDependencies => conditions,
    }
}

/// Returns whether the first container of a slot, which was only created, may start. A paused update
/// accepts the older run of a migration, but that is not enough for a container of the new version.
pub(super) fn may_start_created(state: &State, service: &Service, task: &Task) -> bool {
    let is_new = service.rollout.is_paused() && task.version == service.version;
    gate(state, service) == Gate::Open && !(is_new && wave::failure(state, service).is_some())
}

/// Returns the result for a run that waits for all dependencies, for some, or for none.
pub(super) fn gate_for(state: &State, service: &Service, waits_for: WaitsFor) -> Gate {
    gate_with(state, service, Needs::new(waits_for))
}

fn gate_with(state: &State, service: &Service, needs: Needs) -> Gate {
    if needs.waits_for == WaitsFor::Nothing {
        return Gate::Open;
    }
    let search = |visited: &mut Visited| {
        check_dependencies(state, service, needs, MAX_DEPENDENCY_DEPTH, visited)
    };
    // A caller may ask about a row that it has changed, or that is out of date.
    let row = state.service(&service.id);
    let gate = if row.is_some_and(|row| std::ptr::eq(&**row, service)) {
        state.with_memo(search)
    } else {
        search(&mut Visited::default())
    };
    match gate {
        Gate::Failed(_) if needs.waits_for == WaitsFor::UnfailedDependencies => Gate::Open,
        gate => gate,
    }
}

/// Adds the [`wave`] to the result of the conditions.
fn with_wave(service: &Service, conditions: Gate, wave: impl FnOnce() -> Gate) -> Gate {
    // The first deployment of a large stack has many services that wait.
    if service.rollout.phase == RolloutPhase::Deploying && conditions != Gate::Open {
        return conditions;
    }
    worse(conditions, wave)
}

/// Returns the worse result. A failure takes precedence, and a condition is the best explanation
/// for waiting.
fn worse(conditions: Gate, wave: impl FnOnce() -> Gate) -> Gate {
    if matches!(conditions, Gate::Failed(_)) {
        return conditions;
    }
    match (wave(), conditions) {
        (wave @ Gate::Failed(_), _) | (wave, Gate::Open) => wave,
        (_, conditions) => conditions,
    }
}

/// Checks the dependencies, and their transitive dependencies up to `depth`.
fn check_dependencies(
    state: &State,
    service: &Service,
    needs: Needs,
    depth: usize,
    visited: &mut Visited,
) -> Gate {
    let key = (service.id.clone(), needs, depth);
    if let Some(known) = visited.conditions.get(&key) {
        return known.clone();
    }
    let gate = check_conditions(state, service, needs, depth, visited);
    visited.conditions.insert(key, gate.clone());
    gate
}

fn check_conditions(
    state: &State,
    service: &Service,
    needs: Needs,
    depth: usize,
    visited: &mut Visited,
) -> Gate {
    let Some(stack) = &service.stack else {
        return Gate::Open;
    };
    for (kind, name) in dependency::shared_with(&service.spec) {
        let owner = state.service_named(stack, name);
        if owner.is_some_and(|owner| owner.spec.mode == ServiceMode::Replicated { replicas: 0 }) {
            return Gate::Failed(format!(
                "cannot share `{kind}` with {name}, which is scaled to 0"
            ));
        }
    }
    let mut waiting = None;
    for (name, dependency) in conditions(service, needs.waits_for) {
        if let Some((rerun, other)) = needs.rerun.zip(state.service_named(stack, name))
            && (rerun.is_served(state, service, other, dependency.condition)
                || rerun.skips(state, service, other))
        {
            continue;
        }
        let gate = if let Some(gate) = check_skipped_volume_source(state, service, name) {
            gate
        } else if is_migration(&dependency) {
            check_migration(state, service, (name, dependency), needs, depth, visited)
        } else {
            check_dependency(state, service, name, dependency, depth, visited)
        };
        match gate {
            Gate::Open => {}
            // An optional dependency, or a migration during a rollback, is waited for only until it fails.
            Gate::Failed(_)
                if wave::can_do_without(service, &dependency)
                    && !prepares_added_replica(state, service, name, needs) => {}
            Gate::Failed(reason) => return Gate::Failed(reason),
            Gate::Waiting(_) if !dependency.required && is_unhealthy(state, stack, name) => {}
            Gate::Waiting(reason) => {
                waiting.get_or_insert(reason);
            }
        }
    }
    waiting.map_or(Gate::Open, Gate::Waiting)
}

/// Returns whether a dependency is the `per_replica` step of a replica that is added after a rollout
/// has finished. An earlier rollback is no reason to start it unprepared.
fn prepares_added_replica(
    state: &State,
    service: &Service,
    dependency: &str,
    needs: Needs,
) -> bool {
    let step = (service.stack.as_deref()).and_then(|stack| state.service_named(stack, dependency));
    needs == Needs::ALL
        && service.rollout.is_finished()
        && step.is_some_and(|step| {
            step.spec.per_replica && state.held_slots(&step.id, &Hold::Removed).is_empty()
        })
}

/// Checks a stopped source of `volumes_from` that a rollback or `--no-deps` does not start. Its
/// containers only have to exist. Returns `None` for any other dependency.
fn check_skipped_volume_source(state: &State, borrower: &Service, name: &str) -> Option<Gate> {
    borrower.rollout.skipped_dependencies.get(name)?;
    let source = state.service_named(borrower.stack.as_deref()?, name)?;
    let mut shared = dependency::shared_with(&borrower.spec);
    shared.retain(|(_, owner)| *owner == name);
    let tasks: Vec<&Arc<Task>> = slot::last_tasks(state, source).collect();
    let is_kept =
        |task: &&Arc<Task>| task.version == source.version && task.desired != DesiredState::Remove;
    if shared != [("volumes", name)]
        || !slot::active(state, source).is_empty()
        || tasks.is_empty()
        || !tasks.iter().all(is_kept)
    {
        return None;
    }
    match tasks.iter().find(|task| !task.status.was_prepared()) {
        None => Some(Gate::Open),
        Some(task) if task.status.state.is_terminal() => None,
        Some(_) => Some(Gate::Waiting(format!(
            "waiting for dependency {name} to be created"
        ))),
    }
}

fn is_migration(dependency: &Dependency) -> bool {
    dependency.condition == DependencyCondition::ServiceCompletedSuccessfully
}

/// Checks a migration. One that does not have to run again passes on its own conditions, because a
/// service often depends on its database only through the migration.
fn check_migration(
    state: &State,
    dependent: &Service,
    (name, dependency): (&str, Dependency),
    needs: Needs,
    depth: usize,
    visited: &mut Visited,
) -> Gate {
    if !needs.is_migrated {
        let gate = check_dependency(state, dependent, name, dependency, depth, visited);
        if gate != Gate::Open {
            return gate;
        }
    }
    let stack = dependent.stack.as_deref().unwrap_or_default();
    let (Some(migration), Some(depth)) = (state.service_named(stack, name), depth.checked_sub(1))
    else {
        return Gate::Open;
    };
    match check_dependencies(state, migration, needs, depth, visited) {
        // The migration may have a newer version, with dependencies that this run has never needed.
        Gate::Failed(_) if needs.is_migrated => Gate::Open,
        gate => gate,
    }
}

/// Returns whether a service became unhealthy, even while it is being restarted because of that.
fn is_unhealthy(state: &State, stack: &str, name: &str) -> bool {
    let service = state.service_named(stack, name);
    service.is_some_and(|service| {
        let mut tasks = slot::last_tasks(state, service);
        tasks.any(|task| restart::unhealthy_reason(state, task).is_some())
    })
}

/// Returns the conditions of `depends_on`, and the conditions implied by shared namespaces and
/// volumes. `--no-deps` suspends the former, but not for restarts by policy: after a reboot the
/// stack starts in order.
fn conditions(service: &Service, waits_for: WaitsFor) -> BTreeMap<&str, Dependency> {
    let implied = Dependency {
        condition: DependencyCondition::ServiceStarted,
        restart: false,
        required: true,
    };
    let shared = dependency::shared_with(&service.spec).into_iter();
    let skipped = &service.rollout.skipped_dependencies;
    let is_skipped = |name: &str| waits_for == WaitsFor::Dependencies && skipped.contains(name);
    let declared = &service.spec.depends_on;
    shared
        .map(|(_, name)| (name, implied))
        .chain(
            declared
                .iter()
                .filter(|(name, _)| !is_skipped(name))
                .map(|(name, dependency)| (name.as_str(), *dependency)),
        )
        .collect()
}

fn check_dependency(
    state: &State,
    dependent: &Service,
    name: &str,
    dependency: Dependency,
    depth: usize,
    visited: &mut Visited,
) -> Gate {
    let stack = dependent.stack.as_deref().unwrap_or_default();
    let service = state.service_named(stack, name);
    let Some(service) = service.filter(|service| service.removal.is_none()) else {
        return Gate::Failed(format!("dependency {name} is not deployed"));
    };
    if service.is_scheduled() {
        // The dependency runs on its own schedule.
        return Gate::Open;
    }
    if let Some(node) = lost_with(state, service) {
        return Gate::Failed(format!(
            "dependency {name} is on node {node}, which is down"
        ));
    }
    // The run of an older migration is enough only for the old containers that a paused update has kept.
    let needs_last_run = dependency.condition == DependencyCondition::ServiceCompletedSuccessfully
        && service.rollout.is_paused()
        && !dependent.rollout.is_paused();
    // If the new migration has never run, a version that has served before may continue.
    let needs_new_version = || {
        let phase = dependent.rollout.phase;
        matches!(phase, RolloutPhase::Deploying | RolloutPhase::Updating)
            || dependent.is_job()
            || slot::is_one_shot(state, dependent)
    };
    let mut slots = slot::layout(state, service);
    if service.spec.mode == ServiceMode::Global {
        slots.retain(|slot, _| {
            slot::last(state, service, *slot)
                .is_none_or(|task| data::drained_node(state, task).is_none())
        });
    }
    for slot in slots.into_keys() {
        let task = if needs_last_run {
            slot::last(state, service, slot)
        } else if service.rollout.has_ended() {
            // After a failed update, this may be one of an older version.
            slot::owner(state, service, slot)
        } else {
            slot::last(state, service, slot).filter(|task| task.version == service.version)
        };
        let gate = match task {
            Some(task)
                if needs_last_run && task.version != service.version && needs_new_version() =>
            {
                Gate::Failed(format!("the update of dependency {name} was paused"))
            }
            None if state.is_stopped(&service.id, slot) => stopped(name),
            None if slot::last(state, service, slot)
                .is_some_and(|old| old.version != service.version && slot::is_serving(old)) =>
            {
                Gate::Waiting(format!("waiting for the update of {name}"))
            }
            None => Gate::Waiting(waiting_reason(name, dependency.condition)),
            Some(task) => {
                gate_of_dependency(state, service, task, dependency.condition, depth, visited)
            }
        };
        if gate != Gate::Open {
            return gate;
        }
    }
    Gate::Open
}

/// Returns the name of a node that is down, if all of the service's containers are waiting for such
/// nodes. Their last status is stale.
fn lost_with<'a>(state: &'a State, service: &'a Service) -> Option<&'a str> {
    let down_node = |task: &Arc<Task>| {
        let node = state.nodes.get(task.node.as_ref()?)?;
        let is_lost = node.status == NodeStatus::Down && task.status.state == TaskState::Running;
        is_lost.then(|| node.name())
    };
    let mut nodes = slot::last_tasks(state, service).map(down_node);
    let first = nodes.next()??;
    nodes.all(|node| node.is_some()).then_some(first)
}

fn gate_of_dependency(
    state: &State,
    service: &Service,
    task: &Task,
    condition: DependencyCondition,
    depth: usize,
    visited: &mut Visited,
) -> Gate {
    let name = &service.spec.name;
    let ended = restart::is_final(state, task);
    let is_stopped = state.is_stopped(&service.id, task.slot);
    match condition {
        DependencyCondition::ServiceStarted if has_run(state, task) && !(ended && is_stopped) => {
            return Gate::Open;
        }
        DependencyCondition::ServiceHealthy
            if task.status.state == TaskState::Running && task.stopped_as_unhealthy.is_none() =>
        {
            return of_health(name, task.status.health.as_deref());
        }
        DependencyCondition::ServiceCompletedSuccessfully
            if task.status.state == TaskState::Complete =>
        {
            return Gate::Open;
        }
        DependencyCondition::ServiceStarted
        | DependencyCondition::ServiceHealthy
        | DependencyCondition::ServiceCompletedSuccessfully => {}
    }
    if is_stopped {
        return stopped(name);
    }
    if ended && task.status.state == TaskState::Complete {
        return Gate::Failed(format!("dependency {name} failed: it exited with code 0"));
    }
    if ended {
        return Gate::Failed(format!("dependency {name} failed: {}", task.status.reason));
    }
    let words = waiting_reason(name, condition);
    // A failure further down does not hold back a run that was restarted.
    if depth == 0 || task.waits_for != WaitsFor::Dependencies {
        return Gate::Waiting(words);
    }
    let conditions = check_dependencies(state, service, Needs::ALL, depth - 1, visited);
    let wave = || {
        let known = visited.waves.entry(task.id.clone());
        known
            .or_insert_with(|| wave::of_task(state, service, task))
            .clone()
    };
    match with_wave(service, conditions, wave) {
        // The dependency itself is held back permanently.
        Gate::Failed(reason) if !has_run(state, task) => Gate::Failed(reason),
        Gate::Failed(_) | Gate::Waiting(_) | Gate::Open => Gate::Waiting(words),
    }
}

/// Returns whether the container has been running. A failed start does not count.
fn has_run(state: &State, task: &Task) -> bool {
    slot::has_run(task) && restart::start_error(state, task).is_none()
}

fn of_health(name: &str, health: Option<&Health>) -> Gate {
    let Some(health) = health else {
        return Gate::Failed(format!(
            "dependency {name} cannot become healthy: it has no health check"
        ));
    };
    if health.is_paused {
        return Gate::Failed(format!("dependency {name} is paused"));
    }
    let detail = health
        .failures()
        .map_or_else(String::new, |failures| format!(" ({failures})"));
    match health.status {
        HealthStatus::Healthy => Gate::Open,
        HealthStatus::Unhealthy => Gate::Failed(format!("dependency {name} is unhealthy{detail}")),
        HealthStatus::Starting => {
            Gate::Waiting(format!("waiting for {name} to be healthy{detail}"))
        }
    }
}

fn stopped(name: &str) -> Gate {
    Gate::Failed(format!("dependency {name} is stopped"))
}

fn waiting_reason(name: &str, condition: DependencyCondition) -> String {
    match condition {
        DependencyCondition::ServiceStarted => format!("waiting for {name} to start"),
        DependencyCondition::ServiceHealthy => format!("waiting for {name} to be healthy"),
        DependencyCondition::ServiceCompletedSuccessfully => {
            format!("waiting for {name} to complete")
        }
    }
}
