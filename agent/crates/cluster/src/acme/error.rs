//! Why a certificate could not be obtained.

use scheduler::control_plane::CommandError;
use thiserror::Error;
use wharfie_model::http_route::ChallengeKind;

use super::dns::DnsError;

/// An error obtaining a certificate.
#[derive(Debug, Error)]
pub(super) enum AcmeError {
    #[error("the certificate authority did not finish in time")]
    Timeout,
    #[error("the domain has no address in DNS")]
    NoAddress(#[source] std::io::Error),
    #[error("the domain points to another server, not to this cluster")]
    OtherServer,
    #[error("the certificate authority does not offer the {} challenge", match .0 {
        ChallengeKind::Http => "http-01",
        ChallengeKind::TlsAlpn => "tls-alpn-01",
        ChallengeKind::Dns => "dns-01",
    })]
    NoChallenge(ChallengeKind),
    #[error("the certificate authority rejected the domain: {reason}")]
    Refused { reason: String },
    #[error("the certificate authority's certificate cannot be read")]
    BadCertificate,
    #[error("the request to the certificate authority failed")]
    Authority(#[from] instant_acme::Error),
    #[error("cannot read the certificate authority account")]
    Account(#[from] serde_json::Error),
    #[error("the leader has no DNS provider: add `acme.dns` to the settings of every manager")]
    NoDnsProvider,
    #[error(transparent)]
    Dns(#[from] DnsError),
    #[error("the local authority cannot sign")]
    Sign(#[from] rcgen::Error),
    #[error("the cluster has no local authority")]
    NoLocalAuthority,
    #[error("cannot record the order")]
    Record(#[from] CommandError),
}
