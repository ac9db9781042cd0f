//! Tests which problems a state has, and which manager reports them.

use std::sync::Arc;
use std::time::Duration;

use wharfie_model::alert::BackupFailure;
use wharfie_model::http_route::{AcmeFailure, HostCertificate, Issuance};
use wharfie_model::node_health::{DiskPressure, DiskProblem};

use super::*;
use crate::control_plane::command::Volumes;
use crate::control_plane::tests::world::{Fate, World};

fn day(number: u64) -> Timestamp {
    Timestamp::EPOCH.plus(Duration::from_hours(24 * number))
}

fn titles(state: &State, now: Timestamp) -> String {
    let alerts = firing(state, now, |_| None).into_iter();
    Vec::from_iter(alerts.map(|alert| alert.title)).join("; ")
}

fn with_nodes(nodes: impl IntoIterator<Item = Node>) -> State {
    let mut state = State::default();
    for node in nodes {
        state.nodes.insert(node.id.clone(), Arc::new(node));
    }
    state
}

#[test]
fn a_node_is_down_or_has_a_full_disk() {
    let [healthy, mut down, mut full] = ["a", "b", "c"].map(Node::test);
    down.enter(NodeState::Down, day(0));
    full.health.host.disk = Some(DiskPressure {
        path: "/data".to_owned(),
        cause: DiskProblem::ReadOnly,
    });
    let state = with_nodes([healthy, down, full]);
    let expected = "Node b is down; Node c has disk pressure";
    assert_eq!(titles(&state, day(0)), expected);
}

#[test]
fn a_failed_update_lasts_until_a_deployment_completes() {
    let failed = |world: &World| updates::failed(world.plane.state()).pop();
    let mut world = World::new();
    let up = |world: &mut World, shorthand| {
        world.up(shorthand).unwrap();
        world.settle();
        world.finish_update();
    };
    up(&mut world, "web v1");
    assert_eq!(failed(&world), None);
    world.fate("v2", Fate::NoProgram);
    world.fate("v3", Fate::NoProgram);
    up(&mut world, "web v2");
    let first = failed(&world).unwrap();
    assert!(first.detail.starts_with("web: "), "{first:?}");
    up(&mut world, "web v3");
    assert!(failed(&world).unwrap().occurred_at > first.occurred_at);
    up(&mut world, "web v4");
    assert_eq!(failed(&world), None);
    up(&mut world, "web v2");
    assert!(failed(&world).is_some());
    world.down(Volumes::Keep);
    world.settle();
    assert_eq!(failed(&world), None);
}

#[test]
fn a_scheduled_backup_fails_only_while_it_is_configured() {
    for (has_backup_schedule, expected) in [(true, "The scheduled backup on a failed"), (false, "")]
    {
        let mut node = Node::test("a");
        node.description.has_backup_schedule = has_backup_schedule;
        let mut state = with_nodes([node]);
        Arc::make_mut(&mut state.alerts).backup_failure = Some(BackupFailure {
            node: NodeId::new("a"),
            reason: "no space".to_owned(),
        });
        assert_eq!(titles(&state, day(0)), expected);
    }
}

#[test]
fn a_failed_restore_is_not_a_failed_backup() {
    let error = |step| {
        let mut status = BackupStatus::default();
        status.errors.insert(step, "no space".to_owned());
        snapshot_error(&status)
    };
    assert_eq!(error(BackupStep::Snapshot).unwrap(), "no space");
    assert!(error(BackupStep::Verify).unwrap().contains("trial restore"));
    assert_eq!(error(BackupStep::Restore), None);
}

#[test]
fn a_certificate_is_reported_after_its_renewal_was_due() {
    let mut certificate = HostCertificate {
        host: "a.example.com".to_owned(),
        chain: "chain".to_owned(),
        not_after: day(90),
        ..HostCertificate::default()
    };
    let title = |certificate: &HostCertificate, today| {
        certificates::issued(certificate, day(today)).map(|alert| alert.title)
    };
    assert_eq!(title(&certificate, 82), None);
    let expiring = "The certificate of a.example.com expires in 7 days";
    assert_eq!(title(&certificate, 83).unwrap(), expiring);
    assert!(title(&certificate, 91).unwrap().ends_with("has expired"));

    certificate.chain.clear();
    assert_eq!(title(&certificate, 0), None);
    certificate.failure = Some(AcmeFailure {
        reason: "no such domain".to_owned(),
        attempts: 1,
        retry_at: day(1),
        issuance: Issuance::Acme,
    });
    assert!(title(&certificate, 0).unwrap().starts_with("Cannot obtain"));
}

#[test]
fn a_detail_is_short_and_has_no_password() {
    let detail = |text: &str| alert(String::new(), String::new(), text).detail;
    assert!(!detail("cannot open https://ann:hunter2@example.com/").contains("hunter2"));
    let long = detail(&"ü".repeat(5000));
    assert_eq!(long.chars().count(), MAX_DETAIL_CHARS + 1);
}

#[test]
fn the_leader_sends_unless_it_lacks_the_receiver() {
    let mut nodes = ["a", "b", "c", "d"].map(Node::test);
    for node in &mut nodes {
        node.role = Role::Manager;
        node.description.alert_receivers.insert("chat".to_owned());
    }
    nodes[0].enter(NodeState::Down, day(0));
    nodes[3].description.alert_receivers.clear();
    let state = with_nodes(nodes);
    let sender = |receiver, leader: &str| {
        sender(&state, receiver, raft_id(&NodeId::new(leader))).map(NodeId::as_str)
    };
    assert_eq!(sender("chat", "c"), Some("c"));
    assert_eq!(sender("chat", "d"), Some("b"));
    assert_eq!(sender("other", "c"), None);
}
