//! Checks that `up` and similar commands always terminate, and report why: once, naming the
//! container that caused it.

use std::fs;
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::support::{Host, binary, eventually};

const SLEEP: &str = "    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n";

/// Returns a service whose program does not exist, and whose restart policy never gives up.
fn typo(name: &str) -> String {
    format!("  {name}:\n    image: busybox:1.35\n    command: nosuchprogram\n    restart: always\n")
}

#[test]
fn a_container_that_can_never_start_fails_up_regardless_of_the_restart_policy() {
    let host = Host::new();
    let file = format!("services:\n{}", typo("a"));
    let answer = "service a failed: container app-a-1 cannot be started: exec: \"nosuchprogram\"";
    for words in ["up -d", "up -d --wait", "up", "scale a=1", "up -d"] {
        let ran = host.compose("app", &file, words).fails_with(1).says(answer);
        assert_eq!(ran.stderr.matches("nosuchprogram").count(), 1, "{ran}");
    }
    for words in ["start", "restart"] {
        let ran = host.wharfie(&format!("-p app {words}"));
        ran.fails_with(1).says("executable file not found in $PATH");
    }
    // The policy keeps retrying in the background, and `why` shows the error.
    host.wharfie("-p app why a").says("nosuchprogram");
    let mended = file.replace("nosuchprogram", "sleep 1000000");
    host.compose("app", &mended, "up -d").succeeds();

    // A program that exits immediately does not replace a running one.
    let loops = mended.replace("sleep 1000000", "'true'");
    host.compose("app", &loops, "up -d").fails_with(1);
    host.exec("app", "a", "true").succeeds();
    // The container is hardly ever seen running, but it was started nonetheless.
    host.wharfie("-p app down -t 0").succeeds();
    host.compose("app", &loops, "up -d").succeeds();
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_unhealthy_dependency_is_reported_as_soon_as_it_becomes_unhealthy() {
    let host = Host::new();
    let file = format!(
        "services:
  db:
{SLEEP}    restart: always
    healthcheck: {{test: 'echo refused; exit 1', interval: 1s, retries: 2}}
  web:
{SLEEP}    depends_on: {{db: {{condition: service_healthy}}}}
"
    );
    let ran = host.compose("app", &file, "up -d").fails_with(1);
    ran.says("container app-db-1 is unhealthy (probe 2/2: ")
        .says("web was waiting for it")
        .says("`wharfie logs db`");
    let restarts = host.inspect("app-db-1")["RestartCount"].as_u64();
    assert!(restarts <= Some(1), "{restarts:?}");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn run_and_an_attached_up_do_not_wait_for_a_dependency_that_is_unhealthy() {
    let host = Host::new();
    let file = format!(
        "services:
  db:
{SLEEP}    healthcheck: {{test: exit 1, interval: 1s, retries: 3}}
  web:
{SLEEP}    depends_on: {{db: {{condition: service_healthy}}}}
"
    );
    for words in ["up", "up web", "run --rm web true", "run -d web"] {
        let ran = host.compose("app", &file, words).fails_with(1);
        ran.says("container app-db-1 is unhealthy");
    }
    assert_eq!(host.state("app-db-1").status, "running");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn unschedulable_containers_and_late_failures_also_fail_up() {
    let host = Host::new();
    let file = format!(
        "services:
  big:
{SLEEP}    deploy: {{resources: {{reservations: {{memory: 900t}}}}}}
  web:
{SLEEP}  job:
    image: busybox:1.35
    command: sh -c 'sleep 1; echo no such table; exit 3'
  after:
{SLEEP}    depends_on: {{job: {{condition: service_completed_successfully}}}}
"
    );
    let ran = host.compose("app", &file, "up -d big").fails_with(1);
    ran.says("service big failed: 0/1 nodes available: 1 with insufficient memory");
    // `web` is up long before.
    let ran = host
        .compose("app", &file, "up -d --wait web job")
        .fails_with(1);
    ran.says("no such table")
        .says("container app-job-1 exited with code 3");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn commands_find_what_earlier_commands_created() {
    let host = Host::new();
    let file = format!(
        "services:
  db:
{SLEEP}  web:
{SLEEP}    depends_on: [db]
    volumes: [/vol]
  debug:
{SLEEP}    profiles: [debug]
  migrate:
    image: busybox:1.35
    command: cat /c /run/secrets/s
    configs: [c]
    secrets: [s]
configs:
  c: {{content: hello}}
secrets:
  s: {{file: ./secret}}
"
    );
    host.project("app", &file);
    fs::write(host.path("app/secret"), " world").unwrap();
    // Before the first `up`.
    let ran = host.compose("app", &file, "run --rm -T migrate").succeeds();
    assert_eq!(ran.stdout, "hello world");
    host.compose("app", &file, "create web").succeeds();
    host.compose("app", &file, "start web").succeeds();
    host.exec("app", "web", "touch /vol/x").succeeds();
    host.compose("app", &file, "up -d -t 0 -V web").succeeds();
    let kept = host.exec("app", "web", "ls /vol").succeeds().stdout;
    assert_eq!(kept, "");

    host.compose("app", &file, "--profile debug up -d debug")
        .succeeds();
    host.compose("app", &file, "up -d web").never_says("orphan");
    host.compose("app", &file, "up -d --remove-orphans web")
        .succeeds();
    host.exec("app", "debug", "true").succeeds();

    host.compose("app", &file, "rm -fs web").succeeds();
    host.compose("app", &file, "run -d web").succeeds();
    eventually("exec finds the container of run", || {
        let ran = host.exec("app", "web", "true");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    host.compose("app", &file, "--profile debug down -t 0")
        .succeeds();
    host.leaves_nothing();
}

#[test]
fn up_warns_about_common_pitfalls() {
    let host = Host::new();
    let file = format!("services:\n  web:\n{SLEEP}    volumes: ['./missing.conf:/etc/app.conf']\n");
    let ran = host.compose("app", &file, "up -d").succeeds();
    ran.says("missing.conf does not exist: an empty directory will be mounted at /etc/app.conf");

    // Another directory with the same name takes over the containers.
    let other = host.path("elsewhere/app");
    fs::create_dir_all(&other).unwrap();
    let path = other.join("compose.yaml");
    fs::write(&path, format!("services:\n  web:\n{SLEEP}")).unwrap();
    let path = path.to_str().unwrap();
    let ran = host.wharfie_with(&["-f", path, "up", "-d"]).succeeds();
    let first = host.path("app").display().to_string();
    ran.says(&format!("project `app` was deployed from {first}"));
    host.wharfie_with(&["-f", path, "up", "-d"])
        .succeeds()
        .never_says("was deployed from");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn run_reports_why_no_node_can_take_its_container() {
    let host = Host::new();
    let file = "services:\n  job:\n    image: busybox:1.35\n    deploy: {placement: {constraints: [\"node.labels.gpu == yes\"]}}\n";
    for command in ["run --rm -T job", "run -d job"] {
        host.compose("app", file, command)
            .fails_with(125)
            .says("does not match `node.labels.gpu==yes`");
    }
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn up_wait_fails_for_a_program_that_fails_immediately() {
    let host = Host::new();
    let file =
        "services:\n  job:\n    image: busybox:1.35\n    command: sh -c 'sleep 0.1; exit 3'\n";
    host.compose("app", file, "up -d --wait")
        .fails_with(1)
        .says("exited with code 3");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_update_says_that_it_waits_for_an_unhealthy_container() {
    let host = Host::new();
    let file = |probe: &str| {
        format!(
            "services:\n  db:\n{SLEEP}    container_name: db\n    healthcheck: {{test: '{probe}', interval: 100ms, retries: 1}}\n"
        )
    };
    host.compose("app", &file("true"), "up -d --wait")
        .succeeds();
    let recovers = "sleep 0.1; echo >>/probes; test $$(wc -l </probes) -gt 10";
    (host.compose("app", &file(recovers), "up -d").succeeds())
        .says("db Unhealthy probe 1/1")
        .says("db Healthy");
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_paused_dependency_is_named_and_not_probed() {
    let host = Host::new();
    let file = format!(
        "services:
  db:
{SLEEP}    restart: always
    healthcheck: {{test: 'sleep 0.2', interval: 100ms, retries: 1}}
  web:
{SLEEP}    depends_on: {{db: {{condition: service_healthy}}}}
"
    );
    let up = |words: &str| host.compose("app", &file, &format!("up -d --wait {words}"));
    let says = |text: &str| {
        let said = up("db").stderr;
        said.contains(text).then_some(()).ok_or(said)
    };
    up("db").succeeds();
    host.wharfie("-p app pause db").succeeds();
    eventually("the pause is reported", || says("app-db-1 is paused"));
    host.compose("app", &file, "up -d")
        .fails_with(1)
        .says("`wharfie unpause db`");
    host.wharfie("-p app why web")
        .says("dependency db is paused");
    host.wharfie("-p app unpause db").succeeds();
    eventually("its end is reported", || says("Healthy"));
    up("web").succeeds();
    assert_eq!(host.inspect("app-db-1")["RestartCount"], 0);
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_missing_device_of_a_volume_is_named() {
    let host = Host::new();
    let volume = "{driver_opts: {type: none, o: bind, device: /nope}}";
    let file = format!("services:\n  a:\n{SLEEP}    volumes: ['v:/v']\nvolumes:\n  v: {volume}\n");
    host.compose("app", &file, "up -d")
        .fails_with(1)
        .says("device /nope");
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn nothing_starts_in_the_namespace_of_a_service_without_containers() {
    let host = Host::new();
    for key in ["network_mode", "pid", "ipc"] {
        let file =
            format!("services:\n  a:\n{SLEEP}    scale: 0\n  b:\n{SLEEP}    {key}: service:a\n");
        host.compose("app", &file, "up -d")
            .fails_with(1)
            .says("with a, which is scaled to 0");
        host.wharfie("-p app down -t 0").succeeds();
    }
    host.leaves_nothing();
}

#[test]
fn up_and_start_with_wait_fail_for_a_program_that_keeps_failing() {
    let host = Host::new();
    let file = format!(
        "services:\n{}",
        typo("a").replace("nosuchprogram", "'false'")
    );
    host.compose("app", &file, "up -d --wait")
        .fails_with(1)
        .says("service a failed");
    host.wharfie("-p app stop").succeeds();
    host.wharfie("-p app start --wait")
        .fails_with(1)
        .says("service a failed");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn up_terminates_and_names_a_namespace_owner_that_keeps_exiting() {
    let host = Host::new();
    for (project, owner) in [
        ("ends", "command: 'true'"),
        ("fails", "command: 'false'"),
        ("loops", "command: 'false', restart: always"),
    ] {
        let file = format!(
            "services:
  vpn: {{image: 'busybox:1.35', {owner}}}
  app: {{image: 'busybox:1.35', init: true, command: sleep 1000000, network_mode: 'service:vpn'}}
"
        );
        host.compose(project, &file, "up -d vpn").succeeds();
        std::thread::sleep(std::time::Duration::from_secs(1));
        // The container of `app` may catch a moment in which its owner runs.
        let ran = host.compose(project, &file, "up -d");
        if project == "ends" || ran.code != 0 {
            ran.fails_with(1).says(&format!("{project}-vpn-1"));
        }
        host.wharfie(&format!("-p {project} down -t 0")).succeeds();
    }
    host.leaves_nothing();
}

#[test]
fn up_waits_neither_for_an_optional_job_that_failed_nor_for_a_retry_in_an_hour() {
    let host = Host::new();
    let file = |policy: &str, required: bool| {
        format!(
            "services:
  job: {{image: 'busybox:1.35', command: 'false', deploy: {{restart_policy: {policy}}}}}
  app:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    depends_on: {{job: {{condition: service_completed_successfully, required: {required}}}}}
"
        )
    };
    host.compose("optional", &file("{condition: none}", false), "up -d")
        .succeeds();
    host.compose("slow", &file("{condition: any, delay: 1h}", true), "up -d")
        .fails_with(1)
        .says("service job failed");
    host.wharfie("-p optional down -t 0").succeeds();
    host.wharfie("-p slow down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_dependent_that_a_restart_leaves_waiting_is_reported_and_obeys_commands() {
    let host = Host::new();
    let file = format!(
        "services:
  job: {{image: busybox:1.35, command: test ! -e /project/fail, volumes: ['.:/project']}}
  web:
{SLEEP}    depends_on: {{job: {{condition: service_completed_successfully, restart: true}}}}
"
    );
    host.compose("app", &file, "up -d").succeeds();
    (host.wharfie("-p app restart job").succeeds()).says("app-web-1 Started");
    fs::write(host.path("app/fail"), "").unwrap();
    for commands in [&["restart"][..], &["kill", "start"], &["rm -f"]] {
        (host.wharfie("-p app restart job").fails_with(1)).says("web was waiting for it");
        for command in commands {
            (host.wharfie(&format!("container {command} app-web-1"))).succeeds();
        }
    }
    host.wharfie("container ls -a").never_says("app-web-1");
    host.wharfie("-p app down -t 0").succeeds();
    host.leaves_nothing();
}

#[test]
fn an_up_that_another_command_stops_fails() {
    let host = Host::new();
    let file = format!(
        "services:\n  job:\n{SLEEP}  web:\n{SLEEP}    depends_on: {{job: {{condition: service_completed_successfully}}}}\n"
    );
    let path = host.project("app", &file);
    // The log of `up` shows that it has seen its deployment.
    let script = format!(
        "{0} -f {1} up -d 2>{2} & for try in $(seq 600); do grep -q 'job-1 Started' {2} && break; sleep 0.1; done; {0} -p app stop -t0; wait $!",
        binary(),
        path.display(),
        host.path("up.log").display()
    );
    host.shell(&script).fails_with(1);
    let said = fs::read_to_string(host.path("up.log")).unwrap();
    assert!(said.contains("stopped"), "{said}");
}

#[test]
fn a_pause_during_the_wait_fails_it() {
    let host = Host::new();
    let check = "healthcheck: {test: 'sleep 2; test -e /ready', interval: 100ms, retries: 1000}";
    let file = format!("services:\n  db:\n{SLEEP}  web:\n{SLEEP}    {check}\n");
    host.compose("app", &file, "up -d db").succeeds();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| host.compose("app", &file, "up -d --wait"));
        let in_web = |command| {
            let ran = host.exec("app", "web", command);
            (ran.code == 0).then_some(()).ok_or(ran.to_string())
        };
        eventually("web runs", || in_web("sleep 2"));
        host.wharfie("-p app pause db").succeeds();
        in_web("touch /ready").unwrap();
        (waiting.join().unwrap().fails_with(1)).says("app-db-1 is paused");
    });
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_paused_container_is_not_mistaken_for_a_running_one() {
    let host = Host::new();
    let file = format!("services:\n  db:\n{SLEEP}  web:\n{SLEEP}    depends_on: [db]\n");
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("-p app pause db").succeeds();
    // The first filter takes a fast path.
    for filter in ["status=paused", "status=paused -f status=dead"] {
        let listed = host.wharfie(&format!("container ls -f {filter} --format {{{{.Names}}}}"));
        assert_eq!(listed.succeeds().stdout, "app-db-1\n");
    }
    for command in ["up -d --wait", "up -d", "up", "up -d web", "start"] {
        (host.compose("app", &file, command).fails_with(1)).says("`wharfie unpause db`");
    }
    (host.compose("app", &file, "create").succeeds()).says("app-db-1 Paused");
    (host.wharfie("-p app why").succeeds())
        .says("db: 0 of 1 running")
        .says("app-db-1 is paused");
    (host.compose("app", &file, "run web true").fails_with(1)).says("`wharfie unpause db`");
    (host.exec("app", "db", "true").fails_with(1)).says("is paused");
    for command in [
        "create",
        "up -d --no-deps web",
        "up -d --force-recreate -t0",
    ] {
        host.compose("app", &file, command).succeeds();
    }
    host.wharfie("-p app stop -t0").succeeds();
    (host.wharfie("-p app start web").succeeds()).says("app-db-1 Started");
    host.wharfie("-p app stop -t0").succeeds();
    host.wharfie("-p app rm -f db").succeeds();
    (host.wharfie("-p app start web").fails_with(1))
        .says("web starts as soon as its dependencies are running");
}

#[test]
fn a_dependent_comes_back_from_a_restart_although_another_dependency_is_gone() {
    let host = Host::new();
    let file = format!(
        "services:
  db:
{SLEEP}  migrate: {{image: busybox:1.35, command: 'true'}}
  web:
{SLEEP}    depends_on: {{db: {{condition: service_started, restart: true}}, migrate: {{condition: service_completed_successfully}}}}
"
    );
    host.compose("app", &file, "up -d").succeeds();
    host.wharfie("-p app rm -f migrate").succeeds();
    host.wharfie("-p app restart db").succeeds();
    assert_eq!(host.state("app-web-1").status, "running");
}

/// A database with a volume that stops only when the test lets it.
struct SlowDatabase {
    host: Host,
    file: String,
}

impl SlowDatabase {
    fn up() -> Self {
        let host = Host::new();
        fs::create_dir(host.path("gate")).unwrap();
        let file = format!(
            "services:
  db:
    image: busybox:1.35
    volumes: ['{}:/gate']
    stop_grace_period: 5m
    command: |
      sh -c 'trap \"touch /gate/stopping; until rm /gate/open; do sleep 0.1; done; exit\" TERM
        touch /gate/ready; while :; do sleep 0.1; done'
",
            host.path("gate").display()
        );
        host.compose("app", &file, "up -d").succeeds();
        let database = Self { host, file };
        database.wait_until("ready");
        database
    }

    /// Waits until the database is next `ready` or `stopping`.
    fn wait_until(&self, event: &str) {
        let path = self.host.path("gate").join(event);
        eventually(event, || {
            fs::remove_file(&path).map_err(|error| error.to_string())
        });
    }

    /// Waits until the node has accepted a command that starts it again.
    fn wait_until_wanted(&self) {
        eventually("the start is accepted", || {
            let why = self.host.wharfie("-p app why db").stdout;
            why.contains(" of 1 running").then_some(()).ok_or(why)
        });
    }

    fn let_stop(&self) {
        fs::write(self.host.path("gate/open"), "").unwrap();
    }

    fn begin(&self, words: &str) -> Child {
        let mut command = self.host.command(binary());
        command.arg("-f").arg(self.host.project("app", &self.file));
        command.args(words.split(' '));
        let command = command.stdout(Stdio::null()).stderr(Stdio::piped());
        command.spawn().unwrap()
    }
}

#[track_caller]
fn check_end(command: Child, code: i32, message: &str) {
    let output = command.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && said.contains(message),
        "{output:?}"
    );
}

#[test]
fn a_database_that_is_still_stopping_starts_again_when_it_has_stopped() {
    let db = SlowDatabase::up();
    for (first, second) in [
        ("stop", "up -d"),
        ("stop", "start"),
        ("down", "up -d --wait"),
    ] {
        let stop = db.begin(first);
        db.wait_until("stopping");
        let mut start = db.begin(second);
        check_end(stop, 1, "has started service db again");
        // Longer than a command waits for a container that no node can run.
        std::thread::sleep(Duration::from_secs(3));
        assert_eq!(start.try_wait().unwrap(), None, "{first}, {second}");
        assert!(!db.host.path("gate/ready").exists(), "two databases run");
        db.let_stop();
        check_end(start, 0, "");
        db.wait_until("ready");
    }
    db.host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_scale_or_a_removal_that_another_command_undoes_fails() {
    let db = SlowDatabase::up();
    let changed = "another command has changed service db, in deployment";
    for (first, second, error) in [
        ("scale db=0", "scale db=1", changed),
        ("up -d --scale db=0", "up -d", changed),
        (
            "rm -sf",
            "up -d",
            "another command has started service db again",
        ),
    ] {
        let down = db.begin(first);
        db.wait_until("stopping");
        let up = db.begin(second);
        db.wait_until_wanted();
        db.let_stop();
        check_end(down, 1, error);
        check_end(up, 0, "");
        db.wait_until("ready");
    }
    db.host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn container_commands_terminate_when_another_one_supersedes_them() {
    let db = SlowDatabase::up();
    let stop = db.begin("container stop app-db-1");
    db.wait_until("stopping");
    let start = db.begin("start");
    db.wait_until_wanted();
    db.let_stop();
    check_end(stop, 0, "");
    check_end(start, 0, "");
    db.wait_until("ready");

    for restart in ["container restart app-db-1", "restart"] {
        let restart = db.begin(restart);
        db.wait_until("stopping");
        db.host.wharfie("-p app kill").succeeds();
        check_end(restart, 1, "another command has stopped");
        db.host.wharfie("-p app start").succeeds();
        db.wait_until("ready");
    }
    db.host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn start_finds_a_container_that_was_stopped_while_it_waited_for_a_dependency() {
    let host = Host::new();
    let file = format!(
        "services:
  db:
{SLEEP}    healthcheck: {{test: test -e /ready, interval: 100ms, retries: 10000}}
  web:
{SLEEP}    depends_on: {{db: {{condition: service_healthy}}}}
"
    );
    let mut up = host.command(binary());
    let up = up.arg("-f").arg(host.project("app", &file));
    let mut up = up.args(["up", "-d"]).stderr(Stdio::null()).spawn().unwrap();
    eventually("db runs", || {
        let ran = host.exec("app", "db", "true");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    host.wharfie("-p app stop").succeeds();
    up.wait().unwrap();
    host.wharfie("-p app start db").succeeds();
    host.exec("app", "db", "touch /ready").succeeds();
    host.wharfie("-p app start").succeeds();
    host.exec("app", "web", "true").succeeds();
}

#[test]
fn a_command_that_loses_output_or_input_fails() {
    let host = Host::new();
    let file = "services: {db: {image: busybox:1.35, init: true, command: sleep 1000}}";
    host.compose("app", file, "up -d").succeeds();
    let wharfie = format!("{} -f {}", binary(), host.project("app", file).display());
    for command in [
        "exec -T db yes",
        "stats",
        "run --rm -T db seq 9",
        "config",
        "ps",
    ] {
        host.shell(&format!("{wharfie} {command} >/dev/full"))
            .fails_with(1)
            .says("cannot write to standard output: No space left on device");
    }
    host.shell(&format!("{wharfie} exec -T db cat </"))
        .fails_with(1)
        .says("cannot read standard input");
    let unread =
        format!("echo left | ({wharfie} exec -T --interactive=false db cat; echo is; cat)");
    assert_eq!(host.shell(&unread).succeeds().stdout, "is\nleft\n");
    let cut = format!("({wharfie} exec -T db seq 1000000; echo code $? >&2) | head -n 1");
    host.shell(&cut).succeeds().says("code 141");

    // `dd` leaves both pipes non-blocking, as Node.js does.
    let slow = format!(
        "(sleep 1; seq 100000) | (dd iflag=nonblock oflag=nonblock count=0; {wharfie} exec -T db cat) | (sleep 2; wc -l)"
    );
    assert_eq!(host.shell(&slow).succeeds().stdout, "100000\n");
    host.wharfie("-p app down -t0").succeeds();
}
