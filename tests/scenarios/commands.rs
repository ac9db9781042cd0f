//! What each command does to a running stack.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::container::leaves_only_the_default_network;
use crate::support::{Host, binary, client_binary};

const SLEEP: &str = "    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n";

fn two() -> String {
    format!("services:\n  web:\n{SLEEP}  db:\n{SLEEP}")
}

fn ids(host: &Host, words: &str) -> BTreeSet<String> {
    let listed = host
        .wharfie(&format!("-p app ps -q --no-trunc {words}"))
        .succeeds();
    listed.stdout.lines().map(str::to_owned).collect()
}

fn status(host: &Host, container: &str) -> String {
    host.state(container).status
}

#[test]
fn stop_start_restart_and_kill_act_on_the_named_service_alone() {
    let host = Host::new();
    host.compose("app", &two(), "up -d").succeeds();
    let before = ids(&host, "");
    host.wharfie("-p app stop web").succeeds();
    assert_eq!(
        (status(&host, "app-web-1"), status(&host, "app-db-1")),
        ("exited".into(), "running".into())
    );
    assert_eq!(host.state("app-web-1").exit_code, 143);
    host.wharfie("-p app start web").succeeds();
    assert_eq!(ids(&host, ""), before, "the same container runs again");
    let pid = |host: &Host| host.state("app-web-1").pid;
    let first = pid(&host);
    host.wharfie("-p app restart web").succeeds();
    assert_ne!(pid(&host), first);
    assert_eq!(ids(&host, ""), before);
    host.wharfie("-p app kill web").succeeds();
    assert_eq!(host.state("app-web-1").exit_code, 137);
    assert_eq!(status(&host, "app-db-1"), "running");
    host.compose("app", &two(), "up -d").succeeds();
    assert_eq!(status(&host, "app-web-1"), "running");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_service_is_restarted_without_what_it_needs_and_stopped_without_containers() {
    let host = Host::new();
    let file = format!("{}    depends_on: [web]\n  ext:\n{SLEEP}", two());
    host.compose("app", &file, "up -d db").succeeds();
    host.compose("app", &file, "stop web").succeeds();
    host.compose("app", &file, "restart db").succeeds();
    assert_eq!(
        (status(&host, "app-web-1"), status(&host, "app-db-1")),
        ("exited".into(), "running".into())
    );
    for words in [
        "stop ext",
        "kill ext",
        "restart ext",
        "rm -sf ext",
        "down ext",
    ] {
        host.compose("app", &file, words).succeeds();
        assert_eq!(status(&host, "app-db-1"), "running", "{words}");
    }
    host.compose("app", &file, "stop ext db").succeeds();
    assert_eq!(status(&host, "app-db-1"), "exited");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn rm_removes_stopped_containers_and_up_recreates_them() {
    let host = Host::new();
    host.compose("app", &two(), "up -d").succeeds();
    host.wharfie("-p app rm -f web").succeeds();
    assert_eq!(ids(&host, "-a").len(), 2, "what runs is not removed");
    host.wharfie("-p app rm -s -f web").succeeds();
    assert_eq!(ids(&host, "-a").len(), 1);
    host.compose("app", &two(), "up -d").succeeds();
    assert_eq!(ids(&host, "").len(), 2);
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn scale_adds_and_removes_the_last_ones() {
    let host = Host::new();
    host.compose("app", &two(), "up -d --scale web=3")
        .succeeds();
    let three = ids(&host, "web");
    assert_eq!(three.len(), 3);
    host.compose("app", &two(), "scale web=1").succeeds();
    assert!(ids(&host, "web").is_subset(&three));
    assert_eq!(ids(&host, "web").len(), 1);
    assert_eq!(status(&host, "app-web-1"), "running");
    host.compose("app", &two(), "scale web=0").succeeds();
    assert_eq!(ids(&host, "-a").len(), 1, "only db is left");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn force_recreate_replaces_all_and_up_of_a_service_touches_no_other() {
    let host = Host::new();
    host.compose("app", &two(), "up -d web").succeeds();
    let first = ids(&host, "-a");
    assert_eq!(first.len(), 1);
    host.compose("app", &two(), "up -d").succeeds();
    let both = ids(&host, "-a");
    assert!(both.is_superset(&first));
    host.compose("app", &two(), "up -d --force-recreate")
        .succeeds();
    let new = ids(&host, "-a");
    assert_eq!(new.len(), 2);
    assert!(new.is_disjoint(&both));
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn orphans_are_named_and_removed_when_asked() {
    let host = Host::new();
    host.compose("app", &two(), "up -d").succeeds();
    let one = format!("services:\n  web:\n{SLEEP}");
    host.compose("app", &one, "up -d").succeeds().says("db");
    assert_eq!(ids(&host, "--orphans=true").len(), 2);
    host.compose("app", &one, "up -d --remove-orphans")
        .succeeds();
    assert_eq!(ids(&host, "-a").len(), 1);
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn two_files_of_one_project_leave_each_other_alone() {
    let host = Host::new();
    let file = |name: &str| {
        let volume = format!("    volumes: [\"{name}:/data\"]\nvolumes: {{{name}: }}\n");
        format!("services:\n  {name}:\n{SLEEP}{volume}")
    };
    let volumes = || host.wharfie("volume ls -q").succeeds();
    host.compose("app", &file("web"), "up -d").succeeds();
    host.compose("app", &file("db"), "up -d").succeeds();
    for command in ["stop", "restart", "kill", "down -v"] {
        host.compose("app", &file("db"), command).succeeds();
        assert_eq!(status(&host, "app-web-1"), "running", "{command}");
    }
    volumes().says("app_web").never_says("app_db");
    host.compose("app", &file("db"), "up -d").succeeds();
    host.compose("app", &file("db"), "down").succeeds();
    volumes().says("app_db");
    host.compose("app", &file("db"), "down -v").succeeds();
    volumes().says("app_web").never_says("app_db");
    host.compose("app", &file("db"), "up -d").succeeds();
    host.compose("app", &file("db"), "down").succeeds();
    host.compose("app", &file("web"), "down -v").succeeds();
    volumes().says("app_db").never_says("app_web");
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_rollback_leaves_the_services_of_another_file_alone() {
    let host = Host::new();
    let web = format!("services:\n  web:\n{SLEEP}");
    let db = format!("services:\n  db:\n{SLEEP}");
    host.compose("app", &web, "up -d").succeeds();
    host.compose("app", &db, "up -d").succeeds();
    let before = ids(&host, "-a");
    for command in ["rollback", "rollback --to 1", "rollback --to 1 --dry-run"] {
        let refused = host.compose("app", &web, command).fails_with(1);
        refused.says("not in the Compose files: db");
    }
    assert_eq!(ids(&host, "-a"), before);
    host.compose("app", &web, "rollback --to 2").succeeds();
    assert_eq!(status(&host, "app-db-1"), "running");
    host.wharfie("-p app rollback --to 1").succeeds();
    assert_eq!(status(&host, "app-web-1"), "running");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn profiles_select_services() {
    let host = Host::new();
    let file = format!("{}  debug:\n{SLEEP}    profiles: [tools]\n", two());
    host.compose("app", &file, "up -d").succeeds();
    assert_eq!(ids(&host, "-a").len(), 2);
    host.compose("app", &file, "--profile tools up -d")
        .succeeds();
    assert_eq!(ids(&host, "-a").len(), 3);
    host.compose("app", &file, "--profile tools down")
        .succeeds();
    host.leaves_nothing();
}

#[test]
fn a_container_has_the_name_that_it_was_given() {
    let host = Host::new();
    let file =
        format!("services:\n  web:\n{SLEEP}    container_name: the-one\n    hostname: box\n");
    host.compose("app", &file, "up -d").succeeds();
    assert_eq!(status(&host, "the-one"), "running");
    assert_eq!(host.exec("app", "web", "hostname").stdout.trim(), "box");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_run_leaves_nothing_with_rm_and_keeps_its_container_without() {
    let host = Host::new();
    host.compose("app", &two(), "up -d").succeeds();
    host.compose("app", &two(), "run --rm -T web echo hello")
        .succeeds()
        .says("hello");
    assert_eq!(ids(&host, "-a").len(), 2);
    host.wharfie_with(&[
        "-f",
        host.project("app", &two()).to_str().unwrap(),
        "run",
        "-T",
        "--name",
        "kept",
        "web",
        "sh",
        "-c",
        "exit 9",
    ])
    .fails_with(9);
    assert_eq!(host.state("kept").exit_code, 9);
    host.compose("app", &two(), "down --remove-orphans")
        .succeeds();
    host.leaves_nothing();
}

#[test]
fn files_are_copied_in_and_out_of_containers_and_never_escape_their_root() {
    let host = Host::new();
    host.compose("app", &two(), "up -d").succeeds();
    let id = ids(&host, "web").into_iter().next().expect("one runs");
    let socket = host.path("run/wharfie.sock");
    let archive = |method: &str, path: &str, rest: &str| {
        host.shell(&format!(
            "curl -sS --fail-with-body --max-time 60 --unix-socket {} -X {method} \
             'http://node/containers/{id}/archive?path={path}' {rest}",
            socket.display()
        ))
    };
    let canary = host.path("canary");
    std::fs::create_dir_all(&canary).expect("a directory of the host");
    host.shell(&format!("echo hello > {}/greeting", canary.display()))
        .succeeds();
    let tar = host.path("in.tar");
    host.shell(&format!(
        "tar -C {} -cf {} greeting",
        canary.display(),
        tar.display()
    ))
    .succeeds();
    let upload = format!("--data-binary @{}", tar.display());
    archive("PUT", "/tmp", &upload).succeeds();
    archive("GET", "/tmp/greeting", "| tar -xO")
        .succeeds()
        .says("hello");
    archive("GET", "/nowhere", "").says("Could not find the file /nowhere");
    // A symlink to a host directory dangles inside the container.
    let link = format!("ln -s {} /tmp/out", canary.display());
    host.wharfie_with(&["-p", "app", "exec", "-T", "web", "sh", "-c", &link])
        .succeeds();
    archive("GET", "/tmp/out/greeting", "").says("Could not find the file");
    archive("PUT", "/tmp/out", &upload).says("Could not find the file");
    let inside = std::fs::read_dir(&canary).expect("it is there").count();
    assert_eq!(inside, 1, "nothing was written to the host");
    host.wharfie("-p app stop -t 0").succeeds();
    archive("GET", "/tmp/greeting", "| tar -xO")
        .succeeds()
        .says("hello");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

/// ssh(1) is replaced by a script that runs the command on the other host.
#[test]
fn a_remote_node_is_reached_over_ssh() {
    let (near, far) = (Host::bare(), Host::new());
    let programs = Path::new(binary()).parent().unwrap().display();
    let script = format!(
        "#!/bin/sh
while [ \"$1\" != -- ]; do shift; done
echo \"$2\" >> {}
shift 2
export PATH={programs}:$PATH WHARFIE_HOST={}
exec \"$@\"
",
        near.path("destinations").display(),
        far.socket(),
    );
    fs::create_dir(near.path("bin")).unwrap();
    fs::write(near.path("bin/ssh"), script).unwrap();
    near.shell(&format!("chmod +x {}", near.path("bin/ssh").display()))
        .succeeds();
    let file = near.project(
        "app",
        "services: {web: {image: 'busybox:1.35', init: true, command: sleep 1000000}}",
    );
    let wharfie = |words: &str| {
        let bin = near.path("bin").display().to_string();
        near.shell(&format!(
            "PATH={bin}:$PATH {} -H ssh://ann@far {words}",
            client_binary()
        ))
    };
    let far_away = wharfie("container run --rm busybox:1.35 echo hello").succeeds();
    assert_eq!(far_away.stdout, "hello\n");
    let input = near.shell(&format!(
        "echo input | PATH={}:$PATH {} -H ssh://ann@far container run --rm -i busybox:1.35 cat",
        near.path("bin").display(),
        client_binary()
    ));
    assert_eq!(input.succeeds().stdout, "input\n");
    wharfie(&format!("-f {} up -d", file.display())).succeeds();
    wharfie("-p app exec -T web cat < /etc/hostname").succeeds();
    far.wharfie("-p app ps").succeeds().says("app-web-1");
    wharfie("-p app down -t0").succeeds();
    let destinations = fs::read_to_string(near.path("destinations")).unwrap();
    assert!(
        destinations.lines().all(|line| line == "ann@far"),
        "{destinations}"
    );
    leaves_only_the_default_network(&far);
}
