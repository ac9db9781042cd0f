//! Waits until a new manager becomes a voter. Until then the cluster cannot survive the loss of its
//! leader, so a script that adds managers must not proceed.

use std::time::Duration;

use wharfie_api_types::x::node::{ManagerStatus, NodeView};
use wharfie_client::{Client, escape};
use wharfie_output as output;

const VOTE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until a manager becomes a voter. `self` means the responding node. A timeout is only a
/// warning, since the node already has its role.
pub(in crate::commands) async fn wait_for_vote(client: &Client, node: &str) {
    let path = format!("/x/nodes/{}", escape(node));
    let votes = |view: NodeView| {
        matches!(
            view.manager,
            Some(ManagerStatus::Leader | ManagerStatus::Reachable)
        )
    };
    let polling = async {
        // Requests fail while the node restarts as a manager.
        while !client.get(&path).await.is_ok_and(votes) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(VOTE_TIMEOUT, polling).await.is_err() {
        output::note(
            "warning: the new manager is not a voter yet. `wharfie node ls` shows it as Reachable once it is.",
        );
    }
}
