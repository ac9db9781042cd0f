//! The shim: a per-container process that owns the container's streams and exit code.
//!
//! ```text
//! agent ──► spawner ── clone ──► shim ── clone ──► container
//!   ▲                             │ on exit: exit.json, cgroup removed
//!   └─ socket, even a new agent ──┘
//! ```
//!
//! It is single-threaded, has its own session and cgroup ([`super::cgroup::shims`]), and inherits
//! neither the agent's environment nor any descriptors. It outlives the agent, and exits after its
//! container. Its event loop ([`server`]) waits for signals, container output, and requests from
//! agents.

use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::process::ExitCode;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::signal::{SigSet, SigmaskHow, Signal, sigprocmask};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::socket::{
    AddressFamily, Backlog, MsgFlags, SockFlag, SockType, UnixAddr, bind, listen, socket,
};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{pipe2, setsid};
use wharfie_sys::durable::Durability;

use super::cgroup::Cgroup;
use super::confine::Confinement;
use super::log::{LogForwarder, LogWriter};
use super::oci::Spec;
use super::overlay::Overlay;
use super::process::ProcessId;
use super::program::Program;
use super::protocol::{self, CreateRequest, Reply, Request};
use super::record::{self, BundleRecord, StateRecord};
use super::runtime::{self, Launch, Spawned, Streams};
use super::runtime_error::{ErrorContext, RuntimeError};
use super::spawner;
use super::{LogOptions, Stdin};

mod client;
mod server;
mod streams;

use server::Server;
use streams::ContainerStreams;

/// Returns whether this process was started to run shims.
pub fn is_shim() -> bool {
    std::env::args_os()
        .next()
        .is_some_and(|name| name == spawner::NAME)
}

/// Runs the process that forks shims. In each fork, runs the shim until its container has exited.
pub fn run() -> ExitCode {
    let control = match spawner::run() {
        Ok(Some(control)) => control,
        Ok(None) => return ExitCode::SUCCESS,
        Err(_) => return ExitCode::FAILURE,
    };
    match prepare(&control).and_then(|request| serve(control, request)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Detaches the shim from the spawner, and receives the request to create the container.
#[allow(unsafe_code)]
fn prepare(control: &OwnedFd) -> Result<CreateRequest, RuntimeError> {
    let _ = nix::sys::prctl::set_name(c"wharfie-shim");
    // SAFETY: the spawner's loop has returned and dropped its descriptors, so only `control` has an owner.
    unsafe { spawner::close_all_but(control) }?;
    let _ = setsid();
    // Orphans of an exec in the host's pid namespace become children of the shim.
    nix::sys::prctl::set_child_subreaper(true).context("become a subreaper", "")?;
    let packet = protocol::receive(control, MsgFlags::empty())
        .context("read request", "")?
        .ok_or_else(|| {
            RuntimeError::new("read request", "", "the agent has closed the connection")
        })?;
    match packet.parse().context("read request", "")? {
        Request::Create(request) => Ok(*request),
        _ => Err(RuntimeError::new(
            "read request",
            "",
            "the first request must be `Create`",
        )),
    }
}

/// Creates the container, sends the result to the agent, and serves requests until the container has exited.
fn serve(control: OwnedFd, request: CreateRequest) -> Result<(), RuntimeError> {
    let created = create(&request);
    let reply = match &created {
        Ok(container) => Reply::Created {
            pid: container.process.pid,
        },
        Err(error) => Reply::Failed(error.clone()),
    };
    let message = protocol::encode(&reply).context("encode the reply", "")?;
    protocol::enlarge_send_buffer(&control);
    // If the agent has exited meanwhile, the next one connects to the shim's socket.
    let _ = protocol::send(&control, &message, &[], MsgFlags::empty());
    let container = created?;
    Server::new(container, request, control).run();
    Ok(())
}

/// The shim's view of a container and its first process.
struct Container {
    spawned: Spawned,
    process: ProcessId,
    cgroup: Cgroup,
    confinement: Confinement,
    program: Program,
    state: StateRecord,
    streams: ContainerStreams,
    listener: OwnedFd,
    signals: SignalFd,
}

/// Creates the container's process from the bundle. On failure, the cgroup is removed again.
fn create(request: &CreateRequest) -> Result<Container, RuntimeError> {
    let directory = &request.directory;
    let missing = |what| RuntimeError::new("read", directory.join(what), "missing or damaged");
    let mut spec: Spec =
        record::read(directory, record::CONFIG)?.ok_or_else(|| missing(record::CONFIG))?;
    spec.process.env.extend_from_slice(&request.secret_env.0);
    let bundle: BundleRecord =
        record::read(directory, record::BUNDLE)?.ok_or_else(|| missing(record::BUNDLE))?;
    let process = &spec.process;
    let confinement = Confinement::read(process, &spec.linux)?;
    let program = runtime::program_from(&spec);
    let size = process.console_size.map(|size| (size.height, size.width));

    let cgroup_path = cgroup_of(&spec, request.id.as_str());
    let cgroup = Cgroup::at(&cgroup_path)?;
    let signals = child_signals()?;
    let listener = listen_at(&request.exec_directory)?;
    let (log, log_warning) = open_log(directory, &bundle.log)?;
    let (child_streams, streams) = open_streams(log, &bundle, process.terminal, size)?;
    let overlay = Overlay {
        layers: bundle.layers.clone(),
        init_layer: request.init_layer.clone(),
        upper: directory.join("upper"),
        work: directory.join("work"),
        root: directory.join("rootfs"),
        durability: request.durability,
    };
    let launched = cgroup.create(&spec.linux.resources).and_then(|warnings| {
        let launch = Launch {
            id: request.id.as_str(),
            bundle: directory,
            spec: &spec,
            overlay: &overlay,
            cgroup: &cgroup,
            confinement: &confinement,
            program: &program,
            init: bundle.init,
        };
        launch
            .fork(&child_streams)
            .map(|spawned| (warnings, spawned))
    });
    let (warnings, spawned) = match launched {
        Ok(launched) => launched,
        Err(error) => {
            let _ = cgroup.remove();
            return Err(error);
        }
    };
    let exited = || RuntimeError::new("create container", "", "its process has exited");
    let process = ProcessId::of(spawned.pid)?.ok_or_else(exited)?;
    let shim = ProcessId::of(nix::unistd::getpid())?.ok_or_else(exited)?;
    let state = StateRecord {
        task: request.task.clone(),
        shim,
        process: process.clone(),
        cgroup: cgroup_path,
        started_at: None,
        warnings: warnings.into_iter().chain(log_warning).collect(),
    };
    record::write(
        &request.exec_directory,
        record::STATE,
        &state,
        Durability::Atomic,
    )
    .context("write", request.exec_directory.join(record::STATE))?;
    Ok(Container {
        spawned,
        process,
        cgroup,
        confinement,
        program,
        state,
        streams,
        listener,
        signals,
    })
}

/// Returns the path of the container's cgroup: the `cgroupsPath` in its configuration, or
/// `/wharfie/ID`.
pub(super) fn cgroup_of(spec: &Spec, id: &str) -> std::path::PathBuf {
    let path = spec.linux.cgroups_path.clone();
    path.unwrap_or_else(|| Path::new("/wharfie").join(id))
}

fn child_signals() -> Result<SignalFd, RuntimeError> {
    let mut set = SigSet::empty();
    set.add(Signal::SIGCHLD);
    sigprocmask(SigmaskHow::SIG_BLOCK, Some(&set), None).context("block signals", "")?;
    SignalFd::with_flags(&set, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
        .context("watch signals", "")
}

fn listen_at(directory: &Path) -> Result<OwnedFd, RuntimeError> {
    let path = directory.join(record::SOCKET);
    record::delete(directory, record::SOCKET).context("replace", &path)?;
    let listener = socket(
        AddressFamily::Unix,
        SockType::SeqPacket,
        SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK,
        None,
    )
    .context("create socket", &path)?;
    let before = umask(Mode::from_bits_truncate(0o177));
    let bound = UnixAddr::new(&path).and_then(|address| bind(listener.as_raw_fd(), &address));
    umask(before);
    bound.context("bind socket", &path)?;
    let backlog = Backlog::new(128).unwrap_or(Backlog::MAXCONN);
    listen(&listener, backlog).context("listen at", &path)?;
    Ok(listener)
}

/// Opens the log, if the container has one. Also returns a warning if its driver cannot reach the receiver.
fn open_log(
    directory: &Path,
    options: &LogOptions,
) -> Result<(Option<LogWriter>, Option<String>), RuntimeError> {
    let Some(limits) = &options.files else {
        return Ok((None, None));
    };
    let path = directory.join(super::LOG);
    let mut log = LogWriter::open(&path, limits).context("open log", &path)?;
    let Some(forwarding) = options.forwarding.clone() else {
        return Ok((Some(log), None));
    };
    let (forwarder, warning) = LogForwarder::connect(forwarding);
    log.forward_to(forwarder);
    Ok((Some(log), warning))
}

/// Creates the container's standard streams, and the shim's ends of them.
fn open_streams(
    log: Option<LogWriter>,
    bundle: &BundleRecord,
    terminal: bool,
    size: Option<(u16, u16)>,
) -> Result<(Streams, ContainerStreams), RuntimeError> {
    let mut streams = ContainerStreams::new(log, bundle.stdin);
    if terminal {
        return Ok((Streams::Terminal(size), streams));
    }
    let pipe = || pipe2(OFlag::O_CLOEXEC).context("create pipe", "");
    let stdin = if bundle.stdin == Stdin::Closed {
        open(
            "/dev/null",
            OFlag::O_RDONLY | OFlag::O_CLOEXEC,
            Mode::empty(),
        )
        .context("open", "/dev/null")?
    } else {
        let (theirs, ours) = pipe()?;
        streams.set_input(ours)?;
        theirs
    };
    let (out, stdout) = pipe()?;
    let (err, stderr) = pipe()?;
    streams.add_source(out, super::log::Stream::Stdout)?;
    streams.add_source(err, super::log::Stream::Stderr)?;
    Ok((Streams::Pipes([stdin, stdout, stderr]), streams))
}

/// Returns whether the call would block and can be retried later.
fn would_block(errno: Errno) -> bool {
    matches!(errno, Errno::EAGAIN | Errno::EINTR)
}
