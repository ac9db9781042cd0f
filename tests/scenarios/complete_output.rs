//! Checks that the output of a command is complete, or that the command fails.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};

use crate::support::cluster::Cluster;
use crate::support::{Host, binary};

#[test]
fn run_delivers_the_last_output_of_a_program_that_leaves_input_unread() {
    let host = Host::new();
    let file = "services: {db: {image: busybox:1.35, volumes: ['.:/project']}}";
    let wharfie = format!("{} -f {}", binary(), host.project("app", file).display());
    let done = host.path("app/done");
    // The input exceeds what the shim buffers, but fits into its socket. The reader starts after the exit.
    let script = format!(
        "head -c 500000 /dev/zero \
         | ({wharfie} run --rm -T db sh -c 'sleep 0.5; seq 100000; touch /project/done'; echo code $? >&2) \
         | (until test -e {}; do sleep 0.1; done; sleep 0.5; wc -l)",
        done.display()
    );
    let ran = host.shell(&script).succeeds().says("code 0");
    assert_eq!(ran.stdout, "100000\n");
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_slow_reader_gets_all_output_from_another_node_despite_unread_input() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let file = "services:
  db:
    image: busybox:1.35
    command: sleep 1000000
    deploy: {placement: {constraints: [node.role == worker]}}
";
    host.compose("app", file, "up -d").succeeds();
    let script = format!(
        "yes | ({} -p app exec -T db seq 500000; echo code $? >&2) | (sleep 3; wc -l)",
        binary()
    );
    let ran = host.shell(&script).succeeds().says("code 0");
    assert_eq!(ran.stdout, "500000\n");
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_stream_to_another_node_outlasts_a_stalled_reader() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let file = "services:
  db:
    image: busybox:1.35
    command: sleep 1000000
    deploy: {placement: {constraints: [node.role == worker]}}
";
    host.compose("app", file, "up -d").succeeds();
    // The reader of the output stalls, and so does the reader of the input.
    let exec = format!("{} -p app exec -T db", binary());
    let zeros = "head -c 50000000 /dev/zero";
    let script = format!(
        "{exec} {zeros} | (sleep 25; wc -c) & {zeros} | {exec} sh -c 'sleep 25; wc -c'; wait"
    );
    let ran = host.shell(&script).succeeds();
    assert_eq!(ran.stdout, "50000000\n50000000\n", "{}", ran.stderr);
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn following_a_job_fails_if_its_log_cannot_be_read() {
    let mut cluster = Cluster::of(1, 1);
    let file = "services:
  report:
    image: busybox:1.35
    command: echo done
    x-wharfie: {schedule: '@yearly'}
    deploy: {placement: {constraints: [node.role == worker]}}
";
    cluster.host(0).compose("app", file, "up -d").succeeds();
    cluster
        .host(0)
        .compose("app", file, "job run report")
        .succeeds();
    cluster.kill(1);
    cluster
        .host(0)
        .compose("app", file, "job logs -f report")
        .fails_with(1)
        .says("is incomplete");
    cluster.start(1);
    cluster.wait_until_ready();
    cluster.host(0).wharfie("-p app down -t0").succeeds();
}

const TICKING: &str = "services:
  db: {image: busybox:1.35, command: sh -c 'while :; do echo tick; sleep 0.1; done'}
";

/// Starts a command, and returns once it has printed a line.
fn begin(host: &Host, words: &str) -> Child {
    let mut command = host.command(binary());
    let command = command.args(words.split_whitespace());
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.as_mut().unwrap());
    assert!(lines.read_line(&mut String::new()).unwrap() > 0, "{words}");
    child
}

#[track_caller]
fn check_incomplete(child: Child) {
    let output = child.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("the output is incomplete"), "{said}");
}

#[test]
fn a_session_fails_if_the_node_or_the_shim_is_killed() {
    let mut host = Host::new();
    host.compose("app", TICKING, "up -d").succeeds();
    let exec = begin(&host, "-p app exec -T db yes");
    let attach = begin(&host, "-p app attach db");
    host.kill_agent();
    host.start_agent();
    check_incomplete(exec);
    check_incomplete(attach);

    let attach = begin(&host, "-p app attach db");
    let pid = host.inspect("app-db-1")["State"]["Pid"].as_u64().unwrap();
    let kill_shim = format!("kill -9 $(sed -n 's/^PPid://p' /proc/{pid}/status)");
    host.shell(&kill_shim).succeeds();
    check_incomplete(attach);
    host.wharfie("-p app down -t0").succeeds();
}

const GAP: &str = "warning: db-1: some output is missing";

/// Runs an attached `up` with a reader that starts once `script` has ended. Returns the number of
/// lines that start with `L`, and the standard error.
fn up_with_late_reader(host: &Host, script: &str, logging: &str) -> (usize, String) {
    let file = format!(
        "services:
  db:
    image: busybox:1.35
    command: sh -c '{script}; touch /project/done; exit 3'
    volumes: ['.:/project']
    logging: {logging}
"
    );
    let script = format!(
        "({} -f {} up --no-log-prefix --exit-code-from db; echo code $? >&2) \
         | (until test -e {}; do sleep 0.1; done; grep ^L | wc -l)",
        binary(),
        host.project("app", &file).display(),
        host.path("app/done").display()
    );
    let ran = host.shell(&script).succeeds().says("code 3");
    (ran.stdout.trim().parse().unwrap(), ran.stderr.clone())
}

#[test]
fn a_slow_reader_of_up_gets_the_lines_of_deleted_log_files() {
    let host = Host::new();
    // 22 MB, of which the log keeps 4 MB.
    let script =
        "sleep 2; for i in $$(seq 20); do yes L$$(seq -s. 300) | head -n 1000; sleep 0.2; done";
    let (lines, said) =
        up_with_late_reader(&host, script, "{options: {max-size: 2m, max-file: '2'}}");
    assert_eq!(lines, 20_000, "{said}");
    assert!(!said.contains(GAP), "{said}");
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn up_warns_about_lines_that_were_rotated_away_unread() {
    let host = Host::new();
    let script = "seq 200000 | sed s/^/L/";
    let (lines, said) =
        up_with_late_reader(&host, script, "{options: {max-size: 2k, max-file: '1'}}");
    assert_eq!(said.contains(GAP), lines < 200_000, "{lines}: {said}");
    // These commands start after the rotation.
    for words in ["-p app logs", "-p app logs -f", "-p app logs --since 1h"] {
        let ran = host.wharfie(words).succeeds().says("L200000");
        assert!(!ran.stderr.contains(GAP), "{words}");
    }
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn up_warns_and_logs_fails_if_the_driver_keeps_no_log() {
    let host = Host::new();
    let (lines, said) = up_with_late_reader(&host, "echo L; sleep 1", "{driver: none}");
    assert_eq!(lines, 0);
    let warnings = said.matches("warning: db-1: its output is not shown");
    assert_eq!(warnings.count(), 1, "{said}");
    for words in ["-p app logs db", "container logs app-db-1"] {
        host.wharfie(words)
            .fails_with(1)
            .says("does not support reading");
    }
    host.wharfie("-p app down -t0").succeeds();
}

/// Matches Docker Compose 5.5.1.
#[test]
fn following_a_service_ends_when_that_service_exits() {
    let host = Host::new();
    let file = "services:
  server: {image: busybox:1.35, init: true, command: sleep 1000}
  tool: {image: busybox:1.35, command: sh -c 'sleep 1; echo last'}";
    host.compose("app", file, "up -d").succeeds();
    host.wharfie("-p app logs -f tool").succeeds().says("last");
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn an_empty_log_does_not_make_up_for_one_that_cannot_be_read() {
    let host = Host::new();
    let file = "services:
  silent: {image: busybox:1.35, command: 'true'}
  unlogged: {image: busybox:1.35, command: echo L, logging: {driver: none}}";
    host.compose("app", file, "up -d").succeeds();
    host.wharfie("-p app logs")
        .fails_with(1)
        .says("does not support reading");
    host.wharfie("-p app logs silent").succeeds();
    host.wharfie("-p app down -t0").succeeds();
}
