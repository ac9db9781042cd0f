//! A volume is closed to the users of the host, and its troubles are no other volume's.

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
    // As an earlier release has left it.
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
