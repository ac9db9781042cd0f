//! Tests how images reach nodes, how much space they take there, and when they are removed.

use std::fs;

use crate::registry::Registry;
use crate::support::cluster::{Cluster, REGISTRY, secs};
use crate::support::{Host, binary, eventually};

const MEGABYTE: u64 = 1_000_000;
const FILE: &str = "services: {web: {image: 'own.invalid/app:1', init: true, command: sleep 9999, deploy: {mode: global}}}";

/// Builds an image whose `COPY` layer has a version, and noise that stays the same on this host.
fn build(host: &Host, megabytes: u64, version: &str) {
    let context = host.path("context");
    fs::create_dir_all(&context).unwrap();
    fs::write(
        context.join("Dockerfile"),
        "FROM busybox:1.35\nCOPY . /app\n",
    )
    .unwrap();
    fs::write(context.join("version"), version).unwrap();
    let context = context.display();
    host.shell(&format!("cd {context}; [ -e noise{megabytes} ] || head -c {megabytes}MB /dev/urandom >noise{megabytes}; touch *; md5sum noise* >sums")).succeeds();
    host.wharfie(&format!("image build -q -t own.invalid/app:1 {context}"))
        .succeeds();
}

/// Verifies the noise, and returns the version.
fn version(host: &Host) -> String {
    host.exec("app", "web", "cd /app && md5sum -sc sums && cat version")
        .succeeds()
        .stdout
}

fn image_count(host: &Host) -> usize {
    host.wharfie("image ls -aq")
        .succeeds()
        .stdout
        .lines()
        .count()
}

#[track_caller]
fn wait_for_images(host: &Host, count: usize) {
    eventually("the node has the expected images", || {
        (image_count(host) == count)
            .then_some(())
            .ok_or_else(|| host.wharfie("image ls -a").stdout)
    });
}

#[test]
fn the_source_sends_one_copy_and_a_change_costs_only_its_bytes() {
    let cluster = Cluster::of(1, 3);
    let host = cluster.host(0);
    build(host, 12, "one");
    cluster.slow_down(0, 16_000);
    let traffic = cluster.traffic(|| {
        drop(
            host.compose("app", FILE, "up -d")
                .succeeds()
                .says("on node3 Pulling"),
        )
    });
    assert!(traffic[0].1 < 18 * MEGABYTE, "{traffic:?}");
    cluster.speed_up(0);

    build(host, 12, "two");
    host.compose("app", FILE, "plan")
        .succeeds()
        .says("B to node2")
        .never_says("MB to")
        .says("readiness cannot be known");
    let traffic = cluster.traffic(|| drop(host.compose("app", FILE, "up -d").succeeds()));
    assert!(
        traffic[1..]
            .iter()
            .all(|(received, _)| *received < MEGABYTE),
        "{traffic:?}"
    );
    assert_eq!(version(host), "two");

    eventually("the versions share their files", || {
        let used = [0, 1, 2, 3].map(|index| cluster.host(index).disk_usage("data/images"));
        used.iter()
            .all(|it| *it < 16 * MEGABYTE)
            .then_some(())
            .ok_or(format!("{used:?}"))
    });
    host.compose("app", FILE, "rollback").succeeds();
    assert_eq!(version(host), "one");
    host.wharfie("-p app down").succeeds();
}

#[test]
fn an_image_that_one_node_cannot_get_stops_nothing() {
    let cluster = Cluster::with_small_disks(1, 1);
    let host = cluster.host(0);
    build(host, 1, "one");
    host.compose("app", FILE, "up -d").succeeds();
    let containers = || host.wharfie("-p app ps -aq").stdout;
    let (before, filler) = (containers(), cluster.host(1).path("data/filler"));
    cluster
        .host(1)
        .shell(&format!("head -c 17MB /dev/zero >{}", filler.display()))
        .succeeds();
    build(host, 6, "two");
    host.compose("app", FILE, "up -d")
        .fails_with(1)
        .says("node node1 cannot get image")
        .says("no space left");
    assert_eq!(containers(), before);

    cluster
        .host(1)
        .shell(&format!("rm {}", filler.display()))
        .succeeds();
    host.compose("app", FILE, "up -d").succeeds();
    assert_eq!(version(host), "two");
    host.wharfie("-p app down").succeeds();
}

#[test]
fn a_missing_image_keeps_the_other_services_from_being_updated() {
    let host = Host::new();
    let file = |seconds: u32, image: &str| {
        format!(
            "services:\n  a: {{image: 'busybox:1.35', init: true, command: sleep {seconds}}}\n  b: {{image: '{image}', init: true, command: sleep 9999}}"
        )
    };
    host.compose("app", &file(9998, "busybox:1.35"), "up -d")
        .succeeds();
    let before = host.wharfie("-p app ps -aq").stdout;
    host.compose("app", &file(9999, "127.0.0.1:1/typo"), "up -d")
        .fails_with(1);
    assert_eq!(host.wharfie("-p app ps -aq").stdout, before);
    host.wharfie("-p app down").succeeds();
}

#[test]
fn one_node_pulls_from_the_registry() {
    let cluster = Cluster::without_images(1, 2);
    let registry = Registry::serve(cluster.switch(), &format!("http://{REGISTRY}"), "", "", "");
    registry.push(cluster.switch(), "app", "1", "one");
    (cluster.host(0))
        .compose("app", &FILE.replace("own.invalid", REGISTRY), "plan")
        .succeeds()
        .says("up to about")
        .says("MB to node2");
    cluster
        .host(0)
        .compose("app", &FILE.replace("own.invalid", REGISTRY), "up -d")
        .succeeds();
    let has_download =
        |index: &usize| cluster.host(*index).disk_usage("data/images/blobs") > MEGABYTE / 2;
    assert_eq!((0..3).filter(has_download).count(), 1);
    cluster.host(0).wharfie("-p app down").succeeds();
}

#[test]
fn a_deployed_image_gets_a_second_copy_which_only_a_later_prune_removes() {
    let cluster = Cluster::of(1, 1);
    let (host, worker) = (cluster.host(0), cluster.host(1));
    build(host, 1, "one");
    host.compose("app", &FILE.replace("mode: global", "replicas: 0"), "up -d")
        .succeeds();
    wait_for_images(worker, 2);
    host.wharfie("image prune -f")
        .succeeds()
        .never_says("node1");
    host.wharfie("-p app down").succeeds();

    let usage = host.wharfie("system df").succeeds().stdout;
    let cell = |row: &str, column: usize| {
        let (_, cells) = usage.split_once(row).unwrap();
        cells.split_whitespace().nth(column).unwrap()
    };
    assert_eq!(cell("Images", 2), cell("node0", 1), "{usage}");
    assert_eq!(cell("Images", 3), cell("node0", 2), "{usage}");
    let reclaimable = cell("node1", 2);
    host.wharfie("image prune -af")
        .succeeds()
        .says(&format!("Reclaimed on node1: {reclaimable}"));
    assert_eq!(image_count(worker), 1, "a user has imported busybox there");
}

#[test]
fn a_build_finds_its_base_on_another_manager() {
    let cluster = Cluster::of(2, 0);
    let context = cluster.host(1).path("child");
    fs::create_dir(&context).unwrap();
    for version in ["one", "two"] {
        build(cluster.host(0), 1, version);
        fs::write(
            context.join("Dockerfile"),
            format!("FROM own.invalid/app:1\nRUN grep {version} /app/version\n"),
        )
        .unwrap();
        cluster
            .host(1)
            .wharfie(&format!("image build {}", context.display()))
            .succeeds();
    }
}

#[test]
fn a_worker_builds_with_other_nodes_only_if_it_is_a_builder() {
    let cluster = Cluster::of(1, 1);
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    let build_on = |host: &Host, base: &str| {
        let context = host.path("child");
        fs::create_dir_all(&context).unwrap();
        let dockerfile = format!("FROM own.invalid/{base}\nRUN grep one /app/version\n");
        fs::write(context.join("Dockerfile"), dockerfile).unwrap();
        let line = format!("image build -t own.invalid/child {}", context.display());
        host.wharfie(&line)
    };
    build(manager, 1, "one");
    (build_on(worker, "app:1").fails_with(1)).says("--label-add wharfie.builder=true");
    (manager.wharfie("node update --label-add wharfie.builder=true node1")).succeeds();
    build_on(worker, "app:1").succeeds().never_says("may have");
    build_on(manager, "child").succeeds();
}

#[test]
fn an_image_that_was_never_deployed_survives_its_manager() {
    let mut cluster = Cluster::hosts(3);
    // Copies depend on the disk's usage, so the test machine's disk must not count.
    for index in 0..3 {
        let host = cluster.host_mut(index);
        host.mount_data_disk("400m");
        host.start_agent();
    }
    cluster.found(3);
    let others = [1, 2].map(|index| cluster.host(index));
    let filler = |host: &Host| host.path("data/filler").display().to_string();
    for host in others {
        host.import("busybox", "own.invalid/app:1", &[]);
        (host.shell(&format!("fallocate -l 325M {}", filler(host)))).succeeds();
    }
    std::thread::sleep(secs(1));
    let host = cluster.host(0);
    host.import("busybox", "busybox:1.35", &[]);
    build(host, 1, "one");
    host.import("nginx", "gone:1", &[]);
    let copies = |cluster: &Cluster, name: &str| {
        let has_copy = |index: &usize| {
            let host = cluster.host(*index);
            host.wharfie(&format!("image inspect {name}")).code == 0
        };
        std::thread::sleep(secs(1));
        (1..3).filter(has_copy).count()
    };
    cluster.within(secs(180), "a manager says that it has no room", || {
        let logs = others.map(Host::agent_log).concat();
        (logs.contains("more than 80% full").then_some(())).ok_or(logs)
    });
    assert_eq!(copies(&cluster, "busybox:1.35"), 0);
    for host in others {
        host.shell(&format!("rm {}", filler(host))).succeeds();
    }
    cluster.within(secs(90), "one other manager has copies", || {
        let counts = ["busybox:1.35", "gone:1"].map(|name| copies(&cluster, name));
        (counts == [1, 1])
            .then_some(())
            .ok_or(format!("{counts:?}"))
    });
    host.wharfie("image rm gone:1").succeeds();
    cluster.within(secs(90), "a copy goes with its original", || {
        (copies(&cluster, "gone:1") == 0)
            .then_some(())
            .ok_or(String::new())
    });

    cluster.power_off(0);
    let (host, file) = (cluster.host(1), FILE.replace("mode: global", "replicas: 1"));
    eventually("the lost manager is down", || {
        let nodes = host.wharfie("node ls").stdout;
        nodes.contains("Down").then_some(()).ok_or(nodes)
    });
    // The copy has no name, because both managers have their own image under it.
    for index in [1, 2] {
        cluster.host(index).wharfie("image prune -f").succeeds();
    }
    (host.compose("app", &file, "plan").succeeds()).says("there is a later one");
    host.wharfie("image rm own.invalid/app:1").succeeds();
    (host.compose("app", &file, "up -d").succeeds()).says("node0 did not respond");
    assert_eq!(version(host), "one");
    host.wharfie("-p app down").succeeds();
}

#[test]
fn a_remote_build_sends_only_the_changed_part_of_a_file() {
    let cluster = Cluster::nodes(2);
    let (client, server) = (cluster.host(0), cluster.host(1));
    let (socket, address) = (server.path("run/wharfie.sock"), cluster.address(1));
    let mut proxy = (server.command("socat"))
        .arg("TCP-LISTEN:2375,reuseaddr,fork")
        .arg(format!("UNIX-CONNECT:{}", socket.display()))
        .spawn()
        .unwrap();
    let context = client.path("context");
    fs::create_dir(&context).unwrap();
    let dockerfile = "FROM busybox:1.35\nCOPY . /app\nRUN cd /app && md5sum -c sums\n";
    fs::write(context.join("Dockerfile"), dockerfile).unwrap();
    server.import("busybox", "busybox:1.35", &[]);
    let (context, remote) = (context.display(), format!("-H tcp://{address}:2375"));
    eventually("the proxy answers", || {
        let ran = client.wharfie(&format!("{remote} image ls"));
        (ran.code == 0).then_some(()).ok_or(ran.to_string())
    });
    let bytes_after = |edit: &str| {
        (client.shell(&format!("cd {context} && {edit} && md5sum *.jar >sums"))).succeeds();
        let line = format!("{remote} image build {context}");
        let build = || drop(client.wharfie(&line).succeeds().never_says("whole files"));
        cluster.traffic(build)[0].1
    };
    assert!(bytes_after("head -c 8MB /dev/urandom >1.jar") > 8 * MEGABYTE);
    for edit in [
        "printf new | dd of=1.jar bs=1 seek=3000000 conv=notrunc",
        "echo new | cat - 1.jar >2.jar && rm 1.jar",
    ] {
        let bytes = bytes_after(edit);
        assert!(bytes < MEGABYTE / 5, "{edit}: {bytes} bytes");
    }
    proxy.kill().unwrap();
    proxy.wait().unwrap();
}

#[test]
fn a_deployed_copy_does_not_hide_a_later_build_on_another_manager() {
    let cluster = Cluster::of(2, 0);
    let (builder, other) = (cluster.host(0), cluster.host(1));
    build(builder, 1, "one");
    builder.compose("app", FILE, "up -d").succeeds();
    // Images are compared by the second in which they got their name.
    std::thread::sleep(secs(2));
    build(builder, 1, "two");

    let context = other.path("child");
    fs::create_dir(&context).unwrap();
    let dockerfile = "FROM own.invalid/app:1\nRUN grep two /app/version\n";
    fs::write(context.join("Dockerfile"), dockerfile).unwrap();
    let line = format!("image build {}", context.display());
    other.wharfie(&line).succeeds();
    other.compose("app", FILE, "up -d").succeeds();
    assert_eq!(version(other), "two");
    other.wharfie("-p app down").succeeds();
}

#[test]
fn a_deployment_leaves_a_users_image_its_name() {
    let cluster = Cluster::of(2, 0);
    let (builder, other) = (cluster.host(0), cluster.host(1));
    build(other, 1, "mine");
    std::thread::sleep(secs(2));
    build(builder, 1, "one");
    builder.compose("app", FILE, "up -d").succeeds();

    let run = other.wharfie("container run --rm own.invalid/app:1 cat /app/version");
    assert_eq!(run.succeeds().stdout, "mine");
    other.compose("app", FILE, "up -d").succeeds();
    assert_eq!(version(other), "one", "the stack's image is newer");
    other.wharfie("-p app down").succeeds();
}

#[test]
fn a_later_build_is_deployed_or_named() {
    let cluster = Cluster::of(2, 0);
    let hosts = [cluster.host(0), cluster.host(1)];
    let build_on = |index: usize, version: &str| {
        // Builds and deployments are compared by their second.
        std::thread::sleep(secs(1));
        build(hosts[index], 1, version);
        std::thread::sleep(secs(1));
    };
    let up_on = |index: usize, expected: &str| {
        let ran = hosts[index].compose("app", FILE, "up -d").succeeds();
        assert_eq!(version(hosts[index]), expected);
        ran
    };
    build_on(0, "one");
    build_on(1, "two");
    up_on(0, "one").says("a later one on node1");
    up_on(1, "one").says("keeps an earlier build");
    build_on(1, "three");
    up_on(1, "three").never_says("later");
    // The first manager's own image no longer counts.
    build_on(1, "four");
    up_on(0, "four").never_says("later");
    hosts[0].wharfie("-p app down").succeeds();
}

#[test]
fn a_node_collects_only_the_images_that_nothing_needs() {
    let mut cluster = Cluster::hosts(2);
    for (index, rule) in ["max-age: 15s", "high-threshold: 0, low-threshold: 0"]
        .into_iter()
        .enumerate()
    {
        let host = cluster.host_mut(index);
        fs::write(
            host.path("agent.yaml"),
            format!("image-gc: {{min-age: 5s, {rule}}}"),
        )
        .unwrap();
        host.options = vec![format!(
            "--config-file={}",
            host.path("agent.yaml").display()
        )];
        host.start_agent();
        host.import("busybox", "busybox:1.35", &[]);
    }
    cluster.found(1);
    let (host, worker) = (cluster.host(0), cluster.host(1));
    build(host, 1, "one");
    host.compose("app", FILE, "up -d").succeeds();
    build(host, 1, "never deployed");
    build(host, 1, "two");
    host.compose("app", FILE, "up -d").succeeds();
    wait_for_images(host, 3);
    assert_eq!(image_count(worker), 3);
    host.compose("app", FILE, "rollback").succeeds();
    assert_eq!(version(host), "one");

    host.wharfie("-p app down").succeeds();
    wait_for_images(worker, 1);
    wait_for_images(host, 2);
}

#[test]
fn an_image_that_is_tagged_by_commit_goes_when_it_leaves_the_history() {
    let mut host = Host::bare();
    let settings = host.path("agent.yaml");
    fs::write(&settings, "image-gc: {min-age: 1s, high-threshold: 100}").unwrap();
    host.options = vec![format!("--config-file={}", settings.display())];
    host.start_agent();
    let name = |commit: u32| format!("own.invalid/app:{commit}");
    for commit in 0..=12 {
        host.import(
            "busybox",
            &name(commit),
            &["--change", &format!("ENV COMMIT={commit}")],
        );
    }
    host.wharfie(&format!("image tag {} kept", name(1)))
        .succeeds();
    for commit in 1..=12 {
        let file = format!(
            "services: {{web: {{image: '{}', init: true, command: sleep 9999}}}}",
            name(commit)
        );
        host.compose("app", &file, "up -d").succeeds();
    }
    // The first was never deployed, and the second has another name.
    let is_gone = |commit: &u32| {
        host.wharfie(&format!("image inspect {}", name(*commit)))
            .code
            != 0
    };
    eventually("only the third image is collected", || {
        let gone = Vec::from_iter((0..=12).filter(is_gone));
        (gone == [2]).then_some(()).ok_or(format!("{gone:?}"))
    });
    host.wharfie("-p app rollback --to 3").succeeds();
    host.wharfie("-p app down").succeeds();
}

#[test]
fn a_backup_with_images_runs_on_an_empty_host() {
    let mut cluster = Cluster::nodes(2);
    let (host, file) = (cluster.host(0), cluster.switch().path("backup"));
    host.import("busybox", "busybox:1.35", &[]);
    build(host, 5, "one");
    host.compose(
        "app",
        &FILE.replace("init: true", "init: true, restart: always"),
        "up -d",
    )
    .succeeds();
    host.wharfie(&format!("cluster backup --images {}", file.display()))
        .succeeds();
    cluster.power_off(0);

    let host = cluster.host(1);
    host.wharfie(&format!("cluster restore {}", file.display()))
        .succeeds();
    host.wharfie("-p app start --wait").succeeds();
    assert_eq!(version(host), "one");
    host.wharfie("-p app down").succeeds();
}

#[test]
fn an_update_that_is_still_pulling_does_not_undo_a_later_command() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    build(host, 1, "one");
    host.compose("app", FILE, "up -d").succeeds();
    build(host, 30, "two");
    cluster.slow_down(1, 8_000);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            host.compose("app", FILE, "up -d")
                .fails_with(1)
                .says("another command has canceled the deployment of project app")
        });
        eventually("the layer is on its way", || {
            (cluster.host(1).disk_usage("data/images/tmp") > MEGABYTE)
                .then_some(())
                .ok_or(String::new())
        });
        host.wharfie("-p app down").succeeds();
        cluster.speed_up(1);
    });
    host.leaves_nothing();
}

#[test]
fn a_deployment_outlives_its_client_unless_it_is_interrupted() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    build(host, 1, "one");
    host.compose("app", FILE, "up -d").succeeds();
    let file = host.project("app", FILE);
    for (signal, megabytes, expected) in [("INT", 20, "one"), ("KILL", 21, "two")] {
        build(host, megabytes, "two");
        cluster.slow_down(1, 8_000);
        let mut up = host.command(binary());
        up.args(["-f", file.to_str().unwrap(), "up", "-d"]);
        let mut up = up.spawn().unwrap();
        let is_pending = || {
            let history = host.wharfie("-p app rollout history").succeeds();
            history.stderr.contains("A deployment is waiting")
        };
        eventually("the deployment is pending", || {
            is_pending().then_some(()).ok_or(String::new())
        });
        // The process itself is `timeout`.
        host.shell(&format!("pkill -{signal} -P {}", up.id()))
            .succeeds();
        up.wait().unwrap();
        assert_eq!(is_pending(), signal == "KILL");
        cluster.speed_up(1);
        eventually("the deployment has ended", || {
            let has_ended = !is_pending();
            let history = host.wharfie("-p app rollout history").succeeds().stdout;
            (has_ended && !history.contains("in progress"))
                .then_some(())
                .ok_or(history)
        });
        assert_eq!(version(host), expected);
    }
    host.wharfie("-p app down").succeeds();
}
