//! `POST /swarm/init`, `leave` and `update`: Docker's cluster commands, to the extent that they
//! apply to wharfie.

use http::{HeaderValue, StatusCode, header};
use ipnet::Ipv4Net;
use scheduler::control_plane::CommandError;
use scheduler::control_plane::command::{ClusterUpdate, Command, Force, NodeUpdate, Volumes};
use serde_json::Value;
use wharfie_api_types::docker::swarm::{SwarmInit, SwarmJoin, SwarmSpec};
use wharfie_api_types::x::cluster::{InitRequest, JoinRequest, LockRequest, RotateRequest};
use wharfie_cluster::ClusterError;
use wharfie_cluster::ca_rotation;
use wharfie_cluster::identity::new_secret;
use wharfie_model::cluster::{MAX_HEARTBEAT_MILLIS, MIN_HEARTBEAT_MILLIS};
use wharfie_model::node::{AddressPool, Availability, Role};
use wharfie_model::service::Service;
use wharfie_sys::go_json::Document;

use super::nodes;
use crate::Context;
use crate::docker::create::text;
use crate::docker::object_version::{out_of_sequence, version_of};
use crate::docker::service_removal::wait_for_removed_services;
use crate::docker::swarm_cluster::{self, DATA_PATH_PORT, NANOS_PER_HOUR, NANOS_PER_MILLI};
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::x::cluster::lock;

/// The subcommands of `docker swarm` that change something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SwarmChange {
    Init,
    Join,
    Leave,
    Update,
    Unlock,
}

/// `POST /swarm/{action}`
pub(super) async fn change(
    context: &Context,
    mut request: ApiRequest,
    action: SwarmChange,
) -> ApiResult {
    match action {
        SwarmChange::Init => init(context, request.json_with(match_init_fields).await?).await,
        SwarmChange::Join => join(context, request.json().await?).await,
        SwarmChange::Leave => leave(context, &request).await,
        SwarmChange::Update => update(context, request).await,
        SwarmChange::Unlock => Err(EngineError::Conflict("swarm is not locked".into())),
    }
}

/// Matches the field names of a [`SwarmInit`], whose `Spec` is raw JSON.
fn match_init_fields(body: &mut Document) -> serde_json::Result<()> {
    body.match_fields::<SwarmInit>()?;
    body.match_field::<SwarmSpec>("Spec")
}

async fn init(context: &Context, body: SwarmInit) -> ApiResult {
    if body.force_new_cluster {
        return Err(EngineError::NotImplemented(
            "if a majority of the managers is lost, run `wharfie cluster recover` on a remaining manager"
                .into(),
        ));
    }
    refuse_data_path(&body.data_path_addr)?;
    if !matches!(body.data_path_port, 0 | DATA_PATH_PORT) {
        return Err(unsupported_flag(
            "--data-path-port",
            "containers use UDP port 4789",
        ));
    }
    let settings = ClusterUpdate {
        address_pools: address_pools(&body.default_addr_pool, body.subnet_size)?,
        ..changed_settings(&body.spec, &Value::Null)?
    };
    let availability = availability(&body.availability)?;
    let addresses = InitRequest {
        listen: text(&body.listen_addr),
        advertise: text(&body.advertise_addr),
    };
    let membership = &context.membership;
    let created = membership.init(&context.manager, &addresses).await;
    created.map_err(init_error)?;
    let ca = signing_ca(&body.spec);
    if ca.certificate.is_some() || ca.private_key.is_some() {
        ca_rotation::rotate(&context.manager, &ca).await?;
    }
    if settings != ClusterUpdate::default() {
        let update = settings;
        context.command(Command::UpdateCluster { update }).await?;
    }
    let lock_request = LockRequest {
        autolock: Some(body.auto_lock_managers || autolock(&body.spec) == Some(true)),
        rotate: false,
    };
    lock(context, lock_request).await?;
    if availability != Availability::Active {
        let update = NodeUpdate {
            availability: Some(availability),
            ..NodeUpdate::default()
        };
        let node = context.node.to_string();
        context
            .command(Command::UpdateNode { node, update })
            .await?;
    }
    response::json(&context.node.as_str())
}

/// Swarm's default pool, used when a client specifies only a subnet size.
const DEFAULT_POOL: &str = "10.0.0.0/8";

/// The prefix length that the docker CLI always sends.
const DEFAULT_SUBNET_SIZE: u32 = 24;

/// Returns the pools that automatic subnets are allocated from, or `None` if the client specifies
/// none.
fn address_pools(bases: &[String], size: u32) -> Result<Option<Vec<AddressPool>>, EngineError> {
    if bases.is_empty() && matches!(size, 0 | DEFAULT_SUBNET_SIZE) {
        return Ok(None);
    }
    let default = [DEFAULT_POOL.to_owned()];
    let bases = if bases.is_empty() {
        default.as_slice()
    } else {
        bases
    };
    let size = if size == 0 { DEFAULT_SUBNET_SIZE } else { size };
    let pool = |base: &String| {
        let network: Ipv4Net = base
            .parse()
            .map_err(|_| bad_request(format!("invalid CIDR address: {base}")))?;
        match u8::try_from(size) {
            Ok(size) if (network.prefix_len()..=30).contains(&size) => Ok(AddressPool {
                base: network.trunc(),
                size,
            }),
            _ => Err(bad_request(format!(
                "invalid subnet size {size} for the address pool {base}"
            ))),
        }
    };
    bases.iter().map(pool).collect::<Result<_, _>>().map(Some)
}

fn refuse_data_path(address: &str) -> Result<(), EngineError> {
    match address {
        "" => Ok(()),
        _ => Err(unsupported_flag(
            "--data-path-addr",
            "containers use the advertised address",
        )),
    }
}

fn unsupported_flag(flag: &str, instead: &str) -> EngineError {
    EngineError::NotImplemented(format!("{flag} is not supported by wharfie: {instead}"))
}

/// Maps an init error to Docker's messages. The docker CLI appends its advice to the first message,
/// and tools match on the second.
fn init_error(error: ClusterError) -> EngineError {
    match error {
        ClusterError::AmbiguousAddress { candidates } => {
            let candidates: Vec<String> = candidates.iter().map(ToString::to_string).collect();
            bad_request(format!(
                "could not choose an IP address to advertise since this system has multiple addresses ({})",
                candidates.join(", ")
            ))
        }
        ClusterError::AlreadyMember { .. } => EngineError::Unavailable(
            "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one."
                .into(),
        ),
        other => other.into(),
    }
}

/// Joins a cluster. The node then restarts but keeps its socket open, so the client's next request
/// waits.
async fn join(context: &Context, body: SwarmJoin) -> ApiResult {
    refuse_data_path(&body.data_path_addr)?;
    let request = JoinRequest {
        token: body.join_token,
        managers: body.remote_addrs,
        listen: text(&body.listen_addr),
        advertise: text(&body.advertise_addr),
        availability: availability(&body.availability)?,
    };
    let membership = &context.membership;
    let joined = membership.join(&context.manager, &request).await;
    joined.map_err(init_error)?;
    last_response()
}

/// Returns a response that tells the client not to reuse the connection, because the restart closes
/// it.
fn last_response() -> ApiResult {
    let mut response = response::empty(StatusCode::OK)?;
    response
        .headers_mut()
        .insert(header::CONNECTION, HeaderValue::from_static("close"));
    Ok(response)
}

/// Parses a new node's availability, which defaults to `active`.
fn availability(text: &str) -> Result<Availability, EngineError> {
    match text {
        "" => Ok(Availability::Active),
        other => nodes::availability(other),
    }
}

async fn leave(context: &Context, request: &ApiRequest) -> ApiResult {
    let membership = &context.membership;
    let manager = match membership.role() {
        Some(Role::Manager) => Some(&context.manager),
        Some(Role::Worker) => None,
        None => {
            let text = "This node is not part of a swarm";
            return Err(EngineError::Unavailable(text.into()));
        }
    };
    let force = if request.params.flag("force") {
        Force::Yes
    } else {
        Force::No
    };
    if manager.is_some() && force == Force::Yes {
        remove_swarm_services(context).await?;
    }
    let left = membership.leave(manager, force).await;
    left.map_err(|error| match error.into() {
        error @ EngineError::Refused(CommandError::NodeBusy { .. }) => EngineError::Hinted {
            status: StatusCode::SERVICE_UNAVAILABLE,
            message: error.to_string(),
            hint: error.hint(),
        },
        other => other,
    })?;
    last_response()
}

/// Removes the services created by Docker's commands, because a swarm ends with its last manager.
/// Projects deployed from Compose files keep running, as Docker Compose's do. Named volumes are
/// kept.
async fn remove_swarm_services(context: &Context) -> Result<(), EngineError> {
    let state = context.state();
    let mut nodes = state.nodes.values();
    if nodes.any(|node| node.role == Role::Manager && node.id != context.node) {
        return Ok(());
    }
    let stacks = state.stacks.values();
    for stack in stacks.filter(|stack| stack.config_files.is_empty()) {
        let services = state.stack_services(&stack.name);
        let services: Vec<String> = services.map(|service| service.spec.name.clone()).collect();
        if services.is_empty() {
            continue;
        }
        let command = Command::RemoveStack {
            stack: stack.name.clone(),
            services,
            volumes: Volumes::Keep,
            grace_seconds: None,
        };
        context.command(command).await?;
    }
    // Containers on unreachable workers would hold up the wait; those nodes are removed next.
    let state = context.state();
    let runs_here = |service: &Service| {
        let mut tasks = state.service_tasks(&service.id);
        tasks.any(|task| task.node.as_ref() == Some(&context.node))
    };
    wait_for_removed_services(context, runs_here).await
}

async fn update(context: &Context, mut request: ApiRequest) -> ApiResult {
    let version = request.params.number("version")?;
    let wanted: Value = request
        .json_with(Document::match_fields::<SwarmSpec>)
        .await?;
    let state = context.state();
    let Some(cluster) = &state.cluster else {
        return Err(EngineError::NotSwarmManager);
    };
    let current = swarm_cluster::settings(cluster);
    if version.and_then(|version| u64::try_from(version).ok()) != Some(version_of(&current)) {
        return Err(out_of_sequence());
    }
    let current = serde_json::to_value(current).map_err(|error| EngineError::internal(&error))?;
    let update = changed_settings(&wanted, &current)?;
    let ca = signing_ca(&wanted);
    if update.ca_force_rotate.is_some() || ca.certificate.is_some() || ca.private_key.is_some() {
        ca_rotation::rotate(&context.manager, &ca).await?;
    }
    if update != ClusterUpdate::default() {
        context.command(Command::UpdateCluster { update }).await?;
    }
    let lock_request = LockRequest {
        autolock: autolock(&wanted),
        rotate: request.params.flag("rotateManagerUnlockKey"),
    };
    lock(context, lock_request).await?;
    let tokens = [
        ("rotateWorkerToken", Role::Worker),
        ("rotateManagerToken", Role::Manager),
    ];
    for (parameter, role) in tokens {
        if request.params.flag(parameter) {
            let secret = new_secret();
            let command = Command::RotateToken { role, secret };
            context.command(command).await?;
        }
    }
    response::empty(StatusCode::OK)
}

fn autolock(spec: &Value) -> Option<bool> {
    spec["EncryptionConfig"]["AutoLockManagers"].as_bool()
}

/// Reads the CA that the client supplies.
fn signing_ca(spec: &Value) -> RotateRequest {
    let text = |name: &str| {
        let text = spec["CAConfig"][name].as_str();
        text.filter(|text| !text.is_empty()).map(str::to_owned)
    };
    RotateRequest {
        certificate: text("SigningCACert"),
        private_key: text("SigningCAKey"),
        certificate_hours: None,
    }
}

/// Returns the settings in `wanted` that differ from `current`. [`signing_ca`] and [`autolock`]
/// read the rest.
///
/// # Errors
///
/// Returns [`EngineError::NotImplemented`] with the name of any setting that wharfie does not
/// support.
fn changed_settings(wanted: &Value, current: &Value) -> Result<ClusterUpdate, EngineError> {
    let mut update = ClusterUpdate::default();
    for (path, value) in leaves("", wanted) {
        let is_unset = matches!(value.as_u64(), Some(0))
            || matches!(value.as_str(), Some(""))
            || matches!(value, Value::Null | Value::Bool(false));
        if is_unset || current.pointer(&path) == Some(value) {
            continue;
        }
        let field = path.trim_start_matches('/').replace('/', ".");
        let nanos = value.as_u64().unwrap_or_default();
        match field.as_str() {
            "Name" if value == "default" => {}
            "Dispatcher.HeartbeatPeriod" => {
                let millis = nanos / NANOS_PER_MILLI;
                if !(MIN_HEARTBEAT_MILLIS..=MAX_HEARTBEAT_MILLIS).contains(&millis) {
                    return Err(bad_request(format!(
                        "invalid `{field}`: it must be between {MIN_HEARTBEAT_MILLIS} and {MAX_HEARTBEAT_MILLIS} ms"
                    )));
                }
                update.heartbeat_millis = Some(millis);
            }
            "CAConfig.NodeCertExpiry" if nanos >= NANOS_PER_HOUR => {
                update.certificate_hours = Some(nanos / NANOS_PER_HOUR);
            }
            "CAConfig.NodeCertExpiry" => {
                return Err(bad_request(
                    "minimum certificate expiry time must be 1h0m0s",
                ));
            }
            "CAConfig.ForceRotate" => update.ca_force_rotate = value.as_u64(),
            "CAConfig.SigningCACert"
            | "CAConfig.SigningCAKey"
            | "EncryptionConfig.AutoLockManagers" => {}
            "Raft.SnapshotInterval" => update.snapshot_interval = value.as_u64(),
            "Raft.LogEntriesForSlowFollowers" => update.kept_log_entries = value.as_u64(),
            _ => {
                return Err(EngineError::NotImplemented(format!(
                    "the swarm setting `{field}` is not supported by wharfie"
                )));
            }
        }
    }
    Ok(update)
}

/// Returns an object's leaf values, with their paths as JSON pointers.
fn leaves<'a>(path: &str, value: &'a Value) -> Vec<(String, &'a Value)> {
    match value {
        Value::Object(fields) => (fields.iter())
            .flat_map(|(name, field)| leaves(&format!("{path}/{name}"), field))
            .collect(),
        Value::Array(items) if items.is_empty() => Vec::new(),
        other => vec![(path.to_owned(), other)],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(wanted: Value, expected: Result<ClusterUpdate, &str>) {
        let current = json!({
            "Orchestration": { "TaskHistoryRetentionLimit": 1 },
            "CAConfig": { "NodeCertExpiry": 90 * 24 * NANOS_PER_HOUR },
        });
        let changed = changed_settings(&wanted, &current).map_err(|error| error.to_string());
        assert_eq!(changed, expected.map_err(str::to_owned));
    }

    #[track_caller]
    fn check_pools(bases: &str, size: u32, expected: &str) {
        let bases: Vec<String> = bases.split_whitespace().map(str::to_owned).collect();
        let text = match address_pools(&bases, size) {
            Ok(None) => "open".to_owned(),
            Ok(Some(pools)) => {
                let pools = pools
                    .iter()
                    .map(|pool| format!("{} by /{}", pool.base, pool.size));
                pools.collect::<Vec<_>>().join(", ")
            }
            Err(error) => error.to_string(),
        };
        assert_eq!(text, expected);
    }

    #[test]
    fn address_pools_use_swarm_defaults() {
        check_pools("", 24, "open");
        check_pools("", 26, "10.0.0.0/8 by /26");
        check_pools(
            "2.0.0.0/16 3.0.0.0/16",
            0,
            "2.0.0.0/16 by /24, 3.0.0.0/16 by /24",
        );
        check_pools(
            "2.0.0.0/16",
            8,
            "invalid subnet size 8 for the address pool 2.0.0.0/16",
        );
        check_pools("fd00::/8", 64, "invalid CIDR address: fd00::/8");
    }

    #[test]
    fn errors_name_the_unsupported_setting() {
        let unchanged = json!({
            "Labels": {},
            "Orchestration": { "TaskHistoryRetentionLimit": 1 },
            "Raft": { "ElectionTick": 0 },
            "CAConfig": { "NodeCertExpiry": 90 * 24 * NANOS_PER_HOUR, "ExternalCAs": [] },
        });
        check(unchanged, Ok(ClusterUpdate::default()));
        let expected = ClusterUpdate {
            certificate_hours: Some(48),
            heartbeat_millis: Some(500),
            snapshot_interval: Some(5000),
            kept_log_entries: Some(1200),
            ca_force_rotate: Some(1),
            ..ClusterUpdate::default()
        };
        let changed = json!({
            "Dispatcher": { "HeartbeatPeriod": 500 * NANOS_PER_MILLI },
            "CAConfig": { "NodeCertExpiry": 48 * NANOS_PER_HOUR, "ForceRotate": 1 },
            "Raft": { "SnapshotInterval": 5000, "LogEntriesForSlowFollowers": 1200 },
        });
        check(changed, Ok(expected));
        check(
            json!({ "Orchestration": { "TaskHistoryRetentionLimit": 9 } }),
            Err(
                "the swarm setting `Orchestration.TaskHistoryRetentionLimit` is not supported by wharfie",
            ),
        );
    }
}
