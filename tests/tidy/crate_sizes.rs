//! Checks that no crate outgrows what one person can survey, and what compiles quickly after a change.

use std::collections::BTreeMap;
use std::fs;

use super::{is_test, name, sources};

/// Includes comments and blank lines.
const MAX_LINES: usize = 30_000;

/// Counts the lines of a file, without the module of tests at its end.
fn lines_without_tests(source: &str) -> usize {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    code.lines().count()
}

#[test]
fn tests_in_a_file_do_not_count() {
    let source = "#[cfg(test)]\nmod fixtures;\nfn f() {}\n#[cfg(test)]\nmod tests {\n}\n";
    assert_eq!(lines_without_tests(source), 3);
}

#[test]
fn no_crate_is_too_large() {
    let mut crates = BTreeMap::<String, usize>::new();
    let paths = ["scheduler", "agent", "cli"].into_iter().flat_map(sources);
    for path in paths.filter(|path| !is_test(path)) {
        if let Some((folder, _)) = name(&path).split_once("/src/") {
            let source = fs::read_to_string(&path).unwrap();
            *crates.entry(folder.to_owned()).or_default() += lines_without_tests(&source);
        }
    }
    assert!(crates.contains_key("scheduler/crates/model"));
    crates.retain(|_, lines| *lines > MAX_LINES);
    assert!(
        crates.is_empty(),
        "these crates have more than {MAX_LINES} lines without tests; delete code, or split them: {crates:?}"
    );
}
