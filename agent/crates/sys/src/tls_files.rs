//! The PEM files of `--tlsverify`, for both ends of a connection to the API. They have the same names
//! and roles as dockerd's.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use thiserror::Error;

use crate::error_chain::ErrorChain;

/// PEM files of one side of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// `--tlscacert`: the CA that signed the peer's certificates.
    pub ca: PathBuf,
    /// `--tlscert`
    pub certificate: PathBuf,
    /// `--tlskey`
    pub key: PathBuf,
}

/// How a client authenticates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientProof {
    Certificate,
    /// With a token in its requests. No certificate is needed.
    Token,
}

/// A TCP address that the API listens on.
#[derive(Clone, Debug)]
pub struct RemoteAddress {
    /// `0.0.0.0:2376`
    pub address: String,
    pub files: TlsFiles,
}

/// An error that makes the TLS files unusable.
#[derive(Debug, Error)]
pub enum TlsFilesError {
    #[error("cannot read {path}: {cause}")]
    Read {
        path: PathBuf,
        cause: rustls::pki_types::pem::Error,
    },
    #[error("{path} contains no certificate")]
    Empty { path: PathBuf },
    #[error("the certificate and its key cannot be used")]
    Unusable(#[source] rustls::Error),
    #[error("the certificates in {path} cannot be used to verify clients")]
    Verifier {
        path: PathBuf,
        source: rustls::server::VerifierBuilderError,
    },
}

impl TlsFiles {
    /// Checks that a node can use the files for its clients.
    ///
    /// # Errors
    ///
    /// Returns [`TlsFilesError`] if one cannot be read, or if the key belongs to another certificate.
    pub fn check(&self) -> Result<(), TlsFilesError> {
        self.server().map(drop)
    }

    /// Builds the configuration of a server that requires client certificates.
    ///
    /// # Errors
    ///
    /// Same as [`Self::check`].
    pub fn server(&self) -> Result<ServerConfig, TlsFilesError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let roots = Arc::new(self.roots()?);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|source| TlsFilesError::Verifier {
                path: self.ca.clone(),
                source,
            })?;
        let (chain, key) = (certificates(&self.certificate)?, private_key(&self.key)?);
        ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| {
                let builder = builder.with_client_cert_verifier(verifier);
                builder.with_single_cert(chain, key)
            })
            .map_err(TlsFilesError::Unusable)
    }

    /// Builds the configuration of a client.
    ///
    /// # Errors
    ///
    /// Same as [`Self::check`].
    pub fn client(&self, proof: ClientProof) -> Result<ClientConfig, TlsFilesError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(TlsFilesError::Unusable)?
            .with_root_certificates(self.roots()?);
        if proof == ClientProof::Token && !self.certificate.exists() {
            return Ok(builder.with_no_client_auth());
        }
        let (chain, key) = (certificates(&self.certificate)?, private_key(&self.key)?);
        let config = builder.with_client_auth_cert(chain, key);
        config.map_err(TlsFilesError::Unusable)
    }

    fn roots(&self) -> Result<RootCertStore, TlsFilesError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.ca)?);
        Ok(roots)
    }
}

/// Builds a TLS configuration for clients without a certificate, such as browsers.
///
/// # Errors
///
/// Same as [`TlsFiles::check`].
pub fn server_config(certificate: &Path, key: &Path) -> Result<ServerConfig, TlsFilesError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let (chain, key) = (certificates(certificate)?, private_key(key)?);
    ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            let builder = builder.with_no_client_auth();
            builder.with_single_cert(chain, key)
        })
        .map_err(TlsFilesError::Unusable)
}

impl From<TlsFilesError> for io::Error {
    fn from(error: TlsFilesError) -> Self {
        Self::new(io::ErrorKind::InvalidInput, ErrorChain(&error).to_string())
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFilesError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    let certificates: Vec<_> = read.map_err(|error| unreadable(path, error))?;
    if certificates.is_empty() {
        return Err(TlsFilesError::Empty {
            path: path.to_owned(),
        });
    }
    Ok(certificates)
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsFilesError> {
    PrivateKeyDer::from_pem_file(path).map_err(|error| unreadable(path, error))
}

fn unreadable(path: &Path, cause: rustls::pki_types::pem::Error) -> TlsFilesError {
    TlsFilesError::Read {
        path: path.to_owned(),
        cause,
    }
}
