//! What root in a container or in a build step can do to its host.

use std::fs;

use super::site::{MANAGER, Site, WORKER};
use super::table::{Outcome, Table, row};
use crate::support::Ran;

/// Runs a shell script.
type Run = fn(&Site, &str) -> Ran;

/// The probes are shell commands that succeed if the action is possible. They open files, but write nothing.
#[rustfmt::skip]
pub(super) fn table() -> Table<Run, &'static str> {
    Table {
        subject: "Action",
        actors: vec![
            ("Container", |site, script| in_container(site, MANAGER, "", script)),
            ("Container with `userns-remap`", |site, script| in_container(site, WORKER, "", script)),
            ("Build step", in_build_step),
            ("Privileged container", |site, script| in_container(site, MANAGER, "privileged: true, pid: host,", script)),
        ],
        rows: vec![
            row("Be root on the host", "yes no yes yes", "grep -q '^ *0  *0 ' /proc/self/uid_map"),
            row("Open a raw socket", "yes yes yes yes", "ping -c 1 127.0.0.1"),
            row("See the host's processes", "no no no yes", "grep -qs wharfie-d[n]s /proc/[0-9]*/cmdline"),
            row("Mount a file system", "no no no yes", "mkdir /probe && mount -t tmpfs none /probe"),
            row("Configure its network", "no no no yes", "ip address add 127.0.0.99/32 dev lo"),
            row("Run without a seccomp filter", "no no no yes", "grep -q '^Seccomp:.0' /proc/self/status"),
            row("Create a user namespace", "no no no yes", "unshare -U true"),
            row("Open a device of the host", "no no no yes", "mknod /loop-control c 10 237 && true </loop-control"),
            row("Change a setting of the kernel", "no no no yes", "true >>/proc/sys/kernel/core_pattern"),
            row("Write to `/sys`", "no no no yes", "grep -q ' /sys sysfs rw' /proc/mounts"),
            row("Read a masked file in `/proc`", "no no no yes", "head -c 1 /proc/timer_list | grep -q ."),
        ],
    }
}

pub(super) fn check(site: &Site) -> Vec<String> {
    table().check_columns(|run, probes| {
        let line = |(row, probe)| {
            format!("if ({probe}) >/dev/null 2>&1; then v=yes; else v=no; fi; echo row-{row}-$v\n")
        };
        let script: String = probes.iter().enumerate().map(line).collect();
        let output = run(site, &script).to_string();
        let outcome = |(row, probe)| {
            let says = |word| output.contains(&format!("row-{row}-{word}"));
            if says("yes") || says("no") {
                Outcome::of(says("yes"), probe)
            } else {
                Outcome::Unclear(output.clone())
            }
        };
        probes.iter().enumerate().map(outcome).collect()
    })
}

fn in_container(site: &Site, node: usize, attributes: &str, script: &str) -> Ran {
    let script = serde_json::to_string(&script.replace('$', "$$")).unwrap();
    let file = format!(
        "services: {{probe: {{image: 'busybox:1.35', {attributes} command: [sh, -c, {script}],
        deploy: {{placement: {{constraints: [node.hostname==node{node}]}}}}}}}}"
    );
    let ran = site.manager().compose("probe", &file, "up");
    site.manager().wharfie("-p probe down").succeeds();
    ran
}

fn in_build_step(site: &Site, script: &str) -> Ran {
    let context = site.manager().path("probe-context");
    fs::create_dir(&context).unwrap();
    let dockerfile = format!("FROM busybox:1.35\nRUN <<'END'\n{script}END\n");
    fs::write(context.join("Dockerfile"), dockerfile).unwrap();
    let build = format!("image build --progress plain {}", context.display());
    site.manager().wharfie(&build)
}
