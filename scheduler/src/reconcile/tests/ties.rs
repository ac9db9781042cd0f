//! Services that take something from their host run on the stack's home node, and so does new data.

use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Role};

use super::colocation::move_to_last_node;
use super::data::surveyed;
use super::fleet::Fleet;
use crate::control_plane::command::{Command, DeployOptions};
use crate::control_plane::tests::world::stack;
use crate::reconcile::slot;
use crate::state::Change;
use crate::{plan, status, why};

const TIES: [&str; 4] = [
    "host-network",
    "device /dev/ttyUSB0",
    "reads /",
    "writes /run/app",
];

/// Returns a manager `n1` and two workers.
fn cluster() -> Fleet {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.node("n1", |node| node.role = Role::Manager);
    for worker in ["n2", "n3"] {
        fleet.node(worker, |node| node.role = Role::Worker);
    }
    fleet
}

/// Returns a deployment through the node `origin`. `files` is as for [`surveyed`].
fn deployment(fleet: &Fleet, origin: &str, services: &str, files: &str) -> Command {
    let mut command = surveyed(fleet, "shop", "/shop", services, files);
    if let Command::Deploy { options, .. } = &mut command {
        options.host_paths.as_mut().unwrap().origin = NodeId::new(origin);
    }
    command
}

fn run(fleet: &mut Fleet, command: Command) {
    fleet.command(command).unwrap();
    fleet.settle();
    fleet.run(30);
}

fn up(fleet: &mut Fleet, origin: &str, services: &str) {
    run(fleet, deployment(fleet, origin, services, ""));
}

fn node_of(fleet: &Fleet, service: &str) -> String {
    let task = slot::named(&fleet.state, &format!("shop-{service}-1")).unwrap();
    assert!(slot::is_serving(task), "{}", fleet.details());
    task.node.as_ref().unwrap().to_string()
}

#[test]
fn a_tied_service_starts_on_the_deploying_node_and_stays_whoever_updates_it() {
    for tie in TIES {
        let mut fleet = cluster();
        for (version, origin) in [("v1", "n2"), ("v2", "n1"), ("v3", "n3")] {
            let file = format!("a {version} {tie}\nb {version} {tie}\nweb {version} x3");
            up(&mut fleet, origin, &file);
            let expected = "n1: web | n2: a b web | n3: web";
            let shown = fleet.shown().replace(['.'], " ");
            let words = shown.split(' ').filter(|word| word.parse::<u32>().is_err());
            assert_eq!(Vec::from_iter(words).join(" "), expected, "{tie} {version}");
            assert_eq!(fleet.serving("a"), format!("1:{version}"));
        }
    }
}

#[test]
fn a_tied_container_waits_for_its_node_unless_a_constraint_allows_others() {
    for tie in TIES {
        let mut fleet = cluster();
        up(&mut fleet, "n2", &format!("a v1 {tie}"));
        fleet.drain("n2");
        fleet.run(30);
        assert_eq!(fleet.serving("a"), "", "{tie}");
        fleet.node("n2", |node| node.availability = Availability::Active);
        fleet.run(30);
        fleet.down("n2");
        fleet.run(30);
        assert_eq!(fleet.serving("a"), "", "{tie}");
        fleet.back("n2");
        fleet.run(30);
        assert_eq!(node_of(&fleet, "a"), "n2", "{tie}");

        for version in ["v1", "v2", "v3"] {
            up(
                &mut fleet,
                "n1",
                &format!("a {version} {tie} on node.role==worker"),
            );
            assert_eq!(node_of(&fleet, "a"), "n2", "{tie} {version}");
        }
        fleet.down("n2");
        fleet.run(30);
        assert_eq!(node_of(&fleet, "a"), "n3", "{tie}");
    }
}

#[test]
fn the_tied_services_of_a_removed_node_get_a_new_home_together() {
    let mut fleet = cluster();
    up(&mut fleet, "n2", "a v1 host-network\nb v1 host-network");
    fleet.change(|_| vec![Change::RemoveNode(NodeId::new("n2"))]);
    fleet.run(30);
    assert_eq!(node_of(&fleet, "a"), node_of(&fleet, "b"));
}

#[test]
fn a_service_goes_to_the_node_with_its_device_and_stays_if_that_is_unplugged() {
    let mut fleet = cluster();
    let both = "n1:/dev/ttyUSB0 n3:/dev/ttyUSB0";
    for (version, files) in [("v1", "n3:/dev/ttyUSB0"), ("v2", ""), ("v3", both)] {
        let file = format!("zigbee {version} device /dev/ttyUSB0\nhome v1 host-network");
        let command = deployment(&fleet, "n1", &file, files);
        run(&mut fleet, command);
        assert_eq!(node_of(&fleet, "zigbee"), "n3", "{version}");
        assert_eq!(node_of(&fleet, "home"), "n1", "{version}");
    }
}

#[test]
fn services_that_share_a_socket_directory_follow_the_data_or_the_constraint_of_one() {
    let app = "app v1 reads /run/postgresql";
    let mut fleet = cluster();
    let file = format!("{app}\ndb v1 writes /var/run/postgresql volume data");
    up(&mut fleet, "n1", &file);
    assert_eq!(fleet.shown(), "n1: app.1 db.1 | n2: | n3:");
    move_to_last_node(&mut fleet, "shop_data").unwrap();
    fleet.run(30);
    assert_eq!(fleet.shown(), "n1: | n2: | n3: app.1 db.1");

    let mut fleet = cluster();
    let file = format!("{app}\ndb v1 writes /run/postgresql on node.hostname==n2");
    up(&mut fleet, "n1", &file);
    assert_eq!(fleet.shown(), "n1: | n2: app.1 db.1 | n3:");
}

#[test]
fn a_sidecar_with_a_tie_brings_its_owner_to_the_home_node() {
    let mut fleet = cluster();
    up(&mut fleet, "n3", "vpn v1\napp v1 inside vpn");
    assert_eq!(node_of(&fleet, "app"), "n1");
    up(&mut fleet, "n3", "vpn v1\napp v2 inside vpn reads /proc");
    assert_eq!(fleet.shown(), "n1: | n2: | n3: app.1 vpn.1");
    assert_eq!(fleet.serving("app"), "1:v2");
}

#[test]
fn a_service_with_the_engines_socket_runs_on_a_manager() {
    let mut fleet = cluster();
    fleet.node("n3", |node| node.role = Role::Manager);
    for version in ["v1", "v2", "v3"] {
        fleet.watch();
        let file = format!("proxy {version} writes /var/run/docker.sock");
        up(&mut fleet, "n3", &file);
        assert_eq!(node_of(&fleet, "proxy"), "n3");
        assert!(version == "v1" || fleet.fewest["proxy"] == 1, "{version}");
    }
    fleet.down("n3");
    fleet.run(30);
    assert_eq!(node_of(&fleet, "proxy"), "n1");

    let file = "proxy v3 writes /var/run/docker.sock on node.hostname==n2";
    let warnings = plan::warnings_of(&fleet.state, "shop", deployment(&fleet, "n1", file, ""));
    assert!(
        warnings.concat().contains("on the worker n2"),
        "{warnings:?}"
    );
}

#[test]
fn new_data_goes_to_the_home_node_unless_the_file_says_otherwise() {
    let mut fleet = cluster();
    let file = "cache v1 unnamed-volume\ndb v1 volume data\nfiles v1 writes /shop/files\n\
                far v1 volume far on node.hostname==n3\nquorum v1 x3 volume q{{.Task.Slot}}";
    up(&mut fleet, "n2", file);
    let file = format!("{file}\nlater v1 volume later");
    let command = deployment(&fleet, "n1", &file, "n2:/shop/files");
    run(&mut fleet, command);
    for service in ["cache", "db", "files", "later"] {
        assert_eq!(node_of(&fleet, service), "n2", "{service}");
    }
    let required = status::of(&fleet.state, "shop").required_nodes;
    assert_eq!(Vec::from_iter(required.keys()), ["n2", "n3"]);
    assert!(required["n2"].ends_with(&["db", "files", "later"].map(String::from)));
    assert_eq!(required["n3"], ["far"]);
}

#[test]
fn readers_run_where_a_service_that_is_not_deployed_will_write() {
    let mut fleet = cluster();
    let files = "n1:/shop/certs n2:/shop/certs n3:/shop/certs";
    let mut command = deployment(&fleet, "n2", "web v1 x3 reads /shop/certs", files);
    if let Command::Deploy { stack, .. } = &mut command {
        stack.written_paths.insert("/shop/certs".into());
    }
    run(&mut fleet, command);
    assert_eq!(fleet.shown(), "n1: | n2: web.1 web.2 web.3 | n3:");
}

#[test]
fn why_and_plan_name_the_tie() {
    let mut fleet = cluster();
    up(&mut fleet, "n2", "home v1 host-network");
    let why = why::of(&fleet.state, "shop", "home").unwrap();
    assert_eq!(
        why.data,
        ["it runs on n2, because it uses the host's network"]
    );
    let eligible = why.nodes.iter().filter(|it| it.ineligible_reason.is_none());
    assert_eq!(Vec::from_iter(eligible.map(|it| &it.node)), ["n2"]);
    let plan = plan::without_node(&fleet.state, "shop", "n2", fleet.now).unwrap();
    let expected = "shop-home-1 waits for n2, because it uses the host's network";
    assert_eq!(plan.services[0].warnings, [expected]);
}

#[test]
fn a_plan_names_both_nodes_of_a_container_that_moves() {
    let mut fleet = cluster();
    up(&mut fleet, "n2", "home v1 on node.hostname==n3");
    let file = stack("shop", "home v2 host-network");
    let plan = plan::deployment(&fleet.state, file, DeployOptions::default(), fleet.now).unwrap();
    let placement = &plan.services[0].placements[0];
    assert_eq!(placement.former_node.as_deref(), Some("n3"));
    assert_eq!(placement.node.as_deref(), Some("n2"));
}

#[test]
fn a_reader_or_an_owner_that_comes_first_takes_new_data_to_the_home_node() {
    for file in [
        "a v1 reads /shop/out\nb v1 writes /shop/out needs a:started",
        "a v1\nb v1 inside a volume data",
    ] {
        let mut fleet = cluster();
        up(&mut fleet, "n3", file);
        assert_eq!(fleet.shown(), "n1: | n2: | n3: a.1 b.1", "{file}");
    }
}
