//! Asks nodes about their pulls and their disks, and prunes images across the cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use scheduler::status::PullStatus;
use tokio::time::timeout;
use wharfie_api_types::x::image::{NodeDiskUsage, NodePrune, NodeResult};
use wharfie_builder::PruneSelection;
use wharfie_image::Image;
use wharfie_model::id::NodeId;

use super::{deployment, gc};
use crate::Context;
use crate::docker::prune::unused_images;
use crate::error::{EngineError, bad_request};
use crate::proxy::{self, Target};
use crate::request::ApiRequest;

/// A silent node must not freeze the progress of the others.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `ask` for all nodes of a cluster at once. It gets `None` for this node.
async fn on_each<'a, T>(
    context: &Context,
    ask: impl Fn(Option<Target>) -> BoxFuture<'a, Result<T, EngineError>>,
) -> Vec<NodeResult<T>> {
    let is_cluster = context.state().nodes.len() > 1;
    on_some(context, |_| is_cluster, ask).await
}

/// Like [`on_each`], for the selected nodes.
async fn on_some<'a, T>(
    context: &Context,
    is_selected: impl Fn(&NodeId) -> bool,
    ask: impl Fn(Option<Target>) -> BoxFuture<'a, Result<T, EngineError>>,
) -> Vec<NodeResult<T>> {
    let (state, mut requests) = (context.state(), Vec::new());
    for node in state.nodes.values().filter(|node| is_selected(&node.id)) {
        let target = proxy::node_target(context, &state, &node.id);
        let request = (target.is_some() || node.id == context.node).then(|| ask(target));
        let node = node.name().to_owned();
        requests.push(async move {
            let Some(request) = request else {
                return NodeResult {
                    node,
                    value: None,
                    error: "the node is down".to_owned(),
                };
            };
            let result = request.await;
            let error = result
                .as_ref()
                .err()
                .map(ToString::to_string)
                .unwrap_or_default();
            NodeResult {
                node,
                value: result.ok(),
                error,
            }
        });
    }
    let mut results = join_all(requests).await;
    results.sort_by(|one, other| one.node.cmp(&other.node));
    results
}

/// `GET /x/images/pulls?stack=`
///
/// Every waiting `up` sends this several times a second, so its cost must not grow with the cluster.
pub(in crate::x) async fn pulls(
    context: &Context,
    request: &ApiRequest,
) -> Result<Vec<NodeResult<Vec<PullStatus>>>, EngineError> {
    let stack = request.params.get("stack");
    let stack = stack.ok_or_else(|| bad_request("the parameter `stack` is required"))?;
    let recipients = deployment::recipients(&context.state(), stack).await?;
    let ask = |target: Option<Target>| async move {
        let Some(target) = target else {
            return Ok(context.puller.status().await);
        };
        let response = timeout(
            PROGRESS_TIMEOUT,
            proxy::get_json(context, &target, "/x/host/images/pulls"),
        )
        .await;
        response.map_err(|_| EngineError::Unavailable("the node is not responding".to_owned()))?
    };
    let is_recipient = |node: &NodeId| recipients.contains(node);
    Ok(on_some(context, is_recipient, |target| ask(target).boxed()).await)
}

/// `GET /x/images/usage`
pub(in crate::x) async fn usage(context: &Context) -> Vec<NodeResult<NodeDiskUsage>> {
    on_each(context, |target| match target {
        Some(target) => {
            async move { proxy::get_json(context, &target, "/x/host/images/usage").await }.boxed()
        }
        // Docker's endpoints prune this node, and remove more.
        None => async {
            let usage = usage_with(context, &unused_images(context)).await?;
            Ok(NodeDiskUsage {
                is_local: true,
                ..usage
            })
        }
        .boxed(),
    })
    .await
}

/// `POST /x/images/prune`
pub(in crate::x) async fn prune(context: &Context, what: NodePrune) -> Vec<NodeResult<u64>> {
    on_each(context, |target| match target {
        Some(target) => {
            async move { proxy::post_job(context, &target, "/x/host/images/prune", &what).await }
                .boxed()
        }
        // Docker's endpoints prune this node.
        None => async { Ok(0) }.boxed(),
    })
    .await
}

/// `GET /x/host/images/usage`
pub(in crate::x) async fn own_usage(context: &Context) -> Result<NodeDiskUsage, EngineError> {
    let unused = gc::unused(context).await?.into_iter();
    usage_with(context, &Vec::from_iter(unused.map(|unused| unused.image))).await
}

async fn usage_with(
    context: &Context,
    unused: &[Arc<Image>],
) -> Result<NodeDiskUsage, EngineError> {
    let images = &context.images;
    Ok(NodeDiskUsage {
        is_local: false,
        images: images.list().len(),
        image_bytes: images.layer_bytes().saturating_sub(images.cached_bytes()),
        reclaimable_bytes: images.exclusive_bytes(unused),
        build_cache_bytes: context
            .builder
            .cache_usage()
            .await
            .iter()
            .map(|part| part.size)
            .sum(),
        free_bytes: images.free_space()?,
    })
}

/// `POST /x/host/images/prune`
pub(in crate::x) async fn prune_own(
    context: &Context,
    what: NodePrune,
) -> Result<u64, EngineError> {
    if what == NodePrune::BuildCache {
        return Ok(context.builder.prune(&PruneSelection::default()).await?);
    }
    let before = context.images.layer_bytes();
    for unused in gc::unused(context).await? {
        if unused.image.tags.is_empty() || what == NodePrune::UnusedImages {
            gc::remove(context, &unused).await?;
        }
    }
    Ok(before.saturating_sub(context.images.layer_bytes()))
}
