//! Passes the addresses of a container on to the container that replaces it.
//!
//! ```text
//! stop-first:   new is prepared (.3) ─► old has exited (.2) ─► new starts with .2
//! start-first:  new starts with .3 alongside old (.2); .2 then becomes [spare](super::spare)
//! no old task:  new starts with the lease of its name, if there is one
//! ```
//!
//! Addresses change hands only in the decision that starts the new container, so that two containers never share one.

use std::sync::Arc;

use wharfie_model::lease::Lease;
use wharfie_model::network::{Attachment, Network, mac_of};
use wharfie_model::task::{DesiredState, Task, TaskState};

use super::pool::{Addresses, Pool};
use super::{lease, requested_by, spare};
use crate::reconcile::slot;
use crate::state::{Draft, State};

/// Gives a prepared container that is about to start the former addresses of its slot or its name.
pub(crate) fn before_start(draft: &mut Draft<'_>, task: &Task) {
    let state = draft.state();
    let (Some(service), Some(task)) = (state.service_of(task), state.tasks.get(&task.id)) else {
        return;
    };
    // Clients already know the addresses of a container that has run.
    if slot::has_container_run(state, task) {
        return;
    }
    let mut pool = Pool::default();
    let mut attachments = task.attachments.clone();
    for attachment in &mut attachments {
        let Some(network) = state.networks.get(&attachment.network) else {
            continue;
        };
        let mut requested = requested_by(service, task).iter();
        let request = requested.find(|request| request.network == network.spec.name);
        let former = former_addresses(state, network, task)
            .filter(|(address, _)| *address != attachment.address);
        if let Some(request) = request.filter(|request| !request.has_fixed_address())
            && let Some(former) = former
            && let Some((address, ipv6)) =
                pool.reuse(state, network, former, (task.service.clone(), task.slot))
        {
            attachment.address = address;
            attachment.ipv6 = ipv6;
            attachment.mac = (request.mac_address.clone()).unwrap_or_else(|| mac_of(address));
        }
    }
    if attachments != task.attachments {
        let task = Task {
            attachments,
            ..Task::clone(task)
        };
        detach_predecessors(draft, &task);
        slot::amend(draft, task);
    }
}

/// Returns the addresses of the slot's previous container, or otherwise the lease for the
/// container's name. Returns `None` while another container in the slot may be running.
pub(super) fn former_addresses(state: &State, network: &Network, task: &Task) -> Option<Addresses> {
    // An orphaned container may still run, cut off with its node. Its address is needed only without a virtual IP.
    let has_virtual_ip = || {
        let service = state.service_of(task);
        service.is_some_and(|service| service.virtual_addresses.contains_key(&network.id))
    };
    let may_run = |other: &Arc<Task>| {
        !has_ended(other) || other.status.state == TaskState::Orphaned && has_virtual_ip()
    };
    // A successor that awaits its turn is not in the way of its owner, but keeps its own addresses.
    let (waiting, others): (Vec<_>, Vec<_>) = predecessors(state, task).partition(|other| {
        other.desired == DesiredState::Ready
            && !has_ended(other)
            && slot::is_successor(state, other)
    });
    if others.iter().any(|other| may_run(other)) {
        return None;
    }
    let attached = others.iter().filter_map(|other| {
        let mut attachments = other.attachments.iter();
        let attachment = attachments.find(|attachment| attachment.network == network.id)?;
        Some((slot::has_container_run(state, other), attachment))
    });
    let leased = |lease: &Lease| (lease.address, lease.ipv6);
    let of_service = || lease::find_for_only_replica(state, network, task).map(leased);
    let former = match attached.max_by_key(|(has_run, _)| *has_run) {
        Some((true, known)) => Some((known.address, known.ipv6)),
        Some((false, unused)) => of_service().or(Some((unused.address, unused.ipv6))),
        None => {
            of_service().or_else(|| lease::find_for_container(state, network, task).map(leased))
        }
    };
    let mut taken = waiting.iter().flat_map(|other| &other.attachments);
    former.filter(|(address, _)| {
        !taken.any(|own| own.network == network.id && own.address == *address)
    })
}

/// Returns whether a run has exited, or was stopped before it reached a node.
fn has_ended(task: &Task) -> bool {
    task.status.state.is_terminal() || task.desired > DesiredState::Running && !slot::is_live(task)
}

/// Detaches the [ended](has_ended) containers whose addresses a task has taken over. They get new
/// addresses if they run again.
pub(super) fn detach_predecessors(draft: &mut Draft<'_>, task: &Task) {
    let is_taken = |old: &Attachment| task.has_address(old);
    let detached: Vec<Arc<Task>> = predecessors(draft.state(), task)
        .filter(|other| has_ended(other) && other.attachments.iter().any(is_taken))
        .cloned()
        .collect();
    for old in detached {
        // The task may be dropped before it starts, and the slot must keep the addresses.
        spare::record(draft, &old);
        slot::amend(
            draft,
            Task {
                attachments: Vec::new(),
                ..Task::clone(&old)
            },
        );
    }
}

/// Returns the tasks of the other containers in a task's slot, oldest first.
pub(super) fn predecessors<'a>(
    state: &'a State,
    task: &'a Task,
) -> impl Iterator<Item = &'a Arc<Task>> {
    // The usual case needs no search: each slot has one task.
    let has_others = state.slots(&task.service).len() < state.tasks_of(&task.service).len();
    let tasks = has_others.then(|| state.service_tasks(&task.service));
    (tasks.into_iter().flatten())
        .filter(|other| other.slot == task.slot && other.container != task.container)
}
