//! Docker's commands for clusters: `docker node`, `service`, `stack` and `swarm`, which Portainer, Prometheus and
//! Traefik use as well.
//!
//! ```text
//! docker stack deploy ─► Docker service spec ─► [`translate`] ─► wharfie's ─► the same deployment as `wharfie up`
//! docker service ls  ◄── Docker service spec ◄─ [`describe`] ◄── wharfie's ◄─ state
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`services`], [`tasks`], [`logs`], [`nodes`], [`swarm_cluster`] | the read-only endpoints |
//! | [`change`], [`membership`] | creating, updating and removing services; `docker swarm` |
//! | [`round_trip`] | what older clients drop from a service spec that they send back |
//! | [`spec`] | unsupported fields in Docker's service spec |
//! | [`task_state`] | when a task counts as running |
//!
//! `docker stack` has no endpoints: it finds services, networks, secrets and configs by the label of their stack. A host
//! without a cluster is a manager of its own services.

mod change;
mod describe;
mod logs;
mod membership;
mod nodes;
mod round_trip;
mod services;
mod spec;
mod task_state;
mod tasks;
mod translate;

use std::sync::Arc;

use scheduler::control_plane::CommandError;

use self::logs::LogSource;
use self::membership::SwarmChange;
use super::swarm_cluster;
use crate::Context;
use crate::endpoint::SwarmEndpoint;
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::typed::ResponseBody as _;
use crate::x;

/// Dispatches a request under `/swarm`, `/nodes`, `/services` or `/tasks` to its handler.
pub(crate) async fn route(
    context: Arc<Context>,
    request: ApiRequest,
    endpoint: SwarmEndpoint,
) -> ApiResult {
    handle(context, request, endpoint).await.map_err(with_hint)
}

async fn handle(context: Arc<Context>, request: ApiRequest, endpoint: SwarmEndpoint) -> ApiResult {
    use SwarmEndpoint as E;
    match &endpoint {
        E::Inspect => swarm_cluster::inspect(&context),
        E::UnlockKey => swarm_cluster::unlock_key(&context),
        E::Init => membership::change(&context, request, SwarmChange::Init).await,
        E::Join => membership::change(&context, request, SwarmChange::Join).await,
        E::Leave => membership::change(&context, request, SwarmChange::Leave).await,
        E::Update => membership::change(&context, request, SwarmChange::Update).await,
        E::Unlock => membership::change(&context, request, SwarmChange::Unlock).await,
        E::ListNodes => nodes::list(&context, &request),
        E::InspectNode { id } => nodes::inspect(&context, id),
        E::UpdateNode { id } => nodes::update(&context, request, id).await,
        E::DeleteNode { id } => x::cluster::remove(&context, &request, id)
            .await?
            .into_response(),
        E::ListServices => services::list(&context, &request),
        E::CreateService => change::create(&context, request).await,
        E::InspectService { id } => services::inspect(&context, &request, id),
        E::DeleteService { id } => change::delete(&context, id).await,
        E::UpdateService { id } => change::update(&context, request, id).await,
        E::ServiceLogs { id } => {
            let state = context.state();
            let (_, service) = services::find(&state, id)?;
            let source = LogSource::Service(service.id.clone());
            logs::logs(context, &request, source, service.spec.container.tty)
        }
        E::ListTasks => tasks::list(&context, &request),
        E::InspectTask { id } => tasks::inspect(&context, id),
        E::TaskLogs { id } => {
            let state = context.state();
            let found = tasks::find(&state, id)?;
            let source = LogSource::Task(found.task.id.clone());
            logs::logs(context, &request, source, found.spec.container.tty)
        }
    }
}

/// Appends wharfie's hint to the message, because Docker clients show only the message.
fn with_hint(error: EngineError) -> EngineError {
    let is_dockers = matches!(
        error,
        EngineError::Refused(CommandError::ServiceChanged { .. })
    );
    match error.hint().filter(|_| !is_dockers) {
        Some(hint) => EngineError::Hinted {
            status: error.status(),
            message: format!("{error}\n{hint}"),
            hint: None,
        },
        None => error,
    }
}
