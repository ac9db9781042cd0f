//! Records which alerts were sent, and the outcome of scheduled backups.

use std::sync::Arc;

use wharfie_model::alert::{AlertRecords, BackupFailure, SentAlert};
use wharfie_model::node::Node;

use super::command::Reply;
use crate::state::{Change, Draft, State};

/// Returns whether a receiver is in a node's settings, or in the cluster's.
pub fn has_receiver(state: &State, node: &Node, receiver: &str) -> bool {
    let mut of_cluster = (state.cluster.iter()).flat_map(|it| &it.settings.alert_receivers);
    node.description.alert_receivers.contains(receiver) || of_cluster.any(|it| it.id() == receiver)
}

/// Records an accepted message, and forgets the receivers that are in no node's settings.
pub(super) fn record_sent(
    draft: &mut Draft<'_>,
    receiver: String,
    key: String,
    sent: Option<SentAlert>,
) -> Reply {
    let state = draft.state();
    let mut records = (*state.alerts).clone();
    let alerts = records.sent.entry(receiver).or_default();
    match sent {
        Some(sent) => alerts.insert(key, sent),
        None => alerts.remove(&key),
    };
    records.sent.retain(|receiver, alerts| {
        let mut nodes = state.nodes.values();
        !alerts.is_empty() && nodes.any(|node| has_receiver(state, node, receiver))
    });
    store(draft, records)
}

pub(super) fn record_backup(draft: &mut Draft<'_>, failure: Option<BackupFailure>) -> Reply {
    let mut records = (*draft.state().alerts).clone();
    records.backup_failure = failure;
    store(draft, records)
}

fn store(draft: &mut Draft<'_>, records: AlertRecords) -> Reply {
    if *draft.state().alerts != records {
        draft.push(Change::SetAlerts(Arc::new(records)));
    }
    Reply::Done
}
