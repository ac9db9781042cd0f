//! The manager's part in a snapshot: tells the volumes' node what to copy, and which commands to run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use scheduler::backups;
use scheduler::backups::quiesce::{self, Purpose};
use scheduler::operations::backup;
use scheduler::state::State;
use wharfie_api_types::x::snapshot::{Destination, TakeRequest, Taken};
use wharfie_model::backup::{BackupPolicy, BackupStep, Snapshot};
use wharfie_model::id::NodeId;
use wharfie_sys::clock::wall_time;

use super::super::hooks_of;
use super::{capture, node_name, repository, restic};
use crate::error::{EngineError, bad_request};
use crate::{Context, proxy};

/// Returns the node that can take a snapshot of a volume.
pub(in crate::x) fn node<'a>(state: &'a State, name: &str) -> Result<&'a NodeId, EngineError> {
    Ok(backup::node(state, name)?)
}

/// Takes the snapshot of a backup operation.
pub(in crate::x) async fn into_repository(
    context: &Arc<Context>,
    names: &[String],
) -> Result<Snapshot, EngineError> {
    let state = context.state();
    let repository = repository(&state)?;
    let destination = Destination::Repository {
        id: repository.id.clone(),
        access: repository.access.clone(),
        cluster: repository.cluster(),
        parent: parent(&state, names),
    };
    run(context, &state, names, destination).await
}

/// Takes one snapshot of volumes that are on the same node.
pub(in crate::x) async fn run(
    context: &Arc<Context>,
    state: &State,
    names: &[String],
    destination: Destination,
) -> Result<Snapshot, EngineError> {
    let first = names
        .first()
        .ok_or_else(|| bad_request("no volume was specified"))?;
    let node = node(state, first)?;
    // The node skips the commands of the containers that it finds paused.
    let quiescence = quiesce::choose(state, node, names, Purpose::Snapshot, &BTreeSet::new());
    let pauses = names
        .iter()
        .filter_map(|name| Some(state.volumes.get(name)?.spec.backup.as_ref()?.max_pause));
    let request = TakeRequest {
        contents: backups::series(state, names),
        now: wall_time(),
        hooks: hooks_of(state, &quiescence),
        max_pause: pauses.min().unwrap_or(match destination {
            Destination::Repository { .. } => BackupPolicy::default().max_pause,
            // `snapshot` has no such setting, and a limit could rule out every update.
            Destination::Local { .. } => Duration::MAX,
        }),
        destination,
        node: node_name(state, node),
    };
    let taken = match proxy::volume_target(context, state, node, first)? {
        Some(target) => proxy::post_job(context, &target, "/x/host/snapshots", &request).await?,
        None => capture::run(context, request.clone()).await?,
    };
    match taken {
        Taken::Complete(snapshot) => Ok(snapshot),
        Taken::Partial { id, problem } => Err(EngineError::Conflict(
            match discard(context, state, &request, &id).await {
                Ok(()) => problem,
                Err(error) => format!(
                    "{problem}. Delete it with `restic forget {id}`, which has failed here: {error}"
                ),
            },
        )),
    }
}

/// Returns the snapshot with which restic compares the files, unless its data may be damaged.
fn parent(state: &State, names: &[String]) -> Option<String> {
    let statuses = Vec::from_iter(
        names
            .iter()
            .filter_map(|name| Some(state.volumes.get(name)?.backup_status())),
    );
    if (statuses.iter()).any(|it| it.errors.contains_key(&BackupStep::Verify)) {
        return None;
    }
    statuses.into_iter().find_map(|it| Some(it.latest?.id))
}

/// Deletes an incomplete snapshot, which must not pass for a backup.
async fn discard(
    context: &Context,
    state: &State,
    request: &TakeRequest,
    id: &str,
) -> Result<(), EngineError> {
    let restic = restic(context, &repository(state)?.access)?;
    // The node must not get any other snapshot deleted this way.
    let is_requested =
        |it: &Snapshot| it.id == id && it.contents == request.contents && it.at >= request.now;
    if restic.snapshots().await?.snapshots.iter().any(is_requested) {
        restic.forget(&[id]).await?;
    }
    Ok(())
}
