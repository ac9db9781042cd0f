//! Checks that the output of a command is complete, or that the command fails.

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
