//! Replaces a network whose definition has changed, since the kernel cannot change one that is in
//! use.
//!
//! ```text
//! old network ─► no new attachments ─► all its tasks end ─► new network ─► tasks run again
//! ```
//!
//! The successor is planned up front and stored in the old network's row. Another leader can
//! therefore continue the replacement, and a replacement that cannot succeed is rejected before it
//! starts. `reconcile` performs the last two steps.

use std::sync::Arc;

use wharfie_model::id::NetworkId;
use wharfie_model::network::{Network, NetworkSpec};
use wharfie_model::service::Service;
use wharfie_model::task::{DesiredState, StopRequest, Task, WaitsFor};

use super::resource;
use crate::control_plane::error::CommandError;
use crate::reconcile::slot::{self, RerunCause};
use crate::state::{Change, Draft, State};

/// Starts the replacement, and stops the stack's containers on the network.
pub(super) fn replace(
    draft: &mut Draft<'_>,
    stack: &str,
    network: &Network,
    spec: &NetworkSpec,
    difference: &'static str,
) -> Result<(), CommandError> {
    let users = foreign_users(draft.state(), stack, &network.id);
    if !users.is_empty() {
        return Err(CommandError::NetworkChanged {
            network: spec.name.clone(),
            difference: difference.into(),
            users,
        });
    }
    let successor = resource::plan_network(
        draft,
        Some(stack.to_owned()),
        spec.clone(),
        Some(&network.id),
    )?;
    let mut leaving = network.clone();
    leaving.removing = true;
    leaving.successor = Some(Box::new(successor));
    draft.push(Change::SetNetwork(Arc::new(leaving)));
    let attached: Vec<Arc<Task>> = draft
        .state()
        .tasks
        .values()
        .filter(|task| slot::is_live(task) && is_attached(task, &network.id))
        .cloned()
        .collect();
    for task in attached {
        restart(draft, &task);
    }
    Ok(())
}

fn is_attached(task: &Task, network: &NetworkId) -> bool {
    let mut attachments = task.attachments.iter();
    attachments.any(|attachment| attachment.network == *network)
}

/// Returns the services and containers on the network that do not belong to the stack. The stack's
/// deployment must not stop them.
fn foreign_users(state: &State, stack: &str, network: &NetworkId) -> Vec<String> {
    let is_foreign = |service: &&Arc<Service>| {
        let of_stack = service.stack.as_deref() == Some(stack) && !service.is_standalone();
        let mut tasks = state.service_tasks(&service.id);
        !of_stack && tasks.any(|task| slot::is_live(task) && is_attached(task, network))
    };
    let services = state.services.values().filter(is_foreign);
    services.map(|service| service.to_string()).collect()
}

/// Keeps the container, and attaches it to the new network at its next run.
fn restart(draft: &mut Draft<'_>, task: &Task) {
    if task.desired < DesiredState::Shutdown {
        let cause = RerunCause::User(WaitsFor::UnfailedDependencies);
        slot::interrupt(
            draft,
            task,
            &StopRequest::default(),
            cause,
            "its network is replaced",
        );
    }
}
