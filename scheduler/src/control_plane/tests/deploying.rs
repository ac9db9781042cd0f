use std::collections::BTreeMap;

use wharfie_model::container::{Mount, MountSource, PullPolicy};
use wharfie_model::id::ContainerId;
use wharfie_model::image::ImagePin;
use wharfie_model::stack::Stack;
use wharfie_model::task::{HealthStatus, Task, TaskState};

use super::world::{rollback_of, stack};
use super::*;
use crate::reconcile::slot;

fn version(world: &World) -> u64 {
    world.plane.state().version
}

#[test]
fn a_second_up_changes_nothing() {
    let mut world = World::new();
    world
        .up("web v1 x2 needs db:started port 80\ndb v1 volume data")
        .unwrap();
    world.settle();
    let before = version(&world);
    let reply = world
        .up("web v1 x2 needs db:started port 80\ndb v1 volume data")
        .unwrap();
    assert_eq!(
        reply,
        Reply::Deployed {
            changed: Vec::new(),
            orphans: Vec::new(),
            replaced_networks: BTreeMap::new(),
            stop_first: BTreeMap::new(),
        }
    );
    world.settle();
    assert_eq!(version(&world), before);
}

#[test]
fn replaces_only_changed_services_when_the_new_container_serves() {
    let mut world = World::new();
    world.up("web v1 needs db:started\ndb v1").unwrap();
    world.settle();
    world.take_trace();
    let (web, db) = (world.container("shop-web-1"), world.container("shop-db-1"));
    world.up("web v2 needs db:started\ndb v1").unwrap();
    world.finish_update();
    assert_eq!(
        world.take_trace(),
        "prepare shop-web-1 | start shop-web-1 | stop shop-web-1 | remove shop-web-1"
    );
    assert_eq!(world.container("shop-db-1"), db);
    let task = world
        .assignment
        .tasks
        .iter()
        .find(|task| task.name == "shop-web-1")
        .unwrap();
    assert_eq!(task.replaces, Some(web));
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
}

#[test]
fn scheduling_settings_do_not_recreate_containers() {
    let mut world = World::new();
    world.up("web v1\ndb v1").unwrap();
    world.settle();
    world.take_trace();
    world
        .up("web v1 x2 needs db:started restart always start-first\ndb v1")
        .unwrap();
    world.settle();
    assert_eq!(world.take_trace(), "prepare shop-web-2 | start shop-web-2");
}

#[test]
fn a_missing_image_leaves_the_old_version_running() {
    let mut world = World::new();
    world.up("web v1 x2").unwrap();
    world.settle();
    world.fate("web", Fate::Reject);
    world.up("web v2 x2").unwrap();
    world.settle();
    let running = |world: &World| {
        let tasks = &world.assignment.tasks;
        tasks.iter().filter(|task| task.spec.image == "v1").count()
    };
    assert_eq!(running(&world), 2);
    let service = world
        .plane
        .state()
        .services
        .values()
        .next()
        .unwrap()
        .clone();
    let paused = "container 1: no such image";
    assert_eq!(
        (
            service.rollout.phase,
            service.rollout.reason.to_string().as_str()
        ),
        (wharfie_model::rollout::RolloutPhase::Paused, paused)
    );
    // The same `up` resumes the update when the image exists.
    world.fate("web", Fate::Run);
    world.up("web v2 x2").unwrap();
    world.finish_update();
    assert_eq!(running(&world), 0);
    assert_eq!(world.tasks(), "web.1 running, web.2 running");
}

#[test]
fn start_first_keeps_the_old_container_until_the_new_one_was_monitored() {
    let mut world = World::new();
    world.up("web v1 start-first").unwrap();
    world.settle();
    world.take_trace();
    world.fate("web", Fate::Health(HealthStatus::Starting));
    world.up("web v2 start-first").unwrap();
    world.settle();
    assert_eq!(world.take_trace(), "prepare shop-web-1 | start shop-web-1");
    world.fate("web", Fate::Health(HealthStatus::Healthy));
    world.settle();
    // It is still monitored.
    assert_eq!(world.take_trace(), "");
    world.wait(Duration::from_secs(5));
    world.settle();
    assert_eq!(world.take_trace(), "stop shop-web-1 | remove shop-web-1");
}

#[test]
fn parallelism_one_monitors_each_container() {
    let mut world = World::new();
    world.up("web v1 x3 one-by-one").unwrap();
    world.settle();
    world.up("web v2 x3 one-by-one").unwrap();
    let new = |world: &World| {
        let tasks = &world.assignment.tasks;
        tasks.iter().filter(|task| task.spec.image == "v2").count()
    };
    for done in 1..=3 {
        world.settle();
        assert_eq!(new(&world), done);
        world.wait(Duration::from_secs(4));
        world.settle();
        assert_eq!(new(&world), done, "the monitored time is not over");
        world.wait(Duration::from_secs(1));
    }
    world.settle();
    assert_eq!(world.assignment.tasks.len(), 3);
}

#[test]
fn restarts_dependents_with_restart_true() {
    let mut world = World::new();
    world
        .up("web v1 needs db:started+restart\nlog v1 needs db:started\ndb v1")
        .unwrap();
    world.settle();
    let ids = |world: &World, name: &str| -> (ContainerId, String) {
        let task = world
            .assignment
            .tasks
            .iter()
            .find(|task| task.name == name)
            .unwrap();
        (task.container.clone(), task.id.to_string())
    };
    let (web, log) = (ids(&world, "shop-web-1"), ids(&world, "shop-log-1"));
    world
        .up("web v1 needs db:started+restart\nlog v1 needs db:started\ndb v2")
        .unwrap();
    world.finish_update();
    assert_eq!(ids(&world, "shop-log-1"), log);
    let after = ids(&world, "shop-web-1");
    assert_eq!(after.0, web.0);
    assert_ne!(after.1, web.1);
    assert_eq!(world.tasks(), "db.1 running, log.1 running, web.1 running");
}

#[test]
fn up_starts_all_exited_containers_except_completed_migrations() {
    let mut world = World::new();
    world.fate("job", Fate::Exit(0));
    world.fate("bad", Fate::Exit(1));
    let shorthand = "web v1 needs job:completed\njob v1\nbad v1\nseed v1";
    world.fate("seed", Fate::Exit(0));
    world.up(shorthand).unwrap();
    world.settle();
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: vec!["web".into()],
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    world.settle();
    world.take_trace();
    world.fate("bad", Fate::Run);
    world.up(shorthand).unwrap();
    world.settle();
    let trace = world.take_trace();
    assert!(!trace.contains("job"), "{trace}");
    assert!(trace.contains("start shop-seed-1"), "{trace}");
    assert_eq!(
        world.tasks(),
        "bad.1 running, job.1 complete, seed.1 complete, web.1 running"
    );
}

fn resolved(id: &str, digest: Option<&str>) -> DeployOptions {
    let pin = ImagePin::new(format!("sha256:{id}"), digest.map(str::to_owned));
    DeployOptions {
        pins: [("web".to_owned(), pin)].into(),
        ..DeployOptions::default()
    }
}

#[test]
fn a_rebuilt_image_recreates_its_containers_once() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    world.take_trace();
    world.up_with("web v1", resolved("v1", None)).unwrap();
    world.settle();
    assert_eq!(world.take_trace(), "");
    world.up_with("web v1", resolved("other", None)).unwrap();
    world.finish_update();
    assert!(world.take_trace().contains("remove shop-web-1"));
}

#[test]
fn keeps_the_pinned_image_until_another_is_resolved() {
    let mut world = World::new();
    let pin = |world: &World| {
        let service = world.plane.state().service_named("shop", "web").unwrap();
        let pin = service.spec.container.pin.as_ref();
        pin.map_or_else(String::new, |pin| pin.id.clone())
    };
    world.up_with("web v1", resolved("v1", Some("a"))).unwrap();
    world.settle();
    assert_eq!(pin(&world), "sha256:v1");
    world.take_trace();
    // No new image: it was not resolved, or on another platform, or only the pull policy has changed.
    let mut stack = stack("shop", "web v1");
    let web = stack.services.get_mut("web").unwrap();
    Arc::make_mut(&mut web.container).pull_policy = PullPolicy::Never;
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    world.up("web v1").unwrap();
    world.up_with("web v1", resolved("arm", Some("a"))).unwrap();
    world.settle();
    assert_eq!(world.take_trace(), "");
    assert_eq!(pin(&world), "sha256:v1");
    world.up_with("web v1", resolved("v2", Some("b"))).unwrap();
    world.finish_update();
    assert!(world.take_trace().contains("remove shop-web-1"));
    assert_eq!(pin(&world), "sha256:v2");
    // A different image name has its own pin.
    world.up("web v3").unwrap();
    assert_eq!(pin(&world), "");
}

#[test]
fn no_start_creates_containers_and_start_starts_them() {
    let mut world = World::new();
    let options = DeployOptions {
        start: Start::Later,
        ..DeployOptions::default()
    };
    world
        .up_with("web v1 needs db:started\ndb v1", options)
        .unwrap();
    world.settle();
    assert_eq!(world.tasks(), "db.1 ready, web.1 ready");
    let start = Command::StartServices {
        stack: "shop".into(),
        services: Vec::new(),
    };
    world.command(start).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
}

#[test]
fn deploys_named_services_with_their_dependencies() {
    let mut world = World::new();
    let options = DeployOptions {
        services: vec!["web".into()],
        ..DeployOptions::default()
    };
    world
        .up_with("web v1 needs db:started\ndb v1\nother v1", options.clone())
        .unwrap();
    world.settle();
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
    let mut world = World::new();
    let options = DeployOptions {
        dependencies: Dependencies::Ignore,
        ..options
    };
    world
        .up_with("web v1 needs db:started\ndb v1\nother v1", options)
        .unwrap();
    world.settle();
    assert_eq!(world.tasks(), "web.1 running");
}

#[test]
fn does_not_report_an_orphan_without_containers() {
    let mut world = World::new();
    world.up("web v1\nold v1 x0").unwrap();
    world.settle();
    let Reply::Deployed { orphans, .. } = world.up("web v1").unwrap() else {
        panic!("not deployed");
    };
    assert!(orphans.is_empty(), "{orphans:?}");
}

#[test]
fn reports_or_removes_orphans() {
    let mut world = World::new();
    world.up("web v1\nold v1").unwrap();
    world.settle();
    let Reply::Deployed { orphans, .. } = world.up("web v1").unwrap() else {
        panic!("not deployed");
    };
    assert_eq!(orphans, ["old"]);
    let options = DeployOptions {
        orphans: Orphans::Remove,
        ..DeployOptions::default()
    };
    world.up_with("web v1", options).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "web.1 running");
}

#[test]
fn up_during_a_down_recreates_the_stack() {
    let mut world = World::new();
    world.up("web v1 port 80\ndb v1 volume data").unwrap();
    world.settle();
    world.down(Volumes::Delete);
    world.round();
    world.up("web v1 port 80\ndb v1 volume data").unwrap();
    world.settle();
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
    assert!(!world.plane.state().volumes["shop_data"].removing);
}

#[test]
fn each_container_has_its_own_volume_if_the_name_is_a_template() {
    let volumes = |world: &World| {
        let names: Vec<String> = world.plane.state().volumes.keys().cloned().collect();
        names.join(" ")
    };
    let remove = |name: &str| Command::RemoveVolume { name: name.into() };
    let mut world = World::new();
    world.up("web v1 x2 volume data-{{.Task.Slot}}").unwrap();
    world.settle();
    assert_eq!(volumes(&world), "shop_data-1 shop_data-2");
    assert_eq!(world.assignment.volumes.len(), 2);
    world.command(remove("shop_data-2")).unwrap_err();

    world.up("web v1 volume data-{{.Task.Slot}}").unwrap();
    world.settle();
    assert_eq!(
        volumes(&world),
        "shop_data-1 shop_data-2",
        "it stays without its container"
    );
    world.command(remove("shop_data-2")).unwrap();
    world.settle();
    assert_eq!(volumes(&world), "shop_data-1");
    world.down(Volumes::Delete);
    world.settle();
    assert_eq!(volumes(&world), "");
}

#[track_caller]
fn check_error(first: &str, shorthand: &str, expected: &str) {
    let mut world = World::new();
    if !first.is_empty() {
        let stack = world::stack("first", first);
        let options = DeployOptions::default();
        world.command(Command::Deploy { stack, options }).unwrap();
        world.settle();
    }
    let before = world.plane.state().clone();
    let error = world.up(shorthand).unwrap_err();
    assert_eq!(error.to_string(), expected);
    assert!(
        *world.plane.state() == before,
        "a refused command changes nothing"
    );
}

#[test]
fn refuses_invalid_stacks_before_any_change() {
    check_error(
        "web v1 port 8080",
        "api v1 port 8080",
        "port 8080/tcp is already published by service `web` of stack `first`; \
         service `api` also requests it",
    );
    check_error(
        "",
        "api v1 port 80\nweb v1 port 80",
        "port 80/tcp is already published by service `api`; service `web` also requests it",
    );
    check_error(
        "web v1 named cache",
        "api v1 named cache",
        "container name `cache` is already used by service `web` of stack `first`",
    );
    check_error(
        "",
        "a v1 needs b:started\nb v1 needs a:started",
        "services depend on each other: a → b → a",
    );
    check_error(
        "",
        "a v1 named one x2",
        "service `a` has the fixed container name `one` and cannot have 2 containers",
    );
}

#[test]
fn suggests_the_name_of_a_mistyped_service() {
    let mut world = World::new();
    let options = DeployOptions {
        services: vec!["wbe".into()],
        ..DeployOptions::default()
    };
    let error = world.up_with("web v1", options).unwrap_err();
    assert_eq!(error.hint().unwrap(), "Did you mean `web`?");
}

/// Formats a service as `phase reason`.
fn phase(world: &World, service: &str) -> String {
    let status = crate::status::of(world.plane.state(), "shop");
    let mut services = status.services.into_iter();
    let service = services.find(|row| row.name == service).unwrap();
    format!("{:?} {}", service.phase, service.reason)
}

#[test]
fn a_failed_start_is_reported_immediately_although_the_policy_retries_it() {
    let mut world = World::new();
    let shorthand = "db v1 restart always\nweb v1 needs db:started";
    let failed = "Failed container shop-db-1 cannot start: no such program";
    world.fate("db", Fate::NoProgram);
    world.up(shorthand).unwrap();
    world.settle();
    assert_eq!(phase(&world, "db"), failed);
    world.wait(Duration::from_secs(30));
    world.settle();
    assert_eq!(phase(&world, "db"), failed, "during the backoff");
    assert!(world.tasks().contains("web.1 pending"), "{}", world.tasks());

    // The cause is fixed: another `up` does not wait for the backoff.
    world.take_trace();
    world.fate("db", Fate::Run);
    world.up(shorthand).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
    assert_eq!(phase(&world, "db"), "Settled ");
}

#[test]
fn a_failing_first_version_is_not_a_paused_update() {
    let mut world = World::new();
    world.fate("web", Fate::NoProgram);
    for _ in 0..3 {
        world.up("web v1").unwrap();
        world.settle();
        let failed = "Failed container shop-web-1 cannot start: no such program";
        assert_eq!(phase(&world, "web"), failed);
    }
}

#[test]
fn reports_an_unhealthy_dependency_immediately() {
    let mut world = World::new();
    world.fate("db", Fate::Health(HealthStatus::Unhealthy));
    world
        .up("db v1 checked restart always\nweb v1 needs db:healthy")
        .unwrap();
    world.round();
    world.round();
    // It is restarted, and may recover.
    world.fate("db", Fate::Health(HealthStatus::Starting));
    world.wait(Duration::from_secs(1));
    world.settle();
    let failed = "Failed dependency db is unhealthy (probe 2/3: connection refused)";
    assert_eq!(phase(&world, "web"), failed);
    world.fate("db", Fate::Health(HealthStatus::Healthy));
    world.wait(Duration::from_secs(60));
    world.settle();
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
}

#[test]
fn a_created_container_is_not_settled_before_its_start() {
    let mut world = World::new();
    let shorthand = "db v1\nweb v1 needs db:started";
    let later = DeployOptions {
        start: Start::Later,
        ..DeployOptions::default()
    };
    world.up_with(shorthand, later).unwrap();
    world.settle();
    world
        .command(Command::StartServices {
            stack: "shop".into(),
            services: vec!["web".into()],
        })
        .unwrap();
    assert!(!phase(&world, "web").starts_with("Settled"));
    world.settle();
    assert_eq!(phase(&world, "web"), "Settled ");
}

#[test]
fn a_service_with_an_inactive_profile_is_not_an_orphan() {
    let mut world = World::new();
    world.up("web v1\ndebug v1\nold v1").unwrap();
    world.settle();
    let options = |orphans| DeployOptions {
        orphans,
        disabled: ["debug".to_owned()].into(),
        ..DeployOptions::default()
    };
    let reply = world.up_with("web v1", options(Orphans::Keep)).unwrap();
    let kept = Reply::Deployed {
        changed: Vec::new(),
        orphans: vec!["old".into()],
        replaced_networks: BTreeMap::new(),
        stop_first: BTreeMap::new(),
    };
    assert_eq!(reply, kept);
    world.up_with("web v1", options(Orphans::Remove)).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "debug.1 running, web.1 running");
}

#[test]
fn run_creates_the_resources_of_its_service_and_down_removes_them() {
    let mut world = World::new();
    let mut stack = stack("shop", "job v1 volume data");
    let config = wharfie_model::content::ContentSpec {
        name: "shop_c".into(),
        content: Some(b"hello".to_vec()),
        ..Default::default()
    };
    stack.configs.insert("c".into(), config.clone());
    let unused = wharfie_model::content::ContentSpec {
        name: "shop_unused".into(),
        ..config
    };
    stack.configs.insert("unused".into(), unused);
    let job = stack.services.get_mut("job").unwrap();
    let grant = wharfie_model::container::FileGrant {
        rendered: None,
        source: "shop_c".into(),
        target: "/c".into(),
        uid: 0,
        gid: 0,
        mode: 0o444,
    };
    std::sync::Arc::make_mut(&mut job.container)
        .configs
        .push(grant);
    let command = Command::EnsureResources {
        stack,
        service: "job".into(),
    };
    world.command(command.clone()).unwrap();
    world.command(command).unwrap();
    let state = world.plane.state();
    assert!(state.services.is_empty() && state.stacks.is_empty());
    assert!(state.volumes.contains_key("shop_data"));
    assert!(state.network_named("shop_default").is_some());
    let configs: Vec<&String> = state.configs.keys().collect();
    assert_eq!(configs, ["shop_c"]);
    world.down(Volumes::Delete);
    world.settle();
    let state = world.plane.state();
    assert!(state.configs.is_empty() && state.volumes.is_empty());
    assert!(state.network_named("shop_default").is_none());
}

/// Builds a stack from a shorthand, on a network with this subnet.
fn on_subnet(shorthand: &str, subnet: &str) -> Stack {
    let mut stack = stack("shop", shorthand);
    let network = stack.networks.get_mut("default").unwrap();
    network.subnet = Some(subnet.parse().unwrap());
    stack
}

#[test]
fn replaces_a_changed_network_and_restarts_its_containers() {
    let mut world = World::new();
    let shorthand = "web v1 x2 start-first needs db:started\ndb v1\njob v1";
    let deploy = |world: &mut World, subnet: &str, services: &[&str]| {
        let options = DeployOptions {
            services: services.iter().map(|&name| name.to_owned()).collect(),
            ..DeployOptions::default()
        };
        let stack = on_subnet(shorthand, subnet);
        world.command(Command::Deploy { stack, options })
    };
    deploy(&mut world, "10.66.1.0/24", &[]).unwrap();
    world.settle();
    let before = world.container("shop-web-1");
    // This holds even if only one service is deployed, and if the new subnet contains the old one.
    for subnet in ["10.66.2.0/24", "10.66.0.0/16"] {
        let reply = deploy(&mut world, subnet, &["db"]).unwrap();
        let Reply::Deployed {
            replaced_networks, ..
        } = reply
        else {
            panic!("{reply:?}")
        };
        assert_eq!(replaced_networks["shop_default"], "its subnet");
        world.settle();
        let state = world.plane.state();
        let network = state.network_named("shop_default").unwrap();
        assert_eq!(network.subnet.to_string(), subnet);
        assert!(!network.removing);
        let is_attached = |task: &&Arc<Task>| {
            let attachments = &task.attachments;
            attachments.len() == 1 && attachments[0].network == network.id
        };
        let running = (state.tasks.values())
            .filter(|task| task.status.state == TaskState::Running)
            .filter(is_attached);
        assert_eq!(running.count(), 4, "{}", world.tasks());
    }
    assert_eq!(
        world.container("shop-web-1"),
        before,
        "it is the same container"
    );
    deploy(&mut world, "10.66.3.0/24", &[]).unwrap();
    world.down(Volumes::Keep);
    world.settle();
    assert!(world.plane.state().network_named("shop_default").is_none());
}

#[test]
fn a_container_keeps_its_creation_time_across_restarts() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    let newest = |world: &World| {
        let task = world.plane.state().tasks.values().next_back().unwrap();
        (task.container.clone(), task.container_created_at)
    };
    let first = newest(&world);
    for _ in 0..3 {
        world.wait(Duration::from_secs(60));
        let restart = Command::RestartServices {
            stack: "shop".into(),
            services: Vec::new(),
            grace_seconds: None,
            dependents: Dependents::Restart,
        };
        world.command(restart).unwrap();
        world.settle();
    }
    assert_eq!(newest(&world), first);
}

#[test]
fn returning_to_the_definition_that_still_runs_keeps_its_containers() {
    let mut world = World::new();
    world.up("web v1 x2 one-by-one").unwrap();
    world.settle();
    let before = [world.container("shop-web-1"), world.container("shop-web-2")];
    world.fate("web", Fate::Reject);
    world.up("web v2 x2 one-by-one").unwrap();
    world.settle();
    world.fate("web", Fate::Run);
    world.take_trace();
    world.up("web v1 x2 one-by-one").unwrap();
    world.settle();
    assert_eq!(world.tasks(), "web.1 running, web.2 running");
    let after = [world.container("shop-web-1"), world.container("shop-web-2")];
    assert_eq!(after, before, "{}", world.take_trace());
    // The containers are monitored for their first seconds.
    world.wait(Duration::from_secs(10));
    world.settle();
    assert_eq!(phase(&world, "web"), "Settled ");
}

fn remove_stopped(world: &mut World) {
    let remove = Command::RemoveStopped {
        stack: "shop".into(),
        services: Vec::new(),
        running: RunningContainers::Skip,
        volumes: Volumes::Keep,
    };
    world.command(remove).unwrap();
    world.settle();
}

#[test]
fn removing_stopped_containers_leaves_restarted_ones() {
    let mut world = World::new();
    world.up("web v1 restart always\ndb v1").unwrap();
    world.settle();
    world.crash("shop-web-1", 1);
    world.settle();
    world.wait(Duration::from_secs(5));
    world.settle();
    remove_stopped(&mut world);
    assert!(
        world.tasks().ends_with("web.1 running"),
        "{}",
        world.tasks()
    );
    assert!(
        world.tasks().starts_with("db.1 running"),
        "{}",
        world.tasks()
    );
}

/// Sets up an update that could not start its first container.
fn paused_update(shorthand: &str) -> World {
    let mut world = World::new();
    world.up(shorthand).unwrap();
    world.settle();
    world.fate("web", Fate::Reject);
    world.up(&shorthand.replace("v1", "v2")).unwrap();
    world.settle();
    world.fate("web", Fate::Run);
    world
}

fn running(world: &World, image: &str) -> usize {
    let tasks = world.plane.state().tasks.values();
    tasks
        .filter(|task| task.status.state == TaskState::Running)
        .filter(|task| {
            let service = world.plane.state().service_of(task).unwrap();
            service.versions[&task.version].container.image == image
        })
        .count()
}

#[test]
fn after_a_failed_update_the_old_containers_represent_the_service() {
    let mut world = paused_update("web v1 x2 one-by-one restart always");
    remove_stopped(&mut world);
    assert_eq!(running(&world, "v1"), 2, "rm: {}", world.tasks());

    let mut world = paused_update("web v1 x2 one-by-one restart always");
    world.crash("shop-web-1", 1);
    world.settle();
    world.wait(Duration::from_secs(5));
    world.settle();
    assert_eq!(
        running(&world, "v1"),
        2,
        "restart policy: {}",
        world.tasks()
    );

    let mut world = paused_update("web v1 x2 one-by-one");
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    world.settle();
    let start = Command::StartServices {
        stack: "shop".into(),
        services: Vec::new(),
    };
    world.command(start).unwrap();
    world.settle();
    assert_eq!(running(&world, "v1"), 2, "start: {}", world.tasks());
}

#[test]
fn a_restart_after_a_failed_update_keeps_the_previous_version() {
    let mut unhealthy = World::new();
    unhealthy.up("web v1 restart always").unwrap();
    unhealthy.settle();
    unhealthy.fate("v2", Fate::Health(HealthStatus::Unhealthy));
    unhealthy.up("web v2 checked restart always").unwrap();
    unhealthy.settle();
    let (crashed, rejected) = (
        crashed_update("web v1 restart always"),
        paused_update("web v1"),
    );
    for mut world in [unhealthy, crashed, rejected] {
        for _ in 0..2 {
            let restart = Command::RestartServices {
                stack: "shop".into(),
                services: Vec::new(),
                grace_seconds: None,
                dependents: Dependents::Restart,
            };
            world.command(restart).unwrap();
            for _ in 0..3 {
                world.settle();
                world.wait(Duration::from_secs(30));
            }
            let counts = (running(&world, "v1"), running(&world, "v2"));
            assert_eq!(counts, (1, 0), "{}", world.tasks());
        }
    }
}

#[test]
fn a_restarted_container_is_settled_again_after_a_failed_update() {
    let mut world = World::new();
    world.up("web v1 restart always").unwrap();
    world.settle();
    world.crash("shop-web-1", 1);
    world.settle();
    world.wait(Duration::from_secs(30));
    world.settle();
    world.up("web v2 restart always").unwrap();
    world.settle();
    world.crash_image("v2", 1);
    world.settle();
    world.up("web v1 restart always").unwrap();
    world.finish_update();
    assert_eq!(phase(&world, "web"), "Settled ", "{}", world.tasks());
}

#[test]
fn a_stop_keeps_the_previous_version_while_its_update_waits_for_a_dependency() {
    let file = |version: &str| format!("db {version}db checked\nweb {version} needs db:healthy");
    let mut world = World::new();
    world.fate("v1db", Fate::Health(HealthStatus::Healthy));
    world.up(&file("v1")).unwrap();
    world.settle();
    world.fate("v2db", Fate::Health(HealthStatus::Starting));
    world.up(&file("v2")).unwrap();
    world.settle();
    let (stack, services) = (String::from("shop"), vec!["web".to_owned()]);
    let stop = Command::StopServices {
        stack: stack.clone(),
        services: services.clone(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    world.settle();
    let back = rollback_of(&["db"], None);
    world.command(back).unwrap();
    world.finish_update();
    world
        .command(Command::StartServices { stack, services })
        .unwrap();
    world.finish_update();
    let counts = (running(&world, "v1"), running(&world, "v2"));
    assert_eq!(counts, (1, 0), "{}", world.tasks());
    world.fate("v2db", Fate::Health(HealthStatus::Healthy));
    world.up(&file("v2")).unwrap();
    for _ in 0..4 {
        world.finish_update();
    }
    let counts = (running(&world, "v1"), running(&world, "v2"));
    assert_eq!(counts, (0, 1), "{}", world.tasks());
}

#[test]
fn the_old_definition_starts_after_a_failed_update_and_a_stop() {
    let mut world = paused_update("web v1 x2 one-by-one");
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    world.settle();
    world.up("web v1 x2 one-by-one").unwrap();
    world.settle();
    // Each container is monitored before the next one starts.
    for _ in 0..2 {
        world.wait(Duration::from_secs(10));
        world.settle();
    }
    assert_eq!(running(&world, "v1"), 2, "{}", world.tasks());
    assert_eq!(phase(&world, "web"), "Settled ");
}

/// Sets up an update whose first new container exited soon after starting, while the old one was
/// serving.
fn crashed_update(shorthand: &str) -> World {
    let mut world = World::new();
    world.up(shorthand).unwrap();
    world.settle();
    world.up(&shorthand.replace("v1", "v2")).unwrap();
    world.settle();
    world.crash_image("v2", 1);
    world.settle();
    assert!(
        phase(&world, "web").starts_with("Failed"),
        "{}",
        phase(&world, "web")
    );
    world
}

fn current_image(world: &World) -> String {
    let state = world.plane.state();
    let service = state.service_named("shop", "web").unwrap();
    let task = slot::owner(state, service, 1).unwrap();
    service.versions[&task.version].container.image.clone()
}

/// Whatever happened to the new container, its name refers to the serving one.
#[test]
fn a_new_container_that_was_never_healthy_does_not_take_the_name() {
    let mut world = World::new();
    let shorthand = "web v1 checked start-first monitor 1";
    world.fate("v1", Fate::Health(HealthStatus::Healthy));
    world.fate("v2", Fate::Health(HealthStatus::Unhealthy));
    world.up(shorthand).unwrap();
    world.settle();
    world.up(&shorthand.replace("v1", "v2")).unwrap();
    world.settle();
    world.wait(Duration::from_secs(60));
    world.settle();
    world.crash_image("v2", 1);
    world.settle();
    assert_eq!(running(&world, "v1"), 1, "{}", world.tasks());
    assert_eq!(current_image(&world), "v1");
    let old = slot::named(world.plane.state(), "shop-web-1").unwrap();
    assert_eq!(old.status.state, TaskState::Running);
}

#[test]
fn a_replaced_container_that_fails_while_stopping_is_not_restarted() {
    let mut world = World::new();
    let shorthand = "web v1 start-first monitor 1 restart always";
    world.up(shorthand).unwrap();
    world.settle();
    world.up(&shorthand.replace("v1", "v2")).unwrap();
    world.settle();
    // The new one has proven itself: the old one, first in the assignment, is told to stop and fails.
    world.wait(Duration::from_secs(1));
    world.crash("shop-web-1", 1);
    for _ in 0..3 {
        world.settle();
        world.wait(Duration::from_secs(60));
    }
    assert_eq!(running(&world, "v2"), 1, "{}", world.tasks());
    assert_eq!(running(&world, "v1"), 0, "{}", world.tasks());
}

#[test]
fn start_after_a_stop_starts_the_container_that_was_running() {
    let mut world = crashed_update("web v1 start-first");
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    world.settle();
    assert_eq!(current_image(&world), "v1");
    let start = Command::StartServices {
        stack: "shop".into(),
        services: Vec::new(),
    };
    world.command(start).unwrap();
    world.settle();
    assert_eq!(running(&world, "v1"), 1, "{}", world.tasks());
    assert_eq!(running(&world, "v2"), 0, "{}", world.tasks());
}

#[test]
fn the_old_definition_keeps_what_a_tolerant_update_has_left() {
    let shorthand = "web v1 x2 one-by-one start-first or-else continue";
    let mut world = World::new();
    world.up(shorthand).unwrap();
    world.settle();
    let before = world.container("shop-web-1");
    world.fate("web", Fate::Reject);
    // A version that has failed everywhere is not a rollback target.
    for version in ["v2", "v3"] {
        world.up(&shorthand.replace("v1", version)).unwrap();
        world.settle();
        world.wait(Duration::from_secs(10));
        world.settle();
        assert_eq!(running(&world, "v1"), 2, "{}", world.tasks());
    }
    world.fate("web", Fate::Run);
    world.up(shorthand).unwrap();
    world.settle();
    assert_eq!(running(&world, "v1"), 2, "{}", world.tasks());
    assert_eq!(world.container("shop-web-1"), before);
}

#[test]
fn a_version_that_serves_is_a_rollback_target_before_its_monitoring_ends() {
    let mut world = World::new();
    world.fate("web", Fate::Reject);
    world.up("web v1").unwrap();
    world.settle();
    world.fate("web", Fate::Run);
    world.up("web v2").unwrap();
    world.settle();
    world.fate("web", Fate::Reject);
    world.up("web v3").unwrap();
    world.settle();
    world.fate("web", Fate::Run);
    let back = rollback_of(&[], None);
    world.command(back).unwrap();
    world.settle();
    assert_eq!(running(&world, "v2"), 1, "{}", world.tasks());
}

fn stop_all(world: &mut World) {
    let stop = Command::StopServices {
        stack: "shop".into(),
        services: Vec::new(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    world.settle();
}

fn start_all(world: &mut World) {
    let start = Command::StartServices {
        stack: "shop".into(),
        services: Vec::new(),
    };
    world.command(start).unwrap();
    world.settle();
}

/// Source: `up` of Docker Compose 5.5.1.
#[test]
fn dependents_restart_when_a_dependency_that_has_exited_is_replaced() {
    let mut world = World::new();
    world.fate("job", Fate::Exit(0));
    let file = |image| format!("web v1 needs job:completed+restart\njob {image}");
    world.up(&file("v1")).unwrap();
    world.settle();
    world.take_trace();
    world.up(&file("v2")).unwrap();
    world.finish_update();
    let trace = world.take_trace();
    let (_, after_job) = trace.split_once("exit shop-job-1").unwrap();
    assert!(after_job.contains("stop shop-web-1"), "{trace}");
    assert_eq!(world.tasks(), "job.1 complete, web.1 running");
}

/// Source: Docker Compose, `planStopDependents` in `pkg/compose/reconcile.go`.
#[test]
fn no_start_stops_the_dependents_that_restart_with_a_replaced_service() {
    let mut world = World::new();
    world.fate("job", Fate::Exit(0));
    let file = |image| {
        format!("api v1 needs job:completed\nweb v1 needs job:completed+restart\njob {image}")
    };
    world.up(&file("v1")).unwrap();
    world.settle();
    let later = DeployOptions {
        start: Start::Later,
        ..DeployOptions::default()
    };
    world.up_with(&file("v2"), later).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "api.1 running, job.1 ready, web.1 shutdown");
    world.up(&file("v2")).unwrap();
    world.finish_update();
    assert_eq!(
        world.tasks(),
        "api.1 running, job.1 complete, web.1 running"
    );
}

#[test]
fn no_start_replaces_a_migration_and_scales_down_its_dependent() {
    let mut world = World::new();
    world.fate("job", Fate::Exit(0));
    world.up("web v1 x2 needs job:completed\njob v1").unwrap();
    world.settle();
    let later = DeployOptions {
        start: Start::Later,
        ..DeployOptions::default()
    };
    let file = "web v2 needs job:completed\njob v2";
    world.up_with(file, later).unwrap();
    world.settle();
    let web = world.plane.state().service_named("shop", "web").unwrap();
    assert!(!web.rollout.is_paused());
    assert_eq!(world.tasks(), "job.1 ready, web.1 ready");
}

#[test]
fn dependents_restart_only_when_their_dependency_is_replaced() {
    let mut world = World::new();
    world.up("web v1 needs db:started+restart\ndb v1").unwrap();
    world.settle();
    world.fate("db", Fate::Reject);
    world.take_trace();
    world.up("web v1 needs db:started+restart\ndb v2").unwrap();
    world.settle();
    let trace = world.take_trace();
    assert!(!trace.contains("stop"), "{trace}");
    world.fate("db", Fate::Run);
    world.up("web v1 needs db:started+restart\ndb v3").unwrap();
    world.finish_update();
    let trace = world.take_trace();
    assert!(trace.contains("stop shop-web-1"), "{trace}");
    assert_eq!(world.tasks(), "db.1 running, web.1 running");
}

#[test]
fn with_a_new_network_and_without_its_image_a_service_keeps_its_container() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.settle();
    assert_eq!(running(&world, "v1"), 1, "{}", world.tasks());
    world.fate("v2", Fate::Reject);
    let mut changed = stack("shop", "web v2");
    for network in changed.networks.values_mut() {
        network.subnet = Some("10.66.2.0/24".parse().unwrap());
    }
    let options = DeployOptions::default();
    let command = Command::Deploy {
        stack: changed,
        options,
    };
    world.command(command).unwrap();
    for _ in 0..3 {
        world.settle();
        world.wait(Duration::from_secs(1));
    }
    world.settle();
    assert_eq!(running(&world, "v1"), 1, "{}", world.tasks());
}

#[test]
fn the_next_up_reevaluates_an_unhealthy_service() {
    let drawing = "web v1 checked one-by-one monitor 2";
    let mut world = World::new();
    world.fate("web", Fate::Health(HealthStatus::Healthy));
    world.up(drawing).unwrap();
    world.settle();
    world.fate("web", Fate::Health(HealthStatus::Unhealthy));
    let changed = drawing.replace("v1", "v2");
    for _ in 0..2 {
        world.up(&changed).unwrap();
        world.settle();
        world.wait(Duration::from_secs(3));
        world.settle();
        assert!(
            phase(&world, "web").starts_with("Failed"),
            "{}",
            phase(&world, "web")
        );
    }
}

#[test]
fn after_a_tolerant_update_stop_and_start_keep_the_serving_containers() {
    let drawing = "web v1 x2 start-first or-else continue monitor 1";
    let mut world = World::new();
    world.up(drawing).unwrap();
    world.settle();
    world.up(&drawing.replace("v1", "v2")).unwrap();
    world.settle();
    for _ in 0..2 {
        world.crash_image("v2", 9);
        world.settle();
    }
    assert_eq!(running(&world, "v1"), 2, "{}", world.tasks());
    stop_all(&mut world);
    start_all(&mut world);
    assert_eq!(running(&world, "v1"), 2, "{}", world.tasks());
}

#[test]
fn a_renamed_service_takes_over_the_port_and_the_volume_of_the_removed_one() {
    let mut world = World::new();
    world.up("db v1 port 5432 volume data named data").unwrap();
    world.settle();
    world.take_trace();
    let renamed = "database v1 port 5432 volume data named data";
    world.up(renamed).unwrap_err();
    let options = DeployOptions {
        orphans: Orphans::Remove,
        ..DeployOptions::default()
    };
    world.up_with(renamed, options).unwrap();
    world.settle();
    assert_eq!(world.tasks(), "database.1 running");
    // Two databases never write to one volume.
    let trace = world.take_trace();
    assert!(trace.starts_with("stop data | "), "{trace}");
}

/// Creates a container the way Docker Compose does, optionally started.
fn container_of_docker_compose(world: &mut World, name: &str, is_started: bool) {
    let mut spec = stack("shop", "web v1 port 80 volume data")
        .services
        .remove("web")
        .unwrap();
    let labels = [
        ("com.docker.compose.project", "shop"),
        ("com.docker.compose.service", "web"),
        ("com.docker.compose.oneoff", "False"),
    ];
    let container = Arc::make_mut(&mut spec.container);
    container.labels = labels
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
    container.ports.clear();
    // The volume of a container that Docker Compose has recreated, with a 64-digit name.
    container.mounts.push(Mount {
        target: "/own".into(),
        read_only: false,
        source: MountSource::Volume {
            name: name[name.len() - 1..].repeat(64),
            no_copy: false,
            subpath: None,
        },
    });
    let command = Command::CreateContainer {
        name: Some(name.into()),
        stack: None,
        anonymous_volumes: [].into(),
        spec,
        node: None,
    };
    let Ok(Reply::ContainerCreated { id, .. }) = world.command(command) else {
        panic!("it is not created");
    };
    world.settle();
    if is_started {
        world
            .command(Command::StartContainer { container: id })
            .unwrap();
        world.settle();
    }
}

#[test]
fn a_rollback_leaves_the_containers_of_docker_compose_alone() {
    let mut world = World::new();
    for version in ["db v1", "db v2"] {
        world.up(version).unwrap();
        world.finish_update();
    }
    container_of_docker_compose(&mut world, "shop-web-1", true);
    let back = rollback_of(&[], None);
    world.command(back).unwrap();
    world.finish_update();
    assert_eq!(world.assignment.tasks.len(), 2, "{}", world.tasks());
}

#[test]
fn up_takes_over_a_docker_compose_project() {
    let mut world = World::new();
    let network = wharfie_model::network::NetworkSpec {
        name: "shop_default".into(),
        ..Default::default()
    };
    world
        .command(Command::CreateNetwork { spec: network })
        .unwrap();
    for (name, is_started) in [
        ("shop-web-1", true),
        ("shop-web-2", true),
        ("shop-web-3", false),
    ] {
        container_of_docker_compose(&mut world, name, is_started);
    }
    let old = world.container("shop-web-1");
    world.up("web v1 port 80 volume data").unwrap();
    world.finish_update();
    assert_eq!(world.tasks(), "web.1 running");
    assert_eq!(world.assignment.tasks.len(), 1, "{}", world.tasks());
    let task = &world.assignment.tasks[0];
    assert_eq!(task.replaces, Some(old), "its anonymous volumes stay");
    let volumes = &world.plane.state().volumes;
    assert!(!volumes.contains_key(&"1".repeat(64)), "it has no name");
    assert!(volumes.contains_key(&"2".repeat(64)), "no data is deleted");
    // A rollback restores the definition, as a service definition.
    let back = rollback_of(&["web"], None);
    world.command(back).unwrap();
    world.finish_update();
    assert_eq!(world.tasks(), "web.1 running");
    let state = world.plane.state();
    let service = state.service_named("shop", "web").unwrap();
    assert!(!service.is_standalone() && service.spec.container.ports.is_empty());
    let mounts = &service.spec.container.mounts;
    let anonymous = MountSource::Anonymous { no_copy: false };
    assert!(mounts.iter().any(|mount| mount.source == anonymous));
}

#[test]
fn dependents_restart_only_when_the_new_dependency_is_good() {
    let mut world = World::new();
    world.fate("v2", Fate::Exit(1));
    for (version, restarts) in [("v1", 0), ("v2", 0), ("v3", 1)] {
        let text = format!("web v1 needs db:started+restart\ndb {version} volume data");
        world.up(&text).unwrap();
        world.finish_update();
        let trace = world.take_trace();
        assert_eq!(
            trace.matches("stop shop-web-1").count(),
            restarts,
            "{trace}"
        );
    }
}

#[test]
fn a_stack_cannot_have_more_containers_than_the_managers_can_record() {
    let mut world = World::new();
    world.up("web v1\ndb v1").unwrap();
    let scaled = DeployOptions {
        scale: [("web".to_owned(), u32::MAX)].into(),
        ..DeployOptions::default()
    };
    let results = [
        world.up("web v1 x4000000000"),
        world.up("web v1 x6000\nworker v1 x6000"),
        world.up("web v1 job 4000000000/1"),
        world.up_with("web v1", scaled),
        world.command(Command::ScaleServices {
            stack: "shop".into(),
            services: vec!["web".into()],
            replicas: 10_000,
            by: String::new(),
        }),
    ];
    for result in results {
        let error = result.unwrap_err();
        assert!(error.to_string().ends_with("the limit is 10000"), "{error}");
    }
}

/// The publisher asserts that it has missed no change of an assignment.
#[test]
fn the_owner_of_a_namespace_is_published_again_when_only_its_sidecar_is_deployed() {
    let mut world = World::new();
    world.up("web v1\nside v1").unwrap();
    world.finish_update();
    let options = DeployOptions {
        services: vec!["side".to_owned()],
        dependencies: Dependencies::Ignore,
        ..DeployOptions::default()
    };
    world
        .up_with("web v1\nside v1 inside web", options)
        .unwrap();
    world.finish_update();
}
