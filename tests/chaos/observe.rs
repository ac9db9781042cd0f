//! Looks at the cluster: through the kernel for the truth, and through commands for what wharfie
//! says.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::check::{convergence, status};
use crate::clients::request;
use crate::history::{Container, Node, Reading, Snapshot, Status};
use crate::schedule::{HOSTS, MANAGERS};
use crate::stack::Service;
use crate::world::World;

/// Returns the running containers, sorted.
pub(crate) fn containers(world: &World) -> Vec<Container> {
    let testbed = world.testbed.read();
    let on_host = |host: usize| {
        let groups = testbed.containers(host).into_iter();
        groups.filter_map(move |(id, processes)| container(host, &id, &processes))
    };
    let mut containers: Vec<Container> = (0..HOSTS).flat_map(on_host).collect();
    containers.sort();
    containers
}

/// Returns the output of `node ls` on a host, if the command succeeds.
pub(crate) fn nodes(world: &World, host: usize) -> Option<Vec<Node>> {
    json_lines(world, host, "node ls")
}

/// Waits until the cluster has been at its goal for `steady`, and records the last snapshot.
pub(crate) fn converge(world: &World, steady: Duration) {
    let goal = world.goal();
    let take = || {
        let mut snapshot = snapshot(world, world.home);
        snapshot.goal = Some(goal.clone());
        for (service, host) in
            (Service::ALL.iter()).flat_map(|it| goal.members.iter().map(move |host| (*it, *host)))
        {
            let version = request(service, host, "").map(|response| response.version);
            let has_failed = version.is_err();
            snapshot.probes.insert((service, host), version);
            // A failed probe can take a whole timeout.
            if has_failed {
                break;
            }
        }
        snapshot
    };
    let mut good = None;
    world.persist(|| {
        let running = containers(world);
        // This test is much cheaper than a snapshot.
        if convergence::of_containers(&goal, &running).is_empty() {
            sleep(steady);
            good = Some(take()).filter(|it| it.containers == running && is_good(it));
        }
        good.is_some()
    });
    let last = good.unwrap_or_else(take);
    world.history.lock().snapshots.push(last);
}

/// Waits until a manager without a fault tells the truth, and records the last snapshot.
pub(crate) fn during_fault(world: &World, expects_failover: bool) {
    let spare = world.intent.lock().stack.spare;
    let faulty = world.faulty.lock().clone();
    let Some(manager) = (0..MANAGERS).find(|it| *it != spare && !faulty.contains(it)) else {
        return;
    };
    let goal = world.goal();
    let is_working = |host: &usize| goal.members.contains(host) && !faulty.contains(host);
    let managers = (0..MANAGERS).filter(|host| goal.members.contains(host));
    let has_quorum = (0..MANAGERS).filter(is_working).count() * 2 > managers.count();
    let start = world.now();
    loop {
        let snapshot = Snapshot {
            failover: (expects_failover && has_quorum).then_some(goal.replicas),
            ..snapshot(world, manager)
        };
        if is_good(&snapshot) || world.is_out_of_patience(start) {
            return world.history.lock().snapshots.push(snapshot);
        }
        sleep(Duration::from_secs(2));
    }
}

/// Records the contents of every store that runs. Returns an error if one cannot be read.
pub(crate) fn read_stores(world: &World) -> Result<(), String> {
    let running = containers(world).into_iter();
    for Container { service, host, .. } in running.filter(|it| it.service.is_store()) {
        let (start, mut response) = (world.now(), Err(String::new()));
        world.persist(|| {
            response = request(service, host, "read");
            response.is_ok()
        });
        let response = response.map_err(|error| format!("cannot read {service}: {error}"))?;
        let value = |line: &str| line.split_once(';')?.0.parse().ok();
        let reading = Reading {
            span: world.since(start),
            service,
            values: response.body.lines().filter_map(value).collect(),
        };
        world.history.lock().readings.push(reading);
    }
    Ok(())
}

/// Records the changes to the hosts' own mounts.
pub(crate) fn mounts(world: &World) {
    let testbed = world.testbed.read();
    for host in 0..HOSTS {
        let changes = testbed.changed_mounts(host, false).into_iter();
        (world.history.lock().leaks).extend(changes.map(|change| (host, change)));
    }
}

/// Waits until nothing is left of the stack, and records what is.
pub(crate) fn leftovers(world: &World) {
    let mut left = Vec::new();
    world.persist(|| {
        let on_host = |host| {
            leftovers_on(world, host)
                .into_iter()
                .map(move |it| (host, it))
        };
        left = (0..HOSTS).flat_map(on_host).collect();
        left.is_empty()
    });
    world.history.lock().leaks.extend(left);
}

fn leftovers_on(world: &World, host: usize) -> Vec<String> {
    let testbed = world.testbed.read();
    let mut left = testbed.changed_mounts(host, true);
    let cgroups = testbed.containers(host).into_iter();
    left.extend(cgroups.map(|(id, _)| format!("has the cgroup {id}")));
    for directory in ["data/containers", "data/volumes"] {
        let entries = fs::read_dir(testbed.path(host, directory)).into_iter();
        let names = entries.flatten().flatten().map(|entry| entry.file_name());
        // All containers share this layer.
        let names = names.filter(|name| name != "init-layer");
        left.extend(names.map(|name| format!("has {directory}/{}", name.display())));
    }
    // `leftovers` takes the disk for a mount of the node.
    let others = testbed.cluster.host(host).leftovers();
    let is_other = |line: &&str| *line != "mounts:" && !line.contains(" - ext4 ");
    left.extend(others.lines().filter(is_other).map(str::to_owned));
    left
}

fn is_good(snapshot: &Snapshot) -> bool {
    convergence::deviations(snapshot).is_empty() && status::untruths(snapshot).is_empty()
}

fn snapshot(world: &World, manager: usize) -> Snapshot {
    let status = || {
        Some(Status {
            ps: json_lines(world, manager, "ps --all")?,
            why: json_lines(world, manager, "why")?,
            nodes: nodes(world, manager)?,
        })
    };
    let faulty = world.faulty.lock().clone();
    Snapshot {
        at: world.now(),
        status: status(),
        containers: containers(world),
        faulty,
        ..Snapshot::default()
    }
}

/// Runs a command with JSON output. Returns `None` if it fails, or says that it may be out of date.
fn json_lines<T: DeserializeOwned>(world: &World, host: usize, line: &str) -> Option<Vec<T>> {
    let ran = world.query(host, &format!("{line} --format json"));
    let parse = |text| serde_json::from_str(text).unwrap_or_else(|it| panic!("{it}: {text}"));
    let is_current = ran.has_succeeded() && !ran.stderr.contains("quorum");
    is_current.then(|| ran.stdout.lines().map(parse).collect())
}

/// Describes a container by its oldest process, unless that is not yet the service's program.
fn container(host: usize, id: &str, processes: &[u32]) -> Option<Container> {
    let describe = |pid: &u32| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let started: u64 = stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()?;
        let environment = fs::read_to_string(format!("/proc/{pid}/environ")).ok()?;
        let variable = |name| environment.split('\0').find_map(|it| it.strip_prefix(name));
        let container = Container {
            service: Service::named(variable("SERVICE=")?)?,
            host,
            version: variable("VERSION=")?.parse().ok()?,
            id: id.get(..12)?.to_owned(),
            pid: *pid,
        };
        Some((started, container))
    };
    let oldest = processes.iter().filter_map(describe).min();
    oldest.map(|(_, container)| container)
}
