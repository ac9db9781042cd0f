//! Finds the containers that count as serving, but cannot accept their clients.
//!
//! Files often publish more ports than a program uses, so one of them is enough. Each port of a
//! domain counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use scheduler::reconcile::slot;
use scheduler::state::State;
use tokio::time::Instant;
use wharfie_model::assignment::{AssignedTask, Assignment};
use wharfie_model::container::Protocol;
use wharfie_model::id::TaskId;
use wharfie_model::node_health::TaskObstacle;
use wharfie_model::task::DesiredState;

use crate::LinuxHost;
use crate::connections::listening_ports;

/// The interval for a container that listens. Reading its sockets takes milliseconds.
const LISTENING_INTERVAL: Duration = Duration::from_secs(30);
/// How long a program without a health check may take to open its port.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);

/// The last reading of each container that has clients.
#[derive(Debug, Default)]
pub(super) struct Readings(BTreeMap<TaskId, Reading>);

#[derive(Clone, Copy, Debug)]
enum Reading {
    Listening { at: Instant },
    Unreachable { cause: TaskObstacle, since: Instant },
}

impl Readings {
    pub(super) async fn renew(&mut self, host: &LinuxHost, assignment: &Assignment, state: &State) {
        let before = std::mem::take(&mut self.0);
        for task in assignment.tasks.iter().filter(|it| is_checked(state, it)) {
            let Some(pid) = host.running().get(&task.container).map(|it| it.pid) else {
                continue;
            };
            let (last, now) = (before.get(&task.id).copied(), Instant::now());
            let reading = match last {
                Some(last @ Reading::Listening { at }) if now - at < LISTENING_INTERVAL => last,
                _ => match (obstacle(task, pid).await, last) {
                    (None, _) => Reading::Listening { at: now },
                    (Some(cause), Some(Reading::Unreachable { since, .. })) => {
                        Reading::Unreachable { cause, since }
                    }
                    (Some(cause), _) => Reading::Unreachable { cause, since: now },
                },
            };
            self.0.insert(task.id.clone(), reading);
        }
    }

    pub(super) fn lasting(&self) -> BTreeMap<TaskId, TaskObstacle> {
        let lasting = |(task, reading): (&TaskId, &Reading)| match *reading {
            Reading::Unreachable { cause, since } if since.elapsed() >= LISTEN_TIMEOUT => {
                Some((task.clone(), cause))
            }
            Reading::Unreachable { .. } | Reading::Listening { .. } => None,
        };
        self.0.iter().filter_map(lasting).collect()
    }
}

fn is_checked(state: &State, task: &AssignedTask) -> bool {
    let has_clients = !task.routed_ports.is_empty() || !task.spec.ports.is_empty();
    task.desired == DesiredState::Running
        && !task.is_standalone
        && !task.interfaces.is_empty()
        && has_clients
        && (state.tasks.get(&task.id)).is_some_and(|it| slot::is_serving(it))
}

async fn obstacle(task: &AssignedTask, pid: u32) -> Option<TaskObstacle> {
    // An interface that is deleted or down takes its routes with it, and leaves the table's header.
    let routes = tokio::fs::read_to_string(format!("/proc/{pid}/net/route")).await;
    let has_ipv4 = task.interfaces.iter().all(|it| it.address.is_ipv4());
    if has_ipv4 && routes.is_ok_and(|table| table.lines().count() <= 1) {
        return Some(TaskObstacle::NoNetwork);
    }
    let listening = listening_ports(pid).await;
    closed_port(&task.routed_ports, &published_targets(task), &listening)
        .map(TaskObstacle::ClosedPort)
}

/// Returns the container's published TCP ports, or none if it may serve only by UDP.
fn published_targets(task: &AssignedTask) -> BTreeSet<u16> {
    let ports = &task.spec.ports;
    if ports.iter().any(|port| port.protocol != Protocol::Tcp) {
        return BTreeSet::new();
    }
    ports.iter().map(|port| port.target).collect()
}

/// Returns a port whose clients are refused.
fn closed_port(
    routed: &BTreeSet<u16>,
    published: &BTreeSet<u16>,
    listening: &BTreeSet<u16>,
) -> Option<u16> {
    let unused = published
        .first()
        .filter(|_| published.is_disjoint(listening));
    routed.difference(listening).next().or(unused).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_routed_port_must_be_open_and_one_of_the_published_ones() {
        let closed = |routed: &[u16], published: &[u16], listening: &[u16]| {
            let [routed, published, listening] =
                [routed, published, listening].map(|it| it.iter().copied().collect());
            closed_port(&routed, &published, &listening)
        };
        assert_eq!(closed(&[80, 81], &[], &[80]), Some(81));
        assert_eq!(closed(&[], &[80, 443], &[443]), None);
        assert_eq!(closed(&[8080], &[80, 443], &[8080]), Some(80));
        assert_eq!(closed(&[], &[], &[]), None);
    }
}
