//! Copies files into and out of containers as tar archives, and lists changed files: `cp`, `export`
//! and `diff`.
//!
//! The files themselves are read and written by [`files`](wharfie_runtime::files).

mod moves;
mod stat;
mod volumes;

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::SyncIoBridge;
use wharfie_api_types::docker::container::FileChange;
use wharfie_api_types::docker::path_stat::PathStat;
use wharfie_archive::Root;
use wharfie_archive::decompress::decompress;
use wharfie_archive::pack::{self, EntryNames, MountContents};
use wharfie_archive::path::ContainerPath;
use wharfie_archive::unpack::{self, UnpackError};
use wharfie_model::id::ContainerId;
use wharfie_model::task::TaskState;
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use super::lookup;
use crate::Context;
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;
use crate::upload::Upload;

pub use moves::unless_moving;
use volumes::AttachedVolumes;

/// Number of archive chunks buffered for a slow client.
const CHUNK_QUEUE_LEN: usize = 16;
const PATH_STAT: HeaderName = HeaderName::from_static("x-docker-container-path-stat");

/// `HEAD /containers/{id}/archive?path=`
pub async fn head(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let container = lookup::container(&context.state(), id)?;
    let _volumes = AttachedVolumes::of(context, &container.id).await?;
    let stat = path_stat(context, &container.id, path_param(request)?).await?;
    let mut response = Response::new(Body::empty());
    set_stat(&mut response, &stat)?;
    Ok(response)
}

/// `GET /containers/{id}/archive?path=`
pub async fn get(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let container = lookup::container(&context.state(), id)?;
    let path = path_param(request)?;
    let volumes = AttachedVolumes::of(context, &container.id).await?;
    let stat = path_stat(context, &container.id, path.clone()).await?;
    let checked = path.clone();
    let check = move |root: &Root| check_packable(root, &checked);
    context.containers.with_root(&container.id, check).await??;
    let mut response = archive_response(
        context,
        container.id.clone(),
        path,
        MountContents::Included,
        volumes,
    );
    set_stat(&mut response, &stat)?;
    context
        .events
        .container(&context.state(), &container, "archive-path");
    Ok(response)
}

/// `GET /containers/{id}/export`
pub fn export(context: &Context, id: &str) -> ApiResult {
    let container = lookup::container(&context.state(), id)?;
    let root = ContainerPath::new("/.");
    context
        .events
        .container(&context.state(), &container, "export");
    Ok(archive_response(
        context,
        container.id,
        root,
        MountContents::Excluded,
        AttachedVolumes::default(),
    ))
}

/// `PUT /containers/{id}/archive?path=&noOverwriteDirNonDir=&copyUIDGID=`
///
/// Never replaces a directory with a non-directory or vice versa, regardless of
/// `noOverwriteDirNonDir`, so no directory in a container is ever deleted along with its contents.
pub async fn put(context: &Context, mut request: ApiRequest, id: &str) -> ApiResult {
    let container = lookup::container(&context.state(), id)?;
    let path = path_param(&request)?;
    let is_for_user = request.params.flag("copyUIDGID");
    let mut body = BufReader::new(Upload::new(request.take_body()));
    // The archive may come from the same container, whose readers wait for a writer.
    (body.fill_buf().await).map_err(|error| EngineError::internal(&error))?;
    let body = SyncIoBridge::new(body);
    if container.task.status.state != TaskState::Running {
        volumes::check_borrowed_are_current(context, &container.task).await?;
    }
    let volumes = AttachedVolumes::of(context, &container.id).await?;
    let original_path = path.original.clone();
    context
        .containers
        .change_root(&container.id, move |root| {
            let content = decompress(body).map_err(UnpackError::Read)?;
            if is_for_user {
                unpack::unpack_as_user(root, &path, content)
            } else {
                unpack::unpack(root, &path, content)
            }
        })
        .await?
        .map_err(|error| unpack_error(error, &original_path, &container.id))?;
    volumes.check_unchanged().await?;
    volumes.check_files_are_kept(context).await?;
    context
        .events
        .container(&context.state(), &container, "extract-to-dir");
    response::empty(StatusCode::OK)
}

/// `GET /containers/{id}/changes`
pub async fn changes(context: &Context, id: &str) -> ApiResult {
    let container = lookup::container(&context.state(), id)?;
    let changes = context.containers.changes(&container.id).await?;
    let rows: Vec<FileChange> = (changes.iter())
        .map(|change| FileChange {
            path: change.path.to_string_lossy().into_owned(),
            kind: change.kind as u8,
        })
        .collect();
    response::json(&Sorted(rows))
}

/// `GET /containers/{id}/checkpoints`
pub fn checkpoints(context: &Context, id: &str) -> ApiResult {
    lookup::container(&context.state(), id)?;
    Err(EngineError::NotImplemented(
        "wharfie cannot save the processes of a container".into(),
    ))
}

fn path_param(request: &ApiRequest) -> Result<ContainerPath, EngineError> {
    request
        .params
        .get("path")
        .map(ContainerPath::new)
        .ok_or_else(|| bad_request("bad parameter: path cannot be empty"))
}

async fn path_stat(
    context: &Context,
    id: &ContainerId,
    path: ContainerPath,
) -> Result<PathStat, EngineError> {
    let original_path = path.original.clone();
    context
        .containers
        .with_root(id, move |root| stat::stat(&path, root))
        .await?
        .map_err(|errno| path_error(errno, &original_path, id))
}

/// Rejects a path whose archive would lack contents, such as `/proc/sys`.
fn check_packable(root: &Root, path: &ContainerPath) -> Result<(), EngineError> {
    // Packing reports a path that cannot be opened.
    let Ok(file) = path.open(root) else {
        return Ok(());
    };
    let name = &path.original;
    if pack::is_pseudo_directory(&file) {
        return Err(bad_request(format!(
            "cannot copy the directory {name}: the kernel generates its files when they are read. Copy the files individually"
        )));
    }
    let wanted = root.path_of(&file).unwrap_or_else(|| path.cleaned.clone());
    for placeholder in &root.placeholders {
        let resolved =
            (root.open(placeholder, OFlag::O_PATH).ok()).and_then(|it| root.path_of(&it));
        if resolved
            .as_ref()
            .unwrap_or(placeholder)
            .starts_with(&wanted)
        {
            return Err(EngineError::Conflict(format!(
                "cannot copy {name}: the file mounted at {} is not available while the container is stopped. Start the container, or use `export` for its own files",
                placeholder.display()
            )));
        }
    }
    Ok(())
}

fn path_error(errno: Errno, path: &str, id: &ContainerId) -> EngineError {
    match errno {
        Errno::ENOENT => {
            EngineError::NotFound(format!("Could not find the file {path} in container {id}"))
        }
        Errno::ENOTDIR => bad_request(format!("not a directory: {path}")),
        other => EngineError::Internal(format!("cannot access {path}: {}", other.desc())),
    }
}

fn unpack_error(error: UnpackError, path: &str, id: &ContainerId) -> EngineError {
    match &error {
        UnpackError::Destination(Errno::ENOTDIR) => {
            bad_request(format!("extraction point is not a directory: {path}"))
        }
        UnpackError::Destination(Errno::EROFS) => {
            EngineError::Forbidden("container rootfs is marked read-only".into())
        }
        UnpackError::Destination(errno) => path_error(*errno, path, id),
        UnpackError::Entry { .. } | UnpackError::Tar(_) => {
            bad_request(ErrorChain(&error).to_string())
        }
        UnpackError::Read(_) | UnpackError::Store(_) | UnpackError::Write { .. } => {
            EngineError::internal(&error)
        }
    }
}

/// Streams an archive as it is packed. An error aborts the response.
fn archive_response(
    context: &Context,
    id: ContainerId,
    path: ContainerPath,
    mounts: MountContents,
    volumes: AttachedVolumes,
) -> Response<Body> {
    let (chunk_tx, chunk_rx) = mpsc::channel::<io::Result<Bytes>>(CHUNK_QUEUE_LEN);
    let containers = context.containers.clone();
    tasks::spawn(async move {
        let output = ChannelWriter(chunk_tx.clone());
        let names = match mounts {
            MountContents::Included => EntryNames::Docker,
            MountContents::Excluded => EntryNames::Relative,
        };
        let work = move |root: &Root| {
            // The container may have stopped since the first check.
            check_packable(root, &path).map_err(io::Error::other)?;
            pack::pack_entries(root, &path, names, mounts, output)
        };
        let packed = match mounts {
            MountContents::Included => containers.with_root(&id, work).await,
            MountContents::Excluded => containers.with_own_files(&id, work).await,
        };
        let checked = match packed {
            Ok(Ok(())) => volumes.check_unchanged().await.map_err(io::Error::other),
            Ok(Err(error)) => Err(error),
            Err(error) => Err(io::Error::other(error)),
        };
        if let Err(error) = &checked {
            tracing::warn!(%error, container = %id, "cannot complete an archive of container files");
        }
        let end = checked.map(|()| Bytes::from_static(pack::ARCHIVE_END));
        // Fails when the client has disconnected.
        let _ = chunk_tx.send(end).await;
    });
    let mut response = Response::new(Body::from_stream(ReceiverStream::new(chunk_rx)));
    response::set_content_type(&mut response, "application/x-tar");
    response
}

fn set_stat(response: &mut Response<Body>, stat: &PathStat) -> Result<(), EngineError> {
    let json = serde_json::to_vec(stat).map_err(|error| EngineError::internal(&error))?;
    let value = HeaderValue::from_str(&STANDARD.encode(json))
        .map_err(|error| EngineError::internal(&error))?;
    response.headers_mut().insert(PATH_STAT, value);
    Ok(())
}

/// Writes to the body of a response.
pub struct ChannelWriter(pub mpsc::Sender<io::Result<Bytes>>);

impl io::Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(Ok(Bytes::copy_from_slice(bytes)))
            .map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
