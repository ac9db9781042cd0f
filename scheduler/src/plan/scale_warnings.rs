//! Warns about a scale-down that keeps only replicas that do not serve.

use wharfie_model::service::{Service, ServiceMode};

use crate::reconcile::slot;
use crate::state::State;

/// `service` is the row after the command.
pub(super) fn of(before: &State, service: &Service) -> Option<String> {
    let ServiceMode::Replicated {
        replicas: replicas @ 1..,
    } = service.spec.mode
    else {
        return None;
    };
    before
        .service(&service.id)
        .filter(|old| !old.is_scheduled() && !service.is_scheduled())?;
    let serving =
        (before.service_tasks(&service.id)).filter(|task| slot::takes_requests(before, task));
    let first = serving.map(|task| task.slot).min()?;
    (first > replicas).then(|| {
        "the scale-down removes all of its serving containers: the replicas with the lowest numbers remain, and none of them is serving now".to_owned()
    })
}
