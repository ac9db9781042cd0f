//! Checks that the flags of `up` and `run` behave as in Docker Compose, and apply to that one
//! command only.

use crate::support::Host;

const SLEEPS: &str = "image: busybox:1.35, init: true, command: sleep 1000";

#[test]
fn run_warns_about_ports_that_it_cannot_publish() {
    let host = Host::new();
    let file = format!("services: {{web: {{{SLEEPS}, network_mode: host}}}}");
    // The first container does not reserve the port either.
    for command in ["run -d -p 8080:80 web", "run --rm -p 8080:80 web true"] {
        host.compose("app", &file, command)
            .succeeds()
            .says("--publish has no effect");
    }
}

#[test]
fn no_deps_and_pull_leave_the_stored_definition_alone() {
    let host = Host::new();
    let file = |version: u32| {
        format!(
            "services:
  db: {{{SLEEPS}}}
  app: {{{SLEEPS}, environment: {{V: '{version}'}}, depends_on: {{db: {{condition: service_started, restart: true}}}}}}
  sidecar: {{{SLEEPS}, network_mode: 'service:db'}}
"
        )
    };
    host.compose("app", &file(1), "up -d --no-deps sidecar")
        .fails_with(1)
        .says("cannot share `network` with service `db`, which has no container");
    host.compose("app", &file(1), "run -p 8080:80 sidecar true")
        .fails_with(1)
        .says("Publish them on `db`");
    host.compose("app", &file(1), "up -d --no-deps app")
        .succeeds();
    host.compose("app", &file(1), "ps").never_says("app-db-1");
    host.compose("app", &file(1), "up -d").succeeds();
    host.compose("app", &file(2), "up -d --no-deps --pull never app")
        .succeeds();
    host.compose("app", &file(2), "plan").says("Nothing to do");
    host.compose("app", &file(2), "stop sidecar db").succeeds();
    host.compose("app", &file(2), "up -d --no-deps sidecar")
        .fails_with(1)
        .says("which is not running");
    host.compose("app", &file(2), "up -d").succeeds();

    let started = || host.state("app-app-1").started_at;
    let before = started();
    host.compose("app", &file(2), "restart db").succeeds();
    assert_ne!(started(), before, "`restart: true` still applies");

    host.wharfie("container rm -f app-db-1").succeeds();
    host.compose("app", &file(2), "up -d --no-deps sidecar")
        .fails_with(1)
        .says("wharfie up -d db");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn one_off_and_attached_containers_exit_when_they_do_in_docker_compose() {
    let host = Host::new();
    let file = format!(
        "services:
  dev: {{image: busybox:1.35, init: true, command: cat}}
  db: {{{SLEEPS}}}
  test: {{image: busybox:1.35, command: echo done, depends_on: [db]}}
"
    );
    let compose = |words: &str| host.compose("app", &file, words).succeeds();
    compose("run -d --name shell dev");
    assert_eq!(host.inspect("shell")["Config"]["OpenStdin"], true);
    compose("up --attach-dependencies test").says("done");
    compose("run --name exited test");
    for words in ["logs", "logs test"] {
        assert_eq!(compose(words).stdout.matches("done").count(), 1, "{words}");
    }
    compose("up -d --remove-orphans --dry-run db").says("container exited  remove");
    compose("up -d --remove-orphans db");
    host.wharfie("container inspect exited").fails_with(1);
    assert!(host.state("shell").running);
    compose("run -d --name second db");
    let other = "services:\n  other: {image: busybox:1.35, command: echo done}\n";
    host.compose("app", other, "run --rm --remove-orphans other")
        .succeeds();
    assert!(host.state("shell").running);
    assert!(host.state("second").running);
    compose("down -t 0 --remove-orphans");
    host.leaves_nothing();
}

#[test]
fn down_of_a_service_removes_orphans_on_request() {
    let host = Host::new();
    let file = format!("services:\n  web: {{{SLEEPS}}}\n  db: {{{SLEEPS}}}\n");
    // `busy` ignores SIGTERM, so only `-t` stops it in time.
    let busy = "image: busybox:1.35, command: sleep 1000, stop_grace_period: 1h";
    let earlier = format!("{file}  old: {{{SLEEPS}}}\n  busy: {{{busy}}}\n");
    for words in [
        "up -d",
        "run -d --name kept busy",
        "run --name ended busy true",
    ] {
        host.compose("app", &earlier, words).succeeds();
    }
    let compose = |words: &str| host.compose("app", &file, words).succeeds();
    compose("run --name exited db true");
    compose("down --remove-orphans --dry-run web")
        .says("remove container app-old-1")
        .says("remove container app-busy-1")
        .says("remove container ended")
        .never_says("container kept");
    host.compose("app", &file, "down --remove-orphans typo")
        .fails_with(1);
    assert!(host.state("app-old-1").running);
    assert!(host.state("app-busy-1").running);
    compose("down --remove-orphans -t 0 web");
    for name in ["app-web-1", "app-old-1", "app-busy-1", "exited", "ended"] {
        host.wharfie(&format!("container inspect {name}"))
            .fails_with(1);
    }
    // Without orphans, the flag does not select anything.
    compose("down --remove-orphans -t 0 web");
    assert!(host.state("app-db-1").running);
    assert!(host.state("kept").running);
    compose("down -t 0 --remove-orphans");
    host.leaves_nothing();
}

#[test]
fn only_yes_recreates_a_volume_whose_options_have_changed() {
    let host = Host::new();
    let file = |volume: &str| {
        format!(
            "services:\n  db: {{{SLEEPS}, volumes: ['data:/data']}}\nvolumes:\n  data: {{{volume}}}\n"
        )
    };
    host.compose("app", &file(""), "up -d").succeeds();
    host.exec("app", "db", "touch /data/kept").succeeds();
    host.compose("app", &file("labels: {backup: daily}"), "plan")
        .says("volume app_data  update");
    host.compose("app", &file("labels: {backup: daily}"), "up -d -y")
        .succeeds();
    host.wharfie("volume inspect app_data").says("daily");

    let tmpfs = file("driver_opts: {type: tmpfs, device: tmpfs}");
    host.compose("app", &tmpfs, "up -d")
        .fails_with(1)
        .says("--yes");
    host.compose("app", &tmpfs, "up -d -y --dry-run")
        .succeeds()
        .says("would recreate volume app_data");
    let refused = tmpfs.replace("volumes: [", "devices: [/dev/nosuch], volumes: [");
    host.compose("app", &refused, "up -d -y").fails_with(1);
    host.exec("app", "db", "test -e /data/kept").succeeds();
    host.compose("app", &tmpfs, "up -d -y").succeeds();
    host.exec("app", "db", "grep 'tmpfs /data' /proc/mounts")
        .succeeds();
    host.compose("app", &tmpfs, "down -v -t 0").succeeds();

    let resources = "volumes: {cache: }\nnetworks: {edge: }\n";
    host.compose("app", resources, "up -d").fails_with(1);
    host.compose("app", resources, "--all-resources up -d")
        .succeeds();
    host.wharfie("volume inspect app_cache").succeeds();
    host.wharfie("network inspect app_edge").succeeds();
    host.compose("app", resources, "--all-resources down -v")
        .succeeds();
    host.wharfie("volume inspect app_cache").fails_with(1);
    host.leaves_nothing();
}

/// Matches the observed behavior of Docker Compose 5.5.1. Otherwise tests would pass against stale
/// code.
#[test]
fn run_waits_for_the_migration_of_a_dependency_that_keeps_running() {
    let host = Host::new();
    let file = |migration: &str| {
        format!(
            "services:
  migrate: {{image: busybox:1.35, command: [sh, -c, '{migration}'], volumes: ['data:/data']}}
  api:
    image: busybox:1.35
    init: true
    command: sleep 1000
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  app: {{image: busybox:1.35, profiles: [tools], volumes: ['data:/data'], depends_on: [api]}}
volumes: {{data: }}
"
        )
    };
    let run = "run --rm -T app cat /data/schema";
    (host.compose("app", &file("echo 1 >/data/schema"), "up -d")).succeeds();
    let ran = host.compose("app", &file("sleep 3; echo 2 >/data/schema"), run);
    assert_eq!(ran.succeeds().stdout, "2\n");
    let failing = file("sleep 3; exit 1");
    (host.compose("app", &failing, run).fails_with(1)).says("migrate");
    host.compose("app", &failing, "down -v -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn run_replaces_the_dependencies_that_have_changed_and_waits_for_them() {
    let host = Host::new();
    let file = |db: &str, app: &str| {
        let server = |text: &str| {
            format!(
                "image: busybox:1.35, init: true, command: [sh, -c, 'test {text} != bad && echo {text} >/v && exec httpd -f -h /']"
            )
        };
        let (db, app) = (server(db), server(app));
        format!(
            "services:
  db: {{{db}}}
  app: {{{app}, depends_on: [db]}}
  other: {{{SLEEPS}}}
  test:
    image: busybox:1.35
    environment: {{KEPT: file}}
    command: [sh, -c, 'echo $$KEPT $$(wget -qO- db/v) $$(wget -qO- app/v)']
    depends_on: [app]
"
        )
    };
    let run = |db, app| host.compose("app", &file(db, app), "run --rm -e KEPT test");
    host.compose("app", &file("1", "1"), "up -d --wait app other")
        .succeeds();
    assert_eq!(
        run("1", "1")
            .never_says("orphan")
            .never_says("Recreate")
            .stdout,
        "file 1 1\n"
    );
    assert_eq!(run("1", "2").stdout, "file 1 2\n");
    assert_eq!(run("2", "2").stdout, "file 2 2\n");
    run("2", "bad")
        .fails_with(1)
        .says("update failed")
        .never_says("file 2");
    run("bad", "2")
        .fails_with(1)
        .says("update failed")
        .never_says("file 2");
    assert_eq!(run("3", "3").stdout, "file 3 3\n");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn run_takes_from_the_service_and_the_image_what_docker_compose_takes() {
    let host = Host::new();
    host.import("busybox", "app", &["--change", "ENV OWN=image"]);
    let file = "services: {db: {image: app}, alone: {image: app, network_mode: none}}";
    let run = |words: &str| host.compose("app", file, &format!("run {words}"));
    run("--rm -e OWN db env").succeeds().says("OWN=image");
    let files = [("one", "A=first\nB=$C"), ("two", "A=second")].map(|(name, text)| {
        std::fs::write(host.path(name), text).unwrap();
        format!("--env-from-file {}", host.path(name).display())
    });
    let ran = run(&format!("--rm -e C=flag {} db env", files.join(" ")));
    ran.succeeds().says("A=first").says("B=flag");
    // A client must not connect to itself when the service is down.
    run("--rm db ping -c1 db").fails_with(1).says("bad address");
    run("-d --name once -p 8080:80 alone sleep 1000").succeeds();
    let described = host.inspect("once");
    assert!(described["NetworkSettings"]["Ports"]["80/tcp"].is_null());
    assert!(described["Config"]["Labels"]["com.docker.compose.container-number"].is_null());
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn run_can_drop_a_capability_that_the_service_adds() {
    let host = Host::new();
    let file = "services: {job: {image: busybox:1.35, cap_drop: [ALL], cap_add: [chown, KILL]}}";
    let words = "run --rm --cap-drop CAP_CHOWN job grep CapEff /proc/self/status";
    host.compose("app", file, words)
        .succeeds()
        .says("0000000000000020");
    host.compose("app", file, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn run_prints_the_id_of_a_detached_container_and_kill_includes_it() {
    let host = Host::new();
    let file = format!("services: {{web: {{{SLEEPS}}}, db: {{{SLEEPS}}}}}");
    let compose = |words: &str| host.compose("app", &file, words).succeeds();
    let printed = compose("run -d --name once web").stdout;
    assert_eq!(host.inspect("once")["Id"], printed.trim());
    compose("kill db");
    compose("kill --dry-run").says("would kill container once");
    assert!(host.state("once").running);
    compose("kill web");
    assert!(!host.state("once").running);
    compose("down");
    host.leaves_nothing();
}

#[test]
fn a_disabled_service_is_selected_only_by_its_name() {
    let host = Host::new();
    let needs = "depends_on: {db: {condition: service_started, restart: true}}";
    let file =
        format!("services: {{db: {{{SLEEPS}}}, tool: {{{SLEEPS}, profiles: [x], {needs}}}}}");
    let compose = |words: &str| host.compose("app", &file, words).succeeds();
    compose("up -d tool");
    let started = host.state("app-tool-1").started_at;
    compose("restart");
    assert_eq!(host.state("app-tool-1").started_at, started);
    compose("ps --orphans=false tool").says("app-tool-1");
    compose("--profile x down");
    host.leaves_nothing();
}

#[test]
fn a_container_that_shares_a_network_inherits_the_domain_name() {
    let host = Host::new();
    let file = format!(
        "services:
  db: {{{SLEEPS}, domainname: example.org}}
  web: {{{SLEEPS}, network_mode: 'service:db'}}
"
    );
    host.compose("app", &file, "up -d").succeeds();
    host.compose("app", &file, "exec -T web cat /proc/sys/kernel/domainname")
        .says("example.org");
    host.compose("app", &file, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn no_recreate_applies_the_file_to_a_service_without_containers() {
    let host = Host::new();
    let file = |value: &str| format!("services: {{web: {{{SLEEPS}, environment: [V={value}]}}}}");
    let compose = |value: &str, words: &str| host.compose("app", &file(value), words).succeeds();
    compose("old", "up -d");
    compose("new", "up -d --no-recreate");
    host.exec("app", "web", "env").says("V=old");
    compose("new", "rm -fs");
    compose("new", "up -d --no-recreate");
    host.exec("app", "web", "env").says("V=new");
    // Scaling never deploys a change.
    compose("new", "scale web=0");
    compose("newer", "scale web=1");
    host.exec("app", "web", "env").says("V=new\n");
    compose("newer", "rm -fs");
    compose("newer", "up -d --no-recreate --scale web=1");
    host.exec("app", "web", "env").says("V=newer");
    compose("new", "down");
    host.leaves_nothing();
}

/// Matches Docker Compose 5.5.1.
#[test]
fn exec_chooses_the_newest_run_container_if_there_is_no_other() {
    let host = Host::new();
    let file = format!("services: {{web: {{{SLEEPS}}}}}");
    for name in ["first", "second"] {
        // The Engine API reports the time of creation in seconds.
        std::thread::sleep(std::time::Duration::from_secs(1));
        let run = format!("run -d --name {name} -e NAME={name} web");
        host.compose("app", &file, &run).succeeds();
    }
    host.compose("app", &file, "exec -T web env")
        .succeeds()
        .says("NAME=second");
}

#[test]
fn wait_reports_the_current_version_of_a_migration() {
    let host = Host::new();
    let file = |code: u8| {
        format!(
            "services:
  migrate: {{image: busybox:1.35, command: sh -c 'sleep 1; exit {code}'}}
  web: {{{SLEEPS}, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
        )
    };
    host.compose("app", &file(0), "up -d").succeeds();
    host.wharfie("-p app wait migrate").succeeds();
    host.compose("app", &file(3), "create").succeeds();
    host.wharfie("-p app wait migrate")
        .fails_with(1)
        .says("has never run");
    host.wharfie("-p app wait --down-project migrate")
        .fails_with(1)
        .says("has never run");
    host.wharfie("-p app ps -a").succeeds().says("app-web-1");
    host.compose("app", &file(3), "start migrate").succeeds();
    host.wharfie("-p app wait migrate").fails_with(3);
    host.wharfie("-p app down -t0").succeeds();
}

/// Docker Compose 5.5.1 waits only for running containers, and exits with the last code.
#[test]
fn wait_reports_the_container_that_stops_last() {
    let host = Host::new();
    let file = "services:
  done: {image: busybox:1.35, command: 'true'}
  tests: {image: busybox:1.35, command: sh -c 'sleep 2; exit 3'}";
    let compose = |command: &str| host.compose("app", file, command);
    compose("run tests true").succeeds();
    compose("up -d").succeeds();
    compose("wait tests done").fails_with(3);
    // Now nothing is running.
    compose("wait tests done").fails_with(3);
    compose("run -d done sleep 2").succeeds();
    compose("wait tests done").succeeds();
    compose("start tests").succeeds();
    compose("wait --down-project done tests").fails_with(3);
}

#[test]
fn scale_and_create_fail_only_if_a_failed_migration_holds_them_back() {
    let host = Host::new();
    let file = |migration: &str| {
        format!(
            "services:
  migrate: {{image: busybox:1.35, command: '{migration}'}}
  web: {{{SLEEPS}, environment: {{AFTER: '{migration}'}}, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
        )
    };
    for migration in ["false", "/missing"] {
        host.compose("app", &file("true"), "up -d").succeeds();
        let failing = file(migration);
        host.compose("app", &failing, "up -d").fails_with(1);
        for command in ["create", "scale web=2", "scale web=1", "scale web=0"] {
            host.compose("app", &failing, command)
                .succeeds()
                .says("service migrate failed earlier");
        }
        // No container of the previous version is left, and the new one needs the migration.
        host.compose("app", &failing, "scale web=1")
            .fails_with(1)
            .says("web was waiting for it");
        host.wharfie("-p app down -t0").succeeds();
    }
}

#[test]
fn start_and_restart_fail_only_if_a_migration_that_they_run_fails() {
    // The version of the file, whether the migration fails, the command, its exit code and output.
    type Step = (u32, bool, &'static str, i32, &'static str);
    let (failed, paused) = ("service migrate failed", "service web is still paused");
    let with_running_dependent: &[Step] = &[
        (1, false, "up -d", 0, ""),
        (1, true, "start", 1, failed),
        (1, true, "start --wait", 1, failed),
        (1, true, "start web", 1, failed),
        (1, true, "start --wait web", 1, failed),
        (1, true, "start --wait migrate", 1, failed),
        (1, true, "restart", 1, failed),
        (1, true, "restart web", 0, ""),
        (1, false, "start web", 0, ""),
        (1, true, "start migrate", 0, ""),
    ];
    let never_completed: &[Step] = &[
        (1, true, "up -d", 1, failed),
        (2, true, "up -d", 1, failed),
        (2, true, "start", 1, "service migrate"),
        (2, false, "start --wait", 0, "app-web-1 Started"),
    ];
    let with_paused_update: &[Step] = &[
        (1, false, "up -d", 0, ""),
        (2, true, "up -d", 1, "service migrate"),
        (2, true, "start --wait web", 0, "migrate failed earlier"),
        (2, false, "stop", 0, ""),
        (2, false, "start --wait", 0, paused),
        (2, false, "start --wait", 0, paused),
    ];
    let host = Host::new();
    for steps in [with_running_dependent, never_completed, with_paused_update] {
        for &(version, fails, command, code, output) in steps {
            let file = format!(
                "services:
  migrate: {{image: busybox:1.35, init: true, command: sh -c 'sleep 1; exit $$(cat /project/code)', environment: [V={version}], volumes: ['.:/project']}}
  web: {{{SLEEPS}, environment: [V={version}], depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
            );
            host.project("app", &file);
            std::fs::write(host.path("app/code"), u8::from(fails).to_string()).unwrap();
            let ran = host.compose("app", &file, command);
            assert_eq!(ran.code, code, "{ran}");
            ran.says(output);
        }
        host.wharfie("-p app down -t0").succeeds();
    }
}

#[test]
fn up_fails_if_the_migration_of_a_running_service_keeps_restarting() {
    let host = Host::new();
    let file = format!(
        "services:
  migrate: {{image: busybox:1.35, restart: on-failure, command: test ! -e /project/broken, volumes: ['.:/project']}}
  web: {{{SLEEPS}, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
    );
    host.compose("app", &file, "up -d").succeeds();
    std::fs::write(host.path("app/broken"), "").unwrap();
    host.compose("app", &file, "up -d")
        .fails_with(1)
        .says("keeps restarting");
    host.wharfie("-p app down -t0").succeeds();
}
