use serde_json::{Value, json};

use super::*;
use crate::control_plane::command::{Command, DeployOptions, Orphans, Recreate};
use crate::control_plane::error::CommandError;
use crate::control_plane::tests::world::{World, rollback_of, stack};
use crate::state::draft::{Draft, IdGenerator};

fn scope(grants: &str) -> StackScope {
    let grants = grants.split_whitespace().map(|it| it.parse().unwrap());
    StackScope {
        stack: "shop".to_owned(),
        grants: grants.collect(),
    }
}

fn merge(into: &mut Value, patch: Value) {
    match (into, patch) {
        (Value::Object(into), Value::Object(patch)) => {
            for (key, value) in patch {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, patch) => *into = patch,
    }
}

/// Returns a stack with the service `web`, changed as a client that writes its own JSON could.
fn patched(name: &str, patch: Value) -> Stack {
    let mut json = serde_json::to_value(stack(name, "web v1")).unwrap();
    merge(&mut json, patch);
    serde_json::from_value(json).unwrap()
}

fn service(patch: Value) -> Value {
    json!({"services": {"web": patch}})
}

fn container(patch: Value) -> Value {
    service(json!({"container": patch}))
}

fn deploy(stack: Stack) -> Command {
    let options = DeployOptions::default();
    Command::Deploy { stack, options }
}

/// Returns the grants that are missing for a command, with `never` for what none allows.
fn missing(world: &mut World, grants: &str, command: Command) -> String {
    let refusal = match world.command(command.within(Some(&scope(grants)))) {
        Ok(_) => return String::new(),
        Err(CommandError::OutOfScope(refusal)) => refusal,
        Err(other) => panic!("{other}"),
    };
    let name = |it: &Violation| (it.grant.as_ref()).map_or("never".to_owned(), Grant::to_string);
    Vec::from_iter(BTreeSet::from_iter(refusal.violations.iter().map(name))).join(" ")
}

/// Checks that a stack needs exactly these grants.
#[track_caller]
fn check(patch: Value, needed: &str) {
    let (mut world, stack) = (World::new(), patched("shop", patch));
    assert_eq!(missing(&mut world, "", deploy(stack.clone())), needed);
    assert_eq!(world.plane.state().stacks.is_empty(), !needed.is_empty());
    if !needed.contains("never") {
        assert_eq!(
            check_stack(world.plane.state(), &scope(needed), &stack),
            Ok(())
        );
    }
}

fn bind(path: &str, read_only: bool) -> Value {
    let source = json!({"bind": {"path": path, "create": false, "recursive": true}});
    json!([{"target": "/mnt", "read_only": read_only, "source": source}])
}

fn mounting(volume: &str) -> Value {
    let source = json!({"volume": {"name": volume, "no_copy": false}});
    container(json!({"mounts": [{"target": "/mnt", "read_only": false, "source": source}]}))
}

fn with_volume(name: &str, mut settings: Value) -> Value {
    let mut patch = mounting(name);
    merge(&mut settings, json!({"name": name}));
    merge(&mut patch, json!({"volumes": {"data": settings}}));
    patch
}

fn routing(host: &str, path: &str) -> Value {
    service(json!({"routes": [{"host": host, "path": path, "port": 80, "tls": "off"}]}))
}

#[test]
fn forward_auth_names_only_a_service_of_the_stack() {
    let mut world = World::new();
    world.command(deploy(stack("shop_db", "api v1"))).unwrap();
    for (name, expected) in [("db_api", "never"), ("api", "never"), ("web", "")] {
        let url = json!({"is_https": false, "host": name, "port": null, "path": "/"});
        let mut patch = routing("shop.test", "/");
        patch["services"]["web"]["routes"][0]["rules"] =
            json!({"forward_auth": {"url": url, "service": name, "headers": []}});
        let command = deploy(patched("shop", patch));
        assert_eq!(missing(&mut world, "domain=shop.test", command), expected);
    }
}

#[test]
#[rustfmt::skip]
fn each_way_to_the_host_needs_its_grant() {
    check(container(json!({"cap_drop": ["ALL"], "cap_add": ["cap_chown"], "oom_score_adj": 5})), "");
    check(container(json!({"privileged": true})), "privileged");
    check(container(json!({"dns": ["127.0.0.9"]})), "fetch=127.0.0.9");
    check(container(json!({"network": {"attached": [{"network": "shop_default", "link_local_ips": ["169.254.0.1", "192.0.2.1"]}]}})), "subnet=192.0.2.1/32");
    check(container(json!({"post_start": [{"command": ["sh"], "privileged": true}]})), "privileged");
    check(container(json!({"cap_add": ["net_admin", "ALL"]})), "cap=ALL cap=NET_ADMIN");
    check(container(json!({"devices": [{"source": "/dev/sda", "target": "/d", "permissions": "r"}]})), "device=/dev/sda");
    check(container(json!({"device_cgroup_rules": ["b *:* rwm"]})), "device-cgroup-rules");
    check(container(json!({"network": "host", "pid": "host", "userns": "host"})), "host-network host-pid host-userns");
    check(container(json!({"security": {"seccomp": "unconfined", "masked_paths": []}})), "seccomp systempaths");
    check(container(json!({"oom_score_adj": -1, "cgroup_parent": "/"})), "cgroup-parent priority");
    check(container(json!({"logging": {"options": {"syslog-address": "unix:///run/x"}}})), "log-driver=syslog");
    check(container(json!({"mounts": bind("/etc", true)})), "bind-ro=/etc");
    check(container(json!({"mounts": bind("/srv", false)})), "bind=/srv");
    check(container(json!({"ports": [{"published": [22, 22], "target": 80, "protocol": "tcp", "mode": "host"}]})), "port=22/tcp");
    check(with_volume("shop_data", json!({"driver_opts": {"device": "/", "o": "bind"}})), "driver-opts=shop_data");
    check(json!({"networks": {"default": {"driver": "macvlan"}}}), "driver-opts=shop_default");
    check(json!({"networks": {"default": {"subnet": "203.0.113.0/24"}}}), "subnet=203.0.113.0/24");
}

#[test]
#[rustfmt::skip]
fn each_way_to_another_stack_needs_its_grant() {
    check(with_volume("shop_db_data", json!({})), "");
    check(mounting("bank_data"), "volume=bank_data");
    check(with_volume("shopping_data", json!({})), "volume=shopping_data");
    check(with_volume("shop_data", json!({"external": true})), "volume=shop_data");
    check(with_volume("shop_data", json!({"backup": {}})), "backups");
    check(mounting("shop_{{.Task.Slot}}"), "volume=shop_*");
    check(container(json!({"network": {"attached": [{"network": "bank_default"}]}})), "network=bank_default");
    check(container(json!({"secrets": [{"source": "bank_key", "target": "/k", "uid": 0, "gid": 0, "mode": 0}]})), "secret=bank_key");
    check(container(json!({"bind_copies": {"/proc/wharfie-copy/a": {"content": {"config": "bank_conf", "digest": ""}}}})), "config=bank_conf");
    check(service(json!({"container_name": "bank-web-1"})), "container-name=bank-web-1");
    check(routing("bank.example.com", "/"), "domain=bank.example.com");
}

#[test]
#[rustfmt::skip]
fn some_things_are_never_allowed() {
    check(json!({"name": "bank"}), "never");
    check(container(json!({"pid": {"container": "bank-web-1"}})), "never");
    check(container(json!({"labels": {"com.docker.compose.project": "bank"}})), "never");
    check(with_volume("shop_/../../etc", json!({})), "never");
    check(with_volume("shop_data", json!({"set_aside_from": "bank_data"})), "never");
    check(json!({"secrets": {"key": {"name": "shop_key@0123456789ab"}}}), "never");
    let remove = Command::RemoveVolume { name: "shop_data".to_owned() };
    assert_eq!(missing(&mut World::new(), "", remove), "never");
}

#[test]
fn a_copy_does_not_open_the_path_on_the_host() {
    let copied = |path: &str| {
        let copies = json!({path: {"content": {"config": "shop_bind", "digest": ""}}});
        let mut patch = container(json!({"mounts": bind(path, true), "bind_copies": copies}));
        merge(&mut patch, json!({"configs": {"c": {"name": "shop_bind"}}}));
        patch
    };
    check(copied("/proc/wharfie-copy/site.conf"), "");
    check(copied("/etc"), "bind-ro=/etc");
    check(copied("/proc/wharfie-copy/../../etc"), "never");

    let compared = |path: &str| container(json!({"bind_copies": {path: "too_large"}}));
    check(compared("/etc/hostname"), "bind-ro=/etc/hostname");
    check(compared("/proc/wharfie-copy/../../etc"), "never");
}

#[test]
fn a_name_that_fits_two_stacks_belongs_to_one() {
    let data = |stack: &str| deploy(patched(stack, with_volume("shop_db_data", json!({}))));
    let mut world = World::new();
    world.command(deploy(stack("shop_db", "web v1"))).unwrap();
    assert_eq!(missing(&mut world, "", data("shop")), "volume=shop_db_data");
    world.command(data("shop_db")).unwrap();
    assert_eq!(missing(&mut world, "volume=shop_*", data("shop")), "never");

    let mut world = World::new();
    assert_eq!(missing(&mut world, "", data("shop")), "");
    let error = world.command(data("shop_db")).unwrap_err();
    assert!(
        matches!(error, CommandError::AmbiguousName { .. }),
        "{error}"
    );
}

#[test]
fn two_stacks_never_have_containers_with_the_same_name() {
    let named = |name: &str| deploy(patched("shop", service(json!({"container_name": name}))));
    let mut world = World::new();
    world
        .command(deploy(stack("shop-admin", "web v1")))
        .unwrap();
    let taken = named("shop-admin-web-2");
    assert_eq!(missing(&mut world, "container-name=*", taken), "never");

    // The other stack may also come later.
    for first in [
        named("shop-admin-web-2"),
        deploy(stack("shop", "admin-web v1")),
    ] {
        let mut world = World::new();
        assert_eq!(missing(&mut world, "", first), "");
        let second = world.command(deploy(stack("shop-admin", "web v1")));
        assert!(matches!(second, Err(CommandError::NameTaken { .. })));
    }
}

#[test]
fn a_wildcard_grant_excludes_the_domains_of_other_stacks() {
    let mut world = World::new();
    let bank = patched("bank", routing("bank.example.com", "/"));
    world.command(deploy(bank)).unwrap();
    let mut check = |host: &str, expected: &str| {
        let command = deploy(patched("shop", routing(host, "/login")));
        let grants = "domain=*.example.com";
        assert_eq!(missing(&mut world, grants, command), expected);
    };
    check("bank.example.com", "domain=bank.example.com");
    check("*.example.com", "never");
    check("shop.example.com", "");

    let mut world = World::new();
    let bank = patched("bank", routing("*.example.com", "/"));
    world.command(deploy(bank)).unwrap();
    let below = deploy(patched("shop", routing("a.example.com", "/")));
    assert_eq!(
        missing(&mut world, "domain=*.example.com", below),
        "domain=a.example.com"
    );
}

#[test]
fn an_administrators_definition_can_be_replaced_but_not_restored_or_joined() {
    let mut world = World::new();
    let privileged = patched("shop", container(json!({"privileged": true})));
    world.command(deploy(privileged)).unwrap();
    world.finish_update();

    let mut joiner = stack("shop", "spy v1");
    let spy = joiner.services.get_mut("spy").unwrap();
    Arc::make_mut(&mut spy.container).pid =
        wharfie_model::container::NamespaceMode::Service("web".to_owned());
    assert_eq!(missing(&mut world, "", deploy(joiner)), "privileged");

    assert_eq!(missing(&mut world, "", deploy(stack("shop", "web v2"))), "");
    world.finish_update();
    for rollback in [rollback_of(&[], Some(1)), rollback_of(&["web"], None)] {
        assert_eq!(missing(&mut world, "", rollback), "privileged");
    }
    assert_eq!(
        missing(&mut world, "privileged", rollback_of(&[], Some(1))),
        ""
    );
}

/// Returns a deployment of services of the stack `shop`, each with changes to its container.
fn services(shorthand: &str, patches: &[(&str, &Value)]) -> Command {
    let mut json = serde_json::to_value(stack("shop", shorthand)).unwrap();
    for (name, patch) in patches {
        for (key, value) in patch.as_object().unwrap() {
            json["services"][name]["container"][key] = value.clone();
        }
    }
    deploy(serde_json::from_value(json).unwrap())
}

/// Returns each way to share something with a service.
fn joins(name: &str) -> [Value; 4] {
    [
        json!({"pid": {"service": name}}),
        json!({"ipc": {"service": name}}),
        json!({"network": {"service": name}}),
        json!({"volumes_from": [{"container": {"service": name}, "read_only": true}]}),
    ]
}

fn privileged(mut patch: Value) -> Value {
    merge(&mut patch, json!({"privileged": true}));
    patch
}

#[track_caller]
fn check_exposed(world: &mut World, command: Command, service: &str) {
    match world.command(command) {
        Err(CommandError::SharedWithScope(exposure)) => assert_eq!(exposure.service, service),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_service_that_an_administrators_service_joins_cannot_be_replaced() {
    for join in joins("web") {
        let mut world = World::new();
        let both = services("web v1\nside v1", &[("side", &privileged(join))]);
        world.command(both).unwrap();
        world.finish_update();
        assert_eq!(missing(&mut world, "", services("web v1\napi v1", &[])), "");
        assert_eq!(
            missing(&mut world, "", services("web v2", &[])),
            "privileged"
        );
        assert_eq!(
            missing(&mut world, "privileged", services("web v2", &[])),
            ""
        );
    }
}

#[test]
fn a_backup_hook_is_a_change_of_what_runs_in_a_container() {
    let (mut world, [join, ..]) = (World::new(), joins("web"));
    let both = services("web v1\nside v1", &[("side", &privileged(join))]);
    world.command(both).unwrap();
    let hook = service(json!({"policy": {"backup": {"before": ["true"]}}}));
    assert_eq!(
        missing(&mut world, "", deploy(patched("shop", hook))),
        "privileged"
    );
}

#[test]
fn two_services_that_join_a_third_one_are_connected() {
    let (mut world, [join, ..]) = (World::new(), joins("web"));
    let both = services("web v1\nside v1", &[("side", &privileged(join.clone()))]);
    world.command(both).unwrap();
    world.finish_update();
    assert_eq!(
        missing(&mut world, "", services("spy v1", &[("spy", &join)])),
        "privileged"
    );
    // The old container runs until the update succeeds, and returns if it fails.
    let replaced = services("spy v1\nside v2", &[("spy", &join)]);
    assert_eq!(missing(&mut world, "", replaced), "privileged");
}

#[test]
fn a_container_that_another_stack_joins_cannot_be_replaced() {
    let mut world = World::new();
    world.up("web v1").unwrap();
    world.finish_update();
    let joiner = container(json!({"pid": {"container": "shop-web-1"}}));
    world.command(deploy(patched("bank", joiner))).unwrap();
    assert_eq!(missing(&mut world, "", services("web v2", &[])), "never");
}

#[test]
fn a_scopes_service_inherits_nothing_that_is_deployed_later() {
    let more = privileged(json!({}));
    for join in joins("agent") {
        let mut world = World::new();
        let first = services("agent v1\nw v1", &[("w", &join)]);
        assert_eq!(missing(&mut world, "", first), "");
        world.finish_update();
        check_exposed(&mut world, services("agent v1", &[("agent", &more)]), "w");
        let side = privileged(json!({"pid": {"service": "agent"}}));
        check_exposed(&mut world, services("side v1", &[("side", &side)]), "agent");

        // Deploying the same definition does not make the containers the administrator's.
        let mut all = services("agent v1\nw v1", &[("agent", &more), ("w", &join)]);
        check_exposed(&mut world, all.clone(), "w");
        if let Command::Deploy { options, .. } = &mut all {
            options.recreate = Recreate::Always;
        }
        world.command(all).unwrap();
    }
}

#[test]
fn a_client_cannot_choose_the_author() {
    let mut world = World::new();
    let claim = service(json!({"author": {"stack": "shop", "grants": ["privileged"]}}));
    assert_eq!(missing(&mut world, "", deploy(patched("shop", claim))), "");
    let web = world.plane.state().service_named("shop", "web").unwrap();
    assert_eq!(web.spec.author.as_deref(), Some(&scope("")));
}

#[test]
fn a_scopes_service_does_not_get_a_volume_that_is_redefined_later() {
    let mut world = World::new();
    let data = |settings: Value| deploy(patched("shop", with_volume("shop_data", settings)));
    assert_eq!(missing(&mut world, "", data(json!({}))), "");
    let mut after = world.plane.state().clone();
    let mut volume = (*after.volumes["shop_data"]).clone();
    volume.spec.driver_opts = [("device".to_owned(), "/srv".to_owned())].into();
    let change = Change::SetVolume(Arc::new(volume));
    let mut ids = IdGenerator::new([0; 32]);
    let mut draft = Draft::new(&after, &mut ids, after.at);
    draft.push(change.clone());
    after = draft.state().clone();
    let exposure = sharing::check_authors(world.plane.state(), &after, &[change]).unwrap_err();
    assert!(
        exposure
            .to_string()
            .contains("`driver_opts` of `shop_data`"),
        "{exposure}"
    );
}

#[test]
fn the_config_of_an_administrators_service_cannot_be_changed() {
    let with_config = |text: &str, patch: Value| {
        let mut stack = json!({"configs": {"c": {"name": "shop_c"}}});
        merge(&mut stack, patch);
        let mut stack = patched("shop", stack);
        stack.configs.get_mut("c").unwrap().content = Some(text.into());
        stack
    };
    let grant =
        json!({"configs": [{"source": "shop_c", "target": "/c", "uid": 0, "gid": 0, "mode": 0}]});
    let mut world = World::new();
    world
        .command(deploy(with_config("one", container(privileged(grant)))))
        .unwrap();
    let mut other = with_config("two", json!({}));
    other.services = stack("shop", "api v1").services;
    assert_eq!(missing(&mut world, "", deploy(other)), "privileged");
}

#[test]
fn a_container_does_not_start_in_what_an_automatic_rollback_brings_back() {
    let (mut world, [join, ..]) = (World::new(), joins("web"));
    let both = services("web v1\nside v1", &[("side", &join)]);
    assert_eq!(missing(&mut world, "", both), "");
    world.finish_update();
    let refusals = |state: &State| {
        let node = crate::control_plane::tests::world::node();
        let assignment = crate::assignment::AssignmentInputs::read(state).assignment(&node, 0);
        let refused = assignment.tasks.iter().filter(|it| it.refusal.is_some());
        Vec::from_iter(refused.map(|it| it.service.clone()))
    };
    let state = world.plane.state();
    assert!(refusals(state).is_empty());
    for name in ["web", "side"] {
        let mut service = Service::clone(state.service_named("shop", name).unwrap());
        let spec = Arc::make_mut(&mut service.spec);
        (spec.author, Arc::make_mut(&mut spec.container).privileged) = (None, true);
        service
            .versions
            .insert(service.version, service.spec.clone());
        let mut ids = IdGenerator::new([0; 32]);
        let mut draft = Draft::new(state, &mut ids, state.at);
        draft.push(Change::SetService(Arc::new(service)));
        assert_eq!(refusals(draft.state()), ["side"]);
    }
}

#[test]
fn the_number_of_services_is_limited() {
    let many = Vec::from_iter((0..=MAX_SERVICES).map(|number| format!("s{number} v1")));
    assert_eq!(
        missing(&mut World::new(), "", services(&many.join("\n"), &[])),
        "never"
    );
}

#[test]
fn the_number_of_dependencies_is_limited() {
    // Each service depends on all earlier ones: 990 entries for 45 services, and 1,035 for 46.
    let line = |number: usize| {
        let needs = (0..number).map(|other| format!(" needs s{other}:started"));
        format!("s{number} v1{}\n", String::from_iter(needs))
    };
    for (count, expected) in [(45, ""), (46, "never")] {
        let file = services(&String::from_iter((0..count).map(line)), &[]);
        assert_eq!(missing(&mut World::new(), "", file), expected);
    }
}

#[test]
fn an_administrators_edit_of_a_scopes_service_is_not_inherited() {
    let (mut world, [.., join]) = (World::new(), joins("agent"));
    assert_eq!(
        missing(&mut world, "", services("agent v1\nw v1", &[("w", &join)])),
        ""
    );
    world.finish_update();
    // `docker service update` begins with the stored definition.
    let mut edit = services("agent v1", &[("agent", &privileged(json!({})))]);
    if let Command::Deploy { stack, .. } = &mut edit {
        claim(
            &State::default(),
            &scope(""),
            stack,
            &mut DeployOptions::default(),
        );
    }
    check_exposed(&mut world, edit, "agent");
}

#[test]
fn a_container_does_not_start_beside_a_scopes_container_that_is_slow_to_stop() {
    let (mut world, [join, ..]) = (World::new(), joins("web"));
    world.up("web v1").unwrap();
    world.finish_update();
    assert_eq!(
        missing(&mut world, "", services("spy v1", &[("spy", &join)])),
        ""
    );
    world.finish_update();
    let mut admin = services("web v1\nside v1", &[("side", &privileged(join))]);
    if let Command::Deploy { options, .. } = &mut admin {
        options.orphans = Orphans::Remove;
    }
    world.command(admin).unwrap();
    let side = world
        .assignment
        .tasks
        .iter()
        .find(|it| it.service == "side");
    assert!(side.unwrap().refusal.is_some());
    world.finish_update();
    assert!(world.assignment.tasks.iter().all(|it| it.refusal.is_none()));
}

#[test]
fn the_number_of_connections_is_limited() {
    let from = json!({"container": {"service": "web"}, "read_only": true});
    let many = json!({"volumes_from": vec![from; 101]});
    let command = services("web v1\nw v1", &[("w", &many)]);
    assert_eq!(missing(&mut World::new(), "", command), "never");
}
