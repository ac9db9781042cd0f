//! Decides what `start` and `restart` wait for besides their own services: the dependencies that
//! they start, and the migrations that they run.

use std::collections::BTreeSet;

use scheduler::status::{ContainerStatus, ServicePhase, ServiceStatus, StackStatus};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::{DesiredState, TaskState};

use super::{Convergence, Goal, UnretriedMigrations, reached};
use super::{wanted_containers, with_dependencies};

/// The conditions that a command adds to its goal.
pub(crate) struct Prerequisites<'a> {
    /// The status before the command.
    before: &'a StackStatus,
    /// The services that must have started.
    started: Vec<String>,
    /// The migrations that must complete, unless their runs had ended before the command.
    pub(crate) migrations: BTreeSet<String>,
    /// The migrations that the command does not name, and therefore may not retry.
    unnamed: BTreeSet<String>,
}

impl<'a> Prerequisites<'a> {
    pub(crate) fn none(before: &'a StackStatus) -> Self {
        Self {
            before,
            started: Vec::new(),
            migrations: BTreeSet::new(),
            unnamed: BTreeSet::new(),
        }
    }

    /// As in Docker Compose, `start` waits for the migrations of dependents that are already
    /// running, too. It waits for a migration without its dependents only with `--wait`.
    pub(crate) fn of_start(before: &'a StackStatus, services: &[String], goal: Goal) -> Self {
        let named = or_all(before, services);
        let started = with_dependencies(before, &named);
        let mut migrations = match goal {
            Goal::Healthy => migrations_of(before, &or_all(before, &[])),
            Goal::Created | Goal::Started => migrations_of(before, &started),
        };
        migrations.retain(|name| started.contains(name));
        let mut unnamed = migrations.clone();
        unnamed.retain(|name| !named.contains(name));
        Self {
            before,
            started,
            migrations,
            unnamed,
        }
    }

    /// `restart` waits for the migrations that it restarts along with a dependent.
    pub(crate) fn of_restart(before: &'a StackStatus, services: &[String]) -> Self {
        let named = or_all(before, services);
        let mut migrations = migrations_of(before, &named);
        migrations.retain(|name| named.contains(name));
        Self {
            started: named,
            migrations,
            ..Self::none(before)
        }
    }

    /// Combines the prerequisites with the result for the command's `own` services.
    pub(crate) fn judge(&self, stack: &StackStatus, own: Convergence) -> Convergence {
        let ignored = self.unretried(stack);
        let mut started = self.started.clone();
        started.retain(|name| !ignored.contains(name));
        // An empty list would stand for all services.
        if started.is_empty() {
            return own;
        }
        match (reached(stack, &started, Goal::Started), own) {
            (Convergence::Reached, Convergence::Reached) => self.completed(stack),
            (Convergence::Reached, other) | (other, _) => other,
        }
    }

    /// Returns warnings about the earlier failures and pauses that the command has left as they were.
    pub(crate) fn warnings(&self, stack: &StackStatus) -> Vec<String> {
        let was_paused = |name: &String| {
            (self.before.services.iter())
                .filter(|service| service.name == *name)
                .filter_map(|service| service.rollout.as_ref())
                .any(|rollout| rollout.phase == RolloutPhase::Paused)
        };
        let is_kept = |it: &ContainerStatus| !it.current && it.desired == DesiredState::Running;
        let paused = (stack.services.iter())
            .filter(|service| self.started.contains(&service.name) && was_paused(&service.name))
            .filter(|service| service.can_roll_back && wanted_containers(service).any(is_kept))
            .map(|ServiceStatus { name, .. }| {
                format!(
                    "the update of service {name} is still paused, so its previous version is running. Run `wharfie up -d` to resume the update."
                )
            });
        let unretried = self.unretried(stack);
        (unretried.iter())
            .map(|name| UnretriedMigrations::warning(name))
            .chain(paused)
            .collect()
    }

    fn unretried(&self, stack: &StackStatus) -> BTreeSet<String> {
        let migrations = UnretriedMigrations {
            names: self.unnamed.clone(),
            before: self.before,
            scope: &self.started,
            goal: Goal::Started,
        };
        migrations.ignored(stack)
    }

    /// Returns the result of the migrations' runs that had not ended before the command.
    fn completed(&self, stack: &StackStatus) -> Convergence {
        let had_ended = |container: &ContainerStatus| {
            (self.before.services.iter())
                .flat_map(|service| &service.containers)
                .any(|old| old.task == container.task && old.state.is_terminal())
        };
        let (mut failed, mut is_pending) = (Vec::new(), false);
        let migrations = (stack.services.iter())
            .filter(|service| self.migrations.contains(&service.name) && service.job.is_none());
        for service in migrations {
            let unfinished: Vec<_> = wanted_containers(service)
                .filter(|it| it.desired != DesiredState::Ready && !had_ended(it))
                .filter(|it| it.state != TaskState::Complete)
                .collect();
            if unfinished.is_empty() {
                continue;
            }
            // A settled migration has ended without completing if another command has stopped it.
            let is_over = service.phase == ServicePhase::Settled
                && unfinished.iter().all(|it| it.state.is_terminal());
            if is_over || service.phase == ServicePhase::Failed {
                failed.push(service.name.clone());
            } else {
                is_pending = true;
            }
        }
        if !failed.is_empty() {
            Convergence::Failed(failed)
        } else if is_pending {
            Convergence::Pending
        } else {
            Convergence::Reached
        }
    }
}

fn or_all(stack: &StackStatus, services: &[String]) -> Vec<String> {
    if services.is_empty() {
        stack.services.iter().map(|it| it.name.clone()).collect()
    } else {
        services.to_vec()
    }
}

fn migrations_of(stack: &StackStatus, dependents: &[String]) -> BTreeSet<String> {
    (stack.services.iter())
        .filter(|service| dependents.contains(&service.name))
        .flat_map(|service| service.dependencies_to_complete.iter().cloned())
        .collect()
}
