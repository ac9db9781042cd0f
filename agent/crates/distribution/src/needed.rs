//! Tells which images the cluster still needs. Only a manager knows the schedules and the history.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use scheduler::state::State;
use wharfie_cluster::peer::{self, Caller};
use wharfie_image::{Image, Reference};
use wharfie_model::id::NodeId;
use wharfie_sys::body::Body;

use crate::{PeerImageError, PeerImages};

pub(crate) const PATH: &str = "/peer/images/needed";
/// Keeps a request small.
const IMAGES_PER_REQUEST: usize = 50;

/// Returns those IDs, registry digests and names that a container, a service or a rollback refers to.
/// Returns `None` if the state lacks the requester, as that of a new manager does.
fn needed(state: &State, requester: &NodeId, asked: &BTreeSet<String>) -> Option<BTreeSet<String>> {
    state.nodes.get(requester)?;
    let versions = state
        .services
        .values()
        .flat_map(|it| it.versions.values().chain([&it.spec]))
        .map(AsRef::as_ref);
    let history = state
        .deployments
        .values()
        .flat_map(|it| it.definition.services.values());
    let resolved = state.stacks.values().flat_map(|it| it.images.values());
    let (mut pins, mut keys) = (Vec::from_iter(resolved.map(|it| &it.pin)), BTreeSet::new());
    for spec in history.chain(versions).map(|it| &it.container) {
        pins.extend(spec.pins());
        let own = spec.pin.is_none().then_some(spec.image.as_str());
        let unpinned = spec
            .mounted_images()
            .filter(|name| !spec.mount_pins.contains_key(*name))
            .chain(own);
        keys.extend(unpinned.filter_map(|name| Some(key(&name.parse().ok()?))));
    }
    keys.extend(
        pins.iter()
            .flat_map(|pin| pin.ids().chain(pin.digest.as_deref()))
            .map(str::to_owned),
    );
    let running = state
        .tasks
        .values()
        .filter_map(|task| asked.get(task.status.image_id.as_deref()?));
    Some(asked.intersection(&keys).chain(running).cloned().collect())
}

fn key(name: &Reference) -> String {
    name.digest()
        .map_or_else(|| name.canonical(), ToString::to_string)
}

fn keys_of(image: &Arc<Image>) -> Vec<String> {
    image
        .tags
        .iter()
        .chain(&image.digests)
        .map(key)
        .chain([image.id.to_string()])
        .collect()
}

impl PeerImages {
    /// Returns the images that this node may remove on its own, and that nothing in the cluster needs.
    ///
    /// # Errors
    ///
    /// Returns [`PeerImageError::NoManager`] if that cannot be known.
    pub async fn unused(&self) -> Result<Vec<Arc<Image>>, PeerImageError> {
        let mut unused = Vec::new();
        for images in self.images.collectable().chunks(IMAGES_PER_REQUEST) {
            let asked = images.iter().flat_map(keys_of).collect();
            let needed = match self.needed_here(self.membership.node(), &asked) {
                Some(needed) => needed,
                None => self.ask_managers(PATH, &asked).await.map_err(|reason| {
                    PeerImageError::NoManager {
                        image: "a use for this node's images".to_owned(),
                        reason,
                    }
                })?,
            };
            unused.extend(
                images
                    .iter()
                    .filter(|image| !keys_of(image).iter().any(|key| needed.contains(key)))
                    .cloned(),
            );
        }
        Ok(unused)
    }

    fn needed_here(
        &self,
        requester: &NodeId,
        asked: &BTreeSet<String>,
    ) -> Option<BTreeSet<String>> {
        let state = self.states.get()?.borrow().clone();
        needed(&state, requester, asked)
    }
}

pub(crate) async fn serve(
    peer_images: Arc<PeerImages>,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    match peer::read_json(request.into_body())
        .await
        .map(|asked| peer_images.needed_here(&caller.node, &asked))
    {
        Ok(Some(needed)) => peer::answer(&needed),
        Ok(None) => peer::refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "this manager has not caught up yet",
        ),
        Err(error) => error.refusal(),
    }
}
