//! A node that is down may have lost only its daemon. Its containers and its rules then keep working.

use super::fleet::Fleet;
use crate::control_plane::command::DeployOptions;
use crate::control_plane::tests::world::stack;
use crate::plan;

/// Runs `web` on n1, the only node in its zone.
fn with_web(options: &str) -> Fleet {
    let mut fleet = Fleet::new("n1 zone=a at=10.0.0.1\nn2 at=10.0.0.2");
    fleet.up(&format!("web v1 port 80 on node.labels.zone==a {options}"));
    fleet.run(60);
    fleet
}

#[test]
fn a_container_that_cannot_be_replaced_keeps_running_and_keeps_its_port() {
    for options in ["", "volume data", "x2"] {
        let mut fleet = with_web(options);
        let (routes, task) = (fleet.routes("n2"), fleet.task("v1"));
        fleet.down("n1");
        fleet.run(900);
        assert_eq!(fleet.routes("n2"), routes, "{options}");
        fleet.back("n1");
        fleet.run(60);
        assert_eq!(fleet.task("v1"), task, "{options}");
    }
}

#[test]
fn it_is_replaced_as_soon_as_another_node_is_eligible() {
    let mut fleet = with_web("");
    fleet.down("n1");
    fleet.run(60);
    fleet.node("n2", |node| {
        _ = node.labels.insert("zone".into(), "a".into())
    });
    fleet.run(60);
    assert_eq!(fleet.shown(), "n1: web.1! | n2: web.1");
}

#[test]
fn a_plan_names_the_nodes_that_will_not_learn_of_it() {
    let mut fleet = with_web("x2");
    let warns = |fleet: &Fleet, web: &str| {
        let file = stack("shop", &format!("web {web} port 80 on node.labels.zone==a"));
        let plan = plan::deployment(&fleet.state, file, DeployOptions::default(), fleet.now);
        plan.unwrap().services[0]
            .warnings
            .concat()
            .contains("unresponsive nodes (n2)")
    };
    assert!(!warns(&fleet, "v2 x2"));
    fleet.down("n2");
    fleet.settle();
    assert!(warns(&fleet, "v2 x2") && warns(&fleet, "v1 x1"));
    assert!(!warns(&fleet, "v1 x2") && !warns(&fleet, "v1 x3"));
}

#[test]
fn a_plan_names_the_nodes_that_keep_the_previous_rules() {
    let web = "web v1 x2 on node.labels.zone==a canary 1 traffic 10%";
    let mut fleet = Fleet::new("n1 zone=a at=10.0.0.1\nn2 at=10.0.0.2");
    fleet.up(web);
    fleet.down("n2");
    fleet.settle();
    let warns = |compress: bool| {
        let mut file = stack("shop", web);
        let route = &mut file.services.get_mut("web").unwrap().routes[0];
        route.rules.compress = compress;
        let plan = plan::deployment(&fleet.state, file, DeployOptions::default(), fleet.now);
        (plan.unwrap().services[0].warnings.concat()).contains("(n2) keep the previous routes")
    };
    assert!(warns(true) && !warns(false));
}
