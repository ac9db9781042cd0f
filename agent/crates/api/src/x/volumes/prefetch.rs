//! Pulls the images of containers on their next node while they still run, so that their pause does not include it.

use std::sync::Arc;
use std::time::Duration;

use scheduler::assignment::spec_of;
use tokio::time::sleep;
use wharfie_api_types::x::host::ImagePrefetch;
use wharfie_distribution::puller::ImageRequest;
use wharfie_image::Platform;
use wharfie_model::container::PullPolicy;
use wharfie_model::id::NodeId;
use wharfie_model::task::{Task, TaskState};

use crate::endpoint::body::Json;
use crate::error::{EngineError, bad_request};
use crate::response::ApiResult;
use crate::{Context, proxy};

/// Well within the minute for which a grant lasts.
const GRANT_INTERVAL: Duration = Duration::from_secs(20);

/// Fails if a running container could not start on the node, unless a registry may still provide its image.
pub(super) async fn images(
    context: &Context,
    tasks: &[Arc<Task>],
    to: &NodeId,
) -> Result<(), EngineError> {
    let state = context.state();
    // An earlier release lacks the endpoints.
    let current = |node: &NodeId| {
        state
            .nodes
            .get(node)
            .filter(|it| it.description.supports_failover)
    };
    for task in tasks {
        if let (Some(from), Some(spec)) = (&task.node, spec_of(&state, task))
            && let (Some(_), Some(node)) = (current(from), current(to))
            && let Some(pin) = spec.container.pin.clone()
        {
            let request = ImagePrefetch {
                node: to.clone(),
                image: spec.container.image.clone(),
                pin,
                platform: spec.container.platform.clone(),
            };
            if let Err(error) = transfer(context, from, &request).await {
                if request.pin.digest.is_none() && task.status.state == TaskState::Running {
                    return Err(EngineError::Conflict(format!(
                        "node {} cannot get image {}, so nothing was moved: {error}",
                        node.name(),
                        request.image
                    )));
                }
                tracing::info!(%error, image = request.image, "cannot pull an image ahead of a move");
            }
        }
    }
    Ok(())
}

async fn transfer(
    context: &Context,
    from: &NodeId,
    request: &ImagePrefetch,
) -> Result<(), EngineError> {
    let target = |node| proxy::node_target(context, &context.state(), node);
    let mut pulled = Box::pin(async {
        match target(&request.node) {
            Some(target) => {
                proxy::post_job(context, &target, "/x/host/images/prefetch", request).await
            }
            None => pull(context, request).await.map(drop),
        }
    });
    loop {
        grant(context, request);
        if let Some(target) = target(from) {
            proxy::post_json::<()>(context, &target, "/x/host/images/grant", request).await?;
        }
        tokio::select! {
            result = &mut pulled => return result,
            () = sleep(GRANT_INTERVAL) => {}
        }
    }
}

/// `POST /x/host/images/grant`
pub(in crate::x) fn grant(context: &Context, request: &ImagePrefetch) -> Json<()> {
    context
        .puller
        .peer_images()
        .grant(request.node.clone(), request.pin.id.clone());
    Json(())
}

/// `POST /x/host/images/prefetch`
pub(in crate::x) async fn pull(context: &Context, request: &ImagePrefetch) -> ApiResult<Json<()>> {
    let platform = request
        .platform
        .as_deref()
        .map(str::parse::<Platform>)
        .transpose();
    let platform = platform.map_err(|error| bad_request(error.to_string()))?;
    let image = ImageRequest {
        image: &request.image,
        platform: platform.as_ref(),
        policy: PullPolicy::Never,
        pin: Some(&request.pin),
        login: None,
    };
    context.puller.ensure(image).await?;
    Ok(Json(()))
}
