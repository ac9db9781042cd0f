//! Ends a rotation of the cluster's CA.
//!
//! Each node reports the CA of its certificate. The old CAs are dropped when every node that is not down has
//! a new key and a certificate of the new one: certificates of the old ones are then invalid. A node that was
//! down is recognized by its old key when it returns, and replaces it then.

use std::sync::Arc;

use crate::model::cluster::CertificateAuthority;
use crate::model::node::{Node, NodeStatus};
use crate::state::{Change, Draft, State};

pub(super) fn pass(draft: &mut Draft<'_>) {
    let Some(cluster) = &draft.state().cluster else {
        return;
    };
    let ca = &cluster.certificate_authority;
    if ca.retiring.is_empty() || !all_follow(draft.state(), ca) {
        return;
    }
    let mut cluster = (**cluster).clone();
    cluster.certificate_authority.retiring.clear();
    draft.push(Change::SetCluster(Arc::new(cluster)));
}

fn all_follow(state: &State, ca: &CertificateAuthority) -> bool {
    let follows =
        |node: &Arc<Node>| node.status == NodeStatus::Down || node.description.ca == ca.id;
    state.nodes.values().all(follows)
}
