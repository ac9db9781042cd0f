//! Checks that `--dry-run` lists what a command would change, and changes nothing.

use crate::container::leaves_only_the_default_network;
use crate::support::{Host, eventually};

const STACK: &str = "
services:
  db: {image: busybox:1.35, init: true, command: sleep 1000, volumes: ['data:/data']}
  web: {image: busybox:1.35, init: true, command: sleep 1000, depends_on: {db: {condition: service_started, restart: true}}}
volumes: {data: }
";

/// A command, and a change that its dry run prints.
const COMMANDS: [(&str, &str); 31] = [
    ("wait --down-project db", "remove container app-db-1"),
    ("down -v", "remove volume app_data"),
    ("down --rmi all", "remove image busybox:1.35"),
    ("down web", "remove container app-web-1"),
    ("stop", "stop container app-db-1"),
    ("kill web", "kill container app-web-1"),
    ("restart db", "restart container app-web-1"),
    ("pause db", "pause container app-db-1"),
    ("rm -s web", "remove container app-web-1"),
    ("pull", "pull busybox:1.35"),
    ("run web true", "run a one-off container of service web"),
    (
        "exec -T db touch /data/new",
        "run `touch /data/new` in container app-db-1",
    ),
    (
        "cp /etc/hostname db:/data/new",
        "copy /etc/hostname to app-db-1:/data/new",
    ),
    ("commit db new:1", "as image new:1"),
    (
        "container run --name new busybox:1.35",
        "create container new from image busybox:1.35",
    ),
    ("container rm -f app-db-1 exited", "remove container exited"),
    ("container prune", "remove container exited"),
    (
        "image tag busybox:1.35 new:1",
        "tag image busybox:1.35 as new:1",
    ),
    ("image rm -f busybox:1.35", "remove image busybox:1.35"),
    ("image push busybox:1.35", "push busybox:1.35"),
    ("volume create new", "create volume new"),
    ("volume rm unused", "remove volume unused"),
    ("volume prune -a", "remove volume unused"),
    (
        "volume backup app_data /nonexistent/file",
        "back up volume app_data",
    ),
    ("network create new", "create network new"),
    ("secret create new /etc/hostname", "create secret new"),
    ("system prune -a", "remove container exited"),
    ("cluster init", "initialize a cluster"),
    ("logout", "remove the login credentials"),
    ("agent stop", "stop the daemon"),
    ("agent install", "install and start the systemd service"),
];

#[test]
fn a_dry_run_names_the_changes_and_makes_none() {
    let host = Host::new();
    let run = |words: &str| host.compose("app", STACK, words);
    run("up -d").succeeds();
    run("volume create unused").succeeds();
    run("container run --name exited busybox:1.35 true").succeeds();
    let objects = || {
        let lists = [
            "container ls -aq",
            "container ls -q",
            "image ls --format {{.Repository}}",
            "volume ls -q",
            "network ls -q",
            "secret ls -q",
            "exec -T db ls /data",
        ];
        let started = host.state("app-web-1").started_at;
        (lists.map(|list| run(list).succeeds().stdout), started)
    };
    let before = objects();
    for (command, change) in COMMANDS {
        run(&format!("--dry-run {command}"))
            .succeeds()
            .says("would ")
            .says(change);
    }
    run("down --dry-run").succeeds().never_says("volume");
    run("start --dry-run").succeeds().never_says("would");
    run("volume prune -a --dry-run").never_says("app_data");
    run("volume rm --dry-run app_data")
        .fails_with(1)
        .says("app-db-1");
    run("container rm --dry-run app-db-1")
        .fails_with(1)
        .says("is running");
    run("rollback --dry-run").fails_with(1);
    assert_eq!(objects(), before);
    run("down -v -t 0").succeeds();
    run("container rm exited").succeeds();
    run("volume rm unused").succeeds();
    leaves_only_the_default_network(&host);
}

#[test]
fn agent_stop_stops_the_node_that_the_address_names() {
    let host = Host::new();
    host.wharfie("-H unix:///nonexistent.sock agent stop")
        .fails_with(1);
    host.wharfie("-H ssh://elsewhere agent stop")
        .fails_with(1)
        .says("on its host");
    host.wharfie("agent stop").succeeds();
    eventually("the node has ended", || {
        let ran = host.wharfie("volume ls");
        (ran.code == 1).then_some(()).ok_or_else(|| ran.to_string())
    });
}
