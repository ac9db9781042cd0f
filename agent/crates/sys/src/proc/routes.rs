//! The IPv4 routes of the host, from `/proc/net/route` (proc_pid_net(5)).

use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::{host_network, if_exists};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostRoute {
    pub interface: String,
    pub network: Ipv4Net,
}

/// Returns the current routes, including routes in a rootless node's own namespace.
///
/// # Errors
///
/// Returns an error if a route table exists but cannot be read.
pub fn host_routes() -> io::Result<Vec<HostRoute>> {
    let mut routes = parse(&if_exists::text(host_network::table("route"))?);
    if host_network::is_rootless() {
        routes.extend(parse(&if_exists::text("/proc/net/route")?));
    }
    Ok(routes)
}

/// The interfaces of the default routes in the calling thread's network namespace, lowest metric first.
pub fn default_interfaces() -> io::Result<Vec<String>> {
    let table = if_exists::text("/proc/thread-self/net/route")?;
    Ok(parse_default_interfaces(&table))
}

/// Parses a route table, and leaves out the default routes.
pub fn parse(text: &str) -> Vec<HostRoute> {
    let routes = parse_with_metrics(text).map(|(_, route)| route);
    routes
        .filter(|route| route.network.prefix_len() > 0)
        .collect()
}

fn parse_default_interfaces(text: &str) -> Vec<String> {
    let mut defaults: Vec<(u32, String)> = parse_with_metrics(text)
        .filter(|(_, route)| route.network.prefix_len() == 0)
        .filter_map(|(metric, route)| Some((metric?, route.interface)))
        .collect();
    defaults.sort();
    defaults.into_iter().map(|(_, name)| name).collect()
}

/// The addresses are hexadecimal, in the byte order of the machine. Older kernels print large metrics as negative
/// numbers; these metrics are `None`.
fn parse_with_metrics(text: &str) -> impl Iterator<Item = (Option<u32>, HostRoute)> {
    let address = |hex: &str| {
        let number = u32::from_str_radix(hex, 16).ok()?;
        Some(Ipv4Addr::from(number.to_ne_bytes()))
    };
    text.lines().skip(1).filter_map(move |line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let (destination, mask) = (address(fields.get(1)?)?, address(fields.get(7)?)?);
        let route = HostRoute {
            interface: (*fields.first()?).to_owned(),
            network: Ipv4Net::with_netmask(destination, mask).ok()?,
        };
        Some((fields.get(6)?.parse().ok(), route))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_is_left_out() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                     eth0\t00000000\t0100A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
                     eth0\t0000A8C0\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
        let route = HostRoute {
            interface: "eth0".into(),
            network: "192.168.0.0/16".parse().unwrap(),
        };
        assert_eq!(parse(table), [route]);
    }

    #[test]
    fn default_routes_are_ordered_by_metric() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                     wlan0\t00000000\t0100A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                     eth0\t00000000\t0100A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                     eth1\t0000A8C0\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
        assert_eq!(parse_default_interfaces(table), ["eth0", "wlan0"]);
        assert!(parse_default_interfaces("Iface\n").is_empty());
    }
}
