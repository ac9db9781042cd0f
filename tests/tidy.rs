//! The house rules that no compiler checks.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};

/// What the scheduler, and the agent's deciding modules, must not import.
const ACTING: [&str; 8] = [
    "tokio::",
    "std::fs",
    "std::process",
    "std::net::Tcp",
    "std::net::Udp",
    "nix::",
    "reqwest::",
    "std::thread",
];

/// The agent's modules that decide and never act.
const PURE: [&str; 24] = [
    "agent/src/distribution/registry/range.rs",
    "agent/src/distribution/registry/route.rs",
    "agent/src/node/offline_restart.rs",
    "agent/src/cluster/manager/worker/view.rs",
    "agent/src/cluster/session/admission.rs",
    "agent/src/cluster/session/framing.rs",
    "agent/src/cluster/session/message.rs",
    "agent/src/cluster/session/leader_discovery.rs",
    "agent/src/node/plan.rs",
    "agent/src/node/task_status.rs",
    "agent/src/drivers/container/spec.rs",
    "agent/src/drivers/container/health.rs",
    "agent/src/drivers/image/reference.rs",
    "agent/src/drivers/dns/zones.rs",
    "agent/src/monitoring/exposition.rs",
    "agent/src/monitoring/history/interval.rs",
    "agent/src/monitoring/history/series.rs",
    "agent/src/monitoring/page.rs",
    "agent/src/monitoring/schedule.rs",
    "agent/src/api/docker/swarm/describe.rs",
    "agent/src/api/docker/swarm/name.rs",
    "agent/src/api/docker/swarm/translate.rs",
    "agent/src/api/ui/guard.rs",
    "agent/src/api/ui/session.rs",
];

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn sources(folder: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut open = vec![root().join(folder)];
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

fn name(path: &Path) -> String {
    path.strip_prefix(root()).unwrap().display().to_string()
}

/// Files of tests stand under the header of what they test.
fn is_test(path: &Path) -> bool {
    path.components().any(|part| part.as_os_str() == "tests")
        || path.file_stem().is_some_and(|stem| stem == "tests")
}

#[test]
fn every_file_says_what_it_is() {
    let silent: Vec<String> = ["scheduler/src", "agent/src", "cli/src", "tests"]
        .into_iter()
        .flat_map(sources)
        .filter(|path| path.starts_with(root().join("tests")) || !is_test(path))
        .filter(|path| !fs::read_to_string(path).unwrap().starts_with("//!"))
        .map(|path| name(&path))
        .collect();
    assert_eq!(silent, Vec::<String>::new(), "files without a `//!` header");
}

#[test]
fn deciding_modules_do_not_act() {
    let scheduler = sources("scheduler/src")
        .into_iter()
        .filter(|path| !is_test(path));
    let pure = PURE.iter().map(|path| root().join(path));
    let mut acting = Vec::new();
    for path in scheduler.chain(pure) {
        let text = fs::read_to_string(&path).unwrap();
        let code = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        for line in code {
            if ACTING.iter().any(|word| line.contains(word)) {
                acting.push(format!("{}: {}", name(&path), line.trim()));
            }
        }
    }
    assert_eq!(acting, Vec::<String>::new());
}

/// Only `host/linux.rs` puts drivers together.
#[test]
fn drivers_do_not_import_each_other() {
    let folder = "agent/src/drivers";
    let drivers: Vec<String> = fs::read_dir(root().join(folder))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir())
        .map(|path| path.file_name().unwrap().to_str().unwrap().to_owned())
        .collect();
    let mut imports = Vec::new();
    for path in sources(folder).into_iter().filter(|path| !is_test(path)) {
        let name = name(&path);
        let below = name.trim_start_matches(folder).trim_start_matches('/');
        let own = below.split(['/', '.']).next().unwrap();
        let text = fs::read_to_string(&path).unwrap();
        let others = drivers.iter().filter(|driver| *driver != own);
        for other in others {
            if text.contains(&format!("drivers::{other}::"))
                || text.contains(&format!("drivers::{other};"))
            {
                imports.push(format!("{name} imports {other}"));
            }
        }
    }
    assert_eq!(imports, Vec::<String>::new());
}

#[test]
fn every_file_of_tests_is_part_of_a_test() {
    let manifest = ["cli/Cargo.toml", "agent/Cargo.toml", "scheduler/Cargo.toml"]
        .map(|it| fs::read_to_string(root().join(it)).unwrap())
        .concat();
    let mut forgotten = Vec::new();
    // The scripts there build their clients themselves.
    let peers = root().join("tests/peers");
    for path in sources("tests") {
        if path.starts_with(&peers) {
            continue;
        }
        let stem = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let declared = manifest.contains(&format!("../{}", name(&path)));
        let siblings: Vec<PathBuf> = sources("tests")
            .into_iter()
            .filter(|other| *other != path)
            .collect();
        let included = siblings.iter().any(|other| {
            let text = fs::read_to_string(other).unwrap();
            text.contains(&format!("mod {stem};"))
        });
        if !declared && !included {
            forgotten.push(name(&path));
        }
    }
    assert_eq!(
        forgotten,
        Vec::<String>::new(),
        "files that no `[[test]]` and no `mod` names"
    );
}
