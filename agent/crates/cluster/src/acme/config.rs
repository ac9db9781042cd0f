//! The settings for ordering certificates.

use std::path::PathBuf;

use wharfie_model::http_route::ChallengeKind;

/// The CA that issues certificates for domains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcmeConfig {
    /// The ACME directory URL. `None` means Let's Encrypt.
    pub directory: Option<String>,
    /// PEM file with the CA certificate for the ACME server itself, if that is not a public CA.
    pub ca: Option<PathBuf>,
    /// Contact address for messages from the CA.
    pub email: Option<String>,
    /// The challenge type that the CA validates domains with. `None` tries both in turn.
    pub challenge: Option<ChallengeKind>,
}
