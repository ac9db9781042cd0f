//! Stacks with very many paths between their services. A search that follows each path does not end.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::DeployOptions;
use crate::reconcile::gate::{self, wave};
use crate::reconcile::slot;
use crate::state::State;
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

/// Compares the results that share their searches with those that search on their own.
fn check_shortcuts(state: &State) {
    let slow = state.without_memo();
    for service in state.services.values() {
        assert_eq!(gate::gate(state, service), gate::gate(&slow, service));
        assert_eq!(
            gate::of_update(state, service),
            gate::of_update(&slow, service)
        );
        assert_eq!(
            wave::failure(state, service),
            wave::find_failure(&slow, service)
        );
        assert_eq!(
            slot::is_one_shot(state, service),
            slot::is_one_shot(&slow, service)
        );
        for task in state.service_tasks(&service.id) {
            let of_task = |state| gate::gate_of_task(state, service, task);
            assert_eq!(of_task(state), of_task(&slow));
        }
    }
}

/// The images of a service in two deployments, its settings, and its dependencies among the earlier services.
type Generated = ([&'static str; 2], &'static str, Vec<(Index, &'static str)>);

fn services() -> impl Strategy<Value = Generated> {
    let image = |good| select(vec![good, good, good, good, "bad", "done"]);
    let settings = select(vec!["", "", "x2", "restart always", "or-else rollback"]);
    let condition = select(vec!["started", "started", "healthy", "completed"]);
    let dependencies = vec((any::<Index>(), condition), 0..4);
    ([image("v1"), image("v2")], settings, dependencies)
}

fn file(services: &[Generated], deployment: usize) -> String {
    let line = |(number, (images, settings, dependencies)): (usize, &Generated)| {
        let dependencies = dependencies.iter().filter(|_| number > 0);
        let needs = dependencies
            .map(|(other, condition)| format!(" needs s{}:{condition}", other.index(number)));
        let (image, needs) = (images[deployment], String::from_iter(needs));
        format!("s{number} {image} {settings}{needs}\n")
    };
    services.iter().enumerate().map(line).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn shared_searches_change_no_gate(services in vec(services(), 2..9)) {
        let mut fleet = Fleet::new("n1");
        fleet.fates.insert("bad".into(), Fate::Crashes);
        fleet.fates.insert("done".into(), Fate::Completes);
        for deployment in [0, 1] {
            fleet.deploy(&file(&services, deployment), DeployOptions::default());
            for _ in 0..16 {
                check_shortcuts(&fleet.state);
                fleet.now = fleet.now.plus(Duration::from_secs(2));
                fleet.turn();
            }
        }
    }
}
