//! `NetworkSettings`: the container's endpoints, with their addresses while it is running.

use std::collections::BTreeMap;

use wharfie_api_types::docker::config::{EndpointAddresses, EndpointConfig};
use wharfie_api_types::docker::container::EndpointSettings;
use wharfie_api_types::docker::inspect::NetworkSettings;
use wharfie_model::container::{ContainerSpec, NetworkAttachment, NetworkMode};
use wharfie_model::network::{Attachment, Network};

use super::host_config::network_mode;
use super::view::{View, create_request, exposed_ports};
use crate::docker::create::DEFAULT_NETWORK;
use crate::docker::network_ids::{endpoint_id, predefined_id};
use crate::docker::ports;

pub(super) fn network_settings(view: &View<'_>, spec: &ContainerSpec) -> NetworkSettings {
    let is_running = view.phase.has_processes();
    let networks = describe_networks(view, spec);
    // The legacy fields outside `Networks` describe only the default network.
    let default_network = networks.get(DEFAULT_NETWORK).filter(|_| is_running);
    let default_network = default_network.cloned().unwrap_or_default();
    let mut settings = NetworkSettings {
        endpoint_id: default_network.endpoint_id,
        gateway: default_network.gateway,
        global_ipv6_address: default_network.global_ipv6_address,
        global_ipv6_prefix_len: default_network.global_ipv6_prefix_len,
        ip_address: default_network.ip_address,
        ip_prefix_len: default_network.ip_prefix_len,
        ipv6_gateway: default_network.ipv6_gateway,
        mac_address: default_network.mac_address,
        networks,
        ..NetworkSettings::default()
    };
    if is_running {
        let task = &view.container.task;
        settings.sandbox_id = task.id.to_string();
        // As in Docker, a container without a network of its own has no ports.
        if matches!(spec.network, NetworkMode::Attached(_)) {
            settings.ports = ports::bindings(&spec.ports, &exposed_ports(view), task);
        }
        if let Some(pid) = task.status.pid {
            settings.sandbox_key = format!("/proc/{pid}/ns/net");
        }
    }
    settings
}

/// Builds `Networks`, keyed by name. Addresses are shown only while the container is running.
pub(super) fn describe_networks(
    view: &View<'_>,
    spec: &ContainerSpec,
) -> BTreeMap<String, EndpointSettings> {
    let attachments = match &spec.network {
        NetworkMode::Attached(attachments) => attachments.as_slice(),
        NetworkMode::Host | NetworkMode::None => {
            let name = network_mode(spec);
            let mut row = describe_endpoint(&EndpointConfig::default(), None);
            // Prometheus and other tools look the network up by its id.
            row.network_id = predefined_id(&name);
            return std::iter::once((name, row)).collect();
        }
        NetworkMode::Container(_) | NetworkMode::Service(_) => return BTreeMap::new(),
    };
    let requested =
        create_request(view).map(|body| (body.host_config.network_mode, body.networking_config));
    let mut rows = BTreeMap::new();
    for (index, attachment) in attachments.iter().enumerate() {
        let name = &attachment.network;
        let endpoint = find_endpoint(view, name);
        let requested_config = requested.as_ref().and_then(|(mode, networking)| {
            let endpoints = &networking.endpoints_config;
            // The first network may be listed under the network mode, which can be an id.
            let by_mode = || endpoints.get(mode).filter(|_| index == 0);
            endpoints.get(name).or_else(by_mode).cloned()
        });
        let mut config = requested_config.unwrap_or_else(|| endpoint_config(attachment));
        // Docker assigns no names on its default network. It adds the ID when the container starts.
        let has_names = name != DEFAULT_NETWORK;
        if has_names && view.container.task.status.started_at.is_some() {
            let id = view.container.id.short().to_owned();
            let hostname = spec.hostname.clone().filter(|_| endpoint.is_some());
            let aliases = config.aliases.get_or_insert_default();
            aliases.extend(std::iter::once(id).chain(hostname));
        }
        let mut row = describe_endpoint(&config, endpoint);
        if has_names {
            let own_name = std::iter::once(view.container.task.name.clone());
            let aliases = config.aliases.clone().unwrap_or_default();
            row.dns_names = Some(own_name.chain(aliases).collect());
        }
        rows.insert(name.clone(), row);
    }
    rows
}

/// A running container's connection to a network.
#[derive(Clone, Copy)]
struct ConnectedEndpoint<'a> {
    network: &'a Network,
    attachment: &'a Attachment,
}

fn find_endpoint<'a>(view: &View<'a>, network: &str) -> Option<ConnectedEndpoint<'a>> {
    if !view.phase.has_processes() {
        return None;
    }
    let network = view.state.network_named(network)?;
    let attachment = view
        .container
        .task
        .attachments
        .iter()
        .find(|attachment| attachment.network == network.id)?;
    Some(ConnectedEndpoint {
        network,
        attachment,
    })
}

/// Returns the config that a client would have sent for an attachment.
fn endpoint_config(attachment: &NetworkAttachment) -> EndpointConfig {
    let text = |address: Option<String>| address.unwrap_or_default();
    let addresses = EndpointAddresses {
        ipv4_address: text(attachment.ipv4_address.map(|address| address.to_string())),
        ipv6_address: text(attachment.ipv6_address.map(|address| address.to_string())),
        link_local_ips: attachment
            .link_local_ips
            .iter()
            .map(ToString::to_string)
            .collect(),
    };
    EndpointConfig {
        ipam_config: Some(addresses).filter(|addresses| *addresses != EndpointAddresses::default()),
        aliases: Some(attachment.aliases.clone()).filter(|aliases| !aliases.is_empty()),
        gw_priority: attachment.gateway_priority,
        ..EndpointConfig::default()
    }
}

fn describe_endpoint(
    config: &EndpointConfig,
    endpoint: Option<ConnectedEndpoint<'_>>,
) -> EndpointSettings {
    let text = |value: Option<String>| value.unwrap_or_default();
    let network = endpoint.map(|endpoint| endpoint.network);
    let attachment = endpoint.map(|endpoint| endpoint.attachment);
    let ipv4 = endpoint.filter(|endpoint| endpoint.attachment.address.is_ipv4());
    let ipv6_subnet = network.and_then(Network::ipv6_subnet);
    let ipv6 = ipv6_subnet.zip(attachment.and_then(Attachment::ipv6_address));
    EndpointSettings {
        ipam_config: config.ipam_config.clone(),
        links: config.links.clone(),
        aliases: config.aliases.clone(),
        dns_names: None,
        network_id: text(network.map(|network| network.id.to_string())),
        endpoint_id: text(
            endpoint.map(|endpoint| endpoint_id(endpoint.network, endpoint.attachment)),
        ),
        gateway: text(ipv4.map(|ipv4| ipv4.network.gateway.to_string())),
        ip_address: text(ipv4.map(|ipv4| ipv4.attachment.address.to_string())),
        ip_prefix_len: ipv4.map_or(0, |ipv4| ipv4.network.subnet.prefix_len()),
        ipv6_gateway: text(ipv6.map(|(subnet, _)| subnet.gateway.to_string())),
        global_ipv6_address: text(ipv6.map(|(_, address)| address.to_string())),
        global_ipv6_prefix_len: ipv6.map_or(0, |(subnet, _)| subnet.subnet.prefix_len()),
        mac_address: attachment
            .map_or(&config.mac_address, |attachment| &attachment.mac)
            .clone(),
        driver_opts: config.driver_opts.clone(),
        gw_priority: config.gw_priority,
    }
}
