//! Finds the updates that fail even if every container works, because a new one has no node.
//!
//! Nothing is decided here: the real passes have placed the containers, or refused to.

use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::Service;

use super::difference::differences;
use super::{Action, Plan, is_refused, running, slots};
use crate::state::State;

/// Marks the updates that fail, given the states before the command, right after it, and at the
/// end.
pub(super) fn add(plan: &mut Plan, before: &State, commanded: &State, after: &State) {
    for service in &mut plan.services {
        let [Some(old), Some(wanted), Some(last)] =
            [before, commanded, after].map(|state| state.service_named(&plan.stack, &service.name))
        else {
            continue;
        };
        let Some(failure) = failure(wanted, after, last) else {
            continue;
        };
        let (mut gone, remaining) = (running(before, old), running(after, last));
        gone.retain(|id, _| !remaining.contains_key(id));
        service.containers_replaced = slots(&gone).intersection(&slots(&remaining)).count();
        if service.containers_replaced == 0 {
            service.replacement = None;
        }
        // After an automatic rollback, the last state no longer shows what was attempted.
        let attempted = differences(
            &old.spec,
            &wanted.spec,
            &super::difference::mask_of(before, old),
        );
        if !attempted.is_empty() {
            service.differences = attempted;
        }
        service.action = Action::Replace;
        service.failure = Some(failure);
    }
}

/// Describes how the rollout of `wanted` fails, given the service at the end.
fn failure(wanted: &Service, after: &State, last: &Service) -> Option<String> {
    match (wanted.rollout.phase, last.rollout.phase) {
        (
            RolloutPhase::Updating,
            RolloutPhase::RollingBack | RolloutPhase::RolledBack | RolloutPhase::RollbackPaused,
        ) => Some(format!(
            "it is rolled back, because {}",
            last.rollout.reason
        )),
        (RolloutPhase::Updating | RolloutPhase::RollingBack, _) => {
            let containers = running(after, last);
            let mut refused =
                (containers.values()).filter(|new| new.version == last.version && is_refused(new));
            let kept = refused.find_map(|new| {
                let mut others = containers.values();
                others.find(|old| old.slot == new.slot && old.version != new.version)
            })?;
            Some(format!(
                "{} keeps its current version, because no node can run its replacement",
                kept.name
            ))
        }
        _ => None,
    }
}
