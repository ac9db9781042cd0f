//! HTTP ingress: serves the domains of services on ports 80 and 443, on every node.
//!
//! ```text
//! browser ── https://app.example.com ──► wharfie-ingress ── HTTP/1.1 ──► a container of the service
//!                                          ▲ routes, certificates, challenges
//!                                        node
//! ```
//!
//! The ingress is a separate process that keeps running while the node's process restarts. It exits
//! when no service has a domain anymore. A newer program takes over the listening sockets, so no
//! connection is refused during the handover.
//!
//! | module | content |
//! |---|---|
//! | [`driver`] | the node's side: starts the process, and sends it each change |
//! | [`control`] | the messages between the node and the process |
//! | [`process`] | the process: its listening sockets, and its shutdown |
//! | [`privileges`] | the privileges that the process drops before it accepts a connection |
//! | [`server`], [`client_stream`] | client connections, on several threads |
//! | [`table`] | which service a request belongs to (pure) |
//! | [`proxy`], [`framing`], [`headers`], [`body`] | forwards a request |
//! | [`retry`], [`backend`], [`ejection`] | chooses a container, and another one if it fails |
//! | [`rules`], [`admission`], [`compression`] | a route's rules, and their effect on a request and its response |
//! | [`forward_auth`], [`lookup`] | asks an auth server; finds one outside the stack |
//! | [`trusted_proxies`], [`proxy_protocol`] | who the client behind a load balancer is |
//! | [`passthrough`] | TLS that the containers terminate |
//! | [`reply`] | the responses that the ingress sends itself |
//! | [`connection`], [`idle`], [`http1`], [`http2`] | connections to containers |
//! | [`container_body`], [`grpc`] | a container's response, and the status of a gRPC call |
//! | [`tls`], [`certificate`] | selects the certificate; reads and ranks certificates |
//! | [`access_log`], [`requests`] | one log line per request, and request counters |
//! | [`split`] | the share of the canaries |
//! | [`meter`] | the requests of each version, for load reports |
//! | [`in_flight`] | the requests in flight, and those that wait for a sleeping service |
//!
//! This crate never reads the cluster state or orders a certificate: the host gives it routes and
//! keys.
//!
//! # Example
//!
//! This example checks that a certificate matches its private key and covers a domain.
//!
//! ```
//! use wharfie_ingress::{check_certificate, is_for_other_hosts};
//!
//! let key = rcgen::KeyPair::generate()?;
//! let parameters = rcgen::CertificateParams::new(["*.example.org".to_owned()])?;
//! let chain = parameters.self_signed(&key)?.pem();
//!
//! check_certificate(&chain, &key.serialize_pem())?;
//! assert!(!is_for_other_hosts(&chain, "shop.example.org"));
//! assert!(is_for_other_hosts(&chain, "shop.example.com"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod access_log;
mod admission;
mod backend;
mod body;
mod certificate;
mod client_stream;
mod compression;
mod connection;
mod container_body;
mod control;
mod driver;
mod ejection;
mod forward_auth;
mod framing;
mod grpc;
mod headers;
mod http1;
mod http2;
mod idle;
mod in_flight;
mod lookup;
mod meter;
mod passthrough;
mod privileges;
mod process;
mod proxy;
mod proxy_protocol;
mod reply;
mod requests;
mod retry;
mod rules;
mod server;
mod split;
mod table;
#[cfg(test)]
mod tests;
mod tls;
mod trusted_proxies;

pub use certificate::{CertificateError, is_for_other_hosts, preference};
pub use control::RouteProblem;
pub use driver::{IngressError, IngressProcess};
pub use process::run;
pub use requests::{DURATION_BOUNDS, ServiceRequests};

/// What the targets in `tests/fuzz` call. No other crate should use it.
#[doc(hidden)]
pub mod internal {
    pub use crate::proxy_protocol::ProxyHeader;
    pub use crate::server::serve_on_this_thread;
}

/// The `argv[0]` that tells the program to run as the ingress.
const NAME: &str = "wharfie-ingress";

/// Checks that a certificate chain and its private key (PEM) belong together.
///
/// # Errors
///
/// Returns the reason why they cannot be used.
pub fn check_certificate(chain: &str, key: &str) -> Result<(), CertificateError> {
    certificate::certified_key(chain, key).map(drop)
}

/// Returns whether this is the name of an ingress process, as the kernel shows it.
pub fn is_ingress_process(name: &str) -> bool {
    name == NAME
}

/// Returns whether this process was started as the ingress.
pub fn is_ingress() -> bool {
    std::env::args_os().next().is_some_and(|name| name == NAME)
}
