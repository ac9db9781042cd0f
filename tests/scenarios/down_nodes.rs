//! A node that is down holds up no command, and its containers are not shown as running.

use super::data::SLEEP;
use crate::support::cluster::{Cluster, secs};

#[test]
fn a_global_service_is_updated_without_a_down_node_and_on_it_when_it_returns() {
    let mut cluster = Cluster::of(1, 2);
    let file = |version: u32| {
        format!(
            "services: {{g: {{image: busybox:1.35, {SLEEP}, environment: {{V: v{version}}}, deploy: {{mode: global}}}}}}"
        )
    };
    let have_version = |cluster: &Cluster, version: &str, count: usize| {
        cluster.within(secs(90), "the running containers have the version", || {
            let first = cluster.host(0);
            let ids = first.wharfie("-p app ps -q --status running").stdout;
            let read = |id: &str| {
                first
                    .wharfie(&format!("container exec {id} sh -c env"))
                    .stdout
            };
            let all: Vec<String> = ids.lines().map(read).collect();
            let is_done = all.len() == count
                && all
                    .iter()
                    .all(|env| env.contains(&format!("V={version}\n")));
            is_done.then_some(()).ok_or_else(|| all.concat())
        });
    };
    let lose = |cluster: &mut Cluster| {
        cluster.kill(1);
        cluster.within(secs(60), "the node is down", || {
            let shown = cluster
                .host(0)
                .wharfie("node ls --format {{.Status}}")
                .stdout;
            shown.contains("Down").then_some(()).ok_or(shown)
        });
    };
    cluster.host(0).compose("app", &file(1), "up -d").succeeds();
    lose(&mut cluster);
    let first = cluster.host(0);
    first.wharfie("node ps node1").says("Unknown");
    first
        .wharfie("-p app ps --format json")
        .says(r#""State":"unknown""#);
    first.compose("app", &file(2), "up -d").succeeds();
    first.wharfie("-p app restart -t 0").succeeds();
    have_version(&cluster, "v2", 2);
    cluster.start(1);
    have_version(&cluster, "v2", 3);

    lose(&mut cluster);
    let stopped = cluster.host(0).wharfie("-p app stop -t 0");
    stopped
        .fails_with(1)
        .says("node node1, which is not responding");
    cluster.start(1);
    cluster.within(secs(60), "its container stops, too", || {
        let shown = cluster.host(0).wharfie("-p app ps -q").stdout;
        shown.is_empty().then_some(()).ok_or(shown)
    });
    cluster.host(0).wharfie("-p app down -t 0").succeeds();
}

#[test]
fn a_global_service_keeps_its_anonymous_volumes_on_a_drained_node_and_holds_up_no_command() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    // The hook makes each start take longer than a command waits for an unplaced container.
    let file = |version: u32| {
        format!(
            "services: {{g: {{image: busybox:1.35, {SLEEP}, environment: {{V: v{version}}}, volumes: [/data], post_start: [{{command: sleep 4}}], deploy: {{mode: global}}}}}}"
        )
    };
    let in_each = |command: &str| {
        let run = |slot| first.wharfie(&format!("container exec app-g-{slot} {command}"));
        [1, 2].map(|slot| run(slot).stdout).concat()
    };
    first.compose("app", &file(1), "up -d --wait").succeeds();
    in_each("touch /data/kept");
    first
        .wharfie("node update --availability drain node1")
        .succeeds();
    for (version, words) in [
        (1, "up -d --wait"),
        (1, "restart"),
        (2, "up -d --wait"),
        (2, "stop"),
        (2, "start"),
        (3, "up -d --wait"),
    ] {
        first.compose("app", &file(version), words).succeeds();
    }
    first
        .wharfie("node update --availability active node1")
        .succeeds();
    cluster.within(secs(60), "both containers are updated", || {
        let shown = in_each("env");
        (shown.matches("V=v3").count() == 2)
            .then_some(())
            .ok_or(shown)
    });
    assert_eq!(in_each("ls /data"), "kept\nkept\n");
    first.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_removal_names_the_down_node_that_it_waits_for() {
    let mut cluster = Cluster::of(1, 2);
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data'], deploy: {{placement: {{constraints: [node.hostname==node1]}}}}}}}}\nvolumes: {{data: }}"
    );
    cluster.host(0).compose("app", &file, "up -d").succeeds();
    cluster.kill(1);
    cluster.within(secs(60), "the node is down", || {
        let shown = cluster
            .host(0)
            .wharfie("node ls --format {{.Status}}")
            .stdout;
        shown.contains("Down").then_some(()).ok_or(shown)
    });
    for (line, object) in [
        ("rm -fs", "container app-db-1"),
        ("down -v", "volume app_data"),
    ] {
        let ran = cluster.host(0).compose("app", &file, line);
        ran.fails_with(1)
            .says(&format!("{object} is on node node1, which is down"));
    }
    cluster.start(1);
    cluster.within(secs(60), "the node finishes the removal", || {
        let shown = cluster.host(0).wharfie("volume ls -q").stdout;
        shown.is_empty().then_some(()).ok_or(shown)
    });
}
