//! Decides when a certificate is due. Does no I/O.

use std::sync::Arc;
use std::time::Duration;

use scheduler::state::State;
use wharfie_model::http_route::HostCertificate;
use wharfie_model::time::Timestamp;

use super::domains::hosts;
use super::renewal::RenewalTimes;

/// Initial backoff. Let's Encrypt allows five failures per hour for a domain.
const FIRST_PAUSE: Duration = Duration::from_secs(2 * 60);
const LAST_PAUSE: Duration = Duration::from_secs(12 * 60 * 60);
/// Minimum age at which a renewal suggestion can make a certificate due. CAs backdate certificates
/// by an hour.
const MIN_AGE: Duration = Duration::from_secs(4 * 60 * 60);

pub(super) fn is_due(
    known: Option<&Arc<HostCertificate>>,
    renewals: &RenewalTimes,
    now: Timestamp,
) -> bool {
    known.is_none_or(|known| due_at(known, renewals.of(known)) <= now)
}

/// Returns when a certificate is due: at the time that the CA suggests, or otherwise after two
/// thirds of its lifetime, but never before the backoff after a failure has elapsed.
fn due_at(known: &HostCertificate, suggested: Option<Timestamp>) -> Timestamp {
    let lifetime = known.not_after.since(known.not_before);
    // A wrong suggestion from the CA must neither let a certificate expire nor cause back-to-back
    // orders.
    let earliest = known.not_before.plus(MIN_AGE);
    let latest = known.not_before.plus(lifetime / 10 * 9).max(earliest);
    let renewal = match suggested {
        Some(suggested) => suggested.clamp(earliest, latest),
        None => known.not_before.plus(lifetime / 3 * 2),
    };
    let retry_at = known.failure.as_ref().map(|failure| failure.retry_at);
    renewal.max(retry_at.unwrap_or_default())
}

/// Returns the time until the next certificate is due.
pub(super) fn next(state: &State, renewals: &RenewalTimes, now: Timestamp) -> Option<Duration> {
    let known = hosts(state).filter_map(|host| state.certificates.get(host));
    let due = known.map(|known| due_at(known, renewals.of(known)).since(now));
    due.min()
}

/// Returns the backoff after the given number of consecutive failures.
pub(super) fn pause(attempts: u32) -> Duration {
    let factor = 1 << attempts.saturating_sub(1).min(16);
    (FIRST_PAUSE * factor).min(LAST_PAUSE)
}

#[cfg(test)]
mod tests {
    use wharfie_model::http_route::AcmeFailure;

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    fn day(number: u32) -> Timestamp {
        Timestamp::EPOCH.plus(DAY * number)
    }

    #[test]
    fn a_certificate_is_renewed_when_a_third_of_its_lifetime_remains() {
        let mut known = HostCertificate {
            not_before: day(100),
            not_after: day(190),
            ..HostCertificate::default()
        };
        let none = RenewalTimes::default();
        assert!(is_due(None, &none, day(0)));
        assert!(!is_due(Some(&Arc::new(known.clone())), &none, day(159)));
        assert!(is_due(Some(&Arc::new(known.clone())), &none, day(160)));
        assert_eq!(due_at(&known, Some(day(170))), day(170));
        assert_eq!(due_at(&known, Some(day(300))), day(181));
        assert_eq!(due_at(&known, Some(day(1))), day(100).plus(MIN_AGE));
        known.failure = Some(AcmeFailure {
            reason: "refused".into(),
            attempts: 1,
            retry_at: day(161),
        });
        assert_eq!(due_at(&known, Some(day(150))), day(161));
        assert!(!is_due(Some(&Arc::new(known)), &none, day(160)));
    }

    #[test]
    fn at_most_five_attempts_per_hour() {
        let mut at = Duration::ZERO;
        let mut attempts = 0;
        while at < Duration::from_secs(60 * 60) {
            attempts += 1;
            at += pause(attempts);
        }
        assert_eq!(attempts, 5);
        assert_eq!(pause(u32::MAX), LAST_PAUSE);
    }
}
