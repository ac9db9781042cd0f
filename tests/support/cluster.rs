//! Several test machines connected by a switch, and the faults that can be injected into them.
//!
//! ```text
//!   host 0          host 1          host 2         each: its own network, mount and UTS namespaces,
//! 10.77.0.1       10.77.0.2       10.77.0.3              own data root, own node
//!     │ cable0        │ cable0        │ cable0
//! ════╧═══════════════╧═══════════════╧════ switch (10.77.0.254, [`Cluster::switch`])
//! ```
//!
//! ```ignore
//! let mut cluster = Cluster::of(3, 0);                     // 3 managers that all answer
//! cluster.host(0).compose("app", FILE, "up -d").succeeds();
//! cluster.kill(1);                                         // the process; its containers go on
//! cluster.cut(0, 2, Direction::Both);                      // packets between these two are lost
//! cluster.within(secs(10), "somebody leads", || cluster.leader().ok_or("nobody".into()));
//! cluster.heal();
//! cluster.start(1);
//! ```
//!
//! | fault | methods |
//! |---|---|
//! | the node's process dies and restarts | [`Cluster::kill`], [`Cluster::start`] |
//! | the process freezes and resumes | [`Cluster::freeze`], [`Cluster::thaw`] |
//! | the machine loses power and reboots | [`Cluster::power_off`], [`Cluster::power_on`] |
//! | packets are lost in one or both directions | [`Cluster::cut`], [`Cluster::isolate`]; [`Cluster::heal`] |
//! | the cable is pulled | [`Cluster::unplug`], [`Cluster::plug`] |
//! | the link is slow | [`Cluster::slow_down`], [`Cluster::speed_up`] |
//! | the disk is full | [`Cluster::with_small_disks`]; [`Cluster::fill_disk`], [`Cluster::free_disk`] |
//!
//! Hosts are numbered from 0, and are named `node0`, `node1`, … Nothing here sleeps to wait for a
//! state: it polls with a timeout. Everything is cleaned up when the cluster is dropped, whatever
//! state it is in.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wharfie_cluster::identity::Store;
use wharfie_sys::encryption::NodeKey;

use super::{Host, Ran, eventually};

/// Which packets between two hosts are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Both,
    /// Only packets from the first host to the second.
    There,
}

/// The role of a joining node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Manager,
    Worker,
}

/// The address of the registry on the switch, if there is one. Every node accesses it in plaintext.
pub(crate) const REGISTRY: &str = "10.77.0.254:5000";

pub(crate) struct Cluster {
    /// Declared first, so that the nodes are dropped before the switch.
    hosts: Vec<Host>,
    switch: Host,
}

pub(crate) fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl Cluster {
    /// Creates hosts that can reach each other, without nodes.
    pub(crate) fn hosts(count: usize) -> Self {
        let switch = Host::bare();
        switch
            .shell(
                "ip link add switch type bridge forward_delay 0 && ip addr add 10.77.0.254/24 dev switch \
                 && ip link set switch up",
            )
            .succeeds();
        let mut cluster = Self {
            hosts: Vec::new(),
            switch,
        };
        for index in 0..count {
            cluster.hosts.push(Host::bare());
            cluster.connect(index);
        }
        cluster
    }

    /// Creates connected hosts, each with a standalone node.
    pub(crate) fn nodes(count: usize) -> Self {
        let mut cluster = Self::hosts(count);
        for host in &mut cluster.hosts {
            host.spawn_agent();
        }
        for host in &cluster.hosts {
            host.wait_for_agent();
        }
        cluster
    }

    /// Like [`Self::nodes`], but as machines from one cloud image: all are named `debian`, and none sees the
    /// processes of another. Killing such a node also kills its containers.
    pub(crate) fn clones(count: usize) -> Self {
        let mut cluster = Self::hosts(count);
        for host in &mut cluster.hosts {
            host.shell("hostname debian").succeeds();
            let (boot, program) = (host.path("boot"), &host.program);
            // The shell is the init process.
            let line = format!(
                r#"exec unshare --pid --kill-child --mount-proc sh -c '"$@" & wait' init {program} "$@""#
            );
            fs::write(&boot, format!("#!/bin/sh\n{line}\n")).unwrap();
            fs::set_permissions(&boot, fs::Permissions::from_mode(0o755)).unwrap();
            host.program = boot.display().to_string();
            host.start_agent();
            host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
        }
        cluster
    }

    /// Creates a cluster with this many managers and workers, in that order, all ready. Host 0
    /// initialized it, and every host has busybox.
    pub(crate) fn of(managers: usize, workers: usize) -> Self {
        let cluster = Self::nodes(managers + workers);
        for host in &cluster.hosts {
            host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
        }
        cluster.found(managers);
        cluster
    }

    /// Like [`Self::of`], but each node stores its data on its own small disk.
    pub(crate) fn with_small_disks(managers: usize, workers: usize) -> Self {
        let mut cluster = Self::hosts(managers + workers);
        for host in &mut cluster.hosts {
            host.mount_data_disk("24m");
            host.start_agent();
            host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
        }
        cluster.found(managers);
        cluster
    }

    /// Like [`Self::of`], but all nodes run another release.
    pub(crate) fn of_program(program: &str, managers: usize, workers: usize) -> Self {
        let mut cluster = Self::hosts(managers + workers);
        for host in &mut cluster.hosts {
            program.clone_into(&mut host.program);
            host.start_agent();
        }
        cluster.found(managers);
        cluster
    }

    /// Like [`Self::of`], but no host has an image.
    pub(crate) fn without_images(managers: usize, workers: usize) -> Self {
        let cluster = Self::nodes(managers + workers);
        cluster.found(managers);
        cluster
    }

    /// Forms one cluster from the nodes, with the first ones as managers.
    pub(crate) fn found(&self, managers: usize) {
        self.init(0);
        for index in 1..self.count() {
            let role = if index < managers {
                Role::Manager
            } else {
                Role::Worker
            };
            self.join(index, 0, role);
        }
        self.wait_until_ready();
    }

    pub(crate) fn host(&self, index: usize) -> &Host {
        &self.hosts[index]
    }

    pub(crate) fn host_mut(&mut self, index: usize) -> &mut Host {
        &mut self.hosts[index]
    }

    pub(crate) fn count(&self) -> usize {
        self.hosts.len()
    }

    /// Returns the switch, which is also a host without a node, and serves as an external client.
    pub(crate) fn switch(&self) -> &Host {
        &self.switch
    }

    pub(crate) fn address(&self, index: usize) -> String {
        format!("10.77.0.{}", index + 1)
    }

    pub(crate) fn name(&self, index: usize) -> String {
        format!("node{index}")
    }

    /// Plugs a host into the switch, and names it.
    fn connect(&self, index: usize) {
        let host = &self.hosts[index];
        // The cable of a machine that lost power is removed with its namespace, a little later.
        self.switch
            .shell(&format!(
                "ip link del port{index} 2>/dev/null; ip link add port{index} type veth peer name cable0 netns {} \
                 && ip link set port{index} master switch up",
                host.anchor.id()
            ))
            .succeeds();
        host.shell(&format!(
            "hostname {} && ip addr add {}/24 dev cable0 && ip link set cable0 up \
             && ip route add default via 10.77.0.254",
            self.name(index),
            self.address(index)
        ))
        .succeeds();
    }

    // ---- membership

    pub(crate) fn init(&self, index: usize) -> Ran {
        let address = self.address(index);
        self.hosts[index]
            .wharfie(&format!("cluster init --advertise-addr {address}"))
            .succeeds()
    }

    /// Joins a host to the cluster of the given manager.
    pub(crate) fn join(&self, index: usize, manager: usize, role: Role) -> Ran {
        self.join_from(index, &self.address(index), manager, role)
    }

    /// Like [`Self::join`], but for a host with another address.
    pub(crate) fn join_from(&self, index: usize, own: &str, manager: usize, role: Role) -> Ran {
        let word = match role {
            Role::Manager => "manager",
            Role::Worker => "worker",
        };
        let token = self.hosts[manager]
            .wharfie(&format!("cluster join-token -q {word}"))
            .succeeds()
            .stdout;
        let other = self.address(manager);
        let token = token.trim();
        self.hosts[index]
            .wharfie(&format!(
                "join --advertise-addr {own} --token {token} {other}:2377"
            ))
            .succeeds()
    }

    /// Waits until the first host sees every node as ready, and every manager as a voter.
    #[track_caller]
    pub(crate) fn wait_until_ready(&self) {
        self.within(secs(60), "every node is ready", || {
            let nodes = self.nodes_seen_by(0)?;
            let ready = nodes.iter().filter(|node| node.status == "Ready").count();
            let settled =
                |node: &SeenNode| matches!(node.manager.as_str(), "" | "Leader" | "Reachable");
            let leads = nodes.iter().any(|node| node.manager == "Leader");
            // A manager that is still catching up does not vote, so losing the others would lose
            // the cluster.
            if ready == self.hosts.len() && leads && nodes.iter().all(settled) {
                return Ok(());
            }
            Err(format!("{nodes:?}"))
        });
    }

    /// Returns `node ls` as shown by one host.
    pub(crate) fn nodes_seen_by(&self, index: usize) -> Result<Vec<SeenNode>, String> {
        let ran = self.hosts[index].wharfie("node ls --format json");
        if ran.code != 0 {
            return Err(ran.to_string());
        }
        Ok(ran.stdout.lines().filter_map(SeenNode::read).collect())
    }

    /// Returns the leader's host, according to the first manager that responds.
    pub(crate) fn leader(&self) -> Option<usize> {
        (0..self.hosts.len())
            .filter(|index| self.hosts[*index].agent.is_some())
            .find_map(|index| self.leader_seen_by(index))
    }

    /// Returns the leader's host, according to one manager.
    pub(crate) fn leader_seen_by(&self, index: usize) -> Option<usize> {
        let nodes = self.nodes_seen_by(index).ok()?;
        let leader = nodes.into_iter().find(|node| node.manager == "Leader")?;
        leader.hostname.strip_prefix("node")?.parse().ok()
    }

    /// Retries until the check succeeds or the timeout expires. Returns the result and how long it
    /// took, to a twentieth. Most checks start a process, so a long wait polls less often.
    #[track_caller]
    pub(crate) fn within<T>(
        &self,
        bound: Duration,
        what: &str,
        mut check: impl FnMut() -> Result<T, String>,
    ) -> (T, Duration) {
        let begun = Instant::now();
        let [shortest, longest] = [20, 500].map(Duration::from_millis);
        loop {
            match check() {
                Ok(value) => return (value, begun.elapsed()),
                Err(why) if begun.elapsed() > bound => {
                    panic!("{what}: not within {bound:?}\n{why}")
                }
                Err(_) => std::thread::sleep((begun.elapsed() / 20).clamp(shortest, longest)),
            }
        }
    }

    // ---- what can happen to a node's process

    /// Kills the node's process; its containers keep running.
    pub(crate) fn kill(&mut self, index: usize) {
        self.hosts[index].kill_agent();
    }

    pub(crate) fn start(&mut self, index: usize) {
        self.hosts[index].start_agent();
    }

    /// Freezes the node's process, as on an overloaded or suspended machine.
    pub(crate) fn freeze(&self, index: usize) {
        self.signal(index, Signal::SIGSTOP);
    }

    pub(crate) fn thaw(&self, index: usize) {
        self.signal(index, Signal::SIGCONT);
    }

    fn signal(&self, index: usize, signal: Signal) {
        let pid = i32::try_from(self.hosts[index].agent_pid()).expect("a process id");
        kill(Pid::from_raw(pid), signal).expect("it runs");
    }

    // ---- what can happen to a machine

    /// Kills everything on the machine immediately. Anything that is not on disk is lost.
    pub(crate) fn power_off(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.kill_agent();
        host.kill_containers();
        host.machine.power_off();
        let _ = host.anchor.kill();
        let _ = host.anchor.wait();
        let _ = fs::remove_dir_all(host.path("run"));
    }

    /// Boots the machine and its node.
    pub(crate) fn power_on(&mut self, index: usize) {
        self.boot(index);
        self.hosts[index].start_agent();
    }

    /// Boots the machine without its node.
    pub(crate) fn boot(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.anchor = host.machine.boot().expect("the namespaces can be made");
        self.connect(index);
    }

    /// Fills a disk from [`Self::with_small_disks`], so that only reserved space can still be
    /// written.
    pub(crate) fn fill_disk(&self, index: usize) {
        let filler = self.hosts[index].path("data/filler");
        let fill = format!("dd if=/dev/zero of={} bs=64k; true", filler.display());
        self.hosts[index].shell(&fill).succeeds();
    }

    pub(crate) fn free_disk(&self, index: usize) {
        let filler = self.hosts[index].path("data/filler");
        let free = format!("rm {}", filler.display());
        self.hosts[index].shell(&free).succeeds();
    }

    /// Returns a container's pid as shown by its host's own API, or `None` while it has no process.
    pub(crate) fn pid_of(&self, host: usize, container: &str) -> Option<u64> {
        let socket = self.hosts[host].path("run/wharfie.sock");
        let ran = self.hosts[host].shell(&format!(
            "curl -sf --max-time 5 --unix-socket {} http://node/containers/{container}/json",
            socket.display()
        ));
        let state: serde_json::Value = serde_json::from_str(&ran.stdout).ok()?;
        state["State"]["Pid"].as_u64().filter(|pid| *pid > 0)
    }

    // ---- what can happen to the network

    /// Silently drops packets from one host to another from now on.
    pub(crate) fn cut(&self, from: usize, to: usize, direction: Direction) {
        self.lose(from, to);
        if direction == Direction::Both {
            self.lose(to, from);
        }
    }

    /// Partitions the hosts into two sides that cannot reach each other.
    pub(crate) fn split(&self, one: &[usize], other: &[usize]) {
        for from in one {
            for to in other {
                self.cut(*from, *to, Direction::Both);
            }
        }
    }

    /// Drops packets between a host and all others.
    pub(crate) fn isolate(&self, index: usize) {
        for other in (0..self.hosts.len()).filter(|other| *other != index) {
            self.cut(index, other, Direction::Both);
        }
    }

    /// Stops dropping packets. Unplugged cables stay unplugged.
    pub(crate) fn heal(&self) {
        for host in &self.hosts {
            host.shell("nft delete table inet faults 2>/dev/null || true");
        }
    }

    /// Unplugs a host's cable; the host sees the link go down.
    pub(crate) fn unplug(&self, index: usize) {
        self.switch
            .shell(&format!("ip link set port{index} down"))
            .succeeds();
    }

    pub(crate) fn plug(&self, index: usize) {
        self.switch
            .shell(&format!("ip link set port{index} up"))
            .succeeds();
    }

    /// Limits a host's link to this many kilobits per second in each direction, queuing the excess
    /// (tc-tbf(8)).
    pub(crate) fn slow_down(&self, index: usize, kilobits: u32) {
        let shape = |link: &str| {
            format!("tc qdisc replace dev {link} root tbf rate {kilobits}kbit burst 4kb latency 2s")
        };
        self.hosts[index].shell(&shape("cable0")).succeeds();
        self.switch
            .shell(&shape(&format!("port{index}")))
            .succeeds();
    }

    /// Returns the bytes that each host has received and sent while `action` ran.
    pub(crate) fn traffic(&self, action: impl FnOnce()) -> Vec<(u64, u64)> {
        let read = |host: &Host| {
            let table = fs::read_to_string(format!("/proc/{}/net/dev", host.pid())).unwrap();
            let fields = Vec::from_iter(table.split_once("cable0:").unwrap().1.split_whitespace());
            [0, 8].map(|index| fields[index].parse::<u64>().unwrap())
        };
        let before = Vec::from_iter(self.hosts.iter().map(read));
        action();
        let both = self.hosts.iter().map(read).zip(before);
        both.map(|(after, before)| (after[0] - before[0], after[1] - before[1]))
            .collect()
    }

    pub(crate) fn speed_up(&self, index: usize) {
        self.hosts[index]
            .shell("tc qdisc del dev cable0 root")
            .succeeds();
        self.switch
            .shell(&format!("tc qdisc del dev port{index} root"))
            .succeeds();
    }

    /// Drops packets before anything on the receiver sees them, including its own rules.
    fn lose(&self, from: usize, to: usize) {
        self.hosts[to]
            .shell(&format!(
                "nft 'add table inet faults; \
                 add chain inet faults lose {{ type filter hook prerouting priority -500; }}; \
                 add rule inet faults lose ip saddr {} drop'",
                self.address(from)
            ))
            .succeeds();
    }
}

/// A line of `node ls`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SeenNode {
    pub(crate) hostname: String,
    /// `Ready`, `Down`, …
    pub(crate) status: String,
    pub(crate) availability: String,
    /// `Leader`, `Reachable`, `Unreachable`; empty for a worker.
    pub(crate) manager: String,
}

impl SeenNode {
    fn read(line: &str) -> Option<Self> {
        let node: serde_json::Value = serde_json::from_str(line).ok()?;
        let field = |name: &str| Some(node[name].as_str()?.to_owned());
        Some(Self {
            hostname: field("Hostname")?,
            status: field("Status")?,
            availability: field("Availability")?,
            manager: field("ManagerStatus")?,
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for host in &mut self.hosts {
            // A node that is frozen, or has lost its cluster, removes nothing.
            host.kill_agent();
            host.kill_containers();
        }
    }
}

impl Host {
    /// Decrypts the node's certificate and key, as somebody with root access to its host could. Returns their file.
    pub(crate) fn export_identity(&self) -> PathBuf {
        let (data, file) = (self.path("data"), self.path("node.pem"));
        let key = NodeKey::open(&data, |_| true).unwrap();
        let identity = Store::new(&data, &key).unwrap().identity().unwrap();
        let credentials = identity.unwrap().credentials;
        fs::write(&file, credentials.certificate + &credentials.private_key).unwrap();
        file
    }

    /// Kills every process of every container, whatever state the node is in, and removes their
    /// cgroups.
    fn kill_containers(&mut self) {
        let groups = || {
            fs::read_dir("/sys/fs/cgroup")
                .into_iter()
                .flatten()
                .flatten()
        };
        let ids = self.containers();
        let held = |id: &str| {
            groups()
                .map(move |group| group.path())
                .chain([Path::new("/sys/fs/cgroup").to_owned()])
                .map(|group| group.join("wharfie").join(id))
                .filter(|group| group.exists())
                .collect::<Vec<_>>()
        };
        eventually("the containers have ended", || {
            // The shims come first, so that they record no exit.
            let mut left: Vec<i32> = self.shim_pids();
            for group in ids.iter().flat_map(|id| held(id)) {
                let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
                left.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
                if text.is_empty() {
                    let _ = fs::remove_dir(&group);
                }
            }
            for pid in &left {
                let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
            }
            // With cgroup v1, a frozen process dies only when it is thawed.
            for group in ids.iter().flat_map(|id| held(id)) {
                let _ = fs::write(group.join("freezer.state"), "THAWED");
            }
            if left.is_empty() {
                Ok(())
            } else {
                Err(format!("{left:?}"))
            }
        });
    }

    fn shim_pids(&self) -> Vec<i32> {
        let pid = |line: &str| line.split(' ').next()?.parse().ok();
        self.shims().lines().filter_map(pid).collect()
    }
}
