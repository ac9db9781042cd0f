//! The cluster's certificate authority. It is created once and kept in the replicated state, so
//! that every manager can sign certificates.
//!
//! Only the public key is taken from a request. All other certificate fields come from the cluster
//! state.

use std::time::{Duration, SystemTime};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
    SanType,
};
use rustls::pki_types::{
    CertificateDer, CertificateSigningRequestDer, PrivateKeyDer, PrivatePkcs8KeyDer,
};
use wharfie_model::cluster::{CertificateAuthority, Secret};
use wharfie_model::id::NodeId;
use wharfie_model::node::Role;

use super::certificate::key_digest;
use super::{IdentityError, certificates, digest_of, new_key, tls, token};

/// CA lifetime, the same as Swarm's. A cluster outlives its machines.
const AUTHORITY_LIFE: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
/// Certificates are backdated by an hour to allow for clock skew.
const BACKDATE: Duration = Duration::from_secs(3600);
/// Request size limit. A node's request is about 300 bytes.
const MAX_REQUEST_BYTES: usize = 4096;

/// Creates the CA of a cluster.
///
/// # Errors
///
/// Returns [`IdentityError::Create`] if the system has no random numbers.
pub fn new_ca(cluster: &str, now: SystemTime) -> Result<CertificateAuthority, IdentityError> {
    let key = new_key()?;
    let mut params = CertificateParams::default();
    // A cross-signed copy has the same dates, and must be valid for a node with any clock.
    params.not_before = SystemTime::UNIX_EPOCH.into();
    params.not_after = (now + AUTHORITY_LIFE).into();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, "wharfie");
    params
        .distinguished_name
        .push(DnType::OrganizationName, cluster);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(&key)?;
    Ok(CertificateAuthority {
        id: digest_of(certificate.der()),
        certificate: certificate.pem(),
        private_key: Secret::new(key.serialize_pem()),
        retiring: Vec::new(),
        cross_certificates: Vec::new(),
    })
}

/// Creates a certificate request for this key, in DER.
///
/// # Errors
///
/// Returns [`IdentityError::Create`] if the key cannot sign.
pub fn request(key: &KeyPair) -> Result<Vec<u8>, IdentityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(key)?.der().to_vec())
}

/// Creates a certificate request that hands the node's identity from `key` to `successor`, in DER. Its subject names the
/// successor, so that it cannot be replayed for another key.
///
/// # Errors
///
/// Returns [`IdentityError::Create`] if the key cannot sign.
pub fn handover(key: &KeyPair, successor: &KeyPair) -> Result<Vec<u8>, IdentityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    (params.distinguished_name).push(DnType::CommonName, public_key_of(successor));
    Ok(params.serialize_request(key)?.der().to_vec())
}

/// Returns a key's digest, as stored in the node's row.
pub(crate) fn public_key_of(key: &KeyPair) -> String {
    key_digest(&key.subject_public_key_info())
}

/// A certificate request. Its signature proves that the node has the private key.
pub struct Request(CertificateSigningRequestParams);

impl Request {
    /// # Errors
    ///
    /// Returns [`IdentityError`] for an invalid request, or one with an invalid signature.
    pub fn parse(der: &[u8]) -> Result<Self, IdentityError> {
        if der.len() > MAX_REQUEST_BYTES {
            return Err(IdentityError::Certificate {
                reason: "the request is too long",
            });
        }
        let der = CertificateSigningRequestDer::from(der);
        Ok(Self(CertificateSigningRequestParams::from_der(&der)?))
    }

    /// Returns the key's digest, as stored in the node's row.
    pub fn public_key(&self) -> String {
        key_digest(&self.0.public_key.subject_public_key_info())
    }

    /// Returns whether this is a [`handover`] to the other request's key.
    pub(crate) fn hands_over_to(&self, successor: &Self) -> bool {
        let name = self.0.params.distinguished_name.get(&DnType::CommonName);
        name == Some(&successor.public_key().into())
    }
}

/// Signs a certificate that is valid from now (`validity.0`) for the duration `validity.1`. Returns
/// PEM with the node's certificate, the CA's certificate, and the certificates cross-signed by
/// older CAs.
///
/// # Errors
///
/// Returns [`IdentityError`] if the CA's key is invalid.
pub fn sign(
    ca: &CertificateAuthority,
    request: Request,
    node: &NodeId,
    role: Role,
    cluster: &str,
    validity: (SystemTime, Duration),
) -> Result<String, IdentityError> {
    let key = KeyPair::from_pem(ca.private_key.reveal())?;
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate, key)?;
    let (now, life) = validity;
    let mut params = CertificateParams::default();
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + life).into();
    params.distinguished_name = DistinguishedName::new();
    let name = &mut params.distinguished_name;
    name.push(DnType::CommonName, node.as_str());
    name.push(DnType::OrganizationalUnitName, role.as_str());
    name.push(DnType::OrganizationName, cluster);
    let host = Ia5String::try_from(tls::host_name(node))?;
    params.subject_alt_names = vec![SanType::DnsName(host)];
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.use_authority_key_identifier_extension = true;
    let mut request = request.0;
    request.params = params;
    let certificate = request.signed_by(&issuer)?;
    let bridges = ca.cross_certificates.concat();
    let (own, signer) = (certificate.pem(), &ca.certificate);
    Ok(format!("{own}{signer}{bridges}"))
}

/// Signs a certificate with the given hostnames and addresses for a server that is not a node.
/// Returns its chain and key.
///
/// # Errors
///
/// Returns [`IdentityError`] if the CA's key is invalid or a name contains non-ASCII characters.
pub fn sign_server(
    ca: &CertificateAuthority,
    names: Vec<String>,
    validity: (SystemTime, Duration),
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), IdentityError> {
    let issuer_key = KeyPair::from_pem(ca.private_key.reveal())?;
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate, issuer_key)?;
    let (now, life) = validity;
    let common_name = names.first().cloned().unwrap_or_default();
    let mut params = CertificateParams::new(names)?;
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + life).into();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    let key = new_key()?;
    let certificate = params.signed_by(&key, &issuer)?;
    let mut chain = vec![certificate.der().clone()];
    // For clients that know only an older CA.
    chain.extend(certificates(&ca.cross_certificates.concat())?);
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    Ok((chain, key.into()))
}

/// Returns 25 random letters and digits, like Swarm.
pub fn new_cluster_id() -> String {
    token::base36(&rand::random::<[u8; 16]>(), token::SECRET_DIGITS)
}

/// Returns a secret of 128 bits for a join token.
pub fn new_secret() -> Secret {
    Secret::new(token::base36(
        &rand::random::<[u8; 16]>(),
        token::SECRET_DIGITS,
    ))
}
