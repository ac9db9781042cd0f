//! Alerts for services: one while replicas are missing or crash, and one while clients cannot reach them.

use wharfie_model::alert::Alert;
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

use super::alert;
use crate::availability::{Availability, run_failure};
use crate::reachability;
use crate::reconcile::slot;
use crate::state::State;

pub(super) fn failing(state: &State, now: Timestamp) -> Vec<Alert> {
    let services = state.services.values().filter(|it| it.removal.is_none());
    (services.flat_map(|it| [unavailable(state, it, now), unreachable(state, it)]))
        .flatten()
        .collect()
}

/// All causes share a key, so a service that goes from one to another is neither resolved nor sent again.
fn unavailable(state: &State, service: &Service, now: Timestamp) -> Option<Alert> {
    let (problem, causes, is_total) = if let Some(cause) = run_failure(service) {
        ("has failed in its last run".to_owned(), vec![cause], false)
    } else {
        let found = Availability::of(state, service, now);
        let problem = match (found.crash_loops.len(), found.missing.len()) {
            (0, 0) => return None,
            (0, _) if found.serving == 0 => "is down".to_owned(),
            (0, _) => format!("has {} of {} replicas", found.serving, found.declared),
            _ => "is in a crash loop".to_owned(),
        };
        let causes = [found.crash_loops, found.missing].concat();
        let is_total = causes.len() == found.declared;
        (problem, causes, is_total)
    };
    let (kind, noun, name) = if service.is_standalone() {
        ("container", "Container", service.container_name(1))
    } else {
        ("service", "Service", service.full_name())
    };
    let title = format!("{noun} {name} {problem}");
    Some(Alert {
        // The loss of the last replica is news to those who were told that some are missing.
        occurred_at: is_total.then_some(service.rollout.started_at),
        ..alert(format!("{kind}/{name}"), title, &causes.join("; "))
    })
}

fn unreachable(state: &State, service: &Service) -> Option<Alert> {
    let is_stopped =
        || state.has_stopped_slots(&service.id) && slot::active(state, service).is_empty();
    if service.is_standalone() || is_stopped() {
        return None;
    }
    let (name, causes) = (
        service.full_name(),
        reachability::of_containers(state, service),
    );
    let title = format!("Service {name} does not answer");
    (!causes.is_empty()).then(|| alert(format!("endpoint/{name}"), title, &causes.join("; ")))
}
