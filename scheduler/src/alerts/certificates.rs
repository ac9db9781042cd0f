//! Alerts for the certificates of domains: about to expire, expired, or impossible to obtain.

use std::collections::BTreeMap;
use std::time::Duration;

use wharfie_model::alert::Alert;
use wharfie_model::http_route::HostCertificate;
use wharfie_model::quantity::plural;
use wharfie_model::time::Timestamp;

use super::alert;
use crate::assignment::{given_certificate, served_routes};
use crate::state::State;

/// Returns the start and the end of the validity of a chain in PEM format.
pub type ReadValidity = fn(&str) -> Option<(Timestamp, Timestamp)>;

const MAX_NOTICE: Duration = Duration::from_hours(14 * 24);
/// An authority can postpone a renewal until a tenth of the lifetime remains, so the alert comes later.
const NOTICE_DIVISOR: u32 = 12;

pub(super) fn expiring(state: &State, now: Timestamp, validity: ReadValidity) -> Vec<Alert> {
    // For each domain with TLS: the validity of its longest-lived certificate from secrets.
    let mut domains: BTreeMap<String, Option<(Timestamp, Timestamp)>> = BTreeMap::new();
    for service in state.services.values() {
        for route in served_routes(state, service).iter().map(|it| it.route) {
            let given = given_certificate(state, route).and_then(|it| validity(&it.chain));
            if given.is_some() || route.tls.issuance().is_some() {
                let known = domains.entry(route.host.clone()).or_default();
                *known = (known.iter().copied().chain(given)).max_by_key(|(_, end)| *end);
            }
        }
    }
    domains.extend(crate::state::ingress::ui_route(state).map(|route| (route.host, None)));
    let alerts = domains.into_iter().filter_map(|(host, given)| match given {
        Some(period) => expiry(&host, period, now, "replace the secrets that contain it"),
        None => issued(state.certificates.get(&host)?, now),
    });
    alerts.collect()
}

pub(super) fn issued(certificate: &HostCertificate, now: Timestamp) -> Option<Alert> {
    let host = &certificate.host;
    let reason = certificate.failure.as_ref().map(|it| it.reason.as_str());
    if certificate.chain.is_empty() {
        let title = format!("Cannot obtain a certificate for {host}");
        return Some(alert(key(host), title, reason?));
    }
    let period = (certificate.not_before, certificate.not_after);
    let reason = reason.unwrap_or("it has not been renewed");
    expiry(host, period, now, reason)
}

fn expiry(
    host: &str,
    (start, end): (Timestamp, Timestamp),
    now: Timestamp,
    detail: &str,
) -> Option<Alert> {
    let remaining = end.since(now);
    if remaining > MAX_NOTICE.min(end.since(start) / NOTICE_DIVISOR) {
        return None;
    }
    let when = match remaining.as_secs() / 86_400 {
        _ if remaining.is_zero() => "has expired".to_owned(),
        0 => "expires in less than a day".to_owned(),
        days => format!("expires in {}", plural(days, "day")),
    };
    let title = format!("The certificate of {host} {when}");
    Some(Alert {
        // The expiry is news to those who were only warned.
        occurred_at: remaining.is_zero().then_some(end),
        ..alert(key(host), title, detail)
    })
}

fn key(host: &str) -> String {
    format!("certificate/{host}")
}
