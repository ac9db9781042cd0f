//! Networks are drawn as `network: name=address,address …`.

use super::*;

pub(crate) fn networks(shorthand: &[&str]) -> Vec<AssignedNetwork> {
    shorthand
        .iter()
        .enumerate()
        .map(|(number, line)| network(number as u8 + 1, line))
        .collect()
}

fn network(number: u8, line: &str) -> AssignedNetwork {
    let (id, names) = line.split_once(':').unwrap();
    let names = names.split_whitespace().map(|entry| {
        let (name, addresses) = entry.split_once('=').unwrap();
        (
            name.to_owned(),
            addresses
                .split(',')
                .map(|address| address.parse().unwrap())
                .collect(),
        )
    });
    AssignedNetwork {
        parent: None,
        overlay: None,
        id: NetworkId::new(id),
        name: format!("shop_{id}"),
        subnet: format!("10.1.{number}.0/24").parse().unwrap(),
        gateway: [10, 1, number, 1].into(),
        ipv6: format!("fd00:{number}::/64").parse().ok().map(|subnet| {
            let gateway = std::net::Ipv6Addr::LOCALHOST;
            wharfie_model::network::Ipv6Subnet { subnet, gateway }
        }),
        internal: false,
        mtu: None,
        bridge_name: None,
        inter_container: true,
        masquerade: true,
        names: names.collect(),
        fallback_names: Default::default(),
        queues: Vec::new(),
        virtual_addresses: Vec::new(),
    }
}

#[track_caller]
fn check(shorthand: &[&str], container: &[&str], query: &str, expected: &str) {
    let zones = Zones::new(&networks(shorthand));
    let container: Vec<NetworkId> = container.iter().map(|id| NetworkId::new(*id)).collect();
    let result = match query.parse() {
        Ok(address) => match zones.name(&container, address) {
            Lookup::Found(name) => name,
            other => format!("{other:?}"),
        },
        Err(_) => match zones.addresses(&container, query) {
            Lookup::Found(addresses) => format!("{addresses:?}"),
            other => format!("{other:?}"),
        },
    };
    assert_eq!(result, expected);
}

const SHOP: &[&str] = &[
    "front: web=10.1.1.2,10.1.1.3 shop-web-1=10.1.1.2 shop-web-2=10.1.1.3 0123456789ab=10.1.1.2",
    "back: db=10.1.2.2 web=10.1.2.9",
];

#[test]
fn a_name_resolves_on_the_first_network_that_has_it() {
    check(SHOP, &["front"], "web", "[10.1.1.2, 10.1.1.3]");
    check(SHOP, &["back"], "web", "[10.1.2.9]");
    check(SHOP, &["front", "back"], "web", "[10.1.1.2, 10.1.1.3]");
    check(SHOP, &["back", "front"], "web", "[10.1.2.9]");
}

#[test]
fn names_of_other_networks_do_not_resolve() {
    check(SHOP, &["front"], "db", "NotAuthoritative");
    check(SHOP, &["front"], "db.shop_back", "NotAuthoritative");
    check(SHOP, &[], "web", "NotAuthoritative");
    check(SHOP, &["gone"], "web", "NotAuthoritative");
}

#[test]
fn a_name_may_end_in_the_name_of_its_network() {
    check(SHOP, &["front", "back"], "web.shop_back", "[10.1.2.9]");
    check(SHOP, &["front", "back"], "shop_back", "NotAuthoritative");
    check(SHOP, &["front", "back"], ".shop_back", "NotAuthoritative");
}

#[test]
fn an_address_resolves_to_the_name_of_its_container() {
    check(SHOP, &["front"], "10.1.1.2", "shop-web-1.shop_front");
    let single =
        &["front: db=10.1.1.254 shop_db=10.1.1.254 tasks.shop_db=10.1.1.2 shop-db-1=10.1.1.2"];
    check(single, &["front"], "10.1.1.2", "shop-db-1.shop_front");
    check(single, &["front"], "10.1.1.254", "shop_db.shop_front");
    check(SHOP, &["front"], "10.1.1.77", "NotFound");
    check(SHOP, &["front"], "10.1.2.2", "NotAuthoritative");
    check(SHOP, &["front"], "192.0.2.1", "NotAuthoritative");
}
