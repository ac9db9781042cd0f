//! Checks that the comparison of the machine, which ends every scenario, notices each kind of
//! damage.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::support::cluster::Cluster;
use crate::support::machine::{MARKERS, Part};
use crate::support::{Host, finish};

/// Runs a shell command in the host's directory, so that it is not known to be the test's own.
fn sabotage(host: &Host, line: &str) {
    let line = format!("cd {} && {line}", host.path("").display());
    finish(host.command("sh").args(["-c", &line]), &line).succeeds();
}

/// Returns the message with which `work` panics.
#[track_caller]
fn failure_of(work: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(work)).expect_err("it should fail");
    *panic.downcast::<String>().unwrap()
}

#[test]
fn each_kind_of_damage_fails_the_test() {
    let cases = [
        ("mount -t tmpfs leak new", "/new is new: `tmpfs"),
        ("mount -t tmpfs leak covered", "shared + tmpfs"),
        ("umount lost", "/lost is gone"),
        ("mount -o remount,bind,ro frozen", "and is `tmpfs ro,"),
        ("mount --make-private cut", "is `tmpfs rw,relatime`"),
        ("sysctl -w net.core.somaxconn=77", "net/core/somaxconn was"),
        ("sysctl -w net.ipv4.ip_forward=1", "net/ipv4/ip_forward was"),
        ("hostname other", "sysctls: kernel/hostname was"),
        ("nft flush chain inet bystander guard", "firewall: inet"),
        ("echo more >>MARKERS/file", "/file was"),
        ("chown 0 MARKERS/directory/private", "/private was"),
        ("rm MARKERS/link", "/link is gone"),
        ("touch MARKERS/directory/empty/new", "/empty/new is new"),
        ("chmod 711 data", "modes: data/ is new: `mode 711"),
        ("chmod 644 data/node.key", "modes: data/node.key"),
        ("chmod 666 data/lock", "modes: data/lock"),
    ];
    let mut host = Host::bare();
    host.start_agent();
    let prepare = format!(
        "cd {} && mkdir new && sysctl -w net.ipv4.ip_forward=0 && for disk in covered lost frozen cut; do
           mkdir $disk && mount -t tmpfs disk $disk
         done",
        host.path("").display()
    );
    host.shell(&prepare).succeeds();
    host.is_undamaged();
    for (line, _) in cases {
        sabotage(&host, &line.replace("MARKERS", MARKERS));
    }
    let message = failure_of(|| drop(host));
    for (line, expected) in cases {
        assert!(message.contains(expected), "`{line}` is missed: {message}");
    }
}

#[test]
fn the_tests_own_changes_hide_no_others() {
    let host = Host::bare();
    sabotage(&host, "mkdir own declared leak");
    host.may_change(Part::Mounts, &host.path("declared").to_string_lossy());
    sabotage(&host, "mount -t tmpfs x declared && mount -t tmpfs x leak");
    let own = format!(
        "mount -t tmpfs x {} && hostname own && nft flush ruleset",
        host.path("own").display()
    );
    host.shell(&own).succeeds();
    let message = failure_of(|| drop(host));
    let damage: Vec<&str> = message.lines().filter(|it| it.starts_with("  ")).collect();
    assert!(
        matches!(damage[..], [it] if it.contains("/leak ")),
        "{message}"
    );
}

#[test]
fn a_power_failure_hides_no_damage() {
    let mut cluster = Cluster::hosts(1);
    sabotage(
        cluster.host(0),
        "sysctl -w net.ipv4.conf.cable0.arp_ignore=8",
    );
    cluster.power_off(0);
    cluster.power_on(0);
    assert!(failure_of(|| drop(cluster)).contains("cable0/arp_ignore"));
}

#[test]
fn a_test_that_fails_on_a_damaged_host_keeps_its_own_message() {
    let message = failure_of(|| {
        let host = Host::bare();
        sabotage(&host, "hostname other");
        host.shell("false").succeeds();
    });
    assert!(message.contains("exited with 1"), "{message}");
}

#[test]
fn mounts_are_shared_within_the_host_only() {
    let peer_groups = |pid: &str| -> Vec<String> {
        let table = std::fs::read_to_string(format!("/proc/{pid}/mountinfo")).unwrap();
        let groups = table.split(' ').filter(|it| it.starts_with("shared:"));
        groups.map(str::to_owned).collect()
    };
    let host = Host::bare();
    let (inside, outside) = (peer_groups(&host.pid().to_string()), peer_groups("self"));
    assert!(!inside.is_empty());
    assert!(!inside.iter().any(|group| outside.contains(group)));
}
