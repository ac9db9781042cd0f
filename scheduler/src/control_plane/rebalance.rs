//! `rebalance`: selects the services whose containers are [spread again](crate::reconcile::rebalance).

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::service::Service;

use super::error::CommandError;
use super::services;
use crate::reconcile::rebalance::{self, RebalancePlan};
use crate::state::State;

/// Returns what `rebalance` would do.
///
/// # Errors
///
/// Returns [`CommandError`] for an unknown stack or service.
pub fn preview_rebalance(state: &State, targets: &[String]) -> Result<RebalancePlan, CommandError> {
    Ok(rebalance::preview(state, &select(state, targets)?))
}

/// Returns each of the selected services once, in an order that does not depend on the targets.
pub(super) fn select(state: &State, targets: &[String]) -> Result<Vec<Arc<Service>>, CommandError> {
    if targets.is_empty() {
        return Ok(state.services.values().cloned().collect());
    }
    let mut selected = BTreeMap::new();
    for target in targets {
        let found = match target.split_once('/') {
            Some((stack, name)) => services::find(state, stack, &[name.to_owned()])?,
            None => services::find(state, target, &[])?,
        };
        selected.extend(found.into_iter().map(|it| (it.id.clone(), it)));
    }
    Ok(selected.into_values().collect())
}
