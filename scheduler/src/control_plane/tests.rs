pub(crate) mod world;

mod containers;
mod contents;
mod deploying;
mod digest;
mod flags;
mod harm;
mod history;
mod safety;
mod swarm;

use std::time::Duration;

use wharfie_model::task::HealthStatus;

use super::command::*;
use super::*;
use world::{Fate, World};

/// Deploys a stack, and checks the node's actions and the resulting tasks.
#[track_caller]
fn check_up(shorthand: &str, fates: &[(&str, Fate)], trace: &str, tasks: &str) {
    let mut world = World::new();
    for (service, fate) in fates {
        world.fate(service, fate.clone());
    }
    world.up(shorthand).unwrap();
    world.settle();
    assert_eq!(world.take_trace(), trace);
    assert_eq!(world.tasks(), tasks);
}

#[test]
fn starts_independent_services_in_parallel() {
    check_up(
        "web v1 x2\ndb v1",
        &[],
        "prepare shop-db-1, prepare shop-web-1, prepare shop-web-2 \
         | start shop-db-1, start shop-web-1, start shop-web-2",
        "db.1 running, web.1 running, web.2 running",
    );
}

#[test]
fn a_dependent_waits_for_a_healthy_dependency() {
    check_up(
        "web v1 needs db:healthy\ndb v1",
        &[("db", Fate::Health(HealthStatus::Starting))],
        "prepare shop-db-1 | start shop-db-1",
        "db.1 running, web.1 pending (waiting for db to be healthy (probe 2/3: connection refused))",
    );
    check_up(
        "web v1 needs db:healthy\ndb v1",
        &[("db", Fate::Health(HealthStatus::Healthy))],
        "prepare shop-db-1 | start shop-db-1 | prepare shop-web-1 | start shop-web-1",
        "db.1 running, web.1 running",
    );
}

#[test]
fn a_dependent_waits_for_completion() {
    check_up(
        "web v1 needs migrate:completed\nmigrate v1",
        &[("migrate", Fate::Exit(0))],
        "prepare shop-migrate-1 | start shop-migrate-1 | exit shop-migrate-1 \
         | prepare shop-web-1 | start shop-web-1",
        "migrate.1 complete, web.1 running",
    );
}

#[test]
fn names_the_failed_dependency_of_indirect_dependents() {
    check_up(
        "web v1 needs api:started\napi v1 needs migrate:completed\nmigrate v1",
        &[("migrate", Fate::Exit(3))],
        "prepare shop-migrate-1 | start shop-migrate-1 | exit shop-migrate-1",
        "api.1 pending (dependency migrate failed: exit code 3), migrate.1 failed, \
         web.1 pending (dependency migrate failed: exit code 3)",
    );
}

#[test]
fn down_stops_dependents_first() {
    let mut world = World::new();
    world
        .up("web v1 needs api:started\napi v1 needs db:started\ndb v1 volume data")
        .unwrap();
    world.settle();
    world.take_trace();
    world.down(Volumes::Keep);
    world.settle();
    assert_eq!(
        world.take_trace(),
        "stop shop-web-1 | remove shop-web-1, stop shop-api-1 \
         | remove shop-api-1, stop shop-db-1 | remove shop-db-1"
    );
    let state = world.plane.state();
    assert!(state.services.is_empty() && state.tasks.is_empty() && state.stacks.is_empty());
    assert_eq!(state.networks.len(), 1, "the network `bridge` stays");
    assert_eq!(state.volumes.len(), 1, "data stays");
}

#[test]
fn down_with_volumes_deletes_them_after_their_users() {
    let mut world = World::new();
    world.up("db v1 volume data").unwrap();
    world.settle();
    world.down(Volumes::Delete);
    world.settle();
    assert!(world.plane.state().volumes.is_empty());
}

/// Source: `docker volume create`, then `up` and `down -v` of Docker Compose 5.5.1.
#[test]
fn down_with_volumes_deletes_a_declared_volume_that_existed_before() {
    let mut world = World::new();
    let spec = wharfie_model::volume::VolumeSpec {
        name: "shop_data".into(),
        ..Default::default()
    };
    world.command(Command::CreateVolume { spec }).unwrap();
    world.up("db v1 volume data").unwrap();
    world.settle();
    world.down(Volumes::Delete);
    world.settle();
    assert!(world.plane.state().volumes.is_empty());
}

#[test]
fn down_with_volumes_leaves_a_volume_that_has_become_external() {
    let mut world = World::new();
    world.up("db v1 volume data").unwrap();
    world.settle();
    let mut stack = world::stack("shop", "db v1 volume data");
    stack.volumes.get_mut("data").unwrap().external = true;
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    world.settle();
    world.down(Volumes::Delete);
    world.settle();
    assert!(world.plane.state().volumes.contains_key("shop_data"));
}

#[test]
fn down_removes_networks_with_the_project_label() {
    let mut world = World::new();
    let label = ("com.docker.compose.project".into(), "shop".into());
    let spec = wharfie_model::network::NetworkSpec {
        name: "shop_default".into(),
        labels: std::iter::once(label).collect(),
        ..Default::default()
    };
    world.command(Command::CreateNetwork { spec }).unwrap();
    world.down(Volumes::Keep);
    world.settle();
    assert_eq!(world.plane.state().networks.len(), 1, "`bridge` stays");
}

#[test]
fn stop_and_start_keep_the_container() {
    let mut world = World::new();
    world
        .up("web v1 needs db:started restart always\ndb v1")
        .unwrap();
    world.settle();
    let before = world.container("shop-web-1");
    world.take_trace();
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    world.settle();
    assert_eq!(world.take_trace(), "stop shop-web-1 | stop shop-db-1");
    world.wait(Duration::from_secs(100));
    world.settle();
    assert_eq!(world.tasks(), "db.1 shutdown, web.1 shutdown");
    let start = Command::StartServices {
        stack: "shop".into(),
        services: vec!["web".into()],
    };
    world.command(start).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
    assert_eq!(world.container("shop-web-1"), before);
}

#[test]
fn restart_stops_a_container_before_its_next_run() {
    let mut world = World::new();
    world.up("web v1 needs db:started+restart\ndb v1").unwrap();
    world.settle();
    let before = world.container("shop-db-1");
    world.take_trace();
    let restart = Command::RestartServices {
        stack: "shop".into(),
        services: vec!["db".into()],
        grace_seconds: Some(1),
        dependents: Dependents::Restart,
    };
    world.command(restart).unwrap();
    world.settle();
    let trace = world.take_trace();
    let steps = |name| format!("stop {name} | prepare {name} | start {name}");
    assert_eq!(trace, [steps("shop-db-1"), steps("shop-web-1")].join(" | "));
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
    assert_eq!(world.container("shop-db-1"), before);
}

#[test]
fn kill_does_not_wait_for_dependents() {
    let mut world = World::new();
    world.up("web v1 needs db:started\ndb v1").unwrap();
    world.settle();
    world.take_trace();
    let kill = Command::KillServices {
        stack: "shop".into(),
        services: Vec::new(),
        signal: "SIGKILL".into(),
    };
    world.command(kill).unwrap();
    world.settle();
    assert_eq!(world.take_trace().matches('|').count(), 0);
    assert_eq!(world.tasks(), "db.1 shutdown, web.1 shutdown");
}

#[test]
fn rm_removes_stopped_containers_and_up_recreates_them() {
    let mut world = World::new();
    world.fate("job", Fate::Exit(0));
    world.up("web v1\njob v1").unwrap();
    world.settle();
    let rm = Command::RemoveStopped {
        stack: "shop".into(),
        services: Vec::new(),
        running: RunningContainers::Skip,
        volumes: Volumes::Keep,
    };
    world.command(rm).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "web.1 running");
    world.up("web v1\njob v1").unwrap();
    world.settle();
    assert_eq!(world.tasks(), "job.1 complete, web.1 running");
}

#[test]
fn scaling_down_removes_the_highest_slots() {
    let mut world = World::new();
    world.up("web v1 x3").unwrap();
    world.settle();
    let options = DeployOptions {
        recreate: Recreate::Never,
        scale: [("web".to_owned(), 1)].into(),
        ..DeployOptions::default()
    };
    world.up_with("web v1 x3", options).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "web.1 running");
}

#[test]
fn the_restart_backoff_doubles_with_each_failure() {
    let mut world = World::new();
    world.up("web v1 restart always").unwrap();
    world.settle();
    let mut waits = Vec::new();
    for _ in 0..5 {
        world.crash("shop-web-1", 1);
        let task = world.assignment.tasks[0].clone();
        waits.push(task.start_after.since(world.now).as_millis());
        world.wait(Duration::from_secs(60));
        world.now = task.start_after;
        world.settle();
    }
    assert_eq!(waits, [100, 200, 400, 800, 1600]);
    // A successful run resets the backoff.
    world.wait(Duration::from_secs(11));
    world.crash("shop-web-1", 1);
    let task = world.assignment.tasks[0].clone();
    assert_eq!(task.start_after.since(world.now).as_millis(), 100);
    assert_eq!(task.restarts, 6);
}
