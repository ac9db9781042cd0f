//! Schedules backups. While this node is the leader, it runs the repository's [jobs](Job) that are due, and keeps the
//! [`directory`] of backup files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use scheduler::backups::{self, failover};
use scheduler::operations::backup;
use scheduler::state::State;
use tokio::time::{Instant, sleep};
use wharfie_compose::settings::BackupSettings;
use wharfie_model::backup::{BackupPolicy, Repository};
use wharfie_sys::clock::wall_time;

use super::directory;
use super::jobs::Job;
use crate::Context;
use crate::x::volumes::snapshots::store;

const TICK: Duration = Duration::from_millis(500);
/// The delay after a failure doubles from the first value to the second.
const BACKOFF: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(300)];
/// A service is down while its restore fails.
const MAX_FAILOVER_BACKOFF: Duration = Duration::from_secs(20);
/// Changes within this time share a backup of the cluster's state.
const MIN_STATE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_PRUNE_INTERVAL: Duration = Duration::from_hours(1);
const SNAPSHOTS_PER_PRUNE: u32 = 6;
/// A prune locks the repository. It holds back new jobs for at most this long while others finish.
const PRUNE_PATIENCE: Duration = Duration::from_secs(60);
/// The same if those have failed before: on a full repository, their retries would keep the prune out forever.
const PRUNE_PATIENCE_WITH_RETRIES: Duration = Duration::from_mins(15);

/// Runs for the lifetime of the node. `files` is the `backup` of its settings.
pub async fn run_backups(context: Arc<Context>, files: Option<BackupSettings>) {
    let duty = || async {
        tokio::join!(
            keep_repository(&context),
            keep_directory(&context, files.as_ref())
        );
    };
    tokio::join!(
        context.manager.while_leader(duty),
        store::clean_up(&context)
    );
}

async fn keep_directory(context: &Arc<Context>, settings: Option<&BackupSettings>) {
    let Some(settings) = settings else {
        return;
    };
    let mut delay = directory::delay(settings.interval, None);
    loop {
        sleep(delay).await;
        if context.state().nodes.is_empty() {
            continue;
        }
        let result = directory::back_up(context, settings).await;
        let failure = result.inspect_err(|error| tracing::warn!(%error, "a backup job has failed"));
        delay = directory::delay(settings.interval, failure.is_err().then_some(delay));
    }
}

async fn keep_repository(context: &Arc<Context>) {
    let mut states = context.watch();
    while states
        .wait_for(|state| state.repository.is_some())
        .await
        .is_ok()
    {
        run_jobs(context).await;
    }
}

/// Returns, and cancels its jobs, when the repository changes. The operations that they have begun go on.
async fn run_jobs(context: &Arc<Context>) {
    let settings = |it: &Repository| (it.access.clone(), it.passphrase.clone());
    let initial = context.state().repository.as_deref().map(settings);
    let mut schedule = Schedule::new();
    let mut jobs = FuturesUnordered::new();
    loop {
        let state = context.state();
        let repository = state.repository.as_ref();
        let Some(repository) = repository.filter(|it| Some(settings(it)) == initial) else {
            return;
        };
        for job in schedule.start(&state, repository) {
            jobs.push(async move { (job.run(context).await, job) });
        }
        tokio::select! {
            Some((result, job)) = jobs.next() => {
                if let Err(error) = &result {
                    tracing::warn!(%error, ?job, "a backup job has failed");
                }
                schedule.finish(job, result.is_ok());
            }
            () = sleep(TICK) => {}
        }
    }
}

struct Schedule {
    running: BTreeSet<Job>,
    /// When a job last ended, and how long it must wait from then.
    delays: BTreeMap<Job, (Instant, Duration)>,
    pruned_at: Instant,
    /// The [digest](State::lasting_digest) of the state in the repository.
    saved: Option<u64>,
    /// The version that was last digested, and its digest.
    digested: Option<(u64, u64)>,
}

impl Schedule {
    fn new() -> Self {
        Self {
            running: BTreeSet::new(),
            delays: BTreeMap::new(),
            pruned_at: Instant::now(),
            saved: None,
            digested: None,
        }
    }

    /// Returns the jobs to start now.
    fn start(&mut self, state: &State, repository: &Repository) -> Vec<Job> {
        let now = wall_time();
        let mut due = Vec::from_iter(failover::due(state).into_iter().map(Job::Failover));
        if self.wants_prune(state) {
            // A user or an earlier leader may have begun a backup.
            let is_idle = self.running.is_empty() && backup::unfinished(state).next().is_none();
            due.extend((due.is_empty() && is_idle).then_some(Job::Prune));
        } else if !self.running.contains(&Job::Prune) {
            due.extend(
                backups::due_snapshots(state, now)
                    .into_iter()
                    .map(Job::Snapshot),
            );
            let is_old =
                repository.status.latest.as_ref().is_none_or(|it| {
                    backups::has_passed(BackupPolicy::default().every, it.at, now)
                });
            if backups::is_worth_saving(state) && self.may_start(&Job::SaveState) {
                let digest = self.digest(state);
                // Without a digest, the job runs and reports why the state cannot be serialized.
                if is_old || digest.is_none() || digest != self.saved {
                    self.saved = digest;
                    due.push(Job::SaveState);
                }
            }
            if !self.running.iter().any(|it| matches!(it, Job::Verify(_))) {
                due.extend(
                    backups::due_verifications(state, now)
                        .into_iter()
                        .map(Job::Verify)
                        .find(|it| self.may_start(it)),
                );
            }
        }
        due.retain(|job| self.may_start(job));

        self.running.extend(due.iter().cloned());
        due
    }

    fn digest(&mut self, state: &State) -> Option<u64> {
        if self
            .digested
            .is_none_or(|(version, _)| version != state.version)
        {
            self.digested = Some((state.version, state.lasting_digest().ok()?));
        }
        self.digested.map(|(_, digest)| digest)
    }

    fn may_start(&self, job: &Job) -> bool {
        !self.running.contains(job)
            && self
                .delays
                .get(job)
                .is_none_or(|(since, delay)| since.elapsed() >= *delay)
    }

    fn wants_prune(&mut self, state: &State) -> bool {
        let intervals = backups::scheduled(state)
            .into_values()
            .map(|(policy, _)| policy.every.saturating_mul(SNAPSHOTS_PER_PRUNE));
        let interval = intervals.fold(MAX_PRUNE_INTERVAL, Duration::min);
        let is_retry = |job| {
            self.delays
                .get(job)
                .is_some_and(|(_, delay)| *delay >= BACKOFF[0])
        };
        let patience = if self.running.iter().all(is_retry) {
            PRUNE_PATIENCE_WITH_RETRIES
        } else {
            PRUNE_PATIENCE
        };
        if self.pruned_at.elapsed() > interval + patience {
            self.pruned_at = Instant::now();
        }
        self.pruned_at.elapsed() >= interval
            && self.may_start(&Job::Prune)
            && failover::due(state).is_empty()
    }

    fn finish(&mut self, job: Job, has_succeeded: bool) {
        self.running.remove(&job);
        let backoff = self
            .delays
            .get(&job)
            .map_or(Duration::ZERO, |(_, delay)| *delay * 2)
            .clamp(BACKOFF[0], BACKOFF[1]);
        let delay = match (&job, has_succeeded) {
            (Job::SaveState, true) => MIN_STATE_INTERVAL,
            (_, true) => TICK,
            (Job::Failover(_), false) => backoff.min(MAX_FAILOVER_BACKOFF),
            (_, false) => backoff,
        };
        if job == Job::Prune {
            self.pruned_at = Instant::now();
        } else if job == Job::SaveState && !has_succeeded {
            self.saved = None;
        }
        self.delays
            .retain(|_, (since, _)| since.elapsed() < MAX_PRUNE_INTERVAL);
        self.delays.insert(job, (Instant::now(), delay));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_prune_outwaits_retries_but_not_a_long_upload() {
        for has_succeeded in [false, true] {
            let mut schedule = Schedule::new();
            let job = Job::Snapshot(vec!["data".into()]);
            schedule.finish(job.clone(), has_succeeded);
            schedule.running.insert(job);
            sleep(MAX_PRUNE_INTERVAL + PRUNE_PATIENCE * 2).await;
            assert_eq!(schedule.wants_prune(&State::default()), !has_succeeded);
        }
    }
}
