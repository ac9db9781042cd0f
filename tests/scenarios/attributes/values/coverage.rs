//! Checks that every boolean and enumerated value of the schema is run with an observed effect, is
//! refused, or is listed here with the reason why it is neither.

use std::fs;

use super::{Outcome, choices};
use crate::support::root;

/// The values of the schema. A unit test of `wharfie-compose` keeps the list complete.
const SCHEMA: &str = include_str!("../../../../scheduler/crates/compose/src/tests/values.txt");

/// Attributes whose values a test of their own runs, with its file. It must spell out each value.
const ELSEWHERE: &[(&str, &str)] = &[
    ("develop.watch.action", "watch.rs"),
    (
        "deploy.rollback_config.failure_action",
        "attributes/updates.rs",
    ),
];

/// Attributes whose values run, but cannot be told apart, with the reason.
const NO_VISIBLE_EFFECT: &[(&str, &str)] = &[(
    "volumes.bind.selinux",
    "wharfie does not use SELinux, and neither do the machines that run the tests",
)];

/// Returns each attribute of the schema with its values.
fn schema() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    SCHEMA.lines().map(|line| {
        let (path, values) = line.split_once(": ").unwrap();
        let attribute = path.strip_prefix("services.*.").unwrap_or(path);
        (attribute, values.split(' ').collect())
    })
}

fn outcomes(attribute: &str) -> Vec<(&'static str, Outcome)> {
    let own = choices().filter(|choice| choice.attribute == attribute);
    own.flat_map(|choice| choice.outcomes).copied().collect()
}

fn is_run(attribute: &str, value: &str) -> bool {
    let Some((_, file)) = ELSEWHERE.iter().find(|(listed, _)| *listed == attribute) else {
        return outcomes(attribute).iter().any(|(run, _)| *run == value);
    };
    let text = fs::read_to_string(root().join("tests/scenarios").join(file)).unwrap();
    let key = attribute.rsplit('.').next().unwrap();
    let spelled = regex::escape(&format!("{key}: {value}"));
    let pattern = regex::Regex::new(&format!(r"\b{spelled}[^\w+-]")).unwrap();
    pattern.is_match(&text)
}

#[test]
fn each_value_of_the_schema_is_run_or_refused() {
    let mut missing = Vec::new();
    for (attribute, values) in schema() {
        let values = values.into_iter().filter(|value| !is_run(attribute, value));
        missing.extend(values.map(|value| format!("{attribute}: {value}")));
    }
    assert!(missing.is_empty(), "no choice runs {missing:#?}");
}

/// A look that sees the same for all values would also pass if the attribute were ignored.
#[test]
fn each_choice_tells_values_apart() {
    for attribute in choices().map(|choice| choice.attribute) {
        let outcomes = outcomes(attribute);
        let has_effect = outcomes.iter().any(|(_, it)| *it != outcomes[0].1);
        let is_excused = NO_VISIBLE_EFFECT.iter().any(|(it, _)| *it == attribute);
        assert_ne!(has_effect, is_excused, "{attribute}: {outcomes:?}");
    }
}
