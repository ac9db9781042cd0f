//! The lifecycle of a host: its processes, its manager, and the manager's disk.

use std::collections::VecDeque;

use scheduler::control_plane::{Answer, CommandError, ControlPlane, Input, Output};
use scheduler::raft::raft_id;
use wharfie_model::time::Timestamp;

use super::{Event, MILLI, NODE_RUN_INTERVAL, Outcome, Packet, TICK, World};
use crate::commands::node;
use crate::faults::Fault;
use crate::manager::Manager;
use crate::sabotage::Sabotage;

impl World {
    pub(crate) fn boot(&mut self, index: usize) {
        if self.removed.contains(&index) {
            return;
        }
        let (seed, now) = (self.random.bytes(), self.now);
        let clock = self.clock_of(index);
        let host = &mut self.hosts[index];
        host.is_up = true;
        host.node.start(clock, now);
        if index >= self.managers {
            return;
        }
        host.life += 1;
        host.syncing_jobs = 0;
        host.callers.clear();
        host.manager = Some(Manager::start(&node(index), seed, &host.disk));
        let life = host.life;
        self.checker.restart_manager(index);
        let first_tick = self.random.between(0, TICK);
        self.schedule(first_tick, Event::Tick { host: index, life });
        let input = Box::new(Input::TimerExpired);
        self.schedule(
            0,
            Event::Input {
                host: index,
                life,
                input,
            },
        );
    }

    /// Kills all processes of the host except the containers.
    pub(crate) fn crash(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.life += 1;
        host.is_up = false;
        host.power_cut_at_write = false;
        host.backlog.clear();
        host.node.crash();
        if std::mem::take(&mut host.is_paused) {
            // These events were in the backlog.
            self.schedule(NODE_RUN_INTERVAL, Event::RunNode { host: index });
            self.schedule(NODE_RUN_INTERVAL, Event::NodeHeartbeat { host: index });
        }
        self.stop_manager(index);
    }

    /// Stops the manager, as after a failed write, until its process starts again.
    pub(crate) fn stop_manager(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.life += 1;
        host.is_disk_full = false;
        if let Some(manager) = host.manager.take() {
            let executed = self.random.index(manager.pending_jobs() + 1);
            manager.crash(&mut host.disk, executed);
        }
    }

    pub(crate) fn resume(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        host.is_paused = false;
        let mut has_ticked = false;
        for event in std::mem::take(&mut host.backlog) {
            // A process that was stopped does not make up for missed ticks.
            if matches!(event, Event::Tick { .. }) && std::mem::replace(&mut has_ticked, true) {
                continue;
            }
            self.schedule(0, event);
        }
    }

    /// Gives an input to the control plane of a host, and executes its outputs.
    pub(crate) fn handle_input(&mut self, host: usize, input: Input) -> Result<(), String> {
        let time = self.clock_of(host);
        let sabotage = self.sabotage;
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let Some(manager) = &mut self.hosts[host].manager else {
                return Ok(());
            };
            let outputs = manager.handle(input, time);
            inputs.extend(manager.confirm_early(sabotage));
            self.checker.check_manager(host, &manager.control_plane)?;
            let has_changed = manager.has_new_balancers();
            self.observe_commit(host);
            for output in outputs {
                self.handle_output(host, output, time)?;
            }
            self.start_sync(host);
            if has_changed {
                for other in 0..self.hosts.len() {
                    self.send_balancers_applied(host, other);
                }
            }
        }
        Ok(())
    }

    /// Tells a node which assignment the load balancers of all nodes have.
    pub(super) fn send_balancers_applied(&mut self, leader: usize, node: usize) {
        let control_plane = self.control_plane(leader);
        if let Some(number) = control_plane.map(ControlPlane::balancers_applied) {
            let number = match self.sabotage {
                Some(Sabotage::AssumeBalancers) => (u64::MAX, u64::MAX),
                _ => number,
            };
            self.send(leader, node, Packet::BalancersApplied(number));
        }
    }

    fn handle_output(
        &mut self,
        index: usize,
        output: Output,
        time: Timestamp,
    ) -> Result<(), String> {
        match output {
            Output::Send(message) => {
                let mut hosts = 0..self.hosts.len();
                let to = hosts.find(|host| raft_id(&node(*host)) == message.to);
                let to = to.ok_or("a message to an unknown member")?;
                self.send(index, to, Packet::Raft(message));
            }
            Output::Assign { node: id } => {
                let to = self.host_with(&id);
                let manager = self.hosts[index].manager.as_mut();
                let assignment = manager.and_then(|manager| manager.assign(&id));
                self.send(
                    index,
                    to.ok_or("an assignment for an unknown node")?,
                    Packet::Assign(assignment.ok_or("there is no assignment for the node")?),
                );
            }
            Output::Reply { id, result } => {
                let outcome = self.outcome_of(&result);
                if let (Outcome::Refused, Err(error)) = (outcome, &result) {
                    self.log(format!("{} is refused: {error}", id.0));
                }
                if let Some(caller) = self.hosts[index].callers.remove(&id) {
                    self.send(index, caller, Packet::Answer { id, outcome });
                }
            }
            Output::ReadReady { id } => {
                let control_plane = self.control_plane(index);
                let version = control_plane.map_or(0, |manager| manager.state().version);
                let expected = self.reads.remove(&id).unwrap_or(0);
                if version < expected {
                    return Err(format!(
                        "host {index} reads version {version} after {expected} was confirmed"
                    ));
                }
                self.finished_reads += 1;
            }
            Output::SetTimer(at) => {
                let host = &mut self.hosts[index];
                host.timer += 1;
                let event = Event::TimerExpired {
                    host: index,
                    life: host.life,
                    number: host.timer,
                };
                self.schedule(at.since(time).as_micros() as u64 + 1, event);
            }
            Output::Write(_) | Output::Snapshot { .. } | Output::Install { .. } => {
                return Err("an output for the disk was not queued".to_owned());
            }
        }
        Ok(())
    }

    fn outcome_of(&self, result: &Result<Answer, CommandError>) -> Outcome {
        match result {
            Ok(answer) => Outcome::Done {
                revision: answer.revision,
            },
            Err(CommandError::NotLeader { leader }) => {
                let mut managers = 0..self.managers;
                let leader = managers.find(|host| leader.as_ref() == Some(&node(*host)));
                Outcome::Retry { leader }
            }
            Err(
                CommandError::Stale
                | CommandError::CommitTimeout
                | CommandError::NoQuorum
                | CommandError::DiskFull { .. }
                | CommandError::Stopped { .. },
            ) => Outcome::Retry { leader: None },
            Err(_) => Outcome::Refused,
        }
    }

    /// Starts executing the queued jobs if the disk is idle.
    fn start_sync(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let jobs = host.manager.as_ref().map_or(0, Manager::pending_jobs);
        if jobs == 0 || host.syncing_jobs > 0 || host.is_disk_full {
            return;
        }
        host.syncing_jobs = jobs;
        let life = host.life;
        let duration = if host.has_slow_disk {
            self.random.between(200 * MILLI, 800 * MILLI)
        } else {
            self.random.between(MILLI / 2, 8 * MILLI)
        };
        if std::mem::take(&mut host.power_cut_at_write) {
            self.log(format!("host {index} loses power during a write"));
            let power_cut = Fault::PowerCut { host: index };
            self.schedule(duration / 2, Event::EndFault(power_cut));
        }
        self.schedule(duration, Event::DiskSynced { host: index, life });
    }

    pub(super) fn finish_sync(&mut self, index: usize) -> Result<(), String> {
        let host = &mut self.hosts[index];
        let jobs = std::mem::take(&mut host.syncing_jobs);
        let Some(manager) = &mut host.manager else {
            return Ok(());
        };
        for confirmation in manager.sync(&mut host.disk, jobs) {
            self.handle_input(index, confirmation)?;
        }
        self.start_sync(index);
        Ok(())
    }

    pub(crate) fn set_disk_full(&mut self, host: usize, is_full: bool) -> Result<(), String> {
        self.hosts[host].is_disk_full = is_full;
        if is_full {
            return self.handle_input(host, Input::DiskFull);
        }
        self.start_sync(host);
        Ok(())
    }
}
