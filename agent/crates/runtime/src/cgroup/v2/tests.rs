//! Tests against a plain directory that stands in for cgroup v2. Each file holds the last value
//! written.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::super::{Cgroup, CgroupLayout};
use super::*;

const GROUP: &str = "wharfie/a";

/// Creates a directory that stands in for the mount point, with these controllers.
fn mounted(controllers: &str) -> tempfile::TempDir {
    let mount = tempfile::tempdir().unwrap();
    fs::write(mount.path().join("cgroup.controllers"), controllers).unwrap();
    mount
}

fn cgroup(mount: &tempfile::TempDir) -> Cgroup {
    Cgroup {
        layout: Arc::new(CgroupLayout::V2(mount.path().to_owned())),
        path: GROUP.into(),
    }
}

/// Returns the contents of a directory's files, one line each.
fn files(directory: &Path) -> String {
    let entries = fs::read_dir(directory).unwrap().flatten();
    let files: BTreeMap<String, String> = entries
        .filter_map(|entry| {
            let name = entry.file_name().into_string().unwrap();
            Some((name, fs::read_to_string(entry.path()).ok()?))
        })
        .collect();
    files
        .iter()
        .map(|(name, text)| format!("{name}: {text}\n"))
        .collect()
}

/// Creates a cgroup with these limits, and compares its files and the warnings. The kernel does not
/// support the files in `missing`.
#[track_caller]
fn check(resources: Value, missing: &[&str], expected: &str) {
    let mount = mounted("");
    let directory = mount.path().join(GROUP);
    for file in missing {
        // A directory cannot be written to, like a file that the kernel does not have.
        fs::create_dir_all(directory.join(file)).unwrap();
    }
    let resources: LinuxResources = serde_json::from_value(resources).unwrap();
    let text = match cgroup(&mount).create(&resources) {
        Ok(warnings) => {
            let mut text = files(&directory);
            for warning in warnings {
                let what = warning.split(" (os error").next().unwrap();
                text += &format!("warning: {what}\n");
            }
            text
        }
        Err(error) => error.message(),
    };
    assert_eq!(text.trim_end(), expected);
}

#[test]
fn limits_memory_and_swap_separately() {
    check(
        json!({ "memory": { "limit": 67_108_864, "swap": 134_217_728, "reservation": 1_048_576 } }),
        &[],
        "memory.low: 1048576\nmemory.max: 67108864\nmemory.swap.max: 67108864",
    );
    check(
        json!({ "memory": { "limit": 4096, "swap": 4096 } }),
        &[],
        "memory.max: 4096\nmemory.swap.max: 0",
    );
    check(
        json!({ "memory": { "limit": -1, "swap": -1 } }),
        &[],
        "memory.max: max\nmemory.swap.max: max",
    );
    check(
        json!({ "memory": { "swappiness": 10, "disableOOMKiller": true } }),
        &[],
        "warning: per-container swappiness is not supported by cgroup v2\n\
         warning: disabling the OOM killer is not supported by cgroup v2",
    );
    check(json!({ "memory": {} }), &[], "");
}

#[test]
fn warns_if_the_kernel_does_not_limit_swap_and_still_limits_memory() {
    check(
        json!({ "memory": { "limit": 4096, "swap": 8192 } }),
        &["memory.swap.max"],
        "memory.max: 4096\n\
         warning: swap limit is not supported by this kernel: Is a directory",
    );
}

#[test]
fn a_limit_that_cannot_be_set_is_an_error() {
    let mount = mounted("");
    fs::create_dir_all(mount.path().join(GROUP).join("memory.max")).unwrap();
    let resources = json!({ "memory": { "limit": 4096 } });
    let resources = serde_json::from_value(resources).unwrap();
    let error = cgroup(&mount).create(&resources).unwrap_err();
    let text = error.message();
    assert!(
        text.contains("4096") && text.contains("memory.max"),
        "{text}"
    );
}

#[test]
fn limits_cpu_by_weight_and_quota() {
    check(
        json!({ "cpu": { "shares": 1024, "quota": 50_000, "period": 100_000, "cpus": "0-1", "mems": "0" } }),
        &[],
        "cpu.max: 50000 100000\ncpu.weight: 39\ncpuset.cpus: 0-1\ncpuset.mems: 0",
    );
    check(
        json!({ "cpu": { "quota": -1 } }),
        &[],
        "cpu.max: max 100000",
    );
    check(
        json!({ "cpu": { "period": 20_000 } }),
        &[],
        "cpu.max: max 20000",
    );
    check(json!({ "cpu": { "shares": 0 } }), &[], "");
}

#[test]
fn limits_processes_and_treats_zero_as_no_limit() {
    check(json!({ "pids": { "limit": 64 } }), &[], "pids.max: 64");
    check(json!({ "pids": { "limit": 0 } }), &[], "pids.max: max");
    check(json!({ "pids": { "limit": -1 } }), &[], "pids.max: max");
}

#[test]
fn sets_the_io_weight_of_the_available_scheduler() {
    let io = |weight: u16| json!({ "blockIO": { "weight": weight } });
    check(io(300), &[], "io.bfq.weight: default 300");
    check(
        io(300),
        &["io.bfq.weight"],
        &format!("io.weight: default {}", 1 + 290 * 9999 / 990),
    );
    check(io(10), &["io.bfq.weight"], "io.weight: default 1");
    check(io(1000), &["io.bfq.weight"], "io.weight: default 10000");
    check(
        io(300),
        &["io.bfq.weight", "io.weight"],
        "warning: block I/O weight is not supported by this kernel: Is a directory",
    );
}

#[test]
fn limits_io_by_device_number() {
    check(
        json!({ "blockIO": { "throttleReadBpsDevice": [{ "major": 254, "minor": 0, "rate": 1_048_576 }] } }),
        &[],
        "io.max: 254:0 rbps=1048576",
    );
    check(
        json!({ "blockIO": { "throttleWriteIOPSDevice": [{ "major": 7, "minor": 1, "rate": 100 }] } }),
        &[],
        "io.max: 7:1 wiops=100",
    );
}

#[test]
fn unified_settings_cannot_name_a_path() {
    check(
        json!({ "unified": { "memory.high": "1000" } }),
        &[],
        "memory.high: 1000",
    );
    check(
        json!({ "unified": { "../memory.high": "1000" } }),
        &[],
        "cannot write ../memory.high: not the name of a cgroup file",
    );
}

#[test]
fn enables_controllers_for_the_container_and_not_below_it() {
    let handed = |controllers: &str| {
        let mount = mounted(controllers);
        cgroup(&mount).create(&LinuxResources::default()).unwrap();
        let directories = ["", "wharfie", GROUP];
        directories.map(|directory| {
            let file = mount.path().join(directory).join("cgroup.subtree_control");
            fs::read_to_string(file).unwrap_or_default()
        })
    };
    assert_eq!(handed("memory rdma"), ["+memory", "", ""]);
    assert_eq!(handed("rdma"), ["", "", ""]);
}

#[test]
fn freezes_thaws_and_kills_the_whole_container() {
    let mount = mounted("");
    let cgroup = cgroup(&mount);
    cgroup.create(&LinuxResources::default()).unwrap();
    let directory = mount.path().join(GROUP);
    let content = |file: &str| fs::read_to_string(directory.join(file)).unwrap();
    let frozen = |state: u8| {
        let text = format!("populated 1\nfrozen {state}\n");
        fs::write(directory.join("cgroup.events"), text).unwrap();
    };
    assert_eq!(cgroup.freeze_state().unwrap(), None);
    frozen(1);
    cgroup.freeze(FreezerState::Frozen).unwrap();
    assert_eq!(content("cgroup.freeze"), "1");
    assert_eq!(cgroup.freeze_state().unwrap(), Some(FreezerState::Frozen));
    frozen(0);
    cgroup.freeze(FreezerState::Thawed).unwrap();
    assert_eq!(content("cgroup.freeze"), "0");
    cgroup.kill().unwrap();
    assert_eq!(content("cgroup.kill"), "1");
}

#[test]
fn freeze_repeats_its_request_after_a_concurrent_thaw() {
    let mount = mounted("");
    let cgroup = cgroup(&mount);
    cgroup.create(&LinuxResources::default()).unwrap();
    let directory = mount.path().join(GROUP);
    std::thread::scope(|scope| {
        // Acts as the kernel, and as a second process that kills at the same time.
        scope.spawn(|| {
            let is_requested = || {
                let request = fs::read_to_string(directory.join("cgroup.freeze"));
                request.is_ok_and(|text| text == "1")
            };
            for frozen in ["frozen 0\n", "frozen 1\n"] {
                let begin = std::time::Instant::now();
                while !is_requested() && begin.elapsed().as_secs() < 60 {
                    std::thread::yield_now();
                }
                if frozen == "frozen 0\n" {
                    fs::write(directory.join("cgroup.freeze"), "0").unwrap();
                }
                fs::write(directory.join("cgroup.events"), frozen).unwrap();
            }
        });
        cgroup.freeze(FreezerState::Frozen).unwrap();
    });
}

#[test]
fn an_unreadable_file_is_not_an_empty_one() {
    let mount = mounted("");
    let cgroup = cgroup(&mount);
    assert!(cgroup.pids().unwrap().is_empty());
    assert_eq!(cgroup.oom_kills().unwrap(), 0);
    for name in ["cgroup.procs", "cgroup.kill", "memory.events"] {
        fs::create_dir_all(mount.path().join(GROUP).join(name)).unwrap();
    }
    assert!(cgroup.pids().is_err());
    assert!(cgroup.kill().is_err());
    assert!(cgroup.oom_kills().is_err());
}

#[test]
fn reads_statistics() {
    let mount = mounted("");
    let cgroup = cgroup(&mount);
    cgroup.create(&LinuxResources::default()).unwrap();
    assert_eq!(cgroup.oom_kills().unwrap(), 0);
    for (file, text) in [
        ("memory.events", "low 0\nhigh 0\nmax 9\noom 2\noom_kill 3\n"),
        (
            "cpu.stat",
            "usage_usec 1500\nuser_usec 1000\nsystem_usec 500\n",
        ),
        ("memory.current", "8192\n"),
        ("memory.stat", "anon 1\ninactive_file 4096\n"),
        ("memory.max", "max\n"),
        ("pids.current", "4\n"),
        ("pids.max", "64\n"),
        (
            "io.stat",
            "254:0 rbytes=10 wbytes=20 rios=1\n7:0 rbytes=1 wbytes=2 rios=1\n",
        ),
    ] {
        fs::write(mount.path().join(GROUP).join(file), text).unwrap();
    }
    assert_eq!(cgroup.oom_kills().unwrap(), 3);
    let stats = cgroup.stats().unwrap();
    assert_eq!(
        (
            stats.cpu_nanos,
            stats.cpu_user_nanos,
            stats.cpu_system_nanos
        ),
        (1_500_000, 1_000_000, 500_000)
    );
    assert_eq!(
        (stats.memory, stats.memory_inactive_file, stats.memory_limit),
        (8192, 4096, None)
    );
    assert_eq!((stats.pids, stats.pids_limit), (4, Some(64)));
    assert_eq!((stats.io_read, stats.io_written), (11, 22));
}

#[test]
fn a_removed_cgroup_has_no_usage_but_an_unreadable_one_is_an_error() {
    let mount = mounted("");
    let cgroup = cgroup(&mount);
    assert_eq!(cgroup.stats().unwrap().memory, 0);
    for file in ["memory.current", "cgroup.events"] {
        fs::create_dir_all(mount.path().join(GROUP).join(file)).unwrap();
    }
    assert!(cgroup.stats().is_err());
    assert!(cgroup.freeze_state().is_err());
}
