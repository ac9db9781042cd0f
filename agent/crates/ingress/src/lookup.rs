//! Finds the `forward_auth` servers that are outside their stacks.
//!
//! The ingress process sees neither `/etc/resolv.conf` nor the host's CA certificates, so the node
//! reads them, and sends the results. The process keeps them while the node restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use serde::{Deserialize, Serialize};
use tokio::net::lookup_host;
use tokio::time::timeout;
use wharfie_model::assignment::HttpIngress;
use wharfie_model::http_url::HttpUrl;
use wharfie_sys::{host_network, tasks};

use super::rules::auth_server::{AuthServer, Location};
use super::rules::error::LookupError;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Lookups {
    /// The addresses for each `HOST:PORT`, or why there are none.
    addresses: BTreeMap<String, Result<Vec<SocketAddr>, LookupError>>,
    /// The host's CA certificates in base64, if a server uses HTTPS.
    roots: Vec<String>,
}

/// Returns the URLs of the servers that are not services.
pub(super) fn urls(http: &HttpIngress) -> BTreeSet<HttpUrl> {
    let rules = http.routes.iter().filter_map(|route| route.rules.as_ref());
    let servers = rules.filter_map(|it| it.rules.forward_auth.as_ref());
    let outside = servers.filter(|server| server.service.is_none());
    outside.map(|server| server.url.clone()).collect()
}

impl Lookups {
    /// Runs in the node.
    pub(super) async fn of(urls: BTreeSet<HttpUrl>) -> Self {
        let names: BTreeSet<String> = urls.iter().map(name).collect();
        let lookups = Vec::from_iter(names.into_iter().map(|it| host_network::run(look_up(it))));
        let addresses = join_all(lookups).await.into_iter().collect();
        let mut roots = Vec::new();
        if urls.iter().any(|url| url.is_https) {
            // Without them, no server is trusted.
            roots = tasks::spawn_blocking(read_roots).await.unwrap_or_default();
        }
        Self { addresses, roots }
    }

    /// Returns how long the results may be used.
    pub(super) fn lifetime(&self) -> Duration {
        if self.addresses.values().all(Result::is_ok) {
            REFRESH_INTERVAL
        } else {
            RETRY_INTERVAL
        }
    }

    /// Runs in the ingress process.
    pub(super) fn tell<'a>(&self, servers: impl Iterator<Item = &'a AuthServer>) {
        let tls = self.tls_config();
        for server in servers {
            if let Some(addresses) = self.addresses.get(&name(&server.settings.url)) {
                let (addresses, tls) = (addresses.clone(), tls.clone());
                server.set_location(Location { addresses, tls });
            }
        }
    }

    fn tls_config(&self) -> Option<Arc<ClientConfig>> {
        let certificates = self.roots.iter().filter_map(|it| STANDARD.decode(it).ok());
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.map(CertificateDer::from));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().ok()?;
        let config = builder.with_root_certificates(roots).with_no_client_auth();
        Some(Arc::new(config))
    }
}

fn name(url: &HttpUrl) -> String {
    format!("{}:{}", url.host, url.port_or_default())
}

async fn look_up(name: String) -> (String, Result<Vec<SocketAddr>, LookupError>) {
    let addresses = match timeout(LOOKUP_TIMEOUT, lookup_host(name.clone())).await {
        Ok(Ok(addresses)) => Ok(addresses.collect()),
        Ok(Err(error)) => Err(LookupError::Failed(error.to_string())),
        Err(_) => Err(LookupError::Timeout),
    };
    (name, addresses)
}

fn read_roots() -> Vec<String> {
    let certificates = rustls_native_certs::load_native_certs().certs;
    certificates.iter().map(|it| STANDARD.encode(it)).collect()
}
