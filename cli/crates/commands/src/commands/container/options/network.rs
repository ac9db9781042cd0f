//! Options for networks, names and ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use wharfie_api_types::docker::config::{
    CreateBody, Empty, EndpointAddresses, EndpointConfig, PortBinding,
};
use wharfie_model::container::PublishedPort;
use wharfie_model::notation::port::{format_range, parse_mapping};

use super::process::non_empty;
use super::text::comma_separated;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Network")]
pub(super) struct NetworkOptions {
    /// Publish a container's port(s) to the host; may be repeated
    #[arg(short, long, value_name = "[IP:][HOST:]PORT", value_parser = parse_publish)]
    publish: Vec<PublishedPorts>,
    /// Publish all exposed ports to random ports
    #[arg(short = 'P', long)]
    publish_all: bool,
    /// Expose a port or a range of ports; may be repeated
    #[arg(long, value_name = "PORT", value_parser = parse_expose)]
    expose: Vec<PublishedPorts>,
    /// Connect a container to a network; may be repeated. Comma-separated options: alias, ip, ip6,
    /// mac-address, link-local-ip, gw-priority
    #[arg(long, alias = "net", value_name = "NETWORK|name=NETWORK,…")]
    network: Vec<Attachment>,
    /// Add network-scoped alias for the container; may be repeated
    #[arg(long, alias = "net-alias", value_name = "NAME")]
    network_alias: Vec<String>,
    /// Container host name
    #[arg(short = 'h', long, value_name = "NAME")]
    hostname: Option<String>,
    /// Container NIS domain name
    #[arg(long, value_name = "NAME")]
    domainname: Option<String>,
    /// Add a custom host-to-IP mapping (host:ip); may be repeated
    #[arg(long, value_name = "HOST:IP")]
    add_host: Vec<String>,
    /// Add link to another container; may be repeated
    #[arg(long, value_name = "CONTAINER[:ALIAS]")]
    link: Vec<String>,
    /// Set custom DNS servers; may be repeated
    #[arg(long, value_name = "IP")]
    dns: Vec<IpAddr>,
    /// Set DNS options; may be repeated
    #[arg(long, alias = "dns-opt", value_name = "OPTION")]
    dns_option: Vec<String>,
    /// Set custom DNS search domains; may be repeated
    #[arg(long, value_name = "DOMAIN")]
    dns_search: Vec<String>,
    /// IPv4 address (e.g., 172.30.100.104)
    #[arg(long, value_name = "IP")]
    ip: Option<Ipv4Addr>,
    /// IPv6 address (e.g., 2001:db8::33)
    #[arg(long, value_name = "IP")]
    ip6: Option<Ipv6Addr>,
    /// Container IPv4/IPv6 link-local addresses; may be repeated
    #[arg(long, value_name = "IP")]
    link_local_ip: Vec<IpAddr>,
    /// Container MAC address (e.g., 92:d0:c6:0a:29:33)
    #[arg(long, value_name = "ADDRESS", value_parser = parse_mac_address)]
    mac_address: Option<String>,
}

/// A range of ports.
type PublishedPorts = Vec<PublishedPort>;

/// A network, and the container's names and addresses in it.
#[derive(Clone, Debug, Default, PartialEq)]
struct Attachment {
    network: String,
    endpoint: EndpointConfig,
}

impl NetworkOptions {
    pub(super) fn apply(&self, body: &mut CreateBody) -> Result<(), String> {
        let config = &mut body.config;
        config.hostname = self.hostname.clone().unwrap_or_default();
        config.domainname = self.domainname.clone().unwrap_or_default();
        let host = &mut body.host_config;
        for port in self.publish.iter().flatten() {
            let target = container_port(port);
            config.exposed_ports.insert(target.clone(), Empty {});
            let bindings = host.port_bindings.entry(target).or_default();
            bindings.push(binding(port));
        }
        for port in self.expose.iter().flatten() {
            config.exposed_ports.insert(container_port(port), Empty {});
        }
        host.publish_all_ports = self.publish_all;
        host.extra_hosts = non_empty(self.add_host.clone());
        host.links = non_empty(self.link.clone());
        host.dns = self.dns.iter().map(IpAddr::to_string).collect();
        host.dns_options.clone_from(&self.dns_option);
        host.dns_search.clone_from(&self.dns_search);
        let attachments = self.attachments()?;
        host.network_mode = attachments
            .first()
            .map(|first| first.network.clone())
            .unwrap_or_default();
        // A single network without options needs no endpoint.
        let is_plain = |attachment: &Attachment| attachment.endpoint == EndpointConfig::default();
        if attachments.len() > 1 || !attachments.iter().all(is_plain) {
            let endpoints = &mut body.networking_config.endpoints_config;
            for Attachment { network, endpoint } in attachments {
                if endpoints.insert(network.clone(), endpoint).is_some() {
                    return Err(format!("network \"{network}\" is specified multiple times"));
                }
            }
        }
        Ok(())
    }

    /// Returns the network attachments. Options that name no network apply to the first one.
    fn attachments(&self) -> Result<Vec<Attachment>, String> {
        let mut attachments = self.network.clone();
        if attachments.is_empty() {
            attachments.push(Attachment {
                network: "default".to_owned(),
                ..Attachment::default()
            });
        }
        let is_user_defined = |attachment: &Attachment| is_user_defined(&attachment.network);
        if let [first, others @ ..] = attachments.as_mut_slice() {
            if others
                .iter()
                .any(|other| is_user_defined(other) != is_user_defined(first))
            {
                return Err(
                    "conflicting options: cannot attach both user-defined and non-user-defined network-modes"
                        .to_owned(),
                );
            }
            self.add_to(first)?;
        }
        for attachment in &attachments {
            if attachment.endpoint.aliases.is_some() && !is_user_defined(attachment) {
                return Err(
                    "network-scoped aliases are only supported for user-defined networks"
                        .to_owned(),
                );
            }
        }
        Ok(attachments)
    }

    fn add_to(&self, first: &mut Attachment) -> Result<(), String> {
        let has_links = is_user_defined(&first.network) && !self.link.is_empty();
        let endpoint = &mut first.endpoint;
        let addresses = endpoint.ipam_config.clone().unwrap_or_default();
        let conflicts = [
            (
                endpoint.aliases.is_some() && !self.network_alias.is_empty(),
                "--network-alias and per-network alias",
            ),
            (
                !addresses.ipv4_address.is_empty() && self.ip.is_some(),
                "--ip and per-network IPv4 address",
            ),
            (
                !addresses.ipv6_address.is_empty() && self.ip6.is_some(),
                "--ip6 and per-network IPv6 address",
            ),
            (
                !addresses.link_local_ips.is_empty() && !self.link_local_ip.is_empty(),
                "--link-local-ip and per-network link-local IP addresses",
            ),
            (
                !endpoint.mac_address.is_empty() && self.mac_address.is_some(),
                "--mac-address and per-network MAC address",
            ),
        ];
        if let Some((_, options)) = conflicts.iter().find(|(is_conflict, _)| *is_conflict) {
            return Err(format!(
                "conflicting options: cannot specify both {options}"
            ));
        }
        if !self.network_alias.is_empty() {
            endpoint.aliases = Some(self.network_alias.clone());
        }
        if has_links {
            endpoint.links = Some(self.link.clone());
        }
        if let Some(address) = &self.mac_address {
            endpoint.mac_address.clone_from(address);
        }
        if let Some(address) = self.ip {
            addresses_of(endpoint).ipv4_address = address.to_string();
        }
        if let Some(address) = self.ip6 {
            addresses_of(endpoint).ipv6_address = address.to_string();
        }
        if !self.link_local_ip.is_empty() {
            let addresses = self.link_local_ip.iter().map(IpAddr::to_string);
            addresses_of(endpoint).link_local_ips = addresses.collect();
        }
        Ok(())
    }
}

fn addresses_of(endpoint: &mut EndpointConfig) -> &mut EndpointAddresses {
    endpoint.ipam_config.get_or_insert_default()
}

fn is_user_defined(network: &str) -> bool {
    !matches!(network, "default" | "bridge" | "host" | "none") && !network.starts_with("container:")
}

impl FromStr for Attachment {
    type Err = String;

    /// Parses `NETWORK` or `name=NETWORK,alias=web,ip=10.0.0.2`.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut attachment = Self::default();
        if !text.contains('=') {
            attachment.network = text.to_owned();
        }
        let fields = comma_separated(text)?;
        for field in fields.iter().filter(|_| text.contains('=')) {
            let (key, value) = field
                .split_once('=')
                .ok_or_else(|| format!("invalid field {field}"))?;
            let endpoint = &mut attachment.endpoint;
            match key {
                "name" => value.clone_into(&mut attachment.network),
                "alias" => endpoint
                    .aliases
                    .get_or_insert_default()
                    .push(value.to_owned()),
                "ip" => {
                    addresses_of(endpoint).ipv4_address = parse_address::<Ipv4Addr>(value)?;
                }
                "ip6" => {
                    addresses_of(endpoint).ipv6_address = parse_address::<Ipv6Addr>(value)?;
                }
                "link-local-ip" => {
                    addresses_of(endpoint)
                        .link_local_ips
                        .push(parse_address::<IpAddr>(value)?)
                }
                "mac-address" => endpoint.mac_address = parse_mac_address(value)?,
                "gw-priority" => {
                    endpoint.gw_priority = value
                        .parse()
                        .map_err(|_| format!("invalid gw-priority ({value}): use a number"))?;
                }
                // wharfie networks have no per-container driver options.
                "driver-opt" => return Err("driver-opt is not supported by wharfie".to_owned()),
                _ => return Err(format!("invalid field key {key}")),
            }
        }
        if attachment.network.trim().is_empty() {
            return Err("network name/id is not specified".to_owned());
        }
        Ok(attachment)
    }
}

fn parse_address<T: FromStr + ToString>(text: &str) -> Result<String, String> {
    match text.parse::<T>() {
        Ok(address) => Ok(address.to_string()),
        Err(_) => Err(format!("invalid address {text}")),
    }
}

/// Validates a MAC address: six pairs of hexadecimal digits.
fn parse_mac_address(text: &str) -> Result<String, String> {
    let pairs: Vec<&str> = text.split([':', '-']).collect();
    let is_pair = |pair: &&str| pair.len() == 2 && pair.bytes().all(|b| b.is_ascii_hexdigit());
    if pairs.len() == 6 && pairs.iter().all(is_pair) {
        Ok(pairs.join(":").to_lowercase())
    } else {
        Err(format!("{text} is not a valid mac address"))
    }
}

/// Parses the short form, or `target=80,published=8080,protocol=tcp`.
fn parse_publish(text: &str) -> Result<PublishedPorts, String> {
    let mut short = text.to_owned();
    if text.contains('=') {
        let mut fields = BTreeMap::from([("protocol", "tcp"), ("published", "")]);
        for field in text.split(',') {
            let pair = field.split_once('=').filter(|(key, _)| !key.is_empty());
            let (key, value) = pair.ok_or_else(|| {
                format!("invalid publish opts format (should be name=value but got '{field}')")
            })?;
            if !matches!(key, "target" | "published" | "protocol" | "mode") {
                return Err(format!("invalid field key {key}"));
            }
            fields.insert(key, value);
        }
        let field = |name: &str| fields.get(name).copied().unwrap_or_default();
        short = format!(
            "{}:{}/{}",
            field("published"),
            field("target"),
            field("protocol")
        );
    }
    parse_mapping(&short).map_err(|error| {
        format!("{error}: use [IP:][HOST-PORT:]CONTAINER-PORT[/tcp|udp], such as 8080:80")
    })
}

/// Parses `80`, `53/udp` or `8000-8010`.
fn parse_expose(text: &str) -> Result<PublishedPorts, String> {
    let ports = parse_mapping(text).ok().filter(|_| !text.contains(':'));
    ports.ok_or_else(|| "use PORT[-PORT][/tcp|udp], such as 80".to_owned())
}

/// Formats the container port, such as `80/tcp`.
fn container_port(port: &PublishedPort) -> String {
    format!("{}/{}", port.target, port.protocol.as_str())
}

fn binding(port: &PublishedPort) -> PortBinding {
    PortBinding {
        host_ip: port.host_ip.map(|ip| ip.to_string()).unwrap_or_default(),
        host_port: format_range(port.published),
    }
}
