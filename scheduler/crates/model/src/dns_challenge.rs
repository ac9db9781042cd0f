//! The `dns-01` challenge: the record that proves control of a domain, and how a manager publishes it.
//!
//! [`DnsSettings`] come only from a manager's settings file. They are never replicated, and no
//! Compose file can set them, since they name a program that runs as the node's user.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A TXT record for a certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeRecord {
    /// Fully qualified, with a trailing dot, after following aliases.
    pub name: String,
    pub value: String,
}

/// The setting `acme.dns`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsSettings {
    pub provider: DnsProvider,
    /// The servers that look up aliases, zones and name servers. If empty, those of the host.
    pub resolvers: Vec<SocketAddr>,
    /// How long the zone's name servers may take to serve a new record.
    pub propagation_timeout: Duration,
}

/// What adds and removes records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsProvider {
    Rfc2136(Rfc2136),
    /// A program that is run with `present` or `cleanup`, the name and the value.
    Command {
        program: PathBuf,
        timeout: Duration,
    },
}

/// A name server that accepts signed updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rfc2136 {
    /// `HOST:PORT`
    pub server: String,
    pub key_name: String,
    pub algorithm: KeyAlgorithm,
    /// The file with the key's secret in Base64.
    pub secret_file: PathBuf,
}

/// The algorithm of a TSIG key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAlgorithm {
    HmacSha256,
    HmacSha384,
    HmacSha512,
}
