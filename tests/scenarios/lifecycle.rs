//! Tests bringing a stack up, changing it, and taking it down.

use crate::support::{Host, eventually};

const SLEEPER: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
";

#[test]
fn a_second_up_changes_nothing_and_only_a_changed_service_is_recreated() {
    let host = Host::new();
    let two = |seconds: u32| {
        format!(
            "{SLEEPER}  other:\n    image: busybox:1.35\n    init: true\n    command: sleep {seconds}\n"
        )
    };
    let ids = || {
        host.wharfie("-p app ps -q --no-trunc")
            .succeeds()
            .stdout
            .lines()
            .map(str::to_owned)
            .collect::<std::collections::BTreeSet<_>>()
    };
    host.compose("app", &two(1000), "up -d").succeeds();
    let before = ids();
    assert_eq!(before.len(), 2);
    host.compose("app", &two(1000), "up -d").succeeds();
    assert_eq!(ids(), before);
    host.compose("app", &two(2000), "up -d").succeeds();
    assert_eq!(ids().intersection(&before).count(), 1);
    host.compose("app", &two(2000), "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn containers_survive_a_crash_of_the_node_and_are_taken_over() {
    let mut host = Host::new();
    host.compose("app", SLEEPER, "up -d").succeeds();
    let pid = || host_pid(&host);
    let before = pid();
    host.kill_agent();
    host.start_agent();
    assert_eq!(host_pid(&host), before);
    host.compose("app", SLEEPER, "exec -T web true").succeeds();
    host.compose("app", SLEEPER, "down").succeeds();
    host.leaves_nothing();
}

fn host_pid(host: &Host) -> i64 {
    host.inspect("app-web-1")["State"]["Pid"].as_i64().unwrap()
}

#[test]
fn a_missing_image_is_explained_and_down_cleans_up() {
    let host = Host::new();
    let file = SLEEPER.replace("busybox:1.35", "127.0.0.1:5999/nothing:1");
    let ran = host.compose("app", &file, "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("127.0.0.1:5999");
    host.compose("app", &file, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_port_in_use_is_named_before_anything_starts() {
    let host = Host::new();
    let file = format!("{SLEEPER}    ports: [\"8080:80\"]\n");
    let mut holder = host
        .command("busybox")
        .args(["nc", "-l", "-p", "8080"])
        .spawn()
        .unwrap();
    eventually("the port is taken", || {
        let listening = host.shell("ss -Hltn 'sport = :8080'").stdout;
        if listening.is_empty() {
            Err("not yet".into())
        } else {
            Ok(())
        }
    });
    host.compose("app", &file, "up -d")
        .fails_with(1)
        .says("8080");
    assert_eq!(host.wharfie("-p app ps -aq").stdout, "");
    holder.kill().unwrap();
    holder.wait().unwrap();
}

#[test]
fn up_fails_for_a_failed_start_but_not_for_an_error_exit() {
    let host = Host::new();
    let job = |command: &str| {
        format!("services:\n  job:\n    image: busybox:1.35\n    command: {command}\n")
    };
    let fails = job("sh -c 'echo no such table; exit 3'");
    // This holds however soon the program exits.
    for _ in 0..3 {
        host.compose("app", &fails, "up -d").succeeds();
        eventually("it has ended", || {
            let shown = host.wharfie("-p app ps -a").stdout;
            if shown.contains("Exited (3)") {
                Ok(())
            } else {
                Err(shown)
            }
        });
    }
    let checked = format!("{fails}    healthcheck: {{test: 'true', interval: 60s}}\n");
    host.compose("checked", &checked, "up -d --wait")
        .fails_with(1)
        .says("no such table")
        .says("container checked-job-1 exited with code 3");
    host.compose("absent", &job("no-such-program"), "up -d")
        .fails_with(1)
        .says("cannot be started")
        .says("executable file not found");
    let waits = "    depends_on: {job: {condition: service_completed_successfully}}\n";
    let waiting = format!(
        "{fails}  web:\n    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n{waits}"
    );
    host.compose("waiting", &waiting, "up -d")
        .fails_with(1)
        .says("no such table")
        .says("container waiting-job-1 exited with code 3; web was waiting for it");
    for stack in ["app", "checked", "absent", "waiting"] {
        host.wharfie(&format!("-p {stack} down")).succeeds();
    }
    host.leaves_nothing();
}

/// Docker Compose 5.5.1 skips such a service, and acts on the others.
#[test]
fn a_service_with_only_a_one_off_container_can_be_named() {
    let file = "
services:
  web: {image: 'busybox:1.35', command: sleep 1000000, init: true}
  tool: {image: 'busybox:1.35', command: sleep 1000000, init: true, profiles: [debug]}
";
    let host = Host::new();
    for (command, running) in [
        ("run -d tool", "tool web"),
        ("restart tool", "tool web"),
        ("restart web tool", "tool web"),
        ("stop web tool", "tool"),
        ("rm -fs web tool", "tool"),
        ("kill web tool", ""),
    ] {
        host.compose("app", file, "up -d").succeeds();
        host.compose("app", file, command).succeeds();
        let list = "--profile debug ps --all --status running --format {{.Service}}";
        let listed = host.compose("app", file, list).succeeds();
        let mut names: Vec<&str> = listed.stdout.split_whitespace().collect();
        names.sort_unstable();
        assert_eq!(names.join(" "), running, "{command}");
    }
    host.compose("app", file, "--profile debug down").succeeds();
    host.leaves_nothing();
}

#[test]
fn the_exit_code_of_a_program_is_kept() {
    let host = Host::new();
    host.compose("app", SLEEPER, "up -d").succeeds();
    host.wharfie_with(&["-p", "app", "exec", "-T", "web", "sh", "-c", "exit 42"])
        .fails_with(42);
    host.compose("app", SLEEPER, "run --rm -T web sh -c true")
        .succeeds();
    host.compose("app", SLEEPER, "run --rm -T web no-such-program")
        .fails_with(127);
    host.compose("app", SLEEPER, "down").succeeds();
    host.leaves_nothing();
}

/// Returns a web server that publishes its port, with additional lines in its definition.
fn web(more: &str) -> String {
    format!(
        "services:\n  web:\n    image: busybox:1.35\n    init: true\n    command: httpd -f -p 80\n    ports: ['8013:80']\n{more}volumes: {{data: }}\n"
    )
}

#[test]
fn a_published_port_responds_after_each_change_and_is_free_after_a_stop() {
    let host = Host::new();
    let answers = |after: &str| {
        let line = "curl -s -o /dev/null -w %{http_code} --max-time 5 http://127.0.0.1:8013/";
        eventually(&format!("the port answers after {after}"), || {
            let code = host.shell(line).stdout;
            if code == "404" { Ok(()) } else { Err(code) }
        });
    };
    // A volume decides whether the old container stops first.
    let with_volume = web("    volumes: ['data:/data']\n");
    host.compose("app", &with_volume, "up -d").succeeds();
    host.compose("app", &web(""), "up -d").succeeds();
    answers("an update that starts first");
    let missing = with_volume.replace("busybox:1.35", "busybox:nosuch");
    host.compose("app", &missing, "up -d").fails_with(1);
    answers("an update that failed");
    host.compose("app", &with_volume, "up -d --scale web=2")
        .succeeds();
    answers("a scale");
    let ill = web("    healthcheck: {test: 'exit 1', interval: 1s, retries: 1}\n");
    host.compose("app", &ill, "down").succeeds();
    host.compose("app", &ill, "up -d").succeeds();
    eventually("it is unhealthy", || {
        let shown = host.wharfie("-p app ps").stdout;
        if shown.contains("(unhealthy)") {
            Ok(())
        } else {
            Err(shown)
        }
    });
    answers("its health check has failed");

    host.wharfie("-p app stop -t0").succeeds();
    host.compose("other", &web(""), "up -d").succeeds();
    answers("another stack has taken it");
    host.wharfie("-p app start")
        .fails_with(1)
        .says("already published by service `web` of stack `other`");
    host.wharfie("-p other down -v").succeeds();
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}
