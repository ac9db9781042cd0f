//! Data stays with its container: through updates, drains, the loss of a node, and a restore of the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::data::{Contents, Data};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Availability, Node, NodeStatus, Role};
use wharfie_model::node_health::{AfterRestore, DiskPressure, DiskProblem, Handover};
use wharfie_model::service::AnonymousVolumes;
use wharfie_model::stack_directory;
use wharfie_model::task::{Task, TaskState, TaskStatus};
use wharfie_model::task_report::{FormerPath, Report};
use wharfie_model::volume::VolumeSpec;

use super::fleet::{FULL, Fate, Fleet};
use crate::control_plane::CommandError;
use crate::control_plane::command::{
    Command, CopyStep, Dependents, DeployOptions, Force, Orphans, Recreate, Start, Volumes,
};
use crate::control_plane::restore::{NewHost, restore};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::reconcile::data::survey::{HostPathError, Survey, paths_of};
use crate::reconcile::data::{
    awaited, host_paths, loss, one_off_node, stack_directories, unmet_constraints,
};
use crate::reconcile::joined::joined_containers;
use crate::reconcile::slot;
use crate::reconcile::volume_copies::left_behind;
use crate::state::Change;
use crate::status::{self, ServicePhase};
use crate::{plan, why};

/// Each kind of data, as words of a service's line. `anonymous` stands for what its node reports.
const KINDS: [&str; 3] = ["volume data", "writes /shop/data", "anonymous"];

/// Deploys from `n1`. The volume `disk` has the device `/srv/disk`. `files` lists which node has
/// which path: `n1:/shop/data n2:/shop/conf`, or `n2:/shop/data/` for an empty directory.
fn up(fleet: &mut Fleet, services: &str, files: &str) {
    try_up(fleet, "shop", "/shop", services, files).unwrap();
}

pub(super) fn try_up(
    fleet: &mut Fleet,
    name: &str,
    directory: &str,
    services: &str,
    files: &str,
) -> Result<(), CommandError> {
    deploy(fleet, name, directory, services, files)?;
    fleet.settle();
    fleet.run(30);
    Ok(())
}

/// Sends the command, but lets nothing happen yet.
fn deploy(
    fleet: &mut Fleet,
    name: &str,
    directory: &str,
    services: &str,
    files: &str,
) -> Result<(), CommandError> {
    fleet.command(surveyed(fleet, name, directory, services, files))
}

/// Returns a deployment with the responses that the nodes give now.
pub(super) fn surveyed(
    fleet: &Fleet,
    name: &str,
    directory: &str,
    services: &str,
    files: &str,
) -> Command {
    let mut stack = stack(name, &services.replace("anonymous", ""));
    stack.working_dir = directory.to_owned();
    if let Some(volume) = stack.volumes.get_mut("disk") {
        volume.driver_opts = [("device".into(), "/srv/disk".into())].into();
    }
    let files = files.split_whitespace().filter_map(|at| at.split_once(':'));
    let entry = |(_, path): (&str, &str)| match path.strip_suffix('/') {
        Some(path) => (path.to_owned(), Contents::EmptyDirectory),
        None => (path.to_owned(), Contents::Files),
    };
    let of = |node: &NodeId| {
        let own = files.clone().filter(|(name, _)| *name == node.as_str());
        (node.clone(), own.map(entry).collect())
    };
    let responsive = (fleet.state.nodes.values()).filter(|node| node.status != NodeStatus::Down);
    let survey = Survey {
        origin: NodeId::new("n1"),
        is_remote: false,
        revision: fleet.state.version,
        paths: paths_of(&fleet.state, &stack),
        found: responsive.map(|node| of(&node.id)).collect(),
    };
    let options = DeployOptions {
        host_paths: Some(survey),
        ..DeployOptions::default()
    };
    Command::Deploy { stack, options }
}

/// Sets up two nodes after `down` of a stack that wrote to `/shop/data` on `n2`.
fn with_files_on_a_worker() -> Fleet {
    let mut fleet = Fleet::new("n1\nn2");
    up(&mut fleet, "db v1 writes /shop/data", "n2:/shop/data");
    down(&mut fleet);
    fleet
}

fn discard(fleet: &mut Fleet, name: &str) -> Result<(), CommandError> {
    run(
        fleet,
        Command::DiscardData {
            name: name.into(),
            survey: None,
        },
    )
}

/// Sets up three nodes with a database on `n1`.
fn with_db(kind: &str) -> Fleet {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    up(&mut fleet, &format!("db v1 {kind}"), "");
    if kind.contains("anonymous") {
        let task = db(&fleet);
        let status = TaskStatus {
            anonymous_volumes: true,
            ..task.status.clone()
        };
        fleet.change(|_| vec![Change::Observe(task.id.clone(), Box::new(status))]);
    }
    assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3:");
    fleet
}

fn db(fleet: &Fleet) -> Arc<Task> {
    let service = fleet.state.service_named("shop", "db").unwrap();
    fleet.state.slots(&service.id)[&1].clone()
}

fn run(fleet: &mut Fleet, command: Command) -> Result<(), CommandError> {
    fleet.command(command)?;
    fleet.settle();
    Ok(())
}

pub(super) fn down(fleet: &mut Fleet) {
    let command = Command::RemoveStack {
        stack: "shop".into(),
        services: Vec::new(),
        volumes: Volumes::Keep,
        grace_seconds: None,
    };
    run(fleet, command).unwrap();
}

fn remove_node(fleet: &mut Fleet, node: &str, force: Force) -> Result<(), CommandError> {
    let node = node.to_owned();
    run(fleet, Command::RemoveNode { node, force })
}

fn adopt(fleet: &mut Fleet, name: &str, node: &str) -> Result<(), CommandError> {
    let (name, node) = (name.to_owned(), NodeId::new(node));
    run(fleet, Command::AdoptData { name, node })
}

fn reports_volumes(fleet: &mut Fleet, node: &str, names: &[&str]) {
    let spec = |name: &&str| VolumeSpec {
        name: (*name).to_owned(),
        ..VolumeSpec::default()
    };
    let report = Report {
        volumes: Some(names.iter().map(spec).collect()),
        ..Report::default()
    };
    fleet.report(node, &report);
    let reported = AfterRestore::Reported(fleet.now);
    fleet.node(node, |node| {
        node.health.after_restore = node.health.after_restore.map(|_| reported);
    });
    fleet.settle();
}

/// Continues from the current state on a new host, which takes the place of `manager`.
fn restore_on(fleet: &mut Fleet, manager: &str, volumes: &[&str]) {
    fleet.node(manager, |node| node.role = Role::Manager);
    let volumes: BTreeSet<String> = volumes.iter().map(|name| (*name).to_owned()).collect();
    let (state, node) = (fleet.state.clone(), NodeId::new(manager));
    let restored = restore(state, &node, NewHost::default(), &volumes, fleet.now);
    fleet.state = restored.unwrap().indexed();
    fleet.settle();
}

#[track_caller]
fn shows(fleet: &Fleet, expected: &str) {
    let shown = fleet.shown();
    assert!(shown.contains(expected), "{shown}");
}

#[test]
fn after_a_restore_a_container_continues_on_the_only_worker_that_was_using_its_data() {
    let volume = Data::Volume {
        name: "shop_data".into(),
    };
    let path = Data::HostPath {
        stack: "shop".into(),
        path: "/shop/data".into(),
    };
    let anonymous = Data::AnonymousVolumes {
        service: None,
        container: "shop-db-1".into(),
    };
    for (kind, data) in KINDS.into_iter().zip([volume, path, anonymous]) {
        let mut restored = with_db(kind);
        restore_on(&mut restored, "n3", &[]);
        let missing = TaskStatus::new(TaskState::Pending, restored.now, "missing");
        let report = Report {
            tasks: vec![(db(&restored).id.clone(), missing)],
            ..Report::default()
        };
        restored.report("n1", &report);
        for users in ["", "n2", "n1 n2", "n1"] {
            let mut fleet = restored.clone();
            for user in users.split_whitespace() {
                fleet.node(user, |node| node.health.data_in_use = [data.clone()].into());
            }
            fleet.settle();
            if users == "n1" {
                assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3:", "{kind}");
                assert!(!awaited::is_held(&fleet.state, &db(&fleet)), "{kind}");
            } else {
                shows(&fleet, "may have newer data");
            }
        }
    }
}

#[test]
fn an_update_keeps_a_container_on_the_node_with_its_data() {
    for kind in KINDS {
        for order in ["", "start-first", "one-by-one"] {
            let mut fleet = with_db(&format!("{kind} {order}"));
            for version in 2..5 {
                up(&mut fleet, &format!("db v{version} {kind} {order}"), "");
                assert_eq!(fleet.serving("db"), format!("1:v{version}"));
                assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3:", "{kind} {order}");
            }
        }
    }
}

#[test]
fn a_container_with_data_waits_for_a_node_that_is_down_or_drained() {
    for kind in KINDS {
        let mut fleet = with_db(kind);
        let container = db(&fleet).container.clone();
        fleet.down("n1");
        fleet.run(60);
        assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3:", "{kind}");
        fleet.back("n1");
        fleet.drain("n1");
        fleet.settle();
        shows(&fleet, "n1: | n2: | n3: | ?: db.1");
        fleet.node("n1", |node| node.availability = Availability::Active);
        fleet.settle();
        assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3:", "{kind}");
        assert_eq!(db(&fleet).container, container);
    }
}

#[test]
fn a_drain_stops_a_container_with_data_at_every_step_of_its_update() {
    for (kind, turns) in KINDS
        .iter()
        .flat_map(|kind| (0..8).map(move |it| (kind, it)))
    {
        let mut fleet = with_db(kind);
        deploy(&mut fleet, "shop", "/shop", &format!("db v2 {kind}"), "").unwrap();
        for _ in 0..turns {
            fleet.turn();
        }
        fleet.drain("n1");
        fleet.settle();
        fleet.run(60);
        let is_running = |task: &Arc<Task>| task.status.state == TaskState::Running;
        let shown = format!("{kind} after {turns} turns: {}", fleet.shown());
        assert!(!fleet.state.tasks.values().any(is_running), "{shown}");
        fleet.node("n1", |node| node.availability = Availability::Active);
        fleet.settle();
        fleet.run(60);
        // The update may have failed meanwhile, so either version can serve.
        assert!(["1:v1", "1:v2"].contains(&&*fleet.serving("db")), "{shown}");
    }
}

#[test]
fn create_lets_the_dependency_fill_a_shared_volume() {
    let mut fleet = Fleet::new("n1");
    let services =
        "db v1 volume data\napi v1 needs db:healthy\nweb v1 volume data needs api:healthy";
    let options = DeployOptions {
        start: Start::Later,
        ..DeployOptions::default()
    };
    let stack = stack("shop", services);
    fleet.command(Command::Deploy { stack, options }).unwrap();
    fleet.decide();
    assert_eq!(
        fleet.shown(),
        "n1: api.1 db.1 | ?: web.1 (waiting for dependency db to be created)"
    );
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: api.1 db.1 web.1");
}

#[test]
fn a_crash_loop_does_not_move_a_container_away_from_its_data() {
    for kind in KINDS {
        let mut fleet = with_db(&format!("{kind} restart always"));
        fleet.fails_on("db", "n1");
        for _ in 0..8 {
            fleet.wait(61);
        }
        assert_eq!(db(&fleet).node, Some(NodeId::new("n1")), "{kind}");
    }
}

#[test]
fn plan_and_why_name_the_data_of_a_container() {
    for kind in KINDS {
        let state = with_db(kind).state;
        let lost = plan::without_node(&state, "shop", "n1", state.at).unwrap();
        assert!(lost.services[0].warnings[0].ends_with("is only on n1"));
        let why = why::of(&state, "shop", "db").unwrap();
        assert!(why.data[0].ends_with("is on n1"), "{why:?}");
    }
}

#[test]
fn neither_a_full_disk_nor_a_shutdown_moves_a_container_away_from_its_data() {
    for kind in KINDS {
        let mut fleet = with_db(kind);
        fleet.rejecting.insert("n1", FULL);
        up(&mut fleet, &format!("db v2 {kind}"), "");
        fleet.node("n1", |node| {
            node.health.handover = Some(Handover::InProgress)
        });
        fleet.run(60);
        assert!(fleet.shown().ends_with("| n2: | n3:"), "{}", fleet.shown());
        assert_eq!(fleet.serving("db"), "1:v1", "{kind}");
    }
}

#[test]
fn a_service_whose_data_is_on_a_dead_node_is_not_up_even_after_a_restart() {
    for kind in KINDS {
        let mut fleet = with_db(kind);
        let waits_for = |fleet: &Fleet| {
            let db = status::of(&fleet.state, "shop").services.remove(0);
            assert_eq!(db.phase, ServicePhase::Waiting, "{kind}");
            db.containers[0].waits_for_node.clone().unwrap()
        };
        fleet.down("n1");
        fleet.settle();
        assert!(
            waits_for(&fleet).starts_with("for node n1 to return: it is down, and the data of")
        );
        let restart = Command::RestartServices {
            stack: "shop".to_owned(),
            services: Vec::new(),
            grace_seconds: None,
            dependents: Dependents::Leave,
        };
        fleet.command(restart).unwrap();
        fleet.settle();
        assert!(waits_for(&fleet).starts_with("for node n1 to return"));
    }
}

#[test]
fn anonymous_volumes_survive_an_update_that_could_not_be_prepared() {
    let mut fleet = with_db("anonymous");
    let owner = db(&fleet).container.clone();
    fleet.fates.insert("v2".into(), Fate::Missing);
    up(&mut fleet, "db v2", "");
    up(&mut fleet, "db v3", "");
    assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3:");
    assert_eq!(db(&fleet).replaces, Some(owner));
}

#[test]
fn anonymous_volumes_survive_an_update_while_their_node_is_drained() {
    let mut fleet = with_db("anonymous");
    let owner = db(&fleet).container.clone();
    fleet.drain("n1");
    fleet.settle();
    up(&mut fleet, "db v2", "");
    fleet.node("n1", |node| node.availability = Availability::Active);
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3:");
    assert_eq!(db(&fleet).replaces, Some(owner));
}

#[test]
fn a_changed_mount_does_not_forget_the_data_on_another_node() {
    let check = |mount: &str, files: &str, expected: &str| {
        let mut fleet = Fleet::new("n1\nn2");
        up(&mut fleet, "db v1 writes /shop/data", "n2:/shop/data");
        up(&mut fleet, &format!("db v2 {mount}"), files);
        shows(&fleet, expected);
        assert!(fleet.shown().starts_with("n1: |"), "{}", fleet.shown());
    };
    check(
        "reads /shop/data",
        "n1:/shop/data n2:/shop/data",
        "n2: db.1",
    );
    let both = "n1:/shop n2:/shop";
    check(
        "writes /shop",
        both,
        "missing the data of bind mount `/shop/data`",
    );
}

#[test]
fn a_constraint_that_a_container_cannot_follow_is_reported() {
    for kind in KINDS {
        let state = with_db(kind).state;
        let warnings = |node: &str| {
            let stack = stack("shop", &format!("db v1 on node.hostname=={node}"));
            unmet_constraints(&state, "shop", &stack.services["db"])
        };
        assert!(warnings("n1").is_empty());
        assert!(warnings("n2")[0].contains("node n1 does not meet"));
    }
}

#[test]
fn a_restore_lacks_a_volume_device_unless_the_new_host_has_its_files() {
    for (paths, lost) in [(vec![], vec!["shop_disk"]), (vec!["/srv/disk"], vec![])] {
        let mut fleet = Fleet::new("n1\nn2");
        up(&mut fleet, "db v1 volume disk", "n1:/srv/disk");
        let host = NewHost {
            paths: paths.into_iter().map(str::to_owned).collect(),
            ..NewHost::default()
        };
        let (node, volumes) = (NodeId::new("n1"), BTreeSet::new());
        let restored = restore(fleet.state.clone(), &node, host, &volumes, fleet.now);
        fleet.state = restored.unwrap().indexed();
        fleet.node("n2", |node| node.health.after_restore = None);
        fleet.settle();
        let missed = loss::lost(&fleet.state);
        assert_eq!(Vec::from_iter(missed.iter().map(|data| data.name())), lost);
        assert_eq!(fleet.serving("db").is_empty(), !lost.is_empty());
    }
}

#[test]
fn a_volume_with_a_device_goes_to_the_node_with_its_files() {
    for (words, files, expected) in [
        ("", "n3:/srv/disk", "n3"),
        ("", "n1:/srv/disk/ n2:/srv/disk/ n3:/srv/disk", "n3"),
        ("", "n1:/srv/disk n2:/srv/disk", "n1"),
        ("", "n2:/srv/disk/", "n2"),
        ("", "", "n1"),
        ("on node.hostname==n2", "", "n2"),
        ("on node.hostname!=n1", "n1:/srv/disk n3:/srv/disk", "n3"),
    ] {
        let mut fleet = Fleet::new("n1\nn2\nn3");
        // Without data, `n1` would not be the first choice.
        up(&mut fleet, "web v1 x2 on node.hostname==n1", "");
        up(&mut fleet, &format!("db v1 volume disk {words}"), files);
        assert_eq!(
            db(&fleet).node,
            Some(NodeId::new(expected)),
            "{words}: {files}"
        );
    }
}

#[test]
fn the_data_of_a_global_service_is_not_abandoned_silently() {
    for kind in ["volume data", "writes /shop/data"] {
        let mut fleet = Fleet::new("n1\nn2");
        let on = |node: &str| format!("db v1 global {kind} on node.hostname=={node}");
        up(&mut fleet, &on("n2"), "");
        assert_eq!(loss::on_node(&fleet.state, &NodeId::new("n2")).len(), 1);
        let moved = stack("shop", &on("n1"));
        let warnings = unmet_constraints(&fleet.state, "shop", &moved.services["db"]);
        assert!(warnings[0].contains("so its container is removed"));
    }
}

#[test]
fn the_plan_of_a_rollback_knows_about_anonymous_volumes() {
    let mut fleet = with_db("anonymous");
    up(&mut fleet, "db v2", "");
    let command = rollback_of(&["db"], None);
    let plan = plan::command(&fleet.state, "shop", command, fleet.now).unwrap();
    assert!(plan.services[0].replacement.as_ref().unwrap().interrupts);
}

/// Returns the warnings about data for a command, and checks that its plan has the same ones.
fn data_warnings(fleet: &Fleet, command: Command) -> String {
    let warnings = plan::warnings_of(&fleet.state, "shop", command.clone());
    let plan = match command {
        Command::Deploy { stack, options } => {
            plan::deployment(&fleet.state, stack, options, fleet.now)
        }
        command => plan::command(&fleet.state, "shop", command, fleet.now),
    };
    let mut planned = Vec::new();
    for service in plan.unwrap().services {
        let name = &service.name;
        planned.extend(
            service
                .warnings
                .iter()
                .map(|text| format!("{name}: {text}")),
        );
    }
    assert_eq!(warnings, planned);
    warnings.join("\n")
}

#[test]
fn deployments_and_rollbacks_warn_about_the_same_data_as_their_plans() {
    let deploy = |text: &str| Command::Deploy {
        stack: stack("shop", text),
        options: DeployOptions {
            orphans: Orphans::Remove,
            ..DeployOptions::default()
        },
    };
    let back_to = |number: u64| rollback_of(&[], Some(number));
    let check = |fleet: &Fleet, command: Command, expected: &str| {
        let warnings = data_warnings(fleet, command);
        assert!(warnings.contains(expected), "{warnings}");
    };
    let mut fleet = with_db("anonymous");
    assert_eq!(data_warnings(&fleet, deploy("db v2")), "");
    check(
        &fleet,
        deploy("db v1 volume data"),
        "`VOLUME` at or above /data",
    );
    check(&fleet, deploy("web v1"), "anonymous volumes is given up");

    run(&mut fleet, deploy("web v1")).unwrap();
    fleet.run(30);
    check(&fleet, back_to(1), "db: the service had been removed");

    up(&mut fleet, "web v1 volume data", "");
    check(&fleet, back_to(2), "`shop_data` is left behind");
}

#[test]
fn a_rollback_warns_about_constraints_that_the_node_of_the_data_does_not_meet() {
    let mut fleet = Fleet::new("n1 zone=a\nn2");
    up(&mut fleet, "db v1 volume data on node.labels.zone==a", "");
    up(&mut fleet, "db v2 volume data", "");
    assert_eq!(data_warnings(&fleet, rollback_of(&["db"], None)), "");
    fleet.node("n1", |node| node.labels.clear());
    let warnings = data_warnings(&fleet, rollback_of(&["db"], None));
    assert!(
        warnings.starts_with("db: node n1 does not meet"),
        "{warnings}"
    );
}

#[test]
fn warnings_of_follow_volumes_from() {
    let check = |kind: &str, old: &str, new: &str, data: Option<&str>| {
        let file = |web: &str| format!("db v1 {kind}\nlink v1 borrows db\nweb v1 {web}");
        let mut fleet = with_db(kind);
        up(&mut fleet, &file(old), "");
        let command = Command::Deploy {
            stack: stack("shop", &file(new).replace("anonymous", "")),
            options: DeployOptions::default(),
        };
        let warnings = plan::warnings_of(&fleet.state, "shop", command);
        let expected = data.map(|data| {
            format!("web: the data in {data} is left behind: the new containers do not mount it")
        });
        assert_eq!(warnings, Vec::from_iter(expected), "{kind}: {old} → {new}");
    };
    let (named, unnamed) = ("volume data", "unnamed-volume");
    check(named, named, "borrows link", None);
    check(named, "borrows link", named, None);
    check(named, "borrows link", "", Some("volume `shop_data`"));

    let at_data = Some("the anonymous volume at /data");
    check(unnamed, "borrows db", "borrows link", None);
    check(unnamed, "borrows db", "", at_data);
    check(unnamed, "borrows db", unnamed, at_data);
    check(unnamed, "borrows db", "borrows db unnamed-volume", at_data);
    check(unnamed, unnamed, "borrows db", at_data);

    let of_image = Some("the anonymous volumes of `db`");
    check("anonymous", "borrows db", "borrows link", None);
    check("anonymous", "borrows db", "", of_image);
}

#[test]
fn scaling_a_source_warns_the_borrowers_that_change_replicas() {
    for (borrowers, warns) in [(1, false), (2, true)] {
        let mut fleet = with_db("anonymous");
        fleet.drain("n2");
        fleet.drain("n3");
        let web = format!("web v1 x{borrowers} borrows db");
        up(&mut fleet, &format!("db v1 anonymous\n{web}"), "");
        let command = Command::Deploy {
            stack: stack("shop", &format!("db v1 x2\n{web}")),
            options: DeployOptions::default(),
        };
        let plan = plan::command(&fleet.state, "shop", command.clone(), fleet.now).unwrap();
        assert_eq!(plan.services[1].restart.is_some(), warns);
        assert_eq!(
            data_warnings(&fleet, command).contains("`db` is scaled"),
            warns
        );
    }
}

#[test]
fn a_new_borrower_does_not_join_a_replica_that_is_being_scaled_away() {
    let mut fleet = Fleet::new("n1");
    fleet.up("db v1 x2\nweb v1 borrows db");
    fleet.stop_time = Duration::from_secs(60);
    fleet.up("db v1\nweb v1 x2 borrows db");
    let state = &fleet.state;
    let named = |name| slot::named(state, name).unwrap();
    assert!(slot::is_live(named("shop-db-2")));
    let (service, web) = (
        state.service_named("shop", "web").unwrap(),
        named("shop-web-2"),
    );
    let joined = joined_containers(state, service, &service.spec.container, web);
    assert_eq!(
        Vec::from_iter(joined.values()),
        [&named("shop-db-1").container]
    );
}

#[test]
fn a_sidecar_fails_if_its_data_keeps_it_from_its_owner() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 x2\nweb v1 x2 inside db");
    let web = Task::clone(slot::named(&fleet.state, "shop-web-2").unwrap());
    let mut observed = Box::new(web.status);
    observed.anonymous_volumes = true;
    fleet.change(|_| vec![Change::Observe(web.id, observed)]);
    fleet.scale("db", 1);
    let reason = &status::of(&fleet.state, "shop").services[1].reason;
    assert!(
        reason.contains("shop-web-2 cannot join shop-db-1"),
        "{reason}"
    );
}

#[test]
fn the_plan_of_a_resumed_update_knows_about_anonymous_volumes() {
    let mut fleet = with_db("anonymous");
    fleet.fates.insert("v2".to_owned(), Fate::Missing);
    up(&mut fleet, "db v2", "");
    fleet.run(30);
    let (stack, options) = (stack("shop", "db v2"), DeployOptions::default());
    let command = Command::Deploy { stack, options };
    let plan = plan::command(&fleet.state, "shop", command, fleet.now).unwrap();
    assert!(plan.services[0].replacement.as_ref().unwrap().interrupts);
}

#[test]
fn renewed_anonymous_volumes_free_a_container_from_its_node() {
    let mut fleet = with_db("anonymous");
    let options = DeployOptions {
        anonymous_volumes: AnonymousVolumes::Renew,
        ..DeployOptions::default()
    };
    let stack = stack("shop", "db v2 on node.hostname==n2");
    run(&mut fleet, Command::Deploy { stack, options }).unwrap();
    fleet.run(30);
    assert_eq!(fleet.shown(), "n1: | n2: db.1 | n3:");
}

#[test]
fn the_refusals_name_a_way_to_free_a_node_of_anonymous_volumes_and_it_works() {
    let mut fleet = with_db("anonymous");
    let node = NodeId::new("n1");
    let leave = || Command::LeaveCluster {
        node: node.clone(),
        force: Force::No,
    };
    let discard = Command::DiscardData {
        name: "shop-db-1".into(),
        survey: None,
    };
    for command in [leave(), discard] {
        let hint = run(&mut fleet, command).unwrap_err().hint().unwrap();
        assert!(hint.contains("--renew-anon-volumes"), "{hint}");
    }
    fleet.drain(node.as_str());
    fleet.run(30);
    let options = DeployOptions {
        anonymous_volumes: AnonymousVolumes::Renew,
        recreate: Recreate::Always,
        ..DeployOptions::default()
    };
    let stack = stack("shop", "db v1");
    run(&mut fleet, Command::Deploy { stack, options }).unwrap();
    fleet.run(30);
    assert_eq!(fleet.serving("db"), "1:v1");
    run(&mut fleet, leave()).unwrap();
}

#[test]
fn a_bind_mount_keeps_its_node_through_down_and_scale() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    up(
        &mut fleet,
        "db v1 writes /shop/data on node.hostname==n2",
        "",
    );
    assert_eq!(fleet.shown(), "n1: | n2: db.1 | n3:");
    down(&mut fleet);
    // Files that have appeared on the deploying host do not replace the data.
    let files = "n1:/shop/data n2:/shop/data";
    up(&mut fleet, "db v1 writes /shop/data", files);
    fleet.scale("db", 3);
    assert_eq!(fleet.shown(), "n1: | n2: db.1 db.2 db.3 | n3:");
}

#[test]
fn another_project_name_finds_the_data_at_the_same_path() {
    let check = |services: &str, files: &str, expected: &str| {
        let mut fleet = with_files_on_a_worker();
        try_up(&mut fleet, "other", "/shop", services, files).unwrap();
        assert_eq!(fleet.shown(), expected, "{services}");
    };
    let both = "n1:/shop/data n2:/shop/data";
    check("db v1 writes /shop/data", both, "n1: | n2: db.1");
    check("db v1 reads /shop/data", both, "n1: | n2: db.1");
    let below = "n1:/shop/data/a n2:/shop/data/a";
    check("db v1 writes /shop/data/a", below, "n1: | n2: db.1");
    // These refer to the files of another host.
    let constrained = "db v1 writes /shop/data on node.hostname==n1";
    check(constrained, both, "n1: db.1 | n2:");
    let only_here = "n1:/shop/data/a";
    check("db v1 writes /shop/data/a", only_here, "n1: db.1 | n2:");
}

#[test]
fn a_moved_project_is_rejected_until_its_data_is_moved_or_discarded() {
    let moved = |fleet: &mut Fleet, files: &str| {
        try_up(fleet, "shop", "/new", "db v1 writes /new/data", files)
    };
    let mut fleet = with_files_on_a_worker();
    for files in ["n2:/shop/data", "n1:/new/data n2:/shop/data"] {
        let refusal = moved(&mut fleet, files).unwrap_err().to_string();
        assert!(
            refusal.contains("still in `/shop/data` on node n2"),
            "{refusal}"
        );
    }
    moved(&mut fleet, "n1:/new/data n2:/new/data").unwrap();
    assert_eq!(fleet.shown(), "n1: | n2: db.1");
    assert_eq!(loss::on_node(&fleet.state, &NodeId::new("n2")).len(), 1);

    let mut fleet = with_files_on_a_worker();
    fleet.down("n2");
    assert!(moved(&mut fleet, "").is_err());
    discard(&mut fleet, "/shop/data").unwrap();
    moved(&mut fleet, "").unwrap();
    assert_eq!(fleet.shown(), "n1: db.1 | n2:");
}

#[test]
fn a_directory_that_has_vanished_from_another_node_is_not_created_again() {
    let again = |fleet: &mut Fleet, files: &str| {
        try_up(fleet, "shop", "/shop", "db v2 writes /shop/data", files)
    };
    let mut fleet = with_files_on_a_worker();
    let (path, node) = ("/shop/data".to_owned(), "n2".to_owned());
    let missing = CommandError::HostPath(HostPathError::Missing { path, node });
    assert_eq!(again(&mut fleet, ""), Err(missing.clone()));
    assert_eq!(again(&mut fleet, "n1:/shop/data"), Err(missing.clone()));
    // A mount point without its disk keeps the service on its node.
    again(&mut fleet, "n2:/shop/data/").unwrap();
    assert_eq!(fleet.shown(), "n1: | n2: db.1");
    assert_eq!(again(&mut fleet, ""), Err(missing));
    assert!(discard(&mut fleet, "/shop/data").is_err(), "it is mounted");
    down(&mut fleet);
    discard(&mut fleet, "/shop/data").unwrap();
    again(&mut fleet, "").unwrap();
}

#[test]
fn a_directory_that_was_never_created_or_was_reset_is_not_reported_missing() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.fates.insert("v1".into(), Fate::Missing);
    let on_worker = "writes /shop/data on node.hostname==n2";
    up(&mut fleet, &format!("db v1 {on_worker}"), "");
    up(&mut fleet, &format!("db v2 {on_worker}"), "");
    assert_eq!(fleet.serving("db"), "1:v2");
    let again = format!("db v3 {on_worker}");
    assert!(try_up(&mut fleet, "shop", "/shop", &again, "").is_err());
    down(&mut fleet);
    up(&mut fleet, "db v1 writes /shop/own", "n1:/shop/own");
    assert!(loss::on_node(&fleet.state, &NodeId::new("n2")).is_empty());
    down(&mut fleet);
    up(&mut fleet, "db v2 writes /shop/own", "");
    assert_eq!(fleet.serving("db"), "1:v2");
}

#[test]
fn a_one_off_container_goes_where_the_data_of_its_service_is() {
    let check = |service: &str, expected: &str| {
        let mut fleet = Fleet::new("n1\nn2");
        up(
            &mut fleet,
            "db v1 volume data writes /shop/data",
            "n2:/shop/data",
        );
        let spec = &stack("shop", service).services["db"];
        let node = one_off_node(&fleet.state, "shop", spec, &NodeId::new("n1"));
        assert_eq!(node.as_str(), expected, "{service}");
    };
    check("db v1 volume data", "n2");
    check("db v1 reads /shop/data", "n2");
    check("db v1 on node.hostname==n2", "n2");
    check("db v1 writes /shop/other", "n1");
}

#[test]
fn a_one_off_container_goes_to_the_container_that_it_joins() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 on node.hostname==n2");
    for words in ["inside db", "borrows db", "borrows container:shop-db-1"] {
        let spec = &stack("shop", &format!("web v1 {words}")).services["web"];
        let node = one_off_node(&fleet.state, "shop", spec, &NodeId::new("n1"));
        assert_eq!(node.as_str(), "n2", "{words}");
    }
}

#[test]
fn a_container_runs_only_where_its_host_files_are() {
    let check = |services: &str, files: &str, expected: &str| {
        let mut fleet = Fleet::new("n1\nn2\nn3");
        up(&mut fleet, services, files);
        shows(&fleet, expected);
    };
    check("a v1\nb v1 writes /d", "n1:/d n2:/d", "n1: a.1 b.1 |");
    check("b v1 writes /d", "n3:/d", "n3: b.1");
    check("b v1 x2 reads /d", "n2:/d n3:/d", "n1: | n2: b.1 | n3: b.2");
    check(
        "b v1 writes /d on node.hostname==n2",
        "n1:/d",
        "missing the data of bind mount `/d`",
    );
    check(
        "b v1 writes /d on node.hostname==n2",
        "n1:/d n2:/d",
        "n2: b.1",
    );
    check("b v1 x2 most 1 writes /d", "", "?: b.2");
    // Readers go where the writers are, including readers of a directory that contains the data.
    check("a v1 reads /d\nb v1 writes /d", "", "n1: a.1 b.1 |");
    check(
        "a v1 writes /d/a\nb v1 writes /d/b\nc v1 reads /d",
        "",
        "n1: a.1 b.1 c.1 |",
    );
    // These have no data in common.
    let apart = "n1: a.1 | n2: a.2 | n3: a.3";
    check(
        "a v1 x3 writes /lib/modules writes /etc/localtime",
        "",
        apart,
    );
    check("a v1 x3 writes /d/{{.Task.Slot}}", "", apart);
    check("a v1 global writes /d", "n1:/d", apart);
}

#[test]
fn a_mount_that_becomes_read_only_no_longer_ties_replicas_to_one_node() {
    let mut fleet = Fleet::new("n1\nn2");
    let files = "n1:/shop/conf n2:/shop/conf";
    up(&mut fleet, "web v1 x2 writes /shop/conf", files);
    assert_eq!(fleet.shown(), "n1: web.1 web.2 | n2:");
    up(&mut fleet, "web v1 x2 reads /shop/conf", files);
    shows(&fleet, "n2: web.");
}

#[test]
fn the_only_node_with_written_files_is_remembered_while_they_are_read_only() {
    let mut fleet = Fleet::new("n1\nn2");
    for mount in ["writes", "reads"] {
        up(
            &mut fleet,
            &format!("db v1 {mount} /shop/data"),
            "n1:/shop/data",
        );
    }
    down(&mut fleet);
    fleet.down("n1");
    up(&mut fleet, "db v1 writes /shop/data", "");
    assert_eq!(fleet.serving("db"), "");
}

#[test]
fn a_stopped_orphan_keeps_the_record_of_its_lost_volumes() {
    let mut fleet = with_db("anonymous");
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    };
    run(&mut fleet, stop).unwrap();
    let (node, force) = ("n1".into(), Force::Yes);
    run(&mut fleet, Command::RemoveNode { node, force }).unwrap();
    assert_eq!(loss::lost(&fleet.state).len(), 1);
    fleet.up("web v1");
    fleet.up("db v1\nweb v1");
    assert_eq!(fleet.serving("db"), "");
}

#[test]
fn a_container_stays_for_one_with_data_that_shares_its_network() {
    let mut fleet = Fleet::new("n1\nn2");
    for version in ["v1", "v2"] {
        let services = format!("vpn {version}\ndb v1 inside vpn needs vpn:started volume data");
        up(&mut fleet, &services, "");
        assert_eq!(fleet.shown(), "n1: db.1 vpn.1 | n2:");
    }
}

#[test]
fn a_container_moves_if_the_one_with_data_no_longer_shares_its_network() {
    let joined = "db v1 inside vpn needs vpn:started volume data";
    let apart = "db v2 needs vpn:started volume data";
    // The first attempt to move it may have left the other service as it was.
    for attempts in [&[apart][..], &[joined, apart]] {
        let mut fleet = Fleet::new("n1\nn2");
        up(&mut fleet, &format!("vpn v1\n{joined}"), "");
        for db in attempts {
            let services = format!("vpn v2 on node.hostname==n2\n{db}");
            up(&mut fleet, &services, "");
        }
        assert_eq!(fleet.shown(), "n1: db.1 | n2: vpn.1", "{attempts:?}");
        assert_eq!(fleet.serving("db"), "1:v2");
    }
}

#[test]
fn removing_a_node_names_its_data_and_its_containers_wait_until_it_is_discarded() {
    for (kind, name) in KINDS
        .into_iter()
        .zip(["shop_data", "/shop/data", "shop-db-1"])
    {
        let mut fleet = with_db(kind);
        let discard = || Command::DiscardData {
            name: name.into(),
            survey: None,
        };
        assert!(run(&mut fleet, discard()).is_err(), "it is not lost");
        fleet.down("n1");
        let refusal = remove_node(&mut fleet, "n1", Force::No).unwrap_err();
        assert!(refusal.to_string().contains(name), "{refusal}");
        remove_node(&mut fleet, "n1", Force::Yes).unwrap();
        up(&mut fleet, &format!("db v2 {kind}"), "");
        shows(&fleet, &format!("`wharfie volume discard {name}`"));
        assert_eq!(fleet.serving("db"), "");
        run(&mut fleet, discard()).unwrap();
        assert_eq!(fleet.serving("db"), "1:v2", "{kind}");
    }
}

#[test]
fn a_stack_directory_is_one_piece_of_data_on_the_node_that_got_the_files() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    let top = stack_directory::of("shop");
    let services = format!("db v1 writes {top}/project/db\nweb v1 x2 reads {top}/project/site");
    let command = surveyed(&fleet, "shop", "", &services, &format!("n2:{top}"));
    let Command::Deploy {
        mut stack,
        mut options,
    } = command
    else {
        panic!("not a deployment");
    };
    stack.written_paths.insert(top.clone());
    let survey = options.host_paths.as_mut().unwrap();
    survey.paths = paths_of(&fleet.state, &stack);
    let (sent, survey) = (stack.clone(), survey.clone());
    run(&mut fleet, Command::Deploy { stack, options }).unwrap();
    assert_eq!(fleet.shown(), "n1: | n2: db.1 web.1 web.2 | n3:");

    fleet.down("n2");
    remove_node(&mut fleet, "n2", Force::Yes).unwrap();
    let refusal = stack_directories::node(&fleet.state, &sent, &survey).unwrap_err();
    assert!(refusal.to_string().ends_with("lost with node n2"));
    discard(&mut fleet, &top).unwrap();
    assert_eq!(loss::lost(&fleet.state).len(), 0);
}

/// Found by the simulation.
#[test]
fn a_container_that_waits_for_a_lost_volume_passes_on_its_anonymous_volumes() {
    let mut fleet = with_db("volume data anonymous");
    up(&mut fleet, "db v2 volume data", "");
    let holder = db(&fleet).container.clone();
    for present in [
        vec![fleet.state.volumes["shop_data"].spec.clone()],
        Vec::new(),
    ] {
        let report = Report {
            volumes: Some(present),
            ..Report::default()
        };
        fleet.report("n1", &report);
        fleet.settle();
    }
    assert_eq!(fleet.serving("db"), "");
    up(&mut fleet, "db v3", "");
    assert_eq!(fleet.serving("db"), "1:v3");
    assert_eq!(db(&fleet).replaces, Some(holder));
}

/// Found by the simulation, where a discarded volume began anew on another node.
#[test]
fn a_replica_does_not_restart_on_the_copy_of_a_global_service() {
    let mut fleet = with_db("volume data");
    let (stack, services) = ("shop".to_owned(), Vec::new());
    let stop = Command::StopServices {
        stack: stack.clone(),
        services: services.clone(),
        grace_seconds: None,
    };
    run(&mut fleet, stop).unwrap();
    let mut volume = fleet.state.volumes["shop_data"].clone();
    Arc::make_mut(&mut volume).copies.adopt(&NodeId::new("n2"));
    assert!(volume.copies.is_own_on(&NodeId::new("n1")));
    fleet.change(|_| vec![Change::SetVolume(volume)]);
    run(&mut fleet, Command::StartServices { stack, services }).unwrap();
    assert_eq!(fleet.serving("db"), "");
    shows(&fleet, "does not have the data of volume `shop_data`");
}

/// Found by the simulation.
#[test]
fn a_volume_that_is_deployed_again_outlives_the_node_that_was_to_delete_it() {
    let mut fleet = with_db("volume data");
    let down = Command::RemoveStack {
        stack: "shop".into(),
        services: Vec::new(),
        volumes: Volumes::Delete,
        grace_seconds: None,
    };
    run(&mut fleet, down).unwrap();
    assert!(fleet.state.volumes["shop_data"].removing);
    fleet.down("n1");
    up(&mut fleet, "db v1 x2 volume data", "");
    remove_node(&mut fleet, "n1", Force::Yes).unwrap();
    assert_eq!(fleet.shown(), "n2: db.1 db.2 | n3:");
}

/// Found by the simulation.
#[test]
fn another_container_name_does_not_discard_lost_anonymous_volumes() {
    let mut fleet = with_db("anonymous");
    remove_node(&mut fleet, "n1", Force::Yes).unwrap();
    up(&mut fleet, "db v2 named fixed", "");
    shows(&fleet, "`wharfie volume discard shop-db-1`");
    discard(&mut fleet, "shop-db-1").unwrap();
    assert_eq!(fleet.serving("db"), "1:v2");
}

/// Found by the simulation.
#[test]
fn a_container_that_loses_its_node_during_an_update_does_not_return_beside_its_successor() {
    let mut fleet = with_db("volume data");
    let old = db(&fleet);
    fleet.down("n1");
    up(&mut fleet, "db v2 volume data", "");
    // This is what `loss::unassign` leaves.
    let status = TaskStatus::new(TaskState::New, fleet.now, "its data is lost");
    let unassigned = Task {
        node: None,
        status,
        ..Task::clone(&old)
    };
    fleet.change(|_| vec![Change::SetTask(Arc::new(unassigned))]);
    fleet.settle();
    fleet.watch();
    fleet.back("n1");
    fleet.run(10);
    assert_eq!(fleet.serving("db"), "1:v2");
    assert_eq!(fleet.most_alive["db"], 1);
}

#[test]
fn lost_data_comes_back_from_a_backup_or_from_a_copy() {
    let mut fleet = with_db("volume data");
    remove_node(&mut fleet, "n1", Force::Yes).unwrap();
    let to = Some(NodeId::new("n3"));
    for step in [CopyStep::Begin { to }, CopyStep::Finish] {
        let (volume, copy) = ("shop_data".to_owned(), "c1".to_owned());
        run(&mut fleet, Command::CopyVolume { volume, copy, step }).unwrap();
    }
    assert_eq!(fleet.shown(), "n2: | n3: db.1");

    let mut fleet = with_db("writes /shop/data");
    assert!(adopt(&mut fleet, "/shop/data", "n3").is_err(), "in use");
    remove_node(&mut fleet, "n1", Force::Yes).unwrap();
    adopt(&mut fleet, "/shop/data", "n3").unwrap();
    assert_eq!(fleet.shown(), "n2: | n3: db.1");
}

#[test]
fn a_volume_does_not_move_away_from_the_other_data_of_its_container() {
    for (kind, name) in [
        ("writes /shop/data", "/shop/data"),
        ("anonymous", "shop-db-1"),
    ] {
        let fleet = with_db(&format!("volume data {kind}"));
        let left = left_behind(&fleet.state, &["shop_data".to_owned()], &NodeId::new("n2"));
        assert_eq!(left.unwrap().1.name(), name);
    }
}

#[test]
fn a_survey_from_before_the_removal_of_a_node_does_not_hide_the_loss() {
    for mount in ["reads", "writes"] {
        let mut fleet = Fleet::new("n1\nn2\nn3");
        up(&mut fleet, "db v1 writes /shop/data", "n2:/shop/data");
        let text = format!("db v2 {mount} /shop/data");
        let pending = surveyed(&fleet, "shop", "/shop", &text, "n2:/shop/data");
        remove_node(&mut fleet, "n2", Force::Yes).unwrap();
        run(&mut fleet, pending).unwrap();
        up(&mut fleet, "db v3 writes /shop/data", "");
        assert_eq!(fleet.serving("db"), "", "{mount}");
        shows(&fleet, "was lost on node n2");
    }
}

#[test]
fn a_survey_from_before_the_creation_of_a_path_does_not_report_it_missing() {
    let mut fleet = Fleet::new("n1\nn2");
    let text = |version| format!("db {version} writes /shop/data on node.hostname==n2");
    let pending = surveyed(&fleet, "shop", "/shop", &text("v2"), "");
    up(&mut fleet, &text("v1"), "");
    run(&mut fleet, pending).unwrap();
    fleet.run(30);
    assert_eq!(fleet.serving("db"), "1:v2");
    let error = try_up(&mut fleet, "shop", "/shop", &text("v3"), "").unwrap_err();
    assert!(error.to_string().contains("no longer exists"), "{error}");
}

#[test]
fn a_volume_that_is_missing_on_its_node_is_not_created_again() {
    let mut fleet = with_db("volume data");
    reports_volumes(&mut fleet, "n1", &[]);
    assert_eq!(fleet.serving("db"), "1:v1", "it was not created yet");
    reports_volumes(&mut fleet, "n1", &["shop_data"]);
    reports_volumes(&mut fleet, "n2", &["shop_data"]);
    reports_volumes(&mut fleet, "n1", &[]);
    shows(&fleet, "the data of volume `shop_data` was lost on node n1");
    assert!(adopt(&mut fleet, "shop_data", "n3").is_err());
    adopt(&mut fleet, "shop_data", "n2").unwrap();
    assert_eq!(fleet.shown(), "n1: | n2: db.1 | n3:");
}

#[test]
fn a_replica_keeps_its_address_if_it_is_replaced_while_its_volume_is_lost() {
    for options in ["", "named db"] {
        let mut fleet = with_db(&format!("volume data {options}"));
        let known = db(&fleet).attachments[0].address;
        reports_volumes(&mut fleet, "n1", &["shop_data"]);
        reports_volumes(&mut fleet, "n1", &[]);
        up(&mut fleet, &format!("db v2 volume data {options}"), "");
        discard(&mut fleet, "shop_data").unwrap();
        assert_eq!(fleet.serving("db"), "1:v2");
        assert_eq!(db(&fleet).attachments[0].address, known, "{options}");
    }
}

#[test]
fn a_replica_keeps_its_address_if_it_is_replaced_before_it_has_followed_its_volume() {
    let mut fleet = with_db("volume data");
    let known = db(&fleet).attachments[0].address;
    let to = Some(NodeId::new("n2"));
    for step in [CopyStep::Begin { to }, CopyStep::Finish] {
        let (volume, copy) = ("shop_data".to_owned(), "c1".to_owned());
        run(&mut fleet, Command::CopyVolume { volume, copy, step }).unwrap();
        fleet.node("n2", |node| node.availability = Availability::Pause);
    }
    up(&mut fleet, "db v2 volume data", "");
    fleet.node("n2", |node| node.availability = Availability::Active);
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: | n2: db.1 | n3:");
    assert_eq!(db(&fleet).attachments[0].address, known);
}

#[test]
fn a_restored_cluster_trusts_the_volumes_that_its_workers_report() {
    let (old, new) = (("n1", &[][..]), ("n2", &["shop_data", "later"][..]));
    for reports in [[old, new], [new, old]] {
        let mut fleet = with_db("volume data");
        reports_volumes(&mut fleet, "n1", &["shop_data"]);
        restore_on(&mut fleet, "n3", &[]);
        for (node, volumes) in reports {
            reports_volumes(&mut fleet, node, volumes);
        }
        assert_eq!(fleet.shown(), "n1: | n2: db.1 | n3:");
        assert_eq!(
            fleet.state.volumes["later"].node(),
            Some(&NodeId::new("n2"))
        );
    }
}

#[test]
fn a_host_that_joins_a_restored_cluster_does_not_take_over_its_data() {
    for kind in KINDS {
        let mut fleet = with_db(kind);
        restore_on(&mut fleet, "n3", &[]);
        fleet.change(|_| vec![Change::SetNode(Arc::new(Node::test("n4")))]);
        reports_volumes(&mut fleet, "n4", &["shop_data"]);
        let later = fleet.now.plus(Duration::from_secs(1));
        let paths = fleet.state.data.values().map(|record| FormerPath {
            stack: "shop".to_owned(),
            path: record.data.name().to_owned(),
            used_since: later,
        });
        let report = Report {
            former_paths: paths.collect(),
            abandoned_volumes: [("shop-db-1".to_owned(), later)].into(),
            ..Report::default()
        };
        fleet.report("n4", &report);
        fleet.settle();
        assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3: | n4:", "{kind}");
    }
}

#[test]
fn a_restored_cluster_takes_the_newest_anonymous_volumes_in_any_order_of_reports() {
    for order in [["n1", "n2", "n3", "n2"], ["n1", "n3", "n2", "n3"]] {
        let mut fleet = with_db("anonymous");
        let backed_up = fleet.now;
        fleet.change(|_| vec![Change::SetNode(Arc::new(Node::test("n4")))]);
        fleet.now = backed_up.plus(Duration::from_secs(3));
        restore_on(&mut fleet, "n4", &[]);
        for node in order {
            let seconds = [("n2", 2), ("n3", 1)].into_iter();
            let found = seconds.filter(|(home, _)| *home == node).map(|(_, later)| {
                let created_at = backed_up.plus(Duration::from_secs(later));
                ("shop-db-1".to_owned(), created_at)
            });
            let report = Report {
                abandoned_volumes: found.collect(),
                ..Report::default()
            };
            fleet.report(node, &report);
            reports_volumes(&mut fleet, node, &[]);
        }
        assert_eq!(db(&fleet).node, Some(NodeId::new("n2")), "{order:?}");
    }
}

#[test]
fn a_volume_does_not_move_to_a_node_with_a_full_disk() {
    let mut fleet = with_db("volume data");
    fleet.node("n2", |node| {
        node.health.host.disk = Some(DiskPressure {
            path: "/var/lib/wharfie".to_owned(),
            cause: DiskProblem::BytesBelow(1 << 20),
        });
    });
    let (volume, copy) = ("shop_data".to_owned(), "c1".to_owned());
    let step = CopyStep::Begin {
        to: Some(NodeId::new("n2")),
    };
    let error = run(&mut fleet, Command::CopyVolume { volume, copy, step }).unwrap_err();
    assert!(error.to_string().contains("disk pressure"), "{error}");
    assert_eq!(fleet.shown(), "n1: db.1 | n2: | n3:");
}

#[test]
fn a_restored_cluster_takes_host_paths_from_the_first_reports_only() {
    let mut fleet = with_db("volume data");
    restore_on(&mut fleet, "n3", &[]);
    let report = Report {
        former_paths: vec![FormerPath {
            stack: "later".to_owned(),
            path: "/srv/later".to_owned(),
            used_since: fleet.now,
        }],
        ..Report::default()
    };
    reports_volumes(&mut fleet, "n1", &["shop_data"]);
    for node in ["n2", "n1"] {
        fleet.report(node, &report);
        let home = host_paths::home(&fleet.state, "later", "/srv/later");
        assert_eq!(home, Some(&NodeId::new("n2")));
    }
}

#[test]
fn a_restored_cluster_does_not_fall_back_to_a_copy_that_was_unused_in_the_backup() {
    let mut fleet = with_db("volume data");
    reports_volumes(&mut fleet, "n1", &["shop_data"]);
    reports_volumes(&mut fleet, "n2", &["shop_data"]);
    restore_on(&mut fleet, "n3", &[]);
    reports_volumes(&mut fleet, "n2", &["shop_data"]);
    reports_volumes(&mut fleet, "n1", &[]);
    shows(&fleet, "was lost on node n1");
    adopt(&mut fleet, "shop_data", "n2").unwrap();
    assert_eq!(fleet.shown(), "n1: | n2: db.1 | n3:");
}

#[test]
fn a_restored_host_does_not_start_containers_without_their_data() {
    for kind in KINDS {
        let mut fleet = with_db(kind);
        restore_on(&mut fleet, "n1", &[]);
        shows(&fleet, "was lost on node n1");
        assert_eq!(fleet.serving("db"), "", "{kind}");
    }
}

#[test]
fn a_failed_move_does_not_delete_a_copy_that_was_there_before() {
    let mut fleet = with_db("volume data");
    reports_volumes(&mut fleet, "n2", &["shop_data"]);
    let to = Some(NodeId::new("n2"));
    for step in [CopyStep::Begin { to }, CopyStep::Abort] {
        let (volume, copy) = ("shop_data".to_owned(), "c1".to_owned());
        run(&mut fleet, Command::CopyVolume { volume, copy, step }).unwrap();
    }
    assert!(
        fleet.state.volumes["shop_data"]
            .copies
            .is_unused_on(&NodeId::new("n2"))
    );
}

#[test]
fn new_data_goes_to_a_node_that_suits_every_service_that_mounts_it() {
    let check = |db: &str, app: &str, expected: &str| {
        let mut fleet = Fleet::new("n1\nn2\nn3");
        let services = format!("db v1 {db}\napp v1 needs db:started {app} on node.hostname==n3");
        up(&mut fleet, &services, "");
        assert_eq!(fleet.shown(), expected, "{services}");
    };
    let together = "n1: | n2: | n3: app.1 db.1";
    check("volume data", "volume data", together);
    check("writes /shop/data", "reads /shop/data/part", together);
    check("reads /shop/data", "writes /shop/data", together);
    let apart = "n1: db.1 | n2: | n3: app.1";
    check("reads /shop/data", "reads /shop/data", apart);
}

#[test]
fn a_directory_that_is_still_empty_keeps_its_node_while_a_container_can_write_to_it() {
    for next in ["db v2 x2 reads /shop/data", "db v2"] {
        for is_removed in [false, true] {
            let mut fleet = with_db("writes /shop/data");
            fleet.stop_time = Duration::from_secs(3600);
            if is_removed {
                down(&mut fleet);
            }
            up(&mut fleet, next, "n1:/shop/data/");
            let home = host_paths::home(&fleet.state, "shop", "/shop/data");
            assert_eq!(home, Some(&NodeId::new("n1")), "{next}, {is_removed}");
        }
    }
}

#[test]
fn new_data_does_not_go_to_a_node_where_its_container_could_be_created_but_not_started() {
    let mut fleet = Fleet::new("n1\nn2");
    let proxy = "proxy v1 host-port 80 on node.hostname==n2";
    fleet.up(proxy);
    let services = "db v1 volume data host-port 80\nweb v1 volume data on node.hostname==n2";
    let stack = stack("shop", &format!("{proxy}\n{services}"));
    let options = DeployOptions {
        start: Start::Later,
        ..DeployOptions::default()
    };
    run(&mut fleet, Command::Deploy { stack, options }).unwrap();
    assert_eq!(db(&fleet).node, Some(NodeId::new("n1")));
}

#[test]
fn a_container_waits_for_the_node_of_the_container_whose_volumes_it_mounts() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("app v1 borrows container:files\ndb v1 named files on node.labels.disk==ssd");
    let shown = fleet.shown();
    assert!(
        shown.contains("waiting until container files has a node"),
        "{shown}"
    );
    fleet.node("n2", |node| {
        node.labels.insert("disk".into(), "ssd".into());
    });
    fleet.settle();
    assert_eq!(fleet.shown(), "n1: | n2: app.1 db.1");
}

#[test]
fn a_discarded_volume_starts_again_where_a_user_has_anonymous_volumes() {
    for image in ["a1", "b1"] {
        let mut fleet = Fleet::new("n1\nn2");
        fleet.drain("n1");
        up(&mut fleet, "app a1 volume data\nbackup b1 volume data", "");
        fleet.node("n1", |node| node.availability = Availability::Active);
        let task = fleet.task(image);
        let status = TaskStatus {
            anonymous_volumes: true,
            ..task.status.clone()
        };
        fleet.change(|_| vec![Change::Observe(task.id.clone(), Box::new(status))]);
        reports_volumes(&mut fleet, "n2", &["shop_data"]);
        reports_volumes(&mut fleet, "n2", &[]);
        discard(&mut fleet, "shop_data").unwrap();
        fleet.run(30);
        assert_eq!(fleet.shown(), "n1: | n2: app.1 backup.1");
    }
}

#[test]
fn a_late_report_does_not_return_a_container_to_the_node_that_lost_its_volume() {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.up("db v1 volume data");
    reports_volumes(&mut fleet, "n1", &["shop_data"]);
    // Its anonymous volumes tie it to the node.
    let task = db(&fleet);
    let mut status = task.status.clone();
    status.anonymous_volumes = true;
    fleet.change(|_| vec![Change::Observe(task.id.clone(), Box::new(status.clone()))]);
    let report = Report {
        volumes: Some(Vec::new()),
        tasks: vec![(task.id.clone(), status)],
        ..Report::default()
    };
    fleet.report("n1", &report);
    fleet.settle();
    assert_eq!(db(&fleet).status.state, TaskState::Pending);
    shows(&fleet, "was lost on node n1");
}
