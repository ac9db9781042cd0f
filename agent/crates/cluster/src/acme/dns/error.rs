//! Why the record of a challenge could not be published or removed.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// An error of the DNS provider or of a name server. It never contains the TSIG secret.
#[derive(Debug, Error)]
pub enum DnsError {
    #[error("{name:?} is not a valid DNS name")]
    Name { name: String },
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} must contain only the secret of the TSIG key, in Base64", path.display())]
    Secret { path: PathBuf },
    #[error("cannot run the DNS command {}", path.display())]
    Program { path: PathBuf, source: io::Error },
    #[error("the DNS command failed at `{action}`: {reason}")]
    Command {
        action: &'static str,
        reason: String,
    },
    #[error("the host has no name server: set `acme.dns.resolvers`")]
    NoResolver,
    #[error("cannot look up {name}")]
    Lookup { name: String, source: io::Error },
    #[error("the CNAME records of {name} form a loop")]
    AliasLoop { name: String },
    #[error("no DNS zone contains {name}")]
    NoZone { name: String },
    #[error("the zone {zone} has no name server with an address")]
    NoNameServer { zone: String },
    #[error("cannot send the update to the name server {server}")]
    Update { server: String, source: io::Error },
    #[error("the name server {server} rejected the update of zone {zone}: {reason}")]
    Rejected {
        server: String,
        zone: String,
        reason: String,
    },
    #[error("the response of the name server {server} is not signed with the TSIG key")]
    Unsigned { server: String },
    #[error("the TXT record {name} did not appear in time: {servers}")]
    NotPropagated { name: String, servers: String },
}
