//! Pulls an image from the nodes that have it.
//!
//! ```text
//! providers ─► manifests (of a few nodes at a time, until enough have the image) ─► pull ──► here
//!     ▲                                                                              │
//!     └──────────────────── all busy, or all have failed ◄───────────────────────────┘
//! ```

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, FutureExt as _};
use hyper::body::Incoming;
use hyper::header::{HeaderValue, RANGE};
use hyper::{Request, Response, StatusCode};
use tokio::time::Instant;
use wharfie_cluster::peer::{PeerAddress, Peers};
use wharfie_image::{
    BlobError, BlobStream, DeltaRequest, Digest, Image, ImageError, ImageId, ImageProviders,
    PeerManifest, PeerPullError, PeerSources, Platform, Progress, Reference, RemoteImage,
};
use wharfie_model::id::NodeId;
use wharfie_model::image::ImagePin;
use wharfie_sys::body::{Body, collect};

use super::{PeerImageError, PeerImages, serve};

/// Number of nodes asked for their manifest concurrently.
const MAX_CONCURRENT_REQUESTS: usize = 8;
/// No more nodes are asked once this many have the image.
const MAX_SOURCES: usize = 4;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Total number of attempts. After all sources have failed, the next attempt looks for others.
const MAX_ATTEMPTS: u32 = 3;
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// The longest wait for nodes that are busy with uploads to others.
const BUSY_TIMEOUT: Duration = Duration::from_secs(600);

/// The nodes that have one image, each with its manifest.
#[derive(Default)]
struct Sources {
    nodes: Vec<PeerAddress>,
    manifests: Vec<PeerManifest>,
    /// The error from a node that did not send its manifest.
    error: Option<String>,
}

/// Reads the blobs of one image from the nodes that have it.
struct BlobClient {
    peers: Peers,
    image: ImageId,
    /// All nodes that might relay a delta.
    relays: Vec<PeerAddress>,
    nodes: Vec<PeerAddress>,
}

impl PeerImages {
    /// Pulls an image from the nodes that have it, and tags it with the name that it was deployed by.
    /// Only an image from a registry takes that name from a user's own image, or from its second copy.
    ///
    /// # Errors
    ///
    /// Returns [`PeerImageError`] when no node has it or could send it; a retry may succeed.
    pub async fn pull(
        &self,
        pin: &ImagePin,
        name: &Reference,
        platform: &Platform,
        progress: &Progress,
    ) -> Result<Arc<Image>, PeerImageError> {
        let (text, platform) =
            &variant(pin, platform).ok_or_else(|| PeerImageError::OnlyInRegistry {
                image: name.to_string(),
                platform: platform.clone(),
            })?;
        let not_found = || PeerImageError::NotFound {
            image: name.to_string(),
            id: (*text).to_owned(),
        };
        let id: ImageId = text.parse().map_err(|_| not_found())?;
        let busy_deadline = Instant::now() + BUSY_TIMEOUT;
        let is_new = !self.images.contains(&id);
        let (mut attempt, mut last_error) = (1, None);
        loop {
            let providers = self.providers(text).await?;
            let sources = self.find_sources(providers.clone(), &id).await;
            if sources.nodes.is_empty() {
                return Err(match sources.error.or(last_error) {
                    None => not_found(),
                    Some(reason) => failed(name, reason),
                });
            }
            let client = BlobClient {
                peers: self.membership.peers().clone(),
                image: id,
                relays: providers,
                nodes: sources.nodes,
            };
            let sources = PeerSources {
                manifests: &sources.manifests,
                providers: &client,
            };
            let mut names = names(name, pin);
            names.retain(|name| pin.digest.is_some() || !self.is_name_reserved(name));
            let pulled = self
                .images
                .pull_from_peers(&id, names, platform, sources, progress);
            match pulled.await {
                Ok(image) if is_new => {
                    return Ok(self.images.mark_cached(id).await.map(|()| image)?);
                }
                Ok(image) => return Ok(image),
                Err(ImageError::PeerPull(PeerPullError::Busy))
                    if Instant::now() < busy_deadline => {}
                Err(ImageError::PeerPull(error)) if attempt == MAX_ATTEMPTS => {
                    return Err(failed(name, error.to_string()));
                }
                Err(ImageError::PeerPull(error)) => {
                    tracing::debug!(image = %name, %error, "cannot pull from these nodes, looking for others");
                    (attempt, last_error) = (attempt + 1, Some(error.to_string()));
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn is_name_reserved(&self, name: &Reference) -> bool {
        self.images.resolve(&name.canonical()).is_ok_and(|it| {
            !self.images.is_cached(&it.id) || self.images.second_copies().contains_key(&it.id)
        })
    }

    /// Returns the image and digest that a name in the cluster's own registry resolves to.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError::NoSuchImage`] if the image was not pushed to a manager.
    pub(crate) async fn resolve_hosted(&self, name: &Reference) -> Result<RemoteImage, ImageError> {
        let newest = self.newest(&name.canonical()).await;
        let remote = newest.and_then(|image| {
            Some(RemoteImage {
                id: image.pin.id.parse().ok()?,
                digest: image.pin.digest?.parse().ok()?,
                document: None,
                exposed_ports: image.exposed_ports,
                volumes: image.pin.volumes,
                // Nodes inspect the image itself.
                platforms: Vec::new(),
                variants: image.pin.variants,
                layers: Vec::new(),
            })
        });
        remote.ok_or_else(|| ImageError::NoSuchImage {
            reference: name.to_string(),
        })
    }

    /// Pulls the image that a name in the cluster's own registry resolves to. Nodes need no
    /// credentials for this.
    ///
    /// # Errors
    ///
    /// Returns [`ImageError::NoSuchImage`] if the image was not pushed to a manager.
    pub async fn pull_hosted(
        &self,
        name: &Reference,
        platform: &Platform,
        progress: &Progress,
    ) -> Result<Arc<Image>, ImageError> {
        let text = name.canonical();
        let unknown = || ImageError::NoSuchImage {
            reference: name.to_string(),
        };
        let newest = self.newest(&text).await.ok_or_else(unknown)?;
        let id = (newest.pin.id_for(&platform.architecture)).unwrap_or(&newest.pin.id);
        if let Ok(image) = self.images.resolve(&text)
            && image.id.to_string() == id
        {
            let status = format!("Status: Image is up to date for {name}");
            progress.status(None, status);
            return Ok(image);
        }
        let pulled = self.pull(&newest.pin, name, platform, progress).await;
        let image = pulled.map_err(|error| match error {
            PeerImageError::Image(error) => error,
            error => ImageError::PullFailed {
                peer_error: error.to_string(),
                source: Box::new(unknown()),
            },
        })?;
        let status = format!("Status: Downloaded newer image for {name}");
        progress.status(None, status);
        // An image that was here already keeps the names that it has.
        match name.resolved_tag() {
            Some(_) if !image.tags.contains(name) => self.images.tag(id, name).await,
            _ => Ok(image),
        }
    }

    /// Returns a few of the ready nodes that have an image, including this one.
    ///
    /// # Errors
    ///
    /// Returns [`PeerImageError::NoManager`] if the nodes cannot be listed.
    pub async fn holders(&self, id: &ImageId) -> Result<Vec<NodeId>, PeerImageError> {
        let others = self
            .find_sources(self.providers(&id.to_string()).await?, id)
            .await
            .nodes;
        let own = self
            .images
            .contains(id)
            .then(|| self.membership.node().clone());
        Ok(others.into_iter().map(|it| it.node).chain(own).collect())
    }

    /// Asks the providers for their manifests, the most likely first, until enough have the image.
    async fn find_sources(&self, providers: Vec<PeerAddress>, id: &ImageId) -> Sources {
        let requests = providers.into_iter().map(async |node| {
            let manifest = fetch_manifest(self.membership.peers(), &node, id).await;
            (node, manifest)
        });
        let responses = futures::stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS);
        let mut responses = Box::pin(responses);
        let mut sources = Sources::default();
        while sources.nodes.len() < MAX_SOURCES
            && let Some((node, response)) = responses.next().await
        {
            match response {
                Ok(Some(manifest)) => {
                    sources.nodes.push(node);
                    sources.manifests.push(manifest);
                }
                Ok(None) => {}
                Err(reason) => {
                    tracing::debug!(node = %node.node, reason, "cannot request an image from a node");
                    sources.error = Some(reason);
                }
            }
        }
        sources
    }
}

fn failed(name: &Reference, reason: String) -> PeerImageError {
    PeerImageError::Failed {
        image: name.to_string(),
        reason,
    }
}

/// Returns the ID of the pinned image for a platform, and the platform that this image must suit. Returns `None` if
/// only the registry knows the ID.
fn variant<'a>(pin: &'a ImagePin, wanted: &Platform) -> Option<(&'a str, Platform)> {
    let Some((platform, id)) = pin.variant_for(&wanted.architecture) else {
        return Some((&pin.id, wanted.clone()));
    };
    // A 64-bit node may get a 32-bit image.
    let older =
        (platform.parse::<Platform>().ok()).filter(|it| it.architecture != wanted.architecture);
    Some((id?, older.unwrap_or_else(|| wanted.clone())))
}

/// Returns the name that the image was deployed with, and its registry digest.
fn names(name: &Reference, pin: &ImagePin) -> Vec<Reference> {
    if name.looks_like_id() {
        return Vec::new();
    }
    let tag = name.resolved_tag().and_then(|tag| name.with_tag(tag).ok());
    let digest = (pin.digest.as_deref())
        .and_then(|digest| digest.parse().ok())
        .map(|digest| name.with_digest(digest));
    tag.into_iter().chain(digest).collect()
}

/// Asks a node for the manifest of an image; `None` if the node does not have the image.
async fn fetch_manifest(
    peers: &Peers,
    node: &PeerAddress,
    id: &ImageId,
) -> Result<Option<PeerManifest>, String> {
    let request = get(format!("{}{}", serve::BLOBS_PATH, id.hex()));
    let exchange = async {
        let response = peers
            .request_within(node, request, RESPONSE_TIMEOUT)
            .await
            .map_err(|error| error.to_string())?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Ok(None),
            status => return Err(format!("{} answered {status}", node.address)),
        }
        let body = collect(response.into_body(), PeerManifest::MAX_BYTES)
            .await
            .map_err(|error| error.to_string())?;
        let manifest = PeerManifest::parse(&body, id).map_err(|error| error.to_string())?;
        Ok(Some(manifest))
    };
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await;
    response.unwrap_or_else(|_| Err(format!("{} did not respond in time", node.address)))
}

fn get(path: String) -> Request<Body> {
    let mut request = Request::new(Body::empty());
    // Hex digits and slashes always parse.
    *request.uri_mut() = path.parse().unwrap_or_default();
    request
}

impl BlobClient {
    fn node(&self, provider: usize) -> Result<&PeerAddress, BlobError> {
        self.nodes
            .get(provider)
            .ok_or_else(|| BlobError::Failed("there is no such node".to_owned()))
    }

    /// Returns a response with content, or a redirection.
    async fn request(
        &self,
        node: &PeerAddress,
        blob: Digest,
        query: &str,
        offset: u64,
    ) -> Result<Response<Incoming>, BlobError> {
        let mut request = get(format!(
            "{}{}/{}{query}",
            serve::BLOBS_PATH,
            self.image.hex(),
            blob.hex()
        ));
        if offset > 0
            && let Ok(range) = HeaderValue::try_from(format!("bytes={offset}-"))
        {
            request.headers_mut().insert(RANGE, range);
        }
        let response = self
            .peers
            .request_within(node, request, RESPONSE_TIMEOUT)
            .await
            .map_err(|error| BlobError::Failed(error.to_string()))?;
        match response.status() {
            StatusCode::OK | StatusCode::TEMPORARY_REDIRECT => Ok(response),
            StatusCode::SERVICE_UNAVAILABLE => Err(BlobError::Busy),
            status => Err(BlobError::Failed(format!(
                "{} answered {status}",
                node.address
            ))),
        }
    }

    async fn request_delta(
        &self,
        provider: usize,
        delta: DeltaRequest,
    ) -> Result<Response<Incoming>, BlobError> {
        let (source, layer) = (self.node(provider)?, delta.layer);
        let query = delta.bases.iter().fold("?delta".to_owned(), |query, base| {
            format!("{query}&base={base}")
        });
        if delta.may_relay {
            let response = self
                .request(source, layer, &format!("{query}&chain"), delta.offset)
                .await?;
            let Some(id) = response.headers().get(serve::RELAY_HEADER) else {
                return Ok(response);
            };
            if let Some(relay) = self.relays.iter().find(|it| id == it.node.as_str())
                && let Ok(response) = self.request(relay, layer, "?relay", 0).await
            {
                return Ok(response);
            }
        }
        self.request(source, layer, &query, delta.offset).await
    }
}

fn content(response: Response<Incoming>) -> BlobStream {
    Body::new(response.into_body()).into_data_stream().boxed()
}

impl ImageProviders for BlobClient {
    fn open_blob(
        &self,
        provider: usize,
        blob: Digest,
        offset: u64,
    ) -> BoxFuture<'_, Result<BlobStream, BlobError>> {
        async move {
            self.request(self.node(provider)?, blob, "", offset)
                .await
                .map(content)
        }
        .boxed()
    }

    fn open_delta(
        &self,
        provider: usize,
        request: DeltaRequest,
    ) -> BoxFuture<'_, Result<BlobStream, BlobError>> {
        self.request_delta(provider, request)
            .map(|response| response.map(content))
            .boxed()
    }
}
