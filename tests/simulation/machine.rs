//! A machine without a kernel: its containers, networks and volumes outlive the node's process.
//!
//! ```text
//! absent ─Prepare─► prepared ─Start─► running ──Signal, Kill, or by itself──► ended ─Release─► released
//! ```
//!
//! Operations take some time, and occasionally fail. [`Machine::violation`] is the first operation
//! that a correct node would never start: starting a running container, removing a network in use,
//! or rerunning a task that must run once.
//!
//! The machine's load balancers take a moment to apply each assignment, and route to the previous
//! assignment's containers until then.

mod files;
mod operations;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::mpsc;
use wharfie_model::assignment::{AssignedNetwork, AssignedTask, Assignment};
use wharfie_model::id::{ContainerId, NetworkId, TaskId};
use wharfie_model::run::Exit;
use wharfie_model::task::{Health, HealthStatus};
use wharfie_model::time::Timestamp;
use wharfie_node::host::{
    ContainerPhase, Done, Host, HostContainer, HostEvent, NamespaceIds, Observed, Op, OpError,
};
use wharfie_sys::clock::Clock;

pub(crate) use self::files::{EMPTY, Files, Mounted, Place};
use self::operations::failure;
use crate::random::Random;

/// The images that behave in a special way.
pub(crate) mod image {
    /// No container can be prepared.
    pub(crate) const MISSING: &str = "missing";
    /// The program fails soon after it has started.
    pub(crate) const CRASHING: &str = "crashing";
    /// A health check fails.
    pub(crate) const UNHEALTHY: &str = "unhealthy";
    /// The image declares a `VOLUME`.
    pub(crate) const WITH_VOLUME: &str = "with-volume";
}

/// More events than a machine can have between two runs of the node loop.
const EVENT_QUEUE_LEN: usize = 1024;

#[derive(Debug)]
pub(crate) struct Machine {
    /// For tasks that outlive a call.
    own: Weak<Self>,
    state: Mutex<MachineState>,
}

#[derive(Debug)]
struct MachineState {
    containers: BTreeMap<ContainerId, Container>,
    networks: BTreeMap<NetworkId, Arc<AssignedNetwork>>,
    files: Files,
    random: Random,
    /// Whether operations have stopped failing.
    is_reliable: bool,
    last_pid: u32,
    /// The time since the simulation began. Unlike the date, it never jumps.
    elapsed: Duration,
    starts: BTreeMap<TaskId, u32>,
    violation: Option<String>,
    /// The assignment that the names and the load balancers follow.
    applied: Option<Arc<Assignment>>,
    /// Tasks whose containers received a stop signal since the last check.
    signalled: Vec<TaskId>,
    /// `None` while the node's process is down.
    process: Option<NodeProcess>,
}

#[derive(Debug)]
struct NodeProcess {
    event_tx: mpsc::Sender<HostEvent>,
    clock: Clock,
}

#[derive(Debug)]
struct Container {
    task: Arc<AssignedTask>,
    phase: ContainerPhase,
    mounts: Vec<Mounted>,
    namespaces: NamespaceIds,
    health: Option<Health>,
    /// The time of the first result of its health check.
    probe_at: Option<Duration>,
    /// The time at which the container exits on its own, and its exit code.
    exit: Option<(Duration, i32)>,
}

/// A running container.
pub(crate) struct Process {
    pub(crate) pid: u32,
    /// The task as it was when the container started.
    pub(crate) task: Arc<AssignedTask>,
    pub(crate) mounts: Vec<Mounted>,
}

impl Process {
    pub(crate) fn address_on(&self, network: &NetworkId) -> Option<IpAddr> {
        let mut interfaces = self.task.interfaces.iter();
        let interface = interfaces.find(|interface| interface.network == *network)?;
        Some(interface.address)
    }
}

impl Machine {
    pub(crate) fn new(random: Random) -> Arc<Self> {
        let state = MachineState {
            containers: BTreeMap::new(),
            networks: BTreeMap::new(),
            files: Files::default(),
            random,
            is_reliable: false,
            last_pid: 0,
            elapsed: Duration::ZERO,
            starts: BTreeMap::new(),
            violation: None,
            applied: None,
            signalled: Vec::new(),
            process: None,
        };
        Arc::new_cyclic(|own| Self {
            own: own.clone(),
            state: Mutex::new(state),
        })
    }

    fn state(&self) -> MutexGuard<'_, MachineState> {
        self.state.lock()
    }

    pub(crate) fn files(&self) -> MappedMutexGuard<'_, Files> {
        MutexGuard::map(self.state(), |state| &mut state.files)
    }

    /// Allows a task that must run once to run once more.
    pub(crate) fn forget_start(&self, task: &TaskId) {
        self.state().starts.remove(task);
    }

    /// Connects a new node process, which receives the machine's events.
    pub(crate) fn connect(&self, clock: Clock) -> mpsc::Receiver<HostEvent> {
        let (event_tx, event_rx) = mpsc::channel(EVENT_QUEUE_LEN);
        self.state().process = Some(NodeProcess { event_tx, clock });
        event_rx
    }

    /// Disconnects the node's process after it has exited.
    pub(crate) fn disconnect(&self) {
        self.state().process = None;
    }

    /// Exits the containers whose time has come, and some others, whether or not the node's process
    /// is running.
    pub(crate) fn run_containers(&self, now: Timestamp, elapsed: Duration) {
        let mut state = self.state();
        state.elapsed = elapsed;
        let running: Vec<ContainerId> = state
            .containers
            .iter()
            .filter(|(_, container)| container.is_running())
            .map(|(id, _)| id.clone())
            .collect();
        for id in running {
            let crashes = !state.is_reliable && state.random.happens(2);
            let due = state.containers[&id].exit.filter(|(at, _)| *at <= elapsed);
            let code = due.map(|(_, code)| code).or(crashes.then_some(1));
            match code {
                Some(code) => state.end_container(&id, code, now),
                None => state.probe(&id),
            }
        }
    }

    /// Kills a container, as its shim does.
    pub(crate) fn kill(&self, id: &ContainerId, now: Timestamp) {
        self.state().end_container(id, 137, now);
    }

    pub(crate) fn make_reliable(&self) {
        self.state().is_reliable = true;
    }

    /// Kills all containers without an event. Networks are lost, but files are not.
    pub(crate) fn power_cut(&self, now: Timestamp) {
        let mut state = self.state();
        state.process = None;
        state.networks.clear();
        state.applied = None;
        let ids: Vec<ContainerId> = state.containers.keys().cloned().collect();
        for id in ids {
            state.end_container(&id, 255, now);
        }
    }

    /// Deletes everything, as when the node has left its cluster.
    pub(crate) fn wipe(&self) {
        let mut state = self.state();
        state.containers.clear();
        state.networks.clear();
        state.files = Files::default();
        state.applied = None;
    }

    /// Returns the tasks whose containers received a stop signal since the last call.
    pub(crate) fn take_signalled(&self) -> Vec<TaskId> {
        std::mem::take(&mut self.state().signalled)
    }

    /// Returns the assignment that the names and the load balancers follow.
    pub(crate) fn applied(&self) -> Option<Arc<Assignment>> {
        self.state().applied.clone()
    }

    fn apply_balancers(&self, assignment: Arc<Assignment>) {
        let number = assignment.number();
        let mut state = self.state();
        if (state.applied.as_ref()).is_some_and(|applied| number < applied.number()) {
            return;
        }
        state.applied = Some(assignment);
        if let Some(process) = &state.process {
            let event = HostEvent::BalancersApplied { number };
            let _ = process.event_tx.try_send(event);
        }
    }

    /// Returns the first operation that a correct node would never start.
    pub(crate) fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    pub(crate) fn processes(&self) -> Vec<Process> {
        let process = |container: &Container| match container.phase {
            ContainerPhase::Running { pid, .. } => Some(Process {
                pid,
                task: container.task.clone(),
                mounts: container.mounts.clone(),
            }),
            _ => None,
        };
        (self.state().containers.values().filter_map(process)).collect()
    }

    /// Checks that every container and network is in the assignment.
    pub(crate) fn check_orphans(&self, assignment: &Assignment) -> Result<(), String> {
        let state = self.state();
        let assigned: BTreeSet<_> = (assignment.tasks.iter())
            .map(|task| &task.container)
            .collect();
        if let Some(id) = state.containers.keys().find(|id| !assigned.contains(id)) {
            return Err(format!("container {id} is not assigned"));
        }
        let assigned: BTreeSet<_> = (assignment.networks.iter())
            .map(|network| &network.id)
            .collect();
        match state.networks.keys().find(|id| !assigned.contains(id)) {
            Some(id) => Err(format!("network {id} is not assigned")),
            None => Ok(()),
        }
    }
}

impl Container {
    fn is_running(&self) -> bool {
        self.phase.is_alive()
    }

    /// Returns the container as a new node process finds it.
    fn observe(&self, files: &Files) -> HostContainer {
        let phase = match &self.phase {
            ContainerPhase::Running { started_at, .. } => ContainerPhase::Unadopted {
                started_at: *started_at,
            },
            other => other.clone(),
        };
        HostContainer {
            image_id: Some(format!("sha256:{}", self.task.spec.image)),
            anonymous_volumes: files.anonymous_of(&self.task.container).is_some(),
            anonymous_mounts: files.anonymous_mounts(&self.task.container),
            ..HostContainer::new(Some(self.task.id.clone()), phase)
        }
    }
}

impl MachineState {
    fn running_containers(&self) -> impl Iterator<Item = &Container> {
        (self.containers.values()).filter(|container| container.is_running())
    }

    fn end_container(&mut self, id: &ContainerId, code: i32, now: Timestamp) {
        let Some(container) = self.containers.get_mut(id) else {
            return;
        };
        let ContainerPhase::Running { started_at, .. } = container.phase else {
            return;
        };
        let exit = Exit {
            code,
            oom_killed: false,
            started_at: Some(started_at),
            finished_at: now,
            error: None,
            error_code: None,
        };
        container.phase = ContainerPhase::Ended(exit.clone());
        container.exit = None;
        let event = HostEvent::Ended {
            container: id.clone(),
            task: container.task.id.clone(),
            exit,
        };
        self.send(event);
    }

    /// Reports the result of a container's health check once it is due.
    fn probe(&mut self, id: &ContainerId) {
        let Some(container) = self.containers.get_mut(id) else {
            return;
        };
        let is_due = container
            .probe_at
            .take_if(|at| *at <= self.elapsed)
            .is_some();
        let Some(health) = container.health.as_mut().filter(|_| is_due) else {
            return;
        };
        health.status = match container.task.spec.image.as_str() {
            image::UNHEALTHY => HealthStatus::Unhealthy,
            _ => HealthStatus::Healthy,
        };
        health.was_healthy |= health.status == HealthStatus::Healthy;
        let event = HostEvent::Health {
            container: id.clone(),
            task: container.task.id.clone(),
            health: health.clone(),
        };
        self.send(event);
    }

    fn send(&mut self, event: HostEvent) {
        if let Some(process) = &self.process
            && process.event_tx.try_send(event).is_err()
        {
            self.report_violation("the node does not read the machine's events".to_owned());
        }
    }

    fn report_violation(&mut self, violation: String) {
        self.violation.get_or_insert(violation);
    }

    /// Randomly picks half the duration of an operation, and whether it fails.
    fn draw_operation(&mut self) -> (Duration, bool) {
        let is_slow = !self.is_reliable && self.random.happens(20);
        let millis = if is_slow {
            self.random.between(500, 5000)
        } else {
            self.random.between(1, 120)
        };
        let fails = !self.is_reliable && self.random.happens(5);
        (Duration::from_millis(millis), fails)
    }
}

impl Host for Machine {
    async fn observe(&self) -> Result<Observed, OpError> {
        let state = self.state();
        Ok(Observed {
            containers: (state.containers.iter())
                .map(|(id, container)| (id.clone(), container.observe(&state.files)))
                .collect(),
            networks: state.networks.keys().map(|id| (id.clone(), None)).collect(),
            volumes: (state.files.volumes())
                .map(|volume| (volume.name.clone(), Some(volume)))
                .collect(),
            ..Observed::default()
        })
    }

    /// Executes an operation. The node's process may die before the operation takes effect, after
    /// it does, or before it gets the result.
    async fn execute(&self, op: &Op) -> Result<Done, OpError> {
        let (half_duration, fails) = self.state().draw_operation();
        tokio::time::sleep(half_duration).await;
        // A machine that has become reliable does not fail operations that started earlier.
        if fails && !self.state().is_reliable {
            return Err(failure("a simulated failure"));
        }
        let done = {
            let mut state = self.state();
            let Some(process) = &state.process else {
                return Err(failure("the node's process is down"));
            };
            let now = process.clock.now();
            state.execute(op, now)
        };
        tokio::time::sleep(half_duration).await;
        done
    }

    async fn announce(&self, assignment: &Arc<Assignment>) {
        let (half_duration, _) = self.state().draw_operation();
        let (own, assignment) = (self.own.clone(), assignment.clone());
        tokio::runtime::Handle::current().spawn(async move {
            tokio::time::sleep(half_duration).await;
            if let Some(machine) = own.upgrade() {
                machine.apply_balancers(assignment);
            }
        });
    }
}
