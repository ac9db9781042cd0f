//! Holds back requests that need to know where data is, until the workers of a restored cluster have reported.

use std::time::Duration;

use scheduler::reconcile::data::awaited;
use scheduler::state::State;
use wharfie_model::node::NodeState;
use wharfie_sys::clock::wall_time;

use crate::Context;
use crate::docker::lifecycle::wait_for_state;
use crate::error::EngineError;

/// Fails if a worker has not reported its data since `cluster restore`: new containers would start without that data.
pub(super) async fn wait_for_restored_workers(context: &Context) -> Result<(), EngineError> {
    // A worker has to be contacted, and to stop the containers that the backup does not have.
    const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
    let is_decided = |state: &State| {
        let is_recent =
            (state.restored_at).is_some_and(|at| wall_time().since(at) < REPORT_TIMEOUT);
        awaited::node(state).is_none_or(|node| !is_recent && node.state() != NodeState::Ready)
    };
    let decided = wait_for_state(context, |state| is_decided(state).then_some(()));
    if let Ok(decided) = tokio::time::timeout(REPORT_TIMEOUT, decided).await {
        decided?;
    }
    let state = context.state();
    let Some(node) = awaited::node(&state).map(|node| node.name()) else {
        return Ok(());
    };
    Err(EngineError::Conflict(format!(
        "node {node} has not reported its data since the restore, and may have newer data than the backup: start that node, or remove it with `wharfie node rm --force {node}`. {}",
        awaited::REJOIN_HINT
    )))
}
