//! Checks that no container gets its stop signal while the load balancers of a responsive node
//! still route to it.
//!
//! A node that was briefly silent does not count, nor does a container that has waited for the full
//! [`BALANCER_TIMEOUT`]. Containers that users stop or kill are not drained.

use std::collections::BTreeMap;
use std::net::IpAddr;

use wharfie_model::assignment::Assignment;
use wharfie_model::id::{NetworkId, TaskId};
use wharfie_model::task::DesiredState;

use crate::world::{SECOND, World};

/// Timeout for the load balancers, by the node's own clock. The node checks the time when it runs,
/// which may be a little later.
const BALANCER_TIMEOUT: u64 = 5 * SECOND;
/// Without a heartbeat for this long, the leader may exclude a node.
const SILENCE: u64 = 2 * SECOND;

#[derive(Default)]
pub(crate) struct DrainChecker {
    /// When each container's node learned that it must be drained; `None` if a user stopped it first.
    draining_since: BTreeMap<TaskId, Option<u64>>,
    /// By host: its last heartbeat, and the first one since it was silent.
    heartbeats: BTreeMap<usize, (u64, u64)>,
}

impl DrainChecker {
    /// Records that a node has accepted an assignment.
    pub(crate) fn accept(&mut self, assignment: &Assignment, now: u64) {
        for task in assignment
            .tasks
            .iter()
            .filter(|task| task.desired > DesiredState::Running)
        {
            let since = task.is_draining().then_some(now);
            self.draining_since.entry(task.id.clone()).or_insert(since);
        }
    }

    /// Records that the leader has received a heartbeat.
    pub(crate) fn heard(&mut self, host: usize, now: u64) {
        let (last, since) = self.heartbeats.entry(host).or_insert((now, now));
        if now - *last > SILENCE {
            *since = now;
        }
        *last = now;
    }

    fn was_heard_since(&self, host: usize, start: u64, now: u64) -> bool {
        let heartbeats = self.heartbeats.get(&host);
        heartbeats.is_some_and(|(last, since)| *since <= start && now - last < SILENCE)
    }

    /// Checks the containers that have received a stop signal on a host.
    pub(crate) fn check(world: &mut World, host: usize) -> Result<(), String> {
        let checker = &world.drain_checker;
        let node = &world.hosts[host].node;
        for id in node.machine.take_signalled() {
            let Some(since) = checker.draining_since.get(&id).copied().flatten() else {
                continue;
            };
            let tasks = &node.assignment.tasks;
            let task = tasks
                .iter()
                .find(|task| task.id == id && task.is_draining());
            let Some(task) = task.filter(|_| world.now - since < BALANCER_TIMEOUT) else {
                continue;
            };
            let interfaces = task.interfaces.iter();
            let addresses: Vec<_> = interfaces
                .map(|interface| (interface.network.clone(), interface.address))
                .collect();
            for (other, machine) in world
                .hosts
                .iter()
                .map(|host| &host.node.machine)
                .enumerate()
            {
                let is_heard = checker.was_heard_since(other, since, world.now);
                let is_target = (machine.applied()).is_some_and(|it| leads_to(&it, &addresses));
                if is_heard && !world.removed.contains(&other) && is_target {
                    return Err(format!(
                        "{} on host {host} is stopped, and the load balancers of host {other} still lead to it",
                        task.name
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Returns whether a load balancer sends new connections to one of these addresses.
fn leads_to(assignment: &Assignment, addresses: &[(NetworkId, IpAddr)]) -> bool {
    let virtual_addresses = assignment.networks.iter().flat_map(|network| {
        // A single replica's virtual IP routes to it until it has exited, unless another container
        // is running.
        let services = (network.virtual_addresses.iter()).filter(|service| !service.is_single);
        let backends = services.flat_map(|service| &service.backends);
        backends.map(|backend| (network.id.clone(), *backend))
    });
    let published = assignment.published.iter().flat_map(|port| {
        let backends = port.backends.iter();
        backends.map(|backend| (port.network.clone(), *backend))
    });
    (virtual_addresses.chain(published)).any(|target| addresses.contains(&target))
}
