//! Tests wharfie commands on a project that Docker Compose started through the node's socket.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::host_shutdown::stop_unit;
use crate::registry::Registry;
use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, Ran, docker, eventually, root};

const FILE: &str = "\
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes: ['data:/data']
volumes: {data: }
";

/// conda-forge's buildx does not report its version in the form that Docker Compose checks.
const BUILDX: &str = r#"#!/bin/sh
[ "$1" = docker-cli-plugin-metadata ] || exec PROGRAM "$@"
echo '{"SchemaVersion": "0.1.0", "Vendor": "Docker Inc.", "Version": "v0.34.1"}'
"#;

/// The real Docker Compose, as a client of a host's socket.
pub(crate) struct DockerCompose {
    pub(crate) program: String,
}

impl DockerCompose {
    /// Returns `None` if the test has to be skipped.
    pub(crate) fn find() -> Option<Self> {
        docker::compose().map(|program| Self { program })
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(crate) fn apply(&self, host: &Host, file: &Path, words: &str) {
        self.run(host, file, words).succeeds();
    }

    pub(crate) fn run(&self, host: &Host, file: &Path, words: &str) -> Ran {
        // Without the buildx plugin, Docker Compose falls back to the classic builder.
        let plugins = host.path(".docker/cli-plugins");
        if !plugins.exists() {
            fs::create_dir_all(&plugins).unwrap();
            let buildx = root().join("target/conda/bin/docker-buildx");
            let plugin = plugins.join("docker-buildx");
            let script = BUILDX.replace("PROGRAM", &buildx.to_string_lossy());
            fs::write(&plugin, script).unwrap();
            host.shell(&format!("chmod +x {}", plugin.display()))
                .succeeds();
        }
        let (socket, program, file) = (host.socket(), &self.program, file.display());
        host.shell(&format!(
            "cd && DOCKER_HOST={socket} {program} -f {file} {words}"
        ))
    }
}

#[test]
fn docker_compose_takes_over_a_stack_and_removes_it() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    let text = FILE.replace(
        "    init: true\n",
        "    init: true\n    container_name: front\n",
    );
    for words in ["up -d", "down -v"] {
        let file = host.project("app", &text);
        host.compose("app", &text, "up -d").succeeds();
        peer.apply(&host, &file, words);
        if words == "up -d" {
            let names = host.wharfie("-p app ps --format {{.Name}}").succeeds();
            assert_eq!(names.stdout.trim(), "front");
            peer.apply(&host, &file, "down -v");
        }
        let networks = host.shell(&format!(
            "curl -s --unix-socket {} http://x/networks/app_default",
            host.socket().trim_start_matches("unix://")
        ));
        assert!(networks.succeeds().stdout.contains("not found"));
    }
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn logs_prints_both_streams_to_standard_output_and_up_does_not() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    let text = "services: {app: {image: busybox:1.35, command: sh -c 'echo oops >&2'}}";
    let attached = host.compose("app", text, "up").succeeds();
    assert!(
        attached.stderr.contains("oops") && !attached.stdout.contains("oops"),
        "{attached}"
    );
    let words = "logs --no-log-prefix";
    let theirs = peer.run(&host, &host.project("app", text), words);
    for ran in [theirs, host.compose("app", text, words)] {
        assert_eq!(ran.succeeds().stdout, "oops\n");
    }
    host.wharfie("-p app down").succeeds();
}

#[test]
fn docker_compose_containers_stop_before_their_dependencies() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let mut host = Host::new();
    let text = "services:
  db:
    image: busybox:1.35
    command: sh -c 'trap \"echo db >>/out/order; exit\" TERM; touch /out/db; sleep 1000 & wait'
    volumes: ['.:/out']
  app:
    image: busybox:1.35
    command: sh -c 'trap \"sleep 2; echo app >>/out/order; exit\" TERM; touch /out/app; sleep 1000 & wait'
    volumes: ['.:/out']
    depends_on: [db]
";
    let file = host.project("app", text);
    let path = |name: &str| file.with_file_name(name);
    let check = |stop: &dyn Fn()| {
        peer.apply(&host, &file, "up -d");
        for name in ["db", "app"] {
            let remove = || fs::remove_file(path(name)).map_err(|error| error.to_string());
            eventually("it handles the signal", remove);
        }
        stop();
        assert_eq!(fs::read_to_string(path("order")).unwrap(), "app\ndb\n");
        fs::remove_file(path("order")).unwrap();
    };
    check(&|| drop(host.wharfie("-p app stop").succeeds()));
    check(&|| drop(stop_unit(&host, "stopping")));
    host.kill_agent();
    host.start_agent();
    peer.apply(&host, &file, "down");
}

#[test]
fn commands_find_docker_compose_containers() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    let file = host.project("app", FILE);
    let docker_compose = |words: &str| peer.apply(&host, &file, words);
    let states = || {
        let listed = host.wharfie("-p app ps -a --format json").succeeds().stdout;
        let rows = listed
            .lines()
            .map(|line| serde_json::from_str(line).expect("JSON"));
        let states = rows.map(|row: serde_json::Value| row["State"].as_str().map(str::to_owned));
        states.flatten().collect::<Vec<_>>().join(" ")
    };
    docker_compose("up -d --scale web=2");
    assert_eq!(states(), "running running");
    host.wharfie("-p app stop -t0 web").succeeds();
    assert_eq!(states(), "exited exited");
    host.wharfie("-p app start").succeeds();
    assert_eq!(states(), "running running");
    host.wharfie("-p app restart -t0").succeeds();
    assert_eq!(states(), "running running");
    host.wharfie("-p app kill").succeeds();
    assert_eq!(states(), "exited exited");
    docker_compose("up -d --scale web=2");
    let write = "echo kept > /data/file";
    host.wharfie_with(&["container", "exec", "app-web-1", "sh", "-c", write])
        .succeeds();
    // `up` takes the project over, even while it is running, and Docker Compose takes it back.
    host.compose("app", FILE, "up -d").succeeds();
    assert_eq!(states(), "running");
    let file = host.exec("app", "web", "cat /data/file").succeeds();
    assert_eq!(file.stdout.trim(), "kept");
    let published = FILE.replace(
        "    init: true\n",
        "    init: true\n    ports: ['8014:80']\n",
    );
    host.project("app", &published);
    docker_compose("up -d");
    assert_eq!(states(), "running");
    host.compose("app", &published, "up -d").succeeds();
    host.wharfie("-p app port web 80").succeeds().says("8014");
    host.wharfie("-p app down -v").succeeds();
    assert_eq!(states(), "");

    // When Docker Compose recreates a container, it mounts the anonymous volume by name.
    let unnamed = FILE.replace("data:/data", "/data");
    host.project("app", &unnamed);
    docker_compose("up -d");
    host.wharfie_with(&["container", "exec", "app-web-1", "sh", "-c", write])
        .succeeds();
    docker_compose("up -d --force-recreate");
    host.compose("app", &unnamed, "up -d").succeeds();
    let file = host.exec("app", "web", "cat /data/file").succeeds();
    assert_eq!(file.stdout.trim(), "kept");
    host.wharfie("-p app down -v").succeeds();
    assert_eq!(host.wharfie("volume ls -q").stdout, "");
    host.leaves_nothing();
}

/// One service is based on the other, which needs a secret, its own directory and an SSH agent.
const BUILT: &str = "\
services:
  base:
    build:
      context: .
      args: {WORD: hello}
      secrets: [token]
      additional_contexts: {more: ./more}
      tags: [second:1]
    command: sleep 1000000
    init: true
  web:
    build:
      context: .
      dockerfile_inline: \"FROM parent\\nRUN cat /word > /copy\\n\"
      additional_contexts: {parent: 'service:base'}
    command: sleep 1000000
    init: true
secrets: {token: {file: token}}
";

const DOCKERFILE: &str = "\
FROM busybox:1.35
ARG WORD
RUN --mount=type=secret,id=token wc -c < /run/secrets/token > /length
COPY --from=more file /more
COPY . /context
RUN echo $WORD > /word && echo visible
";

#[test]
fn docker_compose_builds_through_the_buildkit_protocol() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    let file = host.project("app", BUILT);
    let folder = file.parent().unwrap();
    fs::create_dir_all(folder.join("more/dir")).unwrap();
    for (name, text) in [
        ("Dockerfile", DOCKERFILE),
        ("token", "12345"),
        ("more/file", "more"),
        ("more/dir/kept", "kept"),
        ("left.log", "out"),
        (".dockerignore", "*.log\n/more/file\n"),
    ] {
        fs::write(folder.join(name), text).unwrap();
    }
    symlink("more/dir", folder.join("link")).unwrap();
    peer.run(&host, &file, "--progress plain build")
        .succeeds()
        .says("COPY --from=more file /more")
        .says("visible");
    peer.apply(&host, &file, "up -d");
    let seen = "cat /copy /length /more /context/link/kept; ls -A /context /context/more";
    let seen = host.exec("app", "web", seen).succeeds().stdout;
    assert_eq!(
        seen.split_whitespace().collect::<Vec<_>>().join(" "),
        "hello 5 morekept/context: .dockerignore Dockerfile compose.yaml link more token /context/more: dir"
    );
    host.wharfie("image inspect second:1").succeeds();
    peer.apply(&host, &file, "down --rmi local -t0");

    let broken = DOCKERFILE.replace("echo visible", "echo visible && exit 3");
    fs::write(folder.join("Dockerfile"), broken).unwrap();
    peer.run(&host, &file, "build base")
        .fails_with(1)
        .says("exit code: 3");
    fs::write(folder.join("Dockerfile"), "FROM busybox:1.35\nRUNN true\n").unwrap();
    peer.run(&host, &file, "build base")
        .fails_with(1)
        .says("unknown instruction: RUNN")
        .says("did you mean `RUN`?");
    // A build stops when its client is gone.
    fs::write(
        folder.join("Dockerfile"),
        "FROM busybox:1.35\nRUN sleep 12321\n",
    )
    .unwrap();
    host.shell(&format!(
        "cd && DOCKER_HOST={} timeout -s INT 4 {} -f {} build base",
        host.socket(),
        peer.program,
        file.display()
    ));
    eventually("the step has ended", || {
        let found = host.shell("pgrep -f '^sleep 12321$'").stdout;
        found.is_empty().then_some(()).ok_or(found)
    });
    host.leaves_nothing();
}

#[test]
fn docker_compose_is_warned_of_caches_that_are_not_written_as_requested() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    let cache = host.path("cache");
    let text = format!(
        "services:
  app:
    build:
      dockerfile_inline: \"FROM busybox:1.35\\nRUN touch /made\"
      cache_to: ['type=s3,region=a,bucket=b', 'type=local,dest={},compression=zstd']
",
        cache.display()
    );
    let file = host.project("app", &text);
    peer.run(&host, &file, "--progress plain build")
        .succeeds()
        .says("ignoring a cache of type s3")
        .says("gzip instead of zstd");
    assert!(cache.join("index.json").exists());
}

#[test]
fn docker_compose_gets_several_platforms_and_keeps_its_cache() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    let registry = Registry::serve(&host, "http://127.0.0.1:5000", "", "", "");
    let folder = host.path("several");
    let cache = folder.join("cache").display().to_string();
    let text = format!(
        "services:\n  app:\n    image: 127.0.0.1:5000/shop/app:1\n    build:\n      context: .\n      dockerfile_inline: |\n        FROM --platform=$$BUILDPLATFORM busybox:1.35 AS build\n        RUN head -c 99 /dev/urandom > /made; printf com%s piling\n        FROM scratch\n        ARG TARGETARCH\n        COPY --from=build /made /$$TARGETARCH\n      platforms: [linux/amd64, linux/arm64]\n      cache_from: ['type=local,src={cache}']\n      cache_to: ['type=local,dest={cache},mode=max']\n"
    );
    let file = host.project("several", &text);
    let build = |words: &str| peer.run(&host, &file, &format!("--progress plain {words}"));
    build("build").succeeds().says("compiling");
    host.wharfie("image push 127.0.0.1:5000/shop/app:1")
        .succeeds();
    let index = host.shell("curl -sf -H 'Accept: application/vnd.oci.image.index.v1+json' http://127.0.0.1:5000/v2/shop/app/manifests/1");
    index.succeeds().says("arm64").says("amd64");
    host.wharfie("image rm 127.0.0.1:5000/shop/app:1")
        .succeeds();
    host.wharfie("builder prune -f").succeeds();
    build("build").succeeds().never_says("compiling");
    drop(registry);
    host.leaves_nothing();
}

#[test]
fn docker_compose_does_not_replace_a_container_with_data_on_another_node() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let cluster = Cluster::of(1, 1);
    let manager = cluster.host(0);
    let placement = "deploy: {placement: {constraints: [node.role == worker]}}";
    for (mount, refusal) in [
        ("/data", "is not on this node"),
        ("./data:/data", "bind mount"),
    ] {
        let text = FILE.replace("['data:/data']", &format!("['{mount}']\n    {placement}"));
        manager.compose("app", &text, "up -d").succeeds();
        let write = "echo kept >/data/file";
        manager.exec("app", "web", write).succeeds();
        let file = manager.project("app", &text);
        peer.run(manager, &file, "up -d --force-recreate")
            .fails_with(1)
            .says(refusal);
        let read = manager.exec("app", "web", "cat /data/file").succeeds();
        assert_eq!(read.stdout, "kept\n");
        manager.wharfie("-p app down -v -t 0").succeeds();
    }
}

#[test]
fn docker_compose_on_another_manager_does_not_start_a_project_without_its_data() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let mut cluster = Cluster::of(3, 0);
    let service = |name: &str, mount: &str| {
        format!(
            "  {name}: {{image: busybox:1.35, init: true, command: sleep 999, volumes: ['{mount}']}}\n"
        )
    };
    let services = service("bound", "./data:/data") + &service("anonymous", "/data");
    let file = (cluster.host(0)).project("app", &format!("services:\n{services}"));
    let on = |cluster: &Cluster, host, words| peer.run(cluster.host(host), &file, words);
    for host in [0, 2] {
        (cluster.host(host)).import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    }
    on(&cluster, 2, "up -d").succeeds();
    for words in ["up -d --force-recreate bound", "run --rm bound true"] {
        on(&cluster, 0, words).fails_with(1).says("bind mount");
    }
    let path = file.with_file_name("data").display().to_string();
    fs::write(format!("{path}/file"), "").unwrap();
    for (command, refusal) in [
        (format!("volume adopt {path} node0"), "still mount it"),
        (format!("volume discard {path}"), "is not lost"),
        ("-p app rollback bound".to_owned(), "no completed version"),
    ] {
        (cluster.host(0).wharfie(&command).fails_with(1)).says(refusal);
    }
    fs::remove_file(format!("{path}/file")).unwrap();
    let moved = service("bound", "./data/sub:/data");
    let moved = (cluster.host(0)).project("moved", &format!("name: app\nservices:\n{moved}"));
    for mount in [":/data", ":/data:ro"] {
        let text = fs::read_to_string(&moved).unwrap();
        fs::write(&moved, text.replace(":/data", mount)).unwrap();
        let refused = peer.run(cluster.host(0), &moved, "-p app up -d bound");
        refused.fails_with(1).says("is on node node2");
    }
    let single = file.with_file_name("single").display().to_string();
    (cluster.host(2).wharfie(&format!(
        "container run -v {single}:/data busybox:1.35 true"
    )))
    .succeeds();
    on(&cluster, 2, "down -t 0 bound").succeeds();
    (on(&cluster, 0, "up -d bound").fails_with(1)).says("bind mount");

    cluster.power_off(2);
    let manager = cluster.host(0);
    cluster.within(secs(60), "the node is removed", || {
        let ran = manager.wharfie("node rm --force node2");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    for words in ["up -d bound", "up -d anonymous"] {
        on(&cluster, 0, words).fails_with(1).says("was lost");
    }
    (manager.wharfie(&format!("volume discard {path} {single} app-anonymous-1"))).succeeds();
    on(&cluster, 0, "up -d").succeeds();
    on(&cluster, 0, "down -v -t 0").succeeds();
}

#[test]
fn up_keeps_the_anonymous_volumes_of_each_replica_that_it_takes_over() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    let text = "services: {db: {image: busybox:1.35, init: true, command: sleep 999, scale: 3, volumes: [/data]}}";
    let file = host.project("app", text);
    let exec = |replica: u32, line: &str| {
        let ran = host.wharfie(&format!("container exec app-db-{replica} {line}"));
        ran.succeeds().stdout
    };
    // After a recreation, Docker Compose mounts the volumes by their names.
    for (words, is_first_removed) in [("up -d", false), ("up -d --force-recreate", true)] {
        peer.apply(&host, &file, "up -d");
        for replica in 1..=3 {
            exec(replica, &format!("touch /data/{replica}"));
        }
        peer.apply(&host, &file, words);
        host.wharfie("container stop app-db-3").succeeds();
        if is_first_removed {
            host.wharfie("container rm -fv app-db-1").succeeds();
        }
        host.compose("app", text, "up -d").succeeds();
        let first = if is_first_removed { "" } else { "1\n" };
        assert_eq!(
            [1, 2, 3].map(|n| exec(n, "ls /data")),
            [first, "2\n", "3\n"]
        );
        host.wharfie("-p app down -v -t 0").succeeds();
    }
    host.wharfie("volume prune -f").succeeds();
    host.leaves_nothing();
}

#[test]
fn anonymous_volumes_stay_when_a_project_changes_hands() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let text = |version: u32| {
        format!(
            "services: {{db: {{image: busybox:1.35, init: true, command: sleep 99{version}, volumes: [/data]}}}}"
        )
    };
    let compose = |version, words| peer.apply(host, &host.project("app", &text(version)), words);
    let has_data = || {
        let listed = host.wharfie("container exec app-db-1 ls /data").succeeds();
        assert_eq!(listed.stdout, "hostname\n");
    };
    compose(1, "create");
    compose(1, "cp /etc/hostname db:/data/");
    (host.compose("app", &text(1), "up -d").fails_with(1)).says("cannot be taken over");
    // The other node is the better choice for a container without data.
    host.wharfie("container run -d --init --name busy busybox:1.35 sleep 999")
        .succeeds();
    for version in [2, 4] {
        compose(version, "up -d");
        has_data();
        host.compose("app", &text(version + 1), "up -d").succeeds();
        has_data();
    }
    host.wharfie("-p app down -v -t 0").succeeds();
    host.wharfie("container rm -f busy").succeeds();
}

#[test]
fn docker_compose_keeps_the_anonymous_volumes_after_an_update_without_its_image() {
    let Some(peer) = DockerCompose::find() else {
        return;
    };
    let host = Host::new();
    let text = FILE.replace("['data:/data']", "['/data']");
    host.compose("app", &text, "up -d").succeeds();
    host.exec("app", "web", "touch /data/kept").succeeds();
    let missing = text.replace("busybox:1.35", "127.0.0.1:1/missing");
    host.compose("app", &missing, "up -d").fails_with(1);
    peer.apply(&host, &host.project("app", &text), "up -d --force-recreate");
    let listed = host.wharfie("container exec app-web-1 ls /data").succeeds();
    assert_eq!(listed.stdout, "kept\n");
    host.wharfie("-p app down -v -t 0").succeeds();
}
