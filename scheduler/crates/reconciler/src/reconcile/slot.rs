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
mod rows;
pub(crate) mod runs;
mod step;
mod tasks;
mod view;

pub use self::identity::new_container;
pub(super) use self::layout::must_not_repeat;
pub use self::layout::{
    active, has_containers, is_one_shot, is_wanted, layout, reachable, unreachable,
};
pub use self::layout::{runs_once, withdrawn};
pub use self::roles::{for_command, is_superseded_migration, last_tasks, may_run_again};
pub use self::roles::{
    is_owner, is_unprepared_successor, joined, last, maintenance_hold, named, owner, successor,
    with_inherited_hostname,
};
pub(crate) use self::roles::{is_successor, owner_of, successor_of};
pub(crate) use self::rows::{
    abandon, discard_successor, has_something_to_keep, hold, recreate, release_holds, replace_lost,
    request_successor,
};
pub use self::rows::{clear_hold, create, fill, restart, resume, resume_all, stop, transfer};
pub(crate) use self::runs::{has_container_run, is_unreported, was_prepared};
pub use self::runs::{has_ended_or_is_stopping, is_latest_run, is_refused, takes_requests};
pub use self::runs::{has_run, holds_addresses, is_held_back, is_live, is_serving};
pub use self::step::pass;
pub(super) use self::step::{start, tidy};
pub use self::tasks::{
    RerunCause, amend, dismiss, interrupt, relocate, remove_keeping_log, remove_now, rerun,
    run_again, stop_now,
};
pub(crate) use self::tasks::{forget, observe, remove, stop_as_unhealthy, wait, withdraw};
pub(crate) use self::view::serves_alone;
