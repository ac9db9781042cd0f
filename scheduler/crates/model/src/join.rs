//! What a container shares with another container: a namespace, or its volumes.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Prefix of the serialized form of [`Join::Volumes`].
const VOLUMES_OF: &str = "volumes of ";

/// A key of [`AssignedTask::joins`](crate::assignment::AssignedTask::joins). It is serialized as
/// `ipc`, `network`, `pid` or `volumes of NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Join {
    /// A namespace. The other container must be running.
    Namespace(Namespace),
    /// The volumes of the container or service with this name. It does not need to be running.
    Volumes(String),
}

/// A kind of namespace that a container can share with another container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Namespace {
    Ipc,
    Network,
    Pid,
}

/// The error for a string that is not a [`Join`].
#[derive(Debug, Error)]
#[error("a container cannot share `{0}` with another container")]
pub struct JoinError(String);

impl Join {
    /// Returns the shared namespace, or `None` for volumes.
    pub fn namespace(&self) -> Option<Namespace> {
        match self {
            Self::Namespace(namespace) => Some(*namespace),
            Self::Volumes(_) => None,
        }
    }
}

impl Namespace {
    pub const ALL: [Self; 3] = [Self::Ipc, Self::Network, Self::Pid];

    /// Returns the name of the namespace's file in `/proc/PID/ns`.
    pub fn file_name(self) -> &'static str {
        match self {
            Self::Ipc => "ipc",
            Self::Network => "net",
            Self::Pid => "pid",
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Ipc => "ipc",
            Self::Network => "network",
            Self::Pid => "pid",
        }
    }
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<Namespace> for Join {
    fn from(namespace: Namespace) -> Self {
        Self::Namespace(namespace)
    }
}

impl From<Join> for String {
    fn from(join: Join) -> Self {
        match join {
            Join::Namespace(namespace) => namespace.to_string(),
            Join::Volumes(name) => format!("{VOLUMES_OF}{name}"),
        }
    }
}

impl TryFrom<String> for Join {
    type Error = JoinError;

    fn try_from(text: String) -> Result<Self, JoinError> {
        if let Some(name) = text.strip_prefix(VOLUMES_OF) {
            return Ok(Self::Volumes(name.to_owned()));
        }
        let namespace = Namespace::ALL
            .into_iter()
            .find(|kind| kind.as_str() == text);
        namespace.map(Self::Namespace).ok_or(JoinError(text))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn joins_are_serialized_as_string_keys_in_alphabetical_order() {
        let joins = BTreeMap::from([
            (Join::Volumes("pid".to_owned()), 4),
            (Namespace::Pid.into(), 3),
            (Namespace::Network.into(), 2),
            (Namespace::Ipc.into(), 1),
        ]);
        let text = r#"{"ipc":1,"network":2,"pid":3,"volumes of pid":4}"#;
        assert_eq!(serde_json::to_string(&joins).unwrap(), text);
        assert_eq!(joins, serde_json::from_str(text).unwrap());
        assert!(serde_json::from_str::<Join>(r#""uts""#).is_err());
    }
}
