//! `volume adopt`. The state knows which nodes have a plain named volume. For any other data, the node is asked first,
//! because the cluster would otherwise forget where the data really is.

use std::collections::BTreeSet;

use scheduler::control_plane::Command;
use scheduler::reconcile::slot;
use scheduler::state::State;
use tokio::time::timeout;
use wharfie_api_types::x::volume::AdoptRequest;
use wharfie_model::data::{Contents, is_path};
use wharfie_model::id::NodeId;

use super::node_id;
use crate::endpoint::body::{Empty, Json};
use crate::error::EngineError;
use crate::response::ApiResult;
use crate::typed::JsonRequest;
use crate::x::host_paths;
use crate::{Context, proxy};

/// `POST /x/volumes/adopt`
pub(in crate::x) async fn adopt(
    context: &Context,
    mut request: JsonRequest<AdoptRequest>,
) -> ApiResult<Empty> {
    let AdoptRequest { name, node: wanted } = request.json().await?;
    let node = node_id(context, &wanted)?;
    let state = context.state();
    let volume = state.volumes.get(&name);
    let device = volume.and_then(|volume| volume.spec.host_device());
    if let Some(path) = device.or(is_path(&name).then_some(&name)) {
        let paths = BTreeSet::from([path.to_owned()]);
        let found = host_paths::ask(context, &node, &paths).await?;
        if found.get(path) != Some(&Contents::Files) {
            let text = format!("node {wanted} has no files at {path}: copy them there first");
            return Err(EngineError::Conflict(text));
        }
    } else if volume.is_none()
        && is_replica(&state, &name)
        && !ask(context, &node, &wanted).await?.contains(&name)
    {
        return Err(EngineError::Conflict(format!(
            "node {wanted} has no anonymous volumes of {name}: adopt them on the node that has them, or bring them there with `wharfie volume move {name} {wanted}`"
        )));
    }
    context.command(Command::AdoptData { name, node }).await?;
    Ok(Empty)
}

/// `GET /x/host/anonymous-volumes`
pub(in crate::x) async fn on_host(context: &Context) -> ApiResult<Json<Vec<String>>> {
    Ok(Json(replicas_with_volumes(context).await?))
}

fn is_replica(state: &State, name: &str) -> bool {
    let service = slot::named(state, name).and_then(|task| state.service_of(task));
    service.is_some_and(|service| !service.is_standalone() && !service.is_on_each_node())
}

async fn ask(context: &Context, node: &NodeId, name: &str) -> Result<Vec<String>, EngineError> {
    if *node == context.node {
        return replicas_with_volumes(context).await;
    }
    let silent = || EngineError::Unavailable(format!("node {name} is not responding"));
    let target = proxy::node_target(context, &context.state(), node).ok_or_else(silent)?;
    let answer = proxy::get_json(context, &target, "/x/host/anonymous-volumes");
    let answer = timeout(host_paths::ANSWER_TIMEOUT, answer).await;
    answer.map_err(|_| silent())?
}

async fn replicas_with_volumes(context: &Context) -> Result<Vec<String>, EngineError> {
    let stored = context.volumes.list().await?.into_values().flatten();
    let names = stored.filter_map(|volume| Some(volume.anonymous?.replica?.name));
    Ok(Vec::from_iter(BTreeSet::from_iter(names)))
}
