//! Checks the project conventions that the compiler cannot.

#![allow(clippy::unwrap_used)]

mod crate_sizes;
mod cycles;
mod guarantees;
mod imports;
mod messages;
mod task_writers;
mod word_limits;

use std::fs;
use std::path::{Path, PathBuf};

/// Imports that are forbidden in the scheduler and in the agent's pure decision modules.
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

/// The agent's pure modules, which make decisions and have no side effects.
const PURE: [&str; 24] = [
    "agent/crates/distribution/src/registry/range.rs",
    "agent/crates/distribution/src/registry/route.rs",
    "agent/crates/node/src/offline_restart.rs",
    "agent/crates/cluster/src/manager/worker/view.rs",
    "agent/crates/cluster/src/session/admission.rs",
    "agent/crates/cluster/src/session/framing.rs",
    "agent/crates/cluster/src/session/message.rs",
    "agent/crates/cluster/src/session/leader_discovery.rs",
    "agent/crates/node/src/plan.rs",
    "agent/crates/node/src/task_status.rs",
    "agent/crates/runtime/src/spec.rs",
    "agent/crates/runtime/src/health.rs",
    "agent/crates/image/src/reference.rs",
    "agent/crates/dns/src/zones.rs",
    "agent/crates/host/src/monitoring/exposition.rs",
    "agent/crates/host/src/monitoring/history/interval.rs",
    "agent/crates/host/src/monitoring/history/series.rs",
    "agent/crates/host/src/monitoring/page.rs",
    "agent/crates/host/src/monitoring/schedule.rs",
    "agent/crates/api/src/docker/swarm/describe.rs",
    "agent/crates/api-engine/src/docker/service_name.rs",
    "agent/crates/api/src/docker/swarm/translate.rs",
    "agent/crates/api/src/ui/guard.rs",
    "agent/crates/api/src/ui/session.rs",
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

/// Returns whether this is a test file. Test files are covered by the header of the module that
/// they test.
fn is_test(path: &Path) -> bool {
    path.components().any(|part| part.as_os_str() == "tests")
        || path.file_stem().is_some_and(|stem| stem == "tests")
}

#[test]
fn every_file_has_a_module_header() {
    let silent: Vec<String> = ["scheduler", "agent", "cli", "tests"]
        .into_iter()
        .flat_map(sources)
        .filter(|path| path.starts_with(root().join("tests")) || !is_test(path))
        .filter(|path| !fs::read_to_string(path).unwrap().starts_with("//!"))
        .map(|path| name(&path))
        .collect();
    assert_eq!(silent, Vec::<String>::new(), "files without a `//!` header");
}

#[test]
fn pure_modules_have_no_side_effects() {
    let scheduler = sources("scheduler")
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

/// Only the host, the builder and the API combine drivers.
#[test]
fn drivers_depend_only_on_the_shared_crates() {
    let shared = ["archive", "dockerfile", "model", "sys"].map(|name| format!("wharfie-{name}"));
    for driver in ["dns", "image", "ingress", "network", "runtime", "volume"] {
        let manifest = root().join(format!("agent/crates/{driver}/Cargo.toml"));
        let manifest = fs::read_to_string(manifest).unwrap();
        let others: Vec<&str> = (manifest.lines())
            .filter_map(|line| line.split(['.', ' ']).next())
            .filter(|name| name.starts_with("wharfie-") || *name == "scheduler")
            .filter(|name| !shared.iter().any(|allowed| allowed == name))
            .collect();
        assert_eq!(others, Vec::<&str>::new(), "dependencies of {driver}");
    }
}

/// The commands use the node's API. They share only formats and helpers with the node.
#[test]
fn the_command_line_compiles_without_the_node() {
    let shared = [
        "api-types",
        "archive",
        "backup",
        "build-input",
        "image",
        "project-files",
        "sys",
    ];
    let node: Vec<String> = (fs::read_dir(root().join("agent/crates")).unwrap())
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !shared.contains(&name.as_str()))
        .map(|name| format!("wharfie-{name}"))
        .chain(["agent".to_owned()])
        .collect();
    let own = ["client", "commands", "compose-files", "output", "workflows"]
        .map(|name| format!("cli/crates/{name}"));
    let shared = shared.map(|name| format!("agent/crates/{name}"));
    for folder in own.iter().chain(&shared) {
        let manifest = fs::read_to_string(root().join(folder).join("Cargo.toml")).unwrap();
        let forbidden: Vec<&str> = (manifest.lines())
            .filter_map(|line| line.split(['.', ' ']).next())
            .filter(|name| node.iter().any(|crate_name| crate_name == name))
            .collect();
        assert_eq!(forbidden, Vec::<&str>::new(), "dependencies of {folder}");
    }
}

#[test]
fn every_file_under_tests_belongs_to_a_test_target() {
    let manifest = ["cli/Cargo.toml", "agent/Cargo.toml", "scheduler/Cargo.toml"]
        .map(|it| fs::read_to_string(root().join(it)).unwrap())
        .concat();
    let mut forgotten = Vec::new();
    // The scripts there build their clients themselves.
    let peers = root().join("tests/peers");
    let xtask = root().join("tests/xtask");
    for path in sources("tests") {
        if path.starts_with(&peers) || path.starts_with(&xtask) {
            continue;
        }
        let stem = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let own_manifest = fs::read_to_string(path.with_file_name("Cargo.toml"));
        let declared = manifest.contains(&format!("../{}", name(&path)))
            || own_manifest.is_ok_and(|text| text.contains(&format!("\"{stem}.rs\"")));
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
