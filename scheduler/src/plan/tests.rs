//! Compares plans with the deployments that they preview.

use serde_json::{Value, json};
use wharfie_model::node::Availability;
use wharfie_model::task::HealthStatus;

use super::*;
use crate::control_plane::command::{Dependents, Start};
use crate::control_plane::history;
use crate::control_plane::tests::world::{Fate, World, rollback_of, stack};

fn plan(world: &World, text: &str) -> Plan {
    let state = world.plane.state();
    let options = DeployOptions::default();
    deployment(state, stack("shop", text), options, state.at).unwrap()
}

/// `web: replace 2 → 2`
fn shown(plan: &Plan) -> String {
    let lines = plan.services.iter().map(|service| {
        let (before, after) = (service.containers_before, service.containers_after);
        let mut line = format!("{}: {:?} {before} → {after}", service.name, service.action);
        if let Some(replacement) = &service.replacement {
            let reason = replacement.reason.as_deref().unwrap_or("no reason");
            line += &format!(
                " {:?} {} {reason}",
                replacement.order, replacement.parallelism
            );
        }
        line
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn previews_what_is_created_replaced_and_kept() {
    let mut world = World::new();
    let first = plan(&world, "web v1 x2\ndb v1 volume data");
    assert_eq!(shown(&first), "db: Create 0 → 1\nweb: Create 0 → 2");
    let resources = first.resources.iter();
    let names: Vec<String> = resources
        .map(|row| format!("{} {}", row.action, row.name))
        .collect();
    assert_eq!(names, ["create shop_default", "create shop_data"]);
    assert!(first.services[0].placements[0].node.is_some());

    world.up("web v1 x2\ndb v1 volume data\nold v1").unwrap();
    world.settle();
    let next = plan(&world, "web v2 x4\ndb v2 volume data");
    assert_eq!(
        shown(&next),
        "db: Replace 1 → 1 StopFirst 1 it writes to the volume `shop_data`\n\
         old: Orphan 1 → 1\n\
         web: Replace 2 → 4 StartFirst 1 no reason"
    );
    let web = &next.services[2];
    assert_eq!(
        web.differences,
        [
            Difference {
                attribute: "deploy.replicas".into(),
                before: Some("2".into()),
                after: Some("4".into()),
            },
            Difference {
                attribute: "image".into(),
                before: Some("v1".into()),
                after: Some("v2".into()),
            },
        ]
    );
    assert_eq!(next.base, plan(&world, "web v9").base);

    world.up("web v2 x4\ndb v2 volume data\nold v1").unwrap();
    world.finish_update();
    let last = plan(&world, "web v2 x4\ndb v2 volume data\nold v1");
    assert!(!last.has_changes(), "{}", shown(&last));
    assert_ne!(next.base, last.base);
}

#[test]
fn a_changed_network_is_shown_by_its_name_and_options() {
    let spec = |attachment: Value| {
        let service = json!({"container": {"network": {"attached": [attachment]}}});
        serde_json::from_value::<ServiceSpec>(service).unwrap()
    };
    let before = spec(json!({"network": "front"}));
    let after = spec(json!({"network": "back", "aliases": ["db", "sql"]}));
    let found = &differences(&before, &after, &Default::default())[0];
    assert_eq!(found.attribute, "networks");
    assert_eq!(found.before.as_deref(), Some("front"));
    assert_eq!(found.after.as_deref(), Some("back (aliases: db, sql)"));
}

#[test]
fn every_changed_attribute_is_named() {
    let check = |before: Value, after: Value, expected: &[&str]| {
        let spec = |value: Value| serde_json::from_value::<ServiceSpec>(value).unwrap();
        let found = differences(&spec(before), &spec(after), &Default::default());
        let names: Vec<&str> = found.iter().map(|it| it.attribute.as_str()).collect();
        assert_eq!(names, expected);
    };
    let volume = |subpath: &str| {
        let source = json!({"volume": {"name": "data", "no_copy": false, "subpath": subpath}});
        json!([{"target": "/data", "read_only": false, "source": source}])
    };
    let port = |mode: &str| json!([{"target": 80, "protocol": "tcp", "mode": mode}]);
    for (field, before, after, attribute) in [
        ("mounts", volume("a"), volume("b"), "volumes"),
        ("ports", port("ingress"), port("host"), "ports"),
        ("command", json!(["a", "b"]), json!(["b", "a"]), "command"),
        ("command", json!(["-v"]), json!(["-v", "-v"]), "command"),
        ("entrypoint", json!(null), json!([]), "entrypoint"),
        (
            "environment",
            json!({}),
            json!({"A": null}),
            "environment.A",
        ),
        ("healthcheck", json!(null), json!({}), "healthcheck"),
        ("requested", json!("1"), json!("2"), "Engine API request"),
    ] {
        let service = |value: Value| json!({"container": {field: value}});
        check(service(before), service(after), &[attribute]);
    }
    let changed = json!({"attach": true, "force_update": 1, "pre_start_of": "web"});
    check(
        json!({}),
        changed,
        &["attach", "force_update", "pre_start_of"],
    );
}

#[test]
fn a_plan_says_which_containers_have_no_node() {
    let world = World::new();
    let plan = plan(&world, "web v1 on node.hostname==elsewhere");
    let placement = &plan.services[0].placements[0];
    assert_eq!(placement.node, None);
    assert!(
        placement.reason.contains("nodes available"),
        "{placement:?}"
    );
}

#[test]
fn losing_a_node_loses_what_is_bound_to_it() {
    let mut world = World::new();
    world.up("web v1\ndb v1 volume data").unwrap();
    world.settle();
    let state = world.plane.state();
    let node = state.nodes.values().next().unwrap();
    assert_eq!(node.availability, Availability::Active);
    let plan = without_node(state, "shop", node.name(), state.at).unwrap();
    assert_eq!(shown(&plan), "db: Update 1 → 0\nweb: Update 1 → 0");
    assert!(plan.warnings[0].contains("0 of 1 manager would remain, which is not a quorum"));
    assert!(without_node(state, "shop", "none", state.at).is_err());
}

#[test]
fn counts_what_waits_for_a_migration_once() {
    let mut world = World::new();
    let text = |version| format!("migrate {version}\nweb {version} x2 needs migrate:completed");
    world.up(&text("v1")).unwrap();
    world.settle();
    world.crash("shop-migrate-1", 0);
    world.settle();
    let next = plan(&world, &text("v2"));
    assert_eq!(
        shown(&next),
        "migrate: Update 0 → 0\nweb: Replace 2 → 2 StartFirst 1 no reason"
    );
}

#[test]
fn counts_only_the_containers_remaining_after_canaries() {
    let mut world = World::new();
    let text =
        |version| format!("web {version} x4 start-first monitor 1 canary 1 promoted-after 600");
    world.up(&text("v1")).unwrap();
    world.finish_update();
    let replaced = |plan: &Plan| {
        let web = &plan.services[0];
        let canaries = web.replacement.as_ref().and_then(|how| how.canaries);
        (web.action, web.containers_replaced, canaries)
    };
    let next = plan(&world, &text("v2"));
    assert_eq!(replaced(&next), (Action::Replace, 4, Some(1)));
    world.up(&text("v2")).unwrap();
    world.settle();
    let next = plan(&world, &text("v2"));
    assert_eq!(replaced(&next), (Action::Replace, 3, None));
    // The definition is already deployed, but three containers do not have it yet.
    let image = Difference {
        attribute: "image".into(),
        before: Some("v1".into()),
        after: Some("v2".into()),
    };
    assert_eq!(next.services[0].differences, [image]);
}

#[test]
fn says_whether_a_change_of_a_port_range_interrupts() {
    let cases = [
        ("port 8080-8082", "port 8080", true),
        ("port 8080-8082", "port 8080 start-first", true),
        ("port 8080", "port 8080-8082", true),
        ("port 8080-8082", "port 9090", false),
    ];
    for (before, after, interrupts) in cases {
        let mut world = World::new();
        world.up(&format!("web v1 {before}")).unwrap();
        world.finish_update();
        let next = plan(&world, &format!("web v1 {after}"));
        let how = next.services[0].replacement.as_ref().unwrap();
        assert_eq!(how.interrupts, interrupts, "{before} to {after}");
    }
}

#[test]
fn says_which_dependents_restart() {
    for replicas in [1, 2] {
        let text = |version| format!("web v1 x{replicas} needs db:started+restart\ndb {version}");
        let mut world = World::new();
        world.up(&text("v1")).unwrap();
        world.settle();
        let next = plan(&world, &text("v2"));
        assert_eq!(next.services[1].restart.as_deref(), Some("db is replaced"));
    }
}

#[test]
fn an_update_that_is_undone_in_time_restarts_nothing() {
    let text = |version| format!("app v1 inside web needs web:started+restart\nweb {version}");
    let roll_back = |stack: String, services: Vec<String>| Command::RollBack {
        stack,
        services,
        to: None,
        by: String::new(),
    };
    let mut world = World::new();
    world.up(&text("v1")).unwrap();
    world.finish_update();
    world.up(&text("v2")).unwrap();
    // The new container is running, but has not been accepted.
    world.settle();
    assert_eq!(plan_of(&world, roll_back).services[0].restart, None);

    let back = roll_back("shop".to_owned(), vec!["web".to_owned()]);
    world.command(back).unwrap();
    world.finish_update();
    let web = world.plane.state().service_named("shop", "web").unwrap();
    assert!(web.rollout.dependents.is_empty(), "{:?}", web.rollout);
    let next = plan(&world, &text("v1"));
    assert!(!next.has_changes(), "{next:?}");
}

#[test]
fn says_which_services_restart_for_shared_volumes_and_namespaces() {
    let text = |version: &str| {
        format!(
            "a v1 inside b\nb v1 borrows c\nc v1 borrows db\ndb {version}\ne v1 inside db\nf v1"
        )
    };
    let mut world = World::new();
    world.up(&text("v1")).unwrap();
    world.finish_update();
    assert!(!plan(&world, &text("v1")).has_changes());
    let next = plan(&world, &text("v2"));
    let reasons = next.services.iter().map(|row| row.restart.as_deref());
    let expected = [
        Some("b is restarted"),
        Some("c is restarted"),
        Some("db is replaced"),
        None,
        Some("db is replaced"),
        None,
    ];
    assert_eq!(reasons.collect::<Vec<_>>(), expected);
}

#[test]
fn says_that_a_sidecar_may_restart_before_its_owner_is_healthy() {
    let text = |version: &str| format!("db {version} checked\nside v1 inside db");
    let mut world = World::new();
    world.up(&text("v1")).unwrap();
    world.finish_update();
    assert_eq!(
        plan(&world, &text("v2")).services[1].restart.as_deref(),
        Some("db is replaced (early, if db is slow to become healthy)")
    );
}

#[test]
fn says_that_a_network_sidecar_interrupts_its_owner() {
    let cases = [
        ("side v1 inside db", "side v1 inside db", true),
        ("side v1 inside db", "side v2 inside db", true),
        ("", "side v1 inside db", false),
        ("side v1 borrows db", "side v1 borrows db", false),
    ];
    for (before, after, interrupts) in cases {
        let mut world = World::new();
        world.up(&format!("db v1\n{before}")).unwrap();
        world.finish_update();
        let next = plan(&world, &format!("db v2\n{after}"));
        let how = next.services[0].replacement.as_ref().unwrap();
        assert_eq!(how.interrupts, interrupts, "{before} to {after}");
        assert_eq!(how.sidecars == ["side"], interrupts, "{before} to {after}");
    }
}

#[test]
fn a_schedule_is_previewed_without_its_runs() {
    let mut world = World::new();
    let first = plan(&world, "backup v1 every 60");
    assert_eq!(shown(&first), "backup: Create 0 → 0");
    assert_eq!(first.services[0].schedule.as_deref(), Some("@every"));
    world.up("backup v1 every 60").unwrap();
    world.settle();
    let next = plan(&world, "backup v2 every 60");
    assert_eq!(shown(&next), "backup: Update 0 → 0");
}

#[test]
fn a_deployment_matches_its_plan_and_the_next_plan_is_empty() {
    let texts = [
        "web v1",
        "web v2 x3 one-by-one",
        "web v2 x2\ndb v1 volume data",
        "web v1 x4 start-first needs db:started\ndb v2 volume data",
        "db v2",
    ];
    let finish = |world: &mut World| (0..10).for_each(|_| world.finish_update());
    for before in texts {
        for after in texts {
            let mut world = World::new();
            world.up(before).unwrap();
            finish(&mut world);
            let planned = plan(&world, after);
            world.up(after).unwrap();
            finish(&mut world);
            let state = world.plane.state();
            for service in &planned.services {
                let row = state.service_named("shop", &service.name);
                let containers = row.map_or(0, |row| slots(&running(state, row)).len());
                let case = format!("{before:?} to {after:?}: {}", service.name);
                assert_eq!(containers, service.containers_after, "{case}");
            }
            let next = plan(&world, after);
            assert!(
                !next.has_changes(),
                "{before:?} to {after:?}: {}",
                shown(&next)
            );
        }
    }
}

/// Returns the plan of a command for `web`.
fn plan_of(world: &World, change: impl FnOnce(String, Vec<String>) -> Command) -> Plan {
    let state = world.plane.state();
    let asked = change("shop".to_owned(), vec!["web".to_owned()]);
    command(state, "shop", asked, state.at).unwrap()
}

#[test]
fn a_rollback_that_replaces_a_network_announces_the_restarts() {
    let mut world = World::new();
    for subnet in ["10.66.1.0/24", "10.66.2.0/24"] {
        let mut stack = stack("shop", "web v1");
        for network in stack.networks.values_mut() {
            network.subnet = Some(subnet.parse().unwrap());
        }
        let options = DeployOptions::default();
        world.command(Command::Deploy { stack, options }).unwrap();
        world.finish_update();
    }
    let back = rollback_of(&[], Some(1));
    let preview = plan_of(&world, |_, _| back.clone());
    let restart = preview.services[0].restart.as_deref();
    assert_eq!(restart, Some("its network is replaced"));
    let expected = Reply::RolledBack {
        deployment: 1,
        has_changed: true,
    };
    assert_eq!(world.command(back).unwrap(), expected);
}

#[test]
fn previews_scaling_without_a_file() {
    let mut world = World::new();
    world.up("web v1 x2\nproxy v1 global").unwrap();
    world.settle();
    let scale = |services: &[&str], replicas| Command::ScaleServices {
        stack: "shop".to_owned(),
        services: services.iter().map(ToString::to_string).collect(),
        replicas,
        by: "ann@n1".to_owned(),
    };
    let next = plan_of(&world, |_, _| scale(&["web"], 4));
    assert_eq!(shown(&next), "proxy: Keep 1 → 1\nweb: Update 2 → 4");
    let placed = next.services[1].placements.iter();
    let names: Vec<&str> = placed
        .map(|placement| placement.container.as_str())
        .collect();
    assert_eq!(names, ["shop-web-3", "shop-web-4"]);

    world.command(scale(&["web"], 4)).unwrap();
    world.settle();
    assert!(world.tasks().contains("web.4 running"), "{}", world.tasks());
    let last = history::deployments(world.plane.state(), "shop").last();
    assert_eq!(last.unwrap().by, "ann@n1");
    let refused = world.command(scale(&["proxy"], 4));
    let service = "proxy".to_owned();
    assert_eq!(refused, Err(CommandError::FixedScale { service }));

    world.command(scale(&["web"], 0)).unwrap();
    world.settle();
    assert!(!world.tasks().contains("web."), "{}", world.tasks());
}

#[test]
fn previews_a_restart_and_a_rollback() {
    let mut world = World::new();
    let file = |version| format!("app v1 needs web:started+restart\nweb {version} x2");
    world.up(&file("v1")).unwrap();
    world.finish_update();
    world.up(&file("v2")).unwrap();
    world.finish_update();

    let restart = plan_of(&world, |stack, services| Command::RestartServices {
        stack,
        services,
        grace_seconds: None,
        dependents: Dependents::Restart,
    });
    assert_eq!(
        shown(&restart),
        "app: Keep 1 → 1 StopFirst 1 no reason\nweb: Keep 2 → 2 StopFirst 1 no reason"
    );
    let reasons = restart.services.iter().map(|row| row.restart.as_deref());
    let expected = [
        "a service that it depends on is restarted",
        "you requested it",
    ];
    assert_eq!(reasons.collect::<Vec<_>>(), expected.map(Some));
    let interrupts = restart.services.iter().map(|row| {
        let how = row.replacement.as_ref();
        how.is_some_and(|how| how.interrupts)
    });
    assert_eq!(interrupts.collect::<Vec<_>>(), [true, false]);

    let back = plan_of(&world, |stack, services| Command::RollBack {
        stack,
        services,
        to: None,
        by: String::new(),
    });
    let web = &back.services[1];
    assert_eq!(web.action, Action::Replace);
    assert_eq!(web.differences[0].after.as_deref(), Some("v1"));
}

#[test]
fn warns_about_a_bind_mount_whose_source_has_changed() {
    let mut world = World::new();
    world.up("db v1 writes /shop/data").unwrap();
    world.settle();
    let next = plan(&world, "db v1 writes /shop/db");
    assert!(next.services[0].warnings[0].contains("`/shop/data` is left behind"));
    let next = plan(&world, "db v1 reads /shop/data");
    assert!(next.services[0].warnings.is_empty());
}

#[test]
fn warns_about_data_that_a_service_will_not_have() {
    for db in ["db v1", "db v1 global"] {
        let mut world = World::new();
        world.up(&format!("{db} volume data")).unwrap();
        world.settle();
        let next = plan(&world, &format!("{db} volume other"));
        assert!(next.services[0].warnings[0].contains("`shop_data` is left behind"));
        let state = world.plane.state();
        let lost = without_node(state, "shop", "n1", state.at).unwrap();
        assert_eq!(shown(&lost), "db: Update 1 → 0");
        assert!(lost.services[0].warnings[0].contains("`shop_data` is only on"));
    }
}

#[test]
fn says_whether_a_migration_runs() {
    let mut world = World::new();
    let text = |version| format!("migrate {version}\nweb v1 needs migrate:completed");
    world.up(&text("v1")).unwrap();
    world.settle();
    let while_it_runs = plan(&world, &text("v1"));
    assert_eq!(while_it_runs.services[0].one_shot, Some(OneShot::HasRun));
    assert!(!while_it_runs.has_changes(), "{while_it_runs:?}");
    let next = plan(&world, &text("v2"));
    assert_eq!(next.services[0].one_shot, Some(OneShot::Runs));
}

/// Returns a stack with two chained migrations, given its images.
fn chain([db, migrate, seed, web]: [&str; 4]) -> String {
    format!(
        "db {db}
        migrate {migrate} needs db:started
        seed {seed} needs migrate:completed
        web {web} needs seed:completed"
    )
}

/// Deploys two files, and checks that the plan of a command says which migrations it runs.
fn check_runs(files: [&str; 2], last: &Command) {
    let finish = |world: &mut World| (0..3).for_each(|_| world.finish_update());
    let mut world = World::new();
    for image in ["m1", "m2", "s1", "s2"] {
        world.fate(image, Fate::Exit(0));
    }
    world.fate("broken", Fate::Exit(1));
    for file in files {
        world.up(file).unwrap();
        finish(&mut world);
    }
    // A plan assumes that every container works.
    world.fate("broken", Fate::Exit(0));
    let state = world.plane.state();
    let planned = match last.clone() {
        Command::Deploy { stack, options } => deployment(state, stack, options, state.at),
        other => command(state, "shop", other, state.at),
    };
    let warnings = warnings_of(state, "shop", last.clone());
    world.take_trace();
    assert_eq!(world.command(last.clone()).is_ok(), planned.is_ok());
    let Ok(planned) = planned else {
        return;
    };
    finish(&mut world);
    let (trace, tasks) = (world.take_trace(), world.tasks());
    for name in ["migrate", "seed"] {
        let case = format!("{name} in {files:?}, then {last:?}: {trace}; {tasks}");
        let line = planned.services.iter().find(|it| it.name == name).unwrap();
        let is_announced = line.one_shot == Some(OneShot::Runs);
        let has_run = trace.contains(&format!("start shop-{name}-1"));
        // A run behind a failed migration starts when that one has been repaired.
        let is_held_back = name == "seed"
            && tasks.contains("migrate.1 failed")
            && (tasks.contains("seed.1 new") || tasks.contains("seed.1 pending"));
        assert!(
            is_announced == has_run || is_announced && is_held_back,
            "{case}"
        );
        let is_warned = is_announced && matches!(last, Command::RollBack { .. });
        let says_so = |text: &String| text.contains("the rollback runs it");
        assert_eq!(line.warnings.iter().any(says_so), is_warned, "{case}");
        let mut printed = warnings.iter().filter(|text| text.starts_with(name));
        assert_eq!(printed.any(says_so), is_warned, "{case}");
    }
}

#[test]
fn a_migration_runs_exactly_if_the_plan_says_so() {
    let up = |file: &str| Command::Deploy {
        stack: stack("shop", file),
        options: DeployOptions::default(),
    };
    let first = chain(["d1", "m1", "s1", "w1"]);
    for db in ["d1", "d2"] {
        for migrate in ["m1", "m2", "broken"] {
            for seed in ["s1", "s2", "broken"] {
                let second = chain([db, migrate, seed, "w2"]);
                for last in [
                    up(&first),
                    up(&second),
                    rollback_of(&[], None),
                    rollback_of(&["migrate"], None),
                    rollback_of(&["seed", "web"], None),
                    rollback_of(&["migrate", "seed", "web"], None),
                ] {
                    check_runs([first.as_str(), second.as_str()], &last);
                }
            }
        }
    }
}

#[test]
fn a_failed_update_is_retried() {
    let (starting, unhealthy) = (HealthStatus::Starting, HealthStatus::Unhealthy);
    let fates = [
        Fate::Health(starting),
        Fate::Health(unhealthy),
        Fate::Exit(1),
        Fate::Reject,
    ];
    for fate in fates {
        for policy in ["", "restart always"] {
            let text = |version| format!("web {version} x3 checked {policy}");
            let mut world = World::new();
            world.up(&text("v1")).unwrap();
            world.finish_update();
            world.fate("v2", fate.clone());
            world.up(&text("v2")).unwrap();
            for _ in 0..8 {
                world.finish_update();
                world.wait(std::time::Duration::from_secs(100));
            }
            let expected = "web: Replace 3 → 3 StartFirst 1 no reason";
            assert_eq!(
                shown(&plan(&world, &text("v2"))),
                expected,
                "{fate:?} {policy}"
            );
        }
    }
}

#[test]
fn a_container_that_has_failed_starts_again() {
    let mut world = World::new();
    world.up("job v1").unwrap();
    world.settle();
    world.crash("shop-job-1", 3);
    world.settle();
    let next = plan(&world, "job v1");
    assert_eq!(shown(&next), "job: Keep 0 → 1");
    assert_eq!(next.services[0].restart.as_deref(), Some("it failed"));
}

fn create(world: &mut World, text: &str) {
    let options = DeployOptions {
        start: Start::Later,
        ..DeployOptions::default()
    };
    world.up_with(text, options).unwrap();
    world.finish_update();
}

#[test]
fn says_which_created_containers_start() {
    let text = |version: u32| {
        format!(
            "job j{version} job 1/0\nmigrate m{version}\nweb w{version} needs migrate:completed"
        )
    };
    for is_update in [false, true] {
        let mut world = World::new();
        world.fate("job", Fate::Exit(0));
        world.fate("migrate", Fate::Exit(0));
        if is_update {
            world.up(&text(1)).unwrap();
            world.finish_update();
        }
        create(&mut world, &text(2));
        let next = plan(&world, &text(2));
        assert!(next.has_changes(), "{next:?}");
        let starts = next.services.iter();
        let starts = starts.map(|row| (row.containers_started, row.one_shot));
        let runs = (1, Some(OneShot::Runs));
        assert_eq!(starts.collect::<Vec<_>>(), [runs, runs, (1, None)]);
        world.up(&text(2)).unwrap();
        world.finish_update();
        let last = plan(&world, &text(2));
        assert!(!last.has_changes(), "{last:?}");
    }
}

#[test]
fn says_that_no_start_runs_nothing() {
    let text = |version| format!("migrate {version}\nweb {version} needs migrate:completed");
    let preview = |world: &World, text: &str| {
        let options = DeployOptions {
            start: Start::Later,
            ..DeployOptions::default()
        };
        let state = world.plane.state();
        deployment(state, stack("shop", text), options, state.at).unwrap()
    };
    let mut world = World::new();
    world.fate("migrate", Fate::Exit(0));
    let first = preview(&world, &text("v1"));
    assert_eq!(first.services[0].one_shot, Some(OneShot::Created));
    world.up(&text("v1")).unwrap();
    world.finish_update();
    let next = preview(&world, &text("v2"));
    assert_eq!(next.services[0].one_shot, Some(OneShot::Created));
    assert_eq!(next.services[1].replacement, Some(without_start(1)));
}

#[test]
fn says_that_a_stopped_schedule_starts() {
    let mut world = World::new();
    let text = "backup v1 every 60";
    create(&mut world, text);
    let next = plan(&world, text);
    let reason = next.services[0].restart.as_deref();
    assert_eq!(reason, Some("its schedule is stopped"));
    world.up(text).unwrap();
    assert!(!plan(&world, text).has_changes());
}

/// Traefik 3.7.1 drops a router that two containers define differently.
#[test]
fn warns_if_two_versions_define_a_traefik_router_differently() {
    let file = |words: &str, router: &str, rule: &str| {
        let mut file = stack("shop", &format!("web {words}"));
        let container = Arc::make_mut(&mut file.services.get_mut("web").unwrap().container);
        let key = format!("traefik.http.routers.{router}.rule");
        container.labels.insert(key, rule.to_owned());
        file
    };
    for (words, router, rule, warns) in [
        ("v2", "app", "Host(`b`)", true),
        ("v2", "app", "Host(`a`)", false),
        ("v2", "other", "Host(`b`)", false),
        ("v2 volume data", "app", "Host(`b`)", false),
    ] {
        let mut world = World::new();
        let (stack, options) = (file("v1", "app", "Host(`a`)"), DeployOptions::default());
        world.command(Command::Deploy { stack, options }).unwrap();
        world.finish_update();
        let (state, options) = (world.plane.state(), DeployOptions::default());
        let plan = deployment(state, file(words, router, rule), options, state.at).unwrap();
        let warnings = plan.services[0].warnings.concat();
        assert_eq!(warnings.contains("answers 404"), words.contains("volume"));
        assert_eq!(
            warnings.contains("`traefik.http.routers.app`"),
            warns,
            "{words} {rule}"
        );
    }
}
