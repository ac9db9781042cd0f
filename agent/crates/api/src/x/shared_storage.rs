//! Asks the nodes whether they have mounted shared storage, for the plan of a node's loss.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use futures::StreamExt as _;
use futures::future::join_all;
use scheduler::plan::shared_storage::Problems;
use tokio::time::timeout;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeState;

use super::host_paths::{ANSWER_TIMEOUT, MAX_PARALLEL_CALLS};
use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::response::ApiResult;
use crate::typed::JsonRequest;
use crate::{Context, proxy};

/// Why a node has not said which paths it has.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error("the node is not responding")]
    Silent,
    #[error(transparent)]
    Request(#[from] EngineError),
}

/// Asks all nodes that are ready. One that does not answer counts as lacking all paths.
pub(super) async fn problems(context: &Context, paths: &BTreeSet<String>) -> Problems {
    let state = context.state();
    let ready = state
        .nodes
        .values()
        .filter(|it| it.state() == NodeState::Ready && !paths.is_empty());
    let nodes = Vec::from_iter(ready.map(|it| it.id.clone()));
    let answers = futures::stream::iter(nodes).map(|node| async move {
        let found = ask(context, &node, paths).await.unwrap_or_else(|reason| {
            paths
                .iter()
                .map(|path| (path.clone(), format!("cannot check {path}: {reason}")))
                .collect()
        });
        (node, found)
    });
    answers.buffer_unordered(MAX_PARALLEL_CALLS).collect().await
}

async fn ask(
    context: &Context,
    node: &NodeId,
    paths: &BTreeSet<String>,
) -> Result<BTreeMap<String, String>, AskError> {
    if *node == context.node {
        return Ok(check(context, paths).await);
    }

    let target = proxy::node_target(context, &context.state(), node).ok_or(AskError::Silent)?;
    let answer = timeout(
        ANSWER_TIMEOUT,
        proxy::post_json(context, &target, "/x/host/storage", paths),
    );
    Ok(answer.await.map_err(|_| AskError::Silent)??)
}

/// `POST /x/host/storage`
pub(super) async fn on_host(
    context: &Context,
    mut request: JsonRequest<Vec<String>>,
) -> ApiResult<Json<BTreeMap<String, String>>> {
    let paths = BTreeSet::from_iter(request.json().await?);
    Ok(Json(check(context, &paths).await))
}

async fn check(context: &Context, paths: &BTreeSet<String>) -> BTreeMap<String, String> {
    let mut checks = Vec::new();
    for path in paths {
        checks.push(async move {
            let error = context.volumes.check_shared(Path::new(path)).await.err()?;
            Some((path.clone(), error.to_string()))
        });
    }
    join_all(checks).await.into_iter().flatten().collect()
}
