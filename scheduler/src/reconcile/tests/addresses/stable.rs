//! A client resolves a name once and keeps the address. These tests check which containers it reaches later.

use std::net::IpAddr;
use std::sync::Arc;

use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::container::{ContainerSpec, Mount, MountSource, NetworkAttachment, NetworkMode};
use wharfie_model::id::ContainerId;
use wharfie_model::service::{EndpointMode, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::task::{HealthStatus, StopRequest, TaskState};
use wharfie_model::virtual_address::VirtualAddress;

use crate::control_plane::Command;
use crate::control_plane::command::{DeployOptions, Reply, RunningContainers, Volumes};
use crate::control_plane::tests::world::{Fate, World, stack};

fn networks(world: &World) -> impl Iterator<Item = &AssignedNetwork> {
    world.assignment.networks.iter()
}

fn virtual_addresses(world: &World) -> impl Iterator<Item = &VirtualAddress> {
    networks(world).flat_map(|network| &network.virtual_addresses)
}

/// Returns the address under which other services see a container.
fn seen(world: &World, container: &str) -> IpAddr {
    let own = resolve_all(world, container)[0];
    let mut sources = virtual_addresses(world).flat_map(VirtualAddress::sources);
    let found = sources.find(|(sender, _)| *sender == own);
    found.map_or(own, |(_, seen)| seen)
}

fn resolve_all(world: &World, name: &str) -> Vec<IpAddr> {
    let found = networks(world).find_map(|network| network.names.get(name));
    found.cloned().unwrap_or_default()
}

#[track_caller]
fn resolve(world: &World, name: &str) -> IpAddr {
    let addresses = resolve_all(world, name);
    assert_eq!(addresses.len(), 1, "{name}: {addresses:?}");
    addresses[0]
}

/// Returns the names and images of the running containers that an address routes to.
fn reached(world: &World, address: IpAddr) -> String {
    let mut all = virtual_addresses(world).flat_map(VirtualAddress::frontends);
    let found = all.find(|(found, _)| *found == address);
    let targets = found.map_or_else(|| vec![address], |(_, backends)| backends.into_owned());
    let state = world.plane.state();
    let mut containers: Vec<String> = (world.assignment.tasks.iter())
        .filter(|task| state.tasks[&task.id].status.state == TaskState::Running)
        .filter(|task| (task.interfaces[0].addresses()).any(|own| targets.contains(&own)))
        .map(|task| format!("{} {}", task.name, task.spec.image))
        .collect();
    containers.sort();
    containers.join(", ")
}

fn deploy(world: &mut World, stack: Stack) {
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    for _ in 0..4 {
        world.finish_update();
    }
}

fn up(world: &mut World, shorthand: &str) {
    deploy(world, stack("shop", shorthand));
}

fn container_of<'a>(stack: &'a mut Stack, service: &str) -> &'a mut ContainerSpec {
    Arc::make_mut(&mut stack.services.get_mut(service).unwrap().container)
}

fn request_of<'a>(stack: &'a mut Stack, service: &str) -> &'a mut NetworkAttachment {
    match &mut container_of(stack, service).network {
        NetworkMode::Attached(requested) => &mut requested[0],
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_names_of_a_service_and_its_container_outlive_updates() {
    for options in ["", "start-first", "one-by-one", "volume data"] {
        let mut world = World::new();
        up(&mut world, &format!("web v1 {options}"));
        let mut kept = vec![resolve(&world, "web")];
        for version in 2..6 {
            kept.push(resolve(&world, "shop-web-1"));
            up(&mut world, &format!("web v{version} {options}"));
            assert_eq!(resolve(&world, "web"), kept[0]);
            for address in &kept {
                let expected = format!("shop-web-1 v{version}");
                assert_eq!(reached(&world, *address), expected, "{options}: {address}");
            }
        }
    }
}

#[test]
fn the_address_of_a_service_outlives_scaling() {
    let mut world = World::new();
    up(&mut world, "web v1 x0");
    up(&mut world, "web v1");
    let kept = resolve(&world, "web");
    up(&mut world, "web v1 x3");
    let all = "shop-web-1 v1, shop-web-2 v1, shop-web-3 v1";
    assert_eq!(reached(&world, kept), all);
    up(&mut world, "web v1 x0");
    up(&mut world, "web v1");
    assert_eq!(reached(&world, kept), "shop-web-1 v1");
}

#[test]
fn a_replica_is_seen_under_one_address_that_leads_back_to_it() {
    let mut world = World::new();
    up(&mut world, "web v1");
    assert_eq!(seen(&world, "shop-web-1"), resolve(&world, "web"));
    up(&mut world, "web v1 x3");
    let addresses = |world: &World| [1, 2, 3].map(|slot| seen(world, &format!("shop-web-{slot}")));
    let before = addresses(&world);
    up(&mut world, "web v2 x3");
    assert_eq!(addresses(&world), before);
    assert_eq!(
        before.map(|address| reached(&world, address)),
        ["shop-web-1 v2", "shop-web-2 v2", "shop-web-3 v2"]
    );
    up(&mut world, "web v2 x2");
    assert_eq!(reached(&world, before[2]), "shop-web-1 v2, shop-web-2 v2");
    up(&mut world, "web v2");
    assert_eq!(seen(&world, "shop-web-1"), resolve(&world, "web"));
    assert_eq!(before.map(|it| reached(&world, it)), ["shop-web-1 v2"; 3]);
}

#[test]
fn only_a_replica_without_data_of_its_own_passes_its_connections_on() {
    for (volume, expected) in [("", "shop-db-1 v1"), ("volume data-{{.Task.Slot}}", "")] {
        let mut world = World::new();
        up(&mut world, &format!("db v1 x2 {volume}"));
        let second = seen(&world, "shop-db-2");
        world.crash("shop-db-2", 1);
        assert_eq!(reached(&world, second), expected);
    }
}

#[test]
fn a_named_container_keeps_its_real_address_until_the_service_is_scaled() {
    let mut world = World::new();
    up(&mut world, "web v1 named front");
    let kept = resolve(&world, "web");
    assert_eq!(resolve(&world, "front"), kept);
    world.fate("broken", Fate::NoProgram);
    up(&mut world, "web broken named front");
    up(&mut world, "web v2 named front");
    assert_eq!(resolve(&world, "front"), kept);
    assert_eq!(reached(&world, kept), "front v2");
    up(&mut world, "web v3 x2");
    assert_eq!(resolve(&world, "web"), kept);
    assert_eq!(reached(&world, kept), "shop-web-1 v3, shop-web-2 v3");
}

#[test]
fn a_new_version_that_is_not_healthy_gets_no_connections() {
    let mut world = World::new();
    up(&mut world, "web v1");
    let kept = resolve(&world, "web");
    world.fate("v2", Fate::Health(HealthStatus::Starting));
    up(&mut world, "web v2 checked");
    assert_eq!(reached(&world, kept), "shop-web-1 v1");
}

#[test]
fn a_reused_address_routes_to_the_old_container_until_the_new_one_is_healthy() {
    let mut world = World::new();
    up(&mut world, "web v1");
    let kept = resolve(&world, "shop-web-1");
    up(&mut world, "web v2");
    world.fate("v3", Fate::Health(HealthStatus::Starting));
    up(&mut world, "web v3 checked");
    assert_eq!(reached(&world, kept), "shop-web-1 v2");
    let spare = (networks(&world).flat_map(|network| &network.virtual_addresses))
        .find(|spare| spare.address == kept)
        .unwrap();
    assert!(spare.direct_clients.contains(&spare.backends[0]));
    up(&mut world, "web v4");
    assert_eq!(reached(&world, kept), "shop-web-1 v4");
}

#[test]
fn a_service_has_its_address_while_it_waits_for_a_dependency() {
    let mut world = World::new();
    world.fate("db", Fate::Health(HealthStatus::Starting));
    up(&mut world, "db v1 checked\nweb v1 needs db:healthy");
    let kept = resolve(&world, "web");
    assert_eq!(reached(&world, resolve(&world, "db")), "shop-db-1 v1");
    world.fate("db", Fate::Health(HealthStatus::Healthy));
    world.settle();
    assert_eq!(reached(&world, kept), "shop-web-1 v1");
}

#[test]
fn a_small_network_has_one_address_for_each_service() {
    let mut world = World::new();
    let on_small_network = |version: u32| {
        let mut stack = stack("shop", &format!("a v1\nb v1\nc v1\nweb v{version}"));
        stack.networks.get_mut("default").unwrap().subnet = "10.9.0.0/29".parse().ok();
        stack
    };
    deploy(&mut world, on_small_network(1));
    let kept = resolve(&world, "web");
    deploy(&mut world, on_small_network(2));
    assert_eq!(reached(&world, kept), "shop-web-1 v2");
}

#[test]
fn a_static_address_takes_precedence_over_a_spare_one() {
    let mut world = World::new();
    up(&mut world, "web v1");
    up(&mut world, "web v2");
    let mut stack = stack("shop", "web v2\ndns v1");
    request_of(&mut stack, "dns").ipv4_address = "172.18.0.2".parse().ok();
    deploy(&mut world, stack);
    assert_eq!(resolve(&world, "dns").to_string(), "172.18.0.2");
    assert_eq!(reached(&world, resolve(&world, "dns")), "shop-dns-1 v1");
}

#[test]
fn addresses_on_an_external_network_outlive_down_and_up() {
    let mut world = World::new();
    deploy(&mut world, stack("edge", "proxy v1"));
    let on_edge = |shorthand: &str| {
        let mut stack = stack("shop", shorthand);
        for name in Vec::from_iter(stack.services.keys().cloned()) {
            request_of(&mut stack, &name).network = "edge_default".into();
        }
        let network = stack.networks.get_mut("default").unwrap();
        (network.name, network.external) = ("edge_default".into(), true);
        stack
    };
    deploy(&mut world, on_edge("web v1"));
    let kept = ["web", "shop-web-1"].map(|name| resolve(&world, name));
    world.down(Volumes::Delete);
    world.settle();
    deploy(&mut world, on_edge("api v1\nweb v2"));
    for address in kept {
        assert_eq!(reached(&world, address), "shop-web-1 v2");
    }
}

#[test]
fn dnsrr_takes_effect_on_a_service_that_has_a_virtual_ip() {
    let mut world = World::new();
    up(&mut world, "web v1");
    let mut stack = stack("shop", "web v1 x2");
    stack.services.get_mut("web").unwrap().endpoint_mode = EndpointMode::Dnsrr;
    deploy(&mut world, stack);
    assert_eq!(resolve_all(&world, "web").len(), 2);
}

#[test]
fn aliases_have_tasks_records_and_templated_hostnames_resolve_to_one_container() {
    let mut world = World::new();
    let mut stack = stack("shop", "db v1 x2");
    request_of(&mut stack, "db").aliases = vec!["store".into()];
    container_of(&mut stack, "db").hostname = Some("db-{{.Task.Slot}}".into());
    deploy(&mut world, stack);
    assert_eq!(resolve(&world, "store"), resolve(&world, "db"));
    assert_eq!(resolve_all(&world, "tasks.store").len(), 2);
    assert_eq!(reached(&world, resolve(&world, "db-2")), "shop-db-2 v1");
}

#[test]
fn an_alias_of_two_services_leaves_out_the_one_without_a_container() {
    let mut world = World::new();
    let mut stack = stack("shop", "blue v1 x2\ngreen v1");
    for service in ["blue", "green"] {
        request_of(&mut stack, service).aliases = vec!["app".into()];
    }
    deploy(&mut world, stack);
    world.crash("shop-blue-1", 1);
    world.crash("shop-blue-2", 1);
    assert_eq!(resolve(&world, "app"), resolve(&world, "green"));
}

#[test]
fn replicas_with_volumes_have_the_same_addresses_after_down_and_up() {
    let mut world = World::new();
    let dual_stack = |shorthand: &str| {
        let mut stack = stack("shop", shorthand);
        stack.networks.get_mut("default").unwrap().enable_ipv6 = true;
        stack
    };
    let names = ["db", "shop-db-1", "shop-db-2", "shop-db-3"];
    let addresses = |world: &World| names.map(|name| (resolve_all(world, name), seen(world, name)));
    let db = "db v1 x3 volume data-{{.Task.Slot}}";
    deploy(&mut world, dual_stack(&format!("cache v1\n{db}")));
    let before = addresses(&world);
    world.down(Volumes::Keep);
    world.settle();
    // Neither another stack nor another service takes them meanwhile.
    deploy(&mut world, stack("blog", "web v1"));
    deploy(&mut world, dual_stack(&format!("a v1 x4\n{db}")));
    assert_eq!(addresses(&world), before);
}

#[test]
fn containers_with_bind_mounts_have_the_same_addresses_after_down_and_up() {
    let mut world = World::new();
    let with_bind_mount = |shorthand: &str| {
        let mut stack = stack("shop", shorthand);
        container_of(&mut stack, "db").mounts.push(Mount {
            target: "/data".into(),
            read_only: false,
            source: MountSource::Bind {
                path: "/shop/data".into(),
                create: true,
                propagation: None,
                recursive: true,
                writable_below: false,
            },
        });
        stack
    };
    let addresses = |world: &World| ["db", "shop-db-1"].map(|name| resolve(world, name));
    deploy(&mut world, with_bind_mount("db v1"));
    let before = addresses(&world);
    world.down(Volumes::Keep);
    world.settle();
    deploy(&mut world, stack("blog", "web v1"));
    deploy(&mut world, with_bind_mount("a v1\ndb v1"));
    assert_eq!(addresses(&world), before);
}

fn create(world: &mut World, name: &str) -> ContainerId {
    let network = NetworkMode::Attached(vec![NetworkAttachment {
        network: "bridge".into(),
        // `app.v2` has the alias `app`.
        aliases: Vec::from_iter(name.split_once('.').map(|(alias, _)| alias.to_owned())),
        ..NetworkAttachment::default()
    }]);
    let container = Arc::new(ContainerSpec {
        image: "v1".into(),
        network,
        ..ContainerSpec::default()
    });
    let command = Command::CreateContainer {
        name: Some(name.into()),
        stack: None,
        anonymous_volumes: [].into(),
        spec: ServiceSpec {
            container,
            ..ServiceSpec::default()
        },
        node: None,
    };
    let Ok(Reply::ContainerCreated { id, .. }) = world.command(command) else {
        panic!("{name} is not created");
    };
    world.settle();
    id
}

/// Runs steps such as `create a app`, `rename a old`, `start a`, in which `a` stands for a container.
#[track_caller]
fn check_standalone_keeps_address(steps: &str) {
    let mut world = World::new();
    let mut containers = std::collections::BTreeMap::new();
    let mut kept = None;
    for step in format!("create a app, start a, create x other, start x, {steps}").split(", ") {
        let words: Vec<&str> = step.split(' ').collect();
        if let ["create", key, name] = words[..] {
            containers.insert(key.to_owned(), create(&mut world, name));
            continue;
        }
        let container = containers[words[1]].clone();
        let command = match words[..] {
            ["start", _] => Command::StartContainer { container },
            ["stop", _] => Command::StopContainer {
                container,
                request: StopRequest::default(),
            },
            ["rename", _, name] => Command::RenameContainer {
                container,
                name: name.into(),
            },
            _ => Command::RemoveContainer {
                container,
                running: RunningContainers::Skip,
                volumes: Volumes::Keep,
            },
        };
        world.command(command).unwrap();
        world.settle();
        kept = kept.or_else(|| Some(resolve(&world, "app")));
    }
    assert_eq!(Some(resolve(&world, "app")), kept, "{steps}");
}

#[test]
fn a_standalone_container_gets_the_address_of_the_last_one_with_its_name() {
    check_standalone_keeps_address("stop a, rm a, create b app, start b");
    // Docker Compose.
    check_standalone_keeps_address("create b new, stop a, rm a, rename b app, start b");
    // Docker Compose v1. The old container gets another address if it runs again.
    check_standalone_keeps_address("stop a, rename a old, create b app, start b, start a");
}

#[test]
fn a_standalone_container_gets_the_address_of_the_last_one_with_its_alias() {
    let mut world = World::new();
    let addresses = ["app.v1", "app.v2"].map(|name| {
        let container = create(&mut world, name);
        let start = Command::StartContainer {
            container: container.clone(),
        };
        world.command(start).unwrap();
        world.settle();
        let address = resolve(&world, "app");
        let remove = Command::RemoveContainer {
            container,
            running: RunningContainers::Kill,
            volumes: Volumes::Keep,
        };
        world.command(remove).unwrap();
        world.settle();
        address
    });
    assert_eq!(addresses[0], addresses[1]);
}
