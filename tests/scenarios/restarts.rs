//! Restart policies, and the exit codes that are kept.

use crate::support::cluster::Cluster;
use crate::support::{Host, eventually};

/// Returns a service whose container exits on its own.
fn service(command: &str, restart: &str) -> String {
    format!(
        "services:\n  web:\n    image: busybox:1.35\n    restart: \"{restart}\"\n    command: {command}\n"
    )
}

fn state(host: &Host) -> serde_json::Value {
    host.inspect("app-web-1")
}

#[track_caller]
fn becomes(host: &Host, what: &str, holds: impl Fn(&serde_json::Value) -> bool) {
    eventually(what, || match state(host) {
        state if holds(&state) => Ok(()),
        state => Err(state["State"].to_string() + &state["RestartCount"].to_string()),
    });
}

#[test]
fn a_failing_program_is_restarted_as_often_as_allowed() {
    let host = Host::new();
    host.compose(
        "app",
        &service("sh -c 'echo try; exit 5'", "on-failure:3"),
        "up -d",
    );
    becomes(&host, "it has given up", |it| {
        it["State"]["Status"] == "exited" && it["RestartCount"] == 3
    });
    assert_eq!(state(&host)["State"]["ExitCode"], 5);
    assert_eq!(
        host.logs("app", "web")
            .lines()
            .filter(|line| *line == "try")
            .count(),
        4
    );
}

#[test]
fn a_program_that_always_restarts_does_so_after_success_but_not_after_a_stop() {
    let host = Host::new();
    host.compose(
        "app",
        &service("sh -c 'echo again; sleep 0.1'", "always"),
        "up -d",
    )
    .succeeds();
    becomes(&host, "it has been restarted", |it| {
        it["RestartCount"].as_i64() >= Some(2)
    });
    host.wharfie("-p app stop").succeeds();
    becomes(&host, "it is stopped", |it| {
        it["State"]["Status"] == "exited"
    });
    let said = host.logs("app", "web");
    host.wharfie("-p app start").succeeds();
    becomes(&host, "it goes on", |_| {
        host.logs("app", "web").len() > said.len()
    });
}

#[test]
fn exit_codes_show_why_a_container_could_not_start() {
    let host = Host::new();
    for (command, code) in [
        ("/no/such/program", 127),
        ("/etc/passwd", 126),
        ("sh -c 'exit 77'", 77),
    ] {
        host.compose("app", &service(command, "no"), "up -d --force-recreate");
        becomes(&host, "it has ended so", |it| {
            it["State"]["ExitCode"] == code
        });
    }
}

#[test]
fn each_restart_waits_twice_as_long_as_the_one_before() {
    let host = Host::new();
    host.compose(
        "app",
        &service("sh -c 'echo try; exit 1'", "on-failure:4"),
        "up -d",
    );
    becomes(&host, "it has given up", |it| {
        it["RestartCount"] == 4 && it["State"]["Status"] == "exited"
    });
    let logs = host.wharfie("-p app logs --no-log-prefix -t web").stdout;
    let times: Vec<f64> = logs
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .filter_map(|time| {
            let seconds = time.split('T').nth(1)?.trim_end_matches('Z');
            let mut parts = seconds
                .split(':')
                .filter_map(|part| part.parse::<f64>().ok());
            Some(parts.next()? * 3600.0 + parts.next()? * 60.0 + parts.next()?)
        })
        .collect();
    assert_eq!(times.len(), 5, "{logs}");
    // The wait is a lower bound, since starting takes time as well. The clock wraps around at
    // midnight.
    for (pair, wait) in times.windows(2).zip([0.1, 0.2, 0.4, 0.8]) {
        let waited = (pair[1] - pair[0]).rem_euclid(86_400.0);
        assert!(waited >= wait, "{wait} s in {times:?}");
    }
}

/// The sidecar has no restart policy of its own, so the engine has to restart it.
#[test]
fn a_network_sidecar_survives_the_crash_and_the_replacement_of_its_owner() {
    let host = Host::new();
    let file = |version: &str| {
        format!(
            "services:
  vpn:
    image: busybox:1.35
    command: sleep 1000000
    restart: always
    environment: {{VERSION: '{version}'}}
    ports: ['8801:8800']
  app:
    image: busybox:1.35
    command: sh -c 'mkdir /www; echo page > /www/index.html; exec httpd -f -p 8800 -h /www'
    network_mode: service:vpn
  beside:
    image: busybox:1.35
    command: sleep 1000000
    pid: service:vpn
    ipc: service:vpn
"
        )
    };
    let is_whole = |what: &str| {
        eventually(what, || host.get("http://127.0.0.1:8801/"));
        eventually("it has its neighbour's processes", || {
            let ran = host.exec("app", "beside", "test $(pidof sleep | wc -w) = 2");
            (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
        });
    };
    host.compose("app", &file("1"), "up -d").succeeds();
    is_whole("it answers");
    for _ in 0..2 {
        let pid = host.inspect("app-vpn-1")["State"]["Pid"].to_string();
        host.shell(&format!("kill -9 {pid}")).succeeds();
        eventually("the owner was restarted", || {
            let now = host.inspect("app-vpn-1")["State"]["Pid"].to_string();
            (now != pid && now != "0").then_some(()).ok_or(now)
        });
        is_whole("it answers after a crash of the owner");
    }
    host.compose("app", &file("2"), "up -d --no-deps vpn")
        .succeeds();
    is_whole("it answers after the owner was replaced");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn start_and_restart_return_when_a_sidecar_is_in_the_new_namespace() {
    let host = Host::new();
    let service = "image: busybox:1.35, init: true, command: sleep 1000";
    let file = format!(
        "services:\n  vpn: {{{service}}}\n  app: {{{service}, network_mode: 'service:vpn'}}\n"
    );
    host.compose("app", &file, "up -d").succeeds();
    let rounds: [&[&str]; 3] = [
        &["restart"],
        &["stop vpn", "start vpn"],
        &["stop vpn", "start app"],
    ];
    for commands in rounds.into_iter().cycle().take(9) {
        for command in commands {
            host.compose("app", &file, command).succeeds();
        }
        let [app, vpn] = ["app", "vpn"].map(|name| {
            let ran = host.exec("app", name, "readlink /proc/self/ns/net");
            assert_eq!(ran.code, 0, "after {commands:?}: {ran}");
            ran.stdout
        });
        assert_eq!(app, vpn, "after {commands:?}");
    }
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

/// This happens to a node that runs in a container: its `/run` is new, but the boot ID is not.
/// Source: dockerd 20.10 shows such a container as `Exited (255)`.
#[test]
fn a_container_does_not_run_again_if_the_exec_root_is_lost_without_a_reboot() {
    let mut cluster = Cluster::of(1, 0);
    // In a cluster, a service would come back.
    let run = "container run -d --name app-web-1 busybox:1.35 sleep 1000";
    cluster.host(0).wharfie(run).succeeds();
    // A test host keeps the machine's boot ID.
    cluster.power_off(0);
    cluster.power_on(0);
    becomes(cluster.host(0), "the container has exited", |it| {
        it["State"]["Status"] == "exited" && it["State"]["ExitCode"] == 255
    });
    cluster.host(0).wharfie("container rm app-web-1").succeeds();
}
