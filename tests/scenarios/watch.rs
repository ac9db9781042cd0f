//! Tests `watch`: local file changes are synced into the containers.

use std::fs;
use std::io::Write as _;
use std::process::{Child, Stdio};

use crate::support::{Host, binary, eventually};

const STACK: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    stop_grace_period: 1s
    command: sh -c 'echo begun >> /begun; exec sleep 1000000'
    develop:
      watch:
        - {path: ./src, action: sync, target: /app, ignore: ['*.tmp', build/], initial_sync: true}
        - {path: ./only, action: sync, target: /only, include: ['*.html']}
        - path: ./conf
          action: sync+exec
          target: /conf
          exec: {command: [sh, -c, 'echo $$WHO $$(id -u) $$(pwd) > /ran'], user: '7', working_dir: /tmp, privileged: true, environment: [WHO=reload]}
        - {path: ./main.cfg, action: sync+restart, target: /main.cfg}
        - {path: ./flag, action: restart}
";

/// Stops the command when the test ends.
struct Watching(Child);

impl Drop for Watching {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn inside(host: &Host, what: &str, line: &str, expected: &str) {
    eventually(what, || {
        let ran = host.exec("app", "web", line);
        match ran.stdout.trim_end() {
            it if it == expected => Ok(()),
            _ => Err(ran.to_string()),
        }
    });
}

#[test]
fn local_file_changes_are_synced_to_the_containers() {
    let host = Host::new();
    let file = host.project("app", STACK);
    let here = |name: &str| file.with_file_name(name);
    for directory in ["src", "only", "conf"] {
        fs::create_dir(here(directory)).unwrap();
    }
    fs::write(here("src/first"), "1").unwrap();
    fs::write(here("src/never.tmp"), "1").unwrap();
    fs::write(here("main.cfg"), "1").unwrap();
    fs::write(here("flag"), "1").unwrap();
    // `/ran` is written by a user who is not root.
    let mut command = host.command(binary());
    command.args(["-f", file.to_str().unwrap(), "watch"]);
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let mut watching = Watching(command.spawn().unwrap());
    let said = watching.0.stderr.take().unwrap();
    let mut said = std::io::BufRead::lines(std::io::BufReader::new(said));
    assert!(said.any(|line| line.unwrap() == "Watch enabled"));
    std::thread::spawn(move || said.for_each(drop));

    inside(&host, "what was there is copied", "ls /app", "first");
    inside(
        &host,
        "it may write",
        "touch /ran && chmod 666 /ran && echo ok",
        "ok",
    );
    fs::create_dir_all(here("src/deep/er")).unwrap();
    fs::create_dir_all(here("src/build")).unwrap();
    fs::write(here("src/deep/er/new"), "2").unwrap();
    fs::write(here("src/build/out"), "2").unwrap();
    inside(&host, "a new file is copied", "cat /app/deep/er/new", "2");
    fs::remove_file(here("src/first")).unwrap();
    inside(&host, "a removed file goes", "ls /app", "deep");
    fs::rename(here("src/deep"), here("aside")).unwrap();
    fs::write(here("src/deep"), "3").unwrap();
    inside(&host, "a file replaces a directory", "cat /app/deep", "3");
    fs::remove_file(here("src/deep")).unwrap();
    fs::rename(here("aside"), here("src/deep")).unwrap();
    inside(
        &host,
        "and the other way round",
        "cat /app/deep/er/new",
        "2",
    );
    fs::write(here("only/a.txt"), "").unwrap();
    fs::write(here("only/b.html"), "").unwrap();
    inside(
        &host,
        "only what is included is copied",
        "ls /only",
        "b.html",
    );
    fs::write(here("conf/x"), "").unwrap();
    inside(&host, "the command has run", "cat /ran", "reload 7 /tmp");
    // Truncating a file and writing it are two changes, and each may cause a restart.
    let replace = |name: &str| {
        fs::write(here("next"), "22").unwrap();
        fs::rename(here("next"), here(name)).unwrap();
    };
    replace("main.cfg");
    inside(
        &host,
        "it was copied and restarted",
        "cat /main.cfg /begun",
        "22begun\nbegun",
    );
    replace("flag");
    inside(
        &host,
        "it was restarted",
        "cat /begun",
        "begun\nbegun\nbegun",
    );
    drop(watching);
    host.compose("app", STACK, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn watch_starts_with_the_code_on_disk_and_the_app_can_write_to_synced_files() {
    let host = Host::new();
    let text = "services:
  web:
    build: {context: ., dockerfile_inline: \"FROM busybox:1.35\\nCOPY version /\\nUSER 1000:7\\n\"}
    command: sleep 1000000
    init: true
    develop: {watch: [{path: ./src, action: sync, target: /tmp/app, initial_sync: true}]}
";
    let file = host.project("app", text);
    // Docker Compose 5.5.1 follows a watched path that is a symbolic link.
    fs::create_dir_all(file.with_file_name("checkout/new")).unwrap();
    std::os::unix::fs::symlink("checkout", file.with_file_name("src")).unwrap();
    fs::write(file.with_file_name("src/new/file"), "").unwrap();
    fs::write(file.with_file_name("version"), "old").unwrap();
    host.compose("app", text, "build").succeeds();
    fs::write(file.with_file_name("version"), "edited").unwrap();
    let mut command = host.command(binary());
    command.args(["-f", file.to_str().unwrap(), "watch"]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let watching = Watching(command.spawn().unwrap());
    inside(&host, "the image was rebuilt", "cat /version", "edited");
    inside(
        &host,
        "the user owns the files and their new directories",
        "cd /tmp && echo $(stat -c %u:%g . app app/new app/new/file)",
        "0:0 1000:7 1000:7 1000:7",
    );
    drop(watching);
    host.compose("app", text, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn paths_that_cannot_be_watched_are_reported() {
    let host = Host::new();
    host.compose("app", "services: {web: {image: x}}", "up --watch")
        .fails_with(1)
        .says("no service is configured for watch");
    host.leaves_nothing();
}

#[test]
fn a_changed_source_is_built_and_its_container_replaced() {
    let host = Host::new();
    let text = "services:
  web:
    build: {context: ., dockerfile_inline: \"FROM busybox:1.35\\nCOPY src /src\\n\"}
    command: sleep 1000000
    init: true
    develop: {watch: [{path: ./src, action: rebuild}]}
";
    let file = host.project("app", text);
    fs::create_dir(file.with_file_name("src")).unwrap();
    fs::write(file.with_file_name("src/version"), "one").unwrap();
    host.compose("app", text, "up -d").succeeds();
    let mut command = host.command(binary());
    command.args(["-f", file.to_str().unwrap(), "watch"]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let watching = Watching(command.spawn().unwrap());
    inside(&host, "the first one runs", "cat /src/version", "one");
    // The file must change after the first scan.
    std::thread::sleep(std::time::Duration::from_secs(2));
    fs::write(file.with_file_name("src/version"), "second").unwrap();
    inside(&host, "the second one runs", "cat /src/version", "second");
    drop(watching);
    host.compose("app", text, "down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_mounted_file_is_not_copied_onto_itself() {
    let host = Host::new();
    let text = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000000
    volumes: ['./src/data:/app/data']
    develop: {watch: [{path: ./src, action: sync, target: /app, initial_sync: true}]}
";
    let file = host.project("app", text);
    let source = file.with_file_name("src");
    fs::create_dir_all(source.join("data")).unwrap();
    fs::write(source.join("main"), "copied").unwrap();
    let mut log = fs::File::create(source.join("data/log")).unwrap();
    let mut command = host.command(binary());
    command.args(["-f", file.to_str().unwrap(), "watch"]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let watching = Watching(command.spawn().unwrap());
    inside(&host, "other files are copied", "cat /app/main", "copied");
    log.write_all(b"kept").unwrap();
    assert_eq!(fs::read_to_string(source.join("data/log")).unwrap(), "kept");
    drop(watching);
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}
