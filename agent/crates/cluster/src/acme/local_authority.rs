//! The cluster's local authority, which signs the certificates of domains with `tls: internal`.
//!
//! Users add its root to their trust stores. The root therefore says that it is valid only for TLS
//! servers under [`LOCAL_DOMAINS`], so that its key cannot be used to impersonate other sites.
//!
//! Source: RFC 5280, section 4.2.1.10.

use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints,
};
use scheduler::control_plane::command::Command;
use wharfie_model::cluster::Secret;
use wharfie_model::http_route::{LOCAL_DOMAINS, LocalAuthority};

use super::error::AcmeError;
use crate::manager::ManagerHandle;

const ROOT_LIFE: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
const LEAF_LIFE: Duration = Duration::from_secs(90 * 24 * 3600);
/// Certificates are backdated to allow for clock skew.
const BACKDATE: Duration = Duration::from_secs(3600);

/// Returns a new chain and its key. The first call creates the authority.
pub(super) async fn issue(
    manager: &ManagerHandle,
    host: &str,
) -> Result<(String, String), AcmeError> {
    if manager.state().local_authority.is_none() {
        let authority = new_authority(SystemTime::now())?;
        let create = Command::CreateLocalAuthority { authority };
        manager.command(create).await?;
        manager.read_index().await?;
    }
    // The job of another domain may have been first.
    let authority = manager.state().local_authority.clone();
    let authority = authority.ok_or(AcmeError::NoLocalAuthority)?;
    Ok(sign(&authority, host, SystemTime::now())?)
}

fn new_authority(now: SystemTime) -> Result<LocalAuthority, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.not_before = SystemTime::UNIX_EPOCH.into();
    params.not_after = (now + ROOT_LIFE).into();
    // A trust store may hold the roots of several clusters.
    let name = format!("wharfie local authority {:08x}", rand::random::<u32>());
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let permitted = LOCAL_DOMAINS.map(|domain| GeneralSubtree::DnsName(domain.to_owned()));
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: permitted.into(),
        // A kind of name that no constraint mentions is unrestricted.
        excluded_subtrees: vec![
            GeneralSubtree::IpAddress(CidrSubnet::V4([0; 4], [0; 4])),
            GeneralSubtree::IpAddress(CidrSubnet::V6([0; 16], [0; 16])),
        ],
    });
    let key = KeyPair::generate()?;
    Ok(LocalAuthority {
        certificate: params.self_signed(&key)?.pem(),
        key: Secret::new(key.serialize_pem()),
    })
}

fn sign(
    authority: &LocalAuthority,
    host: &str,
    now: SystemTime,
) -> Result<(String, String), rcgen::Error> {
    let issuer_key = KeyPair::from_pem(authority.key.reveal())?;
    let issuer = Issuer::from_ca_cert_pem(&authority.certificate, issuer_key)?;
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + LEAF_LIFE).into();
    // A common name has at most 64 characters, and clients ignore it.
    params.distinguished_name = DistinguishedName::new();
    (params.distinguished_name).push(DnType::OrganizationName, "wharfie");
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    Ok((params.signed_by(&key, &issuer)?.pem(), key.serialize_pem()))
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use rustls::client::verify_server_cert_signed_by_trust_anchor;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, UnixTime};
    use rustls::server::ParsedCertificate;

    use super::*;

    fn is_accepted(host: &str) -> bool {
        let authority = new_authority(SystemTime::now()).unwrap();
        let (chain, _) = sign(&authority, host, SystemTime::now()).unwrap();
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(der(&authority.certificate)).unwrap();
        let leaf = der(&chain);
        let leaf = ParsedCertificate::try_from(&leaf).unwrap();
        let provider = rustls::crypto::ring::default_provider();
        let algorithms = provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], UnixTime::now(), algorithms)
            .is_ok()
    }

    #[test]
    fn the_root_is_valid_only_for_local_domains() {
        for host in ["localhost", "app.localhost", "*.shop.internal"] {
            assert!(is_accepted(host), "{host}");
        }
        for host in ["example.org", "notinternal", "192.0.2.1", "2001:db8::1"] {
            assert!(!is_accepted(host), "{host}");
        }
    }
}
