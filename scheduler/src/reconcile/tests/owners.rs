//! Tests containers that share the namespaces of others.

use std::time::Duration;

use wharfie_model::task::HealthStatus;

use crate::control_plane::tests::world::{Fate, World};

/// Sharers of `db` that its health check cannot need.
const OTHERS: &str = "job v1 inside db needs db:started+restart job 1/1
    late v1 inside db needs db:healthy+restart
    reader v1 borrows db needs db:started";

fn file(db: &str, side: &str) -> String {
    format!("db {db}\nside {side} inside db needs db:started+restart\n{OTHERS}")
}

/// Starts an update whose new `db` container runs, but is not healthy yet.
fn updating(check: &str, side: &str) -> World {
    let mut world = World::new();
    world.fate("old", Fate::Health(HealthStatus::Healthy));
    world.fate("new", Fate::Health(HealthStatus::Starting));
    world.up(&file(&format!("old {check}"), "v1")).unwrap();
    world.finish_update();
    world.take_trace();
    world.up(&file(&format!("new {check}"), side)).unwrap();
    world.settle();
    world
}

/// Returns the services that are told to join the `db` container with this image.
fn sharers(world: &World, image: &str) -> String {
    let tasks = &world.assignment.tasks;
    let owner = tasks.iter().find(|task| task.spec.image == image).unwrap();
    let mut names: Vec<&str> = (tasks.iter())
        .filter(|task| task.joins.values().any(|id| *id == owner.container))
        .map(|task| task.service.as_str())
        .collect();
    names.sort_unstable();
    names.dedup();
    names.join(" ")
}

#[test]
fn sharers_are_left_alone_if_the_new_owner_exits() {
    for side in ["v1", "v2"] {
        let mut world = updating("start-period 60", side);
        assert_eq!(sharers(&world, "old"), "job late reader side");
        world.crash_image("new", 1);
        world.finish_update();
        assert_eq!(sharers(&world, "old"), "job late reader side");
        assert_eq!(world.take_trace(), "prepare shop-db-1 | start shop-db-1");
    }
}

#[test]
fn sharers_follow_an_owner_that_is_accepted() {
    for side in ["v1", "v2"] {
        let mut world = updating("start-period 60", side);
        world.fate("new", Fate::Health(HealthStatus::Healthy));
        world.finish_update();
        assert_eq!(sharers(&world, "new"), "job late reader side");
    }
}

#[test]
fn only_sidecars_move_to_an_owner_that_is_slow_to_become_healthy() {
    let mut world = updating("start-period 60", "v1");
    world.wait(Duration::from_secs(29));
    assert_eq!(sharers(&world, "new"), "");
    world.wait(Duration::from_secs(1));
    assert_eq!(sharers(&world, "new"), "side");
    world.fate("new", Fate::Health(HealthStatus::Unhealthy));
    world.settle();
    assert_eq!(sharers(&world, "old"), "job late reader side");

    // Two of three probes have failed.
    assert_eq!(sharers(&updating("checked", "v1"), "new"), "side");
}

#[test]
fn a_new_sidecar_starts_for_an_owner_that_is_slow_to_become_healthy() {
    let mut world = updating("start-period 60", "v2");
    world.wait(Duration::from_secs(30));
    world.settle();
    assert!(world.take_trace().contains("start shop-side-1"));
    assert_eq!(sharers(&world, "new"), "side");
}

#[test]
fn a_superseded_owner_restarts_no_sharer() {
    let mut world = updating("start-period 60", "v1");
    world.fate("next", Fate::Health(HealthStatus::Starting));
    world.up(&file("next start-period 60", "v1")).unwrap();
    world.settle();
    assert_eq!(sharers(&world, "old"), "job late reader side");
    let trace = world.take_trace();
    assert!(!trace.contains("shop-job-1"), "{trace}");
}

#[test]
fn a_sidecar_that_was_updated_early_is_rolled_back_if_its_owner_fails() {
    for action in ["", "start-first or-else rollback"] {
        let mut world = updating(&format!("start-period 60 {action}"), "v2");
        for seconds in [30, 10] {
            world.wait(Duration::from_secs(seconds));
            world.settle();
        }
        world.fate("new", Fate::Health(HealthStatus::Unhealthy));
        world.finish_update();
        world.finish_update();
        let sidecars = (world.assignment.tasks.iter()).filter(|task| task.service == "side");
        let images: Vec<&str> = sidecars.map(|task| task.spec.image.as_str()).collect();
        assert_eq!(images, ["v1"], "{action}");
        assert_eq!(sharers(&world, "old"), "job late reader side");
    }
}
