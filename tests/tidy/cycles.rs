//! Checks that the files of a crate do not import each other in cycles, or in the scheduler only in small ones.
//!
//! A file depends on the file that defines an item, so a re-export does not hide a cycle. A module
//! may use the items that its ancestors define. Method calls are not imports, and are not followed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use petgraph::algo::tarjan_scc;
use petgraph::graph::DiGraph;

use crate::imports::{Imports, Segments};
use crate::{is_test, name, sources};

/// The crates whose rules refer to each other, such as the rules for restarts, start order and placement.
const WITH_CYCLES: [&str; 2] = ["scheduler", "scheduler/crates/reconciler"];

/// The most files in one cycle of those crates. No other crate has any cycle.
const MAX_FILES: usize = 15;

/// Limit on the imports that are followed for one path, because `use anyhow::anyhow` refers to its
/// own name.
const MAX_HOPS: usize = 16;

/// The files of one crate, by their module paths.
#[derive(Default)]
struct Crate {
    modules: BTreeMap<Segments, Module>,
}

struct Module {
    file: String,
    imports: Imports,
}

impl Crate {
    /// Adds a file, whose path is relative to `src`.
    fn add(&mut self, file: &str, source: &str) {
        let path = match file.strip_suffix(".rs").unwrap() {
            "lib" | "main" => Vec::new(),
            stem => stem.split('/').map(str::to_owned).collect(),
        };
        let imports = Imports::parse(source).unwrap_or_else(|error| panic!("{file}: {error}"));
        let file = file.to_owned();
        self.modules.insert(path, Module { file, imports });
    }

    /// Returns the module that defines the item at `path`, and the item's name. A name that is
    /// neither a module nor imported counts as defined where the lookup ends.
    fn resolve(&self, from: &[String], path: &[String], hops: usize) -> Option<(Segments, String)> {
        let (first, rest) = path.split_first()?;
        let child = [from, std::slice::from_ref(first)].concat();
        let is_child = self.modules.contains_key(&child);
        match (
            first.as_str(),
            self.modules.get(from)?.imports.names.get(first),
        ) {
            ("crate", _) => self.resolve(&[], rest, hops),
            ("super", _) => self.resolve(from.split_last()?.1, rest, hops),
            ("self", _) => self.resolve(from, rest, hops),
            // In `parse::parse`, the module and the function have the same name.
            _ if is_child && !rest.is_empty() => self.resolve(&child, rest, hops),
            (_, Some(import)) => self.resolve(from, &[import, rest].concat(), hops.checked_sub(1)?),
            (_, None) => (!is_child).then(|| (from.to_vec(), first.clone())),
        }
    }

    /// Returns the items that a module uses, by the module that defines them.
    fn dependencies(&self, of: &Segments) -> BTreeMap<Segments, BTreeSet<String>> {
        let mut items = BTreeMap::<_, BTreeSet<_>>::new();
        for path in &self.modules[of].imports.used {
            if let Some((module, item)) = self.resolve(of, path, MAX_HOPS)
                && !of.starts_with(&module)
            {
                items.entry(module).or_default().insert(item);
            }
        }
        items
    }

    /// Returns one line for each import that is part of a cycle of more than `max_files` files.
    fn cyclic_imports(&self, max_files: usize) -> Vec<String> {
        let mut graph = DiGraph::new();
        let nodes: BTreeMap<_, _> = (self.modules.iter())
            .map(|(path, module)| (path, graph.add_node(&module.file)))
            .collect();
        for (path, node) in &nodes {
            for (other, items) in self.dependencies(path) {
                graph.add_edge(*node, nodes[&other], Vec::from_iter(items).join(", "));
            }
        }
        let mut cycles = tarjan_scc(&graph);
        cycles.retain(|nodes| nodes.len() > max_files);
        let share_cycle = |from, to| {
            cycles
                .iter()
                .any(|nodes| nodes.contains(&from) && nodes.contains(&to))
        };
        (graph.raw_edges().iter())
            .filter(|edge| share_cycle(edge.source(), edge.target()))
            .map(|edge| {
                let (from, to) = (graph[edge.source()], graph[edge.target()]);
                format!("{from} imports {} from {to}", edge.weight)
            })
            .collect()
    }
}

#[test]
fn files_of_a_crate_do_not_import_each_other_in_cycles() {
    let mut crates = BTreeMap::<String, Crate>::new();
    for path in ["scheduler", "agent", "cli"].into_iter().flat_map(sources) {
        if let Some((folder, file)) = name(&path).split_once("/src/")
            && !is_test(&path)
        {
            let source = fs::read_to_string(&path).unwrap();
            let files = crates.entry(folder.to_owned()).or_default();
            files.add(file, &source);
        }
    }
    assert!(crates.contains_key("scheduler/crates/model"));
    let mut report = String::new();
    for (folder, files) in &crates {
        let max_files = if WITH_CYCLES.contains(&folder.as_str()) {
            MAX_FILES
        } else {
            1
        };
        for import in files.cyclic_imports(max_files) {
            report += &format!("{folder}: {import}\n");
        }
    }
    assert!(
        report.is_empty(),
        "these imports form cycles; move the shared items to a file below their users:\n{report}"
    );
}

#[track_caller]
fn check(files: &[(&str, &str)], expected: &[&str]) {
    let mut all = Crate::default();
    for (file, source) in files {
        all.add(file, source);
    }
    assert_eq!(all.cyclic_imports(1), expected);
}

#[test]
fn a_cycle_within_the_limit_is_not_reported() {
    let mut all = Crate::default();
    all.add("lib.rs", "");
    all.add("a.rs", "use crate::b::B;");
    all.add("b.rs", "use crate::c::C;");
    all.add("c.rs", "use crate::a::A;");
    assert_eq!(all.cyclic_imports(2).len(), 3);
    assert_eq!(all.cyclic_imports(3).len(), 0);
}

#[test]
fn a_cycle_is_reported_with_its_files_and_items() {
    check(
        &[
            ("lib.rs", "use a::A;"),
            ("a.rs", "use crate::{b::{B, Other as C}, leaf::Leaf};"),
            ("b.rs", "use super::c::{self}; fn f() { vec![c::run()]; }"),
            ("c.rs", "fn run(a: crate::a::A) {}"),
            ("leaf.rs", "use anyhow::anyhow;"),
        ],
        &[
            "a.rs imports B, Other from b.rs",
            "b.rs imports run from c.rs",
            "c.rs imports A from a.rs",
        ],
    );
}

#[test]
fn a_re_export_does_not_hide_a_cycle() {
    check(
        &[
            ("lib.rs", "pub use a::A; pub use b::b;"),
            ("a.rs", "use crate::b;"),
            ("b.rs", "use super::A;"),
        ],
        &["a.rs imports b from b.rs", "b.rs imports A from a.rs"],
    );
}

#[test]
fn ancestors_and_tests_do_not_form_cycles() {
    check(
        &[
            ("lib.rs", ""),
            ("a.rs", "use child::Child; use crate::b::B; struct A;"),
            ("a/child.rs", "use super::A;"),
            ("b.rs", "#[cfg(test)] mod tests { use crate::a::A; }"),
        ],
        &[],
    );
}
