//! Selects the snapshots to delete.
//!
//! `restic forget` cannot do this: one snapshot holds volumes with different policies, and the last
//! verified snapshot must outlive any number of unverified ones.

use std::collections::BTreeSet;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use wharfie_model::backup::{BackupStep, Retention, Snapshot};
use wharfie_model::time::Timestamp;

use super::scheduled;
use crate::state::State;

/// Returns the IDs of the snapshots that the policies of all their volumes give up. `snapshots` are
/// ordered from oldest to newest.
pub fn expired<'a>(state: &State, snapshots: &'a [Snapshot]) -> Vec<&'a str> {
    let mut released = BTreeSet::new();
    for (name, (policy, status)) in scheduled(state) {
        let own = snapshots
            .iter()
            .rev()
            .filter(|it| it.contents.get(name) == Some(&status.series));
        let own = Vec::from_iter(own);
        let verified = status
            .verified
            .filter(|it| own.iter().any(|other| other.id == it.id));
        if verified.is_none() || status.errors.contains_key(&BackupStep::Verify) {
            continue;
        }
        let mut kept = kept_by(policy.keep, &own);
        kept.extend(
            verified
                .iter()
                .chain(&status.latest)
                .map(|it| it.id.as_str()),
        );
        kept.extend(status.restored_from.as_deref());
        // With this one, a user can undo a restore.
        let before_restore = own.iter().find(|it| Some(it.at) < status.restored_at);
        kept.extend(before_restore.map(|it| it.id.as_str()));
        released.extend(
            own.iter()
                .filter(|it| !kept.contains(it.id.as_str()))
                .map(|it| (&it.id, name)),
        );
    }
    let is_released = |it: &&Snapshot| {
        !it.contents.is_empty()
            && it
                .contents
                .keys()
                .all(|name| released.contains(&(&it.id, name.as_str())))
    };
    snapshots
        .iter()
        .filter(is_released)
        .map(|it| it.id.as_str())
        .collect()
}

/// Keeps the newest snapshot of each of the latest periods that have one.
fn kept_by<'a>(keep: Retention, newest_first: &[&'a Snapshot]) -> BTreeSet<&'a str> {
    let mut kept = Vec::from_iter(newest_first.iter().copied().take(keep.last.max(1) as usize));
    for (count, period) in [
        (keep.hourly, "%F %H"),
        (keep.daily, "%F"),
        (keep.weekly, "%G %V"),
        (keep.monthly, "%Y %m"),
        (keep.yearly, "%Y"),
    ] {
        let mut one_per_period = newest_first.to_vec();
        one_per_period.dedup_by_key(|it| utc(it.at).strftime(period).to_string());
        kept.extend(one_per_period.into_iter().take(count as usize));
    }
    kept.into_iter().map(|it| it.id.as_str()).collect()
}

pub(crate) fn utc(at: Timestamp) -> DateTime {
    // Every `Timestamp` is within jiff's range.
    TimeZone::UTC.to_datetime(jiff::Timestamp::UNIX_EPOCH + at.since(Timestamp::EPOCH))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use wharfie_model::backup::{BackupPolicy, BackupStatus, SnapshotMark};
    use wharfie_model::volume::{Volume, VolumeSpec};

    use super::*;

    /// Returns what is left of snapshots 0 to 9, which are eight hours apart. Snapshot 1 is verified.
    fn left(change: impl FnOnce(&mut BackupStatus, &mut [Snapshot])) -> String {
        let mut snapshots = Vec::from_iter((0..10).map(|number| Snapshot {
            id: number.to_string(),
            at: Timestamp::EPOCH.plus(Duration::from_hours(8 * number)),
            contents: [("data".to_owned(), Timestamp::EPOCH)].into(),
            ..Snapshot::default()
        }));
        let keep = Retention {
            last: 2,
            daily: 3,
            ..Retention::default()
        };
        let spec = VolumeSpec {
            name: "data".into(),
            backup: Some(Box::new(BackupPolicy {
                keep,
                ..BackupPolicy::default()
            })),
            ..VolumeSpec::default()
        };
        let mut volume = Volume::new(spec, None, Timestamp::EPOCH);
        let status = volume.backups.insert(BackupStatus::default());
        status.verified = Some(SnapshotMark {
            id: "1".into(),
            at: Timestamp::EPOCH,
        });
        change(status, &mut snapshots);
        let mut state = State::default();
        state.volumes.insert("data".into(), Arc::new(volume));
        let expired = expired(&state, &snapshots);
        snapshots
            .iter()
            .map(|it| it.id.as_str())
            .filter(|id| !expired.contains(id))
            .collect()
    }

    #[test]
    fn the_last_good_snapshot_is_never_deleted() {
        const ALL: &str = "0123456789";
        assert_eq!(left(|_, _| {}), "1589");
        assert_eq!(
            left(|status, all| status.restored_at = Some(all[4].at)),
            "13589"
        );
        assert_eq!(
            left(|_, all| all[2].contents.extend([("other".into(), Timestamp::EPOCH)])),
            "12589"
        );
        assert_eq!(left(|status, _| status.verified = None), ALL);
        assert_eq!(
            left(|status, _| status.errors.extend([(BackupStep::Verify, String::new())])),
            ALL
        );
        assert_eq!(left(|status, all| status.series = all[9].at), ALL);
    }
}
