//! `POST /build`: Docker's classic builds. The context arrives as a tar archive, and progress is
//! returned as JSON lines.
//!
//! Source: Docker Engine API 1.43, `ImageBuild`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;
use tokio_util::io::SyncIoBridge;
use tokio_util::sync::CancellationToken;
use wharfie_api_types::docker::progress::{BuildMessage, BuildResult, ErrorDetail};
use wharfie_api_types::docker::usage::BuildCachePruned;
use wharfie_api_types::x::build::{BuildEvent, ProgramExit};
use wharfie_api_types::x::event::EventType;
use wharfie_build_input::cache_option::CacheStore;
use wharfie_build_input::{BuildRequest, ContextOptions, TemporaryContext, read_dockerfile};
use wharfie_builder::{BuildError, PruneSelection};
use wharfie_buildkit::{Origin, Output, Progress, Status, receive_files, send_outputs};
use wharfie_model::container::Ulimit;
use wharfie_model::notation::option::parse_extra_host;
use wharfie_syntax::value::parse_bytes;
use wharfie_sys::clock::wall_time;
use wharfie_sys::go_json;
use wharfie_sys::time_format;

use crate::Context;
use crate::docker::create::invalid_option;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};
use crate::sorted::Sorted;
use crate::upload::Upload;
use crate::x::build::{Building, builds, stream_build};
use crate::x::login;

/// `POST /build`
pub(crate) async fn build(context: Arc<Context>, mut request: ApiRequest) -> ApiResult {
    let remote = request.params.get("remote").unwrap_or_default().to_owned();
    let build = request.params.get("buildid").unwrap_or_default();
    if let Some(build) = build.strip_prefix("upload-request:") {
        let build = build.to_owned();
        let body = SyncIoBridge::new(Upload::new(request.take_body()));
        let received = TemporaryContext::receive(body, context_directory(&context)?).await;
        context.buildkit.uploads.offer(&build, received).await;
        return response::empty(StatusCode::OK);
    }
    if request.params.get("version") == Some("2") {
        return build_in_session(context, &request, &remote).await;
    }
    let directory = context_directory(&context)?;
    let files = if remote.is_empty() {
        let body = SyncIoBridge::new(Upload::new(request.take_body()));
        TemporaryContext::receive(body, directory).await
    } else {
        let url = TemporaryContext::url(&remote);
        TemporaryContext::fetch(&url, &ContextOptions::default(), directory).await
    };
    let files = files.map_err(|error| bad_request(error.to_string()))?;
    let dockerfile = dockerfile(&request);
    let (text, ignore) = read_dockerfile(files.files(), &dockerfile)
        .map_err(|error| bad_request(error.to_string()))?
        .ok_or_else(|| bad_request(format!("Cannot locate specified Dockerfile: {dockerfile}")))?;
    let wanted = build_request(&request, files.files(), text, ignore)?;
    let is_quiet = is_set(&request, "q");
    let mut progress = DockerProgress {
        is_quiet,
        ..DockerProgress::default()
    };
    let lines = move |event| progress.lines(event);
    let cancel = CancellationToken::new();
    let building = builds(&context, wanted, files);
    Ok(stream_build(context, building, lines, cancel))
}

fn context_directory(context: &Context) -> Result<tempfile::TempDir, EngineError> {
    let directory = context.builder.temporary_directory();
    directory.map_err(|error| {
        EngineError::Internal(format!(
            "cannot create a directory for the context: {error}"
        ))
    })
}

/// `POST /build/prune`
pub(crate) async fn prune(context: &Context, request: &ApiRequest) -> ApiResult {
    let (ages, others) = (
        ["until", "unused-for"],
        ["description", "id", "label", "label!", "type", "type!"],
    );
    let filters = Filters::read(&request.params, &[&ages[..], &others].concat())?;
    let mut selection = PruneSelection::default();
    for text in ages.iter().flat_map(|key| filters.values(key)) {
        let now = wall_time();
        let until = time_format::parse(text, now)
            .ok_or_else(|| bad_request(format!("invalid value for \"until\": {text}")))?;
        selection.unused_for =
            Duration::from_nanos(now.as_nanos().saturating_sub(until.as_nanos()));
    }
    for key in others {
        for value in filters.values(key) {
            selection
                .filter(key, value)
                .map_err(|error| bad_request(error.to_string()))?;
        }
    }
    let bytes = |name: &str| -> Result<u64, EngineError> {
        Ok(request
            .params
            .number(name)?
            .unwrap_or(0)
            .max(0)
            .unsigned_abs())
    };
    selection.reserved_space = bytes("reserved-space")?.max(bytes("keep-storage")?);
    selection.max_used_space = bytes("max-used-space")?;
    selection.min_free_space = bytes("min-free-space")?;
    let reclaimed = context.builder.prune(&selection).await?;
    context.events.pruned(EventType::Builder, reclaimed);
    // Docker's clients expect `null` if there was nothing to delete.
    let deleted = (reclaimed > 0).then(|| vec!["layers".into(), "mounts".into()]);
    response::json(&Sorted(BuildCachePruned {
        caches_deleted: deleted,
        space_reclaimed: reclaimed,
    }))
}

/// Builds from files that the client offers in its session, as BuildKit clients did before they
/// switched to `POST /grpc`.
async fn build_in_session(context: Arc<Context>, request: &ApiRequest, remote: &str) -> ApiResult {
    let session = request.params.get("session").unwrap_or_default();
    let failed = |error: Status| bad_request(error.message);
    let session = context.buildkit.sessions.get(session).await;
    let (session, dockerfile) = (session.map_err(failed)?, dockerfile(request));
    let build = request.params.get("buildid").unwrap_or_default();
    let origin = match remote {
        "client-session" | "" => Origin::of_client(&dockerfile),
        "upload-request" => {
            let archive = context.buildkit.uploads.take(build).await;
            Origin::of_archive(&dockerfile, archive.map_err(failed)?)
        }
        url => Origin::of_url(&dockerfile, url),
    };
    let received = receive_files(&context.builder, &session, &origin);
    let mut files = received.await.map_err(failed)?;
    files
        .receive_context(&session, &[String::new()], None)
        .await
        .map_err(failed)?;
    let (text, ignore) = (files.text.clone(), files.ignore.clone());
    let outputs = outputs(request)?;
    let mut wanted = BuildRequest {
        secrets: files.secrets.clone(),
        ssh: files.ssh.clone(),
        ..build_request(request, &files.context, text, ignore)?
    };
    let added = files.add_source_credentials(&session, &mut wanted).await;
    added.map_err(failed)?;
    if !outputs.is_empty() {
        wanted.tags = outputs
            .iter()
            .flat_map(Output::stored_names)
            .cloned()
            .collect();
    }
    let mut progress = Progress::new(build);
    let is_quiet = is_set(request, "q");
    let lines = move |event| match event {
        // In quiet mode, clients print the entire stream and treat it as the image ID.
        BuildEvent::Built { id, .. } if is_quiet => {
            vec![stream(format!("{id}\n"))]
        }
        event => progress
            .line(event)
            .iter()
            .map(response::json_line)
            .collect(),
    };
    let cancel = context.buildkit.cancellation(build);
    let for_outputs = context.clone();
    let building: Building = Box::new(move |events| {
        Box::pin(async move {
            let (context, _files) = (for_outputs, files);
            let built = context.builder.build(wanted, events).await?;
            let sent = send_outputs(&context.buildkit, &session, &outputs, &built.platforms);
            sent.await
                .map_err(|error| BuildError::Delivery(Arc::new(error)))?;
            Ok(built)
        })
    });
    Ok(stream_build(context, building, lines, cancel))
}

/// Returns the outputs that the client requested instead of an image in the store. Each output gets
/// the image names from the request.
fn outputs(request: &ApiRequest) -> Result<Vec<Output>, EngineError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Wanted {
        r#type: String,
        #[serde(default)]
        attrs: Option<BTreeMap<String, String>>,
    }
    let text = request.params.get("outputs").unwrap_or_default();
    if matches!(text, "" | "null") {
        return Ok(Vec::new());
    }
    let wanted: Vec<Wanted> = go_json::from_slice(text.as_bytes())
        .map_err(|error| bad_request(format!("invalid outputs: {error}")))?;
    let names: Vec<&str> = request.params.all("t").collect();
    let output = |wanted: Wanted| {
        let mut attributes = wanted.attrs.unwrap_or_default();
        attributes.insert("name".into(), names.join(","));
        Output::new(&wanted.r#type, &attributes).map_err(|error| bad_request(error.message))
    };
    wanted.into_iter().map(output).collect()
}

/// `POST /build/cancel`
pub(crate) fn cancel(context: &Context, request: &ApiRequest) -> ApiResult {
    context
        .buildkit
        .cancel(request.params.get("id").unwrap_or_default());
    response::empty(StatusCode::OK)
}

fn is_set(request: &ApiRequest, name: &str) -> bool {
    matches!(request.params.get(name), Some("1" | "true" | "True"))
}

/// Returns the path of the Dockerfile within the context.
fn dockerfile(request: &ApiRequest) -> String {
    let path = request.params.get("dockerfile").unwrap_or_default();
    if path.is_empty() { "Dockerfile" } else { path }.to_owned()
}

fn build_request(
    request: &ApiRequest,
    context: &Path,
    dockerfile_text: String,
    ignore: String,
) -> Result<BuildRequest, EngineError> {
    let params = &request.params;
    let text = |name: &str| {
        params
            .get(name)
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    let json_map = |name: &str| -> Result<BTreeMap<String, Option<String>>, EngineError> {
        match text(name) {
            Some(json) => serde_json::from_str(&json)
                .map_err(|error| bad_request(format!("invalid {name}: {error}"))),
            None => Ok(BTreeMap::new()),
        }
    };
    let values = |map: BTreeMap<String, Option<String>>| {
        let set = map.into_iter();
        set.filter_map(|(name, value)| Some((name, value?)))
            .collect()
    };
    let hosts = params.all("extrahosts").flat_map(|hosts| hosts.split(','));
    let hosts = hosts.filter(|line| !line.is_empty()).map(parse_extra_host);
    let hosts = hosts.collect::<Result<_, _>>().map_err(invalid_option)?;
    let shm_size = text("shmsize").map(|size| parse_bytes(&size)).transpose();
    let shm_size = shm_size.map_err(|error| bad_request(format!("invalid shmsize: {error}")))?;
    let cache_from: Vec<String> = match text("cachefrom").filter(|text| text != "null") {
        Some(json) => serde_json::from_str(&json)
            .map_err(|error| bad_request(format!("invalid cachefrom: {error}")))?,
        None => Vec::new(),
    };
    Ok(BuildRequest {
        context: context.to_owned(),
        dockerfile: dockerfile(request).into(),
        text: dockerfile_text,
        ignore,
        tags: params
            .all("t")
            .filter(|tag| !tag.is_empty())
            .map(str::to_owned)
            .collect(),
        target: text("target"),
        args: values(json_map("buildargs")?),
        labels: values(json_map("labels")?),
        platforms: text("platform").into_iter().collect(),
        network: text("networkmode"),
        // dockerd has no entitlements for classic builds.
        allowed: vec!["network.host".into()],
        no_cache: is_set(request, "nocache"),
        pull: is_set(request, "pull"),
        shm_size: shm_size.filter(|size| *size > 0),
        ulimits: ulimits(text("ulimits").as_deref())?,
        cgroup_parent: text("cgroupparent").filter(|name| !name.is_empty()),
        limits: wharfie_build_input::requested_limits(text)
            .map_err(|error| bad_request(error.to_string()))?,
        hosts,
        cache_from: cache_from.into_iter().map(CacheStore::Registry).collect(),
        logins: login::of_request(request)?,
        ..BuildRequest::default()
    })
}

fn ulimits(text: Option<&str>) -> Result<BTreeMap<String, Ulimit>, EngineError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Limit {
        name: String,
        soft: i64,
        hard: i64,
    }
    let Some(text) = text.filter(|text| *text != "null") else {
        return Ok(BTreeMap::new());
    };
    let limits: Vec<Limit> = go_json::from_slice(text.as_bytes())
        .map_err(|error| bad_request(format!("invalid ulimits: {error}")))?;
    let limit = |limit: Limit| {
        (
            limit.name,
            Ulimit {
                soft: limit.soft,
                hard: limit.hard,
            },
        )
    };
    Ok(limits.into_iter().map(limit).collect())
}

/// Converts build progress to the format of Docker's classic builder.
#[derive(Default)]
struct DockerProgress {
    is_quiet: bool,
    /// The step whose output was sent last.
    current: usize,
    titles: BTreeMap<usize, String>,
}

impl DockerProgress {
    fn lines(&mut self, event: BuildEvent) -> Vec<Bytes> {
        match event {
            BuildEvent::Started { step, title } => {
                self.titles.insert(step, title.clone());
                self.current = step;
                let line = classic_title(&title).filter(|_| !self.is_quiet);
                line.map(|line| stream(format!("{line}\n")))
                    .into_iter()
                    .collect()
            }
            BuildEvent::Output {
                step,
                text,
                is_stderr,
            } if !self.is_quiet => {
                let mut lines = Vec::new();
                if self.current != step {
                    self.current = step;
                    let title = self.titles.get(&step).cloned().unwrap_or_default();
                    lines.extend(classic_title(&title).map(|line| stream(format!("{line}\n"))));
                }
                // dockerd colors it red, whether or not the client has a terminal.
                lines.push(stream(if is_stderr {
                    format!("\x1b[91m{text}\x1b[0m")
                } else {
                    text
                }));
                lines
            }
            BuildEvent::Done { cached: true, .. } if !self.is_quiet => {
                vec![stream(" ---> Using cache\n".into())]
            }
            BuildEvent::Warning { text } if !self.is_quiet => {
                vec![stream(format!("[Warning] {text}\n"))]
            }
            BuildEvent::Built { id, names, .. } => {
                if self.is_quiet {
                    return vec![stream(format!("{id}\n"))];
                }
                let short = id
                    .trim_start_matches("sha256:")
                    .get(..12)
                    .unwrap_or(&id)
                    .to_owned();
                let mut lines = vec![
                    message_line(BuildMessage::Built {
                        aux: BuildResult { id },
                    }),
                    stream(format!("Successfully built {short}\n")),
                ];
                lines.extend(
                    names
                        .into_iter()
                        .map(|name| stream(format!("Successfully tagged {name}\n"))),
                );
                lines
            }
            BuildEvent::Error {
                message,
                detail,
                exit,
            } => {
                let mut lines = Vec::new();
                if !detail.is_empty() {
                    lines.push(stream(format!("{detail}\n")));
                }
                let (code, message) = match exit {
                    // The docker CLI exits with this code, and tools match on this wording.
                    Some(ProgramExit { command, code }) => {
                        let text =
                            format!("The command '{command}' returned a non-zero code: {code}");
                        (Some(code), text)
                    }
                    None => (None, message),
                };
                lines.push(message_line(BuildMessage::Failed {
                    error: message.clone(),
                    detail: ErrorDetail { code, message },
                }));
                lines
            }
            _ => Vec::new(),
        }
    }
}

fn stream(text: String) -> Bytes {
    message_line(BuildMessage::Text { stream: text })
}

fn message_line(message: BuildMessage) -> Bytes {
    response::json_line(&Sorted(message))
}

/// Converts `[build 2/5] RUN make` to `Step 2/5 : RUN make`. Returns `None` for steps that do not
/// correspond to an instruction.
fn classic_title(title: &str) -> Option<String> {
    let (position, instruction) = title.strip_prefix('[')?.split_once("] ")?;
    let position = position
        .rsplit(' ')
        .next()
        .filter(|position| position.contains('/'))?;
    Some(format!("Step {position} : {instruction}"))
}
