//! Sends events to the URLs in the `webhooks` setting, one request per event.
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
//! The body is the event as returned by `GET /events`. The headers and signature follow Standard
//! Webhooks ([`signature`]).

mod signature;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use reqwest::{StatusCode, Url};
use scheduler::control_plane::RaftStatus;
use scheduler::raft::raft_id;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::warn;
use wharfie_api_types::x::event::{Event, EventSource};
use wharfie_compose::settings::Webhook;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::http_client;
use wharfie_sys::time_format::unix_seconds;

use self::signature::SigningKey;
use super::events;
use crate::Context;
use crate::filters::Filters;
use crate::sorted::Sorted;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// How far back a new leader starts. The previous leader may not have sent the events that occurred
/// while it was being replaced.
const TAKEOVER_OVERLAP_NANOS: u64 = 10_000_000_000;
/// Number of events read from the history per batch.
const BATCH_LEN: usize = 32;

/// A request that the receiver has not accepted.
#[derive(Debug, Error)]
enum DeliveryError {
    #[error("cannot encode the event")]
    Encode(#[source] serde_json::Error),
    #[error("cannot read the secret {path}: {reason}")]
    Secret { path: String, reason: String },
    #[error("the receiver is not responding")]
    NoAnswer(#[source] reqwest::Error),
    #[error("the receiver responded with {0}")]
    Status(StatusCode),
}

impl DeliveryError {
    /// Returns whether the same request would be rejected again.
    fn is_final(&self) -> bool {
        let temporary = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
        matches!(self, Self::Status(status) if status.is_client_error() && !temporary.contains(status))
    }
}

/// Sends events to all webhooks. Returns immediately on a worker.
pub(crate) async fn run(context: Arc<Context>) {
    // Record the position before the HTTP clients load the host's certificates.
    let next = *context.events.end().borrow();
    let deliveries = context.webhooks.iter().filter_map(|webhook| {
        // The rest of a URL may be secret.
        let url = Url::parse(&webhook.url);
        let url = url.inspect_err(|error| warn!(%error, "cannot use the URL of a webhook"));
        let client = http_client::builder().timeout(REQUEST_TIMEOUT).build();
        let client = client.inspect_err(|error| warn!(%error, "cannot send events to webhooks"));
        let sender = WebhookSender {
            url: url.ok()?,
            client: client.ok()?,
            filters: webhook.filters.clone().into(),
            webhook,
            raft_status_rx: context.manager.raft_status(),
            next,
        };
        Some(sender.run(&context))
    });
    join_all(deliveries).await;
}

struct WebhookSender<'a> {
    url: Url,
    client: reqwest::Client,
    filters: Filters,
    webhook: &'a Webhook,
    raft_status_rx: watch::Receiver<Arc<RaftStatus>>,
    /// The number of the next event.
    next: u64,
}

impl WebhookSender<'_> {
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
                let (host, count) = (self.url.host_str(), batch.missed);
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
            let host = self.url.host_str();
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
        let body = serde_json::to_string(&Sorted(events::describe(event)));
        let body = body.map_err(DeliveryError::Encode)?;
        let id = signature::event_id(event);
        let timestamp = unix_seconds(wall_time()).to_string();
        let mut request = self.client.post(self.url.clone());
        if let Some(path) = &self.webhook.secret_file {
            let key = read_key(path).await?;
            let signature = key.sign(&id, &timestamp, &body);
            request = request.header("webhook-signature", signature);
        }
        let response = request
            .header("content-type", "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp)
            .body(body)
            .send()
            .await
            // The error message would contain the whole URL.
            .map_err(|error| DeliveryError::NoAnswer(error.without_url()))?;
        let status = response.status();
        if status.is_success() {
            Ok(())
        } else {
            Err(DeliveryError::Status(status))
        }
    }
}

/// Reads the secret. It is read for each request, so changing it requires no restart.
async fn read_key(path: &Path) -> Result<SigningKey, DeliveryError> {
    let failed = |reason: String| DeliveryError::Secret {
        path: path.display().to_string(),
        reason,
    };
    let text = tokio::fs::read_to_string(path).await;
    let text = text.map_err(|error| failed(error.to_string()))?;
    SigningKey::parse(&text)
        .ok_or_else(|| failed("it is empty, or `whsec_` is not followed by base64".into()))
}
