//! Restarts of whole services: a few containers at a time.

use wharfie_model::id::TaskId;
use wharfie_model::task::StopRequest;

use super::fleet::{Fate, Fleet, Leader};
use crate::control_plane::command::{Command, Dependents};
use crate::status;
use crate::status::ServicePhase;

fn restart(fleet: &mut Fleet) {
    fleet.watch();
    let restart = Command::RestartServices {
        stack: "shop".to_owned(),
        services: vec!["web".to_owned()],
        grace_seconds: None,
        dependents: Dependents::Leave,
    };
    fleet.command(restart).unwrap();
    fleet.settle();
}

/// Returns the latest run of each container.
fn runs(fleet: &Fleet) -> Vec<TaskId> {
    let service = fleet.state.service_named("shop", "web").unwrap();
    let slots = fleet.state.slots(&service.id).values();
    slots.map(|task| task.id.clone()).collect()
}

/// Restarts `web` and checks the minimum number of containers that were serving meanwhile.
#[track_caller]
fn check(service: &str, fewest: usize) {
    for leader in [Leader::Stays, Leader::Changes] {
        let mut fleet = Fleet::new("n1\nn2\nn3");
        fleet.leader = leader;
        fleet.up(&format!("web v1 {service}"));
        fleet.run(60);
        let before = runs(&fleet);
        restart(&mut fleet);
        fleet.run(60);
        assert_eq!(fleet.fewest["web"], fewest, "{service}");
        let after = runs(&fleet);
        assert_eq!(after.len(), before.len());
        assert!(after.iter().all(|run| !before.contains(run)), "{service}");
        let service = fleet.state.service_named("shop", "web").unwrap();
        assert_eq!(service.restart, None);
    }
}

#[test]
fn a_restart_takes_as_many_containers_at_a_time_as_an_update() {
    check("", 0);
    check("x4 one-by-one", 3);
    check("x4", 3);
    check("x8", 6);
    check("global", 2);
}

#[test]
fn a_restart_leaves_the_others_alone_when_a_container_fails() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 x3");
    fleet.run(60);
    fleet.fates.insert("v1".into(), Fate::Unhealthy);
    restart(&mut fleet);
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "2:v1 3:v1");
    let status = status::of(&fleet.state, "shop");
    let web = status
        .services
        .iter()
        .find(|service| service.name == "web")
        .unwrap();
    assert_eq!((web.phase, web.pending_restarts), (ServicePhase::Failed, 2));
    // With the cause fixed, the user retries: containers that are not serving are restarted
    // immediately.
    fleet.fates.clear();
    restart(&mut fleet);
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v1 2:v1 3:v1");
    assert_eq!(fleet.fewest["web"], 2);
}

#[test]
fn an_update_ends_a_restart() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 x3 one-by-one");
    fleet.run(60);
    restart(&mut fleet);
    fleet.up("web v2 x3 one-by-one");
    fleet.run(60);
    assert_eq!(fleet.serving("web"), "1:v2 2:v2 3:v2");
    assert_eq!(fleet.fewest["web"], 2);
}

#[test]
fn the_only_serving_container_waits_for_one_that_a_user_had_stopped() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 x2");
    fleet.run(60);
    let (container, request) = (fleet.task("v1").container.clone(), StopRequest::default());
    fleet
        .command(Command::StopContainer { container, request })
        .unwrap();
    fleet.settle();
    let before = runs(&fleet);
    restart(&mut fleet);
    assert_eq!(runs(&fleet)[1], before[1]);
    fleet.run(60);
    assert_eq!(fleet.fewest["web"], 1);
    assert!(runs(&fleet).iter().all(|run| !before.contains(run)));
}
