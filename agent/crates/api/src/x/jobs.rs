//! Scheduled services: lists their runs and triggers extra ones.

use scheduler::control_plane::command::{Command, Reply};
use wharfie_api_types::x::job::{JobRequested, JobSummary};
use wharfie_model::schedule::JobState;

use crate::Context;
use crate::endpoint::body::Json;
use crate::error::EngineError;
use crate::response::ApiResult;

/// `GET /x/jobs`
pub(super) fn list(context: &Context) -> ApiResult<Json<Vec<JobSummary>>> {
    let state = context.state();
    let mut jobs: Vec<JobSummary> = (state.services.values())
        .filter(|service| service.is_scheduled() && service.removal.is_none())
        .filter_map(|service| {
            Some(JobSummary {
                stack: service.stack.clone()?,
                service: service.spec.name.clone(),
                job: JobState::clone(service.job.as_ref()?),
            })
        })
        .collect();
    jobs.sort_by(|one, other| (&one.stack, &one.service).cmp(&(&other.stack, &other.service)));
    Ok(Json(jobs))
}

/// `POST /x/stacks/{name}/jobs/{service}`
pub(super) async fn run(
    context: &Context,
    stack: &str,
    service: &str,
) -> ApiResult<Json<JobRequested>> {
    let command = Command::RunJob {
        stack: stack.to_owned(),
        service: service.to_owned(),
    };
    let answer = context.command(command).await?;
    let Reply::JobRequested { due_at } = answer.reply else {
        return Err(EngineError::Internal(
            "the requested run has no scheduled time".into(),
        ));
    };
    Ok(Json(JobRequested {
        revision: answer.revision,
        due_at,
    }))
}
