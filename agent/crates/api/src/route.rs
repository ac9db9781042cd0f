//! Sends a request to the node that serves its endpoint, and runs the endpoint's handler.

use std::sync::Arc;

use wharfie_model::node::Role;

use super::Context;
use super::docker::{
    archive, attach, build, commit, containers, distribution, events, exec, images, lifecycle,
    logs, networks, plugins, process, prune, redefine, secrets, swarm, system, usage, volumes,
    wait,
};
use super::error::{Dialect, EngineError};
use super::{ui, x};
use crate::endpoint::{
    ContainerEndpoint, Endpoint, ExecEndpoint, ImageEndpoint, NetworkEndpoint, ServedBy,
    SystemEndpoint, UiEndpoint, VolumeEndpoint,
};
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::{buildkit, proxy};

/// Serves a request on this node, or forwards it to the node that has to serve it.
pub(super) async fn route(
    context: Arc<Context>,
    request: ApiRequest,
    endpoint: Endpoint,
) -> ApiResult {
    if let Endpoint::Container(ContainerEndpoint::PutArchive { id }) = &endpoint {
        let upload = Box::pin(dispatch(context.clone(), request, endpoint.clone()));
        return archive::unless_moving(&context, id, upload).await;
    }
    dispatch(context, request, endpoint).await
}

async fn dispatch(context: Arc<Context>, request: ApiRequest, endpoint: Endpoint) -> ApiResult {
    let node = endpoint.policy().node;
    if node == ServedBy::Manager {
        require_manager(&context, request.dialect)?;
    }
    if let Some((target, id)) = proxy::remote_target(&context, &request, node)? {
        let path = endpoint.path().replace("{id}", &id);
        return proxy::forward(&context, request, target, &path).await;
    }
    match endpoint {
        Endpoint::System(endpoint) => engine(context, request, endpoint).await,
        Endpoint::Container(endpoint) => container(context, request, endpoint).await,
        Endpoint::Exec(endpoint) => exec_instance(context, request, endpoint).await,
        Endpoint::Image(endpoint) => image(context, request, endpoint).await,
        Endpoint::Volume(endpoint) => volume(&context, request, endpoint).await,
        Endpoint::Network(endpoint) => network(&context, request, endpoint).await,
        Endpoint::Plugin(endpoint) => plugins::route(context, request, endpoint).await,
        Endpoint::Content(endpoint) => secrets::route(&context, request, endpoint).await,
        Endpoint::Swarm(endpoint) => swarm::route(context, request, endpoint).await,
        Endpoint::Ui(UiEndpoint::Index) => ui::file(&context, "index.html"),
        Endpoint::Ui(UiEndpoint::File { name }) => ui::file(&context, &name),
        Endpoint::Stack(endpoint) => x::route::stack(context, request, endpoint).await,
        Endpoint::Cluster(endpoint) => x::cluster::route(context, request, endpoint).await,
        Endpoint::Data(endpoint) => x::route::data(context, request, endpoint).await,
        Endpoint::View(endpoint) => x::route::view(context, request, endpoint).await,
        Endpoint::Host(endpoint) => x::route::host(context, request, endpoint).await,
    }
}

/// Rejects the request on a worker, with the message that the client expects.
fn require_manager(context: &Context, dialect: Dialect) -> Result<(), EngineError> {
    match dialect {
        Dialect::Wharfie => x::cluster::require_manager(context),
        Dialect::Docker if context.membership.role() == Some(Role::Worker) => {
            Err(EngineError::SwarmWorker)
        }
        Dialect::Docker => Ok(()),
    }
}

async fn engine(
    context: Arc<Context>,
    mut request: ApiRequest,
    endpoint: SystemEndpoint,
) -> ApiResult {
    use SystemEndpoint as E;
    match endpoint {
        E::Ping | E::PingHead => Ok(system::ping(&context, request.method().as_str())),
        E::Version => system::version(&context),
        E::Info => system::info(&context, &request).await,
        E::Auth => system::auth(&context, &mut request).await,
        E::Events => events::events(context, &request),
        E::Metrics => Ok(system::metrics(&context, &request).await),
        E::DiskUsage => usage::df(&context, &request).await,
        E::Commit => commit::commit(context, request).await,
        E::Build => build::build(context, request).await,
        E::CancelBuild => build::cancel(&context, &request),
        E::PruneBuildCache => build::prune(&context, &request).await,
        E::BuildkitSession => buildkit::session(context, request),
        E::BuildkitGrpc => buildkit::grpc(context, request),
    }
}

async fn container(
    context: Arc<Context>,
    mut request: ApiRequest,
    endpoint: ContainerEndpoint,
) -> ApiResult {
    use ContainerEndpoint as E;
    match &endpoint {
        E::List => containers::list(&context, &request).await,
        E::Create => containers::create(&context, request).await,
        E::Prune => prune::containers(&context, &request).await,
        E::Inspect { id } => containers::inspect(&context, &request, id).await,
        E::Start { id } => lifecycle::start(&context, id).await,
        E::Stop { id } => lifecycle::stop(&context, &request, id).await,
        E::Restart { id } => lifecycle::restart(&context, &request, id).await,
        E::Kill { id } => lifecycle::kill(&context, &request, id).await,
        E::Pause { id } => lifecycle::pause(&context, id).await,
        E::Unpause { id } => lifecycle::unpause(&context, id).await,
        E::Rename { id } => lifecycle::rename(&context, &request, id).await,
        E::Update { id } => redefine::update(&context, request, id).await,
        E::Delete { id } => lifecycle::delete(&context, &request, id).await,
        E::DeleteLink { id, alias } => redefine::remove_link(&context, &request, id, alias).await,
        E::Wait { id } => wait::wait(&context, &request, id),
        E::Attach { id } => attach::attach(context, &mut request, id),
        E::Resize { id } => attach::resize(&context, &request, id).await,
        E::Logs { id } => logs::logs(&context, &request, id),
        E::Top { id } => process::top(&context, &request, id).await,
        E::Stats { id } => process::stats(context, &request, id).await,
        E::CreateExec { id } => exec::create(&context, request, id).await,
        E::StatPath { id } => archive::head(&context, &request, id).await,
        E::GetArchive { id } => archive::get(&context, &request, id).await,
        E::PutArchive { id } => archive::put(&context, request, id).await,
        E::Export { id } => archive::export(&context, id),
        E::Changes { id } => archive::changes(&context, id).await,
        E::Checkpoints { id } => archive::checkpoints(&context, id),
    }
}

async fn exec_instance(
    context: Arc<Context>,
    request: ApiRequest,
    endpoint: ExecEndpoint,
) -> ApiResult {
    match &endpoint {
        ExecEndpoint::Start { id } => exec::start(context, request, id).await,
        ExecEndpoint::Resize { id } => exec::resize(&context, &request, id).await,
        ExecEndpoint::Inspect { id } => exec::inspect(&context, id),
    }
}

async fn image(context: Arc<Context>, request: ApiRequest, endpoint: ImageEndpoint) -> ApiResult {
    use ImageEndpoint as E;
    match &endpoint {
        E::List => images::list(&context, &request),
        E::Create => images::create(context, request).await,
        E::Load => images::load(context, request).await,
        E::Prune => prune::images(&context, &request).await,
        E::SaveMany => images::save(context, &request, request.params.all("names")),
        E::Search => Err(images::search()),
        E::Inspect { name } => images::inspect(&context, &request, name).await,
        E::History { name } => images::history(&context, &request, name),
        E::Save { name } => images::save(context, &request, std::iter::once(name.as_str())),
        E::Attestations { .. } => Err(EngineError::NotImplemented(
            "wharfie does not list attestations; query the image's registry".into(),
        )),
        E::Tag { name } => images::tag(&context, &request, name).await,
        E::Push { name } => images::push(context, &request, name).await,
        E::Delete { name } => images::delete(&context, &request, name).await,
        E::InspectInRegistry { name } => distribution::inspect(&context, &request, name).await,
    }
}

async fn volume(
    context: &Arc<Context>,
    request: ApiRequest,
    endpoint: VolumeEndpoint,
) -> ApiResult {
    match &endpoint {
        VolumeEndpoint::List => volumes::list(context, &request).await,
        VolumeEndpoint::Create => volumes::create(context, request).await,
        VolumeEndpoint::Prune => prune::volumes(context, &request).await,
        VolumeEndpoint::Inspect { name } => volumes::inspect(context, name).await,
        VolumeEndpoint::Delete { name } => volumes::delete(context, &request, name).await,
    }
}

async fn network(
    context: &Arc<Context>,
    request: ApiRequest,
    endpoint: NetworkEndpoint,
) -> ApiResult {
    match &endpoint {
        NetworkEndpoint::List => networks::list(context, &request),
        NetworkEndpoint::Create => networks::create(context, request).await,
        NetworkEndpoint::Prune => prune::networks(context, &request).await,
        NetworkEndpoint::Inspect { id } => networks::inspect(context, &request, id),
        NetworkEndpoint::Delete { id } => networks::delete(context, id).await,
        NetworkEndpoint::Connect { id } => redefine::connect(context, request, id).await,
        NetworkEndpoint::Disconnect { id } => redefine::disconnect(context, request, id).await,
    }
}
