//! Decides which domains need a certificate, and which no longer do. Does no I/O.

use std::collections::BTreeSet;

use scheduler::state::State;
use wharfie_model::http_route::RouteTls;
use wharfie_model::time::Timestamp;

/// Returns the distinct domains that need a certificate from the CA.
pub(super) fn hosts(state: &State) -> impl Iterator<Item = &String> {
    let services = state.services.values();
    let routes = services
        .filter(|service| service.removal.is_none() && service.has_routes())
        .flat_map(|service| &service.spec.routes)
        .filter(|route| route.tls == RouteTls::Acme);
    let hosts: BTreeSet<&String> = routes.map(|route| &route.host).collect();
    hosts.into_iter()
}

/// Returns the expired certificates for domains that no service uses anymore. Other certificates
/// are kept because the next deployment may use them.
pub(super) fn unused(state: &State, now: Timestamp) -> Vec<String> {
    let wanted: BTreeSet<&String> = hosts(state).collect();
    let rows = state.certificates.values();
    rows.filter(|row| !wanted.contains(&row.host) && row.not_after <= now)
        .map(|row| row.host.clone())
        .collect()
}
