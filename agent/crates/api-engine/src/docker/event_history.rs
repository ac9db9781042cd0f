//! Publishes Docker events and retains the latest ones for `since` and for webhooks.
//!
//! ```text
//! State ─► State ─► …      diff ─► create · start · health_status · die · stop · destroy · …
//! handlers ─► kill · pause · exec_… · pull · tag · …
//!             │
//!             ▼
//! history: the latest [`HISTORY_LEN`], by number ─┬─► `GET /events`, webhooks
//!                                                 └─► DATA/events, a second later
//! ```
//!
//! After a restart, the node reloads the events from disk. A crash loses the last second of events.
//!
//! Every manager derives the same events from the replicated state, even if it skips states. The
//! state version therefore identifies which events a client has seen, regardless of which manager
//! it asks.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use scheduler::state::State;
use serde::Deserialize;
use tokio::sync::{broadcast, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wharfie_api_types::x::event::{Event, EventSource, EventType};
use wharfie_image::Image;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::rolling_log::{LogLimits, RollingLog};
use wharfie_sys::tasks;

use crate::docker::lookup::ContainerRef;

mod diff;

use diff::diff;

/// Number of events retained. Docker keeps 256, which an update of fifty services exceeds. Each
/// event takes half a kilobyte.
const HISTORY_LEN: usize = 1024;

/// Number of events buffered for a slow client before it starts missing events.
const EVENT_QUEUE_LEN: usize = 1024;

/// Interval over which events are batched into one write.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Limits for saved events, large enough to hold more than the history.
const SAVED: LogLimits = LogLimits {
    files: 3,
    file_bytes: 512 * 1024,
    file_duration: Duration::MAX,
};

/// Creates an event that only this node knows about.
fn handler_event(
    kind: EventType,
    action: &str,
    actor: &str,
    attributes: BTreeMap<String, String>,
) -> Event {
    Event {
        source: EventSource::Handler,
        ..Event::of_state(wall_time(), kind, action, actor, attributes)
    }
}

/// An event stored as JSON, because container labels need many small allocations and are rarely
/// read.
#[derive(Debug)]
struct KeptEvent {
    json: Box<str>,
    /// As in [`Event`].
    version: u64,
}

/// The only part of a saved event that the history needs to parse.
#[derive(Deserialize)]
struct SavedVersion {
    version: u64,
}

/// The latest events, numbered from the first event known to this process.
#[derive(Debug, Default)]
struct History {
    events: VecDeque<KeptEvent>,
    /// The number of the oldest retained event.
    first: u64,
    /// All events after this version of the replicated state are kept.
    complete_since: u64,
    /// All events up to this version have been published.
    version: u64,
}

impl History {
    fn push(&mut self, event: KeptEvent) {
        if self.events.len() >= HISTORY_LEN {
            self.pop();
        }
        self.events.push_back(event);
    }

    fn pop(&mut self) {
        if let Some(event) = self.events.pop_front() {
            self.first += 1;
            self.complete_since = self.complete_since.max(event.version);
        }
    }

    /// Returns the number of the next event.
    fn end(&self) -> u64 {
        self.first + self.events.len() as u64
    }

    fn after(&self, number: u64) -> impl Iterator<Item = &KeptEvent> {
        let known = number.saturating_sub(self.first);
        self.events
            .iter()
            .skip(usize::try_from(known).unwrap_or(usize::MAX))
    }

    fn newest_version(&self) -> u64 {
        let versions = self.events.iter().map(|event| event.version);
        versions.max().unwrap_or_default()
    }
}

/// The past events, and all later ones. No event is in both.
pub struct Subscription {
    /// Past events, oldest first.
    pub(crate) past: Vec<Event>,
    pub(crate) live: broadcast::Receiver<Arc<Event>>,
    /// The version up to which all events are included in `past`.
    pub version: u64,
    /// The version after which no events are missing.
    pub(crate) complete_since: u64,
}

/// The next batch of events for a reader that consumes all events at its own pace.
pub struct NextEvents {
    pub events: Vec<Event>,
    /// Number of events evicted from the history before the reader reached them.
    pub missed: u64,
    /// The event number to continue from.
    pub end: u64,
}

/// The events of this node.
#[derive(Debug)]
pub struct Events {
    history: Mutex<History>,
    event_tx: broadcast::Sender<Arc<Event>>,
    /// The number of the next event.
    end: watch::Sender<u64>,
    /// The version of the last state whose events were published.
    published_version: watch::Sender<u64>,
    saved: Mutex<RollingLog>,
}

/// How state versions are numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Versions {
    /// All managers share the same version numbers.
    Replicated,
    /// A worker numbers its own states, starting over on each restart.
    Own,
}

impl Events {
    /// Loads the events saved by an earlier process. The history starts empty if there are none or
    /// they cannot be read.
    pub fn open(directory: &Path) -> Self {
        let log = RollingLog::new(directory.to_owned(), SAVED);
        let mut history = History::default();
        let read = log.read(Timestamp::EPOCH, |line| {
            if let Ok(SavedVersion { version }) = serde_json::from_str(line) {
                let json = line.into();
                history.push(KeptEvent { json, version });
            }
        });
        if let Err(error) = read {
            tracing::warn!(%error, "cannot read the events recorded before this start");
        }
        if history.complete_since == 0 {
            // Other events with the same version may have preceded this one.
            let mut versions = history.events.iter().map(|event| event.version);
            history.complete_since = versions.find(|version| *version > 0).unwrap_or_default();
        }
        Self {
            end: watch::Sender::new(history.end()),
            history: Mutex::new(history),
            event_tx: broadcast::Sender::new(EVENT_QUEUE_LEN),
            published_version: watch::Sender::new(0),
            saved: Mutex::new(log),
        }
    }

    /// Publishes the events for each state change, until shutdown.
    pub async fn publish_changes(
        self: Arc<Self>,
        mut states: watch::Receiver<Arc<State>>,
        versions: Versions,
        shutdown: CancellationToken,
    ) {
        let mut before = states.borrow_and_update().clone();
        self.begin(&before, versions);
        self.published_version.send_replace(before.version);
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = states.changed() => if changed.is_err() { return },
            }
            let after = states.borrow_and_update().clone();
            if before.version == 0 {
                // A new manager receives its first state from the leader, which does not mean that
                // anything happened.
                self.begin(&after, versions);
            } else {
                self.publish_diff(&before, &after, versions);
            }
            self.published_version.send_replace(after.version);
            before = after;
        }
    }

    /// Discards events from another cluster, and events that are missing from an older copy of the
    /// state, because their versions are not comparable.
    fn begin(&self, state: &State, versions: Versions) {
        let version = match versions {
            Versions::Replicated => state.version,
            Versions::Own => 0,
        };
        let mut history = self.history();
        if history.newest_version() > version {
            while !history.events.is_empty() {
                history.pop();
            }
        }
        if history.newest_version() == 0 {
            history.complete_since = version;
        }
        history.version = version;
    }

    fn publish_diff(&self, before: &State, after: &State, versions: Versions) {
        let mut events = diff(before, after);
        if versions == Versions::Replicated {
            for event in &mut events {
                event.version = after.version;
                event.complete_version = before.version;
            }
            if let Some(last) = events.last_mut() {
                last.complete_version = after.version;
            }
        }
        for event in events {
            self.publish(event);
        }
        if versions == Versions::Replicated {
            self.history().version = after.version;
        }
    }

    /// Waits until a state's events have been published, so that a handler can publish subsequent
    /// events in order.
    pub(crate) async fn wait_for_version(&self, version: u64) {
        let mut published = self.published_version.subscribe();
        // Fails only when the node is shutting down.
        let _ = published.wait_for(|published| *published >= version).await;
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    pub fn subscribe(&self) -> Subscription {
        let history = self.history();
        let past = history.after(0);
        Subscription {
            past: past
                .filter_map(|event| serde_json::from_str(&event.json).ok())
                .collect(),
            live: self.event_tx.subscribe(),
            version: history.version,
            complete_since: history.complete_since,
        }
    }

    /// Returns a receiver for the next event number, updated after each event.
    pub fn end(&self) -> watch::Receiver<u64> {
        self.end.subscribe()
    }

    /// Returns up to `limit` events, starting at `number`.
    pub fn next_events(&self, number: u64, limit: usize) -> NextEvents {
        let history = self.history();
        let events: Vec<&KeptEvent> = history.after(number).take(limit).collect();
        NextEvents {
            missed: history.first.saturating_sub(number),
            end: number.max(history.first) + events.len() as u64,
            events: (events.into_iter())
                .filter_map(|event| serde_json::from_str(&event.json).ok())
                .collect(),
        }
    }

    /// Returns the number of the first event since the given time. Handler events and state events
    /// are not in chronological order.
    pub fn first_since(&self, at: Timestamp) -> u64 {
        let history = self.history();
        let is_since = |event: &KeptEvent| {
            let event: Result<Event, _> = serde_json::from_str(&event.json);
            event.is_ok_and(|event| event.at >= at)
        };
        let position = history.events.iter().position(is_since);
        position.map_or(history.end(), |position| history.first + position as u64)
    }

    fn publish(&self, event: Event) {
        let mut history = self.history();
        // Serializing an event cannot fail.
        if let Ok(json) = serde_json::to_string(&event) {
            history.push(KeptEvent {
                json: json.into(),
                version: event.version,
            });
        }
        // Fails when there are no subscribers.
        let _ = self.event_tx.send(Arc::new(event));
        self.end.send_replace(history.end());
    }

    /// Writes new events to the disk, until shutdown.
    pub async fn save(self: Arc<Self>, shutdown: CancellationToken) {
        let mut end = self.end();
        let mut saved = *end.borrow_and_update();
        loop {
            let is_over = tokio::select! {
                () = shutdown.cancelled() => true,
                _ = end.changed() => {
                    // More events follow soon.
                    tokio::select! {
                        () = shutdown.cancelled() => true,
                        () = sleep(SAVE_INTERVAL) => false,
                    }
                }
            };
            let events = self.clone();
            let written = tasks::spawn_blocking(move || events.write_from(saved)).await;
            saved = written.unwrap_or(saved);
            if is_over {
                return;
            }
        }
    }

    /// Writes the events starting at `number` and returns the next event number.
    fn write_from(&self, number: u64) -> u64 {
        let mut log = self.saved.lock();
        let end = {
            let history = self.history();
            for event in history.after(number) {
                log.push(event.json.as_bytes());
            }
            history.end()
        };
        if let Err(error) = log.flush(wall_time()) {
            tracing::debug!(%error, "cannot persist events: they will be lost when the node restarts");
        }
        end
    }

    /// Publishes a container action that is not reflected in the container's state.
    pub fn container(&self, state: &State, container: &ContainerRef, action: &str) {
        self.container_with(state, container, action, []);
    }

    pub fn kill(&self, state: &State, container: &ContainerRef, signal: i32) {
        self.container_with(state, container, "kill", [("signal", signal.to_string())]);
    }

    pub(crate) fn exec_died(&self, state: &State, container: &ContainerRef, exec: &str, code: i32) {
        let attributes = [("execID", exec.to_owned()), ("exitCode", code.to_string())];
        self.container_with(state, container, "exec_die", attributes);
    }

    pub(super) fn container_with<const N: usize>(
        &self,
        state: &State,
        container: &ContainerRef,
        action: &str,
        more_attributes: [(&str, String); N],
    ) {
        let mut attributes = diff::container_attributes(state, &container.task, &container.service);
        attributes.extend(more_attributes.map(|(key, value)| (key.to_owned(), value)));
        let id = container.id.as_str();
        self.publish(handler_event(EventType::Container, action, id, attributes));
    }

    /// Publishes a prune event with the number of bytes reclaimed.
    pub fn pruned(&self, kind: EventType, reclaimed: u64) {
        let attributes = BTreeMap::from([("reclaimed".to_owned(), reclaimed.to_string())]);
        self.publish(handler_event(kind, "prune", "", attributes));
    }

    /// Publishes `create` for an image produced by a build or commit, and `tag` for each of its
    /// names.
    pub fn image_created(&self, image: &Image) {
        let id = image.id.to_string();
        self.image(&id, &id, "create");
        for tag in &image.tags {
            self.image(&id, &tag.to_string(), "tag");
        }
    }

    /// Publishes an image event. `actor` is the image ID, or the image name if the ID is no longer
    /// known.
    pub(crate) fn image(&self, actor: &str, name: &str, action: &str) {
        let attributes = BTreeMap::from([("name".to_owned(), name.to_owned())]);
        self.publish(handler_event(EventType::Image, action, actor, attributes));
    }
}

#[cfg(test)]
mod tests;
