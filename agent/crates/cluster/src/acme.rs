//! Obtains certificates for service domains, from an ACME certificate authority such as Let's
//! Encrypt or from the cluster's local authority.
//!
//! ```text
//! leader: a domain without a valid certificate ─► order ─► challenge into the state, or into DNS
//!         ─► the CA validates ─► certificate into the state ─► every node uses it
//! ```
//!
//! A CA counts failures and refuses to validate for hours after a few. The CA is therefore not
//! asked to validate a challenge that is known to fail, and the backoff doubles after each failure.
//! A certificate is renewed when the CA suggests it, or otherwise when a third of its lifetime
//! remains.
//!
//! Each domain has at most one job, and all jobs run concurrently, so no domain waits for another.
//!
//! Source: RFC 8555.

mod account;
mod any_certificate;
mod client;
mod config;
mod dns;
mod domains;
mod due;
mod error;
mod job;
mod local_authority;
mod order;
mod renewal;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use scheduler::state::State;
use tokio::time::sleep;
use wharfie_model::http_route::Issuance;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;

use self::client::Client;
pub use self::config::AcmeConfig;
pub use self::dns::DnsError;
use self::due::Job;
use self::renewal::RenewalTimes;
use crate::manager::ManagerHandle;

/// The time between checks while nothing changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The time between the starts of orders that are due together. CAs limit the rate of requests.
const ORDER_SPACING: Duration = Duration::from_millis(500);

/// Runs on every manager; only the leader obtains certificates.
pub async fn run(manager: ManagerHandle, config: AcmeConfig) {
    let mut states = manager.states();
    let mut raft = manager.raft_status();
    let client = Client::new(manager, config);
    let mut progress = Progress::default();
    let mut jobs = FuturesUnordered::new();
    loop {
        let state = client.manager.state();
        let is_leader = client.is_leader();
        if is_leader {
            jobs.extend(progress.start(&client, &state));
        }
        let wanted = domains::wanted(&state);
        // Most clusters have no domains.
        let has_work = !wanted.is_empty() || !state.certificates.is_empty();
        drop(state);
        let domains_change = async {
            let has_changed = |state: &State| domains::wanted(state) != wanted;
            states.wait_for(|state| has_changed(state)).await.is_ok()
        };
        let role_change = async { raft.wait_for(|it| it.is_leader != is_leader).await.is_ok() };
        let is_running = tokio::select! {
            Some(done) = jobs.next() => {
                progress.finish(done);
                true
            }
            is_running = domains_change => is_running,
            is_running = role_change => is_running,
            () = sleep(CHECK_INTERVAL), if has_work => true,
        };
        if !is_running {
            return;
        }
    }
}

/// What this process is doing and has done. A new leader starts without it.
#[derive(Default)]
struct Progress {
    /// The domains that have a job.
    busy: BTreeSet<String>,
    /// When the last job of each domain ended.
    last_runs: BTreeMap<String, Timestamp>,
    renewals: RenewalTimes,
    is_updating_renewals: bool,
}

/// A job that has ended.
enum Done {
    Domain { host: String, has_run: bool },
    Renewals(RenewalTimes),
}

impl Progress {
    /// Returns the jobs that are due, and counts them as running.
    fn start<'a>(&mut self, client: &'a Client, state: &State) -> Vec<BoxFuture<'a, Done>> {
        let now = wall_time();
        let wanted = domains::wanted(state);
        let recorded = state.certificates.values().map(|row| &row.host);
        let hosts: BTreeSet<&String> = wanted.keys().chain(recorded).collect();
        self.last_runs.retain(|host, _| hosts.contains(host));
        let mut jobs = Vec::new();
        let mut next_order = Duration::ZERO;
        for host in hosts {
            let known = state.certificates.get(host).cloned();
            let issuance = wanted.get(host).map(|it| client.config.issuance(*it));
            let last_run = self.last_runs.get(host).copied();
            let due = due::job(known.as_deref(), issuance, &self.renewals, last_run, now);
            let Some(due) = due.filter(|_| self.busy.insert(host.clone())) else {
                continue;
            };
            let mut delay = Duration::ZERO;
            if matches!(due, Job::Obtain(Issuance::Acme | Issuance::AcmeDns)) {
                delay = next_order;
                next_order += ORDER_SPACING;
            }
            let host = host.clone();
            let job = async move {
                sleep(delay).await;
                let has_run = job::run(client, &host, known, due).await;
                Done::Domain { host, has_run }
            };
            jobs.push(job.boxed());
        }
        if !self.is_updating_renewals && !self.renewals.outdated(state, now).is_empty() {
            self.is_updating_renewals = true;
            let mut renewals = self.renewals.clone();
            let job = async move {
                renewals.update(client).await;
                Done::Renewals(renewals)
            };
            jobs.push(job.boxed());
        }
        jobs
    }

    fn finish(&mut self, done: Done) {
        match done {
            Done::Domain { host, has_run } => {
                self.busy.remove(&host);
                if has_run {
                    self.last_runs.insert(host, wall_time());
                }
            }
            Done::Renewals(renewals) => {
                self.renewals = renewals;
                self.is_updating_renewals = false;
            }
        }
    }
}
