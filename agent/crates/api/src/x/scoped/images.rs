//! Decides which image a name stands for, when a scope runs it or builds on it.
//!
//! | the first that applies | the image |
//! |---|---|
//! | one was built for the stack under the name | the [latest](stack_builds) of those builds |
//! | the name is granted | whatever it is for an administrator |
//! | the stack has been deployed with the name, and the policy asks for no pull | the same image |
//! | the registry gives it to the caller's own login, or to anybody | that digest |
//!
//! That a node has an image, or a login for its registry, gives a scope nothing. Kubernetes' `AlwaysPullImages` has the
//! same rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use scheduler::scope::Refusal;
use tokio::net::lookup_host;
use tokio::time::timeout;
use wharfie_distribution::puller::ImageRequest;
use wharfie_image::{Credentials, ImageError, Platform, Reference};
use wharfie_model::cluster::Secret;
use wharfie_model::container::{ContainerSpec, PullPolicy};
use wharfie_model::image::{ImagePin, mount_pin_key, registry_of};
use wharfie_model::scope::{GrantKind, StackScope};
use wharfie_model::stack::Stack;
use wharfie_sys::error_chain::ErrorChain;

use crate::Context;
use crate::error::EngineError;
use crate::scope::image_name;
use crate::x::image_resolution::image_of_stack;
use crate::x::{login, stack_builds};

const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);

/// The origin of an image that a scope may use.
pub(super) enum Admitted {
    Granted,
    /// Only this image, whatever the nodes have under the name.
    Pinned(ImagePin),
}

/// Returns the services that have the image of one of these.
pub(in crate::x) fn with_same_images(stack: &Stack, services: &[String]) -> Vec<String> {
    let named = services.iter().filter_map(|name| stack.services.get(name));
    let images = BTreeSet::from_iter(named.map(|it| &it.container.image));
    let same = (stack.services.values()).filter(|it| images.contains(&it.container.image));
    same.map(|service| service.name.clone()).collect()
}

/// Returns the pins of a stack's images, except for granted ones. The images of `unbuilt` do not exist yet, so only a plan may
/// have any.
///
/// # Errors
///
/// Returns a 403 error for the first image that the scope may not use.
pub(in crate::x) async fn admit_stack(
    context: &Context,
    scope: &StackScope,
    stack: &mut Stack,
    selected: &BTreeSet<String>,
    unbuilt: &[String],
    logins: &BTreeMap<String, Secret>,
) -> Result<BTreeMap<String, ImagePin>, EngineError> {
    let to_build = unbuilt.iter().filter_map(|name| stack.services.get(name));
    let to_build: BTreeSet<String> = to_build.map(|it| it.container.image.clone()).collect();
    let mut pins = BTreeMap::new();
    for (name, service) in stack.services.iter_mut() {
        let container = Arc::make_mut(&mut service.container);
        container.pin = None;
        container.mount_pins.clear();
        if !selected.contains(name) {
            continue;
        }
        let mut images = vec![(name.clone(), container.clone())];
        for image in container.mounted_images() {
            images.push((
                mount_pin_key(name, image),
                container.of_mounted_image(image),
            ));
        }
        for (pin_key, spec) in images {
            if !to_build.contains(&spec.image) {
                let admitted = admit_container(context, scope, &spec, logins).await?;
                if let Admitted::Pinned(pin) = admitted {
                    pins.insert(pin_key, pin);
                }
            }
        }
    }
    Ok(pins)
}

async fn admit_container(
    context: &Context,
    scope: &StackScope,
    spec: &ContainerSpec,
    logins: &BTreeMap<String, Secret>,
) -> Result<Admitted, EngineError> {
    let state = context.state();
    if matches!(spec.pull_policy, PullPolicy::Missing | PullPolicy::Never) {
        let known = image_of_stack(&state, &scope.stack, spec);
        let built = stack_builds::for_scope(context, &scope.stack, &spec.image, known.as_ref());
        let deployed = || known.clone().filter(|_| !is_granted(scope, &spec.image));
        if let Some(pin) = built.await.or_else(|| Some(deployed()?.pin)) {
            return Ok(Admitted::Pinned(pin));
        }
    }
    let login = logins.get(registry_of(&spec.image));
    let login = login.and_then(login::credentials);
    admit_foreign(context, scope, &spec.image, spec.platform.as_deref(), login).await
}

/// Returns whether a user has built or loaded an image under this name, on this node or on another builder.
pub(super) async fn exists(context: &Context, name: &str) -> bool {
    let peer_images = context.puller.peer_images();
    let found = peer_images.resolve_with_builds(name, None).await;
    found.image.is_some_and(|it| it.pin.digest.is_none())
}

/// Admits an image that the scope has not built.
pub(super) async fn admit_foreign(
    context: &Context,
    scope: &StackScope,
    image: &str,
    platform: Option<&str>,
    login: Option<Credentials>,
) -> Result<Admitted, EngineError> {
    if is_granted(scope, image) {
        return Ok(Admitted::Granted);
    }
    let name: Reference = image.parse().map_err(ImageError::from)?;
    let refuse = |reason: &str| {
        let grant = GrantKind::Image.of(name.familiar_repository());
        let what = format!("the image {image}, which was not built for it: {reason}");
        EngineError::from(Refusal::of(scope, what, Some(grant)))
    };
    // These registries trust the node for where it is, and ask for no login.
    let is_hosted = context.puller.peer_images().hosts(image);
    if is_hosted || name.registry() == image_name::REGISTRY || leads_to_this_host(&name).await {
        return Err(refuse("its registry is on the nodes"));
    }
    if name.looks_like_id() {
        return Err(refuse("an ID does not tell whose image it is"));
    }
    let platform: Option<Platform> = platform.and_then(|it| it.parse().ok());
    // Without a login, the puller would use the node's.
    let login = login.unwrap_or(Credentials::Anonymous);
    let request = ImageRequest {
        image,
        platform: platform.as_ref(),
        policy: PullPolicy::Always,
        pin: None,
        login: Some(&login),
    };
    let remote = match timeout(REGISTRY_TIMEOUT, context.puller.resolve_remote(request)).await {
        Ok(Ok(remote)) => remote,
        Ok(Err(error)) => return Err(refuse(&ErrorChain(&error).to_string())),
        Err(_) => return Err(refuse("its registry did not respond in time")),
    };
    // The pull would move the tag, and the owner of that image would run the scope's choice.
    if exists(context, image).await {
        return Err(refuse("the nodes have another image under this name"));
    }
    Ok(Admitted::Pinned(remote.into_pin()))
}

/// Returns whether the registry has a loopback address, however its name is spelled.
async fn leads_to_this_host(name: &Reference) -> bool {
    if name.is_loopback() {
        return true;
    }
    let lookup = lookup_host((name.registry_host(), 0));
    // A proxy may know a name that this host cannot resolve.
    let Ok(Ok(addresses)) = timeout(REGISTRY_TIMEOUT, lookup).await else {
        return false;
    };
    let mut addresses = addresses.map(|it| it.ip().to_canonical());
    addresses.any(|it| it.is_loopback() || it.is_unspecified())
}

/// Returns whether a grant covers the repository of an image, or its full name.
pub(super) fn is_granted(scope: &StackScope, image: &str) -> bool {
    // A node takes such a name for the start of any image's ID.
    let may_be_id = image.bytes().all(|byte| byte.is_ascii_hexdigit());
    let name = image.parse::<Reference>().ok();
    let name = name.filter(|name| !may_be_id && !name.looks_like_id());
    name.is_some_and(|name| {
        let forms = [
            name.familiar_repository(),
            name.to_string(),
            name.repository(),
            name.canonical(),
        ];
        (forms.into_iter()).any(|form| scope.allows(&GrantKind::Image.of(form)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_spelling_of_loopback_is_this_host() {
        for registry in ["localhost", "127.1:5000", "0.0.0.0:5000", "[::1]:5000"] {
            let name = format!("{registry}/a").parse().unwrap();
            assert!(leads_to_this_host(&name).await, "{registry}");
        }
        assert!(!leads_to_this_host(&"192.0.2.1/a".parse().unwrap()).await);
    }
}
