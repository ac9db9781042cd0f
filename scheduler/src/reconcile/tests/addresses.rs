//! Tests the allocation of addresses.

use std::sync::Arc;

use wharfie_model::container::{NetworkAttachment, NetworkMode};

use crate::control_plane::Command;
use crate::control_plane::command::DeployOptions;
use crate::control_plane::tests::world::{World, stack};
use crate::reconcile::allocate::subnet;

mod stable;

/// Formats container names and addresses, sorted by name.
fn addresses(world: &World) -> String {
    let mut lines: Vec<String> = world
        .assignment
        .tasks
        .iter()
        .map(|task| format!("{} {}", task.name, task.interfaces[0].address))
        .collect();
    lines.sort();
    lines.join(", ")
}

#[test]
fn a_restarted_container_keeps_its_address() {
    let mut world = World::new();
    world.up("web v1 restart always").unwrap();
    world.settle();
    assert_eq!(addresses(&world), "shop-web-1 172.18.0.2");
    world.crash("shop-web-1", 1);
    world.settle();
    assert_eq!(addresses(&world), "shop-web-1 172.18.0.2");
    world.up("web v2 restart always").unwrap();
    world.finish_update();
    assert_eq!(addresses(&world), "shop-web-1 172.18.0.3");
    // A slot alternates between two addresses.
    world.up("web v3 restart always").unwrap();
    world.finish_update();
    assert_eq!(addresses(&world), "shop-web-1 172.18.0.2");
}

#[test]
fn a_virtual_ip_takes_no_address_that_containers_would_get() {
    let mut world = World::new();
    world.up("web v1 x2").unwrap();
    world.settle();
    assert_eq!(
        addresses(&world),
        "shop-web-1 172.18.0.2, shop-web-2 172.18.0.3"
    );
    let state = world.plane.state();
    let service = state.services.values().next().unwrap();
    let shared: Vec<_> = service
        .virtual_addresses
        .values()
        .map(ToString::to_string)
        .collect();
    assert_eq!(shared, ["172.18.191.254"]);
}

/// Deploys a stack whose service `fixed` has a static address.
fn up_fixed(world: &mut World, image: &str, address: &str) {
    let mut stack = stack("shop", &format!("auto v1\nfixed {image}"));
    let spec = stack.services.get_mut("fixed").unwrap();
    let container = Arc::make_mut(&mut spec.container);
    if let NetworkMode::Attached(requested) = &mut container.network {
        requested[0].ipv4_address = Some(address.parse().unwrap());
    }
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    world.settle();
}

#[test]
fn reserves_a_static_address_for_its_slot() {
    let mut world = World::new();
    up_fixed(&mut world, "v1", "172.18.0.2");
    assert_eq!(
        addresses(&world),
        "shop-auto-1 172.18.0.3, shop-fixed-1 172.18.0.2"
    );
    up_fixed(&mut world, "v2", "172.18.0.2");
    assert_eq!(
        addresses(&world),
        "shop-auto-1 172.18.0.3, shop-fixed-1 172.18.0.2"
    );
}

#[test]
fn reports_a_static_address_outside_the_subnet() {
    let mut world = World::new();
    up_fixed(&mut world, "v1", "10.0.0.1");
    assert!(
        world
            .tasks()
            .contains("fixed.1 pending (address 10.0.0.1 is not in 172.18.0.0/16 (shop_default))")
    );
}

/// Deploys a stack on a network with these options, and returns the addresses of its containers.
fn on_network(options: &str, request: NetworkAttachment) -> (World, String) {
    let mut world = World::new();
    let mut stack = stack("shop", "web v1\ndb v1");
    let network = stack.networks.get_mut("default").unwrap();
    network.enable_ipv6 = options.contains("ipv6");
    network.ipv6_only = options.contains("only");
    let subnet = options.split_whitespace().find(|word| word.contains(':'));
    network.ipv6.subnet = subnet.map(|subnet| subnet.parse().unwrap());
    let web = stack.services.get_mut("web").unwrap();
    let name = network.name.clone();
    Arc::make_mut(&mut web.container).network = NetworkMode::Attached(vec![NetworkAttachment {
        network: name,
        ..request
    }]);
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    world.settle();
    let line = |task: &Arc<wharfie_model::assignment::AssignedTask>| {
        let interface = &task.interfaces[0];
        let ipv6 = interface
            .ipv6
            .map_or_else(String::new, |ipv6| format!(" {}", ipv6.address));
        format!("{} {}{ipv6}", task.name, interface.address)
    };
    let mut lines: Vec<String> = world.assignment.tasks.iter().map(line).collect();
    lines.sort();
    let shown = lines.join(", ");
    (world, shown)
}

#[test]
fn allocates_both_families_on_a_dual_stack_network() {
    let (world, shown) = on_network("ipv6 fd00:5::/64", NetworkAttachment::default());
    assert_eq!(
        shown,
        "shop-db-1 172.18.0.2 fd00:5::2, shop-web-1 172.18.0.3 fd00:5::3"
    );
    let network = &world.assignment.networks[0];
    assert_eq!(network.ipv6.unwrap().gateway.to_string(), "fd00:5::1");
    let names = &network.names["web"];
    assert_eq!(
        names.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["172.18.191.253", "fd00:5::bffd"]
    );
    let (_, shown) = on_network("ipv6 only fd00:5::/64", NetworkAttachment::default());
    assert_eq!(shown, "shop-db-1 fd00:5::2, shop-web-1 fd00:5::3");
}

#[test]
fn never_allocates_a_static_ipv6_address() {
    let request = NetworkAttachment {
        ipv6_address: "fd00:5::2".parse().ok(),
        ..NetworkAttachment::default()
    };
    let (_, shown) = on_network("ipv6 fd00:5::/64", request);
    assert_eq!(
        shown,
        "shop-db-1 172.18.0.2 fd00:5::3, shop-web-1 172.18.0.3 fd00:5::2"
    );
}

#[test]
fn derives_ipv6_subnets_from_the_cluster() {
    let (world, _) = on_network("ipv6", NetworkAttachment::default());
    let state = world.plane.state();
    let network = state.network_named("shop_default").unwrap();
    let subnet = network.ipv6.unwrap().subnet;
    assert_eq!(subnet.prefix_len(), 64);
    assert_eq!(subnet.network().octets()[0], 0xfd);
    let other = subnet::choose_ipv6(state, &network.id, "other").unwrap();
    assert_ne!(other, subnet);
    assert_eq!(
        other.network().octets()[..6],
        subnet.network().octets()[..6]
    );
}

#[test]
fn an_exhausted_range_is_reported() {
    let mut world = World::new();
    let mut stack = stack("shop", "web v1 x5");
    let network = stack.networks.get_mut("default").unwrap();
    network.subnet = "10.9.0.0/24".parse().ok();
    network.ip_range = "10.9.0.240/30".parse().ok();
    let options = DeployOptions::default();
    world.command(Command::Deploy { stack, options }).unwrap();
    world.settle();
    let expected = "no address is left in the `ip_range` 10.9.0.240/30 of network shop_default";
    assert!(world.tasks().contains(expected), "{}", world.tasks());
}
