//! Queues raft messages to the other managers: one bounded queue for each, which never blocks the event loop.
//!
//! ```text
//! event loop ─► Send ─► [ queue of member 7 ] ─► transport ─► member 7
//!     ▲                   full: dropped           │
//!     └──────── unreachable, snapshot sent ───────┘
//! ```
//!
//! Raft tolerates lost messages, but not an event loop that waits. A message that does not fit into its queue is
//! dropped, and the control plane learns that the member is unreachable.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::control_plane::Input;
use scheduler::raft::{Message, SnapshotDelivery, codec};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

/// Queue capacity, enough for a few rounds of replication. Older messages are stale.
const MESSAGE_QUEUE_LEN: usize = 256;

/// Sends messages to the members of the raft group, by raft id.
pub trait RaftTransport: Send + Sync + 'static {
    /// Starts to send the messages of a queue to the member, until the queue ends. It must not block, and must report
    /// lost messages and the outcome of each snapshot through `feedback`.
    fn open(&self, member: u64, message_rx: mpsc::Receiver<Message>, feedback: TransportFeedback);
}

/// Reports message delivery results to the control plane. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TransportFeedback {
    member: u64,
    input_tx: mpsc::UnboundedSender<Input>,
}

impl TransportFeedback {
    fn unreachable(&self) {
        // A manager that has shut down needs no feedback.
        let _ = self.input_tx.send(Input::Unreachable {
            member: self.member,
        });
    }

    /// Reports the outcome of a message that [carries a snapshot](codec::carries_snapshot).
    pub(crate) fn snapshot_sent(&self, delivery: SnapshotDelivery) {
        let _ = self.input_tx.send(Input::SnapshotSent {
            member: self.member,
            delivery,
        });
    }

    /// Reports that the message was lost.
    pub fn lost(&self, message: &Message) {
        if codec::carries_snapshot(message) {
            self.snapshot_sent(SnapshotDelivery::Failed);
        }
        self.unreachable();
    }
}

/// The queues. Each is opened with the first message to its member.
pub(super) struct Outbox {
    transport: Option<Arc<dyn RaftTransport>>,
    queues: BTreeMap<u64, mpsc::Sender<Message>>,
    feedback_tx: mpsc::UnboundedSender<Input>,
}

impl Outbox {
    /// Creates an outbox. Also returns the transport's feedback, which is input for the control
    /// plane.
    pub(super) fn new(
        transport: Option<Arc<dyn RaftTransport>>,
    ) -> (Self, mpsc::UnboundedReceiver<Input>) {
        let (feedback_tx, feedback_rx) = mpsc::unbounded_channel();
        let outbox = Self {
            transport,
            queues: BTreeMap::new(),
            feedback_tx,
        };
        (outbox, feedback_rx)
    }

    pub(super) fn send(&mut self, message: Message) {
        let member = message.to;
        let feedback = TransportFeedback {
            member,
            input_tx: self.feedback_tx.clone(),
        };
        let Some(transport) = &self.transport else {
            return feedback.lost(&message);
        };
        let message_tx = self.queues.entry(member).or_insert_with(|| {
            let (message_tx, message_rx) = mpsc::channel(MESSAGE_QUEUE_LEN);
            transport.open(member, message_rx, feedback.clone());
            message_tx
        });
        match message_tx.try_send(message) {
            Ok(()) => {}
            Err(TrySendError::Full(message)) => feedback.lost(&message),
            Err(TrySendError::Closed(message)) => {
                // The next message opens a new queue.
                self.queues.remove(&member);
                feedback.lost(&message);
            }
        }
    }

    /// Closes the queues of removed members.
    pub(super) fn retain_members(&mut self, is_member: impl Fn(u64) -> bool) {
        self.queues.retain(|member, _| is_member(*member));
    }
}

#[cfg(test)]
mod tests;
