//! Subscribes to a stream of lines on the other nodes that [`NodeSubscription::nodes`] selects.
//!
//! ```text
//! receiver ◄─ one connection per node ◄══ `GET path` ══ that node
//!                └── closed? reconnects while the node is selected and reachable
//! ```
//!
//! A worker never subscribes to other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use scheduler::state::State;
use tokio::io::AsyncBufReadExt as _;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use wharfie_model::id::NodeId;
use wharfie_sys::tasks;

use super::target;
use super::target::Target;
use crate::Context;

/// Delay before reconnecting to a node whose stream ended.
const RECONNECT_BACKOFF: Duration = Duration::from_secs(1);
/// Number of lines buffered for a slow receiver. When the queue is full, the nodes wait.
const LINE_QUEUE_LEN: usize = 256;

#[derive(Debug)]
pub enum SubscriptionEvent {
    /// The first line since the connection was made.
    FirstLine(String),
    Line(String),
    /// The stream ended; the subscription will reconnect.
    Disconnected,
}

pub struct NodeSubscription {
    pub path: String,
    /// Selects the nodes to subscribe to, given the state and the stack's name.
    pub nodes: fn(&State, &str) -> BTreeSet<NodeId>,
    /// The second argument of `nodes`; empty where it does not matter.
    pub stack: String,
}

/// Starts a subscription that lasts until the receiver is dropped. The stream of a node that is no
/// longer selected is read to its end.
pub fn subscribe(
    context: &Arc<Context>,
    subscription: NodeSubscription,
) -> mpsc::Receiver<(NodeId, SubscriptionEvent)> {
    let (event_tx, event_rx) = mpsc::channel(LINE_QUEUE_LEN);
    tasks::spawn(run(context.clone(), subscription, event_tx));
    event_rx
}

/// Returns targets for the given nodes, excluding this node and nodes that are currently
/// unreachable.
pub fn reachable_targets(context: &Context, nodes: &BTreeSet<NodeId>) -> Vec<Target> {
    let state = context.state();
    nodes
        .iter()
        .filter_map(|node| target::node_target(context, &state, node))
        .collect()
}

/// Keeps one connection open to each selected node.
async fn run(
    context: Arc<Context>,
    subscription: NodeSubscription,
    event_tx: mpsc::Sender<(NodeId, SubscriptionEvent)>,
) {
    let mut states = context.watch();
    let mut subscribed = BTreeSet::new();
    let mut tasks = JoinSet::new();
    loop {
        let nodes = (subscription.nodes)(&states.borrow_and_update(), &subscription.stack);
        for target in reachable_targets(&context, &nodes) {
            if subscribed.insert(target.node.id.clone()) {
                let path = subscription.path.clone();
                tasks.spawn(follow_node(context.clone(), target, path, event_tx.clone()).boxed());
            }
        }
        tokio::select! {
            () = event_tx.closed() => return,
            changed = states.changed() => if changed.is_err() { return },
            Some(ended) = tasks.join_next() => {
                if let Ok(node) = ended {
                    subscribed.remove(&node);
                }
            }
        }
    }
}

/// Reads the node's stream to its end, waits, and returns the node's id.
async fn follow_node(
    context: Arc<Context>,
    target: Target,
    path: String,
    event_tx: mpsc::Sender<(NodeId, SubscriptionEvent)>,
) -> NodeId {
    let node = target.node.id.clone();
    if let Err(error) = read_lines(&context, target, &path, &event_tx).await {
        tracing::debug!(%node, path, error, "the subscription to a node was interrupted");
    }
    // Fails when the receiver is gone.
    let _ = event_tx
        .send((node.clone(), SubscriptionEvent::Disconnected))
        .await;
    sleep(RECONNECT_BACKOFF).await;
    node
}

async fn read_lines(
    context: &Arc<Context>,
    target: Target,
    path: &str,
    event_tx: &mpsc::Sender<(NodeId, SubscriptionEvent)>,
) -> Result<(), String> {
    let node = target.node.id.clone();
    let stream = super::get_stream(context, target, path)
        .await
        .map_err(|error| error.to_string())?;
    let mut lines = stream.lines();
    let mut event: fn(String) -> SubscriptionEvent = SubscriptionEvent::FirstLine;
    while let Some(line) = lines.next_line().await.map_err(|error| error.to_string())? {
        if event_tx.send((node.clone(), event(line))).await.is_err() {
            return Ok(());
        }
        event = SubscriptionEvent::Line;
    }
    Ok(())
}
