//! Renders a plan as text: one line per service and resource, followed by one line per changed
//! attribute.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use scheduler::plan::difference::Difference;
use scheduler::plan::{Action, OneShot, Plan, Replacement, ServicePlan};
use wharfie_model::quantity::plural;
use wharfie_model::service::UpdateOrder;

/// Maximum length of a value. Longer values are truncated to keep the line readable.
const MAX_VALUE: usize = 60;

/// `unbuilt` are the services whose images are built first. The plan was made with their current images.
pub(super) fn render(plan: &Plan, unbuilt: &[String]) -> String {
    let mut text = String::new();
    let names = plan.services.iter().map(|service| service.name.len());
    let width = names.max().unwrap_or_default();
    for service in &plan.services {
        let (sign, what) = if is_unknown(service, unbuilt) {
            ('?', "keep or replace, depending on the build".to_owned())
        } else {
            describe(service)
        };
        let _ = writeln!(text, "{sign} {:width$}  {what}", service.name);
        for difference in &service.differences {
            let _ = writeln!(text, "      {}", changed(difference));
        }
        for warning in &service.warnings {
            let _ = writeln!(text, "      warning: {warning}");
        }
        for placement in service
            .placements
            .iter()
            .filter(|placement| placement.node.is_none())
        {
            let _ = writeln!(text, "      {}: {}", placement.container, placement.reason);
        }
    }
    for resource in &plan.resources {
        let sign = match resource.action.as_str() {
            "create" => '+',
            "remove" => '-',
            _ => '~',
        };
        let _ = writeln!(
            text,
            "{sign} {} {}  {}",
            resource.kind, resource.name, resource.action
        );
    }
    for warning in &plan.warnings {
        let _ = writeln!(text, "warning: {warning}");
    }
    text + &summary(plan, unbuilt)
}

/// Returns whether only a new image could change the service.
fn is_unknown(service: &ServicePlan, unbuilt: &[String]) -> bool {
    unbuilt.contains(&service.name)
        && service.action == Action::Keep
        && service.restart.is_none()
        && service.containers_started == 0
        && service.one_shot != Some(OneShot::Runs)
}

fn describe(service: &ServicePlan) -> (char, String) {
    if let Some(failure) = &service.failure {
        let mut text = format!("the update fails: {failure}");
        let replaced = service.containers_replaced;
        if replaced > 0 {
            let how = service.replacement.as_ref();
            let how = how.map(|how| manner(how, replaced)).unwrap_or_default();
            let _ = write!(text, "; it still replaces {}{how}", containers(replaced));
        }
        return ('!', text);
    }
    let (sign, change) = describe_change(service);
    if service.containers_started == 0 {
        return (sign, change);
    }
    let created = plural(service.containers_started, "created container");
    let text = match service.one_shot {
        Some(_) if is_kept(service) => format!("run {created} once"),
        Some(_) => change,
        None if is_kept(service) => format!("start {created}"),
        None => format!("{change}; start {created}"),
    };
    ('~', text)
}

/// Returns whether the service stays as it is, except that created containers may start.
fn is_kept(service: &ServicePlan) -> bool {
    matches!(service.action, Action::Keep | Action::Orphan) && service.restart.is_none()
}

fn describe_change(service: &ServicePlan) -> (char, String) {
    let (before, after) = (service.containers_before, service.containers_after);
    if let Some(schedule) = &service.schedule {
        match service.action {
            Action::Create => return ('+', format!("create, scheduled at `{schedule}`")),
            Action::Replace | Action::Update => {
                return (
                    '~',
                    format!("update starting with the next run, scheduled at `{schedule}`"),
                );
            }
            Action::Keep => {
                return match &service.restart {
                    Some(reason) => (
                        '~',
                        format!("start, because {reason}; scheduled at `{schedule}`"),
                    ),
                    None => (' ', format!("keep, scheduled at `{schedule}`")),
                };
            }
            Action::Remove | Action::Orphan => {}
        }
    }
    match (service.one_shot, service.action) {
        (Some(OneShot::Runs), Action::Create) => return ('+', "create and run once".to_owned()),
        (Some(OneShot::Runs), Action::Keep | Action::Orphan) => {
            return match &service.restart {
                Some(reason) => ('~', format!("run again, because {reason}")),
                None => ('~', "run once".to_owned()),
            };
        }
        (Some(OneShot::Runs), _) => return ('~', "run once with the new version".to_owned()),
        (Some(OneShot::Created), Action::Create) => {
            return ('+', "create without running".to_owned());
        }
        (Some(OneShot::Created), Action::Update) => {
            return ('~', "update without running".to_owned());
        }
        (Some(OneShot::HasRun), Action::Update) => {
            return ('~', "update without running again".to_owned());
        }
        (Some(OneShot::HasRun), Action::Keep) if service.restart.is_none() => {
            return (' ', "keep without running again".to_owned());
        }
        _ => {}
    }
    if let Some(reason) = &service.restart
        && matches!(service.action, Action::Update | Action::Orphan)
    {
        let restart = format!(
            "restart {}, because {reason}",
            containers(before.min(after))
        );
        let text = if service.action == Action::Orphan {
            format!("not in the file, kept (`--remove-orphans` removes it); {restart}")
        } else if before == after {
            format!("update and {restart}")
        } else {
            format!(
                "{} instead of {before}{}; {restart}",
                containers(after),
                nodes(service)
            )
        };
        return ('~', text);
    }
    let replaced = service.containers_replaced;
    match service.action {
        Action::Create => (
            '+',
            format!("create {}{}", containers(after), nodes(service)),
        ),
        // This reverts an update that has not replaced anything yet.
        Action::Replace if replaced == 0 && before == after => (
            '~',
            format!("keep {} (already up to date)", containers(after)),
        ),
        Action::Replace => {
            let canaries = service.replacement.as_ref().and_then(|how| how.canaries);
            let first = canaries.filter(|count| (*count as usize) < replaced);
            let first = first
                .map(|count| format!("{count} of "))
                .unwrap_or_default();
            let mut text = format!("replace {first}{}{}", containers(replaced), nodes(service));
            match after.checked_sub(before) {
                Some(0) => {}
                Some(more) => text += &format!(" and start {more} more"),
                None => text += &format!(" and remove {}", before - after),
            }
            text.extend(
                service
                    .replacement
                    .as_ref()
                    .map(|how| manner(how, replaced)),
            );
            if !first.is_empty() {
                text += "; the rest are replaced when the update is promoted";
            }
            ('~', text)
        }
        Action::Update if before == after && service.placements.is_empty() => (
            '~',
            format!(
                "update in place, keeping {} (no restart)",
                containers(after)
            ),
        ),
        Action::Update if before == after => {
            let moved = containers(service.placements.len());
            ('~', format!("update and create {moved}{}", nodes(service)))
        }
        // The container may only be created, as in the rollback of a stopped service.
        Action::Update if before == 0 && !service.differences.is_empty() => (
            '~',
            format!(
                "update, with {}{} (not running now)",
                containers(after),
                nodes(service)
            ),
        ),
        Action::Update => (
            '~',
            format!(
                "{} instead of {before}{}",
                containers(after),
                nodes(service)
            ),
        ),
        Action::Remove => ('-', format!("remove {}", containers(before))),
        Action::Orphan => (
            ' ',
            "not in the file, kept (`--remove-orphans` removes it)".to_owned(),
        ),
        Action::Keep => match &service.restart {
            Some(reason) if after > before => (
                '~',
                format!(
                    "start {} again, because {reason}",
                    containers(after - before)
                ),
            ),
            Some(reason) if after > 0 => (
                '~',
                format!("restart {}, because {reason}", containers(after)),
            ),
            Some(reason) => ('~', format!("run again, because {reason}")),
            None if after == 0 => (' ', "keep (not running)".to_owned()),
            None => (' ', format!("keep {}", containers(after))),
        },
    }
}

fn containers(count: usize) -> String {
    plural(count, "container")
}

/// Describes how containers are replaced, such as `, 1 at a time, without downtime`.
fn manner(how: &Replacement, containers: usize) -> String {
    let mut text = String::new();
    if how.parallelism < containers {
        let _ = write!(text, ", {} at a time", how.parallelism);
    }
    text += match (how.order, how.interrupts) {
        (UpdateOrder::StartFirst, false) => ", without downtime",
        (UpdateOrder::StopFirst, false) => ", while the others keep serving",
        (_, true) if how.clients_wait => ", while clients wait",
        (_, true) => ", with downtime",
    };
    text += &match how.sidecars.as_slice() {
        [] => String::new(),
        [name] => format!(" while its sidecar {name} restarts"),
        names => format!(" while its sidecars {} restart", names.join(", ")),
    };
    if let Some(reason) = &how.reason {
        let _ = write!(text, ": the old container stops first, because {reason}");
    }
    text
}

/// Returns a suffix such as ` on node1, node2`, if there are several nodes to choose from.
fn nodes(service: &ServicePlan) -> String {
    let placed = || service.placements.iter().filter(|it| it.node.is_some());
    let after: BTreeSet<&str> = placed().filter_map(|it| it.node.as_deref()).collect();
    let before: BTreeSet<&str> = placed()
        .filter_map(|it| it.former_node.as_deref().or(it.node.as_deref()))
        .collect();
    let list = |nodes: &BTreeSet<&str>| Vec::from_iter(nodes.iter().copied()).join(", ");
    if after.is_empty() {
        String::new()
    } else if before == after {
        format!(" on {}", list(&after))
    } else {
        format!(" on {} → {}", list(&before), list(&after))
    }
}

fn changed(difference: &Difference) -> String {
    let name = wharfie_output::printable::line(&difference.attribute);
    match (&difference.before, &difference.after) {
        (Some(before), Some(after)) => format!("{name}: {} → {}", cut(before), cut(after)),
        (None, Some(after)) => format!("{name}: + {}", cut(after)),
        (Some(before), None) => format!("{name}: - {}", cut(before)),
        (None, None) => name,
    }
}

fn cut(value: &str) -> String {
    let line = value.replace('\n', "\\n");
    if line.chars().count() <= MAX_VALUE {
        return line;
    }
    let start: String = line.chars().take(MAX_VALUE).collect();
    format!("{start}…")
}

fn summary(plan: &Plan, unbuilt: &[String]) -> String {
    let unknown = (plan.services.iter()).filter(|service| is_unknown(service, unbuilt));
    let unknown = unknown.count();
    if !plan.has_changes() && unknown == 0 {
        return "Nothing to do.\n".to_owned();
    }
    let restarts = plan
        .services
        .iter()
        .filter(|service| service.restart.is_some());
    let restarts = restarts.count();
    let count = |action: Action| {
        let services = plan.services.iter().filter(|it| it.failure.is_none());
        services.filter(|service| service.action == action).count()
    };
    let failures = plan.services.iter().filter(|it| it.failure.is_some());
    let kept = || plan.services.iter().filter(|service| is_kept(service));
    let starts = kept()
        .filter(|service| service.containers_started > 0 || service.one_shot == Some(OneShot::Runs))
        .count();
    let unchanged = kept().count() - starts - unknown;
    let parts = [
        (count(Action::Create), "to create"),
        (count(Action::Replace), "to replace"),
        (count(Action::Update), "to update"),
        (starts, "to start"),
        (restarts, "to restart"),
        (count(Action::Remove), "to remove"),
        (failures.count(), "that cannot be updated"),
        (unknown, "unknown"),
        (unchanged, "unchanged"),
    ];
    let parts = parts.iter().filter(|(count, _)| *count > 0);
    let parts: Vec<String> = parts
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    if parts.is_empty() {
        return String::new();
    }
    format!("Services: {}.\n", parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_what_happens_and_why() {
        let plan: Plan = serde_json::from_value(serde_json::json!({
            "stack": "shop",
            "services": [
                {"name": "db", "action": "replace", "containers_before": 1, "containers_after": 1,
                 "containers_replaced": 1,
                 "differences": [{"attribute": "image", "before": "postgres:16", "after": "postgres:17"}],
                 "replacement": {"order": "stop_first", "parallelism": 1, "interrupts": true, "clients_wait": true,
                                 "reason": "it writes to the volume `shop_data`"},
                 "placements": [{"container": "shop-db-1", "node": "n1", "former_node": "n2"}]},
                {"name": "jobs", "action": "create", "containers_before": 0, "containers_after": 1,
                 "placements": [{"container": "shop-jobs-1", "node": null, "reason": "0/1 nodes available: 1 with insufficient memory"}]},
                {"name": "nightly", "action": "create", "containers_before": 0, "containers_after": 0,
                 "schedule": "0 3 * * * UTC"},
                {"name": "old", "action": "orphan", "containers_before": 1, "containers_after": 1},
                {"name": "web", "action": "replace", "containers_before": 4, "containers_after": 6,
                 "containers_replaced": 4,
                 "differences": [{"attribute": "ports", "before": null, "after": "81:81/tcp"}],
                 "replacement": {"order": "start_first", "parallelism": 1, "interrupts": false}},
            ],
            "resources": [{"kind": "network", "name": "shop_back", "action": "create"}],
        }))
        .unwrap();
        insta::assert_snapshot!(render(&plan, &[]), @r"
        ~ db       replace 1 container on n2 → n1, while clients wait: the old container stops first, because it writes to the volume `shop_data`
              image: postgres:16 → postgres:17
        + jobs     create 1 container
              shop-jobs-1: 0/1 nodes available: 1 with insufficient memory
        + nightly  create, scheduled at `0 3 * * * UTC`
          old      not in the file, kept (`--remove-orphans` removes it)
        ~ web      replace 4 containers and start 2 more, 1 at a time, without downtime
              ports: + 81:81/tcp
        + network shop_back  create
        Services: 2 to create, 2 to replace, 1 unchanged.
        ");
        assert_eq!(render(&Plan::default(), &[]), "Nothing to do.\n");
    }

    #[test]
    fn the_outcome_is_unknown_until_the_image_is_built() {
        let plan: Plan = serde_json::from_value(serde_json::json!({"services": [
            {"name": "db", "action": "keep", "containers_before": 1, "containers_after": 1},
            {"name": "web", "action": "keep", "containers_before": 1, "containers_after": 1},
        ]}))
        .unwrap();
        let text = render(&plan, &["web".to_owned()]);
        let end =
            "? web  keep or replace, depending on the build\nServices: 1 unknown, 1 unchanged.\n";
        assert!(text.ends_with(end), "{text}");
    }

    #[test]
    fn shows_that_an_unchanged_migration_runs() {
        let plan: Plan = serde_json::from_value(serde_json::json!({
            "services": [
                {"name": "m1", "action": "keep", "containers_before": 0, "containers_after": 0,
                 "one_shot": "runs", "restart": "it failed"},
                {"name": "m2", "action": "keep", "containers_before": 1, "containers_after": 0,
                 "one_shot": "runs"},
            ],
        }))
        .unwrap();
        assert_eq!(
            render(&plan, &[]),
            "~ m1  run again, because it failed\n~ m2  run once\nServices: 1 to start, 1 to restart.\n"
        );
    }

    #[test]
    fn shows_that_a_service_is_not_running() {
        let plan: Plan = serde_json::from_value(serde_json::json!({
            "services": [
                {"name": "app", "action": "update", "containers_before": 0, "containers_after": 1,
                 "differences": [{"attribute": "image", "before": "v2", "after": "v1"}]},
                {"name": "job", "action": "keep", "containers_before": 0, "containers_after": 0},
            ],
        }))
        .unwrap();
        insta::assert_snapshot!(render(&plan, &[]), @r"
        ~ app  update, with 1 container (not running now)
              image: v2 → v1
          job  keep (not running)
        Services: 1 to update, 1 unchanged.
        ");
    }

    #[test]
    fn shows_that_an_update_fails() {
        let plan: Plan = serde_json::from_value(serde_json::json!({
            "services": [
                {"name": "app", "action": "replace", "containers_before": 1, "containers_after": 1,
                 "failure": "it has no node"},
            ],
        }))
        .unwrap();
        assert_eq!(
            render(&plan, &[]),
            "! app  the update fails: it has no node\nServices: 1 that cannot be updated.\n"
        );
    }

    #[test]
    fn names_the_sidecars_that_cause_downtime() {
        let how = Replacement {
            order: UpdateOrder::StartFirst,
            parallelism: 1,
            interrupts: true,
            clients_wait: false,
            canaries: None,
            reason: None,
            sidecars: vec!["app".to_owned()],
        };
        assert_eq!(
            manner(&how, 1),
            ", with downtime while its sidecar app restarts"
        );
    }

    #[test]
    fn shows_that_created_containers_start() {
        let plan: Plan = serde_json::from_value(serde_json::json!({
            "services": [
                {"name": "job", "action": "keep", "containers_before": 1, "containers_after": 0,
                 "containers_started": 1, "one_shot": "runs"},
                {"name": "web", "action": "keep", "containers_before": 2, "containers_after": 2,
                 "containers_started": 2},
            ],
        }))
        .unwrap();
        insta::assert_snapshot!(render(&plan, &[]), @r"
        ~ job  run 1 created container once
        ~ web  start 2 created containers
        Services: 2 to start.
        ");
    }
}
