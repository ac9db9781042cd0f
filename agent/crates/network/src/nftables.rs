//! Loads the desired [`Firewall`] into the kernel, using one writer task and one transaction at a
//! time.
//!
//! ```text
//! commit ──► wanted (last one wins) ──┐
//! commit ──► wanted ──────────────────┼──► writer: nft -f -  ──► replies to all callers
//! flushed by another program ─────────┘
//! ```
//!
//! Changes that arrive while `nft` is running are batched into the next transaction. Changes to
//! just a few set elements, as needed when a container starts or exits, go to the kernel without
//! `nft` (`firewall::element`). The writer also listens for kernel notifications. When another
//! program deletes our rules (`nft flush ruleset`, a firewall service reload), it reloads them.
//!
//! Rules are text for `nft`, although each call takes 15 ms: the pure netlink crates have had only one release, or
//! are under the GPL.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use wharfie_sys::namespace::in_user_namespace;
use wharfie_sys::nfnetlink::{self, BatchMessage};
use wharfie_sys::{nft_batch, tasks};

use super::conntrack::{self, Flow};
use super::firewall::{Firewall, TcpTargets, without_rewriting};
use super::table_monitor::TableMonitor;

/// An error while loading rules.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NftError {
    #[error("cannot run `nft` (package nftables)")]
    Run(#[source] Arc<io::Error>),
    #[error("`nft` did not finish within {} s", NFT_TIMEOUT.as_secs())]
    TimedOut,
    #[error("nft: {message}")]
    Refused { message: String },
    #[error("the kernel did not change the elements of our firewall rules")]
    Elements(#[source] Arc<io::Error>),
    #[error("the task that loads firewall rules has exited")]
    Ended,
}

// A transaction takes about 5 ms. Even under heavy load it has never taken a hundred times that.
const NFT_TIMEOUT: Duration = Duration::from_secs(20);

// Maximum number of queued commits. They all complete together.
const QUEUE_LEN: usize = 256;

type Waiter = oneshot::Sender<Result<(), NftError>>;

/// A handle to the writer task. The rules stay in the kernel when it is dropped.
pub(super) struct Nftables {
    wanted: Arc<Mutex<Firewall>>,
    queue: mpsc::Sender<Waiter>,
}

impl Nftables {
    /// Creates the tables, or refills them after an agent restart, and starts the writer.
    pub(super) async fn open(table: String, wanted: Firewall) -> Result<Self, NftError> {
        let monitor = match TableMonitor::open(&table) {
            Ok(monitor) => Some(monitor),
            Err(error) => {
                tracing::warn!(%error, "cannot monitor the firewall; rules that another program deletes are not restored");
                None
            }
        };
        let mut writer = Writer {
            table,
            applied: None,
            may_inherit_tables: true,
            monitor,
            socket: None,
            tcp_targets: TcpTargets::default(),
        };
        match writer.apply(&wanted).await {
            // Without networks the rules are not needed, so a host without `nft` can run the agent.
            Err(error) if wanted.is_empty() => {
                tracing::warn!(%error, "cannot load the firewall rules yet")
            }
            result => result?,
        }
        writer.tcp_targets.update(&wanted);
        let wanted = Arc::new(Mutex::new(wanted));
        let (queue, waiters) = mpsc::channel(QUEUE_LEN);
        tasks::spawn(writer.run(Arc::clone(&wanted), waiters));
        Ok(Self { wanted, queue })
    }

    /// Sets the desired rules. They are loaded with the next [`commit`](Self::commit).
    pub(super) fn set_wanted(&self, firewall: Firewall) {
        *self.wanted.lock() = firewall;
    }

    /// Waits until the desired rules are loaded.
    pub(super) async fn commit(&self) -> Result<(), NftError> {
        let (sender, receiver) = oneshot::channel();
        self.queue.send(sender).await.map_err(|_| NftError::Ended)?;
        receiver.await.map_err(|_| NftError::Ended)?
    }
}

struct Writer {
    table: String,
    /// The rules in the kernel; `None` if unknown.
    applied: Option<Firewall>,
    /// Whether the tables of an earlier agent process may still be serving clients.
    may_inherit_tables: bool,
    monitor: Option<TableMonitor>,
    /// Socket for changing set elements. It is kept open, because closing it blocks for about 10 ms
    /// on what was deleted.
    socket: Option<OwnedFd>,
    tcp_targets: TcpTargets,
}

impl Writer {
    async fn run(mut self, wanted: Arc<Mutex<Firewall>>, mut queue: mpsc::Receiver<Waiter>) {
        loop {
            let mut waiting = Vec::new();
            tokio::select! {
                waiter = queue.recv() => match waiter {
                    Some(waiter) => waiting.push(waiter),
                    None => return,
                },
                () = table_deleted(&mut self.monitor) => {
                    tracing::warn!(table = self.table, "another program deleted our firewall rules; loading them again");
                    self.applied = None;
                }
            }
            while let Ok(waiter) = queue.try_recv() {
                waiting.push(waiter);
            }
            let target = wanted.lock().clone();
            let result = self.apply(&target).await;
            if let Err(error) = &result {
                tracing::error!(%error, "cannot load firewall rules");
                // Another program may be deleting the rules in a loop, or `nft` may be missing, so
                // wait before retrying.
                if waiting.is_empty() {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
            for waiter in waiting {
                let _ = waiter.send(result.clone());
            }
            if result.is_ok() {
                self.delete_released_flows(&target).await;
            }
        }
    }

    /// Deletes the conntrack entries that lead from published ports to containers that are gone.
    /// They would lead to the next container with the same address, whatever ports it publishes.
    ///
    /// A stop does not wait for this. The next container does, because it needs another transaction.
    async fn delete_released_flows(&mut self, applied: &Firewall) {
        let released = self.tcp_targets.update(applied);
        if !released.is_empty() {
            let is_stale = move |flow: &Flow| released.contains(&flow.reply_source.ip());
            change_flows(move || conntrack::delete_flows(is_stale)).await;
        }
    }

    /// Loads the changes, then drains the conntrack entries of UDP flows whose published port now
    /// routes elsewhere, so that the new rules redirect their next packet.
    async fn apply(&mut self, wanted: &Firewall) -> Result<(), NftError> {
        let before = self.applied.clone().unwrap_or_default();
        self.load(wanted).await?;
        let moved = wanted.moved_udp_ports(&before);
        if !moved.is_empty() {
            let drain_stale = move || {
                let is_own_address = own_addresses();
                conntrack::drain_udp_flows(|flow| moved.is_stale(flow, &is_own_address));
            };
            change_flows(drain_stale).await;
        }
        Ok(())
    }

    async fn load(&mut self, wanted: &Firewall) -> Result<(), NftError> {
        if let Some(applied) = &self.applied
            && !applied.is_empty()
            && !wanted.is_empty()
        {
            let Some(text) = applied.diff(wanted, &self.table) else {
                return Ok(());
            };
            let loaded = match applied.element_messages(wanted, &self.table) {
                Some(messages) => self.change_elements(messages).await.map(|()| None),
                None => load(&text).await,
            };
            match loaded {
                Ok(nft_pid)
                    if !self
                        .monitor
                        .as_mut()
                        .is_some_and(|monitor| monitor.drain(nft_pid)) =>
                {
                    self.applied = Some(wanted.clone());
                    return Ok(());
                }
                Ok(_) => {
                    tracing::warn!("another program deleted our firewall rules; loading them again")
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot change the firewall rules; loading all of them again")
                }
            }
        }
        if self.applied.as_ref() == Some(wanted) {
            return Ok(());
        }
        self.applied = None;
        let nft_pid = self.load_all(wanted).await?;
        if let Some(monitor) = &mut self.monitor {
            // Deletions before this transaction no longer matter.
            monitor.drain(nft_pid);
        }
        self.applied = Some(wanted.clone());
        Ok(())
    }

    /// Loads the rules regardless of what the kernel has. Returns the pid of `nft`.
    async fn load_all(&mut self, wanted: &Firewall) -> Result<Option<u32>, NftError> {
        let may_inherit_tables = std::mem::take(&mut self.may_inherit_tables);
        if wanted.is_empty() {
            return load(&wanted.destroy(&self.table)).await;
        }
        let permitted = |text: String| {
            if in_user_namespace() {
                without_rewriting(&text)
            } else {
                text
            }
        };
        if may_inherit_tables {
            match load(&permitted(wanted.refill(&self.table))).await {
                Ok(nft_pid) => return Ok(nft_pid),
                Err(error) => {
                    tracing::info!(%error, "cannot reuse the firewall tables; replacing them")
                }
            }
        }
        load(&permitted(wanted.create(&self.table))).await
    }

    async fn change_elements(&mut self, messages: Vec<BatchMessage>) -> Result<(), NftError> {
        let kept = self.socket.take();
        let changed: io::Result<OwnedFd> = tasks::blocking(move || {
            let socket = match kept {
                Some(socket) => socket,
                None => nfnetlink::open()?,
            };
            nfnetlink::transact(&socket, nft_batch::SUBSYSTEM, &messages)?;
            Ok(socket)
        })
        .await;
        self.socket = Some(changed.map_err(|error| NftError::Elements(Arc::new(error)))?);
        Ok(())
    }
}

/// Changes conntrack entries on a blocking thread. If that fails, they expire when their flows are idle.
async fn change_flows(change: impl FnOnce() + Send + 'static) {
    if let Err(error) = tasks::spawn_blocking(change).await {
        tracing::warn!(%error, "cannot delete conntrack entries");
    }
}

/// Returns a predicate that matches the host's own addresses.
fn own_addresses() -> impl Fn(IpAddr) -> bool {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let address = |interface: nix::ifaddrs::InterfaceAddress| {
        let address = interface.address?;
        let four = address.as_sockaddr_in().map(|address| address.ip().into());
        four.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
    };
    let addresses: BTreeSet<IpAddr> = interfaces.filter_map(address).collect();
    move |address| address.is_loopback() || addresses.contains(&address)
}

async fn table_deleted(monitor: &mut Option<TableMonitor>) {
    match monitor {
        Some(monitor) => monitor.wait_for_deletion().await,
        None => std::future::pending().await,
    }
}

/// Loads rule text as one transaction, in the namespace of the calling thread. Returns the pid of `nft`.
async fn load(text: &str) -> Result<Option<u32>, NftError> {
    let mut child = nft_command()
        .spawn()
        .map_err(|error| NftError::Run(Arc::new(error)))?;
    let process = child.id();
    let finish = async {
        if let Some(mut stdin) = child.stdin.take() {
            // If `nft` rejects the text, it closes the pipe early. Its message is more informative
            // than the broken pipe error.
            let _ = stdin.write_all(text.as_bytes()).await;
        }
        child.wait_with_output().await
    };
    let output = timeout(NFT_TIMEOUT, finish)
        .await
        .map_err(|_| NftError::TimedOut)?;
    check_status(&output.map_err(|error| NftError::Run(Arc::new(error)))?)?;
    Ok(process)
}

/// Like [`load`], but blocking, for a thread in another namespace.
pub(super) fn load_here(text: &str) -> Result<(), NftError> {
    let run = || {
        let mut command = std::process::Command::new(program());
        let mut child = command
            .args(["-f", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            let _ = io::Write::write_all(&mut stdin, text.as_bytes());
        }
        child.wait_with_output()
    };
    check_status(&run().map_err(|error| NftError::Run(Arc::new(error)))?)
}

/// Returns the path of `nft`. Also searches the system directories, which a service's `PATH` may
/// lack.
fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let system = ["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from);
        let mut candidates = std::env::split_paths(&path)
            .chain(system)
            .map(|directory| directory.join("nft"));
        candidates
            .find(|file| file.is_file())
            .unwrap_or_else(|| "nft".into())
    })
}

/// Returns whether `nft` is installed.
pub fn is_installed() -> bool {
    program().is_file()
}

fn nft_command() -> Command {
    let mut command = Command::new(program());
    command
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Runs `nft` and returns its output, or an empty string on error.
pub(super) async fn run_query(arguments: &[&str]) -> String {
    let output = Command::new(program())
        .args(arguments)
        .kill_on_drop(true)
        .output();
    match timeout(NFT_TIMEOUT, output).await {
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stdout).into_owned(),
        _ => String::new(),
    }
}

fn check_status(output: &std::process::Output) -> Result<(), NftError> {
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(NftError::Refused {
        message: message
            .lines()
            .next()
            .unwrap_or("no reason given")
            .to_owned(),
    })
}
