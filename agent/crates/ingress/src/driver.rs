//! The node's side of the HTTP ingress: starts its process, sends it each change, and restarts it
//! when it exits.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use thiserror::Error;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::warn;
use wharfie_model::assignment::{Assignment, HttpIngress};
use wharfie_model::load::LoadReport;
use wharfie_model::route_rules::TrustedProxies;
use wharfie_sys::companion::{self, Companion};
use wharfie_sys::tasks;

use super::control::{Applied, Request, RouteProblem};
use super::lookup::{self, Lookups};
use super::{NAME, ServiceRequests, trusted_proxies};

/// An error that makes this host's ingress process unusable.
#[derive(Debug, Error)]
pub enum IngressError {
    #[error("cannot start the HTTP ingress")]
    Start(#[source] io::Error),
    #[error("cannot configure the HTTP ingress")]
    Configure(#[source] io::Error),
}

/// The ingress process of this host, which may have been started by an earlier process of the node.
pub struct IngressProcess {
    companion: Companion,
    log_directory: PathBuf,
    program: String,
    trusted_proxies: TrustedProxies,
    state: Mutex<IngressState>,
    needs_lookups: Notify,
}

#[derive(Default)]
struct IngressState {
    /// The configuration that the process has applied last.
    applied: Option<HttpIngress>,
    problems: Vec<String>,
    /// The entries of `trusted-proxies` that have been reported as ignored.
    ignored: Vec<IpNet>,
    watcher: Option<JoinHandle<()>>,
}

impl IngressProcess {
    /// Creates the driver. `exec_root` holds the socket, and `data_root` holds the access log.
    ///
    /// # Errors
    ///
    /// Fails if the program's own executable cannot be read.
    pub fn new(
        exec_root: &Path,
        data_root: &Path,
        trusted_proxies: &TrustedProxies,
    ) -> io::Result<Arc<Self>> {
        let log_directory = data_root.join("ingress");
        let program = companion::own_program()?;
        let companion = Companion {
            name: NAME,
            socket: exec_root.join("ingress.sock"),
            arguments: vec![log_directory.clone().into(), program.clone().into()],
        };
        Ok(Arc::new(Self {
            companion,
            log_directory,
            program,
            trusted_proxies: trusted_proxies.clone(),
            state: Mutex::default(),
            needs_lookups: Notify::new(),
        }))
    }

    /// Applies an assignment's domains. Returns once no connection is routed to a container outside
    /// them.
    ///
    /// # Errors
    ///
    /// Fails if the process cannot be started or does not respond. A port that another program uses
    /// is not an error; it is retried until it is free.
    pub async fn apply(self: &Arc<Self>, assignment: &Assignment) -> Result<(), IngressError> {
        let wanted = &HttpIngress {
            trusted_proxies: trusted_proxies::resolve(&self.trusted_proxies, assignment),
            ..assignment.http.clone()
        };
        let mut state = self.state.lock().await;
        if state.applied.as_ref() == Some(wanted) {
            return Ok(());
        }
        let ignored = trusted_proxies::ignored(&wanted.trusted_proxies);
        for entry in ignored.iter().filter(|it| !state.ignored.contains(it)) {
            warn!(%entry, "ignoring an entry of `trusted-proxies` that containers can connect from; name the proxy as `service:STACK/SERVICE`");
        }
        state.ignored = ignored;
        let is_watched = (state.watcher.as_ref()).is_some_and(|watcher| !watcher.is_finished());
        if wanted.routes.is_empty() {
            if let Some(watcher) = state.watcher.take() {
                watcher.abort();
            }
            // An earlier node process may have left the ingress running.
            if self.configure(wanted).await.is_ok() {
                // The process lacks permission to remove its socket. If the ingress is needed
                // again, a new process starts.
                let _ = std::fs::remove_file(&self.companion.socket);
            }
        } else {
            let applied = self.start_and_configure(wanted).await?;
            if applied.problems != state.problems {
                for problem in &applied.problems {
                    warn!("{problem}; the HTTP ingress will retry");
                }
                state.problems = applied.problems;
            }
            if !is_watched {
                let ingress = self.clone();
                state.watcher = Some(tasks::spawn(async move {
                    tokio::select! {
                        () = ingress.clone().watch() => {}
                        () = ingress.locate_auth_servers() => {}
                    }
                }));
            }
        }
        state.applied = Some(wanted.clone());
        Ok(())
    }

    /// Returns the reasons why this host cannot serve requests, as sentences.
    pub async fn problems(&self) -> Vec<String> {
        let mut state = self.state.lock().await;
        match &state.applied {
            Some(applied) if !applied.routes.is_empty() => match self.configure(applied).await {
                Ok(applied) => {
                    state.problems.clone_from(&applied.problems);
                    applied.problems
                }
                Err(error) => vec![format!("the HTTP ingress is not responding: {error}")],
            },
            Some(_) | None => Vec::new(),
        }
    }

    /// Returns whether the process had [problems](Self::problems) when it was last configured.
    pub async fn had_problems(&self) -> bool {
        !self.state.lock().await.problems.is_empty()
    }

    /// Returns the request counts so far, or `None` if no service has a domain or the process does
    /// not respond within `limit`.
    pub async fn requests(&self, limit: Duration) -> Option<Vec<ServiceRequests>> {
        self.companion
            .try_request(&Request::CountRequests, limit)
            .await
    }

    /// Returns the load of the measured services since the last call, or `None` if the process does
    /// not respond within `limit`.
    pub async fn take_load(&self, limit: Duration) -> Option<LoadReport> {
        self.companion.try_request(&Request::TakeLoad, limit).await
    }

    /// Returns true as soon as a request waits for a sleeping service, unless [`Self::take_load`] has
    /// reported it. Returns false after `limit`, or if the process is not running.
    pub async fn await_waiting_request(&self, limit: Duration) -> bool {
        let reply = self
            .companion
            .try_request::<()>(&Request::AwaitWaiting, limit);
        reply.await.is_some()
    }

    /// Returns the routes whose rules fail on this node, or none if the process does not respond
    /// within `limit`.
    pub async fn route_problems(&self, limit: Duration) -> Vec<RouteProblem> {
        let request = Request::ListRouteProblems;
        let problems = self.companion.try_request(&request, limit).await;
        problems.unwrap_or_default()
    }

    /// Keeps the addresses of the auth servers up to date. A slow name server delays no other change.
    async fn locate_auth_servers(&self) {
        loop {
            let urls = self.state.lock().await.applied.as_ref().map(lookup::urls);
            let Some(urls) = urls.filter(|urls| !urls.is_empty()) else {
                self.needs_lookups.notified().await;
                continue;
            };
            let lookups = Lookups::of(urls).await;
            let lifetime = lookups.lifetime();
            // A process that misses the message gets the next one.
            let request = Request::Locate(lookups);
            let _: Option<()> = self.companion.try_request(&request, lifetime).await;
            let _ = timeout(lifetime, self.needs_lookups.notified()).await;
        }
    }

    async fn start_and_configure(&self, wanted: &HttpIngress) -> Result<Applied, IngressError> {
        if let Ok(applied) = self.configure(wanted).await
            && applied.program == self.program
        {
            return Ok(applied);
        }
        // A newer process takes over the sockets from the running one.
        std::fs::create_dir_all(&self.log_directory).map_err(IngressError::Start)?;
        let ask = || async {
            let applied = self.configure(wanted).await?;
            if applied.program == self.program {
                Ok(applied)
            } else {
                Err(io::Error::other("an older process is still responding"))
            }
        };
        let applied = self.companion.start_and_ask(ask).await;
        applied.map_err(IngressError::Configure)
    }

    async fn configure(&self, wanted: &HttpIngress) -> io::Result<Applied> {
        let request = Request::Configure(Box::new(wanted.clone()));
        let applied: Applied = self.companion.request(&request).await?;
        if applied.needs_lookups {
            self.needs_lookups.notify_one();
        }
        Ok(applied)
    }

    /// Waits for the process to exit, and restarts it.
    async fn watch(self: Arc<Self>) {
        loop {
            if let Ok(mut stream) = self.companion.send(&Request::Watch).await {
                let _ = stream.read_to_end(&mut Vec::new()).await;
            }
            let mut state = self.state.lock().await;
            let Some(wanted) = state.applied.clone().filter(|http| !http.routes.is_empty()) else {
                return;
            };
            match self.start_and_configure(&wanted).await {
                Ok(applied) => state.problems = applied.problems,
                Err(error) => {
                    warn!(%error, "the HTTP ingress has exited and cannot be restarted; retrying");
                    drop(state);
                    sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }
}
