//! Checks that every attribute that `docs/reference/compose.md` lists as supported is covered here, is
//! covered by another named test, or is listed as not covered. That list may only shrink.

use std::collections::{BTreeMap, BTreeSet};

use super::{files, identity, life, limits, network, updates, values};
use crate::support::root;

const PAGE: &str = include_str!("../../../docs/reference/compose.md");

/// Attributes covered by another test, with that test's file.
const ELSEWHERE: &[(&str, &str)] = &[
    ("build", "tests/scenarios/build.rs"),
    ("build.additional_contexts", "tests/scenarios/build.rs"),
    ("build.args", "tests/scenarios/build.rs"),
    ("build.cache_from", "tests/scenarios/build_cache.rs"),
    ("build.cache_to", "tests/scenarios/build_cache.rs"),
    ("build.context", "tests/scenarios/build.rs"),
    ("build.dockerfile", "tests/scenarios/build.rs"),
    ("build.dockerfile_inline", "tests/scenarios/build.rs"),
    ("build.entitlements", "tests/scenarios/build.rs"),
    ("build.extra_hosts", "tests/scenarios/build.rs"),
    ("build.labels", "tests/scenarios/build.rs"),
    ("build.network", "tests/scenarios/build.rs"),
    ("build.no_cache_filter", "tests/scenarios/build.rs"),
    ("build.platforms", "tests/scenarios/build.rs"),
    ("build.provenance", "tests/scenarios/build_outputs.rs"),
    ("build.sbom", "tests/scenarios/build_outputs.rs"),
    ("build.secrets", "tests/scenarios/build.rs"),
    ("build.secrets.source", "tests/scenarios/build.rs"),
    ("build.secrets.target", "tests/scenarios/build.rs"),
    ("build.shm_size", "tests/scenarios/build.rs"),
    ("build.ssh", "tests/scenarios/build.rs"),
    ("build.tags", "tests/scenarios/build.rs"),
    ("build.target", "tests/scenarios/build.rs"),
    ("build.ulimits", "tests/scenarios/build.rs"),
    ("build.ulimits.*.hard", "tests/scenarios/build.rs"),
    ("build.ulimits.*.soft", "tests/scenarios/build.rs"),
    ("develop", "tests/scenarios/watch.rs"),
    ("develop.watch", "tests/scenarios/watch.rs"),
    ("develop.watch.action", "tests/scenarios/watch.rs"),
    ("develop.watch.exec", "tests/scenarios/watch.rs"),
    ("develop.watch.exec.command", "tests/scenarios/watch.rs"),
    ("develop.watch.exec.environment", "tests/scenarios/watch.rs"),
    ("develop.watch.exec.user", "tests/scenarios/watch.rs"),
    ("develop.watch.exec.working_dir", "tests/scenarios/watch.rs"),
    ("develop.watch.ignore", "tests/scenarios/watch.rs"),
    ("develop.watch.include", "tests/scenarios/watch.rs"),
    ("develop.watch.path", "tests/scenarios/watch.rs"),
    ("develop.watch.target", "tests/scenarios/watch.rs"),
    (
        "pull_refresh_after",
        "scheduler/crates/compose/src/tests/model.rs",
    ),
    ("post_start", "tests/scenarios/hooks.rs"),
    ("post_start.command", "tests/scenarios/hooks.rs"),
    ("post_start.environment", "tests/scenarios/hooks.rs"),
    ("post_start.user", "tests/scenarios/hooks.rs"),
    ("post_start.working_dir", "tests/scenarios/hooks.rs"),
    ("pre_start", "tests/scenarios/hooks.rs"),
    ("pre_start.command", "tests/scenarios/hooks.rs"),
    ("pre_start.environment", "tests/scenarios/hooks.rs"),
    ("pre_start.image", "tests/scenarios/hooks.rs"),
    ("pre_start.user", "tests/scenarios/hooks.rs"),
    ("pre_start.working_dir", "tests/scenarios/hooks.rs"),
    ("pre_stop", "tests/scenarios/hooks.rs"),
    ("pre_stop.command", "tests/scenarios/hooks.rs"),
    ("pre_stop.environment", "tests/scenarios/hooks.rs"),
    ("pre_stop.user", "tests/scenarios/hooks.rs"),
    ("pre_stop.working_dir", "tests/scenarios/hooks.rs"),
    ("deploy.placement", "tests/scenarios/spread.rs"),
    ("deploy.placement.constraints", "tests/scenarios/spread.rs"),
    (
        "deploy.placement.preferences",
        "scheduler/src/reconcile/tests.rs",
    ),
    (
        "deploy.placement.preferences.spread",
        "scheduler/src/reconcile/tests.rs",
    ),
    (
        "deploy.resources.reservations.generic_resources",
        "scheduler/src/reconcile/tests/fleet.rs",
    ),
    (
        "deploy.resources.reservations.generic_resources.discrete_resource_spec",
        "scheduler/src/reconcile/tests/fleet.rs",
    ),
    (
        "deploy.resources.reservations.generic_resources.discrete_resource_spec.kind",
        "scheduler/src/reconcile/tests/fleet.rs",
    ),
    (
        "deploy.resources.reservations.generic_resources.discrete_resource_spec.value",
        "scheduler/src/reconcile/tests/fleet.rs",
    ),
    (
        "deploy.update_config.parallelism",
        "scheduler/src/reconcile/tests/steps.rs",
    ),
];

/// Attributes that are believed to work, but that no test covers.
const UNPROVEN: &[&str] = &[];

/// Returns the rows marked "yes". Service attributes are unprefixed, attributes of other sections
/// have the section's path, and top-level attributes have a slash.
fn done() -> BTreeSet<String> {
    let mut prefix = String::new();
    let mut done = BTreeSet::new();
    for line in PAGE.lines() {
        if line.starts_with("## ") {
            prefix = match line.split('`').nth(1) {
                None => "/".to_owned(),
                Some("services.*") => String::new(),
                Some(path) => format!("{path}."),
            };
        }
        let row = line
            .strip_prefix("| `")
            .and_then(|it| it.split_once("` | yes"));
        done.extend(row.map(|(path, _)| format!("{prefix}{path}")));
    }
    done
}

fn proved() -> BTreeSet<String> {
    let cases = [
        limits::CASES,
        identity::CASES,
        files::CASES,
        network::CASES,
        life::CASES,
    ];
    let of_cases = cases.into_iter().flatten().flat_map(|it| it.proves);
    let others = [
        limits::DISKS,
        limits::WEIGHTS,
        limits::REAL_TIME,
        limits::ROOM,
        limits::VENDORS,
        network::READ,
        identity::TOP,
        life::ENDS,
        updates::PROVES,
    ];
    let of_others = others.into_iter().flatten();
    of_cases
        .chain(of_others)
        .chain(values::choices().map(|choice| &choice.attribute))
        .map(|it| (*it).to_owned())
        .collect()
}

#[test]
fn each_supported_attribute_is_tested_or_listed_as_untested() {
    let (done, proved) = (done(), proved());
    let elsewhere: BTreeMap<&str, &str> = ELSEWHERE.iter().copied().collect();
    let unproven: BTreeSet<&str> = UNPROVEN.iter().copied().collect();
    let mut wrong = String::new();
    for path in &done {
        let places = [
            proved.contains(path),
            elsewhere.contains_key(path.as_str()),
            unproven.contains(path.as_str()),
        ];
        match places.iter().filter(|it| **it).count() {
            1 => {}
            0 => wrong.push_str(&format!("`{path}` is done and not proved\n")),
            _ => wrong.push_str(&format!("`{path}` is listed twice\n")),
        }
    }
    let listed = proved.iter().map(String::as_str);
    for path in listed
        .chain(elsewhere.keys().copied())
        .chain(unproven.iter().copied())
    {
        if !done.contains(path) {
            wrong.push_str(&format!("`{path}` is no row that says yes\n"));
        }
    }
    for (path, file) in elsewhere {
        if !root().join(file).exists() {
            wrong.push_str(&format!(
                "`{path}` is proved in {file}, which is not there\n"
            ));
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}
