//! The values that shape a container's process: its privileges, streams and namespaces.

use std::fs;
use std::path::Path;

use super::Look::{Host as OnHost, Inside};
use super::Outcome::{Refused, Shows};
use super::{ABSENT, Choice, PLAIN, run};
use crate::support::Host;

pub(super) const CHOICES: &[Choice] = &[
    Choice {
        attribute: "init",
        yaml: "init: VALUE\ncommand: sleep 1000000",
        look: Inside("[ $(pidof sleep) = 1 ] && echo first || echo child"),
        outcomes: &[("true", Shows("child")), ("false", Shows("first"))],
        ..PLAIN
    },
    Choice {
        attribute: "privileged",
        yaml: "privileged: VALUE",
        look: Inside("mount -t tmpfs none /tmp 2>/dev/null && echo allowed || echo denied"),
        outcomes: &[("true", Shows("allowed")), ("false", Shows("denied"))],
        ..PLAIN
    },
    Choice {
        attribute: "read_only",
        yaml: "read_only: VALUE",
        look: Inside("touch /file 2>/dev/null && echo allowed || echo denied"),
        outcomes: &[("true", Shows("denied")), ("false", Shows("allowed"))],
        ..PLAIN
    },
    Choice {
        attribute: "tty",
        yaml: "tty: VALUE\ncommand: sh -c 'test -t 1 && echo terminal || echo pipe'",
        outcomes: &[("true", Shows("terminal")), ("false", Shows("pipe"))],
        ..PLAIN
    },
    Choice {
        attribute: "stdin_open",
        yaml: "stdin_open: VALUE\ncommand: sh -c 'cat; touch /closed; exec sleep 1000000'",
        look: Inside("test -e /closed && echo closed || { pidof cat >/dev/null && echo open; }"),
        outcomes: &[("true", Shows("open")), ("false", Shows("closed"))],
        ..PLAIN
    },
    Choice {
        attribute: "use_api_socket",
        yaml: "use_api_socket: VALUE",
        look: Inside("test -S /var/run/docker.sock && echo socket || echo none"),
        outcomes: &[("true", Shows("socket")), ("false", Shows("none"))],
        ..PLAIN
    },
    Choice {
        attribute: "env_file.required",
        yaml: "env_file: [{path: missing.env, required: VALUE}]\ncommand: echo runs",
        outcomes: &[("true", Refused("missing.env")), ("false", Shows("runs"))],
        ..PLAIN
    },
    Choice {
        attribute: "env_file.format",
        yaml: "command: sh -c 'echo $$A'\nenv_file:\n- path: NAME.env\n  format: VALUE",
        before: "echo 'A=\"quoted\"' >NAME.env",
        outcomes: &[("raw", Shows("\"quoted\"")), (ABSENT, Shows("quoted"))],
        ..PLAIN
    },
];

pub(super) const CGROUP_V1: &[Choice] = &[Choice {
    attribute: "oom_kill_disable",
    yaml: "oom_kill_disable: VALUE\nmem_limit: 64m",
    look: Inside("v1 memory/memory.oom_control | awk '/disable/ {print $2}'"),
    outcomes: &[("true", Shows("1")), ("false", Shows("0"))],
    ..PLAIN
}];

/// Builds a choice that prints whose namespace the container is in. The host, the service
/// `NAME-other` and the container `outsider` each list theirs in a file of the diary.
macro_rules! namespace {
    ($attribute:literal, $kind:literal, $outcomes:expr) => {
        Choice {
            attribute: $attribute,
            yaml: concat!($attribute, ": VALUE\nworking_dir: /diary"),
            look: Inside(concat!(
                "grep -lF $(readlink /proc/self/ns/",
                $kind,
                ") * || echo own"
            )),
            outcomes: $outcomes,
            ..PLAIN
        }
    };
}

const OWNER: &[(&str, &str)] = &[(
    "services",
    "ipc: shareable\ncommand: sh -c 'ls -l /proc/self/ns/ >/diary/NAME-other; exec sleep 1000000'",
)];

const SHARED: &[(&str, super::Outcome)] = &[("service:NAME-other", Shows("NAME-other"))];

pub(super) const NAMESPACES: &[Choice] = &[
    namespace!(
        "cgroup",
        "cgroup",
        &[("host", Shows("host")), ("private", Shows("own"))]
    ),
    namespace!(
        "uts",
        "uts",
        &[("host", Shows("host")), (ABSENT, Shows("own"))]
    ),
    namespace!(
        "ipc",
        "ipc",
        &[
            ("host", Shows("host")),
            ("private", Shows("own")),
            ("shareable", Shows("own")),
            ("container:outsider", Shows("outsider")),
        ]
    ),
    namespace!(
        "pid",
        "pid",
        &[
            ("host", Shows("host")),
            ("container:outsider", Shows("outsider"))
        ]
    ),
    namespace!(
        "network_mode",
        "net",
        &[
            ("host", Shows("host")),
            ("none", Shows("own")),
            ("bridge", Shows("own")),
            ("container:outsider", Shows("outsider")),
        ]
    ),
    Choice {
        declares: OWNER,
        ..namespace!("ipc", "ipc", SHARED)
    },
    Choice {
        declares: OWNER,
        ..namespace!("pid", "pid", SHARED)
    },
    Choice {
        declares: OWNER,
        ..namespace!("network_mode", "net", SHARED)
    },
];

pub(super) const REMAPPED: &[Choice] = &[Choice {
    attribute: "userns_mode",
    yaml: "userns_mode: VALUE",
    look: OnHost("[ $(stat -c %u /proc/$PID) = 0 ] && echo root || echo remapped"),
    outcomes: &[("host", Shows("root")), (ABSENT, Shows("remapped"))],
    ..PLAIN
}];

#[test]
fn each_process_value_takes_effect() {
    let host = Host::new();
    run(&host, CHOICES);
    // cgroup v2 cannot disable the OOM killer.
    if Path::new("/sys/fs/cgroup/memory").exists() {
        run(&host, CGROUP_V1);
    }
    host.leaves_nothing();
}

#[test]
fn each_namespace_mode_takes_effect() {
    let host = Host::new();
    let diary = host.path("attr/diary");
    let outsider = "container run -d --init --name outsider --ipc shareable --network none";
    host.wharfie(&format!("{outsider} busybox:1.35 sleep 1000000"))
        .succeeds();
    fs::create_dir_all(&diary).unwrap();
    let outsider = host.wharfie("container exec outsider ls -l /proc/self/ns/");
    for (name, listing) in [
        ("outsider", outsider),
        ("host", host.shell("ls -l /proc/self/ns/")),
    ] {
        fs::write(diary.join(name), listing.succeeds().stdout).unwrap();
    }
    run(&host, NAMESPACES);
}

#[test]
fn a_container_can_opt_out_of_user_namespaces() {
    run(&crate::user_namespaces::remapping_host(), REMAPPED);
}
