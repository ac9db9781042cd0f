//! Who makes a deployment and from where, and who else is deploying the same stack.

use http::StatusCode;
use scheduler::control_plane::history;
use scheduler::operations;
use scheduler::state::State;
use wharfie_model::commit::{Commit, is_commit};
use wharfie_model::deploy_options::DeployOptions;
use wharfie_model::deployment::{DeploymentOutcome, MAX_BUILD_LOG_BYTES};
use wharfie_model::operation::{Outcome, Stage};
use wharfie_model::stack::Stack;
use wharfie_model::stack_directory;
use wharfie_model::time::Timestamp;

use super::{sources, variables};
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::source_sync::transcript::Transcript;
use crate::{Context, caller};

/// Returns the token, the source or the person at a remote client. It is the same on every manager.
pub(super) fn author(request: &ApiRequest) -> Option<String> {
    let scoped = request.caller().filter(|caller| caller.scope.is_some());
    (scoped.map(|caller| caller.name.clone())).or_else(|| caller::author(request.headers()))
}

/// Sets the options that only the node may set, and makes the others fit for the history.
///
/// # Errors
///
/// Fails if the commit is malformed, or if the request is from a source that is no longer deploying.
pub(super) fn complete(
    context: &Context,
    request: &ApiRequest,
    stack: &str,
    mut options: DeployOptions,
    by: String,
) -> Result<DeployOptions, EngineError> {
    (options.by, options.is_from_source, options.node_limit) = (by, false, None);
    if let Some((source, id)) = sources::deployer_and_commit(context, request)? {
        let committed_at = options.commit.and_then(|it| it.committed_at);
        options.commit = Some(Commit {
            id,
            committed_at,
            is_dirty: false,
        });
        (options.by, options.is_from_source) = (source, true);
    }
    check_commit(options.commit.as_ref())?;
    let log = variables::mask(&context.state(), stack).apply(&options.build_log);
    let mut transcript = Transcript::new(MAX_BUILD_LOG_BYTES);
    transcript.push(log.as_bytes());
    options.build_log = transcript.text();
    Ok(options)
}

/// # Errors
///
/// Fails unless the commit has a complete ID, which clients pass to Git.
pub(super) fn check_commit(commit: Option<&Commit>) -> Result<(), EngineError> {
    match commit {
        Some(commit) if !is_commit(&commit.id) => Err(bad_request("invalid commit ID")),
        Some(_) | None => Ok(()),
    }
}

/// Replaces the paths of the client's machine, which mean nothing here and differ between two checkouts.
pub(super) fn leave_client(stack: &mut Stack) {
    if !stack.working_dir.is_empty() && !stack_directory::contains(&stack.name, &stack.working_dir)
    {
        let top = stack_directory::of(&stack.name);
        stack.move_to(format!("{top}/{}", stack_directory::top(0)));
    }
}

/// Returns a warning for each deployment that was under way `before`, and is superseded `after`.
pub(super) fn superseded(before: &State, after: &State, stack: &str) -> Vec<String> {
    let was_in_progress = |number: u64| {
        let mut earlier = history::deployments(before, stack);
        earlier.any(|it| it.number == number && it.outcome == DeploymentOutcome::InProgress)
    };
    let applied = history::deployments(after, stack)
        .filter(|it| matches!(it.outcome, DeploymentOutcome::Superseded(_)))
        .filter(|it| was_in_progress(it.number))
        .map(|it| format!("deployment {} by {}", it.number, it.by));
    let pending = operations::pending_deployments(before, stack)
        .filter(|(row, _)| {
            let row = after.operation(row.id);
            row.is_some_and(|it| it.stage == Stage::Ended(Outcome::Superseded))
        })
        .map(|(_, request)| format!("a deployment by {}", request.options.by));
    (applied.chain(pending))
        .map(|what| format!("this supersedes {what}, which was in progress"))
        .collect()
}

/// Adds the author of a later deployment to the error of one that has lost to it.
pub(super) fn name_rival(
    error: EngineError,
    state: &State,
    stack: &str,
    requested_at: Timestamp,
) -> EngineError {
    let latest = history::deployments(state, stack).last();
    match latest.filter(|it| it.requested_at > requested_at) {
        Some(rival) if error.status() == StatusCode::CONFLICT => EngineError::Hinted {
            status: StatusCode::CONFLICT,
            message: error.to_string(),
            hint: Some(format!(
                "Deployment {} by {} came in between. Run the command again if you still want it.",
                rival.number, rival.by
            )),
        },
        Some(_) | None => error,
    }
}
