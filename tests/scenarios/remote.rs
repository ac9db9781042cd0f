//! Tests the API from another machine, over TCP with mutual TLS.

use crate::container::leaves_only_the_default_network;
use crate::support::{Host, client_binary, docker};

/// A CA, and a certificate for each side.
pub(crate) const CERTIFICATES: &str = r#"
cd "$1"
request="openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
$request -x509 -subj /CN=ca -keyout ca-key.pem -out ca.pem
for name in server client; do
    $request -subj /CN=$name -keyout $name-key.pem -out $name.csr
    printf 'subjectAltName=IP:127.0.0.1\nextendedKeyUsage=%sAuth\n' $name >$name.ext
    openssl x509 -req -in $name.csr -days 2 -CA ca.pem -CAkey ca-key.pem -CAcreateserial \
        -extfile $name.ext -out $name.pem
done
mkdir client
cp ca.pem client/ca.pem; cp client.pem client/cert.pem; cp client-key.pem client/key.pem
"#;

#[test]
fn clients_with_a_certificate_work_from_other_machines() {
    let mut host = Host::bare();
    let directory = host.path("");
    host.run(
        "sh",
        &["-euc", CERTIFICATES, "sh", &directory.display().to_string()],
    )
    .succeeds();
    let file = |name: &str| host.path(name).display().to_string();
    let tls = [
        "--tlsverify".to_owned(),
        format!("--tlscacert={}", file("ca.pem")),
        format!("--tlscert={}", file("server.pem")),
        format!("--tlskey={}", file("server-key.pem")),
    ];
    host.wharfie("agent --validate -H tcp://127.0.0.1:2376")
        .fails_with(1)
        .says("requires client certificates");
    let other_key = format!("--tlskey={}", file("client-key.pem"));
    let mut invalid = vec!["agent", "--validate", "-H", "tcp://127.0.0.1"];
    invalid.extend(tls[..3].iter().map(String::as_str));
    invalid.push(&other_key);
    host.wharfie_with(&invalid)
        .fails_with(1)
        .says("the certificate and its key cannot be used");
    host.options = vec!["-H".into(), "tcp://127.0.0.1:2376".into()];
    host.options.extend(tls);
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);

    let remote = "WHARFIE_HOST=tcp://127.0.0.1:2376 DOCKER_HOST=tcp://127.0.0.1:2376";
    let with_certificate = format!(
        "{remote} DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH={}",
        host.path("client").display()
    );
    let wharfie = client_binary();
    host.shell(&format!(
        "echo typed | {with_certificate} {wharfie} container run -i --rm busybox:1.35 cat"
    ))
    .succeeds()
    .says("typed");
    host.shell(&format!(
        "{with_certificate} DOCKER_CERT_PATH=/nowhere {wharfie} container ls"
    ))
    .fails_with(1)
    .says("cannot read /nowhere/ca.pem")
    .says("--tlscacert");
    let list = format!("{with_certificate} WHARFIE_HOST=tcp://127.0.0.1 {wharfie} container ls");
    host.shell(&list).succeeds();
    // Without a certificate there is no response at all.
    host.shell(&format!("{remote} {wharfie} container ls"))
        .fails_with(1)
        .says("add --tlsverify");
    host.shell("curl -sk --max-time 5 https://127.0.0.1:2376/_ping")
        .fails_with(56);

    // When the files are renewed one after the other, they briefly do not match.
    host.shell(&format!(
        "cd {} && mv ca.pem renewed.pem && cp client-key.pem server-key.pem",
        directory.display()
    ))
    .succeeds();
    host.shell(&list).succeeds();
    host.shell(&list).succeeds();
    let log = host.agent_log();
    let warning = "cannot load the changed TLS files";
    assert_eq!(log.matches(warning).count(), 1, "{log}");

    let docker = docker::client();
    host.shell(&format!(
        "echo typed | {with_certificate} {docker} run -i --rm busybox:1.35 cat"
    ))
    .succeeds()
    .says("typed");
    leaves_only_the_default_network(&host);
}
