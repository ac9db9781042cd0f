//! Tries each way to start a second server on a database's files.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::container::MountSource;
use wharfie_model::service::ServiceSpec;
use wharfie_model::stack::Stack;

use crate::control_plane::CommandError;
use crate::control_plane::command::{
    Command, DeployOptions, Orphans, Reply, RunningContainers, Volumes,
};
use crate::control_plane::tests::world::{World, node, stack};
use crate::plan;

const DB: &str = "db postgres volume data";

/// Returns a stack whose volumes are called as in `shop`, and whose mounts are all at PostgreSQL's directory.
fn file(name: &str, shorthand: &str) -> Stack {
    let mut file = stack(name, shorthand);
    let rename = |volume: &mut String| *volume = volume.replace(name, "shop");
    file.volumes
        .values_mut()
        .for_each(|it| rename(&mut it.name));
    for spec in file.services.values_mut() {
        for mount in &mut Arc::make_mut(&mut spec.container).mounts {
            mount.target = "/var/lib/postgresql/data".into();
            if let MountSource::Volume { name, .. } = &mut mount.source {
                rename(name);
            }
        }
    }
    file
}

fn deploy(stack: Stack) -> Command {
    let options = DeployOptions::default();
    Command::Deploy { stack, options }
}

fn running(shorthand: &str) -> World {
    let mut world = World::new();
    world.command(deploy(file("shop", shorthand))).unwrap();
    world.finish_update();
    world
}

#[track_caller]
fn assert_refused(result: Result<Reply, CommandError>, subject: &str) {
    let error = result.unwrap_err().to_string();
    assert!(
        error.contains(subject) && error.contains("would both write"),
        "{error}"
    );
}

/// Starts a container like that of `db`, with another command.
fn run(world: &mut World, command: &str) -> Result<Reply, CommandError> {
    let mut spec = ServiceSpec::clone(
        &world
            .plane
            .state()
            .service_named("shop", "db")
            .unwrap()
            .spec,
    );
    Arc::make_mut(&mut spec.container).command =
        (!command.is_empty()).then(|| vec![command.into()]);
    let created = world.command(Command::CreateContainer {
        name: None,
        stack: None,
        spec,
        node: Some(node()),
        anonymous_volumes: BTreeSet::new(),
    });
    let Ok(Reply::ContainerCreated { id, .. }) = created else {
        panic!("{created:?}");
    };
    let container = id.clone();
    let started = world.command(Command::StartContainer { container });
    if started.is_err() {
        let removal = Command::RemoveContainer {
            container: id,
            running: RunningContainers::Skip,
            volumes: Volumes::Keep,
        };
        world.command(removal).unwrap();
    }
    started
}

#[test]
fn no_deployment_adds_a_second_server() {
    for image in ["postgres", "mine"] {
        for mount in ["volume data", "writes /srv/pg"] {
            let db = format!("db {image} {mount}");
            let mut world = running(&db);
            for (stack, shorthand, subject) in [
                ("shop", format!("{db} start-first"), "start-first"),
                ("shop", format!("{db} x2"), "the replicas"),
                ("shop", db.replace("db", "renamed"), "service `renamed`"),
                (
                    "shop",
                    format!("{db}\ncopy {image} {mount} global"),
                    "service `copy`",
                ),
                ("other", db.clone(), "stack `other`"),
            ] {
                assert_refused(world.command(deploy(file(stack, &shorthand))), subject);
            }
        }
    }
}

#[test]
fn a_single_container_may_be_a_client_but_not_a_server() {
    let mut world = running(DB);
    assert_refused(run(&mut world, ""), "volume shop_data");
    assert_refused(run(&mut world, "postgres"), "volume shop_data");
    for command in ["psql", "bash", "bash"] {
        run(&mut world, command).unwrap();
    }
}

#[test]
fn the_files_are_free_once_their_server_has_stopped() {
    let mut world = running(DB);
    let (stack, services) = ("shop".to_owned(), Vec::new());
    let stop = Command::StopServices {
        stack: stack.clone(),
        services: services.clone(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    assert_refused(run(&mut world, ""), "service `db`");
    world.settle();
    run(&mut world, "").unwrap();
    world.settle();
    assert_refused(
        world.command(Command::StartServices { stack, services }),
        "service `db`",
    );
    assert_refused(world.command(deploy(file("shop", DB))), "service `db`");
    world.down(Volumes::Keep);
}

#[test]
fn an_update_passes_on_an_anonymous_volume() {
    let update = deploy(file("shop", "db postgres start-first"));
    assert_refused(
        running("db postgres").command(update),
        "an anonymous volume",
    );
}

#[test]
fn a_borrower_has_the_same_files() {
    for db in [DB, "db postgres"] {
        let shorthand = format!("{db}\ncopy postgres borrows db");
        assert_refused(
            running(db).command(deploy(file("shop", &shorthand))),
            "service `copy`",
        );
    }
}

#[test]
fn servers_with_their_own_files_are_left_alone() {
    for shorthand in [
        "db postgres x3",
        "cache redis x3 start-first",
        "db postgres x3 volume data{{.Task.Slot}}",
        "db postgres global volume data",
        "db postgres volume data named db start-first",
        "db postgres volume data\nother postgres volume more",
        "db postgres writes /srv/pg\nother postgres reads /srv/pg",
    ] {
        running(shorthand);
    }
    let options = DeployOptions {
        orphans: Orphans::Remove,
        ..DeployOptions::default()
    };
    let stack = file("shop", "renamed postgres volume data");
    running(DB)
        .command(Command::Deploy { stack, options })
        .unwrap();
}

#[test]
fn what_cannot_be_known_is_a_warning() {
    let warnings = |before: &str, after: Stack| {
        let mut world = World::new();
        let first = if before == DB {
            file("shop", DB)
        } else {
            stack("shop", before)
        };
        world.command(deploy(first)).unwrap();
        world.finish_update();
        plan::warnings_of(world.plane.state(), "shop", deploy(after)).join("\n")
    };
    let beside = file("shop", &format!("{DB}\nsidecar mine volume data"));
    assert!(warnings(DB, beside).contains("if both run a server"));
    let app = "app v1 volume data";
    assert!(
        warnings(app, stack("shop", "app v2 volume data start-first")).contains("at the same time")
    );
    assert!(warnings(app, stack("shop", "renamed v1 volume data")).contains("the orphan `app`"));
    assert_eq!(warnings(app, stack("shop", "app v2 volume data")), "");
}
