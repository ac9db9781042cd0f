//! Checks that `plan` said what `up` then did: how many containers it replaced, where the new ones
//! run, and whether clients noticed.

use super::planned::lost_requests;
use crate::history::{Change, Container, History, ServicePlan};
use crate::stack::Service;

pub(super) fn check(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    for change in history.undisturbed_changes() {
        let Some(plan) = &change.plan else { continue };
        for service in Service::ALL {
            let name = service.to_string();
            let found = match plan.services.iter().find(|plan| plan.name == name) {
                Some(plan) => differences(history, change, service, plan),
                None => vec!["the plan omits the service".to_owned()],
            };
            let span = change.span;
            violations.extend(found.iter().map(|it| format!("{service} {span}: {it}")));
        }
    }
    violations
}

fn differences(
    history: &History,
    change: &Change,
    service: Service,
    plan: &ServicePlan,
) -> Vec<String> {
    let own = |all: &[Container]| -> Vec<Container> {
        let own = all.iter().filter(|it| it.service == service);
        own.cloned().collect()
    };
    let (before, after) = (own(&change.before), own(&change.after));
    let new: Vec<&Container> = after.iter().filter(|it| !before.contains(it)).collect();
    let added = after.len().saturating_sub(before.len());
    let mut differences = Vec::new();
    for (what, said, real) in [
        ("before", plan.containers_before, before.len()),
        ("after", plan.containers_after, after.len()),
        ("replaced", plan.containers_replaced, new.len() - added),
    ] {
        if said != real {
            differences.push(format!(
                "planned {said} containers {what}, but found {real}"
            ));
        }
    }
    let placements = plan.placements.iter();
    let mut said: Vec<&str> = (placements.map(|it| it.node.as_deref().unwrap_or("none"))).collect();
    let mut real: Vec<String> = new.iter().map(|it| format!("node{}", it.host)).collect();
    said.sort_unstable();
    real.sort_unstable();
    let kept = after.iter().filter(|it| before.contains(it));
    let kept: Vec<String> = kept.map(|it| format!("node{}", it.host)).collect();
    let is_tie = depends_on_timing(change, service)
        && !said.contains(&"none")
        && spread(&kept, &said) == spread(&kept, &real);
    if said != real && !is_tie {
        differences.push(format!(
            "planned containers on {said:?}, but found {real:?}"
        ));
    }
    if !plan.replacement.as_ref().is_some_and(|it| it.interrupts) {
        let lost = lost_requests(history, change, service);
        differences.extend(lost.map(|lost| format!("planned no downtime, but {lost}")));
    }
    differences
}

/// Returns whether the plan cannot know how ties between nodes are broken (guarantee U11). They go to
/// the node with the fewest containers, which varies while other services are being replaced.
fn depends_on_timing(change: &Change, service: Service) -> bool {
    let is_replaced = |it: &Container| it.service != service && !change.after.contains(it);
    // Only `web` has a choice of nodes.
    service == Service::Web && change.before.iter().any(is_replaced)
}

/// Returns the numbers of containers per node, sorted.
fn spread(kept: &[String], new: &[impl AsRef<str>]) -> Vec<usize> {
    let kept = kept.iter().map(String::as_str);
    let mut nodes: Vec<&str> = kept.chain(new.iter().map(AsRef::as_ref)).collect();
    nodes.sort_unstable();
    let mut counts: Vec<usize> = nodes.chunk_by(|a, b| a == b).map(<[_]>::len).collect();
    counts.sort_unstable();
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{container, expect, failed, span};
    use crate::history::{Placement, Plan, Replacement};
    use crate::stack::Service::{Edge, Web};

    /// Checks a history after an edit. The plan says that one of two containers is replaced on
    /// node1, without downtime.
    #[track_caller]
    fn check_with(edit: impl FnOnce(&mut History), expected: &[&str]) {
        let mut services = Service::ALL.map(|service| ServicePlan {
            name: service.to_string(),
            ..ServicePlan::default()
        });
        services[0] = ServicePlan {
            name: "web".to_owned(),
            containers_before: 2,
            containers_after: 2,
            containers_replaced: 1,
            replacement: Some(Replacement { interrupts: false }),
            placements: vec![Placement {
                node: Some("node1".to_owned()),
            }],
        };
        let mut history = History::default();
        history.changes.push(Change {
            span: span(0, 10),
            is_planned: true,
            plan: Some(Plan {
                services: services.into(),
            }),
            before: vec![container(Web, 0, "a"), container(Web, 0, "b")],
            after: vec![container(Web, 0, "a"), container(Web, 1, "c")],
            ..Change::default()
        });
        edit(&mut history);
        expect(&check(&history), expected);
    }

    #[test]
    fn accepts_a_plan_that_came_true() {
        check_with(|_| {}, &[]);
    }

    #[test]
    fn another_update_excuses_another_node_but_not_another_spread() {
        let run_on = |host| {
            move |history: &mut History| {
                let change = &mut history.changes[0];
                change.after[1].host = host;
                change.before.push(container(Edge, 0, "e"));
                change.plan.as_mut().unwrap().services[1].containers_before = 1;
            }
        };
        check_with(run_on(2), &[]);
        check_with(run_on(0), &["found [\"node0\"]"]);
    }

    #[test]
    fn finds_another_node_another_count_and_downtime() {
        check_with(|it| it.changes[0].after[1].host = 2, &["found [\"node2\"]"]);
        check_with(
            |it| it.changes[0].after[0].id = "d".to_owned(),
            &[
                "1 containers replaced, but found 2",
                "planned containers on",
            ],
        );
        check_with(|it| it.requests.push(failed(Web, 5)), &["no downtime"]);
    }
}
