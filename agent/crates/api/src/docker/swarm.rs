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
//! | [`services`], [`tasks`], [`logs`], [`nodes`], [`cluster`] | the read-only endpoints |
//! | [`change`], [`membership`] | creating, updating and removing services; `docker swarm` |
//! | [`spec`] | unsupported fields in Docker's service spec |
//!
//! `docker stack` has no endpoints: it finds services, networks, secrets and configs by the label of their stack. A host
//! without a cluster is a manager of its own services.

mod change;
mod cluster;
mod describe;
mod logs;
mod membership;
mod nodes;
mod services;
mod spec;
mod tasks;
mod translate;

use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::CommandError;
use serde::Serialize;
use wharfie_model::service::Service;
use wharfie_model::sha256::Sha256;
use wharfie_model::task::Task;

use self::logs::LogSource;
use self::membership::SwarmChange;
use super::lifecycle::wait_for_state;
use super::service_name::ServiceName;
use crate::Context;
use crate::endpoint::SwarmEndpoint;
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::sorted::Sorted;
use crate::x;

pub(super) use self::cluster::{info, ping_status};
pub(super) use self::describe::labels_with_stack;

/// Containers have ten seconds to stop, unless their definition says otherwise.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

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
        E::Inspect => cluster::inspect(&context),
        E::UnlockKey => cluster::unlock_key(&context),
        E::Init => membership::change(&context, request, SwarmChange::Init).await,
        E::Join => membership::change(&context, request, SwarmChange::Join).await,
        E::Leave => membership::change(&context, request, SwarmChange::Leave).await,
        E::Update => membership::change(&context, request, SwarmChange::Update).await,
        E::Unlock => membership::change(&context, request, SwarmChange::Unlock).await,
        E::ListNodes => nodes::list(&context, &request),
        E::InspectNode { id } => nodes::inspect(&context, id),
        E::UpdateNode { id } => nodes::update(&context, request, id).await,
        E::DeleteNode { id } => x::cluster::remove(&context, &request, id).await,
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

/// Returns Swarm's labels for a task's container. A standalone container gets none.
pub(super) fn task_labels(service: &Service, task: &Task) -> Vec<(String, String)> {
    let Some(name) = ServiceName::of(service).map(|name| name.full()) else {
        return Vec::new();
    };
    // A worker does not know the ids of services: it uses `STACK/SERVICE` in their place.
    let service_id = Some(service.id.to_string()).filter(|id| !id.contains('/'));
    let labels = [
        (
            "task.name",
            Some(format!("{name}.{}.{}", task.slot, task.id)),
        ),
        ("task.id", Some(task.id.to_string())),
        ("service.name", Some(name)),
        ("service.id", service_id),
        ("node.id", task.node.as_ref().map(ToString::to_string)),
    ];
    labels
        .into_iter()
        .filter_map(|(key, value)| Some((format!("com.docker.swarm.{key}"), value?)))
        .collect()
}

/// Returns a number that changes whenever the object does. Clients send it back with their updates.
/// It has 31 bits so that it fits every client's integer type.
pub(super) fn version_of(object: &impl Serialize) -> u64 {
    let json = serde_json::to_vec(&Sorted(object));
    let digest = Sha256::digest(json.expect("versioned objects only have string keys"));
    let bytes = digest.iter().take(4);
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)) >> 1
}

/// Waits until removed services that use a resource are gone. `docker stack rm` removes the
/// resources right after the services, which still have to stop. Gives up if a service does not
/// stop; the error from removing the resource then names that service.
pub(super) async fn wait_for_removed_services(
    context: &Context,
    uses: impl Fn(&Service) -> bool,
) -> Result<(), EngineError> {
    let gone = wait_for_state(context, |state| {
        let mut services = state.services.values();
        let is_leaving = services.any(|service| service.removal.is_some() && uses(service));
        (!is_leaving).then_some(())
    });
    tokio::time::timeout(REMOVAL_TIMEOUT, gone)
        .await
        .unwrap_or(Ok(()))
}

/// Returns the error for an update to a definition that has changed since the client read it. Tools
/// that retry match on Docker's wording.
pub(super) fn out_of_sequence() -> EngineError {
    EngineError::Internal("rpc error: code = Unknown desc = update out of sequence".into())
}
