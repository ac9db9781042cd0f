//! The trial restore. It has only what a user has after the cluster is lost: the passphrase, and no cache.

use scheduler::backups;
use scheduler::state::State;
use wharfie_backup::choice::{self, At, VolumeSnapshots};
use wharfie_backup::restic::{Restic, ResticError};
use wharfie_backup::saved_state::SavedState;
use wharfie_model::backup::{CLUSTER_STATE, Repository, Snapshot, SnapshotMark};
use wharfie_sys::error_chain::ErrorChain;

use crate::Context;
use crate::error::EngineError;
use crate::x::volumes::snapshots::restic;

/// Reads the latest snapshot of a volume, or of [`CLUSTER_STATE`], and returns it.
pub(super) async fn run(
    context: &Context,
    state: &State,
    repository: &Repository,
    name: &str,
) -> Result<SnapshotMark, EngineError> {
    let (_, status) = (backups::scheduled(state).remove(name))
        .ok_or_else(|| EngineError::NoSuchVolume(name.to_owned()))?;
    let restic = restic(context, &repository.user_access())?.without_cache();
    let list = restic.snapshots().await.map_err(as_user)?;
    choice::check_readable(&list)?;
    let snapshots = VolumeSnapshots {
        list: &list,
        name,
        status: Some(&status),
    };
    let latest = snapshots.select(&At::Latest)?;
    if name == CLUSTER_STATE {
        read_state(&restic, latest, repository).await?;
        // `cluster restore` does not know which state was recorded.
        let newest = choice::state(&list, Some(&repository.cluster()), &At::Latest)?;
        if newest != latest {
            read_state(&restic, newest, repository).await?;
        }
    } else {
        restic.verify(&latest.id, name).await?;
    }
    Ok(SnapshotMark {
        id: latest.id.clone(),
        at: latest.at,
    })
}

/// Explains an error of a restic that had the user's passphrase.
pub(super) fn as_user(error: ResticError) -> EngineError {
    if !error.is_wrong_password() {
        return error.into();
    }
    EngineError::Conflict(
        "the passphrase no longer opens the repository: run `wharfie repository set` with the new one".into(),
    )
}

async fn read_state(
    restic: &Restic,
    snapshot: &Snapshot,
    repository: &Repository,
) -> Result<(), EngineError> {
    let saved = SavedState::read(restic, snapshot, &repository.passphrase).await;
    saved.map(drop).map_err(|error| {
        let (id, error) = (&snapshot.id, ErrorChain(&error));
        EngineError::Conflict(format!("cannot use the state in snapshot {id}: {error}"))
    })
}
