//! Opens a TLS connection to a node.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use wharfie_sys::tls_files::{ClientProof, TlsFiles};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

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
