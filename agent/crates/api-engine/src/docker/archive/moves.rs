//! Keeps `cp` from reporting success for files that a volume move leaves behind.
//!
//! A move stops the containers, but files can be copied into a stopped container too. Only managers
//! know about moves, so the check surrounds the forwarding of a request to the container's node.

use scheduler::reconcile::volume_copies;
use scheduler::state::State;
use wharfie_model::copies::CopyKind;
use wharfie_model::task::Task;
use wharfie_model::volume::Volume;

use crate::Context;
use crate::docker::lookup;
use crate::error::EngineError;
use crate::response::ApiResult;

/// Runs an upload to a container, and fails if it overlaps with a move of one of its volumes.
pub async fn unless_moving(
    context: &Context,
    name: &str,
    upload: impl Future<Output = ApiResult>,
) -> ApiResult {
    let before = context.state();
    let task = lookup::container(&before, name)?.task;
    check(&task, &before, &before)?;
    let response = upload.await;
    // A move is also the better explanation of a failure.
    check(&task, &before, &context.state())?;
    response
}

fn check(task: &Task, before: &State, now: &State) -> Result<(), EngineError> {
    for (name, volume) in &now.volumes {
        let earlier = before.volumes.get(name).and_then(|volume| volume.node());
        let has_moved = earlier.is_some() && earlier != volume.node();
        if (has_moved || is_leaving(volume, task)) && volume_copies::mounts(before, task, name) {
            return Err(EngineError::Conflict(format!(
                "container {} is moving to another node with volume {name}: copy the files again after the move",
                task.name
            )));
        }
    }
    Ok(())
}

/// Returns whether the volume is being moved, or has moved ahead of the task. A container follows
/// only after the last of its volumes.
fn is_leaving(volume: &Volume, task: &Task) -> bool {
    let has_old_copy = volume
        .copies
        .any(|kind| matches!(kind, CopyKind::Predecessor | CopyKind::Obsolete));
    volume
        .copy_target()
        .is_some_and(|to| volume.node() != Some(to))
        || has_old_copy && task.node.as_ref() != volume.node() && !volume.copies.has_several()
}
