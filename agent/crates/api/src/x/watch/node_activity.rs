//! The current activity of nodes for a stack: pulls, removals, failing operations. Only the node itself
//! knows it.
//!
//! ```text
//! this node ───────────────────────────────────────────────────┐
//! other nodes ══ `GET /x/host/stacks/{name}` ══► [`RemoteActivity`] ─► status of the stack
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use scheduler::state::State;
use scheduler::status::{ServicePhase, StackStatus};
use tokio::sync::mpsc;
use tokio::time::interval;
use wharfie_api_types::x::host::NodeActivity;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeStatus;
use wharfie_node::host::ObjectRef;
use wharfie_sys::tasks;

use crate::Context;
use crate::endpoint::body::Lines;
use crate::proxy;
use crate::proxy::{NodeSubscription, SubscriptionEvent};
use crate::typed;

/// Interval between checks for changes on this node.
const ACTIVITY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn of_this_node(context: &Context, state: &State, stack: &str) -> NodeActivity {
    NodeActivity {
        pulls: context.puller.status().await,
        removing_networks: context
            .networks
            .names_except(|id| state.networks.contains_key(id)),
        operation_errors: operation_errors(context, state, stack),
    }
}

pub(super) fn add_activity(activity: NodeActivity, status: &mut StackStatus) {
    for pull in activity.pulls {
        let same_image = status
            .pulls
            .iter_mut()
            .find(|other| other.image == pull.image);
        match same_image {
            // Several nodes pull the image: the status shows the sum.
            Some(sum) => {
                sum.current += pull.current;
                sum.total += pull.total;
                sum.layers.extend(pull.layers);
            }
            None => status.pulls.push(pull),
        }
    }
    status.removing_networks.extend(activity.removing_networks);
    status.removing_networks.sort();
    status.removing_networks.dedup();
    status.operation_errors.extend(activity.operation_errors);
}

/// Returns this node's failing operations on the stack's objects and on networks that no longer
/// belong to any stack.
fn operation_errors(context: &Context, state: &State, stack: &str) -> Vec<String> {
    let describe = |object: &ObjectRef| match object {
        ObjectRef::Container(id) => {
            let task = state.container(id)?;
            let service = state.services.get(&task.service)?;
            let is_in_stack = service.stack.as_deref() == Some(stack);
            is_in_stack.then(|| format!("container {}", task.name))
        }
        ObjectRef::Volume(name) => {
            let volume = state.volumes.get(name)?;
            let is_in_stack = volume.stack.as_deref() == Some(stack);
            is_in_stack.then(|| format!("volume {name}"))
        }
        ObjectRef::Network(id) => match state.networks.get(id) {
            Some(network) if network.stack.as_deref() != Some(stack) => None,
            Some(network) => Some(format!("network {}", network.spec.name)),
            None => Some("a removed network".to_owned()),
        },
    };
    context
        .operation_errors
        .borrow()
        .iter()
        .filter_map(|(object, error)| Some(format!("{}: {error}", describe(object)?)))
        .collect()
}

/// The activity of the other nodes that run a stack's containers. Stays subscribed to them until
/// dropped.
pub(super) struct RemoteActivity {
    subscription_rx: mpsc::Receiver<(NodeId, SubscriptionEvent)>,
    by_node: BTreeMap<NodeId, NodeActivity>,
    /// Nodes whose connection broke, or could not be made.
    disconnected: BTreeSet<NodeId>,
}

impl RemoteActivity {
    pub(super) fn subscribe(context: &Arc<Context>, stack: &str) -> Self {
        let subscription = NodeSubscription {
            path: format!("/x/host/stacks/{stack}"),
            nodes: |state, stack| {
                state
                    .stack_services(stack)
                    .flat_map(|service| state.service_tasks(&service.id))
                    .filter_map(|task| task.node.clone())
                    .collect()
            },
            stack: stack.to_owned(),
        };
        Self {
            subscription_rx: proxy::subscribe(context, subscription),
            by_node: BTreeMap::new(),
            disconnected: BTreeSet::new(),
        }
    }

    /// Returns after the next change on another node.
    pub(super) async fn changed(&mut self) {
        match self.subscription_rx.recv().await {
            Some((node, SubscriptionEvent::FirstLine(line) | SubscriptionEvent::Line(line))) => {
                let activity = serde_json::from_str(&line)
                    .inspect_err(|error| {
                        tracing::debug!(%node, %error, "cannot parse the activity report of a node");
                    })
                    .unwrap_or_default();
                self.disconnected.remove(&node);
                self.by_node.insert(node, activity);
            }
            Some((node, SubscriptionEvent::Disconnected)) => {
                self.by_node.remove(&node);
                self.disconnected.insert(node);
            }
            None => std::future::pending().await,
        }
    }

    pub(super) fn add_to(&self, state: &State, status: &mut StackStatus) {
        for (node, activity) in &self.by_node {
            let hostname = state
                .nodes
                .get(node)
                .map_or(node.as_str(), |node| node.description.hostname.as_str());
            let mut activity = activity.clone();
            for error in &mut activity.operation_errors {
                *error = format!("node {hostname}: {error}");
            }
            add_activity(activity, status);
        }
    }

    /// Marks containers whose node is unresponsive, unless they have reached their desired state.
    /// The cluster takes seconds to declare such a node down, and until then nothing else shows the
    /// reason.
    pub(super) fn add_unresponsive_nodes(
        &self,
        state: &State,
        suspects: &BTreeSet<NodeId>,
        status: &mut StackStatus,
    ) {
        let unresponsive: BTreeSet<&str> = self
            .disconnected
            .union(suspects)
            .filter_map(|node| state.nodes.get(node))
            .filter(|node| node.status == NodeStatus::Ready)
            .map(|node| node.description.hostname.as_str())
            .collect();
        let containers = status
            .services
            .iter_mut()
            .filter(|service| service.phase != ServicePhase::Settled)
            .flat_map(|service| &mut service.containers)
            .filter(|container| !container.state.is_terminal());
        for container in containers {
            if let Some(node) = container.node.as_deref()
                && unresponsive.contains(node)
            {
                container.waits_for_node =
                    Some(format!("for node {node}, which is not responding"));
            }
        }
    }
}

/// `GET /x/host/stacks/{name}`, for managers: this node's activity for a stack, one line now and after
/// each change.
pub(in crate::x) fn host_activity(context: Arc<Context>, stack: &str) -> Lines<NodeActivity> {
    let (body_tx, response) = typed::lines();
    let stack = stack.to_owned();
    tasks::spawn(async move {
        let mut sent = None;
        let mut ticks = interval(ACTIVITY_INTERVAL);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = body_tx.closed() => return,
            }
            let activity = of_this_node(&context, &context.state(), &stack).await;
            if sent.as_ref() == Some(&activity) {
                continue;
            }
            if body_tx.send(&activity).await.is_err() {
                return;
            }
            sent = Some(activity);
        }
    });
    response
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use scheduler::state::{Batch, Change};
    use serde_json::json;

    use super::*;

    fn state() -> State {
        let node = |id: &str, status: &str| {
            let node = json!({
                "id": id, "role": "worker", "status": status, "labels": {},
                "availability": "active", "description": { "hostname": format!("host-{id}") },
            });
            Change::SetNode(Arc::new(serde_json::from_value(node).unwrap()))
        };
        let mut state = State::default();
        let batch = Batch {
            changes: vec![node("a", "ready"), node("b", "ready"), node("c", "down")],
            ..Batch::default()
        };
        state.apply(&batch).unwrap();
        state
    }

    /// Checks which node a container waits for when `a` is disconnected, `b` is suspected, and `c`
    /// is down.
    #[track_caller]
    fn check(host: &str, task: &str, phase: &str, expected: Option<&str>) {
        let mut status: StackStatus = serde_json::from_value(json!({"services": [{
            "name": "web", "image": "i", "wanted": 1, "phase": phase, "reason": "",
            "depends_on": [], "has_healthcheck": false, "attach": true, "containers": [{
                "id": "1", "task": "1", "name": "shop-web-1", "slot": 1, "node": host,
                "state": task, "desired": "running", "at": 0, "reason": "", "exit_code": null,
                "health": null, "current": true, "one_off": false, "restarts": 0,
            }],
        }]}))
        .unwrap();
        let activity = RemoteActivity {
            subscription_rx: mpsc::channel(1).1,
            by_node: BTreeMap::new(),
            disconnected: ["a", "c"].map(NodeId::new).into(),
        };
        let suspects = BTreeSet::from([NodeId::new("b")]);
        activity.add_unresponsive_nodes(&state(), &suspects, &mut status);
        let waits_for = status.services[0].containers[0].waits_for_node.as_deref();
        assert_eq!(waits_for, expected);
    }

    #[test]
    fn reports_the_unresponsive_node_that_a_container_waits_for() {
        let unresponsive = |host: &str| format!("for node {host}, which is not responding");
        check(
            "host-a",
            "assigned",
            "progressing",
            Some(&unresponsive("host-a")),
        );
        check(
            "host-b",
            "running",
            "progressing",
            Some(&unresponsive("host-b")),
        );
        check("host-a", "running", "settled", None);
        check("host-a", "failed", "progressing", None);
        // The cluster's status reports a node that is down.
        check("host-c", "running", "progressing", None);
        check("host-d", "assigned", "progressing", None);
    }
}
