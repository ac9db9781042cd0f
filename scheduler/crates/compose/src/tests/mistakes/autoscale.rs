//! Services that cannot be scaled by their load.

use std::time::Duration;

use wharfie_model::autoscale::Autoscale;

use super::shown;
use crate::tests::{Case, titles};

const CPU: &str = "autoscale: {max: 3, cpu: 70%}";
const SLEEPS: &str = "ingress: [{host: a.test, port: 80}], autoscale: {min: 0, max: 1}";

/// The settings are on line 3.
fn file(attributes: &str, settings: &str, other: &str) -> String {
    format!(
        "services:\n  web: {{image: x, {attributes}\n    x-wharfie: {{{settings}}}}}\n  other: {{image: x, {other}}}\n"
    )
}

#[track_caller]
fn check(attributes: &str, settings: &str, other: &str, expected: &str) {
    let text = shown(&file(attributes, settings, other));
    assert!(text.contains(expected), "{text}");
    assert!(text.contains("compose.yaml:3:"), "{text}");
}

#[test]
fn reads_the_settings_and_starts_with_the_minimum() {
    let read = |attributes: &str, settings: &str| {
        let project = Case::new(&file(attributes, settings, "")).project();
        project.stack.services["web"].autoscaled().unwrap()
    };
    let expected = Autoscale {
        min: 2,
        max: 10,
        cpu: Some(70),
        scale_down_after: Some(Duration::from_secs(60)),
        ..Autoscale::default()
    };
    let settings = "autoscale: {min: 2, max: 10, cpu: 70%, scale_down_after: 1m}";
    assert_eq!(read("", settings), (expected, 2));
    assert_eq!(read("deploy: {replicas: 5},", settings), (expected, 5));
    assert_eq!(read("", SLEEPS).1, 1);
}

#[test]
fn an_invalid_setting_is_an_error_with_its_line() {
    for (settings, expected) in [
        ("true", "has no `max`"),
        ("{max: 3}", "no load to follow"),
        ("{min: 4, max: 3, cpu: 70%}", "at least `min`"),
        (
            "{min: -1, max: 3, cpu: 70%}",
            "`min` must be a whole number",
        ),
        ("{max: 3, cpu: 0.7}", "`cpu` must be a whole percentage"),
        ("{max: 3, requests: 0}", "at least 1"),
        ("{max: 3, requests: 9}", "`requests` needs a domain"),
        ("{min: 0, max: 1}", "`min: 0` needs a domain"),
        ("{max: 3, cpu: 70%, memory: 50%}", "no setting `memory`"),
        ("{max: 3, cpu: 70%, wake_timeout: 9s}", "without `min: 0`"),
        ("{max: 3, cpu: 70%, scale_down_after: 0s}", "at least `1s`"),
    ] {
        check("", &format!("autoscale: {settings}"), "", expected);
    }
}

#[test]
fn a_service_whose_replicas_cannot_come_and_go_is_an_error() {
    for (attributes, expected) in [
        ("deploy: {mode: global},", "only to replicated"),
        ("deploy: {mode: replicated-job},", "only to replicated"),
        ("container_name: web,", "`container_name`"),
        ("volumes: [/data],", "each replica has in /data"),
        ("network_mode: 'service:other',", "with `other`"),
        (
            "pre_start: [{command: a, per_replica: true}],",
            "`per_replica`",
        ),
        ("cpus: 0.5,", "CPU limit"),
    ] {
        let settings = "autoscale: {max: 3, cpu: 95%}";
        check(attributes, settings, "", expected);
    }
    check(
        "",
        &format!("{CPU}, schedule: '@daily'"),
        "",
        "only to replicated",
    );
    check("", CPU, "volumes_from: [web]", "with `other`");
    let awaits = "depends_on: {web: {condition: service_completed_successfully}}";
    check("", CPU, awaits, "expects to complete");
    check("ports: ['8080:80'],", SLEEPS, "", "combined with `ports`");
    let asks = "x-wharfie: {ingress: [{host: b.test, port: 80, forward_auth: 'http://web'}]}";
    check("", SLEEPS, asks, "`forward_auth` requests for `other`");
    let text = shown(&file("deploy: {replicas: 4},", CPU, ""));
    assert!(text.contains("starts with 1 to 3 replicas"), "{text}");
}

#[test]
fn traffic_that_the_ingress_cannot_see_is_a_warning() {
    let warnings = |text: String| titles(&Case::new(&text).project().warnings);
    let text = warnings(file("", SLEEPS, "depends_on: [web]"));
    assert!(text.contains("`other` does not wake `web`"), "{text}");
    let settings = "ingress: a.test, autoscale: {max: 3, requests: 9}";
    let text = warnings(file("ports: ['8080:80'],", settings, "depends_on: [web]"));
    assert!(
        text.contains("published ports") && !text.contains("wake"),
        "{text}"
    );
}
