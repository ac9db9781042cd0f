//! Tests `depends_on` conditions on startup, and the reverse order on shutdown.

use std::fs;

use crate::support::{Host, eventually};

/// Returns a service that logs when it starts and when it stops.
fn witness(name: &str, more: &str) -> String {
    format!(
        "  {name}:
    image: busybox:1.35
    volumes: [\"../events:/events\"]
    command:
      - sh
      - -c
      - 'trap \"echo down-{name} >> /events/log; exit 0\" TERM; echo up-{name} >> /events/log; sleep 1000000 & wait'
{more}"
    )
}

fn events(host: &Host) -> Vec<String> {
    let text = fs::read_to_string(host.path("events/log")).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn a_stack_comes_up_in_dependency_order_and_goes_down_in_reverse() {
    let host = Host::new();
    fs::create_dir_all(host.path("events")).unwrap();
    let file = [
        "services:\n".to_owned(),
        witness("web", "    depends_on: [api]\n"),
        witness(
            "api",
            "    depends_on: {db: {condition: service_started}}\n",
        ),
        witness("db", ""),
    ]
    .concat();
    host.compose("app", &file, "up -d").succeeds();
    eventually("all are up", || match events(&host).len() {
        3 => Ok(()),
        _ => Err(format!("{:?}", events(&host))),
    });
    host.compose("app", &file, "down").succeeds();
    let order = events(&host);
    assert_eq!(order[3..], ["down-web", "down-api", "down-db"], "{order:?}");
    host.leaves_nothing();
}

/// Docker Compose 5.5.1 creates containers in dependency order, whether or not it starts them.
#[test]
fn a_shared_volume_is_filled_from_the_image_of_the_dependency() {
    let file = "
services:
  app: {image: 'busybox:1.35', command: sleep 1000000, init: true, volumes: ['files:/etc']}
  between: {image: 'busybox:1.35', command: sleep 1000000, init: true, depends_on: [app]}
  a-proxy:
    image: busybox:1.35
    command: sleep 1000000
    init: true
    depends_on: [between]
    volumes: ['files:/var']
volumes: {files: }
";
    let host = Host::new();
    for command in ["create", "up --no-start", "up -d --no-deps", "up -d"] {
        host.compose("app", file, command).succeeds();
        host.compose("app", file, "start").succeeds();
        host.compose("app", file, "exec a-proxy test -e /var/passwd")
            .succeeds();
        host.compose("app", file, "down -v").succeeds();
    }
    host.leaves_nothing();
}

#[test]
fn a_service_waits_for_health_and_for_completion() {
    let host = Host::new();
    let file = "
services:
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    healthcheck: {test: test -e /tmp/ready, interval: 100ms, retries: 1000}
  migrate:
    image: busybox:1.35
    command: sh -c 'echo migrated'
    depends_on: {db: {condition: service_healthy}}
  app:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    depends_on: {migrate: {condition: service_completed_successfully}}
";
    let path = host.project("app", file);
    let mut up = host.command(crate::support::binary());
    let up = up
        .arg("-f")
        .arg(&path)
        .args(["up", "-d"])
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped());
    let up = up.spawn().unwrap();
    eventually("db runs", || match host.exec("app", "db", "true") {
        ran if ran.code == 0 => Ok(()),
        ran => Err(ran.to_string()),
    });
    // The service cannot become healthy before the file exists, so nothing else has started.
    let running = host
        .wharfie("-p app ps --services --status running")
        .succeeds()
        .stdout;
    assert_eq!(running.trim(), "db");
    host.exec("app", "db", "touch /tmp/ready").succeeds();
    let output = up.wait_with_output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_eq!(host.state("app-migrate-1").exit_code, 0);
    assert_eq!(host.state("app-app-1").status, "running");
    host.compose("app", file, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_unhealthy_dependency_fails_up_and_says_who_waited_for_what() {
    let host = Host::new();
    let file = "
services:
  db:
    image: busybox:1.35
    init: true
    command: sh -c 'echo cannot read my disk; sleep 1000000'
    healthcheck: {test: 'echo connection refused; exit 1', interval: 100ms, retries: 2}
  app:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    depends_on: {db: {condition: service_healthy}}
";
    let ran = host.compose("app", file, "up -d");
    assert!(ran.code != 0, "{ran}");
    let ran = ran.says("connection refused").says("cannot read my disk");
    assert!(
        ran.stderr.contains("app") && ran.stderr.contains("unhealthy"),
        "{ran}"
    );
    host.compose("app", file, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_failed_job_fails_up_with_its_code_and_its_last_output() {
    let host = Host::new();
    let file = "
services:
  migrate:
    image: busybox:1.35
    command: sh -c 'echo schema is broken; exit 3'
  app:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    depends_on: {migrate: {condition: service_completed_successfully}}
";
    let ran = host.compose("app", file, "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("schema is broken")
        .says("migrate")
        .says("3")
        .says("app");
    assert_eq!(
        host.wharfie("-p app ps --services --status running")
            .stdout
            .trim(),
        ""
    );
    host.compose("app", file, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn nothing_waits_forever_for_a_container_that_keeps_exiting() {
    let host = Host::new();
    let file = "
services:
  db:
    image: busybox:1.35
    command: sh -c 'echo cannot open my files; exit 3'
    restart: always
    healthcheck: {test: 'true', interval: 1s}
  web:
    image: busybox:1.35
    command: sleep 1000000
    depends_on: {db: {condition: service_healthy}}
";
    let ran = host.compose("app", file, "up -d").fails_with(1);
    ran.says("cannot open my files")
        .says("container app-db-1 keeps restarting (exit code 3")
        .says("web was waiting for it");
    host.compose("app", file, "down -t 0").succeeds();
    host.leaves_nothing();
}

/// Docker Compose 5.5.1 keeps this order by running the migration again.
#[test]
fn a_service_waits_for_the_database_behind_its_completed_migration() {
    let host = Host::new();
    let file = "
services:
  db:
    image: busybox:1.35
    init: true
    command: sh -c 'sleep 1; exec httpd -f -h /etc'
    healthcheck: {test: 'wget -qO- http://127.0.0.1/hostname', interval: 100ms, retries: 1000}
  migrate:
    image: busybox:1.35
    command: 'true'
    depends_on: {db: {condition: service_healthy}}
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'wget -qO- http://db/hostname && exec sleep 1000000'
    depends_on: {migrate: {condition: service_completed_successfully}}
";
    host.compose("app", file, "up -d").succeeds();
    for command in ["start web", "scale web=2"] {
        host.compose("app", file, "stop").succeeds();
        host.compose("app", file, command).succeeds();
        host.exec("app", "web", "sleep 1").succeeds();
    }
    host.compose("app", file, "down").succeeds();
}

/// Docker Compose 5.5.1 uses the same order.
#[test]
fn a_service_stops_before_the_database_behind_its_migration() {
    let host = Host::new();
    fs::create_dir_all(host.path("events")).unwrap();
    let needs = "    depends_on: {migrate: {condition: service_completed_successfully}}\n";
    let file = [
        "services:\n  migrate: {image: busybox:1.35, command: 'true', depends_on: [db]}\n"
            .to_owned(),
        witness("web", needs).replace("echo down", "sleep 1; echo down"),
        witness("db", ""),
    ]
    .concat();
    for command in ["stop", "stop db web", "rm -sf", "down"] {
        fs::write(host.path("events/log"), "").unwrap();
        host.compose("app", &file, "up -d").succeeds();
        eventually("both are up", || match events(&host).len() {
            2 => Ok(()),
            _ => Err(format!("{:?}", events(&host))),
        });
        host.compose("app", &file, command).succeeds();
        assert_eq!(events(&host)[2..], ["down-web", "down-db"], "{command}");
    }
    host.leaves_nothing();
}

/// Docker Compose 5.5.1 uses the same order.
#[test]
fn a_dependent_with_restart_true_waits_even_if_the_command_names_it() {
    let host = Host::new();
    let file = "
services:
  db:
    image: busybox:1.35
    init: true
    command: sh -c 'sleep 1; exec httpd -f -h /etc'
    healthcheck: {test: 'wget -qO- http://127.0.0.1/hostname', interval: 100ms, retries: 1000}
  app:
    image: busybox:1.35
    init: true
    command: sh -c 'wget -qO- http://db/hostname && exec sleep 1000000'
    depends_on: {db: {condition: service_healthy, restart: true}}
";
    host.compose("app", file, "up -d").succeeds();
    for commands in [&["restart"][..], &["restart app db"], &["stop", "restart"]] {
        for command in commands {
            host.compose("app", file, command).succeeds();
        }
        host.exec("app", "app", "sleep 1").succeeds();
    }
    host.compose("app", file, "down db")
        .succeeds()
        .says("dependent services (app) are kept");
    host.compose("app", file, "down").succeeds();
}

#[test]
fn a_command_fails_if_a_dependency_that_it_waits_for_fits_on_no_node() {
    let host = Host::new();
    let file = "
services:
  db: {image: busybox:1.35, command: sleep 1000000, deploy: {resources: {reservations: {memory: 9000g}}}}
  web: {image: busybox:1.35, command: sleep 1000000, depends_on: [db]}
";
    for command in ["up -d", "start web", "restart web"] {
        host.compose("app", file, command)
            .fails_with(1)
            .says("service db");
    }
    host.compose("app", file, "down").succeeds();
}

/// Source: Docker Compose 5.5.1 exits with 1, and does not start the service.
#[test]
fn start_refuses_a_service_whose_dependency_is_paused() {
    let host = Host::new();
    let file = "
services:
  db: {image: 'busybox:1.35', command: sleep 1000, init: true}
  web: {image: 'busybox:1.35', command: sleep 1000, init: true, depends_on: [db]}
";
    for command in ["up -d", "stop web", "pause db"] {
        host.compose("app", file, command).succeeds();
    }
    let refused = host.compose("app", file, "start web");
    refused.fails_with(1).says("wharfie unpause db");
    assert_eq!(host.inspect("app-web-1")["State"]["Status"], "exited");
    for command in ["unpause db", "start web", "down -t 0"] {
        host.compose("app", file, command).succeeds();
    }
}
