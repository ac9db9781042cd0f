//! A volume's settings take effect or are refused, and a restore loses no more than it says.

use std::sync::Arc;
use std::time::Duration;

use wharfie_model::backup::{
    BackupPolicy, BackupStatus, Repository, RepositoryAccess, SnapshotMark,
};
use wharfie_model::cluster::Secret;
use wharfie_model::copies::CopyKind;
use wharfie_model::fencing::NodeLossPolicy;
use wharfie_model::id::NodeId;
use wharfie_model::image::ImagePin;
use wharfie_model::node::Role;
use wharfie_model::operation::Outcome;
use wharfie_model::stack::Stack;
use wharfie_model::task_report::Report;
use wharfie_model::volume::{Volume, VolumeSpec};

use super::fleet::Fleet;
use super::operations::{complete, restore, start};
use crate::backups::{self, before_update, failover};
use crate::control_plane::CommandError;
use crate::control_plane::command::{Command, DeployOptions, Force, Volumes};
use crate::control_plane::tests::world::stack;
use crate::plan::shared_storage;
use crate::reconcile::data::set_aside;
use crate::reconcile::volume_copies;
use crate::state::draft::IdGenerator;
use crate::state::{Change, Draft};
use crate::{alerts, plan, why};

const HOUR: Duration = Duration::from_hours(1);

pub(super) fn with_repository(nodes: &str) -> Fleet {
    let secret = || Secret::new("secret");
    let access = RepositoryAccess {
        location: secret(),
        password: secret(),
        key: None,
        environment: [].into(),
        node: None,
    };
    let repository = Repository {
        id: "id".into(),
        access,
        passphrase: secret(),
        status: BackupStatus::default(),
    };
    let mut fleet = Fleet::new(nodes);
    fleet.change(|_| vec![Change::SetRepository(Some(Arc::new(repository)))]);
    fleet
}

/// Returns a stack whose service `db` mounts the volume `shop_data` at `/data`.
pub(super) fn file(
    name: &str,
    image: &str,
    policy: Option<NodeLossPolicy>,
    settings: fn(&mut VolumeSpec),
) -> Stack {
    let mut file = stack("shop", &format!("db {image} volume data"));
    file.name = name.into();
    file.volumes.values_mut().for_each(settings);
    for spec in file.services.values_mut() {
        Arc::make_mut(&mut spec.container).on_node_loss = policy;
    }
    file
}

pub(super) fn hourly(volume: &mut VolumeSpec) {
    volume.backup = Some(Box::new(BackupPolicy {
        every: HOUR,
        ..BackupPolicy::default()
    }));
}

/// Deploys with an image that has these `VOLUME` instructions.
pub(super) fn up(fleet: &mut Fleet, stack: Stack, volumes: &[&str]) -> Result<(), CommandError> {
    let pin = ImagePin {
        volumes: volumes.iter().map(ToString::to_string).collect(),
        ..ImagePin::new(volumes.concat(), None)
    };
    let pins = [("db".to_owned(), pin)].into();
    let options = DeployOptions {
        pins,
        ..DeployOptions::default()
    };
    fleet.command(Command::Deploy { stack, options })?;
    fleet.settle();
    Ok(())
}

fn down(fleet: &mut Fleet, stack: &str, volumes: Volumes) {
    let (stack, services) = (stack.to_owned(), Vec::new());
    let command = Command::RemoveStack {
        stack,
        services,
        volumes,
        grace_seconds: None,
    };
    fleet.command(command).unwrap();
    fleet.settle();
}

fn volume(fleet: &Fleet) -> &Volume {
    &fleet.state.volumes["shop_data"]
}

fn change_volume(fleet: &mut Fleet, change: impl FnOnce(&mut Volume)) {
    let mut volume = volume(fleet).clone();
    change(&mut volume);
    fleet.change(|_| vec![Change::SetVolume(Arc::new(volume))]);
}

/// Returns a fleet whose service has `on_node_loss: restore`, and a snapshot from just now.
fn restorable() -> Fleet {
    let mut fleet = with_repository("n1\nn2");
    up(
        &mut fleet,
        file("shop", "v1", Some(NodeLossPolicy::Restore), hourly),
        &[],
    )
    .unwrap();
    let latest = Some(SnapshotMark {
        id: "1".into(),
        at: fleet.now,
    });
    change_volume(&mut fleet, |it| {
        it.backups = Some(BackupStatus {
            latest,
            ..it.backup_status()
        })
    });
    fleet
}

#[test]
fn data_in_a_volume_of_the_image_is_reported() {
    for (volumes, is_refused, warnings) in [
        ("/data/", false, 0),
        ("data/pg", true, 1),
        // Nothing tells this from a mount at a misspelled path.
        ("/logs", true, 1),
    ] {
        let mut fleet = with_repository("n1");
        let result = up(
            &mut fleet,
            file("shop", "v1", Some(NodeLossPolicy::Restore), hourly),
            &[volumes],
        );
        assert_eq!(
            result.is_err_and(|it| it.to_string().contains("VOLUME")),
            is_refused,
            "{volumes}"
        );
        up(&mut fleet, file("shop", "v1", None, hourly), &[volumes]).unwrap();
        assert_eq!(backups::warnings(&fleet.state, fleet.now).len(), warnings);
        assert_eq!(
            why::of(&fleet.state, "shop", "db").unwrap().warnings.len(),
            warnings
        );
    }
}

#[test]
fn a_renamed_project_takes_over_a_volume_once_its_owner_is_down() {
    let with_snapshots =
        |name, image| file(name, image, None, |it| it.snapshot_before_update = true);
    let mut fleet = Fleet::new("n1");
    up(&mut fleet, with_snapshots("old", "v1"), &[]).unwrap();
    let refusal = up(&mut fleet, with_snapshots("new", "v1"), &[]).unwrap_err();
    assert!(
        refusal.to_string().contains("belong to stack old"),
        "{refusal}"
    );
    down(&mut fleet, "old", Volumes::Keep);
    up(&mut fleet, with_snapshots("new", "v1"), &[]).unwrap();
    change_volume(&mut fleet, |volume| volume.copies.confirm());
    let (update, options) = (with_snapshots("new", "v2"), DeployOptions::default());
    assert_eq!(
        before_update::due(&fleet.state, &update, &options).unwrap(),
        ["shop_data"]
    );
    let plan = plan::deployment(&fleet.state, update, options, fleet.now).unwrap();
    assert!(
        plan.resources.iter().any(|it| it.kind == "snapshot"),
        "{plan:?}"
    );
}

#[test]
fn an_external_volume_has_backups_while_a_stack_asks_for_them() {
    let mut fleet = with_repository("n1");
    let spec = VolumeSpec {
        name: "shop_data".into(),
        ..VolumeSpec::default()
    };
    fleet.command(Command::CreateVolume { spec }).unwrap();
    let plain = |name| file(name, "v1", None, |it| it.external = true);
    let backed_up = file("shop", "v1", Some(NodeLossPolicy::Restore), |it| {
        hourly(it);
        it.external = true;
    });
    up(&mut fleet, backed_up, &[]).unwrap();
    up(&mut fleet, plain("other"), &[]).unwrap();
    assert!(volume(&fleet).spec.backup.is_some() && volume(&fleet).stack.is_none());
    up(&mut fleet, plain("shop"), &[]).unwrap();
    assert_eq!(volume(&fleet).spec.backup, None);
}

#[test]
fn an_automatic_restore_does_not_take_a_snapshot_that_was_late() {
    for (age, is_allowed) in [(HOUR * 2, true), (HOUR * 3, false)] {
        let mut fleet = restorable();
        let (taken, node) = (fleet.now, volume(&fleet).node().cloned().unwrap());
        fleet.node("n2", |it| it.role = Role::Manager);
        fleet.now = taken.plus(age);
        let plan = plan::without_node(&fleet.state, "shop", node.as_str(), fleet.now).unwrap();
        assert_eq!(
            plan.warnings.concat().contains("at most 2h"),
            !is_allowed,
            "{plan:?}"
        );
        fleet.down(node.as_str());
        // Nothing is written while the node is down.
        fleet.wait(100_000);
        assert_eq!(
            failover::check_age(&fleet.state, "shop_data", taken).is_ok(),
            is_allowed
        );
    }
}

#[test]
fn only_a_node_that_is_down_is_to_be_fenced() {
    let (mut fleet, volumes) = (restorable(), ["shop_data".to_owned()]);
    let refusal = |fleet: &Fleet| format!("{:?}", failover::check_fenced(&fleet.state, &volumes));
    assert!(refusal(&fleet).contains("has become available"));
    let node = volume(&fleet).node().cloned().unwrap();
    fleet.down(node.as_str());
    assert!(refusal(&fleet).contains("wharfie node fence"));
}

#[test]
fn a_restore_is_reported_until_the_former_data_is_removed() {
    let urgent = |fleet: &Fleet| {
        let mut all = alerts::firing(&fleet.state, fleet.now, |_| None);
        all.retain(|it| it.is_urgent);
        Vec::from_iter(all.into_iter().map(|it| it.key))
    };
    let mut fleet = restorable();
    let node = volume(&fleet).node().unwrap().to_string();
    fleet.down(&node);
    fleet.command(Command::FenceNode { node }).unwrap();
    assert!(urgent(&fleet).is_empty());
    let mut ids = IdGenerator::new([1; 32]);
    let mut draft = Draft::new(&fleet.state, &mut ids, fleet.now);
    failover::set_aside(&mut draft, &["shop_data".to_owned()]).unwrap();
    fleet.change(|_| draft.into_changes());
    let aside = urgent(&fleet).concat().replace("restore/", "");
    let warnings = why::of(&fleet.state, "shop", "db").unwrap().warnings;
    assert!(
        warnings.concat().contains(&format!("volume rm {aside}")),
        "{warnings:?}"
    );
    assert!(!set_aside::is_total_loss(&fleet.state, volume(&fleet)));
    fleet.change(|_| vec![Change::RemoveVolume(aside)]);
    assert!(urgent(&fleet).is_empty());

    // Without a former copy, time ends the report.
    let mut draft = Draft::new(&fleet.state, &mut ids, fleet.now);
    volume_copies::finish(&mut draft, volume(&fleet), None);
    fleet.change(|_| draft.into_changes());
    assert_eq!(urgent(&fleet), ["restore/shop_data"]);
    fleet.now = fleet.now.plus(HOUR * 24);
    assert!(urgent(&fleet).is_empty());
}

fn has_volume(fleet: &mut Fleet, node: &str, name: &str) {
    let spec = VolumeSpec {
        name: name.into(),
        ..VolumeSpec::default()
    };
    let report = Report {
        volumes: Some(vec![spec]),
        ..Report::default()
    };
    fleet.report(node, &report);
    fleet.settle();
}

fn adopt(fleet: &mut Fleet, name: &str, node: &str) -> Result<(), String> {
    let (name, node) = (name.to_owned(), NodeId::new(node));
    fleet
        .command(Command::AdoptData { name, node })
        .map_err(|error| error.to_string())?;
    fleet.settle();
    Ok(())
}

/// Restores the volume on `n2`, lets `n1` return, and stops the service. Returns the name of the data on `n1`.
fn failed_over() -> (Fleet, String) {
    let mut fleet = restorable();
    fleet.down("n1");
    fleet
        .command(Command::FenceNode { node: "n1".into() })
        .unwrap();
    let id = start(&mut fleet, restore("n1", "n2")).unwrap();
    assert!(failover::due(&fleet.state).is_empty());
    assert_eq!(complete(&mut fleet, id), Outcome::Succeeded);
    let aside = fleet
        .state
        .volumes
        .keys()
        .find(|name| *name != "shop_data")
        .unwrap()
        .clone();
    assert!(
        adopt(&mut fleet, "shop_data", "n1")
            .unwrap_err()
            .contains("has not reported")
    );
    fleet.back("n1");
    has_volume(&mut fleet, "n1", &aside);
    assert!(
        adopt(&mut fleet, "shop_data", "n1")
            .unwrap_err()
            .contains("stop them first")
    );
    let (stack, services) = ("shop".to_owned(), vec!["db".to_owned()]);
    fleet
        .command(Command::StopServices {
            stack,
            services,
            grace_seconds: None,
        })
        .unwrap();
    fleet.settle();
    (fleet, aside)
}

#[test]
fn data_that_was_set_aside_is_adopted_under_either_name() {
    for uses_its_own_name in [false, true] {
        let (mut fleet, aside) = failed_over();
        let name = if uses_its_own_name {
            &aside
        } else {
            "shop_data"
        };
        adopt(&mut fleet, name, "n1").unwrap();
        assert!(!fleet.state.volumes.contains_key(&aside));
        // A report from before the rename changes nothing.
        has_volume(&mut fleet, "n1", &aside);
        assert_eq!(volume(&fleet).spec.set_aside_from.as_ref(), Some(&aside));
        has_volume(&mut fleet, "n1", "shop_data");
        assert_eq!(volume(&fleet).spec.set_aside_from, None);
        let kinds = Vec::from_iter(volume(&fleet).copies.iter().map(|(_, kind)| kind));
        assert_eq!(kinds, [CopyKind::Primary, CopyKind::Former]);
        let users = volume_copies::users(&fleet.state, "shop_data");
        assert_eq!(users.last().unwrap().node, Some(NodeId::new("n1")));
    }
}

#[test]
fn data_that_vanishes_before_it_is_taken_back_is_lost_and_the_restored_copy_stays() {
    for is_node_removed in [false, true] {
        let (mut fleet, _) = failed_over();
        adopt(&mut fleet, "shop_data", "n1").unwrap();
        if is_node_removed {
            let (node, force) = ("n1".to_owned(), Force::Yes);
            fleet.command(Command::RemoveNode { node, force }).unwrap();
        } else {
            has_volume(&mut fleet, "n1", "other");
        }
        assert_eq!(volume(&fleet).copies.lost_on(), Some("n1"));
        adopt(&mut fleet, "shop_data", "n2").unwrap();
    }
}

#[test]
fn a_plan_promises_no_node_that_lacks_the_shared_storage() {
    let mut fleet = Fleet::new("n1\nn2\nn3");
    let shared = file("shop", "v1", Some(NodeLossPolicy::Replace), |it| {
        it.shared = true;
        it.driver_opts = [("o", "bind"), ("device", "/mnt/data")]
            .map(|(key, value)| (key.into(), value.into()))
            .into();
    });
    up(&mut fleet, shared, &[]).unwrap();
    fleet.node("n2", |it| it.role = Role::Manager);
    for (lacking, expected) in [
        (&["n2"][..], Some("n3")),
        (&["n3"], Some("n2")),
        (&["n2", "n3"], None),
    ] {
        let mut plan = plan::without_node(&fleet.state, "shop", "n1", fleet.now).unwrap();
        let paths = shared_storage::paths(&fleet.state, &plan);
        let problems = |node: &&str| {
            (
                NodeId::new(*node),
                paths
                    .iter()
                    .map(|it| (it.clone(), "local".into()))
                    .collect(),
            )
        };
        shared_storage::correct(
            &fleet.state,
            &mut plan,
            &NodeId::new("n1"),
            &lacking.iter().map(problems).collect(),
        );
        assert_eq!(plan.services[0].placements[0].node.as_deref(), expected);
        assert_eq!(
            plan.services[0].containers_after,
            usize::from(expected.is_some())
        );
    }
}
