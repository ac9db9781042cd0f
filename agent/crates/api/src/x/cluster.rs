//! `/x/cluster…` and `/x/nodes…`: membership, certificates, and nodes.

use std::sync::Arc;

use http::StatusCode;
use scheduler::control_plane::command::{ClusterUpdate, Command, Force, NodeUpdate, Reply};
use scheduler::control_plane::sources::SourceCommand;
use scheduler::control_plane::{find_node, preview_rebalance};
use scheduler::reconcile::rebalance::{self, RebalancePlan, RebalanceProgress};
use wharfie_api_types::x::cluster::{
    CaView, ClusterInfo, InitRequest, JoinRequest, JoinResponse, LeaveRequest, LockAnswer,
    LockRequest, RotateRequest, Tokens, TokensRequest,
};
use wharfie_api_types::x::node::{ManagerStatus, NodeRemoved, NodeView, TaskView};
use wharfie_cluster::ClusterError;
use wharfie_cluster::identity::{digest_of_pem, new_secret};
use wharfie_cluster::info;
use wharfie_cluster::{autolock, ca_rotation};
use wharfie_model::node::Role;
use wharfie_model::operation::{Goal, OperationId};
use wharfie_sys::time_format;

use super::{alerts, cluster_backup, operations, sources, ui_tokens};
use crate::Context;
use crate::endpoint::ClusterEndpoint;
use crate::endpoint::body::{Created, Empty, Json};
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::typed::{JsonRequest, dispatch};

pub(crate) async fn route(
    context: Arc<Context>,
    request: ApiRequest,
    endpoint: ClusterEndpoint,
) -> ApiResult {
    use ClusterEndpoint as E;
    dispatch! { endpoint, request;
        E::Info => Ok(Json(cluster_info(&context))),
        E::Init => init(&context, request).await,
        E::Join => join(&context, request).await,
        E::Leave => leave(&context, request).await,
        E::Recover => {
            context.membership.force_new_cluster()?;
            Ok(Empty)
        },
        E::JoinTokens => tokens(&context, request).await,
        E::InspectCa => ca(&context),
        E::RotateCa => {
            let body: RotateRequest = request.json().await?;
            require_cluster(&context)?;
            ca_rotation::rotate(&context.manager, &body).await?;
            ca(&context)
        },
        E::UpdateSettings => {
            let update: ClusterUpdate = request.json().await?;
            require_cluster(&context)?;
            alerts::check_receivers(&update.add_alert_receivers)?;
            context.command(Command::UpdateCluster { update }).await?;
            Ok(Empty)
        },
        E::ListMoves => rebalance_progress(&context, &request),
        E::Rebalance => {
            let targets = targets(&request);
            start_rebalance(&context, targets).await
        },
        E::PlanRebalance => Ok(Json(preview_rebalance(&context.state(), &targets(&request))?)),
        E::Lock => Ok(Json(lock(&context, request.json().await?).await?)),
        E::Backup => cluster_backup::download(context, &request),
        E::OmittedFromBackup => cluster_backup::omitted(&context, &request),
        E::Restore => cluster_backup::restore(&context, request).await,
        E::AddSource => sources::add(&context, request).await,
        E::ListSources => sources::list(&context),
        E::InspectSource { name } => sources::inspect(&context, name),
        E::SyncSource { name } => sources::change(&context, name, SourceCommand::Sync).await,
        E::PauseSource { name } => sources::change(&context, name, SourceCommand::Pause).await,
        E::ResumeSource { name } => sources::change(&context, name, SourceCommand::Resume).await,
        E::DeleteSource { name } => sources::change(&context, name, SourceCommand::Remove).await,
        E::SourceWebhook { name } => sources::receive_webhook(&context, request, name).await,
        E::ListAlerts => Ok(alerts::list(&context)),
        E::TestAlerts => alerts::test(&context).await,
        E::ListNodes => Ok(Json(nodes(&context))),
        E::InspectNode { node } => Ok(Json(node_view(&context, node)?)),
        E::NodeTasks { node } => Ok(Json(tasks(&context, node)?)),
        E::NodeDrain { node } => {
            let state = context.state();
            let node = find_node(&state, resolve_self(&context, node))?;
            Ok(Json(scheduler::drain::of(&state, node)))
        },
        E::DrainNode { node } => {
            let node = find_node(&context.state(), resolve_self(&context, node))?.clone();
            operations::drain(&context, &node).await
        },
        E::CancelDrain { node } => {
            let node = find_node(&context.state(), resolve_self(&context, node))?.clone();
            operations::cancel_drain(&context, &node).await
        },
        E::UpdateNode { node } => update(&context, request, node).await,
        E::FenceNode { node } => {
            let node = resolve_self(&context, node).to_owned();
            context.command(Command::FenceNode { node }).await?;
            Ok(Empty)
        },
        E::DeleteNode { node } => remove(&context, &request, node).await,
        E::CreateToken => ui_tokens::create(&context, request).await,
        E::ListTokens => ui_tokens::list(&context),
        E::DeleteToken { name } => ui_tokens::remove(&context, name).await,
    }
}

/// Refuses the request on a worker, which does not have the cluster's state.
pub(crate) fn require_manager(context: &Context) -> Result<(), EngineError> {
    match context.membership.role() {
        Some(Role::Worker) => Err(context.membership.not_a_manager().into()),
        Some(Role::Manager) | None => Ok(()),
    }
}

/// Refuses the request on a worker, and on a node that is in no cluster.
fn require_cluster(context: &Context) -> Result<(), EngineError> {
    require_manager(context)?;
    match context.membership.role() {
        Some(_) => Ok(()),
        None => Err(ClusterError::NotMember.into()),
    }
}

fn cluster_info(context: &Context) -> ClusterInfo {
    let membership = &context.membership;
    let mut cluster_info = ClusterInfo {
        node: context.node.to_string(),
        role: membership.role(),
        address: membership.address(),
        managers: membership
            .managers()
            .into_iter()
            .map(|manager| manager.address)
            .collect(),
        ..ClusterInfo::default()
    };
    if let Some(identity) = membership.identities().borrow().as_ref() {
        let certificate = &identity.certificate;
        cluster_info.id = certificate.cluster.clone();
        cluster_info.certificate_expires = time_format::rfc3339(timestamp(certificate.not_after));
    }
    if cluster_info.role != Some(Role::Manager) {
        return cluster_info;
    }
    let state = context.state();
    if let Some(cluster) = &state.cluster {
        cluster_info.epoch = cluster.epoch;
        cluster_info.created = time_format::rfc3339(cluster.created);
        cluster_info.ca = digest_of_pem(&cluster.certificate_authority.certificate);
    }
    let raft_status = context.manager.raft_status().borrow().clone();
    let nodes = info::nodes(&state, &raft_status, &context.node);
    cluster_info.leader = nodes
        .iter()
        .find(|node| node.manager == Some(ManagerStatus::Leader))
        .map(|leader| leader.hostname.clone())
        .unwrap_or_default();
    let managers = nodes.iter().filter(|node| node.role == Role::Manager);
    cluster_info.managers = managers
        .clone()
        .filter_map(|manager| manager.address)
        .collect();
    cluster_info.manager_count = Some(managers.count());
    cluster_info.node_count = Some(nodes.len());
    cluster_info.warning = info::warning(&state, &raft_status);
    cluster_info
}

async fn init(
    context: &Context,
    mut request: JsonRequest<InitRequest>,
) -> ApiResult<Created<Tokens>> {
    let body: InitRequest = request.json().await?;
    let tokens = context.membership.init(&context.manager, &body).await?;
    Ok(Created(tokens))
}

async fn join(
    context: &Context,
    mut request: JsonRequest<JoinRequest>,
) -> ApiResult<Json<JoinResponse>> {
    let body: JoinRequest = request.json().await?;
    let (membership, manager) = (&context.membership, &context.manager);
    let joined = if body.token.is_empty() {
        membership.reconnect(manager, &body.managers).await?
    } else {
        membership.join(manager, &body).await?
    };
    Ok(Json(joined))
}

async fn leave(context: &Context, mut request: JsonRequest<LeaveRequest>) -> ApiResult<Empty> {
    let body: LeaveRequest = request.json().await?;
    let membership = &context.membership;
    let manager = match membership.role() {
        Some(Role::Manager) => Some(&context.manager),
        _ => None,
    };
    membership.leave(manager, body.force).await?;
    Ok(Empty)
}

async fn tokens(
    context: &Context,
    mut request: JsonRequest<TokensRequest>,
) -> ApiResult<Json<Tokens>> {
    let body: TokensRequest = request.json().await?;
    require_cluster(context)?;
    if let Some(role) = body.rotate {
        let secret = new_secret();
        context
            .command(Command::RotateToken { role, secret })
            .await?;
    }
    let state = context.state();
    let Some(cluster) = &state.cluster else {
        return Err(ClusterError::NotMember.into());
    };
    let own_address = context.membership.address();
    let other_addresses = state
        .nodes
        .values()
        .filter(|node| node.role == Role::Manager && node.address != own_address)
        .filter_map(|node| node.address);
    let addresses: Vec<_> = own_address.into_iter().chain(other_addresses).collect();
    let tokens: Tokens = wharfie_cluster::tokens(cluster, addresses)?;
    Ok(Json(tokens))
}

/// Changes the lock settings and returns once this manager has stored its key accordingly. Other
/// managers follow as they receive the change.
pub(crate) async fn lock(
    context: &Context,
    request: LockRequest,
) -> Result<LockAnswer, EngineError> {
    require_cluster(context)?;
    let cluster = context.state().cluster.clone();
    let before = cluster.and_then(|cluster| cluster.settings.unlock_key.clone());
    let is_locked = request.autolock.unwrap_or(before.is_some());
    let kept = before.clone().filter(|_| !request.rotate);
    let unlock_key = is_locked.then(|| kept.unwrap_or_else(autolock::new_unlock_key));
    if unlock_key != before {
        let key = unlock_key.clone();
        context.command(Command::SetUnlockKey { key }).await?;
        let stored = context.key_file.store(unlock_key.clone()).await;
        stored.map_err(|error| EngineError::internal(&error))?;
    }
    Ok(LockAnswer { unlock_key })
}

fn targets(request: &ApiRequest) -> Vec<String> {
    request.params.all("target").map(str::to_owned).collect()
}

async fn start_rebalance(
    context: &Context,
    targets: Vec<String>,
) -> ApiResult<Json<RebalancePlan>> {
    let goal = Goal::Rebalance { targets };
    let answer = context.command(Command::StartOperation { goal }).await?;
    let Reply::Rebalancing(plan) = answer.reply else {
        return Err(EngineError::Internal("the rebalancing has no plan".into()));
    };
    Ok(Json(plan))
}

fn rebalance_progress(
    context: &Context,
    request: &ApiRequest,
) -> ApiResult<Json<RebalanceProgress>> {
    let number = request
        .params
        .get("operation")
        .and_then(|text| text.parse().ok());
    let number =
        number.ok_or_else(|| bad_request("`operation` must be the number of a rebalancing"))?;
    let progress = rebalance::progress(&context.state(), OperationId(number));
    progress.map(Json).ok_or_else(|| EngineError::Hinted {
        status: StatusCode::NOT_FOUND,
        message: format!("no rebalancing with the number {number} is known"),
        hint: None,
    })
}

fn ca(context: &Context) -> ApiResult<Json<CaView>> {
    require_cluster(context)?;
    let view = ca_rotation::view(&context.state()).ok_or(ClusterError::NotMember)?;
    Ok(Json(view))
}

fn nodes(context: &Context) -> Vec<NodeView> {
    let raft_status = context.manager.raft_status().borrow().clone();
    info::nodes(&context.state(), &raft_status, &context.node)
}

fn node_view(context: &Context, name: &str) -> Result<NodeView, EngineError> {
    require_manager(context)?;
    let name = resolve_self(context, name);
    let raft_status = context.manager.raft_status().borrow().clone();
    let state = context.state();
    let node = find_node(&state, name)?;
    Ok(info::node(&state, &raft_status, &context.node, node))
}

fn tasks(context: &Context, name: &str) -> Result<Vec<TaskView>, EngineError> {
    let state = context.state();
    let node = find_node(&state, resolve_self(context, name))?;
    Ok(info::tasks(&state, node))
}

/// Replaces `self` with this node's ID.
fn resolve_self<'a>(context: &'a Context, name: &'a str) -> &'a str {
    match name {
        "self" => context.node.as_str(),
        name => name,
    }
}

async fn update(
    context: &Context,
    mut request: JsonRequest<NodeUpdate>,
    name: &str,
) -> ApiResult<Json<NodeView>> {
    let update: NodeUpdate = request.json().await?;
    let node = resolve_self(context, name).to_owned();
    if update.role == Some(Role::Manager) {
        require_cluster(context)?;
    }
    // A new name may be ambiguous, and the former one is gone afterward.
    let name = match update.name {
        Some(_) => node_view(context, &node)?.id.to_string(),
        None => node.clone(),
    };
    context
        .command(Command::UpdateNode { node, update })
        .await?;
    Ok(Json(node_view(context, &name)?))
}

pub(crate) async fn remove(
    context: &Context,
    request: &ApiRequest,
    name: &str,
) -> ApiResult<Json<NodeRemoved>> {
    require_cluster(context)?;
    let force = if request.params.flag("force") {
        Force::Yes
    } else {
        Force::No
    };
    let node = resolve_self(context, name).to_owned();
    if find_node(&context.state(), &node)?.id == context.node {
        return Err(EngineError::Conflict(
            "this node cannot remove itself: run `wharfie leave` instead".into(),
        ));
    }
    let answer = context.command(Command::RemoveNode { node, force }).await?;
    match answer.reply {
        Reply::NodeRemoved { id, lost } => Ok(Json(NodeRemoved {
            id: id.to_string(),
            lost,
        })),
        _ => Ok(Json(NodeRemoved::default())),
    }
}

fn timestamp(time: std::time::SystemTime) -> wharfie_model::time::Timestamp {
    let nanos = time
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
        });
    wharfie_model::time::Timestamp::from_nanos(nanos)
}
