//! Distributes images among the cluster's nodes, so that a cluster needs no registry.
//!
//! ```text
//! image id ──► [`locate`]: a manager lists the nodes that may have it:
//!                 │        nodes whose containers run it, then managers, then all others
//!                 ▼
//!              [`peer_pull`] asks a few of them for their manifest ──► pulls each layer from a different node
//!                                                                          │
//! a node that has the image ◄── [`serve`] checks that this node may pull it ◄──┘
//! ```
//!
//! There is no index of image locations. The replicated state records which image each container
//! runs, so a node that has pulled an image soon serves it too. A wrong hint costs one request.
//! Each blob is verified against its digest, whichever node sent it.
//!
//! A *name* is resolved by the managers first, then by its registry, and by workers only if neither
//! knows it. The user is warned in that case, because a worker could inject its own program into
//! every service. A *digest* is accepted only with the manifests that prove it.
//!
//! A worker may pull only the images of its own tasks, of tasks that are about to be placed on it, and the
//! copies in its assignment. A manager, or a worker that is trusted with [`builds`], may pull any image.
//! A node serves a few blobs at a time and responds "busy" to other nodes, which then pull from the nodes that
//! were served first. Nodes that want the same layer at the same time [`relay`] it to each other.
//!
//! A node can act as a [`registry`] for other engines. Images that they push reach the other nodes
//! in the same way.
//!
//! This crate never stores an image itself: blobs go through the image store, which verifies them.
//!
//! # Example
//!
//! This example checks image names against a node's image policy, which allows only one registry.
//!
//! ```
//! use wharfie_compose::settings::{ImageRule, ImageTrust};
//! use wharfie_distribution::image_policy::ImagePolicy;
//!
//! let rule = |images: &str, allow| ImageRule { images: images.into(), allow, keys: Vec::new() };
//! let policy = ImagePolicy {
//!     rules: vec![rule("example.org", ImageTrust::Always), rule("*", ImageTrust::Never)],
//!     registry_hosts: wharfie_image::RegistryHosts::of_system([]),
//!     signatures: "/var/lib/wharfie/image-signatures".into(),
//! };
//!
//! assert!(policy.check_name(&"example.org/shop/web:1".parse()?).is_ok());
//! assert!(policy.check_name(&"nginx".parse()?).is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod builds;
pub mod follow;
pub mod image_policy;
mod locate;
mod peer_pull;
pub mod puller;
pub mod registry;
mod relay;
mod serve;
mod unused;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use hyper::body::Incoming;
use hyper::{Request, Response};
use parking_lot::Mutex;
use scheduler::state::State;
use thiserror::Error;
use tokio::sync::{Semaphore, watch};
use wharfie_cluster::Membership;
use wharfie_cluster::peer::{Caller, Handler, RequiredRole, Router};
use wharfie_image::{Digest, Image, ImageError, Images, Platform, Reference};
use wharfie_model::image::{BuildRecord, ImagePin, ResolvedImage, registry_of};
use wharfie_sys::body::Body;
use wharfie_sys::time_format::unix_seconds;

pub use self::builds::Lookup;
use self::locate::PullGrant;
pub use self::unused::UnusedImage;

/// Maximum number of blobs that this node sends concurrently, across all nodes. More would slow
/// each transfer down.
const MAX_CONCURRENT_UPLOADS: usize = 4;

/// Access to other nodes' images, and serving of this node's images to them.
pub struct PeerImages {
    membership: Arc<Membership>,
    images: Arc<Images>,
    /// The replicated state, on a manager.
    states: OnceLock<watch::Receiver<Arc<State>>>,
    uploads: Arc<Semaphore>,
    chains: Mutex<relay::Chains>,
    /// The name of the cluster's own registry.
    registry: Option<String>,
    /// The pulls that a manager has allowed, and when.
    grants: Mutex<BTreeMap<PullGrant, Instant>>,
}

/// An error while pulling an image from another node.
#[derive(Debug, Error)]
pub enum PeerImageError {
    #[error("cannot find the nodes that have {image}, because no manager responded: {reason}")]
    NoManager { image: String, reason: String },
    #[error("cannot tell which images the cluster needs, because no manager responded: {reason}")]
    UnknownNeeds { reason: String },
    /// A node may have another image under the same name.
    #[error("no node has {image} with the deployed ID {id}")]
    NotFound { image: String, id: String },
    #[error("the image of {image} for {platform} can only come from its registry")]
    OnlyInRegistry { image: String, platform: Platform },
    /// Some nodes have the image, and all of them failed to send it.
    #[error("cannot pull {image} from another node: {reason}")]
    Failed { image: String, reason: String },
    #[error(transparent)]
    Image(#[from] ImageError),
}

/// The image that a name resolves to on one node.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LocalImage {
    pub pin: ImagePin,
    /// The time of the last pull, load or tag on that node: seconds since the Unix epoch.
    pub updated: u64,
    /// The time at which it was pushed to that node's registry.
    #[serde(default)]
    pub pushed: Option<u64>,
    /// Whether that node has pulled it for a container, so that `updated` is only the time of its arrival.
    #[serde(default)]
    pub is_cached: bool,
    /// Exposed ports, such as `80/tcp`.
    #[serde(default)]
    pub exposed_ports: BTreeSet<String>,
    /// A digest of the layers and the settings. Unlike the ID, it is the same for two imports of one archive.
    #[serde(default)]
    pub content: String,
    #[serde(default)]
    pub build: Option<BuildRecord>,
}

impl LocalImage {
    /// Returns whether this is a deployment's copy of an image that no registry has.
    pub fn is_deployed_copy(&self) -> bool {
        self.is_cached && self.pin.digest.is_none()
    }

    /// Returns whether its name has been deployed with another image since this one got it.
    fn is_superseded_by(&self, deployed: &ResolvedImage) -> bool {
        !deployed.pin.is_same(&self.pin) && self.updated < unix_seconds(deployed.since)
    }

    fn is_later_than(&self, other: &Self) -> bool {
        self.updated > other.updated && self.content != other.content
    }
}

impl PeerImages {
    /// Creates the service. `registry` is the name of the cluster's own registry, if this node
    /// knows one.
    pub fn new(
        membership: Arc<Membership>,
        images: Arc<Images>,
        registry: Option<String>,
    ) -> Arc<Self> {
        Arc::new(Self {
            registry,
            membership,
            images,
            states: OnceLock::new(),
            uploads: Arc::new(Semaphore::new(MAX_CONCURRENT_UPLOADS)),
            grants: Mutex::default(),
            chains: Mutex::default(),
        })
    }

    /// Adds the routes of every node: blobs for other nodes, and image names resolved for managers.
    pub fn blob_routes(self: &Arc<Self>, router: Router) -> Router {
        router
            .route(
                serve::BLOBS_PATH,
                RequiredRole::Member,
                handler(self, serve::serve_blob),
            )
            .route(
                locate::RESOLVE_PATH,
                RequiredRole::Manager,
                handler(self, locate::serve_name),
            )
            .route(
                builds::OWN_PATH,
                RequiredRole::Manager,
                handler(self, builds::serve_own),
            )
            .route(
                registry::managers::PATH,
                RequiredRole::Manager,
                handler(self, registry::managers::serve),
            )
    }

    /// Adds the routes of a manager: the nodes that may have an image, and permissions to pull.
    pub fn manager_routes(
        self: &Arc<Self>,
        router: Router,
        states: watch::Receiver<Arc<State>>,
    ) -> Router {
        // Fails only on a second call, and a process has one manager.
        let _ = self.states.set(states);
        router
            .route(
                locate::PROVIDERS_PATH,
                RequiredRole::Member,
                handler(self, locate::serve_providers),
            )
            .route(
                locate::ACCESS_PATH,
                RequiredRole::Member,
                handler(self, locate::serve_access),
            )
            .route(
                builds::BUILT_PATH,
                RequiredRole::Member,
                handler(self, builds::serve_built),
            )
            .route(
                unused::PATH,
                RequiredRole::Member,
                handler(self, unused::serve),
            )
    }

    /// Returns whether there may be other nodes to pull from.
    pub fn is_in_cluster(&self) -> bool {
        self.membership.role().is_some()
    }

    /// Returns whether a name belongs to the cluster's own registry, whose images no other registry
    /// has.
    pub fn hosts(&self, name: &str) -> bool {
        self.registry.as_deref() == Some(registry_of(name))
    }

    /// Resolves a name to an image of this node.
    pub fn resolve_locally(&self, name: &str) -> Option<LocalImage> {
        Some(self.describe(&*self.images.resolve(name).ok()?, name))
    }

    /// Returns the latest image that this node has for a name. It may be a second copy that could not take
    /// the name from a user's image.
    fn latest_here(&self, name: &str) -> Option<LocalImage> {
        let named = self.resolve_locally(name);
        if named.as_ref().is_some_and(|it| it.pin.digest.is_some()) {
            return named;
        }
        let copy = (name.parse().ok()).and_then(|name| self.images.second_copy_named(&name));
        let all = copy
            .map(|it| self.describe(&it, name))
            .into_iter()
            .chain(named);
        all.max_by_key(|it| it.updated)
    }

    fn describe(&self, image: &Image, name: &str) -> LocalImage {
        let content = format!("{:?}", (&image.config.diff_ids, &image.config.defaults));
        LocalImage {
            content: Digest::of(content.as_bytes()).to_string(),
            pin: pin_of(&self.images, image, name),
            updated: image.updated,
            build: self.images.build_record(&image.id),
            pushed: self.images.pushed_at(name),
            is_cached: self.images.is_cached(&image.id)
                && !self.images.second_copies().contains_key(&image.id),
            exposed_ports: image.config.defaults.exposed_ports.clone(),
        }
    }
}

/// Wraps a function that needs the images as a handler.
fn handler<F, Responding>(peer_images: &Arc<PeerImages>, respond: F) -> Handler
where
    F: Fn(Arc<PeerImages>, Caller, Request<Incoming>) -> Responding + Send + Sync + 'static,
    Responding: Future<Output = Response<Body>> + Send + 'static,
{
    let peer_images = peer_images.clone();
    Arc::new(move |caller, request| Box::pin(respond(peer_images.clone(), caller, request)))
}

/// Pins a name to an image. The digest is the one that the registry of that name has for the image.
pub fn pin_of(images: &Images, image: &Image, text: &str) -> ImagePin {
    let name: Option<Reference> = text.parse().ok();
    let wanted = name.as_ref().and_then(Reference::digest);
    let by_digest = (image.digests.iter())
        .filter(|known| name.as_ref().is_some_and(|name| known.is_beside(name)))
        .find(|known| wanted.is_none_or(|wanted| Some(wanted) == known.digest()));
    ImagePin {
        id: image.id.to_string(),
        digest: by_digest
            .and_then(Reference::digest)
            .map(ToString::to_string),
        variants: images.variants(image, text, by_digest),
        volumes: image.config.defaults.volumes.clone(),
        inputs: images.build_record(&image.id).and_then(|it| it.inputs),
        stored_as: None,
    }
}
