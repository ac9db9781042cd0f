//! Tests when a new container counts as ready, and when an old one may stop.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::support::cluster::secs;
use crate::support::{Host, eventually};

fn file(script: &str, more: &str) -> String {
    format!(
        "services: {{web: {{image: 'busybox:1.35', init: true, command: [sh, -c, '{script}'], {more}}}}}"
    )
}

#[test]
fn early_probes_never_count_as_failures_and_do_not_vouch_for_the_first_second() {
    let host = Host::new();
    let check = "healthcheck: {test: test -e /up, interval: 1h, retries: 1}";
    host.compose(
        "app",
        &file("sleep 2; touch /up; sleep 9999", check),
        "up -d --wait",
    )
    .succeeds();
    let before = host.wharfie("-p app ps -q").stdout;
    host.compose("app", &file("touch /up; sleep 0.4; exit 1", check), "up -d")
        .fails_with(1);
    assert_eq!(host.wharfie("-p app ps -q").stdout, before);
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn an_early_probe_does_not_take_a_temporary_server_for_the_real_one() {
    let host = Host::new();
    let text = file(
        "httpd -p 127.0.0.1:81; sleep 3; touch /real; httpd -f",
        "expose: [80], healthcheck: {test: 'true', interval: 1h}",
    );
    host.compose("app", &text, "up -d --wait").succeeds();
    host.exec("app", "web", "test -e /real").succeeds();
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_slow_server_without_a_health_check_is_updated_without_an_outage() {
    let host = Host::new();
    let up = |seconds: u32, port: u16| {
        host.compose(
            "app",
            &file(
                &format!("sleep {seconds}; httpd -f -h /etc -p {port}"),
                &format!("ports: ['8080:{port}', '8099:99']"),
            ),
            "up -d",
        )
        .succeeds()
    };
    let request = || host.get("http://127.0.0.1:8080/hostname");
    up(0, 80);
    eventually("the first version serves", request);
    for port in [80, 81] {
        std::thread::scope(|scope| {
            let update = scope.spawn(|| up(6, port).says("waiting for its ports"));
            while !update.is_finished() {
                request().unwrap();
            }
        });
        request().unwrap();
    }
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn an_update_waits_for_a_port_that_only_a_domain_names() {
    let host = Host::new();
    let up = |seconds: u32, port: u16| {
        let script = format!("sleep {seconds}; httpd -f -h /etc -p {port}");
        let route = format!("x-wharfie: {{ingress: {{host: web.test, port: {port}}}}}");
        (host.compose("app", &file(&script, &route), "up -d")).succeeds()
    };
    up(0, 80);
    let request = "curl -sS --fail -H Host:web.test http://127.0.0.1/hostname";
    host.shell(request).succeeds();
    for port in [80, 81] {
        up(4, port).says("waiting for its ports");
    }
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_connection_that_is_in_use_holds_an_update_and_the_progress_says_so() {
    let host = Host::new();
    let up = |script: &str| {
        host.compose(
            "app",
            &file(script, "ports: ['8080:80'], x-wharfie: {drain_timeout: 1m}"),
            "up -d",
        )
        .succeeds()
    };
    up("httpd -f -h /etc");
    eventually("it serves", || host.get("http://127.0.0.1:8080/hostname"));
    let mut connection = host.inside(|| TcpStream::connect("127.0.0.1:8080").unwrap());
    connection.write_all(b"GET /hostname HTTP/1.0\r\n").unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| up("true; httpd -f -h /etc").says("Draining"));
        std::thread::sleep(secs(10));
        connection.write_all(b"\r\n").unwrap();
        let mut response = String::new();
        connection.read_to_string(&mut response).unwrap();
        assert!(response.contains("200 OK"), "{response}");
    });
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn an_idle_connection_does_not_hold_an_update_but_keeps_its_container() {
    let host = Host::new();
    let up = |script: &str| {
        let more = "ports: ['8080:80'], x-wharfie: {drain_timeout: 1h}";
        host.compose("app", &file(script, more), "up -d").succeeds()
    };
    up("httpd -f -h /etc");
    eventually("it serves", || host.get("http://127.0.0.1:8080/hostname"));
    let mut connection = host.inside(|| TcpStream::connect("127.0.0.1:8080").unwrap());
    up("true; httpd -f -h /etc").says("idle connections in the background");
    // The next update does not wait for the first container either.
    up("true; true; httpd -f -h /etc");

    connection
        .write_all(b"GET /hostname HTTP/1.0\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).unwrap();
    assert!(response.contains("200 OK"), "{response}");
    drop(connection);
    eventually("the first container is removed", || {
        let all = host.wharfie("-p app ps -aq").stdout;
        (all.lines().count() == 1).then_some(()).ok_or(all)
    });

    for command in ["stop", "down"] {
        eventually("it serves", || host.get("http://127.0.0.1:8080/hostname"));
        let _idle = host.inside(|| TcpStream::connect("127.0.0.1:8080").unwrap());
        up(&format!("true {command}; httpd -f -h /etc"));
        host.wharfie(&format!("-p app {command}")).succeeds();
        assert_eq!(host.wharfie("-p app ps -q").stdout, "");
        up("httpd -f -h /etc");
    }
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_version_that_crashes_in_its_first_second_gets_no_request() {
    let host = Host::new();
    let up = |script: &str| {
        let more = "ports: ['8080:80'], restart: always, deploy: {replicas: 2}";
        host.compose("app", &file(script, more), "up -d")
    };
    let request = || host.get("http://127.0.0.1:8080/hostname");
    up("httpd -f -h /etc").succeeds();
    eventually("the first version serves", request);
    std::thread::scope(|scope| {
        // It would answer 404.
        let update = scope.spawn(|| up("httpd -h /tmp; sleep 0.5; exit 1").fails_with(1));
        while !update.is_finished() {
            request().unwrap();
        }
    });
    // Its restarts get none either.
    for _ in 0..40 {
        request().unwrap();
        std::thread::sleep(secs(1) / 20);
    }
    host.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_crash_counts_even_if_its_exit_code_comes_late() {
    let host = Host::new();
    let up = |script: &str| {
        let more = "ports: ['8080:80'], x-wharfie: {min_healthy: 10s}";
        host.compose("app", &file(script, more), "up -d")
    };
    let pids = || {
        let ids = host.wharfie("-p app ps -q").stdout;
        Vec::from_iter(
            ids.lines()
                .filter_map(|id| host.inspect(id)["State"]["Pid"].as_u64()),
        )
    };
    up("httpd -f -h /etc").succeeds();
    let old = pids()[0];
    std::thread::scope(|scope| {
        let update = scope.spawn(|| up("true; httpd -f -h /etc").fails_with(1));
        let new = eventually("the new container runs", || {
            let new = pids().into_iter().find(|pid| ![0, old].contains(pid));
            new.ok_or_else(String::new)
        });
        // A stopped shim is as late as one that waits for a busy disk.
        let late = format!(
            "shim=$(ps -o ppid= {new}); kill -STOP $shim; kill -KILL {new}; sleep 12; kill -CONT $shim"
        );
        host.shell(&late).succeeds();
        update.join().unwrap();
    });
    assert!(pids().contains(&old));
    host.wharfie("-p app down -t0").succeeds();
}
