//! Compares a stack's status with the failures that predate the command, which the command did not
//! cause.
//!
//! ```text
//! before: db unhealthy, 7 probes failed ┐
//! now:    db unhealthy, 7 probes failed ┴─► db waits for its next probe, web waits for db
//! now:    db unhealthy, 8 probes failed ──► db is still unhealthy: web has failed
//! ```
//!
//! The command itself restarts everything else that had failed before.
//!
//! A crash-looping container counts as failed after a number of restarts, even though its policy
//! never gives up. Otherwise a command that waits for it would never finish.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use scheduler::status::{ContainerStatus, MAX_RESTARTS, ServicePhase, ServiceStatus, StackStatus};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::reason::ReasonCode;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::{DesiredState, HealthStatus, TaskState};
use wharfie_model::time::Timestamp;

/// Longest restart delay that a command waits for. A longer `restart_policy.delay` means that the
/// program is repeated on purpose.
const MAX_AWAITED_RESTART_DELAY: Duration = Duration::from_secs(60);

/// Returns whether a container's next run is too far away to wait for.
pub(super) fn has_long_restart_delay(container: &ContainerStatus) -> bool {
    let delay = (container.next_attempt).map(|attempt| attempt.since(container.at));
    delay.is_some_and(|delay| delay > MAX_AWAITED_RESTART_DELAY)
}

/// Returns whether a container failed to start because the owner of a shared namespace exited at
/// that moment.
pub(crate) fn has_lost_namespace(container: &ContainerStatus) -> bool {
    container.start_error_code == Some(ReasonCode::NamespaceLost)
}

/// Which services count as failed when they are in a crash loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CrashLoopScope {
    /// Services that another service waits for.
    #[default]
    Dependencies,
    /// All services, for `--wait` and `run`.
    All,
}

/// The failures of a stack before the command.
#[derive(Clone, Debug, Default)]
pub struct Baseline {
    unhealthy: BTreeMap<ContainerId, UnhealthyRun>,
    restarts: BTreeMap<ContainerId, u32>,
    /// Start times of the rollouts that had finished or were rolling back, by service.
    old_rollouts: BTreeMap<String, Timestamp>,
    /// The runs that had ended.
    ended: BTreeSet<TaskId>,
    crash_loops: CrashLoopScope,
    /// The migrations that the command waits for, even if no service does.
    migrations: BTreeSet<String>,
}

impl Baseline {
    pub fn new(before: &StackStatus, crash_loops: CrashLoopScope) -> Self {
        let containers = || {
            before
                .services
                .iter()
                .flat_map(|service| &service.containers)
        };
        Self {
            unhealthy: containers()
                .filter_map(|container| Some((container.id.clone(), unhealthy_run(container)?)))
                .collect(),
            restarts: containers()
                .map(|container| (container.id.clone(), container.restarts))
                .collect(),
            old_rollouts: before.services.iter().filter_map(old_rollout).collect(),
            ended: containers()
                .filter(|container| container.state.is_terminal())
                .map(|container| container.task.clone())
                .collect(),
            crash_loops,
            migrations: BTreeSet::new(),
        }
    }

    /// Makes a crash loop of these migrations a failure, because the command waits for them.
    pub fn await_migrations(&mut self, names: BTreeSet<String>) {
        self.migrations = names;
    }

    /// Removes pre-existing failures from a status, and adds crash-loop failures.
    pub fn apply(&self, mut status: StackStatus) -> StackStatus {
        self.remove_old_rollouts(&mut status);
        self.await_next_probes(&mut status);
        self.fail_crash_loops(&mut status);
        status
    }

    fn remove_old_rollouts(&self, status: &mut StackStatus) {
        for service in &mut status.services {
            let is_old = ended_rollout(service)
                .is_some_and(|(name, started)| self.old_rollouts.get(&name) == Some(&started));
            if is_old {
                service.rollout = None;
                self.judge_by_containers(service);
            }
        }
    }

    /// Marks a service whose update had failed before the command as failed only if containers are
    /// missing or fail to start.
    fn judge_by_containers(&self, service: &mut ServiceStatus) {
        if service.phase != ServicePhase::Failed || service.has_failed_restart {
            return;
        }
        let live = || {
            let own = service.containers.iter();
            own.filter(|container| !container.one_off && !container.state.is_terminal())
        };
        let is_up = |container: &&ContainerStatus| {
            container.state == TaskState::Running && container.desired == DesiredState::Running
        };
        let completed = service.containers.iter().filter(|container| {
            let is_new = !container.one_off && !self.ended.contains(&container.task);
            is_new && container.state == TaskState::Complete
        });
        let slots: BTreeSet<u32> = live()
            .filter(is_up)
            .chain(completed)
            .map(|container| container.slot)
            .collect();
        let is_changing = live().any(|container| !is_up(&container));
        let failure = live().find_map(|container| self.failure(container));
        if let Some(reason) = failure.filter(|_| service.pending_restarts == 0) {
            service.reason = reason;
        } else if is_changing || service.pending_restarts > 0 {
            service.phase = ServicePhase::Progressing;
        } else if slots.len() >= service.wanted as usize {
            service.phase = ServicePhase::Settled;
            service.reason.clear();
        }
    }

    /// Returns the reason not to wait for a container, even though its restart policy retries.
    fn failure(&self, container: &ContainerStatus) -> Option<String> {
        let name = &container.name;
        match &container.start_error {
            Some(error) if !has_lost_namespace(container) => {
                Some(format!("container {name} cannot start: {error}"))
            }
            Some(_) | None => (self.is_crash_looping(container)
                || has_long_restart_delay(container))
            .then(|| format!("{name} keeps restarting")),
        }
    }

    /// Marks crash-looping services as failed, along with the services that wait for them.
    fn fail_crash_loops(&self, status: &mut StackStatus) {
        let awaited: BTreeMap<String, BTreeSet<String>> = (status.services.iter())
            .filter(|service| service.phase == ServicePhase::Waiting)
            .map(|service| (service.name.clone(), awaited_by(status, service)))
            .collect();
        let dependencies: BTreeSet<&String> = awaited.values().flatten().collect();
        let lost_owners: BTreeSet<String> = (status.services.iter())
            .filter(|service| service.containers.iter().any(has_lost_namespace))
            .flat_map(|service| service.depends_on.clone())
            .collect();
        let mut failed = BTreeSet::new();
        for service in &mut status.services {
            let is_awaited =
                dependencies.contains(&service.name) || self.migrations.contains(&service.name);
            let is_watched = is_awaited || self.crash_loops == CrashLoopScope::All;
            let is_lost_owner = lost_owners.contains(&service.name);
            let looping = service.containers.iter().find(|container| {
                is_watched && self.is_crash_looping(container)
                    || is_awaited && has_long_restart_delay(container)
                    || is_lost_owner && container.restarted_after.is_some()
            });
            if let Some(container) = looping {
                service.phase = ServicePhase::Failed;
                service.reason = format!("{} keeps restarting", container.name);
                failed.insert(service.name.clone());
            }
        }
        for service in &mut status.services {
            let mut dependencies = awaited.get(&service.name).into_iter().flatten();
            let dependency = dependencies.find(|name| failed.contains(*name));
            if let (ServicePhase::Waiting, Some(name)) = (service.phase, dependency) {
                service.phase = ServicePhase::Failed;
                service.reason = format!("dependency {name} failed: it keeps restarting");
            }
        }
    }

    fn is_crash_looping(&self, container: &ContainerStatus) -> bool {
        let before = self.restarts.get(&container.id).copied().unwrap_or(0);
        // The count is reset to zero if the command has restarted the container.
        let restarts = container
            .restarts
            .checked_sub(before)
            .unwrap_or(container.restarts);
        restarts >= MAX_RESTARTS && container.restarted_after.is_some() && !container.one_off
    }

    /// Marks containers as starting if they are unhealthy only because of probes that predate the
    /// command, and marks services that failed because of them as waiting.
    fn await_next_probes(&self, status: &mut StackStatus) {
        let unhealthy: BTreeSet<String> = status
            .services
            .iter()
            .filter(|service| {
                service
                    .containers
                    .iter()
                    .any(|container| self.has_no_new_probe(container))
            })
            .map(|service| service.name.clone())
            .collect();
        if unhealthy.is_empty() {
            return;
        }
        let dependencies: BTreeMap<String, Vec<String>> = status
            .services
            .iter()
            .map(|service| (service.name.clone(), service.depends_on.clone()))
            .collect();
        for service in &mut status.services {
            if service.phase == ServicePhase::Failed
                && !has_failed_itself(service)
                && let Some(name) = find_dependency(&dependencies, &service.name, &unhealthy)
            {
                service.phase = ServicePhase::Waiting;
                service.reason = format!("waiting for the next probe of {name}");
            }
            for container in &mut service.containers {
                if self.has_no_new_probe(container) {
                    container.unhealthy_reason = None;
                    if let Some(health) = &mut container.health {
                        health.status = HealthStatus::Starting;
                    }
                }
            }
        }
    }

    fn has_no_new_probe(&self, container: &ContainerStatus) -> bool {
        let before = self.unhealthy.get(&container.id);
        before.is_some() && !container.is_paused() && before == unhealthy_run(container).as_ref()
    }
}

/// Returns the dependencies of a service, along with those that its migrations pass on.
fn awaited_by(status: &StackStatus, service: &ServiceStatus) -> BTreeSet<String> {
    let (mut awaited, mut visited) = (BTreeSet::new(), BTreeSet::new());
    let mut pending = vec![service];
    while let Some(service) = pending.pop() {
        awaited.extend(service.depends_on.iter().cloned());
        let is_migration =
            |it: &&ServiceStatus| service.dependencies_to_complete.contains(&it.name);
        let migrations = status.services.iter().filter(is_migration);
        pending.extend(migrations.filter(|it| visited.insert(it.name.clone())));
    }
    awaited
}

fn ended_rollout(service: &ServiceStatus) -> Option<(String, Timestamp)> {
    let rollout = service.rollout.as_ref()?;
    rollout.ended_at?;
    Some((service.name.clone(), rollout.started_at))
}

/// Identifies a rollout whose result does not belong to the command, because it had already
/// finished or was rolling back.
fn old_rollout(service: &ServiceStatus) -> Option<(String, Timestamp)> {
    let rollout = service.rollout.as_ref()?;
    let goes_back = rollout.phase == RolloutPhase::RollingBack;
    (goes_back || rollout.ended_at.is_some()).then(|| (service.name.clone(), rollout.started_at))
}

/// The run in which a container is unhealthy, or which began because it was, and the number of
/// failed probes if that is the reason. Any change in this value is a new failure.
type UnhealthyRun = (TaskId, Option<u32>);

fn unhealthy_run(container: &ContainerStatus) -> Option<UnhealthyRun> {
    let failing_streak = container
        .health
        .as_ref()
        .filter(|health| health.status == HealthStatus::Unhealthy)
        .map(|health| health.failing_streak);
    (failing_streak.is_some() || container.unhealthy_reason.is_some())
        .then(|| (container.task.clone(), failing_streak))
}

fn has_failed_itself(service: &ServiceStatus) -> bool {
    service
        .containers
        .iter()
        .any(|container| matches!(container.state, TaskState::Failed | TaskState::Rejected))
}

/// Finds a direct or indirect dependency of the service among the `candidates`.
fn find_dependency<'a>(
    dependencies: &'a BTreeMap<String, Vec<String>>,
    service: &str,
    candidates: &BTreeSet<String>,
) -> Option<&'a String> {
    let direct = |name: &str| dependencies.get(name).into_iter().flatten();
    let mut pending: Vec<&String> = direct(service).collect();
    let mut visited = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if candidates.contains(name) {
            return Some(name);
        }
        if visited.insert(name) {
            pending.extend(direct(name));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::tests::with_containers;

    /// Checks the phase of `web`, which depends on `db`, after a number of failed probes of `db`.
    #[track_caller]
    fn check_probes(before: Option<u32>, now: u32, expected: ServicePhase) {
        let status = |failing_streak: u32| {
            with_containers("db:running! web:pending/failed", |container| {
                if let Some(health) = &mut container.health {
                    health.status = HealthStatus::Unhealthy;
                    health.failing_streak = failing_streak;
                }
            })
        };
        let baseline = before.map_or_else(Baseline::default, |before| {
            Baseline::new(&status(before), CrashLoopScope::Dependencies)
        });
        let result = baseline.apply(status(now));
        let web = result
            .services
            .iter()
            .find(|service| service.name == "web")
            .unwrap();
        assert_eq!(web.phase, expected);
    }

    #[test]
    fn a_container_that_was_unhealthy_before_gets_one_more_probe() {
        check_probes(Some(7), 7, ServicePhase::Waiting);
        check_probes(Some(7), 8, ServicePhase::Failed);
        check_probes(None, 7, ServicePhase::Failed);
    }

    /// Checks the phases of `db`, given its restart counts before and now, and of `web`, which
    /// depends on it.
    #[track_caller]
    fn check_restarts(
        scope: CrashLoopScope,
        web: &str,
        before: u32,
        now: u32,
        expected: [ServicePhase; 2],
    ) {
        let status = |restarts: u32| {
            with_containers(&format!("db:starting/progressing web:{web}"), |container| {
                if container.name.contains("db") {
                    container.restarts = restarts;
                    container.restarted_after = Some("exit code 3".to_owned());
                }
            })
        };
        let result = Baseline::new(&status(before), scope).apply(status(now));
        let phases: Vec<_> = result
            .services
            .iter()
            .map(|service| service.phase)
            .collect();
        assert_eq!(phases, expected);
    }

    #[test]
    fn a_crash_loop_counts_as_failed_after_some_restarts() {
        use ServicePhase::{Failed, Progressing, Settled, Waiting};
        let dependencies = CrashLoopScope::Dependencies;
        check_restarts(
            dependencies,
            "pending/waiting",
            0,
            4,
            [Progressing, Waiting],
        );
        check_restarts(dependencies, "pending/waiting", 0, 5, [Failed, Failed]);
        check_restarts(
            dependencies,
            "pending/waiting",
            9,
            10,
            [Progressing, Waiting],
        );
        check_restarts(dependencies, "pending/waiting", 9, 5, [Failed, Failed]);
        check_restarts(dependencies, "running", 0, 5, [Progressing, Settled]);
        check_restarts(CrashLoopScope::All, "running", 0, 5, [Failed, Settled]);
    }
}
