//! The services that every handler may use, and the state that outlives a request.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::{Answer, Command};
use scheduler::state::State;
use tokio::sync::{Mutex, watch};
use wharfie_archive::mirror::Mirror;
use wharfie_builder::Builder;
use wharfie_buildkit::BuildKit;
use wharfie_cluster::Membership;
use wharfie_cluster::audit::AuditLog;
use wharfie_cluster::autolock::KeyFile;
use wharfie_cluster::manager::ManagerHandle;
use wharfie_compose::settings::{UiSettings, Webhook};
use wharfie_distribution::puller::Puller;
use wharfie_host::monitoring::Exporter;
use wharfie_host::monitoring::history::History;
use wharfie_host::node_info::OwnDescription;
use wharfie_host::plugins::Plugins;
use wharfie_image::Images;
use wharfie_ingress::IngressProcess;
use wharfie_model::container::ContainerDefaults;
use wharfie_model::id::NodeId;
use wharfie_model::node::NodeDescription;
use wharfie_network::Networks;
use wharfie_node::{HostShutdown, OperationErrors};
use wharfie_runtime::Containers;
use wharfie_volume::Volumes;

use super::docker::exec::instance::Execs;
use super::error::EngineError;
use crate::docker::event_history::Events;
use crate::quorum_backoff::QuorumBackoff;

/// Timeout for reporting routes, which takes milliseconds unless the cluster has no leader.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Context {
    pub node: NodeId,
    pub description: NodeDescription,
    pub own_description: Arc<OwnDescription>,
    pub data_root: PathBuf,
    /// This host's defaults for container settings.
    pub defaults: ContainerDefaults,
    /// See `DaemonConfig` in the `agent` crate.
    pub registry_mirrors: Vec<String>,
    pub insecure_registries: Vec<String>,
    pub manager: ManagerHandle,
    pub membership: Arc<Membership>,
    pub key_file: Arc<KeyFile>,
    pub containers: Arc<Containers>,
    pub images: Arc<Images>,
    pub puller: Arc<Puller>,
    pub builder: Arc<Builder>,
    pub volumes: Arc<Volumes>,
    pub plugins: Arc<Plugins>,
    pub networks: Arc<Networks>,
    pub http_ingress: Arc<IngressProcess>,
    pub exporter: Arc<Exporter>,
    pub history: Arc<History>,
    pub webhooks: Vec<Webhook>,
    /// The address at which browsers reach the web UI.
    pub ui: Option<UiSettings>,
    /// A socket open to all users of this host, on which a token grants read access.
    pub read_only_socket: Option<PathBuf>,
    /// Operations that are currently failing on this node.
    pub operation_errors: watch::Receiver<OperationErrors>,
    pub host_shutdown: HostShutdown,
    pub events: Arc<Events>,
    pub audit: Arc<AuditLog>,
    pub execs: Execs,
    pub buildkit: Arc<BuildKit>,
    pub quorum_backoff: QuorumBackoff,
    /// The copies of volumes that restic reads, by name. The lock serializes this node's backups.
    pub mirrors: Arc<Mutex<BTreeMap<String, Mirror>>>,
}

impl Context {
    /// Returns the latest state known to this node.
    pub fn state(&self) -> Arc<State> {
        self.manager.state()
    }

    /// Returns this node's name in its cluster. A worker knows only its hostname.
    pub fn node_name(&self) -> String {
        let state = self.state();
        let row = state.nodes.get(&self.node);
        row.map_or(self.description.hostname.as_str(), |row| row.name())
            .to_owned()
    }

    /// Returns a receiver for the latest state and every later one.
    pub fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.manager.states()
    }

    /// Reports this host's current routes and waits until they appear in the cluster state, so that
    /// a new network is not assigned a subnet that the host already uses. Times out quickly,
    /// because the network may specify its own subnet.
    pub async fn publish_routes(&self) -> Result<(), EngineError> {
        let routes = self.own_description.refresh_routes();
        let routes = routes.map_err(|error| EngineError::internal(&error))?;
        let mut states = self.watch();
        let is_published = states.wait_for(|state| {
            let node = state.nodes.get(&self.node);
            node.is_none_or(|node| node.description.host_routes == routes)
        });
        let _ = tokio::time::timeout(ROUTES_TIMEOUT, is_published).await;
        Ok(())
    }

    /// Executes a command and returns once it is committed.
    ///
    /// # Errors
    ///
    /// Returns [`EngineError::Refused`] if the command is rejected, in which case nothing has
    /// changed.
    pub async fn command(&self, command: Command) -> Result<Answer, EngineError> {
        Ok(self.manager.command(command).await?)
    }
}
