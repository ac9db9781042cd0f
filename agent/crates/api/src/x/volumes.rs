//! `/x/volumes…`: copies the data of volumes, for backups, restores and moves.
//!
//! For a client's file, the manager that gets the request coordinates the copy:
//!
//! ```text
//! [`CopyLease`] stops the containers ─► node with the data ══ archive ══► client ─► they start
//! ```
//!
//! For a backup, [`quiesce`] chooses whether they stop, are paused, or only run their commands.
//! Moves, backups into the repository and their restores are [operations](super::operations).

pub(super) mod adoption;
mod ends;
mod hooks;
mod host;
mod lease;
pub(super) mod passes;
pub(super) mod prefetch;
mod quiet;
pub(super) mod relocate;
pub(crate) mod snapshots;
pub(super) mod transfer;
pub(super) mod users;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream;
use scheduler::backups::quiesce::{self, Purpose, Quiescence};
use scheduler::control_plane::command::CopyStep;
use scheduler::control_plane::{Command, CommandError, find_node};
use scheduler::operations::moves::check_single_copy;
use scheduler::reconcile::disruption::{self, Turn};
use scheduler::reconcile::volume_copies;
use scheduler::state::State;
use tokio::time::{Instant, sleep};
use wharfie_api_types::x::host::{ContainerHooks, ReadRequest};
use wharfie_api_types::x::volume::DiscardRequest;
use wharfie_archive::pack::ARCHIVE_END;
use wharfie_model::data::is_path;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeStatus;
use wharfie_model::volume::Volume;
use wharfie_sys::body::Body;

use self::host::Chunks;
use self::lease::CopyLease;
use self::users::VolumeUsers;
use super::host_paths;
use crate::docker::lifecycle::wait_for_state;
use crate::docker::volumes;
use crate::endpoint::body::{Archive, Empty};
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};
use crate::typed::JsonRequest;
use crate::{Context, proxy};

pub(crate) use self::host::resume_paused;
pub(crate) use self::lease::abort_leftovers;

/// A node deletes an old copy as soon as it gets the assignment.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a backup waits for another replica to become healthy.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(120);
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `GET /x/volumes/{name}/archive`
pub(super) async fn back_up(
    context: &Arc<Context>,
    request: &ApiRequest,
    name: &str,
) -> ApiResult<Archive> {
    let purpose = if request.params.flag("pause") {
        Purpose::PausedFile
    } else {
        Purpose::File
    };
    check_single_copy(&context.state(), name)?;
    let chunks = open(context, &[name.to_owned()], ".", purpose).await?;
    Ok(Archive(response::archive(request, with_end(chunks))))
}

/// `POST /x/host/volumes/{name}/read`
pub(super) async fn host_read(
    context: &Arc<Context>,
    mut request: JsonRequest<ReadRequest>,
    name: &str,
) -> ApiResult<Archive> {
    let body: ReadRequest = request.json().await?;
    let chunks = host::read(context, name, body).await?;
    Ok(Archive(response::archive(&request, chunks)))
}

/// `POST /x/host/volumes/{name}/write`
pub(super) async fn host_write(
    context: &Context,
    mut request: ApiRequest,
    name: &str,
) -> ApiResult<Empty> {
    host::write(context, name, request.take_body()).await?;
    Ok(Empty)
}

/// `POST /x/host/volumes/{name}/send`
pub(super) async fn host_send(
    context: &Context,
    mut request: ApiRequest,
    name: &str,
) -> ApiResult<Archive> {
    let chunks = passes::send(context, name, request.take_body()).await?;
    Ok(Archive(response::archive(&request, chunks)))
}

/// Appends the end-of-archive marker.
fn with_end(chunks: Chunks) -> Chunks {
    let end = stream::iter([Ok(Bytes::from_static(ARCHIVE_END))]);
    chunks.chain(end).boxed()
}

/// Opens volumes on one node for a backup, as tar entries without the end-of-archive marker. They are
/// all read while their containers are quiesced once. When the stream ends, the containers are back in
/// their previous state. For `root`, see [`ReadRequest`].
pub(super) async fn open(
    context: &Arc<Context>,
    names: &[String],
    root: &str,
    purpose: Purpose,
) -> Result<Chunks, EngineError> {
    let mut since = Instant::now();
    loop {
        let is_overdue = since.elapsed() >= REPLICA_TIMEOUT;
        match disruption::turn_of_backup(&context.state(), names) {
            Turn::AfterCopy(_) => since = Instant::now(),
            Turn::AfterStart(_) if !is_overdue => {}
            Turn::Now | Turn::AfterStart(_) => {
                match open_now(context, names, root, purpose, is_overdue).await {
                    // The leader has let another backup go first.
                    Err(EngineError::Refused(CommandError::OverBudget(_))) => {}
                    result => return result,
                }
            }
        }
        sleep(TURN_POLL_INTERVAL).await;
    }
}

async fn open_now(
    context: &Arc<Context>,
    names: &[String],
    root: &str,
    purpose: Purpose,
    is_overdue: bool,
) -> Result<Chunks, EngineError> {
    let Some((first, others)) = names.split_first() else {
        return Ok(stream::empty().boxed());
    };
    let state = context.state();
    let homes = names.iter().map(|name| home(&state, name));
    let mut homes: BTreeSet<&NodeId> = homes.collect::<Result<_, _>>()?;
    let (Some(node), true) = (homes.pop_first(), homes.is_empty()) else {
        let names = names.join(", ");
        let text = format!("one of the volumes {names} was moved during the backup: try again");
        return Err(EngineError::Conflict(text));
    };
    let users = VolumeUsers::of(context, names).await;
    let quiescence = quiesce::choose(&state, node, names, purpose, &users.paused());
    let mut lease = None;
    if let Some((first, others)) = quiescence.to_stop().split_first() {
        users.check_restartable(&state, first, node)?;
        let others = others.to_vec();
        let step = CopyStep::BeginBackup { others, is_overdue };
        lease = Some(CopyLease::begin(context, first, step, &users).await?);
    }
    let request = ReadRequest {
        root: root.to_owned(),
        others: others.to_vec(),
        pause: quiescence.to_pause(&context.state()),
        hooks: hooks_of(&state, &quiescence),
    };
    let chunks = read_from(context, node, first, request).await?;
    Ok(match lease {
        Some(lease) => lease.until_end_of(chunks),
        None => chunks,
    })
}

/// Returns the node that has a volume's data.
fn home<'a>(state: &'a State, name: &str) -> Result<&'a NodeId, EngineError> {
    let Some(volume) = state.volumes.get(name) else {
        return Err(EngineError::NoSuchVolume(name.to_owned()));
    };
    if volume.spec.is_shared() {
        return reader_of_shared(state, volume);
    }
    volume.node().ok_or_else(|| no_data(volume))
}

/// Returns a node that can read a shared volume while all of its writers are quiesced.
fn reader_of_shared<'a>(state: &State, volume: &'a Volume) -> Result<&'a NodeId, EngineError> {
    let name = &volume.spec.name;
    let writers = scheduler::backups::writers(state, name);
    let suits = |id: &&NodeId| {
        state
            .nodes
            .get(*id)
            .is_some_and(|it| it.status == NodeStatus::Ready)
            && writers.iter().all(|it| it.node.as_ref() == Some(id))
    };
    volume.copies.mount_points().find(suits).ok_or_else(|| {
        EngineError::Conflict(format!("volume {name} is shared, and no single node has all of its writers: copy its files on the storage"))
    })
}

fn hooks_of(state: &State, quiescence: &Quiescence) -> Vec<ContainerHooks> {
    let hooks = quiescence.hooks.values().filter_map(|task| {
        let service = state.service_of(task)?;
        Some(ContainerHooks {
            service: service.to_string(),
            container: task.container.clone(),
            hooks: service.spec.policy.backup.clone()?,
        })
    });
    hooks.collect()
}

/// `PUT /x/volumes/{name}/archive`
pub(super) async fn restore(
    context: &Arc<Context>,
    mut request: ApiRequest,
    name: &str,
) -> ApiResult<Empty> {
    volumes::check_name(name)?;
    super::restored_workers::wait_for_restored_workers(context).await?;
    let state = context.state();
    let home = state.volumes.get(name).and_then(|volume| volume.node());
    let node = &(home.cloned())
        .unwrap_or_else(|| volume_copies::restore_target(&state, name, &context.node));
    wait_for_cleanup(context, name, node).await;
    let users = VolumeUsers::of(context, &[name.to_owned()]).await;
    users.check_restartable(&state, name, node)?;
    let to = Some(node.clone());
    let lease = CopyLease::begin(context, name, CopyStep::Begin { to }, &users).await?;
    let chunks = request.take_body().into_data_stream().boxed();
    if let Err(error) = write_to(context, node, name, lease.watch(chunks)).await {
        lease.abort().await;
        // A volume that was created for the data is removed in that case.
        wait_for_cleanup(context, name, node).await;
        return Err(error);
    }
    lease.finish().await?;
    Ok(Empty)
}

/// `POST /x/volumes/discard`
pub(super) async fn discard(
    context: &Context,
    mut request: JsonRequest<DiscardRequest>,
) -> ApiResult<Empty> {
    let DiscardRequest { name } = request.json().await?;
    let volume = context.state().volumes.get(&name).cloned();
    let device = volume.as_ref().and_then(|volume| volume.spec.host_device());
    let survey = match device.or(is_path(&name).then_some(&name)) {
        Some(path) => Some(host_paths::survey_of(context, [path.to_owned()].into()).await),
        None => None,
    };
    context
        .command(Command::DiscardData { name, survey })
        .await?;
    Ok(Empty)
}

pub(super) fn node_id(context: &Context, name: &str) -> Result<NodeId, EngineError> {
    Ok(match name {
        "self" => context.node.clone(),
        name => find_node(&context.state(), name)?.id.clone(),
    })
}

fn no_data(volume: &Volume) -> EngineError {
    let name = &volume.spec.name;
    EngineError::Conflict(match volume.copies.lost_on() {
        Some(node) => format!("the data of volume {name} was lost on node {node}"),
        None => format!("volume {name} has no data yet: no container has used it"),
    })
}

/// Waits until a node has deleted a stale copy of the volume. If the node is down or takes too
/// long, the next step reports it.
async fn wait_for_cleanup(context: &Context, name: &str, node: &NodeId) {
    let is_clean = wait_for_state(context, |state| {
        let volume = state.volumes.get(name);
        let is_clean = volume.is_none_or(|volume| !volume.copies.is_obsolete_on(node));
        let responds = (state.nodes.get(node)).is_some_and(|node| node.status == NodeStatus::Ready);
        (is_clean || !responds).then_some(())
    });
    let _ = tokio::time::timeout(CLEANUP_TIMEOUT, is_clean).await;
}

/// Reads a volume on the node that has it.
async fn read_from(
    context: &Arc<Context>,
    node: &NodeId,
    name: &str,
    request: ReadRequest,
) -> Result<Chunks, EngineError> {
    let Some(target) = proxy::volume_target(context, &context.state(), node, name)? else {
        return host::read(context, name, request).await;
    };
    let body = serde_json::to_vec(&request).map_err(|error| EngineError::internal(&error))?;
    let path = format!("/x/host/volumes/{name}/read");
    let body = proxy::post_stream(context, target, &path, Body::from(body)).await?;
    Ok(body.into_data_stream().boxed())
}

/// Replaces a volume's data on a node and returns once all of it is on that node's disk.
async fn write_to(
    context: &Arc<Context>,
    node: &NodeId,
    name: &str,
    chunks: Chunks,
) -> Result<(), EngineError> {
    let body = Body::from_stream(chunks);
    let Some(target) = proxy::volume_target(context, &context.state(), node, name)? else {
        return host::write(context, name, body).await;
    };
    let path = format!("/x/host/volumes/{name}/write");
    proxy::post_stream(context, target, &path, body)
        .await
        .map(drop)
}
