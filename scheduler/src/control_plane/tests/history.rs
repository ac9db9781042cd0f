//! Deployment history and rollbacks.

use std::time::Duration;

use wharfie_model::deployment::{DeploymentCause, DeploymentOutcome};
use wharfie_model::image::ImagePin;
use wharfie_model::task::HealthStatus;

use super::world::{Fate, World, rollback_of};
use crate::control_plane::command::{
    Command, DeployOptions, Orphans, RunningContainers, Start, Volumes,
};
use crate::control_plane::history::{deployments, has_rejected};
use crate::control_plane::{CommandError, Reply, base_of};
use crate::reconcile::rollout::exited;
use crate::status::MAX_RESTARTS;

fn back(world: &mut World, services: &[&str], to: Option<u64>) -> Result<Reply, CommandError> {
    let command = rollback_of(services, to);
    let reply = world.command(command)?;
    world.finish_update();
    Ok(reply)
}

/// `1 web db: Completed`
fn shown(world: &World) -> Vec<String> {
    let state = world.plane.state();
    deployments(state, "shop")
        .map(|deployment| {
            let changed = deployment.changed.join(" ");
            format!("{} {changed}: {:?}", deployment.number, deployment.outcome)
        })
        .collect()
}

fn images(world: &World) -> String {
    let state = world.plane.state();
    let services = state
        .stack_services("shop")
        .filter(|service| service.removal.is_none());
    let images =
        services.map(|service| format!("{}={}", service.spec.name, service.spec.container.image));
    images.collect::<Vec<_>>().join(" ")
}

#[test]
fn returns_to_any_remembered_deployment() {
    let mut world = World::new();
    for text in [
        "web v1\ndb v1",
        "web v2\ndb v1\njob v1",
        "web v3\ndb v2\njob v1",
    ] {
        world.up(text).unwrap();
        world.finish_update();
    }
    // A deployment that changes nothing is not recorded.
    world.up("web v3\ndb v2\njob v1").unwrap();
    assert_eq!(
        shown(&world),
        [
            "1 db web: Completed",
            "2 job web: Completed",
            "3 db web: Completed"
        ]
    );
    back(&mut world, &[], None).unwrap();
    assert_eq!(images(&world), "db=v1 job=v1 web=v2");
    back(&mut world, &["web"], Some(3)).unwrap();
    assert_eq!(images(&world), "db=v1 job=v1 web=v3");
    // A service that was added later is removed.
    back(&mut world, &[], Some(1)).unwrap();
    assert_eq!(images(&world), "db=v1 web=v1");
    let state = world.plane.state();
    let last = deployments(state, "shop").last().unwrap();
    assert_eq!((last.number, last.by.as_str()), (6, "ann@n1"));
    assert_eq!(last.cause, DeploymentCause::RollBack(Some(1)));
    let unknown = back(&mut world, &[], Some(99));
    assert!(matches!(
        unknown,
        Err(CommandError::UnknownDeployment { .. })
    ));
}

#[test]
fn remembers_ten_deployments_and_none_after_down() {
    let mut world = World::new();
    for number in 1..=12 {
        world.up(&format!("web v{number}")).unwrap();
        world.finish_update();
    }
    let shown = shown(&world);
    assert_eq!(shown.len(), 10);
    assert_eq!(shown[0], "3 web: Completed");
    world.down(super::super::command::Volumes::Keep);
    world.settle();
    assert_eq!(world.plane.state().deployments.len(), 0);
}

/// Deploys each image, with its name as its ID.
fn deploy_images(world: &mut World, images: impl IntoIterator<Item = String>) {
    for image in images {
        let options = DeployOptions {
            pins: [("web".into(), ImagePin::new(image.clone(), None))].into(),
            ..DeployOptions::default()
        };
        world.up_with(&format!("web {image}"), options).unwrap();
        world.finish_update();
    }
}

#[test]
fn the_image_of_every_remembered_deployment_is_needed() {
    let mut world = World::new();
    deploy_images(&mut world, (1..=12).map(|commit| format!("app:{commit}")));
    let needs = crate::images::needs(world.plane.state());
    let is_needed = |commit: &u32| needs.digests.contains(&format!("app:{commit}"));
    assert!((1..=12).filter(is_needed).eq(3..=12), "{needs:?}");
}

#[test]
fn an_image_is_retired_when_later_ones_of_its_repository_push_it_out_of_the_history() {
    let mut world = World::new();
    deploy_images(&mut world, ["other:1", "app:again"].map(str::to_owned));
    deploy_images(
        &mut world,
        (1..=11).map(|commit| {
            if commit == 5 {
                "app:again".to_owned()
            } else {
                format!("app:{commit}")
            }
        }),
    );
    let retired = |world: &World| {
        let retired = crate::images::needs(world.plane.state()).retired;
        Vec::from_iter(retired.into_iter().map(|image| image.name)).join(" ")
    };
    assert_eq!(retired(&world), "app:1");
    deploy_images(&mut world, ["app:12".to_owned()]);
    assert_eq!(retired(&world), "app:1 app:2");
    world.down(Volumes::Keep);
    world.settle();
    assert_eq!(retired(&world), "");
}

#[test]
fn scaling_does_not_push_releases_out_of_the_history() {
    let mut world = World::new();
    let scalings = (2..30).map(|replicas| format!("web v2 x{}", replicas % 3 + 2));
    for text in ["web v1".into(), "web v2".into()]
        .into_iter()
        .chain(scalings)
    {
        world.up(&text).unwrap();
        world.finish_update();
    }
    assert_eq!(shown(&world).len(), 12);
    back(&mut world, &[], None).unwrap();
    assert_eq!(images(&world), "web=v1");
}

#[test]
fn a_rollback_reports_that_an_automatic_one_has_done_its_work() {
    let mut world = World::new();
    world.fate("bad", Fate::Exit(7));
    for version in ["v1", "v2", "bad"] {
        world
            .up(&format!("web {version} monitor 1 or-else rollback"))
            .unwrap();
        world.finish_update();
    }
    for (deployment, has_changed) in [(2, false), (1, true)] {
        let expected = Reply::RolledBack {
            deployment,
            has_changed,
        };
        assert_eq!(back(&mut world, &[], None).unwrap(), expected);
    }
}

#[test]
fn a_superseded_deployment_is_not_completed() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    world.up("web v2").unwrap();
    world.up("web v3").unwrap();
    let state = world.plane.state();
    let second = deployments(state, "shop").nth(1).unwrap();
    assert_eq!(second.outcome, DeploymentOutcome::Superseded(3));
}

#[test]
fn a_deployment_of_another_service_supersedes_nothing() {
    let mut world = deployed(&["web v1\ndb v1"]);
    world.fate("bad", Fate::Exit(7));
    world.up("web bad monitor 1\ndb v1").unwrap();
    let only_db = DeployOptions {
        services: vec!["db".into()],
        ..DeployOptions::default()
    };
    world.up_with("web v1\ndb v2", only_db).unwrap();
    world.finish_update();
    let shown = shown(&world);
    assert!(shown[1].starts_with("2 web: Failed(\"web: "), "{shown:?}");
    assert_eq!(shown[2], "3 db: Completed");
}

#[test]
fn a_first_deployment_fails_if_its_container_cannot_start() {
    let mut world = World::new();
    world.fate("bad", Fate::NoProgram);
    world.up("web bad").unwrap();
    world.finish_update();
    let status = crate::status::of(world.plane.state(), "shop");
    let failure = DeploymentOutcome::Failed(format!("web: {}", status.services[0].reason));
    assert_eq!(status.deployments[0].outcome, failure);
}

#[test]
fn a_deployment_that_no_command_would_wait_for_has_failed() {
    for (file, fate, reason) in [
        (
            "web v1 on node.labels.zone==a",
            Fate::Run,
            "no node can run",
        ),
        (
            "web v1 checked",
            Fate::Health(HealthStatus::Unhealthy),
            "is unhealthy",
        ),
    ] {
        let mut world = World::new();
        world.fate("web", fate);
        world.up(file).unwrap();
        world.settle();
        let shown = &shown(&world)[0];
        assert!(
            shown.contains("Failed") && shown.contains(reason),
            "{shown}"
        );
    }
}

#[test]
fn a_first_deployment_fails_if_it_crashes_at_once_but_not_if_it_crashes_later() {
    for (file, after, has_failed) in [
        ("web v1", 0, true),
        ("web v1", 5, false),
        ("web v1 restart always", 0, false),
        ("web v1 job 1/1", 90, true),
    ] {
        let mut world = World::new();
        world.up(file).unwrap();
        world.settle();
        world.wait(Duration::from_secs(after));
        world.crash("shop-web-1", 3);
        world.finish_update();
        let shown = &shown(&world)[0];
        assert_eq!(shown.contains("exit code 3"), has_failed, "{file}: {shown}");
    }
}

#[test]
fn a_first_deployment_in_a_crash_loop_has_failed_until_its_container_stays_up() {
    let mut world = World::new();
    world.up("web v1 restart always").unwrap();
    world.settle();
    world.crash("shop-web-1", 3);
    for _ in 0..MAX_RESTARTS {
        // The container waits for its backoff to end.
        world.settle();
        world.wait(Duration::from_secs(4));
        world.settle();
        world.crash("shop-web-1", 3);
    }
    assert!(shown(&world)[0].contains("Failed"), "{:?}", shown(&world));
    for _ in 0..30 {
        world.wait(Duration::from_secs(1));
        world.settle();
    }
    assert_eq!(shown(&world), ["1 web: Completed"]);
}

#[test]
fn a_job_that_succeeds_on_its_retry_has_not_failed() {
    let mut world = World::new();
    world.up("web v1 job 1/1 restart on-failure").unwrap();
    world.settle();
    world.crash("shop-web-1", 1);
    world.finish_update();
    world.crash("shop-web-1", 0);
    world.finish_update();
    assert_eq!(shown(&world), ["1 web: Completed"]);
}

#[test]
fn a_rollback_skips_a_deployment_that_has_left_a_failed_version_in_place() {
    let mut world = deployed(&["web v1\ndb v1"]);
    world.fate("bad", Fate::Exit(7));
    for (service, file) in [
        ("web", "web bad\ndb v1"),
        ("db", "web bad\ndb v2"),
        ("web", "web v3\ndb v2"),
    ] {
        let options = DeployOptions {
            services: vec![service.into()],
            ..DeployOptions::default()
        };
        world.up_with(file, options).unwrap();
        world.finish_update();
    }
    assert_eq!(shown(&world)[2], "3 db: Completed");
    back(&mut world, &[], None).unwrap();
    assert_eq!(images(&world), "db=v1 web=v1");
}

#[test]
fn a_stopped_deployment_is_canceled_until_it_is_started_again() {
    let mut world = World::new();
    world.fate("web", Fate::Health(HealthStatus::Starting));
    world.up("web v1 checked").unwrap();
    world.settle();
    let (stack, services) = (|| "shop".to_owned(), || vec!["web".to_owned()]);
    let stop = Command::StopServices {
        stack: stack(),
        services: services(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    // A deployment of another service does not settle it.
    let only_db = DeployOptions {
        services: vec!["db".into()],
        ..DeployOptions::default()
    };
    world.up_with("web v1 checked\ndb v1", only_db).unwrap();
    world.finish_update();
    assert!(shown(&world)[0].contains("Canceled"), "{:?}", shown(&world));
    world.fate("web", Fate::Health(HealthStatus::Healthy));
    let start = Command::StartServices {
        stack: stack(),
        services: services(),
    };
    world.command(start).unwrap();
    world.finish_update();
    assert_eq!(shown(&world), ["1 web: Completed", "2 db: Completed"]);
}

#[test]
fn a_deployment_knows_the_revision_that_its_command_is_told() {
    let mut world = deployed(&["web v1"]);
    let before = world.plane.state().version;
    world.up("web v2").unwrap();
    let last = deployments(world.plane.state(), "shop").last().unwrap();
    assert_eq!(last.revision, before + 1);
}

#[test]
fn a_monitored_deployment_with_a_completed_migration_is_not_superseded() {
    let text = |version: u32| format!("migrate m{version}\nweb w{version} needs migrate:completed");
    let mut world = World::new();
    world.fate("migrate", Fate::Exit(0));
    world.up(&text(1)).unwrap();
    world.finish_update();
    world.up(&text(2)).unwrap();
    world.settle();
    assert_eq!(shown(&world)[1], "2 migrate web: InProgress");
    world.up(&text(3)).unwrap();
    assert_eq!(shown(&world)[1], "2 migrate web: Completed");
    back(&mut world, &[], None).unwrap();
    assert_eq!(images(&world), "migrate=m2 web=w2");
}

#[test]
fn a_plan_is_applied_only_to_the_state_that_it_was_made_for() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.finish_update();
    let planned = |world: &World| DeployOptions {
        planned_base: Some(crate::plan::base(world.plane.state(), "shop")),
        ..DeployOptions::default()
    };
    let old = planned(&world);
    world.up_with("web v2", planned(&world)).unwrap();
    world.finish_update();
    let refused = world.up_with("web v3", old);
    assert!(matches!(refused, Err(CommandError::PlanOutdated { .. })));
    assert_eq!(images(&world), "web=v2");
}

/// Begins a deployment that reaches the leader later, and lets time pass.
fn begin(world: &mut World) -> DeployOptions {
    world.wait(Duration::from_secs(1));
    let base = base_of(world.plane.state(), "shop", world.now);
    world.wait(Duration::from_secs(1));
    DeployOptions {
        base: Some(base),
        orphans: Orphans::Remove,
        ..DeployOptions::default()
    }
}

#[test]
fn a_slow_deployment_undoes_no_later_command() {
    type Later = fn(&mut World);
    let commands: [(&str, Later); 6] = [
        ("stop", |world| run(world, stop(&["web"]))),
        ("down", |world| world.down(Volumes::Keep)),
        ("rollback", |world| run(world, rollback_of(&[], None))),
        ("up", |world| up_web(world, "web v4")),
        ("scale", |world| up_web(world, "web v2 x2")),
        ("add", |world| drop(world.up("web v2\ndb v1").unwrap())),
    ];
    for (name, later) in commands {
        let mut world = deployed(&["web v1", "web v2"]);
        let options = begin(&mut world);
        later(&mut world);
        world.finish_update();
        let before = (images(&world), world.tasks());
        let result = world.up_with("web v3", options);
        assert!(
            matches!(result, Err(CommandError::Overtaken { .. })),
            "{name}: {result:?}"
        );
        world.finish_update();
        assert_eq!((images(&world), world.tasks()), before, "{name}");
    }
}

#[test]
fn of_two_overlapping_deployments_the_later_one_wins_in_either_order() {
    for is_in_order in [true, false] {
        let mut world = deployed(&["web v1"]);
        let mut requests = ["web v2", "web v3"].map(|file| (file, begin(&mut world)));
        if !is_in_order {
            requests.reverse();
        }
        let results = requests.map(|(file, options)| world.up_with(file, options).is_ok());
        assert_eq!(results, [true, is_in_order]);
        assert_eq!(images(&world), "web=v3");
    }
}

#[test]
fn a_slow_deployment_goes_ahead_if_it_undoes_nothing() {
    // The same definition, and another service.
    for (later, file) in [
        ("web v2\ndb v1", "web v2\ndb v1"),
        ("web v1\ndb v2", "web v2\ndb v1"),
    ] {
        let mut world = deployed(&["web v1\ndb v1"]);
        let options = DeployOptions {
            services: vec!["web".into()],
            ..begin(&mut world)
        };
        world.up(later).unwrap();
        world.up_with(file, options).unwrap();
    }
    // An automatic rollback is not a command.
    let mut world = deployed(&[&tool("v1")]);
    world.fate("bad", Fate::Exit(1));
    world.up(&tool("bad")).unwrap();
    let options = begin(&mut world);
    world.finish_update();
    assert_eq!(images(&world), "tool=v1");
    world.up_with(&tool("v2"), options).unwrap();
}

/// `follow` reads the state, waits for a registry, and then deploys.
#[test]
fn a_deployment_with_a_base_does_not_undo_a_stop_or_a_removal() {
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    };
    let down = Command::RemoveStack {
        stack: "shop".into(),
        services: Vec::new(),
        volumes: crate::control_plane::command::Volumes::Keep,
        grace_seconds: None,
    };
    for command in [stop, down] {
        let mut world = deployed(&["web v1"]);
        let options = DeployOptions {
            planned_base: Some(crate::plan::base(world.plane.state(), "shop")),
            ..DeployOptions::default()
        };
        world.command(command).unwrap();
        world.settle();
        let refused = world.up_with("web v2", options);
        assert!(matches!(refused, Err(CommandError::PlanOutdated { .. })));
    }
}

#[test]
fn a_rollback_keeps_the_number_of_containers_and_is_not_undone_by_the_next() {
    let mut world = World::new();
    for text in ["web v1", "web v2", "web v2 x3"] {
        world.up(text).unwrap();
        world.finish_update();
    }
    back(&mut world, &["web"], None).unwrap();
    assert_eq!(images(&world), "web=v1");
    assert_eq!(world.tasks(), "web.1 running, web.2 running, web.3 running");
}

/// `<` is a rollback of the stack, `<web` one of the service.
#[test]
fn a_rollback_returns_to_the_release_before_the_current_one() {
    for (steps, expected) in [
        ("v1, v2, v2 x3, <", "v1"),
        ("v1, v1 x2, v2 x2, v2 x3, v2 x1, <", "v1"),
        ("v1, v2, <, hotfix, v2, <", "hotfix"),
        ("v1, v2, <web, hotfix, v2, <", "hotfix"),
        ("v1, v2, v3, v2, <", "v3"),
        ("v1, v2, v1, <", "v2"),
        ("v1, v2, v3, v2, <, <", "v2"),
        ("v1, v2, v3, <, <", "v1"),
        ("v1, v2, v3, <web, <", "v1"),
        // As in Swarm, a service switches between its last two completed versions.
        ("v1, v2, v3, <web, <web", "v3"),
        ("v1, v2, v3, <, <web", "v3"),
        ("v1, v2, v3, <, v2 x3, <", "v1"),
    ] {
        let mut world = World::new();
        for step in steps.split(", ") {
            match step.strip_prefix('<') {
                Some("") => back(&mut world, &[], None),
                Some(service) => back(&mut world, &[service], None),
                None => world.up(&format!("web {step}")),
            }
            .unwrap();
            world.finish_update();
        }
        assert_eq!(images(&world), format!("web={expected}"), "{steps}");
    }
}

#[test]
fn a_stack_rollback_does_not_undo_a_service_rollback() {
    let mut world = World::new();
    for version in ["v1", "v2", "v3"] {
        world.up(&format!("web {version}\ndb {version}")).unwrap();
        world.finish_update();
    }
    back(&mut world, &["web"], None).unwrap();
    back(&mut world, &[], None).unwrap();
    assert_eq!(images(&world), "db=v2 web=v2");
}

#[test]
fn an_aborted_canary_is_not_a_rollback_target() {
    let mut world = World::new();
    let web = "x3 start-first canary 1";
    for text in [
        format!("web v1 {web}\ndb v1"),
        format!("web v2 {web}\ndb v1"),
        format!("web v2 {web}\ndb v2"),
    ] {
        world.up(&text).unwrap();
        world.finish_update();
    }
    let abort = Command::AbortRollout {
        stack: "shop".into(),
        services: vec!["web".into()],
        by: String::new(),
    };
    world.command(abort).unwrap();
    world.finish_update();
    assert_eq!(images(&world), "db=v2 web=v1");
    back(&mut world, &[], None).unwrap();
    assert_eq!(images(&world), "db=v1 web=v1");
}

#[test]
fn a_rollback_needs_no_canaries() {
    let mut world = World::new();
    for version in ["v1", "v2"] {
        world
            .up(&format!("web {version} x3 start-first canary 1"))
            .unwrap();
        world.finish_update();
    }
    let promote = Command::PromoteRollout {
        stack: "shop".into(),
        services: Vec::new(),
    };
    world.command(promote).unwrap();
    world.finish_update();
    back(&mut world, &[], None).unwrap();
    world.finish_update();
    let state = world.plane.state();
    let service = state.service_named("shop", "web").unwrap();
    let tasks = state.slots(&service.id).values();
    assert!(
        tasks
            .map(|task| task.version)
            .all(|version| version == service.version)
    );
    assert_eq!(images(&world), "web=v1");
}

#[test]
fn returns_to_the_serving_version_although_it_was_superseded() {
    for services in [&["web"][..], &[]] {
        let mut world = World::new();
        world.fate("v2", Fate::Exit(7));
        world.up("web v1 x3").unwrap();
        world.up("web v2 x3").unwrap();
        world.finish_update();
        back(&mut world, services, None).unwrap();
        assert_eq!(images(&world), "web=v1");
        assert_eq!(world.tasks(), "web.1 running, web.2 running, web.3 running");
    }
}

#[test]
fn an_image_that_was_rolled_back_is_not_followed_again() {
    let pin = |id: &str| ImagePin::new(id.into(), None);
    let mut world = World::new();
    for id in ["a", "b", "c"] {
        let options = DeployOptions {
            pins: [("web".into(), pin(id))].into(),
            ..DeployOptions::default()
        };
        world.up_with("web v1", options).unwrap();
        world.finish_update();
    }
    back(&mut world, &[], None).unwrap();
    let is_rejected = |id| has_rejected(world.plane.state(), "shop", "web", &pin(id));
    assert_eq!(["a", "c", "d"].map(is_rejected), [false, true, false]);
}

#[test]
fn names_a_service_that_was_only_scaled() {
    let mut world = World::new();
    world.up("web v1\ndb v1").unwrap();
    world.up("web v1 x2\ndb v1").unwrap();
    let last = deployments(world.plane.state(), "shop").last().unwrap();
    assert_eq!(last.adjusted, ["web"]);
}

#[test]
fn a_paused_service_does_not_fail_the_deployment_of_another_one() {
    let mut world = World::new();
    world.fate("bad", Fate::Exit(7));
    for text in ["web v1\ndb v1", "web bad\ndb v1"] {
        world.up(text).unwrap();
        world.finish_update();
    }
    let only_db = DeployOptions {
        services: vec!["db".into()],
        ..DeployOptions::default()
    };
    world.up_with("web bad\ndb v2", only_db).unwrap();
    world.finish_update();
    let shown = shown(&world);
    assert!(shown[1].starts_with("2 web: Failed"), "{shown:?}");
    assert_eq!(shown[2], "3 db: Completed");
}

/// Deploys the files, in which the images `t1` and `t2` complete.
fn deployed(files: &[&str]) -> World {
    let mut world = World::new();
    world.fate("t1", Fate::Exit(0));
    world.fate("t2", Fate::Exit(0));
    for file in files {
        let options = DeployOptions {
            orphans: Orphans::Remove,
            ..DeployOptions::default()
        };
        world.up_with(file, options).unwrap();
        world.finish_update();
    }
    world
}

fn run(world: &mut World, command: Command) {
    world.command(command).unwrap();
    world.finish_update();
}

fn stop(services: &[&str]) -> Command {
    Command::StopServices {
        stack: "shop".into(),
        services: services.iter().map(|name| (*name).to_owned()).collect(),
        grace_seconds: None,
    }
}

fn rm(service: &str) -> Command {
    Command::RemoveStopped {
        stack: "shop".into(),
        services: vec![service.into()],
        running: RunningContainers::Skip,
        volumes: Volumes::Keep,
    }
}

fn up_web(world: &mut World, file: &str) {
    let options = DeployOptions {
        services: vec!["web".into()],
        ..DeployOptions::default()
    };
    world.up_with(file, options).unwrap();
    world.finish_update();
}

/// Rolls the stack back, and returns the services that this starts.
fn started_by_rollback(world: &mut World) -> String {
    world.take_trace();
    back(world, &[], None).unwrap();
    started_services(world)
}

fn started_services(world: &mut World) -> String {
    let trace = world.take_trace();
    let steps = trace.split([',', '|']).map(str::trim);
    let names = steps.filter_map(|step| step.strip_prefix("start shop-")?.strip_suffix("-1"));
    names.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_rollback_leaves_unchanged_services_as_they_are() {
    let file = "web v1\nseed t1\nreset t1\nbroken bad\nworker w1\ncron c1 every 3600\nold o1";
    let mut world = deployed(&[]);
    world.fate("bad", Fate::Exit(1));
    world.up(file).unwrap();
    world.finish_update();
    // The first deployment has a failed service, so it is not a rollback target.
    up_web(&mut world, &file.replace("v1", "v2"));
    up_web(&mut world, &file.replace("v1", "v3"));
    run(&mut world, stop(&["worker", "cron"]));
    run(&mut world, rm("reset"));
    let down = Command::RemoveStack {
        stack: "shop".into(),
        services: vec!["old".into()],
        volumes: Volumes::Keep,
        grace_seconds: None,
    };
    run(&mut world, down);
    let tasks = world.tasks();
    assert_eq!(started_by_rollback(&mut world), "web");
    assert_eq!(world.tasks(), tasks);
    let cron = world.plane.state().service_named("shop", "cron").unwrap();
    assert!(cron.job.as_ref().unwrap().is_stopped);
}

#[test]
fn a_rollback_replaces_stopped_and_finished_containers_without_starting_them() {
    let file = "web v1 needs seed:started\nseed t1\nreset t1\nworker w1";
    let mut world = deployed(&[file, &file.replace('1', "2")]);
    run(&mut world, stop(&["worker"]));
    run(&mut world, rm("reset"));
    let command = rollback_of(&[], None);
    let warnings = crate::plan::warnings_of(world.plane.state(), "shop", command);
    let is_named = |warning: &String| warning.starts_with("seed: it is not running");
    assert!(warnings.iter().any(is_named), "{warnings:?}");
    assert_eq!(started_by_rollback(&mut world), "web");
    assert_eq!(images(&world), "reset=t1 seed=t1 web=v1 worker=w1");
    assert_eq!(world.tasks(), "seed.1 ready, web.1 running, worker.1 ready");
    assert_eq!(shown(&world)[2], "3 reset seed web worker: Completed");
}

#[test]
fn a_rollback_starts_only_the_removed_services_that_were_running() {
    let mut world = deployed(&["web v1\nreset t1\nworker w1", "web v1"]);
    assert_eq!(started_by_rollback(&mut world), "worker");
}

#[test]
fn a_rollback_starts_a_server_that_has_crashed_since_its_update() {
    let mut world = deployed(&["web v1", "web v2"]);
    world.crash("shop-web-1", 1);
    assert_eq!(started_by_rollback(&mut world), "web");
}

#[test]
fn a_rollback_reports_a_stopped_dependency_instead_of_starting_it() {
    let file = "db d1\nweb v1 needs db:started";
    let mut world = deployed(&[file, &file.replace("v1", "v2")]);
    run(&mut world, stop(&["db"]));
    assert_eq!(started_by_rollback(&mut world), "");
    let status = crate::status::of(world.plane.state(), "shop");
    assert_eq!(status.services[1].reason, "dependency db is stopped");
}

#[test]
fn a_rollback_of_a_service_replaces_a_container_that_was_never_started() {
    let mut world = deployed(&["web v1", "web v2"]);
    let options = DeployOptions {
        start: Start::Later,
        ..DeployOptions::default()
    };
    world.up_with("web v3", options).unwrap();
    world.finish_update();
    let created = world.container("shop-web-1");
    back(&mut world, &["web"], None).unwrap();
    assert_eq!(world.tasks(), "web.1 ready");
    assert_ne!(world.container("shop-web-1"), created);
    let status = crate::status::of(world.plane.state(), "shop");
    assert_eq!(status.services[0].reason, "");
}

#[test]
fn a_rollback_starts_a_worker_that_has_failed_since_the_deployment() {
    let mut world = deployed(&["db d1\nworker w1", "db d2\nworker w1"]);
    world.crash("shop-worker-1", 1);
    back(&mut world, &[], None).unwrap();
    assert_eq!(world.tasks(), "db.1 running, worker.1 running");
}

#[test]
fn a_rollback_starts_a_worker_whose_fix_has_failed_too() {
    let mut world = deployed(&["worker w1", "worker w2"]);
    world.crash("shop-worker-1", 1);
    world.fate("w3", Fate::Exit(1));
    world.up("worker w3").unwrap();
    world.finish_update();
    back(&mut world, &[], Some(1)).unwrap();
    assert_eq!(world.tasks(), "worker.1 running");
}

#[test]
fn a_rollback_cancels_the_run_that_a_failed_deployment_left_waiting() {
    let file = "db d1 volume data checked\nseed t1 needs db:healthy";
    let mut world = deployed(&[]);
    world.fate("d1", Fate::Health(HealthStatus::Healthy));
    world.fate("d2", Fate::Exit(1));
    for file in [file, &file.replace("d1", "d2")] {
        world.up(file).unwrap();
        world.finish_update();
    }
    assert_eq!(started_by_rollback(&mut world), "db");
}

/// Ports and health checks once made a service count as a server, which a rollback started.
#[test]
fn a_rollback_starts_a_failed_service_unless_it_was_stopped_before_the_undone_deployment() {
    for (was_stopped, started) in [(false, "web"), (true, "")] {
        let mut world = deployed(&["web v1 volume data checked"]);
        world.fate("bad", Fate::Exit(1));
        if was_stopped {
            run(&mut world, stop(&["web"]));
        } else {
            world.crash("shop-web-1", 1);
        }
        world.up("web bad volume data checked").unwrap();
        world.finish_update();
        world.take_trace();
        let command = rollback_of(&[], Some(1));
        let warnings = crate::plan::warnings_of(world.plane.state(), "shop", command.clone());
        let is_told = warnings.iter().any(|it| it.contains("`wharfie start web`"));
        assert_eq!(is_told, was_stopped, "{warnings:?}");
        run(&mut world, command);
        assert_eq!(started_services(&mut world), started);
    }
}

#[test]
fn a_rollback_lets_a_first_start_go_ahead_that_was_waiting_before_the_undone_deployment() {
    let file = "db d1 checked\nweb v1 needs db:healthy";
    let mut world = deployed(&[]);
    world.fate("d1", Fate::Health(HealthStatus::Starting));
    world.fate("d2", Fate::Exit(1));
    for file in [file, &file.replace("d1", "d2")] {
        world.up(file).unwrap();
        world.settle();
    }
    world.fate("d1", Fate::Health(HealthStatus::Healthy));
    run(&mut world, rollback_of(&[], Some(1)));
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
}

fn tool(image: &str) -> String {
    format!("tool {image} monitor 1 or-else rollback")
}

#[test]
fn an_automatic_rollback_does_not_rerun_a_version_that_had_finished() {
    let mut world = deployed(&[&tool("t1")]);
    // The second time, the container of `t1` has only been created.
    for image in ["bad", "worse"] {
        world.fate(image, Fate::Exit(1));
        world.take_trace();
        world.up(&tool(image)).unwrap();
        world.finish_update();
        let trace = world.take_trace();
        assert_eq!(trace.matches("start shop-tool-1").count(), 1, "{trace}");
        assert_eq!(images(&world), "tool=t1");
        assert_eq!(world.tasks(), "tool.1 ready");
        let last = shown(&world).pop().unwrap();
        assert!(last.contains("Failed"), "{last}");
    }
}

#[test]
fn a_rollback_does_not_rerun_a_finished_version_whose_successor_still_runs() {
    for mode in ["", "job 1/1"] {
        let mut world = deployed(&[&format!("tool t1 {mode}"), &format!("tool slow {mode}")]);
        assert_eq!(started_by_rollback(&mut world), "", "{mode}");
        assert_eq!(world.tasks(), "tool.1 ready", "{mode}");
    }
}

/// `follow` skips the services that are done.
#[test]
fn only_a_tool_that_has_succeeded_is_done() {
    let mut world = deployed(&["web v1 needs migrate:completed\nmigrate t1\ntool t1\nworker w1"]);
    world.crash("shop-worker-1", 1);
    let state = world.plane.state();
    let done: Vec<&str> = (state.stack_services("shop"))
        .filter(|service| exited::is_done(state, service))
        .map(|service| service.spec.name.as_str())
        .collect();
    assert_eq!(done, ["tool"]);
}
