//! Checks that old containers stay reachable when an update changes their ports, domains or
//! networks, even if the update fails.

use crate::support::cluster::Cluster;
use crate::support::load::Load;
use crate::support::{Host, Ran, eventually};

/// The first command of a version.
const WORKS: &str = "true";
const FAILS: &str = "exit 1";
const STILL_SERVING: &str = "still serving";

fn web(start: &str, published: u16, target: u16, name: &str) -> String {
    format!(
        "services:
  web:
    image: busybox:1.35
    init: true
    command: sh -c '{start}; mkdir /w; echo {target} >/w/index.html; sleep 0.5; exec httpd -f -p {target} -h /w'
    healthcheck: {{test: 'wget -qO /dev/null 127.0.0.1:{target}', interval: 1s, start_interval: 200ms, start_period: 30s}}
    deploy: {{replicas: 3, update_config: {{order: start-first, parallelism: 1, monitor: 500ms}}}}
    ports: ['{published}:{target}']
    x-wharfie: {{ingress: [{{host: {name}, port: {target}}}]}}
"
    )
}

/// `expected` is empty for a request that fails.
#[track_caller]
fn answers(host: &Host, request: &str, expected: &str) {
    eventually(request, || {
        let ran = host.shell(&format!("curl -sf -m 2 {request}"));
        (ran.stdout.trim() == expected)
            .then_some(())
            .ok_or_else(|| ran.to_string())
    });
}

#[test]
fn an_update_of_the_container_port_loses_no_request() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let up = |file: &str| host.compose("app", file, "up -d --wait");
    up(&web(WORKS, 8091, 80, "app.test")).succeeds();
    answers(host, "127.0.0.1:8091", "80");
    let mut load = Load::new();
    load.ask(host, "127.0.0.1:8091", 2);
    up(&web(FAILS, 8091, 8080, "app.test"))
        .fails_with(1)
        .says(STILL_SERVING);
    answers(host, "-H Host:app.test 127.0.0.1", "80");
    up(&web(WORKS, 8091, 8080, "app.test")).succeeds();
    let result = load.take();
    load.stop();
    assert!(
        result.requests > 0 && result.lost.is_empty(),
        "{:?}",
        result.lost.len()
    );
    // No rule redirects the last address: a proxy forwards it.
    for request in ["127.0.0.1:8091", "-H Host:app.test 127.0.0.1", "[::1]:8091"] {
        answers(host, request, "8080");
    }
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn old_containers_keep_their_host_port_and_name_until_another_service_takes_them() {
    let host = Host::new();
    let up = |project: &str, file: &str| host.compose(project, file, "up -d --wait");
    let old = ["127.0.0.1:8091", "-H Host:old.test 127.0.0.1"];
    let all_answer = |expected| old.map(|request| answers(&host, request, expected));
    up("app", &web(WORKS, 8091, 80, "old.test")).succeeds();
    up("app", &web(FAILS, 8091, 80, "new.test")).fails_with(1);
    answers(&host, "-H Host:new.test 127.0.0.1", "");
    up("app", &web(FAILS, 8092, 81, "new.test"))
        .fails_with(1)
        .says(STILL_SERVING);
    all_answer("80");
    host.wharfie("ingress ls").says("old.test");
    up("other", &web(WORKS, 8091, 82, "old.test")).succeeds();
    all_answer("82");
    host.wharfie("-p other down -t0").succeeds();
    all_answer("80");
    up("app", &web(WORKS, 8092, 81, "new.test")).succeeds();
    all_answer("");
    answers(&host, "127.0.0.1:8092", "81");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_service_keeps_its_address_through_a_change_of_its_network_and_the_rollback() {
    let host = Host::new();
    let up = |start: &str, network: &str| {
        let file = format!(
            "services:
  web: {{image: 'busybox:1.35', init: true, command: sh -c '{start}; exec httpd -f -h /etc', networks: [{network}]}}
  client: {{image: 'busybox:1.35', init: true, command: sleep 1000000, networks: [old, new]}}
networks: {{old: , new: }}"
        );
        host.compose("app", &file, "up -d --wait")
    };
    let address = || {
        let found = host.exec(
            "app",
            "client",
            "nslookup -type=a web. | sed -n 's/^Address: //p' | head -n 1",
        );
        found.succeeds().stdout.trim().to_owned()
    };
    let is_reached_at = |expected: &str| {
        eventually("the name leads to a container", || {
            let ran = host.exec(
                "app",
                "client",
                &format!("timeout 2 wget -qO- {expected}/hostname"),
            );
            (ran.code == 0 && address() == expected)
                .then_some(())
                .ok_or_else(|| ran.to_string())
        });
    };
    up(WORKS, "old").succeeds();
    let first = address();
    for start in [FAILS, WORKS] {
        let updated = up(start, "new");
        if start == FAILS {
            updated.fails_with(1).says(STILL_SERVING);
            is_reached_at(&first);
        } else {
            updated.succeeds();
            assert_ne!(address(), first);
            is_reached_at(&address());
        }
        host.wharfie("-p app rollback web").succeeds();
        is_reached_at(&first);
    }
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

/// Returns three replicas that respond with their version, and a client on both networks. `more`
/// holds additional attributes.
fn versioned(version: &str, start: &str, more: &str) -> String {
    format!(
        "services:
  web: {{image: 'busybox:1.35', init: true, command: sh -c '{start}; mkdir /w; echo {version} >/w/index.html; exec httpd -f -h /w',
    deploy: {{replicas: 3, update_config: {{parallelism: 1}}}}, {more}}}
  client: {{image: 'busybox:1.35', init: true, command: sleep 1000000, networks: [a, b]}}
networks: {{a: , b: }}"
    )
}

/// Waits until 30 runs of a command print exactly these versions.
#[track_caller]
fn versions_are(expected: &str, run: impl Fn(&str) -> Ran, request: &str) {
    eventually(request, || {
        let ran = run(&format!(
            "for i in $(seq 30); do {request} || echo lost; done | sort -u | xargs"
        ));
        (ran.stdout.trim() == expected)
            .then_some(())
            .ok_or_else(|| ran.to_string())
    });
}

#[test]
fn a_canary_on_another_network_gets_only_its_share() {
    let cluster = Cluster::of(1, 1);
    let host = cluster.host(0);
    let up = |version, more: &str| host.compose("app", &versioned(version, WORKS, more), "up -d");
    let route = "ingress: [{host: app.test, port: 80}]";
    up(
        "old",
        &format!("networks: [b], ports: ['8091:80'], x-wharfie: {{{route}}}"),
    )
    .succeeds();
    up(
        "new",
        &format!("networks: [a, b], ports: ['8092:80'], x-wharfie: {{canary: 1, {route}}}"),
    )
    .succeeds();
    let on_host = |script: &str| host.shell(script);
    versions_are("old", on_host, "curl -sf -m2 127.0.0.1:8091");
    versions_are("new", on_host, "curl -sf -m2 127.0.0.1:8092");
    versions_are(
        "new old",
        on_host,
        "curl -sf -m2 -H Host:app.test 127.0.0.1",
    );
    let in_client = |script: &str| host.exec("app", "client", script);
    versions_are("new old", in_client, "wget -qO- web");
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_failed_update_of_the_address_or_mode_of_a_port_leaves_it_to_the_old_containers() {
    let cluster = Cluster::of(1, 2);
    let host = cluster.host(0);
    let up = |version, start, port: &str| {
        let file = versioned(version, start, &format!("ports: [{port}]"));
        host.compose("app", &file, "up -d --wait")
    };
    let is_served = |address: &str| {
        let request = format!("curl -sf -m2 {address}:8091");
        eventually("two nodes lead to old containers", || {
            let answers = [0, 1, 2].map(|node| cluster.host(node).shell(&request).stdout);
            let count = answers.iter().filter(|answer| *answer == "old\n").count();
            (count >= 2)
                .then_some(())
                .ok_or_else(|| format!("{answers:?}"))
        });
    };
    up("old", WORKS, "'127.0.0.2:8091:80'").succeeds();
    for port in [
        "'127.0.0.3:8091:80'",
        "'8091:80'",
        "{published: 8091, target: 80, mode: host}",
    ] {
        up("new", FAILS, port).fails_with(1).says(STILL_SERVING);
        is_served("127.0.0.2");
        host.wharfie("-p app rollback web").succeeds();
    }
    up("old", WORKS, "'8091:80'").succeeds();
    is_served("127.0.0.3");
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_port_and_a_name_change_hands_when_their_new_service_is_healthy() {
    let host = Host::new();
    let public = "ports: ['8091:80'], x-wharfie: {ingress: [{host: app.test, port: 80}]}";
    let service = |name: &str, start: &str, more: &str| {
        format!(
            "{name}: {{image: 'busybox:1.35', init: true, command: sh -c '{start}; mkdir /w; echo {name} >/w/index.html; exec httpd -f -h /w', {more}}}"
        )
    };
    let up = |services: &[String]| {
        host.compose(
            "app",
            &format!("services: {{{}}}", services.join(", ")),
            "up -d --wait",
        )
    };
    let all_answer = |expected| {
        for request in ["127.0.0.1:8091", "-H Host:app.test 127.0.0.1"] {
            answers(&host, request, expected);
        }
    };
    up(&[service("web", WORKS, public)]).succeeds();
    let proxy = service("proxy", WORKS, &format!("depends_on: [web], {public}"));
    up(&[service("web", FAILS, ""), proxy.clone()])
        .fails_with(1)
        .says(STILL_SERVING);
    all_answer("web");
    up(&[service("web", WORKS, ""), proxy]).succeeds();
    all_answer("proxy");
    (host.wharfie("-p app rollback web").fails_with(1)).says("without a service name");
    all_answer("proxy");
    host.wharfie("-p app rollback").succeeds();
    all_answer("web");
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_service_can_switch_between_all_ways_of_publishing_a_port() {
    let host = Host::new();
    let ways = [
        "ports: ['80:80']",
        "ports: [{published: 80, target: 80, mode: host}]",
        "x-wharfie: {ingress: [{host: app.test, port: 80}]}",
    ];
    let up = |version: &str, start: &str, way: &str| {
        let file = format!(
            "services: {{web: {{image: 'busybox:1.35', init: true, command: sh -c '{start}; mkdir /w; echo {version} >/w/index.html; exec httpd -f -h /w', {way}}}}}"
        );
        host.compose("app", &file, "up -d --wait")
    };
    let request = "-H Host:app.test 127.0.0.1";
    let mut serving = None;
    for (step, way) in [0, 1, 0, 2, 1, 2, 0].into_iter().enumerate() {
        let version = format!("v{step}");
        // A container that binds the port itself has to stop first.
        if let Some((before, 0 | 2)) = &serving
            && way != 1
        {
            up("broken", FAILS, ways[way])
                .fails_with(1)
                .says(STILL_SERVING);
            answers(&host, request, String::as_str(before));
        }
        up(&version, WORKS, ways[way]).succeeds();
        answers(&host, request, &version);
        serving = Some((version, way));
    }
    host.wharfie("-p app down -t0").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_rollback_does_not_take_what_another_service_has_now() {
    let host = Host::new();
    let route = "x-wharfie: {ingress: [{host: app.test, port: 80}]}";
    let up = |one: &str, other: &str| {
        let idle = "image: 'busybox:1.35', init: true, command: sleep 1000000";
        let file = format!("services: {{one: {{{idle}, {one}}}, other: {{{idle}, {other}}}}}");
        host.compose("app", &file, "up -d -t0").succeeds();
    };
    for (before, taken, conflict) in [
        ("container_name: web", "container_name: web", "`web`"),
        (route, route, "app.test"),
        ("ports: ['80:80']", route, "the HTTP ingress"),
        (route, "ports: ['443:80']", "the HTTP ingress"),
    ] {
        // Changing only the routes does not create a new version.
        up(&format!("{before}, environment: [OLD=1]"), "");
        up("", "");
        up("", taken);
        (host.wharfie("-p app rollback one").fails_with(1))
            .says("cannot roll back")
            .says(conflict);
        host.wharfie("-p app down -t0").succeeds();
    }
    host.leaves_nothing();
}

#[test]
fn a_rollback_does_not_turn_a_reversed_dependency_into_a_cycle() {
    let host = Host::new();
    let idle = "image: 'busybox:1.35', init: true, command: sleep 1000000";
    let up = |one: &str, other: &str| {
        let file = format!("services: {{one: {{{one}}}, other: {{{other}}}}}");
        host.compose("app", &file, "up -d --wait -t0")
    };
    for link in ["depends_on: [@]", "network_mode: 'service:@'"] {
        let to = |name| format!("{idle}, environment: [V=1], {}", link.replace('@', name));
        up(&to("other"), idle).succeeds();
        up(idle, &to("one")).succeeds();
        (host.wharfie("-p app rollback one").fails_with(1)).says("one → other → one");
        host.wharfie("-p app rollback").succeeds();

        let fails = "image: 'busybox:1.35', command: 'false', deploy: {update_config: {failure_action: rollback}}";
        let failed = up(fails, &to("one")).fails_with(1);
        if link.starts_with("network_mode") {
            failed.says("roll back the whole stack");
            host.wharfie("-p app rollback").succeeds();
        }
        host.wharfie("-p app stop -t0").succeeds();
        host.wharfie("-p app start").succeeds();
        for service in ["one", "other"] {
            host.exec("app", service, "true").succeeds();
        }
        host.wharfie("-p app down -t0").succeeds();
    }
    host.leaves_nothing();
}
