//! Creates, changes and removes the row of a service, for commands and for automatic rollbacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wharfie_model::deploy_options::Start;
use wharfie_model::rollout::Rollout;
use wharfie_model::service::{AnonymousVolumes, Service, ServiceSpec};
use wharfie_model::task::{DesiredState, StopRequest};

use crate::reconcile::slot;
use crate::state::{Change, Draft, State};

pub fn first_rollout(draft: &Draft<'_>, service: &Service) -> Rollout {
    let mut rollout = Rollout::first(draft.phase_start());
    if service.is_job() {
        rollout.complete_at_once(draft.phase_start());
    }
    rollout
}

pub fn new_service(draft: &mut Draft<'_>, stack: &str, spec: &ServiceSpec, start: Start) {
    let spec = Arc::new(spec.clone());
    let mut service = Service {
        id: draft.service_id(),
        stack: Some(stack.to_owned()),
        spec: spec.clone(),
        version: 1,
        versions: BTreeMap::from([(1, spec)]),
        stop: StopRequest::default(),
        removal: None,
        rollout: Rollout::default(),
        anonymous_volumes: AnonymousVolumes::TakeOver,
        virtual_addresses: BTreeMap::new(),
        virtual_addresses_ipv6: BTreeMap::new(),
        slot_addresses: BTreeMap::new(),
        spare_attachments: BTreeMap::new(),
        restart: None,
        rebalance: None,
        job: None,
        scaling_steps: Vec::new(),
        interruption: None,
        created_at: draft.now,
        updated_at: draft.now,
        revision: 0,
    };
    service.rollout = first_rollout(draft, &service);
    if let Some(job) = service.job_mut()
        && start == Start::Later
    {
        job.stop();
    }
    let slots_to_create = slots_to_create(draft.state(), &service, false, start);
    draft.push(Change::SetService(Arc::new(service.clone())));
    create_slots(draft, &service, &slots_to_create, service.version);
}

/// Returns the slots that get a new container that is not started (`--no-start`).
pub fn slots_to_create(
    state: &State,
    service: &Service,
    replace: bool,
    start: Start,
) -> BTreeSet<u32> {
    // A scheduled run only gets its containers when it begins.
    if start == Start::Now || service.is_scheduled() {
        return BTreeSet::new();
    }
    let taken: BTreeSet<u32> = state
        .service_tasks(&service.id)
        .filter(|task| task.desired != DesiredState::Remove)
        .map(|task| task.slot)
        .collect();
    slot::layout(state, service)
        .into_keys()
        .filter(|slot| replace || !taken.contains(slot))
        .collect()
}

pub fn create_slots(draft: &mut Draft<'_>, service: &Service, slots: &BTreeSet<u32>, version: u64) {
    for number in slots {
        slot::create(draft, service, *number, version);
    }
}

pub fn remove(draft: &mut Draft<'_>, service: &Service, request: StopRequest) {
    update(draft, service, |service| service.removal = Some(request));
}

/// Applies `change` to a service's current row in the draft, and writes the row only if it changed.
pub fn update(draft: &mut Draft<'_>, service: &Service, change: impl FnOnce(&mut Service)) {
    let Some(current) = draft.state().service(&service.id).cloned() else {
        return;
    };
    let mut changed = (*current).clone();
    change(&mut changed);
    if changed != *current {
        draft.push(Change::SetService(Arc::new(changed)));
    }
}
