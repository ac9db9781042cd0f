//! The services that keep a network in use. The network is not removed as long as one of them may
//! start a container on it.

use std::sync::Arc;

use wharfie_model::container::NetworkMode;
use wharfie_model::network::Network;
use wharfie_model::service::Service;

use super::slot;
use crate::state::State;

/// Returns the services with containers on a network. As in Docker, a stopped standalone container
/// does not count.
pub fn of<'a>(state: &'a State, network: &'a Network) -> impl Iterator<Item = &'a Arc<Service>> {
    state.services.values().filter(|service| {
        let is_attached = match &service.spec.container.network {
            NetworkMode::Attached(list) => {
                (list.iter()).any(|item| item.network == network.spec.name)
            }
            NetworkMode::Host
            | NetworkMode::None
            | NetworkMode::Container(_)
            | NetworkMode::Service(_) => false,
        };
        let mut tasks = state.service_tasks(&service.id);
        is_attached
            && if service.is_standalone() {
                tasks.any(|task| slot::holds_addresses(state, task))
            } else {
                slot::has_containers(state, service)
            }
    })
}

/// Returns the services on a stack's network that do not belong to the stack.
pub fn outside<'a>(
    state: &'a State,
    stack: &'a str,
    network: &'a Network,
) -> impl Iterator<Item = &'a Arc<Service>> {
    of(state, network).filter(move |service| service.stack.as_deref() != Some(stack))
}
