//! Events as a node stores them and sends them to managers. Clients receive them as
//! [`EventMessage`](crate::docker::event::EventMessage).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wharfie_model::time::Timestamp;

/// A line of `GET /x/host/events`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum HostEventLine {
    /// The first line: the past events.
    Past(Vec<Event>),
    /// Every later line: a new event.
    Live(Event),
}

/// Something that happened to an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Event {
    pub source: EventSource,
    pub at: Timestamp,
    pub kind: EventType,
    /// `start`, `health_status: healthy`, `exec_start: ls`.
    pub action: String,
    /// The object's ID, or the name for a volume.
    pub actor: String,
    /// Event attributes, including a container's labels.
    pub attributes: BTreeMap<String, String>,
    /// The first replicated state version that reflects the event; 0 for events from a handler or a
    /// worker.
    #[serde(default)]
    pub version: u64,
    /// The version up to which all events have been published as of this event. Several events may
    /// share a version.
    #[serde(default)]
    pub complete_version: u64,
}

impl Event {
    /// Creates an event that every manager derives from the state.
    pub fn of_state(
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
}

/// The part of a node that produced an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EventSource {
    /// A state change. Every manager produces the same event.
    State,
    /// A handler. Only the handler's node knows about the event.
    Handler,
}

/// The type of the object that an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EventType {
    Builder,
    Config,
    Container,
    Image,
    Network,
    Node,
    Secret,
    Service,
    /// Not in Docker: a Git source.
    Source,
    Volume,
}

impl EventType {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Builder => "builder",
            Self::Config => "config",
            Self::Container => "container",
            Self::Image => "image",
            Self::Network => "network",
            Self::Node => "node",
            Self::Secret => "secret",
            Self::Service => "service",
            Self::Source => "source",
            Self::Volume => "volume",
        }
    }

    /// Returns the Docker scope. Swarm objects belong to the whole cluster.
    pub fn scope(self) -> &'static str {
        match self {
            Self::Builder | Self::Container | Self::Image | Self::Network | Self::Volume => "local",
            Self::Config | Self::Node | Self::Secret | Self::Service | Self::Source => "swarm",
        }
    }
}
