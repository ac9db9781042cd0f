//! Posts one message to a webhook. The headers and the signature follow Standard Webhooks.
//!
//! The path and the query of a URL are often its password, so no error contains them.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::{StatusCode, Url};
use thiserror::Error;
use wharfie_compose::settings::Webhook;
use wharfie_sys::clock::wall_time;
use wharfie_sys::http_client;
use wharfie_sys::time_format::unix_seconds;

use super::signature::SigningKey;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The content of a request.
#[derive(Debug)]
pub(crate) struct Message {
    /// Stays the same when the message is resent.
    pub(super) id: String,
    pub(super) content_type: &'static str,
    /// Added to the query of the URL.
    pub(super) query: Vec<(&'static str, String)>,
    pub(super) body: String,
}

/// A message that the receiver has not accepted.
#[derive(Debug, Error)]
pub(crate) enum DeliveryError {
    #[error("the URL is invalid")]
    Url(#[from] url::ParseError),
    #[error("cannot create an HTTP client")]
    Client(#[source] reqwest::Error),
    #[error("cannot encode the message")]
    Encode(#[from] serde_json::Error),
    #[error("cannot read the secret {path}")]
    ReadSecret { path: PathBuf, source: io::Error },
    #[error("the secret {path} is empty, or `whsec_` is not followed by base64")]
    InvalidSecret { path: PathBuf },
    #[error("the receiver is not responding")]
    NoAnswer(#[source] reqwest::Error),
    #[error("the receiver responded with {0}")]
    Status(StatusCode),
}

impl DeliveryError {
    /// Returns whether the same request would be rejected again.
    pub(super) fn is_final(&self) -> bool {
        let temporary = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
        matches!(self, Self::Status(status) if status.is_client_error() && !temporary.contains(status))
    }
}

pub(crate) struct WebhookClient {
    url: Url,
    secret_file: Option<PathBuf>,
    http: reqwest::Client,
}

impl WebhookClient {
    pub(crate) fn new(webhook: &Webhook) -> Result<Self, DeliveryError> {
        let http = http_client::builder().timeout(REQUEST_TIMEOUT).build();
        Ok(Self {
            url: Url::parse(&webhook.url)?,
            secret_file: webhook.secret_file.clone(),
            http: http.map_err(DeliveryError::Client)?,
        })
    }

    /// Returns the part of the URL that may be shown.
    pub(crate) fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default()
    }

    pub(crate) async fn post(&self, message: Message) -> Result<(), DeliveryError> {
        let mut url = self.url.clone();
        for (name, value) in &message.query {
            url.query_pairs_mut().append_pair(name, value);
        }
        let timestamp = unix_seconds(wall_time()).to_string();
        let mut request = self.http.post(url);
        if let Some(path) = &self.secret_file {
            let key = read_key(path).await?;
            let signature = key.sign(&message.id, &timestamp, &message.body);
            request = request.header("webhook-signature", signature);
        }
        let response = request
            .header("content-type", message.content_type)
            .header("webhook-id", message.id)
            .header("webhook-timestamp", timestamp)
            .body(message.body)
            .send()
            .await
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
    let path = path.to_owned();
    match tokio::fs::read_to_string(&path).await {
        Ok(text) => SigningKey::parse(&text).ok_or(DeliveryError::InvalidSecret { path }),
        Err(source) => Err(DeliveryError::ReadSecret { path, source }),
    }
}
