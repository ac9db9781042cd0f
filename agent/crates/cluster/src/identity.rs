//! This node's identity in the cluster: a key that never leaves the host, and a certificate for it.
//!
//! ```text
//! cluster init ─► CA ─► own certificate
//! join TOKEN ─► key ─► request ─► a manager signs ─► certificate ─► renewed at 50–80 % of its lifetime
//! ```
//!
//! The certificate contains node, role and cluster, but no addresses. Key and certificate are in one encrypted file, which
//! is replaced as a whole: there is never a certificate without its key.

mod ca;
mod certificate;
mod clock_skew;
mod cross_signing;
mod error;
mod store;
mod tls;
mod token;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ServerConfig};
use serde::{Deserialize, Serialize};
use wharfie_model::id::NodeId;
use wharfie_model::node::Role;

pub(crate) use self::ca::public_key_of;
pub use self::ca::{
    Request, handover, new_ca, new_cluster_id, new_secret, request, sign, sign_server,
};
pub use self::certificate::{NodeCertificate, subject_and_key};
pub(crate) use self::cross_signing::{cross_sign, import_ca};
pub use self::error::IdentityError;
pub use self::store::{IdentityStoreError, Store};
pub(crate) use self::tls::{Pin, joining_client, server_name};
pub use self::token::{JoinToken, TokenError, digest_of, digest_of_pem};

/// The part of an identity that is stored on disk.
#[derive(Clone, Serialize, Deserialize)]
pub struct Credentials {
    /// PEM: the certificates of the node and of its CA, and the cross-signed ones of older CAs.
    pub certificate: String,
    /// PEM (PKCS #8).
    pub private_key: String,
    /// PEM (PKCS #8): the key that will replace `private_key`. It is stored before the cluster
    /// learns of it, since the reply may be lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_key: Option<String>,
    /// PEM: the CAs that the node trusts.
    pub trusted_cas: Vec<String>,
    /// Epoch and version of the state that the CAs are from.
    #[serde(default)]
    pub state_version: (u64, u64),
    /// The address that the node listens on.
    pub listen: SocketAddr,
    /// The address at which other nodes reach it.
    pub advertise: SocketAddr,
    /// The interface that has, or had, the advertised address; `None` if it never was on this host.
    #[serde(default)]
    pub interface: Option<String>,
    /// Whether the node joined an existing cluster, in which case its manager must never create
    /// one.
    pub joined: bool,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (listen, advertise) = (self.listen, self.advertise);
        write!(f, "Credentials({advertise}, listening on {listen})")
    }
}

/// An identity, ready for TLS connections.
pub struct Identity {
    pub certificate: NodeCertificate,
    /// The digest of the CA that signed the certificate.
    pub ca: String,
    pub credentials: Credentials,
    /// The time at which the node starts requesting a new certificate.
    pub renew_at: SystemTime,
    pub(crate) server: Arc<ServerConfig>,
    client: tls::Client,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NodeCertificate { node, role, .. } = &self.certificate;
        write!(f, "Identity({role} {node:?})")
    }
}

impl Identity {
    /// Parses the credentials, and checks that the key belongs to the certificate.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityError`] if a part is invalid, or the key is not the certificate's.
    pub fn new(credentials: Credentials) -> Result<Self, IdentityError> {
        let chain = certificates(&credentials.certificate)?;
        let own = chain.first().ok_or(IdentityError::Certificate {
            reason: "it is empty",
        })?;
        let certificate = NodeCertificate::parse(own)?;
        let key = PrivateKeyDer::from_pem_slice(credentials.private_key.as_bytes())
            .map_err(|_| IdentityError::Key)?;
        let trusted = parse_authorities(&credentials)?;
        let signer = chain.get(1).ok_or(IdentityError::Certificate {
            reason: "the certificate of its CA is missing",
        })?;
        Ok(Self {
            ca: digest_of(signer),
            renew_at: renewal_time(&certificate, rand::random()),
            server: Arc::new(tls::server(&trusted, chain.clone(), key.clone_key())?),
            client: tls::Client::new(trusted, chain, key)?,
            certificate,
            credentials,
        })
    }

    /// Returns the TLS configuration for a connection to one node, whose certificate must have at
    /// least the given role.
    pub(crate) fn client_for(&self, node: &NodeId, role: Role) -> Arc<ClientConfig> {
        Arc::new(self.client.config_for(node, role))
    }

    /// Returns whether a different CA now signs certificates.
    pub fn is_outdated(&self) -> bool {
        let signer = self.credentials.trusted_cas.first();
        signer.is_some_and(|signer| digest_of_pem(signer) != self.ca)
    }

    pub fn node(&self) -> &NodeId {
        &self.certificate.node
    }

    /// Returns the CAs that the node trusts.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityError::Certificate`] if a CA certificate is invalid.
    pub(crate) fn trusted_cas(&self) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
        parse_authorities(&self.credentials)
    }

    /// Returns the private key, for requesting a new certificate.
    ///
    /// # Errors
    ///
    /// Returns [`IdentityError::Create`] if the key cannot be read.
    pub(crate) fn key(&self) -> Result<KeyPair, IdentityError> {
        Ok(KeyPair::from_pem(&self.credentials.private_key)?)
    }

    pub fn role(&self) -> Role {
        self.certificate.role
    }
}

/// Creates a key for a node.
///
/// # Errors
///
/// Returns [`IdentityError::Create`] if the system has no random numbers.
pub(crate) fn new_key() -> Result<KeyPair, IdentityError> {
    Ok(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?)
}

/// Picks a time between 50 and 80% of the certificate's lifetime, so that nodes do not all renew at
/// the same time.
fn renewal_time(certificate: &NodeCertificate, random: u8) -> SystemTime {
    let life =
        (certificate.not_after.duration_since(certificate.not_before)).unwrap_or(Duration::ZERO);
    let share = 0.5 + 0.3 * f64::from(random) / 255.0;
    certificate.not_before + life.mul_f64(share)
}

fn parse_authorities(
    credentials: &Credentials,
) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let parsed: Result<Vec<_>, _> = (credentials.trusted_cas.iter())
        .map(|pem| certificates(pem))
        .collect();
    Ok(parsed?.concat())
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    parsed.map_err(|_| IdentityError::Certificate {
        reason: "it is not PEM",
    })
}

#[cfg(test)]
pub(crate) mod tests;
