//! Reads the fields of certificates.

use std::time::Duration;

use wharfie_model::time::Timestamp;

/// The protocol that a certificate authority uses to request a challenge certificate.
///
/// Source: RFC 8737, section 3.
pub const ACME_TLS: &[u8] = b"acme-tls/1";

/// Returns the common name of a DER certificate's subject, or else the whole subject.
pub fn subject_name(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let subject = certificate.subject();
    let common_name = subject.iter_common_name().next();
    let common_name = common_name.and_then(|name| name.as_str().ok());
    Some(common_name.map_or_else(|| subject.to_string(), str::to_owned))
}

/// Returns the validity period of a chain's first certificate, or `None` if it cannot be parsed.
pub fn validity(chain: &str) -> Option<(Timestamp, Timestamp)> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(chain.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let time = |time: x509_parser::time::ASN1Time| {
        let seconds = u64::try_from(time.timestamp()).ok()?;
        Some(Timestamp::EPOCH.plus(Duration::from_secs(seconds)))
    };
    let validity = certificate.validity();
    Some((time(validity.not_before)?, time(validity.not_after)?))
}
