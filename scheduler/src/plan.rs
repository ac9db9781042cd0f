//! Previews the changes that a deployment, another command, or the loss of a node would cause.
//!
//! ```text
//! copy of the state ─► command ─► the real passes, on nodes where everything succeeds ([`outlook`]) ─► compare
//! ```
//!
//! Nothing is written. Deploying the same definition to the same state does what the plan says,
//! unless a container fails. [`Plan::base`] shows whether the stack has changed since.

mod credentials;
mod data_warnings;
pub mod difference;
mod failures;
mod fingerprint;
mod followers;
mod outlook;
mod rollback_warnings;
mod runs;
pub mod shared_storage;
mod traffic_warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wharfie_model::container::NetworkMode;
use wharfie_model::fencing::Fence;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::node::{Node, NodeDescription, NodeStatus, Role};
use wharfie_model::quantity::plural;
use wharfie_model::service::{Service, ServiceSpec, UpdateOrder};
use wharfie_model::stack::Stack;
use wharfie_model::task::{DesiredState, Task, TaskState, WaitsFor};
use wharfie_model::time::Timestamp;

use self::data_warnings::Direction;
use self::difference::{Difference, differences};
pub use self::fingerprint::base;
use self::fingerprint::resources;
use crate::assignment::spec_of;
use crate::backups::{self, before_update, failover};
use crate::control_plane::command::{Command, DeployOptions, Orphans, Reply};
use crate::control_plane::{CommandError, execute, find_node, stop_first};
use crate::reconcile::fencing;
use crate::reconcile::place::violates_constraints;
use crate::reconcile::{data, disruption, rollout, slot, ties};
use crate::state::draft::{Draft, IdGenerator};
use crate::state::{Change, State};

/// Ids in a plan only have to differ from each other.
const SEED: [u8; 32] = [0; 32];

/// The changes in a stack.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Plan {
    pub stack: String,
    /// The services, sorted by name.
    pub services: Vec<ServicePlan>,
    pub resources: Vec<ResourcePlan>,
    /// Consequences for the whole cluster, one sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Digest of the definitions that the plan starts from.
    pub base: String,
}

/// The changes in a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServicePlan {
    pub name: String,
    pub action: Action,
    /// Number of containers that are running or should be, before and after.
    pub containers_before: usize,
    pub containers_after: usize,
    /// The schedule of a scheduled service: `0 3 * * * Europe/Berlin`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Set if the service's containers are expected to exit, as with a migration or a job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub one_shot: Option<OneShot>,
    /// How many of these containers are replaced. After a partial update, some are already new.
    #[serde(default)]
    pub containers_replaced: usize,
    /// Number of existing containers that were only created, and are now started.
    #[serde(default)]
    pub containers_started: usize,
    /// The attributes that differ.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differences: Vec<Difference>,
    /// How running containers are replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacement: Option<Replacement>,
    /// Why the service's containers are restarted even though its definition is unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<String>,
    /// How the update fails, if it cannot replace all containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Containers that are new or have no node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placements: Vec<Placement>,
    /// Data that the service will no longer have, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Create,
    /// The service's containers are replaced.
    Replace,
    /// Only the number of containers changes, or settings that need no new containers.
    Update,
    Remove,
    /// The service is not in the file but is kept; `--remove-orphans` removes it.
    Orphan,
    Keep,
}

/// What will happen to a service that runs once per version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OneShot {
    /// The service runs, in a new container or in one that it already has.
    Runs,
    /// This version has been started before.
    HasRun,
    /// The container is created, but not started.
    Created,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Replacement {
    pub order: UpdateOrder,
    /// Number of containers replaced at a time.
    pub parallelism: usize,
    /// Whether clients briefly find no container.
    pub interrupts: bool,
    /// Whether their new TCP connections wait during that time, instead of being refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub clients_wait: bool,
    /// Number of containers still to be replaced before the update is promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canaries: Option<u32>,
    /// Why the old container stops first, unless the file says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The services in its network namespace whose restart is the only cause of the interruption.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<String>,
}

/// The planned node of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(rename = "PlannedPlacement")
)]
pub struct Placement {
    pub container: String,
    /// Name of the node; `None` if no node can run the container.
    pub node: Option<String>,
    /// Name of the node of the container that it replaces, if that is another node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_node: Option<String>,
    /// The reason why the container does not run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// A network, volume, secret or config that is created, replaced or removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ResourcePlan {
    /// `network`, `volume`, `secret`, `config`, `container` for a `run` container, or the `snapshot` of a volume.
    pub kind: String,
    pub name: String,
    pub action: String,
}

impl Plan {
    /// Returns whether running containers are replaced or removed.
    pub fn stops_containers(&self) -> bool {
        self.services.iter().any(|it| {
            it.containers_before > 0 && matches!(it.action, Action::Replace | Action::Remove)
        })
    }

    pub fn has_changes(&self) -> bool {
        let is_change = |service: &ServicePlan| {
            service.restart.is_some()
                || service.containers_started > 0
                || service.one_shot == Some(OneShot::Runs)
                || !matches!(service.action, Action::Keep | Action::Orphan)
        };
        !self.resources.is_empty() || self.services.iter().any(is_change)
    }
}

/// Previews a deployment.
///
/// # Errors
///
/// Returns the error that the deployment would return.
pub fn deployment(
    state: &State,
    stack: Stack,
    options: DeployOptions,
    now: Timestamp,
) -> Result<Plan, CommandError> {
    let mut ids = IdGenerator::new(SEED);
    let mut draft = Draft::new(state, &mut ids, now);
    let name = stack.name.clone();
    let keeps_orphans = options.orphans == Orphans::Keep;
    let reply = execute(&mut draft, Command::Deploy { stack, options })?;
    let Reply::Deployed {
        orphans,
        stop_first,
        ..
    } = reply
    else {
        return Ok(Plan::default());
    };
    let deployed = draft.state().clone();
    let renames = data_warnings::written_by_orphans(state, &deployed, &name, &orphans);
    let orphans: BTreeSet<String> = orphans.into_iter().filter(|_| keeps_orphans).collect();
    outlook::settle(&mut draft);
    let mut plan = compare(state, draft.state(), &name);
    plan.resources.extend(removed_one_offs(state, &deployed));
    let snapshots = before_update::due_between(state, &deployed, &name).into_iter();
    plan.resources.extend(snapshots.map(|name| ResourcePlan {
        kind: "snapshot".to_owned(),
        name,
        action: "create".to_owned(),
    }));
    add_warnings(
        &mut plan,
        state,
        &deployed,
        draft.state(),
        Direction::Forward,
    );
    add_own_restarts(&mut plan, state, &deployed, draft.state());
    for service in &mut plan.services {
        let row = deployed.service_named(&name, &service.name);
        let own = renames.iter().filter(|(name, _)| *name == service.name);
        service.warnings.extend(own.map(|(_, text)| text.clone()));
        if orphans.contains(&service.name) {
            service.action = Action::Orphan;
        }
        let replaced = row.filter(|_| service.action == Action::Replace);
        service.replacement = replaced.map(|row| {
            if is_only_created(draft.state(), row) {
                return without_start(service.containers_after);
            }
            replacement(
                &deployed,
                row,
                service.containers_after,
                stop_first.get(&service.name).cloned(),
            )
        });
    }
    traffic_warnings::mark_interruptions(&mut plan, state, &deployed);
    followers::add_restarts(&mut plan, state, &deployed, draft.state());
    failures::add(&mut plan, state, &deployed, draft.state());
    Ok(plan)
}

/// Returns the `run` containers that `--remove-orphans` removes.
fn removed_one_offs(before: &State, deployed: &State) -> Vec<ResourcePlan> {
    let is_removed = |service: &&Arc<Service>| {
        let after = deployed.service(&service.id);
        service.is_one_off()
            && service.removal.is_none()
            && after.is_none_or(|after| after.removal.is_some())
    };
    let removal = |service: &Arc<Service>| ResourcePlan {
        kind: "container".to_owned(),
        name: service.container_name(1),
        action: "remove".to_owned(),
    };
    let services = before.services.values();
    services.filter(is_removed).map(removal).collect()
}

/// Previews a command on a stack's services: a restart, a rollback, or scaling.
///
/// # Errors
///
/// Returns the error that the command would return.
pub fn command(
    state: &State,
    stack: &str,
    command: Command,
    now: Timestamp,
) -> Result<Plan, CommandError> {
    let mut ids = IdGenerator::new(SEED);
    let mut draft = Draft::new(state, &mut ids, now);
    let direction = Direction::of(&command);
    execute(&mut draft, command)?;
    let commanded = draft.state().clone();
    outlook::settle(&mut draft);
    let mut plan = compare(state, draft.state(), stack);
    add_warnings(&mut plan, state, &commanded, draft.state(), direction);
    if direction == Direction::Back {
        add_own_restarts(&mut plan, state, &commanded, draft.state());
    }
    for service in &mut plan.services {
        let Some(row) = commanded.service_named(stack, &service.name) else {
            continue;
        };
        match service.action {
            Action::Replace => {
                let replaced = BTreeSet::from([service.name.clone()]);
                let reason = stop_first(&commanded, stack, &replaced).remove(&service.name);
                service.replacement =
                    Some(replacement(state, row, service.containers_after, reason));
            }
            Action::Keep => {
                let before = state.service(&row.id).and_then(|row| row.restart.as_ref());
                let restart = row.restart.as_ref().filter(|new| Some(*new) != before);
                if let Some(restart) = restart {
                    let containers = restart.pending.len();
                    service.restart = Some(restart_reason(restart.waits_for).to_owned());
                    service.replacement = Some(in_place(row, containers));
                }
            }
            Action::Create | Action::Update | Action::Remove | Action::Orphan => {}
        }
    }
    traffic_warnings::mark_interruptions(&mut plan, state, &commanded);
    followers::add_restarts(&mut plan, state, &commanded, draft.state());
    failures::add(&mut plan, state, &commanded, draft.state());
    Ok(plan)
}

/// Returns the warnings that the plan of a command has, each after its service's name.
/// Only a rollback is simulated, because its warnings also say what runs again.
pub fn warnings_of(state: &State, stack: &str, command: Command) -> Vec<String> {
    let mut ids = IdGenerator::new(SEED);
    let mut draft = Draft::new(state, &mut ids, state.at);
    let direction = Direction::of(&command);
    // The leader may have a newer state, and accept the command.
    let orphans = match execute(&mut draft, command) {
        Ok(Reply::Deployed { orphans, .. }) => orphans,
        Ok(_) => Vec::new(),
        Err(error) => return vec![format!("cannot tell whether data is left behind: {error}")],
    };
    let commanded = draft.state().clone();
    if direction == Direction::Back {
        outlook::settle(&mut draft);
    }
    let mut all = warnings_by_service(state, &commanded, draft.state(), stack, direction);
    for (service, warning) in data_warnings::written_by_orphans(state, &commanded, stack, &orphans)
    {
        all.entry(service).or_default().push(warning);
    }
    let mut lines = Vec::new();
    for (service, warnings) in all {
        lines.extend(warnings.iter().map(|text| format!("{service}: {text}")));
    }
    lines
}

/// Returns whether a command stops containers without waiting for their successors, because it
/// removes a service or replaces a network. A command that is rejected stops nothing.
pub fn stops_containers_at_once(state: &State, stack: &str, command: Command) -> bool {
    let mut ids = IdGenerator::new(SEED);
    let mut draft = Draft::new(state, &mut ids, state.at);
    if execute(&mut draft, command).is_err() {
        return false;
    }
    let after = draft.state();
    let mut services = (state.stack_services(stack)).filter(|old| old.removal.is_none());
    services.any(|old| {
        (after.service(&old.id)).is_none_or(|new| new.removal.is_some())
            || loses_network(state, after, old)
    })
}

/// Returns a warning if a new version cannot stop the serving containers yet.
fn budget_warning(before: &State, service: &Service) -> Option<String> {
    let old = before.service(&service.id)?;
    let stops_first = rollout::update_order(service) == UpdateOrder::StopFirst;
    if old.version == service.version || old.spec.mode != service.spec.mode || !stops_first {
        return None;
    }
    let error = disruption::exhausted(before, service)?;
    Some(format!(
        "the update stops no serving replica while it is {error}"
    ))
}

/// Warns if a service with the engine's socket may run on a worker. A global service is meant to see only its own node.
fn socket_warning(state: &State, service: &Service) -> Option<String> {
    let spec = &service.spec;
    if !spec.container.mounts_engine_socket() || service.is_on_each_node() {
        return None;
    }
    let tied_to = ties::of(state, service, spec, None).and_then(|tie| tie.node);
    let worker = state.nodes.values().find(|node| {
        node.role != Role::Manager
            && !violates_constraints(spec, node)
            && tied_to.as_ref().is_none_or(|id| *id == node.id)
    })?;
    Some(format!(
        "on the worker {}, the engine's socket shows only that node's containers, and cannot create any; to avoid that, add the constraint `node.role==manager`",
        worker.name()
    ))
}

/// Returns the warnings about data, about traffic, and about what a rollback runs or does not start, given
/// the states before the command, right after it, and at the end.
fn warnings_by_service(
    before: &State,
    commanded: &State,
    after: &State,
    stack: &str,
    direction: Direction,
) -> BTreeMap<String, Vec<String>> {
    let mut warnings = data_warnings::by_service(before, commanded, stack, direction);
    for service in commanded.stack_services(stack) {
        let own = warnings.entry(service.spec.name.clone()).or_default();
        own.extend(traffic_warnings::of(before, commanded, service));
        own.extend(budget_warning(before, service));
        own.extend(socket_warning(commanded, service));
    }
    if direction == Direction::Back {
        for service in commanded.stack_services(stack) {
            let own = warnings.entry(service.spec.name.clone()).or_default();
            let old = before.service(&service.id);
            if old.is_some_and(|old| old.spec != service.spec) {
                own.extend(data::constraint_conflicts(before, stack, &service.spec));
            }
            own.extend(rollback_warnings::of(before, commanded, after, service));
            own.extend(rollback_warnings::earlier_passwords(
                before, commanded, service,
            ));
        }
    }
    warnings
}

fn add_warnings(
    plan: &mut Plan,
    before: &State,
    commanded: &State,
    after: &State,
    direction: Direction,
) {
    let mut warnings = warnings_by_service(before, commanded, after, &plan.stack, direction);
    for service in &mut plan.services {
        let own = warnings.remove(&service.name);
        service.warnings.extend(own.into_iter().flatten());
    }
}

fn restart_reason(waits_for: WaitsFor) -> &'static str {
    match waits_for {
        WaitsFor::Nothing => "you requested it",
        WaitsFor::Dependencies | WaitsFor::UnfailedDependencies => {
            "a service that it depends on is restarted"
        }
    }
}

/// Describes how `--no-start` replaces containers.
fn without_start(containers: usize) -> Replacement {
    Replacement {
        order: UpdateOrder::StopFirst,
        parallelism: containers,
        interrupts: true,
        clients_wait: false,
        canaries: None,
        reason: Some("the new one is not started".to_owned()),
        sidecars: Vec::new(),
    }
}

/// Returns whether clients notice that this many containers are stopped at a time. The owner of a
/// shared network keeps receiving requests while its sidecar is down.
fn is_interrupted(service: &Service, parallelism: usize, containers: usize) -> bool {
    parallelism >= containers || matches!(service.spec.container.network, NetworkMode::Service(_))
}

/// Returns whether new connections wait while this many containers are stopped at a time.
fn do_clients_wait(service: &Service, parallelism: usize, containers: usize) -> bool {
    parallelism >= containers
        && !service.is_job()
        && !service.queue_timeout().is_zero()
        && !service.spec.container.requested_networks().is_empty()
}

/// Describes how running containers restart.
fn in_place(service: &Service, containers: usize) -> Replacement {
    let parallelism = service.parallelism(containers).min(containers.max(1));
    Replacement {
        order: UpdateOrder::StopFirst,
        parallelism,
        interrupts: is_interrupted(service, parallelism, containers),
        clients_wait: do_clients_wait(service, parallelism, containers),
        canaries: None,
        reason: None,
        sidecars: Vec::new(),
    }
}

/// Adds the [`restarts`] to the plan of a deployment or a rollback, given the states before it,
/// right after it, and at the end.
fn add_own_restarts(plan: &mut Plan, before: &State, deployed: &State, after: &State) {
    let restarts = restarts(before, deployed, &plan.stack);
    for service in &mut plan.services {
        let row = deployed.service_named(&plan.stack, &service.name);
        let is_known = |task: &Arc<Task>| before.container(&task.container).is_some();
        let starts_again = service.action == Action::Update
            && service.differences.is_empty()
            && service.containers_after > service.containers_before
            && row.is_some_and(|row| after.service_tasks(&row.id).all(is_known));
        if starts_again && restarts.contains_key(&service.name) {
            service.action = Action::Keep;
        }
        let is_shown = match service.action {
            Action::Keep => true,
            Action::Update => {
                service.containers_after > 0
                    && row.is_some_and(|row| loses_network(before, deployed, row))
            }
            Action::Create | Action::Replace | Action::Remove | Action::Orphan => false,
        };
        service.restart = restarts
            .get(&service.name)
            .filter(|_| is_shown && service.one_shot != Some(OneShot::HasRun))
            .cloned();
    }
}

/// Returns whether a service has a container on a network that the deployment replaces.
fn loses_network(before: &State, deployed: &State, service: &Service) -> bool {
    (before.service_tasks(&service.id))
        .filter(|task| slot::is_live(task))
        .flat_map(|task| &task.attachments)
        .filter_map(|attachment| deployed.networks.get(&attachment.network))
        .any(|network| network.successor.is_some())
}

/// Returns the services that the deployment itself starts again, with the reason. [`followers`]
/// finds the restarts that come later.
fn restarts(state: &State, deployed: &State, stack: &str) -> BTreeMap<String, String> {
    let mut restarts = BTreeMap::new();
    for service in deployed.stack_services(stack) {
        let name = &service.spec.name;
        let is_new = |task: &Arc<Task>| !state.tasks.contains_key(&task.id);
        if deployed.service_tasks(&service.id).any(is_new) {
            let has_failed = |task: &Arc<Task>| rollout::failure(state, task).is_some();
            let reason = if slot::last_tasks(state, service).any(has_failed) {
                "it failed"
            } else if loses_network(state, deployed, service) {
                "its network is replaced"
            } else if slot::is_one_shot(deployed, service) {
                "its dependencies or its mounted files may have changed"
            } else {
                "it is not running"
            };
            restarts.insert(name.clone(), reason.to_owned());
        }
        let is_stopped = |row: &Service| row.job.as_ref().is_some_and(|job| job.is_stopped);
        let was_stopped = (state.service(&service.id)).is_some_and(|old| is_stopped(old));
        if service.is_scheduled() && was_stopped && !is_stopped(service) {
            restarts.insert(name.clone(), "its schedule is stopped".to_owned());
        }
    }
    restarts
}

/// Previews a deployment on a host without a node, where everything is new.
///
/// # Errors
///
/// See [`deployment`].
pub fn on_new_host(
    hostname: String,
    stack: Stack,
    options: DeployOptions,
) -> Result<Plan, CommandError> {
    let mut ids = IdGenerator::new(SEED);
    let now = Timestamp::EPOCH;
    let mut draft = Draft::new(&State::default(), &mut ids, now);
    let register = Command::RegisterNode {
        node: NodeId::new(hostname.as_str()),
        description: NodeDescription {
            hostname,
            ..NodeDescription::default()
        },
    };
    execute(&mut draft, register)?;
    let (_, state) = draft.into_parts();
    deployment(&state, stack, options, now)
}

/// Previews the effect of losing a node on one stack.
///
/// # Errors
///
/// Returns [`CommandError`] if no node, or more than one, has this name or id.
pub fn without_node(
    state: &State,
    stack: &str,
    node: &str,
    now: Timestamp,
) -> Result<Plan, CommandError> {
    let lost = find_node(state, node)?;
    let mut ids = IdGenerator::new(SEED);
    let mut draft = Draft::new(state, &mut ids, now);
    let mut row = (**lost).clone();
    if row.status != NodeStatus::Down {
        (row.status, row.status_since) = (NodeStatus::Down, now);
    }
    row.health
        .fence
        .get_or_insert(match fencing::command(state) {
            Some(_) => Fence::CommandSucceeded,
            None => Fence::LeasesExpired,
        });
    draft.push(Change::SetNode(Arc::new(row)));
    let quorum_loss = quorum_loss(draft.state(), lost);
    let mut restores = Vec::new();
    if quorum_loss.is_none() {
        restores = failover::preview(&mut draft, stack);
        outlook::settle(&mut draft);
    }
    let mut plan = compare(state, draft.state(), stack);
    plan.warnings.extend(quorum_loss);
    plan.warnings.extend(restores);
    for service in &mut plan.services {
        subtract_stranded(draft.state(), stack, lost, now, service);
    }
    Ok(plan)
}

/// Warns if the remaining managers are not a majority, in which case there is no leader to move
/// containers.
fn quorum_loss(after: &State, lost: &Node) -> Option<String> {
    let nodes = after.nodes.values();
    let managers: Vec<&Arc<Node>> = nodes.filter(|node| node.role == Role::Manager).collect();
    let is_up = |node: &&&Arc<Node>| node.status != NodeStatus::Down;
    let (left, all) = (managers.iter().filter(is_up).count(), managers.len());
    (left * 2 <= all).then(|| {
        format!(
            "without {}, {left} of {} would remain, which is not a quorum: containers on other nodes keep running, \
             but no container is rescheduled and no command can change anything",
            lost.name(), plural(all, "manager")
        )
    })
}

/// Subtracts the containers that no other node takes over. The state keeps them in case their node
/// returns.
fn subtract_stranded(
    after: &State,
    stack: &str,
    lost: &Node,
    now: Timestamp,
    plan: &mut ServicePlan,
) {
    let Some(service) = after.service_named(stack, &plan.name) else {
        return;
    };
    let mut containers = running(after, service);
    let is_stranded = |task: &Task| task.node.as_ref() == Some(&lost.id);
    for task in containers.values().filter(|task| is_stranded(task)) {
        let (container, node) = (&task.name, lost.name());
        let held = data::held_by(after, task);
        if held.is_empty() && fencing::awaits_fence(after, task) {
            plan.warnings.push(format!("{container} must not run twice, so it is not replaced before `wharfie node fence {node}`"));
        }
        if let Some(tie) = ties::holding(after, service, task) {
            plan.warnings
                .push(format!("{container} waits for {node}, because {tie}"));
        }
        for data in held {
            let backup = after
                .volumes
                .get(data.name())
                .and_then(|it| backups::age(it, now));
            let backup = backup.map_or_else(String::new, |age| {
                format!(", apart from a snapshot that is {age} old")
            });
            plan.warnings.push(format!(
                "the data of {container} in {data} is only on {node}{backup}"
            ));
        }
        if plan.action == Action::Keep {
            plan.action = Action::Update;
        }
    }
    containers.retain(|_, task| !is_stranded(task));
    plan.containers_after = slots(&containers).len();
}

fn compare(before: &State, after: &State, stack: &str) -> Plan {
    let known = before.stack_services(stack).map(|old| {
        let new = after.service_named(stack, &old.spec.name);
        compare_service(before, old, after, new)
    });
    let is_new =
        |service: &&Arc<Service>| before.service_named(stack, &service.spec.name).is_none();
    let new = after
        .stack_services(stack)
        .filter(is_new)
        .map(|service| created(after, service));
    let mut services: Vec<ServicePlan> = known.chain(new).collect();
    services.sort_by(|one, other| one.name.cmp(&other.name));
    Plan {
        stack: stack.to_owned(),
        services,
        resources: compare_resources(before, after, stack),
        warnings: Vec::new(),
        base: base(before, stack),
    }
}

fn created(after: &State, service: &Service) -> ServicePlan {
    let containers = running(after, service);
    ServicePlan {
        name: service.spec.name.clone(),
        action: Action::Create,
        containers_before: 0,
        containers_after: containers.len(),
        schedule: schedule(service),
        one_shot: one_shot(after, service, true),
        containers_replaced: 0,
        containers_started: 0,
        differences: Vec::new(),
        warnings: Vec::new(),
        replacement: None,
        restart: None,
        failure: None,
        placements: containers
            .values()
            .map(|task| placement(after, task, None))
            .collect(),
    }
}

fn compare_service(
    before: &State,
    old: &Service,
    after: &State,
    new: Option<&Arc<Service>>,
) -> ServicePlan {
    let old_containers = running(before, old);
    let containers_started = (old_containers.values())
        .filter(|task| is_first_start(before, task, after))
        .count();
    let has_new_container = new.is_some_and(|new| {
        let mut tasks = after.service_tasks(&new.id);
        tasks.any(|task| before.container(&task.container).is_none())
    });
    let one_shot = new.and_then(|new| one_shot(after, new, runs::has_new_run(before, after, new)));
    let new = new.filter(|service| service.removal.is_none());
    let new_containers = new.map_or_else(BTreeMap::new, |new| running(after, new));
    let changed: Vec<Placement> = new_containers
        .iter()
        .filter(|(id, task)| !old_containers.contains_key(*id) || task.node.is_none())
        .map(|(_, task)| {
            let former = old_containers.values().find(|old| old.slot == task.slot);
            placement(after, task, former.and_then(|old| old.node.as_ref()))
        })
        .collect();
    let mut differences = new.map_or_else(Vec::new, |new| {
        differences(&old.spec, &new.spec, &difference::mask_of(before, old))
    });
    let mut unapplied = unapplied(before, old, after);
    let (before, after) = (slots(&old_containers), slots(&new_containers));
    let survives = |slot: u32| {
        let mut old = old_containers.iter();
        old.any(|(id, task)| task.slot == slot && new_containers.contains_key(id))
    };
    let replaced = before.intersection(&after).any(|slot| !survives(*slot));
    let is_current = |slot: u32| {
        let mut old = old_containers.iter();
        old.any(|(id, task)| {
            let version = new.map(|new| new.version);
            task.slot == slot && new_containers.contains_key(id) && version == Some(task.version)
        })
    };
    let stale = before
        .intersection(&after)
        .filter(|slot| !is_current(**slot));
    // A change of the mode, the schedule or a global service's nodes gives the successors other numbers.
    let renumbered = (before.difference(&after).count()).min(after.difference(&before).count());
    let changes_kind = new.is_some_and(|new| {
        !new.is_scheduled()
            && (old.is_scheduled()
                || old.is_on_each_node() != new.is_on_each_node()
                || new.is_on_each_node() && new.version != old.version)
    });
    let renumbered = if changes_kind { renumbered } else { 0 };
    let containers_replaced = stale.count() + renumbered;
    // A run with the old definition continues, and the next run uses the new one.
    let is_new_version = new.is_some_and(|new| new.version != old.version && !new.is_scheduled())
        && !before.is_empty();
    let action = match new {
        None => Action::Remove,
        // The container exits on its own, even if it is still running now.
        Some(_) if one_shot.is_some() && !has_new_container && differences.is_empty() => {
            Action::Keep
        }
        Some(_) if one_shot.is_some() => Action::Update,
        Some(_) if replaced || is_new_version || renumbered > 0 => Action::Replace,
        Some(_) if !changed.is_empty() || before != after => Action::Update,
        Some(_) if !differences.is_empty() => Action::Update,
        Some(_) => Action::Keep,
    };
    if action != Action::Keep {
        unapplied.retain(|earlier| {
            differences
                .iter()
                .all(|own| own.attribute != earlier.attribute)
        });
        differences.append(&mut unapplied);
    }
    ServicePlan {
        name: old.spec.name.clone(),
        action,
        containers_before: before.len(),
        containers_after: after.len(),
        schedule: new.and_then(|new| schedule(new)),
        one_shot,
        containers_replaced,
        containers_started,
        differences,
        replacement: None,
        restart: None,
        failure: None,
        placements: changed,
        warnings: Vec::new(),
    }
}

/// Returns whether a container that was waiting for a user to start it has been started by the end.
fn is_first_start(before: &State, task: &Task, after: &State) -> bool {
    awaits_start(before, task)
        && after.container_tasks(&task.container).any(|run| {
            run.desired == DesiredState::Running || run.status.state == TaskState::Complete
        })
}

/// Returns the differences that an unfinished update has not applied to all containers yet, if
/// those containers are replaced now.
fn unapplied(before: &State, service: &Service, after: &State) -> Vec<Difference> {
    let is_replaced = |task: &&Arc<Task>| {
        let mut runs = after.container_tasks(&task.container);
        task.version != service.version && runs.all(|run| run.desired > DesiredState::Running)
    };
    let outdated = before.service_tasks(&service.id).find(is_replaced);
    let Some(spec) = outdated.and_then(|task| spec_of(before, task)) else {
        return Vec::new();
    };
    // Compare only what needs new containers: the replica count, for example, changed immediately.
    let former = ServiceSpec {
        container: spec.container.clone(),
        container_name: spec.container_name.clone(),
        content_digest: spec.content_digest.clone(),
        force_update: spec.force_update,
        ..(*service.spec).clone()
    };
    differences(
        &former,
        &service.spec,
        &difference::mask_of(before, service),
    )
}

/// Returns what happens to a service if it runs once per version.
fn one_shot(after: &State, service: &Service, has_new_run: bool) -> Option<OneShot> {
    if service.is_scheduled() || !slot::runs_once(after, service) {
        None
    } else if is_only_created(after, service) {
        Some(OneShot::Created)
    } else if has_new_run {
        Some(OneShot::Runs)
    } else {
        Some(OneShot::HasRun)
    }
}

/// Returns whether a service has containers that have not exited, and they all wait for a user to
/// start them.
fn is_only_created(state: &State, service: &Service) -> bool {
    let containers = running(state, service);
    !containers.is_empty() && containers.values().all(|task| awaits_start(state, task))
}

fn awaits_start(state: &State, task: &Task) -> bool {
    task.desired == DesiredState::Ready && state.is_stopped(&task.service, task.slot)
}

fn schedule(service: &Service) -> Option<String> {
    let schedule = service.spec.schedule.as_ref();
    schedule.map(ToString::to_string)
}

/// Returns the containers' slots, so that an old container and its successor count once.
fn slots(containers: &BTreeMap<&ContainerId, &Task>) -> BTreeSet<u32> {
    containers.values().map(|task| task.slot).collect()
}

/// Returns the containers that are running or should be.
fn running<'a>(state: &'a State, service: &Service) -> BTreeMap<&'a ContainerId, &'a Task> {
    let tasks = state.service_tasks(&service.id).map(AsRef::as_ref);
    let is_wanted =
        |task: &&Task| task.desired <= DesiredState::Running && !task.status.state.is_terminal();
    tasks
        .filter(is_wanted)
        .map(|task| (&task.container, task))
        .collect()
}

/// Returns whether placement has rejected a container, for a reason that time does not resolve.
fn is_refused(task: &Task) -> bool {
    task.status.state < TaskState::Assigned && task.status.is_unschedulable()
}

fn placement(state: &State, task: &Task, former: Option<&NodeId>) -> Placement {
    let name = |node: &NodeId| {
        let row = state.nodes.get(node);
        row.map_or_else(|| node.to_string(), |row| row.name().to_owned())
    };
    // A container can be tied to a node that rejects it.
    let node = task.node.as_ref().filter(|_| !is_refused(task));
    Placement {
        container: task.name.clone(),
        node: node.map(name),
        former_node: former.filter(|former| node != Some(former)).map(name),
        reason: match node {
            Some(_) => String::new(),
            None => task.status.reason.clone(),
        },
    }
}

fn replacement(
    deployed: &State,
    service: &Service,
    containers: usize,
    reason: Option<String>,
) -> Replacement {
    let running = running(deployed, service);
    let new = running
        .values()
        .filter(|task| task.version == service.version);
    let new = u32::try_from(new.count()).unwrap_or(u32::MAX);
    let canaries = service.open_canary();
    let canaries = canaries.map(|canary| canary.replicas.saturating_sub(new));
    let order = match reason {
        Some(_) => UpdateOrder::StopFirst,
        None => rollout::update_order(service),
    };
    let parallelism = service.parallelism(containers).min(containers.max(1));
    Replacement {
        order,
        parallelism,
        interrupts: order == UpdateOrder::StopFirst
            && is_interrupted(service, parallelism, containers),
        clients_wait: order == UpdateOrder::StopFirst
            && !slot::runs_once(deployed, service)
            && !deployed.has_network_sidecars(service)
            && do_clients_wait(service, parallelism, containers),
        canaries: canaries.filter(|left| *left > 0),
        reason,
        sidecars: Vec::new(),
    }
}

fn compare_resources(before: &State, after: &State, stack: &str) -> Vec<ResourcePlan> {
    let is_same_network = |name: &str| {
        (before.network_named(name)).is_some_and(|old| after.networks.contains_key(&old.id))
    };
    let is_kept_volume = |name: &str| {
        let has_it = |state: &State| state.volumes.get(name).is_some_and(|it| !it.removing);
        has_it(before) && has_it(after)
    };
    let (before, after) = (resources(before, stack), resources(after, stack));
    let keys: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let changes = keys.into_iter().filter_map(|key| {
        let action = match (before.get(key), after.get(key)) {
            (Some(before), Some(after)) if before == after => return None,
            // Only the labels and the owner of a volume can change: it keeps its data.
            _ if key.0 == "volume" && is_kept_volume(&key.1) => "update",
            (Some(_), Some(_)) if key.0 == "network" && is_same_network(&key.1) => "update",
            (Some(_), Some(_)) => "replace",
            (Some(_), None) => "remove",
            (None, _) => "create",
        };
        let (kind, name) = key;
        Some(ResourcePlan {
            kind: (*kind).to_owned(),
            name: name.clone(),
            action: action.to_owned(),
        })
    });
    changes.collect()
}

#[cfg(test)]
mod tests;
