//! The work on the backup repository. Each job records its result in the cluster's state.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::backups::{self, retention};
use scheduler::control_plane::command::{BackupEvent, Command};
use scheduler::state::State;
use wharfie_api_types::x::snapshot::{Destination, RestoreRequest};
use wharfie_backup::choice;
use wharfie_model::backup::{BackupStep, CLUSTER_STATE, Repository, Snapshot, SnapshotMark};
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;

use super::trial::{self, as_user};
use crate::Context;
use crate::error::EngineError;
use crate::x::cluster_backup::{self, BackupContents};
use crate::x::volumes::snapshots::{node_name, repository, restic, restore, take};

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
            Err(_) if let Some(name) = self.moved_volume(&state, &context.state()) => {
                // Nothing is wrong with the backups, and the snapshot is still due.
                let text = format!("volume {name} was moved during the snapshot: try again");
                return Err(EngineError::Conflict(text));
            }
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

    /// Returns a volume of a snapshot that has left its node since the job began.
    fn moved_volume(&self, before: &State, after: &State) -> Option<&String> {
        let Self::Snapshot(names) = self else {
            return None;
        };
        let node = |state: &State, name: &String| state.volumes.get(name)?.node().cloned();
        names.iter().find(|name| {
            node(after, name).is_some_and(|now| node(before, name).is_some_and(|was| was != now))
        })
    }

    async fn work(
        &self,
        context: &Arc<Context>,
        state: &State,
        repository: &Repository,
    ) -> Result<Outcome, EngineError> {
        Ok(match self {
            Self::Snapshot(names) => {
                let destination = Destination::Repository {
                    id: repository.id.clone(),
                    access: repository.access.clone(),
                    cluster: repository.cluster(),
                    parent: parent(state, names),
                };
                Outcome::Taken(take::run(context, state, names, destination).await?)
            }
            Self::SaveState => Outcome::Taken(save_state(context, repository).await?),
            Self::Verify(name) => {
                let passed = trial::run(context, state, repository, name).await?;
                Outcome::Event(BackupEvent::Verified(passed))
            }
            Self::Prune => {
                prune(context, repository).await?;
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
