//! Why a certificate or a key cannot be created or used.

use thiserror::Error;

/// An invalid certificate, key or certificate request.
#[derive(Debug, Error)]
pub enum IdentityError {
    #[error("cannot create a key or a certificate")]
    Create(#[from] rcgen::Error),
    #[error("invalid certificate: {reason}")]
    Certificate { reason: &'static str },
    #[error("invalid private key")]
    Key,
    #[error("TLS does not accept the key and the certificate")]
    Tls(#[from] rustls::Error),
    #[error("TLS does not accept the trusted certificates")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}
