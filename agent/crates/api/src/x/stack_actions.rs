//! `POST
//! /x/stacks/{name}/{down,start,stop,restart,scale,kill,rm,rollback,pause_rollout,resume_rollout,promote_rollout,abort_rollout}`, and `POST
//! /x/stacks/{name}/plan/{action}`, which previews their changes.

use std::sync::Arc;

use scheduler::control_plane::CommandError;
use scheduler::control_plane::command::{Command, Dependents, Reply, RunningContainers, Volumes};
use scheduler::plan;
use scheduler::state::State;
use wharfie_api_types::x::stack::{Accepted, DownRequest, PlanAnswer, ServicesRequest};
use wharfie_model::task::{Task, TaskState};
use wharfie_runtime::spec::parse_signal;

use super::deploy::user_of;
use super::operations;
use crate::docker::lookup;
use crate::endpoint::body::Json;
use crate::error::{EngineError, bad_request};
use crate::response::ApiResult;
use crate::typed::JsonRequest;
use crate::{Context, proxy};

/// A change to the services of a stack that can be previewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Start,
    Stop,
    Restart,
    Scale,
    RemoveStopped,
    RollBack,
    PauseRollout,
    ResumeRollout,
    PromoteRollout,
    AbortRollout,
}

/// `POST /x/stacks/{name}/down`
pub(super) async fn down(
    context: &Arc<Context>,
    mut request: JsonRequest<DownRequest>,
    name: &str,
) -> ApiResult<Json<Accepted>> {
    let body: DownRequest = request.json().await?;
    operations::wait_for_transfer(context, name).await?;
    let volumes = if body.volumes && body.keep_named_volumes {
        Volumes::DeleteAnonymous
    } else {
        volumes(body.volumes)
    };
    let command = Command::RemoveStack {
        stack: name.to_owned(),
        services: body.services.clone(),
        volumes,
        grace_seconds: body.timeout,
    };
    let response = execute(context, command, Vec::new()).await?;
    super::former::remove(context, name, body.services).await;
    Ok(response)
}

fn volumes(delete: bool) -> Volumes {
    if delete {
        Volumes::Delete
    } else {
        Volumes::Keep
    }
}

/// `POST /x/stacks/{name}/{action}`
pub(super) async fn run_action(
    context: &Context,
    mut request: JsonRequest<ServicesRequest>,
    name: &str,
    action: Action,
) -> ApiResult<Json<Accepted>> {
    let by = user_of(context, &request);
    let body = read_current(context, &mut request, name).await?;
    let mut warnings = outdated_copies(&context.state(), name, &body);
    warnings.extend(outdated_contents(&context.state(), name, &body));
    let command = command(name, action, body, by)?.within(request.scope());
    if matches!(action, Action::RollBack | Action::AbortRollout) {
        warnings.extend(plan::warnings_of(&context.state(), name, command.clone()));
    }
    execute(context, command, warnings).await
}

/// Reads the request's body, and rejects it if the stack has changed since the client previewed the action.
async fn read_current(
    context: &Context,
    request: &mut JsonRequest<ServicesRequest>,
    stack: &str,
) -> Result<ServicesRequest, EngineError> {
    let body: ServicesRequest = request.json().await?;
    operations::wait_for_stack(context, stack).await?;
    let base = body.planned_base.as_ref();
    if base.is_some_and(|base| *base != plan::base(&context.state(), stack)) {
        let stack = stack.to_owned();
        return Err(CommandError::PlanOutdated { stack }.into());
    }
    Ok(body)
}

/// Warns about mounted files that have changed since the deployment copied them.
fn outdated_copies(state: &State, stack: &str, request: &ServicesRequest) -> Vec<String> {
    let is_chosen = |name| request.services.is_empty() || request.services.contains(name);
    let services = (state.stack_services(stack)).filter(|service| is_chosen(&service.spec.name));
    let copies = services.flat_map(|service| {
        let copies = service.spec.container.bind_copies.iter();
        copies.map(move |(path, copy)| (&service.spec.name, path, copy))
    });
    let outdated = copies.filter(|(_, path, copy)| {
        let current = request.path_digests.get(*path);
        (current.zip(copy.digest())).is_some_and(|(current, deployed)| current != deployed)
    });
    outdated
        .map(|(service, path, _)| {
            format!("{service}: {path} has changed, but other nodes still have the earlier copy. Run `wharfie up -d {service}` to update it.")
        })
        .collect()
}

/// Warns about secrets and configs that have changed since the deployment. Docker Compose mounts
/// their files, so its users expect a restart to apply them.
fn outdated_contents(state: &State, stack: &str, request: &ServicesRequest) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, digest) in &request.content_digests {
        let is_chosen = request.services.is_empty() || request.services.contains(name);
        let deployed = state.service_named(stack, name).filter(|_| is_chosen);
        if deployed.is_some_and(|service| service.spec.content_digest != *digest) {
            warnings.push(format!(
                "{name}: its secrets or configs have changed, but its containers keep the earlier contents. Run `wharfie up -d {name}` to update them."
            ));
        }
    }
    warnings
}

/// `POST /x/stacks/{name}/plan/{action}`: changes nothing.
pub(super) async fn plan_action(
    context: &Context,
    mut request: JsonRequest<ServicesRequest>,
    name: &str,
    action: Action,
) -> ApiResult<Json<PlanAnswer>> {
    let by = user_of(context, &request);
    let command = command(name, action, request.json().await?, by)?;
    let command = command.within(request.scope());
    let state = context.state();
    let plan = plan::command(&state, name, command, state.at)?;
    Ok(Json(PlanAnswer {
        plan,
        ..PlanAnswer::default()
    }))
}

fn command(
    stack: &str,
    action: Action,
    body: ServicesRequest,
    by: String,
) -> Result<Command, EngineError> {
    let stack = stack.to_owned();
    Ok(match action {
        Action::Start => Command::StartServices {
            stack,
            services: body.services,
        },
        Action::Stop => Command::StopServices {
            stack,
            services: body.services,
            grace_seconds: body.timeout,
        },
        Action::Restart => Command::RestartServices {
            stack,
            services: body.services,
            grace_seconds: body.timeout,
            dependents: if body.no_deps {
                Dependents::Leave
            } else {
                Dependents::Restart
            },
        },
        Action::Scale => match body.replicas {
            Some(replicas) if !body.services.is_empty() => Command::ScaleServices {
                stack,
                services: body.services,
                replicas,
                by,
            },
            Some(_) | None => {
                return Err(bad_request(
                    "a scale request needs `services` and `replicas`",
                ));
            }
        },
        Action::RemoveStopped => Command::RemoveStopped {
            stack,
            services: body.services,
            running: if body.stop {
                RunningContainers::Stop
            } else {
                RunningContainers::Skip
            },
            volumes: volumes(body.volumes),
        },
        Action::RollBack => Command::RollBack {
            stack,
            services: body.services,
            to: body.to,
            by,
        },
        Action::PauseRollout => Command::PauseRollout {
            stack,
            services: body.services,
        },
        Action::ResumeRollout => Command::ResumeRollout {
            stack,
            services: body.services,
        },
        Action::PromoteRollout => Command::PromoteRollout {
            stack,
            services: body.services,
        },
        Action::AbortRollout => Command::AbortRollout {
            stack,
            services: body.services,
            by,
        },
    })
}

/// Responds when the command is committed; the client watches the stack for its effects.
async fn execute(
    context: &Context,
    command: Command,
    mut warnings: Vec<String>,
) -> ApiResult<Json<Accepted>> {
    let rolled_back = match &command {
        Command::RollBack { stack, .. } => Some(stack.clone()),
        Command::Scoped { scope, command } if matches!(**command, Command::RollBack { .. }) => {
            Some(scope.stack.clone())
        }
        _ => None,
    };
    let answer = context.command(command).await?;
    if let Some(stack) = rolled_back {
        warnings
            .extend(super::ingress::certificate_warnings(context, &stack, answer.revision).await?);
    }
    Ok(Json(Accepted {
        revision: answer.revision,
        warnings,
        notes: rollback_note(&answer.reply).into_iter().collect(),
    }))
}

fn rollback_note(reply: &Reply) -> Option<String> {
    let Reply::RolledBack {
        deployment,
        has_changed,
    } = reply
    else {
        return None;
    };
    Some(if *has_changed {
        format!("Rolling back to deployment {deployment}.")
    } else {
        format!(
            "The services already have the definitions of deployment {deployment}. To go back further, choose a deployment from `wharfie rollout history` and pass it to `--to`."
        )
    })
}

/// Signals containers. A terminating signal changes their desired state; any other signal is sent
/// to the processes.
pub(super) async fn kill(
    context: &Context,
    mut request: JsonRequest<ServicesRequest>,
    stack: &str,
) -> ApiResult<Json<Accepted>> {
    let body = read_current(context, &mut request, stack).await?;
    let signal = body.signal.unwrap_or_else(|| "SIGKILL".to_owned());
    let number =
        parse_signal(&signal).map_err(|_| bad_request(format!("Invalid signal: {signal}")))?;
    let command = Command::KillServices {
        stack: stack.to_owned(),
        services: body.services.clone(),
        signal,
    };
    match execute(context, command, Vec::new()).await {
        Err(EngineError::Refused(CommandError::NotATerminatingSignal { .. })) => {
            signal_services(context, stack, &body.services, number).await
        }
        other => other,
    }
}

/// Signals every running container of the services, and returns the first error.
async fn signal_services(
    context: &Context,
    stack: &str,
    services: &[String],
    signal: i32,
) -> ApiResult<Json<Accepted>> {
    let state = context.state();
    let mut first_error = None;
    for service in state.stack_services(stack) {
        if !services.is_empty() && !services.contains(&service.spec.name) {
            continue;
        }
        for task in state.service_tasks(&service.id) {
            if task.status.state == TaskState::Running {
                let result = signal_container(context, &state, task, signal).await;
                first_error = first_error.or(result.err());
            }
        }
    }
    if let Some(error) = first_error {
        return Err(error);
    }
    Ok(Json(Accepted {
        revision: state.version,
        warnings: Vec::new(),
        notes: Vec::new(),
    }))
}

async fn signal_container(
    context: &Context,
    state: &State,
    task: &Task,
    signal: i32,
) -> Result<(), EngineError> {
    let container = lookup::container(state, task.container.as_str())?;
    match proxy::target_of(context, state, &container)? {
        None => Ok(context.containers.signal(&container.id, signal).await?),
        Some(target) => {
            let path = format!("/containers/{}/kill?signal={signal}", container.id);
            proxy::post(context, &target, &path).await
        }
    }
}
