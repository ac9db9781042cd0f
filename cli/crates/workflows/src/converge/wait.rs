//! Waits for a command's service changes to take effect, implementing `--wait` and
//! `--wait-timeout`.
//!
//! ```text
//! converge ─► reached ─► new containers without a health check? ─► a later check ─► still up? ─► done
//!    ▲                                                                  │ restarted
//!    └──────────────────────────────────────────────────────────────────┘
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use scheduler::status::{ContainerStatus, ServiceStatus, StackStatus};
use wharfie_client::Client;
use wharfie_model::rollout::MIN_RUN;
use wharfie_model::task::TaskState;

use super::baseline::has_long_restart_delay;
use super::{Convergence, Goal, converge, exits, reached, refuse_paused};
use crate::error::CliError;
use crate::progress::{Progress, StatusDiff};

/// Delay after which `--wait` rechecks containers without a health check, as Docker Compose does. A
/// program that fails immediately has failed by then.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(500);

/// A request that the node has accepted, and the limits on waiting for it.
pub struct Wait<'a> {
    pub client: &'a Client,
    /// The status before the request.
    pub before: &'a StackStatus,
    /// The first revision that reflects the request.
    pub revision: u64,
    /// The services of the request; empty for all.
    pub scope: &'a [String],
    /// Whether the command starts containers, in which case a paused container is a failure.
    pub starts: bool,
    /// `--wait`: new containers without a health check have to stay up for [`CONFIRMATION_DELAY`].
    pub confirms: bool,
    /// `--wait-timeout`, in seconds.
    pub timeout: Option<u64>,
}

impl Wait<'_> {
    /// Shows progress until the goal is reached or has failed, and also returns the last status.
    ///
    /// # Errors
    ///
    /// Fails if the timeout expires or the node does not respond.
    pub async fn run(
        &self,
        status_diff: &mut StatusDiff,
        progress: &mut Progress,
        goal: impl Fn(&StackStatus) -> Convergence,
    ) -> Result<(Convergence, StackStatus), CliError> {
        let confirming = async {
            let confirming = self.confirm(status_diff, progress, &goal);
            if self.starts {
                refuse_paused(self.client, self.before, self.scope, confirming).await
            } else {
                confirming.await
            }
        };
        let Some(seconds) = self.timeout.filter(|seconds| *seconds > 0) else {
            return confirming.await;
        };
        let limited = tokio::time::timeout(Duration::from_secs(seconds), confirming).await;
        limited.map_err(|_| CliError::new(format!("application not healthy after {seconds}s")))?
    }

    async fn confirm(
        &self,
        status_diff: &mut StatusDiff,
        progress: &mut Progress,
        goal: &dyn Fn(&StackStatus) -> Convergence,
    ) -> Result<(Convergence, StackStatus), CliError> {
        let (client, stack) = (self.client, &self.before.name);
        // A crash loop cannot make this loop endless, because `converge` counts the restarts.
        loop {
            let (convergence, first) =
                converge(client, stack, self.revision, status_diff, progress, goal).await?;
            if !self.confirms || convergence != Convergence::Reached {
                return Ok((convergence, first));
            }
            let mut unchecked = new_unchecked_containers(self.scope, self.before, &first);
            if unchecked.is_empty() {
                return Ok((convergence, first));
            }
            tokio::time::sleep(CONFIRMATION_DELAY).await;
            unchecked
                .retain(|container| container.state == TaskState::Running && !container.one_off);
            let exited = exits::exited(client, &unchecked).await?;
            let later = exits::status_after(client, stack, &exited).await?;
            let later = status_diff.baseline().apply(later);
            let confirmed = reached(&later, self.scope, Goal::Healthy);
            if matches!(confirmed, Convergence::Failed(_)) {
                return Ok((confirmed, later));
            }
            let is_undecided = !exited.is_empty() && confirmed == Convergence::Pending;
            if !is_undecided && !has_restarted(self.scope, &first, &later) {
                return Ok((convergence, first));
            }
        }
    }
}

fn is_in(scope: &[String], service: &ServiceStatus) -> bool {
    scope.is_empty() || scope.contains(&service.name)
}

/// Returns whether a restart policy has restarted a container between two statuses, or is about to.
fn has_restarted(scope: &[String], earlier: &StackStatus, later: &StackStatus) -> bool {
    let known: BTreeSet<_> = earlier
        .services
        .iter()
        .flat_map(|service| &service.containers)
        .map(|container| &container.task)
        .collect();
    later
        .services
        .iter()
        .filter(|service| is_in(scope, service))
        .flat_map(|service| &service.containers)
        .filter(|container| !container.one_off)
        .any(|container| match container.next_attempt {
            Some(_) => !has_long_restart_delay(container),
            None => container.restarted_after.is_some() && !known.contains(&container.task),
        })
}

/// Returns the containers without a health check that were started or restarted.
fn new_unchecked_containers<'a>(
    scope: &[String],
    before: &StackStatus,
    status: &'a StackStatus,
) -> Vec<&'a ContainerStatus> {
    let before = before.services.iter();
    let known: BTreeSet<_> = before
        .flat_map(|service| &service.containers)
        // In a crash loop the task exists before it starts, and may be seen running for a moment.
        .filter(|container| container.state >= TaskState::Running)
        .filter(|container| container.restarted_after.is_none())
        .map(|container| &container.task)
        .collect();
    status
        .services
        .iter()
        .filter(|service| is_in(scope, service))
        .flat_map(|service| {
            service
                .containers
                .iter()
                .filter(|it| !service.has_healthcheck || is_vouched_for_early(service, it))
        })
        .filter(|container| !known.contains(&container.task))
        .collect()
}

/// Returns whether an early probe has passed within a container's first second. An update waits for that
/// second itself.
fn is_vouched_for_early(service: &ServiceStatus, container: &ContainerStatus) -> bool {
    let after = container
        .health
        .as_ref()
        .and_then(|health| health.healthy_after);
    service.version <= 1 && after.is_some_and(|after| after < MIN_RUN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::tests::parse_stack;

    #[test]
    fn crash_looping_container_is_rechecked() {
        let running = parse_stack("web:running");
        let mut restarted = running.clone();
        restarted.services[0].containers[0].restarted_after = Some("exit code 1".to_owned());
        let looks_again = |before| !new_unchecked_containers(&[], before, &running).is_empty();
        let in_backoff = parse_stack("web:assigned");
        assert!(looks_again(&in_backoff));
        assert!(looks_again(&restarted));
        assert!(!looks_again(&running));
    }
}
