//! Keeps a second copy of each builder's own images on one other manager, whether they are deployed or not.
//!
//! ```text
//! the owner lists it ───────────► pull it, and give it the owner's names
//! the owner no longer lists it ─► remove it, unless a service needs it
//! the owner does not answer ────► keep it: it may be the last copy
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use wharfie_compose::settings::ImageGcSettings;
use wharfie_image::{ImageId, OwnImage, SecondCopy};
use wharfie_model::id::NodeId;
use wharfie_model::node::{Node, NodeStatus};

use super::gc;
use crate::Context;
use crate::error::{EngineError, bad_request};

/// Most builds are soon deployed, or replaced by the next one.
const MIN_AGE: Duration = Duration::from_secs(60);

/// Compares this manager's copies with a node's images. Only the node's keeper makes new ones.
pub(super) async fn follow(
    context: &Context,
    settings: ImageGcSettings,
    node: &Node,
    is_keeper: bool,
) -> Result<(), EngineError> {
    let owner = &node.id;
    let Some(images) = context.puller.peer_images().own_images_of(owner).await else {
        if node.status != NodeStatus::Ready {
            return Ok(());
        }
        let reason = "the node does not list its images";
        return Err(EngineError::Unavailable(reason.to_owned()));
    };
    // The owner has just confirmed its images, so a full disk need not keep them.
    let is_short = gc::bytes_above(context, settings.high_threshold)? > 0;
    let wanted = Vec::from_iter(images.iter().filter(|_| !is_short));
    let mut result = Ok(());
    for image in images.iter().filter(|_| is_keeper) {
        let is_here = context.images.contains(&image.id);
        let is_due = !is_here && image.age >= MIN_AGE.as_secs();
        if is_due && (is_short || image.size > gc::bytes_below(context, settings.low_threshold)?) {
            result = result.and(Err(no_room(image, settings)));
        } else if is_due || is_here && !is_short {
            result = result.and(copy(context, image, owner).await);
        }
    }
    // The copy of an earlier build stays until its successor has arrived.
    let is_needed = |id: &ImageId, copy: &SecondCopy| {
        wanted.iter().any(|image| {
            let is_successor = image.tags.iter().any(|tag| copy.tags.contains(tag));
            image.id == *id || is_keeper && is_successor && !context.images.contains(&image.id)
        })
    };
    let mut copies = context.images.second_copies();
    copies.retain(|id, copy| copy.owner == *owner && !is_needed(id, copy));
    release(context, copies.into_keys().collect()).await?;
    result
}

fn no_room(image: &OwnImage, settings: ImageGcSettings) -> EngineError {
    let name = (image.tags.first()).map_or_else(|| image.id.to_string(), ToString::to_string);
    EngineError::Unavailable(format!(
        "no room for {name}: the disk would be more than {}% full. Free some space, or raise \
         `image-gc.low-threshold`",
        settings.low_threshold
    ))
}

async fn copy(context: &Context, image: &OwnImage, owner: &NodeId) -> Result<(), EngineError> {
    let platform =
        (image.platform.parse()).map_err(|_| bad_request("invalid platform".to_owned()))?;
    let (id, peer_images) = (image.id.to_string(), context.puller.peer_images());
    let pulled = peer_images.pull_unnamed(&id, &platform).await;
    pulled.map_err(|error| EngineError::Unavailable(error.to_string()))?;
    Ok(context.images.keep_second_copy(image, owner).await?)
}

async fn release(context: &Context, copies: BTreeSet<ImageId>) -> Result<(), EngineError> {
    if copies.is_empty() {
        return Ok(());
    }
    for id in &copies {
        context.images.release_second_copy(*id).await?;
    }
    for unused in gc::unused(context).await? {
        if copies.contains(&unused.image.id) {
            gc::remove(context, &unused).await?;
        }
    }
    Ok(())
}
