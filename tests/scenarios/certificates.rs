//! Tests certificates that are validated through DNS, and those of the local authority.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Stdio};

use crate::ingress::Authority;
use crate::support::cluster::Cluster;
use crate::support::{Host, eventually, root};

const SECRET: &str = "dGhlIHNlY3JldCBvZiB0aGUgdGVzdCdzIHpvbmUgMTI=";
const WRONG_SECRET: &str = "YW5vdGhlciBzZWNyZXQsIHdoaWNoIGlzIHdyb25nISE=";

/// The wildcard also matches `_acme-challenge`, and must not be taken for a delegation.
const ZONE: &str = "$ORIGIN example.org.
$TTL 60
@ SOA ns hostmaster 1 60 60 60 1
@ NS ns
ns A 127.0.0.1
* CNAME balancer.example.net.
_acme-challenge.alias CNAME delegated
delegated TXT unrelated
";

/// A provider that publishes a record only some time after it has returned. It fails for one
/// domain, and hangs for another until the file `release` exists.
const HOOK: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
echo "$*" >> calls
change() {
    flock lock sh -c 'k="./knotc -c knot.conf"; $k zone-begin example.org; $k "$@"; $k zone-commit example.org' sh "$@"
}
case "$1 $2" in
"present _acme-challenge.slow."*) until [ -e release ]; do sleep 0.2; done; exit 1 ;;
"present _acme-challenge.broken."*) echo "the account is locked" >&2; exit 1 ;;
present*) (sleep 2; change zone-set example.org "$2" 1 TXT "\"$3\"") >/dev/null 2>&1 & ;;
cleanup*) change zone-unset example.org "$2" TXT "\"$3\"" ;;
esac
"#;

/// Knot DNS with the zone `example.org`, which is also the host's resolver.
struct NameServer(Child);

impl NameServer {
    fn start(host: &Host) -> Self {
        let directory = host.path("knot");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("example.org.zone"), ZONE).unwrap();
        let path = directory.display();
        let config = format!(
            "server:
  rundir: {path}
  listen: 127.0.0.1@53
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
log:
  - target: {path}/log
    any: debug
database:
  storage: {path}
key:
  - id: acme
    algorithm: hmac-sha512
    secret: {SECRET}
acl:
  - id: acme
    key: acme
    action: update
zone:
  - domain: example.org
    storage: {path}
    acl: acme
"
        );
        fs::write(directory.join("knot.conf"), config).unwrap();
        let programs = root().join("target/knot/usr/sbin");
        let link = format!(
            "PATH={}:$PATH; ln -s $(command -v knotd) $(command -v knotc) {path}",
            programs.display()
        );
        let linked = host.shell(&link);
        assert_eq!(
            linked.code, 0,
            "run tests/install.sh for Knot DNS: {linked}"
        );
        let process = host
            .command(&format!("{path}/knotd"))
            .arg("-c")
            .arg(directory.join("knot.conf"))
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let server = Self(process);
        holds_no_challenge(host);
        server
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until the zone's only TXT record is the one that it started with.
#[track_caller]
fn holds_no_challenge(host: &Host) {
    let read = format!(
        "cd {} && ./knotc -c knot.conf zone-read example.org",
        host.path("knot").display()
    );
    eventually("the zone has no challenge", || {
        let zone = host.shell(&read);
        if zone.stdout.matches(" TXT ").count() == 1 && zone.stdout.contains("unrelated") {
            return Ok(());
        }
        let log = fs::read_to_string(host.path("knot/log")).unwrap_or_default();
        Err(format!("{zone}\n{log}"))
    });
}

fn host_with_authority() -> (Host, NameServer, Authority) {
    let host = Host::bare();
    host.resolv_conf("nameserver 127.0.0.1\n");
    let name_server = NameServer::start(&host);
    let authority = Authority::start(&host);
    let root = host.path("root.pem");
    let fetch = format!(
        "curl -sfk https://localhost:15000/roots/0 > {}",
        root.display()
    );
    host.shell(&fetch).succeeds();
    (host, name_server, authority)
}

/// Starts the node with further settings under `acme`.
fn start_with(host: &mut Host, settings: &str) {
    let file = host.path("agent.yaml");
    let text =
        format!("acme: {{directory: 'https://localhost:14000/dir', ca: acme.pem, {settings}}}");
    fs::write(&file, text).unwrap();
    host.options = vec!["--config-file".into(), file.display().to_string()];
    host.start_agent();
}

fn stack(routes: &str) -> String {
    format!(
        "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'mkdir /w; echo page > /w/index.html; exec httpd -f -h /w'
    expose: [80]
    x-wharfie: {{ingress: [{routes}]}}
"
    )
}

/// Waits until a client that trusts the host's `root.pem` gets the page.
#[track_caller]
fn serves(host: &Host, domain: &str) {
    let curl = format!(
        "curl -sSf --max-time 20 --cacert {} --resolve {domain}:443:127.0.0.1 https://{domain}/",
        host.path("root.pem").display()
    );
    eventually(domain, || match host.shell(&curl) {
        ran if ran.stdout == "page\n" => Ok(()),
        ran => Err(format!("{ran}\n{}", host.agent_log())),
    });
}

#[track_caller]
fn why_says(host: &Host, text: &str) {
    eventually(text, || match host.wharfie("-p app why web").to_string() {
        why if why.contains(text) => Ok(()),
        why => Err(format!("{why}\n{}", host.agent_log())),
    });
}

#[track_caller]
fn plain_status_is(host: &Host, domain: &str, status: &str) {
    let curl = format!(
        "curl -s --max-time 20 -o /dev/null -w %{{http_code}} -H 'Host: {domain}' http://127.0.0.1/"
    );
    eventually(domain, || match host.shell(&curl) {
        ran if ran.stdout == status => Ok(()),
        ran => Err(ran.to_string()),
    });
}

#[test]
fn wildcards_get_certificates_through_signed_updates() {
    let (mut host, _name_server, _authority) = host_with_authority();
    start_with(&mut host, "");
    host.import("busybox", "busybox:1.35", &[]);
    let file = stack(
        "{host: example.org, tls: dns-01}, {host: '*.example.org', tls: acme}, {host: alias.example.org, tls: dns-01}",
    );
    host.compose("app", &file, "up -d")
        .fails_with(1)
        .says("no manager has a DNS provider")
        .says("acme.dns");

    host.kill_agent();
    let provider = "dns: {rfc2136: {server: 127.0.0.1, key-name: acme, algorithm: hmac-sha512, secret-file: tsig}}";
    fs::write(host.path("tsig"), WRONG_SECRET).unwrap();
    start_with(&mut host, provider);
    host.compose("app", &file, "up -d").succeeds();
    why_says(
        &host,
        "*.example.org: the name server 127.0.0.1:53 rejected",
    );
    why_says(&host, "BADSIG");
    plain_status_is(&host, "shop.example.org", "308");

    // The corrected key is tried at once.
    host.kill_agent();
    fs::write(host.path("tsig"), format!("{SECRET}\n")).unwrap();
    start_with(&mut host, provider);
    serves(&host, "example.org");
    serves(&host, "shop.example.org");
    // The wildcard covers this name too, so ask for its own certificate.
    eventually("all domains have a certificate", || {
        match host.wharfie("ingress ls") {
            ran if ran.stdout.matches("valid for").count() == 3 => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    holds_no_challenge(&host);
    let log = host.agent_log();
    assert!(
        !log.contains(SECRET) && !log.contains(WRONG_SECRET),
        "{log}"
    );
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_dns_command_that_fails_or_hangs_harms_only_its_domain() {
    let (mut host, _name_server, _authority) = host_with_authority();
    let hook = host.path("knot/hook");
    fs::write(&hook, HOOK).unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
    let provider = "challenge: dns-01, dns: {command: knot/hook, command-timeout: 10m}";
    start_with(&mut host, provider);
    host.import("busybox", "busybox:1.35", &[]);
    let file = stack("{host: broken.example.org, tls: dns-01}, slow.example.org, www.example.org");
    host.compose("app", &file, "up -d").succeeds();
    serves(&host, "www.example.org");
    why_says(
        &host,
        "broken.example.org: the DNS command failed at `present`: the account is locked",
    );
    plain_status_is(&host, "broken.example.org", "308");
    holds_no_challenge(&host);

    let calls = host.path("knot/calls");
    let call = |start: &str| {
        eventually(start, || {
            let calls = fs::read_to_string(&calls).unwrap();
            let line = calls.lines().find(|line| line.starts_with(start));
            line.map(str::to_owned).ok_or_else(|| calls.clone())
        })
    };
    call("cleanup _acme-challenge.broken.example.org. ");
    // The next process removes the record of an interrupted order, although the domain is gone.
    let interrupted = call("present _acme-challenge.slow.example.org. ");
    host.wharfie("-p app down").succeeds();
    host.kill_agent();
    fs::write(host.path("knot/release"), "").unwrap();
    start_with(&mut host, provider);
    call(&interrupted.replacen("present", "cleanup", 1));
    host.leaves_nothing();
}

#[test]
fn the_local_authority_outlives_its_leader() {
    let mut cluster = Cluster::of(1, 1);
    let manager = cluster.host(0);
    manager
        .wharfie("ingress ca")
        .fails_with(1)
        .says("tls: internal");
    let routes = "plain.localhost, {host: app.localhost, tls: internal}";
    manager
        .compose("app", &stack(routes), "up -d --wait")
        .succeeds();
    let root = eventually("the authority exists", || {
        match manager.wharfie("ingress ca") {
            ran if ran.code == 0 => Ok(ran.stdout),
            ran => Err(ran.to_string()),
        }
    });
    assert!(!root.contains("PRIVATE KEY"), "{root}");
    let of_nodes = manager.wharfie("cluster ca").succeeds().stdout;
    assert!(!of_nodes.contains(root.trim()), "{of_nodes}");
    let worker = cluster.host(1);
    fs::write(worker.path("root.pem"), &root).unwrap();
    serves(worker, "app.localhost");
    plain_status_is(worker, "app.localhost", "308");
    plain_status_is(worker, "plain.localhost", "200");

    cluster.kill(0);
    cluster.start(0);
    cluster.wait_until_ready();
    let manager = cluster.host(0);
    let routes = format!("{routes}, {{host: '*.shop.internal', tls: internal}}");
    manager
        .compose("app", &stack(&routes), "up -d --wait")
        .succeeds();
    serves(cluster.host(1), "eu.shop.internal");
    manager
        .wharfie("ingress ls")
        .says("from the local authority");
    manager.wharfie("-p app down").succeeds();
}
