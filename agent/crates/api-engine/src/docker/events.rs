//! `GET /events`: past events since a time or a [`Position`], followed by live events.
//!
//! Each event has a `position` in addition to Docker's fields. A client that reconnects to any
//! manager and sends the position as `since` misses nothing; it gets 410 if the history does not go
//! back that far. If the stream was interrupted partway through the events of one change, those
//! events are sent again.

mod position;
mod remote;

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::SendError;
use wharfie_api_types::docker::event::{Actor, EventMessage};
use wharfie_api_types::x::event::{Event, EventType};
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;
use wharfie_sys::time_format;

use self::position::Position;
use self::remote::RemoteEvents;
use crate::Context;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::version::{self, ApiVersion};

pub use self::remote::host_events;

/// The first event that a client wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Since {
    Time(Timestamp),
    Position(Position),
}

impl Since {
    fn includes(self, event: &Event) -> bool {
        match self {
            Self::Time(since) => event.at >= since,
            Self::Position(position) => position.is_before(event),
        }
    }
}

/// `GET /events?since=&until=&filters=`
pub fn events(context: Arc<Context>, request: &ApiRequest) -> ApiResult {
    let known_filters = [
        "config",
        "container",
        "daemon",
        "event",
        "image",
        "label",
        "network",
        "node",
        "plugin",
        "scope",
        "secret",
        "service",
        "type",
        "volume",
    ];
    let filters = Filters::read(&request.params, &known_filters)?;
    let now = wall_time();
    let time_param = |name: &str| match request.params.get(name) {
        None => Ok(None),
        Some(text) => time_format::parse(text, now)
            .map(Some)
            .ok_or_else(|| bad_request(format!("invalid value for \"{name}\": {text}"))),
    };
    let position = request.params.get("since").and_then(Position::parse);
    let until = time_param("until")?;
    let since = match position {
        Some(position) => Some(Since::Position(position)),
        // As in Docker, `until` alone asks for all stored events up to that time.
        None => (time_param("since")?.or(until.map(|_| Timestamp::EPOCH))).map(Since::Time),
    };
    let subscription = context.events.subscribe();
    if position.is_some_and(|position| position.version < subscription.complete_since) {
        return Err(EngineError::Hinted {
            status: StatusCode::GONE,
            message: "this node no longer has all events since that position".to_owned(),
            hint: Some("List the objects again, then continue with the current events.".to_owned()),
        });
    }
    let (mut past, mut live) = (subscription.past, subscription.live);
    let (body_tx, response) = response::stream("application/json");
    let api_version = request.version;
    tasks::spawn(async move {
        let deadline = async {
            match until {
                Some(until) => tokio::time::sleep(until.since(now)).await,
                None => std::future::pending().await,
            }
        };
        let mut remote = RemoteEvents::subscribe(&context);
        if since.is_some() {
            past.extend(remote.past().await);
        }
        past.retain(|event| since.is_some_and(|since| since.includes(event)));
        past.sort_by_key(|event| event.at);
        let mut sent = position.unwrap_or_else(|| Position::before(&past, subscription.version));
        let is_late = |event: &Event| until.is_some_and(|until| event.at > until);
        let has_all = !past.iter().any(is_late);
        past.retain(|event| !is_late(event) && matches(&filters, event));
        let count = past.len();
        for (index, event) in past.iter().enumerate() {
            sent.at = sent.at.max(event.at);
            // Past events are not in version order, so a client that disconnects partway through
            // gets all of them again.
            if has_all && index + 1 == count {
                sent.version = sent.version.max(subscription.version);
            }
            if send(&body_tx, event, sent, api_version).await.is_err() {
                return;
            }
        }
        let mut has_missed = false;
        tokio::pin!(deadline);
        loop {
            let event = tokio::select! {
                event = live.recv() => event,
                event = remote.next() => Ok(Arc::new(event)),
                () = &mut deadline => return,
                () = body_tx.closed() => return,
            };
            match event {
                // The client already got this event from another manager that was ahead of this
                // one.
                Ok(event) if position.is_some_and(|position| position.has_version_of(&event)) => {}
                Ok(event) => {
                    if !has_missed {
                        sent = sent.after(&event);
                    }
                    if matches(&filters, &event)
                        && send(&body_tx, &event, sent, api_version).await.is_err()
                    {
                        return;
                    }
                }
                // Stop advancing the position, so that a slow client can still fetch the missed
                // events.
                Err(RecvError::Lagged(_)) => has_missed = true,
                Err(RecvError::Closed) => return,
            }
        }
    });
    Ok(response)
}

/// Sends an event with the position after it.
///
/// # Errors
///
/// Fails after the client has disconnected.
async fn send(
    body_tx: &mpsc::Sender<Bytes>,
    event: &Event,
    position: Position,
    api_version: ApiVersion,
) -> Result<(), SendError<Bytes>> {
    let message = EventMessage {
        position: position.to_string(),
        ..describe(event)
    };
    let body = api_version.select(version::EVENT, message);
    body_tx.send(response::json_line(&body)).await
}

/// Returns whether the event matches the `docker events` filters.
pub fn matches(filters: &Filters, event: &Event) -> bool {
    let name = event
        .attributes
        .get("name")
        .map(String::as_str)
        .unwrap_or_default();
    let is_actor = |kind: EventType| {
        move |filter: &str| {
            event.kind == kind
                && (name == filter || !filter.is_empty() && event.actor.starts_with(filter))
                || kind == EventType::Image
                    && event
                        .attributes
                        .get("image")
                        .is_some_and(|image| image == filter)
        }
    };
    let action = event.action.split(':').next().unwrap_or_default();
    filters.any("type", |kind| kind == event.kind.as_str())
        && filters.any("event", |filter| filter == event.action || filter == action)
        && filters.match_labels(&event.attributes)
        && filters.any("container", is_actor(EventType::Container))
        && filters.any("image", is_actor(EventType::Image))
        && filters.any("network", is_actor(EventType::Network))
        && filters.any("volume", is_actor(EventType::Volume))
        && filters.any("node", is_actor(EventType::Node))
        && filters.any("service", is_actor(EventType::Service))
        && filters.any("secret", is_actor(EventType::Secret))
        && filters.any("config", is_actor(EventType::Config))
        && filters.any("scope", |scope| scope == event.kind.scope())
        && ["daemon", "plugin"].iter().all(|key| !filters.has(key))
}

/// Converts an event to JSON, including legacy fields that Docker dropped but clients still read.
pub fn describe(event: &Event) -> EventMessage {
    let nanos = event.at.as_nanos();
    let has_old_fields = matches!(event.kind, EventType::Container | EventType::Image);
    let image = event.attributes.get("image");
    EventMessage {
        kind: event.kind.as_str().to_owned(),
        action: event.action.clone(),
        actor: Actor {
            id: event.actor.clone(),
            attributes: event.attributes.clone(),
        },
        scope: event.kind.scope().to_owned(),
        time: nanos / 1_000_000_000,
        time_nano: nanos,
        status: has_old_fields.then(|| event.action.clone()),
        id: has_old_fields.then(|| event.actor.clone()),
        from: image
            .filter(|_| event.kind == EventType::Container)
            .cloned(),
        position: String::new(),
    }
}
