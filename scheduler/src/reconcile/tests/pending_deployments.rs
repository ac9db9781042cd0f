//! Deployments that wait for their images, with other commands in between.

use wharfie_model::deploy_options::DeployOptions;
use wharfie_model::image::ImagePin;
use wharfie_model::operation::{Failure, Goal, OperationId, Outcome, Stage};
use wharfie_model::pending_deployment::PendingDeployment;

use super::fleet::{Fleet, Leader};
use crate::control_plane::command::{Command, Volumes};
use crate::control_plane::tests::world::stack;
use crate::control_plane::{CommandError, base_of};
use crate::operations::{self, Event};

/// Requests a deployment of some services, or all. Returns its operation, unless it was applied at once.
fn request(
    fleet: &mut Fleet,
    file: &str,
    services: &[&str],
) -> Result<Option<OperationId>, CommandError> {
    fleet.run(1);
    let definition = stack("shop", file);
    let pins = definition.services.iter().map(|(name, spec)| {
        let id = format!("sha256:{}", spec.container.image);
        (name.clone(), ImagePin::new(id, None))
    });
    let options = DeployOptions {
        services: services.iter().map(|name| (*name).to_owned()).collect(),
        pins: pins.collect(),
        ..DeployOptions::default()
    };
    let last = |fleet: &Fleet| fleet.state.operations.iter().map(|row| row.id).max();
    let before = last(fleet);
    let goal = Goal::deploy(PendingDeployment {
        base: base_of(&fleet.state, "shop", fleet.now),
        definition,
        options,
        scope: None,
    });
    fleet.command(Command::StartOperation { goal })?;
    fleet.run(1);
    Ok(last(fleet).filter(|id| Some(*id) != before))
}

fn pending(fleet: &mut Fleet, file: &str, services: &[&str]) -> OperationId {
    request(fleet, file, services).unwrap().unwrap()
}

fn advance(fleet: &mut Fleet, id: OperationId, event: Event) -> Stage {
    fleet
        .command(Command::AdvanceOperation { id, event })
        .unwrap();
    fleet.settle();
    fleet.run(30);
    fleet.state.operation(id).unwrap().stage.clone()
}

fn finish(fleet: &mut Fleet, id: OperationId) -> Stage {
    let (snapshots, warnings) = Default::default();
    advance(
        fleet,
        id,
        Event::Staged {
            snapshots,
            warnings,
        },
    )
}

fn images(fleet: &Fleet) -> String {
    let services = fleet.state.stack_services("shop");
    let mut images = Vec::from_iter(
        services.map(|service| format!("{}={}", service.spec.name, service.spec.container.image)),
    );
    images.sort();
    images.join(" ")
}

/// Returns a cluster whose leader changes with each decision.
fn deployed() -> Fleet {
    let mut fleet = Fleet::new("n1\nn2");
    fleet.leader = Leader::Changes;
    let id = pending(&mut fleet, "web v1\ndb v1", &[]);
    assert_eq!(images(&fleet), "");
    assert_eq!(finish(&mut fleet, id), Stage::Ended(Outcome::Succeeded));
    fleet
}

#[test]
fn a_deployment_changes_nothing_until_its_images_have_arrived() {
    let mut fleet = deployed();
    let id = pending(&mut fleet, "web v2\ndb v1", &[]);
    assert_eq!(images(&fleet), "db=v1 web=v1");
    assert_eq!(finish(&mut fleet, id), Stage::Ended(Outcome::Succeeded));
    assert_eq!(images(&fleet), "db=v1 web=v2");
    // The definition, with its secrets, has left the row.
    assert_eq!(
        fleet.state.operation(id).unwrap().goal.pending_deployment(),
        None
    );
}

#[test]
fn a_deployment_with_nothing_to_prepare_is_applied_at_once() {
    let mut fleet = deployed();
    assert_eq!(request(&mut fleet, "web v1 x2\ndb v1", &[]), Ok(None));
    let mut single = Fleet::new("n1");
    assert_eq!(request(&mut single, "web v1", &[]), Ok(None));
    assert_eq!(images(&single), "web=v1");
}

#[test]
fn a_deployment_is_refused_before_it_is_prepared() {
    let mut fleet = deployed();
    assert!(request(&mut fleet, "web v2", &["nosuch"]).is_err());
    assert_eq!(operations::active(&fleet.state).count(), 0);
}

#[test]
fn a_later_command_supersedes_a_pending_deployment() {
    fn command(fleet: &mut Fleet, command: Command) {
        fleet.command(command).unwrap();
    }
    type Later = fn(&mut Fleet);
    #[rustfmt::skip]
    let commands: [(&str, Later, &str); 4] = [
        ("stop", |fleet| command(fleet, Command::StopServices { stack: "shop".into(), services: vec![], grace_seconds: None }), "db=v1 web=v1"),
        ("down", |fleet| command(fleet, Command::RemoveStack { stack: "shop".into(), services: vec![], volumes: Volumes::Keep, grace_seconds: None }), ""),
        ("up that changes nothing", |fleet| assert_eq!(request(fleet, "web v1\ndb v1", &[]), Ok(None)), "db=v1 web=v1"),
        ("faster up", |fleet| { let id = pending(fleet, "web v3\ndb v1", &[]); finish(fleet, id); }, "db=v1 web=v3"),
    ];
    for (name, later, expected) in commands {
        let mut fleet = deployed();
        let id = pending(&mut fleet, "web v2\ndb v1", &[]);
        later(&mut fleet);
        assert_eq!(
            finish(&mut fleet, id),
            Stage::Ended(Outcome::Superseded),
            "{name}"
        );
        assert_eq!(images(&fleet), expected, "{name}");
    }
}

#[test]
fn deployments_of_different_services_do_not_disturb_each_other() {
    let mut fleet = deployed();
    let web = pending(&mut fleet, "web v2\ndb v1", &["web"]);
    let db = pending(&mut fleet, "web v1\ndb v2", &["db"]);
    let canceled = pending(&mut fleet, "job v1", &[]);
    let (stack, services) = ("shop".to_owned(), vec!["job".to_owned()]);
    fleet
        .command(Command::CancelDeployments { stack, services })
        .unwrap();
    assert_eq!(
        finish(&mut fleet, canceled),
        Stage::Ended(Outcome::Canceled)
    );
    for id in [db, web] {
        assert_eq!(finish(&mut fleet, id), Stage::Ended(Outcome::Succeeded));
    }
    assert_eq!(images(&fleet), "db=v2 web=v2");
}

#[test]
fn a_failed_pull_raises_an_alert_until_the_next_deployment() {
    let titles = |fleet: &Fleet| {
        let alerts = crate::alerts::firing(&fleet.state, fleet.now, |_| None).into_iter();
        Vec::from_iter(alerts.map(|alert| alert.title))
    };
    let mut fleet = deployed();
    let id = pending(&mut fleet, "web v2\ndb v1", &[]);
    let (message, hint) = ("no space left".to_owned(), None);
    advance(&mut fleet, id, Event::Failed(Failure { message, hint }));
    assert_eq!(images(&fleet), "db=v1 web=v1");
    assert_eq!(titles(&fleet), ["The update of stack shop failed"]);
    assert_eq!(request(&mut fleet, "web v1\ndb v1", &[]), Ok(None));
    assert_eq!(titles(&fleet), [""; 0]);
}

#[test]
fn a_stack_has_a_limited_number_of_pending_deployments() {
    let mut fleet = deployed();
    let refused =
        (2..100).position(|version| request(&mut fleet, &format!("web v{version}"), &[]).is_err());
    assert_eq!(refused, Some(16));
}
