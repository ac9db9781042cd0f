//! What a drain reports, and where it moves volumes.

use wharfie_model::id::NodeId;
use wharfie_model::node::Availability;

use super::fleet::Fleet;
use crate::control_plane::command::{Command, Volumes};
use crate::drain::{self, DrainStatus};

fn status(fleet: &Fleet, node: &str) -> DrainStatus {
    drain::of(&fleet.state, &fleet.state.nodes[&NodeId::new(node)])
}

/// Checks the moves off `n1`, followed by what cannot move.
#[track_caller]
fn check_moves(nodes: &str, file: &str, expected: &str) {
    let mut fleet = Fleet::new(nodes);
    fleet.up(file);
    let status = status(&fleet, "n1");
    let moves =
        (status.moves.iter()).map(|it| format!("{} to {}", it.volumes.join(" "), it.hostname));
    assert_eq!(
        Vec::from_iter(moves.chain(status.immovable)).join("; "),
        expected
    );
}

#[test]
fn volumes_move_together_to_a_node_that_can_run_their_containers() {
    check_moves(
        "n1\nn2",
        "db v1 volume data volume wal",
        "shop_data shop_wal to n2",
    );
    check_moves(
        "n1 cpus=2\nn2 cpus=1\nn3 cpus=2",
        "db v1 volume data cpus 2",
        "shop_data to n3",
    );
    check_moves(
        "n1\nn2\nn3",
        "db v1 volume data on node.hostname!=n2",
        "shop_data to n3",
    );
    check_moves("n1\nn2", "log v1 global volume data", "");
}

#[test]
fn a_member_moves_away_from_the_other_members() {
    let file = "db v1 x2 volume data{{.Task.Slot}}\nweb v1 x4 on node.hostname==n3";
    check_moves("n1\nn2\nn3", file, "shop_data1 to n3");
}

#[test]
fn data_that_cannot_move_is_named_with_the_reason() {
    check_moves(
        "n1",
        "db v1 volume data",
        "volume `shop_data`: there is no other node",
    );
    check_moves(
        "n1\nn2",
        "db v1 writes /var/lib",
        "bind mount `/var/lib`: cannot move to n2: it belongs to its host; mount it with `:ro`, or mount only the project's own directory",
    );
    check_moves(
        "n1\nn2",
        "db v1 x2 most 1 volume data{{.Task.Slot}}",
        "volume `shop_data1`: cannot move to n2: `max_replicas_per_node` of db is 1",
    );
}

#[test]
fn a_second_drain_waits_for_the_first_member() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.up("db v1 x3 volume data{{.Task.Slot}}");
    fleet.drain("n1");
    fleet.drain("n2");
    fleet.settle();
    let (first, second) = (status(&fleet, "n1"), status(&fleet, "n2"));
    assert!(first.remaining.is_empty(), "{first:?}");
    assert_eq!(
        first.unplaced["shop-db-1"],
        "its node cannot run it: drained"
    );
    assert_eq!(second.over_budget, ["shop-db-2"]);
    assert!(second.remaining["shop-db-2"].starts_with("waiting for shop-db-1"));
}

#[test]
fn a_drain_does_not_overfill_the_other_nodes() {
    for limit in ["most 1", "most 1 one-by-one", "host-port 80"] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up(&format!("web v1 x2 {limit}"));
        fleet.drain("n1");
        fleet.settle();
        fleet.run(60);
        assert_eq!(fleet.serving("web"), "2:v1", "{limit}");
        assert!(
            status(&fleet, "n1").unplaced.contains_key("shop-web-1"),
            "{}",
            fleet.details()
        );
        fleet.node("n1", |node| node.availability = Availability::Active);
        fleet.settle();
        fleet.run(60);
        assert_eq!(fleet.shown(), "n1: web.1 | n2: web.2", "{limit}");
    }
}

#[test]
fn the_volumes_of_removed_containers_stay_together_and_apart_from_the_other_members() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.up("db v1 x2 volume data{{.Task.Slot}} volume wal{{.Task.Slot}}");
    let down = Command::RemoveStack {
        stack: "shop".into(),
        services: Vec::new(),
        volumes: Volumes::Keep,
        grace_seconds: None,
    };
    fleet.command(down).unwrap();
    fleet.settle();
    let moves = status(&fleet, "n1").moves;
    assert_eq!(moves[0].volumes, ["shop_data1", "shop_wal1"]);
    assert_eq!((moves.len(), &*moves[0].hostname), (1, "n3"));
}

#[test]
fn a_limit_per_node_does_not_interrupt_a_container_that_changes_its_node() {
    for (settings, fewest) in [
        ("most 1", 1),
        ("most 1 named web", 0),
        ("most 1 writes /run/lock", 0),
        ("most 1 one-by-one", 0),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up(&format!("web v1 {settings}"));
        fleet.watch();
        fleet.drain("n1");
        fleet.settle();
        fleet.run(60);
        assert_eq!(
            (&*fleet.shown(), fleet.fewest["web"]),
            ("n1: | n2: web.1", fewest),
            "{settings}"
        );
    }
}

#[test]
fn only_max_unavailable_makes_a_drain_wait_for_a_replica_without_a_node() {
    for (settings, serving) in [("", "3:v1"), ("max-unavailable 1", "2:v1 3:v1")] {
        let mut fleet = Fleet::new("n1\nn2\nn3");
        fleet.up(&format!("web v1 x3 most 1 {settings}"));
        for node in ["n1", "n2"] {
            fleet.drain(node);
            fleet.settle();
            fleet.run(10);
        }
        assert_eq!(fleet.serving("web"), serving);
        let status = status(&fleet, "n2");
        assert_eq!(status.remaining.len(), status.over_budget.len());
    }
}

#[test]
fn a_dependency_moves_before_its_dependent() {
    let file = "app v1 volume a needs proxy:started\nproxy v1 needs db:started\ndb v1 volume b";
    let mut fleet = Fleet::new("n1\nn2");
    fleet.drain("n2");
    fleet.up(file);
    fleet.node("n2", |node| node.availability = Availability::Active);
    let order = status(&fleet, "n1")
        .moves
        .into_iter()
        .flat_map(|it| it.volumes);
    assert_eq!(Vec::from_iter(order), ["shop_b", "shop_a"]);
}
