//! Moves volumes to another node, with the containers that use them.
//!
//! ```text
//! check ─► copy while the containers run ─► check again ─► [`CopyLease`] stops them ─► copy the rest
//! ```
//!
//! The cluster state knows nothing of the move before the lease, so a failure until then changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use scheduler::control_plane::{CommandError, check_copy};
use scheduler::reconcile::{data, disruption, place, slot, volume_copies};
use scheduler::state::State;
use tokio::time::Instant;
use wharfie_api_types::x::volume::MoveRequest;
use wharfie_model::data::Data;
use wharfie_model::id::NodeId;
use wharfie_model::task::{DesiredState, Task};

use super::lease::CopyLease;
use super::transfer::Transfer;
use super::users::VolumeUsers;
use super::{check_single_copy, home, node_id, wait_for_cleanup};
use crate::Context;
use crate::endpoint::body::Empty;
use crate::error::EngineError;
use crate::response::ApiResult;
use crate::typed::JsonRequest;
use crate::x::restored_workers::wait_for_restored_workers;

/// The limit for passes while the containers run.
const MAX_EARLY_PASSES: usize = 8;
/// After a pass this short, another one would save less than it takes to start a container.
const SHORT_PASS: Duration = Duration::from_millis(200);

/// The current node of each volume that has to move.
type Sources = BTreeMap<String, NodeId>;

/// `POST /x/volumes/move`
///
/// Moves all of the volumes or none: a container cannot run while its volumes are on different nodes.
pub(in crate::x) async fn run(
    context: &Arc<Context>,
    mut request: JsonRequest<MoveRequest>,
) -> ApiResult<Empty> {
    let request: MoveRequest = request.json().await?;
    let to = &node_id(context, &request.node)?;
    check(&context.state(), &request, to)?;
    wait_for_restored_workers(context).await?;
    let from = sources(&context.state(), &request.volumes, to)?;
    let names: Vec<String> = from.keys().cloned().collect();
    let Some((first, others)) = names.split_first() else {
        return Ok(Empty);
    };
    for name in &names {
        wait_for_cleanup(context, name, to).await;
    }
    check_lease(&context.state(), &names, to)?;
    super::prefetch::images(
        context,
        &volume_copies::moving_replicas(&context.state(), &names, to),
        to,
    )
    .await?;
    let transfers = precopy(context, &from, to).await;
    // Another move is also the better explanation of a failure.
    check_sources(&context.state(), &request, &from, to)?;
    let transfers = transfers?;

    check(&context.state(), &request, to)?;
    check_lease(&context.state(), &names, to)?;
    let users = VolumeUsers::of_move(context, &names, to).await;
    let lease = CopyLease::begin(context, first, others, Some(to.clone())).await?;
    check_sources(&context.state(), &request, &from, to)?;
    for transfer in transfers {
        transfer.finish(&lease).await?;
    }
    lease.finish([].into()).await?;
    users.resume(context).await;
    Ok(Empty)
}

/// Copies the volumes while they are in use, until the passes no longer get much shorter.
async fn precopy(
    context: &Arc<Context>,
    from: &Sources,
    to: &NodeId,
) -> Result<Vec<Transfer>, EngineError> {
    let mut transfers = Vec::new();
    for (name, node) in from {
        transfers.push(Transfer::open(context, name, node, to).await?);
    }
    let is_in_use = |name: &String| {
        let users = volume_copies::moving(&context.state(), name, to);
        users.iter().any(|task| slot::is_live(task))
    };
    let mut previous = Duration::MAX;
    for _ in 0..MAX_EARLY_PASSES {
        if !from.keys().any(is_in_use) {
            break;
        }
        let start = Instant::now();
        for transfer in &mut transfers {
            transfer.precopy().await?;
        }
        let took = start.elapsed();
        if took < SHORT_PASS || took > previous / 4 * 3 {
            break;
        }
        previous = took;
    }
    Ok(transfers)
}

fn sources(state: &State, volumes: &[String], to: &NodeId) -> Result<Sources, EngineError> {
    let homes = volumes
        .iter()
        .map(|name| Ok((name.clone(), home(state, name)?.clone())));
    let mut sources = homes.collect::<Result<Sources, EngineError>>()?;
    sources.retain(|_, node| node != to);
    Ok(sources)
}

/// Fails if the transfers would read outdated copies.
fn check_sources(
    state: &State,
    request: &MoveRequest,
    from: &Sources,
    to: &NodeId,
) -> Result<(), EngineError> {
    if sources(state, &request.volumes, to)? == *from {
        return Ok(());
    }
    Err(EngineError::Conflict(format!(
        "another command has moved {} in the meantime: check `wharfie volume ls`, and try again",
        request.volumes.join(" or ")
    )))
}

/// Fails if the containers may not stop now, or would not start again. The leader checks most of this
/// too, but volume by volume, and only after the early passes.
fn check_lease(state: &State, names: &[String], to: &NodeId) -> Result<(), EngineError> {
    for volume in names.iter().filter_map(|name| state.volumes.get(name)) {
        check_copy(state, volume, Some(to))?;
    }
    let replicas = restarting(state, names, to);
    if let Some(node) = state.nodes.get(to)
        && let Some(reason) = place::refusal_of_group(state, &replicas, node)
    {
        let (node, names) = (node.name(), names.join(", "));
        return Err(EngineError::Hinted {
            status: StatusCode::CONFLICT,
            message: format!("node {node} cannot run the containers that use {names}: {reason}"),
            hint: Some("Choose another node, or stop the containers first.".to_owned()),
        });
    }
    Ok(disruption::check(state, &replicas).map_err(CommandError::from)?)
}

/// Returns the containers that are to run on the new node.
fn restarting(state: &State, names: &[String], to: &NodeId) -> Vec<Arc<Task>> {
    let mut replicas = volume_copies::moving_replicas(state, names, to);
    replicas.retain(|task| task.desired == DesiredState::Running && task.node.as_ref() != Some(to));
    replicas
}

/// Fails if a container cannot follow the volumes, or if the move would overwrite other data.
fn check(state: &State, request: &MoveRequest, node: &NodeId) -> Result<(), EngineError> {
    let MoveRequest {
        volumes,
        node: wanted,
        overwrite,
    } = request;
    for name in volumes {
        if data::means_anonymous_volumes(state, name) {
            return Err(EngineError::Hinted {
                status: StatusCode::CONFLICT,
                message: format!("{name} is not a named volume"),
                hint: Some(data::ANONYMOUS_VOLUMES_HINT.to_owned()),
            });
        }
        let Some(volume) = state.volumes.get(name) else {
            return Err(EngineError::NoSuchVolume(name.clone()));
        };
        check_single_copy(state, name)?;
        let stranded = volume_copies::stranded(state, name, node);
        if let Some(task) = stranded.filter(|_| volume.node() != Some(node)) {
            let container = &task.name;
            return Err(EngineError::Hinted {
                status: StatusCode::CONFLICT,
                message: format!(
                    "container {container} would have to move with volume {name}, but only containers created by `wharfie up` can move"
                ),
                hint: Some(format!(
                    "Remove the container, move the volume, and create the container again on {wanted}."
                )),
            });
        }
        let cut_off = volume_copies::cut_off_borrower(state, name, node);
        if let Some(task) = cut_off.filter(|_| volume.node() != Some(node)) {
            let container = &task.name;
            return Err(EngineError::Hinted {
                status: StatusCode::CONFLICT,
                message: format!(
                    "container {container} would have to move with volume {name}, but a container in its `volumes_from` has exited, or was removed or replaced"
                ),
                hint: Some("Run `wharfie down`, move the volume, and run `wharfie up`.".to_owned()),
            });
        }
        // The copy checks this too, but the containers of earlier volumes would have stopped by then.
        let obstacle = volume_copies::move_obstacle(state, name, node);
        if let Some(reason) = obstacle.filter(|_| volume.node() != Some(node)) {
            let text = format!("cannot move volume {name} to node {wanted}: {reason}");
            return Err(EngineError::Conflict(text));
        }
        if volume.copies.is_unused_on(node) && !overwrite {
            return Err(EngineError::Hinted {
                status: StatusCode::CONFLICT,
                message: format!(
                    "node {wanted} already has different data in a volume named {name}"
                ),
                hint: Some(format!(
                    "Use that data with `wharfie volume adopt {name} {wanted}`, or replace it with `--overwrite`."
                )),
            });
        }
    }
    if let Some((container, stays)) = volume_copies::left_behind(state, volumes, node) {
        let hint = match &stays {
            Data::Volume { name } => format!("Move `{name}` with the same command."),
            Data::HostPath { path, .. } => format!(
                "Run `wharfie down`, copy the files to the node, and run `wharfie volume adopt {path} {wanted}` first."
            ),
            Data::AnonymousVolumes { .. } => data::ANONYMOUS_VOLUMES_HINT.to_owned(),
        };
        return Err(EngineError::Hinted {
            status: StatusCode::CONFLICT,
            message: format!(
                "container {container} would have to move too, but it uses {stays}, which would stay behind"
            ),
            hint: Some(hint),
        });
    }
    Ok(())
}
