//! Keeps the builds of a service in one line, whoever has made them.
//!
//! A definition has the image's name from the Compose file. An administrator's build is stored under that name, and the build of
//! a token or a source under [another one](image_name). The name stands for the latest of them, unless:
//!
//! - the stack has got its image since: no command goes back to an older build;
//! - it has the inputs of the stack's image, and was not built anew on purpose: the same commit replaces nothing.
//!
//! An administrator gets a scope's build once it is deployed, or if the stack has no image yet. A scope gets an administrator's
//! build only if it was made for its stack. [`check_meant`] then refuses a build that no service runs, unless it is the deployer's.

use std::collections::BTreeMap;
use std::time::Duration;

use http::StatusCode;
use scheduler::state::State;
use wharfie_distribution::LocalImage;
use wharfie_model::image::{BuildOrigin, ImagePin, ResolvedImage};
use wharfie_model::stack::Stack;
use wharfie_model::time::Timestamp;

use crate::Context;
use crate::error::EngineError;
use crate::scope::image_name;

/// An image that a builder has under a name.
struct Build {
    pin: ImagePin,
    stack: Option<String>,
    origin: Option<BuildOrigin>,
    /// When it got the name.
    at: Timestamp,
    renewed_at: Option<Timestamp>,
}

impl Build {
    fn of(image: LocalImage) -> Self {
        let named_at = Timestamp::EPOCH.plus(Duration::from_secs(image.updated));
        let record = image.build.as_ref();
        Self {
            stack: record.map(|it| it.stack.clone()),
            origin: record.map(|it| it.origin.clone()),
            at: record.map_or(named_at, |it| it.built_at.max(named_at)),
            renewed_at: record.and_then(|it| it.renewed_at),
            pin: image.pin,
        }
    }

    fn repeats(&self, known: &ResolvedImage) -> bool {
        self.pin.inputs.is_some()
            && self.pin.inputs == known.pin.inputs
            && self.renewed_at < Some(known.since)
    }
}

/// Returns whether a project builds the image with this name.
pub(super) fn is_built_by(stack: &Stack, image: &str) -> bool {
    let normal = |name: &str| image_name::of(&stack.name, name).ok();
    (stack.built_images.iter())
        .any(|it| it == image || normal(it).is_some_and(|it| Some(it) == normal(image)))
}

/// Resolves the name of a build for an administrator. Returns `None` if it is like any other name.
pub(super) async fn for_administrator(
    context: &Context,
    stack: &str,
    image: &str,
    known: Option<&ResolvedImage>,
) -> Option<ImagePin> {
    let state = context.state();
    let known =
        known.filter(|it| state.nodes.len() > 1 || context.images.resolve(&it.pin.id).is_ok());
    let of_scope = match known {
        None if has_scope(&state, stack) => Some(of_scope(context, stack, image, None).await?),
        Some(known) if known.pin.inputs.is_some() || known.pin.stored_as.is_some() => None,
        Some(_) | None => return None,
    };
    let own = find(context, image, known).await;
    let repeats = (own.as_ref().zip(known))
        .is_some_and(|(own, known)| own.repeats(known) && !own.pin.is_same(&known.pin));
    let chosen = choose(known, own.into_iter().chain(of_scope));
    chosen.filter(|pin| repeats || pin.stored_as.is_some())
}

/// Resolves a name for a scope. Returns `None` unless something was built for its stack under that name.
pub(super) async fn for_scope(
    context: &Context,
    stack: &str,
    image: &str,
    known: Option<&ResolvedImage>,
) -> Option<ImagePin> {
    let (own, other) = tokio::join!(
        of_scope(context, stack, image, known),
        find(context, image, known)
    );
    let other = other.filter(|it| it.stack.as_deref() == Some(stack));
    let is_built = own.is_some() || other.is_some();
    let known = known.filter(|it| is_built || it.pin.stored_as.is_some());
    choose(known, own.into_iter().chain(other))
}

/// Checks that the services get what the client has just built.
///
/// # Errors
///
/// Returns a 409 error if another build or deployment has come in between.
pub(super) fn check_not_overtaken(
    built_inputs: &BTreeMap<String, String>,
    pins: &BTreeMap<String, ImagePin>,
) -> Result<(), EngineError> {
    let differs = |(service, inputs): &(&String, &String)| {
        let resolved = pins.get(*service).and_then(|pin| pin.inputs.as_ref());
        resolved.is_some_and(|resolved| resolved != *inputs)
    };
    match built_inputs.iter().find(differs) {
        None => Ok(()),
        Some((service, _)) => Err(EngineError::Hinted {
            status: StatusCode::CONFLICT,
            message: format!(
                "someone has built or deployed another image for service {service} since this command built its own, so nothing was deployed"
            ),
            hint: Some(
                "See `wharfie rollout history`, and run the command again if you still want it."
                    .to_owned(),
            ),
        }),
    }
}

/// Checks that a build which no service runs is the deployer's own: for this stack, and from the same commit, with or without
/// changes. Anybody may have built under its name, even for a plan, and a rollback may have withdrawn it. On a node's own host, any
/// build from there counts, as in Docker. `built` are the services that the command itself has built.
///
/// # Errors
///
/// Returns a 409 error that says whose build it is.
pub(super) async fn check_meant(
    context: &Context,
    stack: &Stack,
    (deployer, built): (&BuildOrigin, &[String]),
    image: &str,
    pin: &ImagePin,
) -> Result<(), EngineError> {
    let state = context.state();
    let mut just_built = built.iter().filter_map(|name| stack.services.get(name));
    let mut pins = state
        .stack_services(&stack.name)
        .flat_map(|it| &it.spec.container.pin);
    if pins.any(|it| it.is_same(pin))
        || !is_built_by(stack, image)
        || just_built.any(|it| it.container.image == image)
    {
        return Ok(());
    }
    let has_inputs = |build: &Build| pin.inputs.is_some() && build.pin.inputs == pin.inputs;
    let found = find(context, pin.stored_name(image), None).await;
    let found = found.filter(|it| it.pin.is_same(pin) || has_inputs(it));
    let whose = match found.and_then(|it| it.stack.zip(it.origin)) {
        Some((_, origin)) if deployer.by.is_none() && origin.by.is_none() => return Ok(()),
        Some((other, _)) if other != stack.name => format!("was last built for stack {other}"),
        Some((_, origin)) if origin != *deployer => format!("was last built {origin}"),
        None if deployer.by.is_some() && pin.inputs.is_some() => "is an earlier build".to_owned(),
        Some(_) | None => return Ok(()),
    };
    Err(EngineError::Hinted {
        status: StatusCode::CONFLICT,
        message: format!("the image {image} {whose}, so it may not be what your files describe"),
        hint: Some("Add --build.".to_owned()),
    })
}

fn choose(known: Option<&ResolvedImage>, builds: impl Iterator<Item = Build>) -> Option<ImagePin> {
    let is_news = |build: &Build| known.is_none_or(|it| build.at >= it.since && !build.repeats(it));
    match builds.max_by_key(|build| build.at).filter(is_news) {
        Some(build) => Some(build.pin),
        None => known.map(|known| known.pin.clone()),
    }
}

async fn of_scope(
    context: &Context,
    stack: &str,
    image: &str,
    known: Option<&ResolvedImage>,
) -> Option<Build> {
    let name = image_name::of(stack, image).ok()?;
    let mut build = find(context, &name, known).await?;
    build.pin.stored_as = Some(name);
    build.pin.digest.is_none().then_some(build)
}

async fn find(context: &Context, name: &str, known: Option<&ResolvedImage>) -> Option<Build> {
    let peer_images = context.puller.peer_images();
    let image = peer_images.resolve_with_builds(name, known).await.image;
    image.filter(|it| !it.is_deployed_copy()).map(Build::of)
}

fn has_scope(state: &State, stack: &str) -> bool {
    let mut scopes = state.ui_access.tokens.values().flat_map(|it| &it.scope);
    state.sources.contains_key(stack) || scopes.any(|scope| scope.stack == stack)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `ID:INPUTS@SECOND`, with a final `!` if it was built without the cache.
    fn build(text: &str) -> Build {
        let (image, second) = text.trim_end_matches('!').split_once('@').unwrap();
        let (id, inputs) = image.split_once(':').unwrap();
        let at = Timestamp::EPOCH.plus(Duration::from_secs(second.parse().unwrap()));
        let mut pin = ImagePin::new(id.to_owned(), None);
        pin.inputs = Some(inputs.to_owned()).filter(|it| !it.is_empty());
        let (stack, renewed_at) = (None, text.ends_with('!').then_some(at));
        Build {
            pin,
            stack,
            origin: None,
            at,
            renewed_at,
        }
    }

    #[test]
    fn a_name_stands_for_the_latest_build_that_is_news() {
        for (known, builds, expected) in [
            ("", "a:v1@1 b:v2@2", "b"),
            ("k:v2@5", "a:v1@1", "k"),
            ("k:v2@5", "a:v1@1 b:v3@6", "b"),
            ("k:v2@5", "a:v2@6", "k"),
            ("k:v2@5", "a:v3@6 b:v2@7", "k"),
            ("k:v2@5", "a:v2@6!", "a"),
            ("k:@5", "a:@6", "a"),
        ] {
            let known = (!known.is_empty()).then(|| build(known));
            let known = known.map(|Build { pin, at, .. }| ResolvedImage { pin, since: at });
            let chosen = choose(known.as_ref(), builds.split(' ').map(build));
            assert_eq!(chosen.unwrap().id, expected, "{builds}");
        }
    }
}
