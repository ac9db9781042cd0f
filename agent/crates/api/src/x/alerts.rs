//! `/x/alerts`: the cluster's current problems, and test messages.

use futures::future::join_all;
use http::StatusCode;
use scheduler::alerts::{self, Notification, Status};
use scheduler::state::State;
use url::Url;
use wharfie_api_types::x::alert::AlertTest;
use wharfie_compose::settings::{AlertFormat, Subscription, Webhook};
use wharfie_model::alert::Alert;
use wharfie_model::alert_receiver::AlertReceiver;
use wharfie_model::node::Role;
use wharfie_sys::certificate::validity;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;

use crate::Context;
use crate::endpoint::body::Json;
use crate::error::{EngineError, bad_request};
use crate::response::ApiResult;
use crate::webhooks::client::{DeliveryError, WebhookClient};
use crate::webhooks::format;

pub(super) fn list(context: &Context) -> Json<Vec<Alert>> {
    Json(alerts::firing(&context.state(), wall_time(), validity))
}

/// # Errors
///
/// Returns a 400 error, which omits the URL, unless each receiver has an HTTP or HTTPS URL.
pub(super) fn check_receivers(receivers: &[AlertReceiver]) -> Result<(), EngineError> {
    let is_valid = |it: &AlertReceiver| {
        Url::parse(&it.url).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
    };
    if receivers.iter().all(is_valid) {
        return Ok(());
    }
    Err(bad_request(
        "invalid URL of an alert receiver: use https://HOST/PATH",
    ))
}

/// Sends a message to each receiver in the cluster's settings and in this manager's, once.
pub(super) async fn test(context: &Context) -> ApiResult<Json<Vec<AlertTest>>> {
    let of_cluster = crate::webhooks::of_cluster(context, &context.state());
    let webhooks = context.webhooks.iter().chain(&of_cluster);
    let results = join_all(webhooks.map(|webhook| test_webhook(context, webhook))).await;
    let results = Vec::from_iter(results.into_iter().flatten());
    if results.is_empty() {
        let node = &context.node_name();
        let hint = "Add one with `wharfie cluster update --alert-add ntfy=URL`, or under `webhooks` in the agent's settings.";
        return Err(EngineError::Hinted {
            status: StatusCode::CONFLICT,
            message: format!("node {node} has no webhook for alerts"),
            hint: Some(hint.to_owned()),
        });
    }
    Ok(Json(results))
}

/// Returns `None` for a webhook that receives events.
async fn test_webhook(context: &Context, webhook: &Webhook) -> Option<AlertTest> {
    let Subscription::Alerts { format, .. } = webhook.subscription else {
        return None;
    };
    let receiver = webhook.receiver_id()?;
    let (host, sent) = match WebhookClient::new(webhook) {
        Ok(client) => {
            let sent = send(&client, format, &context.node_name()).await;
            (client.host().to_owned(), sent)
        }
        Err(error) => (String::new(), Err(error)),
    };
    Some(AlertTest {
        format: format.as_str().to_owned(),
        host,
        error: sent.err().map(|error| ErrorChain(&error).to_string()),
        missing_on: managers_without(&context.state(), &receiver),
    })
}

async fn send(
    client: &WebhookClient,
    format: AlertFormat,
    sender: &str,
) -> Result<(), DeliveryError> {
    let notification = Notification {
        status: Status::Firing,
        alert: Alert {
            key: "test".to_owned(),
            title: "This is a test".to_owned(),
            detail: "someone ran `wharfie alert test`; nothing is wrong".to_owned(),
            occurred_at: None,
            is_urgent: false,
        },
        since: wall_time(),
    };
    let message = format::message(format, &notification, sender)?;
    client.post(message).await
}

fn managers_without(state: &State, receiver: &str) -> Vec<String> {
    let managers = state.nodes.values().filter(|it| it.role == Role::Manager);
    managers
        .filter(|node| !alerts::has_receiver(state, node, receiver))
        .map(|node| node.name().to_owned())
        .collect()
}
