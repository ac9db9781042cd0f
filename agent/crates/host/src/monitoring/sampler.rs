//! Measures all containers on this node in one pass, whenever the [`Schedule`] says so.
//!
//! ```text
//! state: running tasks ─► cgroups (files stay open) ─┐
//! /proc/net/dev, one file for all interfaces ────────┼─► [`Sample`] ─► exporter, history
//! /proc/stat, /proc/meminfo ─────────────────────────┘
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use scheduler::state::State;
use tokio::sync::Notify;
use tokio::time::sleep_until;
use wharfie_cluster::manager::ManagerHandle;
use wharfie_model::id::{ContainerId, NodeId, TaskId};
use wharfie_model::service::Service;
use wharfie_model::task::{Task, TaskState};
use wharfie_network::Networks;
use wharfie_runtime::{Containers, Usage, UsageBuffer, UsageReader};
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;

use super::history::History;
use super::host_usage::HostUsage;
use super::sample::{ContainerSample, Sample};
use super::schedule::Schedule;
use crate::Drivers;

pub(super) struct Sampler {
    node: NodeId,
    manager: ManagerHandle,
    containers: Arc<Containers>,
    networks: Arc<Networks>,
    history: Arc<History>,
    latest: Mutex<Arc<Sample>>,
    schedule: Mutex<Schedule>,
    rescheduled: Notify,
}

impl Sampler {
    pub(super) fn new(
        node: NodeId,
        manager: ManagerHandle,
        drivers: &Drivers,
        history: Arc<History>,
    ) -> Self {
        let nothing = Sample {
            at: wall_time(),
            taken: Instant::now(),
            host: HostUsage::default(),
            containers: BTreeMap::new(),
        };
        Self {
            node,
            manager,
            containers: drivers.containers.clone(),
            networks: drivers.networks.clone(),
            history,
            latest: Mutex::new(Arc::new(nothing)),
            schedule: Mutex::default(),
            rescheduled: Notify::new(),
        }
    }

    /// Returns the latest sample for a scrape. The next sample is taken just before the next
    /// scrape.
    pub(super) fn sample_for_scrape(&self) -> Arc<Sample> {
        self.schedule().record_scrape(Instant::now());
        self.rescheduled.notify_one();
        self.latest().clone()
    }

    pub(super) async fn run(self: Arc<Self>) {
        let mut readers = Readers::default();
        loop {
            let next = self.schedule().next_sample();
            tokio::select! {
                () = sleep_until(next.unwrap_or_else(Instant::now).into()) => {}
                () = self.rescheduled.notified() => continue,
            }
            let sampler = self.clone();
            let measured = tasks::spawn_blocking(move || {
                sampler.measure(&mut readers);
                readers
            });
            // Fails when the runtime shuts down.
            readers = measured.await.unwrap_or_default();
        }
    }

    fn measure(&self, readers: &mut Readers) {
        let running = running(&self.manager.state(), &self.node);
        let sample = Arc::new(readers.read(&self.containers, &self.networks, running));
        self.history.record(&sample);
        *self.latest() = sample;
        self.schedule().record_sample(Instant::now());
    }

    fn latest(&self) -> MutexGuard<'_, Arc<Sample>> {
        self.latest.lock()
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock()
    }
}

type Running = BTreeMap<ContainerId, (Arc<Task>, Arc<Service>)>;

fn running(state: &State, node: &NodeId) -> Running {
    let tasks = (state.node_tasks(node)).filter(|task| task.status.state == TaskState::Running);
    let with_service =
        tasks.filter_map(|task| Some((task.clone(), state.service_of(task)?.clone())));
    with_service
        .map(|(task, service)| (task.container.clone(), (task, service)))
        .collect()
}

/// The open files of all running containers.
#[derive(Default)]
struct Readers {
    /// Open readers. A restarted container has a new cgroup and a new task.
    open: BTreeMap<ContainerId, (TaskId, UsageReader)>,
    buffer: UsageBuffer,
}

impl Readers {
    fn read(&mut self, containers: &Containers, networks: &Networks, running: Running) -> Sample {
        self.open.retain(|id, (task, _)| {
            let now = running.get(id);
            now.is_some_and(|(running, _)| running.id == *task)
        });
        let traffic = networks.traffic(|id| running.get(id)?.0.status.pid);
        let mut samples = BTreeMap::new();
        for (id, (task, service)) in running {
            // The container may have exited in the meantime.
            if let Some(usage) = self.usage(containers, &id, &task.id) {
                let traffic = traffic.get(&id).copied();
                let sample = ContainerSample {
                    task,
                    service,
                    usage,
                    traffic,
                };
                samples.insert(id, sample);
            }
        }
        Sample {
            at: wall_time(),
            taken: Instant::now(),
            host: HostUsage::read(),
            containers: samples,
        }
    }

    fn usage(&mut self, containers: &Containers, id: &ContainerId, task: &TaskId) -> Option<Usage> {
        if !self.open.contains_key(id) {
            let reader = containers.usage_reader(id).ok()?;
            self.open.insert(id.clone(), (task.clone(), reader));
        }
        let (_, reader) = self.open.get(id)?;
        let usage = reader.read(&mut self.buffer);
        if usage.is_none() {
            self.open.remove(id);
        }
        usage
    }
}
