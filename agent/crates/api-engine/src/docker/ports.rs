//! Translates published ports to and from Docker's `{"80/tcp":[{"HostIp":"","HostPort":"8080"}]}`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use wharfie_api_types::docker::config::{Config, HostConfig, PortBinding};
use wharfie_api_types::docker::container::Port;
use wharfie_model::container::{Protocol, PublishMode, PublishedPort};
use wharfie_model::notation::port::{self as notation, PortError};
use wharfie_model::task::Task;
use wharfie_network::has_ipv6;

use crate::error::{EngineError, bad_request};

/// Parses `PortBindings`. With `PublishAllPorts`, the other exposed ports of the image and the container are published
/// as well.
pub(super) fn parse(
    host: &HostConfig,
    config: &Config,
    image_ports: &[String],
) -> Result<Vec<PublishedPort>, EngineError> {
    let mut ports = Vec::new();
    for (text, bindings) in &host.port_bindings {
        let (targets, protocol) = container_ports(text)?;
        for binding in bindings {
            let PortBinding { host_ip, host_port } = binding;
            let host_ip = notation::parse_address(host_ip)
                .map_err(|_| bad_request(format!("invalid IP address: {host_ip}")))?;
            let published = notation::parse_range(host_port)
                .map_err(|_| bad_request(format!("invalid hostPort: {host_port}")))?;
            ports.extend(targets.clone().map(|target| PublishedPort {
                host_ip,
                published,
                target,
                protocol,
                mode: PublishMode::Host,
                source_ranges: Default::default(),
            }));
        }
    }
    let bound: BTreeSet<_> = (ports.iter())
        .map(|port| (port.target, port.protocol))
        .collect();
    let exposed: BTreeSet<&String> = image_ports
        .iter()
        .chain(config.exposed_ports.keys())
        .collect();
    let unbound = exposed
        .into_iter()
        .filter(|port| !host.port_bindings.contains_key(*port));
    for text in unbound.filter(|_| host.publish_all_ports) {
        let (targets, protocol) = container_ports(text)?;
        let targets = targets.filter(|target| !bound.contains(&(*target, protocol)));
        ports.extend(targets.map(|target| PublishedPort {
            host_ip: None,
            published: None,
            target,
            protocol,
            mode: PublishMode::Host,
            source_ranges: Default::default(),
        }));
    }
    Ok(notation::without_redundant(ports))
}

/// Parses `80`, `80/tcp` or `80-82/tcp`.
fn container_ports(text: &str) -> Result<(RangeInclusive<u16>, Protocol), EngineError> {
    match notation::parse_container_ports(text) {
        Ok(((first, last), protocol)) => Ok((first..=last, protocol)),
        Err(error @ (PortError::Sctp | PortError::Protocol(_))) => {
            Err(bad_request(format!("invalid port specification: {error}")))
        }
        Err(_) => Err(bad_request(format!(
            "invalid port specification: \"{text}\""
        ))),
    }
}

/// Returns the name of a container port in the API: `80/tcp`.
pub(super) fn key(port: &PublishedPort) -> String {
    format!("{}/{}", port.target, port.protocol.as_str())
}

/// Returns the requested bindings, for `HostConfig.PortBindings`.
pub(super) fn to_docker(ports: &[PublishedPort]) -> BTreeMap<String, Vec<PortBinding>> {
    let mut bindings: BTreeMap<String, Vec<PortBinding>> = BTreeMap::new();
    for port in ports {
        let host_port = notation::format_range(port.published);
        let host_ip = port.host_ip.map(|ip| ip.to_string()).unwrap_or_default();
        bindings
            .entry(key(port))
            .or_default()
            .push(PortBinding { host_ip, host_port });
    }
    bindings
}

/// Returns the host addresses and host port of a published port.
fn host_bindings(port: &PublishedPort, task: &Task) -> Vec<(String, u16)> {
    let number = match port.published {
        Some((first, last)) if first == last => Some(first),
        _ => task.status.ports.get(&port.key()).copied(),
    };
    // A container without a network of its own publishes nothing.
    let Some(number) = number.filter(|_| !task.attachments.is_empty()) else {
        return Vec::new();
    };
    let addresses = match port.host_ip {
        Some(ip) => vec![ip.to_string()],
        None => all_addresses(),
    };
    addresses.into_iter().map(|ip| (ip, number)).collect()
}

/// Returns the host's wildcard addresses. A container with only one IP version is also reachable
/// over the other.
fn all_addresses() -> Vec<String> {
    let ipv6 = has_ipv6().then_some("::");
    let addresses = std::iter::once("0.0.0.0").chain(ipv6);
    addresses.map(str::to_owned).collect()
}

/// Returns a running container's bindings, for `NetworkSettings.Ports`. Ports that are only exposed
/// map to `null`.
pub(super) fn bindings(
    ports: &[PublishedPort],
    exposed: &BTreeSet<String>,
    task: &Task,
) -> BTreeMap<String, Option<Vec<PortBinding>>> {
    let mut map: BTreeMap<String, Option<Vec<PortBinding>>> =
        exposed.iter().map(|port| (port.clone(), None)).collect();
    for port in ports {
        for (ip, number) in host_bindings(port, task) {
            let list = map
                .entry(key(port))
                .or_default()
                .get_or_insert_with(Vec::new);
            list.push(PortBinding {
                host_ip: ip,
                host_port: number.to_string(),
            });
        }
    }
    map
}

/// Returns the `Ports` rows in `/containers/json`, for `docker ps`.
pub(super) fn summary(
    ports: &[PublishedPort],
    exposed: &BTreeSet<String>,
    task: &Task,
) -> Vec<Port> {
    let mut rows = Vec::new();
    for port in ports {
        for (ip, number) in host_bindings(port, task) {
            rows.push(Port {
                ip,
                private_port: port.target,
                public_port: number,
                protocol: port.protocol.as_str().to_owned(),
            });
        }
    }
    let published: Vec<_> = ports.iter().map(key).collect();
    for target in exposed.iter().filter(|target| !published.contains(target)) {
        if let Ok((ports, protocol)) = container_ports(target) {
            rows.extend(ports.map(|private_port| Port {
                private_port,
                protocol: protocol.as_str().to_owned(),
                ..Port::default()
            }));
        }
    }
    rows
}
