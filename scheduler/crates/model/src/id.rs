//! Identifiers. Each kind is a distinct type, so that a task is never looked up by a container's
//! id.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The stack for services that do not belong to any stack in Docker.
pub const NO_STACK: &str = "default";

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(transparent)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Wraps a string that is known to be an identifier of this kind.
            pub fn new(text: impl Into<Arc<str>>) -> Self {
                Self(text.into())
            }

            /// Returns the full identifier.
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Returns the first twelve characters, as Docker displays identifiers.
            pub fn short(&self) -> &str {
                self.0.get(..12).unwrap_or(&self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.short())
            }
        }
    };
}

id!(
    /// One run of a container: a restart is a new task on the same container.
    TaskId
);

impl TaskId {
    /// Returns the task's sequence number, stored in the first ten hex digits: the number of tasks
    /// at its creation, including itself.
    pub fn number(&self) -> u64 {
        let digits = self.0.get(..10).unwrap_or(&self.0);
        u64::from_str_radix(digits, 16).unwrap_or_default()
    }
}

id!(
    /// A container: a root filesystem, a name and a slot in a service. 64 lowercase hex digits, as
    /// in Docker.
    ContainerId
);
id!(
    /// A service, or a standalone container (stored as a service with one container).
    ServiceId
);
id!(
    /// A machine that runs containers.
    NodeId
);
id!(
    /// A network. 64 lower-case hex digits, as in Docker.
    NetworkId
);
