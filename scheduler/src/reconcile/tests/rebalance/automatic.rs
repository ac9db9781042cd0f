//! When the cluster rebalances without a command.

use wharfie_model::cluster::{CertificateAuthority, Cluster, ClusterSettings, Secret};
use wharfie_model::node::Availability;
use wharfie_model::time::Timestamp;

use super::{crowded, outcomes, pass_time, set};
use crate::control_plane::command::{ClusterUpdate, Command};
use crate::reconcile::tests::fleet::{Fate, Fleet, Leader};
use crate::state::Change;

const CROWDED: &str = "n1: web.1 web.2 | n2:";
const SPREAD: &str = "n1: web.1 | n2: web.2";

/// Returns a crowded cluster that has just been set to rebalance after a minute.
fn automatic() -> Fleet {
    let mut fleet = crowded("n1\nn2", "web v1 x2 restart always");
    fleet.leader = Leader::Changes;
    fleet.change(|_| vec![Change::SetCluster(cluster().into())]);
    rebalance_after(&mut fleet, 60);
    fleet
}

fn cluster() -> Cluster {
    Cluster {
        id: "c1".into(),
        epoch: 0,
        certificate_authority: CertificateAuthority {
            id: String::new(),
            certificate: String::new(),
            private_key: Secret::default(),
            retiring: Vec::new(),
            cross_certificates: Vec::new(),
        },
        worker_token: Secret::default(),
        manager_token: Secret::default(),
        settings: ClusterSettings::default(),
        created: Timestamp::EPOCH,
    }
}

fn rebalance_after(fleet: &mut Fleet, seconds: u64) {
    let update = ClusterUpdate {
        rebalance_after_millis: Some(seconds * 1000),
        ..ClusterUpdate::default()
    };
    fleet.command(Command::UpdateCluster { update }).unwrap();
    fleet.settle();
}

fn reboot(fleet: &mut Fleet) {
    fleet.down("n2");
    pass_time(fleet, 10);
    fleet.back("n2");
}

#[test]
fn containers_move_only_to_a_node_that_has_stayed_available() {
    let mut fleet = automatic();
    for _ in 0..5 {
        pass_time(&mut fleet, 59);
        assert_eq!(fleet.shown(), CROWDED);
        reboot(&mut fleet);
    }
    pass_time(&mut fleet, 65);
    assert_eq!(fleet.shown(), SPREAD);
    let created = fleet.state.tasks_created;
    pass_time(&mut fleet, 3600);
    assert_eq!((fleet.state.tasks_created, fleet.wake_at), (created, None));
}

#[test]
fn nothing_moves_after_the_setting_is_turned_off() {
    let mut fleet = automatic();
    rebalance_after(&mut fleet, 0);
    pass_time(&mut fleet, 3600);
    rebalance_after(&mut fleet, 60);
    pass_time(&mut fleet, 59);
    assert_eq!(fleet.shown(), CROWDED);
}

#[test]
fn a_node_on_which_a_move_has_failed_is_not_tried_again() {
    let mut fleet = automatic();
    fleet.fails_on("web", "n2");
    for _ in 0..3 {
        pass_time(&mut fleet, 3600);
        reboot(&mut fleet);
    }
    assert_eq!(outcomes(&fleet), "web-2 n2 Failed: Failed");
    assert_eq!((&*fleet.shown(), fleet.state.tasks_created), (CROWDED, 3));
    assert_eq!(fleet.fewest["web"], 2);
}

#[test]
fn a_container_that_fails_later_is_not_moved_back() {
    let mut fleet = automatic();
    pass_time(&mut fleet, 70);
    fleet.fails_on("web", "n2");
    pass_time(&mut fleet, 600);
    let created = fleet.state.tasks_created;
    pass_time(&mut fleet, 3600);
    assert_eq!(
        (&*fleet.shown(), fleet.state.tasks_created),
        (CROWDED, created)
    );
}

#[test]
fn a_busy_service_is_rebalanced_when_it_has_settled() {
    let mut fleet = automatic();
    fleet.fates.insert("v2".into(), Fate::Pulls);
    set(&mut fleet, "n2", Availability::Pause);
    fleet.up("web v2 x2 start-first");
    set(&mut fleet, "n2", Availability::Active);
    pass_time(&mut fleet, 120);
    assert_eq!(outcomes(&fleet), "");
    fleet.fates.clear();
    pass_time(&mut fleet, 60);
    assert_eq!(
        (&*fleet.shown(), &*outcomes(&fleet)),
        (SPREAD, "web-2 n2 Done")
    );
}
