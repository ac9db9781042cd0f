//! Sums up the last seconds of a service's load reports.
//!
//! Whatever is not measured counts as zero, and makes the reading incomplete. Such a reading is a
//! lower bound: it can show that there are too few replicas, but never that there are too many.

use std::collections::BTreeMap;
use std::time::Duration;

use wharfie_model::autoscale::{Autoscale, full_cpu_millis};
use wharfie_model::id::{NodeId, TaskId};
use wharfie_model::load::InFlight;
use wharfie_model::node::NodeStatus;
use wharfie_model::service::Service;
use wharfie_model::task::Task;
use wharfie_model::time::Timestamp;

use crate::reconcile::{restart, slot};
use crate::state::State;
use crate::state::ingress::is_ingress_node;
use crate::state::load::trend::{MAX_SILENCE, Reading, Usage};
use crate::state::load::{LoadHistory, LoadSample};

/// The time over which the load is averaged.
pub(super) const AVERAGED: Duration = Duration::from_secs(5);

/// The CPU usage of a younger container is mostly its own start.
const WARM_UP: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replica {
    Serving,
    /// It has exited, and its policy does not restart it.
    Exited,
    /// It is starting or unhealthy, or its node is silent.
    Unavailable,
}

/// The samples of each node, newest first.
type Samples<'a> = BTreeMap<&'a NodeId, Vec<&'a LoadSample>>;

impl Reading {
    /// Returns `None` unless the service is autoscaled.
    pub fn of(
        state: &State,
        history: &LoadHistory,
        service: &Service,
        now: Timestamp,
    ) -> Option<Self> {
        let (settings, count) = service.spec.autoscaled()?;
        let mut samples = Samples::new();
        for (node, sample) in history.since(&service.id, before(now, AVERAGED)) {
            samples.entry(node).or_default().push(sample);
        }
        let slots = replicas(state, service, count);
        let number_of = |kind| slots.values().filter(|it| **it == kind).count() as f64;
        let serving = number_of(Replica::Serving).max(1.0);
        let mut reading = Self {
            // An update, a restart or a stop changes the capacity and the load in unknown ways.
            is_complete: service.rollout.is_finished()
                && service.restart.is_none()
                && !state.has_stopped_slots(&service.id)
                && slots.values().all(|it| *it != Replica::Unavailable),
            ..Self::default()
        };
        if let Some(target) = settings.cpu {
            let percent = reading.sum_cpu(state, service, &samples, now);
            reading.add(
                percent / f64::from(target),
                Usage::CpuPercent(percent / serving),
            );
        }
        let requests = reading.sum_requests(state, &settings, &samples, now);
        if let Some(target) = settings.requests {
            reading.add(
                requests / f64::from(target),
                Usage::Requests(requests / serving),
            );
        }
        // Each of them takes up a slot.
        reading.demand += number_of(Replica::Exited);
        Some(reading)
    }

    fn add(&mut self, demand: f64, usage: Usage) {
        if demand >= self.demand {
            (self.demand, self.usage) = (demand, usage);
        }
    }

    /// Returns the sum of the replicas' percentages.
    fn sum_cpu(
        &mut self,
        state: &State,
        service: &Service,
        samples: &Samples<'_>,
        now: Timestamp,
    ) -> f64 {
        let tasks = state.service_tasks(&service.id);
        let mut millis = 0.0;
        for task in tasks.filter(|task| slot::takes_requests(state, task)) {
            let measured = cpu_millis(task, samples, now);
            self.is_complete &= measured.is_some();
            millis += measured.unwrap_or_default();
        }
        millis * 100.0 / full_cpu_millis(&service.spec.container) as f64
    }

    /// Returns the average number of requests in flight on all nodes.
    fn sum_requests(
        &mut self,
        state: &State,
        settings: &Autoscale,
        samples: &Samples<'_>,
        now: Timestamp,
    ) -> f64 {
        if !settings.follows_requests() {
            return 0.0;
        }
        let nodes = (state.nodes.values())
            .filter(|node| node.status != NodeStatus::Down && is_ingress_node(state, &node.id));
        let (mut requests, mut idle_times) = (0.0, Vec::new());
        for node in nodes {
            let own = samples.get(&node.id).into_iter().flatten();
            let own: Vec<(&LoadSample, InFlight)> = own
                .filter_map(|sample| Some((*sample, sample.load.in_flight?)))
                .collect();
            let last = (own.first()).filter(|(sample, _)| now.since(sample.at) <= MAX_SILENCE);
            self.is_complete &= last.is_some();
            idle_times.extend(last.map(|(_, in_flight)| in_flight.idle_for));
            let busy: f64 = own.iter().map(|(_, it)| it.time.as_secs_f64()).sum();
            let covered: f64 = own.iter().map(|(it, _)| it.interval.as_secs_f64()).sum();
            if covered > 0.0 {
                requests += busy / covered;
            }
        }
        self.is_complete &= !idle_times.is_empty();
        self.idle_for = idle_times.into_iter().min().unwrap_or_default();
        requests
    }
}

/// Returns whether a request waits for a container on any node.
pub(super) fn has_waiting_request(
    history: &LoadHistory,
    service: &Service,
    now: Timestamp,
) -> bool {
    let mut latest: BTreeMap<&NodeId, u32> = BTreeMap::new();
    // An earlier report may show a request that has been answered since.
    let is_outdated = |at| service.updated_at <= now && at <= service.updated_at;
    let samples = history.since(&service.id, before(now, MAX_SILENCE));
    for (node, sample) in samples.filter(|(_, sample)| !is_outdated(sample.at)) {
        if let Some(in_flight) = sample.load.in_flight {
            latest.entry(node).or_insert(in_flight.waiting);
        }
    }
    latest.values().any(|waiting| *waiting > 0)
}

/// Returns the state of the first slots of a service.
pub(super) fn replicas(state: &State, service: &Service, count: u32) -> BTreeMap<u32, Replica> {
    let of_slot = |number: u32| match slot::last(state, service, number) {
        Some(task) if restart::is_final(state, task) => (number, Replica::Exited),
        Some(_) | None => (number, Replica::Unavailable),
    };
    let mut slots: BTreeMap<u32, Replica> = (1..=count).map(of_slot).collect();
    for task in state.service_tasks(&service.id) {
        if task.slot <= count && slot::takes_requests(state, task) {
            slots.insert(task.slot, Replica::Serving);
        }
    }
    slots
}

/// Returns the average CPU usage of a running task after its start, according to its own node.
fn cpu_millis(task: &Task, samples: &Samples<'_>, now: Timestamp) -> Option<f64> {
    // The start is in the future after the clock was set back.
    let is_warm = |at: Timestamp| task.status.at > now || at.since(task.status.at) >= WARM_UP;
    let of_task = |usage: &BTreeMap<TaskId, u32>| usage.get(&task.id).copied();
    let measured: Vec<(Timestamp, u32)> = (samples.get(task.node.as_ref()?)?.iter())
        .filter(|sample| is_warm(sample.at))
        .filter_map(|sample| Some((sample.at, of_task(&sample.load.cpu_millis)?)))
        .collect();
    let (last_at, _) = measured.first()?;
    let sum: f64 = measured.iter().map(|(_, millis)| f64::from(*millis)).sum();
    (now.since(*last_at) <= MAX_SILENCE).then(|| sum / measured.len() as f64)
}

fn before(now: Timestamp, duration: Duration) -> Timestamp {
    let since_epoch = now.since(Timestamp::EPOCH);
    Timestamp::EPOCH.plus(since_epoch.saturating_sub(duration))
}
