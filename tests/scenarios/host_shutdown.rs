//! Checks that a host that shuts down hands over the containers that can move, and stops the rest
//! in order.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, Ran, binary, eventually};

/// Runs the `ExecStop` command of the systemd unit, with a `systemctl` that reports this state of the system.
#[track_caller]
pub(crate) fn stop_unit(host: &Host, system_state: &str) -> Ran {
    let unit = host.wharfie("agent install --print").succeeds().stdout;
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStop="));
    let command = command.expect("the unit has a step for the shutdown");
    let programs = host.path("programs");
    fs::create_dir_all(&programs).unwrap();
    let systemctl = programs.join("systemctl");
    fs::write(&systemctl, format!("#!/bin/sh\necho {system_state}\n")).unwrap();
    fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).unwrap();
    let (programs, run) = (programs.display(), host.path("run"));
    let environment = format!("PATH={programs}:$PATH WHARFIE_EXEC_ROOT={}", run.display());
    host.shell(&format!("{environment} {command}")).succeeds()
}

const ORDERED: &str = r#"
services:
  db:
    image: busybox:1.35
    restart: always
    stop_signal: SIGINT
    volumes: ["./out:/out"]
    command: sh -c 'trap "echo db got INT >>/out/log; exit" INT; touch /out/db; while :; do sleep 0.1; done'
  app:
    image: busybox:1.35
    restart: always
    depends_on: [db]
    volumes: ["./out:/out"]
    pre_stop: [{command: sh -c 'echo pre_stop >>/out/log'}]
    command: sh -c 'trap "sleep 1; echo app got TERM >>/out/log; exit" TERM; touch /out/app; while :; do sleep 0.1; done'
  stubborn:
    image: busybox:1.35
    depends_on: [db]
    stop_grace_period: 1s
    command: sleep 1000
"#;

#[test]
fn a_paused_container_sees_its_stop_hook_and_its_stop_signal() {
    let host = Host::new();
    let file = "
services:
  plain: &plain
    image: busybox:1.35
    command: [sh, -c, 'trap \"echo stopped; exit\" TERM; touch /ready; while :; do sleep .1; done']
    healthcheck: {test: [CMD, test, -e, /ready], interval: 100ms, retries: 600}
    stop_grace_period: 30s
  hooked:
    <<: *plain
    pre_stop: [{command: [sh, -c, 'echo hook > /proc/1/fd/1']}]
";
    for command in ["up -d --wait", "pause", "stop"] {
        host.compose("app", file, command).succeeds();
    }
    assert_eq!(host.logs("app", "plain"), "stopped\n");
    assert_eq!(host.logs("app", "hooked"), "hook\nstopped\n");
}

#[test]
fn a_reboot_stops_containers_in_order_and_a_restart_of_the_service_stops_none() {
    let mut host = Host::new();
    host.compose("app", ORDERED, "up -d --wait").succeeds();
    let out = host.path("app/out");
    eventually("both handle their signals", || {
        let are_ready = out.join("db").exists() && out.join("app").exists();
        are_ready.then_some(()).ok_or_else(String::new)
    });
    stop_unit(&host, "running");
    assert!(!out.join("log").exists());

    let ran = stop_unit(&host, "stopping");
    ran.says("app-stubborn-1 was killed at the end of its grace period (1s)")
        .never_says("app-app-1");
    let log = fs::read_to_string(out.join("log")).unwrap();
    assert_eq!(log, "pre_stop\napp got TERM\ndb got INT\n");

    host.kill_agent();
    host.start_agent();
    eventually("the restart policies apply", || {
        let ran = host.run(
            binary(),
            &["-p", "app", "ps", "--services", "--status", "running"],
        );
        (ran.stdout == "app\ndb\n")
            .then_some(())
            .ok_or_else(|| ran.to_string())
    });
    host.wharfie("-p app down -t0").succeeds();
}

const SPREAD: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000
    deploy: {replicas: 3}
";

#[test]
fn a_leader_that_shuts_down_hands_over_its_containers_and_its_leadership_first() {
    let mut cluster = Cluster::of(3, 0);
    cluster
        .host(0)
        .compose("app", SPREAD, "up -d --wait")
        .succeeds();
    let leader = cluster.leader().unwrap();
    let other = (leader + 1) % 3;
    let nodes = "-p app ps --status running --format {{.Node}}";
    cluster
        .host(other)
        .wharfie(nodes)
        .says(&cluster.name(leader));

    stop_unit(cluster.host(leader), "stopping");
    assert_ne!(cluster.leader_seen_by(other), Some(leader));
    let running = cluster.host(other).wharfie(nodes);
    let running = running.never_says(&cluster.name(leader));
    assert_eq!(running.stdout.lines().count(), 3, "{running}");

    cluster.power_off(leader);
    cluster.power_on(leader);
    cluster.within(secs(60), "the node takes containers again", || {
        let ran = cluster.host(other).wharfie("-p app why web");
        let is_eligible = ran.stdout.matches(" yes").count() == 3;
        is_eligible.then_some(()).ok_or_else(|| ran.to_string())
    });
}

/// One program exits with code 0 when it is stopped, and the other with the code of its signal.
const WITHOUT_POLICY: &str = r#"
services:
  graceful:
    image: busybox:1.35
    command: sh -c 'trap "exit 0" TERM; touch /ready; while :; do sleep 0.1; done'
    healthcheck: {test: [CMD, test, -e, /ready], interval: 100ms, retries: 600}
    deploy: {placement: {constraints: [node.hostname == node0]}}
  signaled:
    image: busybox:1.35
    init: true
    command: sleep 1000
    deploy: {placement: {constraints: [node.hostname == node1]}}
  finished:
    image: busybox:1.35
    command: sh -c 'echo ran; [ -e /ran ] && exec sleep 1000; touch /ran'
    deploy: {placement: {constraints: [node.hostname == node0]}}
"#;

#[test]
fn services_without_a_restart_policy_come_back_after_a_reboot_of_all_hosts() {
    let mut cluster = Cluster::of(1, 1);
    let run = |cluster: &Cluster| {
        cluster.within(secs(60), "both servers run, and nothing else", || {
            let ran = cluster.host(0).wharfie("-p app ps --services");
            let running = cluster
                .host(0)
                .wharfie("-p app ps --services --status running");
            (ran.stdout == "graceful\nsignaled\n" && running.stdout == ran.stdout)
                .then_some(())
                .ok_or_else(|| ran.to_string())
        });
    };
    let pids = |cluster: &Cluster| {
        [(0, "app-graceful-1"), (1, "app-signaled-1")]
            .map(|(host, name)| cluster.pid_of(host, name))
    };
    let host = cluster.host(0);
    host.compose("app", WITHOUT_POLICY, "up -d --wait graceful signaled")
        .succeeds();
    host.compose("app", WITHOUT_POLICY, "up finished")
        .succeeds();
    run(&cluster);
    let before = pids(&cluster);

    // The manager goes first, so the worker can tell nobody.
    for index in [0, 1] {
        stop_unit(cluster.host(index), "stopping");
        cluster.power_off(index);
    }
    for index in [0, 1] {
        cluster.power_on(index);
    }
    cluster.within(secs(60), "both servers have new processes", || {
        let after = pids(&cluster);
        let is_new = |index: usize| after[index].is_some() && after[index] != before[index];
        (is_new(0) && is_new(1))
            .then_some(())
            .ok_or_else(|| format!("{after:?}"))
    });
    run(&cluster);
    assert_eq!(cluster.host(0).logs("app", "finished"), "ran\n");
}
