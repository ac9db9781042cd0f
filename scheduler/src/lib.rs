//! The pure control plane of wharfie: derives decisions from the desired and the actual state.
//!
//! | module | content |
//! |---|---|
//! | [`control_plane`] | the state machine of a manager: commands, reports and ticks in, actions out |
//! | [`raft`] | consensus on the order of changes |
//! | [`state`] | the replicated state, and the application of changes |
//! | [`reconcile`] | the changes that move the actual state toward the desired state |
//! | [`assignment`] | the tasks of a node, with everything that it needs to run them |
//! | [`images`] | the images that the cluster needs, and the nodes that keep copies |
//! | [`operations`] | the next step of a move, a restore or a rollback of data |
//! | [`status`] | the status of a stack, for display |
//! | [`plan`] | what a deployment would change |
//! | [`drain`] | what is left on a node, and where its volumes can go |
//! | [`alerts`] | the problems that people are told about, and when |
//! | [`why`] | the reasons why a service is not running |
//!
//! [`raft`], [`state`] and [`reconcile`] come from crates of their own, which cannot import the other modules.
//!
//! This crate never reads a clock, a file, a socket or the environment, and has no random numbers: time,
//! file contents and seeds are arguments, so that every decision can be replayed. `clippy.toml` next to the
//! manifest enforces it.
//!
//! # Example
//!
//! The Raft leader decides to add two new managers as learners before they can vote.
//!
//! ```
//! use std::collections::{BTreeMap, BTreeSet};
//!
//! use scheduler::raft::membership::{Change, Members, MembershipStep, next_step};
//!
//! let (leader, last_index) = (1, 100);
//! let members = Members::single(leader);
//! let desired = BTreeSet::from([1, 2, 3]);
//! let progress = BTreeMap::new();
//!
//! let step = next_step(leader, &members, &desired, &progress, last_index);
//!
//! let change = Change { learn: BTreeSet::from([2, 3]), ..Change::default() };
//! assert_eq!(step, Some(MembershipStep::Change(change)));
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod alerts;
pub mod assignment;
mod availability;
pub mod backups;
pub mod control_plane;
pub mod drain;
pub mod images;
pub mod operations;
pub mod plan;
pub mod reachability;
pub mod scope;
pub mod status;
pub mod why;

pub use wharfie_raft as raft;
pub use wharfie_reconciler::state;

/// Decides which changes bring the actual state to the desired state: see [`wharfie_reconciler::reconcile`].
pub mod reconcile {
    pub use wharfie_reconciler::reconcile::*;

    // They are in this crate because they send commands.
    #[cfg(test)]
    mod tests;
}
