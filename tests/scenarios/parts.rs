//! Tests commands on part of a project, changed networks, and disk usage.

use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Host, binary, eventually};

/// Runs a container outside any stack, created the way Docker clients do.
#[track_caller]
fn run_alone(host: &Host, name: &str, network: &str, command: &str) {
    let socket = host.path("run/wharfie.sock").display().to_string();
    let post = |path: &str, body: &str| {
        let url = format!("http://node/containers/{path}");
        let header = "Content-Type: application/json";
        let args = [
            "-sf",
            "--unix-socket",
            &socket,
            "-H",
            header,
            "-d",
            body,
            &url,
        ];
        host.run("curl", &args).succeeds();
    };
    let body = format!(
        r#"{{"Image": "busybox:1.35", "Cmd": ["sh", "-c", "{command}"], "HostConfig": {{"NetworkMode": "{network}"}}}}"#
    );
    post(&format!("create?name={name}"), &body);
    post(&format!("{name}/start"), "");
}

/// One service that runs, and others that cannot, each for a different reason.
const MENU: &str = r#"
services:
  db: {image: "busybox:1.35", command: sleep 1000, init: true, ports: ["8080:80"]}
  caddy: {image: "busybox:1.35", ports: ["8080:80"]}
  app: {build: .}
  env: {image: "busybox:1.35", env_file: missing.env, secrets: [s]}
  var: {image: "busybox:${GONE:?}"}
  odd: {image: "busybox:1.35", networks: [undeclared], security_opt: ["seccomp:missing.json"]}
secrets: {s: {file: missing.txt}}
"#;

#[test]
fn errors_in_other_services_do_not_stop_a_command() {
    let host = Host::new();
    let run = |words: &str| host.compose("app", MENU, words);
    run("up -d --build db").succeeds();
    let commands = "ps|logs db|exec -T db true|port db 80|top|images|stop db|start db|restart -t0 db|pause db|unpause db|\
                    pause caddy|why db|volumes|scale db=1|pull --policy missing db|create -y db|run --rm -q db true|\
                    stats --no-stream|kill db|up -d --remove-orphans db|rm -f db|cp db:/etc/hostname -|config db";
    for words in commands.split('|') {
        run(words)
            .succeeds()
            .never_says("caddy`")
            .never_says("GONE");
    }
    run("up -d app")
        .fails_with(1)
        .says("failed to read dockerfile");
    run("up -d db caddy")
        .fails_with(1)
        .says("publish the same port");
    run("check")
        .says("shared-port")
        .says("GONE")
        .says("missing.env");
    run("down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_changed_network_is_recreated_and_its_containers_resume() {
    let host = Host::new();
    let file = |subnet: &str| {
        format!(
            "services:\n  db: {{image: 'busybox:1.35', command: sleep 1000, init: true}}\n  \
             web: {{image: 'busybox:1.35', command: sleep 1000, init: true, depends_on: [db]}}\n\
             networks: {{default: {{ipam: {{config: [{{subnet: {subnet}}}]}}}}}}\n"
        )
    };
    host.compose("app", &file("10.66.1.0/24"), "up -d")
        .succeeds();
    host.compose("app", &file("10.66.2.0/24"), "up -d")
        .succeeds()
        .says("network app_default is replaced, because its definition has changed (its subnet)");
    let address = "exec -T web ip -4 -o address show eth0";
    host.compose("app", &file("10.66.2.0/24"), address)
        .succeeds()
        .says("10.66.2.");
    host.compose("app", &file("10.66.2.0/24"), "exec -T web ping -c1 -w5 db")
        .succeeds();
    // A container outside the stack must not be stopped, so nothing is.
    run_alone(&host, "foreign", "app_default", "exec sleep 1000");
    host.compose("app", &file("10.66.3.0/24"), "up -d")
        .fails_with(1)
        .says("is used by container `foreign`");
    host.compose("app", &file("10.66.2.0/24"), address)
        .succeeds();
    host.shell(&format!(
        "curl -sf --unix-socket {} -X DELETE 'http://node/containers/foreign?force=1'",
        host.path("run/wharfie.sock").display()
    ))
    .succeeds();
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_network_that_others_use_outlives_its_project() {
    let host = Host::new();
    let file = "services: {a: {image: 'busybox:1.35', command: sleep 1000, init: true}}\n";
    host.compose("app", file, "up -d").succeeds();
    run_alone(&host, "outside", "app_default", "exec sleep 1000");
    let down = || host.wharfie("-p app down").succeeds();
    down().says("network app_default was not removed: it is still in use by container `outside`");
    let call = |method: &str, path: &str| {
        let socket = host.path("run/wharfie.sock");
        let url = format!("http://node/containers/{path}");
        let line = format!(
            "curl -sf --unix-socket {} -X {method} '{url}'",
            socket.display()
        );
        host.shell(&line).succeeds();
    };
    call("POST", "outside/restart?t=0");
    assert_eq!(host.state("outside").status, "running");
    call("DELETE", "outside?force=1");
    down().never_says("was not removed");
    host.leaves_nothing();
}

#[test]
fn a_volume_that_others_use_outlives_its_project() {
    let host = Host::new();
    let service = "services: {a: {image: 'busybox:1.35', command: sleep 1000, init: true, volumes: ['o:/w']}}";
    let (own, other) = (
        format!("{service}\nvolumes: {{o: {{}}}}\n"),
        format!("{service}\nvolumes: {{o: {{external: true, name: app_o}}}}\n"),
    );
    host.compose("app", &own, "up -d").succeeds();
    host.wharfie("container run --name zz --network none -v app_o:/w busybox:1.35 touch /w/kept")
        .succeeds();
    let down = || host.wharfie("-p app down -v").succeeds();
    down().says("volume app_o was not removed: it is still in use by container `zz`");
    host.wharfie("container rm zz").succeeds();
    host.compose("other", &other, "up -d").succeeds();
    down().says("service `a` of stack `other`");
    host.exec("other", "a", "test -e /w/kept").succeeds();
    host.wharfie("-p other down -v").succeeds();
    host.wharfie("volume ls -q").says("app_o");
    down().never_says("was not removed");
    host.leaves_nothing();
}

#[test]
fn down_removes_the_networks_of_its_own_files() {
    let host = Host::new();
    let file = |service: &str| {
        format!(
            "name: app\nservices: {{{service}: {{image: 'busybox:1.35', command: sleep 1000, init: true, \
             networks: [{service}]}}}}\nnetworks: {{{service}: }}\n"
        )
    };
    for service in ["one", "two"] {
        host.compose(service, &file(service), "up -d")
            .succeeds()
            .never_says(if service == "two" {
                "app-one-1"
            } else {
                "app-two-1"
            });
    }
    host.compose("one", &file("one"), "stop two")
        .fails_with(1)
        .says("no such service: two");
    host.compose("one", &file("one"), "down").succeeds();
    let networks = host.wharfie("network ls").succeeds();
    networks.says("app_two").never_says("app_one");
    host.compose("two", &file("two"), "down").succeeds();
    host.leaves_nothing();
}

/// As Docker Compose 5.5.1 does.
#[test]
fn down_removes_the_volumes_of_a_service_unless_others_use_them() {
    let host = Host::new();
    let file = "
x-box: &box {image: 'busybox:1.35', command: sleep 1000, init: true}
services:
  db: {<<: *box, volumes: ['data:/data', 'both:/both', 'foreign:/foreign']}
  web: {<<: *box, volumes: ['pages:/pages', 'both:/both'], depends_on: [cache]}
  cache: {<<: *box, volumes: ['dump:/dump']}
  tool: {<<: *box, volumes: ['work:/work'], profiles: [tools]}
volumes: {data: , both: , pages: , dump: , work: , foreign: {external: true}}
";
    let run = |words: &str| host.compose("app", file, words).succeeds();
    let volumes = || {
        host.wharfie("volume ls -q")
            .succeeds()
            .stdout
            .replace('\n', " ")
    };
    host.wharfie("volume create foreign").succeeds();
    run("--profile tools up -d");
    run("down -v db --dry-run")
        .says("app_data")
        .never_says("app_both");
    run("down -v db").says("Volume app_both Kept");
    run("down tool");
    run("down -v tool");
    assert_eq!(volumes(), "app_both app_dump app_pages foreign ");
    run("ps").says("app-web-1");
    host.wharfie("-p app down -v web").succeeds();
    assert_eq!(volumes(), "app_dump foreign ");
    run("down -v");
    host.wharfie("volume rm foreign").succeeds();
    host.leaves_nothing();
}

#[test]
fn disk_usage_is_reported_and_pruned_as_in_docker() {
    let host = Host::new();
    let file = "services: {a: {image: 'busybox:1.35', command: sleep 1000, init: true, volumes: ['kept:/v', /anonymous]}}\nvolumes: {kept: }\n";
    host.compose("app", file, "up -d").succeeds();
    run_alone(&host, "old", "none", "head -c 9000 /dev/zero > /f");
    host.wharfie("volume create free").succeeds();
    host.wharfie("network create lonely").succeeds();
    eventually("its file is counted, and it has ended", || {
        let told = host.wharfie("system df").succeeds().stdout;
        let row = told.lines().find(|line| line.starts_with("Containers"));
        let wanted = "Containers      2         1         9kB       9kB (100%)";
        if row == Some(wanted) {
            Ok(())
        } else {
            Err(told)
        }
    });
    host.wharfie("system df --format {{.Type}}={{.TotalCount}},{{.Active}}")
        .succeeds()
        .says("Local Volumes=2,2")
        .says("Images=1,1");
    host.wharfie("system df -v")
        .succeeds()
        .says("app_kept")
        .says("app-a-1");
    // Without a confirmation, nothing is removed.
    host.wharfie("system prune --volumes")
        .succeeds()
        .says("  - all stopped standalone containers\n")
        .never_says("Total");
    host.wharfie("container prune -f --filter until=24h")
        .succeeds()
        .says("Total reclaimed space: 0B");
    host.wharfie("container prune -f")
        .succeeds()
        .says("Deleted Containers:")
        .says("Total reclaimed space: 9kB");
    host.wharfie("network prune -f").succeeds().says("lonely");
    host.wharfie("volume prune -af")
        .succeeds()
        .says("free")
        .never_says("app_kept");
    host.wharfie("image prune -af --filter label=none")
        .succeeds()
        .says("Total reclaimed space: 0B");
    host.wharfie("-p app down").succeeds();
    host.wharfie("volume prune -af").succeeds().says("app_kept");
    host.wharfie("system prune -af")
        .succeeds()
        .says("untagged: busybox:1.35");
    host.leaves_nothing();
}

#[test]
fn a_waiting_run_survives_prune_and_a_run_that_never_starts_leaves_nothing() {
    let host = Host::new();
    let file = "services:
  db:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    ports: ['7070:80']
    healthcheck: {test: test -e /ok, interval: 100ms, retries: 1000000}
  job: {image: 'busybox:1.35', depends_on: {db: {condition: service_healthy}}}
";
    let path = host.project("app", file);
    let ask = |request: &str| {
        let socket = host.path("run/wharfie.sock");
        host.shell(&format!(
            "curl -sf --unix-socket {} {request}",
            socket.display()
        ))
    };
    let exists = |name: &str| ask(&format!("http://node/containers/{name}/json")).code == 0;
    let begin = |name: &str| {
        let mut run = host.command(binary());
        run.arg("-f").arg(&path);
        run.args(["run", "--rm", "-T", "--name", name, "job", "echo", "done"]);
        let run = run.stdout(Stdio::piped()).stderr(Stdio::null());
        let run = run.spawn().unwrap();
        eventually("its container is made", || {
            if exists(name) {
                Ok(())
            } else {
                Err(name.to_owned())
            }
        });
        run
    };
    let mut ended = begin("ended");
    let pid = Pid::from_raw(ended.id().try_into().unwrap());
    kill(pid, Signal::SIGTERM).unwrap();
    assert_eq!(ended.wait().unwrap().code(), Some(143));
    assert!(!exists("ended"));

    let waiting = begin("waiting");
    host.wharfie("system prune -f")
        .succeeds()
        .never_says("Deleted Containers");
    ask("-X POST http://node/build/prune")
        .succeeds()
        .says(r#"{"CachesDeleted":null,"SpaceReclaimed":0}"#);
    host.exec("app", "db", "touch /ok").succeeds();
    let output = waiting.wait_with_output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "done\n");

    let words = "run --rm -T --service-ports --name taken db true";
    host.compose("app", file, words)
        .fails_with(125)
        .says("7070");
    assert!(!exists("taken"));
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}
