//! `GET /x/stacks/{name}/watch`: a stack's status, initially and after each change.
//!
//! Each line is a complete status, so simultaneous changes are coalesced into one line, and a slow
//! client gets fewer lines rather than stale ones.

mod node_activity;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use scheduler::state::State;
use scheduler::status::{self, StackStatus};
use tokio::time::{Instant, sleep_until};
use wharfie_model::scope::StackScope;
use wharfie_sys::tasks;

use crate::Context;

pub(super) use self::node_activity::host_activity;
use self::node_activity::{RemoteActivity, add_activity};
use crate::endpoint::body::{Json, Lines};
use crate::request::ApiRequest;
use crate::typed::{self, LineSender};

/// Changes within this interval are coalesced into one line.
const COALESCE_INTERVAL: Duration = Duration::from_millis(10);

/// Coalescing time per node. In a large cluster the state changes constantly, mostly for other
/// stacks, and computing a status takes longer.
const COALESCE_INTERVAL_PER_NODE: Duration = Duration::from_micros(100);

/// Interval between progress checks while pulls are in flight.
const PULL_INTERVAL: Duration = Duration::from_millis(100);

/// Delay of a line in which only the revision differs.
const REVISION_INTERVAL: Duration = Duration::from_millis(250);

/// `GET /x/stacks/{name}/watch`
pub(super) fn watch(context: Arc<Context>, request: &ApiRequest, name: &str) -> Lines<StackStatus> {
    let (body_tx, response) = typed::lines();
    let scope = request.scope().cloned();
    tasks::spawn(send_changes(context, name.to_owned(), scope, body_tx));
    response
}

/// `GET /x/stacks/{name}`
pub(super) async fn status(
    context: &Context,
    request: &ApiRequest,
    name: &str,
) -> Json<StackStatus> {
    let mut status = stack_status(context, &context.state(), name).await;
    if request.scope().is_some() {
        hide_other_stacks(&mut status);
    }
    Json(status)
}

/// Nodes report their pulls and removals for all stacks together.
fn hide_other_stacks(status: &mut StackStatus) {
    let services = &status.services;
    (status.pulls).retain(|pull| services.iter().any(|service| service.image == pull.image));
    status.removing_networks.clear();
}

/// Returns a stack's committed status plus this node's current activity for it.
async fn stack_status(context: &Context, state: &State, name: &str) -> StackStatus {
    let mut status = status::of(state, name);
    let activity = node_activity::of_this_node(context, state, name).await;
    add_activity(activity, &mut status);
    status
}

async fn send_changes(
    context: Arc<Context>,
    name: String,
    scope: Option<StackScope>,
    body_tx: LineSender<StackStatus>,
) {
    let mut states = context.watch();
    let mut operation_errors = context.operation_errors.clone();
    let mut raft_status = context.manager.raft_status();
    let mut remote_activity = RemoteActivity::subscribe(&context, &name);
    let mut sent: Option<(StackStatus, Instant)> = None;
    loop {
        let state = states.borrow_and_update().clone();
        let mut status = stack_status(&context, &state, &name).await;
        remote_activity.add_to(&state, &mut status);
        if scope.is_some() {
            hide_other_stacks(&mut status);
        }
        let suspects = raft_status.borrow_and_update().suspects.clone();
        remote_activity.add_unresponsive_nodes(&state, &suspects, &mut status);
        status.has_down_nodes |= !suspects.is_empty();
        let coalesce = COALESCE_INTERVAL.max(COALESCE_INTERVAL_PER_NODE * state.nodes.len() as u32);
        drop(state);
        let now = Instant::now();
        if must_send(sent.as_ref(), &mut status, now) {
            if body_tx.send(&status).await.is_err() {
                return;
            }
            sent = Some((status.clone(), now));
        }
        let next_check = match &sent {
            _ if !status.removing_networks.is_empty() => Some(now + COALESCE_INTERVAL),
            _ if !status.operation_errors.is_empty() => Some(now + REVISION_INTERVAL),
            _ if !status.pulls.is_empty() => Some(now + PULL_INTERVAL),
            Some((last, at)) if last.revision < status.revision => Some(*at + REVISION_INTERVAL),
            _ => None,
        };
        tokio::select! {
            Ok(()) = operation_errors.changed() => {}
            () = remote_activity.changed() => {}
            Ok(()) = raft_status.changed() => {}
            changed = states.changed() => match changed {
                Ok(()) => tokio::time::sleep(coalesce).await,
                Err(_) => return,
            },
            () = sleep_until(next_check.unwrap_or(now)), if next_check.is_some() => {}
            () = body_tx.closed() => return,
        }
    }
}

/// Returns whether the status differs from the last one sent. If only the revision differs, the
/// status is delayed by [`REVISION_INTERVAL`].
fn must_send(
    sent: Option<&(StackStatus, Instant)>,
    status: &mut StackStatus,
    now: Instant,
) -> bool {
    let Some((last, sent_at)) = sent else {
        return true;
    };
    let is_due = last.revision < status.revision && now - *sent_at >= REVISION_INTERVAL;
    let revision = mem::replace(&mut status.revision, last.revision);
    let differs = status != last;
    status.revision = revision;
    differs || is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_revision_is_delayed() {
        let sent = (StackStatus::default(), Instant::now());
        let mut status = StackStatus {
            revision: 1,
            ..StackStatus::default()
        };
        assert!(!must_send(Some(&sent), &mut status, sent.1));
        assert!(must_send(
            Some(&sent),
            &mut status,
            sent.1 + REVISION_INTERVAL
        ));
        status.has_pending_deployment = true;
        assert!(must_send(Some(&sent), &mut status, sent.1));
        assert_eq!(status.revision, 1);
    }
}
