//! A global service keeps its data and its clients when its nodes change.

use wharfie_model::node::Availability;
use wharfie_model::task::TaskStatus;

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{Command, DeployOptions};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::state::Change;
use crate::status::ServicePhase;
use crate::{plan, status};

#[test]
fn a_drain_keeps_the_anonymous_volumes_of_a_global_service() {
    for image in ["v1", "v2"] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up("agent v1 global");
        let old = fleet.task("v1");
        let status = TaskStatus {
            anonymous_volumes: true,
            ..old.status.clone()
        };
        fleet.change(|_| vec![Change::Observe(old.id.clone(), Box::new(status))]);
        fleet.drain("n1");
        fleet.run(60);
        assert_eq!(fleet.serving("agent"), "2:v1");

        fleet.up(&format!("agent {image} global\nweb w1 needs agent:started"));
        fleet.run(60);
        assert_eq!(fleet.serving("agent"), format!("2:{image}"));
        assert_eq!(fleet.serving("web"), "1:w1");
        for service in status::of(&fleet.state, "shop").services {
            assert_eq!(service.phase, ServicePhase::Settled, "{}", service.reason);
        }

        fleet.node("n1", |node| node.availability = Availability::Active);
        fleet.run(60);
        assert_eq!(fleet.serving("agent"), format!("1:{image} 2:{image}"));
        let new = &fleet.state.slots(&old.service)[&1];
        assert_eq!(
            *new.replaces.as_ref().unwrap_or(&new.container),
            old.container
        );
    }
}

#[test]
fn a_global_service_serves_on_its_old_node_until_the_new_one_works() {
    for (mode, fate) in [
        ("global", Fate::Missing),
        ("", Fate::Crashes),
        ("global", Fate::Pulls),
    ] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up(&format!("web v1 {mode} on node.hostname==n1"));
        let old = fleet.task("v1").id.clone();
        fleet.fates.insert("bad".into(), fate);
        fleet.up("web bad global on node.hostname==n2");
        fleet.run(60);
        assert_eq!(fleet.serving("web"), "1:v1");
        fleet.command(rollback_of(&[], None)).unwrap();
        fleet.run(60);
        assert_eq!(fleet.shown(), "n1: web.1 | n2:");
        assert_eq!(fleet.task("v1").id, old);

        let file = "web v2 global on node.hostname==n2";
        let options = DeployOptions::default();
        let plan = plan::deployment(&fleet.state, stack("shop", file), options, fleet.now).unwrap();
        let planned = &plan.services[0];
        assert_eq!(
            (planned.containers_replaced, planned.containers_after),
            (1, 1)
        );
        fleet.up(file);
        fleet.run(60);
        assert_eq!(fleet.shown(), "n1: | n2: web.2");
    }
}

#[test]
fn a_global_service_does_not_leave_all_nodes_with_its_data() {
    for mode in ["global", ""] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.up(&format!("db v1 {mode} volume data on node.hostname==n1"));
        let stack = stack("shop", "db v1 global volume data on node.hostname==n2");
        let options = DeployOptions::default();
        let error = fleet
            .command(Command::Deploy { stack, options })
            .unwrap_err();
        assert!(error.to_string().contains("exclude every node"), "{error}");
        fleet.up("db v1 global volume data");
        fleet.run(60);
        assert_eq!(fleet.shown(), "n1: db.1 | n2: db.2");
    }
}
