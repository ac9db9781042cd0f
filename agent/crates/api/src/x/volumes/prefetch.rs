//! Pulls the images of containers on their next node while they still run, so that their pause does not include it.

use std::collections::BTreeSet;
use std::sync::Arc;

use scheduler::assignment::spec_of;
use wharfie_model::id::NodeId;
use wharfie_model::task::{Task, TaskState};

use crate::Context;
use crate::error::EngineError;
use crate::x::delivery::prefetch;
use crate::x::image_resolution::images_of;

/// Fails if a running container could not start on the node.
pub(in crate::x) async fn images(
    context: &Context,
    tasks: &[Arc<Task>],
    to: &NodeId,
) -> Result<(), EngineError> {
    let (state, nodes) = (context.state(), BTreeSet::from([to.clone()]));
    let Some(node) = state.nodes.get(to).filter(|_| state.nodes.len() > 1) else {
        return Ok(());
    };
    for task in tasks {
        let Some(spec) = spec_of(&state, task) else {
            continue;
        };
        let stack = state
            .service_of(task)
            .and_then(|it| state.stacks.get(it.stack.as_ref()?));
        let logins = stack.map(|it| it.logins.clone()).unwrap_or_default();
        for (_, image) in images_of(&spec.name, &spec.container) {
            if let Some(error) = prefetch::to_nodes(context, &image, &logins, &nodes)
                .await
                .remove(to)
                && task.status.state == TaskState::Running
            {
                return Err(EngineError::Conflict(format!(
                    "node {} cannot get image {}, so nothing was moved: {error}",
                    node.name(),
                    image.image
                )));
            }
        }
    }
    Ok(())
}
