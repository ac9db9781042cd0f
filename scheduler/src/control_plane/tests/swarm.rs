//! The parts of the control plane that `docker service` and `docker stack` need.

use std::collections::BTreeMap;

use wharfie_model::content::ContentSpec;
use wharfie_model::network::NetworkSpec;
use wharfie_model::service::STACK_LABEL;
use wharfie_model::task::StopRequest;

use super::world::stack;
use super::*;
use crate::control_plane::command::{RunningContainers, Volumes};
use crate::reconcile::slot;

fn expecting(expected: ExpectedService) -> DeployOptions {
    DeployOptions {
        expected: BTreeMap::from([("web".to_owned(), expected)]),
        ..DeployOptions::default()
    }
}

fn changed_at(world: &World) -> ExpectedService {
    let service = world.plane.state().service_named("shop", "web").cloned();
    ExpectedService::ChangedAt(service.unwrap().updated_at)
}

#[test]
fn a_service_changes_only_from_the_definition_that_the_client_knows() {
    let mut world = World::new();
    let service = "web".to_owned();
    let absent = || expecting(ExpectedService::Absent);
    world.up_with("web v1", absent()).unwrap();
    world.settle();
    let exists = CommandError::ServiceExists {
        service: service.clone(),
    };
    assert_eq!(world.up_with("web v1", absent()), Err(exists));

    let seen = changed_at(&world);
    world.wait(Duration::from_secs(1));
    // The version changes even if nothing differs: clients wait for a new version.
    world.up_with("web v1", expecting(seen)).unwrap();
    world.settle();
    let old = world.up_with("web v2", expecting(seen));
    assert_eq!(old, Err(CommandError::ServiceChanged { service }));
    let seen = changed_at(&world);
    world.up_with("web v2", expecting(seen)).unwrap();
}

#[test]
fn a_forced_update_replaces_containers() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    let before = world.container("shop-web-1");
    let mut stack = stack("shop", "web v1");
    stack.services.get_mut("web").unwrap().force_update = 1;
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    world.settle();
    assert_ne!(world.container("shop-web-1"), before);
}

#[test]
fn a_stack_ends_with_the_last_of_its_resources() {
    let mut world = World::new();
    let labels = BTreeMap::from([(STACK_LABEL.to_owned(), "shop".to_owned())]);
    let network = NetworkSpec {
        name: "shop_default".into(),
        labels: labels.clone(),
        ..NetworkSpec::default()
    };
    let secret = ContentSpec {
        name: "shop_key".into(),
        labels,
        ..ContentSpec::default()
    };
    let create = Command::CreateNetwork { spec: network };
    world.command(create).unwrap();
    let create = Command::CreateSecret { spec: secret };
    world.command(create).unwrap();
    world.up("web v1").unwrap();
    world.settle();

    let remove = Command::RemoveStack {
        stack: "shop".into(),
        services: vec!["web".into()],
        volumes: Volumes::DeleteAnonymous,
        grace_seconds: None,
    };
    world.command(remove).unwrap();
    world.settle();
    assert!(!world.plane.state().stacks.is_empty(), "the secret stays");
    let network = "shop_default".into();
    world.command(Command::RemoveNetwork { network }).unwrap();
    let name = "shop_key".into();
    world.command(Command::RemoveSecret { name }).unwrap();
    world.settle();
    assert!(world.plane.state().stacks.is_empty());
}

/// Matches dockerd 20.10.24, where the task fails and Swarm creates another.
#[test]
fn a_container_of_a_swarm_service_is_replaced_if_it_is_killed_or_removed() {
    let kill = |container| Command::StopContainer {
        container,
        request: StopRequest::kill(),
    };
    let remove = |container| Command::RemoveContainer {
        container,
        running: RunningContainers::Kill,
        volumes: Volumes::Keep,
    };
    for command in [kill, remove] {
        for is_from_swarm in [true, false] {
            let mut world = World::new();
            let mut stack = stack("shop", "web v1 restart always");
            stack.services.get_mut("web").unwrap().is_from_swarm = is_from_swarm;
            let options = DeployOptions::default();
            world.command(Command::Deploy { stack, options }).unwrap();
            world.settle();
            let old = slot::named(world.plane.state(), "shop-web-1")
                .unwrap()
                .container
                .clone();
            world.command(command(old.clone())).unwrap();
            world.settle();
            let mut tasks = world.plane.state().tasks.values();
            let is_replaced = tasks.any(|task| task.container != old && slot::is_serving(task));
            assert_eq!(is_replaced, is_from_swarm, "{}", world.tasks());
        }
    }
}
