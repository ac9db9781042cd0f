use wharfie_model::http_route::{
    AcmeFailure, BackendProtocol, HostCertificate, HttpRoute, Issuance, RouteTls,
};
use wharfie_model::node::NodeDescription;

use super::*;
use crate::control_plane::Command;
use crate::control_plane::command::DeployOptions;
use crate::control_plane::tests::world::{World, stack};

/// `web: 1 of 2`, then the waiting containers, the nodes, and the failures.
fn describe(why: &Why) -> String {
    let mut lines = vec![format!(
        "{}: {} of {}",
        why.service, why.running, why.wanted
    )];
    for waiting in &why.waiting {
        lines.push(format!("{} waits: {}", waiting.name, waiting.reason));
    }
    lines.extend(why.unschedulable.clone());
    for node in &why.nodes {
        let reason = node.ineligible_reason.as_deref().unwrap_or("eligible");
        lines.push(format!("{} ({}): {reason}", node.node, node.running));
    }
    for failure in &why.failures {
        let node = failure.node.as_deref().unwrap_or("nowhere");
        let (name, code) = (&failure.name, failure.exit_code);
        lines.push(format!("{name} failed on {node}: {code:?}"));
    }
    lines.join("\n")
}

#[track_caller]
fn check(world: &World, expected: &str) {
    let why = of(world.plane.state(), "shop", "web").unwrap();
    assert_eq!(describe(&why), expected);
}

fn join(world: &mut World, name: &str) {
    let command = Command::RegisterNode {
        node: NodeId::new(name),
        description: NodeDescription {
            hostname: name.into(),
            ..NodeDescription::default()
        },
    };
    world.command(command).unwrap();
}

#[test]
fn explains_why_each_node_is_not_eligible() {
    let mut world = World::new();
    join(&mut world, "n2");
    let mut stack = crate::control_plane::tests::world::stack("shop", "web v1");
    for spec in stack.services.values_mut() {
        spec.placement.constraints = vec!["node.labels.zone==a".to_owned()];
    }
    let options = crate::control_plane::command::DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    world.settle();
    check(
        &world,
        "web: 0 of 1\n\
         shop-web-1 waits: 0/2 nodes available: 2 not matching `node.labels.zone==a`\n\
         n1 (0): does not match `node.labels.zone==a`\n\
         n2 (0): does not match `node.labels.zone==a`",
    );
}

#[test]
fn marks_containers_that_wait_for_another_service() {
    let mut world = World::new();
    world.fate("db", crate::control_plane::tests::world::Fate::Reject);
    world.up("db v1\nweb v1 needs db:started").unwrap();
    world.settle();
    let held = |service: &str| {
        let why = of(world.plane.state(), "shop", service).unwrap();
        let waiting = why.waiting.iter().map(|container| container.for_service);
        waiting.collect::<Vec<_>>()
    };
    assert_eq!((held("web"), held("db")), (vec![true], vec![false]));
}

#[test]
fn shows_eligible_nodes_of_a_running_service() {
    let mut world = World::new();
    world.up("web v1 x2").unwrap();
    world.settle();
    check(&world, "web: 2 of 2\nn1 (2): eligible");
    assert_eq!(of(world.plane.state(), "shop", "db"), None);
}

#[test]
fn lists_the_last_failures_with_their_exit_codes() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    world.crash("shop-web-1", 3);
    world.settle();
    check(
        &world,
        "web: 0 of 1\n\
         shop-web-1 waits: exit code 3\n\
         n1 (0): eligible\n\
         shop-web-1 failed on n1: Some(3)",
    );
}

#[test]
fn says_when_a_container_that_keeps_exiting_is_restarted() {
    let mut world = World::new();
    world.up("web v1 restart always").unwrap();
    world.settle();
    world.crash("shop-web-1", 3);
    world.settle();
    let why = of(world.plane.state(), "shop", "web").unwrap();
    let waiting = &why.waiting[0];
    assert_eq!(
        (waiting.reason.as_str(), waiting.restarts),
        ("exit code 3", 1)
    );
    assert!(waiting.next_attempt.is_some(), "{waiting:?}");
}

#[test]
fn says_that_an_update_has_failed_and_the_previous_version_is_serving() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.finish_update();
    world.fate("v2", crate::control_plane::tests::world::Fate::Reject);
    world.up("web v2").unwrap();
    world.finish_update();
    let why = of(world.plane.state(), "shop", "web").unwrap();
    assert_eq!(
        why.rollout.unwrap(),
        "update failed: container 1: no such image (the previous version is still serving)"
    );
}

#[test]
fn says_why_a_domain_has_no_certificate() {
    let mut world = World::new();
    let mut stack = stack("shop", "web v1 port 8080 volume data");
    let route = HttpRoute {
        host: "app.example.com".into(),
        path: "/".into(),
        port: Some(80),
        protocol: BackendProtocol::Http,
        tls: RouteTls::Acme,
        rules: Default::default(),
    };
    stack.services.get_mut("web").unwrap().routes = vec![route];
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    world.settle();
    let warnings = |world: &World| {
        let state = world.plane.state();
        let service = state.service_named("shop", "web").unwrap();
        super::warnings(state, service)
    };
    assert_eq!(warnings(&world), Vec::<String>::new());
    let why = of(world.plane.state(), "shop", "web").unwrap();
    assert_eq!(why.details.urls, ["https://app.example.com/"]);
    assert_eq!(why.details.ports, ["8080:80/tcp"]);
    assert_eq!(why.details.mounts, ["shop_data:/data"]);
    let certificate = Box::new(HostCertificate {
        host: "app.example.com".into(),
        failure: Some(AcmeFailure {
            reason: "the name has no address in DNS".into(),
            attempts: 1,
            retry_at: Timestamp::EPOCH,
            issuance: Issuance::Acme,
        }),
        ..HostCertificate::default()
    });
    world
        .command(Command::SetCertificate { certificate })
        .unwrap();
    assert_eq!(
        warnings(&world),
        ["no new certificate for app.example.com: the name has no address in DNS"]
    );
}
