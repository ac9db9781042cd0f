//! Resolves a stack's images to IDs, once for all containers of a deployment.
//!
//! | pull policy | single host | cluster |
//! |---|---|---|
//! | `always` | pulled now if the service has containers, otherwise by its first container | the registry's image |
//! | `missing` | the local image | the local image, if it is newer than the stack's; the stack's image; another manager's; the registry's; a worker's |
//! | `never` | the local image | the same order, without the registry |
//!
//! If several nodes have an image with the name, the newest one takes precedence. A worker's image
//! is the last resort and triggers a warning, because otherwise a compromised worker could replace
//! an image unnoticed.
//!
//! For images that were pushed to the nodes, the nodes themselves act as the registry. The latest
//! push takes precedence, whichever manager received it, and the `always` and `every_…` policies
//! behave like `missing`.
//!
//! An image that no registry has may be rebuilt on any builder. Unless a user has named it on this one
//! and the stack has had no other image since, the latest build on the others counts as the local image.
//!
//! Otherwise, a deployment without changes makes no requests unless the policy requires it. On another
//! manager, the name may still refer to a stale image. The stack therefore records its image for
//! each name (`StackRecord::images`), and that image takes precedence until the manager has a newer
//! one. (This compares the managers' clocks, to the second.) Rollbacks and scaling do not change
//! the record. [`stack_builds`] has the rules for the images that a project builds.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use scheduler::reconcile::data::outside_snapshots;
use scheduler::state::State;
use tokio::time::timeout;
use wharfie_distribution::puller;
use wharfie_distribution::puller::ImageRequest;
use wharfie_distribution::{LocalImage, Lookup, pin_of};
use wharfie_image::{Credentials, ImageError, Platform, Reference, RemoteImage};
use wharfie_model::cluster::Secret;
use wharfie_model::container::{ContainerSpec, PullPolicy};
use wharfie_model::image::{ImagePin, ResolvedImage, mount_pin_key, registry_of};
use wharfie_model::service::Service;
use wharfie_model::stack::Stack;
use wharfie_model::time::Timestamp;
use wharfie_sys::error_chain::ErrorChain;

use super::{login, stack_builds};
use crate::Context;
use crate::error::EngineError;

/// Timeout for a registry's response, after which each node resolves the image itself.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct ResolvedImages {
    /// Pins keyed by service and by [`mount_pin_key`]. Absent if the image is unchanged or unknown.
    pub(super) pins: BTreeMap<String, ImagePin>,
    /// Warnings for the user.
    pub(super) warnings: Vec<String>,
}

/// The image that a name resolves to unless a node has a newer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Baseline {
    /// The stack's image. Used when deploying a file, which also undoes a rollback.
    Stack,
    /// The service's image. Used by `docker service update`, which edits the current definition.
    Service,
}

/// A service whose image is resolved.
pub(super) struct Resolution<'a> {
    pub(super) spec: &'a ContainerSpec,
    /// Whether the service exists.
    pub(super) is_deployed: bool,
    /// The image that the name has resolved to so far.
    pub(super) known: Option<ResolvedImage>,
    /// The stack that builds the image.
    pub(super) built_for: Option<&'a str>,
    /// The deploying user's credentials, keyed by registry.
    pub(super) logins: &'a BTreeMap<String, Secret>,
}

/// Services with the same image, platform, kind of policy and known image share one resolution.
type ResolutionKey = (String, PolicyKind, Option<String>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PolicyKind {
    AlwaysForNewService,
    Always,
    Missing,
    Never,
    /// If the intervals differ, the first one applies to all.
    Every,
}

/// Resolves the images of the selected services.
///
/// # Errors
///
/// Returns [`EngineError`] if no node has an image that must not be pulled, or if an image that must be
/// pulled cannot be.
pub(super) async fn resolve_all(
    context: &Context,
    stack: &Stack,
    selected: &BTreeSet<String>,
    logins: &BTreeMap<String, Secret>,
    baseline: Baseline,
) -> Result<ResolvedImages, EngineError> {
    let state = context.state();
    let mut images = ResolvedImages::default();
    let mut resolved: BTreeMap<ResolutionKey, Option<ImagePin>> = BTreeMap::new();
    for (name, service) in &stack.services {
        if !selected.contains(name) {
            continue;
        }
        let deployed = state.service_named(&stack.name, name);
        for (pin_key, spec) in images_of(name, &service.container) {
            let is_mounted = pin_key != *name;
            let of_service =
                deployed.and_then(|deployed| image_of_service(deployed, &spec, is_mounted));
            let known = match baseline {
                Baseline::Stack => image_of_stack(&state, &stack.name, &spec).or(of_service),
                Baseline::Service => of_service,
            };
            let is_built =
                baseline == Baseline::Service || stack_builds::is_built_by(stack, &spec.image);
            let resolution = Resolution {
                is_deployed: deployed.is_some(),
                ..Resolution::new(&spec, logins).in_stack(&stack.name, known.clone(), is_built)
            };
            let mut pin = match resolved.entry(resolution.key()) {
                Entry::Occupied(entry) => entry.get().clone(),
                Entry::Vacant(entry) => {
                    let pin = resolve(context, &resolution, &mut images.warnings).await?;
                    entry.insert(pin).clone()
                }
            };
            // Containers report only their own image, so the next deployment needs a pin to compare with. If the registry
            // fails, the container reports the error when it pulls.
            // The pin also tells where the image keeps data, and whether a followed image has changed.
            let needs_pin = is_mounted
                || service.policy.follow.is_some()
                || outside_snapshots::needs_image_volumes(stack, service);
            if needs_pin && pin.is_none() && resolution.known.is_none() && state.nodes.len() <= 1 {
                pin = ask_registry(context, &resolution)
                    .await
                    .ok()
                    .map(RemoteImage::into_pin);
            }
            // Without a pin, the service would keep the build of a scope.
            if pin.is_none() && known.is_some() && resolution.known.is_none() {
                pin = Some(pull(context, &resolution, None).await?);
            }
            // The stack must not record a rolled-back service's image as the image for the name.
            let is_kept =
                |pin: &ImagePin| baseline == Baseline::Service && resolution.is_known(pin);
            (images.pins).extend(pin.filter(|pin| !is_kept(pin)).map(|pin| (pin_key, pin)));
        }
    }
    Ok(images)
}

/// Returns a service's own image and the images that it mounts, each with the key of its pin.
pub(super) fn images_of(service: &str, container: &ContainerSpec) -> Vec<(String, ContainerSpec)> {
    let own = (service.to_owned(), container.clone());
    let mounted = (container.mounted_images()).map(|image| {
        (
            mount_pin_key(service, image),
            container.of_mounted_image(image),
        )
    });
    [own].into_iter().chain(mounted).collect()
}

/// Returns the images of the selected services that are neither in `pins` nor deployed, each with
/// the key of its pin. Only a pull can tell whether they exist.
pub(super) fn unknown(
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
    pins: &BTreeMap<String, ImagePin>,
) -> Vec<(String, ContainerSpec)> {
    let mut unknown = Vec::new();
    for (name, service) in (stack.services.iter()).filter(|(name, _)| selected.contains(*name)) {
        let deployed = state.service_named(&stack.name, name);
        for (pin_key, spec) in images_of(name, &service.container) {
            let known = deployed.and_then(|it| image_of_service(it, &spec, pin_key != *name));
            if known.is_none() && !pins.contains_key(&pin_key) {
                unknown.push((pin_key, spec));
            }
        }
    }
    unknown
}

/// Returns the image that the stack's deployments have resolved the name to.
pub(super) fn image_of_stack(
    state: &State,
    stack: &str,
    spec: &ContainerSpec,
) -> Option<ResolvedImage> {
    state
        .stacks
        .get(stack)?
        .images
        .get(&spec.image_key())
        .cloned()
}

/// Returns the image that a deployed service runs or mounts under the same name.
fn image_of_service(
    service: &Service,
    spec: &ContainerSpec,
    is_mounted: bool,
) -> Option<ResolvedImage> {
    let container = &service.spec.container;
    let pin = if is_mounted {
        container.mount_pins.get(&spec.image)
    } else {
        container
            .pin
            .as_ref()
            .filter(|_| container.image_key() == spec.image_key())
    };
    Some(ResolvedImage {
        pin: pin?.clone(),
        since: service.updated_at,
    })
}

/// Queries the registries for these services' images without pulling. Errors are user-facing.
pub(super) async fn resolve_remotely(
    context: &Context,
    stack: &Stack,
    services: &[String],
    logins: &BTreeMap<String, Secret>,
) -> BTreeMap<String, Result<ImagePin, String>> {
    let mut answers = BTreeMap::new();
    for (name, service) in services
        .iter()
        .filter_map(|name| stack.services.get_key_value(name))
    {
        let resolution = Resolution::new(&service.container, logins);
        let answer = ask_registry(context, &resolution).await;
        answers.insert(name.clone(), answer.map(RemoteImage::into_pin));
    }
    answers
}

/// Queries the registry for an image without pulling. The error is user-facing.
pub(super) async fn ask_registry(
    context: &Context,
    resolution: &Resolution<'_>,
) -> Result<RemoteImage, String> {
    let platform = resolution.spec.platform.as_deref();
    let platform: Option<Platform> = platform.and_then(|platform| platform.parse().ok());
    let login = resolution.login();
    let request = resolution.image_request(platform.as_ref(), login.as_ref());
    match timeout(REGISTRY_TIMEOUT, context.puller.resolve_remote(request)).await {
        Ok(Ok(image)) => Ok(image),
        Ok(Err(error)) => Err(ErrorChain(&error).to_string()),
        Err(_) => Err("the registry did not respond in time".to_owned()),
    }
}

/// Resolves one image; `None` if it is unknown.
pub(super) async fn resolve(
    context: &Context,
    resolution: &Resolution<'_>,
    warnings: &mut Vec<String>,
) -> Result<Option<ImagePin>, EngineError> {
    let (spec, login) = (resolution.spec, resolution.login());
    // The node that runs the container reports an invalid platform.
    let platform: Option<Platform> = spec
        .platform
        .as_deref()
        .and_then(|platform| platform.parse().ok());
    let mut request = resolution.image_request(platform.as_ref(), login.as_ref());
    let peer_images = context.puller.peer_images();
    if peer_images.hosts(&spec.image) && request.policy != PullPolicy::Never {
        request.policy = PullPolicy::Missing;
    }
    if context.images.resolve(&spec.image).is_err() {
        let _: Reference = spec.image.parse().map_err(ImageError::from)?;
    }
    if let Some(stack) = resolution.built_for
        && matches!(request.policy, PullPolicy::Missing | PullPolicy::Never)
        && let known = resolution.known.as_ref()
        && let Some(pin) = stack_builds::for_administrator(context, stack, &spec.image, known).await
    {
        return Ok(Some(pin));
    }
    if context.state().nodes.len() <= 1 {
        return resolve_on_single_host(context, request, resolution.is_deployed).await;
    }
    let must_ask_registry = match request.policy {
        PullPolicy::Always => true,
        PullPolicy::Every(interval) => context
            .images
            .resolve(&spec.image)
            .is_ok_and(|image| puller::is_older(&image, interval)),
        PullPolicy::Missing | PullPolicy::Never => false,
    };
    if must_ask_registry {
        return Ok(Some(
            context.puller.resolve_remote(request).await?.into_pin(),
        ));
    }
    let mut local = peer_images.resolve_locally(&spec.image);
    if (resolution.known.as_ref()).is_none_or(|it| it.pin.digest.is_none()) {
        let Lookup { image, warning } = peer_images
            .resolve_with_builds(&spec.image, resolution.known.as_ref())
            .await;
        let pin =
            (image.as_ref().map(|it| &it.pin)).or(resolution.known.as_ref().map(|it| &it.pin));
        warnings.extend(warning.filter(|_| pin.is_some_and(|pin| pin.digest.is_none())));
        local = image;
    }
    if let Some(known) = &resolution.known {
        let since = seconds(known.since);
        let pushed = peer_images.pushed_since(&spec.image, since).await;
        let pushed = pushed.filter(|pushed| !is_built_since(local.as_ref(), pushed, known));
        let newer = pushed.or(local.filter(|it| it.updated >= since && !it.is_deployed_copy()));
        return Ok(Some(
            newer.map_or_else(|| known.pin.clone(), |image| image.pin),
        ));
    }
    if let Some(local) = local {
        return Ok(Some(local.pin));
    }
    let from_registry = async {
        if spec.pull_policy == PullPolicy::Never {
            return Err(String::new());
        }
        match timeout(REGISTRY_TIMEOUT, context.puller.resolve_remote(request)).await {
            Ok(Ok(image)) => Ok(image.into_pin()),
            // Omit the causes, because each node reports the full error when its own pull fails.
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("the registry did not respond in time".to_owned()),
        }
    };
    let from_workers = peer_images.resolve_on_workers(&spec.image);
    match tokio::join!(from_registry, from_workers) {
        (Ok(pin), _) => Ok(Some(pin)),
        (Err(_), Some((image, worker))) => {
            let state = context.state();
            let worker = state
                .nodes
                .get(&worker)
                .map_or("a worker", |node| node.name());
            warnings.push(format!(
                "using the image {} from {worker}: no manager has it, and it could not be checked with a registry",
                spec.image
            ));
            Ok(Some(image.pin))
        }
        (Err(_), None) if spec.pull_policy == PullPolicy::Never => {
            let peer_error = format!("no node has {}", spec.image);
            Err(ImageError::NeverPulled { peer_error }.into())
        }
        (Err(reason), None) => {
            warnings.push(format!(
                "no node has {}, and its registry cannot resolve it: {reason}",
                spec.image
            ));
            Ok(None)
        }
    }
}

/// Pulls an image to this node if its policy requires it: either the pinned image or the one that
/// its name resolves to.
pub(super) async fn pull(
    context: &Context,
    resolution: &Resolution<'_>,
    pin: Option<&ImagePin>,
) -> Result<ImagePin, EngineError> {
    let platform = resolution.spec.platform.as_deref();
    let platform: Option<Platform> = platform.and_then(|platform| platform.parse().ok());
    let login = resolution.login();
    let request = ImageRequest {
        pin,
        ..resolution.image_request(platform.as_ref(), login.as_ref())
    };
    let image = context.puller.ensure(request).await?;
    Ok(pin_of(&context.images, &image, &resolution.spec.image))
}

/// Resolves an image as Docker Compose does.
async fn resolve_on_single_host(
    context: &Context,
    request: ImageRequest<'_>,
    is_deployed: bool,
) -> Result<Option<ImagePin>, EngineError> {
    let name = request.image;
    let local = context.images.resolve(name);
    let image = match request.policy {
        // Pull now, because the new image determines whether the containers are out of date.
        PullPolicy::Always if is_deployed => Some(context.puller.ensure(request).await?),
        // The first container pulls it.
        PullPolicy::Always => None,
        // Pull only if the interval has elapsed.
        PullPolicy::Every(_) if local.is_ok() => Some(context.puller.ensure(request).await?),
        PullPolicy::Every(_) => None,
        PullPolicy::Never => Some(local?),
        PullPolicy::Missing => local.ok(),
    };
    Ok(image.map(|image| pin_of(&context.images, &image, name)))
}

impl<'a> Resolution<'a> {
    /// Creates a resolution for an image that has not been deployed.
    pub(super) fn new(spec: &'a ContainerSpec, logins: &'a BTreeMap<String, Secret>) -> Self {
        Self {
            spec,
            is_deployed: false,
            known: None,
            built_for: None,
            logins,
        }
    }

    /// Adds the image that the name has in a stack. A scope's build has that name only where the stack builds one.
    pub(super) fn in_stack(
        self,
        stack: &'a str,
        known: Option<ResolvedImage>,
        is_built: bool,
    ) -> Self {
        Self {
            known: known.filter(|it| is_built || it.pin.stored_as.is_none()),
            built_for: is_built.then_some(stack),
            ..self
        }
    }

    fn key(&self) -> ResolutionKey {
        let policy = match self.spec.pull_policy {
            PullPolicy::Always if !self.is_deployed => PolicyKind::AlwaysForNewService,
            PullPolicy::Always => PolicyKind::Always,
            PullPolicy::Missing => PolicyKind::Missing,
            PullPolicy::Never => PolicyKind::Never,
            PullPolicy::Every(_) => PolicyKind::Every,
        };
        let known = self.known.as_ref().map(|known| known.pin.id.clone());
        (self.spec.image_key(), policy, known)
    }

    fn login(&self) -> Option<Credentials> {
        let login = self.logins.get(registry_of(&self.spec.image))?;
        login::credentials(login)
    }

    /// Returns a request for the image that the name currently resolves to, ignoring the last
    /// deployment's pin.
    fn image_request<'r>(
        &'r self,
        platform: Option<&'r Platform>,
        login: Option<&'r Credentials>,
    ) -> ImageRequest<'r> {
        ImageRequest {
            pin: None,
            login,
            ..ImageRequest::of(self.spec, platform)
        }
    }

    fn is_known(&self, pin: &ImagePin) -> bool {
        (self.known.as_ref()).is_some_and(|known| known.pin.covers(pin))
    }
}

/// Returns whether this node has acquired a different image under the name since the push, for
/// example from a build. Its copy of the deployed image does not count.
fn is_built_since(local: Option<&LocalImage>, pushed: &LocalImage, known: &ResolvedImage) -> bool {
    local.is_some_and(|local| {
        let is_copy = known.pin.is_same(&local.pin);
        local.pushed.is_none() && Some(local.updated) > pushed.pushed && !is_copy
    })
}

fn seconds(time: Timestamp) -> u64 {
    time.as_nanos() / 1_000_000_000
}
