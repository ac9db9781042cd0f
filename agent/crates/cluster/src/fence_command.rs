//! Runs the cluster's fence command on the leader, for each lost node whose leases have expired.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use scheduler::control_plane::Command;
use scheduler::reconcile::fencing;
use scheduler::state::State;
use tokio::time::sleep;
use tracing::{info, warn};
use wharfie_model::fencing::Fence;
use wharfie_model::node::Node;

use crate::external_command;
use crate::manager::ManagerHandle;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Runs for the lifetime of the manager.
pub async fn run(manager: ManagerHandle) {
    let mut states = manager.states();
    while states
        .wait_for(|state| !due(state).is_empty())
        .await
        .is_ok()
    {
        let is_leader = manager.raft_status().borrow().is_leader;
        // A deposed leader must not power off a host that has returned.
        if is_leader && manager.read_index().await.is_ok() {
            let state = manager.state();
            join_all(
                due(&state)
                    .into_iter()
                    .map(|(node, line)| fence(&manager, node, line)),
            )
            .await;
        }
        sleep(RETRY_DELAY).await;
    }
}

fn due(state: &State) -> Vec<(&Arc<Node>, &str)> {
    let Some(command) = fencing::command(state) else {
        return Vec::new();
    };
    fencing::nodes_to_fence(state)
        .filter(|node| {
            matches!(
                node.health.fence,
                Some(Fence::LeasesExpired | Fence::CommandFailed(_))
            )
        })
        .map(|node| (node, command.reveal()))
        .collect()
}

async fn fence(manager: &ManagerHandle, node: &Node, line: &str) {
    let error = execute(node, line).await.err();
    match &error {
        None => info!(node = node.name(), "the fence command has succeeded"),
        Some(error) => warn!(node = node.name(), error, "the fence command has failed"),
    }
    let record = Command::RecordFenceCommand {
        node: node.id.clone(),
        down_since: node.status_since,
        error,
    };
    if let Err(error) = manager.command(record).await {
        warn!(node = node.name(), %error, "cannot record the result of the fence command");
    }
}

async fn execute(node: &Node, line: &str) -> Result<(), String> {
    let mut command = tokio::process::Command::new("/bin/sh");
    command
        .args(["-c", line])
        .env("WHARFIE_NODE_ID", node.id.as_str())
        .env("WHARFIE_NODE_NAME", node.name())
        .envs(
            node.address
                .map(|it| ("WHARFIE_NODE_ADDRESS", it.ip().to_string())),
        );
    external_command::run(command, COMMAND_TIMEOUT).await
}
