//! Tells a client why a node cannot remove a container or a volume.
//!
//! A node retries a failed removal forever, and the cluster state only shows that the object still
//! exists. A client that waits for the removal therefore also asks the node.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeStatus;
use wharfie_node::host::ObjectRef;

use crate::error::EngineError;
use crate::{Context, proxy};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// `GET /x/host/errors`
pub fn on_host(context: &Context) -> BTreeMap<String, String> {
    let errors = context.operation_errors.borrow();
    errors
        .iter()
        .map(|(object, error)| (describe(object), error.clone()))
        .collect()
}

/// Returns an error once two checks in a row have found the removal failing. A single failure may
/// be transient.
pub(crate) async fn detect(context: &Context, object: ObjectRef) -> EngineError {
    let mut has_failed = false;
    loop {
        sleep(CHECK_INTERVAL).await;
        match failure(context, &object).await {
            Some(reason) if has_failed => {
                let object = describe(&object);
                return EngineError::Unavailable(format!(
                    "cannot remove {object} {reason}; the removal is retried in the background"
                ));
            }
            reason => has_failed = reason.is_some(),
        }
    }
}

async fn failure(context: &Context, object: &ObjectRef) -> Option<String> {
    let state = context.state();
    let nodes: Vec<&NodeId> = match object {
        ObjectRef::Container(id) => state.container(id)?.node.iter().collect(),
        ObjectRef::Volume(name) => state.volumes.get(name)?.copies.managed().collect(),
        ObjectRef::Network(_) => Vec::new(),
    };
    for node in nodes.into_iter().filter_map(|id| state.nodes.get(id)) {
        let reason = if node.status == NodeStatus::Down {
            Some("the node is down".to_owned())
        } else {
            let errors = errors_of(context, &node.id).await;
            errors.and_then(|mut errors| errors.remove(&describe(object)))
        };
        if let Some(reason) = reason {
            return Some(format!("on node {}: {reason}", node.name()));
        }
    }
    None
}

/// Returns `None` if the node does not respond, or is too old to. The client then keeps waiting.
async fn errors_of(context: &Context, node: &NodeId) -> Option<BTreeMap<String, String>> {
    if *node == context.node {
        return Some(on_host(context));
    }
    let target = proxy::node_target(context, &context.state(), node)?;
    let errors = proxy::get_json(context, &target, "/x/host/errors");
    timeout(CHECK_INTERVAL, errors).await.ok()?.ok()
}

fn describe(object: &ObjectRef) -> String {
    match object {
        ObjectRef::Container(id) => format!("container {id}"),
        ObjectRef::Volume(name) => format!("volume {name}"),
        ObjectRef::Network(id) => format!("network {id}"),
    }
}
