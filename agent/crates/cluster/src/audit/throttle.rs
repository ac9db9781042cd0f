//! Limits how many refusals get an entry of their own. The others are counted, and summarized at the end of the period.
//!
//! Pure. The limits are nested, so that a client that repeats itself does not hide its other requests, one client does
//! not hide the others, and strangers do not hide those who have credentials.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use wharfie_api_types::x::audit::{ANONYMOUS, Attempt, AuditResult};

const PERIOD: Duration = Duration::from_secs(10 * 60);
const MAX_IDENTICAL: usize = 5;
const MAX_PER_CLIENT: usize = 30;
/// The limit for all anonymous clients together, and again for all others.
const MAX_TOTAL: usize = 200;
/// The clients beyond this number share one summary.
const MAX_SUMMARIES: usize = 50;

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The end of the period, which begins with its first refusal.
    ends_at: Option<Instant>,
    admitted: Vec<Attempt>,
    /// The number of refusals without an entry, by user and origin.
    omitted: BTreeMap<(String, String), u64>,
}

impl Throttle {
    /// Returns whether the refusal gets an entry, and counts it otherwise.
    pub(super) fn admit(&mut self, refusal: &Attempt, now: Instant) -> bool {
        self.ends_at.get_or_insert(now + PERIOD);
        let is_anonymous = refusal.user == ANONYMOUS;
        let alike = (self.admitted.iter()).filter(|it| (it.user == ANONYMOUS) == is_anonymous);
        let of_client =
            (alike.clone()).filter(|it| it.user == refusal.user && it.origin == refusal.origin);
        let identical = of_client.clone().filter(|it| *it == refusal);
        if alike.count() < MAX_TOTAL
            && of_client.count() < MAX_PER_CLIENT
            && identical.count() < MAX_IDENTICAL
        {
            self.admitted.push(refusal.clone());
            return true;
        }
        let mut client = (refusal.user.clone(), refusal.origin.clone());
        if self.omitted.len() >= MAX_SUMMARIES && !self.omitted.contains_key(&client) {
            client = ("others".to_owned(), "elsewhere".to_owned());
        }
        *self.omitted.entry(client).or_default() += 1;
        false
    }

    /// Returns when summaries are due, if there is anything to summarize.
    pub(super) fn summaries_due_at(&self) -> Option<Instant> {
        self.ends_at.filter(|_| !self.omitted.is_empty())
    }

    pub(super) fn has_ended(&self, now: Instant) -> bool {
        self.ends_at.is_some_and(|end| end <= now)
    }

    /// Ends the period, and returns its summaries.
    pub(super) fn end_period(&mut self) -> Vec<Attempt> {
        let summary = |((user, origin), count): ((String, String), u64)| {
            Attempt::new(user, origin, "audit.more_refusals")
                .with("count", count)
                .ended(AuditResult::Refused)
        };
        let omitted = std::mem::take(self).omitted;
        omitted.into_iter().map(summary).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of the refusals are admitted. Each is `(user, origin, target)`.
    fn admitted(
        throttle: &mut Throttle,
        refusals: impl Iterator<Item = (&'static str, usize, usize)>,
    ) -> usize {
        let refusals = refusals.map(|(user, origin, target)| {
            Attempt::new(user, origin.to_string(), "stack.deploy").on(target.to_string())
        });
        let now = Instant::now();
        refusals.filter(|it| throttle.admit(it, now)).count()
    }

    #[test]
    fn a_flood_hides_neither_other_requests_nor_other_clients() {
        let throttle = &mut Throttle::default();
        assert_eq!(admitted(throttle, (0..999).map(|_| (ANONYMOUS, 0, 0))), 5);
        assert_eq!(admitted(throttle, (1..999).map(|n| (ANONYMOUS, 0, n))), 25);
        assert_eq!(admitted(throttle, (1..999).map(|n| (ANONYMOUS, n, 0))), 170);
        assert_eq!(admitted(throttle, (0..3).map(|n| ("token ci", 0, n))), 3);
    }

    #[test]
    fn every_omitted_refusal_is_counted_in_a_few_summaries() {
        let throttle = &mut Throttle::default();
        admitted(throttle, (0..200).map(|n| (ANONYMOUS, n, 0)));
        assert_eq!(throttle.summaries_due_at(), None);
        admitted(throttle, (0..5000).map(|n| (ANONYMOUS, n, 0)));
        let due_at = throttle.summaries_due_at().unwrap();
        assert!(throttle.has_ended(due_at) && !throttle.has_ended(Instant::now()));

        let summaries = throttle.end_period();
        assert_eq!(summaries.len(), MAX_SUMMARIES + 1);
        let count = |it: &Attempt| it.details["count"].parse::<u64>().unwrap();
        assert_eq!(summaries.iter().map(count).sum::<u64>(), 5000);
        assert_eq!(admitted(throttle, (0..1).map(|_| (ANONYMOUS, 0, 0))), 1);
    }
}
