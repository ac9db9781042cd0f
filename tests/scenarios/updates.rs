//! Tests what a failed update leaves alone, and how later commands handle it.

use std::time::Instant;

use crate::support::cluster::{Cluster, secs};
use crate::support::load::{GRACEFUL_SERVER, Load};
use crate::support::{Host, eventually};

const FILE: &str = "\
services:
  vpn:
    image: busybox:${TAG:-1.35}
    command: sleep 1000000
    init: true
    ports: ['8012:80']
  app:
    image: busybox:1.35
    command: httpd -f -p 80
    init: true
    network_mode: service:vpn
  migrate:
    image: busybox:1.35
    command: sh -c 'sleep 1; exit ${CODE:-0}'
  web:
    image: busybox:1.35
    command: sleep 1000000
    init: true
    depends_on: {migrate: {condition: service_completed_successfully}}
";

#[test]
fn dependents_survive_a_failed_update_of_their_dependency() {
    let host = Host::new();
    let answers = || {
        let page =
            host.shell("curl -s -o /dev/null -w %{http_code} --max-time 5 http://127.0.0.1:8012/");
        assert_eq!(page.stdout, "404", "{page}");
    };
    let up = |variables: &str| {
        let file = host.project("app", FILE);
        let wharfie = crate::support::binary();
        host.shell(&format!(
            "{variables} {wharfie} -f {} up -d",
            file.display()
        ))
    };
    up("").succeeds();
    answers();
    up("TAG=nosuch").fails_with(1);
    answers();
    host.wharfie("-p app restart -t0 app").succeeds();
    answers();
    up("").succeeds();
    answers();
    // A failed migration determines the result of `up`, even though its dependent is already
    // running.
    up("CODE=3")
        .fails_with(1)
        .says("service migrate: update failed: container 1: exit code 3");
    host.wharfie("-p app rm -sf web").succeeds();
    host.wharfie("-p app start web")
        .fails_with(1)
        .says("has no container to start");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

/// The owner's health check probes the port that its sidecar serves.
#[test]
fn a_sidecar_stays_when_its_new_owner_exits_and_moves_when_it_is_needed() {
    let host = Host::new();
    let file = |command: &str| {
        format!(
            "services:
  vpn:
    image: busybox:1.35
    init: true
    command: sh -c '{command}'
    healthcheck: {{test: wget -qO- 127.0.0.1/hostname, interval: 1s, start_interval: 200ms, start_period: 12s}}
  app: {{image: 'busybox:1.35', init: true, command: httpd -f -h /etc, network_mode: 'service:vpn'}}
"
        )
    };
    let pid = || host.inspect("app-app-1")["State"]["Pid"].to_string();
    host.compose("app", &file("sleep 1000"), "up -d --wait")
        .succeeds();
    let before = pid();
    host.compose("app", &file("sleep 1; exit 1"), "up -d --wait")
        .fails_with(1);
    assert_eq!(pid(), before);
    host.compose("app", &file("sleep 2000"), "up -d --wait")
        .succeeds();
    eventually("the sidecar serves in the new namespace", || {
        let ran = host.exec("app", "vpn", "wget -qO- 127.0.0.1/hostname");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_image_that_lost_its_name_does_not_bring_the_previous_one_back() {
    let host = Host::new();
    let text = "services: {a: {image: 'own:2', command: sleep 1000000, init: true}}";
    let docker = |path: &str| {
        let socket = host.socket();
        let socket = socket.trim_start_matches("unix://");
        host.shell(&format!("curl -sf --unix-socket {socket} -X {path}"))
            .succeeds();
    };
    let image = || {
        let format = "-p app ps --format {{.ID}}";
        host.wharfie(format).succeeds().stdout
    };
    docker("POST 'http://x/images/busybox:1.35/tag?repo=own&tag=2'");
    host.compose("app", text, "up -d").succeeds();
    host.import_with("own:2", &[("kind", "0:0 644", "second\n")]);
    host.compose("app", text, "up -d").succeeds();
    let second = image();
    // The image keeps another name; otherwise it could not be removed.
    docker("POST 'http://x/images/own:2/tag?repo=other&tag=1'");
    docker("DELETE http://x/images/own:2");
    host.compose("app", text, "up -d");
    assert_eq!(image(), second);
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

/// Returns a web service with four containers, and a client container.
fn served_stack(order: &str, version: u32) -> String {
    let server = GRACEFUL_SERVER.replace('\n', "\n        ");
    format!(
        "services:
  web:
    image: python
    command:
      - python3
      - -c
      - |
        {server}
    environment: {{VERSION: '{version}'}}
    ports: ['8080:80']
    healthcheck: {{test: wget -qO /dev/null http://127.0.0.1/, interval: 1s, start_interval: 200ms, start_period: 30s}}
    deploy: {{replicas: 4, update_config: {{order: {order}, parallelism: 1, monitor: 500ms}}}}
  client:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    deploy: {{placement: {{constraints: [node.role == manager]}}}}
"
    )
}

/// Adds clients that connect by service name, in the namespace of the stack's container on this
/// host.
fn ask_by_name(load: &mut Load, host: &Host) {
    let client = host.inspect("app-client-1")["State"]["Pid"].as_u64();
    let found = host.exec(
        "app",
        "client",
        "nslookup -type=a web. | sed -n 's/^Address: //p'",
    );
    // The virtual IP comes first. A proxy also uses the slot addresses, for which the second one stands.
    let found = found.succeeds().stdout;
    for (address, clients) in found.lines().zip([2, 1]) {
        load.ask_from(client.expect("it runs"), &format!("{address}:80"), clients);
    }
}

/// Makes changes under load, and counts the requests that each change loses.
struct ChangesUnderLoad {
    load: Load,
    lost: Vec<String>,
}

impl ChangesUnderLoad {
    fn make(&mut self, change: &str, work: impl FnOnce()) {
        let started_at = Instant::now();
        work();
        let took = started_at.elapsed();
        // The last connections may break a little later.
        std::thread::sleep(secs(1));
        let result = self.load.take();
        let (lost, requests, slowest) = (result.lost.len(), result.requests, result.slowest);
        eprintln!(
            "{change}: {lost} of {requests} requests lost, slowest {slowest:.1?}, took {took:.1?}"
        );
        let lost = result.lost.into_iter();
        self.lost
            .extend(lost.map(|request| format!("{change}: {request}")));
    }

    #[track_caller]
    fn have_lost_nothing(self) {
        self.load.stop();
        let first = self.lost.iter().take(20).cloned().collect::<Vec<_>>();
        let (count, first) = (self.lost.len(), first.join("\n"));
        assert!(count == 0, "{count} requests are lost:\n{first}");
    }
}

#[test]
fn no_request_is_lost_when_containers_are_replaced() {
    let host = Host::new();
    host.import("python", "python", &[]);
    let up = |order, version, words: &str| {
        let words = format!("up -d --wait {words}");
        host.compose("app", &served_stack(order, version), &words)
            .succeeds();
    };
    up("start-first", 1, "");
    let mut load = Load::new();
    load.ask(&host, "127.0.0.1:8080", 2);
    ask_by_name(&mut load, &host);
    let lost = Vec::new();
    let mut changes = ChangesUnderLoad { load, lost };
    changes.make("nothing", || std::thread::sleep(secs(3)));
    changes.make("update, start-first", || up("start-first", 2, ""));
    changes.make("update, stop-first", || up("stop-first", 3, ""));
    changes.make("4 to 2 containers", || up("stop-first", 3, "--scale web=2"));
    changes.make("2 to 1 containers", || up("stop-first", 3, "--scale web=1"));
    changes.make("1 to 4 containers", || up("stop-first", 3, "--scale web=4"));
    changes.make("restart", || {
        drop(host.wharfie("-p app restart web").succeeds())
    });
    changes.have_lost_nothing();
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

/// A server that takes a moment to start, has no health check, exits immediately on its stop
/// signal, and has no update settings.
const SIMPLE_SERVER: &str = "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /www; hostname > /www/index.html; sleep 0.4; exec httpd -f -h /www'
    environment: {VERSION: '${VERSION}'}
    ports: ['8080:80']
";

#[test]
fn a_simple_server_loses_no_request_either() {
    let host = Host::new();
    let run = |version: u32, words: &str| {
        let text = SIMPLE_SERVER.replace("${VERSION}", &version.to_string());
        host.compose("app", &text, words).succeeds();
    };
    let up = |version| run(version, "up -d --wait");
    up(1);
    let mut load = Load::new();
    load.ask(&host, "127.0.0.1:8080", 6);
    let lost = Vec::new();
    let mut changes = ChangesUnderLoad { load, lost };
    changes.make("update", || up(2));
    changes.make("update again", || up(3));
    changes.make("rollback", || {
        drop(host.wharfie("-p app rollback web").succeeds())
    });
    changes.make("one more container", || {
        run(1, "up -d --wait --scale web=2")
    });
    changes.make("restart", || {
        drop(host.wharfie("-p app restart").succeeds())
    });
    changes.have_lost_nothing();
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

/// The log of a replaced container is often the one that users need.
#[test]
fn a_log_continues_across_updates_and_is_removed_with_the_service() {
    let host = Host::new();
    for release in 1..=3 {
        let text = format!(
            "services: {{web: {{image: 'busybox:1.35', init: true, command: sh -c 'echo release {release}; exec sleep 1000000'}}}}"
        );
        host.compose("app", &text, "up -d").succeeds();
    }
    let logs = |words: &str| {
        host.wharfie(&format!("-p app logs --no-log-prefix {words}"))
            .succeeds()
            .stdout
    };
    assert_eq!(logs("web"), "release 1\nrelease 2\nrelease 3\n");
    assert_eq!(logs("--tail 2 web"), "release 2\nrelease 3\n");
    let own = host.wharfie("container logs app-web-1").succeeds();
    assert_eq!(own.stdout, "release 3\n");
    let broken = "services: {web: {image: 'busybox:1.35', command: sh -c 'echo broken; exit 7', healthcheck: {test: 'false'}}}";
    host.compose("app", broken, "up -d").fails_with(1);
    host.wharfie("-p app rollback web").succeeds();
    host.compose("app", broken, "scale web=0").succeeds();
    assert_eq!(logs("web"), "release 1\nrelease 2\nrelease 3\nbroken\n");
    host.wharfie("-p app why web")
        .says("exit code 7")
        .says("| broken");
    host.wharfie("-p app down -t0").succeeds();
    host.compose(
        "app",
        "services: {web: {image: 'busybox:1.35', command: echo anew}}",
        "up -d",
    )
    .succeeds();
    eventually("it has written", || {
        let lines = logs("web");
        if lines == "anew\n" {
            Ok(())
        } else {
            Err(lines)
        }
    });
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

/// Two programs that write to one volume would corrupt it.
#[test]
fn a_container_with_data_stops_before_the_next_one_starts() {
    let host = Host::new();
    let writer = "sh -c 'test ! -e /data/busy || exit 9; touch /data/busy; trap \"rm /data/busy; exit\" TERM; sleep 1000000 & wait'";
    let up = |service: &str, version: u32| {
        let text = format!(
            "services: {{db: {{image: 'busybox:1.35', environment: {{VERSION: '{version}'}}, command: {writer:?}, {service}}}}}\nvolumes: {{data: }}"
        );
        host.compose("app", &text, "up -d")
    };
    for (service, reason) in [
        (
            "volumes: ['data:/data']",
            "it writes to the volume `app_data`",
        ),
        ("volumes: ['/data']", "it takes over an anonymous volume"),
    ] {
        up(service, 1).succeeds();
        let expected =
            format!("db: the old container stops before the new one starts, because {reason}");
        up(service, 2).succeeds().says(&expected);
        let running = host.wharfie("-p app ps --format {{.Name}}").succeeds();
        assert_eq!(running.stdout.trim(), "app-db-1");
        host.wharfie("-p app down -v -t0").succeeds();
    }
    host.leaves_nothing();
}

/// Returns a service that responds to each HTTP request with its version.
fn published_on(ports: &str, replicas: u32, version: u32) -> String {
    format!(
        "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /www; echo {version} > /www/index.html; exec httpd -f -h /www'
    ports: ['{ports}:80']
    deploy: {{replicas: {replicas}}}
"
    )
}

fn wait_for_version(host: &Host, port: u16, version: u32) {
    let url = format!("http://127.0.0.1:{port}/");
    eventually(&url, || {
        let page = host.get(&url)?;
        if page.trim() == version.to_string() {
            Ok(())
        } else {
            Err(page)
        }
    });
}

#[test]
fn an_update_keeps_the_host_ports_from_a_range() {
    let host = Host::new();
    for (replicas, ports) in [(1, 8081..=8081), (3, 8081..=8083)] {
        let up = |version| {
            let text = published_on("8080-8085", replicas, version);
            host.compose("app", &text, "up -d --wait").succeeds()
        };
        // The lowest port of the range becomes free only after the first deployment.
        let listener = host.tcp_listener("0.0.0.0:8080");
        up(1);
        drop(listener);
        up(2).says("because the new container would get another host port");
        for port in ports {
            wait_for_version(&host, port, 2);
        }
        host.wharfie("-p app down -t0").succeeds();
    }
    host.leaves_nothing();
}

#[test]
fn start_first_takes_another_host_port_from_a_range() {
    let host = Host::new();
    for (version, port) in [(1, 8080), (2, 8081)] {
        let text = published_on("8080-8082", 1, version).replace(
            "replicas: 1",
            "update_config: {order: start-first, monitor: 1s}",
        );
        host.compose("app", &text, "up -d --wait").succeeds();
        wait_for_version(&host, port, version);
    }
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_host_port_stays_when_a_range_becomes_a_fixed_port_and_back() {
    let host = Host::new();
    for replicas in [1, 3] {
        for (version, ports) in [(1, "8080-8085"), (2, "8080"), (3, "8080-8085")] {
            let text = published_on(ports, replicas, version);
            if version > 1 {
                let plan = host.compose("app", &text, "plan").succeeds();
                plan.says("the old container stops first");
            }
            host.compose("app", &text, "up -d --wait").succeeds();
            wait_for_version(&host, 8080, version);
        }
        host.wharfie("-p app down -t0").succeeds();
    }
    host.leaves_nothing();
}

/// `plan` says what `up` does, and `rollout history` what it has done.
#[test]
fn a_plan_is_applied_and_recorded() {
    let host = Host::new();
    let text = |version: u32| {
        format!(
            "services:
  web: {{image: 'busybox:1.35', init: true, command: sleep 1000000, environment: {{VERSION: '{version}'}}}}
  log: {{image: 'busybox:1.35', init: true, command: sleep 1000000}}
"
        )
    };
    host.compose("app", &text(1), "up -d").succeeds();
    let plan = host.path("plan.json");
    let planned = host.compose(
        "app",
        &text(2),
        &format!("plan --exit-code --out {}", plan.display()),
    );
    let planned = planned.fails_with(3).says("environment.VERSION: 1 → 2");
    planned.says("Services: 1 to replace, 1 unchanged.");
    let apply = format!("up -d --plan-file {}", plan.display());
    host.compose("app", &text(9), &apply).succeeds();
    host.exec("app", "web", "test $VERSION = 2").succeeds();
    host.compose("app", &text(2), "plan --exit-code")
        .succeeds()
        .says("Nothing to do.");
    host.compose("app", &text(9), &apply)
        .fails_with(1)
        .says("has changed since the plan was made");
    host.wharfie("-p app rollout history")
        .succeeds()
        .says("root@")
        .says("completed");
    host.wharfie("-p app rollback").succeeds();
    host.exec("app", "web", "test $VERSION = 1").succeeds();
    host.wharfie("-p app rollback --to 2 web").succeeds();
    host.exec("app", "web", "test $VERSION = 2").succeeds();
    host.wharfie("-p app rollout status")
        .succeeds()
        .says("up to date");
    host.wharfie("-p app rollback --to 99")
        .fails_with(1)
        .says("has no deployment 99");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn no_request_is_lost_when_containers_move_between_hosts() {
    let cluster = Cluster::of(1, 2);
    for index in 0..cluster.count() {
        cluster.host(index).import("python", "python", &[]);
    }
    let host = cluster.host(0);
    let up = |order, version, words: &str| {
        let words = format!("up -d --wait {words}");
        host.compose("app", &served_stack(order, version), &words)
            .succeeds();
    };
    up("start-first", 1, "");
    let mut load = Load::new();
    for index in 0..cluster.count() {
        let address = format!("{}:8080", cluster.address(index));
        load.ask(cluster.switch(), &address, 2);
    }
    ask_by_name(&mut load, host);
    let lost = Vec::new();
    let mut changes = ChangesUnderLoad { load, lost };
    changes.make("nothing", || std::thread::sleep(secs(3)));
    changes.make("update, start-first", || up("start-first", 2, ""));
    changes.make("update, stop-first", || up("stop-first", 3, ""));
    changes.make("a node is drained", || {
        host.wharfie("node update --availability drain node2")
            .succeeds();
        cluster.within(secs(120), "its containers have moved", || {
            let mut names = (1..=4).map(|slot| format!("app-web-{slot}"));
            let left = names.find(|name| cluster.pid_of(2, name).is_some());
            left.map_or(Ok(()), Err)
        });
    });
    changes.make("4 to 2 containers", || up("stop-first", 3, "--scale web=2"));
    changes.have_lost_nothing();
    host.wharfie("-p app down -t0").succeeds();
    for index in 0..cluster.count() {
        cluster.host(index).leaves_nothing();
    }
}

#[test]
fn canaries_serve_alongside_the_old_version_until_they_are_promoted() {
    let host = Host::new();
    let file = |version: u32| {
        format!(
            "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    environment: {{VERSION: '{version}'}}
    deploy: {{replicas: 3, update_config: {{order: start-first, monitor: 200ms}}}}
    x-wharfie: {{canary: 1}}
"
        )
    };
    let versions = || {
        let line =
            "for i in 1 2 3; do WHARFIE -p app exec --index $i web sh -c 'echo $VERSION'; done";
        let ran = host.shell(&line.replace("WHARFIE", crate::support::binary()));
        ran.succeeds().stdout.replace('\n', "")
    };
    host.compose("app", &file(1), "up -d").succeeds();
    host.compose("app", &file(2), "up -d --wait")
        .succeeds()
        .says("wharfie rollout promote web");
    assert_eq!(versions(), "211");
    host.wharfie("-p app rollout status")
        .succeeds()
        .says("canary: 1 of 3 updated, awaiting promotion");
    // Deploying the same file again does not promote the canaries.
    host.compose("app", &file(2), "up -d").succeeds();
    assert_eq!(versions(), "211");
    host.wharfie("-p app rollout abort").succeeds();
    assert_eq!(versions(), "111");
    host.compose("app", &file(2), "up -d").succeeds();
    host.wharfie("-p app rollout promote web").succeeds();
    assert_eq!(versions(), "222");
    host.wharfie("-p app rollout promote")
        .fails_with(1)
        .says("has canaries to promote");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_service_behind_a_failed_wave_keeps_its_version_through_stop_start_and_rollback() {
    let host = Host::new();
    let file = |migration: &str, version: u32| {
        format!(
            "services:
  migrate: {{image: 'busybox:1.35', command: '{migration}'}}
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    environment: {{VERSION: '{version}'}}
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
"
        )
    };
    let version = || host.exec("app", "web", "echo $VERSION").succeeds().stdout;
    host.compose("app", &file("echo first", 1), "up -d")
        .succeeds();
    host.compose("app", &file("false", 2), "up -d")
        .fails_with(1)
        .says("`wharfie rollback migrate web`");
    for words in ["restart web", "stop web", "start web"] {
        host.wharfie(&format!("-p app {words}")).succeeds();
    }
    assert_eq!(version(), "1\n");
    host.wharfie("-p app rollback migrate web").succeeds();
    assert_eq!(version(), "1\n");
    host.compose("app", &file("echo second", 2), "up -d")
        .succeeds();
    assert_eq!(version(), "2\n");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_rollback_runs_no_tool_and_ignores_one_that_has_failed() {
    let host = Host::new();
    let file = |version: u32| {
        format!(
            "services:
  web: {{image: 'busybox:1.35', init: true, command: sleep 100000{version}}}
  reset: {{image: 'busybox:1.35', profiles: [tools], command: 'true'}}
  check: {{image: 'busybox:1.35', profiles: [tools], command: 'false'}}
"
        )
    };
    let tools = ["app-reset-1", "app-check-1"];
    host.compose("app", &file(1), "up -d web reset check")
        .succeeds();
    for version in [2, 3] {
        host.compose("app", &file(version), "up -d --wait web")
            .succeeds();
    }
    let started = || tools.map(|tool| host.state(tool).started_at);
    let before = started();
    host.wharfie("-p app rollback").succeeds();
    assert_eq!(started(), before);
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_update_that_is_rolled_back_or_stopped_halfway_is_not_a_success() {
    let host = Host::new();
    let text = |version: u32| {
        format!(
            "services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    environment: {{VERSION: '{version}'}}
    x-wharfie: {{min_healthy: 10m}}
"
        )
    };
    host.compose("app", &text(1), "up -d").succeeds();
    let update_interrupted_by = |command: &str| {
        std::thread::scope(|scope| {
            let update = scope.spawn(|| host.compose("app", &text(2), "up -d"));
            eventually("both versions run", || {
                let running = host.wharfie("container ls -q").stdout;
                (running.lines().count() == 2).then_some(()).ok_or(running)
            });
            host.wharfie(command).succeeds();
            update.join().unwrap().fails_with(1)
        })
    };
    update_interrupted_by("-p app rollback").says("another command has changed service web");
    update_interrupted_by("-p app stop -t0")
        .says("it was stopped before its update had completed")
        .says("wharfie rollback web");
    host.wharfie("-p app rollout status").says("stopped");
    let history = host.wharfie("-p app rollout history").succeeds();
    history.says("canceled: web: it was stopped");
    let alerts = host.wharfie("alert ls").succeeds();
    alerts.never_says("The update of stack");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_plan_warns_before_data_is_lost_and_a_prune_keeps_the_rollback_image() {
    let host = Host::new();
    let text =
        "services: {web: {image: 'app:1', init: true, command: sleep 1000000, volumes: [/data]}}";
    host.import_with("app:1", &[("app/version", "0:0 755", "1")]);
    host.compose("app", text, "up -d").succeeds();
    (host.compose("app", text, "plan -V").succeeds())
        .says("the data in its anonymous volumes is deleted");
    // The first image loses its name.
    for version in ["2", "3"] {
        host.import_with("app:1", &[("app/version", "0:0 755", version)]);
        host.compose("app", text, "up -d").succeeds();
    }
    host.wharfie("image prune -f").succeeds();
    host.wharfie("-p app rollback --to 1").succeeds();
    host.exec("app", "web", "grep 1 /app/version").succeeds();
    host.wharfie("-p app down -v -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn the_history_names_the_service_whose_failure_has_held_others_back() {
    let host = Host::new();
    let text = |version: u32, command: &str| {
        format!(
            "services:
  api: {{image: busybox:1.35, init: true, command: sleep 100000{version}, depends_on: [db]}}
  db: {{image: busybox:1.35, init: true, command: '{command}'}}
"
        )
    };
    (host.compose("app", &text(1, "sleep 1000000"), "up -d")).succeeds();
    (host.compose("app", &text(2, "false"), "up -d")).fails_with(1);
    (host.wharfie("-p app rollout history").succeeds()).says("failed: db: ");
    (host.wharfie("-p app down -t0").succeeds()).never_says("Started");
    host.leaves_nothing();
}

#[test]
fn up_waits_for_the_result_of_an_update_even_if_no_old_container_runs() {
    let host = Host::new();
    let text = |command: &str| {
        format!(
            "services: {{web: {{image: busybox:1.35, init: true, command: [sh, -c, '{command}'], x-wharfie: {{min_healthy: 60s}}}}}}"
        )
    };
    host.compose("app", &text("sleep 1000000"), "up -d")
        .succeeds();
    host.wharfie("-p app stop -t0").succeeds();
    host.compose("app", &text("sleep 3; exit 1"), "up -d --wait")
        .fails_with(1);
    host.wharfie("-p app rollout history").says("failed: web: ");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn dependents_serve_while_their_restarted_dependency_is_broken() {
    let host = Host::new();
    let file = |image: &str| {
        format!(
            "services:
  db:
    image: busybox:1.35
    init: true
    command: sh -c '[ -e /broken ] && exit 3; sleep 1000000'
    healthcheck: {{test: test ! -e /broken, interval: 200ms}}
  web:
    image: {image}
    init: true
    command: sh -c 'echo run >> /runs; sleep 1000000'
    depends_on: {{db: {{condition: service_healthy, restart: true}}}}
"
        )
    };
    let runs = |expected: usize| {
        eventually("the runs are counted", || {
            let runs = host.exec("app", "web", "cat /runs").succeeds().stdout;
            (runs.lines().count() == expected).then_some(()).ok_or(runs)
        });
    };
    host.compose("app", &file("busybox:1.35"), "up -d --wait")
        .succeeds();
    host.wharfie("-p app restart db").succeeds();
    runs(2);
    // The container that a failed update has kept is a dependent like any other.
    host.compose("app", &file("busybox:nosuch"), "up -d --pull never")
        .fails_with(1);
    host.wharfie("-p app restart db").succeeds();
    runs(3);
    host.exec("app", "db", "touch /broken").succeeds();
    host.wharfie("-p app restart db").fails_with(1).says("db");
    runs(3);
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_update_that_fixes_an_unhealthy_service_succeeds() {
    let host = Host::new();
    let file = |version: u32| {
        format!(
            "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'sleep 2; touch /ready; sleep 1000000'
    restart: unless-stopped
    environment: {{VERSION: '{version}'}}
    healthcheck: {{test: test -e /ready -a ! -e /sick, interval: 200ms, retries: 25}}
"
        )
    };
    host.compose("app", &file(1), "up -d --wait").succeeds();
    host.exec("app", "web", "touch /sick").succeeds();
    eventually("it was restarted as unhealthy", || {
        let count = host
            .wharfie("container inspect -f {{.RestartCount}} app-web-1")
            .stdout;
        (count.trim().parse().is_ok_and(|count: u32| count > 0))
            .then_some(())
            .ok_or(count)
    });
    host.compose("app", &file(2), "up -d --wait").succeeds();
    assert_eq!(host.exec("app", "web", "echo $VERSION").stdout, "2\n");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn nothing_is_removed_for_a_version_whose_image_cannot_be_pulled() {
    const FILE: &str = "\
services:
  web: {image: 'busybox:1.35', command: sleep 1000000, init: true, volumes: ['data:/data']}
networks:
  default: {ipam: {config: [{subnet: 10.71.0.0/24}]}}
volumes:
  data: {driver_opts: {type: tmpfs, device: tmpfs, o: size=1m}}
";
    let host = Host::new();
    host.compose("app", FILE, "up -d").succeeds();
    host.wharfie("-p app exec -T web touch /data/row /dev/shm/run")
        .succeeds();
    let unpullable = FILE.replace("busybox:1.35", "localhost:1/missing");
    for (from, to, command) in [
        ("web:", "renamed:", "up -d --remove-orphans"),
        ("10.71.", "10.72.", "up -d"),
        ("size=1m", "size=2m", "up -d --yes"),
    ] {
        let up = host.compose("app", &unpullable.replace(from, to), command);
        up.fails_with(1).says("localhost:1");
        host.wharfie("-p app exec -T web ls /data/row /dev/shm/run")
            .succeeds();
    }
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn plan_reports_a_name_and_a_volume_that_change_hands() {
    let host = Host::new();
    let file = |service: &str, volume: &str| {
        format!(
            "services:
  {service}:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    networks: {{default: {{aliases: [backend]}}}}
    volumes: ['data:/data']
volumes: {{data: {{{volume}}}}}
"
        )
    };
    host.compose("app", &file("blue", ""), "up -d").succeeds();
    let renamed = file("green", "name: app_data, external: true");
    let plan = host.compose("app", &renamed, "plan --remove-orphans --format json");
    let shown: serde_json::Value = serde_json::from_str(&plan.stdout).unwrap();
    assert_eq!(shown["resources"][0]["action"], "update", "{plan}");
    plan.says("the name backend moves to green");
    host.wharfie("-p app down -v").succeeds();
}
