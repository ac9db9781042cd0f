//! Plans the node's next steps as a pure function of the assignment, the observed state, and the
//! time.
//!
//! A plan contains only steps that can start now. If a step has a prerequisite (a network before a
//! start, a stop before a removal), the plan contains the prerequisite, and the node plans again
//! when it is done. No state is kept between plans, so planning after a crash follows the same
//! rule.
//!
//! ```text
//! absent ─Prepare─► prepared ─Start─► running ─Signal, Kill─► ended ─Release─► released ─Remove─► absent
//!                      ▲                                                          │
//!                      └──────────────── Prepare, for a new task ─────────────────┘
//! ```
//!
//! A container whose clients move on to other containers is drained before the signal:
//!
//! ```text
//! balancers of all nodes have removed it ─Drain─► its connections have closed ─PreStop, Signal─►
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::assignment::{AssignedNetwork, AssignedTask, Assignment};
use wharfie_model::container::MountSource;
use wharfie_model::id::{ContainerId, NetworkId};
use wharfie_model::notation;
use wharfie_model::restart;
use wharfie_model::run::FormerContainer;
use wharfie_model::task::{DesiredState, StopRequest};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::VolumeSpec;
use wharfie_sys::clock::Clock;

use crate::backoff_ends::BackoffEnds;
use crate::host::{
    AnonymousVolumes, ContainerPhase, Draining, Hooks, HostContainer, Observed, Op, Run, StopStage,
};

/// Docker's default time between the stop signal and the kill.
const DEFAULT_STOP_GRACE: Duration = Duration::from_secs(10);

/// Timeout for all nodes' load balancers to remove a container. An unresponsive node is excluded
/// before it expires.
const BALANCER_TIMEOUT: Duration = Duration::from_secs(5);

/// The network for standalone containers. Like Docker's, it persists once created, since those
/// containers come and go.
const DEFAULT_NETWORK: &str = "bridge";

/// Steps that can start now, in any order or concurrently.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// When to plan again if nothing happens sooner.
    pub wake_at: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub op: Op,
    /// The reason, for the log.
    pub because: String,
}

pub fn plan(wanted: &Wanted, observed: &Observed, now: Timestamp) -> Plan {
    let mut planner = Planner {
        wanted,
        observed,
        now,
        plan: Plan::default(),
    };
    planner.networks();
    planner.volumes();
    for task in &wanted.assignment.tasks {
        planner.container(task, observed.containers.get(&task.container));
    }
    if wanted.source == AssignmentSource::Manager {
        planner.orphans();
    }
    planner.plan
}

/// The origin of an assignment, which determines whether a newer one may exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AssignmentSource {
    /// A manager sent it since this process started.
    #[default]
    Manager,
    /// It was read from disk, and a manager may have a newer one. The node deletes nothing based on
    /// it, and leaves containers of newer tasks alone.
    Disk,
}

/// An assignment, indexed for the lookups of a plan.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    pub assignment: Arc<Assignment>,
    pub source: AssignmentSource,
    pub networks: Vec<Arc<AssignedNetwork>>,
    secrets: BTreeMap<String, Arc<[u8]>>,
    configs: BTreeMap<String, Arc<[u8]>>,
    tasks: BTreeMap<ContainerId, usize>,
    /// The stopped containers that have left the assignment without being removed, as in a move.
    departed: BTreeMap<ContainerId, Arc<AssignedTask>>,
    backoff_ends: BackoffEnds,
}

impl Wanted {
    pub fn new(assignment: Arc<Assignment>, source: AssignmentSource) -> Self {
        let shared = |files: &BTreeMap<String, Vec<u8>>| {
            files
                .iter()
                .map(|(name, bytes)| (name.clone(), Arc::from(bytes.as_slice())))
                .collect()
        };
        Self {
            networks: assignment.networks.iter().cloned().map(Arc::new).collect(),
            secrets: shared(&assignment.secrets),
            configs: shared(&assignment.configs),
            tasks: (assignment.tasks.iter().enumerate())
                .map(|(index, task)| (task.container.clone(), index))
                .collect(),
            departed: BTreeMap::new(),
            backoff_ends: BackoffEnds::default(),
            assignment,
            source,
        }
    }

    /// Converts the ends of restart back-offs to the clock that plans are made with.
    pub(super) fn timed_by(mut self, clock: Clock, before: Option<&Self>) -> Self {
        let before = before.map(|before| &before.backoff_ends);
        self.backoff_ends = BackoffEnds::of(&self.assignment, before, clock);
        self
    }

    /// Remembers the departed containers for as long as they exist on this host.
    pub(super) fn with_departed(mut self, before: Option<&Self>, observed: &Observed) -> Self {
        let known = (before.into_iter())
            .flat_map(|it| it.assignment.tasks.iter().chain(it.departed.values()));
        self.departed = known
            .filter(|task| {
                task.desired == DesiredState::Shutdown && self.task(&task.container).is_none()
            })
            .filter(|task| observed.containers.contains_key(&task.container))
            .map(|task| (task.container.clone(), task.clone()))
            .collect();
        self
    }

    /// Returns a copy with all containers stopped. No manager has confirmed it, so nothing is
    /// removed.
    pub(super) fn all_stopped(&self) -> Self {
        let mut assignment = Assignment::clone(&self.assignment);
        for task in assignment.tasks.iter_mut().map(Arc::make_mut) {
            task.desired = DesiredState::Shutdown;
            task.stop = None;
        }
        Self::new(Arc::new(assignment), AssignmentSource::Disk)
    }

    pub fn task(&self, container: &ContainerId) -> Option<&Arc<AssignedTask>> {
        self.tasks
            .get(container)
            .and_then(|index| self.assignment.tasks.get(*index))
    }

    /// Returns the standalone containers that should run on a network.
    pub(super) fn standalone_starts_on<'a>(
        &'a self,
        network: &'a NetworkId,
    ) -> impl Iterator<Item = &'a Arc<AssignedTask>> {
        self.assignment.tasks.iter().filter(move |task| {
            let mut interfaces = task.interfaces.iter();
            task.is_standalone
                && task.desired == DesiredState::Running
                && interfaces.any(|interface| interface.network == *network)
        })
    }

    /// Returns the part of the assignment that one container needs.
    fn run(&self, task: &Arc<AssignedTask>) -> Run {
        fn needed<'a>(
            all: &BTreeMap<String, Arc<[u8]>>,
            names: impl Iterator<Item = &'a String>,
        ) -> BTreeMap<String, Arc<[u8]>> {
            let contents = names.filter_map(|name| Some((name.clone(), all.get(name)?.clone())));
            contents.collect()
        }
        Run {
            networks: (task.interfaces.iter())
                .filter_map(|interface| {
                    self.networks
                        .iter()
                        .find(|n| n.id == interface.network)
                        .cloned()
                })
                .collect(),
            volumes: task
                .spec
                .mounts
                .iter()
                .filter_map(|mount| self.volume(&mount.source))
                .collect(),
            secrets: needed(&self.secrets, task.spec.secret_names()),
            configs: needed(&self.configs, task.spec.config_names()),
            login: self.assignment.logins.get(&task.container).cloned(),
            task: task.clone(),
        }
    }

    /// Returns the definition of a mounted volume, if the cluster expects the volume on this node. No other one is created.
    fn volume(&self, source: &MountSource) -> Option<VolumeSpec> {
        let MountSource::Volume { name, .. } = source else {
            return None;
        };
        let mut assigned = self.assignment.volumes.iter();
        let expected = assigned.find(|volume| volume.spec.name == *name && !volume.remove)?;
        Some(expected.spec.clone())
    }
}

struct Planner<'a> {
    wanted: &'a Wanted,
    observed: &'a Observed,
    now: Timestamp,
    plan: Plan,
}

impl Planner<'_> {
    fn networks(&mut self) {
        for network in &self.wanted.networks {
            match self.observed.networks.get(&network.id) {
                Some(Some(made)) if same_bridge(made, network) => {}
                Some(Some(_)) => self.step(
                    Op::EnsureNetwork(network.clone()),
                    "its definition has changed",
                ),
                Some(None) => self.step(
                    Op::EnsureNetwork(network.clone()),
                    "it may have been damaged since the node was started",
                ),
                None => self.step(
                    Op::EnsureNetwork(network.clone()),
                    "it is assigned, but missing",
                ),
            }
        }
        if self.wanted.source == AssignmentSource::Disk {
            return;
        }
        for (id, made) in &self.observed.networks {
            let is_assigned = self.wanted.networks.iter().any(|network| network.id == *id);
            let is_default = made
                .as_ref()
                .is_some_and(|made| made.name == DEFAULT_NETWORK);
            if !is_assigned && !is_default && !self.is_connected(id) {
                self.step(Op::RemoveNetwork(id.clone()), "no longer assigned");
            }
        }
    }

    /// Returns whether an existing container may still have an interface on the network.
    fn is_connected(&self, id: &NetworkId) -> bool {
        self.observed.containers.iter().any(|(container, current)| {
            let is_assigned = || {
                // A task that is being removed may have passed its interfaces on already.
                let task = self.wanted.task(container);
                let task = task.filter(|task| {
                    task.desired != DesiredState::Remove || current.networks.is_some()
                });
                task.is_none_or(|task| task.interfaces.iter().any(|i| i.network == *id))
            };
            let has_interface =
                (current.networks.as_ref()).is_some_and(|networks| networks.contains(id));
            (current.phase.is_alive() || matches!(current.phase, ContainerPhase::Ended(_)))
                && (has_interface || is_assigned())
        })
    }

    fn volumes(&mut self) {
        for volume in &self.wanted.assignment.volumes {
            let current = self.observed.volumes.get(&volume.spec.name);
            let because = match (volume.remove, current) {
                (true, Some(_)) if self.wanted.source == AssignmentSource::Disk => continue,
                (true, Some(_)) => {
                    self.step(
                        Op::RemoveVolume(volume.spec.name.clone()),
                        "its removal was requested",
                    );
                    continue;
                }
                // The report tells the leader that the volume is lost.
                (false, None) if self.is_lost(&volume.spec.name) => continue,
                (false, None) => "it is assigned, but missing",
                (false, Some(None)) => "its description on disk is damaged",
                // Its removal would otherwise delete the plugin's volume.
                (false, Some(Some(known)))
                    if known.plugin().is_some() && known.plugin() != volume.spec.plugin() =>
                {
                    "its name was left by a plugin's volume"
                }
                (true, None) | (false, Some(Some(_))) => continue,
            };
            if !volume.spec.external {
                self.step(Op::EnsureVolume(volume.spec.clone()), because);
            }
        }
    }

    fn container(&mut self, task: &Arc<AssignedTask>, current: Option<&HostContainer>) {
        let Some(current) = current else {
            if task.desired <= DesiredState::Running
                && !task.is_held
                && !self.waits_for_orphans(task)
            {
                self.prepare(task, "it is assigned, but missing");
            }
            return;
        };
        let is_of_this_task = current.task.as_ref() == Some(&task.id);
        // Task ids sort in the order of their creation.
        let is_of_newer_task = current.task.as_ref() > Some(&task.id);
        if self.wanted.source == AssignmentSource::Disk && is_of_newer_task {
            return;
        }
        match (&current.phase, task.desired) {
            // This includes a container that has not been adopted yet. Its adoption may fail, and a
            // stop must not wait for it.
            (
                ContainerPhase::Unadopted { .. } | ContainerPhase::Running { .. },
                DesiredState::Shutdown | DesiredState::Remove,
            ) => {
                self.stop(task, current, task.stop.as_ref(), "it should no longer run");
            }
            (ContainerPhase::Unadopted { .. }, _) if is_of_this_task => self.adopt(task),
            (ContainerPhase::Unadopted { .. } | ContainerPhase::Running { .. }, _)
                if !is_of_this_task =>
            {
                self.stop(task, current, None, "a newer task replaces it");
            }
            (ContainerPhase::Unadopted { .. }, _) => {}
            (ContainerPhase::Running { .. }, _) => match current.hooks {
                Hooks::Idle | Hooks::BeforeStop => self.reconnect(task, current),
                Hooks::AfterStart => {
                    let run = Arc::new(self.wanted.run(task));
                    self.step(Op::PostStart(run), "it has started");
                }
                Hooks::Failed(_) => {
                    self.stop(task, current, None, "its post_start hook has failed");
                }
            },
            (ContainerPhase::Ended(_), _) => {
                self.step(Op::Release(task.container.clone()), "it has exited")
            }
            (_, DesiredState::Shutdown) => {}
            (_, DesiredState::Remove) if self.wanted.source == AssignmentSource::Disk => {}
            (_, DesiredState::Remove) => self.remove(
                &task.container,
                task.stop.as_ref(),
                "its removal was requested",
            ),
            (ContainerPhase::Unprepared, _) => self.prepare(task, "it is not prepared"),
            (ContainerPhase::Rejected { .. }, _)
                if !is_of_this_task && self.is_backing_off(task) =>
            {
                self.wake(self.start_after(task));
            }
            (
                ContainerPhase::Prepared
                | ContainerPhase::Released(_)
                | ContainerPhase::Rejected { .. },
                _,
            ) if !is_of_this_task => {
                self.prepare(task, "a new task uses it");
            }
            (ContainerPhase::Prepared, DesiredState::Running) => self.start(task),
            (
                ContainerPhase::Prepared
                | ContainerPhase::Released(_)
                | ContainerPhase::Rejected { .. },
                _,
            ) => {}
        }
    }

    /// Returns whether a container that is not in the assignment may hold a new container's data.
    /// After `cluster restore`, the two are versions of the same database and must not run at the
    /// same time.
    fn waits_for_orphans(&self, task: &AssignedTask) -> bool {
        if self.wanted.source == AssignmentSource::Disk || task.is_standalone {
            return false;
        }
        let has_files = task.spec.mounts.iter().any(|mount| !mount.read_only);
        let mut containers = self.observed.containers.iter();
        containers.any(|(id, other)| {
            // A container counts as prepared until its start has returned.
            let may_run = other.phase.is_alive() || matches!(other.phase, ContainerPhase::Prepared);
            (other.anonymous_volumes || has_files && may_run) && self.wanted.task(id).is_none()
        })
    }

    /// Stops and removes containers that are not in the assignment.
    fn orphans(&mut self) {
        for (id, current) in &self.observed.containers {
            if self.wanted.task(id).is_some() {
                continue;
            }
            match current.phase {
                ContainerPhase::Unadopted { .. } | ContainerPhase::Running { .. } => {
                    self.signal(id, current, None, DEFAULT_STOP_GRACE, "no longer assigned");
                }
                ContainerPhase::Ended(_) => self.step(Op::Release(id.clone()), "it has exited"),
                ContainerPhase::Unprepared
                | ContainerPhase::Prepared
                | ContainerPhase::Released(_)
                | ContainerPhase::Rejected { .. } => {
                    self.remove(id, None, "no longer assigned");
                }
            }
        }
    }

    /// Returns whether a source in `volumes_from` is about to get its mounts.
    fn waits_for_volume_source(&self, task: &AssignedTask) -> bool {
        let mut sources = task
            .joins
            .iter()
            .filter(|(join, _)| join.namespace().is_none());
        sources.any(|(_, id)| {
            let is_due = (self.wanted.task(id))
                .is_some_and(|it| it.desired <= DesiredState::Running && !it.is_held);
            let current = self.observed.containers.get(id);
            is_due
                && *id != task.container
                && current.is_none_or(|it| matches!(it.phase, ContainerPhase::Unprepared))
        })
    }

    fn prepare(&mut self, task: &Arc<AssignedTask>, because: &str) {
        // A start looks up the borrowed mounts again, but a created container keeps these.
        if task.desired == DesiredState::Ready && self.waits_for_volume_source(task) {
            return;
        }
        let mut run = self.wanted.run(task);
        // A volume is not created without its definition, so the container fails instead of
        // starting without its data.
        run.volumes.retain(|volume| !self.is_lost(&volume.name));
        self.step(Op::Prepare(Arc::new(run)), because);
    }

    fn is_lost(&self, volume: &str) -> bool {
        let exists = |name: &str| self.observed.volumes.contains_key(name);
        let mut assigned = self.wanted.assignment.volumes.iter();
        !exists(volume)
            && assigned.any(|assigned| {
                let can_be_renamed = assigned.spec.set_aside_from.as_deref().is_some_and(exists);
                assigned.must_exist && assigned.spec.name == volume && !can_be_renamed
            })
    }

    fn start_after(&self, task: &AssignedTask) -> Timestamp {
        self.wanted.backoff_ends.start_after(task)
    }

    fn is_backing_off(&self, task: &AssignedTask) -> bool {
        restart::is_backing_off(&task.restart, self.start_after(task), self.now)
    }

    fn start(&mut self, task: &Arc<AssignedTask>) {
        // The host may have been fenced while it was off.
        if !task.autonomy.is_full() && self.wanted.source == AssignmentSource::Disk {
            return;
        }
        if self.is_backing_off(task) {
            return self.wake(self.start_after(task));
        }
        if waits_for(task, self.observed).is_none() {
            self.step(Op::Start(Arc::new(self.wanted.run(task))), "it is prepared");
        }
    }

    /// Adopts a container that an earlier node process started. Its networks come first, because
    /// the container's DNS names are served on them.
    fn adopt(&mut self, task: &Arc<AssignedTask>) {
        if waits_for(task, self.observed).is_none() {
            self.step(
                Op::Adopt(Arc::new(self.wanted.run(task))),
                "an earlier process of this node started it",
            );
        }
    }

    /// Plans a reconnect after a user has connected a running container to another network, or
    /// disconnected it.
    fn reconnect(&mut self, task: &Arc<AssignedTask>, current: &HostContainer) {
        let Some(connected) = &current.networks else {
            return;
        };
        let interfaces = task.interfaces.iter();
        let wanted: BTreeSet<&NetworkId> = interfaces.map(|interface| &interface.network).collect();
        if self.wanted.source == AssignmentSource::Disk || connected.iter().eq(wanted) {
            return;
        }
        if waits_for(task, self.observed).is_none() {
            let run = Arc::new(self.wanted.run(task));
            self.step(Op::Reconnect(run), "its networks have changed");
        }
    }

    /// Stops an assigned container: first drains its connections, then runs its `pre_stop` hooks
    /// and sends the signal.
    fn stop(
        &mut self,
        task: &Arc<AssignedTask>,
        current: &HostContainer,
        request: Option<&StopRequest>,
        because: &str,
    ) {
        if let Some(draining) = &current.draining
            && let Some(limit) = task.drain_timeout()
            && !draining.is_over
            && current.stop.is_none()
        {
            return self.drain(&task.container, draining, limit, because);
        }
        let limit = stop_timeout(request, stop_grace(task));
        let is_due = match current.hooks {
            Hooks::Idle | Hooks::AfterStart => !task.spec.pre_stop.is_empty(),
            Hooks::Failed(_) | Hooks::BeforeStop => false,
        };
        if is_due && current.stop.is_none() && limit != Some(Duration::ZERO) && !is_kill(request) {
            let run = Arc::new(self.wanted.run(task));
            return self.step(Op::PreStop { run, limit }, because);
        }
        self.signal(&task.container, current, request, stop_grace(task), because);
    }

    /// Waits until no load balancer routes to the container, and then until its connections have
    /// closed.
    fn drain(&mut self, id: &ContainerId, draining: &Draining, limit: Duration, because: &str) {
        let deadline = draining.since.plus(BALANCER_TIMEOUT);
        if self.observed.balancers_applied < draining.left_at && self.now < deadline {
            return self.wake(deadline);
        }
        let container = id.clone();
        self.step(Op::Drain { container, limit }, because);
    }

    /// Sends the stop signal, then waits for the grace period, then kills the container.
    fn signal(
        &mut self,
        id: &ContainerId,
        current: &HostContainer,
        request: Option<&StopRequest>,
        grace: Duration,
        because: &str,
    ) {
        let grace = stop_timeout(request, grace);
        let signal = request.and_then(|request| request.signal.clone());
        let container = id.clone();
        let send_signal = Op::Signal { container, signal };
        let Some(stopping) = &current.stop else {
            return self.step(send_signal, because);
        };
        if stopping.by == StopStage::Kill {
            return;
        }
        let signal = request.and_then(|request| request.signal.as_ref());
        if signal.is_some() && stopping.signal.as_ref() != signal {
            return self.step(send_signal, "another signal was requested");
        }
        let deadline = grace.map(|grace| stopping.since.plus(grace));
        if deadline.is_some_and(|deadline| self.now >= deadline) {
            let because = "it has not exited within its grace period";
            return self.step(Op::Kill(id.clone()), because);
        }
        if stopping.by == StopStage::NotSent {
            self.step(send_signal, "the first attempt to signal it failed");
        }
        if let Some(deadline) = deadline {
            self.wake(deadline);
        }
    }

    fn remove(&mut self, id: &ContainerId, request: Option<&StopRequest>, because: &str) {
        let volumes = match request {
            Some(request) if request.remove_volumes => AnonymousVolumes::Remove,
            _ if self.wanted.task(id).is_none() => AnonymousVolumes::Abandon,
            _ => AnonymousVolumes::Keep,
        };
        self.step(
            Op::Remove {
                container: id.clone(),
                volumes,
                former: self.former(id).map(Box::new),
            },
            because,
        );
    }

    /// Returns the record for a container's log, if the log outlives the container.
    fn former(&self, id: &ContainerId) -> Option<FormerContainer> {
        let (task, id, failure) = if let Some(task) = self.wanted.departed.get(id) {
            // The container lives on under its own ID, and may come back and leave again.
            (task, ContainerId::new(task.id.as_str()), None)
        } else {
            let task = self.wanted.task(id)?;
            let request = task.stop.as_ref().filter(|request| request.keeps_log)?;
            (task, id.clone(), request.failure.clone())
        };
        Some(FormerContainer {
            id,
            name: task.name.clone(),
            stack: task.stack.clone()?,
            service: task.service.clone(),
            slot: task.slot,
            created_at: task.created_at,
            failure,
        })
    }

    fn step(&mut self, op: Op, because: &str) {
        self.plan.steps.push(Step {
            op,
            because: because.to_owned(),
        });
    }

    fn wake(&mut self, at: Timestamp) {
        self.plan.wake_at = Some(self.plan.wake_at.map_or(at, |earlier| earlier.min(at)));
    }
}

/// Returns the network or container that a prepared container is still waiting for on this host,
/// for use in its status.
pub fn waits_for(task: &AssignedTask, observed: &Observed) -> Option<String> {
    for interface in &task.interfaces {
        if !matches!(observed.networks.get(&interface.network), Some(Some(_))) {
            return Some(format!("waiting for network {}", interface.network.short()));
        }
    }
    for (join, container) in &task.joins {
        let current = observed.containers.get(container);
        let Some(namespace) = join.namespace() else {
            if current.is_none_or(|current| matches!(current.phase, ContainerPhase::Unprepared)) {
                return Some(format!("waiting for container {}", container.short()));
            }
            continue;
        };
        let running = current.is_some_and(|current| current.phase.is_alive());
        if !running {
            return Some(format!(
                "waiting for container {} whose {namespace} namespace it joins",
                container.short()
            ));
        }
    }
    None
}

/// Returns how long a container has to stop. `None` means unlimited, like a negative number in
/// Docker.
pub(crate) fn stop_timeout(request: Option<&StopRequest>, grace: Duration) -> Option<Duration> {
    match request.and_then(|request| request.grace_seconds) {
        Some(seconds) => u64::try_from(seconds).ok().map(Duration::from_secs),
        None => Some(grace),
    }
}

/// Returns whether the container should be killed, without hooks or a grace period.
pub(crate) fn is_kill(request: Option<&StopRequest>) -> bool {
    let signal = request.and_then(|request| request.signal.as_deref());
    let number = signal.and_then(notation::signal::parse);
    number == Some(libc::SIGKILL)
}

pub(crate) fn stop_grace(task: &AssignedTask) -> Duration {
    task.spec.stop_grace.unwrap_or(DEFAULT_STOP_GRACE)
}

/// Compares the bridge properties. DNS names and virtual IPs change constantly and do not require a
/// new bridge.
fn same_bridge(a: &AssignedNetwork, b: &AssignedNetwork) -> bool {
    let bridge = |n: &AssignedNetwork| {
        (
            n.subnet,
            n.gateway,
            n.ipv6,
            n.internal,
            n.mtu,
            n.bridge_name.clone(),
            n.inter_container,
            n.masquerade,
            n.overlay.clone(),
        )
    };
    bridge(a) == bridge(b)
}

#[cfg(any(test, feature = "testing"))]
pub mod shorthand;
#[cfg(test)]
mod tests;
