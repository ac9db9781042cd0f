//! Containers that share a namespace or volumes stay on the same node, through moves and updates.

use wharfie_model::id::NodeId;
use wharfie_model::task::{Task, TaskState, TaskStatus};

use super::fleet::Fleet;
use crate::control_plane::CommandError;
use crate::control_plane::command::{Command, CopyStep, DeployOptions};
use crate::control_plane::tests::world::stack;
use crate::plan;
use crate::reconcile::slot;
use crate::reconcile::volume_copies::left_behind;
use crate::state::Change;

/// Deploys services on the first of three nodes.
fn on_first_node(services: &str) -> Fleet {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.down("n2");
    fleet.down("n3");
    fleet.up(services);
    fleet.back("n2");
    fleet.back("n3");
    fleet.run(30);
    fleet
}

fn reports_anonymous_volumes(fleet: &mut Fleet, container: &str) {
    let task = Task::clone(slot::named(&fleet.state, container).unwrap());
    let status = TaskStatus {
        anonymous_volumes: true,
        ..task.status
    };
    fleet.change(|_| vec![Change::Observe(task.id, Box::new(status))]);
}

pub(super) fn move_to_last_node(fleet: &mut Fleet, volume: &str) -> Result<(), CommandError> {
    let to = Some(NodeId::new("n3"));
    for step in [CopyStep::Begin { to }, CopyStep::Finish] {
        fleet.command(Command::CopyVolume {
            volume: volume.into(),
            copy: "c1".into(),
            step,
        })?;
        fleet.settle();
    }
    Ok(())
}

#[test]
fn containers_that_must_share_a_node_move_together() {
    let both = "a v1 volume one\nb v1 inside a volume two\nc v1 inside a";
    for (services, volumes) in [
        ("a v1\nb v1 inside a volume one\nc v1 inside a", "one"),
        ("a v1\nb v1 borrows a\nc v1 inside b volume one", "one"),
        (both, "one two"),
        (both, "two one"),
    ] {
        let mut fleet = on_first_node(&format!("{services}\nz v1"));
        let names = volumes.split(' ').map(|key| format!("shop_{key}"));
        let names: Vec<String> = names.collect();
        assert_eq!(left_behind(&fleet.state, &names, &NodeId::new("n3")), None);
        for name in &names {
            move_to_last_node(&mut fleet, name).unwrap();
        }
        fleet.run(30);
        let expected = "n1: z.1 | n2: | n3: a.1 b.1 c.1";
        assert_eq!(fleet.shown(), expected, "{services}: {volumes}");
        for service in ["a", "b", "c"] {
            assert_eq!(fleet.serving(service), "1:v1", "{services}: {volumes}");
        }
    }
}

#[test]
fn a_sidecar_stays_with_an_owner_that_crashes_beside_its_successor() {
    let file =
        |version| format!("vpn {version} restart always start-first monitor 60\napp a1 inside vpn");
    let mut fleet = on_first_node(&file("v1"));
    fleet.up(&file("v2 on node.hostname==n2"));
    let (owner, sidecar) = (fleet.task("v1"), fleet.task("a1").container.clone());
    let crash = TaskStatus::new(TaskState::Failed, fleet.now, "exit code 1");
    fleet.change(|_| vec![Change::Observe(owner.id.clone(), Box::new(crash))]);
    fleet.run(10);
    let now = slot::named(&fleet.state, "shop-app-1").unwrap();
    assert_eq!(now.container, sidecar, "{}", fleet.details());
    fleet.run(120);
    assert_eq!(fleet.shown(), "n1: | n2: app.1 vpn.1 | n3:");
}

#[test]
fn a_move_is_refused_if_a_tied_container_cannot_follow() {
    let staying = |fleet: &Fleet| {
        let left = left_behind(&fleet.state, &["shop_data".to_owned()], &NodeId::new("n3"));
        left.unwrap().1.name().to_owned()
    };
    let fleet = on_first_node("db v1 volume data\nside v1 inside db volume own");
    assert_eq!(staying(&fleet), "shop_own");
    let mut fleet = on_first_node("db v1 volume data\nside v1 inside db");
    reports_anonymous_volumes(&mut fleet, "shop-side-1");
    assert_eq!(staying(&fleet), "shop-side-1");
    for words in ["on node.hostname==n1", "global"] {
        let mut fleet = on_first_node(&format!("vpn v1 {words}\napp v1 inside vpn volume data"));
        let refused = move_to_last_node(&mut fleet, "shop_data").unwrap_err();
        assert!(refused.to_string().contains("shop-vpn-1"), "{refused}");
        assert_eq!(fleet.serving("app"), "1:v1");
    }
}

#[test]
fn a_new_container_goes_where_those_that_join_it_can_run() {
    for words in ["", "volume data", "on node.hostname==n1"] {
        for tie in ["inside", "borrows"] {
            let mut fleet = on_first_node(&format!("app v1 {words}"));
            if words.is_empty() {
                reports_anonymous_volumes(&mut fleet, "shop-app-1");
            }
            fleet.up(&format!("vpn v1\napp v2 {tie} vpn {words}"));
            fleet.run(30);
            let expected = "n1: app.1 vpn.1 | n2: | n3:";
            assert_eq!(fleet.shown(), expected, "{tie} {words}");
            assert_eq!(fleet.serving("app"), "1:v2", "{tie} {words}");
        }
    }
}

#[test]
fn a_container_with_anonymous_volumes_keeps_running_if_its_successor_cannot_join() {
    for tie in ["inside", "borrows"] {
        let mut fleet = on_first_node("app v1");
        reports_anonymous_volumes(&mut fleet, "shop-app-1");
        fleet.up(&format!("vpn v1 on node.hostname==n2\napp v2 {tie} vpn"));
        assert_eq!(fleet.serving("app"), "1:v1", "{tie}");
        let shown = fleet.shown();
        let reason = "its node cannot run it: not running container shop-vpn-1";
        assert!(shown.contains(reason), "{shown}");
    }
}

#[test]
fn a_plan_says_that_an_update_fails_if_its_container_cannot_join() {
    for words in ["", "volume data", "on node.hostname==n1"] {
        for tie in ["inside", "borrows"] {
            let mut fleet = on_first_node(&format!("app v1 {words}"));
            if words.is_empty() {
                reports_anonymous_volumes(&mut fleet, "shop-app-1");
            }
            let next = format!("vpn v1 on node.hostname==n2\napp v2 {tie} vpn {words}");
            let (new, options) = (stack("shop", &next), DeployOptions::default());
            let plan = plan::deployment(&fleet.state, new, options, fleet.now).unwrap();
            let app = &plan.services[0];
            let failure =
                "shop-app-1 keeps its current version, because no node can run its replacement";
            assert_eq!(app.failure.as_deref(), Some(failure), "{next}");
            assert_eq!(app.containers_replaced, 0, "{next}");
            assert_eq!(app.replacement, None, "{next}");
            assert_eq!(app.placements[0].node, None, "{next}");
            assert_eq!(plan.services[1].failure, None, "{next}");

            fleet.up(&next);
            assert_eq!(fleet.serving("app"), "1:v1", "{next}");
            assert!(fleet.shown().contains(&app.placements[0].reason), "{next}");
        }
    }
}

#[test]
fn a_plan_says_that_an_update_without_a_node_is_rolled_back() {
    let fleet = on_first_node("app v1 volume data");
    let next = "vpn v1 on node.hostname==n2\napp v2 inside vpn volume data or-else rollback";
    let (new, options) = (stack("shop", next), DeployOptions::default());
    let plan = plan::deployment(&fleet.state, new, options, fleet.now).unwrap();
    let app = &plan.services[0];
    let failure = app.failure.as_deref().unwrap();
    assert!(failure.starts_with("it is rolled back"), "{failure}");
    assert!(failure.contains("its node cannot run it"), "{failure}");
    assert!(app.differences.iter().any(|it| it.attribute == "image"));
}
