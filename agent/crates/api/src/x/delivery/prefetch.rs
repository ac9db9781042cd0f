//! Makes nodes pull an image before they have a container that needs it.
//!
//! ```text
//! all nodes try the other nodes ─► none has it: one node pulls from the registry ─► the rest try again
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use wharfie_api_types::x::host::ImagePrefetch;
use wharfie_distribution::puller::ImageRequest;
use wharfie_image::Platform;
use wharfie_model::cluster::Secret;
use wharfie_model::container::{ContainerSpec, PullPolicy};
use wharfie_model::id::NodeId;
use wharfie_model::image::registry_of;
use wharfie_model::node::Role;

use crate::endpoint::body::Json;
use crate::error::{EngineError, bad_request};
use crate::response::ApiResult;
use crate::x::login;
use crate::{Context, proxy};

/// Well within the minute for which a grant lasts.
const GRANT_INTERVAL: Duration = Duration::from_secs(20);
const GRANT_TIMEOUT: Duration = Duration::from_secs(3);

/// Brings a container's pinned image to some nodes. Returns the error of each node that does not have it then.
pub(in crate::x) async fn to_nodes(
    context: &Context,
    spec: &ContainerSpec,
    logins: &BTreeMap<String, Secret>,
    nodes: &BTreeSet<NodeId>,
) -> BTreeMap<NodeId, EngineError> {
    let Some(pin) = &spec.pin else {
        return BTreeMap::new();
    };
    let attempt = |nodes: Vec<NodeId>, may_use_registry| async move {
        let results = nodes.into_iter().map(|node| async move {
            let request = ImagePrefetch {
                node,
                image: spec.image.clone(),
                pin: pin.clone(),
                platform: spec.platform.clone(),
                may_use_registry,
                login: logins.get(registry_of(&spec.image)).cloned(),
            };
            let error = transfer(context, &request).await.err()?;
            Some((request.node, error))
        });
        BTreeMap::from_iter(join_all(results).await.into_iter().flatten())
    };
    let failed = attempt(nodes.iter().cloned().collect(), false).await;
    if spec.pull_policy == PullPolicy::Never {
        return failed;
    }
    let (mut rest, mut errors) = (Vec::from_iter(failed.into_keys()), BTreeMap::new());
    while let Some(node) = rest.pop() {
        let failed = attempt(vec![node], true).await;
        if failed.is_empty() {
            // A node that cannot reach the registry can now turn to this one.
            rest.extend(errors.into_keys());
            return attempt(rest, true).await;
        }
        errors.extend(failed);
    }
    errors
}

async fn transfer(context: &Context, request: &ImagePrefetch) -> Result<(), EngineError> {
    if request.node == context.node {
        return Box::pin(pull(context, request)).await.map(drop);
    }
    let target = proxy::node_target(context, &context.state(), &request.node);
    let target = target.ok_or_else(|| EngineError::Unavailable("the node is down".to_owned()))?;
    let mut pulled = Box::pin(proxy::post_job(
        context,
        &target,
        "/x/host/images/prefetch",
        request,
    ));
    loop {
        grant_on_managers(context, request).await;
        tokio::select! {
            result = &mut pulled => return result,
            () = sleep(GRANT_INTERVAL) => {}
        }
    }
}

/// A worker that has the image may ask any manager for permission.
async fn grant_on_managers(context: &Context, request: &ImagePrefetch) {
    grant(context, request);
    let state = context.state();
    let managers = state
        .nodes
        .values()
        .filter(|node| node.role == Role::Manager);
    let managers = BTreeSet::from_iter(managers.map(|node| node.id.clone()));
    if !managers.contains(&request.node) {
        let targets = proxy::reachable_targets(context, &managers);
        let grants = targets
            .iter()
            .map(|it| proxy::post_json::<()>(context, it, "/x/host/images/grant", request));
        // A manager that does not respond will not refuse the pull either.
        let _ = timeout(GRANT_TIMEOUT, join_all(grants)).await;
    }
}

/// `POST /x/host/images/grant`
pub(in crate::x) fn grant(context: &Context, request: &ImagePrefetch) -> Json<()> {
    let peer_images = context.puller.peer_images();
    for id in request.pin.ids() {
        peer_images.grant(request.node.clone(), id.to_owned());
    }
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
    let login = request.login.as_ref().and_then(login::credentials);
    let image = ImageRequest {
        image: &request.image,
        platform: platform.as_ref(),
        policy: if request.may_use_registry {
            PullPolicy::Missing
        } else {
            PullPolicy::Never
        },
        pin: Some(&request.pin),
        login: login.as_ref(),
    };
    let image = context.puller.ensure(image).await?;
    // An earlier version may have given up its files.
    drop(context.images.open_layers(&image.config.diff_ids).await?);
    Ok(Json(()))
}
