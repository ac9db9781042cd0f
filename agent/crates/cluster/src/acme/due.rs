//! Decides what is due for a domain. Does no I/O.

use std::time::Duration;

use wharfie_model::http_route::{HostCertificate, Issuance};
use wharfie_model::time::Timestamp;

use super::renewal::RenewalTimes;

/// Initial backoff. Let's Encrypt allows five failures per hour for a domain.
const FIRST_PAUSE: Duration = Duration::from_secs(2 * 60);
const LAST_PAUSE: Duration = Duration::from_secs(12 * 60 * 60);
/// Minimum age at which a renewal suggestion can make a certificate due. CAs backdate certificates
/// by an hour.
const MIN_AGE: Duration = Duration::from_secs(4 * 60 * 60);
/// The time between attempts to remove a DNS record.
const CLEAN_UP_INTERVAL: Duration = Duration::from_secs(10 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Job {
    /// Obtains a certificate, then cleans up.
    Obtain(Issuance),
    /// Removes DNS records that an order left behind.
    CleanUp,
    /// Removes the domain from the state.
    Remove,
}

/// Returns the job that is due. `wanted` is `None` if no service uses the domain, and `last_run` is
/// `None` if this process has not worked on it.
pub(super) fn job(
    known: Option<&HostCertificate>,
    wanted: Option<Issuance>,
    renewals: &RenewalTimes,
    last_run: Option<Timestamp>,
    now: Timestamp,
) -> Option<Job> {
    let Some(known) = known else {
        return wanted.map(Job::Obtain);
    };
    if let Some(issuance) = wanted {
        let is_stale = known.is_local != (issuance == Issuance::Local)
            || renew_at(known, renewals.of(known)) <= now;
        if is_stale && !is_backing_off(known, issuance, last_run, now) {
            return Some(Job::Obtain(issuance));
        }
    }
    let may_clean_up = last_run.is_none_or(|at| now.since(at) >= CLEAN_UP_INTERVAL);
    if !known.dns_records.is_empty() {
        return may_clean_up.then_some(Job::CleanUp);
    }
    // A valid certificate is kept because the next deployment may use it.
    (wanted.is_none() && known.not_after <= now).then_some(Job::Remove)
}

fn is_backing_off(
    known: &HostCertificate,
    issuance: Issuance,
    last_run: Option<Timestamp>,
    now: Timestamp,
) -> bool {
    // A restarted node or another leader may have better settings for DNS.
    let has_new_settings = issuance == Issuance::AcmeDns && last_run.is_none();
    let failure = known.failure.as_ref();
    !has_new_settings && failure.is_some_and(|it| it.issuance == issuance && now < it.retry_at)
}

/// Returns when a certificate is renewed: at the time that the CA suggests, or otherwise after two
/// thirds of its lifetime.
fn renew_at(known: &HostCertificate, suggested: Option<Timestamp>) -> Timestamp {
    let lifetime = known.not_after.since(known.not_before);
    // A wrong suggestion from the CA must neither let a certificate expire nor cause back-to-back
    // orders.
    let earliest = known.not_before.plus(MIN_AGE);
    let latest = known.not_before.plus(lifetime / 10 * 9).max(earliest);
    match suggested {
        Some(suggested) => suggested.clamp(earliest, latest),
        None => known.not_before.plus(lifetime / 3 * 2),
    }
}

/// Returns the backoff after the given number of consecutive failures.
pub(super) fn pause(attempts: u32) -> Duration {
    let factor = 1 << attempts.saturating_sub(1).min(16);
    (FIRST_PAUSE * factor).min(LAST_PAUSE)
}

#[cfg(test)]
mod tests {
    use wharfie_model::dns_challenge::ChallengeRecord;
    use wharfie_model::http_route::AcmeFailure;

    use super::Issuance::{Acme, AcmeDns, Local};
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);

    fn day(number: u32) -> Timestamp {
        Timestamp::EPOCH.plus(DAY * number)
    }

    fn issued() -> HostCertificate {
        HostCertificate {
            not_before: day(100),
            not_after: day(190),
            ..HostCertificate::default()
        }
    }

    /// Returns the job on a day, for a process that has worked on the domain long before.
    fn on(number: u32, known: &HostCertificate, wanted: Option<Issuance>) -> Option<Job> {
        let none = RenewalTimes::default();
        job(Some(known), wanted, &none, Some(day(0)), day(number))
    }

    #[test]
    fn a_certificate_is_renewed_when_a_third_of_its_lifetime_remains() {
        let first = job(None, Some(Acme), &RenewalTimes::default(), None, day(0));
        assert_eq!(first, Some(Job::Obtain(Acme)));
        let mut known = issued();
        assert_eq!(on(159, &known, Some(Acme)), None);
        assert_eq!(on(160, &known, Some(Acme)), Some(Job::Obtain(Acme)));
        assert_eq!(renew_at(&known, Some(day(170))), day(170));
        assert_eq!(renew_at(&known, Some(day(300))), day(181));
        assert_eq!(renew_at(&known, Some(day(1))), day(100).plus(MIN_AGE));
        known.is_local = true;
        assert_eq!(on(159, &known, Some(Local)), None);
        assert_eq!(on(160, &known, Some(Local)), Some(Job::Obtain(Local)));
    }

    #[test]
    fn only_another_authority_replaces_a_certificate_early() {
        let mut known = issued();
        assert_eq!(on(101, &known, Some(AcmeDns)), None);
        assert_eq!(on(101, &known, Some(Local)), Some(Job::Obtain(Local)));
        known.is_local = true;
        assert_eq!(on(101, &known, Some(Acme)), Some(Job::Obtain(Acme)));
    }

    #[test]
    fn a_failure_delays_only_the_same_kind_of_attempt() {
        let failed = |issuance| HostCertificate {
            failure: Some(AcmeFailure {
                reason: "refused".into(),
                attempts: 1,
                retry_at: day(161),
                issuance,
            }),
            ..issued()
        };
        assert_eq!(on(160, &failed(Acme), Some(Acme)), None);
        assert_eq!(on(161, &failed(Acme), Some(Acme)), Some(Job::Obtain(Acme)));
        assert_eq!(
            on(160, &failed(Acme), Some(AcmeDns)),
            Some(Job::Obtain(AcmeDns))
        );
        assert_eq!(on(160, &failed(AcmeDns), Some(AcmeDns)), None);
        let none = RenewalTimes::default();
        let restarted = |it| job(Some(&failed(it)), Some(it), &none, None, day(160));
        assert_eq!(restarted(Acme), None);
        assert_eq!(restarted(AcmeDns), Some(Job::Obtain(AcmeDns)));
    }

    #[test]
    fn records_are_removed_before_an_unused_domain_is_forgotten() {
        let mut known = issued();
        assert_eq!(on(189, &known, None), None);
        assert_eq!(on(190, &known, None), Some(Job::Remove));
        known.dns_records.push(ChallengeRecord {
            name: "_acme-challenge.example.org.".into(),
            value: "digest".into(),
        });
        assert_eq!(on(190, &known, None), Some(Job::CleanUp));
        assert_eq!(on(101, &known, Some(AcmeDns)), Some(Job::CleanUp));
        let none = RenewalTimes::default();
        let just_tried = job(Some(&known), Some(AcmeDns), &none, Some(day(101)), day(101));
        assert_eq!(just_tried, None);
        let has_failed = job(Some(&known), None, &none, Some(day(190)), day(190));
        assert_eq!(has_failed, None);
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
