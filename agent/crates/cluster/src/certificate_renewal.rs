//! Keeps this node's certificate valid, and in line with the node's role and the cluster's CA.
//!
//! | event | action |
//! |---|---|
//! | the certificate is past half of its lifetime | renew it |
//! | the assignment gives the node a different role | renew it with that role, and restart the node |
//! | the cluster trusts CAs that the node does not | trust them as well |
//! | a different CA now signs certificates | [replace the key](super::key_rotation), and get a certificate for the new key |
//! | the certificate has expired, or other nodes reject it | get a new one with the node's key, which the cluster knows |

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::KeyPair;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};
use wharfie_model::assignment::Assignment;
use wharfie_model::node::{Availability, Role};

use super::advertise::AddressOptions;
use super::transition::Transition;
use super::{ClusterError, Membership, key_rotation};
use crate::identity::{Credentials, Identity};
use crate::join;
use crate::join::{IssuedCertificate, JoiningNode};
use crate::manager::ManagerHandle;

/// Maximum time between checks, because the system clock may be changed while the task sleeps.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// After a CA change, workers spread their certificate requests over this interval.
const MAX_ROTATION_DELAY: Duration = Duration::from_secs(2);
/// After other nodes reject the certificate, further rejections are ignored for this long.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(5);

/// How the node proves its identity to get a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProvenBy {
    Certificate,
    /// With its key, because the certificate is no longer accepted.
    Key,
}

/// Keeps the certificate valid for the lifetime of the node. Assignments up to `last_known` are
/// from an earlier run, and the managers' addresses may have changed since.
pub async fn keep_certificate_valid(
    membership: Arc<Membership>,
    manager: Option<ManagerHandle>,
    mut assignment_rx: watch::Receiver<Arc<Assignment>>,
    last_known: (u64, u64),
) {
    let mut identities = membership.identities();
    let mut was_refused = false;
    let mut ignore_refusals_until = Instant::now();
    let mut renewed_at: Option<Instant> = None;
    loop {
        let identity = identities.borrow_and_update().clone();
        let assignment = assignment_rx.borrow_and_update().clone();
        if assignment.number() > last_known {
            membership.store_managers(&assignment.managers);
        }
        let mut pause = CHECK_INTERVAL;
        if let Some(identity) = identity {
            let time_left = identity.renew_at.duration_since(SystemTime::now());
            pause = time_left
                .unwrap_or_default()
                .clamp(RETRY_INTERVAL, CHECK_INTERVAL);
            let step = next_step(&identity, &assignment, std::mem::take(&mut was_refused));
            if matches!(step, RenewalStep::Renew(..)) {
                // An outdated assignment asks for a role that the node does not get.
                if let Some(last) = renewed_at {
                    sleep_until(last + RETRY_INTERVAL).await;
                }
                renewed_at = Some(Instant::now());
            }
            let executed = membership.execute(step, &identity, manager.as_ref());
            match executed.await {
                Ok(()) if step != RenewalStep::Wait => continue,
                Ok(()) => {}
                Err(error) => {
                    warn!(%error, "cannot renew the node's certificate");
                    pause = RETRY_INTERVAL;
                }
            }
        }
        tokio::select! {
            () = sleep(pause) => {}
            changed = identities.changed() => if changed.is_err() { return },
            changed = assignment_rx.changed() => if changed.is_err() { return },
            () = membership.peers().certificate_refused() => {
                if Instant::now() >= ignore_refusals_until {
                    info!("other nodes reject this node's certificate: requesting a new certificate with the node's key");
                    ignore_refusals_until = Instant::now() + REFUSAL_BACKOFF;
                    was_refused = true;
                }
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
#[cfg_attr(test, derive(Debug))]
enum RenewalStep<'a> {
    Wait,
    /// Trust the CAs of this assignment.
    TrustAuthorities(&'a Assignment),
    Renew(Role, ProvenBy),
    /// Create and store the key for the new CA.
    CreateKey,
    /// Have the cluster accept this key, in PEM.
    RotateKey(&'a str),
}

fn next_step<'a>(
    identity: &'a Identity,
    assignment: &'a Assignment,
    was_refused: bool,
) -> RenewalStep<'a> {
    if has_new_authorities(identity, assignment) {
        return RenewalStep::TrustAuthorities(assignment);
    }
    if let Some(key) = &identity.credentials.next_key {
        return RenewalStep::RotateKey(key);
    }
    if identity.is_outdated() {
        return RenewalStep::CreateKey;
    }
    let now = SystemTime::now();
    let role = assignment.role.unwrap_or(identity.role());
    if was_refused || identity.certificate.not_after <= now {
        RenewalStep::Renew(role, ProvenBy::Key)
    } else if role != identity.role() || identity.renew_at <= now {
        RenewalStep::Renew(role, ProvenBy::Certificate)
    } else {
        RenewalStep::Wait
    }
}

/// Returns whether the cluster trusts different CAs than the node does. An assignment that is older
/// than the certificate, such as after a restart, is ignored.
fn has_new_authorities(identity: &Identity, assignment: &Assignment) -> bool {
    let credentials = &identity.credentials;
    !assignment.trusted_cas.is_empty()
        && assignment.number() > credentials.state_version
        && assignment.trusted_cas != credentials.trusted_cas
}

impl Membership {
    async fn execute(
        &self,
        step: RenewalStep<'_>,
        identity: &Identity,
        manager: Option<&ManagerHandle>,
    ) -> Result<(), ClusterError> {
        match step {
            RenewalStep::Wait => Ok(()),
            RenewalStep::TrustAuthorities(assignment) => {
                self.trust_authorities(identity, &assignment.trusted_cas, assignment.number())
            }
            RenewalStep::Renew(role, proven_by) => {
                let renewed = self.renew(identity, role, proven_by, manager).await?;
                if renewed.ca == identity.ca {
                    return self.use_renewed(identity, renewed).await;
                }
                // The node has missed the start of a rotation. Its old key must not get a certificate of the new CA.
                let credentials = &renewed.credentials;
                self.trust_authorities(
                    identity,
                    &credentials.trusted_cas,
                    credentials.state_version,
                )
            }
            RenewalStep::CreateKey => self.use_credentials(key_rotation::with_next_key(identity)?),
            RenewalStep::RotateKey(key) => {
                if identity.role() == Role::Worker {
                    sleep(MAX_ROTATION_DELAY.mul_f64(rand::random())).await;
                }
                let renewed = self.rotate_key(identity, key, manager).await?;
                self.use_renewed(identity, renewed).await
            }
        }
    }

    fn trust_authorities(
        &self,
        identity: &Identity,
        trusted_cas: &[String],
        state_version: (u64, u64),
    ) -> Result<(), ClusterError> {
        self.use_credentials(Credentials {
            trusted_cas: trusted_cas.to_vec(),
            state_version,
            ..identity.credentials.clone()
        })?;
        info!(count = trusted_cas.len(), "trusting the cluster's new CAs");
        Ok(())
    }

    fn use_credentials(&self, credentials: Credentials) -> Result<(), ClusterError> {
        let identity = Identity::new(credentials)?;
        self.store.save(&identity.credentials)?;
        self.identity_tx.send_replace(Some(Arc::new(identity)));
        Ok(())
    }

    /// Returns the identity with a new certificate for the same key.
    async fn renew(
        &self,
        identity: &Identity,
        role: Role,
        proven_by: ProvenBy,
        manager: Option<&ManagerHandle>,
    ) -> Result<Identity, ClusterError> {
        let key = identity.key()?;
        if let Some(renewed) = self.sign_locally(identity, &key, role, proven_by, manager)? {
            return Ok(renewed);
        }
        let issued = self.request_certificate(identity, &key, proven_by).await?;
        Ok(Identity::new(Credentials {
            certificate: issued.certificate,
            trusted_cas: issued.trusted_cas,
            state_version: issued.state_version,
            ..identity.credentials.clone()
        })?)
    }

    async fn use_renewed(
        &self,
        identity: &Identity,
        renewed: Identity,
    ) -> Result<(), ClusterError> {
        if *renewed.node() != self.node {
            return Err(ClusterError::WrongCertificate);
        }
        if renewed.role() != identity.role() {
            return self.restart_with_role(renewed).await;
        }
        self.use_credentials(renewed.credentials)?;
        info!(ca = renewed.ca, "renewed the node's certificate");
        Ok(())
    }

    /// Restarts the process with the renewed identity. Returns only on error.
    async fn restart_with_role(&self, renewed: Identity) -> Result<(), ClusterError> {
        // A node that is leaving must not change its role meanwhile.
        let change = self.change_lock.lock().await;
        if !self.restart.is_cancelled() {
            info!(role = %renewed.role(), "the node has a new role: restarting it");
            let credentials = Credentials {
                // The log of a cluster that this node has founded is deleted with the old role.
                joined: true,
                ..renewed.credentials
            };
            Transition::RoleChanged.schedule(&self.config.data_root)?;
            self.store.save(&credentials)?;
            self.restart.cancel();
        }
        // A request that waits for the lock must get its response before the process exits.
        drop(change);
        std::future::pending().await
    }

    /// Signs the certificate for a manager that remains a manager. Returns `None` if another
    /// manager must sign it, because this node is not a manager or its state is older than its
    /// identity.
    fn sign_locally(
        &self,
        identity: &Identity,
        key: &KeyPair,
        role: Role,
        proven_by: ProvenBy,
        manager: Option<&ManagerHandle>,
    ) -> Result<Option<Identity>, ClusterError> {
        let stays_manager = role == Role::Manager && identity.role() == Role::Manager;
        let Some(state) = manager.filter(|_| stays_manager).map(ManagerHandle::state) else {
            return Ok(None);
        };
        let Some(cluster) = &state.cluster else {
            return Ok(None);
        };
        let version = (cluster.epoch, state.version);
        if proven_by == ProvenBy::Key || version < identity.credentials.state_version {
            return Ok(None);
        }
        let addresses = (identity.credentials.listen, identity.credentials.advertise);
        self.sign_own_certificate(cluster, key, addresses, version)
            .map(Some)
    }

    async fn request_certificate(
        &self,
        identity: &Identity,
        key: &KeyPair,
        proven_by: ProvenBy,
    ) -> Result<IssuedCertificate, ClusterError> {
        if proven_by == ProvenBy::Certificate {
            return join::request_renewal(self, key).await;
        }
        let listen = identity.credentials.listen.to_string();
        let advertise = identity.credentials.advertise.to_string();
        let node = JoiningNode {
            node: &self.node,
            description: &self.description(),
            addresses: &AddressOptions::parse(Some(&listen), Some(&advertise))?,
            key,
            // Ignored: the cluster knows the node.
            availability: Availability::Active,
        };
        join::request_rejoin(self, &node).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::tests::{ca, identity};

    fn assignment(generation: u64, trusted_cas: &[&str]) -> Assignment {
        Assignment {
            generation,
            trusted_cas: trusted_cas.iter().map(|pem| (*pem).to_owned()).collect(),
            ..Assignment::default()
        }
    }

    #[test]
    fn a_node_follows_a_rotation_step_by_step() {
        let (old, new) = (ca(), ca());
        let (old_root, new_root) = (old.certificate.as_str(), new.certificate.as_str());
        let mut node = identity(&old, "n1", Role::Worker);
        let waits = |node: &Identity, assignment: &Assignment| {
            assert_eq!(next_step(node, assignment, false), RenewalStep::Wait);
        };
        waits(&node, &Assignment::default());
        waits(&node, &assignment(3, &[old_root]));

        let begun = assignment(4, &[new_root, old_root]);
        let step = next_step(&node, &begun, false);
        assert_eq!(step, RenewalStep::TrustAuthorities(&begun));
        node.credentials.trusted_cas = begun.trusted_cas.clone();
        node.credentials.state_version = begun.number();
        let step = next_step(&node, &begun, false);
        assert_eq!(step, RenewalStep::CreateKey);
        node.credentials.next_key = Some("key".to_owned());
        for was_refused in [false, true] {
            let step = next_step(&node, &begun, was_refused);
            assert_eq!(step, RenewalStep::RotateKey("key"));
        }

        let mut renewed = identity(&new, "n1", Role::Worker);
        renewed.credentials.trusted_cas = begun.trusted_cas.clone();
        renewed.credentials.state_version = (0, 6);
        waits(&renewed, &begun);
        let ended = assignment(7, &[new_root]);
        let step = next_step(&renewed, &ended, false);
        assert_eq!(step, RenewalStep::TrustAuthorities(&ended));
        renewed.credentials.trusted_cas = ended.trusted_cas.clone();
        renewed.credentials.state_version = ended.number();
        // An assignment from disk that is older than the identity.
        waits(&renewed, &begun);
    }

    #[test]
    fn a_refused_certificate_is_replaced_with_the_key() {
        let node = identity(&ca(), "n1", Role::Manager);
        assert_eq!(
            next_step(&node, &Assignment::default(), true),
            RenewalStep::Renew(Role::Manager, ProvenBy::Key)
        );
        let demoted = Assignment {
            role: Some(Role::Worker),
            ..Assignment::default()
        };
        assert_eq!(
            next_step(&node, &demoted, false),
            RenewalStep::Renew(Role::Worker, ProvenBy::Certificate)
        );
    }
}
