//! `cp` sees a container's files as its programs do, whatever happens to the container meanwhile.

use std::io::{Read as _, Write as _};
use std::process::Stdio;
use std::{fs, thread};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::data::SLEEP;
use crate::support::cluster::Cluster;
use crate::support::{Host, binary, eventually};

/// Starts the container `app-db-1`, with a volume at `/data` that has these attributes.
fn up(host: &Host, volume: &str) {
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/data']}}}}\n\
         volumes: {{data: {{{volume}}}}}"
    );
    host.compose("app", &file, "up -d").succeeds();
}

/// Runs a command in the middle of a download, before the download has reached the volume. Returns
/// the archive if the download succeeds.
fn download_during(host: &Host, command: &str) -> Option<String> {
    let fill = "yes | head -c 32000000 >/a; touch /data/in-the-volume";
    host.exec("app", "db", fill).succeeds();
    let mut copy = host.command(binary());
    copy.args(["container", "cp", "app-db-1:/", "-"]);
    let mut copy = copy
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    copy.stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0; 1])
        .unwrap();
    host.wharfie(command).succeeds();
    let output = copy.wait_with_output().unwrap();
    (output.status.success()).then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn a_download_includes_the_volumes_of_a_container_that_exits_meanwhile() {
    let host = Host::new();
    up(&host, "");
    let archive = download_during(&host, "-p app stop -t 0").unwrap();
    assert!(archive.contains("data/in-the-volume"));
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_download_fails_if_a_restore_or_a_removal_deletes_its_files() {
    let host = Host::new();
    up(&host, "");
    let backup = host.path("backup").display().to_string();
    host.wharfie(&format!("volume backup app_data {backup}"))
        .succeeds();
    let restore = format!("volume restore -y app_data {backup}");
    assert!(download_during(&host, &restore).is_none());
    assert!(download_during(&host, "-p app down -t 0").is_none());
    host.wharfie("volume rm app_data").succeeds();
}

#[test]
fn copies_and_restarts_do_not_harm_each_other() {
    let host = Host::new();
    up(&host, "");
    let copied = thread::scope(|scope| {
        let restarts = scope.spawn(|| {
            for program in ["awk", "cut", "env", "seq", "tar", "tee", "who", "yes"] {
                host.wharfie("container restart -t 0 app-db-1").succeeds();
                // Deleting a file of the image needs the overlay's work directory.
                host.exec("app", "db", &format!("rm $(which {program})"))
                    .succeeds();
            }
        });
        let numbers = (0..10_000).take_while(|_| !restarts.is_finished());
        let is_copied = |path: &String| {
            let ran = host.wharfie(&format!("container cp /etc/group app-db-1:{path}"));
            assert!(
                ran.code == 0 || ran.stderr.contains("was started"),
                "{}",
                ran.stderr
            );
            ran.code == 0
        };
        Vec::from_iter(numbers.map(|it| format!("/data/{it}")).filter(is_copied))
    });
    assert!(!copied.is_empty());
    host.exec("app", "db", &format!("ls {}", copied.join(" ")))
        .succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn a_stalled_upload_fails_instead_of_keeping_a_container_stopped() {
    let host = Host::new();
    up(&host, "");
    let archive = host
        .exec("app", "db", "seq 100000 >/numbers; tar -cC / numbers")
        .stdout;
    let (first, rest) = archive.as_bytes().split_at(archive.len() / 2);
    host.wharfie("-p app stop -t 0").succeeds();
    let mut copy = host.command(binary());
    copy.args(["container", "cp", "-", "app-db-1:/data"]);
    let mut copy = copy
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    copy.stdin.as_mut().unwrap().write_all(first).unwrap();
    let data = host
        .wharfie("volume inspect -f {{.Mountpoint}} app_data")
        .stdout;
    eventually("the upload has begun", || {
        let mut files = fs::read_dir(data.trim()).unwrap();
        files.next().map(drop).ok_or_else(String::new)
    });
    host.wharfie("-p app start").succeeds();
    copy.stdin.take().unwrap().write_all(rest).unwrap();
    let error = String::from_utf8(copy.wait_with_output().unwrap().stderr).unwrap();
    assert!(error.contains("was started"), "{error}");
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn the_driver_opts_of_a_stopped_container_are_mounted_after_a_reboot() {
    let mut cluster = Cluster::of(1, 0);
    let device = cluster.host(0).path("device");
    fs::create_dir(&device).unwrap();
    fs::write(device.join("before"), "").unwrap();
    let options = format!(
        "driver_opts: {{type: none, o: bind, device: {}}}",
        device.display()
    );
    up(cluster.host(0), &options);
    cluster.host(0).wharfie("-p app stop -t 0").succeeds();
    cluster.power_off(0);
    cluster.power_on(0);
    let host = cluster.host(0);
    let archive = host.wharfie("container cp app-db-1:/data -").stdout;
    assert!(archive.contains("data/before"));
    host.wharfie("container cp /etc/group app-db-1:/data/after")
        .succeeds();
    assert!(device.join("after").exists());
    host.wharfie("-p app down -v -t 0").succeeds();
}

#[test]
fn nothing_is_copied_below_a_bind_mount_whose_source_is_missing() {
    let host = Host::new();
    let source = host.path("source");
    let run = format!(
        "container run --name job -v {}:/data busybox:1.35 true",
        source.display()
    );
    host.wharfie(&run).succeeds();
    fs::remove_dir(source).unwrap();
    assert_eq!(host.wharfie("container cp /etc/group job:/data/a").code, 1);
    host.wharfie("container cp /etc/group job:/tmp/a")
        .succeeds();
    host.wharfie("container rm job").succeeds();
}

/// Source: Docker Compose 5.5.1 on dockerd 20.10.
#[test]
fn a_created_container_has_the_mounts_of_volumes_from() {
    let host = Host::new();
    let file = format!(
        "services:
  db: {{image: busybox:1.35, {SLEEP}, volumes: ['data:/tmp']}}
  b: {{image: busybox:1.35, {SLEEP}, volumes_from: [db]}}
  a: {{image: busybox:1.35, {SLEEP}, volumes_from: [b]}}
volumes: {{data: }}"
    );
    host.compose("app", &file, "create").succeeds();
    host.wharfie("container cp /etc/group app-a-1:/tmp/copy")
        .succeeds();
    host.wharfie("container run --rm --volumes-from app-a-1 busybox:1.35 ls /tmp/copy")
        .succeeds();
    host.wharfie("-p app start").succeeds();
    host.exec("app", "db", "ls /tmp/copy").succeeds();
    host.wharfie("-p app down -v -t 0").succeeds();
}

/// Starts `app-db-1` with a config that covers the image's `/etc/group`.
fn up_with_config(host: &Host) {
    let file = format!(
        "services: {{db: {{image: busybox:1.35, {SLEEP}, configs: [{{source: c, target: /etc/group}}], \
         volumes: ['/etc/passwd:/bound:ro']}}}}\n\
         configs: {{c: {{content: 'config:x:1:'}}}}"
    );
    host.compose("app", &file, "up -d").succeeds();
}

/// Source: dockerd 20.10.
#[test]
fn an_export_has_the_files_below_mounts_instead_of_the_mounted_ones() {
    let host = Host::new();
    up_with_config(&host);
    host.exec("app", "db", "echo written >/own; rm /etc/passwd")
        .succeeds();
    let of_image = host
        .wharfie("container run --rm busybox:1.35 cat /etc/group")
        .stdout;
    let archive = host.path("export.tar").display().to_string();
    for command in ["start", "stop -t 0"] {
        host.wharfie(&format!("-p app {command}")).succeeds();
        host.wharfie(&format!("-p app export -o {archive} db"))
            .succeeds();
        let read = |name| host.shell(&format!("tar -xOf {archive} {name}"));
        assert_eq!(read("etc/group").stdout, of_image);
        assert_eq!(read("bound").stdout, "");
        assert_eq!(read("own").stdout, "written\n");
        assert_ne!(read("etc/passwd").code, 0);
    }
    host.wharfie("-p app down").succeeds();
}

#[test]
fn the_configs_of_a_stopped_container_are_neither_read_nor_written() {
    let host = Host::new();
    up_with_config(&host);
    host.wharfie("-p app stop -t 0").succeeds();
    for path in ["/etc/group", "/etc"] {
        host.wharfie(&format!("container cp app-db-1:{path} -"))
            .fails_with(1)
            .says("/etc/group is not available");
    }
    host.wharfie("container cp /etc/group app-db-1:/etc/group")
        .fails_with(1);
    host.wharfie("container cp /etc/group app-db-1:/etc/other")
        .succeeds();
    host.wharfie("container cp app-db-1:/etc/other -")
        .succeeds();
    host.wharfie("-p app down").succeeds();
}

#[test]
fn an_interrupted_commit_does_not_leave_the_container_paused() {
    let host = Host::new();
    up(&host, "");
    host.exec("app", "db", "yes | head -c 32000000 >/a")
        .succeeds();
    let mut commit = host.command(binary());
    let mut commit = commit
        .args(["container", "commit", "app-db-1"])
        .spawn()
        .unwrap();
    let state = || {
        host.wharfie("container inspect -f {{.State.Status}} app-db-1")
            .stdout
    };
    eventually("the commit has begun", || {
        let has_begun = state() == "paused\n" || commit.try_wait().unwrap().is_some();
        has_begun.then_some(()).ok_or_else(state)
    });
    // The commit may have finished already.
    let _ = kill(Pid::from_raw(commit.id().cast_signed()), Signal::SIGTERM);
    commit.wait().unwrap();
    eventually("the container runs", || {
        (state() == "running\n").then_some(()).ok_or_else(state)
    });
    host.wharfie("-p app down -v -t 0").succeeds();
}
