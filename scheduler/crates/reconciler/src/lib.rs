//! The replicated state of a cluster, and the passes that move it toward the desired state.
//!
//! | module | content |
//! |---|---|
//! | [`state`] | the replicated state, and the application of changes |
//! | [`reconcile`] | the changes that move the actual state toward the desired state |
//!
//! [`state`] does not import [`reconcile`], and neither knows about commands, consensus or assignments. The `scheduler`
//! crate adds those and re-exports both modules. It also has the tests that need commands to set up a state.
//!
//! Like the rest of the scheduler, this crate performs no I/O and reads no clock.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod reconcile;
pub mod state;
