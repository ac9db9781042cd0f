//! A state with simulated nodes that execute their assignments immediately, to test decisions in
//! isolation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::id::{NodeId, TaskId};
use wharfie_model::node::{Availability, Node, NodeStatus};
use wharfie_model::reason::ReasonCode;
use wharfie_model::rollout::Rollout;
use wharfie_model::stack::Stack;
use wharfie_model::task::{DesiredState, Health, HealthStatus, Task, TaskState, TaskStatus};
use wharfie_model::task_report::Report;
use wharfie_model::time::Timestamp;

use crate::assignment::AssignmentInputs;
use crate::control_plane::command::{Command, DeployOptions, Recreate};
use crate::control_plane::tests::world::stack;
use crate::control_plane::{CommandError, carry_out};
use crate::reconcile::{observe, reconcile, restart, slot};
use crate::state::draft::IdGenerator;
use crate::state::load::LoadHistory;
use crate::state::{Batch, Change, Draft, State, is_on_node};

/// The error in [`Fleet::rejecting`] that nodes report as a failure of their host.
pub(super) const FULL: &str = "cannot create the container: No space left on device (os error 28)";

/// How all containers with an image fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The image does not exist.
    Missing,
    /// The pull never finishes.
    Pulls,
    /// The program fails right after the start.
    Crashes,
    /// The program exits with code 0 right after the start.
    Completes,
    /// The program never exits by itself, even as a job.
    Works,
    /// The health check never returns.
    Hangs,
    Unhealthy,
}

/// The leader of successive decisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leader {
    Stays,
    /// Each decision is made by a new leader, which only has the serialized state.
    Changes,
}

#[derive(Clone)]
pub(super) struct Fleet {
    pub(super) state: State,
    pub(super) leader: Leader,
    pub(super) load: Arc<LoadHistory>,
    pub(super) fates: BTreeMap<String, Fate>,
    /// The timer that the last decision has set.
    pub(super) wake_at: Option<Timestamp>,
    /// Maximum number of concurrently running containers, serving or not, by service.
    pub(super) most_alive: BTreeMap<String, usize>,
    pub(super) now: Timestamp,
    /// The time that a running container takes to stop.
    pub(super) stop_time: Duration,
    /// The time at which each stopping container will have stopped.
    pub(super) stopping: BTreeMap<TaskId, Timestamp>,
    ids: IdGenerator,
    /// Nodes that cannot prepare any container, with their error.
    pub(super) rejecting: BTreeMap<&'static str, &'static str>,
    /// Services whose containers fail on a node, with the node.
    failing: BTreeSet<(String, String)>,
    /// Maximum and minimum number of concurrently serving containers, by service.
    pub(super) most: BTreeMap<String, usize>,
    pub(super) fewest: BTreeMap<String, usize>,
}

impl Fleet {
    /// One node per line, with its resources and labels: `n1 zone=a cpus=2 gpus=1 arch=arm64`.
    pub(super) fn new(nodes: &str) -> Self {
        let mut fleet = Self {
            state: State::default(),
            leader: Leader::Stays,
            load: Arc::default(),
            fates: BTreeMap::new(),
            wake_at: None,
            most_alive: BTreeMap::new(),
            now: Timestamp::from_nanos(1_000_000_000_000),
            stop_time: Duration::ZERO,
            stopping: BTreeMap::new(),
            ids: IdGenerator::new([7; 32]),
            rejecting: BTreeMap::new(),
            failing: BTreeSet::new(),
            most: BTreeMap::new(),
            fewest: BTreeMap::new(),
        };
        for line in nodes.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let node = node(line);
            fleet.change(|_| vec![Change::SetNode(Arc::new(node))]);
        }
        fleet
    }

    pub(super) fn change(&mut self, changes: impl FnOnce(&State) -> Vec<Change>) {
        let batch = Batch {
            base: self.state.version,
            at: self.now,
            changes: changes(&self.state),
            answers: Vec::new(),
        };
        self.state.apply(&batch).unwrap();
    }

    pub(super) fn node(&mut self, name: &str, update: impl FnOnce(&mut Node)) {
        let mut node = (*self.state.nodes[&NodeId::new(name)]).clone();
        let before = node.state();
        update(&mut node);
        if node.state() != before {
            node.status_since = self.now;
        }
        self.change(|_| vec![Change::SetNode(Arc::new(node))]);
    }

    pub(super) fn down(&mut self, name: &str) {
        self.node(name, |node| node.status = NodeStatus::Down);
    }

    pub(super) fn back(&mut self, name: &str) {
        self.node(name, |node| node.status = NodeStatus::Ready);
    }

    pub(super) fn drain(&mut self, name: &str) {
        self.node(name, |node| node.availability = Availability::Drain);
    }

    pub(super) fn fails_on(&mut self, service: &str, node: &str) {
        self.failing.insert((service.into(), node.into()));
    }

    pub(super) fn up(&mut self, shorthand: &str) {
        let stack = stack("shop", shorthand);
        let options = DeployOptions::default();
        self.command(Command::Deploy { stack, options }).unwrap();
        self.settle();
    }

    /// Deploys and makes one decision, which the nodes do not execute yet.
    pub(super) fn deploy(&mut self, shorthand: &str, options: DeployOptions) {
        let stack = stack("shop", shorthand);
        self.command(Command::Deploy { stack, options }).unwrap();
        self.decide();
    }

    /// Returns the first task with this image.
    pub(super) fn task(&self, image: &str) -> Arc<Task> {
        let mut tasks = self.state.tasks.values();
        (tasks.find(|task| self.image(task) == image).cloned()).unwrap()
    }

    /// Changes the replicas of a service as `scale` does, with the definitions of the last deployment.
    pub(super) fn scale(&mut self, service: &str, replicas: u32) {
        let services = self.state.stack_services("shop");
        let specs = services.map(|service| (service.spec.name.clone(), (*service.spec).clone()));
        let networks = self.state.networks.values();
        let networks = networks.map(|row| (row.spec.name.clone(), row.spec.clone()));
        let stack = Stack {
            name: "shop".into(),
            services: specs.collect(),
            networks: networks.collect(),
            ..Stack::default()
        };
        let options = DeployOptions {
            services: vec![service.to_owned()],
            recreate: Recreate::Never,
            scale: [(service.to_owned(), replicas)].into(),
            ..DeployOptions::default()
        };
        self.command(Command::Deploy { stack, options }).unwrap();
        self.settle();
    }

    pub(super) fn command(&mut self, command: Command) -> Result<(), CommandError> {
        let mut draft = Draft::new(&self.state, &mut self.ids, self.now);
        carry_out(&mut draft, command)?;
        let changes = draft.into_changes();
        self.change(|_| changes);
        Ok(())
    }

    pub(super) fn report(&mut self, node: &str, report: &Report) {
        let mut draft = Draft::new(&self.state, &mut self.ids, self.now);
        observe(&mut draft, &NodeId::new(node), report);
        let changes = draft.into_changes();
        self.change(|_| changes);
    }

    /// Makes one decision and one step of each container. Returns false if nothing changed.
    pub(super) fn turn(&mut self) -> bool {
        let decided = self.decide();
        for task in self.state.tasks.values() {
            if task.desired > DesiredState::Running && task.status.state == TaskState::Running {
                let end = self.now.plus(self.stop_time);
                self.stopping.entry(task.id.clone()).or_insert(end);
            }
        }
        let done = self.run_tasks();
        let executed = !done.is_empty();
        self.change(|_| done);
        self.count();
        decided || executed
    }

    /// Makes one decision, which the nodes do not execute yet. Returns false if nothing changed.
    pub(super) fn decide(&mut self) -> bool {
        if self.leader == Leader::Changes {
            let written = serde_json::to_string(&self.state).unwrap();
            let state: State = serde_json::from_str(&written).unwrap();
            self.state = state.indexed();
        }
        let mut draft =
            Draft::new(&self.state, &mut self.ids, self.now).with_load(self.load.clone());
        let timers = [
            reconcile(&mut draft),
            crate::control_plane::outcomes::store(&mut draft),
        ];
        self.wake_at = timers.into_iter().flatten().min();
        let changes = draft.into_changes();
        let decided = !changes.is_empty();
        self.change(|_| changes);
        self.count();
        decided
    }

    /// Advances time, with a decision at each timer and at the end.
    pub(super) fn run(&mut self, seconds: u64) {
        let end = self.now.plus(Duration::from_secs(seconds));
        while let Some(at) = self.wake_at.filter(|at| *at < end) {
            assert!(at > self.now, "the timer is not in the future");
            self.now = at;
            self.settle();
        }
        self.now = end;
        self.settle();
    }

    /// Decides and runs tasks until nothing changes.
    pub(super) fn settle(&mut self) {
        for _ in 0..200 {
            if !self.turn() {
                return;
            }
        }
        panic!("never done: {}", self.details());
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        self.now = self.now.plus(Duration::from_secs(seconds));
        self.settle();
    }

    pub(super) fn watch(&mut self) {
        self.most.clear();
        self.fewest.clear();
        self.most_alive.clear();
        self.count();
    }

    fn count(&mut self) {
        let mut alive: BTreeMap<String, usize> = BTreeMap::new();
        let mut running_now: BTreeMap<String, usize> = BTreeMap::new();
        for service in self.state.services.values() {
            let name = &service.spec.name;
            let tasks = self.state.service_tasks(&service.id);
            let serving = tasks.filter(|task| slot::is_serving(task) && self.is_ready(task));
            alive.insert(name.clone(), serving.count());
            let tasks = self.state.service_tasks(&service.id);
            let running = tasks.filter(|task| {
                let state = task.status.state;
                state == TaskState::Starting || state == TaskState::Running
            });
            let count = running.filter(|task| self.is_ready(task)).count();
            running_now.insert(name.clone(), count);
        }
        for (name, count) in running_now {
            let most = self.most_alive.entry(name).or_default();
            *most = (*most).max(count);
        }
        for (name, count) in alive {
            let most = self.most.entry(name.clone()).or_insert(count);
            *most = (*most).max(count);
            let fewest = self.fewest.entry(name).or_insert(count);
            *fewest = (*fewest).min(count);
        }
    }

    /// `1:v1 2:v2`: the images that serve, by slot.
    pub(super) fn serving(&self, service: &str) -> String {
        let service = self.state.service_named("shop", service).unwrap();
        let tasks = self.state.service_tasks(&service.id);
        let serving = tasks.filter(|task| slot::is_serving(task) && self.is_ready(task));
        let mut lines: Vec<String> = serving
            .map(|task| format!("{}:{}", task.slot, self.image(task)))
            .collect();
        lines.sort();
        lines.join(" ")
    }

    pub(super) fn image(&self, task: &Task) -> String {
        let spec = crate::assignment::spec_of(&self.state, task).unwrap();
        spec.container.image.clone()
    }

    pub(super) fn rollout(&self, service: &str) -> &Rollout {
        &self.state.service_named("shop", service).unwrap().rollout
    }

    pub(super) fn is_ready(&self, task: &Task) -> bool {
        let node = task
            .node
            .as_ref()
            .and_then(|node| self.state.nodes.get(node));
        node.is_some_and(|node| node.status == NodeStatus::Ready)
    }

    /// Runs one step of each task on each node that is not down.
    fn run_tasks(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        let tasks = self.state.tasks.values();
        for task in tasks.filter(|task| is_on_node(task) && self.is_ready(task)) {
            // The next run waits for the end of this one.
            let mut runs = self.state.container_tasks(&task.container).rev();
            let last = runs.find(|run| is_on_node(run));
            if last.is_some_and(|last| last.id == task.id) {
                changes.extend(self.step(task));
            }
        }
        changes
    }

    fn step(&self, task: &Task) -> Option<Change> {
        let state = task.status.state;
        let say = |state| {
            let status = TaskStatus {
                started_at: match state {
                    TaskState::Rejected | TaskState::Ready => None,
                    _ if state.is_terminal() => task.status.started_at,
                    _ => Some(self.now),
                },
                finished_at: state.is_terminal().then_some(self.now),
                ..TaskStatus::new(state, self.now, format!("{state:?}"))
            };
            let status = restart::fail_if_unhealthy(task, task.status.followed_by(status));
            Some(Change::Observe(task.id.clone(), Box::new(status)))
        };
        if let Some(error) = self.rejecting.get(task.node.as_ref()?.as_str())
            && task.desired <= DesiredState::Running
            && state < TaskState::Ready
        {
            let status = Box::new(TaskStatus {
                reason_code: (*error == FULL).then_some(ReasonCode::HostFailure),
                ..TaskStatus::new(TaskState::Rejected, self.now, *error)
            });
            let is_due = task.start_after <= self.now;
            return is_due.then(|| Change::Observe(task.id.clone(), status));
        }
        let fate = self.fates.get(&self.image(task)).copied();
        let with_health = |status| {
            let health = Health {
                status,
                failing_streak: 0,
                retries: 3,
                last_probe: None,
                is_paused: false,
                healthy_after: None,
                was_healthy: true,
            };
            let status = TaskStatus {
                started_at: Some(self.now),
                health: Some(Box::new(health)),
                ..TaskStatus::new(TaskState::Running, self.now, "up")
            };
            Some(Change::Observe(task.id.clone(), Box::new(status)))
        };
        match task.desired {
            DesiredState::Ready | DesiredState::Running
                if state < TaskState::Ready && fate == Some(Fate::Missing) =>
            {
                // A rejected container is retried after its backoff.
                if task.start_after > self.now {
                    None
                } else {
                    say(TaskState::Rejected)
                }
            }
            DesiredState::Ready | DesiredState::Running
                if state < TaskState::Ready && fate == Some(Fate::Pulls) =>
            {
                None
            }
            DesiredState::Running
                if state < TaskState::Running
                    && fate == Some(Fate::Hangs)
                    && state >= TaskState::Ready =>
            {
                with_health(HealthStatus::Starting)
            }
            DesiredState::Running
                if state < TaskState::Running
                    && fate == Some(Fate::Unhealthy)
                    && task.start_after <= self.now
                    && state >= TaskState::Ready =>
            {
                with_health(HealthStatus::Unhealthy)
            }
            DesiredState::Remove if state.is_terminal() => {
                Some(Change::ForgetContainer(task.container.clone()))
            }
            DesiredState::Shutdown | DesiredState::Remove if !state.is_terminal() => {
                let is_due = (self.stopping.get(&task.id)).is_none_or(|end| *end <= self.now);
                say(TaskState::Shutdown).filter(|_| is_due)
            }
            DesiredState::Ready | DesiredState::Running if state < TaskState::Ready => {
                say(TaskState::Ready)
            }
            DesiredState::Running if state < TaskState::Running && task.start_after <= self.now => {
                say(TaskState::Running)
            }
            DesiredState::Running if state == TaskState::Running => {
                let service = self.state.service_of(task).unwrap();
                let node = task.node.as_ref().unwrap().to_string();
                let key = (service.spec.name.clone(), node);
                if fate == Some(Fate::Crashes) || self.failing.contains(&key) {
                    say(TaskState::Failed)
                } else if service.is_job() && fate != Some(Fate::Works)
                    || fate == Some(Fate::Completes)
                {
                    say(TaskState::Complete)
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    /// Returns whether the ports of all containers on a node are published through the ingress
    /// network.
    pub(super) fn uses_ingress(&self, node: &str) -> bool {
        let assignment = AssignmentInputs::read(&self.state).assignment(&NodeId::new(node), 0);
        assignment.tasks.iter().all(|task| task.uses_ingress)
    }

    /// The overlay networks and ingress ports in the assignment of a node: `at 10.0.0.1: .3@10.0.0.2, …; 80 → .3 .4`.
    pub(super) fn routes(&self, node: &str) -> String {
        let assignment = AssignmentInputs::read(&self.state).assignment(&NodeId::new(node), 0);
        let last = |address: &std::net::IpAddr| {
            let text = address.to_string();
            format!(".{}", text.rsplit('.').next().unwrap_or_default())
        };
        let mut lines = Vec::new();
        for overlay in assignment
            .networks
            .iter()
            .filter_map(|network| network.overlay.as_ref())
        {
            let remote: Vec<String> = overlay
                .remote
                .iter()
                .map(|endpoint| format!("{}@{}", last(&endpoint.address), endpoint.node))
                .collect();
            let own = overlay.address.as_ref().map(last).unwrap_or_default();
            let at = format!("at {}{own}", overlay.local);
            lines.push(format!("{at}: {}", remote.join(" ")));
        }
        for port in &assignment.published {
            let backends: Vec<String> = port.backends.iter().map(last).collect();
            lines.push(format!("{} → {}", port.port, backends.join(" ")));
        }
        lines.join("; ")
    }

    /// `n1: web.1 web.3 | n2: db.1! | ?: web.4 (…)`; `!` is stopped or failed, `+` complete.
    pub(super) fn shown(&self) -> String {
        let mut nodes: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for node in self.state.nodes.keys() {
            nodes.insert(node.to_string(), Vec::new());
        }
        for task in self.state.tasks.values() {
            let service = self.state.service_of(task).unwrap();
            let name = format!("{}.{}", service.spec.name, task.slot);
            let last = self.state.container(&task.container).unwrap();
            if last.id != task.id {
                continue;
            }
            let placed = task.status.state >= TaskState::Assigned;
            let (node, line) = match &task.node {
                Some(node) if placed => (node.to_string(), format!("{name}{}", mark(task))),
                _ => ("?".to_owned(), format!("{name} ({})", task.status.reason)),
            };
            nodes.entry(node).or_default().push(line);
        }
        let shown = |(node, mut tasks): (String, Vec<String>)| {
            tasks.sort();
            format!("{node}: {}", tasks.join(" ")).trim_end().to_owned()
        };
        let mut lines: Vec<String> = nodes.into_iter().map(shown).collect();
        lines.sort_by_key(|line| line.starts_with('?'));
        lines.join(" | ")
    }

    /// Formats the services with their rollouts and tasks, for failure messages.
    pub(super) fn details(&self) -> String {
        let (state, mut text) = (&self.state, String::new());
        for status in crate::status::of(state, "shop").services {
            let service = state.service_named("shop", &status.name).unwrap();
            let (version, rollout) = (service.version, &service.rollout);
            let (name, phase, reason) = (status.name, status.phase, status.reason);
            write!(
                text,
                "\n{name} v{version} {:?} after {:?}: {phase:?} {reason}",
                rollout.phase, rollout.previous
            )
            .unwrap();
            for task in state.service_tasks(&service.id) {
                let (image, status) = (self.image(task), &task.status);
                let node = task.node.as_ref().map_or("?", |node| node.as_str());
                let container = &task.container.as_str()[..3];
                write!(
                    text,
                    "\n  {}: {container} v{} {image} on {node}, {:?}/{:?}: {}",
                    task.slot, task.version, task.desired, status.state, status.reason
                )
                .unwrap();
            }
        }
        text
    }

    /// Advances time to the next timer, but not beyond `end`.
    pub(super) fn advance(&mut self, end: Timestamp) {
        // A node starts a container at the end of its backoff, without a decision.
        let backoffs = self.state.tasks.values().map(|task| task.start_after);
        let stops = self.stopping.values().copied();
        let timers = backoffs.chain(stops).chain(self.wake_at);
        let next = timers.filter(|at| *at > self.now).min();
        self.now = next.map_or(end, |at| at.min(end));
    }
}

fn mark(task: &Task) -> &'static str {
    match task.status.state {
        TaskState::Complete => "+",
        state if state.is_terminal() => "!",
        _ => "",
    }
}

fn node(line: &str) -> Node {
    let mut words = line.split_whitespace();
    let mut node = Node::test(words.next().unwrap());
    for word in words {
        let (key, value) = word.split_once('=').unwrap();
        match key {
            "cpus" => node.description.cpu_millis = value.parse::<u64>().unwrap() * 1000,
            "gpus" => {
                let gpus = ("gpu".to_owned(), value.parse().unwrap());
                node.description.generic_resources.extend([gpus]);
            }
            "gpu-names" => {
                let names = value.split(',').map(str::to_owned).collect();
                let gpus = ("gpu".to_owned(), names);
                node.description.named_resources.extend([gpus]);
            }
            "at" => node.address = format!("{value}:2377").parse().ok(),
            "arch" => node.description.architecture = value.into(),
            label => {
                node.labels.insert(label.into(), value.into());
            }
        }
    }
    node
}
