//! Compares how `wharfie config` and Docker Compose 5.5.1 interpret Compose files.
//!
//! | path | content |
//! |---|---|
//! | `cases/NAME/` | a project; `args` holds the options before `config`, if it needs any |
//! | `refused/NAME.yaml` | a file that both refuse; its first lines are our errors |
//! | `differences.txt` | where each difference in `docs/reference/differences.md` shows |
//!
//! `config` needs neither a node nor a daemon. `tests/install.sh` fetches Docker Compose; the variable
//! `DOCKER_COMPOSE` selects another binary.
#![allow(clippy::unwrap_used)]

mod agreement;
mod choices;
mod compare;
mod differences;
mod elsewhere;
mod fixed_point;
mod limits;
mod refusals;
mod schema;
#[path = "../support.rs"]
mod support;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;
use std::thread;

/// A project to load.
struct Case {
    name: String,
    directory: PathBuf,
    /// The options that precede `config`.
    options: Vec<String>,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .canonicalize()
        .unwrap()
}

/// Returns the projects in `cases/`, the examples, and the file that the loader's own tests use as
/// a fixture.
fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for (folder, prefix) in [("tests/compose/cases", ""), ("examples", "example-")] {
        for entry in fs::read_dir(root().join(folder)).unwrap() {
            let directory = entry.unwrap().path();
            if directory.is_dir() {
                let name = directory.file_name().unwrap().to_str().unwrap();
                let text = fs::read_to_string(directory.join("args")).unwrap_or_default();
                cases.push(Case {
                    name: format!("{prefix}{name}"),
                    options: text.split_whitespace().map(str::to_owned).collect(),
                    directory,
                });
            }
        }
    }
    cases.push(Case {
        name: "loader".to_owned(),
        directory: root().join("scheduler/crates/compose/src/tests"),
        options: vec!["-f".to_owned(), "everything.yaml".to_owned()],
    });
    cases.sort_by(|a, b| a.name.cmp(&b.name));
    cases
}

impl Case {
    fn config(&self, program: &Path, arguments: &[&str]) -> Output {
        self.config_with(program, &[], arguments)
    }

    /// Runs `config` with additional options before it.
    fn config_with(&self, program: &Path, before: &[&str], after: &[&str]) -> Output {
        let mut command = bare(program, &self.directory);
        command.args(&self.options).args(before);
        command.arg("config").args(after).output().unwrap()
    }
}

/// Builds a command that runs in a directory with an empty environment.
fn bare(program: &Path, directory: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(directory)
        .env_clear()
        .env("HOME", "/home/me")
        .env("PATH", "/usr/bin:/bin")
        .envs(support::docker::SHORT_LIVED)
        .env("DOCKER_HOST", "unix:///nonexistent/docker.sock")
        .env("WHARFIE_HOST", "unix:///nonexistent/wharfie.sock")
        .stdin(Stdio::null());
    command
}

fn wharfie() -> &'static Path {
    Path::new(support::binary())
}

/// Returns Docker Compose, or `None` if the test has to be skipped.
fn docker_compose() -> Option<PathBuf> {
    support::docker::compose().map(PathBuf::from)
}

/// Checks all items in parallel on all CPUs, and returns the findings in order.
fn each<T: Sync>(items: &[T], look: impl Fn(&T) -> Vec<String> + Sync) -> Vec<String> {
    let found = Mutex::new(Vec::new());
    let next = Mutex::new(items.iter());
    let threads = thread::available_parallelism().map_or(2, usize::from);
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let Some(item) = next.lock().unwrap().next() else {
                        return;
                    };
                    let lines = look(item);
                    found.lock().unwrap().extend(lines);
                }
            });
        }
    });
    let mut found = found.into_inner().unwrap();
    found.sort();
    found
}
