//! The `webhooks` setting: URLs that receive events, alerts or the audit log.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

pub use wharfie_model::alert_receiver::AlertFormat;
use wharfie_model::alert_receiver::{AlertReceiver, DEFAULT_DELAY, webhook_id};
use wharfie_syntax::value::parse_duration;

use super::{Reader, is_http_url};
use crate::document::Node;
use crate::schema::{ListMerge, ONE_OR_MORE, Schema, supported};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    pub url: String,
    pub subscription: Subscription,
    /// The file with the secret that signs each request.
    pub secret_file: Option<PathBuf>,
}

/// What a webhook receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscription {
    Events {
        /// Filters as in `docker events --filter`: the values for each key.
        filters: BTreeMap<String, Vec<String>>,
    },
    Alerts {
        format: AlertFormat,
        /// How long a problem must last, or be over, before the receiver is told.
        delay: Duration,
    },
    Audit,
}

impl From<&AlertReceiver> for Webhook {
    fn from(receiver: &AlertReceiver) -> Self {
        Self {
            url: receiver.url.clone(),
            subscription: Subscription::Alerts {
                format: receiver.format,
                delay: DEFAULT_DELAY,
            },
            secret_file: None,
        }
    }
}

impl Webhook {
    /// Returns the ID under which deliveries are recorded. It is the same on every node, and hides the URL.
    pub fn id(&self) -> String {
        let kind = match self.subscription {
            Subscription::Events { .. } => "events",
            Subscription::Alerts { format, .. } => format.as_str(),
            Subscription::Audit => "audit",
        };
        webhook_id(kind, &self.url)
    }

    /// Returns the ID if the webhook receives alerts.
    pub fn receiver_id(&self) -> Option<String> {
        matches!(self.subscription, Subscription::Alerts { .. }).then(|| self.id())
    }
}

/// The keys of `filters`.
const EVENT_FILTERS: [&str; 9] = [
    "container",
    "event",
    "image",
    "label",
    "network",
    "node",
    "service",
    "type",
    "volume",
];

pub(super) static WEBHOOKS: Schema = Schema::List {
    item: &Schema::Object(&[
        supported(
            "alerts",
            &Schema::OneOf {
                values: &["json", "ntfy", "slack", "discord"],
                unsupported: &[],
            },
        ),
        supported("audit", &Schema::Bool),
        supported("delay", &Schema::Duration),
        supported("filters", &ONE_OR_MORE),
        supported("secret-file", &Schema::Path),
        supported("url", &Schema::Text),
    ]),
    merge: ListMerge::Append,
};

impl Reader<'_> {
    pub(super) fn webhooks(&mut self, file: &Node) -> Vec<Webhook> {
        let items = file.get("webhooks").map(Node::items);
        let mut webhooks: Vec<Webhook> = Vec::new();
        for item in items.unwrap_or_default() {
            let url = item.get_str("url").unwrap_or_default();
            if !is_http_url(url) {
                let title = format!("the `url` of a webhook must be a URL, not `{url}`");
                let help = "write `https://HOST/PATH`";
                let at = item.get("url").map_or(item.span, |url| url.span);
                self.problems.error(at, title).set_help(help);
                continue;
            }
            let webhook = Webhook {
                url: url.to_owned(),
                subscription: self.subscription(item),
                secret_file: item.get_str("secret-file").map(PathBuf::from),
            };
            let content = match webhook.subscription {
                Subscription::Events { .. } => None,
                Subscription::Alerts { .. } => Some("alerts"),
                Subscription::Audit => Some("the audit log"),
            };
            if let Some(content) = content
                && webhooks.iter().any(|other| other.id() == webhook.id())
            {
                let title = format!("another webhook already sends {content} to this URL");
                self.problems.error(item.span, title);
            }
            webhooks.push(webhook);
        }
        webhooks
    }

    fn subscription(&mut self, webhook: &Node) -> Subscription {
        if webhook.get_bool("audit") == Some(true) {
            for key in ["alerts", "delay", "filters"] {
                if let Some(option) = webhook.get(key) {
                    let title = format!("a webhook with `audit` cannot have `{key}`");
                    let help = "add a second webhook for events or alerts";
                    self.problems.error(option.span, title).set_help(help);
                }
            }
            return Subscription::Audit;
        }
        let name = webhook.get_str("alerts");
        let Some(format) = (AlertFormat::ALL.into_iter()).find(|it| Some(it.as_str()) == name)
        else {
            if let Some(delay) = webhook.get("delay") {
                let title = "`delay` applies only to a webhook with `alerts`";
                let help = "add `alerts: json`, `ntfy`, `slack` or `discord`";
                self.problems.error(delay.span, title).set_help(help);
            }
            let filters = self.event_filters(webhook);
            return Subscription::Events { filters };
        };
        if let Some(filters) = webhook.get("filters") {
            let title = "a webhook with `alerts` cannot have `filters`";
            let help = "filters select events: add a second webhook for them";
            self.problems.error(filters.span, title).set_help(help);
        }
        // The schema has reported an invalid duration.
        let delay = webhook.get_str("delay");
        let delay = delay.and_then(|text| parse_duration(text).ok());
        Subscription::Alerts {
            format,
            delay: delay.unwrap_or(DEFAULT_DELAY),
        }
    }

    fn event_filters(&mut self, webhook: &Node) -> BTreeMap<String, Vec<String>> {
        let items = webhook.get("filters").map(Node::items);
        let mut filters: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for item in items.unwrap_or_default() {
            let text = item.as_str().unwrap_or_default();
            match text.split_once('=') {
                Some((key, value)) if EVENT_FILTERS.contains(&key) && !value.is_empty() => {
                    let values = filters.entry(key.to_owned()).or_default();
                    values.push(value.to_owned());
                }
                _ => {
                    let title = format!("`{text}` is not a valid event filter");
                    let help = format!(
                        "write `KEY=VALUE` as for `docker events --filter`, with one of the keys {}",
                        EVENT_FILTERS.join(", ")
                    );
                    self.problems.error(item.span, title).set_help(help);
                }
            }
        }
        filters
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{check_errors, read_settings};
    use super::*;

    #[test]
    fn a_webhook_receives_events_or_alerts() {
        let file = "webhooks:
          - {url: 'https://example.com/a', filters: [type=node, event=die, event=oom]}
          - {url: 'https://example.com/a', alerts: slack}
          - {url: 'https://example.com/b', alerts: ntfy, delay: 2m}";
        let webhooks = read_settings(file).0.webhooks;
        let Subscription::Events { filters } = &webhooks[0].subscription else {
            panic!("{webhooks:?}");
        };
        assert_eq!(filters["event"], ["die", "oom"]);
        assert_eq!(filters["type"], ["node"]);
        let alerts = |format, seconds| Subscription::Alerts {
            format,
            delay: Duration::from_secs(seconds),
        };
        assert_eq!(webhooks[1].subscription, alerts(AlertFormat::Slack, 30));
        assert_eq!(webhooks[2].subscription, alerts(AlertFormat::Ntfy, 120));
        assert_eq!(webhooks[0].receiver_id(), None);
        assert_ne!(webhooks[1].receiver_id(), webhooks[2].receiver_id());
    }

    #[test]
    fn no_option_of_a_webhook_is_ignored() {
        check_errors(
            "webhooks:
              - {url: 'http://a', delay: 1s}
              - {url: 'http://b', alerts: json, filters: [type=node]}
              - {url: 'http://b', alerts: json}
              - {url: 'http://b', audit: true, filters: [type=node]}",
            &[
                "`delay` applies only to a webhook with `alerts`",
                "a webhook with `alerts` cannot have `filters`",
                "another webhook already sends alerts to this URL",
                "a webhook with `audit` cannot have `filters`",
            ],
        );
    }
}
