use std::time::SystemTime;

use wharfie_model::cluster::{CertificateAuthority, Secret};

use super::*;
use crate::identity::ca::Request;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns an identity signed by this CA, valid from now.
pub(crate) fn identity(ca: &CertificateAuthority, node: &str, role: Role) -> Identity {
    identity_at(ca, node, role, SystemTime::now(), 90 * DAY)
}

pub(crate) fn identity_at(
    ca: &CertificateAuthority,
    node: &str,
    role: Role,
    now: SystemTime,
    life: Duration,
) -> Identity {
    let key = new_key().unwrap();
    let request = Request::parse(&request(&key).unwrap()).unwrap();
    let node = NodeId::new(node);
    let certificate = sign(ca, request, &node, role, "c1", (now, life)).unwrap();
    let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
    Identity::new(Credentials {
        certificate,
        private_key: key.serialize_pem(),
        next_key: None,
        trusted_cas: vec![ca.certificate.clone()],
        listen: nowhere,
        advertise: nowhere,
        state_version: (0, 0),
        interface: None,
        joined: false,
    })
    .unwrap()
}

pub(crate) fn ca() -> CertificateAuthority {
    new_ca("c1", SystemTime::now()).unwrap()
}

#[test]
fn certificate_fields_come_from_the_cluster_state() {
    let made = identity(&ca(), "n1", Role::Worker);
    assert_eq!(made.node().as_str(), "n1");
    assert_eq!(made.role(), Role::Worker);
    assert_eq!(made.certificate.cluster, "c1");
    assert_eq!(made.certificate.public_key.len(), 64);
}

#[test]
fn a_request_and_its_certificate_have_the_same_key() {
    let ca = ca();
    let key = new_key().unwrap();
    let request = Request::parse(&request(&key).unwrap()).unwrap();
    let public_key = request.public_key();
    let node = NodeId::new("n1");
    let times = (SystemTime::now(), DAY);
    let pem = sign(&ca, request, &node, Role::Manager, "c1", times).unwrap();
    let certificate = NodeCertificate::parse(&certificates(&pem).unwrap()[0]).unwrap();
    assert_eq!(certificate.public_key, public_key);
}

#[test]
fn refuses_a_modified_request() {
    let mut der = request(&new_key().unwrap()).unwrap();
    let last = der.len() - 5;
    der[last] ^= 1;
    assert!(Request::parse(&der).is_err());
    assert!(Request::parse(b"no request").is_err());
    assert!(Request::parse(&[0x30; 5000]).is_err());
}

#[test]
fn a_certificate_is_renewed_between_half_and_four_fifths_of_its_life() {
    let now = SystemTime::now();
    let made = identity_at(&ca(), "n1", Role::Worker, now, 10 * DAY);
    let earliest = renewal_time(&made.certificate, 0);
    let latest = renewal_time(&made.certificate, 255);
    assert!(earliest > now + 4 * DAY && earliest < now + 5 * DAY + DAY / 2);
    assert!(latest > now + 7 * DAY && latest < now + 8 * DAY + DAY / 2);
}

#[test]
fn a_token_is_parsed_from_its_text() {
    let token = JoinToken::new(&ca().certificate, new_secret()).unwrap();
    let text = token.to_string();
    assert_eq!(text.len(), "WHFTKN-1-".len() + 50 + 1 + 25);
    assert_eq!(text.parse(), Ok(token.clone()));
    assert_eq!(format!("  {text}\n").parse(), Ok(token.clone()));
    assert!(!format!("{token:?}").contains(token.secret.reveal()));
}

#[test]
fn an_invalid_token_reports_the_reason() {
    let check = |text: &str, why: TokenError| assert_eq!(text.parse::<JoinToken>(), Err(why));
    check("", TokenError::Prefix);
    check("SWMTKN-1-abc-def", TokenError::Swarm);
    check("WHFTKN-2-abc-def", TokenError::Version(2));
    check("WHFTKN-1-abc", TokenError::Incomplete);
    check("WHFTKN-1-abc-def", TokenError::Incomplete);
}

#[test]
fn numbers_in_base_36_have_a_fixed_width() {
    assert_eq!(token::base36(&[0], 3), "000");
    assert_eq!(token::base36(&[35], 2), "0z");
    assert_eq!(token::base36(&[1, 0], 3), "074");
    let largest = token::base36(&[0xff; 32], 50);
    assert_eq!(
        largest,
        "6dp5qcb22im238nr3wvp0ic7q99w035jmy2iw7i6n43d37jtof"
    );
}

#[test]
fn secrets_are_compared_as_a_whole() {
    let secret = new_secret();
    assert!(secret.matches(&Secret::new(secret.reveal())));
    assert!(!secret.matches(&new_secret()));
    assert!(!secret.matches(&Secret::new("")));
}

#[test]
fn the_store_encrypts_the_identity() {
    let root = tempfile::tempdir().unwrap();
    let store = Store::new(root.path(), &wharfie_sys::encryption::NodeKey::for_tests()).unwrap();
    assert!(store.identity().unwrap().is_none());
    let made = identity(&ca(), "n1", Role::Manager);
    store.save(&made.credentials).unwrap();
    let again = store.identity().unwrap().unwrap();
    assert_eq!(again.certificate, made.certificate);
    let bytes = std::fs::read(root.path().join("cluster/identity")).unwrap();
    assert!(!bytes.windows(7).any(|part| part == b"PRIVATE"));
    // The copy is used in place of a corrupt file, and restores it.
    std::fs::write(root.path().join("cluster/identity"), &bytes[..10]).unwrap();
    assert_eq!(
        store.identity().unwrap().unwrap().certificate,
        made.certificate
    );
    std::fs::remove_file(root.path().join("cluster/identity.copy")).unwrap();
    assert!(store.identity().unwrap().is_some());
    store.save(&made.credentials).unwrap();

    let first = store.joining_key().unwrap().serialize_pem();
    assert_eq!(store.joining_key().unwrap().serialize_pem(), first);
    store.remove().unwrap();
    assert!(store.identity().unwrap().is_none());
    assert!(store.managers().is_empty());
}

/// Signs a manager's certificate, and checks if a node that trusts another CA accepts it.
#[track_caller]
fn check_accepted(trusted: &CertificateAuthority, signer: &CertificateAuthority, expected: bool) {
    let made = identity(signer, "n1", Role::Manager);
    let chain = certificates(&made.credentials.certificate).unwrap();
    let anchor = certificates(&trusted.certificate).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(anchor[0].clone()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier =
        rustls::client::WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
    let name = server_name(made.node()).unwrap();
    let now = rustls::pki_types::UnixTime::now();
    let verified = rustls::client::danger::ServerCertVerifier::verify_server_cert(
        verifier.build().unwrap().as_ref(),
        &chain[0],
        &chain[1..],
        &name,
        &[],
        now,
    );
    assert_eq!(verified.is_ok(), expected, "{verified:?}");
}

#[test]
fn nodes_that_trust_an_old_ca_accept_its_successors_only() {
    let first = ca();
    let second = cross_sign(&first, ca()).unwrap();
    let third = cross_sign(&second, ca()).unwrap();
    check_accepted(&first, &first, true);
    check_accepted(&first, &second, true);
    check_accepted(&first, &third, true);
    check_accepted(&second, &third, true);
    check_accepted(&third, &third, true);
    check_accepted(&third, &first, false);
    check_accepted(&second, &first, false);
    check_accepted(&first, &ca(), false);
}

#[test]
fn an_imported_ca_must_be_valid() {
    let own = ca();
    let key = own.private_key.reveal();
    let now = SystemTime::now();
    let imported = import_ca(&own.certificate, key, now).unwrap();
    assert_eq!(imported.id, own.id);
    let next = cross_sign(&ca(), imported).unwrap();
    check_accepted(&next, &next, true);

    let check = |certificate: &str, key: &str, now, why: &str| {
        let error = import_ca(certificate, key, now).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    };
    let other = new_key().unwrap().serialize_pem();
    check(
        &own.certificate,
        &other,
        now,
        "does not match the certificate",
    );
    check(&own.certificate, "no key", now, "invalid private key");
    check(
        "no certificate",
        key,
        now,
        "exactly one root CA certificate",
    );
    check(
        &own.certificate,
        key,
        now + 21 * 365 * DAY,
        "has expired or is not valid yet",
    );
    let leaf = identity(&own, "n1", Role::Worker).credentials;
    let leaf_only = leaf
        .certificate
        .split_inclusive("-----END CERTIFICATE-----\n");
    let leaf_only: String = leaf_only.take(1).collect();
    check(&leaf_only, &leaf.private_key, now, "not a CA certificate");
}

#[test]
fn a_certificate_is_outdated_when_another_ca_signs() {
    let (old, new) = (ca(), ca());
    let mut made = identity(&old, "n1", Role::Worker);
    assert_eq!(made.ca, old.id);
    assert!(!made.is_outdated());
    made.credentials.trusted_cas.insert(0, new.certificate);
    assert!(made.is_outdated());
}

#[test]
fn a_handover_is_valid_only_for_the_key_that_it_names() {
    let [old, new, other] = [(); 3].map(|()| new_key().unwrap());
    let request_of = |key| Request::parse(&request(key).unwrap()).unwrap();
    let handover = Request::parse(&handover(&old, &new).unwrap()).unwrap();
    assert_eq!(handover.public_key(), public_key_of(&old));
    assert!(handover.hands_over_to(&request_of(&new)));
    assert!(!handover.hands_over_to(&request_of(&other)));
    assert!(!request_of(&old).hands_over_to(&request_of(&new)));
}
