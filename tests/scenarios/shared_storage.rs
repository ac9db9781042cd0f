//! A single writer on shared storage moves to another node, but never runs twice.

use std::fs;

use crate::support::cluster::{Cluster, secs};
use crate::support::eventually;
use crate::support::storage::{Server, Storage};

/// Each run appends the kernel's uptime to a file of its own.
const FILE: &str = r#"
services:
  db:
    image: busybox:1.35
    init: true
    restart: always
    command: [sh, -c, 'run=$$(mktemp -p /data); while :; do read now _ </proc/uptime; echo $$now >>$$run; sleep 0.1; done']
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.role == worker]}}
    x-wharfie: {SETTINGS}
volumes:
  data:
    driver_opts: {type: none, o: bind, device: MOUNT}
    x-wharfie: {shared: true}
"#;

struct Lab {
    mounts: Vec<Server>,
    cluster: Cluster,
    storage: Storage,
}

impl Lab {
    fn new(workers: usize, mounted: &[usize]) -> Self {
        let (cluster, storage) = (Cluster::of(1, workers), Storage::new());
        let mounts = mounted
            .iter()
            .map(|it| storage.mount(cluster.host(*it)))
            .collect();
        Self {
            mounts,
            cluster,
            storage,
        }
    }

    /// Returns the writer's host.
    fn up(&self, settings: &str) -> usize {
        let file = FILE
            .replace("SETTINGS", settings)
            .replace("MOUNT", &self.storage.path("mount"));
        self.cluster
            .host(0)
            .compose("app", &file, "up -d")
            .succeeds();
        self.wait_for_runs(1);
        let nodes = self
            .cluster
            .host(0)
            .wharfie("-p app ps --format {{.Node}}")
            .stdout;
        nodes.trim().trim_start_matches("node").parse().unwrap()
    }

    /// Returns the first and the last write of each run, and checks that they do not overlap.
    fn runs(&self) -> Vec<(u64, u64)> {
        let files = fs::read_dir(self.storage.path("files")).unwrap().flatten();
        let mut runs = Vec::from_iter(files.filter_map(|file| {
            let text = fs::read_to_string(file.path()).unwrap().replace('.', "");
            let times = || text.lines().filter_map(|line| line.parse().ok());
            times().next().zip(times().max())
        }));
        runs.sort_unstable();
        assert!(
            runs.windows(2).all(|pair| pair[0].1 <= pair[1].0),
            "two writers: {runs:?}"
        );
        runs
    }

    #[track_caller]
    fn wait_for_runs(&self, count: usize) {
        let before = self.runs();
        eventually("the latest run writes", || {
            let runs = self.runs();
            (runs.len() >= count && runs != before)
                .then_some(())
                .ok_or_else(|| self.why())
        });
    }

    fn why(&self) -> String {
        self.cluster.host(0).wharfie("-p app why db").to_string()
    }

    #[track_caller]
    fn wait_for_reason(&self, text: &str) {
        eventually(text, || {
            self.why()
                .contains(text)
                .then_some(())
                .ok_or_else(|| self.why())
        });
    }

    fn down(&self) {
        self.cluster.wait_until_ready();
        self.cluster.host(0).wharfie("-p app down -v").succeeds();
        assert!(!self.runs().is_empty(), "`down -v` keeps the files");
    }
}

#[test]
fn a_lease_ends_a_writer_whose_node_is_paused_dead_or_cut_off() {
    let mut lab = Lab::new(2, &[1, 2]);
    let first = lab.up("on_node_loss: replace");
    lab.cluster.freeze(first);
    lab.wait_for_runs(2);
    lab.cluster.thaw(first);
    lab.cluster.wait_until_ready();
    lab.cluster.kill(3 - first);
    lab.wait_for_runs(3);
    lab.cluster.start(3 - first);
    lab.cluster.wait_until_ready();
    lab.cluster.isolate(first);
    lab.wait_for_runs(4);
    lab.cluster.heal();
    lab.down();
}

#[test]
fn a_leased_writer_stops_without_managers_and_returns_with_them() {
    let mut lab = Lab::new(1, &[1]);
    lab.up("on_node_loss: replace");
    lab.cluster.kill(0);
    eventually("the writer is killed", || {
        lab.cluster
            .pid_of(1, "app-db-1")
            .map_or(Ok(()), |pid| Err(pid.to_string()))
    });
    lab.cluster.start(0);
    lab.wait_for_runs(2);
    lab.down();
}

#[test]
fn by_default_a_writer_runs_on_until_its_node_is_fenced() {
    let mut lab = Lab::new(2, &[1, 2]);
    let first = lab.up("");
    let (host, fence) = (lab.cluster.host(0), format!("node fence node{first}"));
    host.wharfie(&fence).fails_with(1).says("is not down");
    lab.cluster.isolate(first);
    lab.wait_for_reason(&fence);
    host.wharfie(&format!("node rm --force node{first}"))
        .fails_with(1)
        .says("must not run twice");
    // Longer than any lease.
    std::thread::sleep(secs(12));
    lab.wait_for_runs(1);
    assert_eq!(lab.runs().len(), 1);
    lab.cluster.power_off(first);
    lab.cluster.host(0).wharfie(&fence).succeeds();
    lab.wait_for_runs(2);

    // The host boots with its old assignment, and without a manager.
    lab.cluster.boot(first);
    lab.mounts.push(lab.storage.mount(lab.cluster.host(first)));
    lab.cluster.start(first);
    std::thread::sleep(secs(5));
    lab.cluster.heal();
    lab.down();
    assert_eq!(lab.runs().len(), 2);
}

#[test]
fn a_replacement_waits_for_the_fence_command() {
    let lab = Lab::new(2, &[1, 2]);
    let (first, off) = (lab.up("on_node_loss: replace"), lab.storage.path("off-"));
    let command = format!("test -e {off}$WHARFIE_NODE_NAME || {{ echo still on >&2; false; }}");
    lab.cluster
        .host(0)
        .wharfie_with(&["cluster", "update", "--fence-command", &command])
        .succeeds();
    lab.cluster.isolate(first);
    lab.wait_for_reason("the fence command failed: still on");
    assert_eq!(lab.runs().len(), 1);
    fs::write(format!("{off}node{first}"), "").unwrap();
    lab.wait_for_runs(2);
    lab.cluster.heal();
    lab.down();
}

#[test]
fn a_node_whose_storage_is_missing_or_hangs_gets_no_writer() {
    let lab = Lab::new(3, &[2, 3]);
    let host = lab.cluster.host(0);
    host.shell(&format!("kill -STOP {}", lab.mounts[0].0.id()))
        .succeeds();
    // This makes the only good node the last choice.
    let other = |node: &str| {
        format!(
            "services: {{{node}: {{image: 'busybox:1.35', init: true, command: sleep 1000, deploy: {{placement: {{constraints: [node.hostname == {node}]}}}}}}}}"
        )
    };
    host.compose("other", &other("node3"), "up -d").succeeds();
    assert_eq!(lab.up("on_node_loss: replace"), 3);
    host.wharfie("-p app plan --without node3")
        .says("no other node has its storage");
    host.compose("other", &other("node2"), "up -d").succeeds();
    assert_eq!(fs::read_dir(lab.storage.path("mount")).unwrap().count(), 0);
    host.wharfie("-p other down").succeeds();
    lab.down();
}

#[test]
fn exec_reaches_a_writer_that_cannot_leave_its_drained_node() {
    let lab = Lab::new(2, &[1]);
    let writer = lab.up("");
    let host = lab.cluster.host(0);
    host.wharfie(&format!("node drain node{writer}")).succeeds();
    eventually("a successor waits for a node with the storage", || {
        let listed = host.wharfie("-p app ps -a -q");
        (listed.stdout.lines().count() == 2)
            .then_some(())
            .ok_or_else(|| lab.why())
    });
    host.exec("app", "db", "true").succeeds();
    lab.down();
}
