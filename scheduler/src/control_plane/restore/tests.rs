use wharfie_model::task::TaskState;

use super::*;
use crate::control_plane::command::Command;
use crate::control_plane::tests::world::{World, node};

fn new_host() -> NewHost {
    NewHost {
        hostname: "new".to_owned(),
        address: "192.0.2.7:2377".parse().ok(),
        public_key: "new".to_owned(),
        paths: BTreeSet::new(),
    }
}

#[test]
fn containers_and_volumes_stay_on_the_node_that_the_host_replaces() {
    let mut world = World::new();
    world.up("db v1 volume data\nweb v1").unwrap();
    world.settle();
    let before = world.plane.state().clone();
    let volumes = ["shop_data".to_owned()].into();
    let state = restore(before.clone(), &node(), new_host(), &volumes, world.now).unwrap();
    assert_eq!(state.nodes[&node()].public_key, "new");
    assert_eq!(state.nodes[&node()].address, new_host().address);
    assert_eq!(state.tasks.len(), before.tasks.len());
    let is_here =
        |task: &Arc<Task>| task.node == Some(node()) && task.status.state == TaskState::Running;
    assert!(state.tasks.values().all(is_here));
}

#[test]
fn names_the_services_that_are_stopped_in_the_backup() {
    let mut world = World::new();
    world.up("db v1\nweb v1").unwrap();
    world.settle();
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: vec!["db".into()],
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    world.settle();
    let stopped = stopped_services(world.plane.state());
    assert_eq!(Vec::from_iter(stopped), ["shop/db"]);
}

#[test]
fn a_restored_volume_and_its_containers_leave_a_lost_node() {
    let mut world = World::new();
    world.up("db v1 volume data").unwrap();
    world.settle();
    // The backup was made by a different manager than the one with the volume.
    let mut state = world.plane.state().clone();
    let other = NodeId::new("n2");
    let mut row = (*state.nodes[&node()]).clone();
    row.id = other.clone();
    state.nodes.insert(other.clone(), Arc::new(row));
    let kept = restore(
        state.clone(),
        &other,
        new_host(),
        &BTreeSet::new(),
        world.now,
    )
    .unwrap();
    assert_eq!(kept.volumes["shop_data"].node(), Some(&node()));
    assert_eq!(kept.tasks.values().next().unwrap().node, Some(node()));
    let volumes = ["shop_data".to_owned()].into();
    let moved = restore(state, &other, new_host(), &volumes, world.now).unwrap();
    assert_eq!(moved.volumes["shop_data"].node(), Some(&other));
    // The task is placed again, since its constraints may exclude the host.
    let task = moved.tasks.values().next().unwrap();
    assert_eq!((&task.node, task.status.state), (&None, TaskState::New));
    let stranger = NodeId::new("x");
    let refused = restore(State::default(), &stranger, new_host(), &volumes, world.now);
    assert_eq!(
        refused.unwrap_err(),
        RecoverError::UnknownNode { node: stranger }
    );
}

#[test]
fn workers_keep_their_volumes_and_containers() {
    let mut world = World::new();
    world.up("db v1 volume data").unwrap();
    world.settle();
    let mut state = world.plane.state().clone();
    assert!(worker_with(&state, "shop_data").is_none(), "on a manager");
    let manager = NodeId::new("n2");
    let mut row = (*state.nodes[&node()]).clone();
    row.id = manager.clone();
    row.role = Role::Manager;
    state.nodes.insert(manager.clone(), Arc::new(row.clone()));
    row.id = node();
    row.role = Role::Worker;
    state.nodes.insert(node(), Arc::new(row.clone()));
    assert_eq!(worker_with(&state, "shop_data").unwrap().id, node());
    // A global service: the backup contains only the manager's data.
    let mut volume = (*state.volumes["shop_data"]).clone();
    let stale = NodeId::new("n3");
    row.id = stale.clone();
    state.nodes.insert(stale.clone(), Arc::new(row));
    volume.copies.adopt(&manager);
    volume.copies.abort_transfer(&stale);
    state.volumes.insert("shop_data".into(), Arc::new(volume));
    let volumes = ["shop_data".to_owned()].into();
    let restored = restore(state, &manager, new_host(), &volumes, world.now).unwrap();
    let volume = &restored.volumes["shop_data"];
    assert_eq!(volume.node(), Some(&manager));
    assert!(volume.copies.is_own_on(&node()));
    assert!(
        volume.copies.is_unused_on(&stale),
        "it would delete its data"
    );
    let task = restored.tasks.values().next().unwrap();
    assert_eq!(task.node, Some(node()));
    assert_eq!(task.status.state, TaskState::Running);
}

#[test]
fn the_dependents_of_a_container_that_waits_for_a_worker_wait_too() {
    let mut world = World::new();
    let stack = "db v1 volume data\napi v1 needs db:started\nweb v1 needs api:started\nother v1";
    world.up(stack).unwrap();
    world.settle();
    let mut state = world.plane.state().clone();
    let mut row = (*state.nodes[&node()]).clone();
    row.id = NodeId::new("n2");
    row.role = Role::Worker;
    state.nodes.insert(row.id.clone(), Arc::new(row));
    let volumes = ["shop_data".to_owned()].into();
    let state = restore(state, &node(), new_host(), &volumes, world.now).unwrap();
    let placed = state.tasks.values().filter(|task| task.node.is_some());
    let names: Vec<&str> = placed.map(|task| task.name.as_str()).collect();
    assert_eq!(names, ["shop-other-1"]);
}

#[test]
fn a_restored_volume_waits_for_a_worker_until_it_is_removed() {
    let mut world = World::new();
    world.up("db v1 volume data").unwrap();
    world.settle();
    let mut state = world.plane.state().clone();
    let worker = NodeId::new("n2");
    let mut row = (*state.nodes[&node()]).clone();
    row.id = worker.clone();
    row.role = Role::Worker;
    state.nodes.insert(worker.clone(), Arc::new(row));
    let volumes = ["shop_data".to_owned()].into();
    let mut state = restore(state, &node(), new_host(), &volumes, world.now).unwrap();
    let is_placed_after = |state: &State, seconds| {
        let mut ids = IdGenerator::new([0; 32]);
        let now = world.now.plus(std::time::Duration::from_secs(seconds));
        let mut draft = Draft::new(state, &mut ids, now);
        crate::reconcile::reconcile(&mut draft);
        let mut tasks = draft.state().tasks.values();
        tasks.any(|task| task.status.state >= TaskState::Assigned)
    };
    assert!(!is_placed_after(&state, 3600));
    state.nodes.remove(&worker);
    assert!(is_placed_after(&state, 1));
}
