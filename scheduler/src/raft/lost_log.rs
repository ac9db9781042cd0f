//! Takes a member back whose log is older than the one it has confirmed, as after a restored snapshot of its disk.
//!
//!     leader ── heartbeat: "commit up to 90" ──► member, whose log ends at 40
//!     leader ◄── rejection of entry 90 ─────────┘ it now votes for no log that is shorter than 90
//!     leader ── entries or a snapshot, as for a new member ──►
//!
//! Raft assumes that disks never go back in time, so the `raft` crate never sends confirmed entries again.
//! A member learns of its loss from a leader only: before that, it looks like one that lags behind.

use ::raft::eraftpb::MessageType;

use super::{Message, Raft};

impl Raft {
    /// Takes the commit index out of a heartbeat unless this log is a part of the leader's, and reports lost entries.
    pub(super) fn check_heartbeat(&mut self, heartbeat: &mut Message) {
        let is_lost = heartbeat.commit > self.last_index();
        if is_lost {
            self.lost_index = self.lost_index.max(heartbeat.commit);
            let rejection = Message {
                msg_type: MessageType::MsgAppendResponse,
                from: self.id(),
                to: heartbeat.from,
                term: heartbeat.term,
                index: heartbeat.commit,
                reject: true,
                reject_hint: self.last_index(),
                ..Message::default()
            };
            self.node.raft.msgs.push(rejection);
        }
        // An old disk may end with entries of an earlier leader, which this one has replaced.
        if is_lost || self.node.raft.raft_log.last_term() != heartbeat.term {
            heartbeat.commit = 0;
        }
    }

    /// Makes the leader probe a member anew that rejects an entry which it has confirmed. A rejection that only arrives late
    /// costs one round trip.
    pub(super) fn reset_progress_after_loss(&mut self, response: &Message) {
        if !response.reject || !self.is_leader() || response.term != self.term() {
            return;
        }
        if let Some(progress) = self.node.raft.mut_prs().get_mut(response.from)
            && (1..=progress.matched).contains(&response.index)
        {
            progress.matched = 0;
            progress.become_probe();
            progress.next_idx = response.index + 1;
        }
    }

    /// True for a message that helps to elect a member, this one included, whose log lacks the lost entries.
    pub(super) fn could_elect_incomplete_log(&self, message: &Message) -> bool {
        if self.committed() >= self.lost_index {
            return false;
        }
        let candidate_index = match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => message.index,
            MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse
            | MessageType::MsgTimeoutNow => self.last_index(),
            _ => return false,
        };
        candidate_index < self.lost_index
    }
}
