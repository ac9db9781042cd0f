//! The life of a slot: its owner, its successor and its holds. The rules are in `docs/explanation/lifecycle.md`.
//!
//! ```text
//! commands, rollouts, drains, copies ─► hold, request_successor ─► row ─► view ─► decide ─► step ─► tasks
//! ```
//!
//! Only this module writes tasks and slots.

mod decide;
mod identity;
mod layout;
mod roles;
mod runs;
mod step;
mod view;
mod write;

pub(crate) use self::identity::new_container;
pub(super) use self::layout::must_not_repeat;
pub use self::layout::{
    active, has_containers, is_one_shot, is_wanted, layout, reachable, unreachable,
};
pub(crate) use self::layout::{runs_once, withdrawn};
pub(crate) use self::roles::{
    for_command, is_successor, is_superseded_migration, last_tasks, may_run_again, owner_of,
    successor_of,
};
pub use self::roles::{
    is_owner, is_unprepared_successor, joined, last, named, owner, successor,
    with_inherited_hostname,
};
pub(crate) use self::runs::{
    has_container_run, has_ended_or_is_stopping, is_latest_run, is_refused, is_unreported,
    takes_requests, was_prepared,
};
pub use self::runs::{has_run, holds_addresses, is_held_back, is_live, is_serving};
pub(super) use self::step::{pass, start, tidy};
pub(crate) use self::view::serves_alone;
pub use self::write::{RerunCause, rerun, restart};
pub(crate) use self::write::{
    clear_hold, create, discard_successor, dismiss, fill, has_something_to_keep, hold, keeping_log,
    recreate, release_holds, remove, remove_keeping_log, replace_lost, request_successor, resume,
    resume_all, run_again, stop, transfer, withdraw,
};
