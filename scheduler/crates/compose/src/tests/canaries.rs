//! The traffic rules of canaries.

use std::time::Duration;

use wharfie_model::canary::{Share, TrafficRules};
use wharfie_syntax::diagnostic::Color;

use super::Case;

const DOMAIN: &str = "ingress: [{host: a.test, port: 80}]";

fn case(deploy: &str, other: &str, canary: &str) -> Case {
    Case::new(&format!(
        "services:\n  web:\n    image: a\n    deploy: {{{deploy}}}\n    x-wharfie:\n      canary: {{{canary}}}\n      {other}\n"
    ))
}

#[track_caller]
fn check_error(deploy: &str, other: &str, canary: &str, expected: &str) {
    let Err(error) = case(deploy, other, canary).load() else {
        panic!("`{canary}` is accepted");
    };
    let text = error.render(Color::Plain);
    let has_line = text.contains("compose.yaml:6:");
    assert!(text.contains(expected) && has_line, "{text}");
}

#[test]
fn every_setting_is_read() {
    let rules = |deploy: &str, canary: &str| {
        let project = case(deploy, DOMAIN, canary).project();
        let canary = project.stack.services["web"].policy.canary.clone();
        canary.unwrap().traffic
    };
    assert_eq!(rules("replicas: 2", "promote_after: 5m"), None);
    let simple = TrafficRules {
        steps: vec![Share(1000)],
        ..TrafficRules::default()
    };
    let deploy = "replicas: 2, update_config: {order: start-first}";
    assert_eq!(rules(deploy, "traffic: 10%"), Some(simple));
    let all = TrafficRules {
        steps: vec![Share(0), Share(250)],
        max_error_rate: Share(5),
        max_latency: Some(Duration::from_millis(300)),
        header: Some(("x-canary".into(), "Yes".into())),
        cookie: Some(("Canary".into(), "a=b".into())),
        pauses_on_failure: true,
    };
    let deploy = "replicas: 2, update_config: {failure_action: pause}";
    let canary = "traffic: [0%, 2.5%], max_error_rate: 0.05%, max_latency: 300ms, header: 'X-Canary: Yes', cookie: Canary=a=b";
    assert_eq!(rules(deploy, canary), Some(all));
}

#[test]
fn a_rule_that_cannot_work_is_an_error_with_its_line() {
    check_error("replicas: 2", "", "traffic: 10%", "needs a domain");
    check_error(
        "replicas: 1",
        DOMAIN,
        "traffic: 10%",
        "more containers than canaries",
    );
    check_error(
        "mode: global-job",
        DOMAIN,
        "traffic: 10%",
        "only to replicated and global",
    );
    for (canary, expected) in [
        ("traffic: 10", "must be a percentage"),
        (
            "traffic: 0%, header: 'A: b', promote_after: 1m",
            "has had no requests",
        ),
        ("traffic: []", "must be a percentage"),
        ("traffic: [10%, 100%]", "below `100%`"),
        ("traffic: [10%, 5%]", "larger than the one before"),
        ("traffic: 10%, replicas: 0", "at least one canary"),
        ("traffic: 10%, max_error_rate: 0%", "above `0%`"),
        ("traffic: 10%, max_latency: 0s", "longer than zero"),
        ("traffic: 10%, header: X-Canary", "a name and a value"),
        ("traffic: 10%, cookie: 'a=b;c'", "a name and a value"),
        ("max_error_rate: 1%", "no effect without `traffic`"),
        ("share: 10%", "no setting `share`"),
    ] {
        check_error("replicas: 2", DOMAIN, canary, expected);
    }
}
