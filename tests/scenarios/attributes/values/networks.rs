//! The values of networks, ports and service addresses.

use super::Look::{Host as OnHost, Inside};
use super::Outcome::{Refused, Shows};
use super::{Choice, Look, PLAIN, UNSUPPORTED, run};
use crate::support::Host;

const ATTACHED: &str = "networks: [NAME]";

/// Prints the driver that the node reports, and the kind of the container's interface.
const DRIVER: Look = OnHost(
    "wharfie network inspect -f '{{.Driver}}' attr_NAME
     nsenter -n -t $PID ip -d link show eth0 | grep -owE 'veth|macvlan|ipvlan'",
);

const FAMILIES: Look = Inside("ip -o addr show eth0 scope global | awk '{print $3}' | sort");

const ON_PARENT: Choice = Choice {
    attribute: "networks.*.driver",
    yaml: ATTACHED,
    declares: &[(
        "networks",
        "{driver: VALUE, driver_opts: {parent: VALUE0}, ipam: {config: [{subnet: 'SUBNET'}]}}",
    )],
    before: "ip link add VALUE0 up type bridge",
    look: DRIVER,
    ..PLAIN
};

pub(super) const IPVLAN: &[Choice] = &[Choice {
    outcomes: &[("ipvlan", Shows("ipvlan ipvlan"))],
    ..ON_PARENT
}];

const WITHOUT_IPVLAN: &[Choice] = &[Choice {
    outcomes: &[("ipvlan", Refused("has no module `ipvlan`"))],
    ..ON_PARENT
}];

pub(super) const CHOICES: &[Choice] = &[
    Choice {
        attribute: "networks.*.driver",
        yaml: ATTACHED,
        declares: &[("networks", "{driver: VALUE}")],
        look: DRIVER,
        outcomes: &[
            ("bridge", Shows("bridge veth")),
            ("default", Shows("bridge veth")),
            ("overlay", Shows("overlay veth")),
            ("some-plugin", UNSUPPORTED),
        ],
        ..PLAIN
    },
    Choice {
        outcomes: &[("macvlan", Shows("macvlan macvlan"))],
        ..ON_PARENT
    },
    Choice {
        attribute: "networks.*.ipam.driver",
        yaml: ATTACHED,
        declares: &[(
            "networks",
            "{ipam: {driver: VALUE, config: [{subnet: 'SUBNET'}]}}",
        )],
        look: Inside("ip route | grep -c SUBNET"),
        outcomes: &[("default", Shows("1")), ("some-plugin", UNSUPPORTED)],
        ..PLAIN
    },
    Choice {
        attribute: "networks.*.external",
        yaml: ATTACHED,
        declares: &[("networks", "{external: VALUE}")],
        before: "wharfie network create --subnet SUBNET NAME",
        look: Inside("ip route | grep -q SUBNET && echo existing || echo own"),
        outcomes: &[("true", Shows("existing")), ("false", Shows("own"))],
        ..PLAIN
    },
    Choice {
        attribute: "networks.*.internal",
        yaml: ATTACHED,
        declares: &[("networks", "{internal: VALUE}")],
        look: Inside("ping -c1 -W9 192.0.2.2 >/dev/null 2>&1 && echo reached || echo isolated"),
        outcomes: &[("true", Shows("isolated")), ("false", Shows("reached"))],
        ..PLAIN
    },
    Choice {
        attribute: "networks.*.attachable",
        yaml: ATTACHED,
        declares: &[("networks", "{attachable: VALUE}")],
        look: OnHost("wharfie network inspect -f '{{.Attachable}}' attr_NAME"),
        outcomes: &[("true", Shows("true")), ("false", Shows("false"))],
        ..PLAIN
    },
    Choice {
        attribute: "networks.*.enable_ipv4",
        yaml: ATTACHED,
        declares: &[("networks", "{enable_ipv4: VALUE, enable_ipv6: true}")],
        look: FAMILIES,
        outcomes: &[("true", Shows("inet inet6")), ("false", Shows("inet6"))],
        ..PLAIN
    },
    Choice {
        attribute: "networks.*.enable_ipv6",
        yaml: ATTACHED,
        declares: &[("networks", "{enable_ipv6: VALUE}")],
        look: FAMILIES,
        outcomes: &[("true", Shows("inet inet6")), ("false", Shows("inet"))],
        ..PLAIN
    },
    Choice {
        attribute: "ports.protocol",
        yaml: "command: nc -ll -p 80 -e echo tcp\nports: [{target: 80, published: 'PORT', protocol: VALUE}]",
        // Nothing listens for UDP, so the container's kernel counts the datagram as `NoPorts`.
        look: OnHost(
            r#"socat -u TCP:127.0.0.1:PORT - 2>/dev/null
               echo probe | socat -u - UDP:127.0.0.1:PORT
               awk '/^Udp: [0-9]/ && $3 > 0 {print "udp"}' /proc/$PID/net/snmp"#,
        ),
        outcomes: &[
            ("tcp", Shows("tcp")),
            ("udp", Shows("udp")),
            ("sctp", UNSUPPORTED),
        ],
        ..PLAIN
    },
    Choice {
        attribute: "deploy.endpoint_mode",
        yaml: "deploy: {endpoint_mode: VALUE, replicas: 2}",
        declares: &[("services", "networks: [default]")],
        look: OnHost(
            "wharfie exec -T NAME-other nslookup -type=a NAME | awk '/^Name/ {n=1} n && /^Address/' | sort -u | wc -l",
        ),
        outcomes: &[("vip", Shows("3")), ("dnsrr", Shows("2"))],
        ..PLAIN
    },
];

#[test]
fn each_network_value_takes_effect() {
    let (host, outside) = (Host::new(), Host::bare());
    host.join(&outside, "192.0.2.1/24", "192.0.2.2/24");
    run(&host, CHOICES);
}

#[test]
fn ipvlan_works_or_the_missing_kernel_module_is_named() {
    let host = Host::new();
    let probe =
        host.shell("ip link add parent0 type bridge && ip link add link parent0 type ipvlan");
    run(
        &host,
        if probe.code == 0 {
            IPVLAN
        } else {
            WITHOUT_IPVLAN
        },
    );
}
