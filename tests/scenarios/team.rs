//! One stack has several deployers: laptops, a CI job and a Git source.

mod turns;

use std::fs;

use crate::contexts::Laptop;
use crate::monitoring::receive;
use crate::support::cluster::Cluster;
use crate::support::storage::Server;
use crate::support::{Host, PATIENCE, eventually};

/// Commits all changes of a checkout.
pub(crate) const COMMIT: &str =
    "git add -A && git -c user.name=A -c user.email=a@example.com commit -q -m change";

/// Gives the web UI a domain, and returns a command that runs `wharfie` with a new token on the laptop.
fn job(laptop: &Laptop<'_>, options: &str) -> String {
    let set_up = "wharfie --context prod cluster update --ui-domain wharfie.internal \
                  && echo 10.77.0.1 wharfie.internal >~/hosts && mount --bind ~/hosts /etc/hosts";
    laptop.run(set_up).succeeds();
    eventually("the web UI answers", || {
        let ran = laptop.run(
            "wharfie --context prod ingress ca >~/ca.pem && curl -sf --cacert ~/ca.pem https://wharfie.internal/ui",
        );
        (ran.code == 0).then_some(()).ok_or(ran.to_string())
    });
    let created = laptop.run(&format!("wharfie --context prod token create {options}"));
    let token = created.succeeds().stdout;
    format!(
        "env WHARFIE_TOKEN={} wharfie -H https://wharfie.internal --tlscacert ~/ca.pem",
        token.trim()
    )
}

#[test]
fn variables_live_in_the_cluster_and_mistakes_need_consent() {
    const STACK: &str = "
x-wharfie: {context: prod}
services:
  web:
    image: busybox:1.35
    init: true
    command: [sh, -c, 'exec sleep 1000', 'db://app:${PASSWORD:?}@db']
    env_file: untracked.env
    volumes: ['data:/data']
    x-wharfie: {min_healthy: 0s}
volumes: {data: {}}";
    let cluster = Cluster::of(1, 0);
    let laptop = Laptop::of(&cluster);
    laptop.write("compose.yaml", STACK);
    laptop.write(
        "compose.override.yaml",
        "services: {web: {ports: ['5432:80']}}",
    );
    laptop.write(".gitignore", "*.env");
    let start = format!("git init -q && git config user.email ann@example.com && {COMMIT}");
    laptop.run(&start).succeeds();
    let run = |words: &str| laptop.run(&format!("wharfie {words}"));
    let password = || run("exec -T web sh -c 'echo $PASSWORD'").succeeds().stdout;
    run("up -d").fails_with(1).says("PASSWORD");

    laptop.write(".env", "PASSWORD=of-a-laptop");
    run("env set PASSWORD=first-value").succeeds();
    assert_eq!(run("env ls").stdout, "PASSWORD\n");
    (run("up -d").succeeds())
        .says("compose.override.yaml, which was found automatically")
        .says("Using the cluster's variables for untracked.env")
        .says("Open to every address: 5432/tcp (web)");
    assert_eq!(password(), "first-value\n");
    for line in [
        "PASSWORD=other wharfie up -d",
        "wharfie --env-file .env up -d",
        "PASSWORD=other wharfie plan --out ../plan",
    ] {
        let refused = laptop.run(line).fails_with(1);
        refused.says("overrides the cluster's value of PASSWORD");
    }
    (laptop.run("PASSWORD=other wharfie plan --yes --out ../plan")).succeeds();
    run("env import .env").fails_with(1).says("--yes");

    run("env set PASSWORD=second-value").succeeds();
    assert_eq!(password(), "first-value\n");
    run("plan").says("PASSWORD").never_says("-value");
    laptop.write("notes", "not committed");
    laptop.write("untracked.env", "MINE=1");
    (run("up -d --wait").succeeds()).says("only your untracked.env has MINE");
    assert_eq!(password(), "second-value\n");
    (run("rollout history").never_says("-value"))
        .says("ann@example.com as root@")
        .says("with uncommitted changes");
    run("rollback").succeeds();
    assert_eq!(password(), "first-value\n");

    let reader = job(&laptop, "--read-only grafana");
    for words in ["container inspect app-web-1", "container ls --no-trunc"] {
        let shown = laptop.run(&format!("{reader} {words}")).succeeds();
        shown.says("db://app:***@db").never_says("-value");
    }
    laptop
        .run(&format!("cd / && {reader} -p app env ls"))
        .fails_with(1);

    let older =
        format!("{COMMIT} && wharfie up -d --wait && git checkout -q HEAD~ && wharfie up -d");
    laptop
        .run(&older)
        .fails_with(1)
        .says("is older than commit");
    let diverged = format!(
        "touch other && {COMMIT} && git config user.email bob@example.com && wharfie up -d"
    );
    laptop
        .run(&diverged)
        .fails_with(1)
        .says("do not descend from commit");
    run("down -v").fails_with(1).says("--yes");
    for words in [
        "up -d -V",
        "volume rm app_data",
        "container rm -v app-web-1",
    ] {
        let refused = run(&format!("--context prod {words}"));
        refused.fails_with(1).says("this deletes");
    }
    assert_eq!(password(), "second-value\n");
    run("down -v --yes").succeeds();
    run("context rename prod live").succeeds();
    run("context ls").says("live").never_says("prod");
}

#[test]
fn a_plain_up_deploys_no_build_that_nobody_meant() {
    const STACK: &str = "
x-wharfie: {context: prod}
services:
  web:
    image: shop
    build: {context: ., args: {FLAVOR: $FLAVOR}}
    init: true
    command: [sleep, '1000', '${PAUSE:-1}']
    x-wharfie: {min_healthy: 0s}";
    let cluster = Cluster::of(1, 0);
    let laptop = Laptop::of(&cluster);
    laptop.write("compose.yaml", STACK);
    laptop.write(
        "Dockerfile",
        "FROM busybox:1.35\nARG FLAVOR\nCOPY version /",
    );
    laptop.write("version", "committed");
    laptop.run(&format!("git init -q && {COMMIT}")).succeeds();
    let run = |words: &str| laptop.run(&format!("wharfie {words}"));
    run("env set FLAVOR=plain PAUSE=1").succeeds();
    run("up -d --build").succeeds();
    for words in ["build", "plan --build"] {
        let refused = laptop.run(&format!("FLAVOR=other wharfie {words}"));
        (refused.fails_with(1)).says("overrides the cluster's value of FLAVOR");
    }
    let planned = laptop.run("PAUSE=1234567 wharfie plan").succeeds();
    planned.says("***").never_says("1234567");
    laptop.run("PAUSE=2 wharfie build").succeeds();
    // Changes that were discarded afterwards, and a build for another stack under the same name.
    for build in [
        "echo discarded >version && wharfie build && git checkout -q version",
        "echo staged >version && wharfie -p staging build",
    ] {
        laptop.run(build).succeeds();
        run("up -d").fails_with(1).says("--build");
    }
    assert_eq!(run("exec -T web cat /version").stdout, "committed\n");
    run("down").succeeds();
}

#[test]
fn both_authors_are_told_when_a_deployment_is_superseded() {
    const STACK: &str = "
x-wharfie: {context: prod}
services:
  web:
    image: busybox:1.35
    init: true
    command: sleep 1000
    healthcheck: {test: [CMD, $CHECK], start_period: 5m, start_interval: 200ms}";
    let cluster = Cluster::of(1, 0);
    let laptop = Laptop::of(&cluster);
    laptop.write("compose.yaml", STACK);
    let up = |author: &str, check: &str| {
        let up = format!("git config user.email {author} && CHECK={check} wharfie up -d --wait");
        laptop.run(&up)
    };
    laptop.run("git init -q").succeeds();
    std::thread::scope(|scope| {
        let first = scope.spawn(|| up("ann@example.com", "false"));
        eventually("the first deployment has begun", || {
            let ran = cluster.host(0).wharfie("-p app ps -q");
            (!ran.stdout.is_empty())
                .then_some(())
                .ok_or(ran.to_string())
        });
        let second = up("bob@example.com", "true").succeeds();
        second.says("this supersedes").says("ann@example.com");
        let first = first.join().unwrap();
        first.fails_with(1).says("deployment 2 by bob@example.com");
    });
    cluster.host(0).wharfie("-p app down").succeeds();
}

#[test]
fn a_token_stays_on_the_workers_and_within_its_quota() {
    const STACK: &str = "
services:
  web:
    build: .
    init: true
    command: sleep 1000
    mem_limit: ${MEMORY:-64m}
    cpus: ${CPUS:-0.5}
    deploy: {replicas: '${REPLICAS:-2}', placement: {constraints: ['node.hostname != ${NOT:-none}']}}";
    let cluster = Cluster::of(1, 1);
    let laptop = Laptop::of(&cluster);
    laptop.write("compose.yaml", STACK);
    // The server tells the build from which node it has come.
    let dockerfile = "FROM busybox:1.35\nRUN wget -qO /from http://10.77.0.254:8098/cgi-bin/from";
    laptop.write("Dockerfile", dockerfile);
    laptop.write("../www/cgi-bin/from", "#!/bin/sh\necho; echo $REMOTE_ADDR");
    laptop.run("chmod +x ../www/cgi-bin/from").succeeds();
    let www = cluster.switch().path("work/www");
    let httpd = format!("busybox httpd -f -p 10.77.0.254:8098 -h {}", www.display());
    let _server = Server::start(cluster.switch(), &httpd);
    let grants = "--allow image=busybox --allow memory=128m --allow cpus=1 --allow replicas=3";
    let job = job(&laptop, &format!("ci --stack app {grants}"));
    for (variables, reason) in [
        ("MEMORY=65m", "130m of memory, with a quota of 128m"),
        ("MEMORY=0", "without a limit for memory"),
        ("CPUS=0.75", "1.5 of CPUs, with a quota of 1"),
        ("MEMORY=16m CPUS=0.25 REPLICAS=4", "--allow replicas=4"),
        ("NOT=node1", "--allow node=node0"),
    ] {
        let refused = laptop.run(&format!("{variables} {job} up -d"));
        refused.fails_with(1).says(reason);
    }
    let host = cluster.host(0);
    host.wharfie("ls").succeeds().never_says("app");

    laptop.run(&format!("{job} up -d --wait")).succeeds();
    let nodes = host.wharfie("-p app ps --format {{.Node}}").stdout;
    assert_eq!(nodes, "node1\nnode1\n");
    host.exec("app", "web", "cat /from")
        .says(&cluster.address(1));
    // A worker never has the key of the web UI's domain.
    let through_worker = "curl -sf --cacert ~/ca.pem --resolve wharfie.internal:443:10.77.0.2 https://wharfie.internal/ui";
    assert_ne!(laptop.run(through_worker).code, 0);

    let alerts = receive(cluster.switch().tcp_listener("10.77.0.254:8099"));
    let add = "cluster update --alert-add json=http://10.77.0.254:8099/hush";
    host.wharfie(add).succeeds();
    host.wharfie("alert test").succeeds().never_says("hush");
    assert!(alerts.recv_timeout(PATIENCE).unwrap().contains("/hush"));
    let remove = "cluster update --alert-rm 10.77.0.254:8099";
    host.wharfie(remove).succeeds();
    host.wharfie(remove).fails_with(1).says("no alert receiver");
}

#[test]
fn an_external_secret_is_replaced_while_it_is_in_use() {
    const STACK: &str = "
services:
  web: {image: 'busybox:1.35', init: true, command: sleep 1000, secrets: [key], x-wharfie: {min_healthy: 0s}}
  other: {image: 'busybox:1.35', init: true, command: sleep 1000}
secrets: {key: {external: true}}";
    let host = Host::new();
    let create = |options: &str, content: &str| {
        let file = host.path("key");
        fs::write(&file, content).unwrap();
        host.wharfie(&format!("secret create {options}key {}", file.display()))
    };
    create("", "one").succeeds();
    host.compose("app", STACK, "up -d").succeeds();
    let other = host.wharfie("-p app ps -q other").stdout;
    create("", "two").fails_with(1);
    create("--replace ", "two").succeeds().says("Updating web");
    assert_eq!(
        host.exec("app", "web", "cat /run/secrets/key").stdout,
        "two"
    );
    assert_eq!(host.wharfie("-p app ps -q other").stdout, other);
    host.compose("app", STACK, "plan").says("Nothing to do");
    (host.wharfie("-p app rollback").fails_with(1)).says("an external secret");
    host.wharfie("-p app down").succeeds();
    host.wharfie("secret rm key").succeeds();
    assert_eq!(host.wharfie("secret ls -q").stdout, "");
}
