//! Compares a stack's status with the previous one, and describes the changes using Compose's
//! wording.

use std::collections::{BTreeMap, BTreeSet};

use scheduler::status::{
    ContainerStatus, PullStatus, ResourceStatus, ServicePhase, ServiceStatus, StackStatus,
};
use wharfie_model::reason::ReasonCode;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::schedule::JobState;
use wharfie_model::task::{DesiredState, HealthStatus, TaskState};

use super::{EventStatus, ProgressEvent};
use crate::converge::{Baseline, CrashLoopScope};

/// The id of events about the node itself.
const NODE: &str = "Node";

/// The kind of command, which determines the wording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// `up -d`, `start`: a started container is enough unless another service waits until it is healthy.
    Up,
    /// `up --wait`: all containers must become healthy.
    UpAndWait,
    /// `run`: unchanged containers are not reported.
    Run,
    Restart,
    Stop,
    Kill,
}

/// Turns the statuses of a stack into progress events, and reports each event once.
pub struct StatusDiff {
    intent: Intent,
    /// The containers before the command, by name.
    before: BTreeMap<String, ContainerStatus>,
    /// The ids of all resources before the command.
    initial_ids: BTreeSet<String>,
    baseline: Baseline,
    /// The last event of each resource, by id.
    reported: BTreeMap<String, ProgressEvent>,
    /// IDs of containers that have had a node. Other containers are not reported as removed.
    created: BTreeSet<String>,
    /// IDs of the containers that were paused when the command began to wait.
    paused: BTreeSet<String>,
    pulls: Pulls,
    /// The services to report; empty for all.
    services: Vec<String>,
    /// Additional services, for which only changing containers are reported.
    neighbours: BTreeSet<String>,
}

/// Whether pulls are reported, as set by `--quiet-pull`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pulls {
    Shown,
    Hidden,
}

impl StatusDiff {
    /// Creates a diff against `before`, the stack's status before the command.
    pub fn new(before: &StackStatus, intent: Intent) -> Self {
        let containers = before
            .services
            .iter()
            .flat_map(|service| &service.containers);
        Self {
            intent,
            before: containers
                .map(|container| (container.name.clone(), container.clone()))
                .collect(),
            initial_ids: ids(before),
            baseline: Baseline::new(
                before,
                match intent {
                    // No service in the stack visibly waits for the `run` container.
                    Intent::UpAndWait | Intent::Run => CrashLoopScope::All,
                    Intent::Up | Intent::Restart | Intent::Stop | Intent::Kill => {
                        CrashLoopScope::Dependencies
                    }
                },
            ),
            reported: BTreeMap::new(),
            created: created_ids(before).collect(),
            paused: BTreeSet::new(),
            pulls: Pulls::Shown,
            services: Vec::new(),
            neighbours: BTreeSet::new(),
        }
    }

    /// Reports only these services, or all if there are none.
    #[must_use]
    pub fn only(mut self, services: &[String]) -> Self {
        self.services = services.to_vec();
        self
    }

    /// Also reports the containers of these services that the command starts or stops along with the named ones.
    #[must_use]
    pub(crate) fn and_changes_of<'a>(mut self, services: impl Iterator<Item = &'a String>) -> Self {
        self.neighbours = services.cloned().collect();
        self
    }

    /// Returns the services to report, or an empty list for all.
    pub fn services(&self) -> &[String] {
        &self.services
    }

    /// Returns the failures that predate the command.
    pub fn baseline(&self) -> &Baseline {
        &self.baseline
    }

    /// See [`Baseline::await_migrations`].
    pub fn await_migrations(&mut self, names: BTreeSet<String>) {
        self.baseline.await_migrations(names);
    }

    /// Hides pull events, for `--quiet-pull`.
    pub fn hide_pulls(&mut self) {
        self.pulls = Pulls::Hidden;
    }

    /// Returns whether any container that was already running gets a line, even if it is unchanged.
    pub(crate) fn reports_running_containers(&self) -> bool {
        matches!(self.intent, Intent::Up | Intent::UpAndWait)
            && (self.before.values()).any(|container| container.state == TaskState::Running)
    }

    /// Sets the IDs of the paused containers. A status reveals a pause only through a health check.
    pub(crate) fn set_paused(&mut self, ids: BTreeSet<String>) {
        self.paused = ids;
    }

    /// Returns the events since the previous status.
    pub fn events(&mut self, now: &StackStatus) -> Vec<ProgressEvent> {
        let mut events = Vec::new();
        self.created.extend(created_ids(now));
        events.extend(
            now.networks
                .iter()
                .filter_map(|network| self.resource("Network", network)),
        );
        events.extend(
            now.volumes
                .iter()
                .filter_map(|volume| self.resource("Volume", volume)),
        );
        if self.pulls == Pulls::Shown {
            let is_of_stack = |pull: &&PullStatus| {
                now.services
                    .iter()
                    .any(|service| service.image == pull.image)
            };
            events.extend(now.pulls.iter().filter(is_of_stack).map(pull_event));
        }
        events.extend(self.finished_pulls(now));
        for service in &now.services {
            if !self.services.is_empty() && !self.services.contains(&service.name) {
                events.extend(self.neighbour(now, service));
                continue;
            }
            match &service.job {
                Some(job) => events.extend(self.schedule(&service.name, job)),
                None => events.extend(self.rollout(service)),
            }
            events.extend(self.draining(service));
            events.extend(
                latest_containers(service)
                    .into_iter()
                    .filter_map(|container| self.container(now, service, container)),
            );
        }
        events.extend(self.removing_networks(now));
        events.extend(self.node_errors(now));
        events.extend(self.removed(now));
        events.retain(|event| self.is_new(event));
        events
    }

    fn neighbour(&self, stack: &StackStatus, service: &ServiceStatus) -> Vec<ProgressEvent> {
        let has_changed = |now: &&ContainerStatus| {
            let is_same =
                |before: &ContainerStatus| before.task == now.task && before.state == now.state;
            self.neighbours.contains(&service.name)
                && !self.before.get(&now.name).is_some_and(is_same)
        };
        let changed = latest_containers(service).into_iter().filter(has_changed);
        let events = changed.filter_map(|container| self.container(stack, service, container));
        // A neighbor may briefly wait for a stopped service. The command's error names any neighbor
        // that stays down.
        events
            .filter(|event| event.status != EventStatus::Error)
            .collect()
    }

    fn is_new(&mut self, event: &ProgressEvent) -> bool {
        if self.reported.get(&event.id) == Some(event) {
            return false;
        }
        self.reported.insert(event.id.clone(), event.clone());
        true
    }

    /// Returns events for resources that existed or were reported, and are now gone.
    fn removed(&self, now: &StackStatus) -> Vec<ProgressEvent> {
        let mut present = ids(now);
        present.extend(
            now.removing_networks
                .iter()
                .map(|name| format!("Network {name}")),
        );
        let reported = self
            .reported
            .keys()
            .filter(|id| !id.starts_with("Image ") && !id.starts_with("Service ") && *id != NODE);
        let all: BTreeSet<&String> = self.initial_ids.iter().chain(reported).collect();
        all.into_iter()
            .filter(|id| !present.contains(*id))
            .filter(|id| !id.starts_with("Container ") || self.created.contains(*id))
            .map(|id| event(id.clone(), "Removed", EventStatus::Done, ""))
            .collect()
    }

    /// Returns events for removed networks whose bridges still exist.
    fn removing_networks<'a>(
        &'a self,
        now: &'a StackStatus,
    ) -> impl Iterator<Item = ProgressEvent> + 'a {
        // A node also removes the bridge of a network that only other nodes still use.
        let stays =
            |name: &String| (now.networks.iter()).any(|it| it.name == *name && !it.removing);
        now.removing_networks
            .iter()
            .filter(move |name| !stays(name))
            .map(|name| format!("Network {name}"))
            .filter(|id| self.initial_ids.contains(id))
            // Another node may still report the bridge after the network was reported as removed.
            .filter(|id| {
                self.reported
                    .get(id)
                    .is_none_or(|event| event.text != "Removed")
            })
            .map(|id| event(id, "Removing", EventStatus::Working, ""))
    }

    /// Returns a single event for all of the node's errors, which may be transient.
    fn node_errors(&self, now: &StackStatus) -> Option<ProgressEvent> {
        if !now.operation_errors.is_empty() {
            return Some(event(
                NODE.to_owned(),
                "Retrying",
                EventStatus::Warning,
                &now.operation_errors.join("; "),
            ));
        }
        self.reported
            .contains_key(NODE)
            .then(|| event(NODE.to_owned(), "Recovered", EventStatus::Done, ""))
    }

    /// Returns the final events of a successful command. A node may not have reported the end of
    /// its pull yet.
    pub(crate) fn final_events(&mut self, now: &StackStatus) -> Vec<ProgressEvent> {
        let without_pulls = StackStatus {
            pulls: Vec::new(),
            ..now.clone()
        };
        let mut events = self.finished_pulls(&without_pulls);
        events.retain(|event| self.is_new(event));
        events
    }

    /// Returns events for reported pulls that have finished. If a pull failed, the containers
    /// report why.
    fn finished_pulls(&self, now: &StackStatus) -> Vec<ProgressEvent> {
        self.reported
            .values()
            .filter(|event| event.text == "Pulling")
            .filter_map(|reported| {
                let image = reported.id.strip_prefix("Image ").unwrap_or_default();
                if now.pulls.iter().any(|pull| pull.image == image) {
                    return None;
                }
                let (text, status) = pull_result(now, image)?;
                Some(event(reported.id.clone(), text, status, ""))
            })
            .collect()
    }

    /// Returns a rollout event, such as `Service web  Updating  2 of 5 updated, next in 10s`.
    fn rollout(&self, service: &ServiceStatus) -> Option<ProgressEvent> {
        let id = format!("Service {}", service.name);
        let Some(rollout) = &service.rollout else {
            // After a successful rollout, the status no longer includes it.
            let is_reported = self.reported.contains_key(&id);
            return is_reported.then(|| event(id, "Updated", EventStatus::Done, ""));
        };
        let (text, status) = match rollout.phase {
            RolloutPhase::Deploying | RolloutPhase::Updating => ("Updating", EventStatus::Working),
            RolloutPhase::Canary => ("Canary", EventStatus::Done),
            RolloutPhase::Completed => ("Updated", EventStatus::Warning),
            RolloutPhase::Paused if rollout.is_paused_by_failure() => {
                ("Update failed", EventStatus::Error)
            }
            RolloutPhase::Paused => ("Paused", EventStatus::Error),
            RolloutPhase::RollbackPaused => ("Rollback paused", EventStatus::Error),
            RolloutPhase::RollingBack => ("Rolling back", EventStatus::Warning),
            RolloutPhase::RolledBack => ("Rolled back", EventStatus::Error),
        };
        // The rollout's text begins with the same word, since `ps` prints it on its own.
        let details = rollout.text.as_str();
        let details = details
            .strip_prefix(&text.to_lowercase())
            .unwrap_or(details)
            .trim_start_matches([':', ',', ' ']);
        // Without parentheses, the reason would read as the object of "Rolled back".
        if rollout.phase == RolloutPhase::RolledBack && !details.is_empty() {
            return Some(event(id, text, status, &format!("({details})")));
        }
        Some(event(id, text, status, details))
    }

    /// Returns an event while replaced containers, which have no line of their own, wait for their clients.
    fn draining(&self, service: &ServiceStatus) -> Option<ProgressEvent> {
        let id = format!("Service {} (previous version)", service.name);
        let replaced = service
            .containers
            .iter()
            .filter(|container| !container.current);
        let has = |code| replaced.clone().any(|old| old.reason_code == Some(code));
        if has(ReasonCode::DrainingIdle) && service.phase == ServicePhase::Settled {
            let details = "idle connections in the background";
            return Some(event(id, "Draining", EventStatus::Done, details));
        }
        if has(ReasonCode::Draining) || has(ReasonCode::DrainingIdle) {
            return Some(event(
                id,
                "Draining",
                EventStatus::Working,
                "open connections",
            ));
        }
        self.reported
            .contains_key(&id)
            .then(|| event(id, "Drained", EventStatus::Done, ""))
    }

    /// Returns a one-time schedule event, such as `Service backup  Scheduled  next run 2026-03-29
    /// 03:00 CEST`.
    fn schedule(&self, service: &str, job: &JobState) -> Option<ProgressEvent> {
        let id = format!("Service {service}");
        let is_started = matches!(self.intent, Intent::Up | Intent::UpAndWait) && !job.is_stopped;
        if !is_started || self.reported.contains_key(&id) {
            return None;
        }
        let details = match job.next_at {
            Some(at) => format!("next run {}", job.schedule.local_time(at)),
            None => "no upcoming run".to_owned(),
        };
        Some(event(id, "Scheduled", EventStatus::Done, &details))
    }

    fn resource(&self, kind: &str, now: &ResourceStatus) -> Option<ProgressEvent> {
        let id = format!("{kind} {}", now.name);
        if now.removing {
            Some(event(id, "Removing", EventStatus::Working, ""))
        } else if self.initial_ids.contains(&id) {
            None
        } else {
            Some(event(id, "Created", EventStatus::Done, ""))
        }
    }

    fn container(
        &self,
        stack: &StackStatus,
        service: &ServiceStatus,
        now: &ContainerStatus,
    ) -> Option<ProgressEvent> {
        let before = self.before.get(&now.name);
        let id = format!("Container {}", now.name);
        let report = |text, status, details: &str| Some(event(id.clone(), text, status, details));
        match now.desired {
            // An orphaned container is dropped when its node returns, if ever.
            DesiredState::Remove if now.state == TaskState::Orphaned => None,
            DesiredState::Remove if now.state.is_terminal() => {
                report("Removing", EventStatus::Working, "")
            }
            DesiredState::Remove => report(
                self.stopping_text(),
                EventStatus::Working,
                &stop_details(service, now),
            ),
            DesiredState::Shutdown if !now.state.is_terminal() => report(
                self.stopping_text(),
                EventStatus::Working,
                &stop_details(service, now),
            ),
            DesiredState::Shutdown => {
                let was_over = before.is_some_and(|container| {
                    container.task == now.task && container.state.is_terminal()
                });
                let is_stopping = matches!(self.intent, Intent::Stop | Intent::Kill);
                match now.state {
                    _ if was_over && (is_stopping || self.intent == Intent::Run) => None,
                    // A failed container stays as it is: this command did not stop it.
                    TaskState::Failed | TaskState::Rejected
                        if service.phase == ServicePhase::Failed =>
                    {
                        report("Error", EventStatus::Error, &now.reason)
                    }
                    _ if was_over => None,
                    TaskState::Complete if !is_stopping => report("Exited", EventStatus::Done, ""),
                    _ if self.intent == Intent::Kill => report("Killed", EventStatus::Done, ""),
                    _ => report("Stopped", EventStatus::Done, ""),
                }
            }
            DesiredState::Ready => match (now.state, waits_for_node(service, now)) {
                (TaskState::Failed | TaskState::Rejected, _) => {
                    report("Error", EventStatus::Error, &now.reason)
                }
                (_, Some(waits_for_node)) => {
                    report("Waiting", EventStatus::Working, waits_for_node)
                }
                (TaskState::Ready, None)
                    if before.is_some_and(|it| it.task == now.task && it.state == now.state) =>
                {
                    None
                }
                (TaskState::Ready, None) => report("Created", EventStatus::Done, ""),
                (_, None) => report("Creating", EventStatus::Working, ""),
            },
            DesiredState::Running if matches!(self.intent, Intent::Stop | Intent::Kill) => None,
            DesiredState::Running => self.starting(stack, service, now, before),
        }
    }

    fn stopping_text(&self) -> &'static str {
        match self.intent {
            Intent::Kill => "Killing",
            Intent::Restart => "Restarting",
            Intent::Up | Intent::UpAndWait | Intent::Run | Intent::Stop => "Stopping",
        }
    }

    fn starting(
        &self,
        stack: &StackStatus,
        service: &ServiceStatus,
        now: &ContainerStatus,
        before: Option<&ContainerStatus>,
    ) -> Option<ProgressEvent> {
        let id = format!("Container {}", now.name);
        let is_unchanged = before
            .is_some_and(|container| container.task == now.task && container.state == now.state);
        let reports_unchanged = matches!(self.intent, Intent::Up | Intent::UpAndWait);
        if is_unchanged && !reports_unchanged {
            return None;
        }
        if let Some(waits_for_node) = waits_for_node(service, now) {
            return Some(event(id, "Waiting", EventStatus::Working, waits_for_node));
        }
        let is_replacement = before.is_some_and(|container| container.id != now.id);
        let existed = before
            .is_some_and(|container| container.id == now.id && was_created_before(container, now));
        let (text, status, details) = match now.state {
            TaskState::New | TaskState::Pending if service.phase == ServicePhase::Waiting => {
                // `Waiting for db to be healthy`
                (
                    "Waiting",
                    EventStatus::Working,
                    waiting_details(&service.reason),
                )
            }
            TaskState::New | TaskState::Pending if service.phase == ServicePhase::Failed => {
                ("Error", EventStatus::Error, service.reason.clone())
            }
            _ if self.intent == Intent::Restart && now.state < TaskState::Running => {
                ("Restarting", EventStatus::Working, String::new())
            }
            _ if let Some(error) = &now.start_error
                && now.state < TaskState::Running =>
            {
                ("Error", EventStatus::Error, error.clone())
            }
            _ if now.state < TaskState::Running && now.restarted_after.is_some() => {
                ("Restarting", EventStatus::Warning, restart_details(now))
            }
            // `Waiting  0/3 nodes available: 3 with insufficient CPU`
            TaskState::Pending if now.node.is_none() => (
                "Waiting",
                EventStatus::Working,
                waiting_details(&now.reason),
            ),
            _ if existed && now.state < TaskState::Running => {
                ("Starting", EventStatus::Working, String::new())
            }
            TaskState::New | TaskState::Pending | TaskState::Assigned | TaskState::Preparing => (
                if is_replacement {
                    "Recreate"
                } else {
                    "Creating"
                },
                EventStatus::Working,
                String::new(),
            ),
            TaskState::Ready => (
                if is_replacement {
                    "Recreated"
                } else {
                    "Created"
                },
                EventStatus::Working,
                String::new(),
            ),
            TaskState::Starting if now.reason_code == Some(ReasonCode::AwaitingPorts) => {
                ("Starting", EventStatus::Working, now.reason.clone())
            }
            TaskState::Starting => ("Starting", EventStatus::Working, String::new()),
            TaskState::Running => self.running(stack, service, now, before),
            TaskState::Complete => ("Exited", EventStatus::Done, String::new()),
            TaskState::Shutdown => ("Stopped", EventStatus::Done, String::new()),
            TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => {
                if service.phase == ServicePhase::Failed {
                    ("Error", EventStatus::Error, now.reason.clone())
                } else {
                    // The next run of the container is reported with the reason.
                    return None;
                }
            }
        };
        Some(event(id, text, status, &details))
    }

    fn running(
        &self,
        stack: &StackStatus,
        service: &ServiceStatus,
        now: &ContainerStatus,
        before: Option<&ContainerStatus>,
    ) -> (&'static str, EventStatus, String) {
        // An update waits for a new container to recover, regardless of what the command waits for.
        let holds_up_update = service.phase == ServicePhase::Progressing
            && service.rollout.is_some()
            && now.current
            && (now.health.as_ref()).is_some_and(|health| health.status == HealthStatus::Unhealthy);
        let is_awaited = self.intent == Intent::UpAndWait
            || holds_up_update
            || stack.services.iter().any(|other| {
                other.phase == ServicePhase::Waiting && other.depends_on.contains(&service.name)
            })
            || self
                .reported
                .get(&format!("Container {}", now.name))
                .is_some_and(|event| matches!(event.text, "Waiting" | "Healthy" | "Unhealthy"));
        match &now.health {
            _ if let Some(node) = now.node.as_ref().filter(|_| now.is_stale) => {
                let details = format!("node {node} is not responding");
                ("Unknown", EventStatus::Warning, details)
            }
            Some(_) if now.is_paused() => ("Paused", EventStatus::Warning, String::new()),
            None if self.paused.contains(now.id.as_str())
                && before.is_some_and(|container| container.task == now.task) =>
            {
                ("Paused", EventStatus::Warning, String::new())
            }
            Some(health) if is_awaited => match health.status {
                // A container in a crash loop is not reported as waiting after each start.
                HealthStatus::Starting if now.restarted_after.is_some() => {
                    ("Restarting", EventStatus::Warning, restart_details(now))
                }
                HealthStatus::Starting => {
                    let failures = health.failures().unwrap_or_default();
                    ("Waiting", EventStatus::Working, failures)
                }
                HealthStatus::Healthy => ("Healthy", EventStatus::Done, String::new()),
                HealthStatus::Unhealthy => {
                    // Probes continue, and each would print another line.
                    let mut health = health.clone();
                    health.failing_streak = health.failing_streak.min(health.retries);
                    let failures = health.failures().unwrap_or_default();
                    ("Unhealthy", EventStatus::Error, failures)
                }
            },
            _ if service.has_healthcheck && is_awaited && now.health.is_none() => {
                ("Waiting", EventStatus::Working, String::new())
            }
            _ => {
                let was_running = self.intent != Intent::Restart
                    && before.is_some_and(|container| {
                        container.task == now.task && container.state == TaskState::Running
                    });
                (
                    if was_running { "Running" } else { "Started" },
                    EventStatus::Done,
                    String::new(),
                )
            }
        }
    }
}

/// Returns the event that the container, or the container it replaces, is waiting for, such as the
/// return of its node.
fn waits_for_node<'a>(service: &'a ServiceStatus, container: &ContainerStatus) -> Option<&'a str> {
    let is_changing = matches!(
        service.phase,
        ServicePhase::Progressing | ServicePhase::Waiting | ServicePhase::Removing
    );
    service
        .containers
        .iter()
        .filter(|other| is_changing && other.name == container.name)
        .find_map(|other| other.waits_for_node.as_deref())
}

/// Returns the reason without the word that the event already begins with.
fn waiting_details(reason: &str) -> String {
    reason.strip_prefix("waiting ").unwrap_or(reason).to_owned()
}

fn stop_details(service: &ServiceStatus, container: &ContainerStatus) -> String {
    waits_for_node(service, container).map_or_else(String::new, |event| format!("waiting {event}"))
}

/// Returns whether the container was created before its current run, either by an earlier run or by
/// `create`.
fn was_created_before(before: &ContainerStatus, now: &ContainerStatus) -> bool {
    before.task != now.task || before.state == TaskState::Ready
}

/// Returns details such as `exit code 1, attempt 3`.
fn restart_details(now: &ContainerStatus) -> String {
    let attempt = format!("attempt {}", now.restarts);
    match now.restarted_after.as_deref() {
        Some(ended) if !ended.is_empty() => format!("{ended}, {attempt}"),
        _ => attempt,
    }
}

/// Returns the result of a finished pull. It failed if a container with the image was rejected, or
/// if its service has reverted to another image. Returns `None` while a container is still being
/// prepared.
fn pull_result(stack: &StackStatus, image: &str) -> Option<(&'static str, EventStatus)> {
    let services: Vec<&ServiceStatus> = (stack.services.iter())
        .filter(|service| service.image == image)
        .collect();
    if services.is_empty() {
        return Some(("Error", EventStatus::Error));
    }
    let states: Vec<TaskState> = (services.iter())
        .flat_map(|service| &service.containers)
        .map(|container| container.state)
        .collect();
    if states.contains(&TaskState::Rejected) {
        return Some(("Error", EventStatus::Error));
    }
    let is_pending = states.contains(&TaskState::Preparing);
    (!is_pending).then_some(("Pulled", EventStatus::Done))
}

/// Returns the IDs of the containers that have a node.
fn created_ids(stack: &StackStatus) -> impl Iterator<Item = String> {
    stack
        .services
        .iter()
        .flat_map(|service| &service.containers)
        .filter(|container| container.node.is_some())
        .map(|container| format!("Container {}", container.name))
}

/// Returns one container per name, preferring the new container during a replacement.
fn latest_containers(service: &ServiceStatus) -> Vec<&ContainerStatus> {
    let mut by_name: BTreeMap<&str, &ContainerStatus> = BTreeMap::new();
    for container in &service.containers {
        let is_newer = by_name.get(container.name.as_str()).is_none_or(|other| {
            let rank = |container: &ContainerStatus| {
                (container.desired != DesiredState::Remove, container.current)
            };
            rank(container) > rank(other)
        });
        if is_newer {
            by_name.insert(&container.name, container);
        }
    }
    by_name.into_values().collect()
}

/// Returns the IDs of all of a stack's resources.
fn ids(stack: &StackStatus) -> BTreeSet<String> {
    let containers = stack
        .services
        .iter()
        .flat_map(|service| &service.containers)
        .map(|container| format!("Container {}", container.name));
    let networks = stack
        .networks
        .iter()
        .map(|network| format!("Network {}", network.name));
    let volumes = stack
        .volumes
        .iter()
        .map(|volume| format!("Volume {}", volume.name));
    containers.chain(networks).chain(volumes).collect()
}

pub(crate) fn pull_event(now: &PullStatus) -> ProgressEvent {
    ProgressEvent {
        bytes: Some((now.current, now.total)),
        ..event(
            format!("Image {}", now.image),
            "Pulling",
            EventStatus::Working,
            &layers(now),
        )
    }
}

/// Returns one braille character per layer, which is full if the layer is complete.
fn layers(pull: &PullStatus) -> String {
    let cell = |state: &String| match state.as_str() {
        "Pull complete" | "Already exists" => '⣿',
        "Download complete" | "Extracting" | "Verifying Checksum" => '⣶',
        "Downloading" => '⣤',
        _ => '⣀',
    };
    if pull.layers.is_empty() {
        return String::new();
    }
    let cells: String = pull.layers.values().map(cell).collect();
    match pull.total {
        0 => format!("[{cells}]"),
        total => format!(
            "[{cells}] {} / {}",
            wharfie_output::decimal_size(pull.current),
            wharfie_output::decimal_size(total)
        ),
    }
}

fn event(id: String, text: &'static str, status: EventStatus, details: &str) -> ProgressEvent {
    ProgressEvent {
        id,
        text,
        status,
        details: details.to_owned(),
        bytes: None,
    }
}
