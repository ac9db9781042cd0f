//! Ensures that an image is on this node, following its pull policy and using the stack's
//! credentials or, failing that, the credentials of this machine's user. Reports the progress of
//! all pulls.
//!
//! ```text
//! pinned:      here? ──► the other nodes ([`peer_pull`](super::peer_pull)) ──► its registry, by digest
//! not pinned:  here? ──► its registry, by name
//! ```
//!
//! An image is pinned if the manager that accepted the deployment could resolve its name. All nodes
//! then run the same bytes, and no pull policy makes a node resolve the name again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use scheduler::status::PullStatus;
use wharfie_image::{
    Credentials, ErrorKind, Image, ImageError, Images, LayerState, Platform, Progress,
    ProgressEvent, ProgressReader, PullOptions, Reference, RemoteImage,
};
use wharfie_model::container::{ContainerSpec, PullPolicy};
use wharfie_model::image::ImagePin;
use wharfie_sys::tasks;

use crate::image_policy::{ImagePolicy, PolicyError};
use crate::{PeerImageError, PeerImages};

pub struct Puller {
    images: Arc<Images>,
    peer_images: Arc<PeerImages>,
    policy: ImagePolicy,
    /// Pulls in progress, by image name.
    pulls: Mutex<BTreeMap<String, Progress>>,
    /// Credentials that came with a `run` whose container is on this node, keyed by registry. Kept
    /// in memory only.
    credentials: Mutex<BTreeMap<String, Credentials>>,
}

/// An image that a container or a deploy needs.
#[derive(Clone, Copy, Debug)]
pub struct ImageRequest<'a> {
    pub image: &'a str,
    /// The platform; defaults to this host's.
    pub platform: Option<&'a Platform>,
    pub policy: PullPolicy,
    pub pin: Option<&'a ImagePin>,
    /// Credentials for the image's registry. Defaults to the credentials that came with a `run`,
    /// and then to the credentials of this machine's user.
    pub login: Option<&'a Credentials>,
}

impl<'a> ImageRequest<'a> {
    /// Creates a request for a container's image. The caller has already parsed the platform.
    pub fn of(spec: &'a ContainerSpec, platform: Option<&'a Platform>) -> Self {
        Self {
            image: &spec.image,
            platform,
            policy: spec.pull_policy,
            pin: spec.pin.as_ref(),
            login: None,
        }
    }
}

impl Puller {
    pub fn new(images: Arc<Images>, peer_images: Arc<PeerImages>, policy: ImagePolicy) -> Self {
        Self {
            images,
            peer_images,
            policy,
            pulls: Mutex::default(),
            credentials: Mutex::default(),
        }
    }

    pub fn peer_images(&self) -> &Arc<PeerImages> {
        &self.peer_images
    }

    /// Uses these credentials for a registry from now on.
    pub fn login(&self, registry: &str, credentials: Credentials) {
        self.credentials
            .lock()
            .insert(registry.to_owned(), credentials);
    }

    /// Returns an image of this node, and pulls it first if its policy says so.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotFound`] with the policy `never`, and when no other node and no registry has it;
    /// [`ImageError::Refused`] if the node's [`ImagePolicy`] forbids it.
    pub async fn ensure(&self, request: ImageRequest<'_>) -> Result<Arc<Image>, ImageError> {
        let image = (request.pin).map_or(request.image, |pin| pin.stored_name(request.image));
        let request = ImageRequest { image, ..request };
        if self.policy.rules.is_empty() {
            return self.find_or_pull(request).await;
        }
        if self.images.resolve(request.image).is_err() {
            let checked = self.policy.check_name(&request.image.parse()?);
            checked.map_err(refused)?;
        }
        let image = self.find_or_pull(request).await?;
        self.check(request, &image).await?;
        Ok(image)
    }

    /// Checks an image of this node before it is used.
    ///
    /// # Errors
    ///
    /// [`ImageError::Refused`] if the node's [`ImagePolicy`] forbids it.
    pub async fn check(&self, request: ImageRequest<'_>, image: &Image) -> Result<(), ImageError> {
        if self.policy.rules.is_empty() {
            return Ok(());
        }
        let text = request.image.strip_prefix("sha256:");
        let may_be_id = (image.id.hex()).starts_with(text.unwrap_or(request.image));
        // An image referenced by ID is checked under the name that it came with. A name may look
        // like an ID prefix.
        let own_name = image.digests.first().or(image.tags.first());
        let name = match (request.image.parse::<Reference>(), own_name) {
            (Ok(name), _) if !may_be_id || image.tags.contains(&name) => name,
            (_, Some(name)) => name.clone(),
            (name, None) => name?,
        };
        let login = self.options(&name, request).await?.credentials;
        let checked = self.policy.check(&name, image, login).await;
        checked.map_err(refused)
    }

    /// Checks the name of a managed plugin.
    ///
    /// # Errors
    ///
    /// [`ImageError::Refused`] if the node's [`ImagePolicy`] forbids it, or asks for a signature.
    pub fn check_plugin(&self, name: &Reference) -> Result<(), ImageError> {
        self.policy.check_name(name).map_err(refused)?;
        if self.policy.needs_signature(name).map_err(refused)? {
            return Err(ImageError::Refused(format!(
                "the image policy requires a signature for {name}, but plugins cannot be verified: allow it by digest"
            )));
        }
        Ok(())
    }

    async fn find_or_pull(&self, request: ImageRequest<'_>) -> Result<Arc<Image>, ImageError> {
        if let Some(pin) = request.pin {
            return self.ensure_pinned(request, pin).await;
        }
        let local = self.images.resolve_for(request.image, request.platform);
        match (request.policy, local) {
            (PullPolicy::Missing | PullPolicy::Never, Ok(image)) => Ok(image),
            (PullPolicy::Every(interval), Ok(image)) if !is_older(&image, interval) => Ok(image),
            (PullPolicy::Never, Err(error)) => Err(error),
            (PullPolicy::Missing | PullPolicy::Every(_), Err(error))
                if error.kind() != ErrorKind::NotFound =>
            {
                Err(error)
            }
            (PullPolicy::Always | PullPolicy::Every(_), _) => self.pull(request, None).await,
            (PullPolicy::Missing, _) => {
                let pulled = self.pull(request, None).await;
                pulled.map_err(|error| {
                    if !self.peer_images.is_in_cluster() {
                        return error;
                    }
                    ImageError::PullFailed {
                        peer_error: format!(
                            "no manager had {} when it was deployed",
                            request.image
                        ),
                        source: Box::new(error),
                    }
                })
            }
        }
    }

    /// Resolves a name in its registry, without pulling the image.
    ///
    /// # Errors
    ///
    /// As [`Images::resolve_remote`].
    pub async fn resolve_remote(
        &self,
        request: ImageRequest<'_>,
    ) -> Result<RemoteImage, ImageError> {
        let reference: Reference = request.image.parse()?;
        if self.peer_images.hosts(request.image) {
            return self.peer_images.resolve_hosted(&reference).await;
        }
        let options = self.options(&reference, request).await?;
        let resolved = self.images.resolve_remote(&reference, &options).await;
        // Other nodes may run an image that this one cannot, and placement must know which.
        if let Err(ImageError::Platform { offered, .. }) = &resolved
            && request.platform.is_none()
            && self.peer_images.is_in_cluster()
            && let Some(other) = offered.iter().find(|platform| platform.os == "linux")
        {
            let platform = Some(other.clone());
            let options = PullOptions {
                platform,
                ..options
            };
            return self.images.resolve_remote(&reference, &options).await;
        }
        resolved
    }

    async fn ensure_pinned(
        &self,
        request: ImageRequest<'_>,
        pin: &ImagePin,
    ) -> Result<Arc<Image>, ImageError> {
        let architecture = request
            .platform
            .cloned()
            .unwrap_or_else(Platform::host)
            .architecture;
        let id = pin.id_for(&architecture);
        if let Some(Ok(image)) = id.map(|id| self.images.resolve(id)) {
            return Ok(image);
        }
        let name: Reference = request.image.parse()?;
        let by_digest = (pin.digest.as_deref())
            .and_then(|digest| digest.parse().ok())
            .map(|digest| name.with_digest(digest));
        // On a platform other than the manager's, the same digest resolves to an image with a
        // different ID.
        if let Some(reference) = &by_digest
            && let Ok(image) = self.images.resolve(&reference.canonical())
            && (id.is_some() || image.id.to_string() != pin.id)
        {
            return Ok(image);
        }
        let mut peer_error = None;
        if self.peer_images.is_in_cluster() {
            match self.pull_from_peers(request, pin, &name).await {
                Ok(image) => return Ok(image),
                // A full or broken disk would also fail a pull from the registry.
                Err(PeerImageError::Image(error @ ImageError::Store(_))) => return Err(error),
                Err(error) => peer_error = Some(error.to_string()),
            }
        }
        if request.policy == PullPolicy::Never {
            let peer_error = peer_error.unwrap_or_else(|| format!("this host has no {name}"));
            return Err(ImageError::NeverPulled { peer_error });
        }
        let pulled = self.pull(request, by_digest.as_ref()).await;
        match (pulled, peer_error) {
            (Err(error), Some(peer_error)) => Err(ImageError::PullFailed {
                peer_error,
                source: Box::new(error),
            }),
            (pulled, _) => pulled,
        }
    }

    async fn pull_from_peers(
        &self,
        request: ImageRequest<'_>,
        pin: &ImagePin,
        name: &Reference,
    ) -> Result<Arc<Image>, PeerImageError> {
        let progress = Progress::new();
        let _listed = ListedPull::new(self, request.image, progress.clone());
        let host = Platform::host();
        let platform = request.platform.unwrap_or(&host);
        self.peer_images.pull(pin, name, platform, &progress).await
    }

    /// Pulls from the registry by digest, or else by name. A pinned image that is pulled by name must
    /// have the id of its pin.
    async fn pull(
        &self,
        request: ImageRequest<'_>,
        by_digest: Option<&Reference>,
    ) -> Result<Arc<Image>, ImageError> {
        let name: Reference = request.image.parse()?;
        let mut options = self.options(&name, request).await?;
        if by_digest.is_none() {
            options.expected = request.pin.and_then(|pin| pin.id.parse().ok());
        }
        let progress = Progress::new();
        let _listed = ListedPull::new(self, request.image, progress.clone());
        if request.pin.is_none() && self.peer_images.hosts(request.image) {
            let host = Platform::host();
            let platform = request.platform.unwrap_or(&host);
            return self
                .peer_images
                .pull_hosted(&name, platform, &progress)
                .await;
        }
        let reference = by_digest.unwrap_or(&name);
        let (present, collectable) = (self.images.list(), self.images.collectable());
        let mut image = self.images.pull(reference, options, &progress).await?;
        if let (Some(by_digest), Some(_)) = (by_digest, name.resolved_tag()) {
            image = self.images.tag(&by_digest.canonical(), &name).await?;
        }
        let is_in = |list: &[Arc<Image>]| list.iter().any(|it| it.id == image.id);
        if !is_in(&present) || is_in(&collectable) {
            self.images.mark_cached(image.id).await?;
        }
        Ok(image)
    }

    async fn options(
        &self,
        reference: &Reference,
        request: ImageRequest<'_>,
    ) -> Result<PullOptions, ImageError> {
        let credentials = match request.login {
            Some(login) => login.clone(),
            None => self.credentials(reference.registry()).await?,
        };
        Ok(PullOptions {
            platform: request.platform.cloned(),
            credentials,
            expected: None,
        })
    }

    async fn credentials(&self, registry: &str) -> Result<Credentials, ImageError> {
        if let Some(credentials) = self.credentials.lock().get(registry) {
            return Ok(credentials.clone());
        }
        let registry = registry.to_owned();
        let read = tasks::spawn_blocking(move || Credentials::from_docker_config(&registry));
        // If the library that reads the file panics, the pull continues without credentials.
        Ok(read.await.unwrap_or(Ok(Credentials::Anonymous))?)
    }

    /// Returns the progress of each pull.
    pub async fn status(&self) -> Vec<PullStatus> {
        let pulls: Vec<(String, ProgressReader)> = self
            .pulls
            .lock()
            .iter()
            .map(|(image, progress)| (image.clone(), progress.reader()))
            .collect();
        let mut statuses = Vec::new();
        for (image, mut reader) in pulls {
            // A new reader gets all events immediately, but would block if the pull has none yet.
            let events = tokio::time::timeout(Duration::from_millis(1), reader.next()).await;
            statuses.push(pull_status(
                image,
                events.ok().flatten().unwrap_or_default(),
            ));
        }
        statuses
    }
}

fn refused(error: PolicyError) -> ImageError {
    ImageError::Refused(error.to_string())
}

/// Returns whether the image was pulled at least this long ago.
pub fn is_older(image: &Image, interval: Duration) -> bool {
    let pulled_at = UNIX_EPOCH + Duration::from_secs(image.updated);
    // After the clock was set back the age is an error, and the image counts as new.
    SystemTime::now()
        .duration_since(pulled_at)
        .is_ok_and(|age| age >= interval)
}

/// Sums up the layers of a pull.
fn pull_status(image: String, events: Vec<ProgressEvent>) -> PullStatus {
    let mut status = PullStatus {
        image,
        ..PullStatus::default()
    };
    for event in events {
        let ProgressEvent::Layer { id, state } = event else {
            continue;
        };
        let (text, bytes) = match state {
            LayerState::Waiting => ("Waiting".to_owned(), None),
            LayerState::AlreadyExists => ("Already exists".to_owned(), None),
            LayerState::Downloading { current, total } => {
                ("Downloading".to_owned(), Some((current, total)))
            }
            LayerState::Retrying { after } => (format!("Retrying in {} s", after.as_secs()), None),
            LayerState::Downloaded => ("Download complete".to_owned(), None),
            LayerState::Extracting { current, total } => {
                ("Extracting".to_owned(), Some((current, total)))
            }
            LayerState::Complete => ("Pull complete".to_owned(), None),
            // Pushes are not reported here.
            LayerState::Preparing
            | LayerState::Pushing { .. }
            | LayerState::OnRegistry
            | LayerState::Mounted { .. }
            | LayerState::Pushed => (String::new(), None),
        };
        if let Some((current, total)) = bytes {
            status.current += current;
            status.total += total;
        }
        status.layers.insert(id, text);
    }
    status
}

/// A guard that lists a pull as in progress until it is dropped, even if the pull is canceled.
struct ListedPull<'a> {
    puller: &'a Puller,
    image: String,
}

impl<'a> ListedPull<'a> {
    fn new(puller: &'a Puller, image: &str, progress: Progress) -> Self {
        puller.pulls.lock().insert(image.to_owned(), progress);
        Self {
            puller,
            image: image.to_owned(),
        }
    }
}

impl Drop for ListedPull<'_> {
    fn drop(&mut self) {
        self.puller.pulls.lock().remove(&self.image);
    }
}
