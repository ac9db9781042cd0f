//! `network create`, with the same options as `docker`.

use std::net::IpAddr;
use std::process::ExitCode;
use std::str::FromStr;

use hyper::Method;
use ipnet::IpNet;
use wharfie_api_types::docker::network::{IpamConfig, IpamRequest, NetworkCreate, NetworkCreated};
use wharfie_output as output;

use crate::commands::CommandResult;
use crate::project::Context;

/// Create a network that stacks can refer to as external
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Driver to manage the network: bridge, overlay, macvlan or ipvlan
    #[arg(short, long, value_name = "NAME", default_value = "bridge")]
    driver: String,
    /// Set driver specific options (KEY=VALUE); may be repeated
    #[arg(short, long = "opt", value_name = "KEY=VALUE", value_parser = parse_pair::<String>)]
    options: Vec<(String, String)>,
    /// Subnet in CIDR format; with --ipv6, repeat for the IPv6 subnet [default: chosen
    /// automatically]
    #[arg(long = "subnet", value_name = "CIDR")]
    subnets: Vec<IpNet>,
    /// Gateway of a subnet [default: its first address]
    #[arg(long = "gateway", value_name = "IP")]
    gateways: Vec<IpAddr>,
    /// Allocate container IPs from a sub-range of a subnet
    #[arg(long = "ip-range", value_name = "CIDR")]
    ip_ranges: Vec<IpNet>,
    /// Reserve an address so that no container is assigned it (NAME=IP); may be repeated
    #[arg(long = "aux-address", value_name = "NAME=IP", value_parser = parse_pair::<IpAddr>)]
    aux_addresses: Vec<(String, IpAddr)>,
    /// Enable IPv6 address assignment
    #[arg(long)]
    ipv6: bool,
    /// Restrict external access to the network
    #[arg(long)]
    internal: bool,
    /// Enable manual container attachment
    #[arg(long)]
    attachable: bool,
    /// Set metadata on a network (KEY=VALUE); may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_pair::<String>)]
    labels: Vec<(String, String)>,
    name: String,
}

impl Args {
    pub(super) async fn run(self, context: &Context) -> CommandResult {
        let pools = pools(
            &self.subnets,
            &self.gateways,
            &self.ip_ranges,
            &self.aux_addresses,
        )?;
        let body = NetworkCreate {
            name: self.name,
            driver: self.driver,
            options: self.options.into_iter().collect(),
            labels: self.labels.into_iter().collect(),
            internal: self.internal,
            attachable: self.attachable,
            enable_ipv4: None,
            enable_ipv6: Some(self.ipv6),
            ipam: IpamRequest { config: pools },
        };
        let client = context.node().await?;
        let path = "/networks/create";
        let _: NetworkCreated = client.send_json(Method::POST, path, &body).await?;
        output::line(&body.name);
        Ok(ExitCode::SUCCESS)
    }
}

/// Why a `KEY=VALUE` option is invalid.
#[derive(Debug, thiserror::Error)]
enum PairError<E> {
    #[error("the name before `=` is missing")]
    MissingName,
    #[error(transparent)]
    Value(E),
}

/// Why an option cannot be assigned to a subnet.
#[derive(Debug, thiserror::Error)]
enum PoolError {
    #[error("no --subnet contains {option} {address}")]
    NoSubnet {
        option: &'static str,
        address: IpAddr,
    },
    #[error("a subnet can have only one {option}: {first} or {second}")]
    Repeated {
        option: &'static str,
        first: String,
        second: String,
    },
}

/// Parses `KEY=VALUE`. A bare key has an empty value, if that is valid for `T`.
fn parse_pair<T: FromStr>(text: &str) -> Result<(String, T), PairError<T::Err>> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    if key.is_empty() {
        return Err(PairError::MissingName);
    }
    Ok((key.to_owned(), value.parse().map_err(PairError::Value)?))
}

/// Returns the address pools for the Engine API. Each option is assigned to the subnet that
/// contains it.
fn pools(
    subnets: &[IpNet],
    gateways: &[IpAddr],
    ranges: &[IpNet],
    reserved: &[(String, IpAddr)],
) -> Result<Vec<IpamConfig>, PoolError> {
    let mut pools: Vec<IpamConfig> = subnets
        .iter()
        .map(|subnet| IpamConfig {
            subnet: subnet.to_string(),
            ..IpamConfig::default()
        })
        .collect();
    let number_of = |option: &'static str, address: IpAddr| {
        let mut subnets = subnets.iter();
        let found = subnets.position(|subnet| subnet.contains(&address));
        found.ok_or(PoolError::NoSubnet { option, address })
    };
    let set_once = |option: &'static str, field: &mut String, value: String| {
        if !field.is_empty() {
            return Err(PoolError::Repeated {
                option,
                first: field.clone(),
                second: value,
            });
        }
        *field = value;
        Ok(())
    };
    for address in gateways {
        let pool = &mut pools[number_of("--gateway", *address)?];
        set_once("--gateway", &mut pool.gateway, address.to_string())?;
    }
    for range in ranges {
        let pool = &mut pools[number_of("--ip-range", range.addr())?];
        set_once("--ip-range", &mut pool.ip_range, range.to_string())?;
    }
    for (name, address) in reserved {
        let pool = &mut pools[number_of("--aux-address", *address)?];
        pool.auxiliary_addresses
            .insert(name.clone(), address.to_string());
    }
    Ok(pools)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(subnets: &str, gateways: &str, ranges: &str, expected: &str) {
        fn all<T: FromStr<Err: std::fmt::Debug>>(text: &str) -> Vec<T> {
            text.split_whitespace()
                .map(|word| word.parse().unwrap())
                .collect()
        }
        let pools = pools(&all(subnets), &all(gateways), &all(ranges), &[]);
        let shown = pools.map_or_else(
            |error| error.to_string(),
            |pools| {
                let line = |pool: &IpamConfig| {
                    let fields = [&pool.subnet, &pool.gateway, &pool.ip_range];
                    let fields = fields.map(|field| if field.is_empty() { "-" } else { field });
                    fields.join(" ")
                };
                pools.iter().map(line).collect::<Vec<_>>().join(", ")
            },
        );
        assert_eq!(shown, expected);
    }

    #[test]
    fn gateways_and_ranges_belong_to_the_subnet_that_contains_them() {
        check("", "", "", "");
        check(
            "10.1.0.0/24 fd00:1::/64",
            "fd00:1::9 10.1.0.9",
            "10.1.0.128/25",
            "10.1.0.0/24 10.1.0.9 10.1.0.128/25, fd00:1::/64 fd00:1::9 -",
        );
        check(
            "10.1.0.0/24",
            "10.2.0.1",
            "",
            "no --subnet contains --gateway 10.2.0.1",
        );
        check(
            "10.1.0.0/24",
            "10.1.0.1 10.1.0.2",
            "",
            "a subnet can have only one --gateway: 10.1.0.1 or 10.1.0.2",
        );
    }

    #[test]
    fn a_pair_needs_a_name_and_a_valid_value() {
        let label = |text| parse_pair::<String>(text).map_err(|error| error.to_string());
        assert_eq!(label("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(label("a"), Ok(("a".to_owned(), String::new())));
        assert!(label("=b").is_err());
        assert!(parse_pair::<IpAddr>("router=10.1.0").is_err());
    }
}
