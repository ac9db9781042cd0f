//! A stack's former containers and their logs. Each node keeps its own, so a manager queries all
//! nodes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use url::form_urlencoded::{Serializer, byte_serialize};
use wharfie_api_types::x::stack::FormerLog;
use wharfie_model::id::NodeId;
use wharfie_model::run::FormerContainer;
use wharfie_sys::tasks;

use crate::docker::logs::former_logs;
use crate::endpoint::body::{Empty, Json, Log};
use crate::frame::Grouping;
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::{Context, EngineError, proxy};

/// Timeout for a node's response. Slower nodes are omitted.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// `GET /x/stacks/{name}/former`: oldest first.
pub(super) async fn list(context: &Context, stack: &str) -> ApiResult<Json<Vec<FormerLog>>> {
    let state = context.state();
    let nodes: Vec<_> = state.nodes.values().collect();
    let answers = join_all(nodes.iter().map(|node| of_node(context, &node.id, stack))).await;
    let mut logs = Vec::new();
    for (node, containers) in nodes.iter().zip(answers) {
        logs.extend(containers.into_iter().flatten().map(|container| FormerLog {
            node: node.id.clone(),
            node_name: node.name().to_owned(),
            container,
        }));
    }
    // A node may have missed the removal of a service with the same name.
    logs.retain(|log| {
        let service = state.service_named(stack, &log.container.service);
        service.is_some_and(|service| service.created_at <= log.container.created_at)
    });
    logs.sort_by_key(|log| log.container.created_at);
    Ok(Json(logs))
}

/// `GET /x/host/former/{stack}`
pub(super) async fn host_list(
    context: &Context,
    stack: &str,
) -> ApiResult<Json<Vec<FormerContainer>>> {
    Ok(Json(
        of_node(context, &context.node, stack)
            .await
            .unwrap_or_default(),
    ))
}

async fn of_node(context: &Context, node: &NodeId, stack: &str) -> Option<Vec<FormerContainer>> {
    if *node == context.node {
        let (logs, stack) = (context.containers.former_logs(), stack.to_owned());
        return tasks::spawn_blocking(move || logs.list(&stack)).await.ok();
    }
    let target = proxy::node_target(context, &context.state(), node)?;
    let path = host_path(stack);
    timeout(NODE_TIMEOUT, proxy::get_json(context, &target, &path))
        .await
        .ok()?
        .ok()
}

/// `GET /x/stacks/{name}/former/{node}/{id}/logs`, with the parameters of Docker's logs.
pub(super) async fn logs(
    context: &Arc<Context>,
    request: ApiRequest,
    stack: &str,
    node: &str,
    id: &str,
) -> ApiResult<Log> {
    // The ID becomes part of a path, which must stay among the logs of this stack.
    if !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(EngineError::NoSuchContainer(id.to_owned()));
    }
    let Some(target) = proxy::node_target(context, &context.state(), &NodeId::new(node)) else {
        return host_logs(context, request, stack, id).await;
    };
    let path = format!("{}/{}/logs", host_path(stack), escape(id));
    proxy::forward(context, request, target, &path)
        .await
        .map(Log)
}

/// `GET /x/host/former/{stack}/{id}/logs`
pub(super) async fn host_logs(
    context: &Context,
    request: ApiRequest,
    stack: &str,
    id: &str,
) -> ApiResult<Log> {
    let grouping = Grouping::for_client(request.header("user-agent"));
    match context.containers.former_logs().log_path(stack, id) {
        Some(path) => former_logs(&request.params, grouping, &path).await.map(Log),
        None => Err(EngineError::NoSuchContainer(id.to_owned())),
    }
}

/// Deletes the logs of the given services, or of all services, without waiting for other nodes. On
/// a node that misses the request, the logs eventually expire.
pub(super) async fn remove(context: &Arc<Context>, stack: &str, services: Vec<String>) {
    let query = Serializer::new(String::new())
        .extend_pairs(services.iter().map(|service| ("service", service)))
        .finish();
    let state = context.state();
    for node in state.nodes.keys() {
        if let Some(target) = proxy::node_target(context, &state, node) {
            let (context, path) = (
                context.clone(),
                format!("{}/remove?{query}", host_path(stack)),
            );
            tasks::spawn(async move { proxy::post(&context, &target, &path).await });
        }
    }
    remove_here(context, stack, services).await;
}

/// `POST /x/host/former/{stack}/remove?service=`
pub(super) async fn host_remove(
    context: &Context,
    request: &ApiRequest,
    stack: &str,
) -> ApiResult<Empty> {
    let services = request.params.all("service").map(str::to_owned).collect();
    remove_here(context, stack, services).await;
    Ok(Empty)
}

async fn remove_here(context: &Context, stack: &str, services: Vec<String>) {
    let (logs, stack) = (context.containers.former_logs(), stack.to_owned());
    // This fails only while the node shuts down.
    let _ = tasks::spawn_blocking(move || logs.remove(&stack, &services)).await;
}

fn host_path(stack: &str) -> String {
    format!("/x/host/former/{}", escape(stack))
}

fn escape(text: &str) -> String {
    byte_serialize(text.as_bytes()).collect()
}
