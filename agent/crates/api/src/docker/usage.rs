//! `GET /system/df`: the disk usage of this node's images, containers and volumes.
//!
//! As in Docker, volumes with `driver_opts` are left out: their data is somewhere else.

use std::collections::BTreeMap;

use scheduler::state::State;
use serde::Serialize;
use serde_json::{Value, json};
use wharfie_builder::CacheUsage;
use wharfie_sys::disk_usage;
use wharfie_sys::time_format;

use super::{containers, images, volumes};
use crate::Context;
use crate::error::bad_request;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::version;

/// Values of the parameter `type`.
const TYPES: [&str; 4] = ["container", "image", "volume", "build-cache"];

/// `GET /system/df?type=&verbose=`
pub(crate) async fn df(context: &Context, request: &ApiRequest) -> ApiResult {
    let types: Vec<&str> = request.params.all("type").collect();
    if let Some(unknown) = types.iter().find(|name| !TYPES.contains(*name)) {
        return Err(bad_request(format!("unknown object type: {unknown}")));
    }
    let is_requested = |name: &str| types.is_empty() || types.contains(&name);
    let state = context.state();
    let mut body = json!({});
    let mut add = |list: &str, summary: &str, usage: Usage, rows: Vec<Value>| {
        body[summary] = json!(usage);
        if request.version.is_at_least(52) && request.params.flag("verbose") {
            body[summary]["Items"] = rows.into();
        } else {
            body[list] = rows.into();
        }
    };
    if is_requested("image") {
        let mut rows = image_rows(context, &state);
        for row in &mut rows {
            *row = request.version.select(version::IMAGE, row.take());
        }
        let own_size =
            |row: &Value| number(&row["Size"]).saturating_sub(number(&row["SharedSize"]));
        let mut usage = Usage::of(&rows, own_size, |row| row["Containers"] != 0);
        // As the docker CLI counts for older versions: shared layers are reclaimable.
        let used = usage.total_size - usage.reclaimable;
        let cached = context.images.cached_bytes();
        usage.total_size = context.images.disk_usage().layers.saturating_sub(cached);
        usage.reclaimable = usage.total_size.saturating_sub(used);
        add("Images", "ImageUsage", usage, rows);
    }
    if is_requested("container") {
        let rows = containers::disk_usage(context, &state).await;
        let is_active = |row: &Value| {
            matches!(
                row["State"].as_str(),
                Some("running" | "paused" | "restarting")
            )
        };
        let usage = Usage::of(&rows, |row| number(&row["SizeRw"]), is_active);
        add("Containers", "ContainerUsage", usage, rows);
    }
    if is_requested("volume") {
        let rows = volume_rows(context, volumes::all(context, &state).await?, &state).await;
        let size = |row: &Value| number(&row["UsageData"]["Size"]);
        let usage = Usage::of(&rows, size, |row| row["UsageData"]["RefCount"] != 0);
        add("Volumes", "VolumeUsage", usage, rows);
    }
    if is_requested("build-cache") {
        let caches = context.builder.cache_usage().await;
        let rows: Vec<Value> = caches.iter().map(cache_row).collect();
        let usage = Usage::of(
            &rows,
            |row| number(&row["Size"]),
            |row| row["InUse"] == true,
        );
        add("BuildCache", "BuildCacheUsage", usage, rows);
    }
    for (total, summary) in [
        ("LayersSize", "ImageUsage"),
        ("BuilderSize", "BuildCacheUsage"),
    ] {
        if let Some(usage) = body.get(summary) {
            body[total] = usage["TotalSize"].clone();
        }
    }
    response::json(&request.version.select(version::DISK_USAGE, body))
}

/// A line of `docker system df`. Sizes are bytes.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Usage {
    total_count: usize,
    active_count: usize,
    total_size: u64,
    reclaimable: u64,
}

impl Usage {
    fn of(rows: &[Value], size: fn(&Value) -> u64, is_active: fn(&Value) -> bool) -> Self {
        Self {
            total_count: rows.len(),
            active_count: rows.iter().filter(|row| is_active(row)).count(),
            total_size: rows.iter().map(size).sum(),
            reclaimable: rows.iter().filter(|row| !is_active(row)).map(size).sum(),
        }
    }
}

fn number(field: &Value) -> u64 {
    field.as_u64().unwrap_or_default()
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

async fn volume_rows(
    context: &Context,
    mut volumes: BTreeMap<String, volumes::VolumeRow>,
    state: &State,
) -> Vec<Value> {
    volumes.retain(|name, row| {
        let is_on_this_node = context.volumes.data_path(name).exists();
        is_on_this_node && row.spec.is_plain()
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
