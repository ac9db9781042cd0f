//! Hosts that are used for one cell after another, because importing images costs more than a cell.
//!
//! Like real machines, the hosts have shared mounts, and each has its own files at [`Lab::srv`].
//! Only the manager imports images. The workers fetch them from it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::support::cluster::Cluster;
use crate::support::machine::Part;
use crate::support::{Host, binary, finish, root};
use crate::table::Hosts;

/// The images that `examples/images.sh` makes. The others are in `tests/programs/images.sh`.
const EXAMPLES: [&str; 5] = ["busybox", "nginx", "redis", "postgres", "python"];

pub(crate) struct Lab {
    /// Declared first, so that the hosts are dropped before their files.
    pub(crate) cluster: Cluster,
    imported: Vec<&'static str>,
    directory: tempfile::TempDir,
}

impl Lab {
    pub(crate) fn new(hosts: Hosts) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().display();
        // The hosts start this script instead of the node, so that the mounts return after a boot.
        let script = format!(
            "#!/bin/sh -e
if ! mountpoint -q {path}/srv; then
    mkdir -p {path}/srv {path}/$(hostname)
    mount --bind {path}/$(hostname) {path}/srv
    mount --make-private {path}/srv
    mount --make-shared {path}/srv
fi
exec {} \"$@\"
",
            binary()
        );
        let boot = directory.path().join("boot");
        fs::write(&boot, script).unwrap();
        fs::set_permissions(&boot, fs::Permissions::from_mode(0o755)).unwrap();
        let workers = match hosts {
            Hosts::One => 0,
            Hosts::Several => 2,
        };
        let cluster = Cluster::of_program(boot.to_str().unwrap(), 1, workers);
        for index in 0..cluster.count() {
            // Each trial compares these mounts itself: see `mount_points`.
            (cluster.host(index)).may_change(Part::Mounts, &format!("{path}/srv"));
        }
        Self {
            cluster,
            imported: Vec::new(),
            directory,
        }
    }

    pub(crate) fn manager(&self) -> &Host {
        self.cluster.host(0)
    }

    /// Returns the path at which each host has its own directory.
    pub(crate) fn srv(&self) -> PathBuf {
        self.directory.path().join("srv")
    }

    /// Returns where the test finds the files that a host has at [`Self::srv`].
    pub(crate) fn srv_of(&self, host: usize) -> PathBuf {
        self.directory.path().join(self.cluster.name(host))
    }

    /// Makes the image if necessary, and imports it unless the manager has it.
    pub(crate) fn import(&mut self, image: &'static str) {
        if self.imported.contains(&image) {
            return;
        }
        let script = if EXAMPLES.contains(&image) {
            root().join("examples/images.sh")
        } else {
            root().join("tests/programs/images.sh")
        };
        make(&script, image);
        let mut import = self.manager().command(script.to_str().unwrap());
        finish(import.arg(image).env("WHARFIE", binary()), image).succeeds();
        self.imported.push(image);
    }

    /// Returns the mount points of every host.
    pub(crate) fn mount_points(&self) -> Vec<String> {
        let of_host = |index| {
            let pid = self.cluster.host(index).pid();
            let table = fs::read_to_string(format!("/proc/{pid}/mountinfo")).unwrap();
            let point = |line: &str| format!("node{index}:{}", line.split(' ').nth(4).unwrap());
            table.lines().map(point).collect::<Vec<_>>()
        };
        let mut points: Vec<String> = (0..self.cluster.count()).flat_map(of_host).collect();
        points.sort();
        points
    }
}

/// Runs outside the hosts, which cannot reach Debian's mirrors.
fn make(script: &Path, image: &str) {
    let folder = root().join("target/images");
    fs::create_dir_all(&folder).unwrap();
    let mut make = std::process::Command::new("flock");
    make.arg(folder.join("lock")).arg(script).arg(image);
    finish(make.env("WHARFIE_IMPORT", "no"), image).succeeds();
}
