//! Updates, drains, moves and restarts stay within `max_unavailable` together.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::select;
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, NodeStatus};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::{DesiredState, TaskState};

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, CopyStep, Dependents, DeployOptions, Force};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::reconcile::{disruption, slot, volume_copies};
use crate::state::draft::IdGenerator;
use crate::state::{Change, Draft};
use crate::{plan, status};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const MEMBERS: &str = "x3 volume data{{.Task.Slot}}";
const WAITING: &str = "waiting for shop-db-2 to be available, because `max_unavailable` is 1";

fn deployed(settings: &str) -> Fleet {
    let mut fleet = Fleet::new(&NODES.join("\n"));
    fleet.up(&format!("db v1 {settings}"));
    fleet.run(60);
    fleet
}

fn deployment(file: &str) -> Command {
    let (stack, options) = (stack("shop", file), DeployOptions::default());
    Command::Deploy { stack, options }
}

fn restart() -> Command {
    Command::RestartServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
        dependents: Dependents::Restart,
    }
}

fn copy(slot: u32, step: CopyStep) -> Command {
    let (volume, copy) = (format!("shop_data{slot}"), format!("copy{slot}"));
    Command::CopyVolume { volume, copy, step }
}

fn begin_move(slot: u32, node: &str) -> Command {
    copy(
        slot,
        CopyStep::Begin {
            to: Some(NodeId::new(node)),
        },
    )
}

fn crash(fleet: &mut Fleet, slot: u32) {
    let running = (fleet.state.tasks.values())
        .filter(|it| it.slot == slot && it.status.state == TaskState::Running);
    let changes = Vec::from_iter(running.map(|task| {
        let mut status = Box::new(task.status.clone());
        (status.state, status.at) = (TaskState::Failed, fleet.now);
        Change::Observe(task.id.clone(), status)
    }));
    fleet.change(|_| changes);
}

#[test]
fn a_member_whose_heartbeats_are_late_may_neither_be_counted_on_nor_stopped_freely() {
    let mut fleet = deployed(MEMBERS);
    let admits = |fleet: &Fleet, slot: u32| {
        let member = |slot: u32| fleet.state.tasks.values().find(|it| it.slot == slot);
        let suspects = member(1).unwrap().node.iter().cloned().collect();
        let mut ids = IdGenerator::new([3; 32]);
        let draft = Draft::new(&fleet.state, &mut ids, fleet.now).with_suspects(suspects);
        disruption::admit(&draft, &[member(slot).unwrap().clone()]).is_ok()
    };
    assert!(admits(&fleet, 1) && !admits(&fleet, 2));
    crash(&mut fleet, 2);
    assert!(!admits(&fleet, 1) && admits(&fleet, 2));
}

#[test]
fn the_leader_lets_backups_stop_one_member_at_a_time() {
    let mut fleet = deployed(MEMBERS);
    let begin = |fleet: &mut Fleet, slot, is_overdue| {
        let others = Vec::new();
        let result = fleet.command(copy(slot, CopyStep::BeginBackup { others, is_overdue }));
        result.map_err(|error| error.to_string())
    };
    let is_waiting = |result: Result<(), String>| result.is_err_and(|text| text.contains(WAITING));
    begin(&mut fleet, 2, false).unwrap();
    assert!(is_waiting(begin(&mut fleet, 1, true)));
    fleet.settle();
    assert!(is_waiting(begin(&mut fleet, 1, true)));
    fleet.command(copy(2, CopyStep::Abort)).unwrap();
    assert!(is_waiting(begin(&mut fleet, 1, true)));
    // The member is starting, and may never serve.
    fleet.decide();
    assert!(is_waiting(begin(&mut fleet, 1, false)));
    begin(&mut fleet.clone(), 1, true).unwrap();
    fleet.settle();
    begin(&mut fleet.clone(), 1, false).unwrap();
    fleet.down("n2");
    fleet.settle();
    begin(&mut fleet, 1, false).unwrap();
}

#[test]
fn an_update_waits_for_a_member_that_is_down() {
    let mut fleet = deployed(MEMBERS);
    fleet.down("n2");
    let file = format!("db v2 {MEMBERS}");
    let warnings = plan::warnings_of(&fleet.state, "shop", deployment(&file));
    assert!(warnings.concat().contains(WAITING), "{warnings:?}");
    fleet.watch();
    fleet.up(&file);
    fleet.run(60);
    assert_eq!(fleet.serving("db"), "1:v1 3:v1");
    let rollout = status::of(&fleet.state, "shop").services[0]
        .rollout
        .clone()
        .unwrap();
    assert!(rollout.text.contains(WAITING), "{}", rollout.text);
    fleet.back("n2");
    fleet.settle();
    fleet.run(60);
    assert_eq!(
        (&*fleet.serving("db"), fleet.fewest["db"]),
        ("1:v2 2:v2 3:v2", 2)
    );
}

#[test]
fn an_update_that_waits_too_long_is_paused() {
    for action in ["pause", "continue", "rollback"] {
        let mut fleet = deployed(MEMBERS);
        fleet.down("n2");
        fleet.up(&format!("db v2 {MEMBERS} one-by-one or-else {action}"));
        fleet.run(601);
        let rollout = fleet.rollout("db");
        assert_eq!(rollout.phase, RolloutPhase::Paused, "{action}");
        assert_eq!(
            rollout.reason.to_string(),
            format!("container 1 timed out {WAITING}")
        );
    }
}

#[test]
fn an_update_repairs_the_member_that_it_waits_for() {
    let mut fleet = deployed(MEMBERS);
    fleet.deploy(&format!("db v2 {MEMBERS}"), DeployOptions::default());
    crash(&mut fleet, 3);
    fleet.watch();
    fleet.settle();
    fleet.run(60);
    assert_eq!(
        (&*fleet.serving("db"), fleet.fewest["db"]),
        ("1:v2 2:v2 3:v2", 2)
    );
}

#[test]
fn a_move_and_a_restart_say_what_they_wait_for() {
    let mut fleet = deployed(MEMBERS);
    fleet.drain("n2");
    fleet.settle();
    assert_eq!(
        fleet.command(begin_move(1, "n3")).unwrap_err().to_string(),
        WAITING
    );
    fleet.command(restart()).unwrap();
    fleet.settle();
    assert_eq!(status::of(&fleet.state, "shop").services[0].reason, WAITING);
    fleet.command(begin_move(2, "n3")).unwrap();
}

#[test]
fn a_lost_member_is_restored_away_from_the_others() {
    let mut fleet = Fleet::new("n1\nn2\nn3\nn4");
    fleet.up(&format!("db v1 {MEMBERS}"));
    fleet.down("n2");
    let (node, force) = ("n2".to_owned(), Force::Yes);
    fleet.command(Command::RemoveNode { node, force }).unwrap();
    fleet.settle();
    let target = volume_copies::restore_target(&fleet.state, "shop_data2", &NodeId::new("n1"));
    assert_eq!(target.as_str(), "n4");
}

#[test]
fn the_default_applies_to_three_replicas_with_their_own_data() {
    for (settings, expected) in [
        (MEMBERS, Some(1)),
        ("x8 writes /data{{.Task.Slot}}", Some(2)),
        ("x5 volume data{{.Task.Slot}} two-by-two", Some(2)),
        ("x3 volume data{{.Task.Slot}} max-unavailable 3", None),
        ("x2 volume data{{.Task.Slot}}", None),
        ("x3 reads /conf{{.Task.Slot}}", None),
        ("x3 volume data", None),
        ("x3 max-unavailable 2", Some(2)),
    ] {
        let fleet = deployed(settings);
        let service = fleet.state.service_named("shop", "db").unwrap();
        assert_eq!(service.max_unavailable(), expected, "{settings}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Update(Option<Fate>),
    RollBack,
    Restart,
    Drain(&'static str),
    Move(u32, &'static str),
    FinishMoves,
    Crash(u32),
    LoseNode(&'static str),
    RecoverNodes,
}

fn action() -> impl Strategy<Value = Action> {
    let node = || select(NODES.to_vec());
    let fate = select(vec![
        None,
        None,
        Some(Fate::Hangs),
        Some(Fate::Crashes),
        Some(Fate::Missing),
    ]);
    prop_oneof![
        3 => fate.prop_map(Action::Update),
        4 => select(vec![Action::RollBack, Action::Restart, Action::FinishMoves, Action::RecoverNodes]),
        2 => node().prop_map(Action::Drain),
        2 => (1..4u32, node()).prop_map(|(slot, node)| Action::Move(slot, node)),
        1 => (1..4u32).prop_map(Action::Crash),
        1 => node().prop_map(Action::LoseNode),
    ]
}

/// A refused command is as good as any other outcome.
fn act(fleet: &mut Fleet, action: Action, image: &str, settings: &str) {
    match action {
        Action::Update(fate) => {
            fleet
                .fates
                .extend(fate.map(|fate| (image.to_owned(), fate)));
            drop(fleet.command(deployment(&format!("db {image} {settings}"))));
        }
        Action::RollBack => drop(fleet.command(rollback_of(&[], None))),
        Action::Restart => drop(fleet.command(restart())),
        Action::Drain(node) => fleet.drain(node),
        Action::Move(slot, node) => {
            // A copy to the volume's own node would be a restore.
            let volume = fleet.state.volumes.get(&format!("shop_data{slot}"));
            if volume.is_some_and(|it| it.node() != Some(&NodeId::new(node))) {
                drop(fleet.command(begin_move(slot, node)));
            }
        }
        Action::FinishMoves => {
            (1..4).for_each(|slot| drop(fleet.command(copy(slot, CopyStep::Finish))))
        }
        Action::Crash(slot) => crash(fleet, slot),
        Action::LoseNode(node) => fleet.down(node),
        Action::RecoverNodes => NODES.iter().for_each(|name| {
            fleet.node(name, |node| {
                (node.status, node.availability) = (NodeStatus::Ready, Availability::Active)
            });
        }),
    }
}

fn served_slots(fleet: &Fleet) -> BTreeSet<u32> {
    (fleet.state.tasks.values())
        .filter(|it| {
            it.desired == DesiredState::Running && slot::is_serving(it) && fleet.is_ready(it)
        })
        .map(|task| task.slot)
        .collect()
}

/// Checks each decision: if it stops a replica, the other two are serving.
fn run_turns(fleet: &mut Fleet, turns: usize) {
    for _ in 0..turns {
        loop {
            let before = served_slots(fleet);
            if !fleet.decide() {
                break;
            }
            let after = served_slots(fleet);
            assert!(
                before.is_subset(&after) || after.len() >= 2,
                "{}",
                fleet.details()
            );
        }
        if !fleet.turn() {
            fleet.advance(fleet.now.plus(Duration::from_secs(60)));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_sequence_of_maintenance_takes_a_second_member_away(
        storage in select(vec![MEMBERS, "x3", "x3 volume shared"]),
        update in select(vec!["", "two-by-two", "or-else continue", "or-else rollback", "start-first"]),
        restart in select(vec!["", "restart always"]),
        steps in proptest::collection::vec((action(), select(vec![1, 2, 3, 5, 8, 40])), 2..8),
    ) {
        let settings = format!("{storage} {update} {restart} max-unavailable 1");
        let mut fleet = deployed(&settings);
        for (number, (action, turns)) in steps.into_iter().enumerate() {
            act(&mut fleet, action, &format!("step{number}"), &settings);
            run_turns(&mut fleet, turns);
        }
        for action in [Action::RecoverNodes, Action::Update(None)] {
            act(&mut fleet, action, "good", &settings);
            run_turns(&mut fleet, 60);
        }
        prop_assert_eq!(fleet.serving("db"), "1:good 2:good 3:good", "{}", fleet.details());
    }
}
