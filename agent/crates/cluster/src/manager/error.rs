//! Why a manager cannot start.

use std::io;
use std::path::PathBuf;

use scheduler::control_plane::force_new_cluster::RecoverError;
use scheduler::raft::RaftError;
use thiserror::Error;
use wharfie_model::id::NodeId;

use super::wal::WalError;

/// An error starting the manager.
#[derive(Debug, Error)]
pub enum ManagerError {
    #[error("cannot create the manager's directory {path}")]
    Directory { path: PathBuf, source: io::Error },
    #[error("another process is using the manager's directory {path}")]
    Locked { path: PathBuf },
    #[error("cannot read the manager's log")]
    Wal(#[from] WalError),
    #[error(
        "the manager's log belongs to node {node}, which was this host's id before it was lost"
    )]
    OtherNode { node: NodeId },
    #[error("the manager's log in {dir} belongs to another node: restore the file node-id beside it, or move {dir} and {dir}.copy away to start without its state", dir = .dir.display())]
    UnknownNode { dir: PathBuf },
    /// A manager that has forgotten its votes and entries could undo what the cluster has committed.
    #[error(
        "its log is damaged, but its containers keep running (move `manager`, `manager.copy`, `cluster` and `node-id` \
         out of the data root and start the node; then join again or, if there are no other managers, run `wharfie \
         cluster restore`)"
    )]
    DamagedLog { source: WalError },
    #[error("cannot resume from the manager's log")]
    Raft(#[from] RaftError),
    #[error("cannot start the manager's disk thread")]
    Thread { source: io::Error },
    #[error("cannot create a new cluster from the state of this manager")]
    Recover(#[from] RecoverError),
    #[error("cannot write the recovered state: {reason}")]
    NotWritten { reason: String },
}
