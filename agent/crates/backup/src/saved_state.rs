//! Reads a cluster's state from the backup repository, for a restore or its trial.
//!
//! Any node can add a snapshot with any time and any tags. Only the file in it is sealed with the user's passphrase,
//! so the snapshot must agree with that file.

use std::io::{self, Read as _};
use std::time::Duration;

use scheduler::state::State;
use thiserror::Error;
use wharfie_model::backup::Snapshot;
use wharfie_model::cluster::Secret;
use wharfie_model::time::Timestamp;
use wharfie_sys::tasks;
use wharfie_sys::time_format::{self, rfc3339_seconds};

use crate::format::{self, BackupError, Manifest};
use crate::restic::{Restic, ResticError};

/// The manifest has whole seconds, and its time is read just after that of the snapshot.
const TIME_TOLERANCE: Duration = Duration::from_secs(2);

pub struct SavedState {
    /// In the [`format`](mod@format) of a cluster backup, and not encrypted.
    pub archive: Vec<u8>,
    pub manifest: Manifest,
    pub state: State,
}

#[derive(Debug, Error)]
pub enum SavedStateError {
    #[error(transparent)]
    Restic(#[from] ResticError),
    #[error("it was saved with another passphrase, or is damaged")]
    Sealed(#[source] io::Error),
    #[error(transparent)]
    Format(#[from] BackupError),
    #[error(
        "it claims to be from {claimed}, but holds a state from {created}: a node may have forged it"
    )]
    OtherTime { claimed: String, created: String },
    #[error("it holds the state of another cluster: a node may have forged it")]
    OtherCluster,
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl SavedState {
    /// Downloads, decrypts and checks the state in a snapshot.
    pub async fn read(
        restic: &Restic,
        snapshot: &Snapshot,
        passphrase: &Secret,
    ) -> Result<Self, SavedStateError> {
        let file = restic.read_state(&snapshot.id).await?;
        let (snapshot, passphrase) = (snapshot.clone(), passphrase.clone());
        tasks::blocking(move || Self::open(&file, &snapshot, &passphrase)).await
    }

    fn open(
        file: &[u8],
        snapshot: &Snapshot,
        passphrase: &Secret,
    ) -> Result<Self, SavedStateError> {
        let mut archive = Vec::new();
        // Unlike a backup file, this one must be encrypted: that is what authenticates it.
        crate::encryption::decrypt(file, || Ok(passphrase.reveal().to_owned()))
            .and_then(|mut it| it.read_to_end(&mut archive))
            .map_err(SavedStateError::Sealed)?;
        let (manifest, state) = format::read(archive.as_slice(), |_, _| Ok(()))?;
        let created = time_format::parse(&manifest.created, Timestamp::EPOCH);
        let agrees =
            |it: Timestamp| it.since(snapshot.at).max(snapshot.at.since(it)) <= TIME_TOLERANCE;
        if !created.is_some_and(agrees) {
            return Err(SavedStateError::OtherTime {
                claimed: rfc3339_seconds(snapshot.at),
                created: manifest.created,
            });
        }
        if (state.repository.as_ref()).is_none_or(|it| it.cluster() != snapshot.cluster) {
            return Err(SavedStateError::OtherCluster);
        }
        Ok(Self {
            archive,
            manifest,
            state,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use wharfie_model::backup::{BackupStatus, Repository, RepositoryAccess, cluster_id};
    use wharfie_model::id::NodeId;
    use wharfie_model::sha256::Sha256;

    use super::*;

    const SAVED: Timestamp = Timestamp::from_nanos(100_500_000_000);

    fn archive(passphrase: &Secret) -> Vec<u8> {
        let manifest = Manifest {
            version: format::VERSION,
            created: rfc3339_seconds(SAVED),
            program: String::new(),
            node: NodeId::new("n1"),
            cluster: None,
            stacks: Vec::new(),
            volumes: Vec::new(),
        };
        let mut state = State::default();
        state.repository = Some(Arc::new(Repository {
            id: String::new(),
            access: serde_json::from_str::<RepositoryAccess>(
                r#"{"location": "/", "password": ""}"#,
            )
            .unwrap(),
            passphrase: passphrase.clone(),
            status: BackupStatus::new(Timestamp::EPOCH),
        }));
        let mut bytes = format::entry(
            format::MANIFEST,
            &serde_json::to_vec(&manifest).unwrap(),
            SAVED,
        );
        bytes.extend(format::entry(
            format::STATE,
            &serde_json::to_vec(&state).unwrap(),
            SAVED,
        ));
        bytes.extend(format::end(Sha256::digest(&bytes), SAVED));
        bytes
    }

    #[test]
    fn a_snapshot_must_agree_with_its_sealed_file() {
        let passphrase = Secret::new("right");
        let plain = archive(&passphrase);
        let sealed = crate::seal(&plain, "right").unwrap();
        let open = |file: &[u8], at, series| {
            let snapshot = Snapshot {
                at,
                cluster: cluster_id(series),
                ..Snapshot::default()
            };
            SavedState::open(file, &snapshot, &passphrase).err()
        };
        let later = SAVED.plus(Duration::from_secs(3));
        assert!(open(&sealed, SAVED, Timestamp::EPOCH).is_none());
        assert!(matches!(
            open(&sealed, later, Timestamp::EPOCH),
            Some(SavedStateError::OtherTime { .. })
        ));
        assert!(matches!(
            open(&sealed, SAVED, later),
            Some(SavedStateError::OtherCluster)
        ));
        assert!(matches!(
            open(&plain, SAVED, Timestamp::EPOCH),
            Some(SavedStateError::Sealed(_))
        ));
    }
}
