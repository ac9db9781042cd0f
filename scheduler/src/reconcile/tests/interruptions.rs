//! New connections wait exactly while wharfie replaces the last serving container of a service.

use std::time::Duration;

use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::id::NodeId;

use super::fleet::{Fate, Fleet};
use crate::assignment::AssignmentInputs;
use crate::control_plane::command::DeployOptions;

fn network(fleet: &Fleet) -> AssignedNetwork {
    let assignment = AssignmentInputs::read(&fleet.state).assignment(&NodeId::new("n1"), 1);
    assignment.networks[0].clone()
}

fn with_update(file: &str, fate: Option<Fate>) -> Fleet {
    let mut fleet = Fleet::new("n1");
    fleet.up(&format!("app v1\n{}", file.replace("IMAGE", "d1")));
    fleet.run(30);
    fleet.fates.extend(fate.map(|fate| ("d2".to_owned(), fate)));
    let file = format!("app v1\n{}", file.replace("IMAGE", "d2"));
    fleet.deploy(&file, DeployOptions::default());
    fleet
}

#[test]
fn the_names_and_addresses_of_a_service_lead_to_a_queue_until_it_serves() {
    for (file, container) in [
        ("db IMAGE volume data", "shop-db-1"),
        ("db IMAGE named pg", "pg"),
    ] {
        let mut fleet = with_update(file, None);
        let (before, mut gaps) = (network(&fleet), 0);
        while fleet.turn() {
            fleet.decide();
            let now = network(&fleet);
            if fleet.serving("db").is_empty() {
                gaps += 1;
                for name in ["db", container] {
                    assert_eq!(now.names[name], before.names[name], "{file}");
                    assert!(
                        now.queues[0].addresses.contains(&now.names[name][0]),
                        "{file}"
                    );
                }
                assert!(
                    !now.queues[0]
                        .direct_clients
                        .contains(&now.names["shop-app-1"][0])
                );
            }
        }
        assert!(gaps > 0, "{file}");
        assert_eq!(network(&fleet).queues, []);
    }
}

#[test]
fn nobody_waits_while_another_container_serves() {
    for file in ["db IMAGE", "db IMAGE x2 volume data"] {
        let mut fleet = with_update(file, None);
        while fleet.turn() {
            assert_eq!(network(&fleet).queues, [], "{file}");
        }
    }
}

#[test]
fn a_failure_or_the_timeout_ends_the_wait() {
    let file = "db IMAGE volume data checked restart always";
    let mut fleet = with_update(file, Some(Fate::Crashes));
    fleet.settle();
    assert_eq!(network(&fleet).queues, []);

    let mut fleet = with_update(file, Some(Fate::Hangs));
    fleet.settle();
    fleet.run(29);
    assert_eq!(network(&fleet).queues[0].timeout, Duration::from_secs(30));
    fleet.run(2);
    assert_eq!(network(&fleet).queues, []);
}

#[test]
fn nobody_waits_for_a_drained_node() {
    let mut fleet = Fleet::new("n1");
    fleet.up("db v1 volume data");
    fleet.drain("n1");
    while fleet.turn() {
        let service = fleet.state.service_named("shop", "db").unwrap();
        assert_eq!(service.interruption, None);
    }
}

#[test]
fn nobody_waits_for_a_health_check_that_the_old_container_has_not_passed() {
    let mut fleet = Fleet::new("n1");
    fleet
        .fates
        .extend(["d1", "d2"].map(|image| (image.to_owned(), Fate::Hangs)));
    fleet.up("db d1 volume data checked");
    fleet.deploy("db d2 volume data checked", DeployOptions::default());
    let mut has_waited = false;
    while fleet.turn() {
        has_waited |= !network(&fleet).queues.is_empty();
    }
    assert!(has_waited, "{}", fleet.details());
    assert_eq!(network(&fleet).queues, []);
}
