//! What holds for the rebalancing of any stack on any nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use wharfie_model::node::Availability;
use wharfie_model::task::TaskState;

use super::{finish, pass_time, plan, set};
use crate::reconcile::rebalance::{self, MoveState};
use crate::reconcile::tests::fleet::{Fleet, Leader};

/// Deploys a stack on the first `early` nodes, and then makes the others available.
fn grown(nodes: &[&str], early: usize, file: &str) -> Fleet {
    let lines = nodes
        .iter()
        .enumerate()
        .map(|(number, it)| format!("n{number} {it}"));
    let mut fleet = Fleet::new(&Vec::from_iter(lines).join("\n"));
    let set_later = |fleet: &mut Fleet, availability| {
        for number in early..nodes.len() {
            set(fleet, &format!("n{number}"), availability);
        }
    };
    set_later(&mut fleet, Availability::Pause);
    fleet.up(file);
    pass_time(&mut fleet, 10);
    set_later(&mut fleet, Availability::Active);
    pass_time(&mut fleet, 10);
    fleet.watch();
    fleet
}

/// Returns the node of each running container.
fn placement(fleet: &Fleet) -> BTreeMap<String, String> {
    let running = (fleet.state.tasks.values()).filter(|it| it.status.state == TaskState::Running);
    running
        .map(|it| (it.name.clone(), it.node.as_ref().unwrap().to_string()))
        .collect()
}

/// Returns the number of running containers on each node, in ascending order.
fn counts(fleet: &Fleet) -> Vec<usize> {
    let placed = placement(fleet);
    let on = |node: &str| placed.values().filter(|it| *it == node).count();
    let mut counts = Vec::from_iter(fleet.state.nodes.keys().map(|id| on(id.as_str())));
    counts.sort_unstable();
    counts
}

fn file() -> impl Strategy<Value = String> {
    let settings = select(vec![
        "",
        "",
        "cpus 1",
        "cpus 2",
        "most 2",
        "spread node.labels.zone",
        "spread node.labels.zone cpus 1",
        "on node.labels.zone==a",
        "one-by-one",
        "start-first monitor 3",
        "volume data",
    ]);
    vec((1..6u32, settings), 1..4).prop_map(|services| {
        let line = |(number, (replicas, settings)): (usize, &(u32, &str))| {
            format!("s{number} v1 x{replicas} {settings}\n")
        };
        services.iter().enumerate().map(line).collect::<String>()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_run_does_what_its_dry_run_said_and_a_second_run_does_nothing(
        nodes in vec(select(vec!["zone=a", "zone=b", "zone=a cpus=4", "zone=b cpus=2"]), 2..6),
        early in 1..3usize,
        file in file(),
        changes_leader in proptest::bool::weighted(0.1),
    ) {
        let mut fleet = grown(&nodes, early, &file);
        fleet.stop_time = Duration::from_secs(2);
        fleet.leader = if changes_leader { Leader::Changes } else { Leader::Stays };
        let (predicted, serving) = (plan(&fleet), fleet.fewest.clone());
        let mut expected = placement(&fleet);
        for planned in &predicted.moves {
            let before = expected.insert(planned.container.clone(), planned.to.clone());
            prop_assert_eq!(before.as_ref(), Some(&planned.from));
            let service = planned.container.split('-').nth(1).unwrap();
            let line = file.lines().find(|it| it.starts_with(service)).unwrap();
            prop_assert!(!line.contains("volume") && !line.contains("one-by-one"));
        }
        let had_all_replicas = !fleet.shown().contains('?');
        finish(&mut fleet);
        prop_assert!(serving.iter().all(|(name, count)| fleet.fewest[name] == *count));
        let moves = rebalance::moves(&fleet.state);
        // A replica without a node takes the resources that a move frees.
        if had_all_replicas {
            prop_assert!(moves.iter().all(|it| it.state == MoveState::Done), "{:?}", moves);
            prop_assert_eq!(placement(&fleet), expected);
            prop_assert!(plan(&fleet).moves.is_empty(), "{:?}", plan(&fleet));
        }
    }

    #[test]
    fn a_service_ends_as_even_as_a_new_one_with_the_fewest_moves(
        nodes in 2..6usize,
        early in 1..4usize,
        replicas in 1..10u32,
    ) {
        let (file, nodes) = (format!("web v1 x{replicas}"), vec![""; nodes]);
        let mut fleet = grown(&nodes, early, &file);
        let even = counts(&grown(&nodes, nodes.len(), &file));
        let pairs = counts(&fleet).into_iter().zip(&even);
        let surplus: usize = pairs.map(|(has, should)| has.saturating_sub(*should)).sum();
        prop_assert_eq!(plan(&fleet).moves.len(), surplus);
        finish(&mut fleet);
        prop_assert_eq!(counts(&fleet), even);
    }
}
