//! Keeps one receiver informed about the cluster's problems. [`scheduler::alerts`] makes the decisions.
//!
//! ```text
//! confirmed state ─► messages that are due ─► POST ─┬─ 2xx ─► recorded in the state
//!                                                   └─ else ► due again after 1 s, 2 s, … 5 min
//! ```
//!
//! A message is sent before it is recorded: a manager that dies in between causes a duplicate, and
//! never a loss. Without a quorum or disk space nothing can be recorded, so the record waits in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use scheduler::alerts::{self, Notification, Status, Tracker};
use scheduler::control_plane::Command;
use scheduler::state::State;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};
use wharfie_compose::settings::AlertFormat;
use wharfie_model::alert::{SentAlert, SentAlerts};
use wharfie_model::node::Role;
use wharfie_model::time::Timestamp;
use wharfie_sys::certificate::validity;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;

use super::client::{DeliveryError, WebhookClient};
use super::format;
use crate::Context;

const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// An election takes about a second, and is no problem even for a receiver without a delay.
const MIN_QUORUM_DELAY: Duration = Duration::from_secs(10);

pub(super) async fn run(
    context: &Context,
    client: WebhookClient,
    receiver: String,
    format: AlertFormat,
    delay: Duration,
) {
    // A node restarts when its role changes.
    if context.membership.role() == Some(Role::Worker) {
        return;
    }
    let mut sender = AlertSender {
        context,
        client,
        receiver,
        format,
        delay,
        tracker: Tracker::new(delay),
        leaderless_since: None,
        unrecorded: BTreeMap::new(),
        backoff: MIN_BACKOFF,
        retry_at: Instant::now(),
    };
    loop {
        sleep((delay / 4).clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL)).await;
        sender.check().await;
    }
}

struct AlertSender<'a> {
    context: &'a Context,
    client: WebhookClient,
    /// The ID under which the state records what was sent.
    receiver: String,
    format: AlertFormat,
    delay: Duration,
    tracker: Tracker,
    leaderless_since: Option<(Instant, Timestamp)>,
    /// Accepted messages that are not in the state yet, by key. `None` is a resolution.
    unrecorded: BTreeMap<String, Option<SentAlert>>,
    backoff: Duration,
    retry_at: Instant,
}

impl AlertSender<'_> {
    async fn check(&mut self) {
        let leader = self.context.manager.raft_status().borrow().leader;
        let due = match leader {
            Some(leader) => {
                self.leaderless_since = None;
                self.record().await;
                self.due(leader).await
            }
            None => Vec::from_iter(self.lost_quorum()),
        };
        if due.is_empty() || Instant::now() < self.retry_at {
            return;
        }
        let Err(error) = self.deliver(due).await else {
            self.backoff = MIN_BACKOFF;
            return;
        };
        let (host, error) = (self.client.host(), ErrorChain(&error));
        warn!(host, %error, "cannot send an alert; retrying");
        self.retry_at = Instant::now() + self.backoff;
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
    }

    /// Returns the messages that this manager has to send.
    async fn due(&mut self, leader: u64) -> Vec<Notification> {
        // A stale state could lack the record of a message that another manager has sent.
        if self.observe(leader).is_empty() || self.context.manager.read_index().await.is_err() {
            return Vec::new();
        }
        self.observe(leader)
    }

    fn observe(&mut self, leader: u64) -> Vec<Notification> {
        let (state, now) = (self.context.state(), wall_time());
        if alerts::sender(&state, &self.receiver, leader) != Some(&self.context.node) {
            self.tracker = Tracker::new(self.delay);
            return Vec::new();
        }
        let (firing, sent) = (alerts::firing(&state, now, validity), self.sent(&state));
        self.tracker.observe(&firing, &sent, now)
    }

    /// Returns the only message of a manager without a leader, whose state proves nothing else. Once
    /// it is recorded, the regular sender finds that the problem is over.
    fn lost_quorum(&mut self) -> Option<Notification> {
        let now = (Instant::now(), wall_time());
        let (began, since) = *self.leaderless_since.get_or_insert(now);
        let state = self.context.state();
        let alert = alerts::no_quorum(state.nodes.get(&self.context.node)?);
        let is_due = began.elapsed() >= self.delay.max(MIN_QUORUM_DELAY)
            && !self.sent(&state).contains_key(&alert.key);
        is_due.then_some(Notification {
            status: Status::Firing,
            alert,
            since,
        })
    }

    /// Returns the alerts that the receiver believes to be firing.
    fn sent(&self, state: &State) -> SentAlerts {
        let recorded = state.alerts.sent.get(&self.receiver);
        let mut sent = recorded.cloned().unwrap_or_default();
        for (key, alert) in &self.unrecorded {
            match alert {
                Some(alert) => sent.insert(key.clone(), alert.clone()),
                None => sent.remove(key),
            };
        }
        sent
    }

    /// Sends the messages in order. One that the receiver rejects does not hold up the others.
    async fn deliver(&mut self, due: Vec<Notification>) -> Result<(), DeliveryError> {
        let mut result = Ok(());
        for notification in due {
            match self.send(&notification).await {
                Ok(()) => self.accepted(&notification).await,
                Err(error) if error.is_final() => result = Err(error),
                Err(error) => return Err(error),
            }
        }
        result
    }

    async fn send(&self, notification: &Notification) -> Result<(), DeliveryError> {
        let sender = &self.context.node_name();
        let message = format::message(self.format, notification, sender)?;
        self.client.post(message).await
    }

    async fn accepted(&mut self, notification: &Notification) {
        let (key, status) = (notification.alert.key.clone(), notification.status);
        info!(host = self.client.host(), key, ?status, "sent an alert");
        self.tracker.accepted(notification);
        self.unrecorded.insert(key, notification.record());
        if self.leaderless_since.is_none() {
            self.record().await;
        }
    }

    /// Stores the accepted messages in the state. After a failure, the next check tries again.
    async fn record(&mut self) {
        for (key, sent) in self.unrecorded.clone() {
            let command = Command::RecordAlert {
                receiver: self.receiver.clone(),
                key: key.clone(),
                sent,
            };
            if let Err(error) = self.context.command(command).await {
                debug!(%error, "cannot record an alert yet");
                return;
            }
            self.unrecorded.remove(&key);
        }
    }
}
