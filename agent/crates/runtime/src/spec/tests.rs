use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use insta::assert_snapshot;
use serde_json::Value;
use wharfie_model::container::{Device, HealthTest, Security, Ulimit};

use super::*;
use crate::device;

/// The input that a test can change before the configuration is built.
struct TestInput {
    container: ContainerSpec,
    image: ImageDefaults,
    namespaces: Namespaces,
    mounts: Vec<ResolvedMount>,
    user: ResolvedUser,
    hostname: String,
    host_open_files: u64,
    host_core_size: u64,
}

fn build_with(change: impl FnOnce(&mut TestInput)) -> Result<BuiltSpec, SpecError> {
    let mut input = TestInput {
        container: ContainerSpec::default(),
        image: ImageDefaults {
            cmd: words("sh"),
            ..ImageDefaults::default()
        },
        namespaces: Namespaces::default(),
        mounts: Vec::new(),
        user: ResolvedUser {
            home: "/root".to_owned(),
            ..ResolvedUser::default()
        },
        hostname: "box".to_owned(),
        host_open_files: 1 << 20,
        host_core_size: u64::MAX,
    };
    change(&mut input);
    build(&SpecInput {
        container: &input.container,
        image: &input.image,
        user: input.user,
        hostname: input.hostname,
        mounts: input.mounts,
        etc: EtcFiles {
            hosts: Some("/run/hosts".into()),
            hostname: None,
            resolv_conf: None,
        },
        namespaces: input.namespaces,
        device_env: Vec::new(),
        disks: Vec::new(),
        devices: input
            .container
            .devices
            .iter()
            .flat_map(device::resolve)
            .flatten()
            .collect(),
        host_capabilities: CapabilitySet::ALL,
        host_open_files: input.host_open_files,
        host_core_size: input.host_core_size,
        cgroup_path: PathBuf::from("/wharfie/box"),
        terminal_size: Some((24, 80)),
    })
}

/// Formats the part of the configuration at `pointer`, with one line for each entry of an object or list.
fn show(pointer: &str, change: impl FnOnce(&mut TestInput)) -> String {
    let built = match build_with(change) {
        Ok(built) => built,
        Err(error) => return error.to_string(),
    };
    let json = serde_json::to_value(&built.spec).unwrap();
    let Some(part) = json.pointer(pointer) else {
        return "nothing".to_owned();
    };
    let mut text = String::new();
    match part {
        Value::Array(list) => list
            .iter()
            .for_each(|entry| writeln!(text, "{}", line(entry)).unwrap()),
        Value::Object(map) => {
            map.iter()
                .for_each(|(key, value)| writeln!(text, "{key}: {}", line(value)).unwrap());
        }
        other => text = line(other),
    }
    built
        .warnings
        .iter()
        .for_each(|warning| writeln!(text, "warning: {warning}").unwrap());
    text.trim_end().to_owned()
}

fn line(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Object(mount) if mount.contains_key("destination") => {
            let field = |key: &str| mount.get(key).map(line).unwrap_or_default();
            let options = field("options").replace(['[', ']', '"'], "");
            format!(
                "{} {} {} {options}",
                field("destination"),
                field("type"),
                field("source")
            )
        }
        other => other.to_string(),
    }
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// Checks the merged arguments. `None` is an absent field, words are separated by spaces, and `''`
/// is an empty word.
#[track_caller]
fn check_args(image: [&str; 2], container: [Option<&str>; 2], expected: &str) {
    let list = |text: &str| {
        words(text)
            .iter()
            .map(|word| word.replace("''", ""))
            .collect::<Vec<_>>()
    };
    let shown = show("/process/args", |input| {
        input.image.entrypoint = list(image[0]);
        input.image.cmd = list(image[1]);
        input.container.entrypoint = container[0].map(list);
        input.container.command = container[1].map(list);
    });
    assert_eq!(shown.replace('\n', " "), expected);
}

#[test]
fn merges_entrypoint_and_command_as_docker_does() {
    check_args(["e", "c"], [None, None], "e c");
    check_args(["e", "c"], [None, Some("x y")], "e x y");
    check_args(["e", "c"], [Some("x"), None], "x");
    check_args(["e", "c"], [Some("x"), Some("y")], "x y");
    check_args(["e", "c"], [Some(""), None], "c");
    check_args(["e", "c"], [Some("''"), Some("y")], "y");
    check_args(["e", "c"], [None, Some("")], "e c");
    let none = "no command specified, and the image has none";
    check_args(["", ""], [None, None], none);
    check_args(["e", "c"], [Some("''"), None], none);
    check_args(["", "''"], [None, None], none);
}

#[test]
fn a_container_with_defaults_is_configured_as_in_docker() {
    assert_snapshot!(show("/mounts", |_| {}), @r#"
    /proc proc proc nosuid,noexec,nodev
    /dev tmpfs tmpfs nosuid,strictatime,mode=755,size=65536k
    /dev/pts devpts devpts nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5
    /sys sysfs sysfs nosuid,noexec,nodev,ro
    /sys/fs/cgroup cgroup cgroup ro,nosuid,noexec,nodev
    /dev/mqueue mqueue mqueue nosuid,noexec,nodev
    /dev/shm tmpfs shm nosuid,noexec,nodev,mode=1777,size=67108864
    /etc/hosts bind /run/hosts rbind,rprivate,rw
    "#);
    assert_snapshot!(show("/process/env", |_| {}), @r#"
    PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
    HOSTNAME=box
    HOME=/root
    "#);
    assert_snapshot!(show("/linux/namespaces", |_| {}), @r#"
    {"type":"mount"}
    {"type":"network"}
    {"type":"uts"}
    {"type":"pid"}
    {"type":"ipc"}
    {"type":"cgroup"}
    "#);
    assert_snapshot!(show("/linux/maskedPaths", |_| {}).replace('\n', " "), @"/proc/acpi /proc/asound /proc/interrupts /proc/kcore /proc/keys /proc/latency_stats /proc/sched_debug /proc/scsi /proc/timer_list /proc/timer_stats /sys/devices/virtual/powercap /sys/firmware");
    assert_snapshot!(show("/linux/readonlyPaths", |_| {}).replace('\n', " "), @"/proc/bus /proc/fs /proc/irq /proc/sys /proc/sysrq-trigger");
    assert_snapshot!(show("/linux/sysctl", |_| {}), @r#"
    net.ipv4.ip_unprivileged_port_start: 0
    net.ipv4.ping_group_range: 0 2147483647
    "#);
    assert_snapshot!(show("/linux/resources/devices/0", |_| {}), @r#"
    access: rwm
    allow: false
    type: a
    "#);
    assert_snapshot!(show("/linux/resources/pids", |_| {}), @"limit: -1");
    assert_snapshot!(show("/process/rlimits", |_| {}), @r#"
    {"hard":18446744073709551615,"soft":0,"type":"RLIMIT_CORE"}
    {"hard":524288,"soft":1024,"type":"RLIMIT_NOFILE"}
    "#);
    assert_snapshot!(show("/process/rlimits/0", |input| input.host_core_size = 4096), @r#"
    hard: 4096
    soft: 0
    type: RLIMIT_CORE
    "#);
    assert_snapshot!(show("/process/rlimits/1", |input| input.host_open_files = 512), @r#"
    hard: 512
    soft: 512
    type: RLIMIT_NOFILE
    "#);
    assert_snapshot!(show("/root", |_| {}), @r#"
    path: rootfs
    readonly: false
    "#);
    assert_snapshot!(show("/process/noNewPrivileges", |_| {}), @"false");
    assert_snapshot!(show("/process/oomScoreAdj", |_| {}), @"0");
    assert_snapshot!(show("/linux/seccomp/defaultAction", |_| {}), @"SCMP_ACT_ERRNO");
}

#[test]
fn capabilities_are_never_inheritable_and_effective_only_for_root() {
    let count = |built: &BuiltSpec| {
        let sets = &built.spec.process.capabilities;
        [
            &sets.bounding,
            &sets.permitted,
            &sets.effective,
            &sets.inheritable,
            &sets.ambient,
        ]
        .map(Vec::len)
    };
    assert_eq!(count(&build_with(|_| {}).unwrap()), [14, 14, 14, 0, 0]);
    assert_eq!(
        count(&build_with(|input| input.user.uid = 1).unwrap()),
        [14, 0, 0, 0, 0]
    );
    let privileged = build_with(|input| input.container.privileged = true).unwrap();
    assert_eq!(count(&privileged), [41, 41, 41, 0, 0]);
    let refused = build_with(|input| input.container.cap_add = words("SYS_ADMON")).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "unknown capability `SYS_ADMON`, did you mean `SYS_ADMIN`?"
    );
}

#[test]
fn a_privileged_container_is_confined_only_by_namespaces() {
    let privileged = |input: &mut TestInput| input.container.privileged = true;
    assert_eq!(show("/linux/maskedPaths", privileged), "");
    assert_eq!(show("/linux/readonlyPaths", privileged), "");
    assert_eq!(show("/linux/seccomp", privileged), "nothing");
    assert_eq!(
        show("/linux/resources/devices", privileged),
        r#"{"access":"rwm","allow":true,"type":"a"}"#
    );
    assert_eq!(
        show("/mounts/3", privileged),
        "destination: /sys\noptions: [\"nosuid\",\"noexec\",\"nodev\",\"rw\"]\nsource: sysfs\ntype: sysfs"
    );
}

/// Source: dockerd 20.10, in the `container` suite.
#[test]
fn a_privileged_container_can_write_to_sysfs_even_if_its_root_is_read_only() {
    let sysfs = show("/mounts/3", |input| {
        input.container.privileged = true;
        input.container.read_only = true;
    });
    assert!(sysfs.contains("\"rw\""), "{sysfs}");
}

#[test]
fn merges_the_environment_of_defaults_image_and_spec() {
    let shown = show("/process/env", |input| {
        input.container.tty = true;
        input.image.env = words("PATH=/image A=1 B=2 broken =x");
        for (key, value) in [
            ("A", Some("one")),
            ("B", None),
            ("C", Some("x=y")),
            ("EMPTY", Some("")),
        ] {
            input
                .container
                .environment
                .insert(key.to_owned(), value.map(str::to_owned));
        }
        input.user.home = "/home/web".to_owned();
    });
    assert_eq!(
        shown,
        "PATH=/image\nHOSTNAME=box\nTERM=xterm\nA=one\nC=x=y\nEMPTY=\nHOME=/home/web"
    );
    let set = |key: &str, value: &str| {
        let (key, value) = (key.to_owned(), value.to_owned());
        show("/process/env", |input| {
            let _ = input.container.environment.insert(key, Some(value));
        })
    };
    assert!(set("HOME", "/x").ends_with("\nHOME=/x"));
    assert_eq!(
        set("A=B", "x"),
        "environment variable name `A=B` is empty or contains `=`"
    );
    assert_eq!(
        set("A", "x\0y"),
        "the environment contains a NUL character or a line break"
    );
}

#[test]
fn the_working_directory_is_absolute_and_not_in_proc() {
    let check = |image: &str, container: Option<&str>, expected: &str| {
        let shown = show("/process/cwd", |input| {
            input.image.working_dir = image.to_owned();
            input.container.working_dir = container.map(str::to_owned);
        });
        assert_eq!(shown, expected);
    };
    check("", None, "/");
    check("/app/./x/..", None, "/app");
    check("/app", Some("/other/"), "/other");
    check(
        "/app",
        Some("rel"),
        "working directory `rel` is not an absolute path",
    );
    check(
        "/proc/self/fd/7",
        None,
        "working directory `/proc/self/fd/7` is inside /proc",
    );
    check(
        "/x/../proc/1/root",
        None,
        "working directory `/x/../proc/1/root` is inside /proc",
    );
}

fn bind(target: &str) -> ResolvedMount {
    let source = ResolvedSource::Host {
        path: "/data".into(),
        recursive: true,
        writable_below: false,
        propagation: None,
    };
    ResolvedMount {
        target: target.to_owned(),
        read_only: false,
        source,
    }
}

fn tmpfs(options: &str) -> ResolvedMount {
    let options = options
        .split(';')
        .filter(|o| !o.is_empty())
        .map(str::to_owned)
        .collect();
    let source = ResolvedSource::Tmpfs {
        size: Some(4096),
        mode: Some(0o1777),
        uid: None,
        gid: None,
        options,
    };
    ResolvedMount {
        target: "/t".to_owned(),
        read_only: false,
        source,
    }
}

#[test]
fn sorts_mounts_by_depth_and_replaces_dockers_defaults() {
    let shown = show("/mounts", |input| {
        input.mounts = vec![
            bind("/a/b/c"),
            bind("/a"),
            bind("/dev/shm/"),
            bind("/etc/hosts"),
            bind("/a//b"),
        ];
        input.mounts[1].read_only = true;
    });
    let own: Vec<&str> = shown.lines().skip(6).collect();
    assert_eq!(
        own,
        [
            "/a bind /data rbind,rprivate,ro,rro",
            "/dev/shm bind /data rbind,rprivate,rw",
            "/etc/hosts bind /data rbind,rprivate,rw",
            "/a/b bind /data rbind,rprivate,rw",
            "/a/b/c bind /data rbind,rprivate,rw",
        ]
    );
    let etc = show("/mounts", |input| input.mounts = vec![bind("/etc")]);
    let own: Vec<&str> = etc.lines().skip(7).collect();
    assert_eq!(
        own,
        [
            "/etc bind /data rbind,rprivate,rw",
            "/etc/hosts bind /run/hosts rbind,rprivate,rw",
        ]
    );
    let twice = show("/mounts", |input| {
        input.mounts = vec![bind("/a"), bind("/b/../a/")]
    });
    assert_eq!(twice, "more than one mount has the target `/b/../a/`");
}

#[test]
fn system_directories_cannot_be_covered() {
    let check = |target: &str, expected: bool| {
        let built = build_with(|input| input.mounts = vec![bind(target)]);
        assert_eq!(built.is_ok(), expected, "{target}");
    };
    for target in [
        "/",
        "//",
        "/.",
        "/proc/sys",
        "/proc/1",
        "/proc/version",
        "/x/../proc/self",
        "rel",
        "",
        "/a\0",
    ] {
        check(target, false);
    }
    for target in [
        "/data",
        "/process",
        "/proc",
        "/proc/meminfo",
        "/sys",
        "/sys/fs/cgroup",
        "/sys/class",
        "/dev",
        "/dev/shm",
        "/dev/bus/usb",
        "/system",
    ] {
        check(target, true);
    }
    for (target, expected) in [("/proc", false), ("/dev", false), ("/sys/fs/cgroup", true)] {
        let mount = ResolvedMount {
            target: target.to_owned(),
            ..tmpfs("")
        };
        let built = build_with(|input| input.mounts = vec![mount]);
        assert_eq!(built.is_ok(), expected, "tmpfs on {target}");
    }
    let shown = show("/mounts", |input| input.mounts = vec![bind("/proc/sys")]);
    assert_eq!(
        shown,
        "nothing can be mounted at `/proc/sys`: the kernel's /proc cannot be mounted over"
    );
}

#[test]
fn a_tmpfs_option_replaces_an_earlier_one() {
    let check = |options: &str, expected: &str| {
        let shown = show("/mounts", |input| input.mounts = vec![tmpfs(options)]);
        let line = shown.lines().find(|line| line.starts_with("/t "));
        assert_eq!(line.unwrap_or(&shown), expected);
    };
    check("", "/t tmpfs tmpfs nosuid,nodev,noexec,size=4096,mode=1777");
    check(
        "exec;size=1m",
        "/t tmpfs tmpfs nosuid,nodev,exec,size=4096,mode=1777",
    );
    check(
        "nr_inodes=10",
        "/t tmpfs tmpfs nosuid,nodev,noexec,nr_inodes=10,size=4096,mode=1777",
    );
    check("bogus", "`bogus` is not a supported tmpfs option");
    check(
        "mode=1,suid",
        "`mode=1,suid` is not a supported tmpfs option",
    );
}

#[test]
fn joins_namespaces_of_other_containers_and_leaves_out_the_hosts() {
    let change = |input: &mut TestInput| {
        input.namespaces.network = Namespace::Host;
        input.namespaces.pid = Namespace::Join("/proc/7/ns/pid".into());
        input.namespaces.ipc = Namespace::Host;
        input.namespaces.uts = Namespace::Host;
    };
    assert_snapshot!(show("/linux/namespaces", change), @r#"
    {"type":"mount"}
    {"path":"/proc/7/ns/pid","type":"pid"}
    {"type":"cgroup"}
    "#);
    assert_eq!(show("/linux/sysctl", change), "");
    assert_eq!(show("/hostname", change), "nothing");
    assert!(show("/mounts", change).contains("/dev/shm bind /dev/shm bind,rprivate"));
}

#[test]
fn allows_only_sysctls_of_the_containers_namespaces() {
    let check = |key: &str, host: bool, expected: &str| {
        let shown = show("/linux/sysctl", |input| {
            input
                .container
                .sysctls
                .insert(key.to_owned(), "1".to_owned());
            if host {
                input.namespaces.network = Namespace::Host;
                input.namespaces.ipc = Namespace::Host;
            }
        });
        let shown = shown
            .lines()
            .find(|line| line.contains(key))
            .unwrap_or_default();
        assert_eq!(shown, expected.replace("KEY", key));
    };
    let refused = "sysctl `KEY` cannot be set for a container: ";
    check("net.core.somaxconn", false, "KEY: 1");
    check("kernel.shmmax", false, "KEY: 1");
    check("fs.mqueue.msg_max", false, "KEY: 1");
    check(
        "net.core.somaxconn",
        true,
        &format!("{refused}the container uses the host's network"),
    );
    check(
        "kernel.shmmax",
        true,
        &format!("{refused}the container uses the host's ipc namespace"),
    );
    for key in [
        "kernel.core_pattern",
        "vm.swappiness",
        "kernel.domainname",
        "kernel",
    ] {
        check(
            key,
            false,
            &format!("{refused}it would affect the whole host"),
        );
    }
    for key in [
        "kernel/core_pattern",
        "net..x",
        "net.ipv4/../../kernel.x",
        "kernel.shmmax=1+kernel.core_pattern",
    ] {
        check(
            key,
            false,
            &format!("{refused}a name consists of words separated by dots"),
        );
    }
}

#[test]
fn converts_resource_limits() {
    let memory = |limit, swap, reservation| {
        show("/linux/resources/memory", |input| {
            input.container.resources.memory_limit = limit;
            input.container.resources.memory_swap = swap;
            input.container.resources.memory_soft_limit = reservation;
        })
        .replace('\n', " ")
    };
    let m = 1 << 20;
    assert_eq!(memory(None, None, None), "");
    assert_eq!(
        memory(Some(16 * m), None, Some(8 * m)),
        "limit: 16777216 reservation: 8388608 swap: 33554432"
    );
    assert_eq!(
        memory(Some(16 * m), Some(-1), None),
        "limit: 16777216 swap: -1"
    );
    assert_eq!(
        memory(Some(16 * m), Some(1), None),
        "memory and swap limit is 1: it is less than the memory limit"
    );
    assert_eq!(
        memory(Some(m), None, None),
        "memory limit is 1048576: it must be at least 6 MiB"
    );
    assert_eq!(
        memory(None, Some(5), None),
        "memory and swap limit is 5: it needs a memory limit"
    );
    assert_eq!(
        memory(Some(u64::MAX), None, None),
        "memory limit is 18446744073709551615: it does not fit in 63 bits"
    );
    let cpu = |millis, period, quota| {
        show("/linux/resources/cpu", |input| {
            input.container.resources.cpu_limit_millis = millis;
            input.container.resources.cpu_period = period;
            input.container.resources.cpu_quota = quota;
        })
        .replace('\n', " ")
    };
    assert_eq!(cpu(None, None, None), "");
    assert_eq!(cpu(Some(1500), None, None), "period: 100000 quota: 150000");
    assert_eq!(
        cpu(Some(500), Some(20_000), None),
        "period: 20000 quota: 10000"
    );
    assert_eq!(
        cpu(Some(1), None, None),
        "period: 100000 quota: 1000 warning: the CPU limit was raised to the kernel's minimum of 1 ms per period"
    );
    assert_eq!(
        cpu(Some(1), None, Some(5000)),
        "CPU quota is 5000: a number of CPUs is also specified"
    );
    assert_eq!(
        cpu(None, Some(1), None),
        "CPU period is 1: it must be between 1 ms and 1 s"
    );
}

#[test]
fn checks_ulimits() {
    let limit = |name: &str, soft, hard| {
        let limit = Ulimit { soft, hard };
        show("/process/rlimits", |input| {
            let _ = input.container.ulimits.insert(name.to_owned(), limit);
        })
    };
    assert!(
        limit("nofile", 10, -1)
            .contains(r#"{"hard":18446744073709551615,"soft":10,"type":"RLIMIT_NOFILE"}"#)
    );
    assert_eq!(limit("nofiles", 1, 1), "`nofiles` is not a ulimit");
    assert_eq!(
        limit("core", -1, 5),
        "ulimit `core`: the soft limit -1 is above the hard limit 5"
    );
}

#[test]
fn a_device_gets_a_node_and_a_rule() {
    let change = |input: &mut TestInput| {
        let (source, target) = ("/dev/null".to_owned(), "/dev/xnull".to_owned());
        input.container.devices = vec![Device {
            source,
            target,
            permissions: "rw".to_owned(),
        }];
        input.container.device_cgroup_rules = vec!["c 10:* rwm".to_owned()];
    };
    assert!(show("/linux/devices", change).contains(r#""path":"/dev/xnull""#));
    let rules = show("/linux/resources/devices", change);
    let last: Vec<&str> = rules.lines().rev().take(2).collect();
    assert_eq!(
        last,
        [
            r#"{"access":"rwm","allow":true,"major":10,"type":"c"}"#,
            r#"{"access":"rw","allow":true,"major":1,"minor":3,"type":"c"}"#,
        ]
    );
}

#[test]
fn security_options_remove_confinement() {
    let security = Security {
        no_new_privileges: Some(true),
        seccomp: SeccompProfile::Unconfined,
        unconfined_system_paths: true,
        apparmor: Some("unconfined".to_owned()),
        ..Security::default()
    };
    let change = |input: &mut TestInput| input.container.security = security.clone();
    assert_eq!(show("/process/noNewPrivileges", change), "true");
    assert_eq!(show("/process/apparmorProfile", change), "nothing");
    assert_eq!(show("/linux/seccomp", change), "nothing");
    assert_eq!(show("/linux/maskedPaths", change), "");
}

#[test]
fn rejects_a_host_name_with_a_line_break() {
    let refused = show("/hostname", |input| input.hostname = "a\nb".to_owned());
    assert_eq!(
        refused,
        "the host name contains a NUL character or a line break"
    );
    assert!(build_with(|input| input.hostname = "x".repeat(65)).is_err());
}

#[test]
fn merges_the_health_check_of_spec_image_and_defaults() {
    let second = Duration::from_secs;
    let image = ImageDefaults {
        healthcheck: Some(Healthcheck {
            test: Some(HealthTest::Shell("curl x".to_owned())),
            interval: Some(second(7)),
            retries: Some(9),
            ..Healthcheck::default()
        }),
        ..ImageDefaults::default()
    };
    let mut container = ContainerSpec::default();
    let check = effective_healthcheck(&image, &container).unwrap();
    assert_eq!(check.args, ["/bin/sh", "-c", "curl x"]);
    assert_eq!(
        (check.interval, check.timeout, check.retries),
        (second(7), second(30), 9)
    );
    assert_eq!(
        (check.start_period, check.start_interval),
        (second(0), second(5))
    );
    container.healthcheck = Some(Healthcheck {
        timeout: Some(second(2)),
        interval: Some(second(0)),
        ..Healthcheck::default()
    });
    let check = effective_healthcheck(&image, &container).unwrap();
    assert_eq!((check.interval, check.timeout), (second(7), second(2)));
    container.healthcheck = Some(Healthcheck {
        test: Some(HealthTest::Disabled),
        ..Healthcheck::default()
    });
    assert_eq!(effective_healthcheck(&image, &container), None);
    assert_eq!(
        effective_healthcheck(&ImageDefaults::default(), &ContainerSpec::default()),
        None
    );
}

#[test]
fn parses_signals_by_name_and_number() {
    let check =
        |text: &str, expected: Option<i32>| assert_eq!(parse_signal(text).ok(), expected, "{text}");
    check("SIGTERM", Some(15));
    check("quit", Some(3));
    check("9", Some(9));
    check("SIGRTMIN+3", Some(37));
    check("RTMAX-1", Some(63));
    check("SIGRTMIN", Some(34));
    check("SIGWINCH", Some(28));
    for text in ["", "0", "65", "-9", "SIGNOPE", "RTMIN+31", "RTMIN-1"] {
        check(text, None);
    }
    let image = ImageDefaults {
        stop_signal: Some("SIGQUIT".to_owned()),
        ..ImageDefaults::default()
    };
    let mut container = ContainerSpec::default();
    assert_eq!(stop_signal(&image, &container).unwrap(), 3);
    assert_eq!(stop_grace(&container), Duration::from_secs(10));
    container.stop_signal = Some("INT".to_owned());
    assert_eq!(stop_signal(&image, &container).unwrap(), 2);
}

/// Lets runc run the configuration, to check that it is valid. Skipped if runc is not installed.
#[test]
fn runc_runs_the_configuration() {
    let runc = |args: &[&str]| Command::new("runc").args(args).output();
    if runc(&["--version"]).is_err() || !Path::new("/bin/busybox").exists() {
        return;
    }
    let bundle = tempfile::tempdir().unwrap();
    let rootfs = bundle.path().join("rootfs");
    fs::create_dir_all(rootfs.join("bin")).unwrap();
    fs::copy("/bin/busybox", rootfs.join("bin/busybox")).unwrap();
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let host_capabilities = CapabilitySet::from_status(&status).unwrap();
    let mut container = ContainerSpec {
        command: Some(words("/bin/busybox sh -c")),
        ..ContainerSpec::default()
    };
    let script =
        "echo $(/bin/busybox id -G) $HOSTNAME $(/bin/busybox grep -c Seccomp:.2 /proc/self/status)";
    container.command.as_mut().unwrap().push(script.to_owned());
    // The test may run with lower limits, which not every host allows it to raise.
    container.ulimits.insert(
        "nofile".to_owned(),
        Ulimit {
            soft: 100,
            hard: 100,
        },
    );
    let id = format!("wharfie-spec-test-{}", std::process::id());
    let built = build(&SpecInput {
        container: &container,
        image: &ImageDefaults::default(),
        user: ResolvedUser {
            uid: 5,
            gid: 6,
            groups: vec![7, 8],
            home: "/".to_owned(),
        },
        hostname: "box".to_owned(),
        mounts: vec![tmpfs("")],
        etc: EtcFiles::default(),
        namespaces: Namespaces::default(),
        device_env: Vec::new(),
        disks: Vec::new(),
        devices: Vec::new(),
        host_capabilities,
        host_open_files: 4096,
        host_core_size: u64::MAX,
        cgroup_path: PathBuf::from("/").join(&id),
        terminal_size: None,
    })
    .unwrap();
    fs::write(
        bundle.path().join("config.json"),
        serde_json::to_vec(&built.spec).unwrap(),
    )
    .unwrap();
    let root = bundle.path().join("state");
    let (root, path) = (root.to_str().unwrap(), bundle.path().to_str().unwrap());
    let output = runc(&["--root", root, "run", "--bundle", path, &id]).unwrap();
    let _ = runc(&["--root", root, "delete", "--force", &id]);
    let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    assert_eq!(
        text,
        "6 7 8 box 1",
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
