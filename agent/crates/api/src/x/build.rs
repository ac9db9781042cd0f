//! `POST /x/build`: builds an image from a directory on this host and streams its progress as JSON
//! lines.
//!
//! The build is canceled when the client disconnects.

use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::Response;
use nix::fcntl::FlockArg;
use tokio::sync::mpsc;
use tokio_util::io::SyncIoBridge;
use tokio_util::sync::CancellationToken;
use wharfie_api_types::x::build::{BuildEvent, ContextListing, MissingFiles};
use wharfie_archive::reserve;
use wharfie_build_input::BuildRequest;
use wharfie_build_input::DelegatedBuild;
use wharfie_build_input::compare_context;
use wharfie_build_input::context_delta::{self, Decoder};
use wharfie_build_input::unpack_files;
use wharfie_builder::{BuildError, Built, CacheMount};
use wharfie_sys::body::Body;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::{if_exists, tasks};

use super::{login, provenance, scoped};
use crate::Context;
use crate::audit::late_result;
use crate::endpoint::body::{BuildLines, Json};
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};
use crate::typed::{self, JsonRequest};
use crate::upload::Upload;

/// Interval between keepalive (empty) lines, which detect that the client's machine is gone and
/// stop firewalls from dropping the idle connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

pub(super) async fn build(
    context: Arc<Context>,
    mut request: JsonRequest<BuildRequest>,
) -> ApiResult<BuildLines<BuildEvent>> {
    let logins = login::of_request(&request)?;
    let mut wanted = BuildRequest {
        logins,
        ..request.json().await?
    };
    provenance::check_commit(wanted.origin.commit.as_ref())?;
    wanted.origin.by = provenance::author(&request);
    let Some(scope) = request.scope() else {
        return run(context, wanted, None);
    };
    let names = wanted.tags.clone();
    let confinement = scoped::build::confine(&context, scope, &mut wanted).await?;
    match scoped::delegation::target(&context, scope)? {
        Some(target) => {
            let registry_auth = request.header("x-registry-config").map(str::to_owned);
            let build = (wanted, confinement, registry_auth);
            Box::pin(scoped::delegation::send(context, target, build, names)).await
        }
        None => {
            wanted.confinement = Some(confinement);
            run(context, wanted, Some(names))
        }
    }
}

/// `POST /x/host/build`
pub(super) async fn build_for_manager(
    context: Arc<Context>,
    delegated: DelegatedBuild,
) -> ApiResult<BuildLines<BuildEvent>> {
    let wanted = scoped::delegation::receive(&context, delegated).await?;
    run(context, wanted, None)
}

/// Runs a build on this node. `names` are those that the client has asked for, if the image is stored under others.
fn run(
    context: Arc<Context>,
    wanted: BuildRequest,
    names: Option<Vec<String>>,
) -> ApiResult<BuildLines<BuildEvent>> {
    let line = move |mut event: BuildEvent| {
        if let (BuildEvent::Built { names: stored, .. }, Some(names)) = (&mut event, &names) {
            stored.clone_from(names);
        }
        vec![response::json_line(&event)]
    };
    let kept = context.builder.keep_client_files(&wanted);
    let kept = kept.map_err(|error| bad_request(error.to_string()))?;
    let locks = scoped::build::lock_contexts(&wanted, &kept)?;
    let building = builds(&context, wanted, (locks, kept));
    let response = stream_build(context, building, line, CancellationToken::new());
    Ok(BuildLines(response, PhantomData))
}

/// `POST /x/build/contexts`: lists the files of a remote machine's context that the node lacks. The
/// client holds the node's copy until it closes the response. `owner` is the stack of a client with a scope.
pub(super) async fn open_context(
    context: &Context,
    owner: Option<&str>,
    mut request: JsonRequest<ContextListing>,
) -> ApiResult<BuildLines<MissingFiles>> {
    let ContextListing { key, entries } = request.json_exact().await?;
    let key = match owner {
        Some(stack) => scoped::build::context_key(stack, &key),
        None => key,
    };
    let copy = context.builder.client_files(&key).await.map_err(unusable)?;
    if let Some(stack) = owner {
        scoped::build::claim(stack, &copy).map_err(unusable)?;
    }
    let lock = exclusive_lock(owner, Some(&copy))?;
    let compared = tasks::blocking::<_, io::Error>(move || {
        let _lock = lock;
        let bases = copy.bases();
        remove_bases(&bases)?;
        fs::create_dir(&bases)?;
        let missing = MissingFiles {
            id: copy.id(),
            directory: copy.files(),
            paths: compare_context(&copy.files(), &copy.versions(), &bases, &entries)?,
            bases: Some(context_delta::index(&bases)?),
        };
        Ok((copy, missing))
    });
    let (copy, missing) = compared.await.map_err(unusable)?;
    let (body_tx, response) = typed::build_lines();
    tasks::spawn(async move {
        let mut sent = body_tx.send(&missing).await;
        while sent.is_ok() {
            sent = tokio::select! {
                () = body_tx.closed() => break,
                () = tokio::time::sleep(KEEPALIVE_INTERVAL) => body_tx.send_keepalive().await,
            };
        }
        drop(copy);
    });
    Ok(response)
}

/// `PUT /x/build/contexts/{id}`: receives an archive of the missing files.
pub(super) async fn receive(
    context: &Context,
    owner: Option<&str>,
    mut request: ApiRequest,
    id: &str,
) -> ApiResult<Json<()>> {
    let copy = context.builder.open_client_files(id);
    let lock = exclusive_lock(owner, copy.as_ref())?;
    let copy = copy.ok_or_else(|| EngineError::NotFound(format!("no context {id} is open")))?;
    let body = SyncIoBridge::new(Upload::new(request.take_body()));
    let is_delta = request.params.flag("delta");
    let unpacked = tasks::blocking::<_, io::Error>(move || {
        let _lock = lock;
        let files = copy.files();
        let unpacked = if is_delta {
            let body = Decoder::new(body, copy.bases())?;
            unpack_files(reserve::Reader::new(body, &files)?, &files)
        } else {
            unpack_files(reserve::Reader::new(body, &files)?, &files)
        };
        remove_bases(&copy.bases())?;
        Ok(unpacked)
    });
    (unpacked.await.map_err(unusable)?).map_err(|error| bad_request(error.to_string()))?;
    Ok(Json(()))
}

/// Checks that a scope changes only its own context, and only between builds.
fn exclusive_lock(
    owner: Option<&str>,
    copy: Option<&CacheMount>,
) -> ApiResult<Option<scoped::build::ContextLock>> {
    let lock = |stack| scoped::build::lock(stack, copy, FlockArg::LockExclusiveNonblock);
    owner.map(lock).transpose()
}

/// If a client sends nothing, the bases stay until its next build, or until the copy expires.
fn remove_bases(directory: &Path) -> io::Result<()> {
    if_exists::found(fs::remove_dir_all(directory)).map(drop)
}

fn unusable(error: io::Error) -> EngineError {
    EngineError::Internal(format!("cannot prepare the context: {error}"))
}

/// A build that starts once it is given a channel for its events.
pub(crate) type Building = Box<
    dyn FnOnce(mpsc::UnboundedSender<BuildEvent>) -> BoxFuture<'static, Result<Built, BuildError>>
        + Send,
>;

/// Returns a build of an image that keeps `kept` alive while it runs.
pub(crate) fn builds<T: Send + 'static>(
    context: &Arc<Context>,
    wanted: BuildRequest,
    kept: T,
) -> Building {
    let context = context.clone();
    Box::new(move |events| {
        Box::pin(async move {
            let _kept = kept;
            context.builder.build(wanted, events).await
        })
    })
}

/// Runs a build and streams each of its events in the client's format. `cancel` aborts the build.
pub(crate) fn stream_build(
    context: Arc<Context>,
    building: Building,
    mut lines: impl FnMut(BuildEvent) -> Vec<Bytes> + Send + 'static,
    cancel: CancellationToken,
) -> Response<Body> {
    let (body_tx, mut response) = response::stream("application/json");
    let (result_tx, late_result) = late_result::channel();
    response.extensions_mut().insert(late_result);
    tasks::spawn(async move {
        let (event_tx, mut event_rx) = mpsc::unbounded_channel();
        let building = async {
            let events = event_tx.clone();
            let built = building(event_tx).await;
            result_tx.send(&built);
            match built {
                Ok(built) => context.events.image_created(&built.image),
                Err(error) => {
                    let _ = events.send(BuildEvent::Error {
                        message: ErrorChain(&error).to_string(),
                        detail: error.detail(),
                        exit: error.exit().cloned(),
                    });
                }
            }
        };
        let sending = async {
            while let Some(event) = event_rx.recv().await {
                for line in lines(event) {
                    if body_tx.send(line).await.is_err() {
                        return;
                    }
                }
            }
        };
        tokio::select! {
            ((), ()) = async { tokio::join!(building, sending) } => {}
            () = body_tx.closed() => {}
            () = cancel.cancelled() => {}
        }
    });
    response
}
