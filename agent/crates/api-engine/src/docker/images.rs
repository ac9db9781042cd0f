//! Images: list, inspect, pull, load, save, tag, remove.
//!
//! Long operations respond with 200 immediately and stream their progress as JSON lines. An error
//! before the first line is an ordinary error response, as in Docker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::{Response, StatusCode};
use scheduler::state::State;
use serde::Deserialize;
use serde_json::Value;
use tokio_util::io::ReaderStream;
use wharfie_api_types::docker::config::{CommandLine, Config, Empty};
use wharfie_api_types::docker::image::{
    Descriptor, HistoryEntry, ImageInspect, ImageMetadata, ImageRemoval, ImageSummary, RootFs,
};
use wharfie_api_types::docker::inspect::GraphDriver;
use wharfie_image::config::History;
use wharfie_image::{
    ContainerUse, Credentials, Image, ImageError, ImageId, Images, ImportOptions, Platform,
    Progress, ProgressEvent, PullOptions, Reference, Removal, Removed, SaveOptions,
};
use wharfie_model::task::{Task, TaskState};
use wharfie_sys::body::{Body, CHUNK_BYTES};
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::go_json;
use wharfie_sys::tasks;
use wharfie_sys::time_format;

use super::containers::check_platform;
use super::progress;
use crate::Context;
use crate::audit::late_result;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;
use crate::upload::Upload;
use crate::version::{self, ApiVersion};

/// Size of the archive buffer for a slow client.
const SAVE_BUFFER_BYTES: usize = 256 << 10;

/// `GET /images/json`
pub fn list(context: &Context, request: &ApiRequest) -> ApiResult {
    let known_filters = [
        "before",
        "dangling",
        "label",
        "label!",
        "reference",
        "since",
        "until",
    ];
    let filters = Filters::read(&request.params, &known_filters)?;
    filters.check_values("dangling", &Filters::BOOLEANS)?;
    filters.check("until", |time| {
        time_format::parse(time, wall_time()).is_some()
    })?;
    for other in filters
        .values("before")
        .iter()
        .chain(filters.values("since"))
    {
        context.images.resolve(other)?;
    }
    let state = context.state();
    let created_at_of = |name: &str| {
        let image = context.images.resolve(name).ok()?;
        Some(created_at(&image))
    };
    let matches = |image: &Image| {
        let has_reference = |pattern: &str| image.tags.iter().any(|tag| matches_tag(pattern, tag));
        filters.match_labels(&image.config.defaults.labels)
            && filters.any("dangling", |filter| {
                matches!(filter, "1" | "true") == image.tags.is_empty()
            })
            && filters.any("reference", has_reference)
            && filters.any("before", |other| {
                created_at_of(other).is_some_and(|other| created_at(image) < other)
            })
            && filters.any("since", |other| {
                created_at_of(other).is_some_and(|other| created_at(image) > other)
            })
            && filters.any("until", |time| {
                time_format::parse(time, wall_time())
                    .is_some_and(|time| created_at(image) < time_format::unix_seconds(time))
            })
    };
    let rows: Vec<ImageSummary> = context
        .images
        .list()
        .iter()
        .filter(|image| matches(image))
        .map(|image| {
            // `docker rmi $(docker images NAME --format …)` must not get the other names of the image.
            let mut tags = image.tags.clone();
            tags.retain(|tag| filters.any("reference", |pattern| matches_tag(pattern, tag)));
            ImageSummary {
                repo_tags: names(&tags),
                ..row(&state, image, request.version)
            }
        })
        .collect();
    response::json(&Sorted(rows))
}

fn matches_tag(pattern: &str, tag: &Reference) -> bool {
    matches_pattern(pattern, &tag.to_string())
        || matches_pattern(pattern, &tag.familiar_repository())
}

/// Matches a shell pattern, whose wildcards do not cross a slash.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let (patterns, names) = (pattern.split('/'), text.split('/'));
    patterns.clone().count() == names.clone().count()
        && patterns
            .zip(names)
            .all(|(pattern, name)| wharfie_dockerfile::ignore::matches_name(pattern, name))
}

/// Returns the creation time from the image's configuration, in seconds since the epoch.
pub(super) fn created_at(image: &Image) -> u64 {
    image
        .config
        .created
        .as_deref()
        .and_then(|time| time.parse::<jiff::Timestamp>().ok())
        .and_then(|time| u64::try_from(time.as_second()).ok())
        .unwrap_or_default()
}

fn names(references: &[Reference]) -> Vec<String> {
    references.iter().map(ToString::to_string).collect()
}

pub(super) fn row(state: &State, image: &Image, version: ApiVersion) -> ImageSummary {
    let id = image.id.to_string();
    let containers: BTreeSet<_> = users(state, &id).map(|task| &task.container).collect();
    let labels = &image.config.defaults.labels;
    ImageSummary {
        containers: i64::try_from(containers.len()).unwrap_or(i64::MAX),
        id: id.clone(),
        parent_id: String::new(),
        repo_tags: names(&image.tags),
        repo_digests: names(&image.digests),
        created: created_at(image).cast_signed(),
        size: image.size,
        shared_size: -1,
        virtual_size: (!version.is_at_least(44)).then_some(image.size),
        labels: Some(labels.clone()).filter(|labels| !labels.is_empty()),
    }
}

/// `GET /images/{name}/json`
pub async fn inspect(context: &Context, request: &ApiRequest, name: &str) -> ApiResult {
    let image = resolve(context, request, name)?;
    // An image whose manifest is damaged can still be shown.
    let manifest = context.images.manifest_of(name).await.ok();
    let body = ImageInspect {
        descriptor: manifest.map(|manifest| Descriptor {
            media_type: manifest.media_type,
            digest: manifest.digest.to_string(),
            size: manifest.size,
        }),
        ..describe(context, &image)?
    };
    let body = serde_json::to_value(request.version.select(version::IMAGE, body));
    let mut body = body.map_err(|error| EngineError::internal(&error))?;
    if request.version.is_at_least(52) {
        remove_empty_fields(&mut body);
    }
    response::json(&body)
}

/// Describes an image without its manifest.
fn describe(context: &Context, image: &Image) -> Result<ImageInspect, EngineError> {
    let config = &image.config;
    // These fields are optional, and other builders may give them other types.
    let origin: Origin = serde_json::from_slice(&image.config_json).unwrap_or_default();
    let has_parent = !origin.parent.is_empty() && context.images.resolve(&origin.parent).is_ok();
    let origin_config = match origin.container_config {
        Some(config) => config,
        None => serde_json::to_value(Config::default())
            .map_err(|error| EngineError::internal(&error))?,
    };
    Ok(ImageInspect {
        id: image.id.to_string(),
        repo_tags: names(&image.tags),
        repo_digests: names(&image.digests),
        parent: if has_parent {
            origin.parent
        } else {
            String::new()
        },
        comment: config
            .history
            .last()
            .map_or_else(String::new, |step| step.comment.clone()),
        created: config
            .created
            .as_deref()
            .unwrap_or(time_format::NEVER)
            .to_owned(),
        container: origin.container,
        container_config: origin_config,
        docker_version: String::new(),
        author: config.author.clone(),
        config: container_config(image),
        architecture: config.platform.architecture.clone(),
        variant: config.platform.variant.clone(),
        os: config.platform.os.clone(),
        size: image.size,
        virtual_size: image.size,
        graph_driver: GraphDriver {
            name: "overlay2".into(),
            data: None,
        },
        root_fs: RootFs {
            kind: "layers".into(),
            layers: config.diff_ids.iter().map(ToString::to_string).collect(),
        },
        metadata: ImageMetadata {
            last_tag_time: last_tag_time(image),
        },
        descriptor: None,
    })
}

/// Since version 1.52, Docker omits the empty fields of an image and of its `Config`.
fn remove_empty_fields(body: &mut Value) {
    for pointer in ["", "/Config"] {
        if let Some(Value::Object(fields)) = body.pointer_mut(pointer) {
            fields.retain(|_, field| !field.is_null() && *field != "");
        }
    }
}

/// Finds an image and checks that it matches the platforms in the request. The store holds one
/// platform per name.
fn resolve(context: &Context, request: &ApiRequest, name: &str) -> Result<Arc<Image>, EngineError> {
    let platform = platform(request)?;
    let image = context.images.resolve_for(name, platform.as_ref())?;
    if let Some(platform) = &platform {
        check_platform(&image, platform)?;
    }
    Ok(image)
}

/// Parses the requested platform, which is JSON in the format of the OCI image specification.
fn platform(request: &ApiRequest) -> Result<Option<Platform>, EngineError> {
    let texts = (request.params.all("platform")).chain(request.params.all("platforms"));
    let text = match Vec::from_iter(texts.filter(|text| !text.is_empty()))[..] {
        [] => return Ok(None),
        [text] => text,
        _ => {
            return Err(bad_request(
                "specify one platform, or omit it to select all platforms",
            ));
        }
    };
    let wanted: Platform = go_json::from_slice(text.as_bytes())
        .map_err(|error| bad_request(format!("invalid platform: {error}")))?;
    let variant = wanted.variant.as_deref();
    Ok(Some(Platform::new(
        &wanted.os,
        &wanted.architecture,
        variant,
    )))
}

/// The container that an image was committed from, in the image's config.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Origin {
    container: String,
    container_config: Option<Value>,
    parent: String,
}

fn last_tag_time(image: &Image) -> String {
    let time = jiff::Timestamp::from_second(i64::try_from(image.updated).unwrap_or_default());
    time.map_or_else(|_| time_format::NEVER.to_owned(), |time| time.to_string())
}

/// Returns the image's container defaults in Docker's format.
fn container_config(image: &Image) -> Config {
    let defaults = image.config.defaults.clone();
    let volumes: BTreeMap<_, _> = defaults
        .volumes
        .into_iter()
        .map(|path| (path, Empty {}))
        .collect();
    Config {
        user: defaults.user,
        exposed_ports: defaults
            .exposed_ports
            .into_iter()
            .map(|port| (port, Empty {}))
            .collect(),
        env: Some(defaults.env).filter(|env| !env.is_empty()),
        cmd: defaults.cmd.map(CommandLine),
        healthcheck: defaults
            .healthcheck
            .as_ref()
            .map(super::inspect::health_config),
        volumes: Some(volumes).filter(|volumes| !volumes.is_empty()),
        working_dir: defaults.working_dir,
        entrypoint: defaults.entrypoint.map(CommandLine),
        on_build: Some(defaults.on_build).filter(|lines| !lines.is_empty()),
        labels: Some(defaults.labels).filter(|labels| !labels.is_empty()),
        stop_signal: defaults.stop_signal.unwrap_or_default(),
        shell: defaults.shell,
        ..Config::default()
    }
}

/// `GET /images/{name}/history`
pub fn history(context: &Context, request: &ApiRequest, name: &str) -> ApiResult {
    let image = resolve(context, request, name)?;
    let mut sizes = context
        .images
        .layer_sizes(&image.config.diff_ids)
        .into_iter();
    let has_layer = |step: &History| !step.empty_layer;
    let sizes: Vec<u64> = (image.config.history.iter())
        .map(|step| {
            if has_layer(step) {
                sizes.next().unwrap_or(0)
            } else {
                0
            }
        })
        .collect();
    let steps: Vec<_> = image
        .config
        .history
        .iter()
        .zip(sizes)
        .rev()
        .enumerate()
        .map(|(index, (step, size))| {
            let created_at = step
                .created
                .as_deref()
                .and_then(|time| time.parse::<jiff::Timestamp>().ok());
            // Only the last step has its own image.
            let is_image = index == 0;
            HistoryEntry {
                id: if is_image {
                    image.id.to_string()
                } else {
                    "<missing>".to_owned()
                },
                created: created_at.map_or(0, jiff::Timestamp::as_second),
                created_by: step.created_by.clone(),
                tags: is_image.then(|| names(&image.tags)),
                size,
                comment: step.comment.clone(),
            }
        })
        .collect();
    response::json(&Sorted(steps))
}

/// `POST /images/create`: a pull, or an import with `fromSrc=-`.
pub async fn create(context: Arc<Context>, request: ApiRequest) -> ApiResult {
    if request.params.get("fromSrc").is_some() {
        return import(context, request).await;
    }
    let name = request
        .params
        .get("fromImage")
        .ok_or_else(|| bad_request("the request does not specify an image"))?;
    let text = match request.params.get("tag") {
        Some(digest) if digest.contains(':') => format!("{name}@{digest}"),
        Some(tag) => format!("{name}:{tag}"),
        None => name.to_owned(),
    };
    let reference: Reference = text.parse().map_err(ImageError::from)?;
    let credentials = match request.header("x-registry-auth") {
        Some(header) => Credentials::from_header(header).map_err(ImageError::from)?,
        None => Credentials::Anonymous,
    };
    let platform = request
        .params
        .get("platform")
        .map(str::parse)
        .transpose()
        .map_err(|_| bad_request("invalid platform"))?;
    let options = PullOptions {
        platform,
        credentials,
        expected: None,
    };
    let pull = move |progress: Progress| async move {
        let peer_images = context.puller.peer_images();
        let image = if peer_images.hosts(&reference.canonical()) {
            let platform = options.platform.unwrap_or_else(Platform::host);
            let pulled = peer_images.pull_hosted(&reference, &platform, &progress);
            pulled.await?
        } else {
            context.images.pull(&reference, options, &progress).await?
        };
        let id = image.id.to_string();
        context.events.image(&id, &reference.to_string(), "pull");
        Ok(())
    };
    with_progress(pull, EarlyError::Response).await
}

async fn import(context: Arc<Context>, mut request: ApiRequest) -> ApiResult {
    if request.params.get("fromSrc") != Some("-") {
        return Err(EngineError::NotImplemented(
            "wharfie cannot import from a URL; download the file and import it".into(),
        ));
    }
    let name = match (request.params.get("repo"), request.params.get("tag")) {
        (None, _) => None,
        (Some(repo), None) => Some(repo.to_owned()),
        (Some(repo), Some(tag)) => Some(format!("{repo}:{tag}")),
    };
    let reference = name
        .map(|name| name.parse())
        .transpose()
        .map_err(ImageError::from)?;
    let options = ImportOptions {
        reference,
        changes: request.params.all("changes").map(str::to_owned).collect(),
        message: request.params.get("message").unwrap_or_default().to_owned(),
        platform: (request.params.get("platform").map(str::parse).transpose())
            .map_err(|_| bad_request("invalid platform"))?,
    };
    let body = Upload::new(request.take_body());
    let import = move |progress: Progress| async move {
        let image = context.images.import(body, options, &progress).await?;
        let id = image.id.to_string();
        context.events.image(&id, &id, "import");
        Ok(())
    };
    with_progress(import, EarlyError::Response).await
}

/// `POST /images/load`
pub async fn load(context: Arc<Context>, mut request: ApiRequest) -> ApiResult {
    if request.params.get("platform").is_some() {
        return Err(EngineError::NotImplemented(
            "wharfie cannot choose a platform while loading; use `docker save --platform`".into(),
        ));
    }
    let body = Upload::new(request.take_body());
    let load = move |progress: Progress| async move {
        for loaded in context.images.load(body, &progress).await? {
            let id = loaded.image.id.to_string();
            let name = loaded.tags.first().map(ToString::to_string);
            context
                .events
                .image(&id, name.as_deref().unwrap_or(&id), "load");
        }
        Ok(())
    };
    with_progress(load, EarlyError::InStream).await
}

/// How Docker reports an error that occurs before the first progress line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EarlyError {
    /// An ordinary error response.
    Response,
    /// A line of the stream after 200, like any later error.
    InStream,
}

/// Runs a long operation, and streams its progress.
///
/// The operation is cancelled when the client disconnects.
async fn with_progress<F, Operation>(start: F, early_error: EarlyError) -> ApiResult
where
    F: FnOnce(Progress) -> Operation,
    Operation: Future<Output = Result<(), ImageError>> + Send + 'static,
{
    let error_event = |error: &ImageError| ProgressEvent::Error(ErrorChain(error).to_string());
    let progress = Progress::new();
    let mut reader = progress.reader();
    let (result_tx, late_result) = late_result::channel();
    let operation = start(progress);
    let mut operation = Box::pin(async move {
        let result = operation.await;
        result_tx.send(&result);
        result
    });
    let (body_tx, mut response) = response::stream("application/json");
    response.extensions_mut().insert(late_result);
    let (first_events, mut has_ended) = tokio::select! {
        biased;
        result = &mut operation => match (result, early_error) {
            (Err(error), EarlyError::InStream) => (Some(vec![error_event(&error)]), true),
            (result, _) => {
                result?;
                (None, true)
            }
        },
        events = reader.next() => (events, false),
    };
    tasks::spawn(async move {
        let mut pending = first_events;
        loop {
            for event in pending.take().into_iter().flatten() {
                let line = progress::line(event);
                if body_tx.send(line).await.is_err() {
                    return;
                }
            }
            tokio::select! {
                biased;
                result = &mut operation, if !has_ended => {
                    has_ended = true;
                    if let Err(error) = result {
                        let line = progress::line(error_event(&error));
                        let _ = body_tx.send(line).await;
                        return;
                    }
                }
                events = reader.next() => match events {
                    Some(events) => pending = Some(events),
                    None if has_ended => return,
                    None => {
                        if let Err(error) = (&mut operation).await {
                            let line = progress::line(error_event(&error));
                            let _ = body_tx.send(line).await;
                        }
                        return;
                    }
                },
                () = body_tx.closed() => return,
            }
        }
    });
    Ok(response)
}

/// `GET /images/get?names=` and `GET /images/{name}/get`
pub fn save<'a>(
    context: Arc<Context>,
    request: &ApiRequest,
    names: impl Iterator<Item = &'a str>,
) -> ApiResult {
    let names: Vec<String> = names.map(str::to_owned).collect();
    if names.is_empty() {
        return Err(bad_request("the request does not specify an image"));
    }
    // Checked before the response begins, so that a missing image is an ordinary 404.
    let mut ids = BTreeSet::new();
    for name in &names {
        ids.insert(resolve(&context, request, name)?.id.to_string());
    }
    let options = SaveOptions {
        platform: platform(request)?,
        ..SaveOptions::default()
    };
    let (reader, writer) = tokio::io::duplex(SAVE_BUFFER_BYTES);
    let save = async move {
        if let Err(error) = context.images.save(&names, options, writer).await {
            tracing::warn!(error = %ErrorChain(&error), "cannot complete an archive of images");
            return Err(std::io::Error::other(error.to_string()));
        }
        for id in ids {
            context.events.image(&id, &id, "save");
        }
        Ok(())
    };
    let mut response = Response::new(Body::from_stream(ReaderStream::with_capacity(
        reader,
        CHUNK_BYTES,
    )));
    response::set_content_type(&mut response, "application/x-tar");
    Ok(response::written_by(response, save))
}

/// `POST /images/{name}/tag?repo=&tag=`
pub async fn tag(context: &Context, request: &ApiRequest, name: &str) -> ApiResult {
    let repo = request
        .params
        .get("repo")
        .ok_or_else(|| bad_request("the request does not specify a repository"))?;
    let text = match request.params.get("tag") {
        Some(tag) => format!("{repo}:{tag}"),
        None => repo.to_owned(),
    };
    let target: Reference = text.parse().map_err(ImageError::from)?;
    let image = context.images.tag(name, &target).await?;
    let id = image.id.to_string();
    context.events.image(&id, &target.to_string(), "tag");
    response::empty(StatusCode::CREATED)
}

/// `POST /images/{name}/push?tag=`. Without a tag, pushes all tags of the repository.
pub async fn push(context: Arc<Context>, request: &ApiRequest, name: &str) -> ApiResult {
    let references = names_to_push(&context.images, name, request.params.get("tag"))?;
    for reference in &references {
        resolve(&context, request, &reference.to_string())?;
    }
    let credentials = match request.header("x-registry-auth") {
        Some(header) => Credentials::from_header(header).map_err(ImageError::from)?,
        None => Credentials::Anonymous,
    };
    let platform = platform(request)?;
    let push = move |progress: Progress| async move {
        for reference in references {
            context
                .images
                .push(
                    &reference,
                    platform.as_ref(),
                    credentials.clone(),
                    &progress,
                )
                .await?;
            context
                .events
                .image(&reference.to_string(), &reference.to_string(), "push");
        }
        Ok(())
    };
    with_progress(push, EarlyError::InStream).await
}

fn names_to_push(
    images: &Images,
    name: &str,
    tag: Option<&str>,
) -> Result<Vec<Reference>, ImageError> {
    let text = match tag {
        Some(tag) => format!("{name}:{tag}"),
        None => name.to_owned(),
    };
    let reference: Reference = text.parse()?;
    let last_part = text.rsplit('/').next().unwrap_or_default();
    if last_part.contains([':', '@']) {
        images.resolve(&text)?;
        return Ok(vec![reference]);
    }
    let repository = reference.repository();
    let images = images.list();
    let tags = images.iter().flat_map(|image| &image.tags);
    let tags = tags.filter(|tag| tag.repository() == repository).cloned();
    // Each name belongs to one image.
    let mut tags: Vec<Reference> = tags.collect();
    tags.sort();
    if tags.is_empty() {
        let reference = reference.familiar_repository();
        return Err(ImageError::NoSuchImage { reference });
    }
    Ok(tags)
}

/// `DELETE /images/{name}?force=&noprune=`
pub async fn delete(context: &Context, request: &ApiRequest, name: &str) -> ApiResult {
    if request.params.get("platforms").is_some() {
        resolve(context, request, name)?;
    }
    let removal = if request.params.flag("force") {
        Removal::Forced
    } else {
        Removal::Careful
    };
    let state = context.state();
    let removed = context
        .images
        .remove(name, removal, |id| used_by(&state, id))
        .await?;
    publish_removal(context, &removed);
    response::json(&removal_rows(&removed))
}

/// Returns the removed tags and layers in Docker's format.
pub(super) fn removal_rows(removed: &[Removed]) -> Vec<ImageRemoval> {
    removed
        .iter()
        .map(|removed| match removed {
            Removed::Untagged(name) => ImageRemoval::Untagged(name.clone()),
            Removed::Deleted(digest) => ImageRemoval::Deleted(digest.to_string()),
        })
        .collect()
}

pub fn publish_removal(context: &Context, removed: &[Removed]) {
    for removed in removed {
        let (name, action) = match removed {
            Removed::Untagged(name) => (name.clone(), "untag"),
            Removed::Deleted(id) => (id.to_string(), "delete"),
        };
        context.events.image(&name, &name, action);
    }
}

fn users<'a>(state: &'a State, image_id: &'a str) -> impl Iterator<Item = &'a Arc<Task>> {
    let mounts_it = move |task: &Task| {
        let spec = scheduler::assignment::spec_of(state, task);
        spec.is_some_and(|spec| {
            spec.container
                .mount_pins
                .values()
                .any(|pin| pin.id == image_id)
        })
    };
    let tasks = state.tasks.values();
    tasks.filter(move |task| task.status.image_id.as_deref() == Some(image_id) || mounts_it(task))
}

/// Finds a container that uses the image, preferring a running one.
pub fn used_by(state: &State, id: &ImageId) -> ContainerUse {
    let id = id.to_string();
    let running = users(state, &id).find(|task| task.status.state == TaskState::Running);
    if let Some(task) = running {
        let container = task.container.short().to_owned();
        return ContainerUse::Running { container };
    }
    match users(state, &id).next() {
        Some(task) => ContainerUse::Stopped {
            container: task.container.short().to_owned(),
        },
        None => ContainerUse::Unused,
    }
}

/// `GET /images/search`
pub fn search() -> EngineError {
    EngineError::NotImplemented("wharfie cannot search a registry".into())
}
