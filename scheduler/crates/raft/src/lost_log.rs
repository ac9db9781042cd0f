//! Recovers a member whose log is older than what it has acknowledged, for example after its disk
//! was restored from a snapshot.
//!
//! ```text
//! leader ── heartbeat: "commit up to 90" ──► member, whose log ends at 40
//! leader ◄── rejection of entry 90 ─────────┘ it now does not vote for a log shorter than 90
//! leader ── entries or a snapshot, as for a new member ──►
//! ```
//!
//! Raft assumes that disks never go back in time, so the `raft` crate never resends acknowledged
//! entries. A member learns of its loss only from a leader; until then, it looks like a lagging
//! member.

use raft::eraftpb::MessageType;

use super::{Message, Raft};

impl Raft {
    /// Strips the commit index from a heartbeat unless this log is a prefix of the leader's, and
    /// reports lost entries.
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

    /// Makes the leader probe a member again if it rejects an entry that it has acknowledged. A
    /// rejection that is merely delayed costs one round trip.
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

    /// Returns whether the message would help elect a member, including this one, whose log lacks
    /// the lost entries.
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
