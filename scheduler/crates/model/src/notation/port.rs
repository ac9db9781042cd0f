//! `[[ADDRESS:]HOST[-HOST]:]CONTAINER[-CONTAINER][/PROTOCOL]`: one mapping may publish several ports.
//!
//! No address means all addresses of the host. `0.0.0.0` means all IPv4 addresses, and `::` all IPv6 addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use thiserror::Error;

use crate::container::{Protocol, PublishMode, PublishedPort};
use crate::quantity::plural;

/// The first and the last port.
pub type PortRange = (u16, u16);

/// The reason why a string is not a valid port mapping.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PortError {
    #[error("`{0}` is not a number from 1 to 65535")]
    Number(String),
    #[error("the range `{0}` ends before it starts")]
    ReversedRange(String),
    #[error("the container's port is missing")]
    NoTarget,
    #[error("{} cannot be mapped to {}", plural(*host, "host port"), plural(*container, "container port"))]
    UnequalRanges { host: usize, container: usize },
    #[error("`sctp` is not supported yet")]
    Sctp,
    #[error("the protocol `{0}` is not `tcp` or `udp`")]
    Protocol(String),
    #[error("`{0}` is not an IP address")]
    Address(String),
    #[error("it has too many colons")]
    TooManyColons,
}

/// Parses a port mapping into one entry for each container port.
pub fn parse_mapping(text: &str) -> Result<Vec<PublishedPort>, PortError> {
    let (host, container) = text.rsplit_once(':').unwrap_or(("", text));
    let ((first, last), protocol) = parse_container_ports(container)?;
    let (address, published) = host.rsplit_once(':').unwrap_or(("", host));
    let host_ip = parse_address(address)?;
    let published = parse_range(published)?;
    if let Some((low, high)) = published
        && first != last
        && high - low != last - first
    {
        return Err(PortError::UnequalRanges {
            host: (low..=high).len(),
            container: (first..=last).len(),
        });
    }
    let host_ports = |target: u16| match published {
        Some((low, _)) if first != last => {
            let port = low + (target - first);
            Some((port, port))
        }
        // A single container port gets any free port of the range.
        choice => choice,
    };
    let port = |target| PublishedPort {
        host_ip,
        published: host_ports(target),
        target,
        protocol,
        mode: PublishMode::Ingress,
        source_ranges: Default::default(),
    };
    Ok((first..=last).map(port).collect())
}

/// Parses the container's side of a mapping, or an exposed port: `80`, `53/udp`, `3000-3005`.
pub fn parse_container_ports(text: &str) -> Result<(PortRange, Protocol), PortError> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "" | "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        "sctp" => return Err(PortError::Sctp),
        _ => return Err(PortError::Protocol(protocol.to_owned())),
    };
    Ok((parse_range(ports)?.ok_or(PortError::NoTarget)?, protocol))
}

/// Parses `8080` or `8000-8010`. An empty string and `0` yield `None`: any free port.
pub fn parse_range(text: &str) -> Result<Option<PortRange>, PortError> {
    if text.is_empty() || text == "0" {
        return Ok(None);
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let port = |text: &str| {
        let number = text.parse::<u16>().ok().filter(|number| *number > 0);
        number.ok_or_else(|| PortError::Number(text.to_owned()))
    };
    let (first, last) = (port(first)?, port(last)?);
    if first > last {
        return Err(PortError::ReversedRange(text.to_owned()));
    }
    Ok(Some((first, last)))
}

/// The inverse of [`parse_range`].
pub fn format_range(range: Option<PortRange>) -> String {
    match range {
        None => String::new(),
        Some((first, last)) if first == last => first.to_string(),
        Some((first, last)) => format!("{first}-{last}"),
    }
}

/// Parses a host address, with or without brackets. An empty string yields `None`: all addresses.
pub fn parse_address(text: &str) -> Result<Option<IpAddr>, PortError> {
    if text.is_empty() {
        return Ok(None);
    }
    unbracket(text).parse().map(Some).map_err(|_| {
        if text.contains(':') && !text.starts_with('[') {
            PortError::TooManyColons
        } else {
            PortError::Address(text.to_owned())
        }
    })
}

/// Removes the brackets around an IPv6 address.
pub fn unbracket(address: &str) -> &str {
    let inner = address
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    inner.unwrap_or(address)
}

/// Removes entries that another entry already publishes: duplicates, and `0.0.0.0` or `::`
/// alongside the same mapping for all addresses. A container would otherwise compete with itself
/// for the port.
pub fn without_redundant(mut ports: Vec<PublishedPort>) -> Vec<PublishedPort> {
    let all: BTreeSet<PublishedPort> = ports.iter().cloned().collect();
    let mut seen = BTreeSet::new();
    ports.retain(|port| {
        let on_all_addresses = PublishedPort {
            host_ip: None,
            ..port.clone()
        };
        let is_wildcard = port.host_ip.is_some_and(|ip| ip.is_unspecified());
        let is_covered = is_wildcard && all.contains(&on_all_addresses);
        !is_covered && seen.insert(port.clone())
    });
    ports
}
