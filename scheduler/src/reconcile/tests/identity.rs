//! A slot keeps its identity on every path that replaces its container.

use super::fleet::{Fate, Fleet};
use crate::assignment::{filled_container, spec_of};
use crate::control_plane::command::{Command, Force};
use crate::reconcile::slot;

/// Returns the host name of the serving container, and checks that the container is found by it.
fn hostname(fleet: &Fleet) -> String {
    let state = &fleet.state;
    let task = slot::named(state, "shop-db-1").unwrap();
    assert!(slot::is_serving(task), "{}", fleet.details());
    let container = filled_container(state, spec_of(state, task).unwrap(), task);
    let Some(name) = container.hostname.clone() else {
        return task.container.short().to_owned();
    };
    assert_eq!(slot::with_inherited_hostname(state, &name), Some(task));
    name
}

/// RabbitMQ 4.2.5 names its data directory after the host, and starts empty under another name.
#[test]
fn only_a_slot_with_data_keeps_its_host_name_through_updates() {
    for (settings, keeps_it) in [("volume data", true), ("", false)] {
        let mut fleet = Fleet::new("n1");
        let names = ["v1", "v2", "v3"].map(|image| {
            fleet.up(&format!("db {image} {settings}"));
            fleet.run(10);
            hostname(&fleet)
        });
        assert_eq!(
            names[0] == names[1] && names[1] == names[2],
            keeps_it,
            "{names:?}"
        );
    }
}

#[test]
fn a_slot_keeps_its_host_name_if_its_node_is_lost() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data");
    let before = hostname(&fleet);
    fleet.down("n1");
    let (node, force) = ("n1".into(), Force::Yes);
    fleet.command(Command::RemoveNode { node, force }).unwrap();
    let (name, survey) = ("shop_data".into(), None);
    fleet
        .command(Command::DiscardData { name, survey })
        .unwrap();
    fleet.settle();
    assert_eq!(hostname(&fleet), before);
}

#[test]
fn a_short_id_names_its_own_container_for_as_long_as_that_runs() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("v2".into(), Fate::Hangs);
    fleet.up("db v1 volume data start-first");
    let name = hostname(&fleet);
    fleet.up("db v2 volume data start-first");
    assert_eq!(fleet.task("v2").inherited_hostname.as_deref(), Some(&*name));
    assert_eq!(slot::with_inherited_hostname(&fleet.state, &name), None);
}
