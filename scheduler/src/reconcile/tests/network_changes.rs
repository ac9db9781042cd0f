//! A deployment that replaces a network, combined with other changes.

use std::sync::Arc;

use wharfie_model::container::{NetworkAttachment, NetworkMode};
use wharfie_model::stack::Stack;

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, CopyStep, DeployOptions};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::plan::{self, Plan};
use crate::status::{self, ServicePhase};

fn on_new_network(file: &str) -> Stack {
    let mut stack = stack("shop", file);
    stack.networks.get_mut("default").unwrap().enable_ipv6 = true;
    stack
}

fn deploy(fleet: &mut Fleet, stack: Stack) {
    let options = DeployOptions::default();
    fleet.command(Command::Deploy { stack, options }).unwrap();
}

fn plan_of(fleet: &Fleet, stack: Stack) -> Plan {
    plan::deployment(&fleet.state, stack, DeployOptions::default(), fleet.now).unwrap()
}

fn running(file: &str) -> Fleet {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up(file);
    fleet.run(60);
    fleet
}

fn wait_for_new_version(fleet: &mut Fleet) {
    let serves = (0..60).any(|_| {
        fleet.wait(1);
        fleet.serving("web") == "1:v2"
    });
    assert!(serves, "{}", fleet.shown());
}

fn web_phase(fleet: &Fleet) -> ServicePhase {
    let services = status::of(&fleet.state, "shop").services;
    services.iter().find(|it| it.name == "web").unwrap().phase
}

#[test]
fn an_update_is_monitored_if_a_new_network_has_stopped_the_old_container() {
    let mut fleet = running("web v1");
    deploy(&mut fleet, on_new_network("web v2"));
    wait_for_new_version(&mut fleet);
    assert_eq!(web_phase(&fleet), ServicePhase::Progressing);
    fleet.run(60);
    assert_eq!(web_phase(&fleet), ServicePhase::Settled);
}

#[test]
fn an_update_is_monitored_if_a_backup_has_stopped_the_old_container() {
    let backup = |step| Command::CopyVolume {
        volume: "shop_data".into(),
        copy: "backup".into(),
        step,
    };
    let mut fleet = running("web v1 volume data");
    fleet.command(backup(CopyStep::Begin { to: None })).unwrap();
    fleet.run(30);
    deploy(&mut fleet, stack("shop", "web v2 volume data"));
    fleet.command(backup(CopyStep::Abort)).unwrap();
    wait_for_new_version(&mut fleet);
    assert_eq!(web_phase(&fleet), ServicePhase::Progressing);
}

#[test]
fn containers_that_an_update_does_not_reach_return_on_the_new_network() {
    for (before, after, serving) in [
        ("web v1 x3", "web bad x3", "2:v1 3:v1"),
        ("web v1 x3", "web v2 x3 canary 1", "1:v2 2:v1 3:v1"),
        ("web v1", "web missing", "1:v1"),
        (
            "db d1\nweb v1 needs db:started",
            "db bad\nweb v2 needs db:started",
            "1:v1",
        ),
        (
            "job done\nweb v1 needs job:completed",
            "job bad\nweb v2 needs job:completed",
            "1:v1",
        ),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.fates.insert("bad".into(), Fate::Crashes);
        fleet.fates.insert("missing".into(), Fate::Missing);
        fleet.fates.insert("done".into(), Fate::Completes);
        fleet.up(before);
        fleet.run(60);
        deploy(&mut fleet, on_new_network(after));
        fleet.run(120);
        assert_eq!(fleet.serving("web"), serving, "{after}");
    }
}

#[test]
fn a_plan_announces_the_downtime_for_a_new_network() {
    let interrupts = |plan: Plan| plan.services[0].replacement.as_ref().unwrap().interrupts;
    let mut fleet = running("web v1 x3");
    assert!(!interrupts(plan_of(&fleet, stack("shop", "web v2 x3"))));
    assert!(interrupts(plan_of(&fleet, on_new_network("web v2 x3"))));
    for file in ["web v1 x3", "web v1 x4", "web v1 x3 one-by-one"] {
        let plan = plan_of(&fleet, on_new_network(file));
        let restart = plan.services[0].restart.as_deref();
        assert_eq!(restart, Some("its network is replaced"), "{file}");
        assert_eq!(plan.resources[0].action, "replace");
    }

    deploy(&mut fleet, on_new_network("web v2 x3"));
    fleet.run(60);
    let back = plan::command(&fleet.state, "shop", rollback_of(&[], None), fleet.now);
    assert!(interrupts(back.unwrap()));
}

#[test]
fn a_container_keeps_its_address_on_a_network_that_is_not_replaced() {
    let on_both = |mut stack: Stack| {
        let request = |name: &str| NetworkAttachment {
            network: name.into(),
            ..NetworkAttachment::default()
        };
        let web = Arc::make_mut(&mut stack.services.get_mut("web").unwrap().container);
        web.network = NetworkMode::Attached(["shop_default", "shop_proxy"].map(request).into());
        stack
    };
    let file = |image| format!("web {image} named app network proxy");
    for image in ["v1", "v2"] {
        let mut fleet = Fleet::new("n1");
        deploy(&mut fleet, on_both(stack("shop", &file("v1"))));
        fleet.run(60);
        let old = fleet.task("v1");
        deploy(&mut fleet, on_both(on_new_network(&file(image))));
        fleet.run(60);
        let new = &fleet.state.slots(&old.service)[&1];
        assert_eq!(fleet.serving("web"), format!("1:{image}"));
        assert_ne!(new.attachments[0].network, old.attachments[0].network);
        assert_eq!(new.attachments[1], old.attachments[1], "{image}");
    }
}

#[test]
fn a_plan_announces_the_downtime_of_services_that_move_to_another_network_together() {
    let fleet = running("proxy p1\nweb v1 x3");
    for (file, interrupts) in [
        ("proxy p1 network two\nweb v1 x3 network two", true),
        ("proxy p1\nweb v1 x3 network two", false),
        ("proxy p2\nweb v2 x3", false),
    ] {
        let web = &plan_of(&fleet, stack("shop", file)).services[1];
        assert_eq!(web.replacement.as_ref().unwrap().interrupts, interrupts);
        assert_eq!(web.warnings.concat().contains("of proxy"), interrupts);
    }
}

#[test]
fn new_labels_do_not_replace_a_network() {
    let fleet = running("web v1");
    let mut labeled = stack("shop", "web v1");
    labeled.networks.get_mut("default").unwrap().labels = [("a".into(), "b".into())].into();
    assert_eq!(plan_of(&fleet, labeled).resources[0].action, "update");
}
