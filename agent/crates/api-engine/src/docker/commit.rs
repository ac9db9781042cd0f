//! `POST /commit`: creates an image from a container's files and settings.
//!
//! Source: Docker Engine API 1.43, `ImageCommit`.

use std::sync::Arc;

use http::StatusCode;
use serde_json::{Map, Value};
use wharfie_api_types::docker::IdResponse;
use wharfie_api_types::docker::config::Config;
use wharfie_dockerfile::image::{HistoryEntry, ImageDocument};
use wharfie_dockerfile::plan::change_settings;
use wharfie_image::{ImageError, Reference};
use wharfie_sys::go_json::Document;
use wharfie_sys::tasks;

use super::containers;
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};
use crate::{Context, paused_for_copy};

pub async fn commit(context: Arc<Context>, request: ApiRequest) -> ApiResult {
    // A client that disconnects must not leave the container paused.
    let creating = tasks::spawn(async move { create_image(&context, request).await });
    creating
        .await
        .map_err(|error| EngineError::internal(&error))?
}

async fn create_image(context: &Context, mut request: ApiRequest) -> ApiResult {
    // Settings in the body override the container's settings.
    let replaced: Option<Map<String, Value>> = request
        .json_with(Document::match_fields::<Option<Config>>)
        .await?;
    let params = &request.params;
    let text = |name: &str| params.get(name).unwrap_or_default().to_owned();
    let id = params
        .get("container")
        .ok_or_else(|| bad_request("the request does not specify a container"))?;
    let (container, inspected) = containers::inspect_one(context, id).await?;
    let id = container.id.clone();
    let Some(observed) = context.containers.observe(&id).await? else {
        return Err(EngineError::Conflict(format!(
            "container {} is on another node: commit it there",
            id.short()
        )));
    };
    let base = observed.image.map(|image| image.id).unwrap_or_default();
    let base = context.images.resolve(&base)?;
    let config = serde_json::to_value(&inspected.config);
    let config = config.map_err(|error| EngineError::internal(&error))?;
    let mut settings: Map<String, Value> =
        serde_json::from_value(config.clone()).map_err(|error| EngineError::internal(&error))?;
    // These apply only to this container, not to containers created from the image.
    for own in ["Hostname", "Domainname", "Image", "MacAddress"] {
        settings.remove(own);
    }
    let is_set = |value: &Value| !matches!(value, Value::Null | Value::Bool(false)) && *value != "";
    settings.extend(
        replaced
            .into_iter()
            .flatten()
            .filter(|(_, value)| is_set(value)),
    );
    let changes: Vec<String> = params.all("changes").map(str::to_owned).collect();
    let invalid = |error: serde_json::Error| bad_request(format!("invalid settings: {error}"));
    let mut document: ImageDocument = serde_json::from_slice(&base.config_json).map_err(invalid)?;
    let settings = serde_json::from_value(Value::Object(settings)).map_err(invalid)?;
    document.config =
        change_settings(settings, &changes).map_err(|error| bad_request(error.to_string()))?;
    let now = jiff::Timestamp::now().to_string();
    document.created = Some(now.clone());
    document.container = id.to_string();
    document.container_config = Some(config);
    document.parent = base.id.to_string();
    document.author = text("author");
    document.history.push(HistoryEntry {
        created: Some(now),
        created_by: document.config.cmd.clone().unwrap_or_default().join(" "),
        author: text("author"),
        comment: text("comment"),
        empty_layer: false,
    });
    let name = match (text("repo"), text("tag")) {
        (repo, _) if repo.is_empty() => None,
        (repo, tag) if tag.is_empty() => Some(repo),
        (repo, tag) => Some(format!("{repo}:{tag}")),
    };
    let name = name
        .map(|name| name.parse::<Reference>())
        .transpose()
        .map_err(ImageError::from)?;
    let pauses = !matches!(params.get("pause"), Some("0" | "false"));
    let pauses = pauses && !context.containers.is_paused(&id)?;
    let publish = |action| {
        context
            .events
            .container(&context.state(), &container, action)
    };
    let is_paused =
        pauses && paused_for_copy::pause(context, &id, paused_for_copy::Pause::Visible).await?;
    if is_paused {
        publish("pause");
    }
    let changed = context.containers.writable_layer(&id);
    let (containers, owned) = (context.containers.clone(), id.clone());
    let is_intact = move || containers.require_intact(&owned).is_ok();
    let committed = context
        .images
        .commit(changed, is_intact, document, name.into_iter().collect())
        .await;
    if committed.is_ok() {
        publish("commit");
    }
    if is_paused {
        paused_for_copy::resume(context, &id).await;
        publish("unpause");
    }
    let image = committed?;
    context.events.image_created(&image);
    response::json_with_status(
        StatusCode::CREATED,
        &IdResponse {
            id: image.id.to_string(),
        },
    )
}
