//! Creates and repairs bridges: one for each network, with the gateway's address.

use ipnet::IpNet;
use wharfie_model::id::NetworkId;

use super::address::{Instance, gateway_mac};
use super::interface_removal::InterfaceDeleter;
use super::netlink::{Link, Netlink};
use super::record::NetworkRecord;
use super::sysctl::{self, Ipv6};
use super::{NetworkError, kernel};

/// A network that has a bridge on this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedNetwork {
    pub id: NetworkId,
    pub bridge: String,
    /// The gateway's address and prefix; `None` while the bridge has none.
    pub address: Option<IpNet>,
}

/// Lists our bridges, which are found by their aliases.
pub(super) async fn observe(
    netlink: &Netlink,
    instance: &Instance,
) -> Result<Vec<ObservedNetwork>, NetworkError> {
    let mut observed = Vec::new();
    for link in netlink.links().await.map_err(kernel("list interfaces"))? {
        // Tunnels and veth interfaces have aliases too.
        let owner = link
            .alias
            .as_deref()
            .and_then(|alias| instance.owner(alias));
        let is_bridge = !link.name.starts_with("whv") && !link.name.starts_with("whx");
        let Some(id) = owner.filter(|_| is_bridge) else {
            continue;
        };
        let addresses = netlink
            .addresses(link.index)
            .await
            .map_err(kernel("list addresses"))?;
        observed.push(ObservedNetwork {
            id: NetworkId::new(id),
            address: addresses.first().copied(),
            bridge: link.name,
        });
    }
    Ok(observed)
}

/// Creates the bridge, or repairs it.
pub(super) async fn ensure(
    netlink: &Netlink,
    instance: &Instance,
    network: &NetworkRecord,
) -> Result<(), NetworkError> {
    let name = &network.bridge;
    let link = match find(netlink, name).await? {
        Some(link) if belongs_to(&link, instance, &network.id) => link,
        Some(_) => {
            return Err(NetworkError::BridgeTaken {
                bridge: name.clone(),
            });
        }
        None => create(netlink, network).await?,
    };
    apply_settings(network).map_err(kernel(format!("configure bridge `{name}`")))?;
    sync_addresses(netlink, &link, network).await?;
    netlink
        .configure_link(
            link.index,
            instance.alias(network.id.as_str()),
            network.effective_mtu(),
        )
        .await
        .map_err(kernel(format!("bring up bridge `{name}`")))
}

/// Returns whether the bridge exists, is up, has its addresses, and has IPv6 disabled unless the
/// network uses it.
pub(super) async fn is_intact(
    netlink: &Netlink,
    links: &[Link],
    network: &NetworkRecord,
) -> Result<bool, NetworkError> {
    let Some(link) = links.iter().find(|link| link.name == network.bridge) else {
        return Ok(false);
    };
    let found = (netlink.addresses(link.index).await).map_err(kernel("list addresses"))?;
    let has_all = addresses(network)
        .iter()
        .all(|address| found.contains(address));
    let has_no_other = network.has_ipv6() || sysctl::is_ipv6_disabled(&network.bridge);
    Ok(link.is_up && has_all && has_no_other)
}

/// Adds the IPv4 route to an intact bridge again, if another program has deleted it.
pub(super) async fn restore_route(
    netlink: &Netlink,
    links: &[Link],
    network: &NetworkRecord,
) -> Result<(), NetworkError> {
    let bridge = &network.bridge;
    let link = links.iter().find(|link| link.name == *bridge);
    let (Some(link), Some(IpNet::V4(address))) = (link, addresses(network).first().copied()) else {
        return Ok(());
    };
    let added = netlink.ensure_subnet_route(link.index, address).await;
    if added.map_err(kernel(format!("add the route to bridge `{bridge}`")))? {
        tracing::warn!(
            bridge,
            "another program deleted the route to a bridge; restored it"
        );
    }
    Ok(())
}

/// Deletes the network's bridge, even if there is no record of it.
pub(super) async fn remove(
    netlink: &Netlink,
    deleter: &InterfaceDeleter,
    instance: &Instance,
    id: &NetworkId,
    recorded: Option<&str>,
) -> Result<(), NetworkError> {
    let derived = instance.bridge(id);
    for name in [recorded.unwrap_or(&derived), &derived] {
        let Some(link) = find(netlink, name).await? else {
            continue;
        };
        // The user may have chosen the name of a bridge that belongs to another program. That
        // bridge is left alone.
        if belongs_to(&link, instance, id) {
            deleter
                .delete(name)
                .await
                .map_err(kernel(format!("delete bridge `{name}`")))?;
        }
    }
    Ok(())
}

/// Returns whether the bridge belongs to this network.
fn belongs_to(link: &Link, instance: &Instance, id: &NetworkId) -> bool {
    match &link.alias {
        Some(alias) => instance.owner(alias) == Some(id.as_str()),
        // The agent may have died before it set the alias. Only wharfie uses the derived name.
        None => link.name == instance.bridge(id),
    }
}

async fn create(netlink: &Netlink, network: &NetworkRecord) -> Result<Link, NetworkError> {
    let name = &network.bridge;
    let action = format!("create bridge `{name}`");
    let unknown = || NetworkError::UnknownNetwork {
        network: network.name.clone(),
    };
    let mac = gateway_mac(network.gateway).ok_or_else(unknown)?;
    let created = netlink.add_bridge(name, mac).await;
    created.map_err(kernel(action))?;
    find(netlink, name).await?.ok_or_else(unknown)
}

async fn find(netlink: &Netlink, name: &str) -> Result<Option<Link>, NetworkError> {
    netlink
        .link(name)
        .await
        .map_err(kernel(format!("look up interface `{name}`")))
}

/// Returns the bridge's addresses: the gateway's, and this node's own address on an overlay
/// network.
fn addresses(network: &NetworkRecord) -> Vec<IpNet> {
    // The gateway's address comes first, so that the host uses it as its source address.
    let overlay = network.overlay.as_ref();
    (network.gateways().zip(network.subnets()))
        .flat_map(|(gateway, subnet)| {
            let own = overlay.and_then(|overlay| overlay.address_like(gateway));
            let addresses = std::iter::once(gateway).chain(own);
            addresses.filter_map(move |address| IpNet::new(address, subnet.prefix_len()).ok())
        })
        .collect()
}

/// Adds missing addresses and deletes all others.
async fn sync_addresses(
    netlink: &Netlink,
    link: &Link,
    network: &NetworkRecord,
) -> Result<(), NetworkError> {
    let found = netlink
        .addresses(link.index)
        .await
        .map_err(kernel("list addresses"))?;
    let wanted = addresses(network);
    for other in found.iter().filter(|found| !wanted.contains(found)) {
        netlink
            .delete_address(link.index, *other)
            .await
            .map_err(kernel(format!(
                "remove address {other} from `{}`",
                link.name
            )))?;
    }
    for address in wanted.iter().filter(|wanted| !found.contains(wanted)) {
        netlink
            .add_address(link.index, *address)
            .await
            .map_err(kernel(format!(
                "assign `{}` the address {address}",
                link.name
            )))?;
    }
    Ok(())
}

/// Applies the settings that the bridge needs before it comes up.
fn apply_settings(network: &NetworkRecord) -> std::io::Result<()> {
    let bridge = &network.bridge;
    let ipv6 = if network.has_ipv6() {
        Ipv6::Static
    } else {
        Ipv6::Disabled
    };
    sysctl::set_ipv6(bridge, ipv6)?;
    // This lets the host reach published ports at 127.0.0.1 too. The `raw` chain drops forged
    // loopback packets from containers.
    sysctl::set_ipv4(bridge, "route_localnet", "1")?;
    if network.overlay.is_some() {
        // Another node may send this host's own connections back to a container here. The
        // `input` chain drops packets that pose as the host toward the host itself.
        sysctl::set_ipv4(bridge, "accept_local", "1")?;
    }
    // Clients that come through another node send from addresses whose route leads elsewhere.
    sysctl::relax_rp_filter(bridge)
}
