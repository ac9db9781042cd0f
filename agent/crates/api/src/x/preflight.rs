//! Tells a deployer what it must know about a stack before it loads the Compose files.

use scheduler::control_plane::history;
use wharfie_api_types::x::stack::Preflight;

use super::deploy::user_of;
use super::provenance;
use crate::Context;
use crate::endpoint::body::Json;
use crate::request::ApiRequest;

/// `GET /x/stacks/{name}/preflight`
pub(super) fn get(context: &Context, request: &ApiRequest, name: &str) -> Json<Preflight> {
    let state = context.state();
    let running = history::running(&state, name);
    let caller = request.caller().map(|caller| caller.name.as_str());
    let source = state.sources.get(name);
    let is_source = source.is_some_and(|source| Some(source.deployer().as_str()) == caller);
    let source = source.filter(|source| !source.is_paused && !is_source);
    let author = provenance::author(request);
    // On a single host, an administrator's build is gone when its name is, as in Docker.
    let goes_by_name = state.nodes.len() <= 1 && request.scope().is_none();
    let images = state.stacks.get(name).into_iter().flat_map(|it| &it.images);
    let built = images.filter(|(_, image)| {
        image.pin.digest.is_none() && (image.pin.stored_as.is_some() || !goes_by_name)
    });
    Json(Preflight {
        variables: (state.variables.get(name))
            .map_or_else(Default::default, |it| it.values.clone()),
        commit: running.and_then(|it| it.commit.clone()),
        is_source,
        is_own: running.is_some_and(|it| match &author {
            Some(author) => it.by.split(" as ").next() == Some(author),
            None => request.scope().is_none() && it.by == user_of(context, request),
        }),
        by: running.map(|it| it.by.clone()).unwrap_or_default(),
        source: source.map(|source| source.spec.url.clone()),
        built_images: built.map(|(key, _)| key.clone()).collect(),
    })
}
