//! Finds the migrations that had failed before a command that does not retry them, such as `scale`
//! or `create`. Their failure says nothing about its result.

use std::collections::BTreeSet;

use scheduler::status::{ContainerStatus, ServicePhase, ServiceStatus, StackStatus};
use wharfie_model::task::{DesiredState, TaskState};

use super::{Goal, is_dependent, wanted_containers};

/// The migrations that a command does not retry.
pub struct UnretriedMigrations<'a> {
    pub names: BTreeSet<String>,
    /// The status before the command.
    pub before: &'a StackStatus,
    /// The services that the command waits for.
    pub scope: &'a [String],
    pub goal: Goal,
}

impl UnretriedMigrations<'_> {
    /// Returns the migrations whose earlier failure does not fail the command. A service that cannot
    /// start without one of them fails on its own account.
    pub fn ignored(&self, stack: &StackStatus) -> BTreeSet<String> {
        (stack.services.iter())
            .filter(|service| self.names.contains(&service.name))
            .filter(|service| self.has_old_failure(service))
            .filter(|service| !self.is_needed_by_update(stack, service))
            .map(|service| service.name.clone())
            .collect()
    }

    /// Returns the warning about an [ignored](Self::ignored) migration.
    pub fn warning(name: &str) -> String {
        format!(
            "service {name} failed earlier and was not retried; updates that wait for it remain paused"
        )
    }

    fn has_old_failure(&self, migration: &ServiceStatus) -> bool {
        let exists = |container: &ContainerStatus| {
            container.state >= TaskState::Ready && container.state != TaskState::Rejected
        };
        migration.phase == ServicePhase::Failed
            && wanted_containers(migration).all(|container| {
                self.state_before(container) == Some(container.state)
                    && (self.goal != Goal::Created || exists(container))
            })
    }

    /// Returns whether a paused update has a container of its new version to start. The baseline
    /// hides the failure of that update, so the command would wait for the container forever.
    fn is_needed_by_update(&self, stack: &StackStatus, migration: &ServiceStatus) -> bool {
        let is_to_start = |container: &ContainerStatus| {
            let is_wanted = container.desired == DesiredState::Running
                || container.desired == DesiredState::Ready && self.goal != Goal::Created;
            let had_started = self.state_before(container) >= Some(TaskState::Running);
            container.current && is_wanted && !had_started
        };
        (stack.services.iter())
            .filter(|service| service.can_roll_back && self.scope.contains(&service.name))
            .filter(|service| !self.names.contains(&service.name))
            .filter(|service| wanted_containers(service).any(is_to_start))
            .any(|service| {
                is_dependent(stack, &service.name, std::slice::from_ref(&migration.name))
            })
    }

    fn state_before(&self, container: &ContainerStatus) -> Option<TaskState> {
        (self.before.services.iter())
            .flat_map(|service| &service.containers)
            .find(|known| known.task == container.task)
            .map(|known| known.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::tests::parse_stack;

    /// Returns whether the failure of `db` is ignored, if the update of `web` is paused.
    fn is_ignored(goal: Goal, before: &str, now: &str) -> bool {
        let mut now = parse_stack(now);
        for service in &mut now.services {
            service.can_roll_back = true;
        }
        let migrations = UnretriedMigrations {
            names: BTreeSet::from(["db".to_owned()]),
            before: &parse_stack(before),
            scope: &["db".to_owned(), "web".to_owned()],
            goal,
        };
        migrations.ignored(&now).contains("db")
    }

    #[test]
    fn only_an_earlier_failure_that_holds_nothing_back_is_ignored() {
        let before = "db:failed/failed web:running";
        for goal in [Goal::Created, Goal::Started] {
            assert!(is_ignored(goal, before, before));
            assert!(!is_ignored(goal, before, "db:failed.2/failed web:running"));
            assert!(!is_ignored(goal, before, "db:failed/failed web:pending.2"));
        }
        // `create` has not created this container.
        let rejected = "db:rejected/failed web:running";
        assert!(is_ignored(Goal::Started, rejected, rejected));
        assert!(!is_ignored(Goal::Created, rejected, rejected));
    }
}
