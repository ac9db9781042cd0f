//! Sends events, alerts and the audit log to the URLs in the `webhooks` setting.
//!
//! | module | content |
//! |---|---|
//! | [`events`] | the loop of a webhook that receives events |
//! | [`alerts`] | the loop of a webhook that receives alerts |
//! | [`audit`] | the loop of a webhook that receives the audit log |
//! | [`format`](mod@format) | an alert in the format of ntfy, Slack, Discord or plain JSON |
//! | [`client`], [`signature`] | one signed request |

mod alerts;
mod audit;
pub(crate) mod client;
mod events;
pub(crate) mod format;
mod signature;

use std::sync::Arc;

use futures::future::join_all;
use tracing::warn;
use wharfie_compose::settings::{Subscription, Webhook};
use wharfie_sys::error_chain::ErrorChain;

use self::client::WebhookClient;
use crate::Context;

/// Serves all webhooks. A worker sends only its audit log.
pub(crate) async fn run(context: Arc<Context>) {
    // Record the position before the HTTP clients load the host's certificates.
    let next_event = *context.events.end().borrow();
    let webhooks = context.webhooks.iter();
    join_all(webhooks.map(|webhook| serve(&context, webhook, next_event))).await;
}

async fn serve(context: &Context, webhook: &Webhook, next_event: u64) {
    let client = match WebhookClient::new(webhook) {
        Ok(client) => client,
        Err(error) => {
            warn!(error = %ErrorChain(&error), "cannot use a webhook");
            return;
        }
    };
    match &webhook.subscription {
        Subscription::Events { filters } => {
            events::run(context, client, filters.clone().into(), next_event).await;
        }
        Subscription::Alerts { format, delay } => {
            alerts::run(context, client, webhook.id(), *format, *delay).await;
        }
        Subscription::Audit => audit::run(context, client, &webhook.id()).await,
    }
}
