//! This node's membership in a cluster: how it joins, changes its role, and leaves.
//!
//! ```text
//! standalone ── init ──► manager ◄── promoted ─┐
//!   ▲        └─ join ──► manager or worker ────┴─► demoted
//!   └────────── leave ──┘
//! ```
//!
//! A membership change is written to disk and takes effect when the process restarts
//! ([`transition`]), so it follows the same code path as crash recovery. Containers outlive the
//! process and keep running.
//!
//! This crate never decides where a container runs and never starts one: the scheduler decides, and
//! the node loop acts.
//!
//! # Example
//!
//! This example creates a cluster's certificate authority (CA) and a join token that identifies the CA.
//!
//! ```
//! use std::time::SystemTime;
//!
//! use wharfie_cluster::identity::{JoinToken, digest_of_pem, new_ca, new_cluster_id, new_secret};
//!
//! let ca = new_ca(&new_cluster_id(), SystemTime::now())?;
//! let token = JoinToken::new(&ca.certificate, new_secret())?.to_string();
//! assert!(token.starts_with("WHFTKN-1-"));
//!
//! // A joining node compares the digest in the token with the CA's certificate.
//! let parsed: JoinToken = token.parse()?;
//! assert_eq!(parsed.digest, digest_of_pem(&ca.certificate));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

pub mod acme;
mod address;
pub mod advertise;
pub mod audit;
pub mod autolock;
pub mod ca_rotation;
mod certificate_renewal;
mod error;
mod external_command;
pub mod fence_command;
pub mod identity;
pub mod info;
mod join;
mod key_rotation;
mod leave;
pub mod manager;
pub mod peer;
mod raft_transport;
mod reconnect;
mod restore;
pub mod run_lease;
pub mod session;
pub mod transition;
pub mod wireguard_keys;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use scheduler::control_plane::{Command, CommandError};
use scheduler::state::State;
use tokio::net::TcpListener;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use wharfie_api_types::x::cluster::{InitRequest, JoinRequest, JoinResponse, Tokens};
use wharfie_model::cluster::{Cluster, ClusterSettings};
use wharfie_model::id::NodeId;
use wharfie_model::node::{NodeDescription, Role};
use wharfie_model::time::Timestamp;
use wharfie_sys::encryption::NodeKey;
use wharfie_sys::host_network;
use wharfie_sys::tasks;

use self::advertise::AddressOptions;
use self::identity::{Credentials, Identity, JoinToken, Request, Store};
use self::manager::ManagerHandle;
use self::peer::address_book::AddressBook;
use self::peer::{Admission, Identities, PeerAddress, PeerService, Peers, Router};
use self::transition::Transition;

pub use address::watch_host_addresses;
pub use certificate_renewal::keep_certificate_valid;
pub use error::ClusterError;
pub use join::join_routes;
pub use raft_transport::{PeerTransport, raft_routes};
pub use reconnect::{contact_down_nodes, reconnect_routes};
pub use restore::ClusterBackup;

/// What the targets in `tests/fuzz` call. No other crate should use it.
#[doc(hidden)]
pub mod internal {
    pub use crate::manager::wal::{LogHeader, Records, Wal};
}

/// Delay before a manager without a leader retries its registration.
const REGISTER_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The settings of this node's addresses.
#[derive(Clone, Debug, Default)]
pub struct MembershipConfig {
    pub data_root: PathBuf,
    /// `--listen-addr` and `--advertise-addr` replace the stored addresses.
    pub listen: Option<String>,
    pub advertise: Option<String>,
}

/// The node's identity in its cluster, and its connections to the other nodes.
pub struct Membership {
    node: NodeId,
    description: NodeDescription,
    config: MembershipConfig,
    key: NodeKey,
    store: Store,
    identity_tx: watch::Sender<Option<Arc<Identity>>>,
    peers: Peers,
    /// The services for other nodes; set once all of them exist.
    service: OnceLock<(Admission, Router)>,
    /// Held during a membership change, so that only one runs at a time.
    change_lock: Mutex<()>,
    /// Cancelled when the process must restart.
    restart: CancellationToken,
    /// Set each time a leader announces the managers.
    announced_managers_tx: watch::Sender<Vec<PeerAddress>>,
    address_book: Arc<AddressBook>,
}

impl Membership {
    /// Reads the node's identity.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] if there is one and it cannot be used.
    pub fn open(
        config: &MembershipConfig,
        node: NodeId,
        description: NodeDescription,
        key: &NodeKey,
    ) -> Result<Arc<Self>, ClusterError> {
        let store = Store::new(&config.data_root, key)?;
        let identity = match store.identity()? {
            Some(identity) => Some(Arc::new(address::update_addresses(
                config, identity, &store,
            )?)),
            None => None,
        };
        let (identity_tx, identities) = watch::channel(identity);
        Ok(Arc::new(Self {
            node,
            description,
            config: config.clone(),
            key: key.clone(),
            store,
            identity_tx,
            peers: Peers::new(identities),
            service: OnceLock::new(),
            change_lock: Mutex::default(),
            restart: CancellationToken::new(),
            announced_managers_tx: watch::channel(Vec::new()).0,
            address_book: Arc::default(),
        }))
    }

    /// Returns the key that encrypts this node's stored data.
    pub fn key(&self) -> &NodeKey {
        &self.key
    }

    pub fn node(&self) -> &NodeId {
        &self.node
    }

    fn description(&self) -> NodeDescription {
        let identity = self.identity_tx.borrow();
        let ca = identity.as_ref().map(|identity| identity.ca.clone());
        NodeDescription {
            ca: ca.unwrap_or_default(),
            ..self.description.clone()
        }
    }

    /// Returns the node's role, or `None` on a standalone host.
    pub fn role(&self) -> Option<Role> {
        let identity = self.identity_tx.borrow();
        identity.as_ref().map(|identity| identity.role())
    }

    /// Returns whether the node joined an existing cluster, in which case its manager gets its
    /// state from the leader.
    pub fn has_joined(&self) -> bool {
        let identity = self.identity_tx.borrow();
        identity
            .as_ref()
            .is_some_and(|identity| identity.credentials.joined)
    }

    pub fn identities(&self) -> Identities {
        self.identity_tx.subscribe()
    }

    /// Returns the address at which other nodes reach this node.
    pub fn address(&self) -> Option<SocketAddr> {
        let identity = self.identity_tx.borrow();
        identity
            .as_ref()
            .map(|identity| identity.credentials.advertise)
    }

    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Returns the last known managers, excluding this node.
    pub fn managers(&self) -> Vec<PeerAddress> {
        self.store
            .managers()
            .into_iter()
            .filter(|(node, _)| *node != self.node)
            .map(|(node, address)| PeerAddress::manager(node, address))
            .collect()
    }

    /// Returns a receiver that is updated each time a leader announces the managers to this node.
    /// It is empty until then.
    pub fn announced_managers(&self) -> watch::Receiver<Vec<PeerAddress>> {
        self.announced_managers_tx.subscribe()
    }

    pub fn address_book(&self) -> &Arc<AddressBook> {
        &self.address_book
    }

    /// Stores the managers for the next start.
    fn store_managers(&self, managers: &[(NodeId, SocketAddr)]) {
        if managers.is_empty() || self.store.managers() == managers {
            return;
        }
        if let Err(error) = self.store.save_managers(managers) {
            warn!(%error, "cannot store the addresses of the managers");
        }
    }

    /// Returns a token that is canceled when the process must restart because the node's role or
    /// address has changed.
    pub fn restart_requested(&self) -> CancellationToken {
        self.restart.clone()
    }

    /// Starts serving other nodes: immediately if this node is in a cluster, otherwise as soon as
    /// it is.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError::Listen`] if the port is not available.
    pub async fn serve(&self, admission: Admission, router: Router) -> Result<(), ClusterError> {
        // The process calls this once.
        let _ = self.service.set((admission, router));
        let _change = self.change_lock.lock().await;
        let listen = {
            let identity = self.identity_tx.borrow();
            identity
                .as_ref()
                .map(|identity| identity.credentials.listen)
        };
        if let Some(listen) = listen {
            self.accept_peers(peer::bind(listen).await?);
        }
        Ok(())
    }

    fn accept_peers(&self, listener: TcpListener) {
        let Some((admission, router)) = self.service.get().cloned() else {
            return;
        };
        let service = PeerService {
            identities: self.identities(),
            admission,
            router,
        };
        tasks::spawn(peer::serve(listener, service, self.restart.clone()));
    }

    /// Makes this standalone host the first manager of a cluster. Its containers keep running.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] on failure, in which case the host remains standalone.
    pub async fn init(
        &self,
        manager: &ManagerHandle,
        request: &InitRequest,
    ) -> Result<Tokens, ClusterError> {
        let _change = self.change_lock.lock().await;
        self.ensure_standalone()?;
        let options =
            AddressOptions::parse(request.listen.as_deref(), request.advertise.as_deref())?;
        let (listen, advertise) = options.resolve(&advertise::candidate_addresses())?;
        let listener = peer::bind(listen).await?;

        let id = identity::new_cluster_id();
        let cluster = Cluster {
            certificate_authority: identity::new_ca(&id, SystemTime::now())?,
            id,
            epoch: 0,
            worker_token: identity::new_secret(),
            manager_token: identity::new_secret(),
            settings: ClusterSettings::default(),
            created: Timestamp::EPOCH,
        };
        let key = identity::new_key()?;
        let identity = self.sign_own_certificate(&cluster, &key, (listen, advertise), (0, 0))?;
        self.store.save(&identity.credentials)?;
        let tokens = tokens(&cluster, vec![advertise])?;
        let command = Command::InitCluster {
            cluster: Box::new(cluster),
            node: self.node.clone(),
            address: advertise,
            public_key: identity.certificate.public_key.clone(),
        };
        if let Err(error) = manager.command(command).await {
            self.store.remove()?;
            return Err(error.into());
        }
        self.identity_tx.send_replace(Some(Arc::new(identity)));
        self.accept_peers(listener);
        info!(cluster = tokens.cluster, %advertise, "cluster created");
        Ok(tokens)
    }

    /// Signs a manager's certificate for this node. Every manager has the CA's key.
    fn sign_own_certificate(
        &self,
        cluster: &Cluster,
        key: &rcgen::KeyPair,
        addresses: (SocketAddr, SocketAddr),
        state_version: (u64, u64),
    ) -> Result<Identity, ClusterError> {
        self.sign_certificate_for(&self.node, cluster, key, addresses, state_version)
    }

    /// Signs a manager's certificate for the node that this node replaces.
    fn sign_certificate_for(
        &self,
        node: &NodeId,
        cluster: &Cluster,
        key: &rcgen::KeyPair,
        (listen, advertise): (SocketAddr, SocketAddr),
        state_version: (u64, u64),
    ) -> Result<Identity, ClusterError> {
        let request = Request::parse(&identity::request(key)?)?;
        let validity = (SystemTime::now(), cluster.settings.certificate_validity());
        let ca = &cluster.certificate_authority;
        let role = Role::Manager;
        let certificate = identity::sign(ca, request, node, role, &cluster.id, validity)?;
        Ok(Identity::new(Credentials {
            certificate,
            private_key: key.serialize_pem(),
            next_key: None,
            trusted_cas: ca.trusted(),
            state_version,
            listen,
            advertise,
            interface: address::interface_of(advertise.ip(), &advertise::host_addresses()),
            joined: self.has_joined(),
        })?)
    }

    /// Joins a cluster with a token. The process restarts afterward.
    ///
    /// # Errors
    ///
    /// Returns [`ClusterError`] on failure, in which case the host remains standalone.
    pub async fn join(
        &self,
        manager: &ManagerHandle,
        request: &JoinRequest,
    ) -> Result<JoinResponse, ClusterError> {
        let _change = self.change_lock.lock().await;
        self.ensure_standalone()?;
        let token: JoinToken = request.token.parse()?;
        let managers = advertise::resolve_managers(&request.managers).await?;
        let options =
            AddressOptions::parse(request.listen.as_deref(), request.advertise.as_deref())?;
        // Validate an explicitly given address now. Otherwise the connection to a manager will
        // reveal the address; until then, a manager's address stands in for its address family, and
        // IPv4 sorts first.
        let family = managers.iter().min().ok_or(ClusterError::NoManagerGiven)?;
        let expected = options.resolve_for_join(family.ip())?;
        ensure_no_workloads(&manager.state())?;
        // A manager connects to this port before it accepts a new manager.
        let listener = peer::bind(options.listen_for(expected.ip())).await?;
        let key = self.store.joining_key()?;
        let node = join::JoiningNode {
            node: &self.node,
            description: &self.description,
            addresses: &options,
            key: &key,
            availability: request.availability,
        };
        let issued = join::request_join(&token, &managers, &node).await?;
        drop(listener);
        let listen = options.listen_for(issued.address.ip());
        let response = self.save_new_identity(issued, &key, listen)?;
        info!(cluster = response.cluster, role = %response.role, "joined cluster: restarting node");
        self.restart.cancel();
        Ok(response)
    }

    /// Stores the identity that the node has after its restart.
    fn save_new_identity(
        &self,
        issued: join::IssuedCertificate,
        key: &rcgen::KeyPair,
        listen: SocketAddr,
    ) -> Result<JoinResponse, ClusterError> {
        let identity = Identity::new(Credentials {
            certificate: issued.certificate,
            private_key: key.serialize_pem(),
            next_key: None,
            trusted_cas: issued.trusted_cas,
            state_version: issued.state_version,
            listen,
            advertise: issued.address,
            interface: address::interface_of(issued.address.ip(), &advertise::host_addresses()),
            joined: true,
        })?;
        if *identity.node() != self.node {
            return Err(ClusterError::WrongCertificate);
        }
        Transition::Joined.schedule(&self.config.data_root)?;
        self.store.save_managers(&issued.managers)?;
        self.store.save(&identity.credentials)?;
        Ok(JoinResponse {
            cluster: identity.certificate.cluster.clone(),
            node: self.node.clone(),
            role: identity.role(),
            renamed_to: (issued.name).filter(|name| *name != self.description.hostname),
        })
    }

    fn ensure_standalone(&self) -> Result<(), ClusterError> {
        if host_network::is_rootless() {
            return Err(ClusterError::Rootless);
        }
        match self.identity_tx.borrow().as_ref() {
            Some(identity) => Err(ClusterError::AlreadyMember {
                cluster: identity.certificate.cluster.clone(),
            }),
            None => Ok(()),
        }
    }
}

/// Returns a cluster's join tokens and its managers' addresses.
///
/// # Errors
///
/// Returns [`ClusterError::Identity`] if the CA's certificate cannot be read.
pub fn tokens(cluster: &Cluster, addresses: Vec<SocketAddr>) -> Result<Tokens, ClusterError> {
    let ca = &cluster.certificate_authority.certificate;
    let token = |role| JoinToken::new(ca, cluster.token(role).clone());
    Ok(Tokens {
        cluster: cluster.id.clone(),
        worker: token(Role::Worker)?.to_string(),
        manager: token(Role::Manager)?.to_string(),
        addresses,
    })
}

/// Checks that the state has no stacks, containers or plugins, because a joining node loses its own state.
fn ensure_no_workloads(state: &State) -> Result<(), ClusterError> {
    let stacks: Vec<String> = state.stacks.keys().cloned().collect();
    let containers = state
        .services
        .values()
        .filter(|service| service.is_standalone())
        .count();
    if stacks.is_empty() && containers == 0 {
        if let Some(name) = state.sources.keys().next().cloned() {
            return Err(ClusterError::HasSource { name });
        }
        if let Some(row) = state.variables.values().find(|it| !it.values.is_empty()) {
            let stack = row.stack.clone();
            return Err(ClusterError::HasVariables { stack });
        }
        let plugin = state.plugins.keys().next().cloned();
        return plugin.map_or(Ok(()), |name| Err(ClusterError::HasPlugin { name }));
    }
    Err(ClusterError::HasWorkloads { stacks, containers })
}

/// Returns the managers that a node contacts first: the stored managers plus the ones in a
/// manager's state. Either list may be newer, since a state is only as recent as the last entry
/// known to be committed.
pub fn known_managers(membership: &Membership, manager: &ManagerHandle) -> Vec<PeerAddress> {
    let mut managers: Vec<PeerAddress> = join::managers(&manager.state())
        .into_iter()
        .map(|(node, address)| PeerAddress::manager(node, address))
        .chain(membership.managers())
        .filter(|manager| manager.node != membership.node)
        .collect();
    managers.sort();
    managers.dedup();
    managers
}

/// Registers a manager that has started, as soon as there is a leader.
pub async fn register_manager(membership: Arc<Membership>, manager: ManagerHandle) {
    loop {
        let register = Command::RegisterNode {
            node: membership.node.clone(),
            description: membership.description(),
        };
        match manager.command(register).await {
            Ok(_) => break,
            Err(CommandError::UnknownNode { .. }) => {
                error!("this node was removed from its cluster");
                return;
            }
            Err(_) => tokio::time::sleep(REGISTER_RETRY_INTERVAL).await,
        }
    }
    // The state has everything that was committed before the registration.
    if !membership.has_joined() && manager.state().cluster.is_none() {
        warn!("`cluster init` was interrupted: this host becomes standalone again");
        let root = &membership.config.data_root;
        if Transition::Standalone.schedule(root).is_ok() {
            membership.restart.cancel();
        }
    }
}
