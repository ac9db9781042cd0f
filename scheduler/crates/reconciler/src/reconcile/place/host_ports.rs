//! Keeps a container with its own host ports on its node during an update.
//!
//! A port from a range, or with `mode: host`, is published only on the container's node. Its clients
//! know that node's address, and would be cut off if the new version ran on another node.

use wharfie_model::container::{PublishMode, PublishedPort};
use wharfie_model::id::NodeId;
use wharfie_model::service::ServiceSpec;
use wharfie_model::task::Task;

use crate::state::State;
use crate::state::specs::spec_of;

/// Returns the node of the container that a task updates, if both publish the same port there.
/// Returns `None` if the update changes the placement, because the user may want them to move.
pub(super) fn former_node<'a>(
    state: &'a State,
    spec: &ServiceSpec,
    task: &Task,
) -> Option<&'a NodeId> {
    let is_own =
        |port: &&PublishedPort| port.mode == PublishMode::Host || port.host_range().is_some();
    let mut ports = spec.container.ports.iter().filter(is_own).peekable();
    ports.peek()?;
    let former = state.service_tasks(&task.service).rfind(|other| {
        other.slot == task.slot && other.container != task.container && other.node.is_some()
    })?;
    let former_spec = spec_of(state, former)?;
    let stays = former.version != task.version
        && former_spec.placement == spec.placement
        && ports.any(|port| former_spec.container.ports.contains(port));
    former.node.as_ref().filter(|_| stays)
}
