//! `GET /system/df`: the disk usage of this node's images, containers and volumes.
//!
//! As in Docker, volumes with `driver_opts` are excluded because their data is stored elsewhere.

use std::collections::BTreeMap;

use scheduler::state::State;
use wharfie_api_types::docker::container::ContainerSummary;
use wharfie_api_types::docker::image::ImageSummary;
use wharfie_api_types::docker::usage::{CacheRecord, DiskUsage, UsageSummary};
use wharfie_api_types::docker::volume::{VolumeInspect, VolumeUsageData};
use wharfie_builder::CacheUsage;
use wharfie_sys::disk_usage;
use wharfie_sys::time_format;

use super::{containers, images, volumes};
use crate::Context;
use crate::error::bad_request;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::version::{self, ApiVersion};

/// Valid values of the `type` parameter.
const TYPES: [&str; 4] = ["container", "image", "volume", "build-cache"];

/// `GET /system/df?type=&verbose=`
pub async fn df(context: &Context, request: &ApiRequest) -> ApiResult {
    let types: Vec<&str> = request.params.all("type").collect();
    if let Some(unknown) = types.iter().find(|name| !TYPES.contains(*name)) {
        return Err(bad_request(format!("unknown object type: {unknown}")));
    }
    let is_requested = |name: &str| types.is_empty() || types.contains(&name);
    let state = context.state();
    let is_verbose = request.version.is_at_least(52) && request.params.flag("verbose");
    let mut body = DiskUsage::default();
    if is_requested("image") {
        let usage = image_usage(context, image_rows(context, &state, request.version));
        body.layers_size = Some(usage.total_size);
        (body.image_usage, body.images) = split(usage, is_verbose);
    }
    if is_requested("container") {
        let rows = containers::disk_usage(context, &state).await;
        let size = |row: &ContainerSummary| row.size_rw.unwrap_or(0);
        let usage = summarize(rows, size, ContainerSummary::is_active);
        (body.container_usage, body.containers) = split(usage, is_verbose);
    }
    if is_requested("volume") {
        let rows = volume_rows(context, volumes::all(context, &state).await?, &state).await;
        let usage = summarize(rows, VolumeInspect::bytes, |row| row.ref_count() != 0);
        (body.volume_usage, body.volumes) = split(usage, is_verbose);
    }
    if is_requested("build-cache") {
        let caches = context.builder.cache_usage().await;
        let rows = caches.iter().map(cache_row).collect();
        let usage = summarize(rows, |row| row.size, |row| row.in_use);
        body.builder_size = Some(usage.total_size);
        (body.build_cache_usage, body.build_cache) = split(usage, is_verbose);
    }
    response::json(&request.version.select(version::DISK_USAGE, body))
}

fn summarize<T>(rows: Vec<T>, size: fn(&T) -> u64, is_active: fn(&T) -> bool) -> UsageSummary<T> {
    UsageSummary {
        total_count: rows.len(),
        active_count: rows.iter().filter(|row| is_active(row)).count(),
        total_size: rows.iter().map(size).sum(),
        reclaimable: rows.iter().filter(|row| !is_active(row)).map(size).sum(),
        items: Some(rows),
    }
}

/// Returns the summary and the list beside it. A verbose response keeps the items in the summary instead.
fn split<T>(
    mut usage: UsageSummary<T>,
    is_verbose: bool,
) -> (Option<UsageSummary<T>>, Option<Vec<T>>) {
    let list = usage.items.take_if(|_| !is_verbose);
    (Some(usage), list)
}

fn image_usage(context: &Context, rows: Vec<ImageSummary>) -> UsageSummary<ImageSummary> {
    let mut usage = summarize(rows, ImageSummary::unique_bytes, |row| row.containers != 0);
    // Count shared layers as reclaimable, as the docker CLI does for older API versions.
    let used = usage.total_size - usage.reclaimable;
    let cached = context.images.cached_bytes();
    usage.total_size = context.images.disk_usage().layers.saturating_sub(cached);
    usage.reclaimable = usage.total_size.saturating_sub(used);
    usage
}

fn cache_row(cache: &CacheUsage) -> CacheRecord {
    CacheRecord {
        id: cache.id.clone(),
        kind: cache.kind.to_owned(),
        description: cache.description.clone(),
        in_use: false,
        shared: false,
        size: cache.size,
        created_at: time_format::NEVER.to_owned(),
        last_used_at: None,
        usage_count: 1,
    }
}

fn image_rows(context: &Context, state: &State, version: ApiVersion) -> Vec<ImageSummary> {
    let shared_sizes = context.images.shared_sizes();
    context
        .images
        .list()
        .iter()
        .map(|image| {
            let mut row = images::row(state, image, version);
            if let Some(shared_size) = shared_sizes.get(&image.id) {
                row.shared_size = shared_size.cast_signed();
            }
            row
        })
        .collect()
}

async fn volume_rows(
    context: &Context,
    mut volumes: BTreeMap<String, volumes::VolumeRow>,
    state: &State,
) -> Vec<VolumeInspect> {
    volumes.retain(|name, row| {
        let is_on_this_node = context.volumes.data_path(name).exists();
        is_on_this_node && row.spec.is_plain()
    });
    let sizes = volume_sizes(context, volumes.keys()).await;
    let ref_counts = volumes::count_refs(state, &volumes);
    volumes
        .iter()
        .map(|(name, row)| {
            let ref_count = ref_counts.get(name).copied().unwrap_or(0);
            VolumeInspect {
                usage_data: Some(VolumeUsageData {
                    size: sizes.get(name).map(|size| size.cast_signed()),
                    ref_count: i64::try_from(ref_count).unwrap_or(i64::MAX),
                }),
                ..volumes::describe(context, row)
            }
        })
        .collect()
}

/// Returns the size of each volume on this node, in bytes.
pub(super) async fn volume_sizes(
    context: &Context,
    names: impl Iterator<Item = &String>,
) -> BTreeMap<String, u64> {
    let paths = names.map(|name| (name.clone(), context.volumes.data_path(name)));
    disk_usage::of(paths.collect()).await
}
