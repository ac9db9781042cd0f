//! Checks that each supported Compose attribute has an effect that is observable in a container.
//!
//! A [`Case`] consists of a service with the attribute, a way to observe it, and the expected
//! result. The cases of one topic are deployed together as one stack. Attributes that
//! `docs/reference/compose.md` lists as supported but that no test covers are listed in [`proof`]; that list
//! may only shrink. Attributes with a fixed set of values are run with each of them in [`values`].

mod files;
mod identity;
mod life;
mod limits;
mod network;
mod proof;
mod updates;
mod values;

use crate::support::Host;
use crate::swarm_round_trip;

/// A service with an attribute, and how its effect is observed.
#[derive(Clone)]
pub(crate) struct Case {
    /// The rows of `docs/reference/compose.md` that the case covers; service attributes omit the
    /// `services.*.` prefix.
    pub(crate) proves: &'static [&'static str],
    /// The body of the service. Without an image or a command, the service just sleeps.
    pub(crate) yaml: &'static str,
    pub(crate) look: Look,
    pub(crate) expected: &'static str,
}

/// Where to look.
#[derive(Clone)]
pub(crate) enum Look {
    /// A shell command in the container. `v1 FILE` and `v2 FILE` read its cgroup's files.
    Inside(&'static str),
    /// A shell command on the host. `$PID` is the container's first process, `$FILES` its
    /// directory, and `$SOCKET` the node's socket.
    Host(&'static str),
    /// A JSON pointer into the output of `docker inspect`.
    Inspect(&'static str),
    /// The container's log.
    Log,
}

const CGROUP: &str =
    "v1() { cat /sys/fs/cgroup/$1 2>/dev/null; }; v2() { cat /sys/fs/cgroup/$1; };";

const PROJECT: &str = "attr";

/// Returns a project with a service for each case, `s0`, `s1`, …. `top` is placed at the top level,
/// next to `services:`.
fn file(top: &str, cases: &[Case]) -> String {
    let mut text = "services:\n".to_owned();
    for (number, case) in cases.iter().enumerate() {
        text.push_str(&service(&format!("s{number}"), case.yaml));
    }
    text + top
}

/// Returns an entry of `services:` with this body.
fn service(name: &str, yaml: &str) -> String {
    let mut text = format!("  {name}:\n");
    let has = |key: &str| yaml.lines().any(|line| line.starts_with(key));
    if !has("image:") {
        text.push_str("    image: busybox:1.35\n");
    }
    if !has("command:") && !has("entrypoint:") {
        text.push_str("    command: sleep 1000000\n    init: true\n");
    }
    // There is no need to wait for a program that ignores SIGTERM.
    if !has("stop_grace_period:") {
        text.push_str("    stop_grace_period: 1s\n");
    }
    for line in yaml.lines() {
        text.push_str(&format!("    {line}\n"));
    }
    text
}

/// Brings all cases up, checks each, and takes them down.
#[track_caller]
fn check(host: &Host, top: &str, cases: &[Case]) {
    let text = file(top, cases);
    host.compose(PROJECT, &text, "up -d --wait").succeeds();
    host.is_undamaged();
    let mut wrong = String::new();
    for (number, case) in cases.iter().enumerate() {
        let seen = see(host, &format!("s{number}"), &case.look);
        if seen.trim_end() != case.expected {
            let (yaml, expected) = (case.yaml, case.expected);
            wrong.push_str(&format!(
                "{yaml}\n--- expected\n{expected}\n--- seen\n{seen}\n\n"
            ));
        }
    }
    swarm_round_trip::changes_nothing(host, PROJECT, &text);
    host.compose(PROJECT, &text, "down -v").succeeds();
    assert!(wrong.is_empty(), "{wrong}");
}

fn see(host: &Host, service: &str, look: &Look) -> String {
    let found = || {
        let ids = host.wharfie(&format!("-p {PROJECT} ps -a -q --no-trunc {service}"));
        host.inspect(ids.stdout.lines().next().unwrap_or_default())
    };
    match look {
        Look::Inside(line) => {
            let ran = host.exec(PROJECT, service, &format!("{CGROUP} {line}"));
            ran.stdout + &ran.stderr
        }
        Look::Host(line) => {
            let inspected = found();
            let (pid, id) = (&inspected["State"]["Pid"], &inspected["Id"]);
            let id = id.as_str().unwrap_or_default();
            let files = host.path("data/containers").join(id);
            let (files, socket) = (files.display(), host.socket());
            let variables = format!("PID={pid}; FILES={files}; SOCKET={socket};");
            let ran = host.shell(&format!("{variables} {line}"));
            ran.stdout + &ran.stderr
        }
        Look::Inspect(pointer) => match found().pointer(pointer) {
            Some(serde_json::Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => "nothing".to_owned(),
        },
        Look::Log => host.logs(PROJECT, service),
    }
}

/// Profiles that were written before Linux 5.9 do not know close_range(2), and runc 1.1.5 runs them.
#[test]
fn a_seccomp_profile_may_refuse_close_range() {
    let host = Host::new();
    let file = "services:
  plain: &app {image: 'busybox:1.35', command: sleep 1000, security_opt: ['seccomp:profile.json']}
  init: {<<: *app, init: true}
";
    let profile = r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["close_range"], "action": "SCMP_ACT_ERRNO"}]}"#;
    let path = host.project("app", file).with_file_name("profile.json");
    std::fs::write(path, profile).unwrap();
    host.compose("app", file, "up -d --wait").succeeds();
    for service in ["plain", "init"] {
        let listed = host.exec("app", service, "ls /proc/1/fd").succeeds();
        assert_eq!(listed.stdout, "0\n1\n2\n", "{service}");
    }
    host.wharfie("-p app down -t0").succeeds();
}
