//! Derives Docker events by comparing two states.
//!
//! States may be skipped, so a container that started and exited between the two gets both events.
//! Networks and volumes are created before the containers that use them and destroyed afterward.

mod sources;
mod swarm;

use std::collections::BTreeMap;
use std::sync::Arc;

use nix::libc::{SIGKILL, SIGTERM};
use scheduler::assignment::{filled_container, labels};
use scheduler::state::State;
use wharfie_api_types::x::event::{Event, EventType};
use wharfie_model::container::MountSource;
use wharfie_model::id::NetworkId;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::task::{HealthStatus, Task, TaskState};
use wharfie_model::time::Timestamp;
use wharfie_runtime::spec::parse_signal;

use crate::docker::phase::shown_exit_code;

/// Returns the events between two states, in chronological order.
pub(super) fn diff(before: &State, after: &State) -> Vec<Event> {
    let mut events = Vec::new();
    added_resources(before, after, after.at, "create", &mut events);
    events.extend(container_events(before, after));
    added_resources(after, before, after.at, "destroy", &mut events);
    events.extend(swarm::events(before, after));
    events.extend(sources::events(before, after));
    events
}

/// Adds an event for each network and volume that is in `to` and not in `from`.
fn added_resources(from: &State, to: &State, at: Timestamp, action: &str, events: &mut Vec<Event>) {
    let mut push = |kind, actor: &str, attributes: &[(&str, &str)]| {
        events.push(Event::of_state(at, kind, action, actor, owned(attributes)));
    };
    for (id, network) in to.networks.unshared(&from.networks) {
        if !from.networks.contains_key(id) {
            let (name, driver) = (network.spec.name.as_str(), network.spec.driver.as_str());
            push(
                EventType::Network,
                id.as_str(),
                &[("name", name), ("type", driver)],
            );
        }
    }
    for (name, volume) in to.volumes.unshared(&from.volumes) {
        if !from.volumes.contains_key(name) {
            push(
                EventType::Volume,
                name,
                &[("driver", volume.spec.plugin().unwrap_or("local"))],
            );
        }
    }
}

fn owned(attributes: &[(&str, &str)]) -> BTreeMap<String, String> {
    attributes
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

fn container_events(before: &State, after: &State) -> Vec<Event> {
    let mut events = Vec::new();
    for (id, task) in after.tasks.unshared(&before.tasks) {
        let old = before.tasks.get(id);
        if old.is_some_and(|old| Arc::ptr_eq(old, task)) {
            continue;
        }
        let Some(service) = after.service_of(task) else {
            continue;
        };
        let run = Run {
            state: after,
            task,
            service,
        };
        if old.is_none() && before.container(&task.container).is_none() && is_first_run(after, task)
        {
            events.push(run.event(task.created_at, "create", []));
        }
        if let Some(old) = old.filter(|old| old.name != task.name) {
            let old_name = ("oldName", format!("/{}", old.name));
            events.push(run.event(after.at, "rename", [old_name]));
        }
        run.push_changes(old, &mut events);
    }
    for (id, task) in before.tasks.unshared(&after.tasks) {
        let is_last_run = before
            .container(&task.container)
            .is_some_and(|last| last.id == *id);
        if !is_last_run || after.container(&task.container).is_some() {
            continue;
        }
        let Some(service) = before.service_of(task) else {
            continue;
        };
        let run = Run {
            state: before,
            task,
            service,
        };
        if task.status.state == TaskState::Running {
            // The container exited between the two states.
            events.push(run.event(after.at, "die", [("exitCode", "137".to_owned())]));
        }
        events.push(run.event(after.at, "destroy", []));
    }
    // The sort is stable, so events with the same timestamp stay in container lifecycle order.
    events.sort_by_key(|event| event.at);
    events
}

fn is_first_run(state: &State, task: &Task) -> bool {
    state
        .container_tasks(&task.container)
        .next()
        .is_some_and(|first| first.id == task.id)
}

/// The start or end of a run. A run connects its networks and mounts its volumes at the start, and
/// releases them at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunEdge {
    Start,
    End,
}

/// One run of a container, in the state that describes it.
struct Run<'a> {
    state: &'a State,
    task: &'a Task,
    service: &'a Service,
}

impl Run<'_> {
    /// Adds the events for a run whose task was previously `old`.
    fn push_changes(&self, old: Option<&Arc<Task>>, events: &mut Vec<Event>) {
        let status = &self.task.status;
        let had_started = old.is_some_and(|old| old.status.started_at.is_some());
        if let Some(at) = status.started_at.filter(|_| !had_started) {
            self.push_resource_events(at, RunEdge::Start, events);
            events.push(self.event(at, "start", []));
        }
        if let Some(old) = old.filter(|_| had_started && !status.state.is_terminal()) {
            self.push_reconnections(old, events);
        }
        let had_ended = old.is_some_and(|old| old.status.state.is_terminal());
        let is_signaled = self.was_stopped() && self.has_new_signal(old);
        if is_signaled && !had_ended && status.started_at.is_some() {
            let at = status
                .finished_at
                .map_or(self.state.at, |end| end.min(self.state.at));
            events.push(self.kill_event(at, self.stop_signal()));
        }
        self.push_health_event(old, events);
        if status.state.is_terminal() && !had_ended && status.started_at.is_some() {
            self.push_end(events);
        }
    }

    /// Adds events for networks that a running container was connected to or disconnected from.
    fn push_reconnections(&self, old: &Task, events: &mut Vec<Event>) {
        fn networks(task: &Task) -> impl Iterator<Item = &NetworkId> {
            task.attachments
                .iter()
                .map(|attachment| &attachment.network)
        }
        let mut push = |action: &str, these: &Task, those: &Task| {
            let known: Vec<&NetworkId> = networks(those).collect();
            let changed = networks(these).filter(|network| !known.contains(network));
            let event = |network| self.network_event(self.state.at, action, network);
            events.extend(changed.filter_map(event));
        };
        push("disconnect", old, self.task);
        push("connect", self.task, old);
    }

    fn push_health_event(&self, old: Option<&Arc<Task>>, events: &mut Vec<Event>) {
        let health = |task: &Task| task.status.health.as_ref().map(|health| health.status);
        let status = health(self.task);
        if status == old.and_then(|old| health(old)) {
            return;
        }
        let action = match status {
            Some(HealthStatus::Healthy) => "health_status: healthy",
            Some(HealthStatus::Unhealthy) => "health_status: unhealthy",
            Some(HealthStatus::Starting) | None => return,
        };
        // A change of health does not update the time of the status, which is that of the start.
        let earliest = self.task.status.at.max(self.task.created_at);
        let noticed = self.task.status.finished_at.unwrap_or(self.state.at);
        events.push(self.event(noticed.max(earliest), action, []));
    }

    fn push_end(&self, events: &mut Vec<Event>) {
        let status = &self.task.status;
        let at = status.finished_at.unwrap_or(status.at);
        if status.oom_killed {
            events.push(self.event(at, "oom", []));
        }
        let code = shown_exit_code(self.task);
        let was_stopped = self.was_stopped();
        let was_killed = was_stopped && self.stop_signal() == SIGKILL;
        if was_stopped && !was_killed && code == 128 + SIGKILL {
            // The container did not exit within the grace period.
            events.push(self.kill_event(at, SIGKILL));
        }
        let seconds = at.since(status.started_at.unwrap_or(at)).as_secs();
        let attributes = [
            ("exitCode", code.to_string()),
            ("execDuration", seconds.to_string()),
        ];
        events.push(self.event(at, "die", attributes));
        self.push_resource_events(at, RunEdge::End, events);
        // Docker has no `stop` event after `kill` and `rm --force`.
        if status.state == TaskState::Shutdown && !was_killed {
            events.push(self.event(at, "stop", []));
        }
    }

    /// Returns whether the run was stopped. Returns `false` if the program exited on its own, even
    /// if `--rm` has since requested its removal.
    fn was_stopped(&self) -> bool {
        let state = self.task.status.state;
        self.task.stop.is_some() && !matches!(state, TaskState::Complete | TaskState::Failed)
    }

    /// Returns whether the stop request makes the node send a signal. A request that replaces an
    /// earlier one, as when a stopping container is removed, does so only if it names another signal.
    fn has_new_signal(&self, old: Option<&Arc<Task>>) -> bool {
        let earlier = old.and_then(|old| old.stop.as_deref());
        self.task.stop.as_deref().is_some_and(|request| {
            earlier.is_none_or(|it| request.signal.is_some() && request.signal != it.signal)
        })
    }

    fn kill_event(&self, at: Timestamp, signal: i32) -> Event {
        self.event(at, "kill", [("signal", signal.to_string())])
    }

    /// Returns the signal from the stop request, falling back to the container's definition and
    /// then to SIGTERM.
    fn stop_signal(&self) -> i32 {
        self.task
            .stop
            .as_ref()
            .and_then(|request| request.signal.as_deref())
            .or(self.spec().container.stop_signal.as_deref())
            .and_then(|name| parse_signal(name).ok())
            .unwrap_or(SIGTERM)
    }

    fn spec(&self) -> &ServiceSpec {
        let versions = &self.service.versions;
        versions
            .get(&self.task.version)
            .unwrap_or(&self.service.spec)
    }

    /// Adds the events of the networks and named volumes that the run uses.
    fn push_resource_events(&self, at: Timestamp, edge: RunEdge, events: &mut Vec<Event>) {
        let (network_action, volume_action) = match edge {
            RunEdge::Start => ("connect", "mount"),
            RunEdge::End => ("disconnect", "unmount"),
        };
        for attachment in &self.task.attachments {
            events.extend(self.network_event(at, network_action, &attachment.network));
        }
        let container = filled_container(self.state, self.spec(), self.task);
        for mount in &container.mounts {
            let MountSource::Volume { name, .. } = &mount.source else {
                continue;
            };
            let plugin = self.state.volumes.get(name).and_then(|it| it.spec.plugin());
            let mut attributes = vec![("driver", plugin.unwrap_or("local"))];
            if edge == RunEdge::Start {
                attributes.extend([
                    ("destination", mount.target.as_str()),
                    ("propagation", ""),
                    ("read/write", if mount.read_only { "false" } else { "true" }),
                ]);
            }
            let kind = EventType::Volume;
            events.push(self.resource_event(at, kind, volume_action, name, &attributes));
        }
    }

    /// Returns a network event, or `None` if the network no longer exists.
    fn network_event(&self, at: Timestamp, action: &str, network: &NetworkId) -> Option<Event> {
        let network = self.state.networks.get(network)?;
        let attributes = [
            ("name", network.spec.name.as_str()),
            ("type", network.spec.driver.as_str()),
        ];
        let id = network.id.as_str();
        Some(self.resource_event(at, EventType::Network, action, id, &attributes))
    }

    fn resource_event(
        &self,
        at: Timestamp,
        kind: EventType,
        action: &str,
        actor: &str,
        attributes: &[(&str, &str)],
    ) -> Event {
        let mut attributes = owned(attributes);
        attributes.insert("container".to_owned(), self.task.container.to_string());
        Event::of_state(at, kind, action, actor, attributes)
    }

    fn event<const N: usize>(
        &self,
        at: Timestamp,
        action: &str,
        more_attributes: [(&str, String); N],
    ) -> Event {
        let mut attributes = container_attributes(self.state, self.task, self.service);
        attributes.extend(more_attributes.map(|(key, value)| (key.to_owned(), value)));
        let container = self.task.container.as_str();
        Event::of_state(at, EventType::Container, action, container, attributes)
    }
}

/// Returns a container's labels, image and name, which tools use to filter events.
pub(super) fn container_attributes(
    state: &State,
    task: &Task,
    service: &Service,
) -> BTreeMap<String, String> {
    let spec = service.versions.get(&task.version).unwrap_or(&service.spec);
    let mut attributes = labels(state, service, spec, task);
    attributes.insert("image".to_owned(), spec.container.image.clone());
    attributes.insert("name".to_owned(), task.name.clone());
    attributes
}

#[cfg(test)]
mod tests;
