//! Tests a TLS registry whose certificate comes from a private CA.

use std::fs;

use super::{Registry, file_of, log_in, marker, only_anna};
use crate::support::Host;

/// A non-loopback address: on loopback, a registry without certificates would be accessed in
/// plaintext.
const ADDRESS: &str = "192.0.2.10:5443";

/// Creates a host with the address, a CA in the file `ca.crt`, and its own `/etc` to install the CA
/// in.
fn host() -> Host {
    let mut host = Host::bare();
    let script = format!(
        r#"set -eu
cp -a /etc {etc}
rm -rf {etc}/wharfie {etc}/docker
mount --bind {etc} /etc
ip addr add 192.0.2.10/32 dev lo
cd {home}
openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj "/CN=our authority" -keyout ca.key -out ca.crt
openssl req -newkey rsa:2048 -nodes -subj "/CN=registry" -keyout registry.key -out registry.csr
printf 'subjectAltName=IP:192.0.2.10\n' > names
openssl x509 -req -in registry.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 2 -extfile names -out registry.crt"#,
        etc = host.path("etc").display(),
        home = host.path("").display(),
    );
    host.shell(&script).succeeds();
    host.start_agent();
    host
}

fn tls_settings(host: &Host) -> String {
    format!(
        ", tls: {{certificate: {}, key: {}}}",
        host.path("registry.crt").display(),
        host.path("registry.key").display()
    )
}

fn registry(host: &Host, auth: &str, curl: &str) -> Registry {
    let http = tls_settings(host);
    let curl = format!("--cacert {} {curl}", host.path("ca.crt").display());
    Registry::serve(host, &format!("https://{ADDRESS}"), &http, auth, &curl)
}

fn file() -> String {
    file_of(&format!("{ADDRESS}/tools/box:1"))
}

/// Installs the CA in the given directory.
fn trust(host: &Host, folder: &str) {
    let line = format!(
        "mkdir -p {folder}/{ADDRESS} && cp {} {folder}/{ADDRESS}/ca.crt",
        host.path("ca.crt").display()
    );
    host.shell(&line).succeeds();
}

#[test]
fn an_unknown_ca_is_reported_with_a_fix_and_is_trusted_once_installed() {
    let host = host();
    let registry = registry(&host, "", "");
    registry.push(&host, "tools/box", "1", "sealed");
    let ran = host.compose("app", &file(), "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says(ADDRESS)
        .says("is not trusted")
        .says("/etc/wharfie/certs.d/192.0.2.10:5443/ca.crt");
    // This does not need a node restart.
    trust(&host, "/etc/wharfie/certs.d");
    host.compose("app", &file(), "up -d").succeeds();
    assert_eq!(marker(&host), "sealed");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_registry_that_rejects_plain_http_is_reported_with_a_fix() {
    let host = host();
    let _registry = Registry::serve(
        &host,
        "https://127.0.0.1:5443",
        &tls_settings(&host),
        "",
        "",
    );
    let pull = host.wharfie("image pull 127.0.0.1:5443/tools/box:1");
    pull.fails_with(1)
        .says("requires TLS")
        .says("certs.d/127.0.0.1:5443/ca.crt");
}

#[test]
fn a_ca_in_dockers_directory_is_trusted_and_the_login_uses_tls() {
    let host = host();
    let registry = registry(&host, &only_anna(&host), "-u anna:secret");
    registry.push(&host, "tools/box", "1", "closed");
    trust(&host, "/etc/docker/certs.d");
    let ran = host.compose("app", &file(), "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("login");
    log_in(&host, ADDRESS, "anna:wrong");
    let ran = host.compose("app", &file(), "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("denied").never_says("wrong");
    log_in(&host, ADDRESS, "anna:secret");
    host.compose("app", &file(), "up -d").succeeds();
    assert_eq!(marker(&host), "closed");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_system_ca_is_trusted() {
    let mut host = host();
    let registry = registry(&host, "", "");
    registry.push(&host, "tools/box", "1", "sealed");
    // Do what update-ca-certificates(8) would, since not every machine has it.
    let bundle = "/etc/ssl/certs/ca-certificates.crt";
    let line = format!(
        "mkdir -p /etc/ssl/certs && cat {} >> {bundle}",
        host.path("ca.crt").display()
    );
    host.shell(&line).succeeds();
    host.kill_agent();
    host.start_agent();
    host.compose("app", &file(), "up -d").succeeds();
    assert_eq!(marker(&host), "sealed");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_file_that_is_not_a_certificate_is_reported() {
    let host = host();
    let registry = registry(&host, "", "");
    registry.push(&host, "tools/box", "1", "sealed");
    let folder = format!("/etc/wharfie/certs.d/{ADDRESS}");
    host.shell(&format!(
        "mkdir -p {folder} && echo nonsense > {folder}/ca.crt"
    ))
    .succeeds();
    let ran = host.compose("app", &file(), "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says(&format!("{folder}/ca.crt"));
    // A certificate for another name is not trusted either.
    let other = host.path("other.crt");
    let line = format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=other -keyout {0}.key -out {0} && cp {0} {folder}/ca.crt",
        other.display()
    );
    host.shell(&line).succeeds();
    host.compose("app", &file(), "up -d").says("is not trusted");
    assert!(fs::exists(other).unwrap());
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}
