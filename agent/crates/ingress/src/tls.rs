//! The TLS configuration of the ingress. The name that a client requests selects the certificate.

use std::fmt;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;
use wharfie_sys::certificate::ACME_TLS;

use super::table::{RouteTable, host_name};

/// Builds a configuration for TLS 1.2 and 1.3 with HTTP/2 and HTTP/1.1.
pub(super) fn server_config(
    table: watch::Receiver<Arc<RouteTable>>,
) -> Result<ServerConfig, rustls::Error> {
    let provider = Arc::new(ring::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Certificates(table)));
    // Without a ticketer, only the last 256 clients can resume without a full handshake.
    config.ticketer = ring::Ticketer::new()?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), ACME_TLS.to_vec()];
    Ok(config)
}

struct Certificates(watch::Receiver<Arc<RouteTable>>);

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificates")
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let host = host_name(hello.server_name()?);
        let table = self.0.borrow();
        let mut protocols = hello.alpn().into_iter().flatten();
        if protocols.any(|protocol| protocol == ACME_TLS) {
            return table.challenge_certificate(&host).cloned();
        }
        table.certificate(&host).cloned()
    }
}
