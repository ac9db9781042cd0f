//! Passes the files of a project on another machine to the node with the [stack directory](wharfie_model::stack_directory).
//!
//! A manager chooses that node, and checks that no data would be hidden. [`wharfie_project_files`] does the rest there.

use std::collections::BTreeSet;
use std::io::BufReader;
use std::path::PathBuf;
use std::sync::Arc;

use http::StatusCode;
use scheduler::control_plane::CommandError;
use scheduler::operations;
use scheduler::reconcile::data::survey::check_before_upload;
use scheduler::reconcile::data::{host_paths as records, stack_directories};
use scheduler::state::State;
use tokio_util::io::SyncIoBridge;
use wharfie_api_types::x::project_files::{
    CompareAnswer, CompareRequest, Comparison, ProjectListing, SkippedFiles,
};
use wharfie_model::id::NodeId;
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;
use wharfie_model::survey::Survey;
use wharfie_project_files::Error;
use wharfie_sys::body::{self, Body};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use super::deploy::check_name;
use super::host_paths;
use super::restored_workers::wait_for_restored_workers;
use crate::endpoint::body::Json;
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::typed::JsonRequest;
use crate::upload::Upload;
use crate::{Context, proxy};

const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// `GET /x/stacks/{name}/used-paths`
pub(super) fn used(context: &Context, name: &str) -> Json<BTreeSet<String>> {
    Json(stack_directories::used_names(&context.state(), name))
}

/// `POST /x/stacks/{name}/plan/files`
pub(super) async fn compare(
    context: &Context,
    mut request: JsonRequest<CompareRequest>,
    name: &str,
) -> ApiResult<Json<CompareAnswer>> {
    let CompareRequest { stack, listing } = request.json_exact().await?;
    check_name(&stack, name)?;
    let directory = directory(name)?;
    wait_for_restored_workers(context).await?;
    let survey = host_paths::survey(context, &stack, true).await;
    let state = context.state();
    let node = node(&state, &stack, &survey)?;
    check_before_upload(&state, &stack, &survey).map_err(CommandError::from)?;
    let node_name = name_of(&state, &node);
    let comparison = match target(context, &node)? {
        None => {
            on_disk(context, move || {
                wharfie_project_files::compare(&directory, &listing)
            })
            .await?
        }
        Some(target) => {
            let path = format!("/x/host/stacks/{name}/plan/files");
            proxy::post_job(context, &target, &path, &listing).await?
        }
    };
    Ok(Json(CompareAnswer {
        node,
        node_name,
        comparison,
    }))
}

/// `PUT /x/stacks/{name}/files`
pub(super) async fn upload(
    context: &Arc<Context>,
    mut request: ApiRequest,
    name: &str,
) -> ApiResult<Json<SkippedFiles>> {
    directory(name)?;
    let state = context.state();
    let asked = request.params.get("node");
    let node = (state.nodes.keys().find(|id| Some(id.as_str()) == asked))
        .ok_or_else(|| bad_request("the parameter `node` must be the ID of a node"))?;
    check_stays(&state, name, node)?;
    let body = request.take_body();
    let received = async {
        let Some(target) = target(context, node)? else {
            return receive_on_host(context, body, name).await;
        };
        let path = format!("/x/host/stacks/{name}/files");
        let response = proxy::post_stream(context, target, &path, body).await?;
        let bytes = body::collect(response, MAX_RESPONSE_BYTES).await;
        let bytes = bytes.map_err(|error| EngineError::Unavailable(error.to_string()))?;
        let skipped = serde_json::from_slice(&bytes);
        Ok(Json(skipped.map_err(|it| EngineError::internal(&it))?))
    };
    let skipped = received.await;
    check_stays(&context.state(), name, node)?;
    skipped
}

/// `POST /x/host/stacks/{name}/plan/files`
pub(super) async fn compare_on_host(
    context: &Context,
    mut request: JsonRequest<ProjectListing>,
    name: &str,
) -> ApiResult<Json<Comparison>> {
    let (directory, listing) = (directory(name)?, request.json_exact().await?);
    let compare = move || wharfie_project_files::compare(&directory, &listing);
    on_disk(context, compare).await.map(Json)
}

/// `POST /x/host/stacks/{name}/files`
pub(super) async fn receive_on_host(
    context: &Context,
    body: Body,
    name: &str,
) -> ApiResult<Json<SkippedFiles>> {
    let directory = directory(name)?;
    let upload = BufReader::new(SyncIoBridge::new(Upload::new(body)));
    let receive = move || wharfie_project_files::receive(&directory, upload);
    on_disk(context, receive).await.map(Json)
}

/// Returns the node that has a stack's directory, or should get it.
pub(super) fn node(state: &State, stack: &Stack, survey: &Survey) -> Result<NodeId, EngineError> {
    stack_directories::node(state, stack, survey).map_err(|error| EngineError::Hinted {
        status: StatusCode::CONFLICT,
        message: error.to_string(),
        hint: Some(error.hint()),
    })
}

fn directory(stack: &str) -> Result<PathBuf, EngineError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if stack.is_empty() || !stack.bytes().all(is_allowed) {
        return Err(bad_request(format!("`{stack}` is not a valid stack name")));
    }
    Ok(stack_directory::of(stack).into())
}

/// Fails if a move could leave the files of an upload behind.
fn check_stays(state: &State, stack: &str, node: &NodeId) -> Result<(), EngineError> {
    let directory = stack_directory::of(stack);
    let has_moved = records::home(state, stack, &directory).is_some_and(|home| home != node);
    if has_moved || !operations::claiming(state, std::slice::from_ref(&directory)).is_empty() {
        return Err(EngineError::Conflict(format!(
            "the project's files in {directory} are moving to another node: run the command again after the move"
        )));
    }
    Ok(())
}

/// Returns `None` for this node.
fn target(context: &Context, node: &NodeId) -> Result<Option<proxy::Target>, EngineError> {
    let state = context.state();
    match proxy::node_target(context, &state, node) {
        None if *node != context.node => Err(EngineError::Unavailable(format!(
            "node {}, which has the project's files, is not responding",
            name_of(&state, node)
        ))),
        target => Ok(target),
    }
}

fn name_of(state: &State, node: &NodeId) -> String {
    let row = state.nodes.get(node);
    row.map_or(node.as_str(), |row| row.name()).to_owned()
}

async fn on_disk<T: Send + 'static>(
    context: &Context,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, EngineError> {
    let done = tasks::spawn_blocking(work).await;
    let done = done.map_err(|error| EngineError::internal(&error))?;
    done.map_err(|error| {
        let text = format!("node {}: {}", context.node_name(), ErrorChain(&error));
        match error {
            Error::Changed(_) => EngineError::Conflict(text),
            Error::InvalidName(_) | Error::Transfer(_) => bad_request(text),
            Error::File { .. } | Error::Git { .. } | Error::Special(_) | Error::Linked(_) => {
                EngineError::Internal(text)
            }
        }
    })
}
