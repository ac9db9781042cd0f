//! Sends events to a webhook, one request per event.
//!
//! ```text
//! event history ─► next event that passes the filters ─► POST ─┬─ 2xx ─► next
//!                                                              ├─ 4xx ─► dropped
//!                                                              └─ else ► retry after 1 s, 2 s, 4 s, … 1 min
//! ```
//!
//! The history serves as the queue: while a receiver is unresponsive, only events evicted from the
//! history are lost, and nothing else is blocked. Only replicated state events are sent, and only
//! by the leader. A new leader resumes with the events of the last few seconds, so a receiver may
//! get some twice, usually with the same `webhook-id`.
//!
//! The body is the event as returned by `GET /events`.

use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::RaftStatus;
use scheduler::raft::raft_id;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;
use wharfie_api_types::x::event::{Event, EventSource};
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;

use super::client::{DeliveryError, Message, WebhookClient};
use super::signature;
use crate::Context;
use crate::docker::events;
use crate::filters::Filters;
use crate::sorted::Sorted;

const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// How far back a new leader starts. The previous leader may not have sent the events that occurred
/// while it was being replaced.
const TAKEOVER_OVERLAP_NANOS: u64 = 10_000_000_000;
/// Number of events read from the history per batch.
const BATCH_LEN: usize = 32;

/// Sends the events from number `next` on. Returns immediately on a worker.
pub(super) async fn run(context: &Context, client: WebhookClient, filters: Filters, next: u64) {
    let sender = EventSender {
        client,
        filters,
        raft_status_rx: context.manager.raft_status(),
        next,
    };
    sender.run(context).await;
}

struct EventSender {
    client: WebhookClient,
    filters: Filters,
    raft_status_rx: watch::Receiver<Arc<RaftStatus>>,
    /// The number of the next event.
    next: u64,
}

impl EventSender {
    async fn run(mut self, context: &Context) {
        let events = &context.events;
        let mut end_rx = events.end();
        let own_id = raft_id(&context.node);
        let mut has_followed = false;
        loop {
            let status = self.raft_status_rx.borrow_and_update().clone();
            if !status.is_leader {
                has_followed |= status.leader.is_some_and(|leader| leader != own_id);
                // Fails on a worker, and when the node is shutting down.
                if self.raft_status_rx.changed().await.is_err() {
                    return;
                }
                continue;
            }
            if std::mem::take(&mut has_followed) {
                let nanos = (wall_time().as_nanos()).saturating_sub(TAKEOVER_OVERLAP_NANOS);
                self.next = events.first_since(Timestamp::from_nanos(nanos));
            }
            end_rx.borrow_and_update();
            let batch = events.next_events(self.next, BATCH_LEN);
            if batch.missed > 0 {
                let (host, count) = (self.client.host(), batch.missed);
                warn!(
                    host,
                    count, "a webhook missed events: its receiver was unresponsive for too long"
                );
            }
            self.next = batch.end;
            if batch.events.is_empty() {
                tokio::select! {
                    _ = end_rx.changed() => {}
                    changed = self.raft_status_rx.changed() => if changed.is_err() { return },
                }
            }
            for event in batch.events {
                if !self.raft_status_rx.borrow().is_leader {
                    break;
                }
                if event.source == EventSource::State && events::matches(&self.filters, &event) {
                    self.deliver(&event).await;
                }
            }
        }
    }

    /// Retries an event until it is accepted, permanently rejected, or becomes another leader's
    /// responsibility.
    async fn deliver(&self, event: &Event) {
        let mut backoff = MIN_BACKOFF;
        while let Err(error) = self.send(event).await {
            let host = self.client.host();
            if error.is_final() {
                let action = &event.action;
                warn!(host, action, %error, "a webhook rejected an event; the event will not be resent");
                return;
            }
            if backoff == MIN_BACKOFF {
                let error = ErrorChain(&error);
                warn!(host, %error, "cannot send an event to a webhook; retrying");
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
            if !self.raft_status_rx.borrow().is_leader {
                return;
            }
        }
    }

    async fn send(&self, event: &Event) -> Result<(), DeliveryError> {
        let message = Message {
            id: signature::event_id(event),
            content_type: "application/json",
            query: Vec::new(),
            body: serde_json::to_string(&Sorted(events::describe(event)))?,
        };
        self.client.post(message).await
    }
}
