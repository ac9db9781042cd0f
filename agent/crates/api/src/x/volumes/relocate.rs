//! Moves volumes and the directories of bind mounts to another node, with the containers that use them.

use std::collections::BTreeMap;

use scheduler::operations::moves;
use scheduler::reconcile::data::movable;
use wharfie_api_types::x::volume::MoveRequest;
use wharfie_model::operation::Goal;

use super::{home, node_id, wait_for_cleanup};
use crate::Context;
use crate::endpoint::body::Empty;
use crate::response::ApiResult;
use crate::x::operations;
use crate::x::restored_workers::wait_for_restored_workers;

/// `POST /x/volumes/move`
///
/// Moves all of the volumes or none: a container cannot run while its volumes are on different nodes.
pub(in crate::x) async fn run(context: &Context, request: MoveRequest) -> ApiResult<Empty> {
    let MoveRequest {
        volumes,
        node,
        overwrite,
    } = request;
    let to = node_id(context, &node)?;
    let volumes = movable::resolve(&context.state(), &volumes, &to);
    moves::check(&context.state(), &volumes, &to, overwrite)?;
    wait_for_restored_workers(context).await?;
    let (state, mut sources, mut staying) = (context.state(), BTreeMap::new(), Vec::new());
    for name in volumes {
        match movable::home(&state, &name).map_or_else(|| home(&state, &name), Ok)? {
            home if *home == to => staying.push(name),
            home => drop(sources.insert(name, home.clone())),
        }
    }
    // An earlier command may be taking them away.
    operations::cancel_moves(context, &staying).await?;
    if sources.is_empty() {
        return Ok(Empty);
    }
    for name in sources.keys() {
        wait_for_cleanup(context, name, &to).await;
    }
    let goal = Goal::Move {
        sources,
        to,
        overwrite,
    };
    operations::run(context, goal).await?;
    Ok(Empty)
}
