//! Runs this program's `up` on a checkout that nobody has vetted.
//!
//! A Compose file names files to read, variables to expand, servers to fetch from and commands to run. The kernel keeps all
//! of them out of reach, so nothing depends on a list of attributes.
//!
//! | the process has | so a repository cannot |
//! |---|---|
//! | a root directory with only the checkout and `/tmp` | read a file of the manager, or run one of its programs |
//! | an empty environment | expand the manager's variables |
//! | a network namespace whose only listener is the API | reach another server, or the API as another caller |
//! | its own user, no capabilities, and a seccomp filter | undo any of this |
//!
//! The API is served over TCP, so `up` treats the node as remote, and sends files instead of naming their paths.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chroot};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::sync::Arc;

use futures::FutureExt as _;
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt as _, copy_bidirectional};
use tokio::net::unix::pipe;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use wharfie_model::commit::{COMMIT_TIME_VARIABLE, COMMIT_VARIABLE, short_commit};
use wharfie_model::source::Source;
use wharfie_sys::namespace::{self, HeldNamespace, NetworkNamespace};
use wharfie_sys::{if_exists, listener, tasks, tree};

use super::transcript::Transcript;
use crate::caller::Caller;
use crate::x::sources::repository::Checkout;
use crate::x::variables;
use crate::{Context, server};

/// The `argv[0]` that tells the program to confine itself before it parses its command line.
const NAME: &str = "wharfie-source";
/// The user and the group of the process: the ID after the ingress's, which neither Debian nor systemd allocates.
const ID: u32 = 65521;
/// The exit code of a process that could not confine itself (`EX_OSERR`).
const NOT_CONFINED: u8 = 71;
/// Enough for an error with the last lines of a build or a container. The text is replicated.
const MAX_LOG_BYTES: usize = 8 << 10;
/// The sandboxes, in the data root.
const SANDBOXES: &str = "sources";
/// The parent of the project directory, in a sandbox. Bind mounts are named after it, so it must not exist on a host.
const PROJECTS: &str = "wharfie-source";

/// A root directory for one run of `up`. It is deleted when this value is dropped.
pub(super) struct Sandbox {
    root: PathBuf,
    /// The project directory, relative to the root. It is the same for each commit, or all bind mounts would change.
    project: PathBuf,
}

/// The result of `up`.
pub(super) struct Outcome {
    /// The reason in one line, if it has failed.
    pub(super) error: Option<String>,
    pub(super) log: String,
}

/// Confines this process if the node has started it for a source. Must be called before any thread is spawned.
///
/// # Errors
///
/// Prints the reason, and returns the code with which the process must exit.
#[expect(clippy::print_stderr, reason = "the node reads the reason there")]
pub fn enter_if_requested() -> Result<(), ExitCode> {
    if std::env::args_os().next().is_none_or(|name| name != NAME) {
        return Ok(());
    }
    enter().map_err(|error| {
        eprintln!("error: {error}");
        ExitCode::from(NOT_CONFINED)
    })
}

/// Enters the network namespace on standard input, makes the working directory the root, and drops all privileges.
fn enter() -> io::Result<()> {
    // The node is protected from the OOM killer. Some hosts forbid the change, and confinement does not depend on it.
    let _ = fs::write("/proc/self/oom_score_adj", "500");
    // A rootless node may have only its own user, which has no privileges on the host.
    let id = if namespace::is_mapped(ID, ID) { ID } else { 0 };
    let project = std::env::var_os("PWD").ok_or(io::ErrorKind::InvalidInput)?;
    setns(io::stdin(), CloneFlags::CLONE_NEWNET)?;
    chroot(".")?;
    std::env::set_current_dir(project)?;
    wharfie_runtime::confine_self(id, &[])?;
    // Changing the user would clear this.
    Ok(set_pdeathsig(Signal::SIGKILL)?)
}

/// Deletes the sandboxes of an earlier process.
pub(super) async fn remove_leftovers(data_root: &Path) {
    let directory = data_root.join(SANDBOXES);
    let _ = tasks::spawn_blocking(move || remove(&directory)).await;
}

impl Sandbox {
    pub(super) fn create(data_root: &Path, source: &str) -> io::Result<Self> {
        let sandboxes = data_root.join(SANDBOXES);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&sandboxes)?;
        let sandbox = Self {
            root: sandboxes.join(format!("{source}-{:016x}", rand::random::<u64>())),
            project: Path::new(PROJECTS).join(source),
        };
        for (path, mode) in [
            (sandbox.root.clone(), 0o755),
            (sandbox.root.join(PROJECTS), 0o755),
            (sandbox.checkout(), 0o755),
            (sandbox.root.join("tmp"), 0o1777),
        ] {
            fs::create_dir(&path)?;
            fs::set_permissions(&path, Permissions::from_mode(mode))?;
        }
        Ok(sandbox)
    }

    /// Returns the directory for the repository's files, as the node sees it.
    pub(super) fn checkout(&self) -> PathBuf {
        self.root.join(&self.project)
    }

    /// Builds and deploys the checkout, and waits for the rollout. Dropping the future kills the process and closes its
    /// connections.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be started or confined. A failure of `up` is an [`Outcome`].
    pub(super) async fn up(
        &self,
        context: &Arc<Context>,
        source: &Source,
        checkout: &Checkout,
    ) -> io::Result<Outcome> {
        let held = HeldNamespace::new(namespace::enable_loopback).await?;
        let network = NetworkNamespace::of(held.pid())?;
        let api = network.run(listen).await?;
        let (mut child, mut output) = self.spawn(source, checkout, &network, api.local_addr()?)?;
        let caller = Caller {
            name: source.deployer(),
            origin: format!("commit {}", short_commit(&checkout.commit)),
            scope: Some(Arc::new(source.scope())),
        };
        let mut transcript = Transcript::new(MAX_LOG_BYTES);
        let exit = timeout(
            source.spec.timeout(),
            wait(&mut child, &mut output, &mut transcript),
        );
        let exit = tokio::select! {
            exit = exit => exit.ok().transpose()?,
            never = serve(context, &api, &caller) => match never {},
        };
        let mask = variables::mask(&context.state(), &source.name);
        let reason = |status: ExitStatus| {
            transcript
                .error(&mask)
                .unwrap_or_else(|| format!("`up` ended with {status}"))
        };
        let error = match exit {
            None => Some(format!(
                "not deployed within {} s",
                source.spec.timeout_seconds
            )),
            Some(status) if status.success() => None,
            Some(status) if status.code() == Some(NOT_CONFINED.into()) => {
                return Err(io::Error::other(reason(status)));
            }
            Some(status) => Some(reason(status)),
        };
        // That address means nothing outside of the sandbox.
        let log = (transcript.text()).replace(&format!("Using tcp://{}\n", api.local_addr()?), "");
        Ok(Outcome { error, log })
    }

    /// Starts the process, and returns it with both of its outputs in one pipe.
    fn spawn(
        &self,
        source: &Source,
        checkout: &Checkout,
        network: &NetworkNamespace,
        api: SocketAddr,
    ) -> io::Result<(Child, pipe::Receiver)> {
        let (reader, writer) = io::pipe()?;
        let project = Path::new("/").join(&self.project);
        let files = (source.spec.files.iter())
            .map(|file| format!("--file={}", project.join(file).display()));
        let child = Command::new("/proc/self/exe")
            .arg0(NAME)
            .arg(format!("--host=tcp://{api}"))
            .arg(format!("--project-name={}", source.name))
            .args(files)
            .args(["--ansi=never", "--progress=plain", "--ignore-file-context"])
            .args(["up", "--detach", "--build", "--wait", "--remove-orphans"])
            .env_clear()
            .env("PWD", &project)
            .env(COMMIT_VARIABLE, &checkout.commit)
            .env(COMMIT_TIME_VARIABLE, &checkout.committed_at)
            .env("WHARFIE_SECRET_COMMANDS", "never")
            .current_dir(&self.root)
            .stdin(Stdio::from(network.as_fd().try_clone_to_owned()?))
            .stdout(writer.try_clone()?)
            .stderr(writer)
            // Ctrl-C in the node's terminal must not look like a failure of the commit.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        Ok((child, pipe::Receiver::from_owned_fd(reader.into())?))
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        let root = std::mem::take(&mut self.root);
        // The work starts without being awaited.
        drop(tasks::spawn_blocking(move || remove(&root)));
    }
}

fn remove(directory: &Path) {
    if let Err(error) = if_exists::found(tree::remove(directory)) {
        warn!(path = %directory.display(), %error, "cannot delete the checkout of a source");
    }
}

fn listen() -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Collects the output until the process exits.
async fn wait(
    child: &mut Child,
    output: &mut pipe::Receiver,
    transcript: &mut Transcript,
) -> io::Result<ExitStatus> {
    let mut buffer = vec![0; 4096];
    loop {
        match output.read(&mut buffer).await? {
            0 => return child.wait().await,
            length => transcript.push(&buffer[..length]),
        }
    }
}

/// Serves the API to the sandbox until it is canceled.
async fn serve(
    context: &Arc<Context>,
    api: &TcpListener,
    caller: &Caller,
) -> std::convert::Infallible {
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener::accept(api).await;
        while connections.try_join_next().is_some() {}
        connections.spawn(relay(context.clone(), client, caller.clone()).boxed());
    }
}

/// Connects a client to the server, which works on Unix sockets.
async fn relay(context: Arc<Context>, mut client: TcpStream, caller: Caller) {
    let (mut near, far) = match client.set_nodelay(true).and_then(|()| UnixStream::pair()) {
        Ok(pair) => pair,
        Err(error) => return warn!(%error, "cannot serve a connection of a source"),
    };
    let served = server::serve_connection(context, far, Some(caller), CancellationToken::new());
    // Errors come from a client that disconnects. Closing `near` tells the server.
    let copied = async move { drop(copy_bidirectional(&mut client, &mut near).await) };
    tokio::join!(served, copied);
}
