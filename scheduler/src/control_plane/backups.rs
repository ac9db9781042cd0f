//! Sets the backup repository, and records the results of backups.

use std::collections::BTreeMap;
use std::sync::Arc;

use wharfie_model::backup::{BackupStatus, BackupStep, CLUSTER_STATE, Repository, SnapshotMark};
use wharfie_model::time::Timestamp;

use super::command::BackupEvent;
use super::{CommandError, Reply};
use crate::state::{Change, Draft};

pub(super) fn set_repository(
    draft: &mut Draft<'_>,
    mut repository: Option<Repository>,
) -> Result<Reply, CommandError> {
    let state = draft.state().clone();
    if repository.is_none()
        && let Some(volume) = state.volumes.values().find(|it| it.spec.backup.is_some())
    {
        return Err(CommandError::DataProtection {
            problem: format!("volume {} is backed up to the repository", volume.spec.name),
            remedy: "Remove its `backup` setting and run `wharfie up`, or remove the volume."
                .into(),
        });
    }
    match repository.as_mut().zip(state.repository.as_ref()) {
        Some((new, old)) if new.id == old.id => {
            new.status = old.status.clone();
            if new.passphrase != old.passphrase {
                new.status.errors.clear();
            }
        }
        both => {
            // The cluster keeps its ID.
            if let Some((new, old)) = both {
                new.status = BackupStatus::new(old.status.series);
            }
            for mut volume in state
                .volumes
                .values()
                .filter(|it| it.backups.is_some())
                .cloned()
            {
                let status = BackupStatus::new(volume.backup_status().series);
                Arc::make_mut(&mut volume).backups = Some(status);
                draft.push(Change::SetVolume(volume));
            }
        }
    }
    draft.push(Change::SetRepository(repository.map(Arc::new)));
    Ok(Reply::Done)
}

pub(super) fn record(
    draft: &mut Draft<'_>,
    repository: &str,
    contents: &BTreeMap<String, Timestamp>,
    event: &BackupEvent,
) -> Reply {
    let Some(mut repository) = draft
        .state()
        .repository
        .clone()
        .filter(|it| it.id == repository)
    else {
        return Reply::Done;
    };
    if contents.contains_key(CLUSTER_STATE) {
        apply(&mut Arc::make_mut(&mut repository).status, event, draft.now);
        draft.push(Change::SetRepository(Some(repository)));
    }
    for (name, series) in contents {
        let volume = draft.state().volumes.get(name).cloned();
        let Some(mut volume) = volume.filter(|it| it.backup_status().series == *series) else {
            continue;
        };
        let mut status = volume.backup_status();
        apply(&mut status, event, draft.now);
        Arc::make_mut(&mut volume).backups = Some(status);
        draft.push(Change::SetVolume(volume));
    }
    Reply::Done
}

fn apply(status: &mut BackupStatus, event: &BackupEvent, now: Timestamp) {
    let step = match event {
        BackupEvent::Taken(snapshot) => {
            status.latest = Some(snapshot.clone());
            if status.errors.contains_key(&BackupStep::Snapshot) {
                status.suspect_since = Some(snapshot.at);
            }
            // The volume is available again, so that error is about an outage that has ended.
            status.errors.remove(&BackupStep::Restore);
            BackupStep::Snapshot
        }
        BackupEvent::Verified(snapshot) => {
            let is_latest = status.latest.as_ref() == Some(snapshot);
            (status.suspect_since).take_if(|since| is_latest || *since <= snapshot.at);
            status.verified = Some(SnapshotMark {
                id: snapshot.id.clone(),
                at: now,
            });
            BackupStep::Verify
        }
        BackupEvent::Pruned => BackupStep::Prune,
        BackupEvent::Failed(step, error) => {
            status.errors.insert(*step, error.clone());
            return;
        }
    };
    status.errors.remove(&step);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_snapshot_after_a_failed_upload_is_suspect_until_its_trial() {
        let mark = |number: u64| SnapshotMark {
            id: number.to_string(),
            at: Timestamp::from_nanos(number),
        };
        let mut status = BackupStatus::default();
        for (event, is_suspect) in [
            (BackupEvent::Taken(mark(1)), false),
            (
                BackupEvent::Failed(BackupStep::Snapshot, String::new()),
                false,
            ),
            (BackupEvent::Taken(mark(2)), true),
            (BackupEvent::Verified(mark(1)), true),
            (BackupEvent::Taken(mark(3)), true),
            (BackupEvent::Verified(mark(2)), false),
        ] {
            apply(&mut status, &event, Timestamp::EPOCH);
            assert_eq!(status.suspect_since.is_some(), is_suspect, "{event:?}");
        }
    }
}
