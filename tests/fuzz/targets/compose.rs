//! Compose files.
//!
//! - Every diagnostic can be rendered, and lies inside its file.
//! - What `config` prints is a Compose file that prints the same.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use wharfie_compose::{Files, Lints, LoadOptions, Source, load};
use wharfie_syntax::diagnostic::{Color, render_all, to_json};

use super::{Target, repository_files};

pub(super) const TARGET: Target = Target {
    name: "compose",
    check,
    seeds: || repository_files(".yaml"),
    words: WORDS,
    mutants: 400,
    ..Target::DEFAULT
};

#[rustfmt::skip]
const WORDS: &[&str] = &[
    "services:", "  web:", "image: ", "build: .", "ports:", "- \"80:80\"", "8000-8005:80/udp", "environment:", "- A=1",
    "A: ${B:-${C:?no}}", "$$", "${", "}", "volumes:", "- a:/b:ro", "./x", "depends_on: [web]",
    "{condition: service_healthy}", "networks:", "ipv4_address: 10.0.0.2", "deploy: {replicas: 2}",
    "extends: {file: other.yaml, service: web}", "include: [other.yaml]", "<<: *x", "&x", "*x", "!reset null",
    "!override []", "x-wharfie: {allow: [unused]}", "# wharfie:allow unused, links", "healthcheck: {test: [CMD]}",
    "secrets: {s: {environment: A}}", "command: sh -c 'a", "mode: 444", "1h", "64m", "-1", "0x7fffffffffffffff",
    "1e999", "~", "null", "true", "\"", "'", "|", ">-", "[", "]", "{", "}", ": ", "- ", "---", "\t", "ä", "\u{feff}",
    "\0", "\r\n", "#", "?", "profiles: [p]", "name: x", "external: true",
];

fn check(input: &[u8]) {
    let disk = Disk::with(input);
    let mut lints = Lints::for_check();
    lints.warn("pedantic").unwrap();
    let found = wharfie_compose::check(&disk.options(), &disk, &lints);
    render_all(&found, Color::Ansi);
    to_json(&found).unwrap();
    for (path, line, column) in found.iter().filter_map(|it| it.position()) {
        let source = disk.read(path).unwrap();
        let source = String::from_utf8_lossy(&source);
        let width = source.split('\n').nth(line - 1).unwrap().chars().count();
        assert!(column <= width + 1, "column {column} of {width}");
    }
    let Ok(project) = load(&disk.options(), &disk) else {
        return;
    };
    let printed = project.canonical().to_yaml();
    let disk = Disk::with(printed.as_bytes());
    match load(&disk.options(), &disk) {
        Ok(again) => assert_eq!(again.canonical().to_yaml(), printed, "printed otherwise"),
        // Like Docker Compose, `config` prints `ssh: {k: null}` as `[k]`, which neither of them loads.
        Err(failure) if failure.to_string().contains("only `default` needs no path") => {}
        Err(failure) => panic!("what was printed does not load: {failure}\n{printed}"),
    }
}

/// A project of two files; the second is there to be included and extended.
struct Disk(BTreeMap<PathBuf, Vec<u8>>);

impl Disk {
    fn with(text: &[u8]) -> Self {
        let other =
            "services:\n  web:\n    image: nginx\n    ports: ['80']\n  db: {extends: web}\n";
        Self(BTreeMap::from([
            (PathBuf::from("/fuzz/compose.yaml"), text.to_owned()),
            (PathBuf::from("/fuzz/other.yaml"), other.into()),
        ]))
    }

    fn options(&self) -> LoadOptions {
        let path = PathBuf::from("/fuzz/compose.yaml");
        LoadOptions {
            files: vec![Source { path, text: None }],
            project_directory: PathBuf::from("/fuzz"),
            profiles: vec!["*".to_owned()],
            environment: BTreeMap::from([("A".to_owned(), "a$b'\"{".to_owned())]),
            ..LoadOptions::default()
        }
    }
}

impl Files for Disk {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, "no such file");
        Ok(self.0.get(path).ok_or_else(missing)?.clone())
    }

    fn exists(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }
}
