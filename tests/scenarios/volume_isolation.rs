//! Checks that volumes are inaccessible to host users, and that one volume's problems do not affect
//! others.

use std::process::Stdio;

use crate::support::{Host, PATIENCE, binary};

fn stack(volume: &str) -> String {
    format!(
        "services:
  app:
    image: busybox:1.35
    init: true
    user: '1000'
    command: sleep 600
    volumes: ['data:/data']
volumes:
  data: {volume}
"
    )
}

#[test]
fn users_of_the_host_cannot_reach_the_files_of_containers() {
    let mut host = Host::bare();
    let (top, data) = (host.path(""), host.path("data"));
    let (top, data) = (top.display(), data.display());
    // An administrator has created the directories, and others may traverse them.
    host.shell(&format!(
        "chmod 755 {top} && mkdir -m 711 {data} {data}/volumes"
    ))
    .succeeds();
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);
    host.compose("app", &stack("{}"), "up -d --wait").succeeds();
    host.wharfie("-p app exec -T -u 0 app touch /data/marker")
        .succeeds();
    host.exec("app", "app", "cat /data/marker").succeeds();

    let as_nobody = "setpriv --reuid 65534 --regid 65534 --clear-groups";
    let files = host.shell(&format!("find {data} -name marker -o -name busybox"));
    assert!(files.stdout.lines().count() >= 2, "{files}");
    for file in files.stdout.lines() {
        host.shell(&format!("{as_nobody} stat {file}"))
            .fails_with(1)
            .says("Permission denied");
    }
    host.wharfie("-p app down -v").succeeds();
}

#[test]
fn a_volume_whose_server_does_not_respond_does_not_block_others() {
    let mut host = Host::bare();
    host.resolv_conf("nameserver 127.0.0.1\noptions timeout:30 attempts:5\n");
    let name_server = host.udp_socket("127.0.0.1:53");
    name_server.set_read_timeout(Some(PATIENCE)).unwrap();
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);

    let nfs = "{driver_opts: {type: nfs, o: 'addr=nas.example', device: ':/export'}}";
    let mut waiting = host
        .command(binary())
        .arg("-f")
        .arg(host.project("nfs", &stack(nfs)))
        .args(["up", "-d"])
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut query = [0; 512];
    // The node is resolving the server's name now.
    while !query.windows(3).any(|label| label == b"nas") {
        name_server.recv(&mut query).unwrap();
    }
    host.compose("plain", &stack("{}"), "up -d --wait")
        .succeeds();
    host.wharfie("-p plain down -v").succeeds();
    assert_eq!(waiting.try_wait().unwrap(), None);

    // The resolver's next query is refused, so that it gives up.
    drop(name_server);
    waiting.kill().unwrap();
    waiting.wait().unwrap();
}

#[test]
fn volumes_that_cannot_be_listed_are_an_error() {
    let host = Host::new();
    let (volumes, aside) = (host.path("data/volumes"), host.path("aside"));
    std::fs::rename(&volumes, &aside).unwrap();
    for command in ["volume ls", "volume prune -f", "system df"] {
        host.wharfie(command).fails_with(1).says("cannot read");
    }
    std::fs::rename(&aside, &volumes).unwrap();
}
