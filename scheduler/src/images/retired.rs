//! Records the images that leave a stack's history after later ones of their repository have replaced them.
//!
//! An image that is tagged by commit keeps its name forever, so only this record tells it from an image that
//! a user wants to keep.

use std::collections::BTreeSet;
use std::sync::Arc;

use wharfie_model::deployment::Deployment;
use wharfie_model::image::RetiredImage;

use crate::state::{Change, Draft};

/// Nodes collect within minutes. One that is away for more than this many images keeps the oldest ones.
const MAX_RETIRED: usize = 100;

/// Retires the images of the `removed` deployments that none of the `kept` ones has.
pub(crate) fn retire(
    draft: &mut Draft<'_>,
    stack: &str,
    removed: &[Arc<Deployment>],
    kept: &[Arc<Deployment>],
) {
    let mut gone = images(removed);
    if gone.is_empty() {
        return;
    }
    let kept = images(kept);
    let repositories: BTreeSet<&str> = kept.iter().map(|(name, _)| repository(name)).collect();
    gone.retain(|image| !kept.contains(image) && repositories.contains(repository(image.0)));
    let Some(record) = draft.state().stacks.get(stack).filter(|_| !gone.is_empty()) else {
        return;
    };
    let mut record = record.clone();
    let retired = &mut Arc::make_mut(&mut record).retired_images;
    retired.extend(gone.into_iter().map(|(name, id)| RetiredImage {
        name: name.to_owned(),
        id: id.to_owned(),
        at: draft.now,
    }));
    retired.drain(..retired.len().saturating_sub(MAX_RETIRED));
    draft.push(Change::SetStack(record));
}

/// Returns the name and the ID of each pinned image.
fn images(deployments: &[Arc<Deployment>]) -> BTreeSet<(&str, &str)> {
    deployments
        .iter()
        .flat_map(|deployment| deployment.definition.services.values())
        .flat_map(|spec| spec.container.named_pins())
        .flat_map(|(name, pin)| pin.ids().map(move |id| (name, id)))
        .collect()
}

/// Returns a name without its tag and digest.
fn repository(name: &str) -> &str {
    let name = name.split_once('@').map_or(name, |(name, _)| name);
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        Some(_) | None => name,
    }
}
