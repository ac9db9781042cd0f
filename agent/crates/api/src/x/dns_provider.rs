//! Checks that the managers can obtain a stack's certificates through DNS, before it is deployed.

use std::collections::BTreeSet;

use scheduler::state::State;
use wharfie_model::http_route::RouteTls;
use wharfie_model::node::Role;
use wharfie_model::stack::Stack;

use crate::error::EngineError;

/// Returns a warning if only some managers have a DNS provider. Any of them may become the leader.
///
/// # Errors
///
/// Returns [`EngineError::Host`] if a selected service needs a provider, and no manager has one.
pub(super) fn check(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
) -> Result<Option<String>, EngineError> {
    let services = stack.services.iter();
    let mut needs = services
        .filter(|(name, _)| selected.contains(*name))
        .flat_map(|(name, service)| service.routes.iter().map(move |route| (name, route)));
    let Some((name, route)) = needs.find(|(_, route)| route.tls == RouteTls::AcmeDns) else {
        return Ok(None);
    };
    let host = &route.host;
    let managers = (state.nodes.values()).filter(|node| node.role == Role::Manager);
    let (with, without): (Vec<_>, Vec<_>) =
        managers.partition(|node| node.description.has_dns_provider);
    if with.is_empty() {
        return Err(EngineError::Host {
            message: format!(
                "service `{name}`: the certificate of {host} needs a DNS challenge, but no manager has a DNS provider"
            ),
            hint: "Add `acme.dns` to the settings of every manager and restart them, or provide the certificate with `tls: {certificate: SECRET, key: SECRET}`.".to_owned(),
        });
    }
    let without: Vec<&str> = without.iter().map(|node| node.name()).collect();
    Ok((!without.is_empty()).then(|| {
        format!(
            "{name}: the certificate of {host} cannot be obtained or renewed while a manager without `acme.dns` is the leader: {}",
            without.join(", ")
        )
    }))
}
