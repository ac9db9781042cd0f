//! Compares this node's images with the cluster's [needs](scheduler::images::needs). A worker asks a manager,
//! which answers only about the images in the question.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use scheduler::images::{self, Needs};
use serde::{Deserialize, Serialize};
use wharfie_cluster::peer::{self, Caller};
use wharfie_image::{Image, Reference};
use wharfie_model::id::NodeId;
use wharfie_model::image::RetiredImage;
use wharfie_sys::body::Body;
use wharfie_sys::time_format::unix_seconds;

use crate::{PeerImageError, PeerImages};

pub(crate) const PATH: &str = "/peer/images/needed";
/// Keeps a request small.
const IMAGES_PER_REQUEST: usize = 50;

/// An image that no container, service or rollback needs.
pub struct UnusedImage {
    pub image: Arc<Image>,
    /// The names under which stacks have retired it, unless a user has named it since.
    pub retired_as: Vec<Reference>,
}

/// The part of the needs that concerns some [keys](keys_of).
#[derive(Serialize, Deserialize)]
struct Answer {
    needed: BTreeSet<String>,
    retired: Vec<RetiredImage>,
}

impl Answer {
    fn new(needs: Needs, asked: &BTreeSet<String>) -> Self {
        let names = needs.names.iter();
        let names = names.filter_map(|name| Some(key(&name.parse().ok()?)));
        let all = needs.digests.into_iter().chain(names);
        let mut retired = needs.retired;
        retired.retain(|image| asked.contains(&image.id));
        Self {
            needed: all.filter(|key| asked.contains(key)).collect(),
            retired,
        }
    }

    fn unused(&self, image: &Arc<Image>) -> Option<UnusedImage> {
        if keys_of(image).any(|key| self.needed.contains(&key)) {
            return None;
        }
        let id = image.id.to_string();
        let mut retired = Vec::from_iter(self.retired.iter().filter(|retired| retired.id == id));
        if retired
            .iter()
            .all(|retired| unix_seconds(retired.at) < image.updated)
        {
            retired.clear();
        }
        let names = retired
            .iter()
            .filter_map(|retired| retired.name.parse().ok());
        Some(UnusedImage {
            image: image.clone(),
            retired_as: names.collect(),
        })
    }
}

fn key(name: &Reference) -> String {
    name.digest()
        .map_or_else(|| name.canonical(), ToString::to_string)
}

/// Returns the ID, the registry digests and the names by which the cluster may refer to an image.
fn keys_of(image: &Image) -> impl Iterator<Item = String> {
    let names = image.tags.iter().chain(&image.digests);
    names.map(key).chain([image.id.to_string()])
}

impl PeerImages {
    /// Returns those of the images that nothing in the cluster needs.
    ///
    /// # Errors
    ///
    /// Returns [`PeerImageError::UnknownNeeds`] if that cannot be known.
    pub async fn unused(&self, images: &[Arc<Image>]) -> Result<Vec<UnusedImage>, PeerImageError> {
        let mut unused = Vec::new();
        for images in images.chunks(IMAGES_PER_REQUEST) {
            let asked = images.iter().flat_map(|image| keys_of(image)).collect();
            let answer = match self.answer(self.membership.node(), &asked) {
                Some(answer) => answer,
                None => self
                    .ask_managers(PATH, &asked)
                    .await
                    .map_err(|reason| PeerImageError::UnknownNeeds { reason })?,
            };
            unused.extend(images.iter().filter_map(|image| answer.unused(image)));
        }
        Ok(unused)
    }

    /// Returns `None` on a worker, and if the state lacks the requester, as that of a new manager does.
    fn answer(&self, requester: &NodeId, asked: &BTreeSet<String>) -> Option<Answer> {
        let state = self.states.get()?.borrow().clone();
        state.nodes.get(requester)?;
        Some(Answer::new(images::needs(&state), asked))
    }
}

pub(crate) async fn serve(
    peer_images: Arc<PeerImages>,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    match peer::read_json(request.into_body())
        .await
        .map(|asked| peer_images.answer(&caller.node, &asked))
    {
        Ok(Some(answer)) => peer::answer(&answer),
        Ok(None) => peer::refuse(
            StatusCode::SERVICE_UNAVAILABLE,
            "this manager has not caught up yet",
        ),
        Err(error) => error.refusal(),
    }
}
