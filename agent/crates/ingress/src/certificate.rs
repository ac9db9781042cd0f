//! Reads, checks and ranks the certificates of domains, and creates the certificates for TLS
//! challenges.

use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::client::verify_server_name;
use rustls::crypto::ring;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use thiserror::Error;
use wharfie_model::sha256::Sha256;
use wharfie_sys::certificate::validity;

/// A certificate chain and a private key that cannot be served.
#[derive(Debug, Error)]
pub enum CertificateError {
    #[error("the chain is not PEM")]
    Chain(#[source] pem::Error),
    #[error("the chain has no certificate")]
    EmptyChain,
    #[error("the first certificate is not a valid X.509 version 3 certificate")]
    Unreadable,
    #[error("the key is not PEM")]
    Key(#[source] pem::Error),
    #[error("the key type is not supported")]
    UnsupportedKey,
    #[error("the key does not match the certificate")]
    Mismatch,
    #[error(transparent)]
    Generate(#[from] rcgen::Error),
}

/// Reads a certificate chain and its private key from PEM texts, and checks that they belong together.
pub(super) fn certified_key(chain: &str, key: &str) -> Result<CertifiedKey, CertificateError> {
    let certified = parse(chain, key)?;
    match certified.keys_match() {
        Ok(()) => Ok(certified),
        Err(rustls::Error::InconsistentKeys(_)) => Err(CertificateError::Mismatch),
        Err(_) => Err(CertificateError::Unreadable),
    }
}

/// Returns whether clients would reject the first certificate of a PEM chain for this domain, which
/// may be a wildcard.
///
/// Source: RFC 9525, section 6.
pub fn is_for_other_hosts(chain: &str, host: &str) -> bool {
    let Ok(leaf) = CertificateDer::from_pem_slice(chain.as_bytes()) else {
        return false;
    };
    // Only a wildcard in the certificate is likely to match this label.
    let name = ServerName::try_from(host.replacen('*', "any-label", 1));
    match (ParsedCertificate::try_from(&leaf), name) {
        (Ok(leaf), Ok(name)) => verify_server_name(&leaf, &name).is_err(),
        _ => false,
    }
}

/// Returns a sort key for the certificates of one domain. The greatest is served: among the
/// certificates that cover the name, the one that expires last. Every node makes the same choice
/// regardless of its clock.
pub fn preference<'a>(chain: &'a str, host: &str) -> impl Ord + use<'a> {
    let not_after = validity(chain).map(|(_, not_after)| not_after);
    (!is_for_other_hosts(chain, host), not_after, chain)
}

fn parse(chain: &str, key: &str) -> Result<CertifiedKey, CertificateError> {
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(chain.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(CertificateError::Chain)?;
    if chain.is_empty() {
        return Err(CertificateError::EmptyChain);
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(CertificateError::Key)?;
    let key = ring::sign::any_supported_type(&key).map_err(|_| CertificateError::UnsupportedKey)?;
    Ok(CertifiedKey::new(chain, key))
}

/// Creates the certificate that responds to a TLS challenge.
///
/// Source: RFC 8737, section 3.
pub(super) fn challenge_key(
    host: &str,
    key_authorization: &str,
) -> Result<CertifiedKey, CertificateError> {
    let mut parameters = CertificateParams::new([host.to_owned()])?;
    let digest = Sha256::digest(key_authorization);
    parameters.custom_extensions = vec![CustomExtension::new_acme_identifier(&digest)];
    let key = KeyPair::generate()?;
    let certificate = parameters.self_signed(&key)?;
    // rustls does not support the critical extension by which the CA recognizes the certificate.
    parse(&certificate.pem(), &key.serialize_pem())
}
