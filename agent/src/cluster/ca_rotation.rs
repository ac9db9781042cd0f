//! Replaces the cluster's certificate authority: a manager starts the rotation, the replicated state continues it.
//!
//!     new or imported ─► cross-signed by the old one ─► [`Command::RotateCa`] ─► each node gets a new key and certificate
//!     ([`certificate_renewal`](crate::cluster::certificate_renewal)) ─► the leader removes the old CA

use std::time::SystemTime;

use scheduler::control_plane::command::{ClusterUpdate, Command};
use scheduler::model::node::NodeStatus;
use scheduler::state::State;
use serde::{Deserialize, Serialize};

use super::ClusterError;
use crate::cluster::identity::{cross_sign, digest_of_pem, import_ca, new_ca, new_secret};
use crate::cluster::manager::ManagerHandle;

/// `POST /x/cluster/ca`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RotateRequest {
    /// PEM of a root certificate and its key. Without them, the manager creates a CA.
    pub certificate: Option<String>,
    pub private_key: Option<String>,
    /// `--cert-expiry`, in hours.
    pub certificate_hours: Option<u64>,
}

/// `GET /x/cluster/ca`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CaView {
    /// PEM.
    pub certificate: String,
    /// In base 36, as in the tokens.
    pub digest: String,
    /// The nodes still trust the old CAs.
    pub rotating: bool,
    /// The number of nodes that are not down, and of those among them that have a certificate of this CA.
    pub nodes: usize,
    pub renewed: usize,
    /// The names of the nodes that are down and still have their old key.
    pub skipped: Vec<String>,
}

/// Starts a rotation, also if the last one has not ended.
///
/// # Errors
///
/// Returns [`ClusterError`]; the CA is the same as before.
pub async fn rotate(manager: &ManagerHandle, request: &RotateRequest) -> Result<(), ClusterError> {
    let state = manager.state();
    let cluster = state.cluster.as_ref().ok_or(ClusterError::NotMember)?;
    let now = SystemTime::now();
    let new = match (&request.certificate, &request.private_key) {
        (Some(certificate), Some(key)) => import_ca(certificate, key, now)?,
        (None, None) => new_ca(&cluster.id, now)?,
        (Some(_), None) | (None, Some(_)) => return Err(ClusterError::IncompleteCa),
    };
    if request.certificate_hours.is_some() {
        let update = ClusterUpdate {
            certificate_hours: request.certificate_hours,
            ..ClusterUpdate::default()
        };
        manager.command(Command::UpdateCluster { update }).await?;
    }
    let old = &cluster.certificate_authority;
    if new.certificate == old.certificate {
        return Ok(());
    }
    let command = Command::RotateCa {
        replaces: old.certificate.clone(),
        ca: Box::new(cross_sign(old, new)?),
        worker_token: new_secret(),
        manager_token: new_secret(),
    };
    manager.command(command).await?;
    Ok(())
}

/// The progress of the rotation; `None` on a standalone host.
pub fn view(state: &State) -> Option<CaView> {
    let ca = &state.cluster.as_ref()?.certificate_authority;
    let digest = digest_of_pem(&ca.certificate);
    let up = (state.nodes.values()).filter(|node| node.status != NodeStatus::Down);
    let renewed = (up.clone()).filter(|node| node.description.ca == digest);
    let skipped = (state.nodes.values())
        .filter(|node| node.status == NodeStatus::Down && node.description.ca != digest)
        .map(|node| node.name().to_owned());
    Some(CaView {
        skipped: skipped.collect(),
        certificate: ca.certificate.clone(),
        rotating: !ca.retiring.is_empty(),
        nodes: up.count(),
        renewed: renewed.count(),
        digest,
    })
}
