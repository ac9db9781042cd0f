//! Decides which domains need a certificate from an authority. Does no I/O.

use std::collections::BTreeMap;

use scheduler::state::State;
use scheduler::state::ingress::ui_route;
use wharfie_model::http_route::Issuance;

/// Returns the domains that need a certificate, and how each obtains it.
pub(super) fn wanted(state: &State) -> BTreeMap<String, Issuance> {
    let services = state.services.values();
    let routes = services
        .filter(|service| service.removal.is_none() && service.has_routes())
        .flat_map(|service| &service.spec.routes);
    let (of_ui, mut wanted) = (ui_route(state), BTreeMap::new());
    for route in routes.chain(&of_ui) {
        if let Some(issuance) = route.tls.issuance() {
            let known = wanted.entry(route.host.clone()).or_insert(issuance);
            *known = issuance.max(*known);
        }
    }
    wanted
}
