//! Simulated clients, which retry commands until they get a response, and perform reads.

use scheduler::control_plane::{Command, Input};
use scheduler::state::RequestId;

use super::{Event, MILLI, Outcome, Packet, PendingCommand, SECOND, World};
use crate::commands::{self, ClientCommand};
use crate::sabotage::Sabotage;
use crate::{copies, data_rollbacks, node_loss};

impl World {
    pub(crate) fn send_command(&mut self, command: ClientCommand) {
        self.start_command(command, false);
    }

    fn start_command(&mut self, command: ClientCommand, is_setup: bool) {
        self.last_command += 1;
        let number = self.last_command;
        self.ledger.record_command(&command.command);
        let changes = std::mem::take(&mut self.project.choices.changes).join(" ");
        if !is_setup {
            let command = describe(&command.command);
            self.log(format!("r{number}: {command} {changes}"));
        }
        let pending = PendingCommand {
            id: RequestId(format!("r{number}").into()),
            command,
            attempt: 0,
            is_setup,
        };
        self.pending.insert(number, pending);
        self.schedule_attempt(0, number, 0);
    }

    fn schedule_attempt(&mut self, delay: u64, command: u64, attempt: u32) {
        self.schedule(delay, Event::CommandAttempt { command, attempt });
    }

    pub(super) fn send_next_setup_command(&mut self) {
        if let Some(command) = self.setup.pop_front() {
            self.start_command(command.into(), true);
        }
    }

    pub(super) fn send_random_command(&mut self) {
        if self.is_healing {
            return;
        }
        let number = self.last_command + 1;
        let is_copy = self.project.choices.uses("copies") && self.random.happens(250);
        let is_rollback = self.rolls_back_data && self.random.happens(600);
        let rollback = is_rollback.then(|| data_rollbacks::draw(self)).flatten();
        let copy = rollback.or_else(|| is_copy.then(|| copies::begin(self, number)).flatten());
        let mut command = match copy {
            Some(copy) => copy.into(),
            None if self.uses_repository && self.random.happens(500) => {
                copies::overlap(self, number).into()
            }
            None if self.rebalances && number.is_multiple_of(3) => {
                commands::rebalance(number).into()
            }
            None => commands::draw(&mut self.project, number, self.hosts.len()),
        };
        if self.pulls_images {
            commands::pin_images(&mut command.command, number);
        }
        if self.rolls_back_data {
            data_rollbacks::declare(&mut command.command);
        }
        // Otherwise the next deployment would interrupt nearly every `down`.
        let longest = match command.command {
            Command::RemoveStack { .. } => 8 * SECOND,
            _ => 2 * SECOND,
        };
        self.send_command(command);
        let delay = self.random.between(SECOND / 4, longest);
        self.schedule(delay, Event::NewCommand);
    }

    pub(super) fn attempt_command(&mut self, number: u64, attempt: u32) {
        let leader = self.last_leader;
        let managers: Vec<usize> = self.present_managers().collect();
        let Some(pending) = self.pending.get_mut(&number) else {
            return;
        };
        if pending.attempt != attempt {
            return;
        }
        pending.attempt += 1;
        if self.sabotage == Some(Sabotage::NewIdForEachAttempt) {
            pending.id = RequestId(format!("r{number}-{attempt}").into());
        }
        let id = pending.id.clone();
        let command = Box::new(pending.command.command.clone());
        let any_manager = managers[self.random.index(managers.len())];
        let to = match leader {
            _ if pending.is_setup && attempt == 0 => 0,
            Some(leader) if attempt.is_multiple_of(2) => leader,
            _ => any_manager,
        };
        let client = self.hosts.len();
        self.send(client, to, Packet::Command { id, command });
        let timeout = self.random.between(SECOND, 3 * SECOND);
        self.schedule_attempt(timeout, number, attempt + 1);
    }

    pub(super) fn receive_answer(&mut self, id: &RequestId, outcome: Outcome) {
        let pending = self.pending.iter().find(|(_, pending)| pending.id == *id);
        let Some((&number, pending)) = pending else {
            return;
        };
        match outcome {
            Outcome::Retry { leader } => {
                let attempt = pending.attempt;
                self.last_leader = leader.or(self.last_leader);
                let delay = self.random.between(50 * MILLI, 400 * MILLI);
                self.schedule_attempt(delay, number, attempt);
                return;
            }
            Outcome::Done { revision } => {
                self.confirmed_revision = self.confirmed_revision.max(revision);
                let label = pending.command.label;
                // The state stores no reply for commands that changed nothing.
                if label.is_some() {
                    self.checker.confirm(id.clone(), label);
                }
            }
            Outcome::Refused => {}
        }
        let is_setup = pending.is_setup;
        let answered = self.pending.remove(&number);
        let command = answered.map(|pending| pending.command.command);
        if let Some(Command::LeaveCluster { node: id, .. }) = command
            && let Some(host) = self.host_with(&id)
        {
            node_loss::finish_leave(self, host, outcome == Outcome::Refused);
        }
        if is_setup {
            self.send_next_setup_command();
        }
    }

    pub(super) fn start_read(&mut self) -> Result<(), String> {
        if self.is_healing {
            return Ok(());
        }
        let delay = self.random.between(SECOND / 10, SECOND);
        self.schedule(delay, Event::Read);
        let host = self.random.index(self.managers);
        if !self.hosts[host].is_up || self.hosts[host].is_paused {
            return Ok(());
        }
        let id = self.random.number();
        self.reads.insert(id, self.confirmed_revision);
        self.handle_input(host, Input::Read { id })
    }

    /// Picks a random manager that has not been removed.
    pub(super) fn any_manager(&mut self) -> usize {
        let managers: Vec<usize> = self.present_managers().collect();
        managers[self.random.index(managers.len())]
    }
}

/// Formats a command for the trace, without the definitions in it.
pub(super) fn describe(command: &Command) -> String {
    match command {
        Command::Deploy { .. } => "Deploy".to_owned(),
        Command::CreateContainer { .. } => "CreateContainer".to_owned(),
        other => format!("{other:?}"),
    }
}
