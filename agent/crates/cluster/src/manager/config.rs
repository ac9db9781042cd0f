//! The settings with which a manager starts.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_sys::encryption::NodeKey;

use super::outbox::RaftTransport;

/// The node that a manager runs on, and its connection to the others.
#[derive(Clone)]
pub struct ManagerConfig {
    /// Directory for the log and snapshot. Created if missing; no other program may write to it.
    pub dir: PathBuf,
    pub node: NodeId,
    /// The key that encrypts the log and snapshot.
    pub key: NodeKey,
    pub start_mode: StartMode,
    /// Stacks that the manager must not evaluate, and removes when it leads.
    pub removed_stacks: BTreeSet<String>,
    /// `None` on a standalone host.
    pub transport: Option<Arc<dyn RaftTransport>>,
}

/// The initial state of a manager without a log. A manager with a log resumes from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// The only manager of a host that is not in a cluster. Its log must be its own, not written by
    /// another node.
    Standalone,
    /// The first manager of a cluster.
    NewCluster,
    /// Waits for the leader's snapshot.
    Join,
}
