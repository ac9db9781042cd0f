//! The simulated world: hosts, the network between them, clients, and faults, driven by one event queue and one seed.
//!
//! ```text
//! client ─► packet ─► [ manager: control plane + disk ] ─► packet ─► manager
//!                          ▲        │
//!                heartbeat, report  assignment
//!                          │        ▼
//!                        [ node: node loop + machine ]
//! ```
//!
//! The [`InvariantChecker`] looks at every manager and machine that an event may have changed. Times are in microseconds.

mod clients;
mod hosts;
mod leases;
mod network;
mod observers;
mod traffic;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use scheduler::control_plane::{Command, ControlPlane, Input};
use scheduler::raft::{self, Message, raft_id};
use scheduler::state::{RequestId, State};
use wharfie_model::assignment::Assignment;
use wharfie_model::node::Role;
use wharfie_model::task_report::Report;
use wharfie_model::time::Timestamp;

use crate::addresses::Clients;
use crate::balancers::DrainChecker;
use crate::commands::{self, ClientCommand, node};
use crate::copies::Copies;
use crate::data::Ledger;
use crate::data_rollbacks::{self, DataRollbacks};
use crate::faults::{self, Fault};
use crate::invariants::InvariantChecker;
use crate::manager::{Disk, Manager};
use crate::node::Node;
use crate::node_loss;
use crate::project::Project;
use crate::random::Random;
use crate::sabotage::Sabotage;

pub(crate) const MILLI: u64 = 1000;
pub(crate) const SECOND: u64 = 1000 * MILLI;
/// The date at the start of the simulation, in 2026.
const START_DATE: u64 = 1_790_000_000 * SECOND;
const TICK: u64 = raft::TICK.as_micros() as u64;
const NODE_RUN_INTERVAL: u64 = 250 * MILLI;
const CLIENT_INTERVAL: u64 = 400 * MILLI;
const HEARTBEAT_INTERVAL: u64 = SECOND;
/// Event limit, far higher than any run has reached.
const MAX_EVENTS: usize = 3_000_000;
const TRACE_LINES: usize = 2000;

/// A scheduled event. `life` is the host's life when the event was scheduled; a crash voids the
/// event.
pub(crate) enum Event {
    Tick {
        host: usize,
        life: u64,
    },
    TimerExpired {
        host: usize,
        life: u64,
        number: u64,
    },
    DiskSynced {
        host: usize,
        life: u64,
    },
    Input {
        host: usize,
        life: u64,
        input: Box<Input>,
    },
    Packet {
        from: usize,
        to: usize,
        packet: Packet,
    },
    RunNode {
        host: usize,
    },
    NodeHeartbeat {
        host: usize,
    },
    CommandAttempt {
        command: u64,
        attempt: u32,
    },
    NewCommand,
    RunClients,
    Read,
    Fault,
    EndFault(Fault),
}

#[derive(Clone)]
pub(crate) enum Packet {
    Raft(Box<Message>),
    Command {
        id: RequestId,
        command: Box<Command>,
    },
    Answer {
        id: RequestId,
        outcome: Outcome,
    },
    Heartbeat {
        session: u64,
        /// The node's current assignment.
        assignment: (u64, u64),
        report: Box<Report>,
        /// Counts the heartbeats of all hosts.
        serial: u64,
    },
    Assign(Arc<Assignment>),
    /// Epoch and generation of the last assignment that the load balancers of all nodes have applied.
    BalancersApplied((u64, u64)),
    /// The response to a heartbeat: the leader's host, if known.
    Leader(Option<usize>),
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Outcome {
    Done { revision: u64 },
    Refused,
    Retry { leader: Option<usize> },
}

pub(crate) struct SimulatedHost {
    pub(crate) manager: Option<Manager>,
    pub(crate) disk: Disk,
    pub(crate) node: Node,
    /// Incremented with each crash.
    pub(crate) life: u64,
    pub(crate) is_up: bool,
    pub(crate) is_paused: bool,
    /// Events that arrived during a pause.
    backlog: Vec<Event>,
    pub(crate) date_offset: i64,
    /// The number of jobs that the disk is currently executing.
    syncing_jobs: usize,
    pub(crate) has_slow_disk: bool,
    pub(crate) is_disk_full: bool,
    pub(crate) power_cut_at_write: bool,
    /// The number of the manager's current timer.
    timer: u64,
    /// The senders of commands that the manager has not responded to yet.
    callers: BTreeMap<RequestId, usize>,
}

impl SimulatedHost {
    fn new(disk: Disk, random: Random) -> Self {
        Self {
            manager: None,
            disk,
            node: Node::new(random),
            life: 0,
            is_up: true,
            is_paused: false,
            backlog: Vec::new(),
            date_offset: 0,
            syncing_jobs: 0,
            has_slow_disk: false,
            is_disk_full: false,
            power_cut_at_write: false,
            timer: 0,
            callers: BTreeMap::new(),
        }
    }
}

/// A command that has no response yet.
struct PendingCommand {
    id: RequestId,
    command: ClientCommand,
    attempt: u32,
    /// Part of the cluster's setup, whose commands are sent one after the other.
    is_setup: bool,
}

pub(crate) struct World {
    heartbeats_sent: u64,
    /// The serial number of the newest heartbeat that has arrived from each host.
    newest_heartbeats: BTreeMap<usize, u64>,
    pub(crate) now: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), Event>,
    pub(crate) random: Random,
    pub(crate) hosts: Vec<SimulatedHost>,
    /// The first hosts are managers, the others workers.
    pub(crate) managers: usize,
    /// Blocked links, by sender and receiver. The last index represents the clients.
    pub(crate) blocked: Vec<Vec<bool>>,
    pub(crate) loss_per_mille: u64,
    /// All faults are repaired, and no new ones are injected.
    pub(crate) is_healing: bool,
    pub(crate) demoted: Option<usize>,
    /// Hosts that have left, were removed, or are permanently lost.
    pub(crate) removed: BTreeSet<usize>,
    pub(crate) sabotage: Option<Sabotage>,
    pub(crate) project: Project,
    /// The mean time between two faults. With many faults, few updates complete.
    pub(crate) fault_interval: u64,
    setup: VecDeque<Command>,
    pending: BTreeMap<u64, PendingCommand>,
    last_command: u64,
    /// By read: the revision that its client knew when it began.
    reads: BTreeMap<u64, u64>,
    /// The highest revision that a client has received.
    pub(crate) confirmed_revision: u64,
    pub(crate) checker: InvariantChecker,
    pub(crate) drain_checker: DrainChecker,
    /// The newest state that any manager has applied.
    pub(crate) committed: State,
    pub(crate) ledger: Ledger,
    pub(crate) clients: Clients,
    pub(crate) copies: Copies,
    pub(crate) data_rollbacks: DataRollbacks,
    pub(crate) trace: VecDeque<String>,
    pub(crate) events: usize,
    pub(crate) faults: u64,
    pub(crate) finished_reads: u64,
    snapshots_sent: u64,
    /// The leader as far as the clients know.
    pub(crate) last_leader: Option<usize>,
    /// Whether users rebalance. It is not drawn, so that the other seeds keep the races that they once found.
    rebalances: bool,
    /// Whether deployments bring new images, which are pulled before they are applied. It is not drawn either.
    pulls_images: bool,
    /// Whether backups, restores, moves and rebalancings overlap. It is not drawn either.
    uses_repository: bool,
    /// Whether updates take snapshots, and users roll back with the data. It is not drawn either.
    rolls_back_data: bool,
}

/// The statistics of a run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Summary {
    pub(crate) events: usize,
    pub(crate) faults: u64,
    pub(crate) versions: usize,
    pub(crate) reads: u64,
    pub(crate) simulated_micros: u64,
    pub(crate) snapshots_sent: u64,
    /// How often a starting container has found its earlier data.
    pub(crate) data_found: u64,
    /// How often a held address has led to the right container.
    pub(crate) connections: u64,
    /// The number of operations of each kind that have succeeded.
    pub(crate) operations: BTreeMap<&'static str, u64>,
}

impl Summary {
    pub(crate) fn add(&mut self, other: Self) {
        self.events += other.events;
        self.faults += other.faults;
        self.versions += other.versions;
        self.reads += other.reads;
        self.simulated_micros += other.simulated_micros;
        self.snapshots_sent += other.snapshots_sent;
        self.data_found += other.data_found;
        self.connections += other.connections;
        for (kind, count) in other.operations {
            *self.operations.entry(kind).or_default() += count;
        }
    }
}

impl World {
    pub(crate) fn new(seed: u64, sabotage: Option<Sabotage>) -> Self {
        let mut random = Random::new(seed);
        let managers = if random.happens(300) { 5 } else { 3 };
        let workers = random.index(3);
        let count = managers + workers;
        let hosts = (0..count).map(|host| {
            let disk = if host == 0 {
                Disk::bootstrap(raft_id(&node(0)))
            } else {
                Disk::default()
            };
            SimulatedHost::new(disk, Random::new(seed ^ (host as u64 + 1) << 32))
        });
        let mut setup = VecDeque::from([commands::register(0), commands::init_cluster()]);
        setup.extend((1..count).map(|host| {
            let role = if host < managers {
                Role::Manager
            } else {
                Role::Worker
            };
            commands::join(host, role)
        }));
        let mut world = Self {
            heartbeats_sent: 0,
            rebalances: seed % 8 == 2,
            pulls_images: matches!(seed % 8, 5 | 6),
            uses_repository: matches!(seed % 8, 3 | 5) || seed % 32 == 31,
            rolls_back_data: seed % 8 == 7 || sabotage == Some(Sabotage::KeepDataInRollback),
            newest_heartbeats: BTreeMap::new(),
            now: 0,
            sequence: 0,
            queue: BTreeMap::new(),
            hosts: hosts.collect(),
            managers,
            blocked: vec![vec![false; count + 1]; count + 1],
            loss_per_mille: 5,
            is_healing: false,
            demoted: None,
            removed: BTreeSet::new(),
            sabotage,
            project: Project::new(
                Random::new(random.number()),
                sabotage.map_or(&[], Sabotage::features),
            ),
            fault_interval: *random.pick(&[4 * SECOND / 3, 4 * SECOND / 3, 6 * SECOND]),
            setup,
            pending: BTreeMap::new(),
            last_command: 0,
            reads: BTreeMap::new(),
            confirmed_revision: 0,
            checker: InvariantChecker::default(),
            drain_checker: DrainChecker::default(),
            committed: State::default(),
            ledger: Ledger::default(),
            clients: Clients::default(),
            copies: Copies::default(),
            data_rollbacks: DataRollbacks::default(),
            trace: VecDeque::new(),
            events: 0,
            faults: 0,
            finished_reads: 0,
            snapshots_sent: 0,
            last_leader: None,
            random,
        };
        for host in 0..count {
            world.boot(host);
            let delay = world.random.between(0, NODE_RUN_INTERVAL);
            world.schedule(delay, Event::RunNode { host });
            world.schedule(delay, Event::NodeHeartbeat { host });
        }
        world
    }

    /// Kills the leader of a healthy cluster. Returns the time until a new leader has executed a command.
    pub(crate) fn measure_failover(&mut self) -> Result<u64, String> {
        self.send_next_setup_command();
        self.run_until(15 * SECOND)?;
        self.check_convergence()?;
        let leader = self.leader().ok_or("there is no leader")?;
        self.crash(leader);
        let died_at = self.now;
        while self.now < died_at + 10 * SECOND {
            self.run_until(self.now + 10 * MILLI)?;
            let Some(leader) = self.leader() else {
                continue;
            };
            let control_plane = self.control_plane(leader);
            if control_plane.is_some_and(|leader| !leader.state().services.is_empty()) {
                return Ok(self.now - died_at);
            }
            self.last_command += 1;
            let id = RequestId(format!("r{}", self.last_command).into());
            let command = Box::new(commands::create_container(self.last_command));
            self.handle_input(leader, Input::Command { id, command })?;
        }
        Err("no command was executed for ten seconds".to_owned())
    }

    /// Runs for a while without faults, then with faults, then repairs them and waits until the
    /// cluster has converged.
    pub(crate) fn run(&mut self) -> Result<Summary, String> {
        let without_faults = if self.random.happens(250) {
            SECOND
        } else {
            5 * SECOND
        };
        let with_faults = self.random.between(8, 20) * SECOND;
        self.send_next_setup_command();
        self.schedule(SECOND, Event::NewCommand);
        self.schedule(SECOND, Event::RunClients);
        self.schedule(without_faults, Event::Read);
        self.schedule(without_faults, Event::Fault);
        self.run_until(without_faults + with_faults)?;
        if self.random.happens(80) {
            node_loss::lose_majority(self)?;
        }
        self.heal()?;
        let deadline = self.now + 120 * SECOND;
        let mut is_valid = false;
        loop {
            self.run_until(self.now + SECOND / 2)?;
            self.promote_demoted();
            if self.is_idle()
                && let Some(command) = data_rollbacks::resolve_stall(self)
            {
                self.send_command(command.into());
            }
            node_loss::remove_lost_nodes(self)?;
            is_valid = is_valid && !node_loss::has_failed_deployment(self)
                || node_loss::deploy_valid_stack(self);
            let reason = match self.check_convergence() {
                Ok(()) if is_valid => break,
                Ok(()) => "the valid stack is not deployed".to_owned(),
                Err(reason) => reason,
            };
            if self.now > deadline {
                return Err(format!("two minutes after the last fault: {reason}"));
            }
        }
        self.checker.check_durability(&self.committed)?;
        (self.clients).check_reachable(&self.committed, &self.current_hosts())?;
        Ok(Summary {
            events: self.events,
            faults: self.faults,
            versions: self.checker.versions(),
            reads: self.finished_reads,
            simulated_micros: self.now,
            snapshots_sent: self.snapshots_sent,
            data_found: self.ledger.finds,
            connections: self.clients.connections,
            operations: self.copies.succeeded.clone(),
        })
    }

    fn run_until(&mut self, end: u64) -> Result<(), String> {
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > end {
                break;
            }
            let ((at, _), event) = entry.remove_entry();
            self.now = at;
            self.events += 1;
            if self.events > MAX_EVENTS {
                return Err("the run does not end".to_owned());
            }
            self.handle_event(event)?;
        }
        self.now = end;
        Ok(())
    }

    pub(crate) fn schedule(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.now + delay, self.sequence), event);
    }

    pub(crate) fn log(&mut self, line: String) {
        if self.trace.len() == TRACE_LINES {
            self.trace.pop_front();
        }
        let (seconds, millis) = (self.now / SECOND, self.now % SECOND / MILLI);
        self.trace
            .push_back(format!("{seconds:3}.{millis:03} {line}"));
    }

    fn handle_event(&mut self, event: Event) -> Result<(), String> {
        if let Some(host) = self.host_of(&event)
            && self.hosts[host].is_paused
        {
            self.hosts[host].backlog.push(event);
            return Ok(());
        }
        match event {
            Event::Tick { host, life } if life == self.hosts[host].life => {
                self.schedule(TICK, Event::Tick { host, life });
                self.handle_input(host, Input::Tick)
            }
            Event::TimerExpired { host, life, number }
                if life == self.hosts[host].life && number == self.hosts[host].timer =>
            {
                self.handle_input(host, Input::TimerExpired)
            }
            Event::DiskSynced { host, life } if life == self.hosts[host].life => {
                self.finish_sync(host)
            }
            Event::Input { host, life, input } if life == self.hosts[host].life => {
                self.handle_input(host, *input)
            }
            // Scheduled before a crash.
            Event::Tick { .. }
            | Event::TimerExpired { .. }
            | Event::DiskSynced { .. }
            | Event::Input { .. } => Ok(()),
            Event::Packet { from, to, packet } => self.receive(from, to, packet),
            Event::RunNode { host } => {
                self.schedule(NODE_RUN_INTERVAL, Event::RunNode { host });
                self.run_node(host)
            }
            Event::NodeHeartbeat { host } => {
                self.schedule(HEARTBEAT_INTERVAL, Event::NodeHeartbeat { host });
                self.heartbeat(host);
                Ok(())
            }
            Event::CommandAttempt { command, attempt } => {
                self.attempt_command(command, attempt);
                Ok(())
            }
            Event::NewCommand => {
                self.send_random_command();
                Ok(())
            }
            Event::RunClients => self.run_clients(),
            Event::Read => self.start_read(),
            Event::Fault => faults::inject(self),
            Event::EndFault(fault) => faults::end(self, fault),
        }
    }

    /// Returns the host whose processes handle an event.
    fn host_of(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Tick { host, .. }
            | Event::TimerExpired { host, .. }
            | Event::DiskSynced { host, .. }
            | Event::Input { host, .. }
            | Event::RunNode { host }
            | Event::NodeHeartbeat { host } => Some(*host),
            Event::Packet { to, .. } => Some(*to).filter(|to| *to < self.hosts.len()),
            Event::CommandAttempt { .. }
            | Event::NewCommand
            | Event::RunClients
            | Event::Read
            | Event::Fault
            | Event::EndFault(_) => None,
        }
    }

    fn date(&self, host: usize) -> u64 {
        (START_DATE + self.now).saturating_add_signed(self.hosts[host].date_offset)
    }

    /// Returns the time on the host's clock.
    pub(crate) fn clock_of(&self, host: usize) -> Timestamp {
        Timestamp::from_nanos(self.date(host) * 1000)
    }

    /// Checks that a node has violated no rule, and that its containers find their data.
    fn check_machine(&mut self, host: usize) -> Result<(), String> {
        // The administrator who removes a node is responsible for its containers.
        if self.removed.contains(&host) {
            return Ok(());
        }
        let machine = &self.hosts[host].node.machine;
        let result = match machine.violation() {
            Some(violation) => Err(violation),
            None => self.ledger.check(host, machine),
        };
        let result = result.and_then(|()| data_rollbacks::check(self, host));
        result.map_err(|fault| format!("host {host}: {fault}"))
    }

    /// Repairs all faults.
    fn heal(&mut self) -> Result<(), String> {
        self.log("all faults are repaired".to_owned());
        self.is_healing = true;
        self.loss_per_mille = 0;
        for row in &mut self.blocked {
            row.fill(false);
        }
        for host in 0..self.hosts.len() {
            self.hosts[host].has_slow_disk = false;
            self.hosts[host].power_cut_at_write = false;
            self.hosts[host].node.machine.make_reliable();
            self.set_disk_full(host, false)?;
            if self.hosts[host].is_paused {
                self.resume(host);
            }
            if self.hosts[host].manager.is_none() {
                self.crash(host);
            }
            if !self.hosts[host].is_up {
                self.boot(host);
            }
        }
        Ok(())
    }

    /// Promotes a manager whose demotion was executed late.
    fn promote_demoted(&mut self) {
        let leader = self.leader();
        let Some(control_plane) = leader.and_then(|leader| self.control_plane(leader)) else {
            return;
        };
        let nodes = &control_plane.state().nodes;
        let is_worker = |host: &usize| {
            let row = nodes.get(&node(*host));
            row.is_some_and(|row| row.role == Role::Worker)
        };
        let demoted = self.present_managers().find(is_worker);
        if self.pending.is_empty()
            && let Some(host) = demoted
        {
            self.send_command(commands::set_role(host, Role::Manager).into());
        }
    }

    /// Returns the hosts that must be managers in the end.
    pub(crate) fn present_managers(&self) -> impl Iterator<Item = usize> {
        (0..self.managers).filter(|host| !self.removed.contains(host))
    }

    /// Returns whether all commands have received a response.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn leader(&self) -> Option<usize> {
        let is_leader = |host: &usize| {
            let control_plane = self.control_plane(*host);
            control_plane.is_some_and(ControlPlane::is_leader)
        };
        (0..self.managers)
            .filter(is_leader)
            .max_by_key(|host| self.control_plane(*host).map(ControlPlane::term))
    }

    pub(crate) fn control_plane(&self, host: usize) -> Option<&ControlPlane> {
        let manager = self.hosts[host].manager.as_ref();
        manager.map(|manager| &manager.control_plane)
    }

    /// Checks that all commands have received a response, all managers have the same state, and
    /// nothing is left to do.
    fn check_convergence(&self) -> Result<(), String> {
        let leader = self.leader().ok_or("there is no leader")?;
        let control_plane = self.control_plane(leader).ok_or("the leader is down")?;
        if !self.pending.is_empty() || !self.setup.is_empty() {
            let pending: Vec<_> = self
                .pending
                .values()
                .map(|pending| (&pending.id, clients::describe(&pending.command.command)))
                .collect();
            return Err(format!("commands without an answer: {pending:?}"));
        }
        let members = control_plane.raft_status().members;
        let mut expected: Vec<u64> = self
            .present_managers()
            .map(|host| raft_id(&node(host)))
            .collect();
        expected.sort_unstable();
        if members.voters != expected || members.is_joint() {
            return Err(format!("the members are {members:?}"));
        }
        let state = control_plane.state();
        for host in self.present_managers() {
            let other = self.control_plane(host).ok_or("a manager is down")?;
            if other.state().version != state.version {
                return Err(format!(
                    "host {host} is at version {}",
                    other.state().version
                ));
            }
            if other.state() != state {
                return Err(format!("host {host} has another state"));
            }
        }
        crate::convergence::check(self, leader, state)
    }
}
