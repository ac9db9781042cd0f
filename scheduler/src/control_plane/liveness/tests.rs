use std::sync::Arc;

use wharfie_model::node::{Availability, NodeDescription, Role};
use wharfie_model::node_health::NodeHealth;
use wharfie_model::time::Timestamp;

use super::*;
use crate::state::{Batch, Change};

/// Builds a state from node names. A `-` prefix marks a node as down; `a` is the leader.
fn state(nodes: &str) -> State {
    let mut state = State::default();
    let changes = nodes.split_whitespace().map(|word| {
        let down = word.starts_with('-');
        Change::SetNode(Arc::new(Node {
            id: NodeId::new(word.trim_matches('-')),
            description: NodeDescription::default(),
            labels: Default::default(),
            availability: if word.starts_with("drained") {
                Availability::Drain
            } else {
                Availability::Active
            },
            role: Role::Worker,
            status: if down {
                NodeStatus::Down
            } else {
                NodeStatus::Ready
            },
            status_reason: String::new(),
            status_since: Timestamp::EPOCH,
            created_at: Timestamp::EPOCH,
            address: None,
            public_key: String::new(),
            conflict: None,
            down_after_millis: word.starts_with("slow").then_some(20_000),
            unreachable_peers: Default::default(),
            health: NodeHealth {
                after_restore: word.starts_with("awaited").then_some(AfterRestore::Awaited),
                ..NodeHealth::default()
            },
        }))
    });
    let batch = Batch {
        changes: changes.collect(),
        ..Batch::default()
    };
    state.apply(&batch).unwrap();
    state
}

/// Plays heartbeats second by second (`b c`, or `.` for none), and checks the resulting status
/// changes.
#[track_caller]
fn check(nodes: &str, seconds: &str, expected: &str) {
    let (state, own) = (state(nodes), NodeId::new("a"));
    let mut liveness = Liveness::default();
    liveness.reset_timeouts();
    liveness.status_changes(&state, &own);
    for second in seconds.split('|') {
        for name in second.split_whitespace().filter(|name| *name != ".") {
            liveness.record_heartbeat(NodeId::new(name), 1);
        }
        for _ in 0..20 {
            liveness.tick();
        }
        liveness.status_changes(&state, &own);
    }
    let mut changes: Vec<String> = liveness
        .status_changes(&state, &own)
        .into_iter()
        .map(|change| format!("{} {:?} {}", change.node, change.status, change.reason))
        .map(|text| text.trim().to_lowercase())
        .map(|text| text.replace(" no heartbeat; its containers are not replaced yet", ""))
        .collect();
    let suspects = liveness.suspects(&state, &own);
    changes.extend(suspects.iter().map(|node| format!("{node}?")));
    if liveness.is_disrupted() {
        changes.push("disrupted".to_owned());
    }
    assert_eq!(changes.join(", "), expected, "{nodes}: {seconds}");
}

#[test]
fn a_silent_node_becomes_suspect_and_then_down() {
    check("a b c", "b c|b c", "");
    check("a b c", "b c|c|c", "b?");
    check("a b c", "b c|c|c|c|c", "b down no heartbeat for 5 s, b?");
    check("a b slow1", "b|b|b|b|b|b", "slow1?");
}

#[test]
fn a_worker_gets_longer_to_find_a_restored_manager() {
    let silence = |seconds| vec!["."; seconds].join("|");
    check("a awaited", &silence(29), "awaited?");
    check(
        "a awaited",
        &silence(30),
        "awaited down no heartbeat for 30 s, awaited?",
    );
}

#[test]
fn a_new_leader_gives_every_node_a_full_timeout() {
    check("a b c", ".|.", "");
    check("a -b c", "c|c", "");
}

#[test]
fn a_heartbeat_makes_a_node_ready_again() {
    check("a -b", "b", "b ready");
    check("a -b", ".", "");
}

#[test]
fn marks_no_node_as_down_during_a_disruption() {
    check(
        "a b c",
        ".|.|.|.|.|.|.",
        "b unknown, c unknown, b?, c?, disrupted",
    );
    check(
        "a b c d",
        "b|b|b|b|b|b",
        "c unknown, d unknown, c?, d?, disrupted",
    );
    check("a b", ".|.|.|.|.|.", "b down no heartbeat for 6 s, b?");
    check(
        "a b c d",
        "b c d|c d|c d|c d|c d|c d",
        "b down no heartbeat for 6 s, b?",
    );
}

#[test]
fn three_dead_hosts_of_five_are_eventually_marked_as_down() {
    let down = ["c", "d", "e"].map(|name| format!("{name} down no heartbeat for 41 s"));
    let expected = format!("{}, c?, d?, e?", down.join(", "));
    check("a b c d e", &"b|".repeat(40), &expected);
}

#[test]
fn a_leader_that_hears_no_node_waits_for_five_minutes() {
    let unknown = "b unknown, c unknown, b?, c?, disrupted";
    check("a b c", &".|".repeat(290), unknown);
    let down = "b down no heartbeat for 311 s, c down no heartbeat for 311 s, b?, c?";
    check("a b c", &".|".repeat(310), down);
}

#[test]
fn a_drained_node_is_not_spared_during_a_disruption() {
    let expected = "b unknown, drained down no heartbeat for 7 s, b?, drained?, disrupted";
    check("a b drained", ".|.|.|.|.|.|.", expected);
}

#[test]
fn restarts_the_timeouts_after_a_disruption() {
    let silence = ".|.|.|.|.|.|.|.|";
    check("a b c", &format!("{silence}b|b|b"), "c unknown, c?");
    let down = "c down no heartbeat for 15 s, c?";
    check("a b c", &format!("{silence}b|b|b|b|b|b|b"), down);
}

#[test]
fn ignores_heartbeats_of_a_replaced_session() {
    let (state, own) = (state("a b"), NodeId::new("a"));
    let mut liveness = Liveness::default();
    liveness.record_heartbeat(NodeId::new("b"), 7);
    for _ in 0..100 {
        liveness.tick();
        liveness.record_heartbeat(NodeId::new("b"), 6);
    }
    assert_eq!(liveness.status_changes(&state, &own).len(), 1);
}

#[test]
fn a_new_node_starts_with_a_full_timeout() {
    let own = NodeId::new("a");
    let mut liveness = Liveness::default();
    for _ in 0..1000 {
        liveness.tick();
    }
    assert_eq!(liveness.status_changes(&state("a b"), &own), []);
    assert!(liveness.suspects(&state("a b"), &own).is_empty());
}
