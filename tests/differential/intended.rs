//! The intended differences from Docker, which `docs/reference/differences.md` lists with their
//! reasons.
//!
//! A suite accepts a difference by calling [`intended`] with its ID as a string literal. The suites
//! that keep their exceptions in a `differences.txt` write the ID there in square brackets.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex::Regex;

use crate::support::root;

const LIST: &str = include_str!("../../docs/reference/differences.md");

/// Marks the code that accepts the difference `id`, and returns true so that it can be part of a
/// condition.
///
/// # Panics
///
/// Panics if the list has no such difference.
#[track_caller]
pub(crate) fn intended(id: &str) -> bool {
    assert!(
        listed().any(|listed| listed == id),
        "`{id}` is not in docs/reference/differences.md"
    );
    true
}

fn listed() -> impl Iterator<Item = &'static str> {
    LIST.lines()
        .filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0))
}

/// Adds the IDs that the files below `directory` use.
fn collect_used(directory: &Path, patterns: &[Regex; 2], used: &mut BTreeSet<String>) {
    let [in_code, in_text] = patterns;
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let pattern = if path.is_dir() {
            collect_used(&path, patterns, used);
            continue;
        } else if path.ends_with("differences.txt") {
            in_text
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            in_code
        } else {
            continue;
        };
        let text = fs::read_to_string(&path).unwrap();
        used.extend(pattern.captures_iter(&text).map(|it| it[1].to_owned()));
    }
}

#[test]
fn the_list_has_exactly_the_differences_that_the_suites_accept() {
    let patterns = [r#"\bintended\(\s*"([^"]+)""#, r"(?m)\[([a-z0-9-]+)\]$"];
    let patterns = patterns.map(|pattern| Regex::new(pattern).unwrap());
    let mut used = BTreeSet::new();
    collect_used(&root().join("tests"), &patterns, &mut used);
    assert!(used.iter().all(|id| intended(id)));
    // An ID that is listed twice is unused the second time.
    let unused: Vec<_> = listed().filter(|id| !used.remove(*id)).collect();
    assert!(unused.is_empty(), "no suite accepts {unused:?}");
}
