//! The DNS server process for all containers on this host. It keeps running while the node
//! restarts.
//!
//! It parses the packets of every container, so it runs as its own user, without capabilities and with a seccomp filter.
//!
//! It exits when neither a container nor a node needs it, or when a newer process has replaced it.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, interval};
use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::id::ContainerId;
use wharfie_sys::companion::{self, Confine};
use wharfie_sys::{host_network, tasks};

use super::handover::{Handover, WatchedProcess};
use super::{Dns, DnsView};

/// The user and the group of the process. It follows the IDs of the ingress and of sources, which neither Debian nor systemd
/// allocates.
const ID: u32 = 65522;

/// Interval between checks for containers that exited while no node was running.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// After an upgrade, a node moves its containers to a newer process within this time.
const MAX_REPLACED: Duration = Duration::from_secs(30);

/// The reply to most requests.
pub(super) type Reply = Result<(), ServeError>;

/// Why the process cannot serve a container. The node adds what has failed.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{message}")]
pub(super) struct ServeError {
    errno: Option<i32>,
    message: String,
}

impl From<io::Error> for ServeError {
    fn from(error: io::Error) -> Self {
        Self {
            errno: error.raw_os_error(),
            message: error.to_string(),
        }
    }
}

impl From<ServeError> for io::Error {
    fn from(error: ServeError) -> Self {
        match error.errno {
            Some(errno) => Self::from_raw_os_error(errno),
            None => Self::other(error),
        }
    }
}

/// A request from the node, which gets a [`Reply`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// The names on all networks.
    Update(Vec<AssignedNetwork>),
    /// Serves names in a network namespace, or just changes which names are served. The first reply is a [`Need`], and
    /// only a handover is followed by another one.
    Serve {
        container: ContainerId,
        /// The namespace's inode.
        namespace: u64,
        view: DnsView,
    },
    Stop {
        container: ContainerId,
    },
    /// Answered with [`Queries`](super::Queries).
    CountQueries,
    /// Answered with the program that the process runs. The process is needed as long as the connection is open.
    Watch,
}

/// What the process needs from the node to serve a container.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Need {
    Nothing,
    Handover,
}

/// Serves names until the process is not needed any more.
pub fn run(confine: Confine) -> ExitCode {
    let _ = nix::sys::prctl::set_name(c"wharfie-dns");
    let mut arguments = std::env::args().skip(1);
    let (Some(socket), Some(program)) = (arguments.next(), arguments.next()) else {
        return ExitCode::from(2);
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    match runtime.and_then(|runtime| runtime.block_on(serve(Path::new(&socket), program, confine)))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

async fn serve(socket: &Path, program: String, confine: Confine) -> io::Result<()> {
    let control = companion::listen(socket)?;
    let own_socket = File::options()
        .read(true)
        .custom_flags(libc::O_PATH)
        .open(socket)?;
    // The process of a rootless node has no privileges on the host, and stays the node's user.
    if std::env::var_os(host_network::NAMESPACE_VARIABLE).is_none() {
        confine(ID, &[])?;
    }
    let mut replaced_at = None;
    let servers = Arc::new(Servers {
        program,
        dns: Dns::new(),
        namespaces: Mutex::default(),
        nodes: AtomicUsize::new(0),
        released: Notify::new(),
    });
    let mut terminate = signal(SignalKind::terminate())?;
    let mut check = interval(CHECK_INTERVAL);
    // The node that started this process connects immediately.
    check.tick().await;
    loop {
        tokio::select! {
            Ok((stream, _)) = control.accept() => {
                tasks::spawn(servers.clone().answer(stream));
            }
            _ = check.tick() => {
                if own_socket.metadata()?.nlink() == 0 {
                    // A newer process has taken over the path.
                    replaced_at.get_or_insert_with(Instant::now);
                }
                let is_replaced = replaced_at.is_some_and(|at| at.elapsed() >= MAX_REPLACED);
                if is_replaced || servers.are_unneeded().await {
                    return Ok(());
                }
            }
            () = servers.released.notified() => if servers.are_unneeded().await {
                return Ok(());
            },
            _ = terminate.recv() => return Ok(()),
        }
    }
}

/// The name servers of all containers.
struct Servers {
    program: String,
    dns: Arc<Dns>,
    /// The process of each container that is served, and its namespace.
    namespaces: Mutex<HashMap<ContainerId, (WatchedProcess, u64)>>,
    /// Number of open node connections.
    nodes: AtomicUsize,
    /// Notified when a container or a node goes away.
    released: Notify,
}

impl Servers {
    async fn answer(self: Arc<Self>, mut stream: UnixStream) {
        let Ok(request) = companion::receive(&mut stream).await else {
            return;
        };
        let result = match request {
            Request::Update(networks) => {
                self.dns.update(&networks);
                Ok(())
            }
            Request::Serve {
                container,
                namespace,
                view,
            } => {
                if self.serves(&container, namespace).await {
                    self.dns.set_view(&container, view);
                    let _ = companion::reply(&mut stream, &Need::Nothing).await;
                    return;
                }
                let served = self.serve(container, namespace, view, &mut stream).await;
                served.map_err(ServeError::from)
            }
            Request::Stop { container } => {
                self.namespaces.lock().await.remove(&container);
                self.dns.stop(&container).await;
                self.released.notify_one();
                Ok(())
            }
            Request::CountQueries => {
                let _ = companion::reply(&mut stream, &self.dns.queries.read()).await;
                return;
            }
            Request::Watch => {
                self.nodes.fetch_add(1, Ordering::SeqCst);
                if companion::reply(&mut stream, &self.program).await.is_ok() {
                    let _ = stream.read(&mut [0]).await;
                }
                self.nodes.fetch_sub(1, Ordering::SeqCst);
                self.released.notify_one();
                return;
            }
        };
        // The node may have exited in the meantime.
        let _ = companion::reply(&mut stream, &result).await;
    }

    async fn serves(&self, container: &ContainerId, namespace: u64) -> bool {
        let namespaces = self.namespaces.lock().await;
        (namespaces.get(container)).is_some_and(|(_, served)| *served == namespace)
    }

    async fn serve(
        &self,
        container: ContainerId,
        namespace: u64,
        view: DnsView,
        node: &mut UnixStream,
    ) -> io::Result<()> {
        companion::reply(node, &Need::Handover).await?;
        let Handover { sockets, process } = Handover::receive(node).await?;
        let mut namespaces = self.namespaces.lock().await;
        // An earlier run of the container.
        namespaces.remove(&container);
        self.dns.stop(&container).await;
        self.dns.serve(&container, sockets, view)?;
        namespaces.insert(container, (process, namespace));
        Ok(())
    }

    /// Stops the servers of exited containers, whose sockets would keep the namespaces alive.
    /// Returns whether the process is no longer needed.
    async fn are_unneeded(&self) -> bool {
        let mut namespaces = self.namespaces.lock().await;
        let ended: Vec<ContainerId> = (namespaces.iter())
            .filter(|(_, (process, _))| process.is_gone())
            .map(|(container, _)| container.clone())
            .collect();
        for container in ended {
            namespaces.remove(&container);
            self.dns.stop(&container).await;
        }
        namespaces.is_empty() && self.nodes.load(Ordering::SeqCst) == 0
    }
}
