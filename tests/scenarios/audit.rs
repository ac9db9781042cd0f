//! Checks that the audit log names who did what, holds no secret, and outlives the node that recorded it.

use std::fs;

use serde_json::Value;

use crate::monitoring::receive;
use crate::remote::CERTIFICATES;
use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, binary, eventually};

const STACK: &str = "
services:
  web: {image: 'busybox:1.35', init: true, command: sleep 1000, environment: {KEY: canary-variable}}
";

const SETTINGS: &str = "
ui: {address: '127.0.0.1:8080'}
";

/// Returns the log with one line per entry: `NODE|USER|ORIGIN|ACTION|TARGET|RESULT`.
fn entries(host: &Host) -> String {
    let describe = |line: &str| {
        let entry: Value = serde_json::from_str(line).unwrap();
        let fields = ["node", "user", "origin", "action", "target", "result"];
        let values = fields.map(|field| entry[field].as_str().unwrap().to_owned());
        values.join("|") + "\n"
    };
    let listed = host.wharfie("audit --format json").stdout;
    listed.lines().map(describe).collect()
}

#[track_caller]
fn wait_for(host: &Host, expected: &[&str]) {
    eventually("the entries are in the audit log", || {
        let log = entries(host);
        match expected.iter().find(|entry| !log.contains(**entry)) {
            Some(missing) => Err(format!("no `{missing}` in\n{log}")),
            None => Ok(()),
        }
    });
}

#[test]
fn changes_logins_and_refusals_are_recorded_without_secrets() {
    let mut host = Host::bare();
    let file = |name: &str| host.path(name).display().to_string();
    let (top, socket) = (file(""), file("run/wharfie.sock"));
    host.run("sh", &["-euc", CERTIFICATES, "sh", &top])
        .succeeds();
    fs::write(host.path("agent.yaml"), SETTINGS).unwrap();
    let options = format!(
        "--config-file {top}/agent.yaml -H tcp://127.0.0.1:2376 --tlsverify --tlscacert={top}/ca.pem \
         --tlscert={top}/server.pem --tlskey={top}/server-key.pem"
    );
    host.options = options.split(' ').map(str::to_owned).collect();
    host.start_agent();
    host.import("busybox", "busybox:1.35", &[]);
    let wharfie = binary();

    host.compose("app", STACK, "up -d").succeeds();
    host.shell(&format!(
        "SSH_CONNECTION='203.0.113.7 1 203.0.113.1 22' {wharfie} container exec -e A=canary-env app-web-1 echo canary-argument"
    ))
    .succeeds();
    host.shell(&format!("echo canary-data | {wharfie} secret create key -"))
        .succeeds();
    host.wharfie("volume rm absent").fails_with(1);
    let dockerfile = "FROM busybox:1.35\nARG KEY\nRUN false\n";
    fs::create_dir(host.path("context")).unwrap();
    fs::write(host.path("context/Dockerfile"), dockerfile).unwrap();
    host.wharfie(&format!(
        "image build --build-arg KEY=canary-build {top}/context"
    ))
    .fails_with(1);

    // Neither a certificate nor the socket lets a client choose its name.
    let curl = "curl -s --max-time 10 -H 'wharfie-user: bob' -H 'wharfie-origin: elsewhere'";
    let tls = format!("--cacert {top}/ca.pem --cert {top}/client.pem --key {top}/client-key.pem");
    host.shell(&format!(
        "{curl} {tls} -d '{{\"Name\": \"one\"}}' https://127.0.0.1:2376/volumes/create
         {curl} --unix-socket {socket} -X DELETE http://node/volumes/one?key=canary-query
         {curl} -k https://127.0.0.1:2376/_ping"
    ));

    let token = host.wharfie("token create ann").succeeds().stdout;
    let (token, web) = (token.trim(), "http://127.0.0.1:8080");
    eventually("the web UI is served", || host.get(&format!("{web}/ui")));
    host.shell(&format!(
        "{curl} -d '{{\"token\": \"canary-guess\"}}' {web}/ui/session
         {curl} -d '{{\"token\": \"{token}\"}}' {web}/ui/session
         {curl} -H 'Authorization: Bearer {token}' -X DELETE {web}/volumes/two
         {curl} -X POST '{web}/containers/flood[1-500]/stop'"
    ));

    let expected = [
        "|stack.deploy|app|succeeded",
        "root|ssh 203.0.113.7|container.exec|app-web-1|succeeded",
        "|secret.create|key|succeeded",
        "|volume.delete|absent|failed",
        "|image.build||failed",
        "|certificate client|tls 127.0.0.1|volume.create|one|succeeded",
        "|volume.delete|one|succeeded",
        "|anonymous|tls 127.0.0.1|api.connect||refused",
        "|token.create|ann|succeeded",
        "|anonymous|web 127.0.0.1|ui.login||refused",
        "|token ann|web 127.0.0.1|ui.login||succeeded",
        "|token ann|web 127.0.0.1|volume.delete|two|refused",
    ];
    wait_for(&host, &expected);
    assert_eq!(entries(&host).matches("|flood").count(), 29);
    let table = host.wharfie("audit").succeeds().says("program=echo");
    table.never_says("bob").never_says("elsewhere");
    let files = host.shell(&format!("cat {top}/data/audit/*/*/*"));
    files.says("ann").never_says("canary").never_says(token);

    host.kill_agent();
    host.start_agent();
    wait_for(&host, &expected);
    host.wharfie("-p app down -t 0").succeeds();
}

#[test]
fn every_manager_has_the_entries_of_nodes_that_are_gone() {
    let mut cluster = Cluster::without_images(3, 1);
    let (worker, address) = (cluster.host(3), cluster.address(3));
    worker.wharfie("volume create data").fails_with(1);
    let own = worker.wharfie("audit").succeeds().says("is a worker");
    own.says("cluster.join").never_says("cluster.init");
    let leader = cluster.leader().unwrap();
    let (survivor, absent) = ((leader + 1) % 3, (leader + 2) % 3);

    // One manager misses an entry, and later gets it from a manager that did not record it.
    cluster.kill(absent);
    let created = cluster.host(leader).wharfie("token create ann");
    created.succeeds();
    let joined = format!("|worker token|cluster {address}|node.join|node3|succeeded");
    let expected = [
        joined.as_str(),
        "|cluster.init||succeeded",
        "|volume.create|data|failed",
        "|token.create|ann|succeeded",
    ];
    wait_for(cluster.host(survivor), &expected);
    cluster.kill(3);
    cluster.kill(leader);
    cluster.start(absent);
    wait_for(cluster.host(absent), &expected);
    cluster.within(secs(10), "both managers show the same log", || {
        let logs = [survivor, absent].map(|node| entries(cluster.host(node)));
        (logs[0] == logs[1]).then_some(()).ok_or(logs.join("\n"))
    });
    let log = entries(cluster.host(absent));
    assert_eq!(log.matches("|token.create|").count(), 1, "{log}");
}

#[test]
fn a_webhook_gets_each_entry_across_an_outage_and_a_restart() {
    let mut host = Host::bare();
    let settings = host.path("agent.yaml");
    let webhook = "webhooks: [{url: 'http://127.0.0.1:8099', audit: true}]";
    fs::write(&settings, webhook).unwrap();
    host.options = vec!["--config-file".to_owned(), settings.display().to_string()];
    host.start_agent();
    host.wharfie("volume create before").succeeds();
    wait_for(&host, &["|volume.create|before|"]);
    host.kill_agent();
    host.start_agent();

    let request_rx = receive(host.tcp_listener("127.0.0.1:8099"));
    let next_target = || {
        let request = request_rx.recv_timeout(secs(30)).unwrap();
        let (_, body) = request.split_once("\r\n\r\n").unwrap();
        let entry: Value = serde_json::from_str(body).unwrap();
        entry["target"].as_str().unwrap().to_owned()
    };
    assert_eq!(next_target(), "before");
    // The position of an entry is saved before the next one is sent.
    host.wharfie("volume create between").succeeds();
    assert_eq!(next_target(), "between");
    host.kill_agent();
    host.start_agent();
    host.wharfie("volume create after").succeeds();
    let mut targets = std::iter::repeat_with(next_target).take(2);
    assert_eq!(targets.find(|it| it != "between").unwrap(), "after");
}
