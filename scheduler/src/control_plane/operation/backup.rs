//! Ends a backup. The same command stores its result in the row, which a client reads, and in the status of its volumes,
//! which the schedule and the alerts read.

use wharfie_model::backup::{BackupStep, BackupTrigger, Snapshot, SnapshotMark, VolumeBackup};
use wharfie_model::operation::{Failure, Operation, Outcome};

use super::{cancel_all, conclude};
use crate::control_plane::command::BackupEvent;
use crate::control_plane::{CommandError, Reply, backups};
use crate::operations::backup;
use crate::state::{Draft, State};

/// Refuses a user's backup that cannot succeed. A scheduled one has no client to tell: it begins, and its failure is stored.
pub(super) fn admit(state: &State, planned: &VolumeBackup) -> Result<(), CommandError> {
    match planned.trigger {
        BackupTrigger::User => backup::check(state, planned),
        BackupTrigger::Schedule => Ok(()),
    }
}

pub(super) fn succeed(draft: &mut Draft<'_>, mut operation: Operation, snapshot: Snapshot) {
    let Some(planned) = operation.goal.backup() else {
        return;
    };
    let event = BackupEvent::Taken(SnapshotMark {
        id: snapshot.id.clone(),
        at: snapshot.at,
    });
    backups::record(draft, &planned.repository, &planned.contents, &event);
    operation.snapshot = Some(snapshot);
    conclude(draft, operation, Outcome::Succeeded);
}

/// Returns the outcome of a backup whose worker has given up.
pub(super) fn fail(draft: &mut Draft<'_>, planned: &VolumeBackup, failure: Failure) -> Outcome {
    // Nothing is wrong with the backups then, and the snapshot is still due.
    if backup::is_outdated(draft.state(), planned) {
        return Outcome::Superseded;
    }
    let event = BackupEvent::Failed(BackupStep::Snapshot, failure.message.clone());
    backups::record(draft, &planned.repository, &planned.contents, &event);
    Outcome::Failed(failure)
}

/// Returns whether a command has made a backup pointless. An upload may hang on the repository's former address.
pub(super) fn is_superseded(before: &State, after: &State, planned: &VolumeBackup) -> bool {
    let [old, new] = [before, after].map(|state| state.repository.as_ref().map(|row| &row.access));
    old != new || backup::is_outdated(after, planned)
}

/// Cancels the backups that users have begun for any of these volumes, or for any volume if none is given.
pub(in crate::control_plane) fn cancel(
    draft: &mut Draft<'_>,
    volumes: &[String],
) -> Result<Reply, CommandError> {
    let own = backup::unfinished(draft.state()).filter(|(_, planned)| {
        planned.trigger == BackupTrigger::User && (volumes.is_empty() || planned.has_any(volumes))
    });
    let rows = own.map(|(row, _)| row.clone()).collect();
    cancel_all(draft, rows)
}
