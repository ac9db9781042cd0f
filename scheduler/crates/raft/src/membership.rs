//! The members of the raft group, and the next change toward the desired membership.
//!
//! ```text
//! desired ──learner──► catches up ──steady──► voter ──no longer desired──► removed
//!                         (an odd number of voters)   (a quorum must remain)
//! ```
//!
//! All functions are pure. Only the leader computes the [`next_step`] and proposes it. Two voters
//! are worse than one, since losing either stops both, so a group grows from one to three voters in
//! a single joint change.

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};
use serde::{Deserialize, Serialize};

/// A member with at most this many missing entries counts as caught up.
const MAX_LAG_ENTRIES: u64 = 200;

/// The members of the group by raft id, with each list sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Members {
    pub voters: Vec<u64>,
    /// Members that receive the log but do not vote.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<u64>,
    /// During a joint change: the previous voters. Both sets need a majority.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outgoing: Vec<u64>,
    /// Previous voters that become learners at the end of the change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub learners_next: Vec<u64>,
    /// The joint change ends automatically.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub auto_leave: bool,
}

/// The leader's knowledge of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberProgress {
    /// The last entry that the member is known to have.
    pub matched: u64,
    /// Whether the member has been continuously reachable for a while.
    pub steady: bool,
}

/// The next action of the leader.
#[derive(Clone, Debug, PartialEq)]
pub enum MembershipStep {
    Change(Change),
    /// Transfer leadership, because the leader itself is to be removed. The new leader removes it.
    Transfer(u64),
}

/// A membership change, applied atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub learn: BTreeSet<u64>,
    pub promote: BTreeSet<u64>,
    pub remove: BTreeSet<u64>,
}

impl Members {
    /// Creates a single-member group.
    pub fn single(id: u64) -> Self {
        Self {
            voters: vec![id],
            ..Self::default()
        }
    }

    /// Returns whether this is a new member that does not know its group yet.
    pub fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    pub fn contains(&self, id: u64) -> bool {
        let lists = [&self.voters, &self.learners, &self.outgoing];
        lists.into_iter().any(|list| list.contains(&id))
    }

    /// Returns whether a joint change is in progress, during which two sets of voters must agree.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether no other member votes.
    pub fn is_only_voter(&self, id: u64) -> bool {
        self.voters == [id] && !self.is_joint()
    }

    pub(super) fn from_raft(state: &ConfState) -> Self {
        let sorted = |list: &[u64]| {
            let mut list = list.to_vec();
            list.sort_unstable();
            list
        };
        Self {
            voters: sorted(&state.voters),
            learners: sorted(&state.learners),
            outgoing: sorted(&state.voters_outgoing),
            learners_next: sorted(&state.learners_next),
            auto_leave: state.auto_leave,
        }
    }

    pub(super) fn to_raft(&self) -> ConfState {
        ConfState {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            voters_outgoing: self.outgoing.clone(),
            learners_next: self.learners_next.clone(),
            auto_leave: self.auto_leave,
            ..ConfState::default()
        }
    }
}

impl Change {
    pub(super) fn to_raft(&self) -> ConfChangeV2 {
        let kinds = [
            (ConfChangeType::AddLearnerNode, &self.learn),
            (ConfChangeType::AddNode, &self.promote),
            (ConfChangeType::RemoveNode, &self.remove),
        ];
        let singles = kinds.into_iter().flat_map(|(kind, ids)| {
            ids.iter().map(move |id| {
                let mut single = ConfChangeSingle::default();
                single.set_change_type(kind);
                single.node_id = *id;
                single
            })
        });
        let mut change = ConfChangeV2::default();
        change.set_changes(singles.collect::<Vec<_>>().into());
        change
    }
}

/// Returns the next step from the current to the desired members, or `None` if there is nothing to
/// do, or nothing can be done yet.
///
/// `last` is the end of the leader's log. An empty `wanted` changes nothing: the state does not
/// know its managers yet.
pub fn next_step(
    leader: u64,
    members: &Members,
    wanted: &BTreeSet<u64>,
    progress: &BTreeMap<u64, MemberProgress>,
    last: u64,
) -> Option<MembershipStep> {
    if members.is_joint() || wanted.is_empty() {
        return None;
    }
    let voters: BTreeSet<u64> = members.voters.iter().copied().collect();
    let learners: BTreeSet<u64> = members.learners.iter().copied().collect();
    let learn: BTreeSet<u64> = wanted
        .iter()
        .filter(|id| !voters.contains(id) && !learners.contains(id))
        .copied()
        .collect();
    let unwanted: BTreeSet<u64> = learners.difference(wanted).copied().collect();
    if !learn.is_empty() || !unwanted.is_empty() {
        // Learners do not vote: these changes only need the current quorum.
        return Some(MembershipStep::Change(Change {
            learn,
            remove: unwanted,
            ..Change::default()
        }));
    }
    let is_ready = |id: &u64| {
        progress
            .get(id)
            .is_some_and(|member| member.steady && member.matched + MAX_LAG_ENTRIES >= last)
    };
    let leaving: BTreeSet<u64> = voters.difference(wanted).copied().collect();
    let staying = voters.len() - leaving.len();
    let mut promote: Vec<u64> = learners.into_iter().filter(is_ready).collect();
    while !promote.is_empty() && !is_useful_size(staying + promote.len(), wanted.len()) {
        promote.pop();
    }
    if promote.is_empty() && leaving.is_empty() {
        return None;
    }
    if leaving.contains(&leader) {
        let transferee = voters
            .intersection(wanted)
            .filter(|id| is_ready(id))
            .max_by_key(|id| {
                let matched = progress.get(*id).map(|member| member.matched);
                (matched, std::cmp::Reverse(**id))
            });
        if let Some(transferee) = transferee {
            return Some(MembershipStep::Transfer(*transferee));
        }
        // The only voter stays until another can replace it.
        if promote.is_empty() {
            return None;
        }
    }
    let steady = progress.iter().filter(|(_, member)| member.steady);
    let reachable: BTreeSet<u64> = steady.map(|(id, _)| *id).chain([leader]).collect();
    let mut remove = leaving;
    remove.remove(&leader);
    if !keeps_quorum_without(&voters, &reachable, &remove) {
        remove.clear();
    }
    let change = Change {
        promote: promote.into_iter().collect(),
        remove,
        ..Change::default()
    };
    (change != Change::default()).then_some(MembershipStep::Change(change))
}

/// Returns whether this number of voters is useful. An even number tolerates no more failures than
/// the odd number below it, so it is used only if it is the desired number.
fn is_useful_size(voters: usize, wanted: usize) -> bool {
    voters % 2 == 1 || voters >= wanted
}

/// Returns whether the group keeps its quorum without `leaving`. A majority of the remaining voters
/// must be reachable, and so must a majority of the current voters, since both must commit the
/// change.
pub fn keeps_quorum_without(
    voters: &BTreeSet<u64>,
    reachable: &BTreeSet<u64>,
    leaving: &BTreeSet<u64>,
) -> bool {
    let remaining: BTreeSet<u64> = voters.difference(leaving).copied().collect();
    let has_quorum = |set: &BTreeSet<u64>| set.intersection(reachable).count() > set.len() / 2;
    has_quorum(&remaining) && has_quorum(voters)
}

#[cfg(test)]
mod tests;
