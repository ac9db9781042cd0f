//! Judges a peer by the rounds of probes that it has not answered. Does no I/O.
//!
//! ```text
//! alive ── 3 rounds ──► suspect ── 7 rounds ──► dead ── any answer ──► alive
//! ```
//!
//! A peer that was silent for a moment and came back has a slow or lossy link. It gets more time
//! until the link has been good for a while.

use wharfie_model::assignment::PeerState;

use super::remotes::Target;

const SUSPECT_AFTER: u32 = 3;
const DEAD_AFTER: u32 = 7;
/// A longer silence was an outage, which says nothing about the link.
const MAX_GAP: u32 = 20;
/// The number of rounds after which the remembered gap shrinks by one.
const GAP_LIFETIME: u32 = 25;

#[derive(Debug, Default)]
pub(super) struct Detector {
    /// Whether probes are known to get through. A firewall may pass the tunnel, but not them.
    is_meaningful: bool,
    /// The rounds that have begun since the last answer.
    rounds: u32,
    /// The longest recent silence that ended with an answer, in rounds.
    gap: u32,
    gap_age: u32,
}

impl Detector {
    pub(super) fn of(target: Target, has_answered: bool) -> Self {
        Self {
            // A container is probed on the port that its clients use.
            is_meaningful: has_answered || matches!(target, Target::Container(_)),
            ..Self::default()
        }
    }

    pub(super) fn begin_round(&mut self) {
        self.rounds = self.rounds.saturating_add(1);
    }

    pub(super) fn record_answer(&mut self) {
        if self.rounds == 0 {
            return;
        }
        self.gap_age += 1;
        if self.is_meaningful && (self.gap..=MAX_GAP).contains(&self.missed()) {
            (self.gap, self.gap_age) = (self.missed(), 0);
        } else if self.gap_age >= GAP_LIFETIME {
            (self.gap, self.gap_age) = (self.gap.saturating_sub(1), 0);
        }
        (self.rounds, self.is_meaningful) = (0, true);
    }

    /// Returns whether the last round's probe is unanswered.
    pub(super) fn is_late(&self) -> bool {
        self.is_meaningful && self.rounds > 0
    }

    pub(super) fn state(&self) -> PeerState {
        if !self.is_meaningful || self.missed() < SUSPECT_AFTER.max(self.gap + 2) {
            PeerState::Alive
        } else if self.missed() < DEAD_AFTER.max(2 * self.gap + 4) {
            PeerState::Suspect
        } else {
            PeerState::Dead
        }
    }

    /// Returns the rounds that have ended without an answer.
    fn missed(&self) -> u32 {
        self.rounds.saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a round: `+` is answered, `-` is not. Returns the state as each one begins.
    fn states(rounds: &str) -> String {
        let mut detector = Detector::of(Target::Host(([10, 0, 0, 1], 2377).into()), false);
        let round = |letter| {
            detector.begin_round();
            let state = detector.state();
            if letter == '+' {
                detector.record_answer();
            }
            match state {
                PeerState::Alive => '.',
                PeerState::Suspect => 's',
                PeerState::Dead => 'D',
            }
        };
        rounds.chars().map(round).collect()
    }

    #[test]
    fn a_silent_peer_is_suspect_and_then_dead_until_it_answers() {
        assert_eq!(states("+---------++"), "....ssssDDD.");
        assert_eq!(states("+-+-+--+--+-+"), ".............");
    }

    #[test]
    fn a_peer_that_has_never_answered_is_not_judged() {
        assert_eq!(states("------------"), "............");
    }

    #[test]
    fn a_link_that_stalls_again_and_again_is_suspected_only_once() {
        assert_eq!(states("+-----+-----+------+"), "....sss.............");
    }

    #[test]
    fn patience_is_not_learned_from_an_outage_and_wears_off() {
        let dies = "+--------";
        for before in ["-".repeat(50), "-----".to_owned() + &"+".repeat(200)] {
            assert!(states(&format!("+{before}+{dies}")).ends_with("....ssssD"));
        }
    }
}
