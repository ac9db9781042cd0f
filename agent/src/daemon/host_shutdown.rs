//! Takes a node through the shutdown of its host.
//!
//! ```text
//! requested ─► load balancers notice ─► in a cluster: containers and leadership move
//!           ─► the other containers stop ─► the daemon exits
//! ```
//!
//! Every wait for other nodes has a timeout, since they may be shutting down too.

use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::RaftStatus;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use wharfie_model::assignment::Assignment;
use wharfie_node::{HostShutdown, ManagerLink};
use wharfie_runtime::Containers;

/// Timeout for the handover, long enough for a few steps of a rolling replacement with health
/// checks.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for reaching a manager, which is longer than an election.
const NO_MANAGER_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before the daemon exits on its own. The client that requested the shutdown normally stops
/// the daemon. If it does not, the daemon must not stay up without containers.
const EXIT_DELAY: Duration = Duration::from_secs(10);

/// The channels that the shutdown watches.
pub(super) struct ShutdownChannels {
    pub(super) stages: HostShutdown,
    pub(super) containers: Arc<Containers>,
    pub(super) assignment_rx: watch::Receiver<Arc<Assignment>>,
    pub(super) manager_link_rx: watch::Receiver<ManagerLink>,
    pub(super) raft_status_rx: watch::Receiver<Arc<RaftStatus>>,
    /// How long load balancers need to notice that the node is not ready.
    pub(super) readiness_delay: Duration,
    /// Stops the daemon.
    pub(super) exit: CancellationToken,
}

/// Waits for the request, and drives the shutdown through its stages.
pub(super) async fn run(mut channels: ShutdownChannels) {
    channels.stages.requested.cancelled().await;
    if !channels.readiness_delay.is_zero() {
        info!("the host is shutting down: waiting for load balancers to notice");
        sleep(channels.readiness_delay).await;
    }
    channels.stages.handing_over.cancel();
    let is_in_cluster = !channels.assignment_rx.borrow().managers.is_empty();
    if is_in_cluster {
        info!("the host is shutting down: moving containers to other nodes");
        hand_over(&mut channels).await;
    }
    info!("the host is shutting down: stopping containers");
    channels.containers.begin_host_shutdown().await;
    channels.stages.stopping.cancel();
    channels.stages.stopped.cancelled().await;
    info!("all containers have stopped");
    sleep(EXIT_DELAY).await;
    channels.exit.cancel();
}

async fn hand_over(channels: &mut ShutdownChannels) {
    let assignments = &mut channels.assignment_rx;
    let moved = async { drop(assignments.wait_for(|next| next.is_handed_over).await) };
    tokio::select! {
        () = moved => {}
        () = no_manager(&mut channels.manager_link_rx) => warn!("no manager is responding: containers are not moved"),
        () = sleep(HANDOVER_TIMEOUT) => warn!("not all containers have moved in time"),
    }
    let has_stepped_down =
        |status: &Arc<RaftStatus>| !status.is_leader || status.members.voters.len() == 1;
    let stepped_down = channels.raft_status_rx.wait_for(has_stepped_down);
    if timeout(NO_MANAGER_TIMEOUT, stepped_down).await.is_err() {
        warn!("no other manager has taken over the leadership");
    }
}

/// Waits until the node has been without a session for [`NO_MANAGER_TIMEOUT`].
async fn no_manager(link_rx: &mut watch::Receiver<ManagerLink>) {
    let is_connected = |link: &ManagerLink| matches!(link, ManagerLink::Connected { .. });
    while link_rx.wait_for(|link| !is_connected(link)).await.is_ok() {
        if timeout(NO_MANAGER_TIMEOUT, link_rx.wait_for(is_connected))
            .await
            .is_err()
        {
            return;
        }
    }
}
