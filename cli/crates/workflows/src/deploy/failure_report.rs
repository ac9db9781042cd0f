//! Reports why a stack is not up: the containers that caused the failure, and the command that
//! shows details.
//!
//! ```text
//! db   exited with code 3 ◄─┐         service db failed: container shop-db-1 exited with code 3;
//! api  waits for db ────────┤   ──►   api and web were waiting for it
//! web  waits for api, db ───┘         hint: `wharfie logs db` shows its full log.
//! ```
//!
//! A service that failed only because of a dependency is listed as waiting for that dependency.
//! Healthy services are not listed.

use std::collections::BTreeSet;

use scheduler::status::{ContainerStatus, ServicePhase, ServiceStatus, StackStatus};
use wharfie_model::quantity::plural;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::{DesiredState, TaskState};

use crate::converge::{awaits_promotion, has_lost_namespace, was_stopped_in_update};

/// Returns the services among `failed` and their dependencies that failed on their own account.
pub(super) fn root_causes<'a>(
    failed: &[String],
    status: &'a StackStatus,
) -> Vec<&'a ServiceStatus> {
    let find = |name: &String| status.services.iter().find(|service| service.name == *name);
    let mut causes = Vec::new();
    let mut visited = BTreeSet::new();
    let mut pending: Vec<&String> = failed.iter().rev().collect();
    while let Some(name) = pending.pop() {
        let Some(service) = find(name).filter(|_| visited.insert(name.clone())) else {
            continue;
        };
        let has_failed = |name: &&String| {
            find(name).is_some_and(|other| {
                other.phase == ServicePhase::Failed || failed_containers(other).next().is_some()
            })
        };
        let failed_dependencies: Vec<&String> =
            service.depends_on.iter().filter(has_failed).collect();
        let failed_itself = failed_containers(service)
            .any(|container| !has_lost_namespace(container))
            || failed_rollout(service).is_some();
        if failed_itself || failed_dependencies.is_empty() {
            causes.push(service);
        } else {
            pending.extend(failed_dependencies);
        }
    }
    causes
}

/// Returns the containers that caused a service to fail.
pub(super) fn failed_containers(service: &ServiceStatus) -> impl Iterator<Item = &ContainerStatus> {
    service.containers.iter().filter(|container| {
        let has_failed = matches!(container.state, TaskState::Failed | TaskState::Rejected)
            || container.start_error.is_some()
            || container.unhealthy_reason.is_some()
            || container.is_paused()
            || is_crash_looping(service, container);
        has_failed && !container.one_off && container.desired != DesiredState::Remove
    })
}

/// Returns whether the service counts as failed even though its restart policy restarts the
/// container.
fn is_crash_looping(service: &ServiceStatus, container: &ContainerStatus) -> bool {
    service.phase == ServicePhase::Failed && container.restarted_after.is_some()
}

/// Returns a message such as `service migrate failed: container shop-migrate-1 exited with code 3;
/// web was waiting for it`.
pub(super) fn message(causes: &[&ServiceStatus], status: &StackStatus) -> String {
    let lines = causes.iter().map(|service| {
        let line = match failed_rollout(service) {
            Some(rollout) => format!("service {}: {rollout}", service.name),
            None => format!("service {} failed: {}", service.name, cause(service)),
        };
        line + &waiting_services(service, status)
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns a container that should stop, but whose node is not responding.
fn unconfirmed_stop(service: &ServiceStatus) -> Option<&ContainerStatus> {
    (service.containers.iter()).find(|it| it.is_stale && it.desired == DesiredState::Shutdown)
}

fn cause(service: &ServiceStatus) -> String {
    if let Some(container) = unconfirmed_stop(service) {
        let (name, node) = (
            &container.name,
            container.node.as_deref().unwrap_or_default(),
        );
        return format!(
            "container {name} is on node {node}, which is not responding; it stops when the node returns"
        );
    }
    if was_stopped_in_update(service) {
        return "it was stopped before its update had completed".to_owned();
    }
    let Some(container) = failed_containers(service).next() else {
        if service.phase == ServicePhase::Progressing
            && let Some(reason) = service.containers.iter().find_map(missing_node)
        {
            return reason;
        }
        return match service.reason.as_str() {
            "" => "it is not running".to_owned(),
            reason => reason.to_owned(),
        };
    };
    let name = &container.name;
    if container.is_paused() {
        return format!("container {name} is paused");
    }
    if let Some(reason) = &container.start_error {
        return format!("container {name} cannot be started: {reason}");
    }
    if let Some(unhealthy_reason) = &container.unhealthy_reason {
        return format!("container {name} is {unhealthy_reason}");
    }
    if let Some(ended) = &container.restarted_after {
        let times = plural(container.restarts, "time");
        return format!("container {name} keeps restarting ({ended}, restarted {times})");
    }
    match container.exit_code {
        Some(code) if container.state == TaskState::Failed => {
            format!("container {name} exited with code {code}")
        }
        _ => format!("container {name}: {}", container.reason),
    }
}

/// Returns the reason why a container has no node, or is waiting for its node.
fn missing_node(container: &ContainerStatus) -> Option<String> {
    if let Some(node) = &container.waits_for_node {
        return Some(format!("waiting {node}"));
    }
    container.is_unplaced().then(|| container.reason.clone())
}

/// Returns a suffix such as `; api and web were waiting for it`.
fn waiting_services(service: &ServiceStatus, status: &StackStatus) -> String {
    let names: Vec<&str> = status
        .services
        .iter()
        .filter(|other| other.depends_on.contains(&service.name))
        // A dependent that proceeds anyway does not require this service.
        .filter(|other| matches!(other.phase, ServicePhase::Waiting | ServicePhase::Failed))
        .map(|other| other.name.as_str())
        .collect();
    match names.split_last() {
        None => String::new(),
        Some((one, [])) => format!("; {one} was waiting for it"),
        Some((last, others)) => {
            format!("; {} and {last} were waiting for it", others.join(", "))
        }
    }
}

/// Returns a hint on how to roll back, if that is possible, and on the command that shows details.
pub(super) fn hint(causes: &[&ServiceStatus], status: &StackStatus) -> String {
    if let Some(service) = causes.iter().find(|it| only_old_containers_failed(it)) {
        let name = &service.name;
        return format!(
            "Only containers of the previous version have failed. `wharfie rollout promote {name}` updates them."
        );
    }
    // Updates that are waiting for a failed service are rolled back with it. Otherwise they would
    // proceed without it.
    let is_affected = |service: &&ServiceStatus| {
        matches!(service.phase, ServicePhase::Failed | ServicePhase::Waiting)
            || causes.iter().any(|cause| cause.name == service.name)
    };
    let names: Vec<&str> = (status.services.iter().filter(is_affected))
        .filter(|service| service.can_roll_back)
        .map(|service| service.name.as_str())
        .collect();
    let mut way_back = match names.as_slice() {
        [] => return details_hint(causes, status),
        [name] => format!("`wharfie rollback {name}` reverts it to its previous version."),
        names => format!(
            "`wharfie rollback {}` reverts them to their previous versions.",
            names.join(" ")
        ),
    };
    if !status.snapshots.is_empty() {
        way_back += &format!(
            " That keeps the data as it is now. `wharfie rollback --with-data` also restores {} from the snapshot taken before this update.",
            status.snapshots.join(" and ")
        );
    }
    if causes.iter().all(|cause| failed_rollout(cause).is_some()) {
        return way_back;
    }
    format!("{} {way_back}", details_hint(causes, status))
}

/// Returns whether the canaries are fine, in which case a rollback is the wrong remedy.
fn only_old_containers_failed(service: &ServiceStatus) -> bool {
    let mut failed = failed_containers(service).peekable();
    awaits_promotion(service)
        && failed.peek().is_some()
        && failed.all(|container| !container.current)
}

/// Returns a hint with the command that shows details about the first cause.
fn details_hint(causes: &[&ServiceStatus], status: &StackStatus) -> String {
    let Some(service) = causes.first() else {
        return "`wharfie why` explains the state of each service.".to_owned();
    };
    let name = &service.name;
    let has_run = |container: &ContainerStatus| {
        container.start_error.is_none() && container.state != TaskState::Rejected
    };
    let is_stopped_dependency = |other: &ServiceStatus| {
        service.depends_on.contains(&other.name)
            && other.wanted == 0
            && other.job.is_none()
            && !other.is_asleep
    };
    let is_held_back = failed_containers(service).next().is_none()
        && (service.containers.iter()).any(|container| container.state == TaskState::Pending)
        && status.services.iter().any(is_stopped_dependency);
    match failed_rollout(service) {
        Some(_) => format!("`wharfie why {name}` explains how it failed."),
        None if failed_containers(service).any(ContainerStatus::is_paused) => {
            format!("Resume it with `wharfie unpause {name}`.")
        }
        None if unconfirmed_stop(service).is_some() => {
            "`wharfie node ls` shows the status of the node.".to_owned()
        }
        None if is_held_back => format!(
            "{name} starts as soon as its dependencies are running. Start them with `wharfie up -d {name}`, or cancel the wait with `wharfie stop {name}`."
        ),
        None if failed_containers(service).next().is_some_and(has_run) => {
            format!("`wharfie logs {name}` shows its full log.")
        }
        None => {
            format!(
                "`wharfie why {name}` shows details; fix the cause, then run `wharfie up` again."
            )
        }
    }
}

/// Returns the status text of a rollout that was paused or rolled back: `rolled back: …`.
fn failed_rollout(service: &ServiceStatus) -> Option<&str> {
    let rollout = service.rollout.as_ref()?;
    let has_failed = matches!(
        rollout.phase,
        RolloutPhase::Paused | RolloutPhase::RollbackPaused | RolloutPhase::RolledBack
    );
    has_failed.then_some(rollout.text.as_str())
}
