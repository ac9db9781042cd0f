//! The leader's response to a [`Hello`]: a pure function of the frame, the caller's certificate,
//! and the manager's state.

use std::net::SocketAddr;

use wharfie_model::id::NodeId;

use crate::session::message::{Hello, ToNode};

/// The part of the manager's state that is relevant to one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderInfo {
    pub is_leader: bool,
    /// The leader, if it is another manager and is known.
    pub leader: Option<(NodeId, SocketAddr)>,
    /// The cluster's epoch, as this manager knows it.
    pub epoch: u64,
    /// Whether the node is part of the cluster.
    pub knows_node: bool,
}

/// Returns `None` if the node gets a session, else the only frame that it gets.
pub(crate) fn check_hello(hello: &Hello, caller: &NodeId, info: &LeaderInfo) -> Option<ToNode> {
    let refused = |reason: String| Some(ToNode::refused(reason));
    if hello.node != *caller {
        return refused(format!(
            "the node identifies itself as {}, but its certificate names {caller}",
            hello.node
        ));
    }
    if hello.epoch > info.epoch {
        // The cluster was recovered without this manager.
        return Some(ToNode::NotLeader { leader: None });
    }
    if !info.is_leader {
        return Some(ToNode::NotLeader {
            leader: info.leader.clone(),
        });
    }
    if !info.knows_node {
        return refused("the node was removed from the cluster".to_owned());
    }
    None
}

#[cfg(test)]
mod tests;
