//! Exec instance IDs: a random secret followed by the node ID, so that any manager can forward a
//! request for the instance.

use wharfie_model::id::NodeId;

/// Hex digits of the random part.
const SECRET_DIGITS: usize = 32;

pub(super) fn new(node: &NodeId) -> String {
    let secret = hex::encode(rand::random::<[u8; SECRET_DIGITS / 2]>());
    format!("{secret}{node}")
}

/// Returns the node that hosts the exec instance.
pub(crate) fn node_of(id: &str) -> Option<NodeId> {
    let node = id.get(SECRET_DIGITS..)?;
    (!node.is_empty()).then(|| NodeId::new(node))
}
