//! Derives events for services, nodes, secrets and configs, which Docker emits on swarm managers.
//!
//! An update event lists each change with its old and new value. `reason` explains why an update
//! stopped or why a node is down.
//!
//! Source: moby, `daemon/events.go`, `logServiceEvent` and `logNodeEvent`.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::state::State;
use serde::Serialize;
use wharfie_api_types::x::event::{Event, EventType};
use wharfie_model::content::FORMER_MARK;
use wharfie_model::node::Node;
use wharfie_model::rollout::{RolloutPhase, RolloutReason};
use wharfie_model::service::{Service, ServiceMode};
use wharfie_model::time::Timestamp;

use crate::docker::content_kind::ContentKind;
use crate::docker::service_name::ServiceName;

type Attributes = BTreeMap<String, String>;

pub(super) fn events(before: &State, after: &State) -> Vec<Event> {
    let mut events = Vec::new();
    for (id, service) in after.services.unshared(&before.services) {
        let event = match before.services.get(id) {
            None => Some(service_event(service, service.created_at, "create")),
            Some(old) if Arc::ptr_eq(old, service) => None,
            Some(old) => updated_service(old, service, after.at),
        };
        events.extend(event.filter(|_| !service.is_standalone()));
    }
    let gone = (before.services.unshared(&after.services).into_iter())
        .filter(|(id, old)| !old.is_standalone() && !after.services.contains_key(*id));
    events.extend(gone.map(|(_, old)| service_event(old, after.at, "remove")));
    for (id, node) in after.nodes.unshared(&before.nodes) {
        events.extend(match before.nodes.get(id) {
            None => Some(node_event(node, after.at, "create")),
            Some(old) if Arc::ptr_eq(old, node) => None,
            Some(old) => updated_node(old, node, after.at),
        });
    }
    let gone = (before.nodes.unshared(&after.nodes).into_iter())
        .filter(|(id, _)| !after.nodes.contains_key(*id));
    events.extend(gone.map(|(_, old)| node_event(old, after.at, "remove")));
    events.extend(content_events(before, after, ContentKind::Secret));
    events.extend(content_events(before, after, ContentKind::Config));
    events
}

fn content_events(before: &State, after: &State, kind: ContentKind) -> Vec<Event> {
    let (event_type, old, new) = match kind {
        ContentKind::Secret => (EventType::Secret, &before.secrets, &after.secrets),
        ContentKind::Config => (EventType::Config, &before.configs, &after.configs),
    };
    if old.is_same(new) {
        return Vec::new();
    }
    let changed = new.iter().filter_map(|(name, row)| match old.get(name) {
        None => Some((name, "create")),
        Some(known) => (known.spec != row.spec).then_some((name, "update")),
    });
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    changed
        .chain(removed.map(|name| (name, "remove")))
        .filter(|(name, _)| !name.contains(FORMER_MARK))
        .map(|(name, action)| {
            let attributes = Attributes::from([("name".to_owned(), name.clone())]);
            Event::of_state(after.at, event_type, action, &kind.id(name), attributes)
        })
        .collect()
}

fn service_event(service: &Service, at: Timestamp, action: &str) -> Event {
    let name = ServiceName::of(service).map_or_else(|| service.full_name(), |name| name.full());
    let attributes = Attributes::from([("name".to_owned(), name)]);
    let id = service.id.as_str();
    Event::of_state(at, EventType::Service, action, id, attributes)
}

/// Returns a service update event, or `None` if only the progress of its containers changed.
fn updated_service(old: &Service, new: &Service, at: Timestamp) -> Option<Event> {
    let mut event = service_event(new, at, "update");
    let attributes = &mut event.attributes;
    let image = |service: &Service| service.spec.container.image.clone();
    add_change(attributes, "image", image(old), image(new));
    if let (ServiceMode::Replicated { replicas: old }, ServiceMode::Replicated { replicas: new }) =
        (old.spec.mode, new.spec.mode)
    {
        add_change(attributes, "replicas", old.to_string(), new.to_string());
    }
    let (old_phase, new_phase) = (old.rollout.phase, new.rollout.phase);
    let is_first_start = old_phase == RolloutPhase::Deploying;
    if !(is_first_start && new_phase == RolloutPhase::Completed) {
        add_change(
            attributes,
            "updatestate",
            name_of(&old_phase),
            name_of(&new_phase),
        );
    }
    if old_phase != new_phase && new.rollout.reason != RolloutReason::None {
        attributes.insert("reason".to_owned(), new.rollout.reason.to_string());
    }
    let has_changes = attributes.len() > 1 || old.spec != new.spec;
    has_changes.then_some(event)
}

fn node_event(node: &Node, at: Timestamp, action: &str) -> Event {
    let attributes = Attributes::from([("name".to_owned(), node.name().to_owned())]);
    Event::of_state(at, EventType::Node, action, node.id.as_str(), attributes)
}

/// Returns a node update event, or `None` if only its description changed.
fn updated_node(old: &Node, new: &Node, at: Timestamp) -> Option<Event> {
    let mut event = node_event(new, at, "update");
    let attributes = &mut event.attributes;
    let availability = |node: &Node| name_of(&node.availability);
    add_change(
        attributes,
        "availability",
        availability(old),
        availability(new),
    );
    add_change(attributes, "role", name_of(&old.role), name_of(&new.role));
    add_change(
        attributes,
        "state",
        name_of(&old.status),
        name_of(&new.status),
    );
    if old.status != new.status && !new.status_reason.is_empty() {
        attributes.insert("reason".to_owned(), new.status_reason.clone());
    }
    let has_changes = attributes.len() > 1 || old.labels != new.labels;
    has_changes.then_some(event)
}

fn add_change(attributes: &mut Attributes, name: &str, old: String, new: String) {
    if old != new {
        attributes.insert(format!("{name}.old"), old);
        attributes.insert(format!("{name}.new"), new);
    }
}

/// Returns a variant's name in the API.
fn name_of(value: &impl Serialize) -> String {
    let value = serde_json::to_value(value).unwrap_or_default();
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use scheduler::state::{Batch, Change};

    use super::*;
    use scheduler::state::testing::draw;

    fn state(changes: Vec<Change>) -> State {
        let mut state = State::default();
        let batch = Batch {
            changes,
            ..Batch::default()
        };
        state.apply(&batch).unwrap();
        state
    }

    /// Checks the events between two states, including their attributes.
    #[track_caller]
    fn check(before: Vec<Change>, after: Vec<Change>, expected: &str) {
        let events = events(&state(before), &state(after));
        let texts: Vec<String> = (events.iter())
            .map(|event| {
                let attributes = event.attributes.iter();
                let attributes = attributes.map(|(key, value)| format!(" {key}={value}"));
                format!(
                    "{} {}{}",
                    event.kind.as_str(),
                    event.action,
                    attributes.collect::<String>()
                )
            })
            .collect();
        assert_eq!(texts.join(", "), expected);
    }

    fn service(replicas: u32, phase: RolloutPhase, reason: &str) -> Vec<Change> {
        let drawn = draw("web running");
        let mut service = Service::clone(drawn.services.values().next().unwrap());
        service.stack = Some("shop".to_owned());
        Arc::make_mut(&mut service.spec).mode = ServiceMode::Replicated { replicas };
        service.rollout.phase = phase;
        if !reason.is_empty() {
            service.rollout.reason = RolloutReason::Failure(reason.to_owned());
        }
        vec![Change::SetService(Arc::new(service))]
    }

    #[test]
    fn service_events_report_update_progress() {
        use RolloutPhase::{Completed, Deploying, Paused, Updating};
        check(
            vec![],
            service(1, Deploying, ""),
            "service create name=shop_web",
        );
        check(service(1, Deploying, ""), service(1, Completed, ""), "");
        check(
            service(1, Completed, ""),
            service(3, Completed, ""),
            "service update name=shop_web replicas.new=3 replicas.old=1",
        );
        check(
            service(1, Updating, ""),
            service(1, Paused, "it fails"),
            "service update name=shop_web reason=it fails updatestate.new=paused updatestate.old=updating",
        );
        check(
            service(1, Completed, ""),
            vec![],
            "service remove name=shop_web",
        );
    }

    fn node(status: &str, availability: &str, reason: &str) -> Vec<Change> {
        let row = serde_json::json!({
            "id": "a", "role": "worker", "status": status, "labels": {}, "availability": availability,
            "description": { "hostname": "alpha" }, "status_reason": reason,
        });
        vec![Change::SetNode(Arc::new(
            serde_json::from_value(row).unwrap(),
        ))]
    }

    #[test]
    fn a_node_event_reports_that_the_node_is_down() {
        check(
            node("ready", "active", ""),
            node("down", "active", "heartbeat failure"),
            "node update name=alpha reason=heartbeat failure state.new=down state.old=ready",
        );
        check(
            node("ready", "active", ""),
            node("ready", "drain", ""),
            "node update availability.new=drain availability.old=active name=alpha",
        );
        check(node("ready", "active", ""), node("ready", "active", ""), "");
        check(
            vec![],
            node("ready", "active", ""),
            "node create name=alpha",
        );
    }
}
