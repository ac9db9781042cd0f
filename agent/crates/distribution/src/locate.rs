//! Finds the nodes that may have an image, decides which nodes may pull it, and resolves image names
//! on other nodes.
//!
//! A manager answers the first two from the replicated state; a worker asks a manager. A new manager
//! also asks another one for the nodes, until it has received the log.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::ready;
use futures::{StreamExt as _, stream};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use parking_lot::MutexGuard;
use rand::seq::SliceRandom as _;
use scheduler::assignment::spec_of;
use scheduler::state::State;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use wharfie_cluster::peer;
use wharfie_cluster::peer::{Caller, CallerRole, PeerAddress};
use wharfie_image::{DigestProof, ImageId, Reference};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeStatus, Role};
use wharfie_sys::body::Body;

use super::{LocalImage, PeerImageError, PeerImages};

pub(super) const PROVIDERS_PATH: &str = "/peer/images/providers";
pub(super) const ACCESS_PATH: &str = "/peer/images/access";
pub(super) const RESOLVE_PATH: &str = "/peer/images/resolve";

/// Maximum number of providers. In a large cluster, either the first nodes in the list have the
/// image or none does.
const MAX_PROVIDERS: usize = 64;
/// How long to wait for a lagging manager to learn about a task. Replication takes less than this.
const REPLICATION_LAG_TIMEOUT: Duration = Duration::from_secs(2);
const GRANT_TTL: Duration = Duration::from_secs(60);
/// Timeout for resolving a name. Slower nodes are skipped.
pub(super) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONCURRENT_RESOLVES: usize = 64;

#[derive(Serialize, Deserialize)]
struct ProvidersRequest {
    /// The image's id.
    image: String,
}

/// A permission for a node to pull an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct PullGrant {
    node: NodeId,
    image: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ResolveRequest {
    pub(super) name: String,
}

/// The image that another node has for a name.
#[derive(Serialize, Deserialize)]
struct ResolveResponse {
    #[serde(flatten)]
    image: LocalImage,
    #[serde(default)]
    proof: DigestProof,
}

impl ResolveResponse {
    /// Returns the image with any unproven digest removed, or `None` if `name` is the digest or ID
    /// of a different image.
    fn verify(self, name: &str) -> Option<LocalImage> {
        let Self { mut image, proof } = self;
        let (reference, id): (Reference, ImageId) =
            (name.parse().ok()?, image.pin.id.parse().ok()?);
        if reference.looks_like_id() && !image.pin.id.starts_with(name) {
            return None;
        }
        // The proof covers one platform. If the name demands exact content, the others come from the registry.
        if reference.looks_like_id() || reference.digest().is_some() {
            let own = Some(image.pin.id.clone());
            let others = image.pin.variants.values_mut().filter(|id| **id != own);
            others.for_each(|id| *id = None);
        }
        let claimed = (image.pin.digest.take()).and_then(|digest| digest.parse().ok());
        let digest = reference.digest().copied().or(claimed);
        let proven = digest.filter(|digest| proof.proves(digest, &id));
        image.pin.digest = proven.map(|digest| digest.to_string());
        (proven.is_some() || reference.digest().is_none()).then_some(image)
    }
}

/// Nodes that may have an image, the most likely first.
type Providers = Vec<(NodeId, SocketAddr)>;

/// Lists the nodes whose containers run the image, then managers, which users push images to, then
/// all others. Each group is shuffled, to spread the load.
///
/// Returns `None` if the state lacks the requester. A new manager can get tasks and requests before
/// it has received the log, and must not conclude that no node has the image.
fn providers(state: &State, image: &str, requester: &NodeId) -> Option<Providers> {
    state.nodes.get(requester)?;
    let nodes_running_it: BTreeSet<&NodeId> = (state.tasks.values())
        .filter(|task| task.status.image_id.as_deref() == Some(image))
        .filter_map(|task| task.node.as_ref())
        .collect();
    let (mut running, mut managers, mut workers) = (Vec::new(), Vec::new(), Vec::new());
    for node in state.nodes.values() {
        if node.id == *requester || node.status != NodeStatus::Ready {
            continue;
        }
        let group = if nodes_running_it.contains(&node.id) {
            &mut running
        } else if node.role == Role::Manager {
            &mut managers
        } else {
            &mut workers
        };
        group.extend(node.address.map(|address| (node.id.clone(), address)));
    }
    let mut groups = [running, managers, workers];
    let mut rng = rand::rng();
    groups.iter_mut().for_each(|group| group.shuffle(&mut rng));
    let mut providers = groups.concat();
    providers.truncate(MAX_PROVIDERS);
    Some(providers)
}

/// Returns whether a node may pull the image: it is a builder, or a worker with a task that needs
/// the image, or a worker that keeps a copy of it.
fn may_pull(state: &State, node: &NodeId, image: &str) -> bool {
    if (state.nodes.get(node)).is_some_and(|node| node.is_builder()) {
        return true;
    }
    state
        .node_tasks(node)
        .filter(|task| !task.status.state.is_terminal())
        .filter_map(|task| spec_of(state, task))
        .any(|spec| {
            spec.container
                .pins()
                .any(|pin| pin.ids().any(|id| id == image))
        })
        || scheduler::images::assigned(state)
            .get(node)
            .is_some_and(|images| images.copies.iter().any(|copy| copy.id == image))
}

impl PeerImages {
    /// Returns the nodes that may have an image, according to this manager or another one.
    pub(super) async fn providers(&self, image: &str) -> Result<Vec<PeerAddress>, PeerImageError> {
        let known = (self.states.get())
            .and_then(|states| providers(&states.borrow(), image, self.membership.node()));
        let providers = match known {
            Some(providers) => providers,
            None => {
                let request = ProvidersRequest {
                    image: image.to_owned(),
                };
                let response = self.ask_managers(PROVIDERS_PATH, &request).await;
                response.map_err(|reason| PeerImageError::NoManager {
                    image: image.to_owned(),
                    reason,
                })?
            }
        };
        Ok(providers
            .into_iter()
            .map(|(node, address)| PeerAddress::member(node, address))
            .collect())
    }

    /// Returns whether a node may pull an image from this node. While no manager responds, only
    /// managers may.
    pub(super) async fn allows(&self, caller: &Caller, image: &str) -> bool {
        if caller.role == CallerRole::Manager {
            return true;
        }
        let grant = PullGrant {
            node: caller.node.clone(),
            image: image.to_owned(),
        };
        if self.has_grant(&grant) {
            return true;
        }
        if let Some(states) = self.states.get() {
            return may_pull_soon(states.clone(), &caller.node, image).await;
        }
        let response = self.ask_managers(ACCESS_PATH, &grant).await;
        let is_allowed = response.unwrap_or(false);
        if is_allowed {
            self.grants().insert(grant, Instant::now());
        }
        is_allowed
    }

    /// Lets a node pull an image from this one for a minute, on a manager's word that it is about to need it.
    pub fn grant(&self, node: NodeId, image: String) {
        self.grants()
            .insert(PullGrant { node, image }, Instant::now());
    }

    fn has_grant(&self, grant: &PullGrant) -> bool {
        let mut grants = self.grants();
        grants.retain(|_, granted_at| granted_at.elapsed() < GRANT_TTL);
        grants.contains_key(grant)
    }

    fn grants(&self) -> MutexGuard<'_, BTreeMap<PullGrant, Instant>> {
        self.grants.lock()
    }

    /// Resolves a name on the other managers. If they have different images, the latest takes
    /// precedence.
    pub async fn resolve_on_managers(&self, name: &str) -> Option<LocalImage> {
        Some(latest(self.resolve_on(self.other_managers(), name).await)?.0)
    }

    pub(super) fn other_managers(&self) -> Vec<PeerAddress> {
        let own = self.membership.node();
        match self.states.get().map(|states| states.borrow()) {
            // A new manager's state is empty until it has received the log.
            Some(state) if state.nodes.contains_key(own) => self.other_nodes(&state, Role::Manager),
            _ => self.membership.managers(),
        }
    }

    /// Returns the image most recently pushed to the cluster's own registry under a name, if it was
    /// pushed after `since` (seconds since the Unix epoch).
    pub async fn pushed_since(&self, name: &str, since: u64) -> Option<LocalImage> {
        if !self.hosts(name) {
            return None;
        }
        let newest = self.newest(name).await;
        newest.filter(|image| image.pushed.is_some_and(|pushed| pushed >= since))
    }

    /// Returns the image that a name in the cluster's own registry resolves to.
    pub(super) async fn newest(&self, name: &str) -> Option<LocalImage> {
        let others = self.resolve_on_managers(name).await;
        let all = others.into_iter().chain(self.resolve_locally(name));
        all.max_by_key(|image| (image.pushed, image.updated))
    }

    /// Resolves a name on the workers, and returns the worker that has the image, too.
    pub async fn resolve_on_workers(&self, name: &str) -> Option<(LocalImage, NodeId)> {
        let states = self.states.get()?;
        let workers = self.other_nodes(&states.borrow(), Role::Worker);
        latest(self.resolve_on(workers, name).await)
    }

    async fn resolve_on(&self, nodes: Vec<PeerAddress>, name: &str) -> Vec<(LocalImage, NodeId)> {
        let answers = self
            .ask_for_name(nodes, name, RESOLVE_TIMEOUT)
            .await
            .into_iter();
        answers
            .filter_map(|(node, image)| Some((image?, node)))
            .collect()
    }

    /// Returns what each node that answers within `limit` has under a name.
    pub(super) async fn ask_for_name(
        &self,
        nodes: Vec<PeerAddress>,
        name: &str,
        limit: Duration,
    ) -> BTreeMap<NodeId, Option<LocalImage>> {
        let request = &ResolveRequest {
            name: name.to_owned(),
        };
        let peers = self.membership.peers();
        let resolve = async |node: PeerAddress| {
            let response = peers.call::<Option<ResolveResponse>>(&node, RESOLVE_PATH, request);
            let image = response.await.ok()?.and_then(|it| it.verify(name));
            Some((node.node, image))
        };
        let answers = stream::iter(nodes)
            .map(resolve)
            .buffer_unordered(MAX_CONCURRENT_RESOLVES)
            .take_until(sleep(limit))
            .filter_map(ready);
        answers.collect().await
    }

    /// Returns the ready nodes with this role, excluding this node.
    fn other_nodes(&self, state: &State, role: Role) -> Vec<PeerAddress> {
        let own = self.membership.node();
        (state.nodes.values())
            .filter(|node| node.role == role && node.id != *own)
            .filter_map(|node| address_of(node))
            .collect()
    }

    /// Returns the response of the first manager that responds, or the error from the last one
    /// tried.
    pub(super) async fn ask_managers<T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
    ) -> Result<T, String> {
        let mut managers = self.membership.managers();
        managers.shuffle(&mut rand::rng());
        let mut reason = "this node knows no manager".to_owned();
        for manager in &managers {
            match self.membership.peers().call(manager, path, request).await {
                Ok(response) => return Ok(response),
                Err(error) => reason = error.to_string(),
            }
        }
        Err(reason)
    }
}

/// Returns a node's address, unless it is down.
pub(super) fn address_of(node: &Node) -> Option<PeerAddress> {
    let address = node.address.filter(|_| node.status == NodeStatus::Ready)?;
    Some(match node.role {
        Role::Manager => PeerAddress::manager(node.id.clone(), address),
        Role::Worker => PeerAddress::member(node.id.clone(), address),
    })
}

/// Returns the most recently pushed image or, failing that, the most recently updated one. Every
/// caller breaks ties within the same second in the same way.
pub(super) fn latest(images: Vec<(LocalImage, NodeId)>) -> Option<(LocalImage, NodeId)> {
    images.into_iter().max_by(|(a, node_a), (b, node_b)| {
        let (time_a, time_b) = ((a.pushed, a.updated), (b.pushed, b.updated));
        (time_a, node_b).cmp(&(time_b, node_a))
    })
}

/// Waits a moment for a task that this manager does not know yet.
async fn may_pull_soon(
    mut states: watch::Receiver<Arc<State>>,
    node: &NodeId,
    image: &str,
) -> bool {
    let allowed = states.wait_for(|state| may_pull(state, node, image));
    matches!(timeout(REPLICATION_LAG_TIMEOUT, allowed).await, Ok(Ok(_)))
}

pub(super) async fn serve_providers(
    peer_images: Arc<PeerImages>,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    let Some(states) = peer_images.states.get() else {
        return not_a_manager();
    };
    match peer::read_json::<ProvidersRequest>(request.into_body()).await {
        Ok(request) => {
            let state = states.borrow().clone();
            match providers(&state, &request.image, &caller.node) {
                Some(providers) => peer::answer(&providers),
                None => peer::refuse(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "this manager has not caught up yet",
                ),
            }
        }
        Err(error) => error.refusal(),
    }
}

pub(super) async fn serve_access(
    peer_images: Arc<PeerImages>,
    _caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    let Some(states) = peer_images.states.get() else {
        return not_a_manager();
    };
    match peer::read_json::<PullGrant>(request.into_body()).await {
        Ok(grant) => peer::answer(
            &(peer_images.has_grant(&grant)
                || may_pull_soon(states.clone(), &grant.node, &grant.image).await),
        ),
        Err(error) => error.refusal(),
    }
}

pub(super) async fn serve_name(
    peer_images: Arc<PeerImages>,
    _caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    match peer::read_json::<ResolveRequest>(request.into_body()).await {
        Ok(request) => peer::answer(&resolve_with_proof(&peer_images, &request.name).await),
        Err(error) => error.refusal(),
    }
}

async fn resolve_with_proof(peer_images: &PeerImages, name: &str) -> Option<ResolveResponse> {
    let image = peer_images.latest_here(name)?;
    let id: ImageId = image.pin.id.parse().ok()?;
    let proof = peer_images.images.digest_proof(&id).await;
    Some(ResolveResponse { image, proof })
}

pub(super) fn not_a_manager() -> Response<Body> {
    peer::refuse(StatusCode::NOT_FOUND, "this node is not a manager")
}

#[cfg(test)]
mod tests;
