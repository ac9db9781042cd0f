//! The recent load reports of the nodes. Only the leader has them: they are never replicated.
//!
//! A new leader and `plan` start without any. A missing sample therefore means "unknown", never
//! "idle": nodes report an idle service, too.

pub mod trend;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use wharfie_model::id::{NodeId, ServiceId};
use wharfie_model::load::{LoadReport, ServiceLoad};
use wharfie_model::service::Service;
use wharfie_model::time::Timestamp;

use self::trend::{Reading, Trend};
use super::State;
use crate::state::ingress::is_ingress_node;

const MAX_AGE: Duration = Duration::from_secs(10 * 60);
/// For each service and node, so that no node can displace the samples of another one.
const MAX_SAMPLES: usize = 600;

/// Sums up the recent samples of a service, if it is autoscaled.
pub type Measure = fn(&State, &LoadHistory, &Service, Timestamp) -> Option<Reading>;

#[derive(Clone, Debug, Default)]
pub struct LoadHistory {
    /// Oldest first.
    services: BTreeMap<ServiceId, BTreeMap<NodeId, VecDeque<LoadSample>>>,
    /// The run and the sequence number of each node's last report.
    last_reports: BTreeMap<NodeId, (u64, u64)>,
    last_at: Timestamp,
    /// For autoscaled services, whose windows may be longer than their samples are kept.
    trends: BTreeMap<ServiceId, Trend>,
}

/// The load of a service on one node, during the `interval` before `at`.
#[derive(Clone, Debug)]
pub struct LoadSample {
    /// The leader's time when the report arrived.
    pub at: Timestamp,
    pub interval: Duration,
    pub load: ServiceLoad,
}

impl LoadHistory {
    /// Returns the samples of a service that have arrived after `after`: node by node, newest first.
    pub fn since(
        &self,
        service: &ServiceId,
        after: Timestamp,
    ) -> impl Iterator<Item = (&NodeId, &LoadSample)> {
        let nodes = self.services.get(service).into_iter().flatten();
        nodes.flat_map(move |(node, samples)| {
            let recent = samples.iter().rev().take_while(move |it| it.at > after);
            recent.map(move |sample| (node, sample))
        })
    }

    /// Returns the autoscaled services whose load has been reported.
    pub fn autoscaled(&self) -> impl Iterator<Item = &ServiceId> {
        self.trends.keys()
    }

    pub(crate) fn trend(&self, service: &ServiceId) -> Option<&Trend> {
        self.trends.get(service)
    }

    /// Keeps the parts of a report that the node was asked for. Returns whether there were any.
    pub fn record(
        &mut self,
        state: &State,
        node: &NodeId,
        report: LoadReport,
        now: Timestamp,
        measure: Measure,
    ) -> bool {
        let last = self.last_reports.get(node);
        let is_repeated =
            last.is_some_and(|last| last.0 == report.run && last.1 >= report.sequence);
        if is_repeated || !state.nodes.contains_key(node) {
            return false;
        }
        (self.last_reports).insert(node.clone(), (report.run, report.sequence));
        self.expire(state, now);
        let mut is_recorded = false;
        for (id, load) in report.services {
            let Some(service) = state.services.get(&id).filter(|it| it.is_measured()) else {
                continue;
            };
            let Some(load) = credible(state, service, node, load) else {
                continue;
            };
            let nodes = self.services.entry(id).or_default();
            let samples = nodes.entry(node.clone()).or_default();
            if samples.len() >= MAX_SAMPLES {
                samples.pop_front();
            }
            samples.push_back(LoadSample {
                at: now,
                interval: report.interval.min(MAX_AGE),
                load,
            });
            is_recorded = true;
            self.extend_trend(state, service, now, measure);
        }
        is_recorded
    }

    fn extend_trend(&mut self, state: &State, service: &Service, now: Timestamp, measure: Measure) {
        if let Some((settings, _)) = service.spec.autoscaled()
            && let Some(reading) = measure(state, self, service, now)
        {
            let trend = self.trends.entry(service.id.clone()).or_default();
            trend.add(service.revision, reading, settings.scale_down_after(), now);
        }
    }

    fn expire(&mut self, state: &State, now: Timestamp) {
        // The age of the samples is unknown after the clock was set back.
        if now < self.last_at {
            self.services.clear();
        }
        self.last_at = now;
        (self.trends).retain(|id, _| {
            (state.services.get(id)).is_some_and(|it| it.spec.autoscaled().is_some())
        });
        (self.last_reports).retain(|node, _| state.nodes.contains_key(node));
        self.services.retain(|id, nodes| {
            nodes.retain(|_, samples| {
                let expired = samples.partition_point(|it| now.since(it.at) > MAX_AGE);
                samples.drain(..expired);
                !samples.is_empty()
            });
            state.services.get(id).is_some_and(|it| it.is_measured())
        });
    }
}

/// Returns what the node can know about the service, if anything.
fn credible(
    state: &State,
    service: &Service,
    node: &NodeId,
    mut load: ServiceLoad,
) -> Option<ServiceLoad> {
    (load.cpu_millis).retain(|id, _| {
        let task = state.tasks.get(id);
        task.is_some_and(|task| task.service == service.id && task.node.as_ref() == Some(node))
    });
    if !is_ingress_node(state, node) {
        return (!load.cpu_millis.is_empty()).then(|| ServiceLoad {
            cpu_millis: load.cpu_millis,
            ..ServiceLoad::default()
        });
    }
    let requests = &mut load.requests;
    requests.retain(|(version, counts)| {
        service.versions.contains_key(version) && counts.is_consistent()
    });
    requests.truncate(service.versions.len());
    requests.shrink_to_fit();
    Some(load)
}
