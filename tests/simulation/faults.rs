//! Injects faults, and repairs them.

use scheduler::control_plane::Input;
use wharfie_model::node::Role;

use crate::commands::{self, node};
use crate::node_loss;
use crate::project::is_global_volume;
use crate::sabotage::Sabotage;
use crate::world::{Event, MILLI, SECOND, World};

/// A fault that lasts for a while.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// The node's process dies; containers keep running.
    Crash {
        host: usize,
    },
    /// The whole host dies.
    PowerCut {
        host: usize,
    },
    /// The host dies, and comes back without the named volumes that the cluster knows to be there.
    LostVolumes {
        host: usize,
    },
    /// The processes are stopped, as by SIGSTOP; messages to them wait.
    Pause {
        host: usize,
    },
    /// No messages from or to the host.
    Isolate {
        host: usize,
    },
    /// No messages in one direction between two hosts.
    DropOneWay {
        from: usize,
        to: usize,
    },
    /// No messages between the two sides.
    Partition {
        side: Vec<bool>,
    },
    PacketLoss {
        before: u64,
    },
    SlowDisk {
        host: usize,
    },
    FullDisk {
        host: usize,
    },
    /// A write fails: the manager on the host stops.
    BrokenDisk {
        host: usize,
    },
    /// All disks become slow, and then all hosts lose power.
    Blackout,
    /// The power is back.
    BlackoutEnd,
}

/// Injects a fault, and schedules the next one.
pub(crate) fn inject(world: &mut World) -> Result<(), String> {
    if world.is_healing {
        return Ok(());
    }
    let pause = world.random.between(SECOND / 5, 2 * world.fault_interval);
    world.schedule(pause, Event::Fault);
    world.faults += 1;
    let hosts = world.hosts.len();
    // Faults on the leader find the most bugs.
    let host = match world.leader() {
        Some(leader) if world.random.happens(350) => leader,
        _ => world.random.index(hosts),
    };
    let duration = world.random.between(SECOND / 5, 6 * SECOND);
    let fault = match world.random.index(19) {
        _ if world.sabotage == Some(Sabotage::RecreateLostVolumes) => Fault::LostVolumes { host },
        0 | 1 => Fault::Crash { host },
        2 => Fault::PowerCut { host },
        3 | 4 => Fault::Pause { host },
        5 | 6 => Fault::Isolate { host },
        7 => Fault::DropOneWay {
            from: host,
            to: world.random.index(hosts),
        },
        8 => Fault::Partition {
            side: (0..=hosts).map(|_| world.random.happens(500)).collect(),
        },
        9 => Fault::PacketLoss {
            before: world.loss_per_mille,
        },
        10 => Fault::SlowDisk { host },
        11 => Fault::Blackout,
        12 => {
            world.hosts[host].power_cut_at_write = true;
            return Ok(());
        }
        13 => {
            let seconds = world.random.between(0, 7200) as i64 - 3600;
            world.log(format!("the date of host {host} is off by {seconds} s"));
            world.hosts[host].date_offset = seconds * SECOND as i64;
            return Ok(());
        }
        14 => Fault::FullDisk { host },
        15 => Fault::BrokenDisk { host },
        16 => {
            node_loss::lose_worker(world);
            return Ok(());
        }
        17 => Fault::LostVolumes { host },
        _ => return change_managers(world),
    };
    start(world, fault, duration)
}

pub(crate) fn start(world: &mut World, fault: Fault, duration: u64) -> Result<(), String> {
    world.log(format!("{fault:?} for {} ms", duration / MILLI));
    match &fault {
        Fault::Crash { host } => world.crash(*host),
        Fault::PowerCut { host } => cut_power(world, *host),
        Fault::LostVolumes { host } => lose_volumes(world, *host),
        Fault::Pause { host } if world.hosts[*host].is_up => world.hosts[*host].is_paused = true,
        Fault::Pause { .. } => {}
        Fault::Isolate { host } => set_isolated(world, *host, true),
        Fault::DropOneWay { from, to } => world.blocked[*from][*to] = from != to,
        Fault::Partition { side } => set_partitioned(world, side, true),
        Fault::PacketLoss { .. } => world.loss_per_mille = 300,
        Fault::SlowDisk { host } => world.hosts[*host].has_slow_disk = true,
        Fault::FullDisk { host } => world.set_disk_full(*host, true)?,
        Fault::BrokenDisk { host } => world.stop_manager(*host),
        Fault::Blackout => set_slow_disks(world, true),
        Fault::BlackoutEnd => {}
    }
    world.schedule(duration, Event::EndFault(fault));
    Ok(())
}

/// Ends a fault. For a [`Fault::PowerCut`] during a write, starts it instead.
pub(crate) fn end(world: &mut World, fault: Fault) -> Result<(), String> {
    if world.is_healing {
        return Ok(());
    }
    match fault {
        Fault::PowerCut { host } if world.hosts[host].is_up => {
            cut_power(world, host);
            world.schedule(SECOND, Event::EndFault(Fault::Crash { host }));
        }
        Fault::Crash { host } | Fault::PowerCut { host } | Fault::LostVolumes { host } => {
            if !world.hosts[host].is_up {
                world.boot(host);
            }
        }
        Fault::Pause { host } => {
            if world.hosts[host].is_paused {
                world.resume(host);
            }
        }
        Fault::Isolate { host } => set_isolated(world, host, false),
        Fault::DropOneWay { from, to } => world.blocked[from][to] = false,
        Fault::Partition { side } => set_partitioned(world, &side, false),
        Fault::PacketLoss { before } => world.loss_per_mille = before.min(20),
        Fault::SlowDisk { host } => world.hosts[host].has_slow_disk = false,
        Fault::FullDisk { host } => world.set_disk_full(host, false)?,
        Fault::BrokenDisk { host } => {
            world.crash(host);
            world.boot(host);
        }
        Fault::Blackout => {
            for host in 0..world.hosts.len() {
                cut_power(world, host);
            }
            set_slow_disks(world, false);
            world.schedule(SECOND, Event::EndFault(Fault::BlackoutEnd));
        }
        Fault::BlackoutEnd => {
            for host in 0..world.hosts.len() {
                if !world.hosts[host].is_up {
                    world.boot(host);
                }
            }
        }
    }
    Ok(())
}

fn set_slow_disks(world: &mut World, is_slow: bool) {
    for host in &mut world.hosts {
        host.has_slow_disk = is_slow;
    }
}

fn cut_power(world: &mut World, host: usize) {
    world.crash(host);
    let now = world.clock_of(host);
    world.hosts[host].node.machine.power_cut(now);
}

fn lose_volumes(world: &mut World, host: usize) {
    cut_power(world, host);
    let node = &world.hosts[host].node;
    let known = node.assignment.volumes.iter().filter(|it| it.must_exist);
    for spec in known.map(|volume| &volume.spec) {
        // A global service starts again with an empty volume.
        if is_global_volume(&spec.name) {
            continue;
        }
        world.ledger.destroy(&spec.name, host);
        node.machine.files().remove_volume(&spec.name);
        if world.sabotage == Some(Sabotage::RecreateLostVolumes) {
            node.machine.files().ensure_volume(spec);
        }
    }
}

fn set_isolated(world: &mut World, host: usize, is_isolated: bool) {
    for other in 0..world.blocked.len() {
        world.blocked[host][other] = is_isolated && host != other;
        world.blocked[other][host] = is_isolated && host != other;
    }
}

fn set_partitioned(world: &mut World, side: &[bool], is_partitioned: bool) {
    for (from, from_side) in side.iter().enumerate() {
        for (to, to_side) in side.iter().enumerate() {
            if from_side != to_side {
                world.blocked[from][to] = is_partitioned;
            }
        }
    }
}

/// Demotes or promotes a manager, or transfers leadership.
fn change_managers(world: &mut World) -> Result<(), String> {
    let host = world.random.index(world.managers);
    if world.random.happens(500) {
        let Some(leader) = world.leader() else {
            return Ok(());
        };
        world.log(format!("host {leader} transfers leadership to host {host}"));
        if let Some(manager) = &mut world.hosts[leader].manager {
            manager.control_plane.transfer_leadership(&node(host));
        }
        return world.handle_input(leader, Input::TimerExpired);
    }
    let (host, role) = match world.demoted.take() {
        Some(host) => (host, Role::Manager),
        None => {
            world.demoted = Some(host);
            (host, Role::Worker)
        }
    };
    world.log(format!("host {host} becomes a {role}"));
    world.send_command(commands::set_role(host, role).into());
    Ok(())
}
