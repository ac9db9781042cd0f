//! `GET /system/df`: the disk usage of this node's images, containers and volumes.
//!
//! As in Docker, volumes with `driver_opts` are left out: their data is somewhere else.

use std::collections::BTreeMap;

use scheduler::state::State;
use serde_json::{Value, json};

use super::{containers, images, volumes};
use crate::api::Context;
use crate::api::error::bad_request;
use crate::api::request::ApiRequest;
use crate::api::response;
use crate::api::response::ApiResult;
use crate::build::CacheUsage;
use crate::system::disk_usage;
use crate::system::time_format;

/// Values of the parameter `type`.
const TYPES: [&str; 4] = ["container", "image", "volume", "build-cache"];

/// `GET /system/df?type=`
pub(in crate::api) async fn df(context: &Context, request: &ApiRequest) -> ApiResult {
    let types: Vec<&str> = request.params.all("type").collect();
    if let Some(unknown) = types.iter().find(|name| !TYPES.contains(*name)) {
        return Err(bad_request(format!("unknown object type: {unknown}")));
    }
    let is_requested = |name: &str| types.is_empty() || types.contains(&name);
    let state = context.state();
    let mut body = serde_json::Map::new();
    if is_requested("image") {
        let cached = context.images.cached_bytes();
        let layers = context.images.disk_usage().layers.saturating_sub(cached);
        body.insert("LayersSize".into(), json!(layers));
        body.insert("Images".into(), json!(image_rows(context, &state)));
    }
    if is_requested("container") {
        let rows = containers::disk_usage(context, &state).await;
        body.insert("Containers".into(), json!(rows));
    }
    if is_requested("volume") {
        let rows = volume_rows(context, &state).await;
        body.insert("Volumes".into(), json!(rows));
    }
    if is_requested("build-cache") {
        let usage = context.builder.cache_usage().await;
        let size: u64 = usage.iter().map(|cache| cache.size).sum();
        body.insert("BuildCache".into(), usage.iter().map(cache_row).collect());
        body.insert("BuilderSize".into(), json!(size));
    }
    response::json(&body)
}

fn cache_row(cache: &CacheUsage) -> Value {
    json!({
        "ID": cache.id,
        "Type": cache.kind,
        "Description": cache.description,
        "InUse": false,
        "Shared": false,
        "Size": cache.size,
        "CreatedAt": time_format::NEVER,
        "LastUsedAt": null,
        "UsageCount": 1,
    })
}

fn image_rows(context: &Context, state: &State) -> Vec<Value> {
    let shared_sizes = context.images.shared_sizes();
    context
        .images
        .list()
        .iter()
        .map(|image| {
            let mut row = images::row(state, image);
            if let Some(shared_size) = shared_sizes.get(&image.id) {
                row["SharedSize"] = json!(shared_size);
            }
            row
        })
        .collect()
}

async fn volume_rows(context: &Context, state: &State) -> Vec<Value> {
    let mut volumes = volumes::all(context, state).await;
    volumes.retain(|name, row| {
        let is_on_this_node = context.volumes.data_path(name).exists();
        is_on_this_node && row.spec.driver_opts.is_empty()
    });
    let sizes = volume_sizes(context, volumes.keys()).await;
    let ref_counts = volumes::count_refs(state, &volumes);
    volumes
        .iter()
        .map(|(name, row)| {
            let mut body = volumes::describe(context, row);
            body["UsageData"] = json!({
                "Size": sizes.get(name),
                "RefCount": ref_counts.get(name).copied().unwrap_or_default(),
            });
            body
        })
        .collect()
}

/// The bytes of each volume on this node.
pub(super) async fn volume_sizes(
    context: &Context,
    names: impl Iterator<Item = &String>,
) -> BTreeMap<String, u64> {
    let paths = names.map(|name| (name.clone(), context.volumes.data_path(name)));
    disk_usage::of(paths.collect()).await
}
