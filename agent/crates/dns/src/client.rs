//! The node's side: starts the DNS server [process](super::process) and tells it which names each
//! container may resolve.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::task::JoinHandle;
use tracing::warn;
use wharfie_model::assignment::AssignedNetwork;
use wharfie_model::id::ContainerId;
use wharfie_model::virtual_address::VirtualAddress;
use wharfie_sys::companion::{self, Companion};
use wharfie_sys::namespace::NetworkNamespace;
use wharfie_sys::tasks;

use super::handover::Handover;
use super::process::{Need, Reply, Request};
use super::{DnsError, DnsView, PROCESS, Queries};

/// The name servers of this host's containers.
pub struct NameServers {
    companion: Companion,
    known: Mutex<Known>,
    /// The [revision](Known::revision) that was last sent to the process.
    sent_revision: tokio::sync::Mutex<u64>,
    /// Held during a handover. Two at once could redirect a container's queries to the sockets that the process discards.
    handing_over: tokio::sync::Mutex<()>,
    /// The task that watches the process and finishes when it exits.
    watcher: tokio::sync::Mutex<Option<JoinHandle<()>>>,
}

/// The names and containers that a new process has to learn.
#[derive(Default)]
struct Known {
    networks: Vec<AssignedNetwork>,
    /// Counts the changes of `networks`.
    revision: u64,
    served: BTreeMap<ContainerId, (u32, DnsView)>,
}

impl NameServers {
    /// # Errors
    ///
    /// Fails if the program's own file cannot be read.
    pub fn new(exec_root: &Path) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            companion: Companion {
                name: PROCESS,
                socket: exec_root.join("dns.sock"),
                arguments: vec![companion::own_program()?.into()],
            },
            known: Mutex::default(),
            sent_revision: tokio::sync::Mutex::default(),
            handing_over: tokio::sync::Mutex::default(),
            watcher: tokio::sync::Mutex::default(),
        }))
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    /// Replaces the names on all networks. Returns once containers can resolve them.
    pub async fn update(self: &Arc<Self>, networks: &[AssignedNetwork]) {
        // Keep only the names, so that other changes are ignored.
        let networks: Vec<AssignedNetwork> = (networks.iter())
            .map(|network| AssignedNetwork {
                virtual_addresses: (network.virtual_addresses.iter())
                    .map(|service| VirtualAddress {
                        backends: Vec::new(),
                        direct_clients: Vec::new(),
                        ..service.clone()
                    })
                    .collect(),
                queues: Vec::new(),
                overlay: None,
                ..network.clone()
            })
            .collect();
        {
            let mut known = self.known();
            if known.networks == networks {
                return;
            }
            known.networks = networks;
            known.revision += 1;
            // The next container gets them before it starts.
            if known.served.is_empty() {
                return;
            }
        }
        if let Err(error) = self.send_names().await {
            warn!(%error, "cannot update the DNS records for containers");
        }
    }

    /// Serves 127.0.0.11:53 (UDP and TCP) in the network namespace of `pid`.
    ///
    /// The loopback interface must be up, so the caller calls `Networks::connect` first. A second call for
    /// the same container only replaces its view.
    ///
    /// # Errors
    ///
    /// Returns [`DnsError`] when the namespace is gone, or no socket can be opened in it.
    pub async fn serve(
        self: &Arc<Self>,
        container: &ContainerId,
        pid: u32,
        view: DnsView,
    ) -> Result<(), DnsError> {
        let served = (pid, view.clone());
        self.known().served.insert(container.clone(), served);
        let failed = |source| DnsError::Listen { pid, source };
        self.send_names().await.map_err(failed)?;
        self.start().await.map_err(failed)?;
        self.hand_over(container, pid, view).await.map_err(failed)
    }

    async fn hand_over(&self, container: &ContainerId, pid: u32, view: DnsView) -> io::Result<()> {
        let _only_one = self.handing_over.lock().await;
        let request = Request::Serve {
            container: container.clone(),
            namespace: NetworkNamespace::of(pid)?.inode()?,
            view,
        };
        let mut stream = self.companion.send(&request).await?;
        if self.companion.answer::<Need>(&mut stream).await? == Need::Nothing {
            return Ok(());
        }
        Handover::open(pid).await?.send(&stream).await?;
        let result: Reply = self.companion.answer(&mut stream).await?;
        result.map_err(io::Error::from)
    }

    /// Returns when the process has the current names.
    async fn send_names(self: &Arc<Self>) -> io::Result<()> {
        let mut sent_revision = self.sent_revision.lock().await;
        let (revision, networks) = {
            let known = self.known();
            if known.revision == *sent_revision {
                return Ok(());
            }
            (known.revision, known.networks.clone())
        };
        self.request(&Request::Update(networks)).await?;
        *sent_revision = revision;
        Ok(())
    }

    /// Closes the container's sockets, which keep its namespace alive until then.
    pub async fn stop(self: &Arc<Self>, container: &ContainerId) {
        if self.known().served.remove(container).is_none() {
            return;
        }
        let container = container.clone();
        if let Err(error) = self.request(&Request::Stop { container }).await {
            warn!(%error, "cannot stop the DNS server of a container");
        }
    }

    /// Returns the query counts so far, or `None` if no container has needed a name server yet or
    /// the server does not respond within `limit`.
    pub async fn queries(&self, limit: Duration) -> Option<Queries> {
        self.companion
            .try_request(&Request::CountQueries, limit)
            .await
    }

    async fn request(self: &Arc<Self>, request: &Request) -> io::Result<()> {
        self.start().await?;
        let result: Reply = self.companion.request(request).await?;
        result.map_err(io::Error::from)
    }

    /// Makes sure that the process runs, and knows the names.
    async fn start(self: &Arc<Self>) -> io::Result<()> {
        let mut watcher = self.watcher.lock().await;
        if (watcher.as_ref()).is_some_and(|watcher| !watcher.is_finished()) {
            return Ok(());
        }
        let stream = match self.watch().await {
            Ok(stream) => stream,
            Err(_) => self.companion.start_and_ask(|| self.watch()).await?,
        };
        let networks = self.known().networks.clone();
        let update = Request::Update(networks);
        let result: Reply = self.companion.request(&update).await?;
        result.map_err(io::Error::from)?;
        let servers = self.clone();
        *watcher = Some(tasks::spawn(servers.restart_after(stream)));
        Ok(())
    }

    /// Opens a connection that closes when the process exits. Fails if the process runs a different
    /// program.
    async fn watch(&self) -> io::Result<UnixStream> {
        let mut stream = self.companion.send(&Request::Watch).await?;
        let program: String = companion::receive(&mut stream).await?;
        if self
            .companion
            .arguments
            .first()
            .is_some_and(|own| *own == *program)
        {
            Ok(stream)
        } else {
            Err(io::ErrorKind::NotConnected.into())
        }
    }

    /// Waits for the process to exit. A new process then serves all containers.
    fn restart_after(self: Arc<Self>, mut stream: UnixStream) -> BoxFuture<'static, ()> {
        let restart = async move {
            let _ = stream.read(&mut [0]).await;
            // This task is the watcher, which must not be waited for.
            *self.watcher.lock().await = None;
            let served = self.known().served.clone();
            tasks::spawn(async move {
                for (container, (pid, view)) in served {
                    if let Err(error) = self.serve(&container, pid, view).await {
                        warn!(%container, %error, "cannot resume serving DNS");
                    }
                }
            });
        };
        restart.boxed()
    }
}
