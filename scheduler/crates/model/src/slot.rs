//! A slot: a numbered position in a service.
//!
//! ```text
//! service web, slot 2:   owner      container a1 (version 3): run, run, run
//!                        successor  container b7 (version 4): run
//!                        holds      none
//! ```
//!
//! Any other container of the slot is being stopped and removed, and never runs again. The rules are in
//! `docs/explanation/lifecycle.md`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::id::{ContainerId, ServiceId};

/// A slot in the replicated state. A container that is being removed no longer has its role, even if the row still
/// names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    pub service: ServiceId,
    pub number: u32,
    /// The container that has the slot's name, addresses and anonymous volumes.
    pub owner: Option<ContainerId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Successor>,
    /// The owner runs only while this is empty.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub holds: BTreeSet<Hold>,
}

impl Slot {
    pub fn new(service: ServiceId, number: u32) -> Self {
        Self {
            service,
            number,
            owner: None,
            successor: None,
            holds: BTreeSet::new(),
        }
    }

    /// Returns whether the slot has neither a successor nor a hold.
    pub fn is_at_rest(&self) -> bool {
        self.successor.is_none() && self.holds.is_empty()
    }
}

/// The container that is to replace the owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    pub container: ContainerId,
    pub cause: Cause,
}

/// The reason for a [`Successor`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// An update or a rollback replaces the owner with the service's current version.
    Update,
    /// The same for a stopped slot, as with `up --no-start`. The successor is not started.
    Create,
    /// A drain or a rebalance replaces the owner with the same version on another node.
    Move,
}

/// The reason why the owner of a slot must not run. An earlier variant takes precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    /// A user has stopped the slot, or has only created its container. It lasts until a user starts the slot.
    Stopped,
    /// Accompanies `Stopped` if a user has removed the container. `start` then leaves the slot empty.
    Removed,
    /// Accompanies `Stopped` if the container was killed, although nobody stopped the service. The slot then counts as
    /// a missing replica.
    Killed,
    /// Its successor cannot run beside it.
    Successor,
    /// Its node is drained, and no other node has its data.
    Drain,
    /// The volume with this name is being copied.
    Copy(String),
}

impl Hold {
    /// Returns whether only a command ends the hold.
    pub fn is_by_user(&self) -> bool {
        match self {
            Self::Stopped | Self::Removed | Self::Killed => true,
            Self::Successor | Self::Drain | Self::Copy(_) => false,
        }
    }
}
