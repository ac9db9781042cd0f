//! Tests the filters of placement, and the reasons that they give.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::id::NodeId;
use wharfie_model::image::ImagePin;
use wharfie_model::node::NodeDescription;
use wharfie_model::service::Placement;
use wharfie_model::task::TaskState;

use crate::control_plane::command::DeployOptions;
use crate::control_plane::tests::world::{World, stack};
use crate::control_plane::{Command, execute};
use crate::reconcile::place::place;
use crate::reconcile::reconcile;
use crate::state::Draft;
use crate::state::draft::IdGenerator;

fn join(world: &mut World, name: &str) {
    join_with(world, name, "amd64");
}

fn join_with(world: &mut World, name: &str, architecture: &str) {
    let command = Command::RegisterNode {
        node: NodeId::new(name),
        description: NodeDescription {
            hostname: name.into(),
            os: "linux".into(),
            architecture: architecture.into(),
            ..NodeDescription::default()
        },
    };
    world.command(command).unwrap();
}

#[track_caller]
fn check(constraints: &[&str], expected: &str) {
    let constraints = constraints.iter().map(|&text| text.into()).collect();
    let placement = Placement {
        constraints,
        ..Placement::default()
    };
    check_placement(placement, expected);
}

#[track_caller]
fn check_placement(placement: Placement, expected: &str) {
    let mut world = World::new();
    join(&mut world, "n1");
    join(&mut world, "n2");
    world.up("web v1").unwrap();
    let state = world.plane.state();
    let mut service = (**state.services.values().next().unwrap()).clone();
    Arc::make_mut(&mut service.spec).placement = placement;
    let mut task = (**state.tasks.values().next().unwrap()).clone();
    task.node = None;
    let node = match place(state, &service, &task) {
        Ok(node) => node.to_string(),
        Err(error) => error.to_string(),
    };
    assert_eq!(node, expected);
}

#[test]
fn respects_constraints() {
    check(&["node.hostname == n2"], "n2");
    check(&["node.hostname!=n1", "node.labels.zone != a"], "n2");
    check(
        &["node.labels.zone==a"],
        "0/2 nodes available: 2 not matching `node.labels.zone==a`",
    );
    check(
        &["node.colour==red"],
        "no node can run it: constraint `node.colour==red` uses the unknown node attribute \
         `node.colour`",
    );
    check(
        &["fast"],
        "no node can run it: constraint `fast` has neither `==` nor `!=`",
    );
}

#[test]
fn one_of_several_platforms_is_enough() {
    let on = |platforms: &[&str]| Placement {
        constraints: vec!["node.hostname==n2".into()],
        platforms: platforms.iter().map(|&text| text.into()).collect(),
        ..Placement::default()
    };
    check_placement(on(&["linux/arm64", "linux/x86_64"]), "n2");
    check_placement(
        on(&["linux/arm64", "linux/s390x"]),
        "0/2 nodes available: 1 not matching `node.hostname==n2`, 1 not on platform linux/arm64 or linux/s390x",
    );
}

/// Returns the options of a deployment in which `web` has one image for each of the architectures.
fn image_for(architectures: &[&str]) -> DeployOptions {
    let variant = |name: &&str| (format!("linux/{name}"), Some(format!("sha256:{name}")));
    let pin = ImagePin {
        variants: architectures.iter().map(variant).collect(),
        ..ImagePin::new(format!("sha256:{}", architectures[0]), None)
    };
    DeployOptions {
        pins: [("web".to_owned(), pin)].into(),
        ..DeployOptions::default()
    }
}

fn mixed_cluster() -> World {
    let mut world = World::new();
    join_with(&mut world, "n1", "amd64");
    join_with(&mut world, "n2", "arm64");
    world
}

/// Returns the nodes on which the current version of `web` is placed.
fn nodes_of_web(world: &World) -> String {
    let state = world.plane.state();
    let web = state.service_named("shop", "web").unwrap();
    let tasks = state
        .service_tasks(&web.id)
        .filter(|task| task.version == web.version);
    let nodes = BTreeSet::from_iter(tasks.filter_map(|task| Some(task.node.as_ref()?.to_string())));
    Vec::from_iter(nodes).join(" ")
}

#[test]
fn a_service_runs_only_where_its_image_does() {
    for (architectures, expected) in [
        (&["amd64"][..], "n1"),
        (&["arm64"], "n2"),
        (&["arm64", "amd64"], "n1 n2"),
        (&["s390x"], ""),
    ] {
        for web in ["web v1 x4", "web v1 global"] {
            let mut world = mixed_cluster();
            world.up_with(web, image_for(architectures)).unwrap();
            world.settle();
            assert_eq!(
                nodes_of_web(&world),
                expected,
                "{web} for {architectures:?}"
            );
        }
    }
}

#[test]
fn says_for_which_architectures_the_image_is_missing() {
    let mut world = mixed_cluster();
    world.up_with("web v1", image_for(&["s390x"])).unwrap();
    let state = world.plane.state();
    let (service, task) = (state.services.values().next(), state.tasks.values().next());
    assert_eq!(
        place(state, service.unwrap(), task.unwrap())
            .unwrap_err()
            .to_string(),
        "0/2 nodes available: 1 on amd64, for which the image does not exist, \
         1 on arm64, for which the image does not exist"
    );
}

#[test]
fn an_update_moves_a_service_to_the_architecture_of_its_new_image() {
    let mut world = mixed_cluster();
    world.up_with("web v1 x2", image_for(&["amd64"])).unwrap();
    world.settle();
    world.up_with("web v1 x2", image_for(&["arm64"])).unwrap();
    world.settle();
    assert_eq!(nodes_of_web(&world), "n2");
}

#[test]
fn an_image_that_gains_a_platform_reaches_its_nodes_without_an_update() {
    let mut world = mixed_cluster();
    world
        .up_with("web v1 global", image_for(&["amd64"]))
        .unwrap();
    world.settle();
    world.take_trace();
    world
        .up_with("web v1 global", image_for(&["amd64", "arm64"]))
        .unwrap();
    world.settle();
    assert_eq!(nodes_of_web(&world), "n1 n2");
    assert!(!world.take_trace().contains("remove"));
}

#[test]
fn spreads_containers_and_follows_volumes() {
    let mut world = World::new();
    join(&mut world, "n2");
    world.up("web v1 x4\ndb v1 volume data").unwrap();
    let state = world.plane.state();
    let on = |name: &str| state.node_tasks(&NodeId::new(name)).count();
    assert_eq!((on("n1") + on("n2"), on("n1").abs_diff(on("n2"))), (5, 1));
    let home = state.volumes["shop_data"].node().cloned();
    let db = state.service_named("shop", "db").unwrap().id.clone();
    assert_eq!(state.service_tasks(&db).next().unwrap().node, home);
}

#[track_caller]
fn check_suspecting(suspects: &[&str], shorthand: &str, expected: &str) {
    let mut world = World::new();
    join(&mut world, "n2");
    let mut ids = IdGenerator::new([3; 32]);
    let suspects = suspects.iter().map(|name| NodeId::new(*name)).collect();
    let mut draft = Draft::new(world.plane.state(), &mut ids, world.now).with_suspects(suspects);
    let command = Command::Deploy {
        stack: stack("shop", shorthand),
        options: DeployOptions::default(),
    };
    execute(&mut draft, command).unwrap();
    reconcile(&mut draft);
    let tasks = draft.state().tasks.values();
    let shown = tasks.map(|task| match task.status.state {
        TaskState::Assigned => format!("{} on {}", task.name, task.node.as_ref().unwrap()),
        _ => format!("{}: {}", task.name, task.status.reason),
    });
    let mut shown: Vec<_> = shown.collect();
    shown.sort();
    assert_eq!(shown.join("; "), expected);
}

#[test]
fn places_nothing_on_suspect_nodes() {
    check_suspecting(&["n2"], "web v1 x2", "shop-web-1 on n1; shop-web-2 on n1");
    let nowhere = "0/2 nodes available: 2 unresponsive";
    check_suspecting(&["n1", "n2"], "web v1", &format!("shop-web-1: {nowhere}"));
    let here = "its node cannot run it: unresponsive";
    check_suspecting(
        &["n2"],
        "web v1 global",
        &format!("shop-web-1 on n1; shop-web-2: {here}"),
    );
}
