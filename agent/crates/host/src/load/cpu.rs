//! Measures the CPU usage of the containers that are scaled by it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use wharfie_model::assignment::Assignment;
use wharfie_model::id::TaskId;
use wharfie_model::load::LoadReport;
use wharfie_runtime::{Containers, UsageBuffer, UsageReader};

/// Shorter intervals would mostly measure the periods of the CPU limit.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct CpuMeter {
    counters: BTreeMap<TaskId, Counter>,
    measured_at: Option<Instant>,
    buffer: UsageBuffer,
}

/// The last value of a container's CPU time.
struct Counter {
    reader: UsageReader,
    cpu_nanos: u64,
    read_at: Instant,
}

impl CpuMeter {
    /// Adds the usage since the last measurement to a report, if another one is due. A container
    /// that is not running, or is measured for the first time, is left out.
    pub(super) fn measure(
        &mut self,
        containers: &Containers,
        assignment: &Assignment,
        report: &mut LoadReport,
    ) {
        if self.measured_at.is_some_and(|at| at.elapsed() < INTERVAL) {
            return;
        }
        self.measured_at = Some(Instant::now());
        let mut known = std::mem::take(&mut self.counters);
        for task in &assignment.tasks {
            let Some(service) = &task.reports_cpu_for else {
                continue;
            };
            let (reader, last) = match known.remove(&task.id) {
                Some(it) => (Some(it.reader), Some((it.cpu_nanos, it.read_at))),
                None => (containers.usage_reader(&task.container).ok(), None),
            };
            let usage = reader.as_ref().and_then(|it| it.read(&mut self.buffer));
            let Some((reader, usage)) = reader.zip(usage) else {
                continue;
            };
            let (cpu_nanos, read_at) = (usage.cpu_nanos, Instant::now());
            let millis = last.and_then(|(before, at)| {
                let used = u128::from(cpu_nanos.checked_sub(before)?);
                u32::try_from(used.checked_div(read_at.duration_since(at).as_micros())?).ok()
            });
            if let Some(millis) = millis {
                let load = report.services.entry(service.clone()).or_default();
                load.cpu_millis.insert(task.id.clone(), millis);
            }
            let counter = Counter {
                reader,
                cpu_nanos,
                read_at,
            };
            self.counters.insert(task.id.clone(), counter);
        }
    }
}
