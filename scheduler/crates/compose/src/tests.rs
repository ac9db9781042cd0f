//! Loader tests: small projects, and the models, canonical files and messages that they produce.

mod attributes;
mod canaries;
mod canonical;
mod discovery;
mod errors;
mod grammar;
mod included;
mod laws;
mod lints;
mod merging;
mod mistakes;
mod model;
mod page;
mod property;
mod route_rules;
mod secret_commands;
mod selection;
mod source_ranges;
mod values;
mod variables;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::{FetchError, Fetched, Files, LoadError, LoadOptions, Project, Remote, Source, load};

/// In-memory files.
#[derive(Default)]
struct Disk(BTreeMap<PathBuf, Vec<u8>>);

impl Files for Disk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, "no such file");
        self.0.get(path).cloned().ok_or_else(missing)
    }

    fn exists(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Fetches `git://host/NAME` from the directory `/fetched/NAME`.
    fn fetch(&self, remote: &Remote) -> Result<Fetched, FetchError> {
        let name = match remote {
            Remote::Git(repository) => repository.url.trim_start_matches("git://host/"),
            Remote::Artifact(reference) => reference,
        };
        let root = Path::new("/fetched").join(name);
        let file = root.join("compose.yaml");
        if !self.exists(&file) {
            return Err(FetchError {
                message: "not found".to_owned(),
                hint: None,
            });
        }
        Ok(Fetched { file, root })
    }
}

/// A project in `/shop`, described by `=== NAME` lines that are each followed by that file's
/// content. Files whose names begin with `compose` are loaded in order.
struct Case {
    disk: Disk,
    options: LoadOptions,
}

impl Case {
    fn new(text: &str) -> Self {
        let mut disk = Disk::default();
        let mut sources = Vec::new();
        let text = if text.trim_start().starts_with("=== ") {
            text.to_owned()
        } else {
            format!("=== compose.yaml\n{text}")
        };
        for file in text.split("=== ").skip(1) {
            let (name, content) = file.split_once('\n').unwrap_or((file, ""));
            let path = Path::new("/shop").join(name.trim());
            if name.starts_with("compose") {
                sources.push(Source {
                    path: path.clone(),
                    text: None,
                });
            }
            disk.0.insert(path, content.as_bytes().to_vec());
        }
        let options = LoadOptions {
            files: sources,
            project_directory: PathBuf::from("/shop"),
            environment: BTreeMap::from([
                ("HOME".to_owned(), "/home/me".to_owned()),
                ("SET".to_owned(), "value".to_owned()),
                ("EMPTY".to_owned(), String::new()),
            ]),
            ..LoadOptions::default()
        };
        Self { disk, options }
    }

    fn load(&self) -> Result<Project, LoadError> {
        load(&self.options, &self.disk)
    }

    #[track_caller]
    fn project(&self) -> Project {
        match self.load() {
            Ok(project) => project,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Formats errors and warnings one per line, with their locations.
fn titles(diagnostics: &[super::Diagnostic]) -> String {
    let line = |diagnostic: &super::Diagnostic| {
        let title = diagnostic.title();
        let Some((path, line, column)) = diagnostic.position() else {
            return format!("{title}\n");
        };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        format!("{name}:{line}:{column} {title}\n")
    };
    diagnostics.iter().map(line).collect()
}
