//! Tests which changes of the state call for a backup.

use std::sync::Arc;
use std::time::Duration;

use wharfie_model::backup::SnapshotMark;
use wharfie_model::node::NodeStatus;

use crate::control_plane::command::Command;
use crate::control_plane::sources::SourceCommand;
use crate::control_plane::tests::world::{World, node};
use crate::state::{Batch, Change, State};

fn deployed() -> World {
    let mut world = World::new();
    world.up("web v1 restart always volume data").unwrap();
    world.finish_update();
    world
}

fn digest(state: &State) -> u64 {
    state.lasting_digest().unwrap()
}

fn apply(state: &mut State, change: Change) {
    let batch = Batch {
        base: state.version,
        changes: vec![change],
        ..Batch::default()
    };
    state.apply(&batch).unwrap();
}

#[test]
fn each_command_changes_the_digest() {
    let mut world = deployed();
    let source = |command| Command::Source {
        name: "site".into(),
        command,
    };
    let add = SourceCommand::Add {
        spec: Box::default(),
        secrets: Box::default(),
        replace: false,
    };
    let rename = Command::RenameContainer {
        container: world.container("shop-web-1"),
        name: "front".into(),
    };
    for command in [
        source(add),
        source(SourceCommand::Pause),
        source(SourceCommand::Remove),
        rename,
    ] {
        let (before, shown) = (digest(world.plane.state()), format!("{command:?}"));
        world.command(command).unwrap();
        assert_ne!(digest(world.plane.state()), before, "{shown}");
    }
}

/// `container update` changes a definition like this.
#[test]
fn a_definition_counts_even_without_a_new_version() {
    let mut state = deployed().plane.state().clone();
    let before = digest(&state);
    let mut web = (**state.service_named("shop", "web").unwrap()).clone();
    Arc::make_mut(&mut web.spec).restart.max_attempts = 3;
    apply(&mut state, Change::SetService(Arc::new(web)));
    assert_ne!(digest(&state), before);
}

#[test]
fn restarts_and_outages_leave_the_digest_alone() {
    let mut world = deployed();
    let before = digest(world.plane.state());
    for _ in 0..3 {
        world.crash("shop-web-1", 1);
        assert_eq!(digest(world.plane.state()), before);
        world.wait(Duration::from_secs(2));
        world.settle();
        assert_eq!(digest(world.plane.state()), before);
    }
    let mut state = world.plane.state().clone();
    let mut down = (*state.nodes[&node()]).clone();
    down.status = NodeStatus::Down;
    down.status_since = state.at;
    apply(&mut state, Change::SetNode(Arc::new(down)));
    assert_eq!(digest(&state), before);
}

#[test]
fn only_the_first_snapshot_of_a_volume_changes_the_digest() {
    let mut state = deployed().plane.state().clone();
    let before = digest(&state);
    let mut record = |id: &str| {
        let mut volume = (*state.volumes["shop_data"]).clone();
        let mut status = volume.backup_status();
        status.latest = Some(SnapshotMark {
            id: id.into(),
            at: state.at,
        });
        status.verified.clone_from(&status.latest);
        volume.backups = Some(status);
        apply(&mut state, Change::SetVolume(Arc::new(volume)));
        digest(&state)
    };
    let first = record("one");
    assert_ne!(first, before);
    assert_eq!(record("two"), first);
}
