//! Runs the cluster's fence command on the leader, for each lost node whose leases have expired.
//!
//! The command gets only what the node cannot choose: its ID, its name and its labels. Its address is its own claim.

use std::collections::BTreeMap;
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
    // With `-u`, a label that the node lacks fails the command, instead of aiming it at nothing.
    command.args(["-uc", line]).envs(variables(node));
    external_command::run(command, COMMAND_TIMEOUT).await
}

/// Returns the variables that describe a node. Labels that would share a variable are left out.
fn variables(node: &Node) -> BTreeMap<String, &str> {
    let variable = |key: &str| {
        let key = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        format!("WHARFIE_NODE_LABEL_{}", key.to_ascii_uppercase())
    };
    let is_unique = |name: &str| {
        let sharing = node.labels.keys().filter(|key| variable(key) == name);
        sharing.count() == 1
    };
    (node.labels.iter())
        .map(|(key, value)| (variable(key), value.as_str()))
        .filter(|(name, _)| is_unique(name))
        .chain([
            ("WHARFIE_NODE_ID".to_owned(), node.id.as_str()),
            ("WHARFIE_NODE_NAME".to_owned(), node.name()),
        ])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_command_gets_the_labels_and_nothing_that_the_node_claims() {
        let mut node = Node::test("one");
        node.address = Some(([10, 0, 0, 1], 2377).into());
        let labels = [("ipmi.host", "bmc1"), ("a.b", "1"), ("a-b", "2")];
        node.labels = labels.map(|(key, value)| (key.into(), value.into())).into();
        let line = "test $WHARFIE_NODE_NAME/$WHARFIE_NODE_LABEL_IPMI_HOST = one/bmc1";
        assert_eq!(execute(&node, line).await, Ok(()));
        for unset in ["WHARFIE_NODE_ADDRESS", "WHARFIE_NODE_LABEL_A_B"] {
            let error = execute(&node, &format!("true ${unset}")).await.unwrap_err();
            assert!(error.contains(unset), "{error}");
        }
    }
}
