//! Tests one stack on several hosts: its containers reach each other, and every host serves it.

use std::collections::BTreeSet;

use crate::support::cluster::{Cluster, secs};

const STACK: &str = r#"
services:
  web:
    image: busybox:1.35
    init: true
    command: ["sh", "-c", "mkdir -p /w && hostname > /w/index.html && exec httpd -f -p 80 -h /w"]
    ports: ["8080:80"]
    deploy: {replicas: 2, placement: {constraints: ["node.hostname != node0"]}}
  client:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    deploy: {placement: {constraints: ["node.hostname == node0"]}}
"#;

#[test]
fn containers_reach_each_other_across_hosts_and_every_host_serves_a_published_port() {
    let cluster = Cluster::of(1, 2);
    cluster
        .host(0)
        .compose("app", STACK, "up -d --wait")
        .succeeds();

    // Two hosts each run one container. The first host has none.
    let ask = |index: usize| {
        let (answer, _) = cluster.within(secs(60), "the published port is answered", || {
            let ran = cluster
                .host(index)
                .shell("curl -sf --max-time 5 http://127.0.0.1:8080");
            match ran.code {
                0 => Ok(ran.stdout),
                _ => Err(ran.to_string()),
            }
        });
        answer
    };
    let answers_of = |index: usize| (0..6).map(|_| ask(index)).collect::<BTreeSet<_>>();
    let wait_for_counts = |what: &str, expected: [usize; 3]| {
        cluster.within(secs(60), what, || {
            let answers = [0, 1, 2].map(answers_of);
            let counts = answers.each_ref().map(BTreeSet::len);
            (counts == expected)
                .then_some(())
                .ok_or_else(|| format!("{answers:?}"))
        });
    };
    wait_for_counts("every host alternates between both", [2, 2, 2]);
    let both = answers_of(0);

    let local = STACK.replacen(
        "    ports:",
        "    x-wharfie: {prefer_local: true}\n    ports:",
        1,
    );
    cluster
        .host(0)
        .compose("app", &local, "up -d --wait")
        .succeeds();
    wait_for_counts("a host with a container uses only that", [2, 1, 1]);
    assert_eq!(&answers_of(1) | &answers_of(2), both);

    // A host reaches its own container through another host.
    let through_first = format!("curl -sf --max-time 30 http://{}:8080", cluster.address(0));
    let ask_first = |_| cluster.host(1).shell(&through_first).succeeds().stdout;
    assert_eq!((0..6).map(ask_first).collect::<BTreeSet<_>>(), both);

    // By the service's name, from a container on a third host.
    let found: BTreeSet<String> = (0..6)
        .map(|_| {
            let ran = cluster
                .host(0)
                .wharfie("-p app exec -T client timeout 30 wget -qO- http://web");
            ran.succeeds().stdout
        })
        .collect();
    assert_eq!(found, both);

    cluster.host(0).wharfie("-p app down").succeeds();
    for index in 0..3 {
        cluster.host(index).leaves_nothing();
    }
}

/// Without affinity, these containers would be placed on the host that has nothing yet.
const COMPANIONS: &str = r#"
services:
  db:
    image: busybox:1.35
    init: true
    command: ["sh", "-c", "echo of the database >/w/index.html && exec httpd -f -p 80 -h /w"]
    volumes: [/w]
    deploy: {placement: {constraints: ["node.hostname == node1"]}}
  inside:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    network_mode: service:db
  beside:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes_from: [db]
  apart:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    pid: service:db
    deploy: {placement: {constraints: ["node.hostname == node0"]}}
"#;

#[test]
fn containers_that_share_a_namespace_or_volumes_run_on_the_same_node() {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    host.compose("app", COMPANIONS, "up -d --wait --wait-timeout 20")
        .fails_with(1);
    for (service, line) in [
        ("inside", "timeout 30 wget -qO- http://127.0.0.1"),
        ("beside", "cat /w/index.html"),
    ] {
        let ran = host.wharfie(&format!("-p app exec -T {service} {line}"));
        assert_eq!(ran.succeeds().stdout, "of the database\n", "{service}");
    }
    host.compose("app", COMPANIONS, "why apart")
        .says("not running container app-db-1, whose namespace or volumes it shares");
    host.wharfie("-p app down").succeeds();
    for index in 0..3 {
        cluster.host(index).leaves_nothing();
    }
}

/// Each container requests one of a node's generic resources.
const GREEDY: &str = "
services:
  train:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    deploy:
      replicas: 2
      resources:
        reservations:
          generic_resources: [{discrete_resource_spec: {kind: gpu, value: 1}}]
";

#[test]
fn containers_are_told_which_generic_resources_are_theirs() {
    let mut cluster = Cluster::of(1, 1);
    cluster.host_mut(1).options = ["--node-generic-resource", "gpu=one,gpu=two"]
        .map(String::from)
        .to_vec();
    cluster.kill(1);
    cluster.start(1);
    cluster.within(secs(60), "the managers know of them", || {
        let ran = cluster.host(0).wharfie("node inspect node1");
        let known = ran.stdout.contains("\"two\"");
        known.then_some(()).ok_or_else(|| ran.to_string())
    });
    let up = cluster.host(0).compose("app", GREEDY, "up -d --wait");
    up.succeeds();
    let told: BTreeSet<String> = [1, 2]
        .map(|index| {
            let line = format!("-p app exec -T --index {index} train env");
            let all = cluster.host(0).wharfie(&line).succeeds().stdout;
            let mut all = all.lines();
            let own = all.find_map(|it| it.strip_prefix("DOCKER_RESOURCE_GPU="));
            let own = own.expect("it is told");
            // Every host reports the same.
            for host in [0, 1] {
                let seen = cluster.host(host).inspect(&format!("app-train-{index}"));
                let shown = seen["Config"]["Env"].to_string();
                let expected = format!("\"DOCKER_RESOURCE_GPU={own}\"");
                assert!(shown.contains(&expected), "{expected} at {host}: {shown}");
            }
            own.to_owned()
        })
        .into();
    assert_eq!(told, BTreeSet::from(["one".to_owned(), "two".to_owned()]));
    cluster.host(0).wharfie("-p app down -t 1").succeeds();
}

/// The other host gets the files that the first one has next to its Compose file.
#[test]
fn files_next_to_the_compose_file_reach_containers_on_other_hosts() {
    let cluster = Cluster::of(1, 1);
    let first = cluster.host(0);
    let file = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes: ['./conf:/conf:ro', './file:/file:ro']
    deploy: {placement: {constraints: [node.hostname == node1]}}
";
    let project = first.project("app", file);
    let directory = project.parent().unwrap().display().to_string();
    first
        .shell(&format!(
            "cd {directory} && mkdir -p conf/deep && echo one >conf/deep/a && ln -s deep/a conf/link &&
             chmod 640 conf/deep/a && chown 7:8 conf/deep/a && echo plain >file"
        ))
        .succeeds();
    // The hosts of this test share a disk: this one must not see the directory.
    cluster
        .host(1)
        .shell(&format!("mount -t tmpfs hidden {directory}"))
        .succeeds();
    let up = || first.compose("app", file, "up -d");
    up().succeeds();
    let look = |line: &str| {
        let ran = first.exec("app", "web", line).succeeds();
        ran.stdout.trim_end().to_owned()
    };
    assert_eq!(look("cat /conf/link /file"), "one\nplain");
    assert_eq!(look("stat -c '%a %u %g' /conf/deep/a"), "640 7 8");
    let id = || {
        let ran = first.wharfie("-p app ps -q web").succeeds();
        ran.stdout
    };
    let before = id();
    up().succeeds();
    assert_eq!(id(), before, "nothing has changed");
    first
        .shell(&format!("echo two >{directory}/conf/deep/a"))
        .succeeds();
    up().succeeds();
    assert_eq!(look("cat /conf/link"), "two");
    first.wharfie("-p app down").succeeds();
    for index in 0..2 {
        cluster.host(index).leaves_nothing();
    }
}
