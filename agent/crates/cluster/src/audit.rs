//! The audit log: who did what, from where, when, and with what result.
//!
//! ```text
//! API, web UI, registry, cluster port ─► [`Recorder`] ─► [`AuditLog`] ══ [`replication`] ══► every manager's log
//!                                        memory          files
//! ```
//!
//! The log is deliberately not part of the replicated state. A worker, or a manager without a quorum, must still record
//! its requests, and a stranger's refused requests must not cost a commit. Nothing here makes a request wait, calls
//! fsync, or runs while there are no new entries.

mod log;
mod recorder;
mod replication;
mod stream;
mod throttle;

use std::sync::Arc;

pub use wharfie_api_types::x::audit::{ANONYMOUS, Attempt};

pub use self::log::AuditLog;
pub use self::recorder::Recorder;
pub use self::replication::routes;
pub use self::stream::{Positions, StreamId};
use crate::Membership;
use crate::manager::ManagerHandle;

/// Writes this node's entries to its log, and copies the log to the managers.
pub async fn run(log: Arc<AuditLog>, membership: Arc<Membership>, manager: ManagerHandle) {
    tokio::join!(
        log.keep_writing(),
        replication::run(&log, &membership, &manager)
    );
}
