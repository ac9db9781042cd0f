//! Sends events, alerts and the audit log to the URLs in the `webhooks` setting, and alerts to the cluster's receivers.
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

use futures::FutureExt as _;
use futures::future::join_all;
use scheduler::state::State;
use tracing::warn;
use wharfie_compose::settings::{Subscription, Webhook};
use wharfie_model::cluster::Cluster;
use wharfie_sys::error_chain::ErrorChain;

use self::client::WebhookClient;
use crate::Context;

/// Serves all webhooks. A worker sends only its audit log.
pub(crate) async fn run(context: Arc<Context>) {
    // Record the position before the HTTP clients load the host's certificates.
    let next_event = *context.events.end().borrow();
    let webhooks = context.webhooks.iter();
    let own = join_all(webhooks.map(|webhook| serve(&context, webhook, next_event)));
    tokio::join!(own, serve_receivers(&context));
}

/// Returns the receivers in the cluster's settings, except those that are also in this node's.
pub(crate) fn of_cluster(context: &Context, state: &State) -> Vec<Webhook> {
    let receivers = (state.cluster.iter()).flat_map(|it| &it.settings.alert_receivers);
    let webhooks = receivers.map(Webhook::from);
    webhooks
        .filter(|webhook| context.webhooks.iter().all(|own| own.id() != webhook.id()))
        .collect()
}

/// Serves the cluster's receivers, and starts over when they change. What was sent is in the state.
async fn serve_receivers(context: &Context) {
    let mut states = context.watch();
    loop {
        let cluster = states.borrow_and_update().cluster.clone();
        let webhooks = of_cluster(context, &context.state());
        let serving = async {
            join_all(webhooks.iter().map(|webhook| serve(context, webhook, 0))).await;
            std::future::pending().await
        };
        let receivers =
            |it: &Option<Arc<Cluster>>| it.as_ref().map(|it| it.settings.alert_receivers.clone());
        let known = receivers(&cluster);
        let changed = states.wait_for(|state| receivers(&state.cluster) != known);
        let is_shutting_down = tokio::select! {
            () = serving => true,
            changed = changed.map(|it| it.is_ok()) => !changed,
        };
        if is_shutting_down {
            return;
        }
    }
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
