//! Decides when a receiver hears about a problem, so that a flapping problem is one message.
//!
//! ```text
//! seen ── seen again after the delay ─► firing ── not seen for the delay ─► resolved
//!   └──── not seen for the delay ─► forgotten
//! ```
//!
//! Only the timers are kept here. A new sender starts them again, which delays a message but neither
//! loses nor repeats it.

use std::collections::BTreeMap;
use std::time::Duration;

use wharfie_model::alert::{Alert, SentAlert, SentAlerts};
use wharfie_model::time::Timestamp;

use crate::backups::has_passed;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Firing,
    Resolved,
}

/// A message that a receiver has yet to accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    pub status: Status,
    pub alert: Alert,
    /// When the problem was first seen.
    pub since: Timestamp,
}

impl Notification {
    /// Returns what the receiver believes once it has accepted this message.
    pub fn record(&self) -> Option<SentAlert> {
        (self.status == Status::Firing).then(|| SentAlert {
            alert: self.alert.clone(),
            since: self.since,
        })
    }
}

/// The timers of one receiver.
#[derive(Debug)]
pub struct Tracker {
    delay: Duration,
    /// By key.
    sightings: BTreeMap<String, Sighting>,
}

#[derive(Clone, Copy, Debug)]
struct Sighting {
    first: Timestamp,
    last: Timestamp,
}

impl Tracker {
    pub fn new(delay: Duration) -> Self {
        Self {
            delay,
            sightings: BTreeMap::new(),
        }
    }

    /// Notes the current problems, and returns the messages that are due. A message is returned
    /// again until `sent` shows that it was accepted.
    pub fn observe(
        &mut self,
        firing: &[Alert],
        sent: &SentAlerts,
        now: Timestamp,
    ) -> Vec<Notification> {
        let delay = self.delay;
        let mut due = Vec::new();
        for alert in firing {
            let sighting = self.sighting(&alert.key, now);
            sighting.last = now;
            let known = sent.get(&alert.key);
            let is_news = known.is_none_or(|it| alert.occurred_at > it.alert.occurred_at);
            if is_news && (alert.is_urgent || has_passed(delay, sighting.first, now)) {
                due.push(Notification {
                    status: Status::Firing,
                    alert: alert.clone(),
                    since: known.map_or(sighting.first, |it| it.since),
                });
            }
        }
        let is_firing = |key: &str| firing.iter().any(|alert| alert.key == key);
        for (key, known) in sent {
            if !is_firing(key) && has_passed(delay, self.sighting(key, now).last, now) {
                due.push(Notification {
                    status: Status::Resolved,
                    alert: known.alert.clone(),
                    since: known.since,
                });
            }
        }
        self.sightings.retain(|key, sighting| {
            is_firing(key) || sent.contains_key(key) || !has_passed(delay, sighting.last, now)
        });
        due
    }

    /// Notes that the receiver has accepted a message, so that the next problem waits for the delay.
    pub fn accepted(&mut self, notification: &Notification) {
        if notification.status == Status::Resolved {
            self.sightings.remove(&notification.alert.key);
        }
    }

    fn sighting(&mut self, key: &str, now: Timestamp) -> &mut Sighting {
        self.sightings.entry(key.to_owned()).or_insert(Sighting {
            first: now,
            last: now,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one character a second with a delay of three: `.` is healthy, a digit is that occurrence
    /// of a problem (9 is urgent), and `|` is a new sender that sees nothing yet. `F` and `R` are the messages.
    #[track_caller]
    fn check(seen: &str, expected: &str) {
        let at = |second: u64| Timestamp::EPOCH.plus(Duration::from_secs(second));
        let new = || Tracker::new(Duration::from_secs(3));
        let (mut tracker, mut sent, mut told) = (new(), SentAlerts::new(), String::new());
        for (second, sign) in (0..).zip(seen.chars()) {
            if sign == '|' {
                tracker = new();
                told.push('|');
                continue;
            }
            let firing = Vec::from_iter(sign.to_digit(10).map(|occurrence| Alert {
                key: "key".to_owned(),
                title: "title".to_owned(),
                detail: format!("second {second}"),
                occurred_at: Some(at(occurrence.into())),
                is_urgent: occurrence == 9,
            }));
            let Some(due) = tracker.observe(&firing, &sent, at(second)).pop() else {
                told.push('.');
                continue;
            };
            tracker.accepted(&due);
            sent = SentAlerts::from_iter(due.record().map(|it| ("key".to_owned(), it)));
            told.push(if sent.is_empty() { 'R' } else { 'F' });
        }
        assert_eq!(told, expected, "{seen}");
    }

    #[test]
    fn a_problem_is_sent_once_and_again_when_it_is_over() {
        check("1111111.....", "...F.....R..");
        check("1111...1111", "...F..R...F");
    }

    #[test]
    fn an_urgent_problem_does_not_wait() {
        check(".99...", ".F...R");
    }

    #[test]
    fn a_short_problem_is_not_sent() {
        check("111....111....", "..............");
    }

    #[test]
    fn a_flapping_problem_is_one_message() {
        check("1.1.1.1..1..1....", "....F..........R.");
    }

    #[test]
    fn a_new_sender_neither_repeats_nor_forgets() {
        check("1111|11111...", "...F|.......R");
        check("1111|.....", "...F|...R.");
        check("11|11111", "..|...F.");
    }

    #[test]
    fn a_later_occurrence_is_sent_too() {
        check("111122211...", "...FF......R");
    }
}
