//! Properties of merging: it is associative, an empty file changes nothing, and merging a file with
//! itself changes only the lists that are concatenated.

use std::path::Path;

use proptest::prelude::*;

use crate::checker::{Checker, Paths};
use crate::diagnostic::Problems;
use crate::document::{self, Node};
use crate::merge::{merge, remove_merge_tags};
use crate::schema::file::FILE;

/// Attributes whose values are a set, a mapping, or replaced as a whole. Excluded are cases in which
/// merging is not associative: `logging` with two drivers (the options merge only under one), and a
/// custom key that is a list in one file and a mapping in another.
const IDEMPOTENT: &[&str] = &[
    "image: a",
    "image: b",
    "command: [one]",
    "command: two words",
    "hostname: ",
    "environment: {K: 1, L: 2}",
    "environment: [K=3, M]",
    "labels: [a=1, b]",
    "ports: ['80:80', '81:80/udp']",
    "ports: ['80:80', {target: 90, published: '9'}]",
    "volumes: ['/v', './x:/w']",
    "volumes: ['y:/w:ro']",
    "depends_on: [db]",
    "depends_on: {db: {condition: service_healthy}}",
    "networks: [front]",
    "networks: {front: {aliases: [x]}, back: }",
    "cap_add: [CHOWN, KILL]",
    "cap_add: [SYS_TIME]",
    "healthcheck: {test: [CMD, a], interval: 1s}",
    "healthcheck: {test: b, retries: 2}",
    "logging: {driver: local, options: {max-size: 1m}}",
    "logging: {driver: local, options: {max-file: 2}}",
    "ulimits: {nofile: 1}",
    "ulimits: {nofile: {soft: 1, hard: 2}, nproc: 3}",
    "extra_hosts: [a=1.1.1.1, b=2.2.2.2]",
    "secrets: [s, {source: t, target: x}]",
    "deploy: {replicas: 2, resources: {limits: {cpus: '1'}}}",
    "deploy: {resources: {limits: {memory: 1m}, reservations: {cpus: '.5'}}}",
    "build: .",
    "build: {context: x, args: {A: 1}}",
    "x-own: {a: 1}",
];

/// Attributes whose lists are concatenated.
const CONCATENATED: &[&str] = &["group_add: [a]", "security_opt: [x, y]", "x-list: [1]"];

fn file(lines: &[&str]) -> String {
    let mut text = "services:\n  s:\n    user: u\n".to_owned();
    let mut keys = Vec::new();
    for line in lines {
        let key = line.split(':').next().unwrap();
        // A duplicate key would be an error.
        if !keys.contains(&key) {
            keys.push(key);
            text += &format!("    {line}\n");
        }
    }
    text
}

/// Returns the canonical form in which a file is merged.
fn tree(text: &str) -> Node {
    let mut problems = Problems::default();
    let number = problems.add_source(Path::new("/compose.yaml"), text);
    let mut documents = document::parse(text, number, &mut problems).unwrap().nodes;
    let mut checker = Checker {
        relative_sources: &mut Default::default(),
        problems: &mut problems,
        paths: Paths::Absolute(Path::new("/")),
        home: None,
        has_templates: false,
        path: Vec::new(),
        ports: &mut 0,
    };
    let node = checker.check(&FILE, documents.remove(0));
    assert!(!problems.has_errors(), "{text}");
    node
}

fn over(base: Node, over: Node) -> Node {
    let mut merged = merge(&FILE, base, over);
    remove_merge_tags(&mut merged);
    merged
}

fn lines(from: Vec<&'static str>) -> impl Strategy<Value = String> {
    let lines = proptest::collection::vec(proptest::sample::select(from), 0..8);
    lines.prop_map(|lines| file(&lines))
}

fn any_file() -> impl Strategy<Value = String> {
    lines([IDEMPOTENT, CONCATENATED].concat())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn merging_is_associative(
        a in any_file(), b in any_file(), c in any_file(),
    ) {
        let left = over(over(tree(&a), tree(&b)), tree(&c));
        let right = over(tree(&a), over(tree(&b), tree(&c)));
        prop_assert!(left.has_same_content(&right), "{left:#?}\n{right:#?}");
    }

    #[test]
    fn merging_with_an_empty_file_changes_nothing(a in any_file()) {
        let empty = "services: {s: }";
        let expected = tree(&a);
        prop_assert!(over(tree(&a), tree(empty)).has_same_content(&expected));
        prop_assert!(over(tree(empty), tree(&a)).has_same_content(&expected));
    }

    #[test]
    fn merging_a_file_with_itself_changes_nothing(a in lines(IDEMPOTENT.to_vec())) {
        prop_assert!(over(tree(&a), tree(&a)).has_same_content(&tree(&a)));
    }

    #[test]
    fn scalars_of_the_last_file_win(a in any_file(), b in lines(IDEMPOTENT.to_vec())) {
        let merged = over(over(tree(&b), tree(&a)), tree(&b));
        let service = |file: &Node| file.get("services").unwrap().get("s").cloned().unwrap();
        let (merged, last) = (service(&merged), service(&tree(&b)));
        for (key, entry) in last.entries().filter(|(_, entry)| entry.node.as_str().is_some()) {
            prop_assert!(merged.get(key).unwrap().has_same_content(&entry.node), "{key}");
        }
    }
}

#[test]
fn concatenates_lists_without_repeating_an_item() {
    let [first, second] = ["group_add: [a]", "group_add: [b, a]"].map(|line| file(&[line]));
    let merged = over(tree(&first), tree(&second));
    let groups = merged
        .get("services")
        .and_then(|services| services.get("s")?.get("group_add"));
    assert_eq!(groups.unwrap().items().len(), 2);
}
