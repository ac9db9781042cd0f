//! The `driver_opts` of networks, parsed in one place for Compose files and the Engine API.
//!
//! As in Docker, options that Docker does not know are ignored. Options that it knows either work
//! or are rejected.
//!
//! Source: docs.docker.com, "Bridge network driver", Options.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use thiserror::Error;

use super::container::{ContainerSpec, NetworkMode};
use super::network::NetworkSpec;

const PREFIX: &str = "com.docker.network.";

/// Options without an equivalent, each with the values that change nothing.
const UNSUPPORTED: [(&str, &[&str]); 7] = [
    ("bridge.gateway_mode_ipv4", &["nat"]),
    ("bridge.gateway_mode_ipv6", &["nat"]),
    ("bridge.inhibit_ipv4", &["false", "0"]),
    ("bridge.trusted_host_interfaces", &[]),
    ("container_iface_prefix", &["eth"]),
    ("host_ipv4", &[]),
    ("host_ipv6", &[]),
];

/// A network's parsed options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkOptions {
    /// Bytes.
    pub mtu: Option<u32>,
    pub bridge_name: Option<String>,
    /// Containers on the network may reach each other.
    pub inter_container: bool,
    pub masquerade: bool,
    /// The address for published ports that do not specify one; `None` for all addresses.
    pub host_binding: Option<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OptionError {
    #[error("invalid value `{value}` for `{PREFIX}{option}`: expected {expected}")]
    Invalid {
        option: &'static str,
        value: String,
        expected: &'static str,
    },
    #[error("wharfie does not support `{PREFIX}{option}: {value}`: remove this option")]
    Unsupported { option: &'static str, value: String },
}

impl NetworkOptions {
    /// Returns the options and their errors. An invalid option has its default: a network with
    /// errors is refused before it is stored.
    pub fn parse(options: &BTreeMap<String, String>) -> (Self, Vec<OptionError>) {
        let mut reader = Reader {
            options,
            errors: Vec::new(),
        };
        let mtu = reader.parse("driver.mtu", "a number of bytes from 68 to 65535", |text| {
            // The limits of a Linux bridge. 0 selects the default.
            text.parse()
                .ok()
                .filter(|mtu| matches!(mtu, 0 | 68..=65535))
        });
        let mut flag = |option| reader.parse(option, "true or false", parse_bool);
        let inter_container = flag("bridge.enable_icc");
        let masquerade = flag("bridge.enable_ip_masquerade");
        let binding = reader.parse("bridge.host_binding_ipv4", "an IP address", |text| {
            text.parse::<IpAddr>().ok()
        });
        for (option, neutral) in UNSUPPORTED {
            if let Some(value) = reader.get(option).filter(|value| !neutral.contains(value)) {
                let value = value.to_owned();
                (reader.errors).push(OptionError::Unsupported { option, value });
            }
        }
        let parsed = Self {
            mtu: mtu.filter(|mtu| *mtu != 0),
            bridge_name: reader.get("bridge.name").map(str::to_owned),
            inter_container: inter_container.unwrap_or(true),
            masquerade: masquerade.unwrap_or(true),
            host_binding: binding.filter(|address| *address != IpAddr::from([0; 4])),
        };
        (parsed, reader.errors)
    }
}

/// Binds published ports without an address to the `host_binding_ipv4` of the container's first
/// network that has one.
pub fn apply_host_binding<'a>(
    container: &mut Arc<ContainerSpec>,
    network: impl Fn(&str) -> Option<&'a NetworkSpec>,
) {
    let NetworkMode::Attached(attachments) = &container.network else {
        return;
    };
    if container.ports.iter().all(|port| port.host_ip.is_some()) {
        return;
    }
    let mut networks = (attachments.iter()).filter_map(|attachment| network(&attachment.network));
    let binding = networks.find_map(|spec| NetworkOptions::parse(&spec.driver_opts).0.host_binding);
    if binding.is_some() {
        for port in &mut Arc::make_mut(container).ports {
            port.host_ip = port.host_ip.or(binding);
        }
    }
}

struct Reader<'a> {
    options: &'a BTreeMap<String, String>,
    errors: Vec<OptionError>,
}

impl<'a> Reader<'a> {
    fn get(&self, option: &str) -> Option<&'a str> {
        let value = self.options.get(&format!("{PREFIX}{option}"))?;
        (!value.is_empty()).then_some(value.as_str())
    }

    fn parse<T>(
        &mut self,
        option: &'static str,
        expected: &'static str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let value = self.get(option)?;
        let parsed = parse(value);
        if parsed.is_none() {
            self.errors.push(OptionError::Invalid {
                option,
                value: value.to_owned(),
                expected,
            });
        }
        parsed
    }
}

/// Parses a boolean like Go's `strconv.ParseBool`.
fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(option: &str, value: &str) -> (NetworkOptions, Vec<OptionError>) {
        let options = [(format!("{PREFIX}{option}"), value.to_owned())];
        NetworkOptions::parse(&options.into())
    }

    #[test]
    fn every_spelling_of_false_closes_a_network() {
        for value in ["false", "False", "0"] {
            assert!(!parse("bridge.enable_icc", value).0.inter_container);
            assert!(!parse("bridge.enable_ip_masquerade", value).0.masquerade);
        }
    }

    #[test]
    fn a_docker_option_either_works_or_is_rejected() {
        for (option, value, is_refused) in [
            ("bridge.enable_icc", "no", true),
            ("driver.mtu", "1k", true),
            ("driver.mtu", "1", true),
            ("driver.mtu", "9000", false),
            ("bridge.host_binding_ipv4", "localhost", true),
            ("bridge.host_binding_ipv4", "::1", false),
            ("bridge.gateway_mode_ipv4", "isolated", true),
            ("bridge.gateway_mode_ipv4", "nat", false),
            ("host_ipv4", "192.0.2.1", true),
            ("windowsshim.interface", "eth0", false),
        ] {
            assert_eq!(!parse(option, value).1.is_empty(), is_refused, "{option}");
        }
    }
}
