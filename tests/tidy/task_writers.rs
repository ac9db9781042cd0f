//! Checks that only `reconcile::slot` writes tasks and slots. The methods that do so are private to it, but any module
//! could still push the changes itself.

use std::fs;

use super::{is_test, name, sources};

const CHANGES: [&str; 7] = [
    "Change::SetTask(",
    "Change::RemoveTask(",
    "Change::Observe(",
    "Change::Desire(",
    "Change::ForgetContainer(",
    "Change::SetSlot(",
    "Change::RemoveSlot(",
];

const ALLOWED: [&str; 3] = [
    "scheduler/crates/reconciler/src/reconcile/slot/",
    // It applies the changes.
    "scheduler/crates/reconciler/src/state",
    // It plays the part of the nodes in a preview.
    "scheduler/src/plan/outlook.rs",
];

#[test]
fn only_the_slot_module_writes_tasks() {
    let mut writers = Vec::new();
    for path in sources("scheduler") {
        let file = name(&path);
        if is_test(&path) || ALLOWED.iter().any(|allowed| file.starts_with(allowed)) {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        // A pattern only reads a change.
        let builds_change = |line: &&str| {
            let expression = line.rsplit("=>").next().unwrap();
            CHANGES.iter().any(|change| expression.contains(change))
        };
        writers.extend(
            code.lines()
                .filter(builds_change)
                .map(|line| format!("{file}: {line}")),
        );
    }
    assert!(writers.is_empty(), "{}", writers.join("\n"));
}
