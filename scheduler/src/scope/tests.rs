use serde_json::{Value, json};

use super::*;
use crate::control_plane::command::{Command, DeployOptions};
use crate::control_plane::error::CommandError;
use crate::control_plane::tests::world::{World, rollback_of, stack};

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
    check(container(json!({"bind_copies": {"/a": {"content": {"config": "bank_conf", "digest": ""}}}})), "config=bank_conf");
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
