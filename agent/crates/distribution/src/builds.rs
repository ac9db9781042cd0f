//! Finds the images that users have built or loaded on other nodes.
//!
//! Only *builders* take part: the managers, and the workers with the label `wharfie.builder=true`. Any other
//! worker must not read the images of other services, and must not offer one that would replace them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use wharfie_cluster::peer::{self, Caller, PeerAddress};
use wharfie_image::{Image, ImageError, OwnImage, Platform, Progress};
use wharfie_model::id::NodeId;
use wharfie_model::image::{ImagePin, ResolvedImage};
use wharfie_model::node::{BUILDER_LABEL, Role};
use wharfie_sys::body::Body;

use crate::locate::{RESOLVE_TIMEOUT, ResolveRequest, address_of, latest, not_a_manager};
use crate::{LocalImage, PeerImageError, PeerImages};

pub(crate) const BUILT_PATH: &str = "/peer/images/built";
pub(crate) const OWN_PATH: &str = "/peer/images/own";
/// A builder that hangs must not hold up a node that has its own image.
const WARNING_TIMEOUT: Duration = Duration::from_millis(500);

/// The reason why the builders could not be asked.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error(
        "this worker may not use the images of other nodes; to allow it, run `wharfie node update --label-add {BUILDER_LABEL}=true {0}` on a manager"
    )]
    NotABuilder(NodeId),
    #[error("no manager responded")]
    NoManager,
}

/// The image that a name stands for among the builders.
#[derive(Debug)]
pub struct Lookup<T> {
    pub image: Option<T>,
    /// Explains why there is a later image, or may be one.
    pub warning: Option<String>,
}

/// What the builders have under a name.
#[derive(Default, Serialize, Deserialize)]
struct Answers {
    images: Vec<(LocalImage, NodeId)>,
    /// The names of the builders that have not answered.
    silent: Vec<String>,
    /// The names of those that have.
    names: BTreeMap<NodeId, String>,
}

impl PeerImages {
    /// Resolves a name to the image that a user or a registry has put on this node, or else to the latest
    /// one on any builder. A user's image does not count if the name has been `deployed` with another since.
    pub async fn resolve_with_builds(
        &self,
        name: &str,
        deployed: Option<&ResolvedImage>,
    ) -> Lookup<LocalImage> {
        let local = self.resolve_locally(name);
        if !self.is_in_cluster() || local.as_ref().is_some_and(|it| it.pin.digest.is_some()) {
            let (image, warning) = (local, None);
            return Lookup { image, warning };
        }
        let is_superseded =
            |it: &LocalImage| deployed.is_some_and(|deployed| it.is_superseded_by(deployed));
        if let Some(own) = &local
            && self.is_named_by_user(name)
            && !is_superseded(own)
        {
            let warning = self.warn_of_later_build(name, own).await;
            return Lookup {
                image: local,
                warning,
            };
        }
        let (answers, doubt) = match self.ask_builders(name, RESOLVE_TIMEOUT).await {
            Ok(answers) if answers.silent.is_empty() => (answers, None),
            Ok(answers) => {
                let doubt = format!("{} did not respond", answers.silent.join(", "));
                (answers, Some(doubt))
            }
            Err(reason) => (Answers::default(), Some(reason.to_string())),
        };
        let mut all = answers.images.iter().map(|(image, _)| image).chain(&local);
        let running = all.find(|it| {
            !it.is_cached
                && deployed
                    .is_some_and(|of| it.pin.digest == of.pin.digest && it.pin.is_same(&of.pin))
        });
        let running = running.cloned();
        let local = local.map(|image| (image, self.membership.node().clone()));
        let image = choose(local, answers.images, doubt.is_none());
        let is_passed_over = (image.as_ref().zip(running))
            .is_some_and(|(image, running)| is_superseded(image) && image.is_later_than(&running));
        let warning = if is_passed_over {
            Some(format!(
                "the stack keeps an earlier build of {name}, because it was deployed after the latest one was made: build or tag the latest one again to deploy it"
            ))
        } else {
            doubt.map(|it| format!("another node may have a later build of {name}: {it}"))
        };
        Lookup { image, warning }
    }

    async fn warn_of_later_build(&self, name: &str, own: &LocalImage) -> Option<String> {
        let answers = self.ask_builders(name, WARNING_TIMEOUT).await;
        let Answers {
            mut images, names, ..
        } = answers.ok()?;
        images.retain(|(image, _)| !image.is_cached && image.is_later_than(own));
        let node = names.get(&latest(images)?.1)?;
        Some(format!(
            "using this node's image {name}, although there is a later one on {node}: run `wharfie image rm {name}` here to use that"
        ))
    }

    /// Pulls the image that [`Self::resolve_with_builds`] finds, unless it is from a registry. The copy gets
    /// no name, which would hide the next build.
    ///
    /// # Errors
    ///
    /// As [`Self::pull`].
    pub async fn pull_built(
        &self,
        name: &str,
        platform: &Platform,
    ) -> Result<Lookup<Arc<Image>>, PeerImageError> {
        let Lookup { image, warning } = self.resolve_with_builds(name, None).await;
        let image = match image.filter(|it| it.pin.digest.is_none()) {
            Some(image) => match self
                .pull_unnamed(
                    image
                        .pin
                        .id_for(&platform.architecture)
                        .unwrap_or(&image.pin.id),
                    platform,
                )
                .await
            {
                Err(PeerImageError::Image(ImageError::Platform { .. })) => None,
                pulled => Some(pulled?),
            },
            None => None,
        };
        Ok(Lookup { image, warning })
    }

    /// Pulls an image by its ID, unless this node has it.
    ///
    /// # Errors
    ///
    /// As [`Self::pull`].
    pub async fn pull_unnamed(
        &self,
        id: &str,
        platform: &Platform,
    ) -> Result<Arc<Image>, PeerImageError> {
        if let Ok(image) = self.images.resolve(id) {
            return Ok(image);
        }
        let name = id.parse().map_err(ImageError::from)?;
        let pin = ImagePin::new(id.to_owned(), None);
        self.pull(&pin, &name, platform, &Progress::new()).await
    }

    /// Lists another node's [own images](wharfie_image::Images::own_images). Returns `None` if it does not
    /// answer, or this node is not a manager.
    pub async fn own_images_of(&self, node: &NodeId) -> Option<Vec<OwnImage>> {
        let address = address_of(self.states.get()?.borrow().nodes.get(node)?)?;
        let peers = self.membership.peers();
        let listed = peers.call(&address, OWN_PATH, &()).await;
        (listed.inspect_err(|error| tracing::debug!(%node, %error, "cannot list a node's images")))
            .ok()
    }

    fn is_named_by_user(&self, name: &str) -> bool {
        let image = self.images.resolve(name);
        image.is_ok_and(|image| !self.images.is_cached(&image.id))
    }

    async fn ask_builders(&self, name: &str, limit: Duration) -> Result<Answers, AskError> {
        if self.membership.role() == Some(Role::Manager) {
            return Ok(self.gather_answers(name, limit).await);
        }
        let request = ResolveRequest {
            name: name.to_owned(),
        };
        // The manager may wait for the other builders.
        match timeout(2 * limit, self.ask_managers(BUILT_PATH, &request)).await {
            Ok(Ok(Some(answers))) => Ok(answers),
            Ok(Ok(None)) => Err(AskError::NotABuilder(self.membership.node().clone())),
            Ok(Err(_)) | Err(_) => Err(AskError::NoManager),
        }
    }

    /// Runs on a manager, which answers too.
    async fn gather_answers(&self, name: &str, limit: Duration) -> Answers {
        let own = self.membership.node();
        let state = self.states.get().map(|states| states.borrow().clone());
        // A new manager's state is empty until it has received the log.
        let builders: Vec<(NodeId, String, Option<PeerAddress>)> =
            match state.filter(|state| state.nodes.contains_key(own)) {
                Some(state) => (state.nodes.values())
                    .filter(|node| node.is_builder())
                    .map(|node| (node.id.clone(), node.name().to_owned(), address_of(node)))
                    .collect(),
                None => (self.membership.managers().into_iter())
                    .map(|it| (it.node.clone(), it.node.to_string(), Some(it)))
                    .collect(),
            };
        let addresses = builders.iter().filter_map(|(_, _, it)| it.clone());
        let others = addresses.filter(|it| it.node != *own).collect();
        let mut found = self.ask_for_name(others, name, limit).await;
        found.insert(own.clone(), self.latest_here(name));
        let mut answers = Answers::default();
        for (id, node_name, _) in builders {
            match found.remove(&id) {
                Some(image) => {
                    answers.names.insert(id.clone(), node_name);
                    answers.images.extend(image.map(|image| (image, id)));
                }
                None => answers.silent.push(node_name),
            }
        }
        answers
    }
}

/// Returns the latest image. A deployment's copy carries the time of its arrival, which says little, so it
/// counts only if its original may be missing from the answers.
fn choose(
    local: Option<(LocalImage, NodeId)>,
    mut others: Vec<(LocalImage, NodeId)>,
    have_all_answered: bool,
) -> Option<LocalImage> {
    if local.is_some() {
        others.retain(|(image, _)| !image.is_cached && image.pin.digest.is_none());
    }
    others.extend(local);
    if have_all_answered && others.iter().any(|(image, _)| !image.is_deployed_copy()) {
        others.retain(|(image, _)| !image.is_deployed_copy());
    }
    Some(latest(others)?.0)
}

/// Answers a worker's lookup, or `null` if it is not a builder.
pub(crate) async fn serve_built(
    peer_images: Arc<PeerImages>,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    let Some(state) = peer_images.states.get().map(|it| it.borrow().clone()) else {
        return not_a_manager();
    };
    let name = match peer::read_json::<ResolveRequest>(request.into_body()).await {
        Ok(request) => request.name,
        Err(error) => return error.refusal(),
    };
    if !(state.nodes.get(&caller.node)).is_some_and(|node| node.is_builder()) {
        return peer::answer(&None::<Answers>);
    }
    let answers = peer_images.gather_answers(&name, RESOLVE_TIMEOUT).await;
    peer::answer(&Some(answers))
}

pub(crate) async fn serve_own(
    peer_images: Arc<PeerImages>,
    _caller: Caller,
    _request: Request<Incoming>,
) -> Response<Body> {
    peer::answer(&peer_images.images.own_images())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `ID@TIME`. A `~` before it marks a deployment's copy.
    fn image(text: &str) -> (LocalImage, NodeId) {
        let (id, time) = text.trim_start_matches('~').split_once('@').unwrap();
        let json = serde_json::json!({
            "pin": {"id": id}, "updated": time.parse::<u64>().unwrap(), "is_cached": text.starts_with('~'),
        });
        (serde_json::from_value(json).unwrap(), NodeId::new(id))
    }

    #[test]
    fn a_copy_that_arrived_late_does_not_hide_a_build() {
        for (local, others, have_all_answered, expected) in [
            (Some("~old@9"), "new@5", true, "new"),
            (None, "~old@9 new@5 older@3", true, "new"),
            (Some("~copy@9"), "~other@10", true, "copy"),
            (None, "~copy@9", true, "copy"),
            // The silent node may have built it.
            (Some("~copy@9"), "old@5", false, "copy"),
            (Some("~copy@9"), "new@10", false, "new"),
        ] {
            let others = others.split(' ').map(image).collect();
            let chosen = choose(local.map(image), others, have_all_answered);
            assert_eq!(chosen.unwrap().pin.id, expected);
        }
    }
}
