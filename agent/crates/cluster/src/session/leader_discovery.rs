//! Chooses which manager a node contacts next, until one reports that it is the leader.
//!
//! ```text
//! the manager named by another manager ─► the others in turn, one every 150 ms ─► a pause ─► repeat
//! ```
//!
//! Several managers may be contacted concurrently, so an unresponsive one costs no time: after an
//! election, all nodes reconnect within a second and a half. The delays are randomized so that a
//! thousand nodes do not connect at the same moment.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::peer::PeerAddress;

/// Delay between two managers in a round.
const STAGGER: Duration = Duration::from_millis(150);
/// The pause after the first round; it doubles up to the maximum.
const MIN_PAUSE: Duration = Duration::from_millis(150);
const MAX_PAUSE: Duration = Duration::from_millis(600);

/// The next step of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchStep {
    /// Ask this manager, and take the next step after this time.
    Ask(PeerAddress, Duration),
    /// Take the next step after this time.
    Pause(Duration),
}

/// The known managers, and those that were not asked yet in this round.
#[derive(Debug, Default)]
pub struct LeaderSearch {
    managers: Vec<PeerAddress>,
    round: VecDeque<PeerAddress>,
    /// The managers contacted since the last pause.
    asked: BTreeSet<PeerAddress>,
    pause: Option<Duration>,
}

impl LeaderSearch {
    pub fn new(managers: Vec<PeerAddress>) -> Self {
        let mut search = Self::default();
        search.set_managers(managers);
        search.restart();
        search
    }

    /// Replaces the known managers. An empty list is ignored: the node must have one to ask.
    pub(crate) fn set_managers(&mut self, managers: Vec<PeerAddress>) {
        if !managers.is_empty() {
            self.managers = managers;
        }
    }

    /// Begins without a pause, as after the end of a session.
    pub fn restart(&mut self) {
        self.round = self.managers.iter().cloned().collect();
        self.asked.clear();
        self.pause = None;
    }

    /// Moves the manager that another one named as the leader to the front. Returns `false` if it
    /// was already contacted in this round, so that two managers that name each other are not
    /// contacted more often than the others.
    pub(crate) fn prefer(&mut self, leader: PeerAddress) -> bool {
        if self.asked.contains(&leader) {
            return false;
        }
        self.round.retain(|other| *other != leader);
        self.round.push_front(leader);
        true
    }

    /// Returns the next step. `random` is between 0 and 1.
    pub fn next_step(&mut self, random: f64) -> SearchStep {
        if let Some(manager) = self.round.pop_front() {
            self.asked.insert(manager.clone());
            return SearchStep::Ask(manager, STAGGER);
        }
        self.asked.clear();
        self.round = self.managers.iter().cloned().collect();
        if let Some(last) = self.round.len().checked_sub(1) {
            // Each round starts with a different manager.
            let first = (random * (last + 1) as f64) as usize;
            self.round.rotate_left(first.min(last));
        }
        let pause = self.pause.unwrap_or(MIN_PAUSE);
        self.pause = Some(pause.saturating_mul(2).min(MAX_PAUSE));
        SearchStep::Pause(pause.mul_f64(0.5 + random.clamp(0.0, 1.0) / 2.0))
    }
}

#[cfg(test)]
mod tests;
