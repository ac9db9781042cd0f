//! Commands that reach a slot while it has both an owner and a successor.

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, Dependents, RunningContainers, Volumes};

/// Returns a slot in which `v2` is starting beside `v1`, and never becomes healthy.
fn updating() -> Fleet {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v2".into(), Fate::Hangs);
    fleet.up("web v1");
    fleet.up("web v2");
    assert_eq!(fleet.shown(), "n1: web.1 web.1");
    fleet
}

#[test]
fn rm_leaves_the_slot_empty() {
    let mut fleet = updating();
    let remove = Command::RemoveStopped {
        stack: "shop".into(),
        services: Vec::new(),
        running: RunningContainers::Stop,
        volumes: Volumes::Keep,
    };
    fleet.command(remove).unwrap();
    fleet.settle();
    assert_eq!(fleet.shown(), "n1:");
}

/// Found by the simulation.
#[test]
fn a_restarted_owner_does_not_wait_for_the_next_successor() {
    let mut fleet = updating();
    let restart = Command::RestartServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
        dependents: Dependents::Leave,
    };
    fleet.command(restart).unwrap();
    fleet.settle();
    assert_eq!(fleet.serving("web"), "1:v1");
}
