//! The work on the backup repository. Each job records its result in the cluster's state.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::backups::{self, retention};
use scheduler::control_plane::command::{BackupEvent, Command};
use scheduler::state::State;
use wharfie_api_types::x::snapshot::{Destination, RestoreRequest};
use wharfie_backup::restic::NewSnapshot;
use wharfie_model::backup::{BackupStep, CLUSTER_STATE, Repository, Snapshot, SnapshotMark};
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;

use crate::Context;
use crate::error::EngineError;
use crate::x::cluster_backup::{self, BackupContents};
use crate::x::volumes::snapshots::{repository, restic, restore, take};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    Snapshot(Vec<String>),
    SaveState,
    Verify(String),
    Prune,
    Failover(Vec<String>),
}

enum Outcome {
    Taken(Snapshot),
    Event(BackupEvent),
    Recorded,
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
        let (step, names) = match self {
            Self::Snapshot(names) => (BackupStep::Snapshot, names.clone()),
            Self::SaveState => (BackupStep::Snapshot, vec![CLUSTER_STATE.to_owned()]),
            Self::Verify(name) => (BackupStep::Verify, vec![name.clone()]),
            Self::Prune => (BackupStep::Prune, vec![CLUSTER_STATE.to_owned()]),
            Self::Failover(names) => (BackupStep::Restore, names.clone()),
        };
        let (event, result) = match self.work(context, &state, &repository).await {
            Ok(Outcome::Taken(it)) => (
                BackupEvent::Taken(SnapshotMark {
                    id: it.id.clone(),
                    at: it.at,
                }),
                Ok(Some(it)),
            ),
            Ok(Outcome::Event(event)) => (event, Ok(None)),
            Ok(Outcome::Recorded) => return Ok(None),
            Err(error) => (BackupEvent::Failed(step, error.to_string()), Err(error)),
        };
        let contents = backups::series(&state, &names);
        context
            .command(Command::RecordBackup {
                repository: repository.id.clone(),
                contents,
                event,
            })
            .await?;
        result
    }

    async fn work(
        &self,
        context: &Arc<Context>,
        state: &State,
        repository: &Repository,
    ) -> Result<Outcome, EngineError> {
        let restic = restic(context, &repository.access)?;
        Ok(match self {
            Self::Snapshot(names) => {
                let destination = Destination::Repository {
                    id: repository.id.clone(),
                    access: repository.access.clone(),
                };
                Outcome::Taken(take::run(context, state, names, destination).await?)
            }
            Self::SaveState => Outcome::Taken(save_state(context, repository).await?),
            Self::Verify(name) => {
                let latest = backups::scheduled(state)
                    .remove(name.as_str())
                    .and_then(|(_, status)| status.latest);
                let id = latest
                    .ok_or_else(|| EngineError::NoSuchVolume(name.clone()))?
                    .id;
                restic.verify(&id, name).await?;
                Outcome::Event(BackupEvent::Verified(id))
            }
            Self::Prune => {
                let snapshots = restic.snapshots().await?;
                let expired = retention::expired(&context.state(), &snapshots);
                if !expired.is_empty() {
                    restic.forget(&expired).await?;
                }
                Outcome::Event(BackupEvent::Pruned)
            }
            Self::Failover(names) => {
                restore::run(
                    context,
                    RestoreRequest {
                        volumes: names.clone(),
                        ..RestoreRequest::default()
                    },
                )
                .await?;
                Outcome::Recorded
            }
        })
    }
}

async fn save_state(
    context: &Arc<Context>,
    repository: &Repository,
) -> Result<Snapshot, EngineError> {
    let (at, mut archive, passphrase) = (wall_time(), Vec::new(), repository.passphrase.clone());
    cluster_backup::write(context, BackupContents::default(), &mut archive).await?;
    let sealed = tasks::blocking(move || wharfie_backup::seal(&archive, passphrase.reveal())).await;
    let sealed = sealed.map_err(|error| EngineError::internal(&error))?;
    let contents = BTreeMap::from([(CLUSTER_STATE.to_owned(), repository.status.series)]);
    let snapshot = NewSnapshot {
        at,
        node: &context.description.hostname,
        contents: &contents,
    };
    Ok(restic(context, &repository.access)?
        .back_up_state(snapshot, &sealed)
        .await?)
}
