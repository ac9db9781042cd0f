//! Opens the node's role: a manager, or a worker with a stand-in that only shows its own tasks to
//! the API.
//!
//! ```text
//! config ─► [`NodeRole::open`] ─► manager handle for the API
//!                           └───► dispatcher for the sessions of nodes, on a manager
//! ```
//!
//! From this point on, the node serves requests from other nodes.

use std::sync::Arc;

use scheduler::control_plane::Command;
use tokio::sync::watch;
use wharfie_api::ProxyServer;
use wharfie_api::proxy;
use wharfie_cluster::audit::{self, AuditLog};
use wharfie_cluster::manager::worker::{self, Statuses};
use wharfie_cluster::manager::{self, ManagerConfig, ManagerHandle, StartMode, forward};
use wharfie_cluster::peer::{Admission, RequiredRole, Router};
use wharfie_cluster::session::{self, Dispatcher};
use wharfie_cluster::transition::{self, Transition};
use wharfie_cluster::{Membership, PeerTransport};
use wharfie_distribution::PeerImages;
use wharfie_model::assignment::Assignment;
use wharfie_model::node::{Availability, Node, NodeStatus, Role};
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;

use super::{DaemonConfig, RunError};

/// The parts of a node that its role depends on.
pub(super) struct RoleConfig<'a> {
    pub(super) config: &'a DaemonConfig,
    pub(super) membership: &'a Arc<Membership>,
    /// The transition that this start has completed.
    pub(super) transition: Option<Transition>,
    /// This node's last known assignment, and all subsequent ones.
    pub(super) assignment_rx: watch::Receiver<Arc<Assignment>>,
    pub(super) status_rx: watch::Receiver<Statuses>,
    /// Serves API requests that other managers forward to this node.
    pub(super) api_proxy: &'a ProxyServer,
    pub(super) audit: &'a Arc<AuditLog>,
    pub(super) peer_images: &'a Arc<PeerImages>,
}

/// An open role.
pub(super) struct NodeRole {
    pub(super) manager: ManagerHandle,
    /// The dispatcher, or `None` on a worker.
    pub(super) dispatcher: Option<Dispatcher>,
}

impl NodeRole {
    /// # Errors
    ///
    /// Returns [`RunError`] if the manager's log or the cluster port cannot be used.
    pub(super) async fn open(config: RoleConfig<'_>) -> Result<Self, RunError> {
        let membership = config.membership.clone();
        let assignment_rx = config.assignment_rx.clone();
        let last_known = assignment_rx.borrow().number();
        let router = Router::new().route(
            proxy::PREFIX,
            RequiredRole::Manager,
            config.api_proxy.handler(),
        );
        let router = router.audited_by(config.audit.recorder().clone());
        let router = config.peer_images.blob_routes(router);
        let router =
            wharfie_api::node_repository::routes(router, &config.config.data_root, &membership);
        let router = wharfie_cluster::reconnect_routes(router, &membership);
        let role = match membership.role() {
            Some(Role::Worker) => Self::open_worker(config, router).await?,
            Some(Role::Manager) | None => Self::open_manager(config, router).await?,
        };
        let local_manager = role.dispatcher.as_ref().map(|_| role.manager.clone());
        tasks::spawn(wharfie_cluster::keep_certificate_valid(
            membership.clone(),
            local_manager,
            assignment_rx,
            last_known,
        ));
        tasks::spawn(wharfie_cluster::watch_host_addresses(membership));
        Ok(role)
    }

    async fn open_worker(config: RoleConfig<'_>, router: Router) -> Result<Self, RunError> {
        let node = describe_worker(config.config, config.membership);
        let manager = worker::start(node, config.assignment_rx.clone(), config.status_rx);
        let admission = Admission::Worker(config.assignment_rx);
        config.membership.serve(admission, router).await?;
        Ok(Self {
            manager,
            dispatcher: None,
        })
    }

    async fn open_manager(config: RoleConfig<'_>, router: Router) -> Result<Self, RunError> {
        let membership = config.membership;
        let node = membership.node();
        let manager = start_manager(config.config, membership, config.transition)
            .await?
            .with_forwarding(
                node.clone(),
                membership.peers().clone(),
                membership.address_book().clone(),
            );
        register(config.config, membership, &manager).await?;
        let dispatcher = Dispatcher::new(
            manager.clone(),
            membership.address_book().clone(),
            membership.peers().clone(),
        );
        tasks::spawn(wharfie_cluster::contact_down_nodes(
            membership.clone(),
            manager.clone(),
        ));
        let router = wharfie_cluster::join_routes(router, &manager);
        let router = audit::routes(router, config.audit, &manager);
        let router = wharfie_cluster::run_lease::routes(router, &manager);
        let router = wharfie_api::node_repository::manager_routes(router, &manager);
        let router = config.peer_images.manager_routes(router, manager.states());
        let router =
            wharfie_cluster::raft_routes(router, node, &manager, membership.address_book())
                .route(session::PATH, RequiredRole::Member, dispatcher.handler())
                .route(
                    forward::PATH,
                    RequiredRole::Manager,
                    forward::handler(manager.clone()),
                );
        let admission = Admission::Manager {
            state_rx: manager.states(),
            raft_status_rx: manager.raft_status(),
        };
        membership.serve(admission, router).await?;
        Ok(Self {
            manager,
            dispatcher: Some(dispatcher),
        })
    }
}

/// Returns a worker's node record, as far as the worker itself knows it.
fn describe_worker(config: &DaemonConfig, membership: &Membership) -> Node {
    let identity = membership.identities().borrow().clone();
    Node {
        id: membership.node().clone(),
        description: config.description(),
        labels: Default::default(),
        availability: Availability::Active,
        role: Role::Worker,
        status: NodeStatus::Ready,
        status_reason: String::new(),
        status_since: wall_time(),
        created_at: Default::default(),
        address: membership.address(),
        public_key: identity
            .map(|identity| identity.certificate.public_key.clone())
            .unwrap_or_default(),
        conflict: None,
        down_after_millis: None,
        unreachable_peers: Default::default(),
        health: Default::default(),
    }
}

async fn start_manager(
    config: &DaemonConfig,
    membership: &Arc<Membership>,
    transition: Option<Transition>,
) -> Result<ManagerHandle, RunError> {
    let (transport, states_tx) = PeerTransport::new(membership.clone());
    let start_mode = if membership.role().is_none() {
        StartMode::Standalone
    } else if membership.has_joined() {
        StartMode::Join
    } else {
        StartMode::NewCluster
    };
    let manager_config = ManagerConfig {
        dir: config.data_root.join("manager"),
        node: membership.node().clone(),
        key: membership.key().clone(),
        start_mode,
        removed_stacks: config.removed_stacks.iter().cloned().collect(),
        transport: Some(transport),
    };
    if transition == Some(Transition::ForceNewCluster) {
        manager::force_new_cluster(&manager_config).await?;
        transition::clear(&config.data_root)?;
    }
    let manager = manager::start(manager_config)?;
    states_tx.send_replace(Some(manager.states()));
    Ok(manager)
}

/// Registers this node in its own control plane. In a cluster this happens in the background, since
/// there may be no leader yet.
async fn register(
    config: &DaemonConfig,
    membership: &Arc<Membership>,
    manager: &ManagerHandle,
) -> Result<(), RunError> {
    if membership.role().is_none() {
        let register = Command::RegisterNode {
            node: membership.node().clone(),
            description: config.description(),
        };
        let registered = manager.command(register).await;
        return registered.map(drop).map_err(RunError::Register);
    }
    let (membership, manager) = (membership.clone(), manager.clone());
    tasks::spawn(async move { wharfie_cluster::register_manager(membership, manager).await });
    Ok(())
}
