//! The settings for ordering certificates.

use std::path::PathBuf;

use wharfie_model::dns_challenge::DnsSettings;
use wharfie_model::http_route::{ChallengeKind, Issuance};

use super::dns::{self, DnsError};

/// The CA that issues certificates for domains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcmeConfig {
    /// The ACME directory URL. `None` means Let's Encrypt.
    pub directory: Option<String>,
    /// PEM file with the CA certificate for the ACME server itself, if that is not a public CA.
    pub ca: Option<PathBuf>,
    /// Contact address for messages from the CA.
    pub email: Option<String>,
    /// The challenge type that the CA validates domains with. `None` tries ports 80 and 443 in turn.
    pub challenge: Option<ChallengeKind>,
    pub dns: Option<DnsSettings>,
}

impl AcmeConfig {
    /// Checks the files of the DNS provider.
    ///
    /// # Errors
    ///
    /// Returns [`DnsError`] if the key cannot be read, or the command is not executable.
    pub fn check_files(&self) -> Result<(), DnsError> {
        self.dns.as_ref().map_or(Ok(()), dns::check_files)
    }

    /// Returns how a certificate is obtained if its route asks for `wanted`.
    pub(super) fn issuance(&self, wanted: Issuance) -> Issuance {
        match (wanted, self.challenge) {
            (Issuance::Acme, Some(ChallengeKind::Dns)) => Issuance::AcmeDns,
            _ => wanted,
        }
    }
}
