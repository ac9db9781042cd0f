//! Which containers stop, are paused or run their commands for a backup or a snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::{ContainerId, NodeId};
use wharfie_model::service::BackupHooks;

use super::fleet::Fleet;
use crate::backups::quiesce::{self, Purpose};
use crate::control_plane::command::{Command, CopyStep, DeployOptions};
use crate::control_plane::tests::world::stack;

const VOLUME: &str = "shop_data";

/// The names of the services say what they are: `hooked` has `backup` commands, and a user has paused `…frozen`.
fn outcome(file: &str, is_in_memory: bool, purpose: Purpose) -> String {
    let (mut fleet, mut stack) = (Fleet::new("n1"), stack("shop", file));
    for (name, spec) in &mut stack.services {
        spec.policy.backup = name.starts_with("hooked").then(BackupHooks::default);
        if name == "reader" {
            let mounts = &mut Arc::make_mut(&mut spec.container).mounts;
            mounts.iter_mut().for_each(|mount| mount.read_only = true);
        }
    }
    for volume in stack.volumes.values_mut().filter(|_| is_in_memory) {
        volume.driver_opts.insert("type".into(), "tmpfs".into());
    }
    let options = DeployOptions::default();
    fleet.command(Command::Deploy { stack, options }).unwrap();
    fleet.settle();
    let frozen = fleet
        .state
        .tasks
        .values()
        .filter(|task| task.name.contains("frozen"));
    let paused = frozen.map(|task| task.container.clone()).collect();
    let (node, volumes) = (NodeId::new("n1"), [VOLUME.to_owned()]);
    let chosen = quiesce::choose(&fleet.state, &node, &volumes, purpose, &paused);
    let mut steps = Vec::new();
    for volume in chosen.to_stop() {
        let step = CopyStep::BeginBackup {
            others: Vec::new(),
            is_overdue: false,
        };
        let copy = "copy".to_owned();
        fleet
            .command(Command::CopyVolume { volume, copy, step })
            .unwrap();
        fleet.settle();
        steps.push("stop".to_owned());
    }
    let describe = |verb: &str, containers: Vec<ContainerId>| {
        let service = |id: &ContainerId| fleet.state.service_of(fleet.state.container(id)?);
        let names = containers.iter().map(|id| &service(id).unwrap().spec.name);
        BTreeSet::from_iter(names.map(|name| format!("{verb} {name}")))
    };
    steps.extend(describe("run", chosen.hooks.keys().cloned().collect()));
    steps.extend(describe("pause", chosen.to_pause(&fleet.state)));
    steps.join(", ")
}

#[test]
fn each_purpose_has_one_way_to_quiesce_a_volume() {
    // The services, and the steps for a file, a file with `--pause`, and a snapshot.
    #[rustfmt::skip]
    let table = [
        ("db", ["stop", "pause db", "pause db"]),
        ("db; reader", ["stop", "pause db, pause reader", "pause db"]),
        ("db; hooked", ["run hooked", "pause db, pause hooked", "run hooked, pause db, pause hooked"]),
        ("frozen", ["pause frozen", "pause frozen", "pause frozen"]),
        ("db; frozen", ["stop", "pause db, pause frozen", "pause db, pause frozen"]),
        ("db; hookedfrozen", ["stop", "pause db, pause hookedfrozen", "pause db, pause hookedfrozen"]),
        ("db; task", ["stop, pause task", "pause db, pause task", "pause db, pause task"]),
        ("db; sidecar", ["pause db", "pause db", "pause db"]),
    ];
    for (services, expected) in table {
        // Both are migrations that are still running.
        let line = |name| match name {
            "task" => "task v1 volume data\nweb v1 needs task:completed\n".to_owned(),
            "sidecar" => "task v1 inside db\nweb v1 needs task:completed\n".to_owned(),
            name => format!("{name} v1 volume data\n"),
        };
        let file = String::from_iter(services.split("; ").map(line));
        let purposes = [Purpose::File, Purpose::PausedFile, Purpose::Snapshot];
        assert_eq!(
            purposes.map(|purpose| outcome(&file, false, purpose)),
            expected,
            "{services}"
        );
    }
}

#[test]
fn the_containers_of_a_volume_in_memory_are_never_stopped() {
    assert_eq!(
        outcome("db v1 volume data", true, Purpose::File),
        "pause db"
    );
    assert_eq!(
        outcome("hooked v1 volume data", true, Purpose::File),
        "run hooked"
    );
}
