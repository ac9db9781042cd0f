//! Pulls the images of containers on their next node while they still run, so that their pause does not include it.

use std::sync::Arc;
use std::time::Duration;

use scheduler::assignment::spec_of;
use tokio::time::sleep;
use wharfie_api_types::x::host::ImagePrefetch;
use wharfie_distribution::puller::ImageRequest;
use wharfie_model::container::PullPolicy;
use wharfie_model::id::NodeId;
use wharfie_model::task::Task;

use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::response::ApiResult;
use crate::{Context, proxy};

/// Well within the minute for which a grant lasts.
const GRANT_INTERVAL: Duration = Duration::from_secs(20);

/// Failures are only logged: the node may still get an image from its registry.
pub(super) async fn images(context: &Context, tasks: &[Arc<Task>], to: &NodeId) {
    let state = context.state();
    for task in tasks {
        if let (Some(from), Some(spec)) = (&task.node, spec_of(&state, task))
            && let Some(pin) = spec.container.pin.clone()
        {
            let request = ImagePrefetch {
                node: to.clone(),
                image: spec.container.image.clone(),
                pin,
            };
            if let Err(error) = transfer(context, from, &request).await {
                tracing::info!(%error, image = request.image, "cannot pull an image ahead of a move");
            }
        }
    }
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
    let image = ImageRequest {
        image: &request.image,
        platform: None,
        policy: PullPolicy::Never,
        pin: Some(&request.pin),
        login: None,
    };
    context.puller.ensure(image).await?;
    Ok(Json(()))
}
