//! The work on the backup repository. Each job records its result in the cluster's state, or leaves that to its operation.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::backups::{self, retention};
use scheduler::control_plane::command::{BackupEvent, Command};
use scheduler::operations::backup;
use wharfie_api_types::x::snapshot::RestoreRequest;
use wharfie_backup::choice;
use wharfie_model::backup::{
    BackupStep, BackupTrigger, CLUSTER_STATE, Repository, Snapshot, SnapshotMark, VolumeBackup,
};
use wharfie_model::operation::Goal;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;

use super::trial::{self, as_user};
use crate::Context;
use crate::error::EngineError;
use crate::x::cluster_backup::{self, BackupContents};
use crate::x::operations;
use crate::x::volumes::snapshots::{node_name, repository, restic, restore};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    Snapshot(Vec<String>),
    SaveState,
    Verify(String),
    Prune,
    Failover(Vec<String>),
}

impl Job {
    /// Returns the snapshot, if the job takes one.
    pub(super) async fn run(
        &self,
        context: &Arc<Context>,
    ) -> Result<Option<Snapshot>, EngineError> {
        // A deposed leader must not act on its old state.
        context.manager.read_index().await?;
        let state = context.state();
        let repository = repository(&state)?;
        let (cluster, mut taken) = ([CLUSTER_STATE.to_owned()], None);
        let (step, names, result) = match self {
            Self::Snapshot(names) => {
                let planned = backup::plan(&state, names, BackupTrigger::Schedule)?;
                return back_up(context, planned).await.map(Some);
            }
            Self::SaveState => {
                let saved = save_state(context, &repository).await.map(|snapshot| {
                    let (id, at) = (snapshot.id.clone(), snapshot.at);
                    taken = Some(snapshot);
                    BackupEvent::Taken(SnapshotMark { id, at })
                });
                (BackupStep::Snapshot, cluster.as_slice(), saved)
            }
            Self::Verify(name) => {
                let passed = trial::run(context, &state, &repository, name).await;
                let names = std::slice::from_ref(name);
                (BackupStep::Verify, names, passed.map(BackupEvent::Verified))
            }
            Self::Prune => {
                let pruned = prune(context, &repository).await;
                let event = pruned.map(|()| BackupEvent::Pruned);
                (BackupStep::Prune, cluster.as_slice(), event)
            }
            Self::Failover(names) => {
                let request = RestoreRequest {
                    volumes: names.clone(),
                    ..RestoreRequest::default()
                };
                let Err(error) = restore::run(context, request).await else {
                    return Ok(None);
                };
                (BackupStep::Restore, names.as_slice(), Err(error))
            }
        };
        let event = match &result {
            Ok(event) => event.clone(),
            Err(error) => BackupEvent::Failed(step, error.to_string()),
        };
        context
            .command(Command::RecordBackup {
                repository: repository.id.clone(),
                contents: backups::series(&state, names),
                event,
            })
            .await?;
        result.map(|_| taken)
    }
}

/// Begins a backup operation, and returns the snapshot that it has stored.
pub(super) async fn back_up(
    context: &Context,
    planned: VolumeBackup,
) -> Result<Snapshot, EngineError> {
    let (row, _) = operations::run(context, Goal::Backup(planned)).await?;
    let snapshot = row.snapshot.clone();
    snapshot.ok_or_else(|| EngineError::Internal(format!("{} has no snapshot", row.goal)))
}

async fn save_state(
    context: &Arc<Context>,
    repository: &Repository,
) -> Result<Snapshot, EngineError> {
    let (at, mut archive, passphrase) = (wall_time(), Vec::new(), repository.passphrase.clone());
    cluster_backup::write(context, BackupContents::default(), &mut archive).await?;
    let sealed = tasks::blocking(move || wharfie_backup::seal(&archive, passphrase.reveal())).await;
    let sealed = sealed.map_err(|error| EngineError::internal(&error))?;
    let snapshot = Snapshot {
        id: String::new(),
        at,
        node: node_name(&context.state(), &context.node),
        contents: BTreeMap::from([(CLUSTER_STATE.to_owned(), repository.status.series)]),
        cluster: repository.cluster(),
        sizes: BTreeMap::from([(CLUSTER_STATE.to_owned(), sealed.len() as u64)]),
    };
    // The file is useless unless its passphrase also opens the repository.
    let restic = restic(context, &repository.user_access())?;
    (restic.back_up_state(snapshot, &sealed).await).map_err(as_user)
}

/// Deletes the expired snapshots, and then their data. This also shows within an hour if the user could no longer
/// open the repository, or list its snapshots.
async fn prune(context: &Context, repository: &Repository) -> Result<(), EngineError> {
    let restic = restic(context, &repository.user_access())?;
    let list = restic.snapshots().await.map_err(as_user)?;
    choice::check_readable(&list)?;
    let expired = retention::expired(&context.state(), &list.snapshots);
    if !expired.is_empty() {
        restic.forget(&expired).await?;
    }
    if !expired.is_empty() || repository.status.errors.contains_key(&BackupStep::Prune) {
        restic.prune().await?;
    }
    Ok(())
}
