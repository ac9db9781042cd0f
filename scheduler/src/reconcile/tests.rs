//! Tests container placement, and how containers move when nodes change.

mod addresses;
mod autoscale;
mod backup_operations;
mod backups;
mod canaries;
mod colocation;
mod data;
mod dense_graphs;
mod disruption;
mod drain;
mod drained_starts;
mod failed_updates;
mod fencing;
mod fleet;
mod global;
mod identity;
mod interruptions;
mod members;
mod mode_changes;
mod network_changes;
mod older_containers;
mod operations;
mod outages;
mod overlapping_commands;
mod owners;
mod pending_deployments;
mod placement;
mod progress;
mod published_ports;
mod quiesce;
mod rebalance;
mod restart_policies;
mod restarts;
mod rollouts;
mod schedules;
mod sequences;
mod sick_nodes;
mod silent_nodes;
mod steps;
mod successors;
mod superseded_updates;
mod ties;
mod unnamed_data;
mod volume_copies;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use wharfie_model::id::NodeId;
use wharfie_model::node::Availability;
use wharfie_model::task_report::Report;

use self::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, Volumes};
use crate::status;

/// Deploys a stack on some nodes, and checks where its containers are placed.
#[track_caller]
fn check(nodes: &str, stack: &str, expected: &str) {
    let mut fleet = Fleet::new(nodes);
    fleet.up(stack);
    assert_eq!(fleet.shown(), expected);
}

#[test]
fn prefers_the_node_with_the_fewest_containers_of_the_service() {
    check(
        "n1\nn2\nn3",
        "web v1 x4",
        "n1: web.1 web.4 | n2: web.2 | n3: web.3",
    );
    check(
        "n1\nn2\nn3",
        "api v1 x2\nweb v1 x2",
        "n1: api.1 web.2 | n2: api.2 | n3: web.1",
    );
}

#[test]
fn preferences_spread_over_labels_in_order() {
    check(
        "n1 zone=a\nn2 zone=a\nn3 zone=a\nn4 zone=b",
        "web v1 x4 spread node.labels.zone",
        "n1: web.1 | n2: web.3 | n3: | n4: web.2 web.4",
    );
    // Nodes without the label form their own branch.
    check(
        "n1 zone=a\nn2 zone=b\nn3",
        "web v1 x3 spread node.labels.zone",
        "n1: web.1 | n2: web.2 | n3: web.3",
    );
    check(
        "n1 zone=a rack=1\nn2 zone=a rack=1\nn3 zone=a rack=2\nn4 zone=b rack=1",
        "web v1 x4 spread node.labels.zone spread node.labels.rack",
        "n1: web.1 | n2: | n3: web.3 | n4: web.2 web.4",
    );
}

#[test]
fn uses_the_next_branch_when_one_is_full() {
    check(
        "n1 zone=a\nn2 zone=b\nn3 zone=b",
        "web v1 x3 spread node.labels.zone most 1",
        "n1: web.1 | n2: web.2 | n3: web.3",
    );
}

#[test]
fn respects_reservations() {
    check(
        "n1 cpus=2\nn2 cpus=1",
        "web v1 x4 cpus 1",
        "n1: web.1 web.3 | n2: web.2 \
         | ?: web.4 (0/2 nodes available: 2 with insufficient CPU (needs 1 CPU, 0 CPUs free))",
    );
    check(
        "n1 gpus=1\nn2",
        "ai v1 x2 gpus 1",
        "n1: ai.1 | n2: | ?: ai.2 (0/2 nodes available: 2 with insufficient `gpu` (needs 1, 0 free))",
    );
}

/// Returns the granted resources of all of a service's containers, by slot.
fn granted(fleet: &Fleet, service: &str) -> Vec<String> {
    let tasks = fleet.state.tasks.values();
    let mut tasks: Vec<_> = tasks
        .filter(|task| task.name.contains(service) && !task.status.state.is_terminal())
        .collect();
    tasks.sort_by_key(|task| (task.slot, task.id.clone()));
    let words = |task: &&std::sync::Arc<wharfie_model::task::Task>| {
        let kinds = task.resources.iter();
        kinds
            .map(|(kind, names)| format!("{kind}={}", names.join(",")))
            .collect::<Vec<_>>()
            .join(" ")
    };
    tasks.iter().map(words).collect()
}

#[test]
fn grants_each_named_resource_once() {
    let mut fleet = Fleet::new("n1 gpu-names=a,b,c");
    fleet.up("ai v1 x2 gpus 1");
    assert_eq!(granted(&fleet, "ai"), ["gpu=a", "gpu=b"]);
    fleet.up("ai v1 x2 gpus 1\nml v1 gpus 2");
    assert_eq!(granted(&fleet, "ml"), [""]);
    fleet.up("ai v1 gpus 1\nml v1 gpus 2");
    assert_eq!(granted(&fleet, "ai"), ["gpu=a"]);
    assert_eq!(granted(&fleet, "ml"), ["gpu=b,c"]);
}

#[test]
fn grants_unnamed_resources_as_a_number() {
    let mut fleet = Fleet::new("n1 gpus=3");
    fleet.up("ai v1 gpus 2");
    assert_eq!(granted(&fleet, "ai"), ["gpu=2"]);
}

#[test]
fn places_containers_that_share_a_namespace_together() {
    check(
        "n1\nn2\nn3",
        "api v1 x3\ndb v1 x2\nweb v1 x3 inside db",
        "n1: api.1 db.1 web.1 web.3 | n2: api.2 db.2 web.2 | n3: api.3",
    );
    check(
        "n1\nn2",
        "db v1 on node.hostname==n1\nweb v1 inside db on node.hostname==n2",
        "n1: db.1 | n2: | ?: web.1 (its node cannot run it: does not match `node.hostname==n2`)",
    );
    check(
        "n1\nn2\nn3",
        "db v1 global\nweb v1 global inside db",
        "n1: db.1 web.1 | n2: db.2 web.2 | n3: db.3 web.3",
    );
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1\nweb v1 inside db");
    assert_eq!(fleet.shown(), "n1: db.1 web.1 | n2:");
    fleet.drain("n1");
    fleet.settle();
    fleet.run(2);
    assert_eq!(fleet.shown(), "n1: | n2: db.1 web.1");
    fleet.down("n2");
    fleet.node("n1", |node| node.availability = Availability::Active);
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: db.1 web.1 | n2: db.1! web.1!");
}

#[test]
fn uses_a_host_port_once_per_node() {
    check(
        "n1\nn2",
        "web v1 x3 host-port 80",
        "n1: web.1 | n2: web.2 | ?: web.3 (0/2 nodes available: 2 with port 80/tcp in use)",
    );
}

#[test]
fn two_services_with_the_same_host_port_run_on_different_nodes() {
    let both = "api v1 host-port 80\nweb v1 host-port 80";
    check("n1\nn2", both, "n1: api.1 | n2: web.1");
    let deploy = |nodes: &str, first: &str, second: &str| {
        let mut fleet = Fleet::new(nodes);
        fleet.up(first);
        let stack = crate::control_plane::tests::world::stack("blog", second);
        let options = Default::default();
        fleet.command(Command::Deploy { stack, options }).ok()?;
        fleet.settle();
        Some(fleet.shown())
    };
    let (api, web) = ("api v1 host-port 80", "web v1 host-port 80");
    assert_eq!(deploy("n1\nn2", api, web).unwrap(), "n1: api.1 | n2: web.1");
    assert_eq!(deploy("n1", api, web), None);
    assert_eq!(deploy("n1\nn2", "api v1 port 80", web), None);
    assert_eq!(deploy("n1\nn2", api, "web v1 port 80"), None);
}

#[test]
fn sorts_reasons_by_their_number_of_nodes() {
    let mut fleet = Fleet::new("n1 zone=b\nn2 zone=b arch=arm64\nn3 zone=a\nn4 zone=b\nn5 zone=b");
    fleet.node("n1", |node| node.availability = Availability::Pause);
    fleet.drain("n4");
    fleet.down("n5");
    fleet.up("web v1 on node.labels.zone==a platform linux/arm64\nai v1 x2 on node.labels.zone==c");
    let refused =
        "0/5 nodes available: 2 not matching `node.labels.zone==c`, 1 down, 1 paused, 1 drained";
    assert_eq!(
        fleet.shown(),
        format!("n1: | n2: | n3: web.1 | n4: | n5: | ?: ai.1 ({refused}) ai.2 ({refused})")
    );
}

#[test]
fn respects_the_platform() {
    check(
        "n1 arch=amd64\nn2 arch=arm64",
        "web v1 x2 platform linux/aarch64\nold v1 platform linux/s390x",
        "n1: | n2: web.1 web.2 \
         | ?: old.1 (0/2 nodes available: 2 not on platform linux/s390x)",
    );
}

#[test]
fn a_global_service_runs_on_every_eligible_node() {
    let mut fleet = Fleet::new("n1 zone=a\nn2 zone=a\nn3 zone=b");
    fleet.up("log v1 global on node.labels.zone==a");
    assert_eq!(fleet.shown(), "n1: log.1 | n2: log.2 | n3:");
    fleet.node("n3", |node| {
        node.labels.insert("zone".into(), "a".into());
    });
    fleet.drain("n1");
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: | n2: log.2 | n3: log.3");
    fleet.node("n1", |node| node.availability = Availability::Active);
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: log.1 | n2: log.2 | n3: log.3");
}

#[test]
fn keeps_bound_containers_on_a_node_that_is_down() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data\nlog v1 global\nweb v1 x2");
    assert_eq!(fleet.shown(), "n1: db.1 log.1 web.2 | n2: log.2 web.1");
    fleet.down("n1");
    fleet.settle();
    assert_eq!(
        fleet.shown(),
        "n1: db.1 log.1 web.2! | n2: log.2 web.1 web.2"
    );
}

#[test]
fn a_returning_node_removes_replaced_containers() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.up("web v1 x3");
    fleet.watch();
    fleet.down("n2");
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: web.1 web.2 | n2: web.2! | n3: web.3");
    fleet.back("n2");
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: web.1 web.2 | n2: | n3: web.3");
    assert_eq!((fleet.fewest["web"], fleet.most["web"]), (2, 3));
}

#[test]
fn replaces_restarted_containers_of_a_lost_node() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2");
    for command in [
        |stack, services| Command::StopServices {
            stack,
            services,
            grace_seconds: None,
        },
        |stack, services| Command::StartServices { stack, services },
    ] {
        let command = command("shop".to_owned(), vec!["web".to_owned()]);
        fleet.command(command).unwrap();
        fleet.settle();
    }
    fleet.down("n2");
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: web.1 web.2 | n2: web.2!");
}

#[test]
fn draining_respects_the_update_configuration() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x4 start-first one-by-one");
    fleet.watch();
    fleet.drain("n1");
    for _ in 0..10 {
        fleet.settle();
        fleet.wait(6);
    }
    assert_eq!(fleet.shown(), "n1: | n2: web.1 web.2 web.3 web.4");
    assert_eq!((fleet.fewest["web"], fleet.most["web"]), (4, 5));
}

#[test]
fn drains_a_node_without_another_eligible_one() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1\ndb v1 volume data");
    fleet.drain("n1");
    fleet.settle();
    assert_eq!(
        fleet.shown(),
        "n1: web.1! | ?: db.1 (its node cannot run it: drained) web.1 (0/1 nodes available: 1 drained)"
    );
    fleet.node("n1", |node| node.availability = Availability::Active);
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: db.1 web.1");
}

#[test]
fn containers_leave_a_node_that_is_not_eligible_any_more() {
    let mut fleet = Fleet::new("n1 zone=a\nn2 zone=a");
    fleet.up("web v1 x2 on node.labels.zone==a");
    assert_eq!(fleet.shown(), "n1: web.1 | n2: web.2");
    fleet.node("n1", |node| {
        node.labels.insert("zone".into(), "b".into());
    });
    fleet.settle();
    fleet.run(2);
    assert_eq!(fleet.shown(), "n1: | n2: web.1 web.2");
}

#[test]
fn tries_another_node_after_five_failures() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.fails_on("web", "n1");
    fleet.up("web v1 restart always");
    for _ in 0..5 {
        fleet.wait(60);
    }
    assert_eq!(fleet.shown(), "n1: | n2: web.1");
}

#[test]
fn keeps_restarting_a_container_that_fails_everywhere() {
    let mut fleet = Fleet::new("n1");
    fleet.fails_on("web", "n1");
    fleet.up("web v1 restart always");
    for _ in 0..7 {
        fleet.wait(60);
    }
    let task = fleet.state.tasks.values().next_back().unwrap();
    assert!(task.failures >= 7, "{task:?}");
}

#[test]
fn runs_a_job_once_per_version_with_limited_concurrency() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.watch();
    fleet.up("job v1 job 5/2");
    assert_eq!(
        fleet.shown(),
        "n1: job.1+ job.3+ job.5+ | n2: job.2+ job.4+"
    );
    assert_eq!(fleet.most["job"], 2);
    fleet.up("job v1 job 5/2");
    let made = fleet.state.tasks_created;
    fleet.up("job v2 job 2/0");
    assert_eq!(fleet.shown(), "n1: job.1+ | n2: job.2+");
    assert!(fleet.state.tasks_created > made);
    fleet.up("job v2 job 2/0\nall v1 global-job");
    assert_eq!(fleet.shown(), "n1: all.1+ job.1+ | n2: all.2+ job.2+");
}

#[test]
fn a_drain_does_not_repeat_a_completed_global_job() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("all v1 global-job");
    let made = fleet.state.tasks_created;
    fleet.drain("n1");
    fleet.settle();
    fleet.node("n1", |node| node.availability = Availability::Active);
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: all.1+ | n2: all.2+");
    assert_eq!(fleet.state.tasks_created, made);
}

#[test]
fn a_drain_repeats_no_container_of_a_job_that_finishes_in_time() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.node("n2", |node| node.availability = Availability::Pause);
    let stack = crate::control_plane::tests::world::stack("shop", "job v1 job 2/1");
    let options = crate::control_plane::command::DeployOptions::default();
    fleet.command(Command::Deploy { stack, options }).unwrap();
    while fleet.serving("job") != "2:v1" {
        assert!(fleet.turn(), "{}", fleet.shown());
    }
    fleet.node("n2", |node| node.availability = Availability::Active);
    fleet.drain("n1");
    fleet.settle();
    fleet.run(60);
    assert_eq!(fleet.shown(), "n1: job.1+ job.2+ | n2:");
}

#[test]
fn retries_the_replacement_of_a_lost_container() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2 restart always");
    fleet.fates.insert("v1".into(), Fate::Missing);
    fleet.down("n2");
    fleet.run(2);
    assert_eq!(fleet.serving("web"), "1:v1");
    fleet.fates.clear();
    fleet.wait(60);
    assert_eq!(fleet.shown(), "n1: web.1 web.2 | n2: web.2!");
}

#[test]
fn replaces_the_containers_of_a_removed_node() {
    use crate::state::Change;
    use wharfie_model::id::NodeId;

    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data\nweb v1 x2");
    fleet.down("n1");
    fleet.change(|_| vec![Change::RemoveNode(NodeId::new("n1"))]);
    fleet.settle();
    assert_eq!(fleet.shown(), "n2: db.1 web.1 web.2");
}

/// Often only the agent is down, and the container still serves.
#[test]
fn a_virtual_ip_keeps_its_only_container_while_the_node_is_down() {
    use crate::assignment::AssignmentInputs;
    use wharfie_model::id::NodeId;

    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data\nweb v1 x2");
    fleet.down("n1");
    let assignment = AssignmentInputs::read(&fleet.state).assignment(&NodeId::new("n2"), 0);
    let mut services = assignment.networks[0].virtual_addresses.iter();
    let db = services.find(|service| service.service == "db").unwrap();
    assert_eq!(db.backends.len(), 1);
}

#[test]
fn assigns_tunnels_to_endpoints_on_other_nodes() {
    let mut fleet = Fleet::new("n1 at=10.0.0.1\nn2 at=10.0.0.2\nn3 at=10.0.0.3");
    fleet.up("web v1 x2");
    assert_eq!(fleet.shown(), "n1: web.1 | n2: web.2 | n3:");
    assert_eq!(fleet.routes("n1"), "at 10.0.0.1: .3@10.0.0.2");
    assert_eq!(fleet.routes("n2"), "at 10.0.0.2: .2@10.0.0.1");
    assert_eq!(fleet.routes("n3"), "");
}

#[test]
fn every_node_routes_a_published_port_to_the_containers_that_are_up() {
    let mut fleet = Fleet::new("n1 at=10.0.0.1\nn2 at=10.0.0.2\nn3 at=10.0.0.3");
    for name in ["n1", "n2", "n3"] {
        fleet.node(name, |node| node.description.preserves_client_ip = true);
    }
    fleet.up("web v1 x2 port 80");
    // .2 to .4 belong to the nodes.
    assert_eq!(
        fleet.routes("n1"),
        "at 10.0.0.1.2: .3@10.0.0.2 .4@10.0.0.3 .6@10.0.0.2; 80 → .5 .6"
    );
    assert_eq!(
        fleet.routes("n3"),
        "at 10.0.0.3.4: .2@10.0.0.1 .3@10.0.0.2 .5@10.0.0.1 .6@10.0.0.2; 80 → .5 .6"
    );
    fleet.down("n2");
    assert_eq!(
        fleet.routes("n3"),
        "at 10.0.0.3.4: .2@10.0.0.1 .3@10.0.0.2 .5@10.0.0.1 .6@10.0.0.2; 80 → .5"
    );
}

#[test]
fn a_cluster_publishes_the_ports_of_single_containers_through_ingress() {
    let mut fleet = Fleet::new("n1 at=10.0.0.1\nn2 at=10.0.0.2");
    fleet.up("web v1 port 80");
    for node in ["n1", "n2"] {
        assert!(
            fleet.routes(node).ends_with("80 → .4"),
            "{}",
            fleet.routes(node)
        );
    }
    // Otherwise the container would find its port in use by its own node.
    assert!(fleet.uses_ingress("n1"));
}

/// Otherwise the new container would find it in use by the old one, or the old one would lose it.
#[test]
fn a_published_port_never_changes_hands() {
    let mut fleet = Fleet::new("n1");
    for drawing in [
        "web v1 port 80 volume data",
        "web v2 port 80",
        "web v2 port 80 x2",
        "web v3 port 80 volume data",
    ] {
        fleet.up(drawing);
        fleet.run(60);
        assert!(fleet.uses_ingress("n1"), "{drawing}");
        let routes = fleet.routes("n1");
        assert!(routes.starts_with("80 → ."), "{drawing}: {routes}");
    }
}

#[test]
fn a_failing_health_check_does_not_close_the_port() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v1".into(), Fate::Unhealthy);
    fleet.up("web v1 port 80 checked");
    assert_eq!(fleet.serving("web"), "");
    assert_eq!(fleet.routes("n1"), "80 → .2");
}

#[test]
fn a_stopped_service_releases_its_ports() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 port 80");
    let (stack, services) = ("shop".to_owned(), Vec::new());
    let stop = Command::StopServices {
        stack: stack.clone(),
        services: services.clone(),
        grace_seconds: None,
    };
    fleet.command(stop).unwrap();
    fleet.settle();
    assert_eq!(fleet.routes("n1"), "");
    fleet.up("api v1 port 80");
    assert_eq!(fleet.routes("n1"), "80 → .3");
    // The port is taken now.
    fleet
        .command(Command::StartServices { stack, services })
        .unwrap_err();
}

#[test]
fn updates_a_service_with_the_maximum_on_every_node() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2 most 1");
    assert_eq!(fleet.shown(), "n1: web.1 | n2: web.2");
    fleet.up("web v2 x2 most 1");
    fleet.run(2);
    assert_eq!(fleet.shown(), "n1: web.1 | n2: web.2");
    let tasks = fleet.state.tasks.values();
    let mut alive = tasks.filter(|task| !task.status.state.is_terminal());
    assert!(alive.all(|task| task.version == 2));
}

#[test]
fn a_single_host_balances_ports_without_tunnels() {
    let mut fleet = Fleet::new("n1");
    fleet.up("web v1 x2 port 80\napi v1 port 81 volume data");
    assert_eq!(fleet.routes("n1"), "81 → .2; 80 → .3 .4");
}

#[test]
fn removes_a_stack_with_containers_on_a_node_that_is_down() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("web v1 x2\ndb v1 x2");
    fleet.down("n2");
    fleet.settle();
    let stack = "shop".to_owned();
    fleet
        .command(Command::RemoveStack {
            stack,
            services: Vec::new(),
            volumes: Volumes::Keep,
            grace_seconds: None,
        })
        .unwrap();
    fleet.settle();
    assert!(fleet.state.tasks.is_empty(), "{}", fleet.shown());
    assert!(fleet.state.stacks.is_empty() && fleet.state.networks.is_empty());
}

#[test]
fn reports_unreachable_peers_that_are_not_down() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    for number in 1..4 {
        let address = SocketAddr::from(([192, 0, 2, number], 2377));
        fleet.node(&format!("n{number}"), |node| node.address = Some(address));
    }
    let began = fleet.now;
    let report = |fleet: &mut Fleet, unreachable: &[u8]| {
        let addresses = unreachable
            .iter()
            .map(|last| IpAddr::from([192, 0, 2, *last]));
        let report = Report {
            unreachable_peers: Some(addresses.collect()),
            ..Report::default()
        };
        fleet.report("n1", &report);
    };
    let shown = |fleet: &Fleet| {
        let row = &fleet.state.nodes[&NodeId::new("n1")];
        let peers = status::unreachable_peers(&fleet.state, row)
            .map(|(peer, since)| format!("{} {}", peer.name(), since.since(began).as_secs()));
        peers.collect::<Vec<_>>().join(", ")
    };
    report(&mut fleet, &[2, 9]);
    fleet.now = fleet.now.plus(Duration::from_secs(5));
    report(&mut fleet, &[2, 3]);
    assert_eq!(shown(&fleet), "n2 0, n3 5");
    fleet.report("n1", &Report::default());
    assert_eq!(shown(&fleet), "n2 0, n3 5");
    fleet.down("n2");
    assert_eq!(shown(&fleet), "n3 5");
    fleet.down("n1");
    assert_eq!(shown(&fleet), "");
    fleet.back("n1");
    report(&mut fleet, &[]);
    assert_eq!(shown(&fleet), "");
}

#[test]
fn a_global_service_has_a_volume_on_each_node() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.up("log v1 global volume data\ndb v1 volume other");
    assert_eq!(fleet.shown(), "n1: db.1 log.1 | n2: log.2 | n3: log.3");
    let holders = |fleet: &Fleet| {
        let volume = fleet.state.volumes.get("shop_data");
        volume.map_or(0, |volume| volume.copies.managed().count())
    };
    assert_eq!(holders(&fleet), 3);
    let down = Command::RemoveStack {
        stack: "shop".into(),
        services: Vec::new(),
        volumes: Volumes::Delete,
        grace_seconds: None,
    };
    fleet.command(down).unwrap();
    fleet.settle();
    for node in ["n1", "n2", "n3"] {
        assert!(fleet.state.volumes.contains_key("shop_data"));
        let report = Report {
            removed_volumes: vec!["shop_data".into()],
            ..Report::default()
        };
        fleet.report(node, &report);
    }
    assert!(!fleet.state.volumes.contains_key("shop_data"));
}
