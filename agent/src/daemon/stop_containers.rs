//! Stops the containers that remain on this host while no daemon is running, and removes their
//! networks and mounts. Used before uninstalling wharfie, or for host maintenance. A running daemon
//! stops them in order first: see `host_shutdown`.
//!
//! ```text
//! stop signal ─► killed after a timeout ─► ports, interfaces, secrets ─► networks, domains ─► volume mounts, plugins
//! ```
//!
//! Containers keep their files, and the state does not change. When the daemon next starts, it
//! finds exited containers, and treats them as after a reboot.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use wharfie_host::plugins;
use wharfie_ingress::IngressProcess;
use wharfie_model::assignment::Assignment;
use wharfie_model::id::ContainerId;
use wharfie_network::{Instance, Networks, NetworksConfig, networkd};
use wharfie_runtime::{Containers, Phase};
use wharfie_volume::Volumes;
use wharfie_volume::secret::Secrets;

use super::drivers::{is_default_instance, own_program};
use super::{DaemonConfig, RunError, data_formats, process};

/// Timeout for the kernel to terminate killed processes, which may be waiting for a disk.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Stops the containers, and kills any that are still running after `limit`.
///
/// # Errors
///
/// Returns [`RunError`] if the daemon is running, or if something cannot be stopped or removed. It
/// is safe to retry.
pub async fn stop_containers(config: &DaemonConfig, limit: Duration) -> Result<(), RunError> {
    let (root, exec_root) = (&config.data_root, &config.exec_root);
    if !root.join("containers").exists() {
        // No daemon ever ran here.
        return Ok(());
    }
    data_formats::check(root)?;
    process::create_directory(exec_root)?;
    let _lock = process::lock(root)?;
    data_formats::claim(root)?;
    // Nothing else waits for the exits, which are far fewer than the channel holds.
    let (containers, _exit_event_rx) =
        Containers::open(&root.join("containers"), exec_root).await?;
    containers.begin_host_shutdown().await;
    stop_all(&containers, limit).await?;
    remove_networks(config).await?;
    let secrets = Secrets::new(exec_root);
    for container in secrets.containers()? {
        secrets.remove(&container).await?;
    }
    let volumes = Volumes::open(&root.join("volumes"))?;
    for name in volumes.list().await?.keys() {
        volumes.detach(name).await?;
    }
    plugins::stop_all(&containers, root, exec_root)
        .await
        .map_err(RunError::Plugins)
}

async fn stop_all(containers: &Arc<Containers>, limit: Duration) -> Result<(), RunError> {
    for id in &running(containers).await? {
        containers.unpause_for_stop(id).await;
        containers.signal(id, containers.stop_signal(id)?).await?;
    }
    let remaining = wait_for_exits(containers, limit).await?;
    for id in &remaining {
        containers.kill(id).await?;
    }
    let remaining = wait_for_exits(containers, KILL_TIMEOUT).await?;
    match remaining.first() {
        Some(container) => Err(RunError::StillRunning {
            container: container.clone(),
        }),
        None => Ok(()),
    }
}

/// Returns the containers that are still running after `limit`.
async fn wait_for_exits(
    containers: &Containers,
    limit: Duration,
) -> Result<Vec<ContainerId>, RunError> {
    let deadline = Instant::now() + limit;
    loop {
        let remaining = running(containers).await?;
        if remaining.is_empty() || Instant::now() >= deadline {
            return Ok(remaining);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn running(containers: &Containers) -> Result<Vec<ContainerId>, RunError> {
    let all = containers.list().await?.into_iter();
    let running = all.filter(|container| match container.phase {
        Phase::Created { .. } | Phase::Running { .. } => true,
        Phase::Prepared | Phase::Ended(_) => false,
    });
    Ok(running.map(|container| container.id).collect())
}

/// Removes everything that containers and services have set up on the host's network.
async fn remove_networks(config: &DaemonConfig) -> Result<(), RunError> {
    let ingress = IngressProcess::new(
        &config.exec_root,
        &config.data_root,
        &config.trusted_proxies,
    )
    .map_err(own_program)?;
    // Without domains, the ingress process exits. Usually none is running.
    let _ = ingress.apply(&Assignment::default()).await;
    let networks = Networks::open(NetworksConfig {
        instance: Instance::of_root(&config.data_root),
        state_dir: config.exec_root.join("network"),
        mtu: config.mtu,
    })
    .await?;
    networks.publish_ingress(&[]).await?;
    for container in networks.containers() {
        networks.disconnect(&container).await?;
    }
    for network in networks.observe().await? {
        networks.remove(&network.id).await?;
    }
    if is_default_instance(config) {
        networkd::remove_exclusion().await;
    }
    Ok(())
}
