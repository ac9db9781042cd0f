//! What a new container takes over from the one that it replaces: its anonymous volumes, their node, its host name
//! and its host ports. Its addresses follow when it starts: see [`reuse`](crate::reconcile::allocate::reuse).
//!
//! Only a node knows whether an image declares volumes, and it reports that after it has prepared the
//! container. A successor that was created before the report may therefore [lack](lacks_data) the
//! volumes. It is then created again.

use std::collections::BTreeMap;

use wharfie_model::container::NetworkMode;
use wharfie_model::fencing::Autonomy;
use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::service::{AnonymousVolumes, Service};
use wharfie_model::task::{DesiredState, Task, TaskState, TaskStatus, WaitsFor};
use wharfie_model::time::Timestamp;

use super::roles::owner;
use super::runs::was_prepared;
use crate::reconcile::data::{self, Access};
use crate::state::{Draft, State, is_on_node};

/// Returns the first run of a new container, which is not in the state yet: pass it to [`fill`](super::fill) or
/// [`request_successor`](super::request_successor). `node` is the fixed node of the slot.
pub fn new_container(
    draft: &mut Draft<'_>,
    service: &Service,
    slot: u32,
    replaces: Option<&Task>,
    node: Option<&NodeId>,
) -> Task {
    let source = replaces.filter(|old| are_passed_on(service, old));
    let heir_of = source.filter(|old| data::keeps_anonymous_volumes(service, old));
    let has_local_data = |old: &&Task| {
        data::is_named_after_node(&service.spec) && is_on_node(old)
            || data::stays_for_joiner(draft.state(), service, old)
    };
    let stays_with = heir_of.or_else(|| replaces.filter(has_local_data));
    let mut status = TaskStatus::new(TaskState::New, draft.now, "created");
    status.anonymous_volumes = heir_of.is_some();
    status.anonymous_mounts = heir_of.and_then(|old| old.status.anonymous_mounts.clone());
    let mut former_ports = replaces.map(Task::ports_to_keep).unwrap_or_default();
    let ports = &service.spec.container.ports;
    former_ports.retain(|key, _| ports.iter().any(|port| port.key() == *key));
    Task {
        id: draft.task_id(),
        container: draft.container_id(),
        service: service.id.clone(),
        slot,
        name: service.container_name(slot),
        version: service.version,
        node: node.or_else(|| stays_with?.node.as_ref()).cloned(),
        desired: DesiredState::Running,
        stop: None,
        status,
        attachments: Vec::new(),
        resources: BTreeMap::new(),
        waits_for: WaitsFor::Dependencies,
        replaces: source.and_then(|old| holder(draft.state(), old)),
        inherited_hostname: inherited_hostname(draft.state(), service, slot, heir_of.is_some()),
        former_ports,
        failures: 0,
        restarts: 0,
        failed_nodes: 0,
        autonomy: Autonomy::Full,
        stopped_as_unhealthy: None,
        start_after: Timestamp::EPOCH,
        created_at: draft.now,
        container_created_at: draft.now,
    }
}

/// Returns the host name of a slot's owner, if the next container gets data that may be stored under that name.
fn inherited_hostname(
    state: &State,
    service: &Service,
    slot: u32,
    has_anonymous_volumes: bool,
) -> Option<Box<str>> {
    let (owner, container) = (owner(state, service, slot)?, &service.spec.container);
    let stack = service.stack.as_deref().unwrap_or_default();
    let has_data =
        has_anonymous_volumes || !data::mounted(stack, container, Access::Write).is_empty();
    let is_named_after_id = container.hostname.is_none()
        && matches!(
            container.network,
            NetworkMode::Attached(_) | NetworkMode::None
        );
    let own = || owner.container.short().into();
    (has_data && is_named_after_id).then(|| owner.inherited_hostname.clone().unwrap_or_else(own))
}

/// Returns whether the next container takes over this one's volumes. `--renew-anon-volumes` applies
/// to one update, not to later replacements within its version.
pub(super) fn are_passed_on(service: &Service, old: &Task) -> bool {
    service.anonymous_volumes == AnonymousVolumes::TakeOver || old.version == service.version
}

/// Returns whether a successor would not have the owner's anonymous volumes.
pub(super) fn lacks_data(state: &State, service: &Service, owner: &Task, successor: &Task) -> bool {
    let is_elsewhere = owner.node.is_some() && successor.node != owner.node;
    data::keeps_anonymous_volumes(service, owner)
        && are_passed_on(service, owner)
        && (is_elsewhere || successor.replaces != holder(state, owner))
}

/// Returns the container that has the anonymous volumes of this one. A container that was never prepared
/// has not taken them over.
fn holder(state: &State, task: &Task) -> Option<ContainerId> {
    // The state forgets early runs, but keeps a replaced container until its successor is prepared.
    let is_first_run = task.created_at == task.container_created_at;
    let still_has = |old: &ContainerId| {
        !was_prepared(state, task) && (is_first_run || state.container(old).is_some())
    };
    // A run that waits for a drained node is not on it, but its container and the volumes are.
    let exists = is_on_node(task) || task.status.anonymous_volumes;
    let own = || exists.then(|| task.container.clone());
    task.replaces.clone().filter(still_has).or_else(own)
}
