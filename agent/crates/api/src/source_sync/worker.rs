//! Follows one generation of one source, for one term of the leader.
//!
//! A repository that cannot be read is tried again. A commit that fails is not.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use scheduler::control_plane::command::Command;
use scheduler::control_plane::sources::{SourceCommand, SyncReport};
use thiserror::Error;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};
use wharfie_model::source::{Source, SourceStatus};
use wharfie_sys::error_chain::ErrorChain;

use super::sandbox::Sandbox;
use crate::Context;
use crate::error::EngineError;
use crate::x::sources::repository::{Repository, RepositoryError};

/// The longest wait after the repository could not be read, even without polling: the webhook will not come again.
const FETCH_RETRY: Duration = Duration::from_secs(60);
/// The wait after a report was not committed.
const REPORT_RETRY: Duration = Duration::from_secs(2);

/// A failure that is not the commit's fault.
#[derive(Debug, Error)]
enum SyncError {
    #[error(transparent)]
    Repository(#[from] RepositoryError),
    #[error("cannot run `up` in a sandbox")]
    Sandbox(#[from] io::Error),
    #[error("cannot record the progress")]
    Report(#[from] EngineError),
    #[error("the sync was overtaken")]
    Overtaken,
}

pub(super) struct Worker {
    context: Arc<Context>,
    /// As it was at the start. Only the status and the pause change within a generation.
    source: Arc<Source>,
    term: u64,
}

impl Worker {
    pub(super) fn new(context: Arc<Context>, source: Arc<Source>, term: u64) -> Self {
        Self {
            context,
            source,
            term,
        }
    }

    /// Runs until it is canceled.
    pub(super) async fn run(self) {
        let interval = self.source.spec.interval();
        self.report_interruption().await;
        loop {
            let Some(status) = self.status() else {
                // A paused source has finished its sync. This task is about to be canceled, unless another request comes first.
                sleep(REPORT_RETRY).await;
                continue;
            };
            let pause = match self.sync(&status).await {
                Ok(()) => interval,
                Err(SyncError::Overtaken) => continue,
                Err(SyncError::Report(error)) => {
                    debug!(source = self.source.name, %error, "cannot record the progress of a source");
                    Some(REPORT_RETRY)
                }
                Err(error) => match self.report_failure(&status, &error).await {
                    Ok(()) => Some(interval.map_or(FETCH_RETRY, |it| it.min(FETCH_RETRY))),
                    Err(_) => Some(REPORT_RETRY),
                },
            };
            self.next_check(status.requested, pause).await;
        }
    }

    /// Counts a commit that was left unfinished, before it gets the chance to stop this leader too.
    async fn report_interruption(&self) {
        let running = || self.status()?.running.map(|it| it.interruptions);
        // A report that fails may still have been committed.
        let Some(found) = running() else { return };
        while running() == Some(found) && self.report(SyncReport::Interrupted).await.is_err() {
            sleep(REPORT_RETRY).await;
        }
    }

    /// Checks the repository once, and deploys what is new.
    async fn sync(&self, status: &SourceStatus) -> Result<(), SyncError> {
        let (name, request) = (&self.source.name, status.requested);
        let repository = Repository::open(&self.source.spec, &self.source.secrets)?;
        let head = repository.head().await?;
        if !status.wants(&head.commit) {
            // An idle cluster writes nothing.
            if request > status.answered || status.fetch_error.is_some() {
                self.report(SyncReport::Unchanged { request }).await?;
            }
            return Ok(());
        }
        let sandbox = Sandbox::create(&self.context.data_root, name)?;
        let checkout = repository.check_out(&head, &sandbox.checkout()).await?;
        let commit = checkout.commit.clone();
        if status.skips(checkout.paths_digest.as_ref()) {
            return Ok(self.report(SyncReport::Skipped { request, commit }).await?);
        }
        let started = SyncReport::Started {
            commit: commit.clone(),
            paths_digest: checkout.paths_digest.clone(),
        };
        self.report(started).await?;
        info!(source = name, commit, "deploying a commit");
        let outcome = tokio::select! {
            outcome = sandbox.up(&self.context, &self.source, &checkout) => outcome?,
            () = self.newer_commit(&repository, &commit, request) => return Err(SyncError::Overtaken),
        };
        match &outcome.error {
            None => info!(source = name, commit, "deployed a commit"),
            Some(_) => warn!(
                source = name,
                commit, "cannot deploy a commit; see `wharfie source logs`"
            ),
        }
        let finished = SyncReport::Finished {
            request,
            commit,
            error: outcome.error,
            log: outcome.log,
        };
        Ok(self.report(finished).await?)
    }

    /// Returns when the reference has moved on, so that a fix does not wait for a rollout that is stuck. A build is never
    /// interrupted: with frequent pushes, none would finish.
    async fn newer_commit(&self, repository: &Repository, commit: &str, mut request: u64) {
        self.wait_for(|status| status.running.as_ref().is_some_and(|it| it.is_rolling_out))
            .await;
        loop {
            self.next_check(request, self.source.spec.interval()).await;
            // A paused source deploys one commit for each `sync`.
            let Some(source) = self.current() else {
                return pending().await;
            };
            let is_wanted = !source.is_paused || source.status.forced > request;
            request = source.status.requested;
            if is_wanted
                && repository
                    .head()
                    .await
                    .is_ok_and(|head| head.commit != commit)
            {
                return;
            }
        }
    }

    /// Waits for a request after the given one, or until the time is up.
    async fn next_check(&self, request: u64, pause: Option<Duration>) {
        let requested = self.wait_for(|status| status.requested > request);
        match pause {
            Some(pause) => drop(timeout(pause, requested).await),
            None => requested.await,
        }
    }

    async fn wait_for(&self, is_reached: impl Fn(&SourceStatus) -> bool) {
        let mut states = self.context.watch();
        let reached = states.wait_for(|state| {
            let source = state.sources.get(&self.source.name);
            source.is_some_and(|source| is_reached(&source.status))
        });
        let is_shutting_down = reached.await.is_err();
        if is_shutting_down {
            pending::<()>().await;
        }
    }

    /// Reports that no commit could be tried. Of a series of such failures, only the first one and those that a user waits
    /// for are written.
    async fn report_failure(
        &self,
        status: &SourceStatus,
        error: &SyncError,
    ) -> Result<(), EngineError> {
        let request = status.requested;
        let is_known = self
            .current()
            .is_some_and(|it| it.status.fetch_error.is_some());
        if is_known && request == status.answered {
            return Ok(());
        }
        let error = ErrorChain(error).to_string();
        warn!(
            source = self.source.name,
            error, "cannot sync a source; retrying"
        );
        self.report(SyncReport::FetchFailed { request, error })
            .await
    }

    async fn report(&self, report: SyncReport) -> Result<(), EngineError> {
        // Losing the quorum makes `up` fail. That must not reach the next leader as a failure of the commit.
        self.context.manager.read_index().await?;
        let raft = self.context.manager.raft_status().borrow().clone();
        if !raft.is_leader || raft.term != self.term {
            return Err(EngineError::Unavailable(
                "the leader has changed".to_owned(),
            ));
        }
        let (name, generation) = (self.source.name.clone(), self.source.generation);
        let command = SourceCommand::Report { generation, report };
        self.context
            .command(Command::Source { name, command })
            .await?;
        // The next step reads the state.
        Ok(self.context.manager.read_index().await?)
    }

    /// Returns the source's status, or `None` if there is nothing to do for this generation.
    fn status(&self) -> Option<SourceStatus> {
        let source = self.current().filter(|source| source.is_active())?;
        Some(source.status.clone())
    }

    fn current(&self) -> Option<Arc<Source>> {
        let source = self.context.state().sources.get(&self.source.name).cloned();
        source.filter(|source| source.generation == self.source.generation)
    }
}
