//! Checks that a planned change loses no request, and leaves unrelated containers running.
//!
//! A store cannot move, so nothing is gained by stopping it. It must keep running through unplanned
//! rounds as well, unless they touch it.

use crate::history::{Change, History, Request};
use crate::stack::Service;

pub(super) fn check(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    for change in history.undisturbed_changes() {
        for service in Service::ALL {
            if !change.interrupts.contains(&service) {
                violations.extend(lost_requests(history, change, service));
            }
        }
        violations.extend(stopped_bystanders(change, |service| !service.is_store()));
    }
    for change in &history.changes {
        violations.extend(stopped_bystanders(change, Service::is_store));
    }
    violations
}

fn stopped_bystanders(change: &Change, is_checked: fn(Service) -> bool) -> Vec<String> {
    let is_bystander = |service| is_checked(service) && !change.touches.contains(&service);
    let stopped =
        (change.before.iter()).filter(|it| is_bystander(it.service) && !change.after.contains(it));
    stopped
        .map(|it| format!("the round {} stopped {it:?}", change.span))
        .collect()
}

/// Describes the failed requests that were sent during a change, if there are any.
pub(super) fn lost_requests(
    history: &History,
    change: &Change,
    service: Service,
) -> Option<String> {
    let during = change.span.start..change.span.end;
    let failed = history.failed_requests(service);
    let lost: Vec<&Request> = failed
        .filter(|it| during.contains(&it.span.start))
        .collect();
    let first = lost.first()?;
    Some(format!(
        "{} requests were lost, first the {first}",
        lost.len()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{container, expect, failed, span};
    use crate::stack::Service::{Bind, Web};

    /// The store `bind` is updated from second 100 to 110.
    fn history() -> History {
        History {
            changes: vec![Change {
                span: span(100, 110),
                is_planned: true,
                touches: [Bind].into(),
                interrupts: [Bind].into(),
                plan: None,
                before: vec![container(Web, 0, "a"), container(Bind, 0, "b")],
                after: vec![container(Web, 0, "a"), container(Bind, 0, "c")],
            }],
            requests: vec![failed(Bind, 105), failed(Web, 99), failed(Web, 111)],
            ..History::default()
        }
    }

    #[test]
    fn only_an_interrupted_service_may_lose_requests() {
        let mut history = history();
        expect(&check(&history), &[]);
        history.requests.push(failed(Web, 105));
        expect(&check(&history), &["1 requests were lost"]);
    }

    #[test]
    fn only_a_recent_stall_excuses_a_loss() {
        let mut history = history();
        history.requests.push(failed(Web, 105));
        history.stalls.push((1, span(50, 60)));
        expect(&check(&history), &["1 requests were lost"]);
        history.stalls.push((1, span(95, 98)));
        expect(&check(&history), &[]);
    }

    #[test]
    fn a_fault_may_move_a_stateless_container_but_not_restart_a_store() {
        let mut history = history();
        let change = &mut history.changes[0];
        change.is_planned = false;
        change.touches.clear();
        change.after[0].host = 1;
        expect(&check(&history), &["stopped Container { service: Bind"]);
    }

    #[test]
    fn finds_a_restart_of_an_unrelated_container() {
        let mut history = history();
        history.changes[0].after[0].pid = 2;
        expect(&check(&history), &["stopped Container { service: Web"]);
    }
}
