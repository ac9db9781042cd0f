//! Checks that a restored cluster trusts the data on its hosts.

use super::data::{SLEEP, has_data, hide_project};
use crate::support::cluster::{Cluster, Role, secs};

/// The hosts of a test share their cgroups. A container that moves keeps its id, so stopping it on
/// one host may also kill it on the other.
const RESTART: &str = "restart: unless-stopped";

/// Sets up a manager that runs nothing, two workers, and an empty fourth host.
fn cluster_with_spare_host() -> Cluster {
    let cluster = Cluster::nodes(4);
    cluster.init(0);
    // Two imports have two ids, and a deployment may choose the image of the worker that a test then turns off.
    let (one, other) = (cluster.host(1), cluster.host(2));
    one.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    let archive = one.path("busybox.tar").display().to_string();
    one.wharfie(&format!("image save -o {archive} busybox:1.35"))
        .succeeds();
    other
        .wharfie(&format!("image load -i {archive}"))
        .succeeds();
    for worker in [1, 2] {
        cluster.join(worker, 0, Role::Worker);
    }
    cluster.within(secs(60), "the workers are ready", || {
        let shown = cluster
            .host(0)
            .wharfie("node ls --format {{.Status}}")
            .stdout;
        (shown == "Ready\n".repeat(3)).then_some(()).ok_or(shown)
    });
    set_availability(&cluster, "node0", "drain");
    cluster
}

fn set_availability(cluster: &Cluster, node: &str, word: &str) {
    let update = format!("node update --availability {word} {node}");
    cluster.host(0).wharfie(&update).succeeds();
}

fn with_anonymous_volumes(services: &[&str]) -> String {
    let line = |name: &&str| {
        format!("  {name}: {{image: busybox:1.35, {SLEEP}, {RESTART}, volumes: [/data]}}\n")
    };
    format!(
        "services:\n{}",
        services.iter().map(line).collect::<String>()
    )
}

#[test]
fn containers_get_the_anonymous_volumes_that_were_created_after_the_backup() {
    let mut cluster = cluster_with_spare_host();
    let first = cluster.host(0);
    let before = with_anonymous_volumes(&["renewed", "moved"]);
    let after = with_anonymous_volumes(&["renewed", "moved", "added"]);
    set_availability(&cluster, "node2", "pause");
    first.compose("app", &before, "up -d").succeeds();
    set_availability(&cluster, "node2", "active");
    let backup = first.path("cluster.backup").display().to_string();
    first
        .wharfie(&format!("cluster backup {backup}"))
        .succeeds();

    set_availability(&cluster, "node2", "pause");
    first
        .compose("app", &before, "up -d --force-recreate -V renewed")
        .succeeds();
    set_availability(&cluster, "node2", "active");
    set_availability(&cluster, "node1", "pause");
    first.compose("app", &before, "down -t 0 moved").succeeds();
    first.compose("app", &after, "up -d").succeeds();
    let services = ["renewed", "moved", "added"];
    for service in services {
        first.exec("app", service, "echo new >/data/log").succeeds();
    }
    cluster.power_off(0);

    let restore = format!(
        "cluster restore --advertise-addr {} {backup}",
        cluster.address(3)
    );
    let restored = cluster.host(3);
    restored.wharfie(&restore).succeeds();
    has_data(&cluster, 3, "renewed", "new\n");
    has_data(&cluster, 3, "moved", "new\n");
    restored.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    restored.compose("app", &after, "up -d").succeeds();
    for service in services {
        has_data(&cluster, 3, service, "new\n");
    }
    // A change of the named volumes makes the workers report again.
    let named = after.replace("[/data]", "[/data, 'named:/named']") + "volumes: {named: }";
    for _ in 0..2 {
        restored.wharfie("-p app down -v -t 0").succeeds();
        restored.compose("app", &named, "up -d").succeeds();
    }
    restored.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn the_containers_of_a_healthy_worker_keep_running() {
    let mut cluster = cluster_with_spare_host();
    // Two silent workers would count as a disruption, which hides that one is marked as down.
    cluster.power_off(2);
    let first = cluster.host(0);
    first.wharfie("node rm --force node2").succeeds();
    let file = format!("services:\n  web: {{image: busybox:1.35, {SLEEP}}}\n");
    first.compose("app", &file, "up -d").succeeds();
    let pid = first.inspect("app-web-1")["State"]["Pid"].clone();
    assert!(pid.as_u64().is_some_and(|pid| pid > 0), "{pid}");
    let backup = first.path("cluster.backup").display().to_string();
    first
        .wharfie(&format!("cluster backup {backup}"))
        .succeeds();
    cluster.power_off(0);

    let (restored, address) = (cluster.host(3), cluster.address(3));
    restored
        .wharfie(&format!(
            "cluster restore --advertise-addr {address} {backup}"
        ))
        .succeeds();
    cluster.within(secs(60), "the worker has reported its data", || {
        let up = restored.compose("app", &file, "up -d --no-recreate");
        (up.code == 0).then_some(()).ok_or(up.stderr)
    });
    assert_eq!(restored.inspect("app-web-1")["State"]["Pid"], pid);
    restored.wharfie("-p app down -t 0").succeeds();
}

#[test]
fn a_service_that_was_updated_after_the_backup_does_not_wait_for_a_lost_worker() {
    let mut cluster = cluster_with_spare_host();
    set_availability(&cluster, "node2", "drain");
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data', /cache]}}}}\nvolumes: {{data: }}"
    );
    let first = cluster.host(0);
    first.compose("app", &file, "up -d").succeeds();
    let backup = first.path("cluster.backup").display().to_string();
    let save = format!("cluster backup {backup}");
    first.wharfie(&save).succeeds();
    first
        .compose("app", &file, "up -d --force-recreate")
        .succeeds();
    first.exec("app", "db", "echo new >/data/log").succeeds();
    cluster.power_off(0);
    cluster.power_off(2);

    let address = cluster.address(3);
    let restore = format!("cluster restore --advertise-addr {address} {backup}");
    let restored = cluster.host(3);
    restored.wharfie(&restore).succeeds();
    has_data(&cluster, 3, "db", "new\n");
    restored.wharfie("node rm --force node2").succeeds();
    restored.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_container_waits_for_the_late_worker_with_its_anonymous_volume() {
    let mut cluster = restored_without_the_worker_with_the_data();
    cluster.power_on(2);
    has_data(&cluster, 3, "db", "new\n");
    cluster.host(3).wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_container_does_not_start_empty_if_the_worker_with_its_anonymous_volume_is_lost() {
    let cluster = restored_without_the_worker_with_the_data();
    cluster.host(3).wharfie("node rm --force node2").succeeds();
    is_explained_by(&cluster, "have left this node");
}

#[test]
fn a_worker_refuses_the_backup_of_a_former_manager_and_rejoins_with_its_data() {
    let mut cluster = cluster_with_spare_host();
    let first = cluster.host(0);
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, {RESTART}, volumes: ['data:/data']}}}}\nvolumes: {{data: }}"
    );
    set_availability(&cluster, "node2", "drain");
    first.compose("app", &file, "up -d").succeeds();
    let backup = first.path("cluster.backup").display().to_string();
    let save = format!("cluster backup {backup}");
    first.wharfie(&save).succeeds();
    first.exec("app", "db", "echo new >/data/log").succeeds();
    first.wharfie("node promote node2").succeeds();
    cluster.within(secs(60), "node2 has demoted node0", || {
        let demoted = cluster.host(2).wharfie("node demote node0");
        (demoted.code == 0).then_some(()).ok_or(demoted.stderr)
    });
    // A new container shows that the worker has an assignment from after the demotion.
    cluster.within(secs(60), "node2 has recreated the container", || {
        let up = (cluster.host(2)).compose("app", &file, "up -d --force-recreate");
        (up.code == 0).then_some(()).ok_or(up.stderr)
    });
    cluster.power_off(0);
    cluster.power_off(2);

    let (restored, address) = (cluster.host(3), cluster.address(3));
    let restore = format!("cluster restore --advertise-addr {address} {backup}");
    restored.wharfie(&restore).succeeds();
    let ids = || restored.wharfie("node ls -q -f name=node1").stdout;
    let old = ids().trim().to_owned();
    is_explained_by(&cluster, "may not trust the restored manager");
    cluster.within(secs(90), "the worker is down", || {
        let nodes = restored.wharfie("node ls -f name=node1").to_string();
        let is_explained = nodes.contains("Down") && nodes.contains("wharfie leave --force");
        is_explained.then_some(()).ok_or(nodes)
    });

    cluster.host(1).wharfie("leave --force").succeeds();
    cluster.join(1, 3, Role::Worker);
    let new = ids().replace(&old, "").trim().to_owned();
    cluster.within(secs(60), "the volume is adopted", || {
        let adopted = restored.wharfie(&format!("volume adopt app_data {new}"));
        (adopted.code == 0).then_some(()).ok_or(adopted.stderr)
    });
    let remove = format!("node rm --force {old} node2");
    restored.wharfie(&remove).succeeds();
    has_data(&cluster, 3, "db", "new\n");
    restored.wharfie("-p app down -v -t 0").succeeds();
}

fn is_explained_by(cluster: &Cluster, reason: &str) {
    cluster.within(secs(60), reason, || {
        let why = cluster.host(3).wharfie("-p app why db").to_string();
        let is_explained = why.contains(reason) && why.contains("0 of 1 running");
        is_explained.then_some(()).ok_or(why)
    });
}

/// The container was on node1 at the time of the backup, and has new data on node2, which is off.
fn restored_without_the_worker_with_the_data() -> Cluster {
    let mut cluster = cluster_with_spare_host();
    let first = cluster.host(0);
    let file = with_anonymous_volumes(&["db"]).replace(RESTART, "restart: 'no'");
    set_availability(&cluster, "node2", "pause");
    first.compose("app", &file, "up -d").succeeds();
    set_availability(&cluster, "node2", "active");
    let backup = first.path("cluster.backup").display().to_string();
    let save = format!("cluster backup {backup}");
    first.wharfie(&save).succeeds();
    set_availability(&cluster, "node1", "pause");
    first.compose("app", &file, "down -v -t 0").succeeds();
    first.compose("app", &file, "up -d").succeeds();
    first.exec("app", "db", "echo new >/data/log").succeeds();
    cluster.power_off(0);
    cluster.power_off(2);

    let address = cluster.address(3);
    let restore = format!("cluster restore --advertise-addr {address} {backup}");
    cluster.host(3).wharfie(&restore).succeeds();
    is_explained_by(&cluster, "node2 may have newer data");
    cluster
}

#[test]
fn a_bind_mount_that_was_moved_after_the_backup_stays_on_its_new_node() {
    let mut cluster = cluster_with_spare_host();
    let path = format!("{}/data", hide_project(&cluster));
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, {RESTART}, volumes: ['./data:/data']}}}}"
    );
    let first = cluster.host(0);
    set_availability(&cluster, "node2", "pause");
    first.compose("app", &file, "up -d").succeeds();
    first.exec("app", "db", "echo old >/data/log").succeeds();
    set_availability(&cluster, "node2", "active");
    let backup = first.path("cluster.backup").display().to_string();
    first
        .wharfie(&format!("cluster backup {backup}"))
        .succeeds();

    first.compose("app", &file, "down -t 0").succeeds();
    let copy = format!("mkdir {path} && echo new >{path}/log");
    cluster.host(2).shell(&copy).succeeds();
    first
        .wharfie(&format!("volume adopt {path} node2"))
        .succeeds();
    first.compose("app", &file, "up -d").succeeds();
    has_data(&cluster, 0, "db", "new\n");
    cluster.power_off(0);

    let address = cluster.address(3);
    let restored = cluster.host(3);
    restored
        .wharfie(&format!(
            "cluster restore --advertise-addr {address} {backup}"
        ))
        .succeeds();
    has_data(&cluster, 3, "db", "new\n");
    restored.wharfie("-p app down -t 0").succeeds();
}

#[test]
fn a_host_that_joins_after_a_restore_does_not_move_a_service_to_its_empty_volume() {
    let mut cluster = Cluster::nodes(4);
    cluster.init(0);
    cluster.join(1, 0, Role::Worker);
    (cluster.host(1)).import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    set_availability(&cluster, "node0", "drain");
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data']}}}}\nvolumes: {{data: }}"
    );
    let first = cluster.host(0);
    first.compose("app", &file, "up -d").succeeds();
    first.exec("app", "db", "echo kept >/data/log").succeeds();
    let backup = first.path("cluster.backup").display().to_string();
    first
        .wharfie(&format!("cluster backup {backup}"))
        .succeeds();
    cluster.power_off(0);

    let address = cluster.address(3);
    let restore = format!("cluster restore --advertise-addr {address} {backup}");
    cluster.host(3).wharfie(&restore).succeeds();
    has_data(&cluster, 3, "db", "kept\n");
    let newcomer = cluster.host(2);
    newcomer.import("busybox", "busybox:1.35", &[]);
    newcomer.compose("app", &file, "up -d").succeeds();
    newcomer.compose("app", &file, "down -t 0").succeeds();
    cluster.join(2, 3, Role::Worker);
    cluster.within(secs(60), "the manager knows the copy", || {
        let why = cluster.host(3).wharfie("-p app why db").to_string();
        let is_known = why.contains("node2 has an unused copy");
        is_known.then_some(()).ok_or(why)
    });
    has_data(&cluster, 3, "db", "kept\n");
    cluster.host(3).wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn the_anonymous_volumes_of_a_host_that_has_joined_again_can_be_adopted() {
    let cluster = cluster_with_spare_host();
    set_availability(&cluster, "node2", "pause");
    let first = cluster.host(0);
    first
        .compose("app", &with_anonymous_volumes(&["db"]), "up -d")
        .succeeds();
    first.exec("app", "db", "echo kept >/data/log").succeeds();
    cluster.host(1).wharfie("leave --force").succeeds();
    cluster.within(secs(60), "the former node is gone", || {
        first.wharfie("node rm --force node1");
        let shown = first.wharfie("node ls").stdout;
        (!shown.contains("node1")).then_some(()).ok_or(shown)
    });
    cluster.join(1, 0, Role::Worker);
    let first = cluster.host(0);
    first
        .wharfie("-p app why db")
        .says("volume adopt app-db-1 NODE");
    first
        .wharfie("volume adopt app-db-1 node2")
        .fails_with(1)
        .says("node node2 has no anonymous volumes of app-db-1");
    first.wharfie("volume adopt app-db-1 node1").succeeds();
    has_data(&cluster, 0, "db", "kept\n");
    first.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_lost_volume_is_restored_on_a_node_where_its_container_can_run() {
    let mut cluster = cluster_with_spare_host();
    set_availability(&cluster, "node2", "pause");
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data'], deploy: {{placement: {{constraints: [node.role == worker]}}}}}}}}\nvolumes: {{data: }}"
    );
    let first = cluster.host(0);
    first.compose("app", &file, "up -d").succeeds();
    first.exec("app", "db", "echo kept >/data/log").succeeds();
    let backup = first.path("data.tar.gz").display().to_string();
    first
        .wharfie(&format!("volume backup app_data {backup}"))
        .succeeds();
    for node in ["node0", "node2"] {
        set_availability(&cluster, node, "active");
    }
    cluster.power_off(1);
    let first = cluster.host(0);
    first.wharfie("node rm --force node1").succeeds();
    first
        .wharfie(&format!("volume restore -y app_data {backup}"))
        .succeeds();
    has_data(&cluster, 0, "db", "kept\n");
    first.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_standalone_container_stays_with_its_files_and_waits_for_those_that_were_lost() {
    let mut cluster = cluster_with_spare_host();
    let directory = hide_project(&cluster);
    set_availability(&cluster, "node0", "active");
    let first = cluster.host(0);
    for host in [first, cluster.host(3)] {
        host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    }
    let project = "--label com.docker.compose.project=app --label com.docker.compose.oneoff=False";
    for (name, options) in [
        ("copied", format!("-v {directory}/copied:/data")),
        ("bound", format!("-v {directory}/bound:/data -v kept:/kept")),
        ("composed", format!("{project} -v {directory}/own:/data")),
        ("anonymous", "-v /data".to_owned()),
    ] {
        let run = format!(
            "container run -d --init --restart always --name {name} {options} busybox:1.35 sleep 999"
        );
        first.wharfie(&run).succeeds();
        let write = format!("container exec {name} cp /etc/hostname /data/old");
        first.wharfie(&write).succeeds();
    }
    (first.wharfie("volume move kept node1").fails_with(1)).says("container bound");
    let backup = first.path("cluster.backup").display().to_string();
    (first.wharfie(&format!("cluster backup --volumes {backup}")))
        .succeeds()
        .says("/bound");
    cluster.power_off(0);

    let restored = cluster.host(3);
    let copy = |name: &str| {
        let path = format!("{directory}/{name}");
        (restored.shell(&format!("mkdir {path} && touch {path}/old"))).succeeds();
    };
    let has_files = |name: &str, expected: &str| {
        cluster.within(secs(60), name, || {
            let ran = restored.wharfie(&format!("container exec {name} ls /data"));
            let is_right = ran.code == 0 && ran.stdout == expected;
            is_right.then_some(()).ok_or_else(|| ran.to_string())
        });
    };
    copy("copied");
    let address = cluster.address(3);
    (restored.wharfie(&format!(
        "cluster restore --advertise-addr {address} {backup}"
    )))
    .succeeds()
    .says(&format!(
        "no node has the data of bind mount `{directory}/bound`"
    ))
    .says(&format!(
        "no node has the data of bind mount `{directory}/own`"
    ))
    .says("no node has the data of the anonymous volumes of `anonymous`")
    .never_says("/copied");
    has_files("copied", "old\n");
    for name in ["bound", "composed", "anonymous"] {
        let ran = restored.wharfie(&format!("container exec {name} true"));
        assert_ne!(ran.code, 0, "{name}");
    }
    // Neither a rejected command nor a stop removes a waiting container.
    (restored.wharfie("container restart bound").fails_with(1)).says("was lost");
    restored.wharfie("container stop anonymous").succeeds();
    (restored.wharfie("container start anonymous").fails_with(1)).says("was lost");

    copy("bound");
    (restored.wharfie(&format!("volume adopt {directory}/bound self"))).succeeds();
    restored.wharfie("container start bound").succeeds();
    has_files("bound", "old\n");
    (restored.wharfie(&format!("volume discard anonymous {directory}/own"))).succeeds();
    has_files("composed", "");
    restored.wharfie("container start anonymous").succeeds();
    has_files("anonymous", "");
    (restored.wharfie("container rm -fv copied bound composed anonymous")).succeeds();
}

#[test]
fn the_first_up_names_another_node_with_files_at_a_writable_path() {
    let cluster = Cluster::of(1, 1);
    let path = format!("{}/data", hide_project(&cluster));
    for (host, file) in [(0, ".gitkeep"), (1, "log")] {
        let create = format!("mkdir {path} && touch {path}/{file}");
        cluster.host(host).shell(&create).succeeds();
    }
    let file =
        format!("services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['./data:/data']}}}}");
    let up = || cluster.host(0).compose("app", &file, "up -d").succeeds();
    up().says(&format!("wharfie volume adopt {path} node1"));
    up().never_says("volume adopt");
    cluster.host(0).wharfie("-p app down -t 0").succeeds();
}
