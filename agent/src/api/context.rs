//! The services that every handler may use, and the state that outlives a request.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use scheduler::compose::settings::{UiSettings, Webhook};
use scheduler::control_plane::{Answer, Command};
use scheduler::model::container::ContainerDefaults;
use scheduler::model::id::NodeId;
use scheduler::model::node::NodeDescription;
use scheduler::state::State;
use tokio::sync::watch;

use super::buildkit::BuildKit;
use super::docker::exec::Execs;
use super::error::EngineError;
use crate::api::docker::event_history::Events;
use crate::api::read_consistency::QuorumBackoff;
use crate::build::Builder;
use crate::cluster::Membership;
use crate::cluster::autolock::KeyFile;
use crate::cluster::manager::ManagerHandle;
use crate::distribution::puller::Puller;
use crate::drivers::container::Containers;
use crate::drivers::http_ingress::IngressProcess;
use crate::drivers::image::Images;
use crate::drivers::network::Networks;
use crate::drivers::volume::Volumes;
use crate::host::linux::node_info::OwnDescription;
use crate::monitoring::Exporter;
use crate::monitoring::history::History;
use crate::node::{HostShutdown, OperationErrors};

/// Reporting routes takes milliseconds, unless the cluster has no leader.
const ROUTES_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Context {
    pub node: NodeId,
    pub description: NodeDescription,
    pub own_description: Arc<OwnDescription>,
    pub data_root: PathBuf,
    /// This host's defaults for container settings.
    pub defaults: ContainerDefaults,
    /// See [`DaemonConfig`](crate::daemon::DaemonConfig).
    pub registry_mirrors: Vec<String>,
    pub insecure_registries: Vec<String>,
    pub manager: ManagerHandle,
    pub membership: Arc<Membership>,
    pub(crate) key_file: Arc<KeyFile>,
    pub containers: Arc<Containers>,
    pub images: Arc<Images>,
    pub puller: Arc<Puller>,
    pub builder: Arc<Builder>,
    pub volumes: Arc<Volumes>,
    pub networks: Arc<Networks>,
    pub http_ingress: Arc<IngressProcess>,
    pub(crate) exporter: Arc<Exporter>,
    pub(crate) history: Arc<History>,
    pub webhooks: Vec<Webhook>,
    /// The address of the web view for browsers.
    pub ui: Option<UiSettings>,
    /// A socket for all users of this host, on which a token reads.
    pub read_only_socket: Option<PathBuf>,
    /// Operations that fail on this node at the moment.
    pub operation_errors: watch::Receiver<OperationErrors>,
    pub(crate) host_shutdown: HostShutdown,
    pub(crate) events: Arc<Events>,
    pub(crate) execs: Execs,
    pub(crate) buildkit: BuildKit,
    pub(crate) quorum_backoff: QuorumBackoff,
}

impl Context {
    /// The latest state that this node knows.
    pub(crate) fn state(&self) -> Arc<State> {
        self.manager.state()
    }

    /// The latest state, and each later one.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.manager.states()
    }

    /// Reports this host's current routes, and waits until the cluster's state has them, so that a new
    /// network gets no subnet that the host uses already. Gives up soon, because the network may name
    /// its subnet itself.
    pub(crate) async fn publish_routes(&self) {
        let routes = self.own_description.refresh_routes();
        let mut states = self.watch();
        let is_published = states.wait_for(|state| {
            let node = state.nodes.get(&self.node);
            node.is_none_or(|node| node.description.host_routes == routes)
        });
        let _ = tokio::time::timeout(ROUTES_TIMEOUT, is_published).await;
    }

    /// Executes a command, and returns when it is committed.
    ///
    /// # Errors
    ///
    /// [`EngineError::Refused`]; then nothing has changed.
    pub(crate) async fn command(&self, command: Command) -> Result<Answer, EngineError> {
        Ok(self.manager.command(command).await?)
    }
}
