//! Runs one container with a lease through faults that are longer than the lease.
//!
//! The managers, their linearizable reads and the node loops are production code. The renewal and the shim are
//! modeled here. A grant can arrive at any later time, and each host's clock has its own rate.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::control_plane::command::DeployOptions;
use scheduler::control_plane::{Command, Input};
use scheduler::reconcile::fencing;
use wharfie_model::container::ContainerSpec;
use wharfie_model::fencing::{Autonomy, LEASE_DURATION, NodeLossPolicy};
use wharfie_model::id::TaskId;
use wharfie_model::service::{RestartCondition, ServiceSpec};
use wharfie_model::stack::Stack;

use super::{MILLI, SECOND, World};
use crate::commands::node;
use crate::faults::{self, Fault};
use crate::soak;

/// The time between two checks of a shim.
const STEP: u64 = 200 * MILLI;

struct Request {
    host: usize,
    manager: usize,
    task: TaskId,
    read: u64,
    /// In the world's time.
    expiry: u64,
    is_granted: Option<bool>,
}

struct Trial {
    world: World,
    /// By host: how long a lease lasts in the world's time.
    durations: Vec<u64>,
    requests: Vec<Request>,
    expiries: BTreeMap<TaskId, u64>,
    last_writer: Option<usize>,
    failovers: u64,
}

#[test]
fn a_writer_with_a_lease_never_runs_twice() {
    let mut failovers = 0;
    soak::run("leases", 0..6, |seed| {
        run(seed, &[90, 110, 110]).map(|count| failovers += count)
    });
    soak::report(&format!("leases: {failovers} failovers"));
    assert!(failovers > 0 || soak::is_soak());
}

#[test]
fn detects_a_clock_that_is_too_slow() {
    assert!(
        (0..20).any(|seed| run(seed, &[250]).is_err_and(|error| error.contains("two writers")))
    );
}

/// Each host's leases last one of these percentages of their time. Returns the number of failovers.
fn run(seed: u64, percentages: &[u64]) -> Result<u64, String> {
    let mut world = World::new(seed, None);
    world
        .hosts
        .iter()
        .for_each(|it| it.node.machine.make_reliable());
    world.send_next_setup_command();
    world.run_until(10 * SECOND)?;
    world.send_command(deployment().into());
    let durations = (0..world.hosts.len())
        .map(|_| LEASE_DURATION.as_secs() * SECOND * world.random.pick(percentages) / 100)
        .collect();
    let mut trial = Trial {
        world,
        durations,
        requests: Vec::new(),
        expiries: BTreeMap::new(),
        last_writer: None,
        failovers: 0,
    };
    for _ in 0..8 {
        for _ in 0..trial.world.random.between(5, 100) {
            trial.step()?;
        }
        trial.inject()?;
    }
    trial.world.heal()?;
    for _ in 0..120 * SECOND / STEP {
        if trial.step()? {
            return Ok(trial.failovers);
        }
    }
    Err("the writer has not returned".to_owned())
}

fn deployment() -> Command {
    let container = ContainerSpec {
        image: "db".into(),
        on_node_loss: Some(NodeLossPolicy::Replace),
        ..ContainerSpec::default()
    };
    let mut spec = ServiceSpec {
        name: "db".into(),
        container_name: Some("db".into()),
        container: Arc::new(container),
        ..ServiceSpec::default()
    };
    spec.restart.condition = RestartCondition::OnFailure;
    let stack = Stack {
        name: "leases".into(),
        services: [("db".to_owned(), spec)].into(),
        ..Stack::default()
    };
    Command::Deploy {
        stack,
        options: DeployOptions::default(),
    }
}

impl Trial {
    fn inject(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        let (hosts, targets) = (
            world.hosts.len(),
            [self.last_writer, self.last_writer, world.leader()],
        );
        let (host, other) = (
            world.random.pick(&targets).unwrap_or(0),
            world.random.index(hosts),
        );
        world.hosts[other].date_offset =
            (world.random.between(0, 7200) as i64 - 3600) * SECOND as i64;
        let fault = match world.random.index(6) {
            0 | 1 => Fault::Pause { host },
            2 => Fault::Crash { host },
            3 => Fault::Isolate { host },
            4 => Fault::DropOneWay {
                from: host,
                to: world.leader().unwrap_or(other),
            },
            _ => Fault::Partition {
                side: (0..=hosts).map(|it| it == host || it == other).collect(),
            },
        };
        let duration = world.random.between(SECOND, 25 * SECOND);
        faults::start(world, fault, duration)
    }

    /// Returns whether there is a writer.
    fn step(&mut self) -> Result<bool, String> {
        self.world.run_until(self.world.now + STEP)?;
        self.receive_grants();
        let mut writers = Vec::new();
        for host in 0..self.world.hosts.len() {
            self.request_leases(host)?;
            let machine = &self.world.hosts[host].node.machine;
            for process in machine.processes() {
                assert_eq!(process.task.autonomy, Autonomy::Leased);
                // A run waits for its first lease.
                let expiry = self.expiries.get(&process.task.id);
                writers.extend(expiry.map(|_| host));
                if expiry.is_some_and(|it| *it <= self.world.now) {
                    machine.kill(&process.task.container, self.world.clock_of(host));
                }
            }
        }
        self.expiries.retain(|_, expiry| *expiry > self.world.now);
        match writers[..] {
            [] => Ok(false),
            [host] => {
                self.failovers +=
                    u64::from(self.last_writer.replace(host).is_some_and(|it| it != host));
                Ok(true)
            }
            _ => Err(format!(
                "two writers in second {}: {writers:?}",
                self.world.now / SECOND
            )),
        }
    }

    fn request_leases(&mut self, host: usize) -> Result<(), String> {
        let world = &mut self.world;
        for task in world.hosts[host].node.assignment.tasks.clone() {
            let manager = world.any_manager();
            if can_send(world, host, manager) {
                let (read, expiry) = (world.random.number(), world.now + self.durations[host]);
                world.reads.insert(read, world.committed.version);
                world.handle_input(manager, Input::Read { id: read })?;
                self.requests.push(Request {
                    host,
                    manager,
                    task: task.id.clone(),
                    read,
                    expiry,
                    is_granted: None,
                });
            }
        }
        Ok(())
    }

    fn receive_grants(&mut self) {
        let world = &self.world;
        self.requests.retain(|it| it.expiry > world.now);
        for request in self
            .requests
            .iter_mut()
            .filter(|it| !world.reads.contains_key(&it.read))
        {
            let may_renew = || {
                world.control_plane(request.manager).is_some_and(|it| {
                    fencing::may_renew(it.state(), &node(request.host), &request.task)
                })
            };
            if *request.is_granted.get_or_insert_with(may_renew)
                && can_send(world, request.manager, request.host)
            {
                self.expiries.insert(request.task.clone(), request.expiry);
            }
        }
    }
}

fn can_send(world: &World, from: usize, to: usize) -> bool {
    !world.blocked[from][to]
        && [from, to]
            .iter()
            .all(|it| world.hosts[*it].is_up && !world.hosts[*it].is_paused)
}
