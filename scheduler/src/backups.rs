//! Decides which backups are due, and which are late. The leader's API carries them out.

pub mod before_update;
pub(crate) mod discarded;
pub(crate) mod displaced;
pub mod failover;
pub mod new_host;
pub mod quiesce;
pub mod retention;
pub(crate) mod take_back;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use wharfie_model::backup::{BackupPolicy, BackupStatus, BackupStep, CLUSTER_STATE};
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeState;
use wharfie_model::task::{DesiredState, Task};
use wharfie_model::time::Timestamp;
use wharfie_model::volume::Volume;
use wharfie_syntax::value::format_duration;

use crate::assignment::spec_of;
use crate::operations::backup;
use crate::reconcile::data::{awaited, outside_snapshots};
use crate::reconcile::{own_volumes, slot, volume_copies};
use crate::state::State;

/// A backup is late after two intervals, but not before one interval and this time.
const MIN_GRACE: Duration = Duration::from_secs(60);
/// A time that is further in the future comes from a wrong clock.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);

/// Returns the policy and the status of each volume that has a policy, and of [`CLUSTER_STATE`].
pub fn scheduled(state: &State) -> BTreeMap<&str, (BackupPolicy, BackupStatus)> {
    let volumes = (state.volumes.values().filter(|it| !it.removing)).filter_map(|it| {
        Some((
            it.spec.name.as_str(),
            (**it.spec.backup.as_ref()?, it.backup_status()),
        ))
    });
    let cluster = (state.repository.iter())
        .map(|it| (CLUSTER_STATE, (BackupPolicy::default(), it.status.clone())));
    volumes.chain(cluster).collect()
}

/// Returns the current series of volumes, or of [`CLUSTER_STATE`].
pub fn series(state: &State, names: &[String]) -> BTreeMap<String, Timestamp> {
    let of = |name: &str| match name {
        CLUSTER_STATE => Some(state.repository.as_ref()?.status.series),
        name => Some(state.volumes.get(name)?.backup_status().series),
    };
    names
        .iter()
        .filter_map(|name| Some((name.clone(), of(name)?)))
        .collect()
}

/// Makes a cluster that is restored from this state ignore the snapshots after a time.
pub fn limit_inheritance(state: &mut State, until: Option<Timestamp>) {
    let volumes = state.volumes.values().filter(|it| it.spec.backup.is_some());
    for mut volume in Vec::from_iter(volumes.cloned()) {
        let status = BackupStatus {
            inherited_until: until,
            ..volume.backup_status()
        };
        Arc::make_mut(&mut volume).backups = Some(status);
        state.volumes.insert(volume.spec.name.clone(), volume);
    }
}

/// Groups volumes into snapshots. Each includes the other volumes with a policy that its containers write to.
pub fn groups(state: &State, volumes: &[String]) -> Vec<Vec<String>> {
    let rows = state
        .volumes
        .values()
        .filter(|it| it.spec.backup.is_some() || volumes.contains(&it.spec.name));
    let names = Vec::from_iter(rows.map(|it| it.spec.name.clone()));
    let mut groups = volume_copies::consistency_groups(state, &names);
    groups.retain(|group| group.iter().any(|name| volumes.contains(name)));
    groups
}

/// Returns the runs that may be writing to a volume.
pub fn writers(state: &State, volume: &str) -> Vec<Arc<Task>> {
    let only_reads = |task: &Task| {
        spec_of(state, task).is_some_and(|it| own_volumes::only_reads(&it.container, volume))
    };
    let mut users = volume_copies::users(state, volume);
    users.retain(|task| slot::is_live(task) && !only_reads(task));
    users
}

/// Returns the volumes of each snapshot that is due, and has not begun.
pub fn due_snapshots(state: &State, now: Timestamp) -> Vec<Vec<String>> {
    let due = state
        .volumes
        .values()
        .filter(|volume| is_due(state, volume, now));
    let due = Vec::from_iter(due.map(|it| it.spec.name.clone()));
    // After `cluster restore`, another worker may have newer data.
    if due.is_empty() || awaited::node(state).is_some() {
        return Vec::new();
    }
    let mut groups = groups(state, &due);
    groups.retain(|group| !backup::unfinished(state).any(|(_, begun)| begun.has_any(group)));
    groups
}

fn is_due(state: &State, volume: &Volume, now: Timestamp) -> bool {
    let Some(policy) = &volume.spec.backup else {
        return false;
    };
    let exists = volume.node().is_some() && (volume.copies.is_created() || !volume.spec.is_plain());
    if !exists
        || volume.removing
        || volume.copy.is_some()
        || volume.spec.set_aside_from.is_some()
        || volume_copies::is_unreachable(state, volume)
    {
        return false;
    }
    let status = volume.backup_status();
    let Some(latest) = status.latest else {
        // A database that is still being initialized would not start from its snapshot.
        let is_starting =
            |it: &Arc<Task>| it.desired == DesiredState::Running && !slot::is_serving(it);
        return !volume_copies::users(state, &volume.spec.name)
            .iter()
            .any(is_starting)
            || has_passed(policy.every, status.series, now);
    };
    has_passed(policy.every, latest.at, now)
        || status.errors.contains_key(&BackupStep::Snapshot)
        || status
            .restored_at
            .is_some_and(|at| latest.at < at && at <= now)
}

/// Returns whether the state is worth saving. An empty host that is given a repository does not become one of its
/// clusters, and after `cluster restore`, a worker may know more.
pub fn is_worth_saving(state: &State) -> bool {
    !state.stacks.is_empty() && awaited::node(state).is_none()
}

/// Returns the names whose latest snapshot is due for a trial restore.
pub fn due_verifications(state: &State, now: Timestamp) -> Vec<String> {
    let due = scheduled(state)
        .into_iter()
        .filter(|(_, (policy, status))| {
            let is_old =
                (status.verified.as_ref()).is_none_or(|it| has_passed(policy.verify, it.at, now));
            status.latest.is_some() && (is_old || status.suspect_since.is_some())
        });
    due.map(|(name, _)| name.to_owned()).collect()
}

pub fn has_passed(interval: Duration, since: Timestamp, now: Timestamp) -> bool {
    now.since(since) >= interval || since.since(now) > CLOCK_TOLERANCE
}

/// Returns whether a volume with data has missed its backups.
pub fn is_late(volume: &Volume, now: Timestamp) -> bool {
    let has_data = volume.node().is_some() || volume.copies.is_lost();
    volume
        .spec
        .backup
        .as_ref()
        .filter(|_| has_data)
        .is_some_and(|policy| {
            let status = volume.backup_status();
            let since = status.latest.map_or(status.series, |it| it.at);
            now.since(since) > max_age(policy)
        })
}

/// Returns the age at which a snapshot's successor is late.
fn max_age(policy: &BackupPolicy) -> Duration {
    policy.every.saturating_add(policy.every.max(MIN_GRACE))
}

/// Returns the age of a volume's latest snapshot, such as `4m10s`.
pub fn age(volume: &Volume, now: Timestamp) -> Option<String> {
    Some(whole_seconds(
        now.since(volume.backups.as_ref()?.latest.as_ref()?.at),
    ))
}

/// Formats a duration, rounded up.
pub fn whole_seconds(duration: Duration) -> String {
    format_duration(Duration::from_secs(duration.as_secs() + 1))
}

/// Returns the node that has the repository, unless it is outside of the cluster.
pub fn repository_node(state: &State) -> Option<&NodeId> {
    Some(&state.repository.as_ref()?.access.node.as_ref()?.id)
}

/// Returns a warning if the repository is on a node that does not respond.
fn missing_repository(state: &State) -> Option<String> {
    let problem = match state.nodes.get(repository_node(state)?) {
        Some(node) if node.state() == NodeState::Ready => return None,
        Some(node) => format!("node {}, which is down", node.name()),
        None => "a node that was removed".to_owned(),
    };
    Some(format!(
        "nothing can be backed up or restored: the repository is on {problem}"
    ))
}

fn is_with_repository(state: &State, volume: &Volume) -> bool {
    volume.node().is_some() && volume.node() == repository_node(state)
}

/// Returns one sentence for each backup that is late or has failed.
pub fn warnings(state: &State, now: Timestamp) -> Vec<String> {
    let mut warnings = Vec::from_iter(missing_repository(state));
    warnings.extend(outside_snapshots::all_warnings(state));
    for (name, (_, status)) in scheduled(state) {
        let volume = state.volumes.get(name);
        let subject = volume.map_or_else(
            || "the cluster's state".to_owned(),
            |_| format!("volume {name}"),
        );
        if let Some(volume) = volume.filter(|it| is_late(it, now)) {
            warnings.push(match age(volume, now) {
                Some(age) => {
                    format!("the backup of {subject} is late: its latest snapshot is {age} old")
                }
                None => format!("the backup of {subject} is late: it has no snapshot"),
            });
        }
        if volume.is_some_and(|it| is_with_repository(state, it)) {
            warnings.push(format!("{subject} is on the same node as the backup repository, so both would be lost together"));
        }
        let is_served = volume
            .is_some_and(|it| it.node().is_some() && !volume_copies::is_unreachable(state, it));
        warnings.extend(status.errors.iter().filter_map(|(step, error)| {
            Some(match step {
                BackupStep::Snapshot => format!("the last backup of {subject} failed: {error}"),
                BackupStep::Verify => {
                    format!("the last trial restore of {subject} failed: {error}")
                }
                BackupStep::Prune => format!("cannot delete old snapshots: {error}"),
                BackupStep::Restore if is_served => return None,
                BackupStep::Restore => format!("cannot restore {subject}: {error}"),
            })
        }));
    }
    warnings
}
