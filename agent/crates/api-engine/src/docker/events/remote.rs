//! Handler events from other nodes, which only those nodes know about.
//!
//! Every manager derives the cluster state events (create, start, die) for all nodes by itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use wharfie_api_types::x::event::{Event, EventSource, HostEventLine};
use wharfie_model::id::NodeId;
use wharfie_sys::tasks;

use crate::Context;
use crate::endpoint::body::Lines;
use crate::proxy;
use crate::proxy::{NodeSubscription, SubscriptionEvent};
use crate::response::ApiResult;
use crate::typed;

/// Timeout for other nodes to send their history.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(2);

/// A subscription to the other nodes' events that lasts until it is dropped.
pub(super) struct RemoteEvents {
    subscription_rx: mpsc::Receiver<(NodeId, SubscriptionEvent)>,
    /// Number of nodes that have not sent their history yet.
    pending_histories: usize,
    /// Live events that arrived before all histories were received.
    early: VecDeque<Event>,
}

impl RemoteEvents {
    pub(super) fn subscribe(context: &Arc<Context>) -> Self {
        let nodes = context.state().nodes.keys().cloned().collect();
        let subscription = NodeSubscription {
            path: "/x/host/events".to_owned(),
            nodes: |state, _| state.nodes.keys().cloned().collect(),
            stack: String::new(),
        };
        Self {
            pending_histories: proxy::reachable_targets(context, &nodes).len(),
            subscription_rx: proxy::subscribe(context, subscription),
            early: VecDeque::new(),
        }
    }

    /// Returns the events from the histories that arrive in time.
    pub(super) async fn past(&mut self) -> Vec<Event> {
        let deadline = Instant::now() + HISTORY_TIMEOUT;
        let mut past = Vec::new();
        while self.pending_histories > 0 {
            match timeout_at(deadline, self.subscription_rx.recv()).await {
                Ok(Some((node, SubscriptionEvent::FirstLine(line)))) => {
                    self.pending_histories -= 1;
                    let events: Option<Vec<Event>> = parse(&node, &line);
                    past.extend(events.unwrap_or_default());
                }
                Ok(Some((node, SubscriptionEvent::Line(line)))) => {
                    self.early.extend(parse(&node, &line));
                }
                Ok(Some((_, SubscriptionEvent::Disconnected))) => {}
                Ok(None) | Err(_) => break,
            }
        }
        past
    }

    /// Returns the next live event, waiting forever if there is none.
    pub(super) async fn next(&mut self) -> Event {
        if let Some(event) = self.early.pop_front() {
            return event;
        }
        loop {
            match self.subscription_rx.recv().await {
                Some((node, SubscriptionEvent::Line(line))) => {
                    if let Some(event) = parse(&node, &line) {
                        return event;
                    }
                }
                Some((_, SubscriptionEvent::FirstLine(_) | SubscriptionEvent::Disconnected)) => {}
                None => std::future::pending().await,
            }
        }
    }
}

fn parse<T: DeserializeOwned>(node: &NodeId, line: &str) -> Option<T> {
    serde_json::from_str(line)
        .inspect_err(|error| tracing::debug!(%node, %error, "cannot parse an event from a node"))
        .ok()
}

/// `GET /x/host/events`, for managers: this node's handler events. The first line is the list of
/// past events; each subsequent line is one live event.
pub fn host_events(context: &Context) -> ApiResult<Lines<HostEventLine>> {
    let subscription = context.events.subscribe();
    let (mut past, mut live) = (subscription.past, subscription.live);
    past.retain(|event| event.source == EventSource::Handler);
    let (body_tx, response) = typed::lines();
    tasks::spawn(async move {
        if body_tx.send(&HostEventLine::Past(past)).await.is_err() {
            return;
        }
        loop {
            let event = tokio::select! {
                event = live.recv() => event,
                () = body_tx.closed() => return,
            };
            match event {
                Ok(event) if event.source == EventSource::Handler => {
                    let line = HostEventLine::Live(Arc::unwrap_or_clone(event));
                    if body_tx.send(&line).await.is_err() {
                        return;
                    }
                }
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            }
        }
    });
    Ok(response)
}
