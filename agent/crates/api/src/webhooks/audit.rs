//! Sends the audit log to a webhook, one request per entry.
//!
//! The node sends every entry in its own copy of the log, whether or not it is the leader: what happens without a quorum
//! matters most. The log is the queue. The position in it is saved after the entries are accepted, so a restart may
//! repeat entries, but skips none.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;
use tracing::warn;
use wharfie_api_types::x::audit::AuditEntry;
use wharfie_cluster::audit::Positions;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::{durable, tasks};

use super::client::{DeliveryError, Message, WebhookClient};
use crate::Context;

const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The most entries that a restart repeats.
const BATCH_LEN: usize = 100;

/// Sends the entries that the webhook with this ID has not accepted yet, and then each new one.
pub(super) async fn run(context: &Context, client: WebhookClient, id: &str) {
    let path = context.data_root.join(format!("audit-webhook-{id}.json"));
    let saved = tasks::spawn_blocking({
        let path = path.clone();
        move || durable::restore::<Positions>(&path)
    });
    // Without a position, everything is sent.
    let mut sent = saved.await.ok().flatten().unwrap_or_default();
    loop {
        for (stream, end) in context.audit.wait_beyond(&sent).await {
            let entries = match context.audit.read(&stream, sent.of(&stream), end).await {
                Ok(entries) => entries,
                Err(error) => {
                    warn!(%error, "cannot read the audit log for a webhook; retrying");
                    sleep(MAX_BACKOFF).await;
                    continue;
                }
            };
            for batch in entries.chunks(BATCH_LEN) {
                for entry in batch {
                    deliver(&client, entry).await;
                    sent.advance(&stream, entry.sequence);
                }
                if let Err(error) = save(&path, &sent).await {
                    warn!(%error, "cannot save the position of a webhook; a restart repeats audit entries");
                }
            }
            sent.advance(&stream, end);
        }
    }
}

async fn save(path: &Path, sent: &Positions) -> io::Result<()> {
    let (path, sent) = (path.to_owned(), sent.clone());
    tasks::blocking(move || durable::write(&path, &sent)).await
}

/// Retries an entry until it is accepted. Even a 4xx status is retried, because an expired credential must not leave a gap.
async fn deliver(client: &WebhookClient, entry: &AuditEntry) {
    let mut backoff = MIN_BACKOFF;
    while let Err(error) = send(client, entry).await {
        if backoff == MIN_BACKOFF {
            let (host, error) = (client.host(), ErrorChain(&error));
            warn!(host, %error, "cannot send an audit entry to a webhook; retrying");
        }
        sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

async fn send(client: &WebhookClient, entry: &AuditEntry) -> Result<(), DeliveryError> {
    let message = Message {
        id: format!("{}-{}", entry.node_id, entry.sequence),
        content_type: "application/json",
        query: Vec::new(),
        body: serde_json::to_string(entry)?,
    };
    client.post(message).await
}
