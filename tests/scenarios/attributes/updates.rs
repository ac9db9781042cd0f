//! Tests how a new version replaces the old one, and how a service rolls back.

use std::fs;
use std::process::Stdio;

use super::PROJECT;
use crate::support::{Host, binary, eventually};

pub(super) const PROVES: &[&str] = &[
    "deploy.update_config.delay",
    "deploy.update_config.max_failure_ratio",
    "deploy.rollback_config.delay",
    "deploy.rollback_config.failure_action",
    "deploy.rollback_config.max_failure_ratio",
    "deploy.rollback_config.monitor",
    "deploy.rollback_config.order",
    "deploy.rollback_config.parallelism",
];

/// Returns a service with two containers that run a shell command and share the project directory
/// `diary`.
fn web(line: &str, deploy: &str) -> String {
    format!(
        "services:
  web:
    image: busybox:1.35
    init: true
    command: [sh, -c, '{line}']
    volumes: ['./diary:/diary']
    stop_grace_period: 1s
    deploy: {{replicas: 2, {deploy}}}
"
    )
}

/// Returns the state of the service's update: its phase and its human-readable summary.
fn rollout(host: &Host) -> (String, String) {
    let socket = host.path("run/wharfie.sock");
    let asked = format!(
        "curl -sf --max-time 30 --unix-socket {} http://node/x/stacks/{PROJECT}",
        socket.display()
    );
    let said = host.shell(&asked).succeeds().stdout;
    let stack: serde_json::Value = serde_json::from_str(&said).expect("the status is JSON");
    let rollout = &stack["services"][0]["rollout"];
    let text = |key: &str| rollout[key].as_str().unwrap_or_default().to_owned();
    (text("phase"), text("text"))
}

#[track_caller]
fn becomes(host: &Host, phase: &str) -> String {
    eventually(&format!("the rollout is {phase}"), || match rollout(host) {
        (found, text) if found == phase => Ok(text),
        (found, text) => Err(format!("{found}: {text}")),
    })
}

/// Returns the seconds between the starts of the two containers.
fn gap(host: &Host) -> f64 {
    let ids = host.wharfie(&format!("-p {PROJECT} ps -q --no-trunc web"));
    let started: Vec<f64> = ids
        .stdout
        .lines()
        .map(|id| {
            let at = host.inspect(id)["State"]["StartedAt"].clone();
            let seconds = host.shell(&format!("date -d {at} +%s.%N")).succeeds();
            seconds.stdout.trim().parse().expect("a number")
        })
        .collect();
    match started.as_slice() {
        [one, other] => (one - other).abs(),
        others => panic!("two containers: {others:?}"),
    }
}

#[test]
fn updates_and_rollbacks_follow_the_configured_order_and_pace() {
    let host = Host::new();
    let version = |number: u32| {
        let line = format!(
            "trap \"echo down {number} >>/diary/log; exit\" TERM; echo up {number} >>/diary/log; touch /up; \
             sleep 1000000 & wait"
        );
        let deploy = "update_config: {parallelism: 1, delay: 2s, monitor: 0s}, \
                      rollback_config: {parallelism: 1, delay: 3s, monitor: 0s, order: start-first}";
        // A container is healthy once it has written its line, and only then is the other one
        // stopped.
        web(&line, deploy).replace(
            "init: true",
            "healthcheck: {test: test -e /up, interval: 100ms}",
        )
    };
    host.compose(PROJECT, &version(1), "up -d --wait")
        .succeeds();
    host.compose(PROJECT, &version(2), "up -d --wait")
        .succeeds();
    assert!(gap(&host) >= 2.0, "{}", gap(&host));
    host.compose(PROJECT, &version(2), "rollback web");
    becomes(&host, "rollback_completed");
    assert!(gap(&host) >= 3.0, "{}", gap(&host));
    let expected = "up 1,up 1,down 1,up 2,down 1,up 2,up 1,down 2,up 1,down 2";
    eventually("each has said goodbye", || {
        let log = fs::read_to_string(host.path(PROJECT).join("diary/log")).unwrap_or_default();
        match log.lines().collect::<Vec<_>>().join(",") {
            seen if seen == expected => Ok(()),
            seen => Err(seen),
        }
    });
    host.compose(PROJECT, &version(1), "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_update_tolerates_the_configured_number_of_failures() {
    let host = Host::new();
    let deploy = "update_config: {parallelism: 1, max_failure_ratio: 0.5, monitor: 100ms}";
    host.compose(PROJECT, &web("sleep 1000000", deploy), "up -d --wait")
        .succeeds();
    let one_fails = web(
        "mkdir /diary/once 2>/dev/null && exit 7; exec sleep 1000000",
        deploy,
    );
    host.compose(PROJECT, &one_fails, "up -d");
    let text = becomes(&host, "completed");
    assert!(text.contains("1 of 2 containers failed"), "{text}");
    host.compose(PROJECT, &one_fails, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn up_fails_and_can_be_repeated_if_every_new_container_fails() {
    let host = Host::new();
    let deploy = "update_config: {failure_action: continue, order: start-first, monitor: 2s}";
    host.compose(PROJECT, &web("sleep 1000000", deploy), "up -d --wait")
        .succeeds();
    let second = web(
        "test -e /diary/mended || exit 7; exec sleep 2000000",
        deploy,
    );
    host.compose(PROJECT, &second, "up -d").fails_with(1);
    let text = becomes(&host, "paused");
    assert!(text.contains("2 of 2 containers failed"), "{text}");
    fs::write(host.path(PROJECT).join("diary/mended"), "").expect("a file for the containers");
    host.compose(PROJECT, &second, "up -d --wait").succeeds();
    becomes_quiet(&host);
    host.compose(PROJECT, &second, "down").succeeds();
    host.leaves_nothing();
}

/// Rolls back to a version that no longer starts, and checks the outcome.
#[track_caller]
fn goes_back(failing: &str, rollback: &str, phase: &str, said: &str) {
    let host = Host::new();
    let deploy = format!("update_config: {{monitor: 0s}}, rollback_config: {{{rollback}}}");
    let first = web(&format!("{failing} && exit 7; exec sleep 1000000"), &deploy);
    host.compose(PROJECT, &first, "up -d --wait").succeeds();
    let second = web("exec sleep 2000000", &deploy);
    host.compose(PROJECT, &second, "up -d --wait").succeeds();
    becomes_quiet(&host);
    fs::write(host.path(PROJECT).join("diary/broken"), "").expect("a file for the containers");
    host.compose(PROJECT, &second, "rollback web");
    let text = becomes(&host, phase);
    assert!(text.contains(said), "{text}");
    host.compose(PROJECT, &second, "down").succeeds();
    host.leaves_nothing();
}

/// Waits until the update has finished, so that there is a version to roll back to.
fn becomes_quiet(host: &Host) {
    eventually("the update is over", || match rollout(host) {
        (phase, _) if phase.is_empty() => Ok(()),
        (phase, text) => Err(format!("{phase}: {text}")),
    });
}

#[test]
fn a_failing_rollback_pauses_or_continues_as_configured() {
    let all = "test -e /diary/broken";
    let one = "test -e /diary/broken && mkdir /diary/once 2>/dev/null";
    goes_back(
        all,
        "parallelism: 1, failure_action: pause",
        "rollback_paused",
        "exit code 7",
    );
    goes_back(
        all,
        "parallelism: 1, failure_action: continue",
        "rollback_completed",
        "2 of 2 containers failed",
    );
    goes_back(
        one,
        "parallelism: 1, max_failure_ratio: 0.5",
        "rollback_completed",
        "1 of 2 containers failed",
    );
}

#[test]
fn a_rollback_is_monitored_for_the_configured_period() {
    let host = Host::new();
    let deploy = "update_config: {monitor: 0s}, rollback_config: {parallelism: 0, monitor: 10m}";
    let first = web(
        "until test -e /diary/fall; do sleep 0.1; done; exit 7",
        deploy,
    );
    host.compose(PROJECT, &first, "up -d --wait").succeeds();
    let second = web("exec sleep 2000000", deploy);
    host.compose(PROJECT, &second, "up -d --wait").succeeds();
    becomes_quiet(&host);
    let file = host.project(PROJECT, &second);
    let mut back = host.command(binary());
    let mut back = back
        .arg("-f")
        .arg(file)
        .args(["rollback", "web"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the command");
    eventually("both run the version before", || {
        let ids = host.wharfie(&format!("-p {PROJECT} ps -q --no-trunc web"));
        let versions: Vec<bool> = ids
            .stdout
            .lines()
            .map(|id| host.inspect(id)["Args"].to_string().contains("fall"))
            .collect();
        match versions.as_slice() {
            [true, true] => Ok(()),
            others => Err(format!("{others:?}")),
        }
    });
    let (phase, _) = rollout(&host);
    assert_eq!(phase, "rollback_started", "it is still watched");
    fs::write(host.path(PROJECT).join("diary/fall"), "").expect("a file for the containers");
    let text = becomes(&host, "rollback_paused");
    assert!(text.contains("exit code 7"), "{text}");
    back.wait().expect("the command ends");
    host.compose(PROJECT, &second, "down").succeeds();
    host.leaves_nothing();
}
