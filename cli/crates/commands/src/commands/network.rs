//! `network`: manages networks.

mod create;

use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::ExitCode;

use clap::Subcommand;
use hyper::Method;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;
use wharfie_api_types::docker::config::{EndpointAddresses, EndpointConfig};
use wharfie_api_types::docker::network::{NetworkConnect, NetworkDisconnect, NetworkInspect};
use wharfie_client::escape;
use wharfie_model::sorted_json;
use wharfie_output as output;
use wharfie_output::template::{RowFormat, parse_inspect_format};
use wharfie_output::timestamp;

use super::CommandResult;
use super::prune::{self, PruneTarget};
use super::resource::{Filter, filtered, inspect_all, label_list, remove_all, short_id};
use crate::project::Context;

/// Manage networks
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List networks
    #[command(alias = "list")]
    Ls {
        /// Filter output based on conditions provided, such as driver=bridge; may be repeated
        #[arg(short, long, value_name = "KEY=VALUE")]
        filter: Vec<Filter>,
        /// Do not truncate the output
        #[arg(long)]
        no_trunc: bool,
        /// Only display network IDs
        #[arg(short, long)]
        quiet: bool,
        /// Format output as `table`, `json`, or with a template such as `{{.Name}}: {{.Driver}}`
        #[arg(long, default_value = "table")]
        format: RowFormat,
    },
    Create(create::Args),
    /// Connect a container to a network
    Connect {
        /// Add network-scoped alias for the container; may be repeated
        #[arg(long, value_name = "NAME")]
        alias: Vec<String>,
        /// IPv4 address (e.g., 172.30.100.104)
        #[arg(long, value_name = "IP")]
        ip: Option<Ipv4Addr>,
        /// IPv6 address (e.g., 2001:db8::33)
        #[arg(long, value_name = "IP")]
        ip6: Option<Ipv6Addr>,
        network: String,
        container: String,
    },
    /// Disconnect a container from a network
    Disconnect {
        network: String,
        container: String,
    },
    /// Remove one or more networks
    Rm {
        /// Do not fail if a network does not exist
        #[arg(short, long)]
        force: bool,
        #[arg(required = true)]
        networks: Vec<String>,
    },
    /// Remove all unused networks
    Prune(prune::Options),
    /// Display detailed information on one or more networks
    Inspect {
        /// Format output with a template such as `{{.Driver}}`, or as `json`
        #[arg(short, long, value_parser = parse_inspect_format)]
        format: Option<RowFormat>,
        #[arg(required = true)]
        networks: Vec<String>,
    },
}

const TITLES: [(&str, &str); 3] = [("ID", "NETWORK ID"), ("IPv4", "IPV4"), ("IPv6", "IPV6")];
const FIELDS: [&str; 4] = ["ID", "Name", "Driver", "Scope"];

fn id(network: &NetworkInspect, no_trunc: bool) -> &str {
    if no_trunc {
        &network.id
    } else {
        short_id(&network.id)
    }
}

/// The fields of a network that `--format` can print.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NetworkFields<'a> {
    created_at: Option<String>,
    driver: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    #[serde(rename = "IPv4")]
    ipv4: String,
    #[serde(rename = "IPv6")]
    ipv6: String,
    internal: String,
    labels: String,
    name: &'a str,
    scope: &'a str,
}

fn row(network: &NetworkInspect, no_trunc: bool) -> Value {
    let created: Option<Timestamp> = network.created.parse().ok();
    sorted_json::to_value(&NetworkFields {
        created_at: created.map(|created| timestamp(created.as_second())),
        driver: &network.driver,
        id: id(network, no_trunc),
        ipv4: network.enable_ipv4.to_string(),
        ipv6: network.enable_ipv6.to_string(),
        internal: network.internal.to_string(),
        labels: label_list(&network.labels),
        name: &network.name,
        scope: &network.scope,
    })
}

impl Args {
    pub(crate) async fn run(self, context: &Context) -> CommandResult {
        match self.command {
            Command::Ls {
                filter,
                no_trunc,
                quiet,
                format,
            } => {
                let networks: Vec<NetworkInspect> = match context.existing_node().await? {
                    Some(client) => client.get(&filtered("/networks", &filter)).await?,
                    None => Vec::new(),
                };
                if quiet {
                    networks
                        .iter()
                        .for_each(|network| output::line(id(network, no_trunc)));
                } else {
                    let rows = networks
                        .iter()
                        .map(|network| row(network, no_trunc))
                        .collect();
                    output::result(format.list(&TITLES, &FIELDS, rows)?);
                }
                Ok(ExitCode::SUCCESS)
            }
            Command::Create(args) => args.run(context).await,
            Command::Connect {
                alias,
                ip,
                ip6,
                network,
                container,
            } => {
                let text = |address: Option<String>| address.unwrap_or_default();
                let endpoint = EndpointConfig {
                    aliases: Some(alias),
                    ipam_config: Some(EndpointAddresses {
                        ipv4_address: text(ip.map(|ip| ip.to_string())),
                        ipv6_address: text(ip6.map(|ip| ip.to_string())),
                        ..EndpointAddresses::default()
                    }),
                    ..EndpointConfig::default()
                };
                let body = NetworkConnect {
                    container,
                    endpoint_config: endpoint,
                };
                let path = format!("/networks/{}/connect", escape(&network));
                let client = context.client().await?;
                client.send(Method::POST, &path, &body).await?;
                Ok(ExitCode::SUCCESS)
            }
            Command::Disconnect { network, container } => {
                let path = format!("/networks/{}/disconnect", escape(&network));
                let body = NetworkDisconnect { container };
                let client = context.client().await?;
                client.send(Method::POST, &path, &body).await?;
                Ok(ExitCode::SUCCESS)
            }
            Command::Rm { force, networks } => {
                let client = context.client().await?;
                let mut existing = Vec::new();
                for name in networks {
                    let path = format!("/networks/{}", escape(&name));
                    if !force
                        || client
                            .get_optional::<NetworkInspect>(&path)
                            .await?
                            .is_some()
                    {
                        existing.push(name);
                    }
                }
                remove_all(&client, &existing, |it| format!("/networks/{}", escape(it))).await
            }
            Command::Prune(options) => prune::prune(context, PruneTarget::Networks, &options).await,
            Command::Inspect { format, networks } => {
                let path = |name: &str| format!("/networks/{}", escape(name));
                inspect_all(&context.client().await?, &networks, format.as_ref(), path).await
            }
        }
    }
}
