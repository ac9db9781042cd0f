//! Runs the cluster's fence command on the leader, for each lost node whose leases have expired.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use scheduler::control_plane::Command;
use scheduler::reconcile::fencing;
use scheduler::state::State;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use wharfie_model::fencing::Fence;
use wharfie_model::node::Node;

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
    let child = tokio::process::Command::new("/bin/sh")
        .args(["-c", line])
        .env("WHARFIE_NODE_ID", node.id.as_str())
        .env("WHARFIE_NODE_NAME", node.name())
        .envs(
            node.address
                .map(|it| ("WHARFIE_NODE_ADDRESS", it.ip().to_string())),
        )
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("cannot run /bin/sh: {error}"))?;
    let group = child.id().map(|pid| Pid::from_raw(pid.cast_signed()));
    let Ok(output) = timeout(COMMAND_TIMEOUT, child.wait_with_output()).await else {
        // Fails if all of its processes have just exited.
        let _ = group.map(|group| killpg(group, Signal::SIGKILL));
        return Err(format!(
            "it did not finish within {} seconds",
            COMMAND_TIMEOUT.as_secs()
        ));
    };
    let output = output.map_err(|error| error.to_string())?;
    match String::from_utf8_lossy(&output.stderr)
        .trim()
        .lines()
        .next_back()
    {
        _ if output.status.success() => Ok(()),
        Some(line) => Err(format!("{line:.200} ({})", output.status)),
        None => Err(output.status.to_string()),
    }
}
