//! Delays the API until the state reflects the containers that exited while the node was down.
//!
//! After a reboot, the state still says "running". An `up` that starts the node would find nothing
//! to do and succeed with nothing running. Meanwhile, clients wait in the socket's backlog.

use std::time::Duration;

use wharfie_model::node::Role;
use wharfie_model::task::TaskState;
use wharfie_runtime::Phase;

use super::Context;
use super::docker::lifecycle::wait_for_state;

/// The node reports within milliseconds, unless its disk is full.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for the node's first report. Returns immediately on a node that depends on other managers,
/// because they may be down and its API must still respond.
pub(super) async fn wait_for_first_report(context: &Context) {
    let state = context.state();
    let has_other_managers =
        (state.nodes.values()).any(|node| node.role == Role::Manager && node.id != context.node);
    if has_other_managers || context.membership.role() == Some(Role::Worker) {
        return;
    }
    let mut ended = Vec::new();
    for task in state.node_tasks(&context.node) {
        if task.status.state == TaskState::Running {
            match context.containers.observe(&task.container).await {
                Ok(Some(observed)) if !matches!(observed.phase, Phase::Ended(_)) => {}
                Ok(_) => ended.push(&task.id),
                Err(error) => {
                    tracing::warn!(container = %task.container, %error, "cannot check whether a container is running");
                }
            }
        }
    }
    let reported = wait_for_state(context, |state| {
        let mut tasks = ended.iter().filter_map(|id| state.tasks.get(*id));
        (tasks.all(|task| task.status.state.is_terminal())).then_some(())
    });
    if tokio::time::timeout(REPORT_TIMEOUT, reported)
        .await
        .is_err()
    {
        tracing::warn!("the state still shows exited containers as running");
    }
}
