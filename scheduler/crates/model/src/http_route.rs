//! HTTP ingress: the domains that are routed to a service, and their certificates.
//!
//! ```text
//! x-wharfie: {ingress: [{host: app.example.com, port: 8000}]}
//! ```
//!
//! Every node serves every domain on ports 80 and 443. Certificates come from an ACME certificate
//! authority, from the cluster's local one, or from the stack's secrets.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::cluster::Secret;
use super::dns_challenge::ChallengeRecord;
use super::route_rules::RouteRules;
use super::time::Timestamp;

/// The host ports of the HTTP ingress: HTTP and HTTPS.
pub const INGRESS_PORTS: [u16; 2] = [80, 443];

/// Where a manager's ingress finds the web UI. No other user of the host can bind a port below 1024.
pub const UI_BACKEND: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 877);
/// Stands for the service of that route in messages.
pub const UI_SERVICE: &str = "(web UI)";

/// A route that sends requests for a domain to a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HttpRoute {
    /// The domain, in lowercase. `*.example.com` matches all names with exactly one more label than
    /// `example.com`.
    pub host: String,
    /// The path prefix, matched by whole segments: `/api` matches `/api` and `/api/users`. `/`
    /// matches all paths.
    pub path: String,
    /// The port that the containers listen on. A file may omit it, in which case the node looks it
    /// up in the image before deploying. A redirect has none.
    pub port: Option<u16>,
    #[serde(default)]
    pub protocol: BackendProtocol,
    pub tls: RouteTls,
    #[serde(default, skip_serializing_if = "RouteRules::is_empty")]
    pub rules: RouteRules,
}

/// The protocol used to talk to the containers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BackendProtocol {
    /// HTTP/1.1
    #[default]
    Http,
    /// HTTP/2 without TLS, as used by gRPC servers.
    H2c,
}

/// The source of a route's certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RouteTls {
    /// No certificate: plain HTTP.
    Off,
    /// An ACME certificate authority.
    Acme,
    /// An ACME certificate authority that validates the domain through a DNS record.
    AcmeDns,
    /// The cluster's local certificate authority.
    Internal,
    /// Secrets in PEM format, by final name.
    Secrets { certificate: String, key: String },
}

impl RouteTls {
    /// Returns how the cluster obtains the certificate, or `None` if it does not.
    pub fn issuance(&self) -> Option<Issuance> {
        match self {
            Self::Acme => Some(Issuance::Acme),
            Self::AcmeDns => Some(Issuance::AcmeDns),
            Self::Internal => Some(Issuance::Local),
            Self::Off | Self::Secrets { .. } => None,
        }
    }
}

/// How the cluster obtains a certificate. If the routes of a domain differ, the last of these applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Issuance {
    #[default]
    Acme,
    AcmeDns,
    Local,
}

/// `app.example.com/api to port 8000, tls: acme`
impl fmt::Display for HttpRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tls = match &self.tls {
            RouteTls::Off => "off",
            RouteTls::Acme => "acme",
            RouteTls::AcmeDns => "dns-01",
            RouteTls::Internal => "internal",
            RouteTls::Secrets { certificate, .. } => certificate,
        };
        let path = self.path.trim_end_matches('/');
        write!(f, "{}{path}", self.host)?;
        match self.port {
            Some(port) => write!(f, " to port {port}")?,
            None if self.needs_port() => write!(f, " to the image's port")?,
            None => {}
        }
        if !self.rules.passthrough {
            write!(f, ", tls: {tls}")?;
        }
        let mut rules = self.rules.describe().into_iter();
        rules.try_for_each(|(name, value)| write!(f, ", {name}: {value}"))
    }
}

impl HttpRoute {
    /// Returns the route of the web UI. Its certificate comes from the authority that can issue one.
    pub fn of_ui(domain: &str) -> Self {
        let last_label = domain.rsplit('.').next().unwrap_or_default();
        Self {
            host: domain.to_owned(),
            path: "/".to_owned(),
            port: Some(UI_BACKEND.port()),
            protocol: BackendProtocol::Http,
            tls: if LOCAL_DOMAINS.contains(&last_label) {
                RouteTls::Internal
            } else {
                RouteTls::Acme
            },
            rules: RouteRules::default(),
        }
    }

    /// Returns the URL at which clients reach the route.
    pub fn url(&self) -> String {
        let is_plain = matches!(self.tls, RouteTls::Off) && !self.rules.passthrough;
        let scheme = if is_plain { "http" } else { "https" };
        format!("{scheme}://{}{}", self.host, self.path)
    }

    /// Returns the secrets that the route needs, by final name.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        let names = match &self.tls {
            RouteTls::Secrets { certificate, key } => Some([certificate, key]),
            RouteTls::Off | RouteTls::Acme | RouteTls::AcmeDns | RouteTls::Internal => None,
        };
        names.into_iter().flatten().chain(&self.rules.basic_auth)
    }

    /// Returns whether the port is still to be looked up in the image.
    pub fn needs_port(&self) -> bool {
        self.port.is_none() && self.rules.redirect.is_none()
    }

    /// Returns the host ports that clients must reach. A domain that waits for its first certificate
    /// from an ACME authority is served over plain HTTP, which is also how the authority validates it.
    pub fn host_ports(&self) -> &'static [u16] {
        match self.tls {
            RouteTls::Off if self.rules.passthrough => &INGRESS_PORTS[1..],
            RouteTls::Off => &INGRESS_PORTS[..1],
            RouteTls::Acme => &INGRESS_PORTS,
            RouteTls::AcmeDns | RouteTls::Internal | RouteTls::Secrets { .. } => {
                &INGRESS_PORTS[1..]
            }
        }
    }

    /// Returns the warning for a route whose rules cannot be applied.
    pub fn refusal(&self, reason: &str) -> String {
        let (host, path) = (&self.host, self.path.trim_end_matches('/'));
        format!("{host}{path} refuses requests: {reason}")
    }
}

/// Returns the wildcard that matches a domain: `*.example.com` for `app.example.com`. It stands for
/// exactly one label (RFC 9525, section 6.3).
pub fn wildcard(host: &str) -> Option<String> {
    let (_, domain) = host.split_once('.')?;
    Some(format!("*.{domain}"))
}

/// A domain's certificate issued by an authority, or the attempt to obtain one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostCertificate {
    pub host: String,
    /// Certificate chain in PEM format, leaf first. Empty until the first certificate is issued.
    pub chain: String,
    /// Private key in PEM format (PKCS #8).
    pub key: Secret,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// The challenge that every node responds to while the authority validates the domain.
    pub challenge: Option<AcmeChallenge>,
    pub failure: Option<AcmeFailure>,
    /// Whether the cluster's local authority issued the chain.
    pub is_local: bool,
    /// The DNS records that orders may have created, and that the leader has yet to remove.
    pub dns_records: Vec<ChallengeRecord>,
}

/// How an authority validates that a domain points to this cluster.
///
/// Source: RFC 8555, sections 8.3 and 8.4, and RFC 8737.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChallengeKind {
    /// `http-01`: a string served on port 80.
    #[default]
    Http,
    /// `tls-alpn-01`: a certificate on port 443.
    TlsAlpn,
    /// `dns-01`: a TXT record.
    Dns,
}

/// An authority's challenge, with its response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeChallenge {
    #[serde(default)]
    pub kind: ChallengeKind,
    pub token: String,
    pub key_authorization: String,
}

/// The failure of the last attempt to obtain a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeFailure {
    pub reason: String,
    /// Consecutive failures.
    pub attempts: u32,
    pub retry_at: Timestamp,
    #[serde(default)]
    pub issuance: Issuance,
}

/// The only domains that the local authority can issue certificates for.
///
/// Source: RFC 6761, and ICANN's reservation of `internal`.
pub const LOCAL_DOMAINS: [&str; 2] = ["localhost", "internal"];

/// The cluster's authority for [`LOCAL_DOMAINS`]. It is unrelated to the CA of the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalAuthority {
    /// The root certificate in PEM format.
    pub certificate: String,
    /// Private key in PEM format (PKCS #8).
    pub key: Secret,
}

/// The cluster's account with a certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// URL of the authority's directory.
    pub directory: String,
    /// JSON with the account's private key.
    pub credentials: Secret,
}
