//! Tests canaries that get a share of the requests, and are judged by them.

use std::collections::{BTreeMap, BTreeSet};

use crate::support::cluster::Cluster;
use crate::support::requests::{Requests, request};
use crate::support::{Host, eventually};

/// Returns a file whose server answers with this status and its version. nginx closes the
/// connection for the status 444.
fn file(version: &str, status: u16, canary: &str) -> String {
    let text = if status == 444 { "" } else { version };
    format!(
        r#"
services:
  web:
    image: nginx
    command:
      - sh
      - -c
      - |
        echo 'server {{ return {status} {text}; }}' > /etc/nginx/conf.d/default.conf
        exec nginx -g 'daemon off;'
    ports: ['8080:80']
    deploy: {{replicas: 2}}
    x-wharfie:
      ingress: [{{host: app.test, port: 80}}]
      canary: {{{canary}}}
"#
    )
}

/// Sends 40 requests, and counts the answers: `20 × 200 v1, 20 × 200 v2`.
fn answers(host: &Host, port: u16, header: &'static str) -> String {
    host.inside(move || {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for _ in 0..40 {
            let outcome = request(
                ([127, 0, 0, 1], port).into(),
                &format!("Host: app.test\r\n{header}"),
            );
            *counts.entry(outcome.answer).or_default() += 1;
        }
        let counts = counts
            .iter()
            .map(|(text, count)| format!("{count} × {text}"));
        counts.collect::<Vec<_>>().join(", ")
    })
}

/// Sends 100 requests a second to the ingress.
fn visit(host: &Host) -> Requests {
    Requests::start(host.pid(), "127.0.0.1:80", "app.test", 100)
}

/// Returns the different answers that the requests got, other than those of a working `v1`.
fn other_answers(requests: Requests) -> Vec<String> {
    let answers = BTreeSet::from_iter(requests.stop().into_iter().map(|it| it.answer));
    answers.into_iter().filter(|it| it != "200 v1").collect()
}

#[test]
fn a_bad_version_is_rolled_back_and_a_good_one_is_promoted_in_steps() {
    let mut host = Host::new();
    host.import("nginx", "nginx", &[]);
    let canary = "traffic: 10%, promote_after: 5m";
    host.compose("app", &file("v1", 200, canary), "up -d --wait")
        .succeeds();
    let client = visit(&host);
    host.compose(
        "app",
        &file("v2", 500, canary),
        "up -d --wait --wait-timeout 90",
    )
    .fails_with(1)
    .says("the canary's error rate is above 1% (new version: ")
    .says("100% errors");
    assert_eq!(other_answers(client), ["500 v2"]);
    assert_eq!(answers(&host, 80, ""), "40 × 200 v1");

    let canary = "traffic: [0%, 25%], max_error_rate: 20%, header: 'X-Canary: yes', cookie: a=b";
    host.compose("app", &file("v3", 200, canary), "up -d")
        .succeeds()
        .says("gets 0% of the requests")
        .says("raises its share to 25%");
    let expect = |host: &Host, port: u16, header: &'static str, expected: &str| {
        eventually(expected, || match answers(host, port, header) {
            seen if seen == expected => Ok(()),
            seen => Err(seen),
        });
    };
    expect(&host, 80, "X-Canary: yes\r\n", "40 × 200 v3");
    assert_eq!(answers(&host, 80, "Cookie: c=d; a=b\r\n"), "40 × 200 v3");
    assert_eq!(answers(&host, 80, ""), "40 × 200 v1");
    host.wharfie("-p app rollout promote").succeeds();
    expect(&host, 80, "", "30 × 200 v1, 10 × 200 v3");
    assert_eq!(answers(&host, 8080, ""), "40 × 200 v1");

    host.kill_agent();
    let client = visit(&host);
    host.start_agent();
    let canary = format!("{canary}, promote_after: 1s");
    host.compose(
        "app",
        &file("v3", 200, &canary),
        "up -d --wait --wait-timeout 90",
    )
    .succeeds();
    assert_eq!(other_answers(client), ["200 v3"]);
    assert_eq!(answers(&host, 8080, ""), "40 × 200 v3");
    host.wharfie("-p app rollout history")
        .says("failed: web: the canary's error rate")
        .says("web was promoted automatically at 25% of the requests (new version: ");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_canary_that_drops_connections_is_found_although_no_client_notices() {
    let cluster = Cluster::of(1, 1);
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    manager.import("nginx", "nginx", &[]);
    let canary = "traffic: 10%, promote_after: 5m";
    manager
        .compose("app", &file("v1", 200, canary), "up -d --wait")
        .succeeds();
    eventually("the worker serves the domain", || {
        let seen = answers(worker, 80, "");
        (seen == "40 × 200 v1").then_some(()).ok_or(seen)
    });
    let client = visit(worker);
    manager
        .compose(
            "app",
            &file("v2", 444, canary),
            "up -d --wait --wait-timeout 90",
        )
        .fails_with(1)
        .says("100% errors");
    assert_eq!(other_answers(client), [""; 0]);

    let stats = manager.wharfie("-p app stats --routes --no-stream --format json");
    let row: serde_json::Value = serde_json::from_str(&stats.succeeds().stdout).unwrap();
    assert_eq!([&row["Route"], &row["Service"]], ["app.test", "web"]);
    assert!(row["Requests"].as_str().unwrap().parse::<u64>().unwrap() > 40);
    manager.wharfie("-p app down -t0").succeeds();
    for host in [manager, worker] {
        host.leaves_nothing();
    }
}
