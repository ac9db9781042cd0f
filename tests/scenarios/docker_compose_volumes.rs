//! Anonymous volumes keep their data when Docker Compose recreates a container, is interrupted, or is refused,
//! and when their node is drained or down.

use crate::docker_compose::DockerCompose;
use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, eventually};

/// Returns the Compose file. As process 1, `sleep` ignores SIGTERM, so a recreation blocks while
/// stopping the original.
fn file(version: u32) -> String {
    format!(
        "services: {{db: {{image: busybox:1.35, command: sleep 99{version}, stop_grace_period: 5m, volumes: [/data]}}}}"
    )
}

fn write_data(host: &Host) {
    (host.wharfie("container exec app-db-1 touch /data/kept")).succeeds();
}

#[track_caller]
fn assert_data(host: &Host) {
    let listed = host.wharfie("container exec app-db-1 ls /data").succeeds();
    assert_eq!(listed.stdout, "kept\n");
}

fn names(host: &Host, options: &str) -> Vec<String> {
    let listed = host.wharfie(&format!("container ls {options} --format {{{{.Names}}}}"));
    listed
        .succeeds()
        .stdout
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Kills Docker Compose while it waits for the original to stop. Returns the name of the replacement.
fn interrupt_recreation(peer: &DockerCompose, host: &Host) -> String {
    let (file, output) = (host.project("app", &file(2)), host.path("compose.log"));
    let started = host.shell(&format!(
        "DOCKER_HOST={} {} --progress plain -f {} up -d >{} 2>&1 & echo $!",
        host.socket(),
        peer.program,
        file.display(),
        output.display()
    ));
    let pid = started.succeeds().stdout;
    eventually("the original is stopping", || {
        let status = host.wharfie("-p app why").stdout;
        status
            .contains("is being stopped")
            .then_some(())
            .ok_or(status)
    });
    host.shell(&format!("kill -KILL {pid}")).succeeds();
    host.wharfie("container kill app-db-1").succeeds();
    let mut all = names(host, "-a").into_iter();
    all.find(|name| name.ends_with("_app-db-1")).unwrap()
}

#[test]
fn the_original_keeps_its_volume_after_an_interrupted_recreation() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    host.compose("app", &file(1), "up -d").succeeds();
    write_data(&host);
    let replacement = interrupt_recreation(&peer, &host);
    (host.wharfie(&format!("container rm -v {replacement}"))).succeeds();
    host.wharfie("volume prune -af").succeeds();
    host.compose("app", &file(3), "up -d -t 0").succeeds();
    assert_data(&host);
    host.wharfie("-p app down -v -t 0").succeeds();
    assert_eq!(host.wharfie("volume ls -q").succeeds().stdout, "");
    host.leaves_nothing();
}

#[test]
fn an_unfinished_replacement_never_runs_alongside_its_original() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    host.compose("app", &file(1), "up -d").succeeds();
    write_data(&host);
    interrupt_recreation(&peer, &host);
    for words in ["start", "restart -t 0"] {
        host.wharfie(&format!("-p app {words}")).succeeds();
        assert_eq!(names(&host, ""), ["app-db-1"]);
    }
    host.compose("app", &file(3), "up -d -t 0").succeeds();
    assert_data(&host);
    eventually("the replacement is removed", || {
        let all = names(&host, "-a");
        (all == ["app-db-1"]).then_some(()).ok_or(all.join(" "))
    });
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_replacement_keeps_the_volume_when_the_original_is_removed() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    host.compose("app", &file(1), "up -d").succeeds();
    write_data(&host);
    let replacement = interrupt_recreation(&peer, &host);
    host.wharfie("container rm -v app-db-1").succeeds();
    host.wharfie("volume prune -af").succeeds();
    (host.wharfie(&format!("container start {replacement}"))).succeeds();
    host.compose("app", &file(3), "up -d -t 0").succeeds();
    assert_data(&host);
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_container_that_reads_an_anonymous_volume_does_not_take_it() {
    let host = Host::new();
    host.compose("app", &file(1), "up -d").succeeds();
    write_data(&host);
    let volume = host.wharfie("volume ls -q").succeeds().stdout;
    let read = format!(
        "container run --rm -v {}:/from busybox:1.35 ls /from",
        volume.trim()
    );
    host.wharfie(&read).succeeds().says("kept");
    host.wharfie("volume prune -af").succeeds();
    host.compose("app", &file(2), "up -d -t 0").succeeds();
    assert_data(&host);
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn docker_compose_does_not_create_an_empty_replica_for_a_service_created_by_up() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    host.compose("app", &file(1), "up -d").succeeds();
    write_data(&host);
    let path = host.project("app", &file(1));
    for (words, refusal) in [
        ("up -d -t 0 --no-recreate --scale db=2", "wharfie scale"),
        ("up -d -t 0 -V", "without the anonymous volume at /data"),
    ] {
        (peer.run(&host, &path, words).fails_with(1)).says(refusal);
        assert_eq!(names(&host, "-a"), ["app-db-1"]);
        assert_data(&host);
    }
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn docker_compose_keeps_the_volume_after_an_update_that_no_node_can_run() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    host.compose("app", &file(1), "up -d").succeeds();
    write_data(&host);
    let limits = "deploy: {resources: {reservations: {memory: 4000g}}}, volumes:";
    let too_large = file(2).replace("volumes:", limits);
    host.compose("app", &too_large, "up -d").fails_with(1);
    peer.apply(&host, &host.project("app", &file(3)), "up -d -t 0");
    assert_data(&host);
    assert_eq!(names(&host, "-a"), ["app-db-1"]);
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn docker_compose_does_not_start_empty_when_the_node_with_the_volume_is_gone() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let mut cluster = Cluster::of(3, 0);
    let path = cluster.host(0).project("app", &file(1));
    // The second container mounts the volume by its name.
    for words in ["up -d", "up -d -t 0 --force-recreate"] {
        peer.apply(cluster.host(2), &path, words);
    }
    cluster.power_off(2);
    let manager = cluster.host(0);
    cluster.within(secs(60), "the node is removed", || {
        let ran = manager.wharfie("node rm --force node2");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    (peer.run(manager, &path, "up -d").fails_with(1)).says("was lost");
    manager.wharfie("volume discard app-db-1").succeeds();
    peer.apply(manager, &path, "up -d");
    peer.apply(manager, &path, "down -v -t 0");
}

#[test]
fn a_container_with_data_on_a_drained_node_is_rejected_immediately() {
    let cluster = Cluster::of(1, 0);
    let host = cluster.host(0);
    host.compose("app", &file(1), "up -d").succeeds();
    host.wharfie("-p app stop -t 0").succeeds();
    (host.wharfie("node update --availability drain node0")).succeeds();
    for command in ["start", "restart"] {
        let ran = host.wharfie(&format!("container {command} app-db-1"));
        ran.fails_with(1).says("which is drained");
    }
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn up_does_not_take_over_a_container_with_data_on_a_drained_node() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let cluster = Cluster::of(1, 0);
    let host = cluster.host(0);
    peer.apply(host, &host.project("app", &file(1)), "up -d");
    write_data(host);
    (host.wharfie("node update --availability drain node0")).succeeds();
    (host.compose("app", &file(2), "up -d -t 0").fails_with(1)).says("which is drained");
    assert_data(host);
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn docker_compose_rm_does_not_remove_a_running_container_whose_node_is_down() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let mut cluster = Cluster::of(1, 1);
    let placement = "deploy: {placement: {constraints: [node.role == worker]}}, volumes:";
    let text = file(1).replace("volumes:", placement);
    cluster.host(0).compose("app", &text, "up -d").succeeds();
    write_data(cluster.host(0));
    cluster.kill(1);
    cluster.within(secs(60), "the node is down", || {
        let nodes = cluster.host(0).wharfie("node ls").stdout;
        nodes.contains("Down").then_some(()).ok_or(nodes)
    });
    let path = cluster.host(0).project("app", &text);
    (peer.run(cluster.host(0), &path, "rm -fv").fails_with(1)).says("node1");
    cluster.start(1);
    cluster.wait_until_ready();
    cluster.host(0).compose("app", &text, "up -d").succeeds();
    assert_data(cluster.host(0));
    cluster.host(0).wharfie("-p app down -v -t 0").succeeds();
}
