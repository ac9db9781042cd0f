//! `POST /containers/{id}/attach` and `/resize`: live access to a container's standard streams.
//!
//! ```text
//! client ══ raw bytes ══► stdin         half-close ends the input, output continues
//! client ◄═ frames or tty ═ stdout, stderr      ends with the container
//! ```
//!
//! The docker CLI attaches before it starts or restarts the container. The response is therefore
//! sent first, and the start connects the streams before it lets the program run.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use scheduler::state::State;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use wharfie_api_types::detach::{DetachKeys, DetachScanner, ScannedInput};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::task::{DesiredState, Task};
use wharfie_runtime::log::Stream;
use wharfie_runtime::{AttachInput, AttachOutput, AttachReservation};
use wharfie_sys::tasks;

use super::lifecycle::wait_for_state;
use super::logs;
use super::lookup::{self, ContainerRef};
use super::terminal::{parse_detach_keys, terminal_size};
use crate::Context;
use crate::frame::{Encoding, StreamType};
use crate::hijack::{self, HijackedStream};
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;

/// Interval between attempts to attach to a container that is about to start.
const JOIN_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone, Debug)]
struct AttachOptions {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    /// Whether to send the existing log.
    logs: bool,
    /// Whether to stream new output.
    stream: bool,
    detach_keys: DetachKeys,
    encoding: Encoding,
}

/// `POST /containers/{id}/attach?stream=&stdin=&stdout=&stderr=&logs=&detachKeys=`
pub fn attach(context: Arc<Context>, request: &mut ApiRequest, id: &str) -> ApiResult {
    let state = context.state();
    let container = lookup::container(&state, id)?;
    let spec = &container.spec().container;
    let keys = parse_detach_keys(request.params.get("detachKeys").unwrap_or_default())?;
    let stream = request.params.flag("stream");
    let options = AttachOptions {
        stdin: stream && spec.stdin_open && request.params.flag("stdin"),
        stdout: request.params.flag("stdout"),
        stderr: request.params.flag("stderr"),
        logs: request.params.flag("logs"),
        stream,
        // Without a terminal, the input may be a file that happens to contain the detach keys.
        detach_keys: if spec.tty {
            keys
        } else {
            DetachKeys::default()
        },
        encoding: Encoding::of_tty(spec.tty),
    };
    // If the last run has exited, the client attaches to the next one.
    let ended_run = Some(&container.task)
        .filter(|task| task.status.state.is_terminal())
        .map(|task| task.id.clone());
    // Reserved before the response, after which the client may start the container. A client that
    // gets the log first would get the same output twice.
    let reservation =
        (stream && !options.logs).then(|| context.containers.reserve_attach(&container.id));
    let (pending, response) = hijack::hijack(request, options.encoding);
    tasks::spawn(async move {
        if let Some(client) = pending.open().await {
            context
                .events
                .container(&context.state(), &container, "attach");
            run_session(
                &context,
                &container,
                client,
                options,
                ended_run,
                reservation,
            )
            .await;
        }
    });
    Ok(response)
}

/// `POST /containers/{id}/resize?h=&w=`
pub async fn resize(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let container = super::process::running_container(context, id)?;
    let (rows, columns) = terminal_size(request)?;
    // Without a terminal this is a no-op, which Docker does not treat as an error.
    if container.spec().container.tty {
        context
            .containers
            .resize(&container.id, rows, columns)
            .await?;
    }
    let size = [("height", rows.to_string()), ("width", columns.to_string())];
    context
        .events
        .container_with(&context.state(), &container, "resize", size);
    response::empty(StatusCode::OK)
}

async fn run_session(
    context: &Context,
    container: &ContainerRef,
    client: HijackedStream,
    options: AttachOptions,
    ended_run: Option<TaskId>,
    reservation: Option<AttachReservation>,
) {
    let HijackedStream {
        mut input,
        mut output,
        closed,
        closer,
    } = client;
    let id = &container.id;
    let session = async {
        if options.logs {
            let log = context.containers.log_path(id);
            let streams = (options.stdout, options.stderr);
            logs::replay(&log, options.encoding, streams, &mut output).await?;
        }
        if !options.stream {
            return Ok(());
        }
        let reservation = reservation.unwrap_or_else(|| context.containers.reserve_attach(id));
        let joined = join(context, id, ended_run, reservation).await?;
        let Some((container_output, container_input)) = joined else {
            return Ok(());
        };
        let detached = async {
            if options.stdin {
                let keys = options.detach_keys.clone();
                let end = forward_input(context, id, &mut input, container_input, keys).await;
                if end == InputEnd::Detached {
                    context
                        .events
                        .container(&context.state(), container, "detach");
                    return;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            () = detached => Ok(()),
            forwarded = forward_output(container_output, &mut output, &options) => forwarded,
        }
    };
    let ended: io::Result<()> = tokio::select! {
        ended = session => ended,
        () = closed => return,
    };
    match ended {
        Ok(()) => closer.close(input, output).await,
        Err(error) => closer.fail(input, output, &error.to_string()).await,
    }
}

/// Attaches to the streams of a container that is running or will run after `ended_run`. Returns
/// `None` if the container is removed first.
async fn join(
    context: &Context,
    id: &ContainerId,
    ended_run: Option<TaskId>,
    reservation: AttachReservation,
) -> io::Result<Option<(AttachOutput, AttachInput)>> {
    let is_starting = |state: &State| {
        let Some(task) = state.container(id) else {
            return Some(());
        };
        let is_next_run = ended_run.as_ref().is_none_or(|ended| task.id > *ended);
        (is_next_run && task.desired != DesiredState::Ready).then_some(())
    };
    loop {
        wait_for_state(context, is_starting)
            .await
            .map_err(|error| io::Error::other(error.to_string()))?;
        // Read before the attempt, because an entire run may pass after it.
        let task = context.state().container(id).cloned();
        if let Ok(streams) = context.containers.attach_reserved(&reservation).await {
            return Ok(Some(streams));
        }
        if task.is_none_or(|task| task.status.state.is_terminal()) {
            return Ok(None);
        }
        tokio::time::sleep(JOIN_INTERVAL).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InputEnd {
    /// The client has no more input; output continues.
    Eof,
    /// The client typed the detach keys.
    Detached,
}

async fn forward_input(
    context: &Context,
    id: &ContainerId,
    client_input: &mut (impl AsyncRead + Unpin),
    container_input: AttachInput,
    keys: DetachKeys,
) -> InputEnd {
    // An EOF sent before the start would be lost, because there is no process yet.
    let has_started = |state: &State| {
        let is_waiting =
            |task: &Arc<Task>| task.status.started_at.is_none() && !task.status.state.is_terminal();
        (!state.container(id).is_some_and(is_waiting)).then_some(())
    };
    match wait_for_state(context, has_started).await {
        Ok(()) => copy_input(client_input, container_input, keys).await,
        Err(_) => InputEnd::Eof,
    }
}

async fn copy_input(
    client_input: &mut (impl AsyncRead + Unpin),
    mut container_input: AttachInput,
    keys: DetachKeys,
) -> InputEnd {
    let mut scanner = DetachScanner::new(keys);
    let mut buffer = vec![0; 32 << 10];
    while let Ok(read @ 1..) = client_input.read(&mut buffer).await {
        let scanned = scanner.scan(buffer.get(..read).unwrap_or_default());
        let (ScannedInput::Forward(bytes) | ScannedInput::Detach(bytes)) = &scanned;
        if container_input.write(bytes).await.is_err() {
            break;
        }
        if matches!(scanned, ScannedInput::Detach(_)) {
            return InputEnd::Detached;
        }
    }
    let _ = container_input.close().await;
    InputEnd::Eof
}

async fn forward_output(
    mut container_output: AttachOutput,
    client_output: &mut (impl AsyncWrite + Unpin),
    options: &AttachOptions,
) -> io::Result<()> {
    while let Some((stream, bytes)) = container_output.next().await.map_err(io::Error::other)? {
        let (is_attached, stream_type) = match stream {
            Stream::Stdout => (options.stdout, StreamType::Stdout),
            Stream::Stderr => (options.stderr, StreamType::Stderr),
        };
        if is_attached {
            let frame = options.encoding.encode(stream_type, &bytes);
            client_output.write_all(&frame).await?;
            client_output.flush().await?;
        }
    }
    Ok(())
}
