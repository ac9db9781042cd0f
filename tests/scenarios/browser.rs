//! Uses the web UI of a real cluster in Chromium. The steps in the browser are in `browser/`.

use std::fs;

use crate::sources::Origin;
use crate::support::cluster::Cluster;
use crate::support::storage::Storage;
use crate::support::{Host, Ran, binary, eventually, root};

const SHOP: &str = include_str!("browser/shop.yaml");

/// Returns three managers that serve the web UI and run the shop, and a token.
fn shop(storage: &Storage) -> (Cluster, String) {
    let mut cluster = Cluster::hosts(3);
    for index in 0..3 {
        let address = cluster.address(index);
        let host = cluster.host_mut(index);
        let folder = host.path("").display().to_string();
        host.shell(&format!(
            "cd {folder} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
             -subj /CN={address} -keyout key.pem -out cert.pem"
        ))
        .succeeds();
        let settings = format!(
            "ui: {{address: '{address}:8443', hosts: ['{address}'], tlscert: cert.pem, tlskey: key.pem}}"
        );
        let file = host.path("agent.yaml");
        fs::write(&file, settings).unwrap();
        host.options = vec![format!("--config-file={}", file.display())];
        host.start_agent();
    }
    cluster.found(3);
    let host = cluster.host(0);
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    storage.set_repository(host).succeeds();
    let up = host.compose("shop", SHOP, "up -d --wait").succeeds();
    let last = "web is at http://shop.localhost/\n";
    assert!(up.stderr.ends_with(last), "{up}");
    eventually("the volume has a backup", || {
        let ran = host.wharfie("volume ls");
        (ran.stdout.contains(" ago").then_some(())).ok_or_else(|| ran.to_string())
    });
    let token = host.wharfie("token create ann").succeeds().stdout;
    (cluster, token.trim().to_owned())
}

/// Runs a script of `browser/` on a host.
fn browse(host: &Host, script: &str, arguments: &str) -> Ran {
    let tests = root().join("tests");
    let tests = tests.display();
    host.shell(&format!(
        "PYTHONPATH={tests}/peers/support python3 -B {tests}/scenarios/browser/{script} {arguments}"
    ))
}

#[test]
#[expect(clippy::print_stderr, reason = "the test says that it is skipped")]
fn the_web_ui_shows_where_an_application_is() {
    if Host::bare().shell("command -v chromium").code != 0 {
        eprintln!("skipped: chromium is not installed");
        return;
    }
    let storage = Storage::new();
    let (cluster, token) = shop(&storage);
    let manager = cluster.host(0).agent_pid();
    let arguments = format!("https://10.77.0.1:8443 {token} {manager}");
    browse(cluster.host(1), "check.py", &arguments).succeeds();
}

#[test]
#[expect(clippy::print_stderr, reason = "the test says that it is skipped")]
fn the_web_ui_tells_the_story_of_a_deployment() {
    let host = Host::new();
    if host.shell("command -v chromium").code != 0 {
        eprintln!("skipped: chromium is not installed");
        return;
    }
    let origin = Origin::on(&host);
    origin.push_version("one");
    let commit = origin.push(&[(
        "Dockerfile",
        "FROM busybox:1.35\nRUN mkdir /www && echo built $((6*7))\n",
    )]);
    let add = "source add app git://127.0.0.1/app.git --allow image=busybox --interval 0";
    host.wharfie(add).succeeds();
    origin.push(&[(
        "Dockerfile",
        "FROM busybox:1.35\nRUN echo oops $((6*7)) && false\n",
    )]);
    host.wharfie("source sync app").fails_with(1);
    host.wharfie("cluster init --advertise-addr 127.0.0.1")
        .succeeds();
    host.wharfie("cluster update --ui-domain wharfie.localhost")
        .succeeds();
    eventually("the web UI answers", || {
        let ran = host.shell("curl -skf https://wharfie.localhost/ui");
        (ran.code == 0).then_some(()).ok_or(ran.to_string())
    });
    let token = host
        .wharfie("token create --read-only ann")
        .succeeds()
        .stdout;
    let arguments = format!("https://wharfie.localhost {} {commit}", token.trim());
    browse(&host, "deployments.py", &arguments).succeeds();
    host.wharfie("source rm app").succeeds();
    host.wharfie("-p app down").succeeds();
    host.shell(&format!("{} cluster update --ui-domain ''", binary()))
        .succeeds();
}

#[test]
#[ignore = "changes the documentation: run docs/images/renew.sh"]
fn take_the_screenshots() {
    let folder = std::env::var("WHARFIE_SCREENSHOTS").expect("a folder for the screenshots");
    let storage = Storage::new();
    let (cluster, token) = shop(&storage);
    let host = cluster.host(0);
    host.import("nginx", "nginx:1.22", &[]);
    host.import("python", "python:3.11", &[]);
    let blog = include_str!("browser/blog.yaml");
    host.compose("blog", blog, "up -d --wait").succeeds();
    let arguments = format!("https://10.77.0.1:8443 {token} {folder}");
    browse(host, "screenshots.py", &arguments).succeeds();
}
