//! A failed update that has kept the previous version changes nothing: the service then responds to each event and command like
//! one that was never updated.
//!
//! ```text
//! up v1 ─────────────────► event ─► the containers that serve, and those that were restarted
//! up v1 ─► up v2 fails ──► event ─► must be the same
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::id::{NodeId, TaskId};
use wharfie_model::node::Availability;
use wharfie_model::task::{DesiredState, Health, HealthStatus, Task, TaskState, TaskStatus};

use super::fleet::{Fate, Fleet};
use crate::control_plane::command::{
    Command, CopyStep, Dependents, DeployOptions, RunningContainers, Volumes,
};
use crate::control_plane::tests::world::{rollback_of, stack};
use crate::reconcile::slot;
use crate::state::Change;
use crate::status;

const SETTINGS: &[&str] = &[
    "",
    "x3",
    "volume data",
    "start-first",
    "x3 start-first one-by-one",
    "volume data start-first",
    "start-first or-else continue",
    "x3 canary 1",
    "inside db",
    "borrows db",
    "one-by-one",
    "x3 borrows db volume data",
];
const RESTART_POLICIES: &[&str] = &["", "restart always"];
const FAILURES: &[Fate] = &[
    Fate::Missing,
    Fate::Pulls,
    Fate::Crashes,
    Fate::Completes,
    Fate::Hangs,
    Fate::Unhealthy,
];

const UNPLACEABLE: &str = "web v2 on node.hostname==none";

type Event = fn(&mut Case);

/// The events after which all containers return.
const INTERRUPTIONS: &[&str] = &[
    "a crash",
    "an unhealthy container",
    "a stale namespace",
    "a node that returns",
    "a drain that ends",
    "stop and start",
    "a backup",
];

const EVENTS: &[(&str, Event)] = &[
    ("a crash", |case| {
        case.observe(|status| status.state = TaskState::Failed);
    }),
    ("an unhealthy container", |case| {
        case.observe(|status| status.health = Some(Box::new(unhealthy())));
    }),
    ("a stale namespace", |case| {
        if case.file.contains("inside") {
            case.observe(|status| status.stale_namespace = true);
        }
    }),
    ("the loss of a node", |case| case.fleet.down(&case.node)),
    ("the removal of a node", |case| {
        let node = NodeId::new(&*case.node);
        if !["volume", "inside", "borrows"]
            .iter()
            .any(|word| case.file.contains(word))
        {
            case.fleet.change(|_| vec![Change::RemoveNode(node)]);
        }
    }),
    ("crashes until the container moves", |case| {
        for _ in 0..5 {
            if !case.serving().is_empty() {
                case.observe(|status| {
                    status.state = TaskState::Failed;
                    status.started_at = Some(status.at);
                });
            }
            case.fleet.settle();
            case.fleet.run(60);
        }
    }),
    ("a node that returns", |case| {
        case.fleet.down(&case.node);
        case.fleet.run(60);
        case.fleet.back(&case.node);
    }),
    ("a drain", |case| case.fleet.drain(&case.node)),
    ("a drain that ends", |case| {
        case.fleet.drain(&case.node);
        case.fleet.run(60);
        (case.fleet).node(&case.node, |node| node.availability = Availability::Active);
    }),
    ("stop and start", |case| {
        case.stop();
        case.start();
    }),
    ("kill and start", |case| {
        case.command(Command::KillServices {
            stack: "shop".into(),
            services: vec!["web".into()],
            signal: "KILL".into(),
        });
        case.start();
    }),
    ("start", Case::start),
    ("restart", |case| case.restart("web")),
    ("a restart of the dependency", |case| case.restart("db")),
    ("an update of the dependency", |case| {
        case.fleet.up(&case.file.replace("db1", "db2"));
    }),
    ("an update of the dependency and its rollback", |case| {
        case.fleet.up(&case.file.replace("db1", "db2"));
        case.wait_for_rollouts();
        case.before = case.serving_ids();
        case.roll_back(&["db"]);
    }),
    ("the previous file and a changed network", |case| {
        let mut stack = stack("shop", &case.previous_file());
        let network = stack.networks.get_mut("default").unwrap();
        network.internal = true;
        let options = DeployOptions::default();
        case.command(Command::Deploy { stack, options });
    }),
    ("rm", |case| {
        case.command(Command::RemoveStopped {
            stack: "shop".into(),
            services: Vec::new(),
            running: RunningContainers::Skip,
            volumes: Volumes::Keep,
        });
    }),
    ("scale", |case| {
        for replicas in [4, 2] {
            case.command(Command::ScaleServices {
                stack: "shop".into(),
                services: vec!["web".into()],
                replicas,
                by: String::new(),
            });
        }
    }),
    ("a backup", |case| {
        if case.file.contains("volume") {
            for step in [CopyStep::Begin { to: None }, CopyStep::Abort] {
                let (volume, copy) = ("shop_data".into(), "c1".into());
                case.command(Command::CopyVolume { volume, copy, step });
            }
        }
    }),
    ("the previous file", |case| {
        case.fleet.up(&case.previous_file());
    }),
    ("the previous file and another dependency", |case| {
        let file = case.previous_file();
        case.fleet.up(&file.replace("db1", "db2"));
    }),
    ("a good update", |case| {
        let file = case.previous_file();
        case.fleet.up(&file.replace("web v1", "web v3"));
    }),
];

#[test]
fn the_previous_version_responds_like_a_service_that_was_never_updated() {
    let (mut compared, mut differences) = (0, Vec::new());
    for settings in SETTINGS {
        for policy in RESTART_POLICIES {
            let file = format!("db db1\nweb v1 needs db:started+restart {settings} {policy}");
            let updated = FAILURES.iter().filter_map(|fate| {
                let case = Case::deployed(&file).with_failed_update(*fate)?;
                Some((fate, case))
            });
            let updated: Vec<_> = updated.collect();
            for (name, event) in EVENTS {
                let expected = Case::deployed(&file).result_of(*event);
                for (fate, case) in &updated {
                    let found = case.clone().result_of(*event);
                    compared += 1;
                    if found != expected {
                        differences.push(format!(
                            "{name} [{settings} {policy}] {fate:?}: {found}, not {expected}"
                        ));
                    }
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(compared > 1000, "only {compared} cases kept their version");
}

/// The cause of the failure is gone, so the failed version would now serve.
#[test]
fn maintenance_does_not_start_a_failed_version() {
    let names = [
        "a drain",
        "a drain that ends",
        "a node that returns",
        "a backup",
    ];
    let mut revived = Vec::new();
    for (settings, fate) in SETTINGS
        .iter()
        .flat_map(|it| FAILURES.iter().map(move |fate| (it, fate)))
    {
        let file = format!("db db1\nweb v1 needs db:started {settings}");
        let Some(mut failed) = Case::deployed(&file).with_failed_update(*fate) else {
            continue;
        };
        failed.fleet.fates.clear();
        failed.wait_for_rollouts();
        if failed.fleet.serving("web").contains("v2") {
            // It has recovered by itself.
            continue;
        }
        for (name, event) in EVENTS.iter().filter(|(name, _)| names.contains(name)) {
            for node in ["n1", "n2", "n3"] {
                let mut case = failed.clone();
                case.node = node.to_owned();
                let found = case.result_of(*event);
                if found.contains("v2") {
                    revived.push(format!("{name} of {node} [{settings}] {fate:?}: {found}"));
                }
            }
        }
    }
    assert!(revived.is_empty(), "{}", revived.join("\n"));
}

/// Checked both before and after the update's deadline.
#[test]
fn an_update_that_no_node_can_run_changes_nothing() {
    let mut differences = Vec::new();
    for settings in SETTINGS {
        for policy in RESTART_POLICIES {
            let file = format!("db db1\nweb v1 needs db:started+restart {settings} {policy}");
            for (name, event) in EVENTS {
                let expected = Case::deployed(&file).result_of(*event);
                for seconds in [30, 1200] {
                    let mut case = Case::deployed(&file);
                    case.file = file.replace("web v1", UNPLACEABLE);
                    case.fleet.up(&case.file);
                    case.fleet.run(seconds);
                    let found = case.result_of(*event);
                    if found != expected {
                        differences.push(format!(
                            "{name} [{settings} {policy}] {seconds} s: {found}, not {expected}"
                        ));
                    }
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn an_unfinished_dependency_changes_nothing() {
    // Its update waits for a migration, has no node, or has a container that never becomes healthy.
    let changes = [
        ("m1\ndb db1", "m2\ndb db2"),
        ("db1", "db2 on node.hostname==none"),
        ("db1", "slow start-first"),
    ];
    let stop_and_start: Event = |case| {
        let (stack, services) = ("shop".to_owned(), vec!["web".to_owned()]);
        case.command(Command::StopServices {
            stack: stack.clone(),
            services: services.clone(),
            grace_seconds: None,
        });
        case.command(Command::StartServices { stack, services });
    };
    let events = (EVENTS.iter().copied())
        .filter(|(name, _)| INTERRUPTIONS.contains(name) || *name == "restart")
        .chain([("stop and start of web", stop_and_start)]);
    let mut differences = Vec::new();
    for (settings, replicas) in SETTINGS.iter().flat_map(|it| [(it, 1), (it, 3)]) {
        if replicas > 1 && settings.contains("db volume") {
            continue;
        }
        let file = format!(
            "migrate m1\ndb db1 x{replicas} needs migrate:completed\nweb v1 needs db:started restart always {settings}"
        );
        let mut fleet = Fleet::new("n1\nn2\nn3");
        fleet.fates.insert("m1".into(), Fate::Completes);
        fleet.fates.insert("slow".into(), Fate::Hangs);
        let deployed = Case::deployed_on(fleet, &file);
        let expected = deployed.fleet.serving("web");
        for (old, new) in changes {
            let mut updating = deployed.clone();
            updating.fleet.up(&file.replace(old, new));
            updating.fleet.run(5);
            for (name, event) in events.clone() {
                let mut case = updating.clone();
                event(&mut case);
                case.fleet.settle();
                case.fleet.run(20);
                if case.fleet.serving("web") != expected {
                    let shown = case.fleet.shown();
                    differences.push(format!("{name} [{settings}] x{replicas} {new:?}: {shown}"));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn an_update_of_a_replicated_owner_does_not_stop_all_sidecars() {
    let mut case =
        Case::deployed("db db1 x3 one-by-one\nweb v1 x3 inside db needs db:started+restart");
    case.fleet.watch();
    case.fleet.up(&case.file.replace("db1", "db2"));
    case.wait_for_rollouts();
    assert!(case.fleet.fewest["web"] >= 2, "{:?}", case.fleet.fewest);
}

#[test]
fn an_update_that_waits_for_a_migration_changes_nothing() {
    let names = [INTERRUPTIONS, &["a drain"]].concat();
    let mut differences = Vec::new();
    for settings in SETTINGS {
        let file = format!(
            "db db1\nmigrate m1\nweb v1 needs db:started needs migrate:completed restart always {settings}"
        );
        let mut fleet = Fleet::new("n1\nn2\nn3");
        fleet.fates.insert("m1".into(), Fate::Completes);
        let deployed = Case::deployed_on(fleet, &file);
        for (name, event) in EVENTS.iter().filter(|(name, _)| names.contains(name)) {
            let expected = deployed.clone().result_of(*event);
            // The update of an owner creates the successors of its sharers early.
            for db in ["db1", "db2"] {
                let mut case = deployed.clone();
                let next = file.replace("m1", "m2").replace("v1", "v2");
                case.fleet.up(&next.replace("db1", db));
                case.fleet.run(60);
                case.node = case.serving()[0].node.as_ref().unwrap().to_string();
                let found = case.result_of(*event);
                if found != expected {
                    differences.push(format!("{name} [{settings}] {db}: {found}, not {expected}"));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn a_server_that_has_exited_with_code_0_is_started_again() {
    let up: Event = |case| case.fleet.up(&case.previous_file());
    let scale: Event = |case| {
        case.command(Command::ScaleServices {
            stack: "shop".into(),
            services: vec!["web".into()],
            replicas: 1,
            by: String::new(),
        });
    };
    let deployed = Case::deployed("web v1");
    let failed = deployed.clone().with_failed_update(Fate::Missing).unwrap();
    let cases = [
        (&deployed, up),
        (&deployed, scale),
        (&failed, up),
        (&failed, |case| case.roll_back(&["web"])),
    ];
    for (number, (case, event)) in cases.into_iter().enumerate() {
        let mut case = case.clone();
        case.observe(|status| status.state = TaskState::Complete);
        case.fleet.run(10);
        assert_eq!(case.result_of(event), "1:v1 (1 new)", "case {number}");
    }
}

#[test]
fn a_container_that_had_ended_before_an_update_without_a_node_can_be_started() {
    let roll_back: Event = |case| case.roll_back(&["web"]);
    let start_container: Event = |case| {
        let mut tasks = case.fleet.state.tasks.values();
        let container = tasks
            .find(|task| task.version == 1)
            .unwrap()
            .container
            .clone();
        drop(tasks);
        case.command(Command::StartContainer { container });
    };
    let start_and_roll_back: Event = |case| {
        case.start();
        case.observe(|status| status.state = TaskState::Complete);
        case.fleet.run(10);
        case.roll_back(&["web"]);
    };
    let events = [Case::start, roll_back, start_container, start_and_roll_back];
    for (number, event) in events.into_iter().enumerate() {
        for (end, seconds) in [
            (TaskState::Complete, 30),
            (TaskState::Failed, 30),
            (TaskState::Complete, 1200),
        ] {
            let mut case = Case::deployed("web v1");
            case.observe(|status| status.state = end);
            case.fleet.run(10);
            case.fleet.up(UNPLACEABLE);
            case.fleet.run(seconds);
            assert_eq!(
                case.result_of(event),
                "1:v1 (1 new)",
                "event {number}, {end:?}, {seconds} s"
            );
        }
    }
}

#[test]
fn a_successor_that_is_left_on_a_dead_node_changes_nothing() {
    let rolled_back: Event = |case| {
        case.begin_update(Fate::Hangs);
        case.wait_for_rollouts();
        case.fleet.down("n3");
        case.file = case.previous_file();
        case.fleet.up(&case.file);
    };
    let interrupted_move: Event = |case| {
        case.fleet.fates.insert("v1".into(), Fate::Pulls);
        case.fleet.drain(&case.node);
        case.fleet.settle();
        case.fleet.down("n3");
        (case.fleet).node(&case.node, |node| node.availability = Availability::Active);
        case.fleet.fates.clear();
    };
    let file = "db db1\nweb v1 needs db:started+restart restart always";
    let mut usual = Case::deployed(file);
    usual.fleet.down("n3");
    let mut differences = Vec::new();
    for (number, cause) in [rolled_back, interrupted_move].into_iter().enumerate() {
        let mut case = Case::deployed(file);
        cause(&mut case);
        case.wait_for_rollouts();
        let left = case.fleet.state.node_tasks(&NodeId::new("n3")).count();
        assert!(left > 0, "{}", case.fleet.shown());
        for (name, event) in EVENTS {
            let (found, expected) = (
                case.clone().result_of(*event),
                usual.clone().result_of(*event),
            );
            if found != expected {
                differences.push(format!("{name} [cause] {number}: {found}, not {expected}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// A container that never becomes healthy takes minutes to fail.
#[test]
fn the_previous_version_is_restarted_if_it_has_crashed_while_the_update_was_failing() {
    for settings in ["", "start-first", "x3 canary 1"] {
        let mut case = Case::deployed(&format!("web v1 {settings} restart always"));
        let before = case.fleet.serving("web");
        case.begin_update(Fate::Hangs);
        case.observe(|status| status.state = TaskState::Failed);
        case.wait_for_rollouts();
        assert_eq!(case.fleet.serving("web"), before, "{settings}");
    }
}

#[test]
fn the_previous_version_returns_if_the_new_one_fails_after_a_reboot() {
    for (fate, expected) in [
        (Some(Fate::Unhealthy), "1:v1"),
        (Some(Fate::Crashes), "1:v1"),
        (None, "1:v2"),
    ] {
        let mut case = Case::deployed_on(Fleet::new("n1"), "web v1 restart always");
        case.begin_update(Fate::Hangs);
        case.fleet.run(3);
        case.fleet.fates = fate.map(|fate| ("v2".into(), fate)).into_iter().collect();
        let status = Box::new(TaskStatus::new(TaskState::Failed, case.fleet.now, "reboot"));
        case.fleet.change(|state| {
            (state
                .tasks
                .keys()
                .map(|id| Change::Observe(id.clone(), status.clone())))
            .collect()
        });
        case.fleet.settle();
        for _ in 0..3 {
            case.fleet.wait(1);
        }
        assert_eq!(case.fleet.serving("web"), expected, "{fate:?}");
    }
}

/// Found by the simulation.
#[test]
fn an_earlier_run_does_not_take_the_slot_of_a_good_successor() {
    let mut case = Case::deployed("web v1 start-first monitor 5 restart always");
    case.observe(|status| status.state = TaskState::Failed);
    case.fleet.settle();
    case.fleet.run(60);
    case.fleet.up(&case.file.replace("v1", "v2"));
    case.command(Command::PauseRollout {
        stack: "shop".into(),
        services: Vec::new(),
    });
    case.fleet.run(60);
    assert_eq!(case.fleet.serving("web"), "1:v2");
}

#[test]
fn a_drain_does_not_start_a_prepared_successor_beside_the_old_database() {
    let mut case = Case::deployed("web v1 volume data restart always");
    let stack = stack("shop", &case.file.replace("v1", "v2"));
    let options = DeployOptions::default();
    case.fleet
        .command(Command::Deploy { stack, options })
        .unwrap();
    case.fleet.watch();
    case.fleet.turn();
    case.fleet.drain(&case.node);
    case.fleet.turn();
    case.fleet.turn();
    (case.fleet).node(&case.node, |node| node.availability = Availability::Active);
    case.wait_for_rollouts();
    assert_eq!(case.fleet.most_alive["web"], 1);
}

#[test]
fn a_stopped_container_is_replaced_if_its_node_is_lost_before_the_next_start() {
    let mut case = Case::deployed("web v1 restart always");
    case.stop();
    case.fleet.down(&case.node);
    assert_eq!(case.result_of(Case::start), "1:v1 (1 new)");
}

#[test]
fn a_container_that_crashes_is_restarted_while_a_migration_runs() {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("m1".into(), Fate::Completes);
    let file = "migrate m1\nweb v1 needs migrate:completed restart always";
    let mut case = Case::deployed_on(fleet, file);
    case.fleet.up(&file.replace('1', "2"));
    case.observe(|status| status.state = TaskState::Failed);
    case.fleet.settle();
    case.fleet.run(10);
    assert_eq!(case.fleet.serving("web"), "1:v1");
}

#[test]
fn an_update_waits_for_a_database_whose_node_is_down() {
    let mut case = Case::deployed("db d1 volume data\nweb v1 needs db:started");
    case.fleet.down("n1");
    case.fleet.up(&case.file.replace("v1", "v2"));
    case.fleet.run(60);
    assert_eq!(case.fleet.serving("web"), "1:v1", "{}", case.fleet.shown());
    case.fleet.back("n1");
    case.wait_for_rollouts();
    assert_eq!(case.fleet.serving("web"), "1:v2");
}

/// Sets up a stop-first update that failed after its migration. The older migration rejects the new
/// schema, as Alembic does.
fn after_a_migration_and_an_outage() -> Case {
    let mut fleet = Fleet::new("n1");
    fleet.fates.insert("m1".into(), Fate::Completes);
    fleet.fates.insert("m2".into(), Fate::Completes);
    let file = "migrate m1\nweb v1 named web needs migrate:completed restart always";
    let mut case = Case::deployed_on(fleet, file);
    case.fleet.fates.insert("v2".into(), Fate::Crashes);
    case.fleet.up(&file.replace('1', "2"));
    case.wait_for_rollouts();
    assert_eq!(case.fleet.serving("web"), "");
    case.fleet.fates.insert("m1".into(), Fate::Crashes);
    case
}

#[test]
fn an_older_migration_that_fails_does_not_block_the_rollback() {
    let stack: Event = |case| case.roll_back(&[]);
    let service: Event = |case| case.roll_back(&["web"]);
    let file: Event = |case| case.fleet.up(&case.file);
    for way_back in [stack, service, file] {
        let result = after_a_migration_and_an_outage().result_of(way_back);
        assert_eq!(result, "1:v1 (1 new)");
    }
}

#[test]
fn the_deployment_after_an_outage_is_monitored_until_it_serves() {
    let back: Event = |case| case.roll_back(&[]);
    let forward: Event = |case| {
        case.fleet
            .up(&case.file.replace("m1", "m2").replace("v1", "v3"))
    };
    for next in [back, forward] {
        let mut case = after_a_migration_and_an_outage();
        for image in ["v1", "v3"] {
            case.fleet.fates.insert(image.into(), Fate::Hangs);
        }
        next(&mut case);
        let status = status::of(&case.fleet.state, "shop");
        assert_eq!(status.services[1].phase, status::ServicePhase::Progressing);
    }
}

#[test]
fn the_anonymous_volumes_of_a_completed_migration_do_not_block_a_deployment() {
    let file = "db d1\nmigrate m1 needs db:started\nweb v1 needs migrate:completed";
    for next in [file.replace("d1", "d2"), file.replace("m1", "m2")] {
        for remove_node in [Fleet::down, Fleet::drain] {
            let mut fleet = Fleet::new("n1\nn2\nn3");
            fleet.fates.insert("m1".into(), Fate::Completes);
            fleet.fates.insert("m2".into(), Fate::Completes);
            let mut case = Case::deployed_on(fleet, file);
            let task = slot::named(&case.fleet.state, "shop-migrate-1")
                .unwrap()
                .clone();
            let mut status = Box::new(task.status.clone());
            status.anonymous_volumes = true;
            (case.fleet).change(|_| vec![Change::Observe(task.id.clone(), status)]);
            remove_node(&mut case.fleet, task.node.as_ref().unwrap().as_str());
            let next = next.replace("v1", "v2");
            case.fleet.up(&next);
            case.wait_for_rollouts();
            assert_eq!(case.fleet.serving("web"), "1:v2", "{}", case.fleet.shown());
        }
    }
}

#[test]
fn a_container_that_was_lost_during_an_update_returns_with_its_first_failure() {
    let mut case = Case::deployed("web v1 restart always");
    case.begin_update(Fate::Hangs);
    case.fleet.down(&case.node);
    case.fleet.run(30);
    let mut tasks = case.fleet.state.tasks.values();
    let new = tasks.find(|task| task.version == 2).unwrap().clone();
    drop(tasks);
    let mut status = Box::new(new.status.clone());
    status.health = Some(Box::new(unhealthy()));
    (case.fleet).change(|_| vec![Change::Observe(new.id.clone(), status)]);
    case.fleet.settle();
    case.fleet.run(10);
    assert_eq!(case.fleet.serving("web"), "1:v1", "{}", case.fleet.shown());
}

#[test]
fn a_lost_canary_is_replaced_by_a_canary() {
    let mut case = Case::deployed("web v1 x3 canary 1");
    case.fleet.up("web v2 x3 canary 1");
    case.fleet.run(60);
    let canary = case.serving().remove(0);
    case.fleet.down(canary.node.as_ref().unwrap().as_str());
    case.fleet.run(60);
    assert_eq!(case.fleet.serving("web"), "1:v2 2:v1 3:v1");
}

#[test]
fn a_container_that_was_lost_before_an_update_does_not_bring_its_version_back() {
    let mut case = Case::deployed("web v1");
    case.fleet.down(&case.node);
    case.fleet.up("web v2");
    case.wait_for_rollouts();
    case.fleet.scale("web", 0);
    case.fleet.scale("web", 1);
    assert_eq!(case.fleet.serving("web"), "1:v2");
}

#[test]
fn a_stop_during_an_update_keeps_the_previous_version() {
    for settings in ["", "x3", "start-first", "volume data start-first"] {
        for fate in [Fate::Hangs, Fate::Pulls] {
            let mut case = Case::deployed(&format!("web v1 {settings}"));
            let before = case.fleet.serving("web");
            case.begin_update(fate);
            case.fleet.run(30);
            case.stop();
            case.start();
            assert_eq!(case.fleet.serving("web"), before, "{settings} {fate:?}");
        }
    }
}

#[test]
fn up_retries_a_tolerant_update_after_the_old_container_has_moved() {
    let deployed = Case::deployed("web v1 start-first or-else continue");
    let mut case = deployed.with_failed_update(Fate::Crashes).unwrap();
    case.fleet.drain(&case.node);
    case.wait_for_rollouts();
    case.fleet.fates.clear();
    let result = case.result_of(|case| case.fleet.up(&case.file));
    assert_eq!(result, "1:v2 (1 new)");
}

#[test]
fn the_replicas_of_a_dependent_restart_one_after_the_other() {
    let mut case = Case::deployed("db db1\nweb v1 x3 needs db:started+restart");
    let before = case.serving_ids();
    case.fleet.watch();
    case.fleet.up(&case.file.replace("db1", "db2"));
    case.wait_for_rollouts();
    assert_eq!(case.fleet.fewest["web"], 2);
    assert_eq!(case.serving_ids().difference(&before).count(), 3);
}

/// Sets up a case where the first migration has completed and the second is still running.
fn during_a_migration() -> Case {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    fleet.fates.insert("m1".into(), Fate::Completes);
    let file = "migrate m1\nweb v1 needs migrate:completed";
    let mut case = Case::deployed_on(fleet, file);
    case.fleet.up(&file.replace('1', "2"));
    case.fleet.run(60);
    assert_eq!(case.fleet.serving("migrate"), "1:m2");
    case
}

#[test]
fn a_rollback_ends_a_migration_that_hangs() {
    for is_stopped in [false, true] {
        let mut case = during_a_migration();
        if is_stopped {
            case.stop();
            case.start();
        }
        case.fleet.up(&case.file);
        case.wait_for_rollouts();
        assert_eq!(case.fleet.serving("migrate"), "", "{is_stopped}");
        assert_eq!(case.fleet.serving("web"), "1:v1", "{is_stopped}");
    }
}

#[test]
fn a_drained_container_serves_while_its_successor_waits_for_a_migration() {
    let mut case = during_a_migration();
    case.fleet.watch();
    case.fleet.drain(&case.node);
    case.fleet.run(60);
    assert_eq!(case.fleet.fewest["web"], 1);
    case.fleet.fates.insert("m2".into(), Fate::Completes);
    case.wait_for_rollouts();
    assert_eq!(case.fleet.serving("web"), "1:v2");
}

#[test]
fn a_migration_does_not_run_unless_the_update_of_its_dependency_succeeds() {
    for action in ["rollback", "pause"] {
        let mut fleet = Fleet::new("n1");
        fleet.fates.insert("m1".into(), Fate::Completes);
        let file = format!(
            "db d1 monitor 6 or-else {action}
            migrate m1 needs db:started
            web v1 needs migrate:completed"
        );
        let mut case = Case::deployed_on(fleet, &file);
        case.fleet.watch();
        case.fleet.up(&file.replace('1', "2"));
        case.fleet.run(3);
        case.fleet.fates.insert("d2".into(), Fate::Crashes);
        case.wait_for_rollouts();
        assert_eq!(case.fleet.most_alive["migrate"], 0, "{action}");
        assert_eq!(case.fleet.serving("web"), "1:v1", "{action}");
        case.fleet.fates.insert("m2".into(), Fate::Completes);
        case.fleet.up(&file.replace('1', "2").replace("d2", "d3"));
        case.wait_for_rollouts();
        assert_eq!(case.fleet.serving("web"), "1:v2", "{action}");
    }
}

#[test]
fn a_replaced_canary_that_fails_while_stopping_is_not_restarted() {
    let abort: Event = |case| {
        case.command(Command::AbortRollout {
            stack: "shop".into(),
            services: Vec::new(),
            by: String::new(),
        });
    };
    let fix: Event = |case| case.fleet.up("web v3 x3 canary 1 restart always");
    assert_eq!(replace_failing_canary(abort), "1:v1 2:v1 3:v1");
    assert_eq!(replace_failing_canary(fix), "1:v3 2:v1 3:v1");
}

/// Returns the images that serve afterwards.
fn replace_failing_canary(replace: Event) -> String {
    let mut case = Case::deployed("web v1 x3 canary 1 restart always");
    case.fleet.up("web v2 x3 canary 1 restart always");
    case.fleet.run(60);
    let canary = case.serving().remove(0);
    replace(&mut case);
    // Its successor has just proven itself.
    case.fleet.now = case.fleet.now.plus(Duration::from_secs(1));
    let status = Box::new(TaskStatus::new(
        TaskState::Failed,
        case.fleet.now,
        "unhealthy",
    ));
    let stop = Change::Desire(canary.id.clone(), DesiredState::Shutdown, None);
    let end = Change::Observe(canary.id.clone(), status);
    (case.fleet).change(|_| vec![stop, end]);
    case.wait_for_rollouts();
    case.fleet.serving("web")
}

#[test]
fn a_rollback_restarts_the_dependents() {
    let file = "db db1\nweb v1 needs db:started+restart";
    let (_, event) = (EVENTS
        .iter()
        .find(|(name, _)| name.ends_with("its rollback")))
    .unwrap();
    assert_eq!(Case::deployed(file).result_of(*event), "1:v1 (1 new)");
}

#[test]
fn a_dependent_serves_until_its_dependency_has_recovered_from_a_restart() {
    let mut case = Case::deployed("db db1 restart always\nweb v1 needs db:started+restart");
    case.fleet.fates.insert("db1".into(), Fate::Missing);
    let before = case.serving_ids();
    case.restart("db");
    case.fleet.run(60);
    assert_eq!(case.serving_ids(), before, "{}", case.fleet.shown());
    case.fleet.fates.clear();
    assert_eq!(case.result_of(Case::start), "1:v1 (1 new)");
}

#[derive(Clone)]
struct Case {
    fleet: Fleet,
    /// The file of the last deployment.
    file: String,
    /// The node of the first replica.
    node: String,
    /// The runs that served before the event.
    before: BTreeSet<TaskId>,
}

impl Case {
    fn deployed(file: &str) -> Self {
        Self::deployed_on(Fleet::new("n1\nn2\nn3"), file)
    }

    fn deployed_on(mut fleet: Fleet, file: &str) -> Self {
        fleet.up(file);
        fleet.run(60);
        let (file, node) = (file.to_owned(), String::new());
        let mut case = Self {
            fleet,
            file,
            node,
            before: BTreeSet::new(),
        };
        case.node = case.serving()[0].node.as_ref().unwrap().to_string();
        case
    }

    fn previous_file(&self) -> String {
        (self.file.replace(UNPLACEABLE, "web v1")).replace("web v2", "web v1")
    }

    /// Applies a failing update. Returns `None` if the update does not keep all containers.
    fn with_failed_update(mut self, fate: Fate) -> Option<Self> {
        let before = self.serving_ids();
        self.begin_update(fate);
        self.wait_for_rollouts();
        (self.serving_ids() == before).then_some(self)
    }

    fn begin_update(&mut self, fate: Fate) {
        self.fleet.fates.insert("v2".into(), fate);
        self.file = self.file.replace("web v1", "web v2");
        self.fleet.up(&self.file);
    }

    /// `1:v1 2:v1 (1 new)`: the images that serve after the event, and the number of runs that began since.
    fn result_of(mut self, event: Event) -> String {
        self.before = self.serving_ids();
        event(&mut self);
        self.wait_for_rollouts();
        let new = self.serving_ids().difference(&self.before).count();
        let status = status::of(&self.fleet.state, "shop");
        let web = status.services.iter().find(|it| it.name == "web").unwrap();
        // A command would wait for that forever.
        let hangs = ["has not been created yet", "is being replaced"]
            .iter()
            .any(|text| web.reason.contains(text));
        let note = if hangs { &web.reason } else { "" };
        format!("{} ({new} new){note}", self.fleet.serving("web"))
    }

    /// Waits until every update has ended, if only by reaching its deadline, and the containers
    /// have converged.
    fn wait_for_rollouts(&mut self) {
        self.fleet.settle();
        for _ in 0..100 {
            self.fleet.run(120);
            if self.fleet.rollout("web").has_ended() {
                break;
            }
        }
        self.fleet.run(120);
    }

    fn serving(&self) -> Vec<Arc<Task>> {
        let state = &self.fleet.state;
        let service = state.service_named("shop", "web").unwrap();
        let tasks = state.service_tasks(&service.id);
        let mut serving = Vec::from_iter(tasks.filter(|task| slot::is_serving(task)).cloned());
        serving.sort_by_key(|task| task.slot);
        serving
    }

    fn serving_ids(&self) -> BTreeSet<TaskId> {
        self.serving().iter().map(|task| task.id.clone()).collect()
    }

    /// Changes the status of the first replica.
    fn observe(&mut self, change: impl FnOnce(&mut TaskStatus)) {
        let task = self.serving().remove(0);
        let mut status = Box::new(task.status.clone());
        status.at = self.fleet.now;
        change(&mut status);
        (self.fleet).change(|_| vec![Change::Observe(task.id.clone(), status)]);
    }

    fn command(&mut self, command: Command) {
        self.fleet.command(command).unwrap();
        self.fleet.settle();
    }

    fn roll_back(&mut self, services: &[&str]) {
        self.command(rollback_of(services, None));
    }

    fn stop(&mut self) {
        self.command(Command::StopServices {
            stack: "shop".into(),
            services: Vec::new(),
            grace_seconds: None,
        });
    }

    fn start(&mut self) {
        self.command(Command::StartServices {
            stack: "shop".into(),
            services: Vec::new(),
        });
    }

    fn restart(&mut self, service: &str) {
        self.command(Command::RestartServices {
            stack: "shop".into(),
            services: vec![service.into()],
            grace_seconds: None,
            dependents: Dependents::Restart,
        });
    }
}

pub(super) fn unhealthy() -> Health {
    Health {
        status: HealthStatus::Unhealthy,
        failing_streak: 3,
        retries: 3,
        last_probe: None,
        is_paused: false,
        healthy_after: None,
        was_healthy: true,
    }
}
