//! The MTU of the host's default route. A network with a larger one would lose packets silently where a VPN or
//! a cloud network does not report that they are too large.
//!
//! Source: `fib_route_seq_show` in Linux (`/proc/net/route`).

use super::netlink::Netlink;
use super::{NetworkError, kernel};

/// The MTU of the default route's interface; `None` without a default route.
pub(super) async fn mtu(netlink: &Netlink) -> Result<Option<u32>, NetworkError> {
    let table = std::fs::read_to_string("/proc/thread-self/net/route").unwrap_or_default();
    let Some(name) = default_interface(&table) else {
        return Ok(None);
    };
    let link = (netlink.link(name).await).map_err(kernel(format!("look up interface `{name}`")))?;
    // The loopback interface has more than a bridge takes.
    Ok(link.map(|link| link.mtu.min(u16::MAX.into())))
}

/// The interface of the default route with the smallest metric. Pure.
fn default_interface(table: &str) -> Option<&str> {
    let routes = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let is_default = fields.get(1) == Some(&"00000000") && fields.get(7) == Some(&"00000000");
        let metric: u32 = fields.get(6)?.parse().ok()?;
        is_default.then_some((metric, *fields.first()?))
    });
    routes.min().map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_default_route_with_the_smallest_metric() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                     wlan0\t00000000\t0100A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                     eth0\t00000000\t0100A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                     eth1\t0000A8C0\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n";
        assert_eq!(default_interface(table), Some("eth0"));
        assert_eq!(default_interface("Iface\n"), None);
    }
}
