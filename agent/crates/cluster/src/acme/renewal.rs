//! The times at which the CA wants certificates to be renewed. It may request early renewal before
//! a mass revocation.
//!
//! ```text
//! certificate ─► the CA's renewal window ─► a time in that window ─► due
//! ```
//!
//! Nothing is persisted: a new leader asks again and arrives at the same time. If the CA does not
//! respond, the rule in [`due`](super::due) applies.
//!
//! Source: RFC 9773.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use instant_acme::{Account, CertificateIdentifier, RenewalInfo};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use scheduler::state::State;
use tokio::time::timeout;
use tracing::debug;
use wharfie_model::http_route::HostCertificate;
use wharfie_model::sha256::Sha256;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;

use super::account::account;
use super::client::Client;
use super::domains;

const ASK_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds on the polling interval that the CA specifies.
const MIN_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// Polling interval when the CA gives no response. Many CAs do not provide one.
const UNANSWERED_INTERVAL: Duration = Duration::from_secs(6 * 60 * 60);

/// The CA's responses, keyed by domain.
#[derive(Clone, Default)]
pub(super) struct RenewalTimes(BTreeMap<String, RenewalTime>);

#[derive(Clone)]
struct RenewalTime {
    /// The start of the certificate's validity, which identifies the certificate that the response
    /// applies to.
    not_before: Timestamp,
    /// `None` if there was no response.
    renew_at: Option<Timestamp>,
    ask_at: Timestamp,
}

impl RenewalTimes {
    /// Returns a certificate's renewal time, if the CA has suggested one.
    pub(super) fn of(&self, known: &HostCertificate) -> Option<Timestamp> {
        let time = self.0.get(&known.host)?;
        time.renew_at
            .filter(|_| time.not_before == known.not_before)
    }

    /// Queries the CA for certificates whose renewal information is missing or stale.
    pub(super) async fn update(&mut self, client: &Client) {
        let state = client.manager.state();
        let outdated = self.outdated(&state, wall_time());
        if outdated.is_empty() {
            return;
        }
        let account = timeout(ASK_TIMEOUT, account(client)).await;
        let account = account.ok().and_then(Result::ok);
        for known in outdated {
            let answer = match &account {
                Some(account) => ask(account, &known).await,
                None => None,
            };
            let (renew_at, interval) = match answer {
                Some((at, interval)) => (Some(at), interval.clamp(MIN_INTERVAL, MAX_INTERVAL)),
                None => (None, UNANSWERED_INTERVAL),
            };
            let time = RenewalTime {
                not_before: known.not_before,
                renew_at,
                ask_at: wall_time().plus(interval),
            };
            self.0.insert(known.host.clone(), time);
        }
    }

    /// Returns the certificates from the CA whose renewal information is missing or stale.
    pub(super) fn outdated(&self, state: &State, now: Timestamp) -> Vec<Arc<HostCertificate>> {
        let wanted = domains::wanted(state);
        let known = wanted
            .keys()
            .filter_map(|host| state.certificates.get(host));
        let is_outdated = |known: &&Arc<HostCertificate>| {
            let time = self.0.get(&known.host);
            let is_fresh =
                |time: &RenewalTime| time.not_before == known.not_before && time.ask_at > now;
            !known.chain.is_empty() && !known.is_local && !time.is_some_and(is_fresh)
        };
        known.filter(is_outdated).cloned().collect()
    }
}

async fn ask(account: &Account, known: &HostCertificate) -> Option<(Timestamp, Duration)> {
    let certificate = identifier(&known.chain)?;
    let answer = timeout(ASK_TIMEOUT, account.renewal_info(&certificate)).await;
    match answer.ok()? {
        Ok((info, interval)) => Some((moment(&info, &known.chain), interval)),
        Err(error) => {
            let error = ErrorChain(&error).to_string();
            debug!(host = known.host, error, "no renewal information");
            None
        }
    }
}

/// Returns the identifier that a CA uses for a certificate that it issued.
pub(super) fn identifier(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let certificate = CertificateDer::pem_slice_iter(chain.as_bytes()).next()?;
    let certificate = certificate.ok()?;
    let identifier = CertificateIdentifier::try_from(&certificate).ok()?;
    Some(identifier.into_owned())
}

/// Picks a time within the window, using the certificate as the source of randomness, so that
/// clients do not all renew at the same time.
fn moment(info: &RenewalInfo, chain: &str) -> Timestamp {
    let time = |seconds: i64| {
        let seconds = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
        Timestamp::EPOCH.plus(seconds)
    };
    let window = &info.suggested_window;
    let start = time(window.start.unix_timestamp());
    let length = time(window.end.unix_timestamp()).since(start);
    let [chance, ..] = Sha256::digest(chain);
    start.plus(length / 256 * u32::from(chance))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;

    #[test]
    fn the_renewal_time_is_within_the_window_and_stable() {
        let info: RenewalInfo = serde_json::from_value(serde_json::json!({
            "suggestedWindow": {"start": "2026-01-02T04:00:00Z", "end": "2026-01-03T04:00:00Z"}
        }))
        .unwrap();
        let start = Timestamp::EPOCH.plus(Duration::from_secs(1_767_326_400));
        let moments = ["one", "two", "three"].map(|chain| moment(&info, chain));
        let in_window =
            |at: &Timestamp| *at >= start && at.since(start) < Duration::from_secs(24 * 60 * 60);
        assert!(moments.iter().all(in_window), "{moments:?}");
        assert!(moments[0] != moments[1] || moments[1] != moments[2]);
        assert_eq!(moment(&info, "one"), moments[0]);
    }

    #[test]
    fn a_certificate_is_identified_by_issuer_and_serial_number() {
        let issuer_key = KeyPair::generate().unwrap();
        let mut issuer = CertificateParams::default();
        issuer.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = Issuer::new(issuer, issuer_key);
        let key = KeyPair::generate().unwrap();
        let mut parameters = CertificateParams::new(["app.example.org".to_owned()]).unwrap();
        parameters.serial_number = Some(vec![1, 2, 3].into());
        parameters.use_authority_key_identifier_extension = true;
        let certificate = parameters.signed_by(&key, &issuer).unwrap();
        let identifier = identifier(&certificate.pem()).unwrap();
        assert_eq!(identifier.serial, "AQID");
        assert!(!identifier.authority_key_identifier.is_empty());
        assert!(super::identifier("no certificate").is_none());
    }
}
