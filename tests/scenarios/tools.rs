//! Tests commands that inspect or access containers: cp, export, pause, stats, wait.

use std::fs;

use crate::support::Host;

const FILE: &str = "\
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
";

#[test]
fn files_are_copied_into_and_out_of_containers() {
    let host = Host::new();
    host.compose("app", FILE, "up -d --scale web=2").succeeds();
    let tree = host.path("tree");
    fs::create_dir_all(tree.join("below")).unwrap();
    fs::write(tree.join("below/leaf"), "green").unwrap();
    let here = |name: &str| host.path(name).display().to_string();
    let cp = |words: &str| host.wharfie(&format!("-p app cp {words}")).succeeds();
    cp(&format!("{} web:/srv", here("tree")));
    let read = |index: u32, path: &str| {
        let words = format!("-p app exec -T --index {index} web cat {path}");
        host.wharfie(&words).succeeds().stdout
    };
    for index in [1, 2] {
        assert_eq!(read(index, "/srv/below/leaf"), "green", "container {index}");
    }
    cp(&format!("--index 2 {} web:/one", here("tree/below/leaf")));
    assert_eq!(read(2, "/one"), "green");
    host.wharfie("-p app exec -T --index 1 web test -e /one")
        .fails_with(1);
    host.wharfie("-p app stop").succeeds();
    cp(&format!("web:/srv/below/leaf {}", here("copy")));
    assert_eq!(fs::read_to_string(host.path("copy")).unwrap(), "green");
    cp(&format!("--index 2 web:/srv {}", here("tree")));
    let back = tree.join("srv/below/leaf");
    assert_eq!(fs::read_to_string(back).unwrap(), "green");
    host.wharfie(&format!("-p app cp web:/none {}", here("copy")))
        .fails_with(1)
        .says("/none");
    host.wharfie(&format!("-p app export -o {} web", here("all.tar")))
        .succeeds();
    let listed = host
        .shell(&format!("tar tf {}", here("all.tar")))
        .succeeds();
    listed.says("srv/below/leaf");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// Source: `rm` of Docker Compose 5.5.1.
#[test]
fn rm_removes_a_container_that_was_only_created() {
    let host = Host::new();
    host.compose("app", FILE, "create").succeeds();
    (host.wharfie("-p app rm -f").succeeds()).says("app-web-1 Removed");
    assert_eq!(host.wharfie("-p app ps -aq").succeeds().stdout, "");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// Source: `create` of Docker Compose 5.5.1.
#[test]
fn create_returns_after_the_replaced_container_is_removed() {
    let host = Host::new();
    // Without an init process, `sleep` ignores SIGTERM.
    let file = FILE.replace("init: true", "stop_grace_period: 2s");
    host.compose("app", &file, "up -d").succeeds();
    host.compose("app", FILE, "create").succeeds();
    let listed = host.wharfie("-p app ps -a --format {{.State}}");
    assert_eq!(listed.succeeds().stdout, "created\n");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// Source: `pause` of Docker Compose 5.5.1.
#[test]
fn pause_leaves_the_containers_of_run_alone() {
    let host = Host::new();
    host.compose("app", FILE, "run -d --name once web sleep 1000")
        .succeeds();
    host.compose("app", FILE, "pause").succeeds();
    assert_eq!(host.inspect("once")["State"]["Status"], "running");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn paused_containers_freeze_and_resume() {
    let host = Host::new();
    host.compose("app", FILE, "up -d").succeeds();
    let status = |host: &Host| host.inspect("app-web-1")["State"]["Status"].clone();
    host.wharfie("-p app pause web").succeeds().says("Paused");
    assert_eq!(status(&host), "paused");
    host.wharfie("-p app unpause").succeeds().says("Unpaused");
    assert_eq!(status(&host), "running");
    host.wharfie("-p app stats --no-stream")
        .succeeds()
        .says("MEM USAGE / LIMIT")
        .says("app-web-1");
    let line = host.wharfie("-p app stats --no-stream --format json");
    let seen: serde_json::Value = serde_json::from_str(line.succeeds().stdout.trim()).unwrap();
    assert_eq!(seen["Name"], "app-web-1");
    host.wharfie("-p app down --rmi all")
        .succeeds()
        .says("Image busybox:1.35 Removed");
    host.leaves_nothing();
}

#[test]
fn cp_replaces_no_mount_and_no_device_and_names_a_copy_after_its_link() {
    let host = Host::new();
    let file = "services:
  db: {image: busybox:1.35, init: true, command: sleep 1000, volumes: ['./app.db:/data/app.db']}";
    let project = host.project("app", file);
    let directory = project.parent().unwrap().display();
    let shell = |line: &str| {
        let line = line.replace("wharfie", crate::support::binary());
        host.shell(&format!("cd {directory} && {line}"))
    };
    shell("echo old >app.db && mkdir new out && echo new >new/app.db && wharfie up -d").succeeds();
    for arguments in ["new/app.db db:/data/app.db", "new/. db:/data"] {
        shell(&format!("wharfie cp {arguments}"))
            .fails_with(1)
            .says("mounted into the container");
    }
    shell("wharfie cp new/app.db db:/dev/null")
        .fails_with(1)
        .says("cannot overwrite device");
    host.exec("app", "db", "echo row >>/data/app.db").succeeds();
    assert_eq!(shell("cat app.db").stdout, "old\nrow\n");

    shell("mkfifo new/pipe && wharfie cp new db:/new").succeeds();
    let links = "test -p /new/pipe && ln -s new/app.db /file && ln -s new /tree";
    host.exec("app", "db", links).succeeds();
    for link in ["file", "tree", "file", "tree"] {
        shell(&format!("wharfie cp -L db:/{link} out")).succeeds();
    }
    let copies = shell("find out | sort | xargs").stdout;
    assert_eq!(
        copies,
        "out out/file out/tree out/tree/app.db out/tree/pipe\n"
    );
    shell("mkdir root && wharfie cp db:/ root && test -e root/new/app.db").succeeds();
    shell("wharfie down -t0").succeeds();
}
