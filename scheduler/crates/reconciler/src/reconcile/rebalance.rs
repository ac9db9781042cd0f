//! Spreads running containers over the nodes again, after a node has returned or joined.
//!
//! ```text
//! `rebalance`, or a node has been available for a while ─► plan ─► stored with each service ─► executed
//! ```
//!
//! | module | decides |
//! |---|---|
//! | `obstacles` | which containers must stay |
//! | `plan` | which containers move where |
//! | `execute` | when a move starts, and how it ends |
//! | `outcome` | how the operation of a command ends |
//! | `automatic` | when to plan without a command |
//!
//! The moves are stored, so a new leader continues them, and a dry run shows the same ones.

mod automatic;
mod execute;
mod obstacles;
mod outcome;
mod plan;
mod status;

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::ServiceId;
use wharfie_model::rebalance::{MoveStage, Rebalance};
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

pub use self::automatic::forget_arrivals;
pub use self::outcome::open_moves;
use self::plan::{Cause, Plan};
pub use self::status::{
    MoveState, MoveStatus, RebalancePlan, RebalanceProgress, Stay, moves, progress,
};
use crate::state::{Change, Draft, State};

/// Plans the moves that are due, and advances all moves. Returns the time of the next step, if a
/// step is waiting on a timer.
pub(super) fn pass(draft: &mut Draft<'_>) -> Option<Timestamp> {
    let next_plan = automatic::pass(draft);
    let next_step = execute::pass(draft);
    outcome::pass(draft);
    [next_step, next_plan].into_iter().flatten().min()
}

/// Returns what [`start`] would do.
pub fn preview(state: &State, services: &[Arc<Service>]) -> RebalancePlan {
    Plan::of(state, services, &BTreeSet::new(), Cause::User).describe(state, services)
}

/// Plans and stores the moves of these services. A service that is being rebalanced keeps its moves.
pub fn start(draft: &mut Draft<'_>, services: &[Arc<Service>]) -> RebalancePlan {
    let plan = Plan::of(draft.state(), services, draft.suspects(), Cause::User);
    let described = plan.describe(draft.state(), services);
    for service in services.iter().filter(|it| !it.is_rebalancing()) {
        update(draft, &service.id, |it| it.failed_nodes.clear());
    }
    store(draft, plan, Cause::User);
    described
}

/// Keeps further moves from starting in a draft that is never committed, so that the preview of a
/// deployment does not show them as its own.
pub fn suspend(draft: &mut Draft<'_>) {
    if let Some(mut cluster) = draft.state().cluster.clone()
        && cluster.settings.rebalance_after().is_some()
    {
        Arc::make_mut(&mut cluster).settings.rebalance_after_millis = None;
        draft.push(Change::SetCluster(cluster));
    }
    for service in in_progress(draft.state()) {
        update(draft, &service.id, |rebalance| {
            rebalance.moves.retain(|it| it.stage != MoveStage::Planned);
        });
    }
}

/// Returns the services with a move that has yet to end.
fn in_progress(state: &State) -> Vec<Arc<Service>> {
    let services = state.unsettled_services();
    services.filter(|it| it.is_rebalancing()).cloned().collect()
}

fn store(draft: &mut Draft<'_>, plan: Plan, cause: Cause) {
    for (service, moves) in plan.moves {
        let failed = service.failed_targets().filter(|_| cause != Cause::User);
        let planned = Rebalance {
            version: service.version,
            revision: service.revision,
            is_automatic: cause != Cause::User,
            is_due: false,
            moves,
            failed_nodes: (failed.map(|(node, reason)| (node.clone(), reason.clone()))).collect(),
        };
        update(draft, &service.id, |rebalance| *rebalance = planned);
    }
}

/// Changes the record of a service, and writes its row only if that makes a difference.
fn update(draft: &mut Draft<'_>, id: &ServiceId, change: impl FnOnce(&mut Rebalance)) {
    let Some(service) = draft.state().service(id) else {
        return;
    };
    let before = service.rebalance.clone().unwrap_or_default();
    let mut after = before.clone();
    change(&mut after);
    if after != before {
        let mut changed = Service::clone(service);
        changed.rebalance = Some(after);
        draft.push(Change::SetService(Arc::new(changed)));
    }
}
