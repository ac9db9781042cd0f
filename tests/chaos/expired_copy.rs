//! A fault whose timing a schedule rarely hits: the lease of a backup expires during the copy.

use std::io::{self, Read as _};
use std::process::Stdio;

use crate::support::binary;
use crate::support::cluster::secs;
use crate::testbed::Testbed;

const FILE: &str = "
services:
  db: {image: 'app:1', entrypoint: sleep 1000000, command: [], init: true, volumes: ['data:/blobs']}
volumes: {data: }
";

#[test]
fn a_backup_fails_if_its_containers_have_started_meanwhile() {
    let testbed = Testbed::new(0);
    let host = testbed.cluster.host(0);
    host.compose("copy", FILE, "up -d").succeeds();
    let fill = "dd if=/dev/urandom of=/blobs/blob bs=1M count=32";
    host.exec("copy", "db", fill).succeeds();
    // The copy cannot finish until the archive is read.
    let mut backup = host.command(binary());
    backup.args(["volume", "backup", "copy_data", "-"]);
    let mut backup = backup.stdout(Stdio::piped()).spawn().unwrap();
    let mut archive = backup.stdout.take().unwrap();
    archive.read_exact(&mut [0; 4096]).unwrap();

    let mut hours = 0;
    (testbed.cluster).within(secs(40), "the container runs again", || {
        hours += 1;
        (0..3).for_each(|manager| testbed.clock(manager).set(hours * 3600));
        // Any change makes the leader look at the clock.
        host.wharfie(&format!("volume create other{hours}"));
        let ran = host.exec("copy", "db", "true");
        (ran.code == 0).then_some(()).ok_or_else(|| ran.to_string())
    });
    io::copy(&mut archive, &mut io::sink()).unwrap();
    assert!(!backup.wait().unwrap().success());
}
