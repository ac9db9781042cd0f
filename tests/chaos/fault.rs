//! Injects faults into the hosts, and repairs them.

use std::collections::BTreeSet;

use crate::history::Container;
use crate::observe;
use crate::schedule::{Fault, FaultKind, HOSTS, Target};
use crate::stack::Service;
use crate::support::cluster::Direction;
use crate::testbed::Testbed;
use crate::world::World;

/// A fault on a particular host.
pub(crate) type Strike = (FaultKind, usize);

/// Chooses the hosts for the faults. A host gets at most one fault.
pub(crate) fn aim(world: &World, faults: &[Fault], running: &[Container]) -> Vec<Strike> {
    let mut strikes: Vec<Strike> = Vec::new();
    for Fault { kind, target } in faults {
        let hosts: Vec<usize> = match target {
            Target::Host(host) => vec![*host],
            Target::Leader => vec![leader(world).unwrap_or(world.home)],
            Target::HostOf(service) => {
                let own = running.iter().filter(|it| it.service == *service);
                own.map(|container| container.host).collect()
            }
            Target::Everyone => (0..HOSTS).collect(),
        };
        for host in hosts {
            if strikes.iter().all(|(_, other)| *other != host) {
                strikes.push((*kind, host));
            }
        }
    }
    strikes
}

/// Returns the services whose containers the faults kill.
pub(crate) fn touches(strikes: &[Strike], before: &[Container]) -> BTreeSet<Service> {
    let is_lethal = |kind| matches!(kind, FaultKind::KillContainers | FaultKind::PowerOff);
    let is_struck = |host| strikes.iter().any(|it| is_lethal(it.0) && it.1 == host);
    let struck = before.iter().filter(|container| is_struck(container.host));
    struck.map(|container| container.service).collect()
}

/// Returns whether the cluster loses exactly one node, which it must replace if it has a quorum.
pub(crate) fn calls_for_failover(strikes: &[Strike]) -> bool {
    use FaultKind::{Deafen, Isolate, KillNode, Mute, PauseNode, PowerOff, Unplug};
    matches!(
        strikes,
        [(
            Isolate | Mute | Deafen | Unplug | KillNode | PauseNode | PowerOff,
            _
        )]
    )
}

pub(crate) fn inject(world: &World, strikes: &[Strike]) {
    *world.faulty.lock() = strikes.iter().flat_map(affected).collect();
    for (kind, host) in strikes {
        inject_one(&mut world.testbed.write(), *kind, *host);
        world.note(format!("fault: {kind:?} on node{host}"));
    }
}

pub(crate) fn repair(world: &World, strikes: &[Strike]) {
    for (kind, host) in strikes.iter().rev() {
        repair_one(&mut world.testbed.write(), *kind, *host);
        world.note(format!("repaired: {kind:?} on node{host}"));
    }
    world.faulty.lock().clear();
}

fn leader(world: &World) -> Option<usize> {
    let nodes = observe::nodes(world, world.home)?;
    let leader = nodes.iter().find(|it| it.manager_status == "Leader")?;
    leader.hostname.strip_prefix("node")?.parse().ok()
}

fn affected((kind, host): &Strike) -> BTreeSet<usize> {
    match kind {
        FaultKind::SplitWith(other) | FaultKind::CutFrom(other) => {
            [*host, partner(*host, *other)].into()
        }
        _ => [*host].into(),
    }
}

/// Returns the second host of a fault, which must differ from the first.
fn partner(host: usize, other: usize) -> usize {
    if other == host {
        (host + 1) % HOSTS
    } else {
        other
    }
}

fn inject_one(testbed: &mut Testbed, kind: FaultKind, host: usize) {
    let cluster = &mut testbed.cluster;
    let side: Vec<usize> = affected(&(kind, host)).into_iter().collect();
    let others: Vec<usize> = (0..HOSTS).filter(|it| !side.contains(it)).collect();
    match kind {
        FaultKind::Isolate | FaultKind::SplitWith(_) => cluster.split(&side, &others),
        FaultKind::CutFrom(other) => cluster.cut(host, partner(host, other), Direction::Both),
        FaultKind::Mute => (others.iter()).for_each(|to| cluster.cut(host, *to, Direction::There)),
        FaultKind::Deafen => {
            (others.iter()).for_each(|from| cluster.cut(*from, host, Direction::There))
        }
        FaultKind::Unplug => cluster.unplug(host),
        FaultKind::Delay(kilobits) => cluster.slow_down(host, kilobits),
        FaultKind::FillDisk => testbed.fill_disk(host),
        FaultKind::JumpClock(seconds) => testbed.clock(host).set(seconds),
        FaultKind::KillContainers => testbed.kill_containers(host),
        FaultKind::KillNode => cluster.kill(host),
        FaultKind::PauseNode => cluster.freeze(host),
        FaultKind::PowerOff => testbed.power_off(host),
    }
}

fn repair_one(testbed: &mut Testbed, kind: FaultKind, host: usize) {
    let cluster = &mut testbed.cluster;
    match kind {
        FaultKind::Isolate
        | FaultKind::SplitWith(_)
        | FaultKind::CutFrom(_)
        | FaultKind::Mute
        | FaultKind::Deafen => cluster.heal(),
        FaultKind::Unplug => cluster.plug(host),
        FaultKind::Delay(_) => cluster.speed_up(host),
        FaultKind::FillDisk => testbed.free_disk(host),
        FaultKind::JumpClock(_) => testbed.clock(host).set(0),
        // The restart policy starts them again.
        FaultKind::KillContainers => {}
        FaultKind::KillNode => cluster.start(host),
        FaultKind::PauseNode => cluster.thaw(host),
        FaultKind::PowerOff => testbed.power_on(host),
    }
}
