//! Stops the containers of a host that is shutting down, dependents before their dependencies.
//!
//! ```text
//! app: pre_stop, its stop signal, its grace period ─► db: the same ─► done
//! ```
//!
//! The node loop plans these stops like any others, from its own copy of the assignment. It reports
//! none of them, so no manager is needed and nothing is restarted in the meantime. When the node
//! next starts, it reports the exits, and the leader treats them like exits in a power failure.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::id::ContainerId;
use wharfie_model::task::DesiredState;

use super::NodeLoop;
use super::plan::Wanted;
use crate::host::{ContainerPhase, Host, ObjectRef};

/// The stages of a host's shutdown. Each token is cancelled when its stage is reached.
#[derive(Clone, Debug, Default)]
pub struct HostShutdown {
    /// The node is no longer ready, but keeps serving.
    pub requested: CancellationToken,
    /// The leader is asked to move containers away.
    pub handing_over: CancellationToken,
    /// The node loop stops the remaining containers.
    pub stopping: CancellationToken,
    pub stopped: CancellationToken,
    /// Describes the unclean stops since the request, for the command that waits.
    pub problem_tx: watch::Sender<Vec<String>>,
}

impl<H: Host> NodeLoop<H> {
    /// Requests a stop for each container whose dependents have exited. Returns whether all
    /// containers have exited.
    pub(super) fn stop_next_containers(&mut self) -> bool {
        let Some(wanted) = &self.wanted else {
            return true;
        };
        let is_active = |id: &&ContainerId| {
            let phase = (self.observed.containers.get(*id)).map(|container| &container.phase);
            phase.is_some_and(|phase| phase.is_alive() || matches!(phase, ContainerPhase::Ended(_)))
                || (self.in_flight).contains_key(&ObjectRef::Container((*id).clone()))
        };
        let containers = wanted.assignment.tasks.iter().map(|task| &task.container);
        let active: BTreeSet<ContainerId> = containers.filter(is_active).cloned().collect();
        if let Some(next) = next_assignment(&wanted.assignment, &active) {
            self.wanted = Some(Wanted::new(Arc::new(next), wanted.source));
            self.cancel_unwanted();
        }
        active.is_empty()
    }
}

/// Returns the assignment that stops the next containers, or `None` while they are waiting for
/// their dependents.
fn next_assignment(assignment: &Assignment, active: &BTreeSet<ContainerId>) -> Option<Assignment> {
    let active_tasks = || (assignment.tasks.iter()).filter(|task| active.contains(&task.container));
    let dependents = with_links(assignment, active);
    let is_needed = |task: &AssignedTask| dependents.iter().any(|other| depends_on(other, task));
    // Partial deployments can leave a cycle of dependencies.
    let is_deadlocked = active_tasks().all(|task| is_needed(task));
    let is_due = |task: &AssignedTask| {
        task.desired < DesiredState::Shutdown
            && (!active.contains(&task.container) || is_deadlocked || !is_needed(task))
    };
    if !assignment.tasks.iter().any(|task| is_due(task)) {
        return None;
    }
    let mut next = assignment.clone();
    for task in next.tasks.iter_mut().filter(|task| is_due(task)) {
        Arc::make_mut(task).desired = DesiredState::Shutdown;
    }
    Some(next)
}

/// Returns the active tasks, along with the exited ones through which they depend on others, such as
/// a migration.
fn with_links<'a>(
    assignment: &'a Assignment,
    active: &BTreeSet<ContainerId>,
) -> Vec<&'a AssignedTask> {
    let tasks = assignment.tasks.iter().map(|task| &**task);
    let (mut found, mut exited): (Vec<_>, Vec<_>) =
        tasks.partition(|task| active.contains(&task.container));
    let mut next = 0;
    while let Some(&dependent) = found.get(next) {
        found.extend(exited.extract_if(.., |task| depends_on(dependent, task)));
        next += 1;
    }
    found
}

fn depends_on(dependent: &AssignedTask, task: &AssignedTask) -> bool {
    dependent.stack == task.stack && dependent.depends_on.contains(&task.service)
        || dependent
            .joins
            .values()
            .any(|owner| *owner == task.container)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::shorthand;

    /// Checks which containers stop together, step by step. `app>db` denotes a container with a
    /// dependency. The container `exited` is not running.
    #[track_caller]
    fn check(containers: &str, expected: &str) {
        let task = |word: &str| {
            let mut names = word.split('>');
            let task = shorthand::task(names.next().unwrap(), DesiredState::Running);
            let depends_on = names.map(str::to_owned).collect();
            Arc::new(AssignedTask { depends_on, ..task })
        };
        let mut assignment = Assignment {
            tasks: containers.split(' ').map(task).collect(),
            ..Assignment::default()
        };
        let containers = assignment.tasks.iter().map(|task| task.container.clone());
        let mut active: BTreeSet<ContainerId> = containers.collect();
        active.retain(|container| !container.as_str().contains("exited"));
        let mut steps = Vec::new();
        while let Some(next) = next_assignment(&assignment, &active) {
            assert_eq!(next_assignment(&next, &active), None);
            let stopping =
                (next.tasks.iter()).filter(|task| task.desired == DesiredState::Shutdown);
            let ended = stopping.filter(|task| active.remove(&task.container));
            steps.push(
                ended
                    .map(|task| task.name.as_str())
                    .collect::<Vec<_>>()
                    .join(" "),
            );
            assignment = next;
        }
        assert_eq!(steps.join(" | "), expected);
    }

    #[test]
    fn containers_stop_before_their_dependencies() {
        check("db app>db web>app>db cron", "web cron | app | db");
        check("app>elsewhere", "app");
        check("a>b b>a c>a", "c | a b");
        check("db exited>db app>exited", "app | db");
    }
}
