//! Waits until the status of a stack reaches the goal of a command, and shows the progress.

mod baseline;
pub mod blocked_removals;
mod exits;
mod migrations;
mod outcome;
pub mod overtaken;
mod paused;
mod prerequisites;
mod wait;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use scheduler::status::{ContainerStatus, ServicePhase, ServiceStatus, StackStatus};
use tokio::time::{MissedTickBehavior, interval};
use wharfie_client::{ApiError, Client, JsonLines, escape};
use wharfie_model::dependency::DependencyGraph;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::{DesiredState, Fault, HealthStatus, TaskState};

use crate::progress::{Progress, StatusDiff};

pub(crate) use baseline::{Baseline, CrashLoopScope, has_lost_namespace};
pub use migrations::UnretriedMigrations;
pub use outcome::AcceptedDeployment;
pub use paused::refuse_paused;
pub(crate) use paused::refuse_paused_dependencies;
pub(crate) use prerequisites::Prerequisites;
pub use wait::Wait;

/// Interval between two redraws of the progress board.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// How long a container may stay unscheduled while no other container in its stack is changing.
/// Another stack may be about to free the port or memory that it needs.
const UNPLACED_TIMEOUT: Duration = Duration::from_secs(2);

/// The same timeout while a node is down or not responding. The node may return soon, or other
/// nodes may take over its containers.
const DOWN_NODE_TIMEOUT: Duration = Duration::from_secs(15);

/// The status of a stack compared with a goal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Convergence {
    Pending,
    Reached,
    /// These services will not reach the goal.
    Failed(Vec<String>),
}

/// Returns the API path of a stack, or of one of its subresources.
pub fn stack_path(name: &str, below: &str) -> String {
    format!("/x/stacks/{}{below}", escape(name))
}

/// Requests the status of a stack; an unknown stack is empty.
pub async fn status(client: &Client, stack: &str) -> Result<StackStatus, ApiError> {
    let status = client.get_optional(&stack_path(stack, "")).await?;
    Ok(status.unwrap_or_else(|| StackStatus {
        name: stack.to_owned(),
        ..StackStatus::default()
    }))
}

/// Opens the status stream, which begins with the current status.
pub async fn watch(client: &Client, stack: &str) -> Result<JsonLines<StackStatus>, ApiError> {
    client.watch(&stack_path(stack, "/watch")).await
}

/// Shows progress until the goal is reached or has failed, and also returns the last status.
///
/// Statuses older than `revision` do not reflect the request yet and are skipped. If the stream
/// ends (the node was restarted), it is reopened. A container that no node can run counts as failed
/// after a timeout, although it stays pending and starts as soon as a node has capacity.
pub async fn converge(
    client: &Client,
    stack: &str,
    revision: u64,
    status_diff: &mut StatusDiff,
    progress: &mut Progress,
    goal: impl Fn(&StackStatus) -> Convergence,
) -> Result<(Convergence, StackStatus), ApiError> {
    let marking = paused::mark(client, stack, status_diff);
    let (statuses, ()) = tokio::join!(watch(client, stack), marking);
    let mut statuses = statuses?;
    let mut redraws = interval(REDRAW_INTERVAL);
    redraws.set_missed_tick_behavior(MissedTickBehavior::Skip);
    // Skip the first tick, which is immediate, so that a command that has already reached its goal
    // draws only once.
    redraws.reset();
    let mut unplaced_since: Option<(Instant, StackStatus)> = None;
    loop {
        tokio::select! {
            status = statuses.next() => match status? {
                Some(status) if status.revision < revision => {}
                Some(status) => {
                    let status = status_diff.baseline().apply(status);
                    let convergence = goal(&status);
                    for event in status_diff.events(&status) {
                        match convergence {
                            Convergence::Failed(_) => progress.show_failed(event),
                            Convergence::Pending | Convergence::Reached => progress.show(event),
                        }
                    }
                    if convergence != Convergence::Pending {
                        if convergence == Convergence::Reached {
                            for event in status_diff.final_events(&status) {
                                progress.show(event);
                            }
                        }
                        progress.redraw();
                        return Ok((convergence, status));
                    }
                    let since = unplaced_since.map_or_else(Instant::now, |(since, _)| since);
                    let has_unplaced =
                        !unplaced_services(&status, status_diff.services()).is_empty();
                    unplaced_since = has_unplaced.then_some((since, status));
                }
                None => {
                    tokio::time::sleep(REDRAW_INTERVAL).await;
                    statuses = watch(client, stack).await?;
                }
            },
            _ = redraws.tick() => {
                progress.redraw();
                if let Some((_, status)) = unplaced_since
                    .take_if(|(since, status)| since.elapsed() > unplaced_timeout(status))
                {
                    let services = unplaced_services(&status, status_diff.services());
                    return Ok((Convergence::Failed(services), status));
                }
            }
        }
    }
}

fn unplaced_timeout(stack: &StackStatus) -> Duration {
    let mut containers = stack.services.iter().flat_map(wanted_containers);
    if stack.has_down_nodes || containers.any(|container| container.waits_for_node.is_some()) {
        DOWN_NODE_TIMEOUT
    } else {
        UNPLACED_TIMEOUT
    }
}

/// Returns the services with a container that no node can run, unless another service is still
/// changing and could free capacity. Limited to `scope` and the dependencies that it waits for,
/// unless it is empty.
fn unplaced_services(stack: &StackStatus, scope: &[String]) -> Vec<String> {
    if stack.services.iter().any(ServiceStatus::may_make_room) {
        return Vec::new();
    }
    let waiting: Vec<String> = (stack.services.iter())
        .filter(|service| service.phase == ServicePhase::Waiting && scope.contains(&service.name))
        .map(|service| service.name.clone())
        .collect();
    let awaited = if waiting.is_empty() {
        waiting
    } else {
        with_dependencies(stack, &waiting)
    };
    let is_in_scope = |name| scope.is_empty() || scope.contains(name) || awaited.contains(name);
    stack
        .services
        .iter()
        .filter(|service| is_in_scope(&service.name))
        .filter(|service| service.unplaced().is_some())
        .map(|service| service.name.clone())
        .collect()
}

/// The state that `up` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// `--no-start`: the containers exist, and the ones that they replace are gone.
    Created,
    /// The containers have been started.
    Started,
    /// `--wait`: the containers are running, and healthy if they have a health check.
    Healthy,
}

/// Compares the given services with a goal, or all services if `services` is empty.
pub fn reached(stack: &StackStatus, services: &[String], goal: Goal) -> Convergence {
    let scope: Vec<_> = stack
        .services
        .iter()
        .filter(|service| services.is_empty() || services.contains(&service.name))
        .collect();
    // A service that only waits for a failed one is not listed.
    let failed: Vec<_> = scope
        .iter()
        .filter(|service| has_failed(service, goal))
        .map(|service| service.name.clone())
        .collect();
    if !failed.is_empty() {
        return Convergence::Failed(failed);
    }
    let all_reached = scope
        .iter()
        .filter(|service| service.phase != ServicePhase::Removing)
        .all(|service| has_reached(service, goal));
    // Without named services, orphans must be gone as well.
    if all_reached && !(services.is_empty() && has_leaving_services(stack)) {
        Convergence::Reached
    } else {
        Convergence::Pending
    }
}

/// Evaluates the goal for the dependents that restart along with these services: dependents with
/// `restart: true`, and sidecars that join a new namespace. A dependent that has no new run since
/// `before` does not fail the command.
pub(crate) fn dependents_started(
    before: &StackStatus,
    stack: &StackStatus,
    services: &[String],
) -> Convergence {
    let known: BTreeSet<_> = (before.services.iter())
        .flat_map(|service| &service.containers)
        .map(|container| &container.task)
        .collect();
    let is_affected = |service: &&ServiceStatus| {
        let is_new = |container: &ContainerStatus| !known.contains(&container.task);
        (service.phase == ServicePhase::Progressing
            || service.pending_restarts > 0
            || wanted_containers(service).any(is_new))
            && is_dependent(stack, &service.name, services)
    };
    let affected = stack.services.iter().filter(is_affected);
    match Vec::from_iter(affected.map(|service| service.name.clone())) {
        affected if affected.is_empty() => Convergence::Reached,
        affected => reached(stack, &affected, Goal::Started),
    }
}

/// Returns whether a service is not in `services` but depends on one of them, directly or
/// indirectly.
pub fn is_dependent(stack: &StackStatus, name: &String, services: &[String]) -> bool {
    let needed = || with_dependencies(stack, std::slice::from_ref(name));
    !services.is_empty()
        && !services.contains(name)
        && needed().iter().any(|name| services.contains(name))
}

/// Returns the services along with their direct and indirect dependencies.
pub fn with_dependencies(stack: &StackStatus, services: &[String]) -> Vec<String> {
    let edges = (stack.services.iter()).map(|service| {
        (
            &*service.name,
            service.depends_on.iter().map(String::as_str),
        )
    });
    let names = services.iter().map(String::as_str);
    Vec::from_iter(DependencyGraph::of_edges(edges).with_dependencies(names))
}

/// Evaluates the goal of `rollback`: the named services, or all if none is named, are settled at
/// any version.
pub fn settled(stack: &StackStatus, services: &[String]) -> Convergence {
    let is_settled = |service: &ServiceStatus| has_reached(service, Goal::Started);
    let scope = || {
        stack
            .services
            .iter()
            .filter(|service| services.is_empty() || services.contains(&service.name))
    };
    let failed: Vec<_> = scope()
        .filter(|service| service.phase == ServicePhase::Failed)
        .map(|service| service.name.clone())
        .collect();
    if !failed.is_empty() {
        Convergence::Failed(failed)
    } else if scope().all(is_settled) {
        Convergence::Reached
    } else {
        Convergence::Pending
    }
}

/// Returns the status without the services that had failed `before`, and have not changed since. A
/// rollback leaves them alone, so they say nothing about its result.
pub fn without_old_failures(before: &StackStatus, stack: &StackStatus) -> StackStatus {
    let is_same = |old: &ServiceStatus, new: &ServiceStatus| {
        let began = |service: &ServiceStatus| service.rollout.as_ref().map(|it| it.started_at);
        let is_known =
            |container: &ContainerStatus| old.containers.iter().any(|it| it.task == container.task);
        // A service that has only been waiting for a failed one is expected to start now.
        let is_waiting = |container: &ContainerStatus| container.state < TaskState::Assigned;
        old.name == new.name
            && old.version == new.version
            && old.phase == ServicePhase::Failed
            && new.phase == ServicePhase::Failed
            && (new.rollout.is_none() || began(old) == began(new))
            && new.containers.iter().all(is_known)
            && !old.containers.iter().any(is_waiting)
    };
    let mut rest = stack.clone();
    (rest.services).retain(|new| !before.services.iter().any(|old| is_same(old, new)));
    rest
}

/// Evaluates the goal of `stop` and `kill`: none of the services' containers is running. Fails if
/// only containers on down nodes remain.
pub fn stopped(stack: &StackStatus, services: &[String]) -> Convergence {
    let has_stopped = |container: &ContainerStatus| {
        container.one_off
            || container.state.is_terminal()
            || container.desired == DesiredState::Ready
    };
    let scope = (stack.services.iter())
        .filter(|service| services.is_empty() || services.contains(&service.name));
    let mut unreachable = Vec::new();
    for service in scope {
        let mut running = service
            .containers
            .iter()
            .filter(|it| !has_stopped(it))
            .peekable();
        if running.peek().is_none() {
            continue;
        }
        if !(stack.has_down_nodes && running.all(|container| container.is_stale)) {
            return Convergence::Pending;
        }
        unreachable.push(service.name.clone());
    }
    if unreachable.is_empty() {
        Convergence::Reached
    } else {
        Convergence::Failed(unreachable)
    }
}

/// Returns whether the service is back on its previous version because the new version's rollout
/// failed.
pub(crate) fn is_rolled_back(service: &ServiceStatus) -> bool {
    service
        .rollout
        .as_ref()
        .is_some_and(|rollout| rollout.phase == RolloutPhase::RolledBack)
}

/// Returns whether containers of removed services still exist.
pub fn has_leaving_services(stack: &StackStatus) -> bool {
    stack
        .services
        .iter()
        .any(|service| service.phase == ServicePhase::Removing && !service.containers.is_empty())
}

/// Returns the result for services whose successful completion other services wait for.
pub fn completed(stack: &StackStatus, services: &BTreeSet<String>) -> Convergence {
    let awaited = || {
        let all = stack.services.iter();
        all.filter(|service| services.contains(&service.name))
    };
    let failed: Vec<String> = awaited()
        .filter(|service| service.phase == ServicePhase::Failed)
        .map(|service| service.name.clone())
        .collect();
    if !failed.is_empty() {
        Convergence::Failed(failed)
    } else if have_completed(stack, services) {
        Convergence::Reached
    } else {
        Convergence::Pending
    }
}

/// Returns whether all containers of these services have exited.
pub fn have_completed(stack: &StackStatus, services: &BTreeSet<String>) -> bool {
    stack
        .services
        .iter()
        .filter(|service| services.contains(&service.name))
        .flat_map(wanted_containers)
        .all(|container| container.state.is_terminal())
}

/// Returns the service's own containers, excluding `run` containers and containers being removed.
fn wanted_containers(service: &ServiceStatus) -> impl Iterator<Item = &ContainerStatus> {
    service
        .containers
        .iter()
        .filter(|container| container.desired != DesiredState::Remove && !container.one_off)
}

fn has_failed(service: &ServiceStatus, goal: Goal) -> bool {
    let is_unhealthy = |container: &ContainerStatus| {
        // The update may fix the failure.
        let is_being_replaced = !container.current && service.phase != ServicePhase::Settled;
        !is_being_replaced
            && (health(container) == Some(HealthStatus::Unhealthy)
                || container.unhealthy_reason.is_some())
    };
    is_rolled_back(service)
        || goal != Goal::Created && was_stopped_in_update(service)
        || match goal {
            Goal::Created | Goal::Started => {
                service.phase == ServicePhase::Failed
                    && (service.pending_restarts > 0 || !has_run(service))
                    && !is_partly_updated(service)
            }
            Goal::Healthy => {
                service.phase == ServicePhase::Failed
                    || wanted_containers(service).any(is_unhealthy)
                    || service.phase == ServicePhase::Settled
                        && wanted_containers(service).any(ContainerStatus::is_paused)
            }
        }
}

/// Returns whether another command stopped the service before its new version was known to be good.
pub fn was_stopped_in_update(service: &ServiceStatus) -> bool {
    service.phase == ServicePhase::Settled && is_stopping_in_update(service)
}

/// Like [`was_stopped_in_update`], but the service's containers may still be running.
fn is_stopping_in_update(service: &ServiceStatus) -> bool {
    service.can_roll_back
        && service.wanted == 0
        && service.job.is_none()
        && wanted_containers(service).next().is_some()
}

/// Returns whether an update has finished with failures that its `update_config` tolerates.
fn is_partly_updated(service: &ServiceStatus) -> bool {
    let rollout = service.rollout.as_ref();
    rollout.is_some_and(|rollout| rollout.phase == RolloutPhase::Completed)
}

/// Returns whether all containers were started, and only their own programs failed. In that case
/// `up -d` succeeds, no matter how soon a program exits with an error. A rollout in progress is
/// different, because it evaluates its containers itself.
fn has_run(service: &ServiceStatus) -> bool {
    let is_rollout_completed = service.rollout.as_ref().is_none_or(|rollout| {
        matches!(
            rollout.phase,
            RolloutPhase::Completed | RolloutPhase::Canary | RolloutPhase::RolledBack
        )
    });
    let containers: Vec<_> = wanted_containers(service)
        .filter(|container| stays(service, container))
        .collect();
    let was_started = |container: &&ContainerStatus| match container.state {
        TaskState::Running | TaskState::Complete | TaskState::Shutdown => true,
        TaskState::Failed => container.fault == Some(Fault::Program),
        TaskState::New
        | TaskState::Pending
        | TaskState::Assigned
        | TaskState::Preparing
        | TaskState::Ready
        | TaskState::Starting => {
            container.restarted_after.is_some() && container.start_error.is_none()
        }
        TaskState::Rejected | TaskState::Orphaned => false,
    };
    is_rollout_completed
        && containers.len() >= service.wanted as usize
        && containers.iter().all(was_started)
}

/// Returns whether the service is only changing because its policy restarts containers. A program
/// that exits immediately is rarely observed running, so a command that waited for that would never
/// finish.
fn is_restarting(service: &ServiceStatus) -> bool {
    let is_replaced =
        |container: &ContainerStatus| !container.one_off && !stays(service, container);
    has_run(service) && !service.containers.iter().any(is_replaced)
}

/// Returns whether the container will not be replaced: it has the current version, or a canary or
/// partial update has kept it.
fn stays(service: &ServiceStatus, container: &ContainerStatus) -> bool {
    if container.current {
        return container.desired != DesiredState::Remove;
    }
    (awaits_promotion(service) || is_partly_updated(service))
        && container.desired <= DesiredState::Running
}

/// Returns whether the canaries are serving while the other containers keep the previous version.
pub(crate) fn awaits_promotion(service: &ServiceStatus) -> bool {
    let rollout = service.rollout.as_ref();
    rollout.is_some_and(|rollout| rollout.phase == RolloutPhase::Canary)
}

/// Returns whether the canaries are judged by their requests, and the update ends without a user.
fn awaits_verdict(service: &ServiceStatus) -> bool {
    let analysis = service.rollout.as_ref().and_then(|it| it.analysis.as_ref());
    analysis.is_some_and(|analysis| analysis.is_automatic)
}

fn health(container: &ContainerStatus) -> Option<HealthStatus> {
    container.health.as_ref().map(|health| health.status)
}

/// Returns whether one of the service's containers has yet to be stopped or removed. Containers on
/// unreachable nodes do not count, because those nodes may never return.
fn has_leaving_containers(service: &ServiceStatus) -> bool {
    let is_leaving = |container: &ContainerStatus| match container.desired {
        DesiredState::Remove => container.state != TaskState::Orphaned,
        DesiredState::Shutdown => !container.state.is_terminal(),
        // It keeps running until its dependents have stopped.
        DesiredState::Running => service.wanted == 0 && !container.state.is_terminal(),
        DesiredState::Ready => false,
    };
    (service.containers.iter())
        .any(|container| !container.one_off && !container.is_stale && is_leaving(container))
}

fn has_reached(service: &ServiceStatus, goal: Goal) -> bool {
    let is_settled = service.phase == ServicePhase::Settled;
    match goal {
        Goal::Created => {
            is_settled
                || wanted_containers(service).all(|container| container.state >= TaskState::Ready)
                    && !has_leaving_containers(service)
        }
        Goal::Started => match service.phase {
            ServicePhase::Settled => true,
            ServicePhase::Failed => has_run(service) || is_partly_updated(service),
            ServicePhase::Progressing if is_stopping_in_update(service) => false,
            ServicePhase::Progressing => service.pending_restarts == 0 && is_restarting(service),
            ServicePhase::Waiting | ServicePhase::Removing => false,
        },
        Goal::Healthy => {
            is_settled
                && !awaits_verdict(service)
                && wanted_containers(service).all(|container| {
                    container.state.is_terminal()
                        || !service.has_healthcheck
                        || health(container) == Some(HealthStatus::Healthy)
                })
        }
    }
}

#[cfg(test)]
mod tests;
