//! The registry's certificate, either loaded from files or signed by the cluster's CA.
//!
//! Files are read for each connection, so renewing a certificate requires no restart. While the
//! files are inconsistent, the last consistent set stays in use. Without files, a manager signs a
//! certificate for the registry's name itself.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use thiserror::Error;
use wharfie_cluster::Membership;
use wharfie_cluster::identity::{IdentityError, sign_server};
use wharfie_cluster::manager::ManagerHandle;
use wharfie_image::reference::host_of;
use wharfie_sys::error_chain::ErrorChain;

const CERTIFICATE_LIFE: Duration = Duration::from_secs(90 * 24 * 3600);
/// Interval after which a new certificate is signed.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30 * 24 * 3600);

/// An error that leaves the registry without a certificate.
#[derive(Debug, Error)]
pub enum CertificateError {
    #[error("cannot read {path}: {cause}")]
    Read {
        path: PathBuf,
        cause: rustls::pki_types::pem::Error,
    },
    #[error("the certificate and its key cannot be used")]
    Unusable(#[from] rustls::Error),
    #[error("the cluster cannot sign a certificate")]
    Sign(#[from] IdentityError),
    #[error(
        "only managers of a cluster can sign a certificate: set `tlscert` and `tlskey`, or run `wharfie cluster init`"
    )]
    NoAuthority,
}

/// The source of the certificate.
pub(super) enum Source {
    Files {
        certificate: PathBuf,
        key: PathBuf,
    },
    Cluster {
        /// `HOST[:PORT]`
        registry: String,
        manager: ManagerHandle,
        membership: Arc<Membership>,
    },
}

pub(super) struct Certificates {
    source: Source,
    last: Mutex<Option<Usable>>,
}

/// The last configuration that worked.
struct Usable {
    config: Arc<ServerConfig>,
    /// The ID of the CA that signed the certificate; empty for files.
    authority: String,
    made: Instant,
    /// Whether a new configuration cannot be created and this has been logged.
    is_outdated: bool,
}

impl Certificates {
    pub(super) fn new(source: Source) -> Self {
        let last = Mutex::default();
        Self { source, last }
    }

    /// Returns the configuration for a new connection.
    pub(super) fn config(&self) -> Result<Arc<ServerConfig>, CertificateError> {
        let mut last = self.last.lock();
        let made = match &self.source {
            Source::Files { certificate, key } => from_files(certificate, key),
            Source::Cluster {
                registry,
                manager,
                membership,
            } => {
                let state = manager.state();
                let cluster = state.cluster.as_ref();
                let cluster = cluster.ok_or(CertificateError::NoAuthority)?;
                let authority = &cluster.certificate_authority;
                if let Some(last) = &*last
                    && last.authority == authority.id
                    && last.made.elapsed() < RENEWAL_INTERVAL
                {
                    return Ok(last.config.clone());
                }
                let names = names(registry, membership);
                let validity = (SystemTime::now(), CERTIFICATE_LIFE);
                let signed = sign_server(authority, names, validity);
                let made = signed.map_err(CertificateError::from);
                made.and_then(|(chain, key)| usable(chain, key, authority.id.clone()))
            }
        };
        let error = match made {
            Ok(made) => return Ok(last.insert(made).config.clone()),
            Err(error) => error,
        };
        let Some(last) = &mut *last else {
            return Err(error);
        };
        if !last.is_outdated {
            last.is_outdated = true;
            let error = ErrorChain(&error);
            tracing::warn!(%error, "the registry keeps using its previous certificate");
        }
        Ok(last.config.clone())
    }
}

/// Checks that files can be used.
pub(super) fn check(certificate: &Path, key: &Path) -> Result<(), CertificateError> {
    from_files(certificate, key).map(drop)
}

fn from_files(certificate: &Path, key: &Path) -> Result<Usable, CertificateError> {
    let unreadable = |path: &Path, cause| CertificateError::Read {
        path: path.to_owned(),
        cause,
    };
    let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
    let chain = chain.map_err(|error| unreadable(certificate, error))?;
    let private_key = PrivateKeyDer::from_pem_file(key);
    let private_key = private_key.map_err(|error| unreadable(key, error))?;
    usable(chain, private_key, String::new())
}

fn usable(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    authority: String,
) -> Result<Usable, CertificateError> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Usable {
        config: Arc::new(config),
        authority,
        made: Instant::now(),
        is_outdated: false,
    })
}

/// Returns the registry's name, followed by the names that reach only this node.
fn names(registry: &str, membership: &Membership) -> Vec<String> {
    let hostname = nix::unistd::gethostname().ok();
    let hostname = hostname.and_then(|name| name.into_string().ok());
    let address = membership.address();
    let address = address.map(|address| address.ip().to_string());
    let mut names = vec![host_of(registry).to_owned()];
    for name in hostname.into_iter().chain(address) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}
