//! The network, and the packets of nodes and managers.

use scheduler::control_plane::Input;
use scheduler::raft::{SnapshotDelivery, codec};
use wharfie_model::task_report::Report;

use super::{Event, MILLI, Packet, World};
use crate::balancers::DrainChecker;
use crate::commands::node;

impl World {
    pub(super) fn send(&mut self, from: usize, to: usize, packet: Packet) {
        let is_lost =
            from != to && (self.blocked[from][to] || self.random.happens(self.loss_per_mille));
        if from < self.hosts.len()
            && let Packet::Raft(message) = &packet
        {
            let has_snapshot = codec::carries_snapshot(message);
            self.snapshots_sent += u64::from(has_snapshot && !is_lost);
            self.send_feedback(from, message.to, has_snapshot, is_lost);
        }
        if is_lost {
            return;
        }
        let delay = self.draw_delay(from == to);
        if self.random.happens(10) {
            let (second_delay, packet) = (self.draw_delay(from == to), packet.clone());
            self.schedule(second_delay, Event::Packet { from, to, packet });
        }
        self.schedule(delay, Event::Packet { from, to, packet });
    }

    /// Reports the delivery result of a raft message to its sender: always for a snapshot, and
    /// otherwise for half of the lost messages.
    fn send_feedback(&mut self, host: usize, member: u64, has_snapshot: bool, is_lost: bool) {
        let life = self.hosts[host].life;
        let mut feedback = Vec::new();
        if has_snapshot {
            let delivery = if is_lost {
                SnapshotDelivery::Failed
            } else {
                SnapshotDelivery::Done
            };
            feedback.push(Input::SnapshotSent { member, delivery });
        }
        if is_lost && self.random.happens(500) {
            feedback.push(Input::Unreachable { member });
        }
        for input in feedback {
            let input = Box::new(input);
            self.schedule(20 * MILLI, Event::Input { host, life, input });
        }
    }

    fn draw_delay(&mut self, is_local: bool) -> u64 {
        if is_local {
            50
        } else if self.random.happens(20) {
            self.random.between(MILLI, 90 * MILLI)
        } else {
            self.random.between(MILLI / 5, 3 * MILLI)
        }
    }

    pub(super) fn receive(&mut self, from: usize, to: usize, packet: Packet) -> Result<(), String> {
        if to < self.hosts.len() && !self.hosts[to].is_up {
            return Ok(());
        }
        match packet {
            Packet::Raft(message) => {
                // Encoding all messages would take too long.
                let message = if self.random.happens(30) {
                    let bytes = codec::encode(&message).map_err(|error| error.to_string())?;
                    Box::new(codec::decode(&bytes).map_err(|error| error.to_string())?)
                } else {
                    message
                };
                self.handle_input(to, Input::Message(message))
            }
            Packet::Command { id, mut command } => {
                self.add_survey(to, &mut command);
                if let Some(sabotage) = self.sabotage {
                    sabotage.distort_command(&mut command);
                }
                *command = self.as_operation(to, *command);
                self.hosts[to].callers.insert(id.clone(), from);
                self.handle_input(to, Input::Command { id, command })
            }
            Packet::Answer { id, outcome } => {
                self.receive_answer(&id, outcome);
                Ok(())
            }
            Packet::Heartbeat {
                session,
                assignment,
                mut report,
                serial,
            } => {
                // Task statuses may arrive late. A volume list replaces the previous one, and
                // relies on the ordering of a session's connection.
                let newest = self.newest_heartbeats.entry(from).or_default();
                report.volumes = report.volumes.take().filter(|_| serial > *newest);
                *newest = serial.max(*newest);
                if let Some(sabotage) = self.sabotage {
                    sabotage.distort_report(&mut report);
                }
                self.receive_heartbeat(from, to, session, assignment, *report)
            }
            Packet::Assign(mut assignment) => {
                if let Some(sabotage) = self.sabotage {
                    sabotage.distort_assignment(&mut assignment);
                }
                let receiver = &mut self.hosts[to].node;
                if receiver.leader != from {
                    receiver.connect(from);
                }
                receiver.confirm_link(self.now);
                if receiver.assign(assignment, self.sabotage, self.now) {
                    self.drain_checker.accept(&receiver.assignment, self.now);
                    let number = receiver.assignment.number();
                    self.checker.accept(&node(to), number)?;
                }
                Ok(())
            }
            Packet::BalancersApplied(number) => {
                let receiver = &mut self.hosts[to].node;
                if receiver.leader == from {
                    receiver.set_balancers_applied(number);
                }
                Ok(())
            }
            Packet::Leader(leader) => {
                let receiver = &mut self.hosts[to].node;
                match leader {
                    Some(leader) if leader == from && leader == receiver.leader => {
                        receiver.confirm_link(self.now);
                    }
                    Some(leader) => receiver.connect(leader),
                    None => receiver.connect(self.random.index(self.managers)),
                }
                Ok(())
            }
        }
    }

    pub(super) fn run_node(&mut self, index: usize) -> Result<(), String> {
        let (date, now) = (self.clock_of(index), self.now);
        let host = &mut self.hosts[index];
        if host.node.run(date, now) && host.is_up {
            self.send_heartbeat(index);
        }
        self.check_machine(index)?;
        DrainChecker::check(self, index)
    }

    pub(super) fn heartbeat(&mut self, host: usize) {
        if !self.hosts[host].is_up {
            return;
        }
        if self.hosts[host].node.unanswered_heartbeats >= 2 {
            let manager = self.any_manager();
            self.hosts[host].node.connect(manager);
        }
        self.hosts[host].node.unanswered_heartbeats += 1;
        self.send_heartbeat(host);
    }

    fn send_heartbeat(&mut self, host: usize) {
        self.heartbeats_sent += 1;
        let sender = &mut self.hosts[host].node;
        let packet = Packet::Heartbeat {
            serial: self.heartbeats_sent,
            session: sender.session,
            assignment: sender.received(),
            report: Box::new(sender.report()),
        };
        let leader = sender.leader;
        self.send(host, leader, packet);
    }

    fn receive_heartbeat(
        &mut self,
        from: usize,
        to: usize,
        session: u64,
        assignment: (u64, u64),
        report: Report,
    ) -> Result<(), String> {
        let Some(manager) = &self.hosts[to].manager else {
            return Ok(());
        };
        let id = node(from);
        if !manager.control_plane.is_leader() {
            let leader = manager.control_plane.leader();
            let leader = (0..self.managers)
                .find(|host| leader.as_ref() == Some(&node(*host)))
                // A manager that has just lost leadership may still name itself.
                .filter(|leader| *leader != to);
            self.send(to, from, Packet::Leader(leader));
            return Ok(());
        }
        let latest = manager.assignments.get(&id).cloned();
        // A partitioned old leader still hears its own heartbeats.
        if self.leader() == Some(to) {
            self.drain_checker.heard(from, self.now);
        }
        if manager.control_plane.state().nodes.contains_key(&id) {
            let heartbeat = Input::Heartbeat {
                node: id.clone(),
                session,
            };
            self.handle_input(to, heartbeat)?;
            if !report.is_empty() {
                self.handle_input(to, Input::Report { node: id, report })?;
            }
        }
        self.send_balancers_applied(to, from);
        match latest.filter(|latest| latest.number() != assignment) {
            Some(latest) => self.send(to, from, Packet::Assign(latest)),
            None => self.send(to, from, Packet::Leader(Some(to))),
        }
        Ok(())
    }
}
