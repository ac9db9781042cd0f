//! Checks that truncated or missing node files cause no loss of data or of running containers.

use std::fs;

use crate::support::{Host, Ran, eventually};

const WEB: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: httpd -f -p 80 -h /data
    ports: [\"8080:80\"]
    volumes: [\"data:/data\", \"/own\"]
    restart: always
volumes: {data: }
";

/// Stops the node, truncates the files that match these patterns, and starts it again.
fn damage(host: &mut Host, patterns: &[&str]) {
    host.kill_agent();
    for pattern in patterns {
        let files = host.path(pattern).display().to_string();
        let cut =
            format!("set -e; for file in {files}; do test -s $file; truncate -s 20 $file; done");
        host.shell(&cut).succeeds();
    }
    host.start_agent();
}

fn pid(host: &Host) -> u32 {
    host.state("app-web-1").pid
}

#[track_caller]
fn serves(host: &Host) {
    eventually("it answers from its volume", || {
        match host.get("http://127.0.0.1:8080/index.html") {
            Ok(text) if text == "kept\n" => Ok(()),
            other => Err(format!("{other:?}\n{}", host.agent_log())),
        }
    });
    // The image's files exist, not just the ones that the kernel still has cached.
    let programs = host.exec("app", "web", "ls /bin | wc -l").succeeds();
    assert!(
        programs.stdout.trim().parse::<u32>().unwrap() > 50,
        "{programs}"
    );
}

#[test]
fn damaged_files_lose_neither_data_nor_running_containers() {
    let mut host = Host::new();
    host.compose("app", WEB, "up -d --wait").succeeds();
    host.exec(
        "app",
        "web",
        "echo kept > /data/index.html; echo mine > /own/file",
    )
    .succeeds();
    let before = pid(&host);
    damage(
        &mut host,
        &[
            "data/images/images.json*",
            "data/volumes/*/volume.json*",
            "data/containers/*/run.json",
            "run/*/state.json",
            "run/network/networks/*.json",
            "run/network/containers/*.json",
        ],
    );
    serves(&host);
    assert_eq!(pid(&host), before, "it runs on");
    host.compose("app", WEB, "up -d")
        .succeeds()
        .never_says("Recreated");

    // The files that describe how the container is created are rewritten when it is recreated.
    damage(
        &mut host,
        &[
            "data/containers/*/bundle.json",
            "data/containers/*/config.json",
        ],
    );
    serves(&host);
    assert_eq!(pid(&host), before, "it still runs on");
    host.wharfie("-p app restart -t 0").succeeds();
    serves(&host);
    assert_eq!(host.exec("app", "web", "cat /own/file").stdout, "mine\n");

    // Delete both the image list and its copy.
    host.kill_agent();
    for name in ["images.json", "images.json.copy"] {
        fs::remove_file(host.path("data/images").join(name)).unwrap();
    }
    host.start_agent();
    serves(&host);
    host.compose("app", WEB, "up -d --force-recreate")
        .succeeds();
    serves(&host);
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_container_outlives_the_names_of_its_image() {
    let mut host = Host::new();
    let ask = |host: &Host, method: &str, path: &str| -> Ran {
        let socket = host.path("run/wharfie.sock");
        host.shell(&format!(
            "curl -s --max-time 30 -X {method} --unix-socket {} 'http://node{path}'",
            socket.display()
        ))
    };
    host.compose("app", WEB, "up -d --wait").succeeds();
    host.exec("app", "web", "echo kept > /data/index.html")
        .succeeds();
    let id = host.inspect("app-web-1")["Image"]
        .as_str()
        .unwrap()
        .to_owned();
    // As in Docker, the last name can be removed only by force, and the image itself not at all.
    ask(&host, "POST", "/images/busybox:1.35/tag?repo=other&tag=1");
    ask(&host, "DELETE", "/images/busybox:1.35").says("Untagged");
    ask(&host, "DELETE", "/images/other:1").says("must force");
    ask(&host, "DELETE", "/images/other:1?force=1")
        .says("Untagged")
        .never_says("Deleted");
    ask(&host, "DELETE", &format!("/images/{id}?force=1")).says("cannot be forced");
    ask(&host, "POST", "/images/prune").says("\"ImagesDeleted\":null");
    host.kill_agent();
    host.start_agent();
    serves(&host);

    // The container exits on its own, and its policy restarts it.
    let before = pid(&host);
    host.shell(&format!("kill -9 {before}")).succeeds();
    eventually("it is there again", || {
        let now = pid(&host);
        let again = now != before && now != 0;
        again.then_some(()).ok_or(format!("{now}"))
    });
    serves(&host);

    // Nor does it matter that the name now refers to another image.
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["true"]"#]);
    host.wharfie("-p app restart -t 0").succeeds();
    assert_eq!(host.inspect("app-web-1")["Image"], id.as_str());
    host.kill_agent();
    host.start_agent();
    host.wharfie("-p app down -v").succeeds();
    host.leaves_nothing();
}
