//! Tests CLI output: help, errors, and the results of commands that need no node.
//!
//! Every command runs in an empty directory with a cleared environment, so the output does not
//! depend on the machine. The directory's path is written as `[DIR]`.
#![allow(clippy::unwrap_used)]

mod check;
mod completion;
mod config;
mod contexts;
mod errors;
mod fake_node;
mod help;
mod install_script;
mod interrupts;
mod no_node;
mod publish;
mod stack;
mod stats;
mod unsupported;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

/// A temporary project directory, and the environment of the commands in it.
struct TestProject {
    directory: TempDir,
    environment: Vec<(&'static str, &'static str)>,
}

impl TestProject {
    fn empty() -> Self {
        Self {
            directory: TempDir::new().unwrap(),
            environment: Vec::new(),
        }
    }

    /// Creates a directory with a `compose.yaml`.
    fn with(compose: &str) -> Self {
        Self::empty().file("compose.yaml", compose)
    }

    fn file(self, name: &str, content: &str) -> Self {
        let path = self.directory.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
        self
    }

    fn env(mut self, key: &'static str, value: &'static str) -> Self {
        self.environment.push((key, value));
        self
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Runs `wharfie` and returns its output, and its exit code unless that is 0.
    fn run(&self, arguments: &str) -> String {
        self.transcript(self.start(arguments).wait_with_output().unwrap())
    }

    fn transcript(&self, output: Output) -> String {
        let mut text = String::from_utf8(output.stdout).unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        if !stderr.is_empty() {
            text.push_str(&format!("--- stderr\n{stderr}"));
        }
        match output.status.code() {
            Some(0) => {}
            code => text.push_str(&format!("--- exit {}\n", code.unwrap())),
        }
        let directory = self.path().canonicalize().unwrap();
        text.replace(directory.to_str().unwrap(), "[DIR]")
    }

    /// Returns the socket where commands look for a node.
    fn socket(&self) -> PathBuf {
        self.path().join("wharfie.sock")
    }

    fn start(&self, arguments: &str) -> Child {
        Command::new(env!("CARGO_BIN_EXE_wharfie"))
            .args(arguments.split_whitespace())
            .current_dir(self.path().canonicalize().unwrap())
            .env_clear()
            .env("WHARFIE_EXEC_ROOT", self.path())
            .env("WHARFIE_DATA_ROOT", self.path().join("data"))
            .env("COLUMNS", "100")
            .envs(self.environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }
}

#[test]
fn every_sibling_file_is_a_module() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cli");
    let main = include_str!("main.rs");
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let stem = path.file_stem().unwrap().to_str().unwrap().to_owned();
        assert!(
            stem == "main" || main.contains(&format!("mod {stem};")),
            "`mod {stem};` is missing"
        );
    }
}
