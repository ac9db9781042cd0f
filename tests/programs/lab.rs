//! Hosts that are used for one cell after another, because importing images costs more than a cell.
//!
//! Like real machines, the hosts have different files at the same path, [`Lab::srv`]. Only the
//! manager imports images, and the workers fetch them from it.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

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
        let count = match hosts {
            Hosts::One => 1,
            Hosts::Several => 3,
        };
        let mut lab = Self {
            cluster: Cluster::hosts(count),
            imported: Vec::new(),
            directory: tempfile::tempdir().unwrap(),
        };
        for index in 0..count {
            // rclone's mount may be there when the power fails. `down` is checked separately.
            let mounts = format!("{}/", lab.srv().display());
            lab.cluster.host(index).may_change(Part::Mounts, &mounts);
            lab.start(index);
        }
        if hosts == Hosts::Several {
            lab.cluster.found(1);
        }
        lab
    }

    /// Kills everything on a host, including the shims and the DNS server.
    pub(crate) fn power_off(&mut self, index: usize) {
        let host = self.cluster.host(index);
        for process in host.processes() {
            if u64::from(process) != host.pid() {
                let _ = kill(Pid::from_raw(process.cast_signed()), Signal::SIGKILL);
            }
        }
        self.cluster.power_off(index);
    }

    pub(crate) fn power_on(&mut self, index: usize) {
        self.cluster.boot(index);
        self.start(index);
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

    /// Mounts a host's own files, as if they were on another disk, and starts its node.
    fn start(&mut self, index: usize) {
        let (own, srv) = (self.srv_of(index), self.srv());
        let (own, srv) = (own.display(), srv.display());
        let mount = format!(
            "mkdir -p {own} {srv} && mount --bind {own} {srv} \
             && mount --make-private {srv} && mount --make-shared {srv}"
        );
        self.cluster.host(index).shell(&mount).succeeds();
        self.cluster.start(index);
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
