//! Keeps this node's disk from filling: deduplicates layers, and removes unused images and build cache.
//!
//! As with the kubelet, the age of an image counts from when this process first saw it unused. An image that
//! its stack has retired does not wait for the disk to fill.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::statvfs::statvfs;
use wharfie_builder::PruneSelection;
use wharfie_compose::settings::ImageGcSettings;
use wharfie_distribution::UnusedImage;
use wharfie_image::{ComparedLayers, ImageId};
use wharfie_sys::tasks;

use crate::Context;
use crate::docker::images::publish_removal;
use crate::error::EngineError;

const DEDUP_INTERVAL: Duration = Duration::from_secs(10);
const MAX_COLLECTION_INTERVAL: Duration = Duration::from_secs(60);

/// Runs for the lifetime of the node.
pub async fn collect_images(context: Arc<Context>, settings: ImageGcSettings) {
    let (mut compared, mut unused_since) = (ComparedLayers::default(), BTreeMap::new());
    let mut collected_at = Instant::now();
    loop {
        tokio::time::sleep(
            settings
                .min_age
                .clamp(Duration::from_secs(1), DEDUP_INTERVAL),
        )
        .await;
        context.images.finish_removals().await;
        let (images, active) = (context.images.clone(), active_images(&context));
        let deduplicated = tasks::spawn_blocking(move || {
            images.deduplicate(&active, &mut compared);
            compared
        });
        compared = deduplicated.await.unwrap_or_default();
        if collected_at.elapsed() >= settings.min_age.min(MAX_COLLECTION_INTERVAL) {
            collected_at = Instant::now();
            if let Err(error) = collect(&context, settings, &mut unused_since).await {
                tracing::warn!(%error, "cannot remove unused images");
            }
        }
    }
}

/// Returns the current images of all services, which may get a container here at any moment.
fn active_images(context: &Context) -> BTreeSet<ImageId> {
    let state = context.state();
    let pins = state
        .services
        .values()
        .flat_map(|service| service.spec.container.pins());
    pins.flat_map(|pin| pin.ids())
        .filter_map(|id| id.parse().ok())
        .collect()
}

async fn collect(
    context: &Context,
    settings: ImageGcSettings,
    unused_since: &mut BTreeMap<ImageId, Instant>,
) -> Result<(), EngineError> {
    let is_short = bytes_above(context, settings.high_threshold)? > 0;
    let excess = || {
        if is_short {
            bytes_above(context, settings.low_threshold)
        } else {
            Ok(0)
        }
    };
    // The cache comes first: it holds the layers of built images, and needs no manager.
    if let Some(age) = settings.max_age {
        prune_cache(context, age, 0).await?;
    }
    if let bytes @ 1.. = excess()? {
        prune_cache(
            context,
            settings.min_age,
            context.images.free_space()? + bytes,
        )
        .await?;
    }
    let (before, now) = (std::mem::take(unused_since), Instant::now());
    let mut images = unused(context).await?;
    let since = |unused: &UnusedImage| before.get(&unused.image.id).copied().unwrap_or(now);
    images.sort_by_key(|unused| (since(unused), unused.image.updated, unused.image.id));
    unused_since.extend(images.iter().map(|unused| (unused.image.id, since(unused))));
    for unused in &images {
        let age = now - since(unused);
        let is_expired =
            !unused.retired_as.is_empty() || settings.max_age.is_some_and(|limit| age >= limit);
        if age > settings.min_age && (is_expired || excess()? > 0) {
            remove(context, unused).await?;
        }
    }
    Ok(())
}

async fn prune_cache(
    context: &Context,
    unused_for: Duration,
    min_free_space: u64,
) -> Result<(), EngineError> {
    let mut selection = PruneSelection::default();
    (selection.unused_for, selection.min_free_space) = (unused_for, min_free_space);
    if !context.builder.cache_usage().await.is_empty() {
        context.builder.prune(&selection).await?;
    }
    Ok(())
}

/// Returns how many bytes the disk uses beyond a percentage.
pub(super) fn bytes_above(context: &Context, percent: u8) -> Result<u64, EngineError> {
    let (used, allowed) = used_and_allowed_bytes(context, percent)?;
    Ok(used.saturating_sub(allowed))
}

/// Returns how many more bytes the disk may use until it reaches a percentage.
pub(super) fn bytes_below(context: &Context, percent: u8) -> Result<u64, EngineError> {
    let (used, allowed) = used_and_allowed_bytes(context, percent)?;
    Ok(allowed.saturating_sub(used))
}

/// Computes percentages as df(1) does.
fn used_and_allowed_bytes(context: &Context, percent: u8) -> Result<(u64, u64), EngineError> {
    let disk =
        statvfs(&context.images.layers_root()).map_err(|error| EngineError::internal(&error))?;
    let used = disk.blocks().saturating_sub(disk.blocks_free());
    let allowed = (used + disk.blocks_available()) * u64::from(percent) / 100;
    Ok((used * disk.fragment_size(), allowed * disk.fragment_size()))
}

/// Returns the images that this node may remove on its own, and that nothing in the cluster needs.
pub(super) async fn unused(context: &Context) -> Result<Vec<UnusedImage>, EngineError> {
    let images = &context.images;
    let unused = context.puller.peer_images().unused(&images.list()).await;
    let mut unused = unused.map_err(|error| EngineError::Unavailable(error.to_string()))?;
    unused.retain(|unused| images.is_collectable(&unused.image.id, &unused.retired_as));
    Ok(unused)
}

pub(super) async fn remove(context: &Context, unused: &UnusedImage) -> Result<(), EngineError> {
    let image = unused.image.id;
    let removed = context.images.collect(image, &unused.retired_as).await?;
    if !removed.is_empty() {
        tracing::info!(%image, "removed an unused image");
        publish_removal(context, &removed);
    }
    Ok(())
}
