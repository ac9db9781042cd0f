//! Writes a notification in the format that its receiver expects.
//!
//! The detail of an alert may quote a container, so it must not be able to mention anyone.
//!
//! Sources: ntfy, "Publishing"; Slack, "Sending messages using incoming webhooks" and "Formatting
//! message text"; Discord, "Execute Webhook".

use scheduler::alerts::{Notification, Status};
use serde::Serialize;
use wharfie_api_types::x::alert::AlertMessage;
use wharfie_compose::settings::AlertFormat;
use wharfie_sys::time_format::rfc3339_seconds;

use super::client::Message;
use super::signature::message_id;

/// Discord's `SUPPRESS_EMBEDS`: no previews of links.
const SUPPRESS_EMBEDS: u32 = 1 << 2;

#[derive(Serialize)]
struct SlackMessage {
    text: String,
    unfurl_links: bool,
}

#[derive(Serialize)]
struct DiscordMessage {
    content: String,
    allowed_mentions: AllowedMentions,
    flags: u32,
}

#[derive(Serialize)]
struct AllowedMentions {
    parse: Vec<&'static str>,
}

/// Returns the request for a notification from the manager `sender`.
pub(crate) fn message(
    format: AlertFormat,
    notification: &Notification,
    sender: &str,
) -> Result<Message, serde_json::Error> {
    let text = Text::of(notification, sender);
    let (query, body) = match format {
        AlertFormat::Json => (Vec::new(), json(notification, sender)?),
        AlertFormat::Ntfy => ntfy(notification.status, text),
        AlertFormat::Slack => (Vec::new(), slack(&text)?),
        // Without `wait`, Discord also accepts a message that it does not save.
        AlertFormat::Discord => (vec![("wait", "true".to_owned())], discord(&text)?),
    };
    let Notification {
        status,
        alert,
        since,
    } = notification;
    let times = [*since, alert.occurred_at.unwrap_or_default()].map(|it| it.as_nanos());
    Ok(Message {
        id: message_id(&format!("{} {} {times:?}", alert.key, name(*status))),
        content_type: match format {
            AlertFormat::Ntfy => "text/plain; charset=utf-8",
            AlertFormat::Json | AlertFormat::Slack | AlertFormat::Discord => "application/json",
        },
        query,
        body,
    })
}

/// A notification as people read it.
struct Text {
    /// The name of an emoji, which is the same in ntfy, Slack and Discord.
    emoji: &'static str,
    title: String,
    detail: Option<String>,
    footer: String,
}

impl Text {
    fn of(notification: &Notification, sender: &str) -> Self {
        let (alert, since) = (&notification.alert, rfc3339_seconds(notification.since));
        match notification.status {
            Status::Firing => Self {
                emoji: "warning",
                title: alert.title.clone(),
                detail: Some(alert.detail.clone()),
                footer: format!("Since {since}. Sent by wharfie on {sender}."),
            },
            Status::Resolved => Self {
                emoji: "white_check_mark",
                title: format!("Resolved: {}", alert.title),
                detail: None,
                footer: format!("It began at {since}. Sent by wharfie on {sender}."),
            },
        }
    }

    /// Returns the text with the title between `bold` marks, and the detail in a code block.
    fn markdown(&self, bold: &str) -> String {
        let detail = self.detail.as_ref().map_or_else(String::new, |detail| {
            format!("```\n{}\n```\n", detail.replace("```", "'''"))
        });
        let (emoji, title, footer) = (self.emoji, &self.title, &self.footer);
        format!(":{emoji}: {bold}{title}{bold}\n{detail}{footer}")
    }
}

fn name(status: Status) -> &'static str {
    match status {
        Status::Firing => "firing",
        Status::Resolved => "resolved",
    }
}

fn json(notification: &Notification, sender: &str) -> Result<String, serde_json::Error> {
    let alert = notification.alert.clone();
    serde_json::to_string(&AlertMessage {
        status: name(notification.status).to_owned(),
        key: alert.key,
        title: alert.title,
        detail: alert.detail,
        since: rfc3339_seconds(notification.since),
        sender: sender.to_owned(),
    })
}

/// ntfy takes its options as headers or in the query. Only the query can carry any character.
fn ntfy(status: Status, text: Text) -> (Vec<(&'static str, String)>, String) {
    let priority = match status {
        Status::Firing => "high",
        Status::Resolved => "default",
    };
    let query = vec![
        ("title", text.title),
        ("priority", priority.to_owned()),
        ("tags", text.emoji.to_owned()),
    ];
    let lines = Vec::from_iter(text.detail.into_iter().chain([text.footer]));
    (query, lines.join("\n"))
}

fn slack(text: &Text) -> Result<String, serde_json::Error> {
    let text = text.markdown("*").replace('&', "&amp;");
    serde_json::to_string(&SlackMessage {
        text: text.replace('<', "&lt;").replace('>', "&gt;"),
        unfurl_links: false,
    })
}

fn discord(text: &Text) -> Result<String, serde_json::Error> {
    serde_json::to_string(&DiscordMessage {
        content: text.markdown("**"),
        allowed_mentions: AllowedMentions { parse: Vec::new() },
        flags: SUPPRESS_EMBEDS,
    })
}

#[cfg(test)]
mod tests {
    use wharfie_model::alert::Alert;
    use wharfie_model::time::Timestamp;

    use super::*;

    fn written(format: AlertFormat, status: Status) -> Message {
        let notification = Notification {
            status,
            alert: Alert {
                key: "node/1".to_owned(),
                title: "Down".to_owned(),
                detail: "``` <!channel> & @everyone".to_owned(),
                occurred_at: None,
                is_urgent: false,
            },
            since: Timestamp::from_nanos(1_000_000_000),
        };
        message(format, &notification, "a").unwrap()
    }

    #[test]
    fn a_detail_cannot_mention_anyone_or_leave_its_code_block() {
        assert_eq!(
            written(AlertFormat::Slack, Status::Firing).body,
            r#"{"text":":warning: *Down*\n```\n''' &lt;!channel&gt; &amp; @everyone\n```\nSince 1970-01-01T00:00:01Z. Sent by wharfie on a.","unfurl_links":false}"#
        );
        assert_eq!(
            written(AlertFormat::Discord, Status::Firing).body,
            r#"{"content":":warning: **Down**\n```\n''' <!channel> & @everyone\n```\nSince 1970-01-01T00:00:01Z. Sent by wharfie on a.","allowed_mentions":{"parse":[]},"flags":4}"#
        );
    }

    #[test]
    fn ntfy_gets_plain_text_and_its_options_in_the_query() {
        let message = written(AlertFormat::Ntfy, Status::Resolved);
        assert_eq!(
            format!("{:?}", message.query),
            r#"[("title", "Resolved: Down"), ("priority", "default"), ("tags", "white_check_mark")]"#
        );
        assert!(message.body.starts_with("It began at 1970"));
    }

    #[test]
    fn a_retry_has_the_same_id_and_the_resolution_has_another() {
        let id = |status| written(AlertFormat::Json, status).id;
        assert_eq!(id(Status::Firing), id(Status::Firing));
        assert_ne!(id(Status::Firing), id(Status::Resolved));
    }
}
