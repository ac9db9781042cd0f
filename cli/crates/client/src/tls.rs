//! Opens a TLS connection to a node.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use wharfie_sys::tls_files::{ClientProof, TlsFiles};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where Debian, Red Hat, SUSE, and Alpine or macOS keep the public authorities.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Connects without a client certificate. Trusts `ca`, or else `SSL_CERT_FILE`, or else the system's authorities.
///
/// # Errors
///
/// Same as [`connect`].
pub(super) async fn connect_with_token(
    ca: Option<&Path>,
    address: &str,
) -> io::Result<TlsStream<TcpStream>> {
    let of_variable = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty());
    let ca = (ca.map(Path::to_owned))
        .or(of_variable.map(PathBuf::from))
        .or_else(|| {
            SYSTEM_BUNDLES
                .iter()
                .map(PathBuf::from)
                .find(|it| it.exists())
        });
    let files = TlsFiles {
        ca: ca.ok_or_else(|| io::Error::other("this system has no CA certificates"))?,
        certificate: PathBuf::new(),
        key: PathBuf::new(),
    };
    connect(&files, address, ClientProof::Token).await
}

/// Connects to a node at `HOST:PORT`.
///
/// # Errors
///
/// Fails if the files are unusable, the node does not respond, or either side rejects the
/// other's certificate.
pub(super) async fn connect(
    files: &TlsFiles,
    address: &str,
    proof: ClientProof,
) -> io::Result<TlsStream<TcpStream>> {
    let config = files.client(proof)?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = TcpStream::connect(address).await?;
    let connector = TlsConnector::from(Arc::new(config));
    timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await?
}
