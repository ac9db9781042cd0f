//! Checks that every promise in `docs/guarantees.md` names tests that exist and run.

use std::collections::BTreeSet;
use std::fs;

use crate::{name, root, sources};

/// A promise: a paragraph that starts with its ID, as in `**U1.**`, and the list that follows it.
struct Promise<'a> {
    id: &'a str,
    /// The name of each test, and the path of its file relative to `docs/`.
    checks: Vec<(&'a str, &'a str)>,
}

fn promises(page: &str) -> Vec<Promise<'_>> {
    let paragraphs = page.split("\n\n**").skip(1);
    let promises = paragraphs.map(|text| {
        let id = text.split_once(".**").map_or(text, |(id, _)| id);
        let list = text.split_once("- *Checks:*").map_or("", |(_, list)| list);
        let list = list.split_once("\n\n").map_or(list, |(list, _)| list);
        let checks = list.split_terminator(',').map(str::trim).map(|link| {
            let inner = link.strip_prefix("[`").and_then(|it| it.strip_suffix(')'));
            // Anything but a link is reported as a test that does not exist.
            (inner.and_then(|it| it.split_once("`]("))).unwrap_or((link, ""))
        });
        let checks = checks.collect();
        Promise { id, checks }
    });
    promises.collect()
}

/// Returns why `source` does not run a test of this name.
fn why_not_run(test: &str, source: &str) -> Option<&'static str> {
    let Some((before, _)) = source.split_once(&format!("fn {test}(")) else {
        return Some("does not exist");
    };
    // Attributes can span lines, so everything since the end of the previous item counts.
    let (above, _) = before.rsplit_once('\n').unwrap_or_default();
    let attributes: Vec<&str> = (above.lines().rev().map(str::trim))
        .take_while(|line| !line.is_empty() && !line.ends_with(['{', '}', ';']))
        .filter(|line| !line.starts_with("//"))
        .collect();
    let has = |start: &str| attributes.iter().any(|line| line.starts_with(start));
    if !has("#[test]") && !has("#[tokio::test") {
        Some("is not a test")
    } else if has("#[ignore") || has("#[cfg") {
        Some("is ignored or conditional")
    } else {
        None
    }
}

/// Returns one line for each fault of the page. `read` returns the contents of a linked file.
fn faults(page: &str, read: impl Fn(&str) -> String) -> Vec<String> {
    let mut faults = Vec::new();
    let mut ids = BTreeSet::new();
    for Promise { id, checks } in promises(page) {
        if !ids.insert(id) {
            faults.push(format!("{id} is used twice"));
        }
        if checks.is_empty() {
            faults.push(format!("{id} has no check"));
        }
        for (test, path) in checks {
            let reason = why_not_run(test, &read(path));
            faults.extend(reason.map(|reason| format!("{id}: `{test}` {reason}")));
        }
    }
    faults
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join("docs").join(path)).unwrap_or_default()
}

#[test]
fn every_promise_has_checks_that_run() {
    let page = read("guarantees.md");
    assert_eq!(faults(&page, read), Vec::<String>::new());
    // A promise in another format would escape the check.
    assert!(!promises(&page).is_empty());
    assert_eq!(promises(&page).len(), page.matches("*Checks:*").count());
}

/// CI leaves out the tests in `tests/slow.txt`.
#[test]
fn slow_tests_exist_and_leave_every_promise_a_check_in_ci() {
    let list = read("../tests/slow.txt");
    let lines = list
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'));
    let slow = BTreeSet::from_iter(lines.filter_map(|path| path.rsplit("::").next()));
    assert!(!slow.is_empty());
    let files = ["tests/scenarios", "tests/chaos"]
        .into_iter()
        .flat_map(sources);
    let code = String::from_iter(files.map(|path| fs::read_to_string(path).unwrap()));
    let missing = slow.iter().filter(|it| why_not_run(it, &code).is_some());
    assert_eq!(Vec::from_iter(missing.copied()), Vec::<&str>::new());
    let page = read("guarantees.md");
    let mut unchecked = promises(&page);
    unchecked.retain(|it| it.checks.iter().all(|(test, _)| slow.contains(test)));
    let ids = Vec::from_iter(unchecked.iter().map(|it| it.id));
    assert_eq!(ids, Vec::<&str>::new(), "CI checks none of these");
}

/// A new guide makes new promises.
#[test]
fn every_guide_is_the_source_of_a_section() {
    let page = read("guarantees.md");
    let guides = fs::read_dir(root().join("docs/how-to")).unwrap();
    let missing: Vec<String> = (guides.map(|entry| name(&entry.unwrap().path())))
        .filter(|path| !page.contains(&path.replacen("docs/", "](", 1)))
        .collect();
    assert_eq!(missing, Vec::<String>::new());
}

#[test]
fn finds_promises_without_a_working_check() {
    let source = "#[test]\nfn good() {}\n\nfn helper() {}\n\n\
        #[ignore = \"slow\"]\n#[tokio::test]\nasync fn slow() {}\n";
    let page = "# Title\n\n\
        **A1.** Holds.\n\n- *Checks:* [`good`](a.rs)\n\n\
        **A2.** Has none.\n\n- *Not promised:* [`good`](a.rs)\n\n\
        **A2.** Again.\n\n- *Checks:* [`gone`](a.rs),\n  [`helper`](a.rs),\n  [`slow`](a.rs), good\n\n\
        ## Next\n";
    let read = |path: &str| if path == "a.rs" { source } else { "" }.to_owned();
    let expected = [
        "A2 has no check",
        "A2 is used twice",
        "A2: `gone` does not exist",
        "A2: `helper` is not a test",
        "A2: `slow` is ignored or conditional",
        "A2: `good` does not exist",
    ];
    assert_eq!(faults(page, read), expected);
}
