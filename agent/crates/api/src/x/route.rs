//! Runs the handlers of the `/x/` endpoints. The cluster's endpoints are routed in [`cluster`](super::cluster).

use std::sync::Arc;

use super::stack_actions::{self, Action};
use super::volumes::snapshots;
use super::{
    backups, build, content, delivery, deploy, former, history, host_paths, images, ingress, jobs,
    overview, plan, project_files, run, scoped, variables, volumes, watch,
};
use crate::Context;
use crate::docker::content_kind::ContentKind;
use crate::docker::{container_details, events, prune};
use crate::endpoint::body::Json;
use crate::endpoint::{DataEndpoint, HostEndpoint, StackEndpoint, ViewEndpoint};
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::stuck_removal;
use crate::typed::dispatch;
use crate::{node_repository, proxy};

pub(crate) async fn stack(
    context: Arc<Context>,
    request: ApiRequest,
    endpoint: StackEndpoint,
) -> ApiResult {
    use StackEndpoint as E;
    let act = |request, name, action| stack_actions::run_action(&context, request, name, action);
    let preview =
        |request, name, action| stack_actions::plan_action(&context, request, name, action);
    dispatch! { endpoint, request;
        E::List => super::list(&context),
        E::UncleanStops => super::unclean_stops::list(&context, &request),
        E::Deploy { name } => deploy::deploy(&context, request, name).await,
        E::Preflight { name } => Ok(super::preflight::get(&context, &request, name)),
        E::ChangeVariables { name } => variables::change(&context, name, request.json_exact().await?).await,
        E::Status { name } => Ok(watch::status(&context, &request, name).await),
        E::Watch { name } => Ok(watch::watch(context.clone(), &request, name)),
        E::Why { name, service } => super::why(&context, name, service).await,
        E::CancelDeployments { name } => super::operations::deployment::cancel(&context, request, name).await,
        E::Deployments { name } => plan::deployments(&context, name),
        E::Down { name } => stack_actions::down(&context, request, name).await,
        E::Run { name } => run::run(&context, request, name).await,
        E::UsedPaths { name } => Ok(project_files::used(&context, name)),
        E::PlanFiles { name } => project_files::compare(&context, request, name).await,
        E::SendFiles { name } => project_files::upload(&context, request, name).await,
        E::RunJob { name, service } => jobs::run(&context, name, service).await,
        E::FormerContainers { name } => former::list(&context, name).await,
        E::FormerLogs { name, node, id } => former::logs(&context, request, name, node, id).await,
        E::Kill { name } => stack_actions::kill(&context, request, name).await,
        E::Start { name } => act(request, name, Action::Start).await,
        E::Stop { name } => act(request, name, Action::Stop).await,
        E::Restart { name } => act(request, name, Action::Restart).await,
        E::Scale { name } => act(request, name, Action::Scale).await,
        E::RemoveStopped { name } => act(request, name, Action::RemoveStopped).await,
        E::RollBack { name } => act(request, name, Action::RollBack).await,
        E::PauseRollout { name } => act(request, name, Action::PauseRollout).await,
        E::ResumeRollout { name } => act(request, name, Action::ResumeRollout).await,
        E::PromoteRollout { name } => act(request, name, Action::PromoteRollout).await,
        E::AbortRollout { name } => act(request, name, Action::AbortRollout).await,
        E::PlanDeploy { name } => plan::plan(&context, request, name).await,
        E::PlanNodeLoss { name, node } => plan::without_node(&context, name, node).await,
        E::PlanStart { name } => preview(request, name, Action::Start).await,
        E::PlanStop { name } => preview(request, name, Action::Stop).await,
        E::PlanRestart { name } => preview(request, name, Action::Restart).await,
        E::PlanScale { name } => preview(request, name, Action::Scale).await,
        E::PlanRemoveStopped { name } => preview(request, name, Action::RemoveStopped).await,
        E::PlanRollBack { name } => preview(request, name, Action::RollBack).await,
        E::PlanPauseRollout { name } => preview(request, name, Action::PauseRollout).await,
        E::PlanResumeRollout { name } => preview(request, name, Action::ResumeRollout).await,
        E::PlanPromoteRollout { name } => preview(request, name, Action::PromoteRollout).await,
        E::PlanAbortRollout { name } => preview(request, name, Action::AbortRollout).await,
    }
}

pub(crate) async fn data(
    context: Arc<Context>,
    request: ApiRequest,
    endpoint: DataEndpoint,
) -> ApiResult {
    use DataEndpoint as E;
    if let Some((target, path)) = scoped::delegation::of_context(&context, &request, &endpoint)? {
        return proxy::forward(&context, request, target, &path).await;
    }
    dispatch! { endpoint, request;
        E::BackUpVolume { name } => volumes::back_up(&context, &request, name).await,
        E::RestoreVolume { name } => volumes::restore(&context, request, name).await,
        E::MoveVolumes => volumes::relocate::run(&context, request.json().await?).await,
        E::CancelOperations => super::operations::cancel(&context, request.json().await?).await,
        E::AdoptData => volumes::adoption::adopt(&context, request).await,
        E::DiscardData => volumes::discard(&context, request).await,
        E::InspectRepository => backups::inspect(&context),
        E::SetRepository => backups::set(&context, request.json().await?).await,
        E::UnsetRepository => backups::unset(&context).await,
        E::ListSnapshots => backups::list(&context).await,
        E::TakeSnapshots => backups::create(&context, request.json().await?).await,
        E::CancelSnapshots => backups::cancel(&context, request.json().await?).await,
        E::RestoreSnapshots => snapshots::restore::run(&context, request.json().await?).await.map(Json),
        E::RollBackData { name } => snapshots::before_update::restore(&context, name, request).await.map(Json),
        E::ForwardPort { id } => super::port_forward::forward(context, request, id).await,
        E::ImageFiles => images::files(&context, &request).await,
        E::ImageArchive => images::save(context, &request),
        E::TransferImage => images::transfer(context, &request),
        E::ImageLayers => images::layers(&context, &request).await,
        E::KnownLayers => images::known_layers(&context, &request),
        E::ImageInventory => delivery::inventory(&context, &request.json().await?).map(Json),
        E::ImagePulls => delivery::nodes::pulls(&context, &request).await.map(Json),
        E::ImageUsage => Ok(Json(delivery::nodes::usage(&context).await)),
        E::PruneNodes => Ok(Json(delivery::nodes::prune(&context, request.json().await?).await)),
        E::Build => build::build(context, request).await,
        E::OpenBuildContext => build::open_context(&context, owner(&request).as_deref(), request).await,
        E::UploadBuildContext { id } => build::receive(&context, owner(&request).as_deref(), request, id).await,
        E::ReplaceSecret => content::replace(&context, request, ContentKind::Secret).await,
        E::ReplaceConfig => content::replace(&context, request, ContentKind::Config).await,
    }
}

/// Returns the stack to which the caller's build contexts belong, if it is limited to one.
fn owner(request: &ApiRequest) -> Option<String> {
    request.scope().map(|scope| scope.stack.clone())
}

pub(crate) async fn view(
    context: Arc<Context>,
    request: ApiRequest,
    endpoint: ViewEndpoint,
) -> ApiResult {
    dispatch! { endpoint, request;
        ViewEndpoint::WatchOverview => overview::watch(context, &request),
        ViewEndpoint::History => history::history(&context, &request).await,
        ViewEndpoint::Audit => super::audit::list(&context, &request).await,
        ViewEndpoint::Ingress => ingress::status(&context).await,
        ViewEndpoint::IngressRequests => super::route_requests::of_cluster(&context).await,
        ViewEndpoint::Jobs => jobs::list(&context),
        ViewEndpoint::Unused { kind } => prune::preview(&context, &request, kind).await,
    }
}

pub(crate) async fn host(
    context: Arc<Context>,
    request: ApiRequest,
    endpoint: HostEndpoint,
) -> ApiResult {
    use HostEndpoint as E;
    dispatch! { endpoint, request;
        E::Containers => container_details::host_containers(&context, &request).await,
        E::Events => events::host_events(&context),
        E::History => history::host_history(&context, &request).await,
        E::Requests => super::route_requests::of_host(&context).await,
        E::StackActivity { name } => Ok(watch::host_activity(context, name)),
        E::Errors => Ok(Json(stuck_removal::on_host(&context))),
        E::Paths => host_paths::on_host(request).await,
        E::CompareFiles { name } => project_files::compare_on_host(&context, request, name).await,
        E::ReceiveFiles { name } => project_files::receive_on_host(&context, request.take_body(), name).await,
        E::AnonymousVolumes => volumes::adoption::on_host(&context).await,
        E::Storage => super::shared_storage::on_host(&context, request).await,
        E::FormerContainers { name } => former::host_list(&context, name).await,
        E::FormerLogs { name, id } => former::host_logs(&context, request, name, id).await,
        E::DeleteFormerLogs { name } => former::host_remove(&context, &request, name).await,
        E::ReadVolume { name } => volumes::host_read(&context, request, name).await,
        E::SendVolume { name } => volumes::host_send(&context, request, name).await,
        E::ReceiveVolume { name } => volumes::passes::receive(&context, name, request.params.flag("overwrite"), request.take_body()).await,
        E::WriteVolume { name } => volumes::host_write(&context, request, name).await,
        E::HostPulls => Ok(Json(context.puller.status().await)),
        E::HostImageUsage => delivery::nodes::own_usage(&context).await.map(Json),
        E::PruneHost => delivery::nodes::prune_own(&context, request.json().await?).await.map(Json),
        E::Build => build::build_for_manager(context, request.json_exact().await?).await,
        E::OpenBuildContext { name } => build::open_context(&context, Some(name), request).await,
        E::UploadBuildContext { name, id } => build::receive(&context, Some(name), request, id).await,
        E::GrantImage => Ok(delivery::prefetch::grant(&context, &request.json().await?)),
        E::PrefetchImage => delivery::prefetch::pull(&context, &request.json().await?).await,
        E::PluginStatuses => Ok(Json(context.plugins.statuses())),
        E::RepositoryToken => node_repository::token(&context.data_root).map(Json),
        E::OpenRepository => Ok(Json(snapshots::restic(&context, &request.json().await?)?.id().await?)),
        E::TakeSnapshot => snapshots::capture::run(&context, request.json().await?).await.map(Json),
        E::RestoreSnapshots => Ok(snapshots::fetch::serve(context, request.take_body())),
        E::Shutdown => super::shut_down_host(&context).await,
    }
}
