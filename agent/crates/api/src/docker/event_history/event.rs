//! An event as the node records it, in memory and on disk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) source: EventSource,
    pub(crate) at: Timestamp,
    pub(crate) kind: EventType,
    /// `start`, `health_status: healthy`, `exec_start: ls`.
    pub(crate) action: String,
    /// The object's ID, or the name for a volume.
    pub(crate) actor: String,
    /// Event attributes, including a container's labels.
    pub(crate) attributes: BTreeMap<String, String>,
    /// The first replicated state version that reflects the event; 0 for events from a handler or a
    /// worker.
    #[serde(default)]
    pub(crate) version: u64,
    /// The version up to which all events have been published as of this event. Several events may
    /// share a version.
    #[serde(default)]
    pub(crate) complete_version: u64,
}

impl Event {
    /// Creates an event that every manager derives from the state.
    pub(super) fn of_state(
        at: Timestamp,
        kind: EventType,
        action: &str,
        actor: &str,
        attributes: BTreeMap<String, String>,
    ) -> Self {
        Self {
            source: EventSource::State,
            at,
            kind,
            action: action.to_owned(),
            actor: actor.to_owned(),
            attributes,
            version: 0,
            complete_version: 0,
        }
    }

    pub(super) fn of_handler(
        kind: EventType,
        action: &str,
        actor: &str,
        attributes: BTreeMap<String, String>,
    ) -> Self {
        Self {
            source: EventSource::Handler,
            ..Self::of_state(wall_time(), kind, action, actor, attributes)
        }
    }
}

/// The part of a node that produced an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EventSource {
    /// A state change. Every manager produces the same event.
    State,
    /// A handler. Only the handler's node knows about the event.
    Handler,
}

/// The type of the object that an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EventType {
    Builder,
    Config,
    Container,
    Image,
    Network,
    Node,
    Secret,
    Service,
    Volume,
}

impl EventType {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Builder => "builder",
            Self::Config => "config",
            Self::Container => "container",
            Self::Image => "image",
            Self::Network => "network",
            Self::Node => "node",
            Self::Secret => "secret",
            Self::Service => "service",
            Self::Volume => "volume",
        }
    }

    /// Returns the Docker scope. Swarm objects belong to the whole cluster.
    pub(crate) fn scope(self) -> &'static str {
        match self {
            Self::Builder | Self::Container | Self::Image | Self::Network | Self::Volume => "local",
            Self::Config | Self::Node | Self::Secret | Self::Service => "swarm",
        }
    }
}
