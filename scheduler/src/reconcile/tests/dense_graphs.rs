//! Stacks with very many paths between their services. A search that follows each path does not end.

use super::fleet::{Fate, Fleet};
use crate::{alerts, why};

const SERVICES: usize = 20;

/// Each service has the relation to all earlier ones, which makes half a million paths.
fn stack(version: &str, relation: &str) -> String {
    let line = |number: usize| {
        let relations = (0..number).map(|other| relation.replace('*', &format!("s{other}")));
        format!("s{number} {version}{}\n", String::from_iter(relations))
    };
    (0..SERVICES).map(line).collect()
}

#[test]
fn a_dense_stack_is_deployed_updated_and_explained() {
    let last = format!("s{}", SERVICES - 1);
    for relation in [" needs *:started", " borrows *"] {
        let mut fleet = Fleet::new("n1");
        for version in ["v1", "v2"] {
            fleet.up(&stack(version, relation));
            assert!(why::of(&fleet.state, "shop", &last).is_some());
            assert!(alerts::firing(&fleet.state, fleet.now, |_| None).is_empty());
            fleet.run(600);
            assert!(fleet.rollout(&last).is_finished(), "{relation}");
        }
    }
}

#[test]
fn a_failure_is_found_at_the_end_of_many_paths() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("bad".into(), Fate::Crashes);
    fleet.up(&stack("v1", " needs *:completed").replace("s0 v1", "s0 bad"));
    fleet.run(60);
    let why = why::of(&fleet.state, "shop", &format!("s{}", SERVICES - 1)).unwrap();
    assert!(why.reason.contains("dependency s0"), "{}", why.reason);
}
