//! Keeps a container with its own host ports on its node during an update.
//!
//! A port from a range, or with `mode: host`, is published only on the container's node. Its clients
//! know that node's address, and would be cut off if the new version ran on another node. The same applies to anything
//! else that a container takes from its host, even if its constraints allow several nodes.

use wharfie_model::container::{PublishMode, PublishedPort};
use wharfie_model::id::NodeId;
use wharfie_model::service::ServiceSpec;
use wharfie_model::task::Task;

use crate::state::State;
use crate::state::specs::spec_of;

/// Returns the node of the container that a task updates, if both publish the same port there or are tied to their host.
/// Returns `None` if the update changes the placement, because the user may want them to move.
pub(super) fn former_node<'a>(
    state: &'a State,
    spec: &ServiceSpec,
    task: &Task,
) -> Option<&'a NodeId> {
    let is_own =
        |port: &&PublishedPort| port.mode == PublishMode::Host || port.host_range().is_some();
    let mut ports = spec.container.ports.iter().filter(is_own).peekable();
    let is_tied = spec.container.host_tie().is_some();
    if !is_tied {
        ports.peek()?;
    }
    let former = state.service_tasks(&task.service).rfind(|other| {
        other.slot == task.slot && other.container != task.container && other.node.is_some()
    })?;
    let former_spec = spec_of(state, former)?;
    let stays = former.version != task.version
        && former_spec.placement == spec.placement
        && (is_tied && former_spec.container.host_tie().is_some()
            || ports.any(|port| former_spec.container.ports.contains(port)));
    former.node.as_ref().filter(|_| stays)
}
