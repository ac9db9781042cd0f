//! The values of mounts, and of the volumes, secrets and configs behind them.

use super::Look::{Host as OnHost, Inside, Inspect};
use super::Outcome::{Refused, Shows};
use super::{Choice, Look, Outcome, PLAIN, UNSUPPORTED, run};
use crate::support::Host;

const WRITE: Look = Inside("touch /m/file 2>/dev/null && echo writable || echo read-only");
const READ_ONLY: &[(&str, Outcome)] = &[("true", Shows("read-only")), ("false", Shows("writable"))];

pub(super) const CHOICES: &[Choice] = &[
    Choice {
        attribute: "volumes.type",
        yaml: "volumes: [{type: VALUE, source: NAME, target: /m}]",
        declares: &[("volumes", "{}")],
        before: "mkdir -p NAME/of-host; wharfie image tag busybox:1.35 NAME",
        look: Inside(
            "ls /m | grep -xE 'of-host|etc' || grep -o 'attr_NAME/_data' /proc/1/mountinfo",
        ),
        outcomes: &[
            ("volume", Shows("attr_NAME/_data")),
            ("bind", Shows("of-host")),
            ("image", Shows("etc")),
            ("npipe", UNSUPPORTED),
            ("cluster", UNSUPPORTED),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "volumes.type",
        yaml: "volumes: [{type: VALUE, target: /m}]",
        look: Inside("awk '$2 == \"/m\" {print $3}' /proc/mounts"),
        outcomes: &[("tmpfs", Shows("tmpfs"))],
        ..PLAIN
    },
    Choice {
        attribute: "volumes.read_only",
        yaml: "volumes: [{type: volume, source: NAME, target: /m, read_only: VALUE}]",
        declares: &[("volumes", "{}")],
        look: WRITE,
        outcomes: READ_ONLY,
        ..PLAIN
    },
    Choice {
        attribute: "volumes.read_only",
        yaml: "volumes: [{type: bind, source: ./NAME, target: /m, read_only: VALUE}]",
        before: "mkdir NAME",
        look: WRITE,
        outcomes: READ_ONLY,
        ..PLAIN
    },
    Choice {
        attribute: "volumes.read_only",
        yaml: "volumes: [{type: tmpfs, target: /m, read_only: VALUE}]",
        look: WRITE,
        outcomes: READ_ONLY,
        ..PLAIN
    },
    Choice {
        attribute: "volumes.volume.nocopy",
        yaml: "volumes: [{type: volume, source: NAME, target: /var, volume: {nocopy: VALUE}}, \
               {type: volume, target: /usr/share, volume: {nocopy: VALUE}}]",
        declares: &[("volumes", "{}")],
        look: Inside(
            "for it in /var /usr/share; do ls $it | grep -q . && echo filled || echo empty; done",
        ),
        outcomes: &[
            ("true", Shows("empty empty")),
            ("false", Shows("filled filled")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "volumes.bind.create_host_path",
        yaml: "volumes: [{type: bind, source: ./NAME, target: /m, bind: {create_host_path: VALUE}}]",
        look: OnHost("ls -d NAME"),
        outcomes: &[
            ("true", Shows("NAME")),
            ("false", Refused("does not exist")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "volumes.bind.selinux",
        yaml: "volumes: [{type: bind, source: ./NAME, target: /m, bind: {selinux: VALUE}}]",
        before: "mkdir NAME",
        look: WRITE,
        outcomes: &[("z", Shows("writable")), ("Z", Shows("writable"))],
        ..PLAIN
    },
    Choice {
        attribute: "volumes.bind.recursive",
        yaml: "volumes: [{type: bind, source: ./NAME, target: /m, read_only: true, bind: {recursive: VALUE}}]",
        before: "mkdir -p NAME/disk; mount -t tmpfs disk NAME/disk; touch NAME/disk/submount",
        look: Inside(
            "ls /m/disk; for it in /m /m/disk; do touch $it/submount 2>/dev/null && echo rw || echo ro; done",
        ),
        outcomes: &[
            ("enabled", Shows("submount ro ro")),
            ("disabled", Shows("ro ro")),
            ("writable", Shows("submount ro rw")),
            ("readonly", Shows("submount ro ro")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "volumes.*.external",
        yaml: "volumes: ['NAME:/m']",
        declares: &[("volumes", "{external: VALUE}")],
        before: "wharfie volume create NAME",
        look: Inspect("/Mounts/0/Name"),
        outcomes: &[("true", Shows("NAME")), ("false", Shows("attr_NAME"))],
        ..PLAIN
    },
    Choice {
        attribute: "secrets.*.external",
        yaml: "secrets: [NAME]\ncommand: cat /run/secrets/NAME",
        declares: &[("secrets", "{external: VALUE}")],
        before: "echo stored | wharfie secret create NAME -",
        outcomes: &[("true", Shows("stored"))],
        ..PLAIN
    },
    Choice {
        attribute: "secrets.*.external",
        yaml: "secrets: [NAME]\ncommand: cat /run/secrets/NAME",
        declares: &[("secrets", "{external: VALUE, file: NAME.txt}")],
        before: "echo local >NAME.txt",
        outcomes: &[("false", Shows("local"))],
        ..PLAIN
    },
    Choice {
        attribute: "configs.*.external",
        yaml: "configs: [NAME]\ncommand: cat /NAME",
        declares: &[("configs", "{external: VALUE}")],
        before: "echo stored | wharfie secret create --config NAME -",
        outcomes: &[("true", Shows("stored"))],
        ..PLAIN
    },
    Choice {
        attribute: "configs.*.external",
        yaml: "configs: [NAME]\ncommand: cat /NAME",
        declares: &[("configs", "{external: VALUE, file: NAME.txt}")],
        before: "echo local >NAME.txt",
        outcomes: &[("false", Shows("local"))],
        ..PLAIN
    },
];

/// Mounts a file system on each side of the bind mount and of its submounts, and prints where each
/// one arrives.
const CROSS: Look = OnHost(
    r#"inside() { wharfie exec -T NAME sh -c "$1"; }
for it in $(cd NAME; find . -name down -printf '%h\n' | sort); do
  mount -t tmpfs probe NAME/$it/down
  touch NAME/$it/down/arrived
  inside "test -e /m/$it/down/arrived && echo $it/down; mount -t tmpfs probe /m/$it/up; touch /m/$it/up/arrived"
  test -e NAME/$it/up/arrived && echo $it/up
  inside "umount /m/$it/up"
  umount NAME/$it/down
done"#,
);

const PROPAGATED: &str = "privileged: true\n\
    volumes: [{type: bind, source: ./NAME, target: /m, bind: {propagation: VALUE}}]";

pub(super) const PROPAGATION: &[Choice] = &[
    Choice {
        attribute: "volumes.bind.propagation",
        yaml: PROPAGATED,
        before: "mkdir NAME NAME/down NAME/up",
        look: CROSS,
        outcomes: &[
            ("private", Shows("")),
            ("slave", Shows("./down")),
            ("shared", Shows("./down ./up")),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "volumes.bind.propagation",
        yaml: PROPAGATED,
        before: "mkdir -p NAME/disk; mount -t tmpfs disk NAME/disk; (cd NAME; mkdir down up disk/down disk/up)",
        look: CROSS,
        outcomes: &[
            ("rprivate", Shows("")),
            ("rslave", Shows("./down ./disk/down")),
            ("rshared", Shows("./down ./up ./disk/down ./disk/up")),
        ],
        ..PLAIN
    },
];

#[test]
fn each_mount_value_takes_effect() {
    let host = Host::new();
    run(&host, CHOICES);
    host.leaves_nothing();
}

#[test]
fn mounts_propagate_in_the_chosen_directions() {
    let host = Host::new();
    run(&host, PROPAGATION);
    host.leaves_nothing();
}
