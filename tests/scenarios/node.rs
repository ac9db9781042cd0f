//! Checks that the node starts on demand, and rejects impossible requests.

use crate::support::{Host, binary, eventually, image};

const SLEEP: &str = "    image: busybox:1.35\n    init: true\n    command: sleep 1000000\n";

#[test]
fn a_node_is_started_when_a_command_needs_it_and_finds_what_runs() {
    let host = Host::bare();
    let variables = format!(
        "WHARFIE_DATA_ROOT={} WHARFIE_EXEC_ROOT={}",
        host.path("data").display(),
        host.path("run").display()
    );
    let wharfie = |words: &str| host.shell(&format!("{variables} {} {words}", binary()));
    let end_node = || {
        // The brackets keep the pattern from matching itself.
        let node = format!("[a]gent --detached --host {}", host.socket());
        host.run("pkill", &["--full", &node]).succeeds();
        eventually("it has ended", || {
            if host.path("run/wharfie.sock").exists() {
                Err("it answers".to_owned())
            } else {
                Ok(())
            }
        });
    };
    assert_eq!(wharfie("ls -q").succeeds().stdout, "");
    assert!(!host.path("data").exists(), "looking does not start one");
    wharfie(&format!(
        "image import {} busybox:1.35",
        image("busybox").display()
    ))
    .succeeds();
    let file = host.project("app", &format!("services:\n  web:\n{SLEEP}"));
    wharfie(&format!("-f {} up -d", file.display())).succeeds();
    host.exec("app", "web", "true").succeeds();
    for (words, expected) in [
        ("-p app ps -q --status running", "\n"),
        ("ls -q", "app\n"),
        ("-p app why web", "web: 1 of 1 running"),
        ("-p app exec -T web echo hello", "hello"),
    ] {
        end_node();
        wharfie(words).succeeds().says(expected);
    }
    // As before the removal of the Debian package.
    let stopped = wharfie("agent stop --containers").succeeds();
    stopped.says("its containers are stopped");
    let left =
        host.shell("ip -o link | grep -vE ': (lo:|cable0@)'; nft list tables | grep wharfie");
    assert_eq!(left.stdout, "", "{left}");
    assert!(!host.path("run/wharfie.sock").exists());
    wharfie(&format!("-f {} up -d", file.display())).succeeds();
    host.exec("app", "web", "true").succeeds();
    end_node();
    wharfie("-p app down").succeeds().says("app-web-1");
    host.leaves_nothing();
    end_node();
}

#[test]
fn a_port_of_another_stack_is_named_with_its_owner() {
    let host = Host::new();
    let file = format!("services:\n  web:\n{SLEEP}    ports: [\"8080:80\"]\n");
    host.compose("first", &file, "up -d").succeeds();
    let ran = host
        .compose("second", &file, "up -d")
        .fails_with(1)
        .says("8080");
    assert!(ran.stderr.contains("first"), "{ran}");
    assert_eq!(host.wharfie("-p second ps -aq").stdout, "");
    host.wharfie("-p first down").succeeds();
    host.leaves_nothing();
}

#[test]
fn all_errors_in_a_file_are_reported_at_once_and_nothing_starts() {
    let host = Host::new();
    let file = format!(
        "services:\n  web:\n{SLEEP}    prots: [\"8080:80\"]\n    restart: sometimes\n    networks: [nowhere]\n"
    );
    let ran = host.compose("app", &file, "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("prots")
        .says("sometimes")
        .says("nowhere")
        .says("compose.yaml:");
    assert_eq!(host.wharfie("ls -q").stdout, "");
}

#[test]
fn a_container_that_ignores_its_signal_is_killed_after_its_grace_period() {
    let host = Host::new();
    let file = "services:\n  web:\n    image: busybox:1.35\n    command: sh -c 'trap \"\" TERM; touch /ready; while :; do sleep 1; done'\n    stop_grace_period: 1s\n";
    host.compose("app", file, "up -d").succeeds();
    eventually("it is deaf", || {
        match host.exec("app", "web", "test -e /ready") {
            ran if ran.code == 0 => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    let began = std::time::Instant::now();
    host.wharfie("-p app stop").succeeds();
    assert!(began.elapsed().as_secs() >= 1, "it had its grace");
    let seen = host.inspect("app-web-1");
    assert_eq!(seen["State"]["ExitCode"], 137);
    assert_eq!(seen["Config"]["StopTimeout"], 1, "and not the usual ten");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_container_in_the_network_of_another_shares_its_address() {
    let host = Host::new();
    let file = format!(
        "services:\n  web:\n    image: busybox:1.35\n    init: true\n    command: sh -c 'mkdir /www; echo page > /www/index.html; exec httpd -f -h /www'\n  side:\n{SLEEP}    network_mode: service:web\n  alone:\n{SLEEP}    network_mode: none\n  host:\n{SLEEP}    network_mode: host\n"
    );
    host.compose("app", &file, "up -d").succeeds();
    eventually("it answers", || {
        match host.exec("app", "side", "timeout 10 wget -qO- http://127.0.0.1/") {
            ran if ran.stdout == "page\n" => Ok(()),
            ran => Err(ran.to_string()),
        }
    });
    assert_eq!(
        host.exec("app", "alone", "ls /sys/class/net").stdout,
        "lo\n"
    );
    assert_eq!(
        host.exec("app", "host", "readlink /proc/self/ns/net")
            .stdout,
        host.shell("readlink /proc/self/ns/net").stdout
    );
    host.wharfie("-p app restart web").succeeds();
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_static_address_and_a_chosen_subnet_are_applied() {
    let host = Host::new();
    let file = format!(
        "services:\n  web:\n{SLEEP}    networks: {{own: {{ipv4_address: 10.77.0.50}}}}\nnetworks: {{own: {{ipam: {{config: [{{subnet: 10.77.0.0/24, gateway: 10.77.0.9}}]}}}}}}\n"
    );
    host.compose("app", &file, "up -d").succeeds();
    let line = "ip -o -4 addr show eth0 | awk '{print $4}'; ip route | awk '/default/{print $3}'";
    assert_eq!(
        host.exec("app", "web", line).stdout,
        "10.77.0.50/24\n10.77.0.9\n"
    );
    host.compose("app", &file, "up -d --force-recreate")
        .succeeds();
    assert_eq!(
        host.exec("app", "web", line).stdout,
        "10.77.0.50/24\n10.77.0.9\n"
    );
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_host_that_ignores_icmp_redirects_still_does_after_its_last_network_is_removed() {
    let host = Host::new();
    let harden = "sysctl net.ipv4.ip_forward=0 net.ipv4.conf.all.accept_redirects=0";
    host.shell(harden).succeeds();
    let file = format!("services:\n  web:\n{SLEEP}");
    host.compose("app", &file, "up -d").succeeds();
    host.compose("app", &file, "down").succeeds();
    eventually("forwarding is off, and redirects are ignored", || {
        let read = "sysctl -n net.ipv4.ip_forward net.ipv4.conf.all.accept_redirects";
        match host.shell(read).stdout {
            values if values == "0\n0\n" => Ok(()),
            values => Err(values),
        }
    });
}
