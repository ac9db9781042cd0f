//! People are told about a problem once, and again when it is over.

use std::fs;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use crate::monitoring::receive;
use crate::support::cluster::{Cluster, secs};
use crate::support::{Host, PATIENCE, eventually, try_until};
use crate::swarm::docker;

const WEB: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: COMMAND
    deploy: {update_config: {monitor: 1s, failure_action: rollback}}
";

fn configure(host: &mut Host, settings: &str) {
    let file = host.path("agent.yaml");
    fs::write(&file, settings).unwrap();
    host.options = vec![format!("--config-file={}", file.display())];
}

/// Checks the next request of a webhook with `alerts: json`, so that a duplicate fails the test.
#[track_caller]
fn next_is(requests: &Receiver<String>, status: &str, title: &str) {
    // On a busy machine, a node takes longer to join than these tests' short delay.
    let mut all = std::iter::repeat_with(|| requests.recv_timeout(PATIENCE).expect(title));
    let request = all
        .find(|it| !it.contains("has not connected yet"))
        .unwrap();
    let (_, body) = request.split_once("\r\n\r\n").unwrap();
    let message: serde_json::Value = serde_json::from_str(body).unwrap();
    assert_eq!(message["status"], status, "{body}");
    assert!(
        message["title"].as_str().unwrap().starts_with(title),
        "expected {title}: {body}"
    );
}

#[test]
fn a_failed_update_is_sent_once_across_a_restart_and_again_when_it_is_over() {
    let mut host = Host::bare();
    let settings = "webhooks: [{url: 'http://127.0.0.1:8099/', alerts: json, delay: 1s}]";
    configure(&mut host, settings);
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    let up = |host: &Host, command| host.compose("app", &WEB.replace("COMMAND", command), "up -d");
    up(&host, "sleep 1000").succeeds();
    up(&host, "/missing").fails_with(1);
    let title = "The update of stack app failed";
    host.wharfie("alert ls").succeeds().says(title);

    // A receiver that starts late is still told.
    eventually("the first attempt fails", || {
        let log = host.agent_log();
        (log.contains("cannot send an alert").then_some(())).ok_or(log)
    });
    let requests = receive(host.tcp_listener("127.0.0.1:8099"));
    next_is(&requests, "firing", title);
    assert!(requests.recv_timeout(secs(2)).is_err());
    host.kill_agent();
    host.start_agent();
    assert!(requests.recv_timeout(secs(3)).is_err());
    up(&host, "sleep 2000").succeeds();
    next_is(&requests, "resolved", title);
    host.wharfie("alert ls").succeeds().never_says(title);
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_new_leader_continues_the_alerts_of_the_old_one() {
    let mut cluster = Cluster::hosts(4);
    let requests = receive(cluster.switch().tcp_listener("10.77.0.254:8099"));
    let settings = "webhooks: [{url: 'http://10.77.0.254:8099/', alerts: json, delay: 1s}]";
    for index in 0..4 {
        configure(cluster.host_mut(index), settings);
        cluster.start(index);
    }
    cluster.found(3);
    cluster.kill(3);
    next_is(&requests, "firing", "Node node3 is down");
    assert!(requests.recv_timeout(secs(2)).is_err());

    let leader = cluster.leader().unwrap();
    cluster.kill(leader);
    next_is(&requests, "firing", &format!("Node node{leader} is down"));
    cluster.start(3);
    next_is(&requests, "resolved", "Node node3 is down");
}

#[test]
fn a_test_message_reaches_each_receiver_in_its_format() {
    let mut host = Host::bare();
    let requests = receive(host.tcp_listener("127.0.0.1:8099"));
    let settings = "
webhooks:
  - {url: 'http://:tk_1@127.0.0.1:8099/topic', alerts: ntfy}
  - {url: 'http://127.0.0.1:8099/slack', alerts: slack}
  - {url: 'http://127.0.0.1:8099/discord', alerts: discord}
  - {url: 'http://127.0.0.1:9/hunter2', alerts: json}
";
    configure(&mut host, settings);
    host.start_agent();
    host.wharfie("--dry-run alert test").succeeds();
    let ran = host.wharfie("alert test").fails_with(1);
    ran.says("did not reach 1 webhook").never_says("hunter2");
    let next = |_| requests.recv_timeout(PATIENCE).unwrap();
    let all = [(); 3].map(next).join("\n");
    for expected in [
        "POST /topic?title=This+is+a+test&priority=high&tags=warning ",
        "authorization: Basic OnRrXzE=",
        r#"{"text":":warning: *This is a test*"#,
        "POST /discord?wait=true ",
        r#"{"content":":warning: **This is a test**"#,
    ] {
        assert!(all.contains(expected), "{expected} is missing:\n{all}");
    }
    assert!(requests.try_recv().is_err());
}

#[test]
fn a_full_disk_a_failed_backup_and_an_expiring_certificate_are_sent() {
    let mut host = Host::bare();
    let requests = receive(host.tcp_listener("127.0.0.1:8099"));
    let (data, backups) = (host.path("data"), host.path("backups"));
    let (data, backups) = (data.display(), backups.display());
    let disk = format!("mkdir -p {data} && mount -t tmpfs -o size=24m none {data}");
    host.shell(&disk).succeeds();
    host.shell(&format!("touch {backups}")).succeeds();
    let settings = format!(
        "webhooks: [{{url: 'http://127.0.0.1:8099/', alerts: json, delay: 0s}}]\n\
         backup: {{directory: {backups}, interval: 10s}}"
    );
    configure(&mut host, &settings);
    host.start_agent();
    next_is(&requests, "firing", "The scheduled backup on");
    host.shell(&format!("rm {backups} && mkdir {backups}"))
        .succeeds();

    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    let file = host.project("app", EXPIRED);
    let folder = file.parent().unwrap().display();
    host.shell(&format!(
        "cd {folder} && openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem \
         -subj /CN=app.example.com -addext subjectAltName=DNS:app.example.com -out request.pem \
         && openssl x509 -req -in request.pem -copy_extensions copy -key key.pem -days 0 -out cert.pem"
    ))
    .succeeds();
    next_is(&requests, "resolved", "The scheduled backup on");
    host.compose("app", EXPIRED, "up -d").succeeds();
    next_is(&requests, "firing", "The certificate of app.example.com");
    host.wharfie("-p app down -t0").succeeds();
    next_is(&requests, "resolved", "The certificate of app.example.com");

    host.shell(&format!("cat /dev/zero >{data}/filler"));
    next_is(&requests, "firing", "Node ");
    host.shell(&format!("rm {data}/filler")).succeeds();
    next_is(&requests, "resolved", "Node ");
}

const EXPIRED: &str = "
services:
  web:
    image: busybox:1.35
    command: httpd -f
    x-wharfie:
      ingress: [{host: app.example.com, port: 80, tls: {certificate: cert, key: key}}]
secrets: {cert: {file: cert.pem}, key: {file: key.pem}}
";

/// Waits until `alert ls` has all of these texts, or no alert if there are none. Returns the output.
#[track_caller]
pub(crate) fn alerts(host: &Host, expected: &[&str]) -> String {
    let shown = try_until(Instant::now() + secs(120), || {
        // Some alerts take half a minute, during which other tests need the CPU.
        std::thread::sleep(Duration::from_millis(200));
        let shown = host.wharfie("alert ls").succeeds().stdout;
        let is_right = match expected {
            [] => shown.lines().count() == 1,
            _ => expected.iter().all(|text| shown.contains(text)),
        };
        if is_right { Ok(shown) } else { Err(shown) }
    });
    shown.unwrap_or_else(|shown| panic!("expected {expected:?}:\n{shown}"))
}

const OUTAGES: &str = "
x-app: &app {image: 'busybox:1.35', init: true, command: sleep 1000}
services:
  crashes: {<<: *app, command: sh -c 'sleep 1; exit 3', restart: always}
  exits: {<<: *app, command: sh -c 'sleep 2; exit 4'}
  killed: {<<: *app, deploy: {replicas: 2}}
  local: {<<: *app, command: 'httpd -f -p 127.0.0.1:80', ports: ['8080:80']}
  cut: {<<: *app, command: httpd -f, ports: ['8081:80'], cap_add: [NET_ADMIN]}
  mute: {<<: *app, command: 'nc -ll -p 80 -e true', x-wharfie: {ingress: [{host: mute.test, port: 80}]}}
  migrate: {<<: *app, command: 'true'}
  sleeps:
    <<: *app
    command: httpd -f
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-wharfie:
      ingress: [{host: app.test, port: 80}]
      autoscale: {min: 0, max: 1, scale_down_after: 5s}
";

#[test]
fn a_service_that_is_down_is_an_alert_whatever_the_cause() {
    let host = Host::new();
    // Whether `up` sees the first exits depends on the machine's speed.
    host.compose("app", OUTAGES, "up -d");
    alerts(
        &host,
        &["app_crashes is in a crash loop", "app_exits is down"],
    );
    docker(&host, "kill app-killed-1").succeeds();
    docker(&host, "exec app-cut-1 ip link delete eth0").succeeds();
    let requests = try_until(Instant::now() + secs(120), || {
        host.shell("sleep 1; curl -s --max-time 5 -H 'Host: mute.test' http://127.0.0.1/");
        let shown = host.wharfie("alert ls").succeeds().stdout;
        (shown.contains("requests for mute.test fail").then_some(())).ok_or(shown)
    });
    requests.unwrap();
    let shown = alerts(
        &host,
        &[
            "app_killed has 1 of 2 replicas",
            "app-local-1 does not listen on port 80",
            "app-cut-1 has lost its network interface",
        ],
    );
    assert!(
        !shown.contains("app_migrate") && !shown.contains("app_sleeps"),
        "{shown}"
    );
    host.wharfie("-p app why killed").says("1 of 2 running");

    host.wharfie("-p app stop -t0 crashes exits killed local cut mute")
        .succeeds();
    alerts(&host, &[]);
    let ingress = "$(pgrep -f '^wharfie-ingress' --ns $$ --nslist mnt)";
    host.shell(&format!("kill -STOP {ingress}")).succeeds();
    alerts(&host, &["the HTTP ingress is not responding"]);
    host.shell(&format!("kill -CONT {ingress}")).succeeds();
    host.wharfie("-p app rm -f migrate").succeeds();
    host.shell(
        "curl -s --max-time 60 -o /dev/null -w %{http_code} -H 'Host: app.test' http://127.0.0.1/",
    )
    .says("404");
    host.wharfie("-p app down -t0").succeeds();
}

const DOMAIN: &str = "
services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c 'echo hello >/tmp/index.html && exec httpd -f -h /tmp'
    deploy: {placement: {constraints: [node.role==manager]}}
    x-wharfie: {ingress: [{host: app.test, port: 80}]}
";

#[test]
fn a_firewall_that_denies_by_default_is_reported_with_the_commands_that_open_it() {
    let cluster = Cluster::of(1, 1);
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    worker
        .shell(
            "nft 'table inet own { chain input { type filter hook input priority 0; policy drop; \
             iifname lo accept; ct state established accept; tcp dport { 22, 2377 } accept; }; }'",
        )
        .succeeds();
    manager
        .shell(
            "iptables -A INPUT -i lo -j ACCEPT && iptables -A INPUT -p tcp --dport 2377 -j ACCEPT && \
             iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT && iptables -P INPUT DROP",
        )
        .succeeds();
    let commands = [
        (manager, "iptables -I INPUT -p tcp --dport 80 -j ACCEPT"),
        (worker, "nft insert rule inet own input tcp dport 80 accept"),
        (manager, "iptables -I INPUT -p udp --dport 4789 -j ACCEPT"),
        (
            worker,
            "nft insert rule inet own input udp dport 4789 accept",
        ),
    ];
    let up = || manager.compose("app", DOMAIN, "up -d --wait").succeeds();
    up().says(commands[0].1);
    let shown = alerts(manager, &commands.map(|(_, command)| command));
    assert!(
        shown.contains("app.test") && !shown.contains("port 443"),
        "{shown}"
    );
    for ran in [
        up(),
        manager.wharfie("-p app why web"),
        manager.wharfie("ingress ls"),
    ] {
        ran.says("not reachable through node1").says(commands[1].1);
    }
    manager.wharfie("node ls").says("blocked port");

    for (host, command) in commands {
        host.shell(command).succeeds();
    }
    alerts(manager, &[]);
    for address in [0, 1].map(|index| cluster.address(index)) {
        let request = format!("curl -s --max-time 2 -H 'Host: app.test' http://{address}/");
        eventually("the domain answers", || {
            let ran = cluster.switch().shell(&request);
            (ran.stdout == "hello\n")
                .then_some(())
                .ok_or_else(|| ran.to_string())
        });
    }
    manager.wharfie("-p app down -t0").succeeds();
}
