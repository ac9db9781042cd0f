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
