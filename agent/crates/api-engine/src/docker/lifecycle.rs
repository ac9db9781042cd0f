//! Start, stop, restart, kill, pause, rename, remove.
//!
//! A handler commits a command, and responds when the container has reached the new state, because
//! clients of Docker rely on that.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use scheduler::control_plane::command::{RunningContainers, Volumes};
use scheduler::control_plane::{Command, CommandError};
use scheduler::reconcile::{data, slot};
use scheduler::state::State;
use wharfie_api_types::x::container::FreezerState;
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::node::NodeState;
use wharfie_model::reason::ReasonCode;
use wharfie_model::service::ServiceMode;
use wharfie_model::task::{DesiredState, StopRequest, Task, TaskState, TaskStatus};
use wharfie_node::host::ObjectRef;
use wharfie_runtime::spec::parse_signal;

use super::container_details::{phase, phase_of};
use super::lookup::{self, ContainerRef};
use super::phase::Phase;
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::stuck_removal;
use crate::{Context, paused_for_copy, proxy};

/// Timeout for a new container to become ready, which includes populating its volumes from the
/// image.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(300);

/// `POST /containers/{id}/start`
pub async fn start(context: &Context, id: &str) -> ApiResult {
    let state = context.state();
    let container = lookup::container(&state, id)?;
    check_node(context, &state, &container.id)?;
    if phase(context, &state, &container).await.has_processes() {
        return Err(EngineError::NotModified);
    }
    check_not_drained(&state, &container)?;
    let command = Command::StartContainer {
        container: container.id.clone(),
    };
    let last_run = last_run(&state, &container.id);
    let started = match context.command(command).await {
        Ok(answer) => wait_until_started(context, &container.id, last_run, answer.revision).await,
        // For example, a port is in use.
        Err(refused @ EngineError::Refused(_)) => Err(refused),
        Err(error) => return Err(error),
    };
    let auto_remove = ServiceMode::Standalone { auto_remove: true };
    if started.is_err() && container.spec().mode == auto_remove {
        // The docker CLI waits for the removal before it prints the error.
        let (running, volumes) = (RunningContainers::Kill, Volumes::Delete);
        remove(context, &container.id, running, volumes).await?;
    }
    started?;
    response::empty(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/stop?t=&signal=`
pub async fn stop(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let stop = stop_request(request)?;
    let state = context.state();
    let container = lookup::container(&state, id)?;
    match phase(context, &state, &container).await {
        Phase::Running | Phase::Restarting | Phase::Held => {}
        // A frozen process cannot handle a signal.
        Phase::Paused => thaw(context, &state, &container).await?,
        Phase::Created if is_start_pending(&state, &container) => {}
        Phase::Created | Phase::Exited | Phase::Removing => return Err(EngineError::NotModified),
    }
    stop_and_wait(context, &container.id, stop).await?;
    response::empty(StatusCode::NO_CONTENT)
}

/// Returns whether a container that has never run will start automatically. An update's successor
/// container is left to that update.
fn is_start_pending(state: &State, container: &ContainerRef) -> bool {
    let (task, service) = (&container.task, &container.service);
    let mut tasks = state.service_tasks(&service.id);
    !task.status.state.is_terminal()
        && !state.is_stopped(&service.id, task.slot)
        && tasks.all(|other| other.slot != task.slot || other.container == task.container)
}

async fn thaw(
    context: &Context,
    state: &State,
    container: &ContainerRef,
) -> Result<(), EngineError> {
    match proxy::target_of(context, state, container)? {
        None => Ok(context.containers.unpause(&container.id).await?),
        Some(target) => {
            let path = format!("/containers/{}/unpause", container.id);
            proxy::post(context, &target, &path).await
        }
    }
}

/// Pauses a running container, even if it is on another node.
pub async fn freeze(
    context: &Context,
    state: &State,
    container: &ContainerRef,
) -> Result<(), EngineError> {
    match proxy::target_of(context, state, container)? {
        None => Ok(context.containers.pause(&container.id).await?),
        Some(target) => {
            let path = format!("/containers/{}/pause", container.id);
            proxy::post(context, &target, &path).await
        }
    }
}

/// `POST /containers/{id}/restart?t=&signal=`
pub async fn restart(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let stop = stop_request(request)?;
    let container = lookup::container(&context.state(), id)?;
    check_node(context, &context.state(), &container.id)?;
    check_not_drained(&context.state(), &container)?;
    let command = Command::RestartContainer {
        container: container.id.clone(),
        request: stop,
    };
    let last_run = last_run(&context.state(), &container.id);
    let answer = context.command(command).await?;
    wait_until_started(context, &container.id, last_run, answer.revision).await?;
    let state = context.state();
    context.events.wait_for_version(state.version).await;
    context.events.container(&state, &container, "restart");
    response::empty(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/kill?signal=`
pub async fn kill(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let cannot_kill = |reason: &str| format!("Cannot kill container: {id}: {reason}");
    let state = context.state();
    let container = lookup::container(&state, id).map_err(|error| match error {
        EngineError::NoSuchContainer(_) => EngineError::NotFound(cannot_kill(&error.to_string())),
        other => other,
    })?;
    let name = request.params.get("signal").unwrap_or("KILL");
    let signal = parse_signal(name).map_err(|_| bad_request(format!("Invalid signal: {name}")))?;
    let phase = phase(context, &state, &container).await;
    let ends_restarts =
        matches!(phase, Phase::Restarting | Phase::Held) && signal == nix::libc::SIGKILL;
    if !phase.has_processes() && !ends_restarts {
        let reason = format!("Container {} is not running", container.id);
        return Err(EngineError::Conflict(cannot_kill(&reason)));
    }
    if signal == nix::libc::SIGKILL {
        // Treat this as a stop, so that the restart policy does not restart the container.
        stop_and_wait(context, &container.id, StopRequest::kill()).await?;
    } else {
        context.containers.signal(&container.id, signal).await?;
        // For SIGKILL, the event is derived from the state change.
        context.events.kill(&state, &container, signal);
    }
    response::empty(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/pause`
pub async fn pause(context: &Context, id: &str) -> ApiResult {
    let state = context.state();
    let container = lookup::container(&state, id)?;
    // The end of the copy would also end the user's pause.
    paused_for_copy::check(context, &container.id)?;
    match phase(context, &state, &container).await {
        Phase::Running => context.containers.pause(&container.id).await?,
        Phase::Paused => {
            let text = format!("Container {} is already paused", container.id);
            return Err(EngineError::Conflict(text));
        }
        _ => return Err(EngineError::NotRunning(container.id.to_string())),
    }
    context.events.container(&state, &container, "pause");
    response::empty(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/unpause`
pub async fn unpause(context: &Context, id: &str) -> ApiResult {
    let state = context.state();
    let container = lookup::container(&state, id)?;
    if phase(context, &state, &container).await != Phase::Paused {
        return Err(EngineError::Conflict(format!(
            "Container {} is not paused",
            container.id
        )));
    }
    context.containers.unpause(&container.id).await?;
    context.events.container(&state, &container, "unpause");
    response::empty(StatusCode::NO_CONTENT)
}

/// `POST /containers/{id}/rename?name=`
pub async fn rename(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let container = lookup::container(&context.state(), id)?;
    let name = request
        .params
        .get("name")
        .map(|name| name.trim_start_matches('/'))
        .filter(|name| !name.is_empty())
        .ok_or_else(|| bad_request("Neither old nor new names may be empty"))?;
    let command = Command::RenameContainer {
        container: container.id,
        name: name.to_owned(),
    };
    context.command(command).await?;
    response::empty(StatusCode::NO_CONTENT)
}

/// `DELETE /containers/{id}?force=&v=`
pub async fn delete(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    if request.params.flag("link") {
        return Err(EngineError::Conflict(
            "Conflict, cannot remove the default link name of the container".into(),
        ));
    }
    let state = context.state();
    let container = lookup::container(&state, id)?;
    // Clients treat a `dead` container as stopped and force-remove it, but it may be a running
    // database.
    if phase_of(&state, &container, FreezerState::Thawed).is_active() {
        check_node(context, &state, &container.id)?;
    }
    let running = if request.params.flag("force") {
        RunningContainers::Kill
    } else if phase(context, &state, &container).await.has_processes() {
        return Err(EngineError::Conflict(format!(
            "You cannot remove a running container {}. Stop the container before attempting removal or force remove",
            container.id
        )));
    } else {
        RunningContainers::Skip
    };
    let volumes = if request.params.flag("v") {
        Volumes::Delete
    } else {
        Volumes::Keep
    };
    remove(context, &container.id, running, volumes).await?;
    response::empty(StatusCode::NO_CONTENT)
}

/// Removes a container, and waits until it is gone.
pub(super) async fn remove(
    context: &Context,
    id: &ContainerId,
    running: RunningContainers,
    volumes: Volumes,
) -> Result<(), EngineError> {
    let command = Command::RemoveContainer {
        container: id.clone(),
        running,
        volumes,
    };
    let revision = match context.command(command).await {
        // Another client removed it concurrently.
        Err(EngineError::Refused(CommandError::UnknownContainer { .. })) => return Ok(()),
        other => other?.revision,
    };
    let is_gone = |state: &State| match state.container(id) {
        None => Some(Ok(())),
        Some(_) if state.version < revision => None,
        Some(_) => node_error(context, state, id).map(Err),
    };
    tokio::select! {
        outcome = wait_for_state(context, is_gone) => outcome?,
        error = stuck_removal::detect(context, ObjectRef::Container(id.clone())) => Err(error),
    }
}

/// Fails if the container is on an unresponsive remote node, where its state is unknown and cannot
/// be changed.
fn check_node(context: &Context, state: &State, id: &ContainerId) -> Result<(), EngineError> {
    node_error(context, state, id).map_or(Ok(()), Err)
}

/// Fails for a service's container whose data is on a drained node, because starting it would block
/// until the drain ends.
fn check_not_drained(state: &State, container: &ContainerRef) -> Result<(), EngineError> {
    let task = &container.task;
    let node = data::drained_node(state, task);
    let Some(node) = node.filter(|_| !container.service.is_standalone()) else {
        return Ok(());
    };
    Err(EngineError::Refused(CommandError::DataOnDrainedNode {
        container: task.name.clone(),
        node: node.name().to_owned(),
    }))
}

fn node_error(context: &Context, state: &State, id: &ContainerId) -> Option<EngineError> {
    let task = state.container(id)?;
    let node = state.nodes.get(task.node.as_ref()?)?;
    (node.id != context.node && node.state() != NodeState::Ready)
        .then(|| proxy::node_down(node, &format!("container {}", task.name)).into())
}

fn stop_request(request: &ApiRequest) -> Result<StopRequest, EngineError> {
    let signal = request.params.get("signal").map(str::to_owned);
    if let Some(name) = &signal {
        parse_signal(name).map_err(|_| bad_request(format!("Invalid signal: {name}")))?;
    }
    Ok(StopRequest {
        signal,
        grace_seconds: request.params.number("t")?,
        ..StopRequest::default()
    })
}

async fn stop_and_wait(
    context: &Context,
    id: &ContainerId,
    stop: StopRequest,
) -> Result<(), EngineError> {
    let command = Command::StopContainer {
        container: id.clone(),
        request: stop,
    };
    let revision = context.command(command).await?.revision;
    wait_for_state(context, |state| {
        // Another client may have added a run since.
        let mut runs = state.container_tasks(id);
        let has_ended =
            !runs.any(|run| run.desired >= DesiredState::Shutdown && slot::is_live(run));
        if state.version < revision {
            None
        } else if has_ended {
            Some(Ok(()))
        } else {
            node_error(context, state, id).map(Err)
        }
    })
    .await?
}

/// Waits until a new container has its files, and can be started.
///
/// # Errors
///
/// Returns the reason if the container cannot be prepared, or not in time.
pub(super) async fn wait_until_ready(
    context: &Context,
    id: &ContainerId,
    revision: u64,
) -> Result<(), EngineError> {
    let ready = wait_for_state(context, |state| {
        if state.version < revision {
            return None;
        }
        match state.container(id) {
            None => Some(Err(EngineError::NoSuchContainer(id.to_string()))),
            Some(task) if task.status.state.is_terminal() => Some(Err(start_error(&task.status))),
            Some(task) if task.status.state >= TaskState::Ready => Some(Ok(())),
            Some(task) => refusal(state, task).map(Err),
        }
    });
    match tokio::time::timeout(PREPARE_TIMEOUT, ready).await {
        Ok(ready) => ready?,
        Err(_) => {
            let state = context.state();
            let reason = state.container(id).map(|task| task.status.reason.as_str());
            Err(EngineError::Internal(format!(
                "the container was not ready after {} seconds: {}",
                PREPARE_TIMEOUT.as_secs(),
                reason.unwrap_or("it was removed")
            )))
        }
    }
}

/// Returns the last run that has begun. A run that is only prepared does not count.
fn last_run(state: &State, id: &ContainerId) -> Option<TaskId> {
    let has_begun = |task: &&Arc<Task>| task.status.state >= TaskState::Starting;
    let last = state.container_tasks(id).rfind(has_begun);
    last.map(|task| task.id.clone())
}

/// Waits until a run after `previous_run` has started, even if it has since exited. Fails if the
/// run cannot start.
async fn wait_until_started(
    context: &Context,
    id: &ContainerId,
    previous_run: Option<TaskId>,
    revision: u64,
) -> Result<(), EngineError> {
    let started = wait_for_state(context, |state| {
        if state.version < revision {
            return None;
        }
        let Some(last) = state.container(id) else {
            // The container ran, exited, and was removed.
            return Some(Ok(()));
        };
        // The restart policy may have begun another run already.
        let is_new = |task: &&Arc<Task>| previous_run.as_ref().is_none_or(|last| task.id > *last);
        if !is_new(&last) {
            // The command has added a run, unless the container was running.
            return Some(match last.desired {
                DesiredState::Ready | DesiredState::Running => Ok(()),
                DesiredState::Shutdown | DesiredState::Remove => Err(EngineError::Conflict(
                    format!("another command has stopped container {}", last.name),
                )),
            });
        }
        let mut runs = state.container_tasks(id).filter(is_new);
        runs.find_map(|task| start_result(task).or_else(|| refusal(state, task).map(Err)))
            .or_else(|| node_error(context, state, id).map(Err))
    })
    .await?;
    let state = context.state();
    if started.is_err() && (state.container(id)).is_some_and(|task| refusal(&state, task).is_some())
    {
        // The container must not start on its own later.
        stop_and_wait(context, id, StopRequest::default()).await?;
    }
    started
}

/// Returns the error for a standalone container that its node cannot run. No other node can take
/// the container.
fn refusal(state: &State, task: &Task) -> Option<EngineError> {
    let service = state.service_of(task).filter(|it| it.is_standalone())?;
    let reason = &task.status.reason;
    if task.status.state != TaskState::Pending || !task.status.is_unschedulable() {
        return None;
    }
    let elsewhere = service.spec.container.named_volumes().find_map(|name| {
        let home = state.volumes.get(name)?.node()?;
        let home = (state.nodes.get(home)).filter(|_| task.node.as_ref() != Some(home))?;
        Some(format!(
            "volume {name} is on node {}: use `wharfie run` with a service that mounts it, or `wharfie volume backup`",
            home.name()
        ))
    });
    Some(EngineError::Conflict(
        elsewhere.unwrap_or_else(|| reason.clone()),
    ))
}

/// Returns the result of the start, or `None` while it is in progress.
fn start_result(task: &Arc<Task>) -> Option<Result<(), EngineError>> {
    let status = &task.status;
    if status.started_at.is_some() || status.state == TaskState::Running {
        return Some(Ok(()));
    }
    status.state.is_terminal().then(|| Err(start_error(status)))
}

/// Builds a start error. The docker CLI derives its exit code from the message, and Docker responds
/// to bad commands with 400.
fn start_error(status: &TaskStatus) -> EngineError {
    if status.is_due_to(ReasonCode::UnusableFile) {
        bad_request(status.reason.as_str())
    } else {
        EngineError::Internal(status.reason.clone())
    }
}

/// Waits until `look` finds something in the state. Cancel-safe.
pub async fn wait_for_state<T>(
    context: &Context,
    mut look: impl FnMut(&State) -> Option<T>,
) -> Result<T, EngineError> {
    let mut states = context.watch();
    loop {
        let state = states.borrow_and_update().clone();
        if let Some(result) = look(&state) {
            return Ok(result);
        }
        states
            .changed()
            .await
            .map_err(|_| EngineError::Unavailable("the node is shutting down".into()))?;
    }
}
