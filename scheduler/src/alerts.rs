//! Decides what people are told: which problems exist, when to send each, and which manager sends.
//!
//! ```text
//! state ─► [`firing`] ─► [`Tracker`], with what the receiver was told ─► [`Notification`]s
//! ```
//!
//! Problems are derived from the state, not from events, so none is lost with a leader. The state
//! also records what each receiver has accepted, so the next sender does not repeat it.
//!
//! A message is recorded after it is sent, because a duplicate is better than a loss.

mod certificates;
mod nodes;
mod services;
mod sources;
mod tracker;
mod updates;

#[cfg(test)]
mod tests;

use wharfie_model::alert::Alert;
use wharfie_model::backup::{BackupStatus, BackupStep};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeState, Role};
use wharfie_model::node_health::NodeCondition;
use wharfie_model::time::Timestamp;
use wharfie_syntax::source_url::redact_urls;

use crate::backups;
pub use crate::control_plane::alerts::has_receiver;
use crate::raft::raft_id;
use crate::state::State;

pub use self::certificates::ReadValidity;
pub use self::tracker::{Notification, Status, Tracker};

/// Leaves room for the title in Discord's 2,000 characters and ntfy's 4,096 bytes.
const MAX_DETAIL_CHARS: usize = 700;

/// Returns the problems that the cluster has now.
pub fn firing(state: &State, now: Timestamp, validity: ReadValidity) -> Vec<Alert> {
    let nodes = || state.nodes.values();
    let mut alerts: Vec<Alert> = nodes().filter_map(|node| lost(node)).collect();
    alerts.extend(nodes().filter_map(|node| full_disk(node)));
    alerts.extend(nodes::unreachable(state));
    alerts.extend(nodes::failed_plugins(state));
    alerts.extend(nodes::second_servers(state));
    alerts.extend(services::failing(state, now));
    let updates = updates::failed(state);
    alerts.extend(sources::failed(state, &updates));
    alerts.extend(updates);
    alerts.extend(failed_snapshots(state, now));
    alerts.extend(failed_backup(state));
    alerts.extend(backups::discarded::all(state, now).map(|it| restored(&it)));
    alerts.extend(certificates::expiring(state, now, validity));
    alerts
}

/// Returns the alert of a manager that knows no leader. The state cannot show this problem.
pub fn no_quorum(manager: &Node) -> Alert {
    alert(
        format!("quorum/{}", manager.id),
        format!("Manager {} has no quorum", manager.name()),
        "it cannot reach more than half of the managers, and can neither make changes nor see other problems",
    )
}

/// Returns the manager that sends alerts to a receiver: the leader if the receiver is in its
/// settings, and otherwise the first working manager that has it.
pub fn sender<'a>(state: &'a State, receiver: &str, leader: u64) -> Option<&'a NodeId> {
    let managers = (state.nodes.values())
        .filter(|node| node.role == Role::Manager && has_receiver(state, node, receiver));
    let working = managers.filter(|node| {
        raft_id(&node.id) == leader || node.state() == NodeState::Ready && !node.health.is_stalled
    });
    let first = working.min_by_key(|node| raft_id(&node.id) != leader)?;
    Some(&first.id)
}

/// Creates an alert whose detail may leave the cluster: short, and without the passwords of URLs.
fn alert(key: String, title: String, detail: &str) -> Alert {
    let mut detail = redact_urls(detail);
    if let Some((end, _)) = detail.char_indices().nth(MAX_DETAIL_CHARS) {
        detail.replace_range(end.., "…");
    }
    Alert {
        key,
        title,
        detail,
        occurred_at: None,
        is_urgent: false,
    }
}

fn lost(node: &Node) -> Option<Alert> {
    let detail = match (node.state(), node.status_reason.as_str()) {
        (NodeState::Ready, _) => return None,
        (NodeState::Unknown, _) | (NodeState::Down, "") => "it is not responding",
        (NodeState::Down, reason) => reason,
    };
    let title = format!("Node {} is down", node.name());
    Some(alert(format!("node/{}", node.id), title, detail))
}

fn full_disk(node: &Node) -> Option<Alert> {
    let detail = NodeCondition::DiskPressure(node.health.host.disk.clone()?).to_string();
    let title = format!("Node {} has disk pressure", node.name());
    Some(alert(format!("disk/{}", node.id), title, &detail))
}

/// Returns an alert for each volume whose snapshots fail or are late, and for the cluster's state.
fn failed_snapshots(state: &State, now: Timestamp) -> Vec<Alert> {
    let failed = |(name, (_, status)): (&str, (_, BackupStatus))| {
        let volume = state.volumes.get(name);
        let is_late = volume.is_some_and(|volume| backups::is_late(volume, now));
        let late = || is_late.then(|| "the next snapshot is overdue".to_owned());
        let detail = snapshot_error(&status).or_else(late)?;
        let title = match volume {
            Some(_) => format!("The backup of volume {name} failed"),
            None => "The backup of the cluster's state failed".to_owned(),
        };
        Some(alert(format!("backup/{name}"), title, &detail))
    };
    let scheduled = backups::scheduled(state).into_iter();
    scheduled.filter_map(failed).collect()
}

/// New writes make a merge ever harder, so this does not wait for the delay.
fn restored(restore: &backups::discarded::Discarded<'_>) -> Alert {
    let key = format!("restore/{}", restore.record.spec.name);
    let title = format!("Volume {} went back to a snapshot", restore.volume);
    Alert {
        occurred_at: Some(restore.at),
        is_urgent: true,
        ..alert(key, title, &restore.detail)
    }
}

fn snapshot_error(status: &BackupStatus) -> Option<String> {
    status.errors.iter().find_map(|(step, error)| match step {
        BackupStep::Snapshot => Some(error.clone()),
        BackupStep::Verify => Some(format!("the trial restore failed: {error}")),
        BackupStep::Prune => Some(format!("cannot delete old snapshots: {error}")),
        BackupStep::Restore => None,
    })
}

/// Returns the alert for the `backup` setting. It also ends when that manager gives up the setting.
fn failed_backup(state: &State) -> Option<Alert> {
    let failure = state.alerts.backup_failure.as_ref()?;
    let node = state.nodes.get(&failure.node)?;
    let title = format!("The scheduled backup on {} failed", node.name());
    (node.description.has_backup_schedule)
        .then(|| alert("scheduled-backup".to_owned(), title, &failure.reason))
}
