use wharfie_model::commit::Commit;

use super::*;
use crate::control_plane::command::{Command, DeployOptions, Volumes};
use crate::control_plane::tests::world::{World, rollback_of};

fn send(world: &mut World, command: SourceCommand) -> Result<Reply, CommandError> {
    let name = "shop".to_owned();
    world.command(Command::Source { name, command })
}

fn add(replace: bool) -> SourceCommand {
    SourceCommand::Add {
        spec: Box::default(),
        secrets: Box::default(),
        replace,
    }
}

fn with_source() -> World {
    let mut world = World::new();
    send(&mut world, add(false)).unwrap();
    world
}

fn source(world: &World) -> Arc<Source> {
    world.plane.state().sources.get("shop").unwrap().clone()
}

fn report(world: &mut World, report: SyncReport) -> Result<Reply, CommandError> {
    let generation = source(world).generation;
    send(world, SourceCommand::Report { generation, report })
}

fn start(world: &mut World, commit: &str) {
    let commit = commit.to_owned();
    report(
        world,
        SyncReport::Started {
            commit,
            paths_digest: None,
        },
    )
    .unwrap();
}

fn up(world: &mut World, commit: &str, stack: &str) -> Result<Reply, CommandError> {
    let options = DeployOptions {
        commit: Some(Commit {
            id: commit.to_owned(),
            ..Commit::default()
        }),
        is_from_source: true,
        ..DeployOptions::default()
    };
    world.up_with(stack, options)
}

fn finish(world: &mut World, commit: &str, error: Option<&str>) -> Result<Reply, CommandError> {
    let finished = SyncReport::Finished {
        request: source(world).status.requested,
        commit: commit.to_owned(),
        error: error.map(str::to_owned),
        log: String::new(),
    };
    report(world, finished)
}

fn sync(world: &mut World, commit: &str, stack: &str) {
    start(world, commit);
    up(world, commit, stack).unwrap();
    world.finish_update();
    finish(world, commit, None).unwrap();
}

#[track_caller]
fn check_drift(world: &World, expected: Option<&str>) {
    let drift = drift(world.plane.state(), &source(world));
    assert_eq!(drift.as_deref(), expected);
}

#[test]
fn a_failed_commit_is_tried_again_only_on_request() {
    let mut world = with_source();
    sync(&mut world, "a", "web v1");
    start(&mut world, "b");
    finish(&mut world, "b", Some("broken")).unwrap();
    assert_eq!(source(&world).status.deployed.as_deref(), Some("a"));

    send(&mut world, SourceCommand::Check).unwrap();
    let wanted = ["a", "b", "c"].map(|commit| source(&world).status.wants(commit));
    assert_eq!(wanted, [true, false, true]);
    send(&mut world, SourceCommand::Sync).unwrap();
    assert!(source(&world).status.wants("b"));
}

#[test]
fn a_commit_that_stops_every_leader_fails() {
    let mut world = with_source();
    for _ in 0..MAX_INTERRUPTIONS {
        assert!(source(&world).status.wants("a"));
        start(&mut world, "a");
        report(&mut world, SyncReport::Interrupted).unwrap();
    }
    let status = source(&world).status.clone();
    assert_eq!([status.wants("a"), status.wants("b")], [false, true]);
    assert!(status.last.unwrap().error.unwrap().contains("3 times"));
}

#[test]
fn a_commit_counts_as_deployed_even_if_the_next_one_does_not_wait_for_it() {
    let mut world = with_source();
    let deployed = |world: &World| deployed_commit(world.plane.state(), &source(world)).unwrap();
    sync(&mut world, "a", "web v1");
    start(&mut world, "b");
    up(&mut world, "b", "web v2").unwrap();
    start(&mut world, "c");
    finish(&mut world, "c", Some("the build has failed")).unwrap();
    world.finish_update();
    assert_eq!(deployed(&world), "b");

    start(&mut world, "d");
    up(&mut world, "d", "web v3").unwrap();
    finish(&mut world, "d", Some("unhealthy")).unwrap();
    assert_eq!(deployed(&world), "b");
}

#[test]
fn a_commit_that_was_overtaken_is_not_deployed() {
    let mut world = with_source();
    start(&mut world, "a");
    start(&mut world, "b");
    assert_eq!(up(&mut world, "a", "web v1"), Err(overtaken("shop")));
    assert_eq!(finish(&mut world, "a", None), Err(overtaken("shop")));

    let generation = source(&world).generation;
    send(&mut world, SourceCommand::Pause).unwrap();
    assert_eq!(up(&mut world, "b", "web v2"), Err(overtaken("shop")));
    let report = SyncReport::Started {
        commit: "b".into(),
        paths_digest: None,
    };
    let late = send(&mut world, SourceCommand::Report { generation, report });
    assert_eq!(late, Err(overtaken("shop")));
    assert!(world.plane.state().stacks.is_empty());
}

#[test]
fn a_paused_source_ignores_webhooks_and_stays_paused_after_a_sync() {
    let mut world = with_source();
    send(&mut world, SourceCommand::Pause).unwrap();
    send(&mut world, SourceCommand::Check).unwrap();
    assert!(!source(&world).is_active());
    send(&mut world, SourceCommand::Sync).unwrap();
    assert!(source(&world).is_active());
    sync(&mut world, "a", "web v1");
    assert!(!source(&world).is_active());
    send(&mut world, SourceCommand::Resume).unwrap();
    assert!(source(&world).is_active());
}

#[test]
fn a_resumed_source_finishes_its_commit_unless_that_was_rolled_back() {
    for is_rolled_back in [false, true] {
        let mut world = with_source();
        sync(&mut world, "a", "web v1");
        start(&mut world, "b");
        up(&mut world, "b", "web v2").unwrap();
        send(&mut world, SourceCommand::Pause).unwrap();
        if is_rolled_back {
            world.command(rollback_of(&[], Some(1))).unwrap();
        }
        send(&mut world, SourceCommand::Resume).unwrap();
        assert_eq!(source(&world).status.wants("b"), !is_rolled_back);
    }
}

#[test]
fn a_source_that_cannot_deploy_is_an_alert() {
    let titles = |world: &World| {
        let alerts = crate::alerts::firing(world.plane.state(), world.now, |_| None);
        Vec::from_iter(alerts.into_iter().map(|alert| alert.title))
    };
    let mut world = with_source();
    start(&mut world, "a");
    finish(&mut world, "a", Some("broken")).unwrap();
    assert_eq!(titles(&world), ["Source shop cannot deploy commit a"]);
    sync(&mut world, "b", "web v1");
    assert!(titles(&world).is_empty());
    let (request, error) = (0, "denied".to_owned());
    report(&mut world, SyncReport::FetchFailed { request, error }).unwrap();
    assert_eq!(titles(&world), ["Source shop cannot read its repository"]);
}

#[test]
fn a_source_is_replaced_only_on_request() {
    let mut world = with_source();
    let first = source(&world).generation;
    let taken = send(&mut world, add(false)).unwrap_err();
    assert_eq!(taken.to_string(), "source `shop` already exists");
    send(&mut world, add(true)).unwrap();
    assert_ne!(source(&world).generation, first);
}

#[test]
fn the_history_names_the_commit_of_a_deployment_and_of_a_rollback() {
    let mut world = with_source();
    sync(&mut world, "a", "web v1");
    sync(&mut world, "b", "web v2");
    world.command(rollback_of(&[], Some(1))).unwrap();
    world.up("web v3").unwrap();
    let known = history::deployments(world.plane.state(), "shop");
    let commits: Vec<_> = known
        .map(|it| Some(it.commit.as_ref()?.id.as_str()))
        .collect();
    assert_eq!(commits, [Some("a"), Some("b"), Some("a"), None]);
}

#[test]
fn changes_by_hand_are_drift_until_they_are_undone() {
    let mut world = with_source();
    sync(&mut world, "a", "web v1");
    check_drift(&world, None);

    let by_ann = DeployOptions {
        by: "ann@node1".to_owned(),
        ..DeployOptions::default()
    };
    world.up_with("web v2", by_ann).unwrap();
    check_drift(&world, Some("changed by ann@node1 in deployment 2"));
    world.finish_update();
    world.up("web v1").unwrap();
    world.finish_update();
    check_drift(&world, None);

    let stop = Command::StopServices {
        stack: "shop".to_owned(),
        services: Vec::new(),
        grace_seconds: None,
    };
    world.command(stop).unwrap();
    check_drift(&world, Some("service web was stopped"));
    world.down(Volumes::Keep);
    check_drift(&world, Some("the stack was removed"));
    world.settle();
    sync(&mut world, "a", "web v1");
    check_drift(&world, None);
}
