//! Tests container lifecycle hooks: `pre_start`, `post_start`, `pre_stop`.

use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::{Host, Ran, binary, eventually};
use crate::swarm::docker;

const DIARY: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    user: '7'
    volumes: ['./data:/data']
    post_start:
      - command: [sh, -c, 'echo $$WHO $$(id -u) $$(pwd) >> /data/diary']
        user: root
        working_dir: /tmp
        environment: [WHO=started]
      - command: [sh, -c, 'ip link set lo mtu 1500 && echo privileged >> /data/diary']
        user: root
        privileged: true
    pre_stop:
      - command: [sh, -c, 'ip link set lo mtu 65536 && echo $$WHO $$(pwd) >> /data/diary']
        user: root
        privileged: true
        working_dir: /data
        environment: {WHO: stopping}
";

fn diary(host: &Host) -> String {
    let file = host.project("app", DIARY).with_file_name("data/diary");
    std::fs::read_to_string(file).unwrap_or_default()
}

fn reads(host: &Host, expected: &str) -> Result<(), String> {
    match diary(host) {
        it if it == expected => Ok(()),
        other => Err(other),
    }
}

#[test]
fn commands_run_after_each_start_and_before_each_stop() {
    let host = Host::new();
    host.compose("app", DIARY, "up -d").succeeds();
    let mut expected = "started 0 /tmp\nprivileged\n".to_owned();
    assert_eq!(diary(&host), expected);
    host.compose("app", DIARY, "restart").succeeds();
    expected += "stopping /data\nstarted 0 /tmp\nprivileged\n";
    assert_eq!(diary(&host), expected);
    host.compose("app", DIARY, "up -d --scale web=2").succeeds();
    expected += "started 0 /tmp\nprivileged\n";
    assert_eq!(diary(&host), expected);
    host.compose("app", DIARY, "up -d --scale web=1").succeeds();
    expected += "stopping /data\n";
    eventually("the second one has said goodbye", || {
        reads(&host, &expected)
    });
    // Killing a container skips its hooks.
    host.compose("app", DIARY, "kill").succeeds();
    assert_eq!(diary(&host), expected);
    host.compose("app", DIARY, "start").succeeds();
    host.compose("app", DIARY, "down").succeeds();
    expected += "started 0 /tmp\nprivileged\nstopping /data\n";
    assert_eq!(diary(&host), expected);
    host.leaves_nothing();
}

#[test]
fn a_one_off_container_runs_the_hooks_of_its_service() {
    let host = Host::new();
    host.compose("app", DIARY, "run -d web").succeeds();
    eventually("the hooks have run", || {
        reads(&host, "started 0 /tmp\nprivileged\n")
    });
    host.compose("app", DIARY, "down --remove-orphans")
        .succeeds();
    host.leaves_nothing();
}

/// `./hook NAME` notes its beginning and its end, and prints until the file `NAME` exists.
const SLOW_HOOK: &str = "echo +$1 >>diary
for i in $(seq 600); do test -e $1 && break; echo waiting; sleep 0.1; done
echo -$1 >>diary";

const SLOW_HOOKS: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    stop_grace_period: 60s
    working_dir: /data
    volumes: ['./data:/data', 'rows:/rows']
    post_start: [{command: sh hook a}, {command: sh hook b}, {command: sh hook c}]
    pre_stop: [{command: sh hook x}, {command: sh hook y}]
    x-wharfie: {backup: {before: sh hook before, after: sh hook after}}
volumes: {rows: }
";

/// Creates the containers of [`SLOW_HOOKS`], and returns their working directory.
fn create_slow_hooks(host: &Host, quick: &str) -> PathBuf {
    let data = host.project("app", SLOW_HOOKS).with_file_name("data");
    std::fs::create_dir_all(&data).unwrap();
    for name in quick.split(' ').chain(["hook"]) {
        std::fs::write(data.join(name), SLOW_HOOK).unwrap();
    }
    host.compose("app", SLOW_HOOKS, "create").succeeds();
    data
}

fn spawn(host: &Host, words: &str) -> Child {
    let mut command = host.command(binary());
    command
        .args(words.split(' '))
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.spawn().unwrap()
}

fn wait_for_entry(host: &Host, entry: &str) {
    eventually(entry, || {
        let text = diary(host);
        text.lines()
            .any(|line| line == entry)
            .then_some(())
            .ok_or(text)
    });
}

#[test]
fn hooks_run_once_and_in_order_when_the_node_dies_meanwhile() {
    for ends_without_node in [false, true] {
        let mut host = Host::new();
        let data = create_slow_hooks(&host, "a c after x");
        for (words, slow, last) in [
            ("-p app start", "b", "-c"),
            ("volume backup app_rows -", "before", "-after"),
            ("-p app stop", "y", "-y"),
        ] {
            let mut client = spawn(&host, words);
            wait_for_entry(&host, &format!("+{slow}"));
            client.kill().unwrap();
            client.wait().unwrap();
            host.kill_agent();
            if ends_without_node {
                std::fs::write(data.join(slow), "").unwrap();
                wait_for_entry(&host, &format!("-{slow}"));
            }
            host.start_agent();
            // Leaves time for a command that would wrongly start now.
            std::thread::sleep(Duration::from_secs(1));
            std::fs::write(data.join(slow), "").unwrap();
            wait_for_entry(&host, last);
            if words.starts_with("-p") {
                host.wharfie(words).succeeds();
            }
        }
        host.wharfie("-p app down -v").succeeds();
        let expected = "+a -a +b -b +c -c +before -before +after -after +x -x +y -y ";
        assert_eq!(diary(&host).replace('\n', " "), expected);
        host.leaves_nothing();
    }
}

#[test]
fn backups_with_hooks_take_turns() {
    let host = Host::new();
    let data = create_slow_hooks(&host, "a b c after x y");
    host.wharfie("-p app start").succeeds();
    let backups = [(); 2].map(|()| spawn(&host, "volume backup app_rows -"));
    wait_for_entry(&host, "+before");
    std::thread::sleep(Duration::from_secs(1));
    std::fs::write(data.join("before"), "").unwrap();
    for mut backup in backups {
        assert!(backup.wait().unwrap().success());
    }
    let text = diary(&host).replace('\n', " ");
    assert!(
        text.ends_with(&"+before -before +after -after ".repeat(2)),
        "{text}"
    );
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_failing_post_start_hook_stops_the_container_and_is_reported() {
    let host = Host::new();
    let text = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    post_start:
      - command: [sh, -c, 'echo no such table; exit 3']
      - command: [touch, /never]
";
    let said =
        "post_start command `sh -c echo no such table; exit 3` exited with code 3: no such table";
    host.compose("app", text, "up -d").fails_with(1).says(said);
    host.compose("app", text, "ps -a").says("Exited");
    host.compose("app", text, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_hook_that_never_exits_does_not_block_a_stop() {
    let host = Host::new();
    let text = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    stop_grace_period: 1s
    post_start: [{command: sleep 1000000}]
    pre_stop: [{command: sleep 1000000}]
";
    host.compose("app", text, "up -d --wait --wait-timeout 2")
        .fails_with(1);
    host.compose("app", text, "ps -a").says("app-web-1");
    let ran = host.compose("app", text, "down").fails_with(1);
    ran.says("pre_stop command `sleep 1000000` timed out");
    host.leaves_nothing();
}

/// `slow` ignores its stop signal, and the hook of `quits` ends its own container.
const UNCLEAN: &str = "
x-common: &common {image: 'busybox:1.35', command: sleep 1000000, network_mode: none, environment: {V: VERSION}}
services:
  slow: {<<: *common, stop_grace_period: 300ms}
  flush: {<<: *common, init: true, pre_stop: [{command: 'sh -c \"echo disk full; exit 3\"'}]}
  quits: {<<: *common, init: true, pre_stop: [{command: 'sh -c \"kill 1; sleep 1000000\"'}]}
";

#[test]
fn every_command_names_the_containers_that_it_has_not_stopped_cleanly() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let run = |version, words| host.compose("app", &UNCLEAN.replace("VERSION", version), words);
    let check = |ran: Ran, code| {
        let named = |text| ran.stderr.matches(text).count();
        let killed = named("app-slow-1 was killed at the end of its grace period (300ms)");
        let hook = named("exited with code 3: disk full");
        assert_eq!((ran.code, killed, hook), (code, 1, 1), "{ran}");
        ran.never_says("app-quits-1 was");
    };
    let node = |words: &str| host.wharfie(&format!("node {words}"));
    node("update --availability pause node0").succeeds();
    run("1", "up -d").succeeds();
    check(run("1", "restart"), 1);
    check(run("2", "up -d"), 0);
    check(run("2", "rollback"), 0);
    run("1", "why slow").says("app-slow-1 was killed");
    check(run("1", "stop"), 1);
    run("1", "start").succeeds().never_says("warning");
    check(host.wharfie("container restart app-slow-1 app-flush-1"), 1);
    node("update --availability active node0").succeeds();
    check(node("drain --wait node1"), 0);
    check(run("1", "scale slow=0 flush=0"), 0);
    run("1", "up -d").succeeds();
    run("1", "restart -t 0").succeeds().never_says("warning");
    check(run("1", "down"), 1);
}

/// The steps write into the volume that they share with their service.
const PREPARED: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: [sh, -c, 'cat /data/log; exec sleep VERSION']
    user: '7'
    environment: {WHO: web}
    volumes: ['data:/data']
    deploy: {replicas: 2}
    pre_start:
      - command: [sh, -c, 'chmod 777 /data; echo $$WHO $$(id -u) $$(pwd) >>/data/log']
        user: root
        working_dir: /tmp
        environment: [WHO=first]
        privileged: true
      - command: [sh, -c, 'cat /own >>/data/log']
        image: other:1
        per_replica: true
  client:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    depends_on: [web]
volumes: {data: }
";

#[test]
fn pre_start_steps_run_to_completion_and_rerun_only_when_their_service_changes() {
    let host = Host::new();
    host.import_with("other:1", &[("own", "0:0 644", "of the other image\n")]);
    let version = |seconds: &str| PREPARED.replace("VERSION", seconds);
    let log = || host.exec("app", "web", "cat /data/log").succeeds().stdout;
    let first = version("1000000");
    host.compose("app", &first, "up -d --wait").succeeds();
    let once = "first 0 /tmp\nof the other image\nof the other image\n";
    assert_eq!(log(), once);
    let seen = host.logs("app", "web");
    assert_eq!(seen, once.repeat(2), "they began when it was all there");

    // Nothing has changed, and a restart changes nothing.
    host.compose("app", &first, "up -d --wait").succeeds();
    host.compose("app", &first, "restart").succeeds();
    host.compose("app", &first, "stop").succeeds();
    host.compose("app", &first, "start").succeeds();
    assert_eq!(log(), once);
    host.compose("app", &version("2000000"), "up -d --wait")
        .succeeds();
    assert_eq!(log(), once.repeat(2));

    // Steps that are removed from the file are deleted.
    let without = version("2000000");
    let (head, rest) = without.split_once("    pre_start:").unwrap();
    let (_, tail) = rest.split_once("  client:").unwrap();
    host.compose("app", &format!("{head}  client:{tail}"), "up -d --wait")
        .succeeds()
        .never_says("orphan");
    eventually("the steps are gone", || {
        let all = host.wharfie("-p app ps -a");
        if all.stdout.contains("pre-start") {
            Err(all.stdout)
        } else {
            Ok(())
        }
    });
    host.compose("app", &first, "down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_step_that_fails_keeps_its_service_from_starting_and_is_kept() {
    let host = Host::new();
    let text = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes: ['./data:/data']
    pre_start:
      - command: [sh, -c, 'test -e /data/table || { echo no such table; exit 3; }']
      - command: [touch, /data/never]
";
    let ran = host.compose("app", text, "up -d").fails_with(1);
    ran.says("app-web-pre-start-1-1 exited with code 3")
        .says("no such table");
    let running = host.wharfie("-p app ps -q").stdout;
    assert_eq!(running, "");
    let data = host.project("app", text).with_file_name("data");
    assert!(!data.join("never").exists());
    // The next `up` retries the step.
    std::fs::write(data.join("table"), "").expect("a file for the container");
    host.compose("app", text, "up -d --wait").succeeds();
    assert!(data.join("never").exists());
    host.compose("app", text, "down").succeeds();
    host.leaves_nothing();
}

/// A replica exits unless a step has prepared its volume.
const PER_REPLICA: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'test -e /own/ready && exec sleep 1000000'
    environment: {VERSION: v1}
    volumes: ['./data:/data', 'own:/own', 'shared:/shared']
    pre_start:
      - command: sh -c 'sleep 0.3; touch /own/ready; echo $$VERSION $$(ls /other) >>/data/diary'
        per_replica: true
volumes: {own: {name: '{{.Service.Name}}-{{.Task.Slot}}'}, shared: }
";

#[test]
fn commands_on_a_service_include_its_steps() {
    let host = Host::new();
    host.import_with("other:1", &[("other", "0:0 644", "")]);
    let mut expected = String::new();
    let mut check = |words: &str, entries: &str| {
        expected += entries;
        assert_eq!(diary(&host), expected, "{words}");
    };
    for (version, words, entries) in [
        ("v1", "up -d --wait --scale web=2", "v1\nv1\n"),
        ("v1", "scale web=3", "v1\n"),
        ("v1", "scale web=1", ""),
        ("v2", "up -d --wait", "v2\n"),
        ("v2", "rollback web", ""),
        ("v2", "scale web=2", "v1\n"),
        ("v2", "scale web=1", ""),
        ("v2", "up -d --wait", "v2\n"),
        ("v2", "stop web", ""),
        ("v2", "start web", ""),
        ("v2", "rm -sf web", ""),
        ("v2", "up -d --wait", "v2\n"),
        ("v2", "rm -f", ""),
        ("v2", "stop", ""),
        ("v2", "start", ""),
    ] {
        host.compose("app", &PER_REPLICA.replace("v1", version), words)
            .succeeds();
        check(words, entries);
    }
    for words in [
        "service update --image other:1 --env-add VERSION=v3 app_web",
        "service scale app_web=2",
    ] {
        docker(&host, words).succeeds();
        check(words, "v3 /other\n");
    }
    host.compose("app", PER_REPLICA, "down -v web").succeeds();
    assert_eq!(host.wharfie("container ls -aq").stdout, "");
    host.wharfie("volume ls").never_says("app_shared");
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_rejected_step_does_not_run_again() {
    const FILE: &str = "\
services:
  web:
    image: busybox:1.35
    init: true
    environment: {V: good}
    command: sh -c 'test $$V != crashing && exec sleep 1000000'
    pre_start: [{command: [sh, -c, 'echo $$V >>/log/steps; test $${V%-*} != bad'], per_replica: PER_REPLICA}]
    volumes: ['./log:/log']
    deploy: {update_config: {failure_action: rollback, monitor: 3s}}
";
    let host = Host::new();
    let log = host.project("app", FILE).with_file_name("log/steps");
    for (per_replica, version, words, code, steps) in [
        ("false", "good", "up -d", 0, "good\n"),
        ("false", "bad-1", "up -d", 1, "bad-1\n"),
        ("false", "bad-2", "up -d", 1, "bad-2\n"),
        ("false", "good", "rollback web", 0, ""),
        ("false", "good", "stop", 0, ""),
        ("false", "good", "start", 0, ""),
        ("false", "good", "scale web=2", 0, "good\n"),
        ("false", "bad-3", "up -d", 1, "bad-3\n"),
        ("false", "good", "scale web=3", 0, ""),
        ("false", "good", "down", 0, ""),
        ("true", "good", "up -d", 0, "good\n"),
        ("true", "crashing", "up -d", 1, "crashing\n"),
        ("true", "good", "scale web=2", 0, "good\n"),
        ("true", "good", "down", 0, ""),
    ] {
        let file = (FILE.replace("PER_REPLICA", per_replica)).replace("good", version);
        let ran = host.compose("app", &file, words);
        let logged = std::fs::read_to_string(&log).unwrap();
        assert_eq!((ran.code, logged.as_str()), (code, steps), "{ran}");
        std::fs::write(&log, "").unwrap();
    }
    host.leaves_nothing();
}

#[test]
fn up_reports_the_result_of_a_step_that_changes_alone() {
    const FILE: &str = "\
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    pre_start: [{command: sh -c 'sleep 2; exit CODE'}]
";
    let host = Host::new();
    for code in [0, 1, 1, 0] {
        let ran = host.compose("app", &FILE.replace("CODE", &code.to_string()), "up -d");
        assert_eq!(ran.code, code, "{ran}");
    }
    host.compose("app", FILE, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn added_and_removed_steps_follow_the_deployed_version() {
    const FILE: &str = "\
services:
  web:
    image: busybox:1.35
    init: true
    environment: {V: VERSION}
    command: sleep 1000000
    volumes: ['./log:/log']
";
    const STEP: &str =
        "    pre_start: [{command: [sh, -c, 'echo $$V >>/log/steps'], per_replica: true}]\n";
    let host = Host::new();
    let log = host.project("app", FILE).with_file_name("log/steps");
    host.compose("app", FILE, "up -d").succeeds();
    for (version, step, words, steps) in [
        ("v2", STEP, "scale web=2", ""),
        ("v2", STEP, "up -d --no-recreate", ""),
        ("v2", STEP, "up -d", "v2\n"),
        ("v2", STEP, "rollback web", ""),
        ("v2", STEP, "scale web=2", ""),
        ("v3", STEP, "up -d", "v3\n"),
        ("v4", "", "scale web=2", "v3\n"),
        ("v4", "", "up -d", ""),
        ("v4", "", "rollback web", ""),
        ("v4", "", "stop", ""),
        ("v4", "", "start", ""),
        ("v5", STEP, "up -d --no-recreate --scale web=2", "v3\nv3\n"),
        ("v4", "", "down", ""),
    ] {
        std::fs::write(&log, "").unwrap();
        let file = FILE.replace("VERSION", version) + step;
        host.compose("app", &file, words).succeeds();
        assert_eq!(
            std::fs::read_to_string(&log).unwrap(),
            steps,
            "{version}: {words}"
        );
    }
    host.leaves_nothing();
}

#[test]
fn per_replica_steps_survive_scaling_and_each_kind_of_rollback() {
    const FILE: &str = "\
services:
  web:
    image: busybox:1.35
    init: true
    environment: {V: VERSION}
    command: sleep 1000000
    volumes: ['./log:/log']
    pre_start:
";
    const ONCE: &str = "      - command: sh -c 'echo once-$$V >>/log/steps; test $$V != bad'\n";
    const EACH: &str = "      - {command: [sh, -c, 'echo $$V >>/log/steps; test ! -e /log/fail'], per_replica: true}\n";
    let host = Host::new();
    let log = host.project("app", FILE).with_file_name("log/steps");
    for (version, first, words, code, steps) in [
        ("v1", "", "up -d", 0, "v1\n"),
        ("v2", "", "up -d", 0, "v2\n"),
        ("v2", "", "scale web=2", 0, "v2\n"),
        ("v2", "", "rollback", 0, "v1\nv1\n"),
        ("v3", ONCE, "up -d", 0, "once-v3\nv3\n"),
        ("v3", ONCE, "rollback web", 0, ""),
        ("v3", ONCE, "scale web=2", 0, "v1\n"),
        ("v4", ONCE, "up -d", 0, "once-v4\nv4\n"),
        ("bad", ONCE, "up -d", 1, "once-bad\n"),
        ("bad", ONCE, "scale web=2", 1, ""),
        ("bad", ONCE, "rollback web web-pre-start-1", 0, ""),
        ("bad", ONCE, "scale web=2", 0, "once-v4\nv4\nv4\n"),
        ("bad", ONCE, "exec -T web touch /log/fail", 0, ""),
        ("bad", ONCE, "scale web=3", 1, "v4\n"),
        ("bad", ONCE, "exec -T --index 3 web true", 1, ""),
        ("bad", ONCE, "down", 0, ""),
    ] {
        let file = FILE.replace("VERSION", version) + first + EACH;
        let ran = host.compose("app", &file, words);
        let logged = std::fs::read_to_string(&log).unwrap();
        assert_eq!((ran.code, logged.as_str()), (code, steps), "{ran}");
        std::fs::write(&log, "").unwrap();
    }
    host.leaves_nothing();
}
