//! Exec instances: processes that a client runs in a container. An instance is created, started
//! once, and then inspected.
//!
//! ```text
//! POST /containers/{id}/exec ─► Created
//! POST /exec/{id}/start ─► response ─► Starting ─► Running ─► Ended: exit code
//!                                         └─► 126, 127: the reason is in the stream
//! ```
//!
//! An instance is discarded some time after its process exits.

pub(crate) mod id;
pub(crate) mod instance;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::StatusCode;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use wharfie_api_types::detach::{DetachKeys, DetachScanner, ScannedInput};
use wharfie_api_types::docker::IdResponse;
use wharfie_api_types::docker::exec::{ExecCreate, ExecInspect, ExecStart, ProcessConfig};
use wharfie_model::task::TaskState;
use wharfie_runtime::{ContainerError, ExecRequest, ExecSession};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use self::instance::{AttachedStreams, Exec, ExecPhase, OnDisconnect};
use super::lookup;
use super::terminal::{parse_detach_keys, terminal_size};
use crate::Context;
use crate::error::{EngineError, bad_request};
use crate::frame::{Encoding, StreamType};
use crate::hijack::{self, HijackedStream, PendingStream};
use crate::paused_for_copy;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;

/// How long a resize waits for the process to start, as in Docker.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of output chunks buffered for a slow client.
const OUTPUT_QUEUE_LEN: usize = 16;

/// `POST /containers/{id}/exec`
pub async fn create(context: &Context, mut request: ApiRequest, id: &str) -> ApiResult {
    let state = context.state();
    let container = lookup::container(&state, id)?;
    let body: ExecCreate = request.json().await?;
    if body.cmd.0.is_empty() {
        return Err(bad_request("No exec command specified"));
    }
    if container.task.status.state != TaskState::Running {
        return Err(EngineError::NotRunning(container.id.to_string()));
    }
    paused_for_copy::check(context, &container.id)?;
    if context.containers.is_paused(&container.id)? {
        return Err(EngineError::Conflict(format!(
            "Container {} is paused, unpause the container before exec",
            container.id
        )));
    }
    let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
    let detach_keys = parse_detach_keys(&body.detach_keys)?;
    let process = ExecRequest {
        idempotency_key: None,
        args: body.cmd.0,
        env: body.env,
        working_dir: non_empty(body.working_dir),
        // `None` means the container's user, with its additional groups.
        user: non_empty(body.user),
        tty: body.tty,
        privileged: body.privileged,
        size: body.console_size.filter(|size| *size != (0, 0)),
    };
    let action = format!("exec_create: {}", process.args.join(" "));
    let attach = AttachedStreams {
        stdin: body.attach_stdin,
        stdout: body.attach_stdout,
        stderr: body.attach_stderr,
    };
    let on_disconnect = if body.hang_up_on_disconnect {
        OnDisconnect::HangUp
    } else {
        OnDisconnect::Continue
    };
    let id = context.execs.add(&context.node, |id| Exec {
        id,
        container: container.clone(),
        process,
        attach,
        detach_keys,
        on_disconnect,
        phase: watch::Sender::new(ExecPhase::Created),
    });
    let attributes = [("execID", id.clone())];
    (context.events).container_with(&state, &container, &action, attributes);
    response::json_with_status(StatusCode::CREATED, &IdResponse { id })
}

/// `POST /exec/{id}/start`
pub async fn start(context: Arc<Context>, mut request: ApiRequest, id: &str) -> ApiResult {
    let exec = context.execs.get(id)?;
    let body: ExecStart = request.first_json().await?;
    let encoding = Encoding::of_tty(body.tty);
    if let Err(error) = exec.claim_start() {
        if body.detach {
            return Err(error);
        }
        // Docker has already responded at this point, and Docker Compose starts the instance that
        // it is attached to a second time.
        let (pending, response) = hijack::hijack(&mut request, encoding);
        tasks::spawn(async move {
            if let Some(client) = pending.open().await {
                refuse(encoding, client, &format!("{error}\r\n")).await;
            }
        });
        return Ok(response);
    }
    let mut process = exec.process.clone();
    if let Some(size) = body.console_size.filter(|size| *size != (0, 0)) {
        process.size = Some(size);
    }
    if body.detach {
        let session = launch(&context, &exec, process).await?;
        tasks::spawn(async move { run_detached(&context, &exec, session).await });
        return response::empty(StatusCode::OK);
    }
    let (pending, response) = hijack::hijack(&mut request, encoding);
    tasks::spawn(async move { run(&context, &exec, process, encoding, pending).await });
    Ok(response)
}

/// Starts the process. If that fails, the instance ends with the exit code of the failure.
async fn launch(
    context: &Context,
    exec: &Exec,
    process: ExecRequest,
) -> Result<ExecSession, ContainerError> {
    let action = format!("exec_start: {}", process.args.join(" "));
    let attributes = [("execID", exec.id.clone())];
    (context.events).container_with(&context.state(), &exec.container, &action, attributes);
    let started = context.containers.exec(&exec.container.id, process).await;
    match &started {
        Ok(session) => {
            let (pid, control) = (session.pid, session.control.clone());
            exec.phase.send_replace(ExecPhase::Running { pid, control });
        }
        Err(error) => {
            let code = match error {
                ContainerError::Start { code, .. } => *code,
                _ => 126,
            };
            let at = Instant::now();
            exec.phase.send_replace(ExecPhase::Ended { code, at });
        }
    }
    started
}

/// Runs a process for a client that already has the response.
async fn run(
    context: &Context,
    exec: &Exec,
    process: ExecRequest,
    encoding: Encoding,
    pending: PendingStream,
) {
    let (client, started) = tokio::join!(pending.open(), launch(context, exec, process));
    match (client, started) {
        (Some(client), Ok(session)) => {
            run_attached(context, exec, encoding, client, session).await;
        }
        (None, Ok(session)) => run_detached(context, exec, session).await,
        (Some(client), Err(error)) => {
            // Use Docker's wording, because its clients and scripts match on it.
            let text = format!("OCI runtime exec failed: {}\r\n", ErrorChain(&error));
            refuse(encoding, client, &text).await;
        }
        (None, Err(_)) => {}
    }
}

/// Writes an error into the client's stream, and closes it.
async fn refuse(encoding: Encoding, mut client: HijackedStream, text: &str) {
    let frame = encoding.encode(StreamType::Stdout, text.as_bytes());
    // Fails if the client has disconnected; it can still inspect the exit code.
    let _ = client.output.write_all(&frame).await;
    client.closer.close(client.input, client.output).await;
}

/// Waits for a process without a client to exit, and discards its output.
async fn run_detached(context: &Context, exec: &Exec, session: ExecSession) {
    let ExecSession {
        stdin,
        stdout,
        stderr,
        control,
        ..
    } = session;
    drop(stdin);
    let (_, _, code) = tokio::join!(discard(stdout), discard(stderr), control.wait());
    finish(context, exec, code.unwrap_or(255));
}

/// Connects the client's streams to the process until both sides have finished.
///
/// Records the exit code before closing the client's stream, because the client inspects it
/// immediately.
async fn run_attached(
    context: &Context,
    exec: &Exec,
    encoding: Encoding,
    client: HijackedStream,
    session: ExecSession,
) {
    let ExecSession {
        stdin,
        stdout,
        stderr,
        control,
        ..
    } = session;
    let HijackedStream {
        mut input,
        mut output,
        closed,
        closer,
    } = client;
    let (frame_tx, mut frame_rx) = mpsc::channel(OUTPUT_QUEUE_LEN);
    let stdout = stdout.filter(|_| exec.attach.stdout);
    let stderr = stderr.filter(|_| exec.attach.stderr);
    let read_stdout = read_frames(stdout, StreamType::Stdout, encoding, frame_tx.clone());
    let read_stderr = read_frames(stderr, StreamType::Stderr, encoding, frame_tx);
    let client_left = async {
        if let Some(stdin) = stdin.filter(|_| exec.attach.stdin)
            && let Some(departure) = forward_input(&mut input, stdin, exec).await
        {
            return departure;
        }
        // The client is still connected after its input ends.
        std::future::pending().await
    };
    let write_output = async {
        let departure = {
            let write_frames = async {
                while let Some(frame) = frame_rx.recv().await {
                    if output.write_all(&frame).await.is_err() || output.flush().await.is_err() {
                        return Some(Departure::Disconnected);
                    }
                }
                None
            };
            tokio::select! {
                departure = write_frames => departure,
                departure = client_left => Some(departure),
                () = closed => Some(Departure::Disconnected),
            }
        };
        match departure {
            // The process has closed its output.
            None => return Some(output),
            Some(Departure::Detached) => {
                let state = context.state();
                context
                    .events
                    .container(&state, &exec.container, "exec_detach");
            }
            Some(Departure::Disconnected) if exec.on_disconnect == OnDisconnect::HangUp => {
                // Fails if the process has just exited.
                let _ = control.signal(nix::libc::SIGHUP).await;
            }
            Some(Departure::Disconnected) => {}
        }
        let _ = output.shutdown().await;
        drop(output);
        // The rest of the output is discarded, so that the process never blocks.
        while frame_rx.recv().await.is_some() {}
        None
    };
    let (_, _, output, code) = tokio::join!(read_stdout, read_stderr, write_output, control.wait());
    finish(context, exec, code.unwrap_or(255));
    if let Some(output) = output {
        closer.close(input, output).await;
    }
}

/// How a client left a process that is still running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Departure {
    Detached,
    Disconnected,
}

/// Forwards the client's input to the process. Returns `None` if the client or the process closed
/// the input.
async fn forward_input(
    input: &mut (impl AsyncRead + Unpin),
    mut stdin: Box<dyn AsyncWrite + Send + Unpin>,
    exec: &Exec,
) -> Option<Departure> {
    // Without a terminal, the input may be a file that happens to contain the detach keys.
    let keys = if exec.process.tty {
        exec.detach_keys.clone()
    } else {
        DetachKeys::default()
    };
    let mut scanner = DetachScanner::new(keys);
    let mut buffer = vec![0; 32 << 10];
    loop {
        let read = match input.read(&mut buffer).await {
            Ok(0) => break,
            Ok(read) => read,
            Err(_) => return Some(Departure::Disconnected),
        };
        let scanned = scanner.scan(buffer.get(..read).unwrap_or_default());
        let (ScannedInput::Forward(bytes) | ScannedInput::Detach(bytes)) = &scanned;
        // A process that has closed its input may still write output.
        stdin.write_all(bytes).await.ok()?;
        if matches!(scanned, ScannedInput::Detach(_)) {
            return Some(Departure::Detached);
        }
    }
    let _ = stdin.shutdown().await;
    None
}

fn finish(context: &Context, exec: &Exec, code: i32) {
    let at = Instant::now();
    exec.phase.send_replace(ExecPhase::Ended { code, at });
    let state = context.state();
    context
        .events
        .exec_died(&state, &exec.container, &exec.id, code);
}

type Reader = Box<dyn AsyncRead + Send + Unpin>;

async fn read_frames(
    reader: Option<Reader>,
    stream_type: StreamType,
    encoding: Encoding,
    frame_tx: mpsc::Sender<Bytes>,
) {
    let Some(mut reader) = reader else { return };
    let mut buffer = vec![0; 32 << 10];
    loop {
        match reader.read(&mut buffer).await {
            Ok(0) | Err(_) => return,
            Ok(read) => {
                let frame = encoding.encode(stream_type, buffer.get(..read).unwrap_or_default());
                if frame_tx.send(frame).await.is_err() {
                    return;
                }
            }
        }
    }
}

async fn discard(reader: Option<Reader>) {
    if let Some(mut reader) = reader {
        let _ = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await;
    }
}

/// `POST /exec/{id}/resize?h=&w=`
pub async fn resize(context: &Context, request: &ApiRequest, id: &str) -> ApiResult {
    let (rows, columns) = terminal_size(request)?;
    let exec = context.execs.get(id)?;
    // The client received its response before the process started.
    let mut phases = exec.phase.subscribe();
    let has_started =
        phases.wait_for(|phase| !matches!(phase, ExecPhase::Created | ExecPhase::Starting));
    let phase = match tokio::time::timeout(START_TIMEOUT, has_started).await {
        Ok(Ok(phase)) => phase.clone(),
        Ok(Err(_)) | Err(_) => ExecPhase::Created,
    };
    let ExecPhase::Running { control, .. } = phase else {
        return Err(bad_request(format!("exec {id} is not running")));
    };
    match control.resize(rows, columns).await {
        // Docker ignores a missing terminal, too.
        Ok(()) | Err(ContainerError::NoTerminal) => response::empty(StatusCode::OK),
        Err(error) => Err(error.into()),
    }
}

/// `GET /exec/{id}/json`
pub fn inspect(context: &Context, id: &str) -> ApiResult {
    let exec = context.execs.get(id)?;
    let (running, pid, code) = match &*exec.phase.borrow() {
        ExecPhase::Created => (false, 0, None),
        ExecPhase::Starting => (true, 0, None),
        ExecPhase::Running { pid, .. } => (true, *pid, None),
        ExecPhase::Ended { code, .. } => (false, 0, Some(*code)),
    };
    let (entrypoint, arguments) = match exec.process.args.split_first() {
        Some((first, rest)) => (first.as_str(), rest),
        None => ("", [].as_slice()),
    };
    response::json(&Sorted(ExecInspect {
        id: id.to_owned(),
        running,
        exit_code: code,
        process_config: ProcessConfig {
            tty: exec.process.tty,
            entrypoint: entrypoint.to_owned(),
            arguments: arguments.to_vec(),
            privileged: exec.process.privileged,
            user: exec.process.user.clone(),
        },
        open_stdin: exec.attach.stdin,
        open_stdout: exec.attach.stdout,
        open_stderr: exec.attach.stderr,
        can_remove: code.is_some(),
        container_id: exec.container.id.to_string(),
        detach_keys: String::new(),
        pid,
    }))
}
