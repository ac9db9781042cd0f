//! Pulls the copies that the node's assignment lists: see [`scheduler::images`].
//!
//! A copy of a service's image gets no tag, which could hide a newer build. It is removed by garbage
//! collection, like any image that nothing needs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use scheduler::images::{UnregisteredImage, unregistered};
use scheduler::state::State;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use wharfie_compose::settings::ImageGcSettings;
use wharfie_image::{ImageId, Platform};
use wharfie_model::assignment::{AssignedImages, Assignment};

use super::second_copies;
use crate::Context;
use crate::error::{EngineError, bad_request};

/// A pull may have failed, a user may have removed a copy, or a builder may have a new image.
const INTERVAL: Duration = Duration::from_secs(20);
/// Containers are placed first, and their own pulls give an image its name.
const DELAY: Duration = Duration::from_secs(2);

/// Runs for the lifetime of the node.
pub async fn keep_image_copies(
    context: Arc<Context>,
    settings: ImageGcSettings,
    mut assignment_rx: watch::Receiver<Arc<Assignment>>,
) {
    let mut logged = BTreeSet::new();
    loop {
        sleep(DELAY).await;
        let assigned = assignment_rx.borrow().images.clone();
        let problems = keep(&context, settings, &assigned).await;
        for problem in problems.difference(&logged) {
            tracing::warn!("{problem}");
        }
        logged = problems;
        let is_idle = assigned.is_empty() && context.images.second_copies().is_empty();
        let changed = async {
            let next = assignment_rx.wait_for(|next| next.images != assigned);
            next.await.is_ok()
        };
        let is_open = if is_idle {
            changed.await
        } else {
            timeout(INTERVAL, changed).await.unwrap_or(true)
        };
        if !is_open {
            return;
        }
    }
}

/// Pulls what is missing. Returns a sentence for each failure.
async fn keep(
    context: &Context,
    settings: ImageGcSettings,
    assigned: &AssignedImages,
) -> BTreeSet<String> {
    let mut problems = BTreeSet::new();
    for copy in &assigned.copies {
        if let Err(error) = pull(context, &copy.id, copy.platform.as_deref()).await {
            problems.insert(format!("cannot keep a copy of image {}: {error}", copy.id));
        }
    }
    let (state, copies) = (context.state(), context.images.second_copies());
    for node in state.nodes.values() {
        let is_keeper = assigned.builders.contains(&node.id);
        if (is_keeper || copies.values().any(|copy| copy.owner == node.id))
            && let Err(error) = second_copies::follow(context, settings, node, is_keeper).await
        {
            let node = node.name();
            problems.insert(format!(
                "cannot update the second copies of the images of node {node}: {error}"
            ));
        }
    }
    problems
}

async fn pull(context: &Context, id: &str, platform: Option<&str>) -> Result<(), EngineError> {
    let platform = platform.map_or_else(|| Ok(Platform::host()), str::parse::<Platform>);
    let platform = platform.map_err(|error| bad_request(error.to_string()))?;
    let pulled = context
        .puller
        .peer_images()
        .pull_unnamed(id, &platform)
        .await;
    pulled
        .map(drop)
        .map_err(|error| EngineError::Unavailable(error.to_string()))
}

fn by_id(state: &State) -> BTreeMap<&str, UnregisteredImage<'_>> {
    let images = unregistered(state).into_iter();
    images.map(|image| (image.id, image)).collect()
}

/// Copies the deployed images that no registry has to this node, for a backup. Returns their names here.
/// An image that a user has pruned must not prevent the backup: see [`absent`].
pub(in crate::x) async fn gather(context: &Context, state: &State) -> Vec<String> {
    let mut names = Vec::new();
    for (id, image) in by_id(state) {
        if let Err(error) = pull(context, id, image.platform).await {
            tracing::warn!(%error, image = image.name, "the backup does not contain an image");
            continue;
        }
        let named = context.images.resolve(image.name);
        let has_name = named.is_ok_and(|named| named.id.to_string() == id);
        names.push(if has_name { image.name } else { id }.to_owned());
    }
    names
}

/// Describes the images that [`gather`] has not found.
pub(in crate::x) fn absent(context: &Context) -> Vec<String> {
    let state = context.state();
    let describe = |(id, image): (&str, UnregisteredImage<'_>)| {
        let id = id
            .parse::<ImageId>()
            .ok()
            .filter(|id| !context.images.contains(id))?;
        let (version, name) = (id.short(), image.name);
        Some(format!(
            "version {version} of image {name}, which no node has provided"
        ))
    };
    by_id(&state).into_iter().filter_map(describe).collect()
}
