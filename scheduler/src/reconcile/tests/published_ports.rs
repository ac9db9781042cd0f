//! Which containers get the connections to a published port, and from which clients.

use std::sync::Arc;

use wharfie_model::assignment::IngressPort;
use wharfie_model::container::Protocol;
use wharfie_model::id::NodeId;
use wharfie_model::service::ServiceSpec;
use wharfie_model::source_ranges::SourceRanges;

use super::fleet::Fleet;
use crate::assignment::AssignmentInputs;
use crate::control_plane::command::{Command, DeployOptions};
use crate::control_plane::tests::world::stack;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Creates three nodes, of which these preserve the addresses of clients.
fn fleet(preserving: &[&str]) -> Fleet {
    let mut fleet = Fleet::new("n1 at=10.0.0.1\nn2 at=10.0.0.2\nn3 at=10.0.0.3");
    for name in preserving {
        fleet.node(name, |node| node.description.preserves_client_ip = true);
    }
    fleet
}

/// Deploys two replicas, which run on n1 and n2.
fn deploy(fleet: &mut Fleet, edit: impl FnOnce(&mut ServiceSpec)) {
    let mut stack = stack("shop", "web v1 x2 port 80");
    edit(stack.services.get_mut("web").unwrap());
    let options = DeployOptions::default();
    fleet.command(Command::Deploy { stack, options }).unwrap();
}

fn port_on(fleet: &Fleet, node: &str) -> IngressPort {
    let assignment = AssignmentInputs::read(&fleet.state).assignment(&NodeId::new(node), 0);
    assignment.published[0].clone()
}

#[test]
fn connections_are_spread_unless_that_hides_the_client_or_the_file_says_otherwise() {
    #[track_caller]
    fn check(preserving: &[&str], prefer_local: Option<bool>, expected: [usize; 3]) {
        let mut fleet = fleet(preserving);
        deploy(&mut fleet, |web| web.policy.prefer_local = prefer_local);
        fleet.settle();
        let counts = NODES.map(|node| port_on(&fleet, node).backends.len());
        assert_eq!(counts, expected);
    }
    check(&NODES, None, [2, 2, 2]);
    check(&NODES, Some(true), [1, 1, 2]);
    check(&["n1"], None, [1, 2, 2]);
    check(&[], None, [1, 1, 2]);
    check(&[], Some(false), [2, 2, 2]);
}

#[test]
fn preferring_local_containers_replaces_none_and_moves_no_udp_flow() {
    let mut fleet = fleet(&NODES);
    let mut up = |prefer_local| {
        deploy(&mut fleet, |web| {
            Arc::make_mut(&mut web.container).ports[0].protocol = Protocol::Udp;
            web.policy.prefer_local = prefer_local;
        });
        fleet.run(60);
        (port_on(&fleet, "n1"), fleet.task("v1").id.clone())
    };
    let (spread, before) = up(None);
    let (local, after) = up(Some(true));
    assert_eq!(before, after);
    assert_eq!(local.backends.len(), 1);
    assert_eq!(
        [local.backends, local.other_backends].concat(),
        spread.backends
    );
}

#[test]
fn a_restriction_applies_at_once_and_ends_with_its_last_container() {
    let office = SourceRanges::only(["192.0.2.0/24".parse().unwrap()]);
    let mut fleet = fleet(&NODES);
    deploy(&mut fleet, |_| ());
    fleet.settle();
    fleet.run(60);
    assert!(port_on(&fleet, "n3").source_ranges.is_unrestricted());

    deploy(&mut fleet, |web| {
        Arc::make_mut(&mut web.container).ports[0].source_ranges = office.clone();
    });
    assert_eq!(port_on(&fleet, "n3").source_ranges, office);
    fleet.settle();
    fleet.run(60);

    deploy(&mut fleet, |_| ());
    assert_eq!(port_on(&fleet, "n3").source_ranges, office);
    fleet.settle();
    fleet.run(60);
    assert!(port_on(&fleet, "n3").source_ranges.is_unrestricted());
}
