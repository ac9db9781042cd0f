//! Allocates [slot addresses](wharfie_model::virtual_address) for the services that have several replicas.
//!
//! A service keeps them as long as its virtual IP, also after a scale-down, because clients may have cached them.

use std::sync::Arc;

use wharfie_model::id::ServiceId;
use wharfie_model::lease::LeaseHolder;
use wharfie_model::network::Network;
use wharfie_model::service::EndpointMode;
use wharfie_model::virtual_address::SlotAddress;

use super::pool::{Pool, VIRTUAL};
use super::{AllocationError, MAX_SLOT, lease};
use crate::state::{Change, Draft};

/// Allocates a service's missing slot addresses on each network where it has a virtual IP.
pub(super) fn allocate(
    draft: &mut Draft<'_>,
    pool: &mut Pool,
    service: &ServiceId,
    networks: &[Arc<Network>],
) -> Result<(), AllocationError> {
    let state = draft.state();
    let slots = state.slots(service);
    let Some(service) = (state.service(service))
        .filter(|it| it.spec.endpoint_mode == EndpointMode::Vip && slots.len() > 1)
    else {
        return Ok(());
    };
    let mut changed = service.clone();
    for network in networks {
        if network.is_small() || !service.virtual_addresses.contains_key(&network.id) {
            continue;
        }
        let known = service.slot_addresses.get(&network.id);
        let missing = (slots.keys().copied().take_while(|slot| *slot <= MAX_SLOT))
            .filter(|slot| known.is_none_or(|known| !known.contains_key(slot)));
        for slot in missing {
            let holder = LeaseHolder::Slot(service.full_name(), slot);
            let leased = lease::find(state, network, &holder).and_then(|lease| {
                let addresses = (lease.address, lease.ipv6);
                pool.reuse(state, network, addresses, (service.id.clone(), VIRTUAL))
            });
            let (address, ipv6) = match leased {
                Some(addresses) => addresses,
                None => pool.allocate_virtual(state, network)?,
            };
            let all = &mut Arc::make_mut(&mut changed).slot_addresses;
            (all.entry(network.id.clone()).or_default())
                .insert(slot, SlotAddress { address, ipv6 });
        }
    }
    if !Arc::ptr_eq(&changed, service) {
        draft.push(Change::SetService(changed));
    }
    Ok(())
}
