//! Canaries that get a share of the requests.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::assignment::Assignment;
use wharfie_model::deployment::DeploymentOutcome;
use wharfie_model::http_route::BackendProtocol;
use wharfie_model::id::NodeId;
use wharfie_model::load::{LoadReport, RequestCounts, ServiceLoad};
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::task::StopRequest;
use wharfie_model::task_report::Report;

use super::fleet::{Fleet, Leader};
use crate::assignment::AssignmentInputs;
use crate::control_plane::command::{
    Command, DeployOptions, Recreate, RunningContainers, Start, Volumes,
};
use crate::control_plane::tests::world::{World, node, stack};
use crate::control_plane::{CommandError, Input, history};
use crate::reconcile::slot;
use crate::state::load::trend::Reading;
use crate::status;

const STEPS: &str = "x3 port 8080 canary 1 traffic 10%,50% promoted-after 60";

/// Returns what an ingress reports after `requests`, if the versions have these percentages of errors.
pub(super) fn load(assignment: &Assignment, requests: u64, errors: [u64; 2]) -> LoadReport {
    let counts = |total: u64, percent: u64| {
        let mut counts = RequestCounts::default();
        (0..total).for_each(|_| counts.count(Duration::from_millis(3)));
        counts.errors = total * percent / 100;
        counts
    };
    let mut report = LoadReport::default();
    for route in &assignment.http.routes {
        let Some(measured) = &route.measured else {
            continue;
        };
        let (mut load, mut rest) = (ServiceLoad::default(), requests);
        if let Some(canary) = route.canary.as_ref().filter(|it| it.share.0 > 0) {
            let share = requests * u64::from(canary.share.0) / 10_000;
            load.requests
                .push((canary.version, counts(share, errors[0])));
            rest -= share;
        }
        load.requests
            .push((measured.version, counts(rest, errors[1])));
        report.services.insert(measured.service.clone(), load);
    }
    report
}

impl Fleet {
    /// Reports requests from `n1`, without a decision. `errors` has the canary's percentage first.
    pub(super) fn request(&mut self, requests: u64, errors: [u64; 2]) {
        self.now = self.now.plus(Duration::from_millis(250));
        let mut report = load(&assignment(self), requests, errors);
        report.sequence = self.now.as_nanos();
        Arc::make_mut(&mut self.load).record(
            &self.state,
            &NodeId::new("n1"),
            report,
            self.now,
            Reading::of,
        );
    }
}

fn assignment(fleet: &Fleet) -> Assignment {
    AssignmentInputs::read(&fleet.state).assignment(&NodeId::new("n1"), 0)
}

/// Returns a fleet whose canary `v2` serves.
fn updating(settings: &str) -> Fleet {
    let mut fleet = Fleet::new("n1");
    for version in ["v1", "v2"] {
        fleet.up(&format!("web {version} {settings}"));
        fleet.run(10);
    }
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Canary);
    fleet
}

fn serve(fleet: &mut Fleet, seconds: u64, rate: u64, errors: [u64; 2]) {
    for _ in 0..seconds {
        fleet.request(rate, errors);
        fleet.now = fleet.now.plus(Duration::from_millis(750));
        fleet.settle();
    }
}

/// Checks the images behind the domain, its canaries, the published port and the service's address.
#[track_caller]
fn check(fleet: &Fleet, expected: &str) {
    let images = |addresses: Vec<IpAddr>| {
        let tasks = fleet.state.tasks.values();
        let tasks = tasks.filter(|it| {
            it.attachments
                .iter()
                .any(|it| addresses.contains(&it.address))
        });
        let mut images: Vec<String> = tasks.map(|task| fleet.image(task)).collect();
        images.sort();
        images.dedup();
        images.join("+")
    };
    let assignment = assignment(fleet);
    let route = &assignment.http.routes[0];
    let canary = route.canary.clone().unwrap_or_default();
    let stable = route
        .backends
        .iter()
        .filter(|it| !canary.backends.contains(it));
    let mut text = images(stable.map(|it| it.ip()).collect());
    if route.canary.is_some() {
        let canaries = images(canary.backends.iter().map(|it| it.ip()).collect());
        text += &format!(" and {} {canaries}", canary.share);
    }
    let addresses = &assignment.networks[0].virtual_addresses;
    let address = addresses.iter().find(|it| !it.is_single).unwrap();
    let port = images(assignment.published[0].backends.clone());
    text += &format!(
        ", port {port}, address {}",
        images(address.backends.clone())
    );
    assert_eq!(text, expected, "{}", fleet.details());
}

#[track_caller]
fn check_status(fleet: &Fleet, expected: &str) {
    let stack = status::of(&fleet.state, "shop");
    let text = &stack.services[0].rollout.as_ref().unwrap().text;
    assert!(text.contains(expected), "{text}");
}

fn rollout(fleet: &mut Fleet, verb: &str) {
    let (stack, services, by) = ("shop".to_owned(), Vec::new(), String::new());
    let command = match verb {
        "pause" => Command::PauseRollout { stack, services },
        "resume" => Command::ResumeRollout { stack, services },
        "promote" => Command::PromoteRollout { stack, services },
        _ => Command::AbortRollout {
            stack,
            services,
            by,
        },
    };
    fleet.command(command).unwrap();
    fleet.decide();
}

fn promotions(fleet: &Fleet) -> String {
    let last = history::deployments(&fleet.state, "shop").last();
    last.unwrap().promotions.concat()
}

#[test]
fn a_good_canary_is_promoted_step_by_step_under_any_leader() {
    for leader in [Leader::Stays, Leader::Changes] {
        let mut fleet = updating(STEPS);
        fleet.leader = leader;
        serve(&mut fleet, 40, 200, [5, 5]);
        check(&fleet, "v1 and 10% v2, port v1, address v1");
        check_status(&fleet, "10% of the requests, 50% in ");
        // The counts outlive the reports.
        fleet.load = Arc::default();
        fleet.run(20);
        check(&fleet, "v1 and 50% v2, port v1, address v1");
        serve(&mut fleet, 70, 200, [0, 0]);
        check(&fleet, "v2, port v2, address v2");
        assert!(fleet.rollout("web").has_succeeded());
        assert!(promotions(&fleet).contains("automatically at 50% of the requests (new version: "));
        assert_eq!(assignment(&fleet).http.routes[0].measured, None);
    }
}

#[test]
fn the_decision_that_finds_a_bad_canary_takes_its_requests_away() {
    for settings in ["", "start-first", "or-else continue", "monitor 1"] {
        let mut fleet = updating(&format!("{STEPS} {settings}"));
        fleet.request(80, [100, 0]);
        fleet.decide();
        check(&fleet, "v1, port v1, address v1");
        fleet.settle();
        fleet.run(60);
        check_status(
            &fleet,
            "rolled back: the canary's error rate is above 1% (new version: 8 requests, 100% errors, p95 under 5ms; previous version: 72 requests, 0% errors",
        );
        // The next version is judged by its own requests.
        fleet.up(&format!("web v3 {STEPS} {settings}"));
        fleet.run(10);
        check(&fleet, "v1 and 10% v3, port v1, address v1");
        check_status(
            &fleet,
            "if it gets 300 more requests (new version: 0 requests",
        );
    }
}

#[test]
fn a_bad_canary_is_kept_without_a_share_if_the_file_asks_for_a_pause() {
    let mut fleet = updating(&format!("{STEPS} or-else pause"));
    serve(&mut fleet, 1, 200, [100, 0]);
    check_status(&fleet, "update failed: the canary's error rate");
    check(&fleet, "v1 and 0% v2, port v1, address v1");
    rollout(&mut fleet, "resume");
    fleet.run(10);
    check(&fleet, "v1 and 10% v2, port v1, address v1");
}

#[test]
fn errors_while_only_the_canary_serves_are_not_held_against_it() {
    let mut fleet = updating(STEPS);
    serve(&mut fleet, 10, 200, [0, 0]);
    let version = fleet.state.service_named("shop", "web").unwrap().version;
    let mut report = load(&assignment(&fleet), 2000, [100, 100]);
    for service in report.services.values_mut() {
        service.requests.retain(|(it, _)| *it == version);
    }
    fleet.now = fleet.now.plus(Duration::from_millis(250));
    report.sequence = fleet.now.as_nanos();
    let history = Arc::make_mut(&mut fleet.load);
    assert!(history.record(
        &fleet.state,
        &NodeId::new("n1"),
        report,
        fleet.now,
        Reading::of
    ));
    fleet.settle();
    assert_eq!(fleet.rollout("web").phase, RolloutPhase::Canary);
}

#[test]
fn time_alone_promotes_nothing() {
    let mut fleet = updating(STEPS);
    serve(&mut fleet, 5, 100, [0, 0]);
    fleet.run(3600);
    check(&fleet, "v1 and 10% v2, port v1, address v1");
    check_status(&fleet, "no verdict yet: needs 250 more requests");
    serve(&mut fleet, 1, 2500, [0, 0]);
    check(&fleet, "v1 and 50% v2, port v1, address v1");
}

#[test]
fn a_user_moves_through_the_steps() {
    let mut fleet = updating("x3 port 8080 canary 1 traffic 0%,10%");
    fleet.run(3600);
    check(&fleet, "v1 and 0% v2, port v1, address v1");
    rollout(&mut fleet, "promote");
    check(&fleet, "v1 and 10% v2, port v1, address v1");
    rollout(&mut fleet, "pause");
    check(&fleet, "v1 and 0% v2, port v1, address v1");
    rollout(&mut fleet, "resume");
    check(&fleet, "v1 and 10% v2, port v1, address v1");

    let mut aborted = fleet.clone();
    rollout(&mut aborted, "abort");
    check(&aborted, "v1, port v1, address v1");

    rollout(&mut fleet, "promote");
    fleet.settle();
    fleet.run(60);
    check(&fleet, "v2, port v2, address v2");
    assert!(promotions(&fleet).contains("by a user at 10%"));
}

#[test]
fn a_superseded_canary_gets_no_more_requests() {
    for (next, expected) in [("v1", "v1"), ("v3", "v1 and 10% v3")] {
        let mut fleet = updating(STEPS);
        rollout(&mut fleet, "promote");
        fleet.deploy(&format!("web {next} {STEPS}"), DeployOptions::default());
        check(&fleet, "v1, port v1, address v1");
        fleet.settle();
        fleet.run(10);
        check(&fleet, &format!("{expected}, port v1, address v1"));
    }
}

#[test]
fn the_canaries_are_never_all_that_a_service_has() {
    let mut fleet = updating(STEPS);
    fleet.scale("web", 5);
    check(&fleet, "v1 and 10% v2, port v1, address v1");
    rollout(&mut fleet, "pause");
    for version in ["v2", "v3"] {
        let stack = stack("shop", &format!("web {version} {STEPS} x1"));
        let options = DeployOptions::default();
        let result = fleet.command(Command::Deploy { stack, options });
        assert!(
            matches!(result, Err(CommandError::NoBaseline { .. })),
            "{result:?}"
        );
    }
}

#[test]
fn scale_applies_no_other_setting_of_the_file() {
    let mut fleet = updating(STEPS);
    let spec = |fleet: &Fleet| {
        fleet
            .state
            .service_named("shop", "web")
            .unwrap()
            .spec
            .clone()
    };
    let (before, stack) = (spec(&fleet), stack("shop", "web v3 x3"));
    let options = DeployOptions {
        services: vec!["web".to_owned()],
        recreate: Recreate::Never,
        scale: [("web".to_owned(), 4)].into(),
        ..DeployOptions::default()
    };
    fleet.command(Command::Deploy { stack, options }).unwrap();
    let after = spec(&fleet);
    assert_eq!(
        (&after.routes, &after.policy),
        (&before.routes, &before.policy)
    );
    assert_ne!(after.mode, before.mode);
}

#[test]
fn requests_are_not_split_between_two_protocols() {
    let mut stack = stack("shop", &format!("web v3 {STEPS}"));
    stack.services.get_mut("web").unwrap().routes[0].protocol = BackendProtocol::H2c;
    let options = DeployOptions::default();
    let result = updating(STEPS).command(Command::Deploy { stack, options });
    let is_refused = matches!(result, Err(CommandError::CanaryProtocol { .. }));
    assert!(is_refused, "{result:?}");
}

#[test]
fn load_reports_are_counted_once_and_written_rarely() {
    let mut world = World::new();
    for version in ["v1", "v2"] {
        world.up(&format!("web {version} {STEPS}")).unwrap();
        world.finish_update();
    }
    let send = |world: &mut World, node: NodeId, sequence: u64, requests: u64| {
        let mut load = load(&world.assignment, requests, [0, 0]);
        load.sequence = sequence;
        let report = Report {
            load: Some(load),
            ..Report::default()
        };
        world.now = world.now.plus(Duration::from_millis(100));
        world.input(Input::Report { node, report });
    };
    let entries = world.log.len();
    for sequence in 1..=20 {
        send(&mut world, node(), sequence, 0);
    }
    assert_eq!(world.log.len(), entries);
    for sequence in 21..=60 {
        let requests = if sequence <= 40 { 100 } else { 0 };
        send(&mut world, node(), sequence, requests);
        send(&mut world, node(), sequence, requests);
        send(&mut world, NodeId::new("unknown"), sequence, requests);
    }
    assert!(
        world.log.len() - entries <= 5,
        "{}",
        world.log.len() - entries
    );
    let service = world.plane.state().service_named("shop", "web").unwrap();
    let analysis = service.analysis().unwrap();
    assert_eq!(
        (analysis.canary.total, analysis.baseline.total),
        (200, 1800)
    );
}

fn start(fleet: &mut Fleet) {
    let (stack, services) = ("shop".to_owned(), Vec::new());
    (fleet.command(Command::StartServices { stack, services })).unwrap();
}

/// Stops or removes each container of `v1`.
fn end_baseline(fleet: &mut Fleet, removes: bool) {
    let old =
        (fleet.state.tasks.values()).filter(|it| slot::is_serving(it) && fleet.image(it) == "v1");
    for container in Vec::from_iter(old.map(|it| it.container.clone())) {
        let command = if removes {
            Command::RemoveContainer {
                container,
                running: RunningContainers::Kill,
                volumes: Volumes::Keep,
            }
        } else {
            Command::StopContainer {
                container,
                request: StopRequest::default(),
            }
        };
        fleet.command(command).unwrap();
    }
    fleet.settle();
    fleet.run(10);
}

#[test]
fn losing_the_previous_version_promotes_no_canary() {
    for (removes, starts) in [(false, true), (false, false), (true, false)] {
        let mut fleet = updating(STEPS);
        end_baseline(&mut fleet, removes);
        assert_eq!(fleet.rollout("web").phase, RolloutPhase::Canary);
        if starts {
            start(&mut fleet);
        } else {
            fleet.up(&format!("web v2 {STEPS}"));
        }
        fleet.settle();
        fleet.run(10);
        check(&fleet, "v1 and 10% v2, port v1, address v1");
    }
}

#[test]
fn a_container_that_was_stopped_during_the_promotion_starts_again() {
    let mut fleet = updating(STEPS);
    end_baseline(&mut fleet, false);
    rollout(&mut fleet, "promote");
    rollout(&mut fleet, "promote");
    fleet.settle();
    fleet.run(10);
    start(&mut fleet);
    fleet.settle();
    fleet.run(30);
    assert_eq!(
        fleet.serving("web"),
        "1:v2 2:v2 3:v2",
        "{}",
        fleet.details()
    );
}

#[test]
fn the_canary_of_a_stopped_service_gets_only_its_share() {
    let mut fleet = Fleet::new("n1");
    fleet.up(&format!("web v1 {STEPS}"));
    fleet.run(10);
    end_baseline(&mut fleet, false);
    fleet.up(&format!("web v2 {STEPS}"));
    fleet.run(10);
    check(&fleet, "v1 and 10% v2, port v1, address v1");
}

#[test]
fn create_does_not_bypass_the_canary() {
    let mut fleet = Fleet::new("n1");
    let create = |fleet: &mut Fleet, version: &str| {
        let stack = stack("shop", &format!("web {version} {STEPS}"));
        let options = DeployOptions {
            start: Start::Later,
            ..DeployOptions::default()
        };
        fleet.command(Command::Deploy { stack, options })
    };
    for version in ["v0", "v1"] {
        create(&mut fleet, version).unwrap();
        fleet.settle();
    }
    start(&mut fleet);
    fleet.settle();
    fleet.run(10);
    let refused = create(&mut fleet, "v2");
    assert!(matches!(refused, Err(CommandError::CanaryBypassed { .. })));
    end_baseline(&mut fleet, true);
    create(&mut fleet, "v2").unwrap();
}

#[test]
fn create_fills_the_slots_beside_a_canary_with_the_previous_version() {
    for removes_canary in [false, true] {
        let mut fleet = updating(STEPS);
        if removes_canary {
            let container = fleet.task("v2").container.clone();
            let (running, volumes) = (RunningContainers::Kill, Volumes::Keep);
            (fleet.command(Command::RemoveContainer {
                container,
                running,
                volumes,
            }))
            .unwrap();
        }
        end_baseline(&mut fleet, true);
        let options = DeployOptions {
            start: Start::Later,
            ..DeployOptions::default()
        };
        fleet.deploy(&format!("web v2 {STEPS}"), options);
        fleet.settle();
        start(&mut fleet);
        fleet.settle();
        fleet.run(20);
        check(&fleet, "v1 and 10% v2, port v1, address v1");
        assert_eq!(fleet.serving("web"), "1:v2 2:v1 3:v1");
    }
}

#[test]
fn an_aborted_canary_is_not_recorded_as_completed() {
    let mut fleet = updating(STEPS);
    end_baseline(&mut fleet, true);
    rollout(&mut fleet, "abort");
    let aborted = history::deployments(&fleet.state, "shop").nth(1).unwrap();
    assert_eq!(
        aborted.outcome,
        DeploymentOutcome::Superseded(aborted.number + 1)
    );
}
