//! `POST /containers/{id}/update`, `POST /networks/{id}/connect` and `/disconnect`, and the removal of links: changes the
//! definition of a standalone container.
//!
//! ```text
//! update  ─► limits of the running container, on its node ─► definition in the cluster's state
//! connect ─► definition in the cluster's state ─► assignment ─► interface of the running container
//!                         ▲─────────────────── if that fails ───────────────┘
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use scheduler::control_plane::Command;
use tokio::time::{Instant, sleep};
use wharfie_api_types::docker::UpdateResponse;
use wharfie_api_types::docker::config::{CreateBody, HostConfig};
use wharfie_api_types::docker::network::{NetworkConnect, NetworkDisconnect};
use wharfie_model::container::{ContainerSpec, NetworkAttachment, NetworkMode, Resources};
use wharfie_model::id::NetworkId;
use wharfie_model::service::ServiceSpec;
use wharfie_network::NetworkChange;
use wharfie_runtime::spec;

use super::container_details::phase;
use super::create;
use super::inspect;
use super::lookup::{self, ContainerRef};
use super::network_ids::predefined_id;
use super::ports;
use crate::error::{EngineError, bad_request};
use crate::request::{ApiRequest, Origin};
use crate::response::{self, ApiResult};
use crate::{Context, proxy};

/// Timeout for connecting to a network. The node creates an interface in milliseconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Docker networks that are network modes in wharfie.
const HOST: &str = "host";
const NONE: &str = "none";

/// Names of other containers, by alias.
type Links = BTreeMap<String, String>;

/// The parameter in which a manager sends the limits to a container's node, as hex-encoded JSON.
const LIMITS: &str = "limits";

/// `POST /containers/{id}/update`
pub async fn update(context: &Context, mut request: ApiRequest, id: &str) -> ApiResult {
    let state = context.state();
    let container = lookup::container(&state, id)?;
    if request.origin() == Origin::Manager {
        let limits = request.params.get(LIMITS).and_then(parse_limits);
        let limits = limits.ok_or_else(|| bad_request("the request has no limits"))?;
        set_limits(context, &container, limits).await?;
        return response::empty(StatusCode::OK);
    }
    let changes: HostConfig = request.json().await?;
    let mut spec = redefinable(&container)?;
    let mut body = create_request(&spec);
    let disks = create::block_devices(&changes);
    if !disks.is_empty() && disks != spec.container.resources.block_devices {
        return Err(EngineError::NotImplemented(
            "wharfie cannot update per-device I/O limits; recreate the container".into(),
        ));
    }
    merge(&mut body.host_config, changes);
    let resources = create::resources(&body.host_config)?;
    spec.restart = create::restart(&body.host_config)?;
    let own = Arc::make_mut(&mut spec.container);
    own.requested = body.to_record();
    if resources != own.resources {
        own.resources = resources.clone();
        match proxy::target_of(context, &state, &container)? {
            None => set_limits(context, &container, resources).await?,
            Some(target) => {
                let limits = serde_json::to_vec(&resources);
                let limits = hex::encode(limits.map_err(|error| EngineError::internal(&error))?);
                let path = format!("/containers/{}/update?{LIMITS}={limits}", container.id);
                proxy::post(context, &target, &path).await?;
            }
        }
    }
    redefine(context, &container, spec).await?;
    context.events.container(&state, &container, "update");
    response::json(&UpdateResponse { warnings: None })
}

fn parse_limits(text: &str) -> Option<Resources> {
    serde_json::from_slice(&hex::decode(text).ok()?).ok()
}

async fn set_limits(
    context: &Context,
    container: &ContainerRef,
    mut resources: Resources,
) -> Result<(), EngineError> {
    // A request cannot change per-device limits.
    resources.block_devices.clear();
    let changed = ContainerSpec {
        resources,
        ..ContainerSpec::clone(&container.spec().container)
    };
    let limits = spec::changeable_limits(&changed, &[], &mut Vec::new())
        .map_err(|error| bad_request(error.to_string()))?;
    Ok(context.containers.set_limits(&container.id, limits).await?)
}

/// Overwrites the fields that the client set. As in Docker, zero and an empty string mean
/// "unchanged".
fn merge(host: &mut HostConfig, changes: HostConfig) {
    fn set<T: Default + PartialEq>(field: &mut T, change: T) {
        if change != T::default() {
            *field = change;
        }
    }
    set(&mut host.blkio_weight, changes.blkio_weight);
    set(&mut host.cpu_shares, changes.cpu_shares);
    set(&mut host.nano_cpus, changes.nano_cpus);
    set(&mut host.cpu_period, changes.cpu_period);
    set(&mut host.cpu_quota, changes.cpu_quota);
    set(&mut host.cpu_realtime_period, changes.cpu_realtime_period);
    set(&mut host.cpu_realtime_runtime, changes.cpu_realtime_runtime);
    set(&mut host.cpuset_cpus, changes.cpuset_cpus);
    set(&mut host.cpuset_mems, changes.cpuset_mems);
    set(&mut host.memory, changes.memory);
    set(&mut host.memory_reservation, changes.memory_reservation);
    set(&mut host.memory_swap, changes.memory_swap);
    // This field is null when unchanged; zero removes the limit.
    set(&mut host.pids_limit, changes.pids_limit);
    if !changes.restart_policy.name.is_empty() {
        host.restart_policy = changes.restart_policy;
    }
}

/// `POST /networks/{id}/connect`
pub async fn connect(context: &Context, mut request: ApiRequest, network: &str) -> ApiResult {
    let body: NetworkConnect = request.json().await?;
    let name = network_name(context, network)?;
    if name == NONE {
        return change_none(context, &body.container, NetworkChange::Connect).await;
    }
    let attachment = create::attachment(&name, Some(&body.endpoint_config))?;
    let state = context.state();
    let name_of = |text: &str| Some(lookup::container(&state, text).ok()?.task.name.clone());
    let links = body.endpoint_config.links.iter().flatten();
    let links: Links = links
        .map(|text| create::network_link(text, &name_of))
        .collect::<Result<_, _>>()?;
    let change = |attachments: &mut Vec<NetworkAttachment>, request: &mut CreateBody| {
        if attachments.iter().any(|other| other.network == name) {
            return Err(EngineError::Forbidden(format!(
                "endpoint with name {} already exists in network {name}",
                body.container
            )));
        }
        attachments.push(attachment);
        let endpoints = &mut request.networking_config.endpoints_config;
        endpoints.insert(name.clone(), body.endpoint_config);
        Ok(links)
    };
    change_networks(
        context,
        &body.container,
        &name,
        NetworkChange::Connect,
        change,
    )
    .await
}

/// `POST /networks/{id}/disconnect`
pub async fn disconnect(context: &Context, mut request: ApiRequest, network: &str) -> ApiResult {
    let body: NetworkDisconnect = request.json().await?;
    let name = network_name(context, network)?;
    if name == NONE {
        return change_none(context, &body.container, NetworkChange::Disconnect).await;
    }
    let change = |attachments: &mut Vec<NetworkAttachment>, request: &mut CreateBody| {
        let before = attachments.len();
        attachments.retain(|attachment| attachment.network != name);
        if attachments.len() == before {
            return Err(EngineError::Forbidden(format!(
                "container {} is not connected to network {name}",
                body.container
            )));
        }
        let endpoints = &mut request.networking_config.endpoints_config;
        endpoints.retain(|other, _| *other != name && other != network);
        Ok(Links::new())
    };
    change_networks(
        context,
        &body.container,
        &name,
        NetworkChange::Disconnect,
        change,
    )
    .await
}

/// `DELETE /containers/{id}/{alias}?link=1`, as `docker rm --link` sends it.
pub async fn remove_link(
    context: &Context,
    request: &ApiRequest,
    id: &str,
    alias: &str,
) -> ApiResult {
    if !request.params.flag("link") {
        return Err(EngineError::NoRoute);
    }
    let container = lookup::container(&context.state(), id)?;
    let mut spec = redefinable(&container)?;
    let mut body = create_request(&spec);
    let own = Arc::make_mut(&mut spec.container);
    if own.links.remove(alias).is_none() {
        let name = &container.task.name;
        return Err(EngineError::NotFound(format!(
            "container {name} has no link {alias}"
        )));
    }
    let endpoints = body.networking_config.endpoints_config.values_mut();
    let of_networks = endpoints.map(|endpoint| &mut endpoint.links);
    for links in of_networks.chain([&mut body.host_config.links]).flatten() {
        links.retain(|link| link.rsplit([':', '/']).next() != Some(alias));
    }
    own.requested = body.to_record();
    redefine(context, &container, spec).await?;
    response::empty(StatusCode::NO_CONTENT)
}

/// Resolves a network's name or ID to its name. The default network exists only after its first
/// use.
fn network_name(context: &Context, network: &str) -> Result<String, EngineError> {
    let is_named = |name: &&str| network == *name || network == predefined_id(name);
    if let Some(name) = [create::DEFAULT_NETWORK, HOST, NONE]
        .into_iter()
        .find(is_named)
    {
        if name == HOST {
            return Err(EngineError::Forbidden(
                "container cannot be disconnected from host network or connected to host network"
                    .into(),
            ));
        }
        return Ok(name.to_owned());
    }
    let state = context.state();
    Ok(lookup::network(&state, network)?.spec.name.clone())
}

/// Joins or leaves the `none` network. No interface changes; the only effect is that a container on
/// `none` cannot be connected to other networks.
async fn change_none(context: &Context, container: &str, wanted: NetworkChange) -> ApiResult {
    let container = lookup::container(&context.state(), container)?;
    let mut spec = redefinable(&container)?;
    let mode = &mut Arc::make_mut(&mut spec.container).network;
    let unconnected = NetworkMode::Attached(Vec::new());
    *mode = match wanted {
        NetworkChange::Connect if *mode == unconnected => NetworkMode::None,
        NetworkChange::Connect => return Err(private_mode_error()),
        NetworkChange::Disconnect if *mode == NetworkMode::None => unconnected,
        NetworkChange::Disconnect => {
            return Err(EngineError::Forbidden(format!(
                "container {} is not connected to network {NONE}",
                container.task.name
            )));
        }
    };
    redefine(context, &container, spec).await?;
    response::empty(StatusCode::OK)
}

fn private_mode_error() -> EngineError {
    bad_request(
        "container cannot be connected to multiple networks with one of the networks in private (none) mode",
    )
}

/// Changes a container's networks. `change` returns the container's new links.
async fn change_networks(
    context: &Context,
    container: &str,
    network: &str,
    wanted: NetworkChange,
    change: impl FnOnce(&mut Vec<NetworkAttachment>, &mut CreateBody) -> Result<Links, EngineError>,
) -> ApiResult {
    let state = context.state();
    let container = lookup::container(&state, container)?;
    let mut spec = redefinable(&container)?;
    let mut body = create_request(&spec);
    let own = Arc::make_mut(&mut spec.container);
    if own.network == NetworkMode::None && wanted == NetworkChange::Connect {
        return Err(private_mode_error());
    }
    let NetworkMode::Attached(attachments) = &mut own.network else {
        return Err(EngineError::Forbidden(
            "container sharing network namespace with another container or host cannot be connected to any other network"
                .into(),
        ));
    };
    own.links.extend(change(attachments, &mut body)?);
    if own.ports.is_empty() {
        // The ports were dropped if there was no network to publish them on.
        own.ports = ports::parse(&body.host_config, &body.config, &[])?;
    }
    own.requested = body.to_record();
    let since = Instant::now();
    redefine(context, &container, spec).await?;
    let is_running = phase(context, &state, &container).await.has_processes();
    let network = (context.state().network_named(network)).map(|network| network.id.clone());
    if is_running
        && container.task.node.as_ref() == Some(&context.node)
        && let Some(network) = network
        && let Err(reason) = wait_until_changed(context, &container, &network, wanted, since).await
    {
        if wanted == NetworkChange::Connect {
            // As in Docker, the container is left unchanged.
            redefine(context, &container, ServiceSpec::clone(container.spec())).await?;
        }
        return Err(EngineError::Internal(reason));
    }
    response::empty(StatusCode::OK)
}

/// Waits until a running container has joined or left the network. A container on another node does so a moment later.
///
/// # Errors
///
/// Returns the reason if the node cannot change the container's interfaces.
async fn wait_until_changed(
    context: &Context,
    container: &ContainerRef,
    network: &NetworkId,
    wanted: NetworkChange,
    since: Instant,
) -> Result<(), String> {
    while since.elapsed() < CONNECT_TIMEOUT {
        let has_ended = context
            .state()
            .container(&container.id)
            .is_none_or(|task| task.id != container.task.id || task.status.state.is_terminal());
        if has_ended {
            return Ok(());
        }
        let networks = &context.networks;
        if let Some(result) = networks.change_result(&container.id, network, wanted, since) {
            return result.map_err(|error| error.to_string());
        }
        sleep(CONNECT_POLL_INTERVAL).await;
    }
    let name = &container.task.name;
    Err(format!(
        "the networks of {name} could not be changed in time: the node is busy"
    ))
}

/// Returns a standalone container's definition. A stack's containers are changed through their
/// Compose file instead.
fn redefinable(container: &ContainerRef) -> Result<ServiceSpec, EngineError> {
    if container.service.is_standalone() {
        return Ok(ServiceSpec {
            // The definition's values are fixed from now on, because Engine API containers have no
            // templates.
            container: container.definition.clone(),
            ..ServiceSpec::clone(container.spec())
        });
    }
    Err(EngineError::Conflict(format!(
        "container {} belongs to a stack: change its Compose file, and run `wharfie up -d`",
        container.task.name
    )))
}

/// Returns the request that created the container, or an equivalent request.
fn create_request(spec: &ServiceSpec) -> CreateBody {
    let container = &spec.container;
    let recorded = container.requested.as_deref();
    recorded
        .and_then(CreateBody::from_record)
        .unwrap_or_else(|| CreateBody {
            host_config: inspect::host_config_of(container),
            ..CreateBody::default()
        })
}

async fn redefine(
    context: &Context,
    container: &ContainerRef,
    spec: ServiceSpec,
) -> Result<(), EngineError> {
    let command = Command::RedefineContainer {
        container: container.id.clone(),
        spec: Box::new(spec),
    };
    context.command(command).await.map(drop)
}
