//! The records of a stack's deployments.

use std::sync::Arc;

use wharfie_model::deployment::Deployment;

use crate::state::{Change, Draft, State};

/// Forgets the snapshots of a volume that moves. Its former node deletes them.
pub(crate) fn forget_snapshots(draft: &mut Draft<'_>, volume: &str) {
    let deployments = draft
        .state()
        .deployments
        .values()
        .filter(|it| it.snapshots.contains_key(volume));
    for mut deployment in Vec::from_iter(deployments.cloned()) {
        Arc::make_mut(&mut deployment).snapshots.remove(volume);
        draft.push(Change::SetDeployment(deployment));
    }
}

/// Returns a stack's recorded deployments, oldest first.
pub fn deployments<'a>(
    state: &'a State,
    stack: &'a str,
) -> impl Iterator<Item = &'a Arc<Deployment>> {
    let keys = Deployment::key(stack, 0)..=Deployment::key(stack, u64::MAX);
    let rows = state.deployments.range(keys);
    rows.filter(move |deployment| deployment.stack == stack)
}
