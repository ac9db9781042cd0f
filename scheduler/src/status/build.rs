//! Derives the status of a stack from the state.
//!
//! The phase of a service is the worst of the last tasks in its desired slots:
//!
//! ```text
//! Failed ◄── rejected, failed without another restart, update paused, dependency failed;
//!            also a failed start or an unhealthy dependency that the restart policy still retries
//! Waiting ◄─ a condition of `depends_on` is not met; the node with the data is down
//! Progressing ◄─ no task yet, task not running yet, old version still running
//! Settled ◄─ in the desired state
//! ```

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::container::HealthTest;
use wharfie_model::id::ContainerId;
use wharfie_model::network::Network;
use wharfie_model::node::{Node, NodeState, NodeStatus};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::{DependencyCondition, Service, ServiceMode};
use wharfie_model::task::{DesiredState, Task, TaskState};
use wharfie_model::volume::Volume;

use super::{
    ContainerStatus, DeploymentStatus, ResourceStatus, ServicePhase, ServiceStatus, StackStatus,
};
use crate::assignment::joined_containers;
use crate::backups::failover;
use crate::operations;
use crate::reconcile::fencing;
use crate::reconcile::gate::{self, Gate, gate_of_task};
use crate::reconcile::restart::{self, is_final};
use crate::reconcile::{data, network_users, own_volumes, rolling_restart, rollout, slot};
use crate::state::State;
use crate::state::history;

/// Returns all services and standalone containers, by stack and name. Containers outside any stack
/// have an empty stack name.
pub fn all(state: &State) -> BTreeMap<(String, String), ServiceStatus> {
    let stacks: BTreeSet<&String> = (state.services.values())
        .filter_map(|service| service.stack.as_ref())
        .collect();
    let mut all = BTreeMap::new();
    for stack in stacks {
        for (name, status) in services(state, stack) {
            all.insert((stack.clone(), name.to_owned()), status);
        }
    }
    for service in state.services.values().filter(|row| row.stack.is_none()) {
        let key = (String::new(), service.spec.name.clone());
        all.insert(key, service_status(state, service));
    }
    all
}

/// Returns a stack's services, each with the standalone containers that have its name.
fn services<'a>(state: &'a State, stack: &'a str) -> BTreeMap<&'a str, ServiceStatus> {
    let mut services: BTreeMap<&str, ServiceStatus> = BTreeMap::new();
    for service in state.stack_services(stack) {
        services.insert(&service.spec.name, service_status(state, service));
    }
    for service in standalone_services(state, stack) {
        let status = if service.is_one_off() {
            // Nothing waits for `run` containers.
            ServiceStatus {
                containers: containers(state, service),
                ..empty_status(service)
            }
        } else if service.removal.is_some() {
            // A deployment that takes the container over has its own scale.
            ServiceStatus {
                wanted: 0,
                ..service_status(state, service)
            }
        } else {
            service_status(state, service)
        };
        match services.entry(&service.spec.name) {
            Entry::Vacant(entry) => {
                entry.insert(status);
            }
            Entry::Occupied(mut entry) => add_containers(entry.get_mut(), status),
        }
    }
    services
}

/// Returns the status of a stack. If the stack does not exist, only the name is set.
pub fn of(state: &State, stack: &str) -> StackStatus {
    let networks = state
        .networks
        .values()
        .filter(|network| network.stack.as_deref() == Some(stack));
    let volumes = state
        .volumes
        .values()
        .filter(|volume| volume.stack.as_deref() == Some(stack));
    StackStatus {
        name: stack.to_owned(),
        revision: state.version,
        services: services(state, stack).into_values().collect(),
        networks: networks
            .map(|network| ResourceStatus {
                users: outside_users(state, stack, network),
                ..resource(&network.spec.name, network.removing)
            })
            .collect(),
        volumes: volumes
            .map(|volume| ResourceStatus {
                users: outside_volume_users(state, stack, volume),
                ..resource(&volume.spec.name, volume.removing)
            })
            .collect(),
        snapshots: crate::backups::before_update::taken(state, stack),
        deployments: history::deployments(state, stack)
            .map(|deployment| DeploymentStatus {
                number: deployment.number,
                revision: deployment.revision,
                by: deployment.by.clone(),
                services: deployment.affected().cloned().collect(),
                outcome: deployment.outcome.clone(),
            })
            .collect(),
        has_pending_deployment: operations::pending_deployments(state, stack)
            .next()
            .is_some(),
        pulls: Vec::new(),
        removing_networks: Vec::new(),
        operation_errors: Vec::new(),
        has_down_nodes: state
            .unavailable_nodes()
            .filter_map(|node| state.nodes.get(node))
            .any(|node| node.status == NodeStatus::Down),
        blocked_removals: blocked_removals(state, stack),
        required_nodes: super::required_nodes::of(state, stack),
    }
}

fn blocked_removals(state: &State, stack: &str) -> BTreeMap<String, String> {
    let is_own = |owner: &Option<String>| owner.as_deref() == Some(stack);
    let nodes = state
        .unavailable_nodes()
        .filter_map(|id| state.nodes.get(id));
    let mut blocked = BTreeMap::new();
    for node in nodes.filter(|node| node.status == NodeStatus::Down) {
        let containers = (state.node_tasks(&node.id))
            .filter(|task| task.desired == DesiredState::Remove)
            .filter(|task| state.service_of(task).is_some_and(|it| is_own(&it.stack)))
            .map(|task| task.container.to_string());
        let volumes = (state.volumes.values())
            .filter(|volume| volume.removing && is_own(&volume.stack))
            .filter(|volume| volume.copies.managed().any(|id| *id == node.id))
            .map(|volume| volume.spec.name.clone());
        blocked.extend(
            containers
                .chain(volumes)
                .map(|key| (key, node.name().to_owned())),
        );
    }
    blocked
}

/// Returns the services outside a removed stack that keep its network in use.
fn outside_users(state: &State, stack: &str, network: &Network) -> Vec<String> {
    if state.stacks.contains_key(stack) || network.removing {
        return Vec::new();
    }
    let users = network_users::outside(state, stack, network);
    users.map(|service| service.to_string()).collect()
}

/// Returns the services outside a removed stack that keep its volume in use.
fn outside_volume_users(state: &State, stack: &str, volume: &Volume) -> Vec<String> {
    if state.stacks.contains_key(stack) || volume.removing {
        return Vec::new();
    }
    let users = own_volumes::outside_users(state, stack, &volume.spec.name);
    users.map(ToString::to_string).collect()
}

fn resource(name: &str, removing: bool) -> ResourceStatus {
    ResourceStatus {
        users: Vec::new(),
        name: name.to_owned(),
        removing,
    }
}

/// Adds the containers of a service with the same name.
fn add_containers(known: &mut ServiceStatus, other: ServiceStatus) {
    known.wanted += other.wanted;
    known.containers.extend(other.containers);
    if known.phase == ServicePhase::Settled {
        known.phase = other.phase;
        known.reason = other.reason;
    }
}

/// Returns the containers that `run` or Docker Compose created for the stack's services.
fn standalone_services<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    state
        .services
        .values()
        .map(AsRef::as_ref)
        .filter(move |service| service.is_standalone() && service.stack.as_deref() == Some(stack))
}

pub(super) fn service_status(state: &State, service: &Service) -> ServiceStatus {
    let worst = evaluate(state, service);
    ServiceStatus {
        wanted: u32::try_from(slot::active(state, service).len()).unwrap_or(u32::MAX),
        phase: worst.phase,
        reason: worst.reason,
        containers: containers(state, service),
        has_failed_restart: of_restart(state, service).phase == ServicePhase::Failed,
        pending_restarts: rolling_restart::pending(state, service)
            .map_or(0, |restart| restart.containers),
        rollout: super::rollout::of(state, service),
        can_roll_back: super::rollout::can_roll_back(state, service),
        has_withdrawn_containers: !slot::withdrawn(state, service).is_empty(),
        ..empty_status(service)
    }
}

fn empty_status(service: &Service) -> ServiceStatus {
    let spec = &service.spec;
    let check = spec
        .container
        .healthcheck
        .as_ref()
        .and_then(|check| check.test.as_ref());
    ServiceStatus {
        name: spec.name.clone(),
        image: spec.container.image.clone(),
        version: service.version,
        wanted: 0,
        phase: ServicePhase::Settled,
        reason: String::new(),
        depends_on: spec.depends_on.keys().cloned().collect(),
        dependencies_to_complete: (spec.depends_on.iter())
            .filter(|(_, dependency)| {
                dependency.required
                    && dependency.condition == DependencyCondition::ServiceCompletedSuccessfully
            })
            .map(|(name, _)| name.clone())
            .collect(),
        has_healthcheck: check.is_some_and(|test| *test != HealthTest::Disabled),
        attach: spec.attach,
        containers: Vec::new(),
        copied_paths: spec.container.bind_copies.keys().cloned().collect(),
        has_failed_restart: false,
        pending_restarts: 0,
        has_withdrawn_containers: false,
        pre_start_of: spec.pre_start_of.clone(),
        can_roll_back: false,
        rollout: None,
        job: service.job.clone().filter(|_| service.is_scheduled()),
        is_autoscaled: spec.autoscaled().is_some(),
        is_asleep: service.is_asleep(),
    }
}

/// Returns the last task of each container, ordered by slot.
fn containers(state: &State, service: &Service) -> Vec<ContainerStatus> {
    let mut last: BTreeMap<&ContainerId, &Task> = BTreeMap::new();
    for task in state.service_tasks(&service.id) {
        last.insert(&task.container, task);
    }
    let mut containers: Vec<_> = last
        .into_values()
        .map(|task| container_status(state, service, task))
        .collect();
    containers.sort_by(|a, b| (a.slot, &a.task).cmp(&(b.slot, &b.task)));
    containers
}

fn container_status(state: &State, service: &Service, task: &Task) -> ContainerStatus {
    let node = task.node.as_ref().map(|id| {
        state.nodes.get(id).map_or_else(
            || id.short().to_owned(),
            |node| node.description.hostname.clone(),
        )
    });
    ContainerStatus {
        id: task.container.clone(),
        task: task.id.clone(),
        name: task.name.clone(),
        slot: task.slot,
        node,
        state: task.status.state,
        desired: task.desired,
        at: task.status.at,
        reason: task.status.reason.clone(),
        reason_code: task.status.reason_code,
        exit_code: task.status.exit_code,
        fault: task.status.fault,
        start_error: restart::start_error(state, task).map(str::to_owned),
        start_error_code: restart::failed_start(state, task).and_then(|status| status.reason_code),
        unhealthy_reason: restart::unhealthy_reason(state, task),
        health: task.status.health.as_deref().cloned(),
        current: task.version == service.version,
        one_off: service.is_one_off(),
        restarts: task.restarts,
        restarted_after: restart::failed_run_before(state, task)
            .map(|run| run.status.reason.clone()),
        next_attempt: restart::pending_restart(state, task).map(|restart| restart.at),
        waits_for_node: unavailable_data(state, service, task),
        is_stale: state.is_status_stale(task),
        is_suspended: is_suspended(state, service, task),
        warnings: task.status.warnings.to_vec(),
    }
}

fn is_suspended(state: &State, service: &Service, task: &Task) -> bool {
    service.spec.mode == ServiceMode::Global
        && task.status.state < TaskState::Assigned
        && data::drained_node(state, task).is_some()
}

/// Returns the reason why a task is waiting for its node: the node is down, and the container could
/// not be replaced elsewhere.
fn unavailable_data(state: &State, service: &Service, task: &Task) -> Option<String> {
    if task.desired > DesiredState::Running {
        return fencing::awaited(state, task).filter(|_| is_on_down_node(state, task));
    }
    let is_movable = !service.is_on_each_node() && !service.is_standalone();
    if !is_movable || task.status.state.is_terminal() {
        return None;
    }
    let node = state.nodes.get(task.node.as_ref()?)?;
    if node.status != NodeStatus::Down {
        return None;
    }
    if let Some(reason) = failover::awaited(state, task) {
        return Some(reason);
    }
    let name = node.name();
    let reason = match data::held_by(state, task).first() {
        Some(data) => {
            format!("for node {name} to return: it is down, and the data of {data} is there")
        }
        None => format!("for node {name} to return: it is down"),
    };
    Some(with_rejoin_hint(reason, node))
}

fn with_rejoin_hint(reason: String, node: &Node) -> String {
    if data::awaited::is_awaited(node) {
        format!("{reason}. {}", data::awaited::REJOIN_HINT)
    } else {
        reason
    }
}

/// A phase and its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PhaseAndReason {
    phase: ServicePhase,
    reason: String,
}

impl PhaseAndReason {
    const SETTLED: Self = Self {
        phase: ServicePhase::Settled,
        reason: String::new(),
    };

    fn failed(reason: impl Into<String>) -> Self {
        Self {
            phase: ServicePhase::Failed,
            reason: reason.into(),
        }
    }

    fn waiting(reason: impl Into<String>) -> Self {
        Self {
            phase: ServicePhase::Waiting,
            reason: reason.into(),
        }
    }

    fn progressing(reason: impl Into<String>) -> Self {
        Self {
            phase: ServicePhase::Progressing,
            reason: reason.into(),
        }
    }

    fn or_worse(self, other: Self) -> Self {
        if other.severity() > self.severity() {
            other
        } else {
            self
        }
    }

    fn severity(&self) -> u8 {
        match self.phase {
            ServicePhase::Settled => 0,
            ServicePhase::Progressing => 1,
            ServicePhase::Waiting => 2,
            ServicePhase::Failed => 3,
            ServicePhase::Removing => 4,
        }
    }
}

/// Returns the reason why a service is in [`ServicePhase::Failed`].
pub(crate) fn failure(state: &State, service: &Service) -> Option<String> {
    let PhaseAndReason { phase, reason } = evaluate(state, service);
    (phase == ServicePhase::Failed).then_some(reason)
}

fn evaluate(state: &State, service: &Service) -> PhaseAndReason {
    if service.removal.is_some() {
        return PhaseAndReason {
            phase: ServicePhase::Removing,
            reason: "its containers are being stopped and removed".to_owned(),
        };
    }
    let stack = service.stack.as_deref();
    if let Some(failure) = stack.and_then(|stack| operations::stall(state, stack)) {
        return PhaseAndReason::failed(format!("a rollback with data has failed: {failure}"));
    }
    if service.is_scheduled() {
        // No command waits for its runs.
        return PhaseAndReason::SETTLED;
    }
    let wanted = slot::reachable(state, service);
    let mut worst = leftovers(state, service, &wanted)
        .or_worse(of_rollout(state, service))
        .or_worse(of_restart(state, service));
    for slot in wanted {
        let phase = match slot::last(state, service, slot) {
            Some(task) => tolerated(state, service, evaluate_task(state, service, task)),
            None => {
                phase_behind_service_gate(state, service, "its container has not been created yet")
            }
        };
        worst = worst.or_worse(phase);
    }
    worst
}

/// Applies an update's failure tolerance: while an update with `update_config` is in progress, it
/// determines how many containers may fail. It cannot proceed without its dependencies.
fn tolerated(state: &State, service: &Service, phase: PhaseAndReason) -> PhaseAndReason {
    let goes_on = matches!(
        service.rollout.phase,
        RolloutPhase::Updating | RolloutPhase::RollingBack
    );
    let is_blocked = || matches!(gate::of_update(state, service), Gate::Failed(_));
    if phase.phase == ServicePhase::Failed
        && goes_on
        && !service.has_automatic_update()
        && !is_blocked()
    {
        return PhaseAndReason::progressing(phase.reason);
    }
    phase
}

/// Returns the phase of containers that are no longer desired but still exist.
fn leftovers(state: &State, service: &Service, wanted: &BTreeSet<u32>) -> PhaseAndReason {
    let mut worst = PhaseAndReason::SETTLED;
    for task in state.service_tasks(&service.id) {
        let is_live = !task.status.state.is_terminal();
        let can_wait =
            task.desired >= DesiredState::Shutdown || service.spec.mode == ServiceMode::Global;
        let is_suspended = is_suspended(state, service, task);
        let is_replaced = task.is_draining_idle()
            && slot::last(state, service, task.slot)
                .is_some_and(|last| slot::takes_requests(state, last));
        let phase = if is_suspended || is_replaced || can_wait && is_on_down_node(state, task) {
            PhaseAndReason::SETTLED
        } else if is_live && task.version != service.version {
            old_version(state, service, task).or_worse(waits_for_node(state, service, task))
        } else if task.desired == DesiredState::Ready && task.status.state == TaskState::Ready {
            // Created, and not to be started yet.
            PhaseAndReason::SETTLED
        } else if is_live && task.desired == DesiredState::Ready && !wanted.contains(&task.slot) {
            PhaseAndReason::progressing(format!("{}: {}", task.name, task.status.reason))
        } else if is_live
            && (!wanted.contains(&task.slot) || task.desired >= DesiredState::Shutdown)
        {
            PhaseAndReason::progressing(format!("{} is being stopped", task.name))
        } else if task.desired == DesiredState::Remove {
            PhaseAndReason::progressing(format!("{} is being removed", task.name))
        } else {
            PhaseAndReason::SETTLED
        };
        worst = worst.or_worse(phase);
    }
    worst
}

/// Returns whether the task's node is down. The node removes the container when it returns, which
/// may be never, so no command waits for that.
fn is_on_down_node(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.nodes.get(id));
    node.is_some_and(|node| node.status == NodeStatus::Down)
}

fn old_version(state: &State, service: &Service, task: &Task) -> PhaseAndReason {
    if let Some(paused) = paused(state, service) {
        return paused;
    }
    let is_kept = service.rollout.is_finished() || is_beside_canaries(service);
    if is_kept && task.desired <= DesiredState::Running {
        // An update that tolerates failures, or waits for its canaries, has kept it.
        return PhaseAndReason::SETTLED;
    }
    PhaseAndReason::progressing(format!("{} still runs the previous version", task.name))
}

/// Returns whether containers of the previous version are still meant to run.
fn is_beside_canaries(service: &Service) -> bool {
    service.rollout.phase == RolloutPhase::Canary
}

fn paused(state: &State, service: &Service) -> Option<PhaseAndReason> {
    let what = match service.rollout.phase {
        _ if super::rollout::holds_nothing_back(state, service) => return None,
        RolloutPhase::Paused if service.rollout.reason.is_request() => "update is paused",
        RolloutPhase::Paused => "update failed",
        RolloutPhase::RollbackPaused => "rollback is paused",
        RolloutPhase::Deploying
        | RolloutPhase::Updating
        | RolloutPhase::Canary
        | RolloutPhase::Completed
        | RolloutPhase::RollingBack
        | RolloutPhase::RolledBack => return None,
    };
    let reason = &service.rollout.reason;
    Some(PhaseAndReason::failed(format!("the {what}: {reason}")))
}

/// Returns the phase of an update with `update_config`, which ends when its last container has been
/// monitored.
fn of_rollout(state: &State, service: &Service) -> PhaseAndReason {
    if let Some(paused) = paused(state, service) {
        return paused;
    }
    if let Some(error) = rollout::awaited_budget(state, service) {
        return PhaseAndReason::waiting(error.to_string());
    }
    let watched = match service.rollout.phase {
        RolloutPhase::Updating => {
            let is_watched = !service.has_automatic_update() || service.rollout.affects_others();
            is_watched && !slot::active(state, service).is_empty()
        }
        RolloutPhase::RollingBack => !slot::active(state, service).is_empty(),
        RolloutPhase::Deploying
        | RolloutPhase::Canary
        | RolloutPhase::Paused
        | RolloutPhase::Completed
        | RolloutPhase::RollbackPaused
        | RolloutPhase::RolledBack => false,
    };
    match super::rollout::of(state, service) {
        Some(rollout) if watched => PhaseAndReason::progressing(rollout.text),
        _ => PhaseAndReason::SETTLED,
    }
}

/// Returns the phase of a restart that has not reached all containers yet.
fn of_restart(state: &State, service: &Service) -> PhaseAndReason {
    let Some(restart) = rolling_restart::pending(state, service) else {
        return PhaseAndReason::SETTLED;
    };
    let rest = restart.containers;
    match restart.gate {
        Gate::Failed(reason) => PhaseAndReason::failed(format!(
            "{reason}; containers that were not restarted and are still running: {rest}"
        )),
        Gate::Waiting(reason) => PhaseAndReason {
            phase: ServicePhase::Waiting,
            reason,
        },
        Gate::Open => {
            PhaseAndReason::progressing(format!("containers still to be restarted: {rest}"))
        }
    }
}

fn evaluate_task(state: &State, service: &Service, task: &Task) -> PhaseAndReason {
    let may_be_old = is_beside_canaries(service) || service.rollout.is_partial_success();
    if task.version != service.version && !may_be_old {
        // `leftovers` covers running old containers; an exited one is waiting for its successor.
        let old = old_version(state, service, task);
        if old.phase == ServicePhase::Failed {
            return old;
        }
        return phase_behind_service_gate(
            state,
            service,
            "its new container has not been created yet",
        );
    }
    if let Some(reason) = restart::start_error(state, task) {
        return PhaseAndReason::failed(format!("container {} cannot start: {reason}", task.name));
    }
    let worst = match task.status.state {
        TaskState::New | TaskState::Pending => {
            let gate = match gate::predecessor(state, service, task) {
                Some(reason) => Gate::Waiting(reason),
                None => gate_of_task(state, service, task),
            };
            phase_behind_gate(gate, state, service, &task.status.reason)
        }
        // Created by `--no-start`, and started since.
        TaskState::Ready if task.desired == DesiredState::Ready => {
            phase_behind_service_gate(state, service, "it is about to be started")
        }
        TaskState::Assigned | TaskState::Preparing | TaskState::Ready | TaskState::Starting => {
            PhaseAndReason::progressing(match restart::pending_restart(state, task) {
                Some(restart) => format!("{} is restarting: {}", task.name, restart.cause),
                None => format!("{}: {}", task.name, task.status.reason),
            })
            .or_worse(waits_for_namespace(state, service, task))
        }
        TaskState::Running if task.desired <= DesiredState::Running => {
            apart_from_owner(state, service, task)
        }
        TaskState::Running | TaskState::Shutdown | TaskState::Orphaned => {
            PhaseAndReason::progressing(format!("{} is being replaced", task.name))
        }
        TaskState::Complete if is_final(state, task) => PhaseAndReason::SETTLED,
        TaskState::Complete | TaskState::Failed | TaskState::Rejected if !is_final(state, task) => {
            PhaseAndReason::progressing(format!(
                "{} is restarting: {}",
                task.name, task.status.reason
            ))
        }
        TaskState::Complete => PhaseAndReason::SETTLED,
        TaskState::Failed | TaskState::Rejected => PhaseAndReason::failed(describe_exit(task)),
    };
    worst.or_worse(waits_for_node(state, service, task))
}

/// Returns `Failed` for a running container that cannot follow the owner of a shared namespace.
fn apart_from_owner(state: &State, service: &Service, task: &Task) -> PhaseAndReason {
    let spec = &service.spec.container;
    if !spec.shares_namespace() || !task.status.anonymous_volumes {
        return PhaseAndReason::SETTLED;
    }
    let joins = joined_containers(state, service, spec, task);
    let mut owners = joins.values().filter_map(|id| state.container(id));
    let apart = owners.find(|owner| slot::is_serving(owner) && owner.node != task.node);
    apart.map_or(PhaseAndReason::SETTLED, |owner| {
        PhaseAndReason::failed(format!(
            "container {} cannot join {}, because its anonymous volumes are on another node: scale both services alike, or give the volumes up with `up --force-recreate --renew-anon-volumes`",
            task.name, owner.name
        ))
    })
}

/// Returns the phase of a container that its node cannot start because the owner of a shared
/// namespace has exited.
fn waits_for_namespace(state: &State, service: &Service, task: &Task) -> PhaseAndReason {
    let spec = service.versions.get(&task.version).unwrap_or(&service.spec);
    let joins = joined_containers(state, service, &spec.container, task);
    let owners =
        (joins.iter()).filter_map(|(join, id)| Some((join.namespace()?, state.container(id)?)));
    let phases = owners.map(|(kind, owner)| {
        let name = &owner.name;
        // An owner that the scheduler has stopped gets a successor.
        let has_ended_by_itself = owner.status.state != TaskState::Shutdown;
        let is_current = (state.service_of(owner)).is_some_and(|row| row.version == owner.version);
        if is_final(state, owner) && has_ended_by_itself && is_current {
            let reason = &owner.status.reason;
            PhaseAndReason::failed(format!(
                "cannot join {kind} of a non running container: {name} ({reason})"
            ))
        } else if owner.restarts > 0 && owner.status.state != TaskState::Running {
            PhaseAndReason::waiting(format!("waiting for {name}, which is restarting"))
        } else {
            PhaseAndReason::SETTLED
        }
    });
    phases.fold(PhaseAndReason::SETTLED, PhaseAndReason::or_worse)
}

/// Returns `Waiting` if the task's node must return first, since its last reported status is stale.
fn waits_for_node(state: &State, service: &Service, task: &Task) -> PhaseAndReason {
    match unavailable_data(state, service, task) {
        Some(reason) => PhaseAndReason::waiting(format!("waiting {reason}")),
        None => waits_for_unresponsive_node(state, task),
    }
}

/// Returns `Waiting` if it is not known whether the container is still running.
fn waits_for_unresponsive_node(state: &State, task: &Task) -> PhaseAndReason {
    match task.node.as_ref().and_then(|id| state.nodes.get(id)) {
        Some(node) if node.state() == NodeState::Unknown && slot::is_live(task) => {
            let name = node.name();
            let reason = format!("waiting for node {name}, which is not responding");
            PhaseAndReason::waiting(with_rejoin_hint(reason, node))
        }
        Some(_) | None => PhaseAndReason::SETTLED,
    }
}

/// Describes how a container exited, with its exit code.
fn describe_exit(task: &Task) -> String {
    match task.status.exit_code {
        Some(code) if task.status.state == TaskState::Failed => {
            format!(
                "container {} exited ({code}): {}",
                task.name, task.status.reason
            )
        }
        _ => format!(
            "container {} cannot start: {}",
            task.name, task.status.reason
        ),
    }
}

/// Returns the phase of a slot without a placed container.
fn phase_behind_service_gate(state: &State, service: &Service, reason: &str) -> PhaseAndReason {
    let gate = match gate::of_update(state, service) {
        Gate::Open => gate::gate(state, service),
        held => held,
    };
    phase_behind_gate(gate, state, service, reason)
}

/// Returns the phase of a task that has not been placed for this reason.
fn phase_behind_gate(gate: Gate, state: &State, service: &Service, reason: &str) -> PhaseAndReason {
    match gate {
        Gate::Open => PhaseAndReason::progressing(reason),
        Gate::Waiting(reason) => match unhealthy_dependency(state, service) {
            Some(reason) => PhaseAndReason::failed(reason),
            None => PhaseAndReason::waiting(reason),
        },
        Gate::Failed(reason) => PhaseAndReason::failed(reason),
    }
}

/// Returns a service's unhealthy dependency. The dependency is restarted and may recover, but
/// clients are told now.
fn unhealthy_dependency(state: &State, service: &Service) -> Option<String> {
    let dependencies = service.spec.depends_on.iter();
    let mut healthy = dependencies.filter(|(name, dependency)| {
        dependency.required
            && dependency.condition == DependencyCondition::ServiceHealthy
            && !service.rollout.skipped_dependencies.contains(*name)
    });
    healthy.find_map(|(name, _)| {
        let other = state.service_named(service.stack.as_deref()?, name)?;
        let mut tasks = slot::last_tasks(state, other);
        let reason = tasks.find_map(|task| restart::unhealthy_reason(state, task))?;
        Some(format!("dependency {name} is {reason}"))
    })
}

#[cfg(test)]
mod tests;
