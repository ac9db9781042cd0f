//! Rotates the cluster's CA without any gap in which nodes do not trust each other.
//!
//! ```text
//! old ─┬─ signs ─► cross-signed certificate of the new CA      new ── signs ─► certificates of nodes
//!      └─ trusted by nodes that do not know the new CA yet      └─ sent together with the cross-signed certificate:
//!                                                                   nodes that trust the old CA accept them
//! ```
//!
//! Cross-signed certificates are kept after the rotation, so a node that was offline the whole time
//! can still verify the managers and come back.

use std::time::SystemTime;

use rcgen::string::{Ia5String, PrintableString};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _,
};
use rustls::pki_types::CertificateDer;
use wharfie_model::cluster::{CertificateAuthority, Secret};
use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::{IdentityError, certificates, digest_of};

/// Maximum number of cross-signed certificates kept. A node that was offline for more rotations
/// must rejoin.
const MAX_CROSS_SIGNED: usize = 4;

/// Imports an external CA from its PEM certificate and private key.
///
/// # Errors
///
/// Returns [`IdentityError`] if the CA cannot sign certificates, is not currently valid, or does
/// not match the key.
pub(crate) fn import_ca(
    certificate: &str,
    private_key: &str,
    now: SystemTime,
) -> Result<CertificateAuthority, IdentityError> {
    let invalid = |reason| IdentityError::Certificate { reason };
    let all = certificates(certificate)?;
    let [der] = all.as_slice() else {
        return Err(invalid("expected exactly one root CA certificate"));
    };
    let (_, parsed) =
        X509Certificate::from_der(der).map_err(|_| invalid("it is not an X.509 certificate"))?;
    if !parsed.is_ca() {
        return Err(invalid("it is not a CA certificate"));
    }
    if parsed.subject().as_raw() != parsed.issuer().as_raw() {
        return Err(invalid(
            "it is not a root certificate: another CA has signed it",
        ));
    }
    let usage = parsed.key_usage().map_err(|_| invalid("it is damaged"))?;
    if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Err(invalid(
            "its key usage does not allow it to sign certificates",
        ));
    }
    let (from, until) = (parsed.validity().not_before, parsed.validity().not_after);
    let seconds = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    let now = (now.duration_since(SystemTime::UNIX_EPOCH)).map_or(0, |since| since.as_secs());
    if now < seconds(from) || now >= seconds(until) {
        return Err(invalid("it has expired or is not valid yet"));
    }
    let key = KeyPair::from_pem(private_key).map_err(|_| IdentityError::Key)?;
    if key.subject_public_key_info() != parsed.public_key().raw {
        return Err(invalid("the private key does not match the certificate"));
    }
    name_of(parsed.subject())?;
    let certificate = pem(der);
    Ok(CertificateAuthority {
        id: digest_of(der),
        certificate,
        private_key: Secret::new(key.serialize_pem()),
        retiring: Vec::new(),
        cross_certificates: Vec::new(),
    })
}

/// Cross-signs the new CA with the old one, so that nodes that trust the old one can verify the new one.
///
/// # Errors
///
/// Returns [`IdentityError`] if one of them is invalid.
pub(crate) fn cross_sign(
    old: &CertificateAuthority,
    new: CertificateAuthority,
) -> Result<CertificateAuthority, IdentityError> {
    let key = KeyPair::from_pem(old.private_key.reveal())?;
    let issuer = Issuer::from_ca_cert_pem(&old.certificate, key)?;
    let unreadable = || IdentityError::Certificate {
        reason: "it is not an X.509 certificate",
    };
    let chain = certificates(&new.certificate)?;
    let der = chain.first().ok_or_else(unreadable)?;
    let (_, parsed) = X509Certificate::from_der(der).map_err(|_| unreadable())?;
    let mut params = CertificateParams::default();
    params.not_before = parsed.validity().not_before.to_datetime();
    params.not_after = parsed.validity().not_after.to_datetime();
    params.distinguished_name = name_of(parsed.subject())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let own = KeyPair::from_pem(new.private_key.reveal())?;
    let cross_signed = params.signed_by(&own, &issuer)?;
    let (_, result) = X509Certificate::from_der(cross_signed.der()).map_err(|_| unreadable())?;
    if result.subject().as_raw() != parsed.subject().as_raw() {
        // TLS finds the issuer of a certificate by the bytes of its name.
        return Err(UNSUPPORTED_NAME);
    }
    let older = old.cross_certificates.iter().take(MAX_CROSS_SIGNED - 1);
    let cross_certificates = std::iter::once(cross_signed.pem())
        .chain(older.cloned())
        .collect();
    Ok(CertificateAuthority {
        cross_certificates,
        ..new
    })
}

const UNSUPPORTED_NAME: IdentityError = IdentityError::Certificate {
    reason: "its name has an encoding that cannot be cross-signed",
};

fn name_of(name: &X509Name<'_>) -> Result<DistinguishedName, IdentityError> {
    let mut copy = DistinguishedName::new();
    for attribute in name.iter_attributes() {
        let parts = attribute.attr_type().iter().ok_or(UNSUPPORTED_NAME)?;
        let kind = DnType::from_oid(&parts.collect::<Vec<u64>>());
        copy.push(kind, value_of(attribute.attr_value())?);
    }
    Ok(copy)
}

fn value_of(value: &Any<'_>) -> Result<DnValue, IdentityError> {
    let text = std::str::from_utf8(value.data).map_err(|_| UNSUPPORTED_NAME)?;
    match value.tag() {
        Tag::Utf8String => Ok(DnValue::Utf8String(text.to_owned())),
        Tag::PrintableString => {
            let text = PrintableString::try_from(text).map_err(|_| UNSUPPORTED_NAME)?;
            Ok(DnValue::PrintableString(text))
        }
        Tag::Ia5String => {
            let text = Ia5String::try_from(text).map_err(|_| UNSUPPORTED_NAME)?;
            Ok(DnValue::Ia5String(text))
        }
        _ => Err(UNSUPPORTED_NAME),
    }
}

/// Encodes a certificate as PEM (RFC 7468), in lines of 64 characters.
fn pem(der: &CertificateDer<'_>) -> String {
    use base64::Engine as _;

    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let mut lines = String::from("-----BEGIN CERTIFICATE-----\n");
    for line in text.as_bytes().chunks(64) {
        // Base 64 is ASCII.
        lines.push_str(&String::from_utf8_lossy(line));
        lines.push('\n');
    }
    lines.push_str("-----END CERTIFICATE-----\n");
    lines
}
