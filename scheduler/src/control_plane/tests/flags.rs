//! A flag applies to one command, and never changes the stored definition.

use wharfie_model::container::NetworkMode;
use wharfie_model::service::{AnonymousVolumes, Service};
use wharfie_model::task::StopRequest;

use super::world::{rollback_of, stack};
use super::*;

const DB: &str = "db v1 volume data";

fn file(version: &str) -> String {
    format!("web {version} needs db:healthy\n{DB}")
}

fn no_deps(service: &str) -> DeployOptions {
    DeployOptions {
        services: vec![service.into()],
        dependencies: Dependencies::Ignore,
        ..DeployOptions::default()
    }
}

fn web(world: &World) -> Arc<Service> {
    let state = world.plane.state();
    state.service_named("shop", "web").unwrap().clone()
}

fn deployed() -> World {
    let mut world = World::new();
    world.fate("db", Fate::Health(HealthStatus::Healthy));
    world.up(&file("v1")).unwrap();
    world.finish_update();
    world
}

fn stop(world: &mut World, services: &[&str]) {
    let command = Command::StopServices {
        stack: "shop".into(),
        services: services.iter().map(|name| (*name).to_owned()).collect(),
        grace_seconds: Some(0),
    };
    world.command(command).unwrap();
    world.settle();
}

fn start(world: &mut World) {
    let (stack, services) = ("shop".into(), Vec::new());
    world
        .command(Command::StartServices { stack, services })
        .unwrap();
    world.settle();
}

#[test]
fn start_waits_for_dependencies_after_up_with_no_deps() {
    let mut world = deployed();
    stop(&mut world, &["db"]);
    world.up_with(&file("v2"), no_deps("web")).unwrap();
    world.finish_update();
    assert!(world.tasks().contains("web.1 running"), "{}", world.tasks());
    assert_eq!(web(&world).spec.container.image, "v2");
    assert!(web(&world).spec.depends_on.contains_key("db"));
    stop(&mut world, &[]);
    world.fate("db", Fate::Health(HealthStatus::Starting));
    start(&mut world);
    let tasks = world.tasks();
    assert!(tasks.contains("web.1 pending (waiting for db"), "{tasks}");
    assert_eq!(web(&world).stop, StopRequest::default());
}

#[test]
fn a_rollback_of_one_service_keeps_its_dependencies() {
    let mut world = deployed();
    world.up(&file("v2")).unwrap();
    world.finish_update();
    let command = rollback_of(&["web"], Some(1));
    world.command(command).unwrap();
    assert!(web(&world).spec.depends_on.contains_key("db"));
}

#[test]
fn a_rollback_neither_renews_anonymous_volumes_nor_uses_the_timeout_of_the_update() {
    let mut world = deployed();
    let options = DeployOptions {
        anonymous_volumes: AnonymousVolumes::Renew,
        grace_seconds: Some(0),
        ..DeployOptions::default()
    };
    world.up_with(&file("v2"), options).unwrap();
    world.finish_update();
    let command = rollback_of(&["web"], None);
    world.command(command).unwrap();
    assert_eq!(web(&world).anonymous_volumes, AnonymousVolumes::TakeOver);
    assert_eq!(web(&world).stop, StopRequest::default());
}

#[test]
fn a_container_that_moves_later_keeps_its_own_grace_period() {
    let mut world = deployed();
    let options = DeployOptions {
        grace_seconds: Some(0),
        ..DeployOptions::default()
    };
    world.up_with(&file("v2"), options).unwrap();
    let service = web(&world);
    let tasks = world.plane.state().service_tasks(&service.id);
    let graces: Vec<_> = tasks
        .map(|task| (task.version, service.dismissal_of(task).grace_seconds))
        .collect();
    assert_eq!(graces, [(1, Some(0)), (2, None)]);
}

#[test]
fn the_history_keeps_the_resources_of_services_that_are_not_selected() {
    let mut world = deployed();
    let options = DeployOptions {
        disabled: ["db".to_owned()].into(),
        ..no_deps("web")
    };
    world.up_with("web v2 needs db:healthy", options).unwrap();
    let state = world.plane.state();
    let last = crate::control_plane::history::deployments(state, "shop").last();
    assert!(last.unwrap().definition.volumes.contains_key("data"));
}

#[test]
fn no_deps_refuses_to_share_the_network_of_a_service_without_a_container() {
    let mut stack = stack("shop", "web v1\nvpn v1");
    let web = stack.services.get_mut("web").unwrap();
    Arc::make_mut(&mut web.container).network = NetworkMode::Service("vpn".into());
    let options = no_deps("web");
    let refused = World::new().command(Command::Deploy { stack, options });
    assert_eq!(
        refused.unwrap_err().to_string(),
        "service `web` cannot share `network` with service `vpn`, which has no container"
    );
}

#[test]
fn volume_labels_change_in_place() {
    let mut world = deployed();
    let created_at = world
        .plane
        .state()
        .volumes
        .get("shop_data")
        .unwrap()
        .created_at;
    let mut stack = stack("shop", &file("v1"));
    let labels = &mut stack.volumes.get_mut("data").unwrap().labels;
    labels.insert("backup".into(), "daily".into());
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    let volume = world.plane.state().volumes.get("shop_data").unwrap();
    assert_eq!(volume.spec.labels["backup"], "daily");
    assert_eq!(volume.created_at, created_at);
}
