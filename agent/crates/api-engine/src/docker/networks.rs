//! Networks of the cluster, and Docker's predefined `host` and `none`, which do not exist in the state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::str::FromStr;

use http::StatusCode;
use ipnet::IpNet;
use scheduler::control_plane::{Command, Reply};
use scheduler::reconcile::slot;
use scheduler::state::State;
use wharfie_api_types::docker::network::{
    Ipam, IpamConfig, IpamStatus, NetworkCreate, NetworkCreated, NetworkEndpoint, NetworkInspect,
    NetworkStatus, SubnetStatus,
};
use wharfie_model::container::NetworkMode;
use wharfie_model::network::{Attachment, Ipv6Pool, Network, NetworkDriver, NetworkSpec};
use wharfie_model::network_options::NetworkOptions;
use wharfie_model::service::Service;
use wharfie_sys::host_network::is_rootless;
use wharfie_sys::time_format;

use super::create::DEFAULT_NETWORK;
use super::lifecycle::wait_for_state;
use super::lookup;
use super::network_ids::{endpoint_id, predefined_id};
use super::service_removal::wait_for_removed_services;
use super::swarm_labels::labels_with_stack;
use crate::Context;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;
use crate::version;

/// Predefined networks without a bridge, and their drivers in Docker.
const PREDEFINED: [(&str, &str); 2] = [("host", "host"), ("none", "null")];

/// `GET /networks`
pub fn list(context: &Context, request: &ApiRequest) -> ApiResult {
    let known_filters = [
        "dangling", "driver", "id", "label", "label!", "name", "scope", "type",
    ];
    let filters = Filters::read(&request.params, &known_filters)?;
    filters.check_values("dangling", &Filters::BOOLEANS)?;
    filters.check_values("type", &["builtin", "custom"])?;
    let names = filters.names()?;
    let state = context.state();
    let matches = |row: &NetworkInspect| {
        let is_builtin = [DEFAULT_NETWORK, "host", "none"].contains(&row.name.as_str());
        let is_dangling = !is_builtin && !is_used(&state, &row.id);
        names.matches(&row.name)
            && filters.match_labels(&row.labels)
            && filters.any("driver", |driver| driver == row.driver)
            && filters.any("scope", |scope| scope == row.scope)
            && filters.any("id", |id| row.id.starts_with(id))
            && filters.any("type", |filter| (filter == "builtin") == is_builtin)
            && filters.any("dangling", |filter| {
                matches!(filter, "1" | "true") == is_dangling
            })
    };
    let rows: Vec<NetworkInspect> = state
        .networks
        .values()
        .map(|network| describe(&state, network))
        .chain(
            PREDEFINED
                .iter()
                .map(|(name, driver)| describe_predefined(name, driver)),
        )
        .filter(matches)
        .collect();
    response::json(&Sorted(rows))
}

/// Returns whether any container is attached to the network.
pub(super) fn is_used(state: &State, id: &str) -> bool {
    state.tasks.values().any(|task| {
        task.attachments
            .iter()
            .any(|attachment| attachment.network.as_str() == id)
            && slot::holds_addresses(state, task)
    })
}

/// `GET /networks/{id}`
pub fn inspect(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let is_meant = |name: &str| name == id || predefined_id(name) == id;
    if let Some((name, driver)) = PREDEFINED.iter().find(|(name, _)| is_meant(name)) {
        return response::json(&Sorted(describe_predefined(name, driver)));
    }
    let state = context.state();
    let network = lookup::network(&state, id)?;
    let mut body = describe(&state, network);
    if (request.params.get("scope")).is_some_and(|scope| body.scope != scope) {
        return Err(EngineError::NoSuchNetwork(id.to_owned()));
    }
    body.containers = containers(&state, network);
    let subnets = subnet_usage(&state, network);
    body.status = Some(NetworkStatus {
        ipam: IpamStatus { subnets },
    });
    response::json(&request.version.select(version::NETWORK, body))
}

/// Returns the number of used and free addresses per subnet. As in Docker, reserved addresses count
/// as used.
fn subnet_usage(state: &State, network: &Network) -> BTreeMap<String, SubnetStatus> {
    let spec = &network.spec;
    let mut taken: BTreeSet<IpAddr> = (state.tasks.values())
        .filter(|task| slot::holds_addresses(state, task))
        .flat_map(|task| &task.attachments)
        .filter(|attachment| attachment.network == network.id)
        .flat_map(Attachment::addresses)
        .collect();
    let shared = state
        .services
        .values()
        .flat_map(|service| (service.all_virtual_addresses()).chain(service.all_slot_addresses()));
    taken.extend(shared.filter_map(|(id, address)| (*id == network.id).then_some(address)));
    let spare = (state.services.values())
        .flat_map(|service| service.all_spare_attachments())
        .filter(|(_, spare)| spare.network == network.id);
    taken.extend(spare.flat_map(|(_, spare)| spare.addresses()));
    taken.extend(spec.aux_addresses.values());
    taken.extend(network.node_addresses.values());
    taken.extend(
        network
            .node_addresses_ipv6
            .values()
            .copied()
            .map(IpAddr::from),
    );
    taken.insert(network.gateway);
    taken.extend(network.ipv6_subnet().map(|ipv6| IpAddr::from(ipv6.gateway)));
    taken.extend(network.subnets().map(|subnet| subnet.network()));
    taken.extend(Some(network.subnet.broadcast()).filter(IpAddr::is_ipv4));
    let count = |net: IpNet| taken.iter().filter(|ip| net.contains(*ip)).count() as u64;
    let row = |subnet: IpNet| {
        let range = match subnet {
            IpNet::V4(_) => spec.ip_range.map_or(subnet, IpNet::V4),
            IpNet::V6(_) => spec.ipv6.ip_range.map_or(subnet, IpNet::V6),
        };
        let size = 2_u64.saturating_pow((range.max_prefix_len() - range.prefix_len()).into());
        let free = size.saturating_sub(count(range));
        (
            subnet.to_string(),
            SubnetStatus {
                ips_in_use: count(subnet),
                dynamic_ips_available: free,
            },
        )
    };
    network.subnets().map(row).collect()
}

fn describe(state: &State, network: &Network) -> NetworkInspect {
    let spec = &network.spec;
    // In a cluster, every network spans all nodes regardless of its driver, and
    // `docker stack deploy` rejects external networks with any other scope. Docker's default
    // network always has `local` scope.
    let spans_all_nodes = network.vni != 0 && spec.name != DEFAULT_NETWORK;
    // Traefik looks for service networks in this scope, even on a single host.
    let is_of_services =
        (network.stack.as_ref()).is_some_and(|name| state.stacks.contains_key(name));
    let is_overlay = spec.driver == NetworkDriver::Overlay;
    let scope = if spans_all_nodes || is_of_services || is_overlay {
        "swarm"
    } else {
        "local"
    };
    NetworkInspect {
        name: spec.name.clone(),
        id: network.id.to_string(),
        created: time_format::rfc3339(network.created_at),
        scope: scope.to_owned(),
        driver: spec.driver.as_str().to_owned(),
        enable_ipv4: !spec.ipv6_only,
        enable_ipv6: spec.enable_ipv6,
        ipam: ipam(ipam_config(network)),
        internal: spec.internal,
        attachable: spec.attachable,
        options: spec.driver_opts.clone(),
        labels: labels_with_stack(&spec.labels, network.stack.as_ref()),
        ..NetworkInspect::default()
    }
}

fn ipam(config: Vec<IpamConfig>) -> Ipam {
    Ipam {
        driver: "default".into(),
        options: None,
        config,
    }
}

/// Returns the subnets, IPv4 first. As in Docker, a subnet requested without a gateway is shown
/// without one, because Terraform replaces a network whose configuration differs from its request.
fn ipam_config(network: &Network) -> Vec<IpamConfig> {
    let spec = &network.spec;
    let row = |subnet: IpNet, gateway: Option<IpAddr>, range: Option<IpNet>| {
        let reserved = spec.aux_addresses.iter();
        IpamConfig {
            subnet: subnet.to_string(),
            gateway: gateway.map_or_else(String::new, |gateway| gateway.to_string()),
            ip_range: range.map_or_else(String::new, |range| range.to_string()),
            auxiliary_addresses: reserved
                .filter(|(_, address)| subnet.contains(*address))
                .map(|(name, address)| (name.clone(), address.to_string()))
                .collect(),
        }
    };
    let mut rows = Vec::new();
    if network.subnet.addr().is_ipv4() {
        let range = spec.ip_range.map(IpNet::V4);
        // The node itself requested the default network's subnet.
        let has_gateway =
            spec.subnet.is_none() || spec.gateway.is_some() || spec.name == DEFAULT_NETWORK;
        let gateway = has_gateway.then_some(network.gateway);
        rows.push(row(network.subnet, gateway, range));
    }
    if let Some(ipv6) = network.ipv6_subnet() {
        let range = spec.ipv6.ip_range.map(IpNet::V6);
        let has_gateway = spec.ipv6.subnet.is_none() || spec.ipv6.gateway.is_some();
        let gateway = has_gateway.then_some(ipv6.gateway.into());
        rows.push(row(ipv6.subnet.into(), gateway, range));
    }
    rows
}

/// Returns the IPv4 and IPv6 addresses with their prefix lengths, as Docker shows them. A missing
/// address is an empty string.
fn addresses(attachment: &Attachment, network: &Network) -> (String, String) {
    let ipv4 = Some(attachment.address)
        .filter(IpAddr::is_ipv4)
        .map(|address| format!("{address}/{}", network.subnet.prefix_len()));
    let ipv6 = attachment
        .ipv6_address()
        .zip(network.ipv6_subnet())
        .map(|(address, ipv6)| format!("{address}/{}", ipv6.subnet.prefix_len()));
    (ipv4.unwrap_or_default(), ipv6.unwrap_or_default())
}

fn describe_predefined(name: &str, driver: &str) -> NetworkInspect {
    NetworkInspect {
        name: name.to_owned(),
        id: predefined_id(name),
        created: time_format::NEVER.to_owned(),
        scope: "local".into(),
        driver: driver.to_owned(),
        enable_ipv4: true,
        ipam: ipam(Vec::new()),
        ..NetworkInspect::default()
    }
}

/// Returns the attached containers, keyed by ID.
fn containers(state: &State, network: &Network) -> BTreeMap<String, NetworkEndpoint> {
    let mut rows = BTreeMap::new();
    for task in state.tasks.values() {
        if task.status.state.is_terminal() || !slot::holds_addresses(state, task) {
            continue;
        }
        for attachment in &task.attachments {
            if attachment.network != network.id {
                continue;
            }
            let (ipv4, ipv6) = addresses(attachment, network);
            let row = NetworkEndpoint {
                name: task.name.clone(),
                endpoint_id: endpoint_id(network, attachment),
                mac_address: attachment.mac.clone(),
                ipv4_address: ipv4,
                ipv6_address: ipv6,
            };
            rows.insert(task.container.to_string(), row);
        }
    }
    rows
}

/// `POST /networks/create`
pub async fn create(context: &Context, mut request: ApiRequest) -> ApiResult {
    let body: NetworkCreate = request.json().await?;
    if PREDEFINED.iter().any(|(name, _)| *name == body.name) {
        return Err(EngineError::Forbidden(format!(
            "operation is not permitted on predefined {} network",
            body.name
        )));
    }
    let spec = network_spec(body)?;
    let name = spec.name.clone();
    context.publish_routes().await?;
    let answer = context.command(Command::CreateNetwork { spec }).await?;
    let Reply::NetworkCreated { id } = answer.reply else {
        return Err(EngineError::Internal(format!(
            "network {name} was created without an id"
        )));
    };
    let body = NetworkCreated {
        id: id.to_string(),
        warning: String::new(),
    };
    response::json_with_status(StatusCode::CREATED, &Sorted(body))
}

fn network_spec(body: NetworkCreate) -> Result<NetworkSpec, EngineError> {
    if body.name.is_empty() {
        return Err(bad_request("network name may not be empty"));
    }
    let ipv6_only = body.enable_ipv4 == Some(false);
    let mut subnets = body.ipam.config.iter().map(|config| &config.subnet);
    let has_ipv6_subnet = subnets.any(|subnet| subnet.contains(':'));
    // docker-py sends only the subnet.
    let enable_ipv6 = body.enable_ipv6.unwrap_or(has_ipv6_subnet);
    if ipv6_only && !enable_ipv6 {
        return Err(bad_request("IPv4 or IPv6 must be enabled"));
    }
    let Some(driver) = NetworkDriver::of_name(&body.driver) else {
        let name = &body.driver;
        return Err(EngineError::NotFound(format!(
            "could not find plugin {name} in v1 plugin registry: plugin not found"
        )));
    };
    let (ipv6, ipv4): (Vec<_>, Vec<_>) = body
        .ipam
        .config
        .iter()
        .partition(|config| config.subnet.contains(':'));
    let single = |configs: Vec<&IpamConfig>| match configs.as_slice() {
        [] => Ok(IpamConfig::default()),
        [config] => Ok((*config).clone()),
        _ => Err(bad_request(
            "a network can have only one IPv4 subnet and one IPv6 subnet",
        )),
    };
    let (ipv4, ipv6) = (single(ipv4)?, single(ipv6)?);
    if !enable_ipv6 && ipv6 != IpamConfig::default() {
        return Err(bad_request("an IPv6 subnet needs EnableIPv6"));
    }
    let mut aux_addresses = BTreeMap::new();
    for (name, address) in ipv4
        .auxiliary_addresses
        .iter()
        .chain(&ipv6.auxiliary_addresses)
    {
        if let Some(address) = parse("auxiliary address", address)? {
            aux_addresses.insert(name.clone(), address);
        }
    }
    let spec = NetworkSpec {
        driver,
        driver_opts: body.options,
        labels: body.labels,
        internal: body.internal,
        attachable: body.attachable,
        enable_ipv6,
        ipv6_only,
        external: false,
        subnet: parse("subnet", &ipv4.subnet)?,
        gateway: parse("gateway", &ipv4.gateway)?,
        ip_range: parse("IP range", &ipv4.ip_range)?,
        ipv6: Ipv6Pool {
            subnet: parse("subnet", &ipv6.subnet)?,
            gateway: parse("gateway", &ipv6.gateway)?,
            ip_range: parse("IP range", &ipv6.ip_range)?,
        },
        aux_addresses,
        name: body.name,
    };
    if let Some(error) = NetworkOptions::parse(&spec.driver_opts).1.first() {
        return Err(bad_request(error.to_string()));
    }
    match spec.parent() {
        Ok(Some(_)) if is_rootless() => Err(bad_request(
            "macvlan and ipvlan need the host's interfaces, which a rootless node cannot use"
                .to_owned(),
        )),
        Ok(_) => Ok(spec),
        Err(error) => Err(bad_request(error.to_string())),
    }
}

/// Parses an optional field. An empty string yields `None`.
fn parse<T: FromStr>(field: &str, text: &str) -> Result<Option<T>, EngineError> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse()
        .map(Some)
        .map_err(|_| bad_request(format!("invalid {field} {text}")))
}

/// `DELETE /networks/{id}`
pub async fn delete(context: &Context, id: &str) -> ApiResult {
    if PREDEFINED.iter().any(|(name, _)| *name == id) {
        let text = format!("{id} is a pre-defined network and cannot be removed");
        return Err(EngineError::Forbidden(text));
    }
    let state = context.state();
    let network = lookup::network(&state, id)?;
    let uses = |service: &Service| match &service.spec.container.network {
        NetworkMode::Attached(networks) => {
            (networks.iter()).any(|attached| attached.network == network.spec.name)
        }
        _ => false,
    };
    wait_for_removed_services(context, uses).await?;
    remove(context, network).await?;
    response::empty(StatusCode::NO_CONTENT)
}

/// Removes a network and waits until it is gone.
pub(super) async fn remove(context: &Context, network: &Network) -> Result<(), EngineError> {
    let command = Command::RemoveNetwork {
        network: network.id.to_string(),
    };
    context.command(command).await?;
    wait_for_state(context, |state| {
        (!state.networks.contains_key(&network.id)).then_some(())
    })
    .await
}
