//! Five hosts that share as little as namespaces allow.
//!
//! Beyond the namespaces of a [`Cluster`], each host has its own disk, cgroups, wall clock and boot
//! ID. Its mounts are shared, as under systemd, but have no peers outside the host. The project
//! directory has the same path everywhere, and only one host has files in it.

mod cgroups;
mod clock;
mod disk;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use self::cgroups::Cgroups;
use self::clock::Clock;
use self::disk::Disk;
use crate::schedule::{HOSTS, MANAGERS};
use crate::stack::{IMAGE, IMAGE_WITH_VOLUME};
use crate::support::cluster::Cluster;
use crate::support::{binary, eventually, image};

pub(crate) struct Testbed {
    pub(crate) cluster: Cluster,
    machines: Vec<Machine>,
    /// The project directory.
    pub(crate) project: PathBuf,
}

struct Machine {
    disk: Disk,
    cgroups: Cgroups,
    clock: Clock,
    /// The mounts after the last boot.
    mounts: BTreeSet<String>,
}

impl Testbed {
    /// Creates the cluster. Only `home` has the project's files and images.
    pub(crate) fn new(home: usize) -> Self {
        let cluster = Cluster::hosts(HOSTS);
        let switch = cluster.switch();
        let (project, disks) = (switch.path("app"), switch.path("disks"));
        // The disks are in memory, so that other programs' I/O cannot stall a node.
        let (app, memory) = (project.display(), disks.display());
        (switch.shell(&format!(
            "mkdir {app} {memory} && mount -t tmpfs disks {memory}"
        )))
        .succeeds();
        let library = Clock::library(switch);
        let run = project.parent().unwrap().file_name().unwrap().display();
        let machine = |index: usize| Machine {
            disk: Disk::new(switch, &disks.join(index.to_string())),
            cgroups: Cgroups::new(format!("wharfie-chaos{run}-{index}")),
            clock: Clock::new(cluster.host(index), &library),
            mounts: BTreeSet::new(),
        };
        let machines = (0..HOSTS).map(machine).collect();
        let mut testbed = Self {
            cluster,
            machines,
            project,
        };
        let program = std::env::var("WHARFIE_CHAOS_PREVIOUS").unwrap_or(binary().to_owned());
        for index in 0..HOSTS {
            program.clone_into(&mut testbed.cluster.host_mut(index).program);
            testbed.start(index);
        }
        testbed.assert_that_clocks_work();
        testbed.cluster.found(MANAGERS);
        testbed.create_project(home);
        testbed
    }

    /// Mounts the file systems of a host that has just booted, and starts its node.
    fn start(&mut self, index: usize) {
        let (host, machine) = (self.cluster.host(index), &self.machines[index]);
        let (directory, project) = (host.path(""), self.project.display());
        let script = [
            // A shared mount cannot be moved, and its bind mounts would be its peers.
            "mount --make-rprivate /".to_owned(),
            format!("cd {} && mkdir -p disk data scratch", directory.display()),
            format!("mount {} disk", machine.disk.device),
            "mkdir -p disk/data disk/app/device && sync -f disk".to_owned(),
            format!("mount --bind disk/data data && mount --bind disk/app {project}"),
            machine.cgroups.mount_command(&host.path("scratch")),
            "cat /proc/sys/kernel/random/uuid >boot_id".to_owned(),
            "mount --bind boot_id /proc/sys/kernel/random/boot_id".to_owned(),
            machine.clock.mount_command(),
            "mount --make-rshared /".to_owned(),
        ];
        host.shell(&script.join(" && ")).succeeds();
        self.machines[index].mounts = self.mounts(index);
        self.cluster.start(index);
    }

    fn assert_that_clocks_work(&self) {
        const YEAR: u64 = 366 * 86_400;
        let host = self.cluster.host(0);
        self.clock(0).set(YEAR.cast_signed());
        let said = host.run("date", &["+%s"]).succeeds().stdout;
        self.clock(0).set(0);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        assert!(said.trim().parse::<u64>().unwrap() > now.as_secs() + YEAR / 2);
        let maps = fs::read_to_string(format!("/proc/{}/maps", host.agent_pid())).unwrap();
        assert!(
            maps.contains("clock-offset"),
            "wharfie is linked statically"
        );
    }

    fn create_project(&self, home: usize) {
        let host = self.cluster.host(home);
        let (directory, project) = (host.path(""), self.project.display());
        fs::write(host.path("app.sh"), include_str!("app.sh")).unwrap();
        fs::copy(image("busybox"), host.path("app.tar")).unwrap();
        let script = format!(
            "cd {} && install -D app.sh www/cgi-bin/app && tar -rf app.tar ./www \
             && cd {project} && mkdir conf && echo on >conf/setting && sync -f .",
            directory.display()
        );
        host.shell(&script).succeeds();
        let tar = host.path("app.tar").display().to_string();
        (host.wharfie_with(&["image", "import", &tar, IMAGE])).succeeds();
        let change = "--change=VOLUME /data";
        (host.wharfie_with(&["image", "import", change, &tar, IMAGE_WITH_VOLUME])).succeeds();
    }

    pub(crate) fn clock(&self, index: usize) -> &Clock {
        &self.machines[index].clock
    }

    /// Returns the ID and the processes of each container that has a cgroup on a host.
    pub(crate) fn containers(&self, index: usize) -> Vec<(String, Vec<u32>)> {
        self.machines[index].cgroups.containers()
    }

    /// Returns the path through which the test reaches a file in a host's own directory.
    pub(crate) fn path(&self, index: usize, name: &str) -> PathBuf {
        let host = self.cluster.host(index);
        let root = PathBuf::from(format!("/proc/{}/root", host.pid()));
        root.join(host.path(name).strip_prefix("/").unwrap())
    }

    /// Turns a host off. No process and no peer is notified, and unsynced data is lost.
    pub(crate) fn power_off(&mut self, index: usize) {
        self.cluster.unplug(index);
        // A process that exits can unmount an overlay, which syncs the disk.
        signal(&self.processes(index), Signal::SIGSTOP);
        (self.machines[index].disk).cut_power(&self.path(index, "disk"));
        self.kill_processes(index);
        self.cluster.power_off(index);
        self.machines[index].cgroups.clear();
    }

    pub(crate) fn power_on(&mut self, index: usize) {
        self.machines[index].disk.wait_until_unmounted();
        self.cluster.boot(index);
        self.start(index);
    }

    pub(crate) fn fill_disk(&self, index: usize) {
        let filler = self.cluster.host(index).path("disk/filler");
        let fill = format!(
            "fallocate -l 1G {0}; dd if=/dev/zero of={0} bs=4k oflag=append conv=notrunc; test -s {0}",
            filler.display()
        );
        self.cluster.host(index).shell(&fill).succeeds();
    }

    pub(crate) fn free_disk(&self, index: usize) {
        let host = self.cluster.host(index);
        let filler = host.path("disk/filler").display().to_string();
        (host.shell(&format!("rm {filler} && sync -f {0:?}", host.path("disk")))).succeeds();
    }

    pub(crate) fn kill_containers(&self, index: usize) {
        for (_, processes) in self.containers(index) {
            signal(&processes, Signal::SIGKILL);
        }
    }

    /// Stops a node as `systemctl restart` does, and starts the binary under test.
    pub(crate) fn upgrade(&mut self, index: usize) {
        let pid = self.cluster.host(index).agent_pid();
        signal(&[pid], Signal::SIGTERM);
        eventually("the node exits", || {
            if has_exited(pid) {
                Ok(())
            } else {
                Err(format!("node{index}"))
            }
        });
        self.cluster.kill(index);
        binary().clone_into(&mut self.cluster.host_mut(index).program);
        self.cluster.start(index);
    }

    /// Describes how a host's mounts differ from those after its boot. Mounts below the node's own
    /// directories count only if `includes_node` is set.
    pub(crate) fn changed_mounts(&self, index: usize, includes_node: bool) -> Vec<String> {
        let host = self.cluster.host(index);
        let point = |mount: &str| PathBuf::from(mount.split(' ').next().unwrap());
        let is_below = |mount: &str, root: PathBuf| point(mount).starts_with(root);
        let is_of_node =
            |it: &str| is_below(it, host.path("data")) || is_below(it, host.path("run"));
        let (before, now) = (&self.machines[index].mounts, self.mounts(index));
        // The host has copies of other programs' mounts, which vanish with their mount points.
        let gone = before.difference(&now).filter(|it| point(it).exists());
        let new = (now.difference(before)).filter(|it| includes_node || !is_of_node(it));
        let gone = gone.map(|it| format!("lost the mount {it}"));
        (gone.chain(new.map(|it| format!("has the new mount {it}")))).collect()
    }

    /// Returns the mount point, the ID, the options and the propagation of each mount.
    fn mounts(&self, index: usize) -> BTreeSet<String> {
        let pid = self.cluster.host(index).pid();
        let table = fs::read_to_string(format!("/proc/{pid}/mountinfo")).unwrap_or_default();
        let describe = |line: &str| {
            let fields: Vec<&str> = line.split(' ').take_while(|it| *it != "-").collect();
            format!("{} ({} {})", fields[4], fields[0], fields[5..].join(" "))
        };
        table.lines().map(describe).collect()
    }

    /// Returns all processes of a host, except the one that holds its namespaces.
    fn processes(&self, index: usize) -> Vec<u32> {
        let host = self.cluster.host(index);
        let mut processes = host.processes();
        processes.retain(|pid| u64::from(*pid) != host.pid());
        processes.extend(self.machines[index].cgroups.processes());
        processes
    }

    fn kill_processes(&self, index: usize) {
        eventually("the processes have ended", || {
            let left = self.processes(index);
            signal(&left, Signal::SIGKILL);
            self.machines[index].cgroups.thaw();
            left.is_empty().then_some(()).ok_or(format!("{left:?}"))
        });
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        for index in 0..HOSTS {
            self.kill_processes(index);
        }
    }
}

fn signal(processes: &[u32], signal: Signal) {
    for pid in processes {
        // The process may have exited meanwhile.
        let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
    }
}

/// Returns whether a child process has exited, without reaping it.
pub(crate) fn has_exited(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"));
    stat.map_or(true, |stat| stat.contains(") Z "))
}
