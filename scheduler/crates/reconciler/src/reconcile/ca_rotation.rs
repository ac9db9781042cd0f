//! Completes a rotation of the cluster's CA.
//!
//! Each node reports the CA of its certificate. The old CAs are dropped once every node has a new
//! key and a certificate from the new CA. Certificates from the old CAs are then invalid.
//!
//! A worker that is down is skipped: the leader recognizes it by its old key when it returns. A
//! manager is never skipped, because without a valid certificate it could not help elect that
//! leader.

use std::sync::Arc;

use wharfie_model::cluster::CertificateAuthority;
use wharfie_model::node::{Node, NodeStatus, Role};

use crate::state::{Change, Draft, State};

pub(super) fn pass(draft: &mut Draft<'_>) {
    let Some(cluster) = &draft.state().cluster else {
        return;
    };
    let ca = &cluster.certificate_authority;
    if ca.retiring.is_empty() || pending(draft.state(), ca).next().is_some() {
        return;
    }
    let mut cluster = (**cluster).clone();
    cluster.certificate_authority.retiring.clear();
    draft.push(Change::SetCluster(Arc::new(cluster)));
}

/// Returns whether a rotation completes without waiting for this node.
pub fn is_skipped(node: &Node) -> bool {
    node.status == NodeStatus::Down && node.role == Role::Worker
}

/// Returns the nodes that the rotation to this CA is waiting for.
pub fn pending<'a>(
    state: &'a State,
    ca: &'a CertificateAuthority,
) -> impl Iterator<Item = &'a Arc<Node>> {
    (state.nodes.values()).filter(|node| !is_skipped(node) && node.description.ca != ca.id)
}
